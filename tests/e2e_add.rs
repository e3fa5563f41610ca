//! `filch add` and `filch remove` on machines that have only ssh: network namespaces with a real `sshd`, a name and a home
//! directory each.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::harness::cluster::job_id;
use crate::harness::netns::{Lan, missing};
use crate::harness::{Cmd, Done, FILCH, LONG, Running, check, disk, skip, until};

const SSHD: &str = "/usr/sbin/sshd";
/// The first one has the person, the others are reached with ssh.
const MACHINES: [&str; 3] = ["laptop", "desktop", "attic"];
/// What else the person's ssh configuration says of them.
const HOW: [&str; 3] = ["", "", "  Port 2222\n  ProxyJump desktop\n"];

struct World {
    lan: Lan,
    dir: tempfile::TempDir,
    sshd: Vec<Child>,
}

impl World {
    /// Returns machines of which all but the first one run `sshd`, or skips the test.
    fn new(test: &str) -> Option<Self> {
        let why = missing(false).or((!Path::new(SSHD).exists()).then_some("needs openssh-server"));
        if let Some(why) = why {
            skip(test, why);
            return None;
        }
        let dir = tempfile::Builder::new().prefix("fa").tempdir_in("/tmp").unwrap();
        let mut world = Self { lan: Lan::new(MACHINES.len()), dir, sshd: Vec::new() };
        fs::DirBuilder::new().recursive(true).mode(0o755).create("/run/sshd").unwrap();
        for name in ["host", "own"] {
            let file = world.dir.path().join(name);
            Cmd::new("ssh-keygen")
                .args(["-q", "-t", "ed25519", "-N", "", "-f"])
                .arg(file)
                .run()
                .ok();
        }
        world.configure();
        (0..MACHINES.len()).for_each(|n| world.start(n));
        Some(world)
    }

    fn at(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes the configurations of `ssh` and `sshd`. Only once: a server that starts meanwhile would read an empty file.
    fn configure(&self) {
        let top = self.dir.path().display();
        let config = format!(
            "HostKey {top}/host\nAuthorizedKeysFile {top}/own.pub\nPermitRootLogin yes\nStrictModes no\nUsePAM no\nPidFile none\n"
        );
        fs::write(self.at("sshd"), config).unwrap();
        let hosts: String = MACHINES
            .iter()
            .enumerate()
            .map(|(n, name)| format!("Host {name}\n  HostName {}\n{}", Lan::address(n), HOW[n]))
            .collect();
        let client = format!(
            "{hosts}Host *\n  User root\n  IdentityFile {top}/own\n  StrictHostKeyChecking no\n  UserKnownHostsFile /dev/null\n  LogLevel ERROR\n"
        );
        fs::write(self.at("ssh"), client).unwrap();
    }

    /// Prepares a machine and starts its `sshd`.
    fn start(&mut self, n: usize) {
        let (name, top) = (MACHINES[n], self.dir.path().display());
        fs::create_dir(self.at(name)).unwrap();
        if n > 0 {
            let line = format!(
                "mount --bind {top}/{name} /root && hostname {name} && exec {SSHD} -D -e -f {top}/sshd {}",
                HOW[n].lines().next().map_or(String::new(), |port| format!("-o '{}'", port.trim()))
            );
            let wrap = self.lan.wrap(n);
            let mut sshd = Command::new(&wrap[0]);
            sshd.args(&wrap[1..]).args(["unshare", "--uts", "sh", "-c", &line]);
            sshd.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            self.sshd.push(sshd.spawn().unwrap());
        }
    }

    /// Returns `filch` as the person at a machine runs it.
    fn at_machine(&self, n: usize, args: &[&str]) -> Cmd {
        let (wrap, home) = (self.lan.wrap(n), self.at(MACHINES[n]));
        let line = Cmd::new(&wrap[0]).args(&wrap[1..]).args(["unshare", "--uts", "sh", "-c"]);
        let named = format!("hostname {}; exec \"$@\"", MACHINES[n]);
        let line = line.args([&named, "sh", FILCH]).args(args);
        line.env("HOME", &home).dir(&home).limit(2 * LONG)
    }

    fn filch(&self, args: &[&str]) -> Done {
        self.at_machine(0, args).run()
    }

    fn with_ssh(&self, args: &[&str]) -> Done {
        let ssh = format!("ssh -o ConnectTimeout=120 -F {}", self.at("ssh").display());
        self.filch(&[&args[..1], &["--ssh", &ssh], &args[1..]].concat())
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for n in 0..MACHINES.len() {
            let pids = Command::new("ip").args(["netns", "pids", &self.lan.host(n)]).output();
            let pids = String::from_utf8(pids.unwrap().stdout).unwrap();
            let _ = Command::new("kill").arg("-9").args(pids.split_whitespace()).output();
        }
        self.sshd.iter_mut().for_each(|sshd| _ = sshd.wait());
    }
}

#[test]
fn machines_that_have_only_ssh_join_and_leave() {
    let Some(w) = World::new("machines_that_have_only_ssh_join_and_leave") else { return };
    let plan = until("sshd answers", LONG, || {
        let plan = w.with_ssh(&["add", "--dry-run", "desktop", "attic"]);
        check(plan.code() == 0, &plan).map(|()| plan.text())
    });
    assert!(plan.starts_with("desktop  ") && plan.contains("would get the program"), "{plan}");
    assert!(!w.at("desktop").join(".local").exists(), "nothing has changed");

    w.filch(&["up", "--detach", "--slots", "5"]).ok();
    let wrong = w.with_ssh(&["add", "desktop", "--", "--slots", "many"]);
    assert!(wrong.code() != 0 && wrong.err.contains("--slots"), "{wrong:?}");
    assert!(!w.filch(&["members"]).text().contains("desktop"));
    let added = w.with_ssh(&["add", "desktop", "nowhere", "attic", "--", "--slots", "3"]);
    assert!(added.code() == 4 && added.err.contains("nowhere"), "{added:?}");
    let rows: Vec<String> = added
        .text()
        .lines()
        .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();
    let arch = std::env::consts::ARCH;
    assert_eq!(
        rows,
        ["desktop", "attic"].map(|host| format!("{host} {arch} 3 slots joined")),
        "{added:?}"
    );
    let ran = w.filch(&["map", "--on", "attic", "-k", "hostname; echo {}", ":::", "1", "2"]);
    assert_eq!(ran.text(), "attic\n1\nattic\n2\n", "{ran:?}");
    // The node here was started anew, to be open, with the options that it had.
    let nodes = w.filch(&["nodes"]).text();
    let own = nodes.lines().find(|row| row.contains("this node")).expect("this node");
    assert_eq!(own.split_whitespace().nth(4), Some("5"), "{nodes}");
    let key = w.at("attic").join(".local/share/filch/cluster.key");
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);

    // Once more: nothing is copied, and the node goes on.
    let again = w.with_ssh(&["add", "--json", "attic"]);
    assert!(again.text().contains(r#""state":"joined""#), "{again:?}");
    let is_brief = |done: &Done| done.err.contains("does not start with the machine");
    assert_eq!(is_brief(&again), is_brief(&added), "{again:?}");

    // One option more leaves the others.
    w.with_ssh(&["add", "attic", "--", "--label", "cold"]).ok();
    let there = w.at_machine(2, &["nodes", "--this", "--json"]).run().ok().text();
    assert!(there.contains(r#""slots":3"#) && there.contains("cold"), "{there}");

    // They stay also if the node is down. So do the rights of a member, and that is said.
    w.at_machine(2, &["down"]).run().ok();
    w.with_ssh(&["add", "--no-invite", "attic"]).ok().tells(&["may still add and remove"]);
    let there = w.at_machine(2, &["nodes", "--this", "--json"]).run().ok().text();
    assert!(there.contains(r#""slots":3"#) && there.contains("cold"), "{there}");

    // A machine that says it is another member puts nobody out.
    let (program, real) = (w.at("attic").join(".local/bin/filch"), w.at("real"));
    let lie = w.at_machine(1, &["service", "settle", "--who"]).run().ok().text();
    fs::rename(&program, &real).unwrap();
    fs::write(&program, format!("#!/bin/sh\necho '{lie}'")).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    w.with_ssh(&["remove", "--uninstall", "attic"]).expect(2).tells(&["nothing was removed"]);
    assert!(w.filch(&["members"]).text().contains("desktop"));
    fs::rename(&real, &program).unwrap();

    // The node has a copy of the key that its configuration names.
    let (named, config) = (w.at("named.key"), w.at("attic").join(".config/filch/config.toml"));
    fs::copy(&key, &named).unwrap();
    let text = fs::read_to_string(&config).unwrap();
    fs::write(config, format!("{text}cluster_key = '{}'", named.display())).unwrap();
    w.with_ssh(&["remove", "--uninstall", "attic"]).ok();
    assert!(!key.exists() && !named.exists() && !w.at("attic").join(".local/bin/filch").exists());
    until("it has left", LONG, || {
        let nodes = w.filch(&["nodes"]).text();
        let states: Vec<_> =
            nodes.lines().filter_map(|row| row.split_whitespace().nth(2)).collect();
        check(states.iter().filter(|state| **state == "alive").count() == 1, nodes)
    });
}

#[test]
fn who_was_put_out_comes_back_only_as_a_new_node() {
    let test = "who_was_put_out_comes_back_only_as_a_new_node";
    let Some(w) = World::new(test) else { return };
    let alive = |n: usize, wanted: &[&str]| {
        until(&format!("{} sees {wanted:?}", MACHINES[n]), LONG, || {
            let nodes = w.at_machine(n, &["nodes"]).run().text();
            let there = nodes.lines().filter(|row| row.contains(" alive "));
            let there: Vec<&str> = there.filter_map(|row| row.split_whitespace().next()).collect();
            check(there == wanted, nodes.clone())
        });
    };
    until("sshd answers", LONG, || {
        let plan = w.with_ssh(&["add", "--dry-run", "desktop", "attic"]);
        check(plan.code() == 0, &plan)
    });
    w.with_ssh(&["add", "--no-invite", "desktop"]).ok();
    w.with_ssh(&["add", "attic"]).ok();
    alive(1, &["attic", "laptop"]);
    let members = w.filch(&["members"]).text();
    assert!(["laptop", "desktop", "attic"].iter().all(|name| members.contains(name)), "{members}");
    let refused = w.at_machine(1, &["remove", "attic"]).run();
    assert!(refused.code() == 4 && refused.err.contains("may not let others in"), "{refused:?}");
    let ssh = format!("ssh -o ConnectTimeout=120 -F {}", w.at("ssh").display());
    let refused = w.at_machine(1, &["remove", "--uninstall", "--ssh", &ssh, "attic"]).run();
    refused.expect(4).tells(&["may not let others in"]);
    w.at_machine(1, &["invite"]).run().refused(2, &["may not let others in", "filch members"]);
    let unknown = w.filch(&["remove", "nobody"]);
    assert!(unknown.code() == 2 && unknown.err.contains("`filch members`"), "{unknown:?}");

    let (open, line) = invite(&w);
    // One member is away, and meets the one that was put out when it is back. That has the key and all its data.
    w.at_machine(2, &["down"]).run().ok();
    let job =
        job_id(&w.at_machine(1, &["submit", "--array", "1-1000", "--", "sleep", "600"]).run().ok());
    until("laptop knows the job", LONG, || {
        let jobs = w.filch(&["ls"]).text();
        check(jobs.contains(&job[..10]), jobs)
    });
    let out = w.filch(&["remove", "desktop"]).ok();
    assert!(out.text() == "desktop  out\n" && out.err.contains("1 job of it cancelled"), "{out:?}");
    alive(0, &[]);
    let nodes = w.filch(&["nodes"]).text();
    assert!(!nodes.contains("desktop"), "nobody misses it: {nodes}");
    let data = w.filch(&["data", "ls"]).ok();
    assert!(!data.err.contains("desktop"), "nobody waits for its answer: {data:?}");
    w.at_machine(2, &["up", "--detach"]).run().ok();
    alive(0, &["attic"]);
    alive(2, &["laptop"]);
    w.at_machine(1, &["down"]).run().ok();
    w.at_machine(1, &["up", "--detach"]).run().ok();
    until("it is told why it is alone", LONG, || {
        let said = w.at_machine(1, &["doctor"]).run().text();
        check(said.contains("refuses this node, which was removed from the cluster"), said)
    });
    alive(1, &[]);
    assert!(!w.filch(&["members"]).text().contains("desktop"));

    // It knows a line from before.
    let back = w.at_machine(1, &["join", &line]).run().expect(2);
    assert!(back.err.contains("a member was removed since"), "{back:?}");
    drop(open);

    // It comes back as a new node, by either way. A copy of its old data is worth nothing.
    let id = || w.at_machine(1, &["nodes", "--this", "--json"]).run().ok().json()["id"].clone();
    let mut ids = vec![id()];
    w.with_ssh(&["add", "desktop", "--", "--slots", "7"])
        .ok()
        .tells(&["is a new node", "removed-"]);
    alive(2, &["desktop", "laptop"]);
    ids.push(id());
    assert_eq!(w.filch(&["remove", "desktop"]).ok().text(), "desktop  out\n");
    join(&w, 1);
    alive(2, &["desktop", "laptop"]);
    assert!(ids[0] != ids[1] && !ids.contains(&id()));
    let this = w.at_machine(1, &["nodes", "--this", "--json"]).run().ok().json();
    assert_eq!(this["slots"], 7, "it keeps its options");
    assert_eq!(w.filch(&["run", "--on", "desktop", "hostname"]).ok().text(), "desktop\n");
}

/// Invites a machine. Returns the running command and the line that it has printed.
fn invite(w: &World) -> (Running, String) {
    invite_at(w, 0)
}

/// Does the same on another machine than the first.
fn invite_at(w: &World, n: usize) -> (Running, String) {
    let mut invites = w.at_machine(n, &["invite"]).start();
    let line = invites.until("a line", |out, _| {
        let rest = out.split_once("this line:\n  ")?.1;
        rest.contains("Both show").then(|| rest.lines().next().unwrap_or_default().to_owned())
    });
    (invites, line)
}

#[test]
fn a_machine_joins_by_a_line() {
    let Some(w) = World::new("a_machine_joins_by_a_line") else { return };
    let (invites, line) = invite(&w);
    let typed = line.replace('7', "8").replace('5', "6");
    let wrong = w.at_machine(2, &["join", if typed == line { "fl1-abcd" } else { &typed }]).run();
    wrong.refused(2, &["no invitation"]);
    // A machine whose node could not start is no member, and has not used the line up.
    w.at_machine(1, &["join", &line, "--", "--slot", "1"]).run().refused(2, &["--slot"]);
    w.filch(&["join", &line]).expect(2).tells(&["this is the machine that invites"]);
    assert!(!w.filch(&["members"]).text().contains("desktop"));
    let joined = w.at_machine(2, &["join", &line, "--", "--slots", "1"]).run().ok();
    assert!(joined.err.contains("attic has joined"), "{joined:?}");
    let invited = invites.wait().ok();
    assert!(invited.err.contains("attic") && invited.err.contains("1 slot"), "{invited:?}");
    until("both are there", LONG, || {
        let nodes = w.filch(&["nodes"]).text();
        check(nodes.contains("attic") && nodes.contains("alive"), nodes)
    });
    // Once is once.
    w.at_machine(1, &["join", &line]).run().refused(4, &["nobody answers", "filch invite"]);

    // A name that this machine has, too, does not mean the other one.
    let itself = w.filch(&["remove", "laptop"]);
    assert!(itself.code() == 4 && itself.err.contains("is this machine"), "{itself:?}");
    let (invites, line) = invite(&w);
    w.at_machine(1, &["join", &line, "--", "--name", "laptop"]).run().ok();
    invites.wait().ok();
    let both = w.filch(&["remove", "laptop"]);
    assert!(both.code() == 4 && both.err.contains("are 2 members"), "{both:?}");
}

#[test]
fn a_machine_of_another_cluster_is_no_member() {
    let Some(w) = World::new("a_machine_of_another_cluster_is_no_member") else { return };
    join(&w, 1);
    let (_invites, line) = invite_at(&w, 2);
    let refused = w.at_machine(1, &["join", &line]).run().expect(2);
    refused.tells(&["in another cluster, with laptop"]);
    let members = w.at_machine(2, &["members"]).run().ok().text();
    assert!(members.contains("attic") && !members.contains("desktop"), "{members}");
    w.filch(&["down"]).ok();
    w.at_machine(1, &["down"]).run().ok();
    let (_invites, line) = invite_at(&w, 2);
    w.at_machine(1, &["join", &line]).run().expect(2).tells(&["in another cluster, with laptop"]);
}

#[test]
fn a_machine_with_a_shared_key_stays_in_its_cluster() {
    let Some(w) = World::new("a_machine_with_a_shared_key_stays_in_its_cluster") else { return };
    let (_invites, line) = invite(&w);
    let key = w.at("attic/shared.key").display().to_string();
    w.at_machine(2, &["keygen", &key]).run().ok();
    w.at_machine(2, &["up", "--detach", "--cluster-key", &key]).run().ok();
    w.at_machine(2, &["join", &line]).run().expect(2).tells(&["everybody who has its key"]);
}

#[test]
fn a_long_task_does_not_begin_again_for_an_invitation() {
    let Some(w) = World::new("a_long_task_does_not_begin_again_for_an_invitation") else { return };
    let (_invites, line) = invite(&w);
    fs::create_dir_all(w.at("attic/.config/filch")).unwrap();
    fs::write(w.at("attic/.config/filch/config.toml"), "grace = '10ms'").unwrap();
    w.at_machine(2, &["up", "--detach"]).run().ok();
    let runs = w.at("runs");
    let task = format!("sleep 0.1; echo >> {}; sleep 1000", runs.display());
    let job = w.at_machine(2, &["submit", "-q", &task]).run().ok().text();
    until("it runs", LONG, || check(runs.exists(), "no"));
    for command in [&["invite"][..], &["join", &line]] {
        w.at_machine(2, command).run().expect(2).tells(&[&job[..10], "filch pause"]);
    }
    assert!(!w.filch(&["members"]).ok().text().contains("attic"));
    assert_eq!(fs::read_to_string(runs).unwrap(), "\n");
}

#[test]
fn an_invitation_says_that_it_waits_for_tasks() {
    let Some(w) = World::new("an_invitation_says_that_it_waits_for_tasks") else { return };
    fs::create_dir_all(w.at("attic/.config/filch")).unwrap();
    fs::write(w.at("attic/.config/filch/config.toml"), "grace = '10m'").unwrap();
    w.at_machine(2, &["up", "--detach"]).run().ok();
    let (runs, go) = (w.at("runs"), w.at("go"));
    let task =
        format!("touch {}; until test -e {}; do sleep 0.1; done", runs.display(), go.display());
    w.at_machine(2, &["submit", "-q", &task]).run().ok();
    until("it runs", LONG, || check(runs.exists(), "no"));
    let mut invites = w.at_machine(2, &["invite"]).start();
    invites.until("a notice", |_, err| err.contains("waits for its tasks").then_some(()));
    until("its node shuts down", LONG, || {
        let node = w.at_machine(2, &["nodes", "--this", "--json"]).run().ok().json();
        check(node["draining"] == true, node)
    });
    w.at_machine(2, &["invite"]).run().expect(2).tells(&["is shutting down"]);
    fs::write(go, "").unwrap();
    invites.until("a line", |out, _| out.contains("Both show").then_some(()));
}

#[test]
fn a_node_stays_in_its_container() {
    let Some(w) = World::new("a_node_stays_in_its_container") else { return };
    let (wrap, home) = (w.lan.wrap(2), w.at(MACHINES[2]));
    // Its program has another path there, as has one that was replaced.
    let inside = r#"touch boxed; mount --bind "$0" boxed; exec ./boxed up --lan"#;
    let boxed = ["unshare", "--pid", "--fork", "--mount-proc", "sh", "-c", inside, FILCH];
    let _node =
        Cmd::new(&wrap[0]).args(&wrap[1..]).args(boxed).env("HOME", &home).dir(&home).start();
    let this = || w.at_machine(2, &["nodes", "--this", "--json"]).run();
    until("it is up", LONG, || check(this().code() == 0, "no"));
    drop(invite_at(&w, 2));
    let (_invites, line) = invite(&w);
    w.at_machine(2, &["join", &line]).run().expect(2).tells(&["runs in a container"]);
    assert_eq!(this().ok().json()["pid"], 1);
}

#[test]
fn a_node_stays_in_its_own_network() {
    let Some(w) = World::new("a_node_stays_in_its_own_network") else { return };
    let home = w.at(MACHINES[2]);
    let apart = ["--net", "sh", "-c", r#"ip link set lo up; exec "$0" up"#, FILCH];
    let _node = Cmd::new("unshare").args(apart).env("HOME", &home).dir(&home).start();
    let this = || w.at_machine(2, &["nodes", "--this", "--json"]).run();
    until("it is up", LONG, || check(this().code() == 0, "no"));
    let before = this().ok().json()["pid"].clone();
    w.at_machine(2, &["invite"]).run().expect(2).tells(&["runs in a container"]);
    assert_eq!(this().ok().json()["pid"], before);
}

/// Lets a machine in by an invitation.
fn join(w: &World, n: usize) {
    let (invites, line) = invite(w);
    w.at_machine(n, &["join"]).input(format!("{line}\n")).run().ok();
    invites.wait().ok();
}

#[test]
fn a_job_that_only_a_removed_machine_keeps_saves_none_of_its_others() {
    let test = "a_job_that_only_a_removed_machine_keeps_saves_none_of_its_others";
    let Some(w) = World::new(test) else { return };
    join(&w, 1);
    let jobs = ["2", "1", "2"].map(|copies| {
        let submit = ["submit", "--copies", copies, "--array", "1-100", "--", "sleep", "600"];
        let job = job_id(&w.at_machine(1, &submit).run().ok());
        until("laptop knows the job", LONG, || {
            let jobs = w.filch(&["ls"]).text();
            check(jobs.contains(&job[..10]), jobs)
        });
        job
    });
    let out = w.filch(&["remove", "desktop"]).ok();
    assert!(out.text() == "desktop  out\n" && out.err.contains("jobs of it cancelled"), "{out:?}");
    // Nobody is told to wait for it.
    w.filch(&["wait", &jobs[1]]).tells(&["has been removed"]);
}

#[test]
fn finished_jobs_of_a_removed_machine_can_be_pruned() {
    let Some(w) = World::new("finished_jobs_of_a_removed_machine_can_be_pruned") else { return };
    join(&w, 1);
    let job = job_id(&w.at_machine(1, &["submit", "--copies", "2", "true"]).run().ok());
    w.filch(&["wait", &job]).ok();
    w.filch(&["prune", "--all", "--yes"]).ok().tells(&["nothing to remove"]);
    w.filch(&["remove", "--force", "desktop"]).ok();
    until("the job is gone", LONG, || {
        w.filch(&["prune", "--all", "--yes"]).ok();
        let jobs = w.filch(&["ls"]).text();
        check(!jobs.contains(&job[..10]), jobs)
    });
}

#[test]
fn jobs_of_a_removed_machine_go_when_there_are_too_many() {
    let Some(w) = World::new("jobs_of_a_removed_machine_go_when_there_are_too_many") else {
        return;
    };
    let config = w.at("laptop/.config/filch");
    fs::create_dir_all(&config).unwrap();
    // With the mark that editors of Windows write.
    fs::write(config.join("config.toml"), "\u{feff}keep_jobs = 10\n").unwrap();
    join(&w, 1);
    let submit = ["submit", "--name", "orphan", "--copies", "2", "true"];
    let jobs = [(); 10].map(|()| job_id(&w.at_machine(1, &submit).run().ok()));
    jobs.iter().for_each(|job| drop(w.at_machine(1, &["wait", job]).run().ok()));
    let count = || w.filch(&["ls"]).ok().text().matches("orphan").count();
    w.filch(&["remove", "--force", "desktop"]).ok();
    assert_eq!(count(), 10);
    // What nobody has fetched here stays.
    jobs.iter().for_each(|job| drop(w.filch(&["logs", job]).ok()));
    w.filch(&["run", "true"]).ok();
    until("some are gone", LONG, || check(count() < 10, count()));
}

#[test]
fn a_machine_that_moves_takes_nothing_from_one_cluster_to_the_other() {
    let test = "a_machine_that_moves_takes_nothing_from_one_cluster_to_the_other";
    let Some(w) = World::new(test) else { return };
    let desktop = |args: &[&str]| w.at_machine(1, args).run();
    let leave = || {
        desktop(&["down"]).ok();
        fs::remove_file(w.at("desktop/.local/share/filch/cluster.key")).unwrap();
    };
    let join_at = |n| {
        let (invites, line) = invite_at(&w, n);
        let said = desktop(&["join", &line]).ok().err;
        invites.wait().ok();
        said.contains("starts empty")
    };
    assert!(!join_at(0));
    let log = fs::read_to_string(w.at("desktop/.local/share/filch/filch.log")).unwrap();
    assert!(!log.contains("ledger of this store is missing"), "{log}");
    let job = job_id(&w.filch(&["submit", "--copies", "2", "echo", "kept"]).ok());
    desktop(&["wait", &job]).ok();
    // A cluster that it begins by itself has the job, and leaves it alone.
    leave();
    desktop(&["up", "--detach"]).ok();
    desktop(&["prune", "--all", "--yes"]).ok().tells(&["nothing to remove"]);
    assert!(!join_at(0), "it is back where it was");

    leave();
    assert!(join_at(2) && !join_at(2));
    w.at_machine(2, &["run", "--name", "other", "--copies", "2", "true"]).run().ok();
    assert!(!w.at_machine(2, &["ls"]).run().ok().text().contains(&job[..10]));
    leave();
    assert!(join_at(0));
    assert_eq!(desktop(&["logs", &job]).ok().text(), "kept\n");
    assert!(!desktop(&["ls"]).ok().text().contains("other"));
}

#[test]
fn a_guest_of_a_removed_machine_brings_nothing_of_it_along() {
    let Some(w) = World::new("a_guest_of_a_removed_machine_brings_nothing_of_it_along") else {
        return;
    };
    join(&w, 1);
    w.filch(&["remove", "--force", "desktop"]).ok();
    // An invitation that is older than this knowledge would end with it.
    let told = || w.at_machine(1, &["nodes"]).run().ok().err;
    until("it knows of its removal", LONG, || check(told().contains("refuses this node"), told()));
    let (invites, line) = invite_at(&w, 1);
    w.at_machine(2, &["join", &line]).run().ok();
    invites.wait().ok();
    let file = w.at("ssh").display().to_string();
    w.at_machine(1, &["data", "put", &file, "--name", "planted", "--copies", "2"]).run().ok();
    let (invites, line) = invite(&w);
    w.at_machine(2, &["join", &line]).run().ok().tells(&["starts empty"]);
    invites.wait().ok();
    assert!(!w.at_machine(2, &["data", "ls"]).run().ok().text().contains("planted"));
}

#[test]
fn a_member_that_the_inviting_machine_has_not_heard_of_keeps_its_node() {
    let test = "a_member_that_the_inviting_machine_has_not_heard_of_keeps_its_node";
    let Some(w) = World::new(test) else { return };
    join(&w, 1);
    w.filch(&["down"]).ok();
    let (invites, line) = invite_at(&w, 1);
    w.at_machine(2, &["join", &line]).run().ok();
    invites.wait().ok();
    let id = || w.at_machine(2, &["nodes", "--this", "--json"]).run().ok().json()["id"].clone();
    let before = id();
    (1..3).for_each(|n| drop(w.at_machine(n, &["down"]).run().ok()));
    join(&w, 2);
    assert_eq!(id(), before);
}

#[test]
fn an_invitation_ends_with_its_key() {
    let Some(w) = World::new("an_invitation_ends_with_its_key") else { return };
    let start = |key: &str| {
        let key = w.at(key).display().to_string();
        w.filch(&["keygen", &key]).ok();
        w.filch(&["up", "--detach", "--lan", "--cluster-key", &key]).ok();
    };
    start("old.key");
    let (_invites, line) = invite(&w);
    w.filch(&["down"]).ok();
    start("new.key");
    w.at_machine(1, &["join", &line]).run().expect(2).tells(&["another cluster key"]);
}

#[test]
fn an_invitation_leaves_a_node_its_socket() {
    let Some(w) = World::new("an_invitation_leaves_a_node_its_socket") else { return };
    let socket = w.at("own.sock").display().to_string();
    w.filch(&["up", "--detach", "--socket", &socket]).ok();
    let _invites = invite(&w);
    w.filch(&["nodes", "--socket", &socket]).ok();
}

#[test]
fn a_machine_that_is_alone_again_brings_its_jobs_along() {
    let Some(w) = World::new("a_machine_that_is_alone_again_brings_its_jobs_along") else { return };
    join(&w, 1);
    w.filch(&["remove", "--force", "desktop"]).ok();
    let job = job_id(&w.filch(&["submit", "echo", "kept"]).ok());
    let (invites, line) = invite_at(&w, 2);
    w.filch(&["join", &line]).ok();
    invites.wait().ok();
    assert_eq!(w.filch(&["wait", &job]).ok().text(), "kept\n");
}

#[test]
fn a_machine_keeps_its_key_whichever_its_configuration_names() {
    let Some(w) = World::new("a_machine_keeps_its_key_whichever_its_configuration_names") else {
        return;
    };
    w.at_machine(1, &["keygen", "old.key"]).run().ok();
    fs::write(w.at("desktop/c.toml"), "cluster_key = 'old.key'").unwrap();
    let key = |at: &str| fs::read(w.at(at).join(".local/share/filch/cluster.key")).unwrap();
    for options in [["--config", "c.toml"], ["--label", "again"]] {
        let (invites, line) = invite(&w);
        let join = |options: [&str; 2]| w.at_machine(1, &["join", &line, "--"]).args(options).run();
        join(["--cluster-key", "old.key"]).refused(2, &["another cluster"]);
        join(options).ok();
        invites.wait().ok();
        assert_eq!(key("desktop"), key("laptop"));
    }
}

#[test]
fn a_node_stays_in_a_service_of_the_machine() {
    let Some(w) = World::new("a_node_stays_in_a_service_of_the_machine") else { return };
    let (wrap, home) = (w.lan.wrap(2), w.at(MACHINES[2]));
    let service = ["sh", "-c", r#"SYSTEMD_EXEC_PID=$$ exec "$0" up"#, FILCH];
    let _node = Cmd::new(&wrap[0]).args(&wrap[1..]).args(service).env("HOME", &home).start();
    let this = || w.at_machine(2, &["nodes", "--this", "--json"]).run();
    until("it is up", LONG, || check(this().code() == 0, "no"));
    let before = this().ok().json()["pid"].clone();
    w.at_machine(2, &["invite"]).run().expect(2).tells(&["settings of its unit", "--lan"]);
    assert_eq!(this().ok().json()["pid"], before);
}

#[test]
fn the_last_copy_goes_only_by_force() {
    let Some(w) = World::new("the_last_copy_goes_only_by_force") else { return };
    join(&w, 1);
    let file = w.at("ssh").display().to_string();
    w.at_machine(1, &["data", "put", &file, "--copies", "1"]).run().ok();
    until("laptop sees the data", LONG, || {
        let all = w.filch(&["data", "ls"]).text();
        check(all.contains("1/1"), all)
    });
    w.filch(&["remove", "desktop"]).expect(4).tells(&["still a member", "data ssh@1", "--force"]);
    assert!(w.filch(&["members"]).ok().text().contains("desktop"));
    assert_eq!(w.filch(&["remove", "--force", "desktop"]).ok().text(), "desktop  out\n");
}

#[test]
fn a_keeper_that_was_away_cancels_the_job_of_a_removed_machine() {
    let test = "a_keeper_that_was_away_cancels_the_job_of_a_removed_machine";
    let Some(w) = World::new(test) else { return };
    join(&w, 1);
    join(&w, 2);
    w.filch(&["down"]).ok();
    let submit = ["submit", "--copies", "2", "--array", "1-100", "--", "sleep", "6000"];
    let job = job_id(&w.at_machine(1, &submit).run().ok());
    for n in [2, 1] {
        w.at_machine(n, &["down", "--grace", "0s"]).run().ok();
    }
    w.filch(&["up", "--detach"]).ok();
    w.filch(&["remove", "desktop"]).ok().tells(&["could not be asked"]);
    w.at_machine(2, &["up", "--detach"]).run().ok();
    w.at_machine(2, &["wait", &job]).run().tells(&["cancelled"]);
}

#[test]
fn a_machine_does_not_hide_behind_another_name() {
    let Some(w) = World::new("a_machine_does_not_hide_behind_another_name") else { return };
    join(&w, 1);
    w.at_machine(1, &["down"]).run().ok();
    w.at_machine(1, &["up", "--detach", "--name", "cellar"]).run().ok();
    until("it has its new name", LONG, || {
        let members = w.filch(&["members"]).text();
        check(members.contains("cellar"), members)
    });
    let refused = w.filch(&["remove", "desktop"]).expect(4).tells(&["calls itself `cellar` now"]);
    let id = refused.err.split(" calls itself").next().unwrap().rsplit(' ').next().unwrap();
    w.filch(&["remove", id]).ok();
    assert!(!w.filch(&["members"]).text().contains("cellar"));
}

#[test]
fn a_machine_does_not_hide_behind_the_id_of_another_one() {
    let Some(w) = World::new("a_machine_does_not_hide_behind_the_id_of_another_one") else {
        return;
    };
    join(&w, 1);
    join(&w, 2);
    let id_of = |name: &str| {
        until("the node is known", LONG, || {
            let all = w.filch(&["nodes", "--json"]).text();
            let mut nodes = all.lines().flat_map(serde_json::from_str::<filch_api::Member>);
            nodes.find(|node| node.name == name).map(|node| node.id.to_string()).ok_or(all.clone())
        })
    };
    let desktop = id_of("desktop");
    w.at_machine(2, &["down"]).run().ok();
    w.at_machine(2, &["up", "--detach", "--name", &desktop]).run().ok();
    id_of(&desktop);
    w.filch(&["remove", &desktop]).ok();
    let members = w.filch(&["members"]).text();
    assert!(!members.contains("desktop") && members.contains(&desktop[..8]), "{members}");
}

#[test]
fn tasks_of_a_job_that_only_a_removed_machine_keeps_end() {
    let Some(w) = World::new("tasks_of_a_job_that_only_a_removed_machine_keeps_end") else {
        return;
    };
    join(&w, 1);
    join(&w, 2);
    let submit = ["submit", "--copies", "1", "--array", "1-1000", "--", "sleep", "6000"];
    let job = job_id(&w.at_machine(1, &submit).run().ok());
    for (n, name) in [(0, "laptop"), (2, "attic")] {
        until(&format!("tasks run on {name}"), LONG, || {
            let this = w.at_machine(n, &["nodes", "--this", "--json"]).run().ok().json();
            check(this["running"] == this["slots"], this)
        });
    }
    // One of the two reads along.
    let next = job_id(&w.filch(&["submit", "--after", &job, "true"]).ok());
    w.filch(&["show", &job]).ok();
    w.filch(&["remove", "desktop"]).ok();
    assert_ne!(w.filch(&["wait", &next]).code(), 0);
    for name in ["laptop", "attic"] {
        assert_eq!(w.filch(&["run", "--on", name, "echo free"]).ok().text(), "free\n");
    }
}

#[test]
fn a_removal_is_written_down_on_a_full_disk() {
    removal_with_a_full_disk("a_removal_is_written_down_on_a_full_disk", true);
}

#[test]
fn a_removal_is_written_down_when_a_full_disk_has_room_again() {
    removal_with_a_full_disk("a_removal_is_written_down_when_a_full_disk_has_room_again", false);
}

fn removal_with_a_full_disk(test: &str, has_spare: bool) {
    let Some(w) = disk::possible(test).then(|| World::new(test)).flatten() else { return };
    disk::mount(&w.at("attic"), 64).unwrap();
    join(&w, 1);
    join(&w, 2);
    let data = fs::read_dir(w.at("attic/.local/share/filch")).unwrap().map(|e| e.unwrap().path());
    let file = data.into_iter().find(|path| path.to_string_lossy().contains("/members-")).unwrap();
    let before = fs::read(&file).unwrap();
    if !has_spare {
        fs::remove_file(file.with_file_name("spare")).unwrap();
    }
    disk::fill(&w.at("attic/filler"));
    w.filch(&["remove", "desktop"]).ok();
    until("it has heard of it", LONG, || {
        let members = w.at_machine(2, &["members"]).run().text();
        check(members.contains("laptop") && !members.contains("desktop"), members)
    });
    if !has_spare {
        fs::remove_file(w.at("attic/filler")).unwrap();
        w.at_machine(2, &["down"]).run().ok();
    }
    until("it is written down", LONG, || check(fs::read(&file).unwrap() != before, "as before"));
    disk::unmount(&w.at("attic"));
}

#[test]
fn a_node_that_starts_anew_keeps_its_programs_and_options() {
    let Some(w) = World::new("a_node_that_starts_anew_keeps_its_programs_and_options") else {
        return;
    };
    let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", w.at("own bin").display());
    for (n, name) in [(0, "laptop"), (2, "attic")] {
        let dir = w.at(name).join("project");
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("node.toml"), "labels = ['mine']").unwrap();
        let up = w.at_machine(n, &["up", "--detach", "--config", "node.toml", "--slots", "7"]);
        up.dir(&dir).env("PATH", &path).run().ok();
    }
    join(&w, 2);
    for name in ["laptop", "attic"] {
        let ran = w.filch(&["run", "--on", name, "--", "printenv", "PATH"]).ok();
        assert_eq!(ran.text().trim_end(), path);
    }
    let nodes = w.filch(&["nodes", "--json"]).ok().text();
    assert_eq!(
        [r#""mine""#, r#""slots":7"#].map(|has| nodes.matches(has).count()),
        [2, 2],
        "{nodes}"
    );
}

#[test]
fn a_node_is_not_replaced_by_one_with_other_data_or_opened_in_vain() {
    let Some(w) = World::new("a_node_is_not_replaced_by_one_with_other_data_or_opened_in_vain")
    else {
        return;
    };
    let [dir, socket] = ["big", "s"].map(|name| w.at("laptop").join(name).display().to_string());
    let at = |args: &[&str]| w.at_machine(0, &[args, &["--socket", &socket]].concat()).run();
    at(&["up", "--detach", "--data-dir", &dir, "--listen", "/ip4/127.0.0.1/tcp/0"]).ok();
    let pid = || {
        at(&["nodes", "--this", "--json"])
            .ok()
            .text()
            .split(',')
            .find(|f| f.contains("\"pid\""))
            .map(str::to_owned)
    };
    let before = pid();
    at(&["invite", "--for", "1s"])
        .expect(2)
        .tells(&["has its data in", &format!("--data-dir {dir}")]);
    at(&["invite", "--for", "1s", "--data-dir", &dir])
        .expect(2)
        .tells(&["no other machine reaches it"]);
    assert!(before.is_some() && pid() == before);
    at(&["down"]).ok();
    let config = w.at("laptop").join(".config/filch/config.toml");
    assert!(!config.exists(), "what is refused opens nothing");

    let [home, work] = ["home", "work"].map(|name| w.at(name).display().to_string());
    [&home, &work].iter().for_each(|key| drop(w.filch(&["keygen", key]).ok()));
    fs::create_dir_all(config.parent().unwrap()).unwrap();
    fs::write(config, format!("cluster_key = '{home}'")).unwrap();
    w.filch(&["up", "--detach", "--lan", "--cluster-key", &work]).ok();
    w.filch(&["invite", "--for", "1s"]).expect(2).tells(&["runs with another key than", &home]);
}

#[test]
fn a_full_disk_does_not_cost_the_configuration() {
    let test = "a_full_disk_does_not_cost_the_configuration";
    let Some(w) = World::new(test) else { return };
    let dir = w.at("laptop").join(".config/filch");
    fs::create_dir_all(&dir).unwrap();
    if Cmd::new("mount").args(["-t", "tmpfs", "-o", "size=4k", "none"]).arg(&dir).run().code() != 0
    {
        return skip(test, "cannot mount");
    }
    // It fills the disk to the last byte.
    let text = format!("#{}\n", "-".repeat(4094));
    fs::write(dir.join("config.toml"), &text).unwrap();
    let (said, left) =
        (w.filch(&["invite", "--for", "1s"]), fs::read_to_string(dir.join("config.toml")));
    disk::unmount(&dir);
    said.tells(&["cannot write", "config.toml"]);
    assert_eq!(left.unwrap(), text);
}

#[test]
fn a_removed_machine_does_not_run_the_rest_of_a_job_once_more() {
    let Some(w) = World::new("a_removed_machine_does_not_run_the_rest_of_a_job_once_more") else {
        return;
    };
    join(&w, 1);
    let (go, ran) = (w.at("go"), w.at("ran"));
    let task = format!(
        "until test -e {}; do sleep 0.05; done; hostname >> {}",
        go.display(),
        ran.display()
    );
    let job = job_id(&w.filch(&["submit", "--array", "1-200", &task]).ok());
    let (invites, line) = invite_at(&w, 1);
    w.filch(&["remove", "desktop"]).ok();
    let own = || w.at_machine(1, &["nodes"]).run().ok().text();
    until("it has paused", LONG, || check(own().contains("paused"), own()));
    w.at_machine(2, &["join", &line]).run().tells(&["removed from its cluster meanwhile"]);
    drop(invites);
    let mut waits = w.at_machine(1, &["wait", &job]).start();
    waits.until("the reason", |_, err| err.contains("removed from the cluster").then_some(()));
    drop(waits);
    fs::write(go, "").unwrap();
    w.filch(&["wait", &job]).ok();
    let this = w.at_machine(1, &["nodes", "--this", "--json"]).run().ok().json();
    let there = fs::read_to_string(ran).unwrap().matches("desktop").count() as u64;
    assert!(Some(there) <= this["slots"].as_u64(), "only what had begun: {there}");

    // It knows that also if nobody tells it again.
    w.filch(&["down"]).ok();
    w.at_machine(1, &["down"]).run().ok();
    w.at_machine(1, &["up", "--detach"]).run().ok();
    until("it is paused again", LONG, || check(own().contains("paused"), own()));
    w.at_machine(1, &["resume"]).run().ok();
    assert_eq!(w.at_machine(1, &["run", "echo alone"]).run().ok().text(), "alone\n");
}

#[test]
fn a_long_task_does_not_begin_again_for_other_options() {
    let Some(w) = World::new("a_long_task_does_not_begin_again_for_other_options") else { return };
    fs::create_dir_all(w.at("desktop/.config/filch")).unwrap();
    fs::write(w.at("desktop/.config/filch/config.toml"), "grace = '10ms'").unwrap();
    until("sshd answers", LONG, || {
        let plan = w.with_ssh(&["add", "--dry-run", "desktop"]);
        check(plan.code() == 0, &plan)
    });
    w.with_ssh(&["add", "desktop"]).ok();
    let runs = w.at("runs");
    let task = format!("sleep 0.1; echo >> {}; sleep 1000", runs.display());
    w.filch(&["submit", "--on", "desktop", &task]).ok();
    until("it runs", LONG, || check(runs.exists(), "no line"));
    w.with_ssh(&["add", "desktop", "--", "--slots", "1"]).expect(4).tells(&["would begin again"]);
    w.with_ssh(&["add", "desktop"]).ok();
    assert_eq!(fs::read_to_string(runs).unwrap(), "\n");
}

#[test]
fn a_machine_is_refused_before_anything_of_it_is_lost() {
    let Some(w) = World::new("a_machine_is_refused_before_anything_of_it_is_lost") else { return };
    let config = w.at("attic").join(".config/filch/config.toml");
    fs::create_dir_all(config.parent().unwrap()).unwrap();
    let before = fs::read_to_string(&config).unwrap_or_default();
    fs::write(&config, format!("lan = false\n{before}")).unwrap();
    // What the person's shell prints is no part of the machine's answers.
    fs::write(w.at("attic").join(".bashrc"), "echo welcome; printf 'to the attic'\n").unwrap();
    let node = || w.at_machine(2, &["nodes", "--this"]).run().ok();
    w.at_machine(2, &["up", "--detach"]).run().ok();
    w.with_ssh(&["add", "attic"]).tells(&["`lan = false`"]);
    node();
    w.with_ssh(&["add", "attic", "--", "--data-dir", "big"]).tells(&["set `data_dir`"]);
    w.with_ssh(&["remove", "--uninstall", "attic"]).tells(&["it is not of this cluster"]);
    node();
    assert!(!w.filch(&["members"]).text().contains("attic"));
}
