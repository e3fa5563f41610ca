//! Tests of errors: one clear sentence with what happened, where and what to do, the documented
//! exit code, and no job submitted.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use filch_api::paths::SocketAddress;

use crate::harness;
use crate::harness::cluster::{job_id, tail};
use crate::harness::{Cluster, Cmd, Done, FILCH, LONG, Node, NodeOptions, check, until};

#[track_caller]
fn nothing_was_sent(node: &Node) {
    assert_eq!(node.jobs(), Ok(vec![]), "a refused job left something behind");
}

fn one() -> Cluster {
    let cluster = Cluster::start(1);
    for name in ["a", "b"] {
        std::fs::write(cluster.nodes[0].work().join(name), name).unwrap();
    }
    cluster
}

#[test]
fn what_map_can_see_for_itself() {
    let c = one();
    let n = &c.nodes[0];
    let map = |args: &[&str]| n.filch(["map"]).args(args).run();
    let copy = ["--", "cp", "{in}", "{out}", ":::", "a", "b"];
    let with = |options: &[&'static str], rest: &[&'static str]| -> Done {
        map(&[options, rest].concat())
    };

    with(&["-i", "{}"], &["--", "cat", "{in}", ":::", "a", "missing.txt"])
        .refused(2, &["missing.txt", "does not exist"]);
    with(&["-i", "{}.x", "-o", "o/{}"], &copy).refused(2, &["a.x", "does not exist"]);
    map(&["--", "echo", "{ou}", ":::", "a"]).refused(2, &["unknown placeholder", "{ou}", "{{"]);
    map(&["--", "echo", "{3}", ":::", "a"]).refused(2, &["{3}"]);
    map(&["--", "echo", "{out}", ":::", "a"]).refused(2, &["{out}", "-o"]);
    with(&["-i", "{}", "-o", "../{}"], &copy).refused(2, &["../a", "leaves", "relative"]);
    with(&["-i", "{}", "-o", "x/../../{}"], &copy).refused(2, &["x/../../a", "leaves"]);
    with(&["-i", "{}", "-o", "/tmp/{}"], &copy).refused(2, &["/tmp/a", "absolute", "relative"]);
    with(&["-i", "{}", "-o", "same"], &copy).refused(2, &["tasks 0 and 1", "same", "{#}"]);
    with(&["-i", "{}", "-o", "{}.gz", "-o", "{}.gz"], &copy).refused(2, &["a.gz", "task 0"]);
    map(&["--array", "1-20000000", "--", "true"]).refused(2, &["20000000", "10000000"]);
    map(&["--header", ":", "-C,", "echo {c}", ":::", "a,b", "1,2", "3", ":::", "c", "x"])
        .refused(2, &["fewer columns"]);
    std::fs::write(n.work().join("q.csv"), "x,y\na[,$(id)]\n").unwrap();
    std::fs::write(n.work().join("a b"), "1,2\n3\n").unwrap();
    map(&["-C,", "-a", "a b", "--csv", "q.csv", "echo {x}"]).refused(2, &["fewer columns"]);
    map(&["--dry-run", "[[ {1} = {2} ]]", ":::", "[draft]", ":::", "$5"]).ok();
    map(&["--csv", "q.csv", "(( {x} > {y} ))"]).refused(2, &["$(id)]", "as a command"]);
    map(&["-i", "{}", "cat <<'E'\n{in}\nE", ":::", "a b"]).refused(2, &["quoted end", "a b"]);
    n.filch(["run", "a b"]).run().refused(2, &["also the name of a file", "./"]);
    map(&["--array", "5-1", "--", "true"]).refused(2, &["5-1"]);
    map(&["--detach", "--joblog", "log", "true"]).refused(2, &["--detach", "--joblog"]);
    n.filch(["run"]).run().refused(2, &["no command", "filch run -- uname -a"]);
    map(&["--", "echo", "::::", "no-such-list"]).refused(2, &["no-such-list"]);
    nothing_was_sent(n);
    assert!(!n.work().join("o").exists());
    c.down();
}

#[test]
fn an_output_does_not_follow_a_link_out_of_the_directory() {
    let c = one();
    let n = &c.nodes[0];
    let outside = c.path("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("secret"), "untouched").unwrap();

    // Nothing may be written through the links in the submitter's directory.
    symlink(&outside, n.work().join("link")).unwrap();
    symlink(outside.join("secret"), n.work().join("lf")).unwrap();
    for (line, link) in [
        ("filch map -i {} -o link/{} -- cp {in} {out} ::: a", "`link` is a symbolic link"),
        ("filch run -o lf 'echo x > lf'", "`lf` is a symbolic link"),
    ] {
        n.shell(line).run().expect(2).tells(&[link, "nothing was sent"]);
        nothing_was_sent(n);
    }

    // One that has come back as it went is still the user's.
    let twice = "mkdir own && touch own/t && ln -s t own/l && filch run -i own -o own/ true \
        && filch run --no-files -o own/ 'echo x > own/l'";
    n.shell(twice).run().expect(125).tells(&["`own/l` is a symbolic link"]);

    // The link appears while the job runs. The file then stays with the job.
    let script = format!(
        "ln -s {} {}/late && mkdir -p late && echo x > late/a",
        outside.display(),
        n.work().display()
    );
    let done = n.filch(["run", "-o", "late/a", "--", "sh", "-c", &script]).run();
    assert_ne!(done.code(), 0, "{done:?}");
    assert!(done.err.contains("late"), "{done:?}");
    assert_eq!(harness::tree(&outside).len(), 1, "{done:?}");

    // The task's output is a link to a file of the host, which must not be read.
    let script = format!("ln -s {} got", outside.join("secret").display());
    let done = n.filch(["run", "-o", "got", "--", "sh", "-c", &script]).run();
    assert_ne!(done.code(), 0, "{done:?}");
    assert!(done.err.contains("got"), "{done:?}");
    assert!(!n.work().join("got").exists());

    // The same with a linked directory.
    let script = format!("ln -s {} d", outside.display());
    let done = n.filch(["run", "-o", "d/secret", "--", "sh", "-c", &script]).run();
    assert_ne!(done.code(), 0, "{done:?}");
    assert!(!n.work().join("d").exists());
    assert_eq!(std::fs::read(outside.join("secret")).unwrap(), b"untouched");
    c.down();
}

#[test]
fn a_socket_nobody_listens_on() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("nobody");
    let with = |args: &[&str]| {
        Cmd::new(FILCH).args(args).env("FILCH_SOCKET", &socket).env("HOME", dir.path()).run()
    };
    let where_ = socket.to_str().unwrap();
    for args in [
        &["ls"][..],
        &["nodes"],
        &["map", "--array", "1-3", "--", "true"],
        &["down"],
        &["show", "abcd1234"],
    ] {
        with(args).refused(4, &[where_, "filch up"]);
    }
    // `run` reserves the exit codes of the task, so its own errors exit with 125.
    with(&["run", "--", "true"]).refused(125, &[where_, "filch up"]);
    // A socket without a node gives the same error.
    drop(std::os::unix::net::UnixListener::bind(SocketAddress::of(&socket).unwrap()).unwrap());
    with(&["ls"]).refused(4, &[where_, "filch up"]);
}

fn up(dir: &Path, args: &[&str]) -> Done {
    Cmd::new(FILCH).arg("up").args(args).env("HOME", dir).dir(dir).run()
}

#[test]
fn a_configuration_that_makes_no_sense() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("c.toml");
    let (file, data) = (config.to_str().unwrap().to_owned(), dir.path().join("d"));
    let data = data.to_str().unwrap().to_owned();
    let with = |text: &str| {
        std::fs::write(&config, text).unwrap();
        up(dir.path(), &["--config", &file, "--data-dir", &data])
    };
    with("name = \"x\"\nsolts = 3\n").refused(2, &["c.toml:2", "solts", "slots"]);
    with("slots = \"many\"\n").refused(2, &["c.toml:1", "slots"]);
    with("[timing]\nlease = \"soon\"\n").refused(2, &["lease", "soon"]);
    with("[timing]\nlease = \"1s\"\n").refused(2, &["lease"]);
    with("not toml at all").refused(2, &["c.toml:1"]);
    with("listen = [\"192.168.1.1:7000\"]\n").refused(2, &["listen", "192.168.1.1:7000"]);
    up(dir.path(), &["--config", "/no/such/file.toml"]).refused(2, &["/no/such/file.toml"]);
    // Without its settings, a node might delete what it is to keep.
    for link in ["a/filch", "b/filch/config.toml"].map(|name| dir.path().join(name)) {
        std::fs::create_dir_all(link.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink("/no/such/disk", link).unwrap();
    }
    for home in ["a", "b"].map(|name| dir.path().join(name)) {
        let up = Cmd::new(FILCH).args(["up", "--data-dir", &data]).env("XDG_CONFIG_HOME", home);
        up.run().refused(2, &["cannot read the configuration", "links"]);
    }
    assert!(!dir.path().join("d").exists(), "nothing was made for a node that never was");
}

#[test]
fn a_cluster_key_that_is_none() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    let (path, data) = (key.to_str().unwrap(), dir.path().join("d"));
    let data = data.to_str().unwrap();
    let args = ["--data-dir", data, "--cluster-key", path];
    up(dir.path(), &args).refused(2, &[path, "keygen"]);
    std::fs::write(&key, "hello\n").unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
    up(dir.path(), &args).refused(2, &[path, "64 hex digits"]);
    std::fs::write(&key, "0".repeat(64)).unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o644)).unwrap();
    up(dir.path(), &args).refused(2, &[path, "chmod 600"]);
    // An existing key is not overwritten.
    let done = Cmd::new(FILCH).args(["keygen", path]).env("HOME", dir.path()).run();
    assert_ne!(done.code(), 0, "{done:?}");
    assert_eq!(std::fs::read_to_string(&key).unwrap(), "0".repeat(64));
}

#[test]
fn a_data_directory_from_a_newer_version() {
    let mut c = one();
    c.nodes[0].down();
    let data = c.nodes[0].data();
    let before = std::fs::read(data.join("identity")).unwrap();
    std::fs::write(data.join("format"), "99\n").unwrap();
    let done = up(c.dir.path(), &["--data-dir", data.to_str().unwrap()]);
    done.refused(2, &[data.to_str().unwrap(), "99", "newer"]);
    assert_eq!(std::fs::read(data.join("identity")).unwrap(), before);
    // The data is intact: the older version starts the same node.
    std::fs::write(data.join("format"), "1\n").unwrap();
    c.nodes[0].restart();
    c.down();
}

#[test]
fn a_second_node_on_the_same_directory() {
    let c = one();
    let n = &c.nodes[0];
    let data = n.data();
    let pid = n.pid().as_raw_nonzero().to_string();
    let done = up(c.dir.path(), &["--data-dir", data.to_str().unwrap()]);
    done.refused(2, &[data.to_str().unwrap(), &pid, "--data-dir"]);
    let log = tail(&n.log, 200);
    assert!(!log.contains("blob index"), "a first start warns of no damage: {log}");
    // In a log for programs, each line is an object.
    let done = up(c.dir.path(), &["--data-dir", data.to_str().unwrap(), "--log-format", "json"]);
    let lines = done.err.lines().map(|l| serde_json::from_str(l).expect(l));
    let lines: Vec<serde_json::Value> = lines.collect();
    assert_eq!(lines[lines.len() - 1]["exit"], 2, "{done:?}");
    // The first node is not affected.
    assert_eq!(n.filch(["run", "--", "echo", "still here"]).run().ok().text(), "still here\n");
    c.down();
}

#[test]
fn a_data_directory_that_is_somebody_elses() {
    let tmp = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    let dir = tmp.path().join("thesis");
    std::fs::create_dir(&dir).unwrap();
    std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::write(dir.join("chapter1"), "").unwrap();
    let name = dir.to_str().unwrap();
    for options in [&["--data-dir", name][..], &["--data-dir", name, "--detach"]] {
        up(tmp.path(), options).refused(2, &[name, "chapter1", "empty"]);
    }
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1, "nothing was written there");
    assert_eq!(std::fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o755);
}

#[test]
fn a_stdout_that_is_full() {
    let c = one();
    let n = &c.nodes[0];
    let job = n.filch(["submit", "--", "echo", "x"]).run().ok().text();
    n.filch(["wait", job.trim()]).run().ok();
    for command in [
        "nodes",
        "ls",
        "show",
        "logs",
        "map --dry-run -- echo ::: a",
        "completions bash",
        "keygen",
        "down",
    ] {
        let job = if ["show", "logs"].contains(&command) { job.trim() } else { "" };
        let line = format!("exec {FILCH} {command} {job} > /dev/full");
        let done = n.shell(&line).run().expect(4);
        assert!(done.err.contains("cannot write to stdout"), "{command}: {done:?}");
    }
}

/// Asserts that the node tells, in each of its ways, that `other` has a different key.
#[track_caller]
fn tells_of_another_key(n: &Node, other: &str) {
    let done = n.filch(["nodes"]).run().ok();
    assert_eq!(done.text().lines().count(), 2, "{done:?}");
    for word in [&other[..10], "127.0.0.1", " ago", "different cluster keys", "--cluster-key FILE"]
    {
        assert!(done.err.contains(word), "lacks `{word}`: {done:?}");
    }
    let strangers = n.get::<filch_api::MemberList>(filch_api::routes::NODES).unwrap().strangers;
    let seen: Vec<_> = strangers.iter().map(|s| (s.id.to_string(), s.came)).collect();
    assert_eq!(seen, [(other.to_owned(), n.name == "n0")]);
    let log = tail(&n.log, 200);
    assert_eq!(log.lines().filter(|l| l.contains(other)).count(), 1, "once is enough: {log}");
}

#[test]
fn a_wrong_cluster_key() {
    let mut c = Cluster::prepare(&[Default::default(), Default::default()]);
    let other = c.path("other.key");
    Cmd::new(FILCH)
        .args(["keygen".as_ref(), other.as_os_str()])
        .env("HOME", c.dir.path())
        .run()
        .ok();
    c.nodes[1].use_key(&other);
    c.start_all();
    let logs: Vec<_> = c.nodes.iter().map(|n| n.log.clone()).collect();
    until("both sides say that the keys differ", LONG, || {
        let told = |log: &Path| tail(log, 200).to_lowercase().contains("cluster key");
        check(logs.iter().all(|l| told(l)), logs.iter().map(|l| tail(l, 10)).collect::<Vec<_>>())
    });
    // Commands tell the user about the keys on stderr, without disturbing tables and JSON.
    let ids: Vec<String> = c.nodes.iter().map(|n| n.info().unwrap().id.to_string()).collect();
    for (n, other) in c.nodes.iter().zip(ids.iter().rev()) {
        tells_of_another_key(n, other);
    }
    // Each node remains a cluster of its own.
    for n in &c.nodes {
        assert_eq!(
            n.filch(["run", "--", "sh", "-c", "echo $FILCH_NODE"])
                .run()
                .ok()
                .text()
                .lines()
                .count(),
            1
        );
        assert_eq!(n.sees(), Ok(vec![]));
        assert_eq!(n.jobs().unwrap().len(), 1);
    }
    // A new node that looks for others reports the difference at its start, or that no other node
    // has answered yet.
    let home = c.path("another");
    std::fs::create_dir(&home).unwrap();
    let filch = |args: &[&str]| Cmd::new(FILCH).args(args).env("HOME", &home).dir(&home).run();
    let done = filch(&["up", "--detach", "--bootstrap", &c.nodes[0].address]).ok();
    assert!(
        done.err.contains("different cluster keys") || done.err.contains("no other node found yet"),
        "{done:?}"
    );
    until("it is told of the key", LONG, || {
        let err = filch(&["nodes"]).err;
        check(err.contains("different cluster keys"), err)
    });
    filch(&["down"]).ok();
    // With the right key the nodes connect, and the message disappears.
    c.nodes[1].down();
    let key = c.key.clone();
    c.nodes[1].use_key(&key);
    c.nodes[1].restart();
    c.meshed();
    for n in &c.nodes {
        let err = n.filch(["nodes"]).run().ok().err;
        assert!(!ids.iter().any(|id| err.contains(&id[..10])), "{err}");
    }
    c.down();
}

#[test]
fn a_function_that_nobody_has() {
    let few = NodeOptions {
        config: "functions = [\"noop\", \"sleep\"]\n".into(),
        ..NodeOptions::default()
    };
    let mut c = Cluster::prepare(&[few, NodeOptions::default()]);
    c.nodes[0].start();
    c.nodes[0].ready();
    let n = &c.nodes[0];
    let says = [
        "no node here has a function `slep`",
        "did you mean `sleep`?",
        "functions here: noop sleep",
        "filch submit",
    ];
    n.filch(["run", "--function", "slep", "--", "1ms"]).run().refused(2, &says);
    n.filch(["map", "--function", "slep", ":::", "1ms"]).run().refused(2, &says);
    nothing_was_sent(n);
    // A job can wait for a node that has the function.
    let done = n.filch(["submit", "--copies", "1", "--function", "spin", "--", "1ms"]).run().ok();
    assert!(
        done.err.contains("no node here has a function `spin`") && done.err.contains("waits"),
        "{done:?}"
    );
    let id = job_id(&done);
    n.filch(["show", &id]).run().ok().tells(&["`spin`", "filch cancel"]);
    c.start_all();
    c.nodes[0].succeeded(&id, LONG);
    // The function is now known on this node too.
    c.filch(["run", "--function", "spin", "--", "1ms"]).run().ok();
    c.down();
}

#[test]
fn an_id_that_is_none() {
    let c = one();
    let n = &c.nodes[0];
    for command in ["show", "wait", "cancel", "fetch"] {
        n.filch([command, "xyz"]).run().refused(2, &["xyz"]);
        n.filch([command, "0123456789abcdef"]).run().refused(2, &["0123456789abcdef"]);
    }
    c.down();
}

#[test]
fn an_address_where_nobody_is() {
    let nobody = format!("127.0.0.1:{}", harness::host::free_port());
    let given = ["--bootstrap", &nobody, "--bootstrap", "dns:nosuch.invalid:17000"];
    let args = given.iter().map(Into::into).collect();
    let mut c = Cluster::prepare(&[NodeOptions { args, ..NodeOptions::default() }]);
    c.start_all();
    let n = &c.nodes[0];
    let words = [format!("{nobody} (Connection refused"), "nosuch.invalid:17000 (".to_owned()];
    until("the doctor names both with the reason", LONG, || {
        let done = n.filch(["doctor"]).run();
        let told = words.iter().all(|w| done.text().contains(w)) && done.code() == 1;
        check(told, &done)
    });
    n.filch(["nodes"]).run().ok().tells(&[&words[0], &words[1]]);
    c.down();
}

#[test]
fn the_doctor_finds_broken_settings_and_a_lost_directory() {
    let home = tempfile::tempdir().unwrap();
    let config = home.path().join(".config/filch/config.toml");
    std::fs::create_dir_all(config.parent().unwrap()).unwrap();
    let says = |done: Done, words: &[&str]| {
        let missing = words.iter().find(|word| !done.text().contains(**word));
        assert!(done.code() == 1 && missing.is_none(), "{missing:?}: {done:?}");
    };
    let doctor = |text: &str| {
        std::fs::write(&config, text).unwrap();
        let cmd = Cmd::new(FILCH).arg("doctor").env("HOME", home.path());
        cmd.env("XDG_CONFIG_HOME", config.ancestors().nth(2).unwrap()).run()
    };
    says(doctor("solts = 4"), &["config.toml:1", "`solts`"]);
    says(doctor("keep = \"0s\""), &["`keep` is `0s`", "`off`"]);

    let c = one();
    let n = &c.nodes[0];
    for name in ["format", "blobs"] {
        std::fs::rename(n.data().join(name), n.data().join("away")).unwrap();
        says(n.filch(["doctor"]).run(), &["are gone"]);
        std::fs::rename(n.data().join("away"), n.data().join(name)).unwrap();
    }
    c.down();
}
