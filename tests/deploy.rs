//! Ways to run a cluster in `examples/deploy/`, on hosts that are network namespaces: members behind
//! one DNS name, as Compose and Kubernetes have it, and a batch job of Slurm. Also the service of systemd.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::cmd::Running;
use crate::harness::netns::{Lan, possible};
use crate::harness::{Cluster, Cmd, FILCH, LONG, NodeOptions, check, until};

/// A DNS server on the last host of a LAN, which the other hosts ask.
struct Names {
    /// Files with lines of address and name. The server reads them when they change.
    dir: PathBuf,
    settings: Vec<PathBuf>,
    _server: Running,
}

impl Names {
    fn start(lan: &Lan, hosts: usize, dir: PathBuf) -> Self {
        fs::create_dir(&dir).unwrap();
        let server = Lan::address(hosts - 1);
        // `ip netns exec` puts these files into `/etc`.
        let settings: Vec<PathBuf> =
            (0..hosts).map(|n| Path::new("/etc/netns").join(lan.host(n))).collect();
        for dir in &settings {
            fs::create_dir_all(dir).unwrap();
            fs::write(dir.join("resolv.conf"), format!("nameserver {server}\n")).unwrap();
        }
        let wrap = lan.wrap(hosts - 1);
        let _server = Cmd::new(&wrap[0])
            .args(&wrap[1..])
            .args(["dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file"])
            .args(["--user=root", "--no-resolv", "--no-hosts", "--bind-interfaces"])
            .arg(format!("--listen-address={server}"))
            .arg(format!("--hostsdir={}", dir.display()))
            .start();
        Self { dir, settings, _server }
    }

    /// Gives the name `members.test` the addresses of these hosts, from 0.
    fn set(&self, hosts: &[usize]) {
        let line = |n: &usize| format!("{} members.test\n", Lan::address(*n));
        let temp = self.dir.with_extension("new");
        fs::write(&temp, hosts.iter().map(line).collect::<String>()).unwrap();
        fs::rename(&temp, self.dir.join("hosts")).unwrap();
    }
}

impl Drop for Names {
    fn drop(&mut self) {
        self.settings.iter().for_each(|dir| drop(fs::remove_dir_all(dir)));
    }
}

#[test]
fn members_behind_one_name_meet() {
    if !possible("members_behind_one_name_meet", false) {
        return;
    }
    if Command::new("dnsmasq").arg("--version").output().is_err() {
        return crate::harness::skip("members_behind_one_name_meet", "needs the program `dnsmasq`");
    }
    let lan = Lan::new(4);
    let words = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>();
    let open = words(&["--listen", "/ip4/0.0.0.0/tcp/7000"]);
    let by_name = [open.clone(), words(&["--bootstrap", "dns:members.test:7000"])].concat();
    let options: Vec<NodeOptions> = [by_name.clone(), by_name, open]
        .into_iter()
        .enumerate()
        .map(|(n, args)| NodeOptions {
            slots: Some(1),
            wrap: lan.wrap(n),
            args,
            ..NodeOptions::default()
        })
        .collect();
    let mut c = Cluster::prepare(&options);
    let names = Names::start(&lan, 4, c.dir.path().join("names"));
    names.set(&[0, 1]);
    c.nodes[0].restart();
    c.nodes[1].restart();
    c.meshed();
    // The third node dials nobody. The first one looks the name up again when a member is lost.
    c.nodes[2].restart();
    names.set(&[0, 2]);
    c.nodes[1].kill();
    until("the first node meets the third", LONG, || {
        let seen = c.nodes[0].sees()?;
        check(seen == ["n2"], &seen)
    });
    drop(names);
    c.down();
}

/// Writes a program for the tests.
fn program(dir: &Path, name: &str, text: &str) {
    let path = dir.join(name);
    fs::write(&path, format!("#!/bin/bash\n{text}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Stands in for Slurm and PBS: `srun` and `pbsdsh` run a command on both hosts, each of which has its own
/// disk at `$TMPDIR`.
fn batch_system(lan: &Lan, dir: &Path) -> PathBuf {
    let bin = dir.join("bin");
    fs::create_dir_all(&bin).unwrap();
    for n in 0..2 {
        fs::create_dir_all(dir.join(format!("disk{n}"))).unwrap();
    }
    fs::create_dir_all(dir.join("tmp")).unwrap();
    let base = dir.display();
    let hosts = format!("hosts=({} {})", lan.host(0), lan.host(1));
    let on = r#"exec ip netns exec "${hosts[$n]}" unshare -m sh -c 'mount --bind "$0" "$TMPDIR"; exec "$@"'"#;
    program(&bin, "on", &format!("{hosts}\nn=$1; shift\n{on} {base}/disk$n \"$@\""));
    program(&bin, "scontrol", &format!("echo {}; echo {}", Lan::address(0), Lan::address(1)));
    let srun = "while [[ $1 == --* ]]; do [[ $1 == --overlap ]] || shift; shift; done
on 0 \"$@\" & on 1 \"$@\" &
wait";
    program(&bin, "srun", srun);
    program(&bin, "pbsdsh", "shift 2; on 0 \"$@\" & on 1 \"$@\" & wait");
    fs::write(dir.join("nodefile"), format!("{}\n{}\n", Lan::address(0), Lan::address(1))).unwrap();
    std::os::unix::fs::symlink(FILCH, bin.join("filch")).unwrap();
    bin
}

#[test]
fn a_batch_job_has_nodes_until_its_end() {
    if !possible("a_batch_job_has_nodes_until_its_end", false) {
        return;
    }
    let lan = Lan::new(2);
    let c = Cluster::prepare(&[]);
    let bin = batch_system(&lan, c.dir.path());
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/deploy/filch.batch");
    let path = format!("{}:{}", bin.display(), crate::harness::cmd::path());
    let bare = || {
        Cmd::new(bin.join("on"))
            .args(["0".as_ref(), script.as_os_str()])
            .env("PATH", &path)
            .env("HOME", c.dir.path())
            .env("TMPDIR", c.dir.path().join("tmp"))
            .dir(c.dir.path())
    };
    let batch = || bare().env("SLURM_JOB_ID", "4711").env("SLURM_JOB_NODELIST", "two");
    // The command waits until both nodes are there, and its exit code is that of the job.
    let both = "until [ $(filch nodes --json | grep -c '\"alive\":true') = 2 ]; do sleep 0.1; done
        filch map -k --array 1-3 -- echo {} && exit 7";
    let done = batch().args(["sh", "-c", both]).run();
    assert_eq!((done.code(), done.text().contains("1\n2\n3\n")), (7, true), "{done:?}");
    c.nothing_left();

    // PBS says only how long the job may run. What waits for that ends with the job.
    let pbs = bare().env("PBS_JOBID", "4712.head").env("PBS_NODEFILE", c.path("nodefile"));
    assert_eq!(pbs.env("PBS_WALLTIME", "3613").args(["sh", "-c", both]).run().code(), 7);
    c.nothing_left();
    until("the timer has ended", LONG, || {
        let left = Cmd::new("pgrep").args(["-fx", "sleep 3433"]).run();
        check(left.code() == 1, left.text())
    });

    // Without a command the nodes work until Slurm says that the time is nearly over.
    let running = batch().start();
    let socket = c.path("disk0/filch-4711/filch.sock");
    until("the first node answers", LONG, || {
        crate::harness::http::get::<filch_api::NodeInfo>(&socket, "/v1/node").map(drop)
    });
    running.signal(rustix::process::Signal::TERM);
    assert_eq!(running.wait().code(), 143);
    c.nothing_left();
    assert!(!c.path("disk0/filch-4711").exists() && !c.path("disk1/filch-4711").exists());

    // The end comes before the nodes are there.
    let slow = r#"[[ $1 == up ]] && touch ~/begun && until [[ -e ~/asked ]]; do sleep 0.05; done
        [[ $1 == down ]] || exec filch "$@"
        filch "$@"; touch ~/asked"#;
    program(&bin, "slow", slow);
    let running = batch().env("FILCH_PROGRAM", "slow").start();
    until("a node is about to start", LONG, || check(c.path("begun").exists(), ()));
    running.signal(rustix::process::Signal::TERM);
    assert_eq!(running.wait().code(), 143);
    c.nothing_left();
}

/// Stands in for systemd, which runs only as the first process of a machine: `systemctl` and
/// `journalctl` for the service of one user.
const SYSTEMCTL: &str = r#"cd "$HOME"; unit=.config/systemd/user/filch.service
runs() { pid=$(cat pid 2>/dev/null) && [[ -e /proc/$pid && $(cut -d' ' -f3 /proc/$pid/stat) != Z ]]; }
end() { runs && kill "$pid"; while runs; do sleep 0.02; done; }
case $2 in
restart)
    end
    mapfile -t vars < <(sed -n 's/^Environment=//p' $unit)
    env -u FILCH_DATA_DIR "${vars[@]}" setsid bash -c "exec $(sed -n 's/^ExecStart=//p' $unit)" >journal 2>&1 </dev/null &
    echo $! >pid ;;
disable) end ;;
show) if runs; then echo "MainPID=$pid"; echo ActiveState=active; else echo MainPID=0; echo ActiveState=failed; fi ;;
esac; true"#;

#[test]
fn a_service_says_whether_its_node_runs() {
    let dir = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    let home = dir.path();
    program(home, "systemctl", SYSTEMCTL);
    program(home, "journalctl", "cat \"$HOME/journal\"");
    let path = format!("{}:{}", home.display(), crate::harness::cmd::path());
    let filch = |args: &[&str]| {
        let data = home.join("data");
        let cmd = Cmd::new(FILCH).args(args).env("PATH", &path).env("HOME", home);
        cmd.env("FILCH_DATA_DIR", data).dir(home).run()
    };
    let refused = |args: &[&str], code, says: &[&str]| {
        filch(&[&["service", "install", "--"], args].concat()).refused(code, says);
    };
    let unit = home.join(".config/systemd/user/filch.service");

    // What can be known before is refused before.
    refused(&["--cluster-key", "typo.key"], 2, &["typo.key", "filch keygen"]);
    filch(&["up", "--detach", "--slots", "1"]).ok();
    refused(&[], 2, &["started in another way", "filch down"]);
    assert!(!unit.exists());
    filch(&["down"]).ok();

    // The rest is what the node says.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    refused(&["--metrics", &address], 4, &["does not start: cannot serve metrics on", &address]);
    drop(taken);

    let options = ["--slots", "1", "--log-format", "json"];
    let done = filch(&[&["service", "install", "--"], &options[..]].concat()).ok();
    assert!(done.err.contains("the node runs"), "{done:?}");
    assert!(home.join("data/filch.sock").exists(), "it is where the shell says");
    let again = filch(&["service", "install", "--", "--slots", "1"]);
    assert!(again.ok().err.contains("the node runs"), "its own node is no hindrance");
    let other = home.join("other").display().to_string();
    filch(&["service", "install", "--data-dir", &other]).refused(2, &["runs another node"]);
    let written = std::fs::read_to_string(&unit).unwrap();
    assert!(filch(&["service", "uninstall"]).ok().err.contains("the node was shut down"));
    assert!(!unit.exists() && !home.join("data/filch.sock").exists());

    std::fs::write(&unit, written + "[Service]\nProtectHome=tmpfs\n").unwrap();
    refused(&[], 2, &["filch has not written"]);
    filch(&["service", "uninstall"]).refused(2, &["filch has not written"]);
    assert!(std::fs::read_to_string(&unit).unwrap().contains("ProtectHome"));
}
