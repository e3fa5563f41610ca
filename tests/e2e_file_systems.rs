//! Tests of directories on file systems that ignore capitals, have whole seconds or no permissions, or report failed writes late.

use rustix::process::Signal;

use crate::harness::disk::{self, possible};
use crate::harness::{Cluster, Cmd, FILCH, LONG, Node, root, skip, tree, until};

/// The loop device goes with its last user.
const EXFAT: &str =
    "truncate -s 256M image && mkfs.exfat image && device=$(losetup -f --show image) &&
    { mount.exfat-fuse $device there; code=$?; losetup -d $device; exit $code; }";
const SSHFS: &str =
    "printf '#!/bin/sh\\nexec /usr/lib/openssh/sftp-server\\n' > ssh && chmod +x ssh &&
    sshfs -o ssh_command=$PWD/ssh host:$PWD/real there";
const NTFS: &str = "truncate -s 20M image && mkntfs -qFf image && ntfs-3g image there";
const NO_CHMOD: &str = "bindfs --chmod-deny real there";

/// A node, and a file system for its work.
struct Mounted {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Mounted {
    /// Runs a line that mounts `there`, perhaps with the files of the small disk `real`. Skips the test if that fails.
    fn by(line: &str) -> Option<Self> {
        let thread = std::thread::current();
        let test = thread.name().unwrap_or_default();
        let dir = possible(test).then(|| tempfile::tempdir().unwrap())?;
        disk::mount(&dir.path().join("real"), 64).unwrap();
        let mounted = Self { cluster: Cluster::start(1), dir };
        let script = format!("cd \"$0\"; mkdir there; PATH=$PATH:/usr/sbin; ({line}) >log 2>&1");
        if Cmd::new("sh").args(["-c", &script]).arg(mounted.dir.path()).run().code() != 0 {
            let log = std::fs::read_to_string(mounted.dir.path().join("log")).unwrap();
            skip(test, log.lines().last().unwrap_or_default());
            return None;
        }
        Some(mounted)
    }

    fn shell(&self, line: &str) -> Cmd {
        self.cluster.nodes[0]
            .shell(&format!("cd '{}/there' || exit; {line}", self.dir.path().display()))
    }

    fn text(&self, line: &str) -> String {
        self.shell(line).run().ok().text()
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        for name in ["there", "real"] {
            disk::unmount(&self.dir.path().join(name));
        }
    }
}

#[test]
fn names_that_differ_only_in_capitals_lose_nothing() {
    let Some(usb) = Mounted::by(EXFAT) else { return };
    usb.text("mkdir Dir; echo 1 > A.JPG; echo 2 > Dir/x; echo 3 > Äß");
    for line in [
        "-i A.JPG 'mv A.JPG $(echo A.JPG | tr JPG jpg)'",
        "-i Dir 'mv Dir $(echo Dir | tr D d)'",
        "-i Äß 'x=äß; echo new > $x; rm Äß'",
    ] {
        let job = usb.text(&format!("filch submit --collect {line}"));
        for command in ["wait", "fetch --force"] {
            let done = usb.shell(&format!("filch {command} {job}")).run().expect(4);
            done.tells(&["ignores capitals"]);
            assert_eq!(usb.text("cat A.JPG Dir/x Äß"), "1\n2\n3\n", "{line}");
        }
    }
    for line in [
        "filch map -o '{}.txt' 'echo {} > {out}' ::: b B",
        "filch map -o two/ 'echo {} > two/{}' ::: b B",
        "filch map -o one/ 'echo {} > one/b; echo > one/B' ::: 1",
        "filch map --results r echo ::: b B",
        "filch map --results r echo ::: µж µЖ",
        "filch map --results 'named/{}' echo ::: b B",
    ] {
        usb.shell(line).run().expect(4).tells(&["ignores capitals"]);
    }
    // exFAT knows no capital of the first letter.
    usb.shell("echo 4 > µж; filch run --collect 'x=µЖ; mv µж $x'")
        .run()
        .expect(125)
        .tells(&["ignores capitals"]);
    assert_eq!(usb.text("cat µж"), "4\n");
    let again = "for n in 1 2; do filch map --results r -o 'Out/{}' \"echo $n > {out}\" ::: c D || exit; done";
    assert_eq!(usb.text(&format!("{again}; cat Out/c Out/D")), "2\n2\n");
}

#[test]
fn no_short_name_leads_into_a_hidden_directory() {
    let Some(usb) = Mounted::by(NTFS) else { return };
    usb.text("mkdir .git 'old~1'; touch a");
    // Windows gives such names by itself.
    let (git, flags) = (usb.dir.path().join("there/.git"), rustix::fs::XattrFlags::empty());
    rustix::fs::setxattr(git, "system.ntfs_dos_name", b"GIT~1", flags).unwrap();
    let task = |dir| {
        format!("filch run -i a --collect 'd={dir}; mkdir -p $d~1/hooks; touch $d~1/hooks/x'")
    };
    usb.shell(&task("GIT")).run().expect(125).tells(&["`GIT~1` is the short name of another file"]);
    assert_eq!(usb.text(&format!("{}; find . -name hooks", task("old"))), "./old~1/hooks\n");
}

#[test]
fn a_write_that_fails_late_is_noticed() {
    let Some(remote) = Mounted::by(SSHFS) else { return };
    let before = remote.text("seq 3000 | tee a");
    disk::fill(&remote.dir.path().join("real/fill"));
    for (line, code) in [
        ("filch run --collect gzip a", 125),
        ("filch run -i a -o a sed -i s/1/x/ a", 125),
        ("filch map --results r echo ::: 1", 4),
        ("filch map --results s true ::: 1", 4),
        ("filch map echo ::: 1 > out", 4),
        ("filch run echo 1 > out", 125),
        ("filch nodes --json > out", 4),
        ("filch map --joblog log echo ::: 1", 2),
    ] {
        remote.shell(line).run().expect(code);
        assert_eq!(remote.text("cat ../real/a; ! test -e a.gz"), before, "{line}");
    }
}

#[test]
fn a_log_whose_last_line_fails_late_is_an_error() {
    let Some(remote) = Mounted::by(SSHFS) else { return };
    // The line is longer than the rest of the block that the header has begun.
    let task = format!("cat /dev/zero > $FILL; true {}", "x ".repeat(3000));
    let line = format!("filch map --joblog log --env FILL=$PWD/../real/fill '{task}' ::: 1");
    remote.shell(&line).run().expect(4).tells(&["cannot write log"]);
}

#[test]
fn a_change_that_no_time_shows_is_noticed() {
    let Some(remote) = Mounted::by(SSHFS) else { return };
    remote.text("truncate -s 17M big");
    for version in ["v1", "v2"] {
        let edit = format!("printf {version} 1<> big; touch -d 2024-01-01 big");
        assert_eq!(remote.text(&format!("{edit}; filch run head -c2 big")), version);
    }
}

#[test]
fn files_arrive_where_permissions_cannot_be_set() {
    let Some(share) = Mounted::by(NO_CHMOD) else { return };
    assert_eq!(share.text("filch run -o d/x 'echo 1 > d/x' && cat d/x"), "1\n");
}

/// Returns whether system calls can be made to fail, and reports a skip if not.
fn can_trace(test: &str) -> bool {
    let works = Cmd::new("sh").args(["-c", "strace -o /dev/null true"]).run().code() == 0;
    if !works {
        skip(test, "needs strace");
    }
    works && root(test)
}

/// Runs a task with these options while the `calls` for one file fail. In its name, `@` is the directory of the task. `d/a` is an input,
/// and `meanwhile` a command of the user. Returns whether the command has succeeded, and the files afterwards.
fn with_fault(
    (calls, file): (&str, &str),
    (options, task): (&str, &str),
    meanwhile: &str,
) -> (bool, Vec<(String, String)>) {
    let c = Cluster::start(1);
    let (n, pwd, go) = (&c.nodes[0], c.path("pwd"), c.path("go"));
    n.shell("mkdir d; echo old > d/a").run().ok();
    let hold =
        format!("pwd > {}; until test -e {}; do sleep 0.05; done", pwd.display(), go.display());
    let run = n.shell(&format!("filch run {options} '{task}; {hold}'")).start();
    let dir = until("the task runs", LONG, || {
        let text = std::fs::read_to_string(&pwd).unwrap_or_default();
        text.strip_suffix('\n').map(str::to_owned).ok_or(text)
    });
    n.shell(meanwhile).run().ok();
    let mut strace = Cmd::new("strace")
        .args(["-f", "-p", &n.pid().as_raw_nonzero().to_string(), "-P", &file.replace('@', &dir)])
        .args([format!("-etrace={calls}"), format!("-einject={calls}:error=EUCLEAN")])
        .start();
    strace.until("it is attached", |_, err| err.contains("attached").then_some(()));
    std::fs::write(&go, "").unwrap();
    let has_succeeded = run.wait().code() == 0;
    assert!(strace.err().contains("INJECTED"), "no call has failed: {}", strace.err());
    let files = tree(&n.work()).into_iter();
    let files = files.map(|(name, bytes)| (name, String::from_utf8(bytes).unwrap())).collect();
    strace.signal(Signal::TERM);
    strace.wait();
    c.down();
    (has_succeeded, files)
}

#[test]
fn a_file_that_cannot_be_looked_at_does_not_count_as_absent() {
    if !can_trace("a_file_that_cannot_be_looked_at_does_not_count_as_absent") {
        return;
    }
    let (stat, old) = ("%%stat", ("d/a".to_owned(), "old\n".to_owned()));
    for (fault, task) in [
        ((stat, "@/new"), "cat d/a > new; echo 1 > other"),
        (("openat", "@/.old"), "mkdir .old; mv d/a .old"),
    ] {
        assert_eq!(with_fault(fault, ("--collect", task), "true"), (false, vec![old.clone()]));
    }
    let edited = with_fault((stat, "out"), ("-o out", "echo job > out"), "echo user > out");
    assert_eq!(edited, (false, vec![old, ("out".to_owned(), "user\n".to_owned())]));
}

/// Runs `lines` while these calls of the node fail.
fn while_failing(n: &Node, calls: &str, lines: impl FnOnce()) {
    let mut strace = Cmd::new("strace")
        .args(["-f", "-p", &n.pid().as_raw_nonzero().to_string()])
        .args([format!("-etrace={calls}"), format!("-einject={calls}:error=EIO")])
        .start();
    strace.until("it is attached", |_, err| err.contains("attached").then_some(()));
    lines();
    strace.signal(Signal::TERM);
    strace.wait();
}

#[test]
fn files_on_a_disk_that_fails_afterwards_count_as_not_written() {
    if !can_trace("files_on_a_disk_that_fails_afterwards_count_as_not_written") {
        return;
    }
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let told = ["may be damaged", "Input/output error", "another directory"];
    while_failing(n, "syncfs", || {
        n.shell("seq 9 > data; filch map --collect gzip ::: data").run().tells(&told).expect(4);
    });
    let job = n.jobs().unwrap()[0].job;
    n.shell("filch prune --yes").run();
    n.shell(&format!("filch fetch {job}")).run().tells(&told).expect(4);
    n.shell(&format!("filch fetch {job} other && zcat other/data.gz")).run().ok();
    n.shell("filch prune --yes").run().ok();
    assert!(n.jobs().unwrap().is_empty());
    while_failing(n, "ftruncate", || {
        let line = "head -c 2M /dev/urandom > big; filch map 'wc -c' ::: big";
        n.shell(line).run().tells(&["cannot be copied to the node", "filch doctor"]).expect(4);
    });
    c.down();
}

#[test]
fn a_file_that_is_whole_only_in_memory_is_written_again() {
    let test = "a_file_that_is_whole_only_in_memory_is_written_again";
    if !possible(test) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let back = dir.path().join("back");
    disk::mount(&back, 5).unwrap();
    let c = Cluster::start(1);
    let shell = |line: &str| c.nodes[0].shell(line).env("BACK", &back).run();
    let thin =
        "truncate -s 100M $BACK/image && mkfs.ext4 -q -b 4096 -N 200 -O ^has_journal $BACK/image &&
        fallocate -l 4M $BACK/image && mkdir m && mount -o loop,errors=continue $BACK/image m";
    if shell(thin).code() == 0 {
        let run = "cd m && filch map -o out 'seq {} > out' ::: 1000000";
        shell(run);
        until("the sync fails", LONG, || {
            let job = c.nodes[0].jobs()?[0].job.to_string();
            c.nodes[0].job(&job)?.delivery.filter(|d| d.in_doubt).ok_or("no doubt".to_owned())
        });
        shell(&format!("mount -o remount,size=200M $BACK && {run} && sync out")).ok();
        shell("dd if=m/out iflag=direct bs=1M > read; seq 1000000 | cmp - read").ok();
    } else {
        skip(test, "needs ext4 on a loop device");
    }
    disk::unmount(&c.nodes[0].work().join("m"));
    c.down();
    disk::unmount(&back);
}

/// Returns the beginning of a command line under which the `calls` for a file fail, `when` they are the first (`1`) or any (`1+`).
fn failing(calls: &str, file: &str, when: &str) -> String {
    format!(
        "strace -f --quiet=all -o /dev/null -P {file} -e inject={calls}:error=ESTALE:when={when}"
    )
}

#[test]
fn nothing_is_sent_without_files_that_a_fault_hides() {
    if !can_trace("nothing_is_sent_without_files_that_a_fault_hides") {
        return;
    }
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    n.shell("mkdir -p d/x d/y; touch d/x/a d/y/b; filch map --joblog log false ::: 1")
        .run()
        .expect(1);
    for (file, when, line) in [
        ("d/y/", "1", "map --glob 'd/*/*' cat"),
        ("d/y/", "1", "run -i 'd/*/*' true"),
        ("d/y/", "1", "run 'cat d/*/* | wc'"),
        ("log", "2", "map --retry-failed --joblog log"),
        ("log.filch-jobs", "1", "map --resume-failed --joblog log false ::: 1"),
        ("d/x/a", "1+", "run cat d/x/a"),
    ] {
        let calls = if file == "d/x/a" { "%%stat" } else { "openat" };
        let done = n.shell(&format!("{} filch {line}", failing(calls, file, when))).run();
        assert_ne!(done.tells(&[file, "Stale file handle"]).code(), 0, "{line}");
    }
    assert_eq!(n.jobs().unwrap().len(), 1);
    c.down();
}

#[test]
fn no_node_starts_without_a_key_or_a_configuration_that_a_fault_hides() {
    if !can_trace("no_node_starts_without_a_key_or_a_configuration_that_a_fault_hides") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let shell = |line: &str| {
        let line = format!("unset XDG_CONFIG_HOME XDG_DATA_HOME FILCH_SOCKET; {line}");
        Cmd::new("sh").args(["-c", &line]).env("HOME", home.path()).env("F", FILCH).run()
    };
    let (key, config) = ("~/.local/share/filch/cluster.key", "~/.config/filch/config.toml");
    let up = "$F up --listen /ip4/127.0.0.1/tcp/0";
    shell(&format!(
        "mkdir -p ~/.config/filch; echo 'slots = 0' > {config}; {up} --detach && $F down"
    ))
    .ok();
    let before = shell(&format!("cat {key}")).ok().text();
    for file in [key, config] {
        let done = shell(&format!("{} timeout 60 {up}", failing("%%stat,openat", file, "1+")));
        assert_ne!(done.tells(&["Stale file handle"]).code(), 0, "{file}");
    }
    assert_eq!(shell(&format!("cat {key}")).ok().text(), before);
}
