//! `filch up --ephemeral`: a node for the program that starts it, which ends together with that
//! program.

use std::fs::{DirBuilder, Permissions};
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::process::{Child, Command, Stdio};

use filch_api::paths::{DATA_DIR_VAR, SOCKET_VAR};
use rustix::process::{Signal, getpid, kill_process};

use crate::args::Global;
use crate::context::say;
use crate::error::Error;

/// Directory where Linux has a file system in memory for all programs.
const SHARED_MEMORY: &str = "/dev/shm";

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Returns true if this process belongs to a task.
pub(super) fn is_in_task() -> bool {
    is_set("FILCH_SLOT")
}

/// Such a node for this command. It is shut down when this value is dropped.
pub(crate) struct PrivateNode(Child);

impl PrivateNode {
    /// Starts one if this process belongs to a task and no node is named, and makes `global` lead to it. A command that waits for
    /// other tasks holds the slot of its own, so on the nodes of the cluster they might never get one.
    pub(crate) fn in_task(global: &mut Global) -> Result<Option<Self>, Error> {
        // Workers get the socket from their node, not from the user.
        let is_named = global.socket.is_some()
            || global.data_dir.is_some()
            || is_set(DATA_DIR_VAR)
            || is_set(SOCKET_VAR) && !is_set("FILCH_ANSWERS");
        if is_named || !is_in_task() {
            return Ok(None);
        }
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["up", "--ephemeral", "--config", "/dev/null"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let (mut node, mut socket) = (Self(command.spawn()?), String::new());
        if let Some(out) = node.0.stdout.take() {
            BufReader::new(out).read_line(&mut socket)?;
        }
        if socket.is_empty() {
            let why = "this command runs in a task, and the node for its own tasks did not start";
            return Err(Error::failed(why, "`filch up --ephemeral` says why"));
        }
        if !global.quiet {
            say(
                "this command runs in a task, so it has a node of its own, without the cluster's machines, data and jobs; --socket names another",
            );
        }
        global.socket = Some(socket.trim_end().into());
        Ok(Some(node))
    }
}

impl Drop for PrivateNode {
    fn drop(&mut self) {
        // This closes its standard input first.
        let _ = self.0.wait();
    }
}

/// Directories of such a node. They are removed when this value is dropped.
pub(super) struct Home {
    dir: tempfile::TempDir,
    /// Directory in which the program and its workers pass long values to each other. `memory`
    /// beside the socket leads into it.
    _memory: Option<tempfile::TempDir>,
}

impl Home {
    /// Makes the directory and uses its paths instead of the usual ones. This process does not wait
    /// for the disk, because nothing of it is read again after its end.
    pub(super) fn make(global: &mut Global) -> Result<Self, Error> {
        filch_node::ends_with_process();
        let mut named = tempfile::Builder::new();
        // Values of calls lie there: not for others, whatever the umask is.
        named.prefix("filch-").permissions(Permissions::from_mode(0o700));
        let dir = named.tempdir()?;
        global.data_dir = Some(dir.path().join("data"));
        global.socket = Some(dir.path().join("socket"));
        // Without it, long values go through the data directory.
        let memory = named.tempdir_in(SHARED_MEMORY).ok();
        if let Some(memory) = &memory {
            // systemd empties that place at a logout. Another user can then make the directory anew, but cannot guess what was in it.
            let secret = memory.path().join(format!("{:016x}", RandomState::new().hash_one(())));
            DirBuilder::new().mode(0o700).create(&secret)?;
            std::os::unix::fs::symlink(secret, dir.path().join("memory"))?;
        }
        Ok(Self { dir, _memory: memory })
    }

    /// Tells the program where the node listens. Shuts the node down when the program closes the
    /// pipe to standard input, which happens at the latest when the program ends.
    pub(super) fn serve(&self) -> Result<(), Error> {
        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", self.dir.path().join("socket").display())?;
        out.flush()?;
        std::thread::Builder::new().name("filch-parent".into()).spawn(|| {
            let mut bytes = [0; 64];
            while matches!(std::io::stdin().read(&mut bytes), Ok(1..)) {}
            // The second signal ends running tasks at once.
            for _ in 0..2 {
                let _ = kill_process(getpid(), Signal::TERM);
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
        })?;
        Ok(())
    }
}
