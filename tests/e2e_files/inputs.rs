//! Files and stdin that go along.

use std::os::unix::fs::{PermissionsExt, symlink};

use super::transcript;
use crate::harness;
use crate::harness::{Cluster, LONG, NodeOptions, check, tree, until};

#[test]
fn inputs_from_elsewhere_directories_and_other_names() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let work = n.work();
    std::fs::create_dir_all(work.join("data/sub/empty")).unwrap();
    std::fs::write(work.join("data/a.txt"), "a\n").unwrap();
    std::fs::write(work.join("data/sub/run.sh"), "#!/bin/sh\ncat ../a.txt\n").unwrap();
    std::fs::set_permissions(work.join("data/sub/run.sh"), PermissionsExt::from_mode(0o755))
        .unwrap();
    symlink("a.txt", work.join("data/link")).unwrap();
    symlink("../../table.json", work.join("data/out")).unwrap();
    std::fs::write(n.dir.join("table.json"), "{}\n").unwrap();
    std::fs::write(work.join("lr=0.1.json"), "0.1\n").unwrap();
    transcript(
        n,
        &[
            ("filch run -i ../table.json -- cat table.json", "{}\n"),
            ("filch run -i ../table.json=t.json -- cat t.json", "{}\n"),
            ("filch run -i lr=0.1.json -- cat lr=0.1.json", "0.1\n"),
            ("filch map -k -i {}=in.txt -- cat in.txt ::: data/a.txt lr=0.1.json", "a\n0.1\n"),
            ("filch map -i {} 'wc -l < {}' ::: $PWD/../table.json", "1\n"),
            (
                "filch run -i data 'cd data/sub && ./run.sh; ls empty; readlink ../link; cat ../out'",
                "a\na.txt\n{}\n",
            ),
            (
                "filch run -i data -i ../table.json=data/t -- sh -c 'ls data'",
                "a.txt\nlink\nout\nsub\nt\n",
            ),
            ("filch run -i . -- cat data/sub/../a.txt", "a\n"),
            // A word may be almost as long as Linux allows.
            ("filch run -- expr length $(head -c 120000 /dev/zero | tr '\\0' '{')", "120000\n"),
        ],
    );
    let clash = n.shell("filch run -i data -i ../table.json=data/a.txt -- true").run().expect(2);
    assert!(
        clash.err.contains("data") && clash.err.contains("../table.json=data/a.txt")
            || clash.err.contains("`../table.json`"),
        "{clash:?}"
    );
    symlink("/nowhere", work.join("data/dead")).unwrap();
    n.shell("filch run -i data -- true").run().tells(&["`dead` is a link to nothing"]);
    c.down();
}

#[test]
fn a_file_that_was_forgotten_is_said_once() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("sim.py"), "x").unwrap();
    let line = "filch map --no-files -- sh sim.py ::: $(seq 20)";
    let failed = n.shell(line).run().expect(1);
    // Failures that come later than others are counted again, but not explained.
    let advice = "this does it: filch map -i sim.py --no-files -- sh sim.py ::: 1 2 3 …";
    assert_eq!(failed.err.matches(advice).count(), 1, "{failed:?}");
    let told = failed.err.lines().filter_map(|l| l.strip_prefix("filch: ")?.split_once(" task"));
    let counts = told.filter_map(|(n, _)| n.trim_end_matches(" more").parse::<u32>().ok());
    assert_eq!(counts.sum::<u32>(), 20, "{failed:?}");
    let failed = n.shell("filch run --no-files -- sh sim.py").run().expect(2);
    assert!(failed.err.contains("filch run -i sim.py --no-files -- sh sim.py"), "{failed:?}");
    // Failures that differ are said one by one.
    let failed = n.shell("filch map 'echo {} >&2; exit {}' ::: 1 2").run().expect(1);
    assert!(failed.err.contains("exit 1") && failed.err.contains("exit 2"), "{failed:?}");
    c.down();
}

#[test]
fn stdin_goes_along() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("big"), vec![b'x'; 3_000_000]).unwrap();
    std::fs::write(n.work().join("sort.sh"), "filch run -- sort\n").unwrap();
    transcript(
        n,
        &[
            ("echo hello | filch run -- cat", "hello\n"),
            ("echo hello | timeout 60 filch run -- cat", "hello\n"),
            ("cat big big | filch run 'cat | wc -c'", "6000000\n"),
            ("filch run -- wc -c < big", "3000000\n"),
            ("filch run -- cat < /dev/null", ""),
            ("filch run -n -- wc -c < big", "0\n"),
            // A loop keeps its lines, a script its input.
            ("printf '1\n2\n' | while read x; do filch run -- echo $x; done", "1\n2\n"),
            ("printf '2\n1\n' | sh -c 'filch run --stdin -- sort; true'", "1\n2\n"),
            // Nothing is waited for that is not wanted.
            ("mkfifo p; exec 3<>p; filch run -n -- echo now <&3", "now\n"),
        ],
    );
    n.shell("yes | filch run -- true").run().expect(2).tells(&["more than 1.0 GiB", "-n runs"]);
    let shared = n.shell("printf '2\n1\n' | (sh sort.sh; exit $?)").run();
    assert!(shared.code() != 0 && shared.err.contains("--stdin"), "{shared:?}");
    c.down();
}

#[test]
fn a_file_may_change_while_tasks_read_its_pieces() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let (lines, go) = (n.work().join("lines"), n.work().join("go"));
    let before: String = (0..400_000).map(|n| format!("{n:09}\n")).collect();
    // A child that another test starts could inherit the open file, and then it could not be guarded.
    n.shell("seq -f %09g 0 399999 > lines").run().ok();
    let began = std::time::Instant::now();
    let wait = format!("until [ -e {} ]; do sleep 0.02; done; cat", go.display());
    let line = ["map", "-k", "--pipe", "--block", "1M", "-a", "lines", "--", "sh", "-c", &wait];
    let map = n.filch(line).start();
    until("all pieces belong to a job", LONG, || {
        let tasks = n.jobs()?.iter().map(|job| job.counts.total).sum::<u64>();
        check(tasks == 4, tasks)
    });
    n.runs(2);
    let kept = || tree(&n.data().join("blobs/files")).values().map(Vec::len).sum::<usize>();
    // After half a minute, pieces are made durable anyway.
    let is_lent = kept() < before.len() || began.elapsed().as_secs() >= 30;
    assert!(is_lent, "no piece is copied before somebody needs that");
    // Who writes to the file waits until filch has its own copy.
    std::fs::write(&lines, "other\n".repeat(700_000)).unwrap();
    assert!(kept() >= before.len());
    std::fs::write(&go, "").unwrap();
    assert!(map.wait().ok().text() == before, "tasks have read what the file had before");
}

#[test]
fn a_directory_that_only_one_of_client_and_node_sees_is_refused() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("f"), "the node's\n").unwrap();
    let gone = "mkdir gone && cd gone && rmdir ../gone && filch run";
    assert_eq!(n.shell(&format!("{gone} -- echo hi")).run().ok().text(), "hi\n");
    let deleted = n.shell(&format!("{gone} -o f -- touch f")).run();
    assert!(deleted.err.contains("working directory does not exist any more"), "{deleted:?}");
    if harness::root("a_directory_that_only_one_of_client_and_node_sees_is_refused") {
        let inside = "mount -t tmpfs none . && cd \"$PWD\" && echo mine > f && filch run";
        for options in ["-i f -- cat f", "-o g -- touch g"] {
            let line = format!("unshare --mount sh -c '{inside} {options}'");
            let refused = n.shell(&line).run();
            assert!(refused.code() != 0 && refused.out.is_empty(), "{refused:?}");
            assert!(refused.err.contains("the node does not see your `"), "{refused:?}");
        }
        assert!(!n.work().join("g").exists());
        for command in ["run cat f", "data put f"] {
            let line =
                format!("touch mine; unshare --mount sh -c 'mount --bind mine f; filch {command}'");
            n.shell(&line).run().tells(&["the node does not see your `"]);
        }
    }
    c.down();
}

#[test]
fn a_match_that_cannot_be_read_is_named() {
    let c = Cluster::start(1);
    let run = |line: &str| c.nodes[0].shell(line).run();
    run("mkdir d; echo a > d/a.log; ln -s /nowhere d/b.log").ok();
    let link = "`d/b.log`: it is a link to nothing";
    run("filch run -q 'cat d/*.log'").ok().tells(&[link]);
    run("filch map --glob 'd/*.log' cat").expect(1).tells(&[link]);
    run("filch map -i 'd/*.log' true ::: 1").expect(2).tells(&["`d/b.log` is a link to nothing"]);
    run("filch run -i '?d/b.log' true").ok();
    c.down();
}

#[test]
fn files_that_a_command_names_go_along_and_what_it_makes_comes_back() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    let odd = std::ffi::OsStr::new("a b\n");
    let odd = [odd.as_encoded_bytes(), b"\xe9"].concat();
    let odd: std::ffi::OsString = std::os::unix::ffi::OsStringExt::from_vec(odd);
    std::fs::write(n.work().join(odd), "odd\n").unwrap();
    transcript(
        n,
        &[
            ("printf 'b\na\n' > list; printf 'c\n' > other; mkdir d; echo deep > d/file", ""),
            (
                "filch map --collect 'sort {} > {}.sorted' ::: list other d/file; ls d",
                "file\nfile.sorted\n",
            ),
            ("cat list.sorted d/file.sorted", "a\nb\ndeep\n"),
            // Programs keep files in their home, which is the directory of the task.
            (
                "filch map --collect 'echo x >> {}; cat list > ~/.history' ::: other; cat other",
                "c\nx\n",
            ),
            ("ls -A | grep history; echo $?", "1\n"),
            ("filch map --trc {}.gz gzip -k {} ::: list; gzip -dc list.gz", "b\na\n"),
            (
                "printf '#!/bin/sh\ncat $1\n' > tool; chmod +x tool; filch map ./tool ::: list",
                "b\na\n",
            ),
            ("printf '%s\\0' a* | filch map -0 --collect 'cp {} {}.copy'; cat a*.copy", "odd\n"),
        ],
    );
    c.down();
}

#[test]
fn an_input_from_elsewhere_hides_no_file_that_a_task_names() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let setup =
        "mkdir -p d ../old/d; echo new | tee a b > d/x; echo old | tee ../old/a > ../old/d/x";
    n.shell(setup).run().ok();
    for line in [
        "filch map -i ../old/a 'diff {in} a; : {}' ::: 1",
        "filch map -i $PWD/../old/a 'cat {in} {}' ::: b a",
        "filch map -i ../old/d 'diff -r {in} d; : {}' ::: 1",
        "filch map -i ../old/d 'diff {in}/x d/x; : {}' ::: 1",
        "filch map -i ../old/a 'cat {in}; ls . {}' ::: b",
        "filch map -i ../old/a=d/x 'cat {in}; ls {}' ::: d",
    ] {
        n.shell(line).run().refused(2, &["that is here", "-i PATH=NAME"]);
    }
    transcript(
        n,
        &[
            ("filch run -i ../old/a=was cat {in} a", "old\nnew\n"),
            ("filch run -i ../old/a=a cat a", "old\n"),
            ("filch map -i ../old/{} 'cat {in}' ::: a", "old\n"),
            ("filch run -i ../old/a=d/y ls d", "x\ny\n"),
            ("filch run -i ../old/a cat {in} b", "old\nnew\n"),
            ("filch run -i $PWD/a cat {in} a", "new\nnew\n"),
            ("filch map -i {} -o {/} 'sed -i s/o/O/ {/}' ::: ../old/a; cat a", "Old\n"),
        ],
    );
    c.down();
}

#[test]
fn a_file_that_is_being_delivered_is_no_input() {
    let c = Cluster::start(1);
    let line =
        "mkdir -p d/e; touch d/e/a d/e/.filch-0123456789abcdef.part; filch run -i d ls -A d/e";
    transcript(&c.nodes[0], &[(line, "a\n")]);
    c.down();
}

#[test]
fn what_stays_out_of_a_directory_is_named() {
    let c = Cluster::start(1);
    let line = "mkdir -p site/img; touch site/img/logo; filch run -o site/img/ find site -type f";
    c.nodes[0].shell(line).run().ok().tells(&["not sent: `site/img`;"]);
    c.down();
}

#[test]
fn files_whose_directory_was_gone_come_only_with_a_fetch() {
    let mut c = Cluster::start(1);
    let script = "mkdir run
        job=$(filch submit -q --output-dir run -o o \"until test -e $PWD/go; do sleep 0.05; done; echo > o\")
        rmdir run; touch go; filch wait $job";
    c.nodes[0].shell(script).run().expect(4).tells(&["filch fetch"]);
    c.nodes[0].down();
    std::fs::create_dir(c.nodes[0].work().join("run")).unwrap();
    c.nodes[0].restart();
    let job = c.nodes[0].jobs().unwrap()[0].job;
    let script = format!("filch wait {job}; echo $? $(ls run); filch fetch {job} run >&2; ls run");
    assert_eq!(c.nodes[0].shell(&script).run().text(), "4\no\n");
    c.down();
}

#[test]
fn a_command_that_needs_a_shared_stdin_hears_that_it_lacks_it() {
    let c = Cluster::start(1);
    for command in ["wc -l /dev/stdin", "'cat | wc -l'"] {
        let line = format!("seq 3 | (filch run -q {command}; true)");
        c.nodes[0].shell(&line).run().tells(&["stdin was not passed on"]);
    }
    c.nodes[0].shell("filch wait $(seq 3 | (filch submit cat; true))").run().expect(1);
    c.nodes[0].shell("filch wait $(true | (cat; filch submit cat; true))").run().ok();
    c.down();
}

#[test]
fn a_piece_of_a_file_is_a_file_also_where_it_was_not_copied() {
    let c = Cluster::start(1);
    let line = "seq 1500000 > big; filch map -k --pipe --block 3M 'head -n 1; cat' < big | cmp - big && echo same";
    transcript(&c.nodes[0], &[(line, "same\n")]);
    c.down();
}

#[test]
fn a_job_that_waits_for_another_one_is_told_that_its_files_are_read_now() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let first = n.shell("echo old > x; filch submit -q -o x sleep 999").run().ok().text();
    for reads in ["cat x", "-i x true"] {
        n.shell(&format!("filch submit --after {} {reads}", first.trim()))
            .run()
            .ok()
            .tells(&["wait first"]);
    }
    n.filch(["cancel", first.trim()]).run().ok();
    c.down();
}

#[test]
fn inputs_of_one_length_have_different_times() {
    let c = Cluster::start(1);
    let line = "mkdir d; for n in a b c; do echo $n | tee $n >d/$n; done
        for how in -q --collect '-o ?none'; do for files in 'a b c' d; do
            filch run $how -- find $files -type f -printf '%T@\\n' | cut -c-17 | sort -u | wc -l
        done; done";
    let large = "truncate -s 2M a b c; filch run -o '?none' -- find a b c -printf '%T@\\n' | cut -c-17 | sort -u | wc -l";
    transcript(&c.nodes[0], &[(line, &"3\n".repeat(6)), (large, "3\n")]);
    c.down();
}

#[test]
fn a_link_of_another_user_sends_nothing_private() {
    if !harness::root("a_link_of_another_user_sends_nothing_private") {
        return;
    }
    let c = Cluster::of(&[NodeOptions::default()]);
    let linked = |to: &str| {
        let line = format!("mkdir -p d; ln -sfn {to} d/x; chown -h 54321 d/x; filch run -i d true");
        c.nodes[0].shell(&line).run()
    };
    c.nodes[0].shell("mkdir home; (umask 77; echo secret >home/key)").run().ok();
    for private in ["../home/key", "../home", "/proc/self/root/..$PWD/home/key"] {
        linked(private).expect(2).tells(&["is private, and a link of another user"]);
    }
    let make = "mkdir -m 744 listed; mkdir -m 711 passed; touch shadow run listed/x passed/x
        chown :42 shadow; chmod 640 shadow; chmod 711 run; chmod 644 listed/x passed/x";
    c.nodes[0].shell(make).run().ok();
    for private in ["../shadow", "../run", "../listed/x", "../passed", "/proc/self/root/etc/passwd"]
    {
        linked(private).expect(2).tells(&["is private, and a link of another user"]);
    }
    linked("../passed/x").ok();
    // The link is the input itself, in a directory where others write.
    let itself = "mkdir -m 777 in; ln -s ../home in/x; chown -h 54321 in/x; filch run -i in/x true";
    c.nodes[0].shell(itself).run().expect(2).tells(&["is private, and a link of another user"]);
    for source in ["--csv in/x/key", "--from-json in/x/key", "-a in/x/key"] {
        let values = c.nodes[0].shell(&format!("filch map {source} echo")).run();
        values.expect(2).tells(&["is private, and a link of another user"]);
    }
    // With an access list, the bits of the group are only the limit for those whom it names.
    c.nodes[0].shell("touch named; chown :65534 named").run().ok();
    for (user, code) in [(7u32, 2), (65534, 0)] {
        let entries = [
            (1u8, 6, u32::MAX),
            (2, 4, user),
            (4, 0, u32::MAX),
            (16, 4, u32::MAX),
            (32, 0, u32::MAX),
        ];
        let entries = entries.map(|(tag, bits, id)| [[tag, 0, bits, 0], id.to_le_bytes()].concat());
        let (list, flags) =
            ([vec![2, 0, 0, 0], entries.concat()].concat(), rustix::fs::XattrFlags::empty());
        let named = c.nodes[0].work().join("named");
        if rustix::fs::setxattr(named, "system.posix_acl_access", &list, flags).is_ok() {
            let line = "ln -sfn ../named d/x; chown -h 65534 d/x; filch run -i d true";
            c.nodes[0].shell(line).run().expect(code);
        }
    }
    c.nodes[0].shell("cp -p shadow team; chown :65534 team; ln -sfn ../team d/x").run().ok();
    c.nodes[0].shell("chown -h 65534 d/x; filch run -i d true").run().ok(); // `nobody` is in that group.
    // A directory with the setgid bit gives its group to the link of anybody.
    c.nodes[0].shell("mkdir box; chown :42 box; chmod 3777 box; ln -s ../shadow box/x").run().ok();
    for user in [65534, 54321] {
        let forged =
            c.nodes[0].shell(&format!("chown -h {user} box/x; filch run -i box true")).run();
        forged.expect(2).tells(&["is private, and a link of another user"]);
    }
    c.nodes[0].shell("rm -r box in").run().ok();
    c.nodes[0].shell("chown :42 d; chmod 775 d").run().ok();
    linked("../shadow").ok(); // Only members of that group could make the link.
    c.nodes[0].shell("chown -h 65534 d/x; filch run -i d true").run().ok(); // They may have left it.
    c.nodes[0].shell("chown :0 d").run().ok();
    // The home that Ubuntu makes.
    c.nodes[0].shell("mkdir -m 750 own; echo secret >own/key").run().ok();
    c.nodes[0].shell("ln -sfn ../own/key d/x; chown -h 54321:54321 d/x; chmod 777 d").run().ok();
    for how in ["run -i d true", "run -i 'd/*' true", "map cat ::: d/*", "run -i '*/x' true"] {
        let sent = c.nodes[0].shell(&format!("filch {how}")).run();
        sent.expect(2).tells(&["is private, and a link of another user"]);
    }
    let retry = "rm d/x; touch d/x; job=$(filch submit -q -i 'd/*' false); filch wait $job
        ln -sf ../own/key d/x; chown -h 54321:54321 d/x; filch retry --fresh $job";
    c.nodes[0].shell(retry).run().expect(2).tells(&["is private, and a link of another user"]);
    // A container has made it, in a directory of this user.
    c.nodes[0].shell("chmod 755 d; filch run cat d/x").run().ok();
    linked("../own/key").ok(); // That user has the same group.
    linked("/etc/passwd").ok();
    c.nodes[0].shell("cp -p home/key d/").run().ok();
    linked("$PWD/d/key").ok();
}

#[test]
fn a_fetch_leaves_the_inputs_of_a_job_with_another_directory_alone() {
    let c = Cluster::start(1);
    let submit =
        "job=$(filch submit --output-dir res -i {} -o {} 'sed -i s/old/new/ {}' ::: a.txt)";
    let line = format!(
        "echo old > a.txt; {submit}; filch wait $job; rm -r res; filch fetch $job >&2; cat a.txt res/a.txt"
    );
    transcript(&c.nodes[0], &[(&line, "old\nnew\n")]);
    c.down();
}
