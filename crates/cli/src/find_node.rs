//! Finds the node of this user, and explains the failure when no node answers.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use filch_api::paths::Surroundings;
use filch_client::{Client, ClientError};

use crate::args::Global;
use crate::error::Error;

/// Time limit for a node that runs to listen: it is starting, or its socket was removed.
const PATIENCE: Duration = Duration::from_secs(3);
/// Time between two checks.
const LOOK: Duration = Duration::from_millis(10);
/// Time after which a command looks whether its node is stopped.
const MOMENT: Duration = Duration::from_secs(2);

/// Returns the paths of the node from the command line, the environment and the user's
/// configuration file.
pub(crate) fn places(global: &Global) -> Surroundings {
    Surroundings::of_user(global.data_dir.as_deref(), global.socket.as_deref())
}

/// Waits for the socket of a node that runs and does not listen yet. Returns at once if there is no such node.
pub(crate) fn wait(places: &Surroundings) {
    let (Ok(socket), Ok(dir)) = (places.socket(), places.data_dir()) else { return };
    let until = Instant::now() + PATIENCE;
    while !socket.exists() && holder(&dir).is_some() && Instant::now() < until {
        std::thread::sleep(LOOK);
    }
}

/// Warns if the node behind a socket is stopped when the command has taken a moment: a request would wait for a minute without a word.
pub(crate) async fn warn_if_stopped(socket: PathBuf) {
    tokio::time::sleep(MOMENT).await;
    if let Some(pid) = Client::new(socket).process().await.filter(|pid| state(*pid) == Some('T')) {
        crate::context::say(format_args!(
            "the node is stopped, as by Ctrl-Z, and does not answer; `kill -CONT {pid}` lets it go on"
        ));
    }
}

/// Adds the path of a running node's socket to an error that says that nobody listens.
pub(crate) fn explain(error: Error, global: &Global) -> Error {
    match error {
        Error::Client(ClientError::NoNode { socket }) => {
            let message = ClientError::NoNode { socket: socket.clone() }.to_string();
            match hint(&socket, global) {
                Some(hint) => Error::failed(message, &hint),
                None => Error::Client(ClientError::NoNode { socket }),
            }
        }
        Error::NotRun(error) => Error::NotRun(Box::new(explain(*error, global))),
        other => other,
    }
}

fn hint(socket: &Path, global: &Global) -> Option<String> {
    let dir = places(global).data_dir().ok()?;
    let own = dir.join(filch_api::paths::SOCKET_NAME);
    match holder(&dir) {
        Some(pid) if socket == own => Some(format!(
            "process {pid} is the node of {}, and cannot listen there: its log says why, and `kill {pid}` ends it in an orderly way",
            dir.display()
        )),
        Some(_) => Some(format!(
            "your node listens on {}: leave out --socket, and unset FILCH_SOCKET",
            own.display()
        )),
        None => {
            let (pid, dir) = nodes().into_iter().next()?;
            // Another user may have chosen that name.
            let mut word = String::new();
            filch_types::template::push_quoted(&mut word, &dir.to_string_lossy());
            Some(format!(
                "start one with `filch up --detach`, or use the one that is process {pid}: `filch --data-dir {word} …`"
            ))
        }
    }
}

/// Returns the process that has the lock file of the data directory open. To take the lock instead
/// could disturb a node that starts.
pub(crate) fn holder(dir: &Path) -> Option<u32> {
    let lock = std::fs::canonicalize(dir.join("lock")).ok()?;
    locked_by(dir).filter(|pid| open_files(*pid).any(|file| file == lock))
}

/// Returns the process that has last locked the data directory. It may have ended.
pub(crate) fn locked_by(dir: &Path) -> Option<u32> {
    // A named pipe would never open.
    let lock = Some(dir.join("lock")).filter(|lock| lock.is_file())?;
    std::fs::read_to_string(lock).ok()?.split_whitespace().next()?.parse().ok()
}

/// Returns the letter for the state of a process, as `ps` shows it.
pub(crate) fn state(pid: u32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Returns the nodes on this machine whose open files this user may see, with their data
/// directories.
fn nodes() -> Vec<(u32, PathBuf)> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|p| p.file_name().to_str()?.parse::<u32>().ok());
    let named = |pid: &u32| {
        std::fs::read_to_string(format!("/proc/{pid}/comm"))
            .is_ok_and(|name| name.trim() == "filch")
    };
    let data_dir = |pid| {
        let mut locks =
            open_files(pid).filter(|file| file.file_name().is_some_and(|n| n == "lock"));
        let dir = locks.find_map(|lock| {
            let dir = lock.parent()?;
            dir.join("identity").exists().then(|| dir.to_owned())
        })?;
        Some((pid, dir))
    };
    pids.filter(named).filter_map(data_dir).collect()
}

fn open_files(pid: u32) -> impl Iterator<Item = PathBuf> {
    let open = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    open.take(100_000).filter_map(|fd| std::fs::read_link(fd.path()).ok())
}
