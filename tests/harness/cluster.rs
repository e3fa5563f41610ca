//! Nodes of a test: `filch up` processes, each with its own directory.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use filch_api::{JobDetail, JobList, JobState, JobSummary, MemberList, NodeInfo, routes};
use rustix::process::{Pid, Signal, kill_process};

use super::cmd::fresh;
use super::{Cmd, Done, FILCH, LONG, check, disk, each, host, http, procs, until};

/// Options for the start of a node.
#[derive(Clone, Default)]
pub struct NodeOptions {
    /// Program of the node, if it is not the one that is tested.
    pub program: Option<OsString>,
    pub slots: Option<u16>,
    /// Additional arguments of `filch up`.
    pub args: Vec<OsString>,
    /// Text of the configuration file.
    pub config: String,
    /// Words before the command, for example `ip netns exec NAME`.
    pub wrap: Vec<OsString>,
    /// Listen on the LAN instead of on loopback with `--bootstrap`.
    pub lan: bool,
    /// Megabytes of the disk that the data directory is; see `disk::possible`.
    pub disk: Option<u32>,
}

impl NodeOptions {
    /// Returns options for a node with only the permissions of its user, also if that is root.
    pub fn ordinary() -> Self {
        let wrap = ["setpriv", "--bounding-set", "-all", "--inh-caps", "-all"].map(OsString::from);
        let root = rustix::process::geteuid().is_root();
        Self { wrap: if root { wrap.to_vec() } else { Vec::new() }, ..Self::default() }
    }
}

/// The user of a node, who has a directory and gives commands.
#[derive(Clone)]
pub struct User {
    pub name: String,
    pub dir: PathBuf,
    pub socket: PathBuf,
    /// The program that the node was last started with: a machine has only one.
    program: OsString,
}

/// A node and, while it runs, its process.
pub struct Node {
    user: User,
    pub log: PathBuf,
    pub address: String,
    pub options: NodeOptions,
    key: PathBuf,
    bootstrap: Vec<String>,
    child: Option<Child>,
}

impl std::ops::Deref for Node {
    type Target = User;
    fn deref(&self) -> &User {
        &self.user
    }
}

impl Node {
    fn command(&self) -> Command {
        let mut argv = self.options.wrap.clone();
        argv.push(self.program.clone());
        let mut cmd = fresh(&argv[0]);
        cmd.args(&argv[1..]);
        cmd.arg("up").arg("--data-dir").arg(self.data()).arg("--socket").arg(&self.socket);
        cmd.arg("--name").arg(&self.name).arg("--cluster-key").arg(&self.key);
        cmd.arg("--config").arg(self.dir.join("config.toml"));
        if self.options.lan {
            cmd.arg("--lan");
        } else {
            cmd.arg("--listen").arg(&self.address);
            for b in &self.bootstrap {
                cmd.arg("--bootstrap").arg(b);
            }
        }
        if let Some(n) = self.options.slots {
            cmd.arg("--slots").arg(n.to_string());
        }
        cmd.args(&self.options.args);
        cmd
    }

    /// Sets the cluster key for the next start.
    pub fn use_key(&mut self, key: &Path) {
        self.key = key.to_owned();
    }

    /// Starts the process without waiting for it; see `ready`.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let log = OpenOptions::new().create(true).append(true).open(&self.log).unwrap();
        self.user.program = self.options.program.clone().unwrap_or_else(|| FILCH.into());
        let mut cmd = self.command();
        cmd.env("HOME", &self.dir).env("NO_COLOR", "1").current_dir(self.work()).process_group(0);
        cmd.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(cmd.spawn().unwrap_or_else(|e| panic!("{FILCH} up: {e}")));
    }

    /// Waits until the node's API answers.
    pub fn ready(&mut self) -> NodeInfo {
        let name = self.name.clone();
        until(&format!("{name} answers"), LONG, || {
            self.lives();
            self.info()
        })
    }
    /// Asserts that the node has not ended by itself.
    #[track_caller]
    pub fn lives(&mut self) {
        let child = self.child.as_mut().expect("started");
        if let Some(status) = child.try_wait().expect("a child can be waited for") {
            panic!("{} ended with {status}:\n{}", self.user.name, tail(&self.log, 40));
        }
    }
    pub fn restart(&mut self) -> NodeInfo {
        self.start();
        self.ready()
    }
    pub fn is_up(&self) -> bool {
        self.child.is_some()
    }
    pub fn pid(&self) -> Pid {
        Pid::from_child(
            self.child.as_ref().unwrap_or_else(|| panic!("{} is not running", self.name)),
        )
    }
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap_or_else(|e| panic!("signal to {}: {e}", self.name));
    }
    /// Kills the node's process, but not its children.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.child.take().expect("running").wait();
    }
    /// Waits for the process to end by itself.
    pub fn ended(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("running");
        until(&format!("{} ends", self.name), LONG, || {
            child
                .try_wait()
                .expect("a child can be waited for")
                .ok_or_else(|| "it still runs".to_owned())
        })
    }
    /// Runs `filch down` and waits for the end of the process.
    #[track_caller]
    pub fn down(&mut self) {
        self.filch(["down"]).run().ok();
        let status = self.ended();
        assert!(status.success(), "{} ended with {status}:\n{}", self.name, tail(&self.log, 40));
    }
}

impl User {
    /// Returns the data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }
    /// Returns the working directory.
    pub fn work(&self) -> PathBuf {
        self.dir.join("work")
    }
    /// Returns a shell command with `filch` in the path.
    pub fn shell(&self, line: &str) -> Cmd {
        self.run_by("sh", line)
    }
    /// Returns a command of `bash`.
    pub fn bash(&self, line: &str) -> Cmd {
        self.run_by("bash", line)
    }
    fn run_by(&self, shell: &str, line: &str) -> Cmd {
        let mut path = Path::new(FILCH).parent().map(OsString::from).unwrap_or_default();
        path.push(":");
        path.push(super::cmd::path());
        self.own(Cmd::new(shell).args(["-c", line]).env("PATH", path))
    }
    /// Returns a `filch` command.
    pub fn filch<S: AsRef<std::ffi::OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Cmd {
        self.own(Cmd::new(&self.program).args(args))
    }
    fn own(&self, cmd: Cmd) -> Cmd {
        cmd.env("FILCH_SOCKET", &self.socket).env("HOME", &self.dir).dir(self.work())
    }
    pub fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        http::get(&self.socket, path)
    }
    pub fn info(&self) -> Result<NodeInfo, String> {
        self.get(routes::NODE)
    }
    /// Returns the names of the other members that this node believes alive.
    pub fn sees(&self) -> Result<Vec<String>, String> {
        let list: MemberList = self.get(routes::NODES)?;
        Ok(list.nodes.into_iter().filter(|m| m.alive && !m.this).map(|m| m.name).collect())
    }
    /// Waits until the node has finished at least so many tasks.
    #[track_caller]
    pub fn has_finished(&self, tasks: u64) {
        until(&format!("{} works", self.name), LONG, || {
            let done = self.info()?.counters.finished;
            check(done >= tasks, done)
        });
    }
    /// Waits until so many tasks run on the node.
    #[track_caller]
    pub fn runs(&self, tasks: u64) {
        until(&format!("{tasks} tasks run on {}", self.name), LONG, || {
            let running = self.info()?.running;
            check(running == tasks, running)
        });
    }
    /// Returns the command that submits tasks which write their number to the file `ran`, take some
    /// seconds, and make a file in `out`; see `numbered`. A task that takes long on a busy machine gets
    /// no second attempt. Tasks wait as long as there is a file like `ran` with the extension `hold`.
    pub fn submit(&self, tasks: usize, seconds: &str, ran: &Path, out: &str) -> Cmd {
        let script = r#"echo $FILCH_INDEX >> "$1"; while [ -e "$1.hold" ]; do sleep 0.05; done
            sleep "$2"; echo "result of $FILCH_INDEX" > "$3""#;
        let (array, to) = (format!("1-{tasks}"), format!("{out}/{{#}}"));
        let options = ["submit", "--no-speculation", "--array", &array, "-o", &to];
        let cmd = self.filch(options).args(["--", "sh", "-c", script, "_"]);
        cmd.arg(ran).args([seconds, "{out}"])
    }
    pub fn jobs(&self) -> Result<Vec<JobSummary>, String> {
        Ok(self.get::<JobList>(routes::JOBS)?.jobs)
    }
    pub fn job(&self, id: &str) -> Result<JobDetail, String> {
        self.get(&routes::of(routes::JOB, id))
    }
    /// Waits until the job has ended according to this node.
    #[track_caller]
    pub fn over(&self, id: &str, limit: Duration) -> JobDetail {
        until(&format!("job {id} is over on {}", self.name), limit, || {
            let d = self.job(id)?;
            check(d.summary.state.is_over(), &d.summary).map(|()| d)
        })
    }
    /// Waits until the job has succeeded.
    #[track_caller]
    pub fn succeeded(&self, id: &str, limit: Duration) -> JobDetail {
        let d = self.over(id, limit);
        assert_eq!(d.summary.state, JobState::Succeeded, "{d:?}");
        d
    }
}

/// Several nodes with a common key and directory, which are removed when dropped.
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub dir: tempfile::TempDir,
    pub key: PathBuf,
}

impl Cluster {
    /// Starts `n` connected nodes on loopback, with two slots each.
    #[track_caller]
    pub fn start(n: usize) -> Self {
        Self::of(&vec![NodeOptions { slots: Some(2), ..NodeOptions::default() }; n])
    }

    /// Starts connected nodes with these options.
    #[track_caller]
    pub fn of(options: &[NodeOptions]) -> Self {
        let mut cluster = Self::prepare(options);
        cluster.start_all();
        cluster.meshed();
        cluster
    }

    /// Creates directories and addresses without starting the nodes.
    #[track_caller]
    pub fn prepare(options: &[NodeOptions]) -> Self {
        let dir =
            tempfile::Builder::new().prefix("filch-t").tempdir().expect("a temporary directory");
        let key = dir.path().join("cluster.key");
        Cmd::new(FILCH)
            .args(["keygen".as_ref(), key.as_os_str()])
            .env("HOME", dir.path())
            .run()
            .ok();
        let mut cluster = Self { nodes: Vec::new(), dir, key };
        for o in options {
            cluster.add(o.clone());
        }
        cluster
    }

    /// Adds a node that will dial the first one, without starting it.
    pub fn add(&mut self, options: NodeOptions) -> &mut Node {
        let n = self.nodes.len();
        let dir = self.dir.path().join(format!("n{n}"));
        std::fs::create_dir_all(dir.join("work")).unwrap();
        std::fs::write(dir.join("config.toml"), &options.config).unwrap();
        if let Some(megabytes) = options.disk {
            disk::mount(&dir.join("data"), megabytes).unwrap();
        }
        self.nodes.push(Node {
            log: dir.join("log"),
            address: format!("/ip4/127.0.0.1/tcp/{}", host::free_port()),
            key: self.key.clone(),
            bootstrap: self.nodes.first().map(|f| f.address.clone()).into_iter().collect(),
            child: None,
            options,
            user: User { program: FILCH.into(), name: format!("n{n}"), socket: dir.join("s"), dir },
        });
        self.nodes.last_mut().expect("just pushed")
    }

    /// Starts all nodes that are down, and waits until they answer.
    #[track_caller]
    pub fn start_all(&mut self) {
        for node in self.nodes.iter_mut().filter(|n| !n.is_up()) {
            node.start();
        }
        each(self.nodes.iter_mut(), |n| drop(n.ready()));
    }

    /// Waits until every running node sees every other.
    #[track_caller]
    pub fn meshed(&self) {
        let up = self.nodes.iter().filter(|n| n.is_up()).count();
        for node in self.nodes.iter().filter(|n| n.is_up()) {
            until(&format!("{} sees all of {up}", node.name), LONG, || {
                let seen = node.sees()?;
                check(seen.len() == up - 1, &seen)
            });
        }
    }

    /// Returns a `filch` command that runs as the user of the first node.
    pub fn filch<S: AsRef<std::ffi::OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Cmd {
        self.nodes[0].filch(args)
    }

    /// Returns the number of tasks that the running nodes have finished. That of launches says nothing: a slow
    /// machine takes back what waits in a slot and launches it again.
    pub fn executions(&self) -> u64 {
        let counters =
            self.nodes.iter().filter(|n| n.is_up()).map(|n| n.info().expect("it answers").counters);
        counters.map(|c| c.finished).sum()
    }

    /// Returns a command of the shell that ends when it has run on every node, so that each has a part
    /// in a job, however slow it is.
    pub fn all_meet(&self) -> String {
        let dir = self.path("met");
        std::fs::create_dir(&dir).unwrap();
        let (dir, all) = (dir.display(), self.nodes.len());
        format!(": > {dir}/$FILCH_NODE; until [ $(ls {dir} | wc -l) = {all} ]; do sleep 0.05; done")
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Shuts all nodes down and asserts that no process is left.
    #[track_caller]
    pub fn down(mut self) {
        for node in self.nodes.iter_mut().filter(|n| n.is_up()) {
            node.down();
        }
        self.nothing_left();
    }

    /// Waits until no process of the cluster is left.
    #[track_caller]
    pub fn nothing_left(&self) {
        until("no process is left", LONG, || {
            let left = procs::of(self.dir.path());
            check(left.is_empty(), left)
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                eprintln!(
                    "--- log of {} ({})\n{}",
                    node.name,
                    node.log.display(),
                    tail(&node.log, 60)
                );
            }
        }
        for node in &mut self.nodes {
            if let Some(mut child) = node.child.take() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
        procs::kill_all(self.dir.path());
        for node in self.nodes.iter().filter(|n| n.options.disk.is_some()) {
            disk::unmount(&node.data());
        }
        if std::thread::panicking() && std::env::var_os("FILCH_TEST_KEEP").is_some() {
            self.dir.disable_cleanup(true);
            eprintln!("kept: {}", self.dir.path().display());
        }
    }
}

/// Returns the last lines of a file.
pub fn tail(path: &Path, lines: usize) -> String {
    let text =
        std::fs::read(path).map(|b| String::from_utf8_lossy(&b).into_owned()).unwrap_or_default();
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// Returns the job id in the output of `filch submit`.
#[track_caller]
pub fn job_id(done: &Done) -> String {
    find_id(&done.text()).unwrap_or_else(|| panic!("no job id: {done:?}"))
}

/// Returns the first word of 64 hex digits.
pub fn find_id(text: &str) -> Option<String> {
    let hex = |w: &&str| w.len() == 64 && w.bytes().all(|b| b.is_ascii_hexdigit());
    text.split(|c: char| !c.is_ascii_alphanumeric()).find(hex).map(str::to_owned)
}
