//! The Unix sockets of the local API: one in the data directory, where every client of this user
//! finds the node, and one at the path in the configuration. Their mode is 0600. If the file of a
//! socket is removed (by a logout or a cleaner of temporary files), it is made again.

use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::os::unix::net::UnixListener as StdListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime};

use filch_api::paths::{SocketAddress, boot_mark};
use filch_net::Remote;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, Mode, Timespec, Timestamps};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, socket_with};
use tokio::net::unix::SocketAddr;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Interval, MissedTickBehavior};

use crate::error::UpError;
use crate::http::serve::Port;
use crate::store::rights::planted_on_way;

/// Time between two checks whether the files are still there.
const LOOK: Duration = Duration::from_secs(1);

/// Returns what makes an error of the system one of the node.
fn failed_at(path: &Path) -> impl Fn(io::Error) -> UpError + Copy + '_ {
    move |e| {
        let hint = "check that its directory is yours and on a file system that has sockets, or give another --socket";
        UpError::failed(format!("cannot listen on {}: {e}", path.display()), hint)
    }
}

/// Identifies a file: a later file of the same name can get the same inode number, but not the same
/// times.
type Mark = (u64, u64, Option<SystemTime>);

fn mark(path: &Path) -> Option<Mark> {
    let meta = std::fs::symlink_metadata(path).ok()?;
    Some((meta.dev(), meta.ino(), meta.created().ok()))
}

/// Files of bound sockets. When this value is dropped they are removed, and no more are made.
pub struct SocketFiles(Arc<Mutex<Files>>);

#[derive(Default)]
struct Files {
    ended: bool,
    bound: Vec<(PathBuf, Mark)>,
}

impl Drop for SocketFiles {
    fn drop(&mut self) {
        let mut files = self.0.lock();
        files.ended = true;
        for (path, made) in files.bound.drain(..) {
            // Another node may have taken the name in the meantime.
            if mark(&path) == Some(made) {
                let _ = std::fs::remove_file(&path);
            }
        }
    }
}

/// Path, with the socket that is bound there.
struct BoundSocket {
    path: PathBuf,
    listener: Option<UnixListener>,
    /// True if the reason why there is no socket was logged.
    complained: bool,
}

/// Accepts connections on all sockets of the node.
pub struct Sockets {
    places: Vec<BoundSocket>,
    files: Arc<Mutex<Files>>,
    look: Interval,
}

impl Sockets {
    /// Binds the socket `asked`, and also `home` if that is another path. Only the owner may
    /// connect. Needs a tokio runtime.
    ///
    /// # Errors
    /// `asked` cannot be bound. That `home` cannot is logged, and tried again.
    pub fn bind(asked: &Path, home: &Path) -> Result<(SocketFiles, Self), UpError> {
        let files = Arc::new(Mutex::new(Files::default()));
        let guard = SocketFiles(files.clone());
        let listener = Some(listen(asked, &mut files.lock())?);
        let mut places = vec![BoundSocket { path: asked.to_owned(), listener, complained: false }];
        if home != asked {
            places.push(BoundSocket { path: home.to_owned(), listener: None, complained: false });
        }
        let mut look = tokio::time::interval(LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut sockets = Self { places, files, look };
        sockets.bind_missing();
        Ok((guard, sockets))
    }

    /// Binds every socket again whose file is missing.
    fn bind_missing(&mut self) {
        let mut files = self.files.lock();
        if files.ended {
            return;
        }
        for place in &mut self.places {
            let made = files.bound.iter().find(|(path, _)| *path == place.path).map(|(_, m)| *m);
            if made.is_some() && made == mark(&place.path) {
                continue;
            }
            match listen(&place.path, &mut files) {
                Ok(listener) => {
                    if place.listener.is_some() || place.complained {
                        tracing::warn!(path = %place.path.display(), "the socket was gone and is there again");
                    }
                    (place.listener, place.complained) = (Some(listener), false);
                }
                Err(error) if !place.complained => {
                    tracing::warn!(%error, "clients cannot connect there until this is possible");
                    place.complained = true;
                }
                Err(_) => {}
            }
        }
    }
}

/// Returns the next connection on any of the sockets.
async fn next(places: &[BoundSocket]) -> io::Result<(UnixStream, SocketAddr)> {
    std::future::poll_fn(|cx| {
        let listeners = places.iter().filter_map(|place| place.listener.as_ref());
        let mut accepted = listeners.map(|listener| listener.poll_accept(cx));
        accepted.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

impl Port for Sockets {
    type Io = UnixStream;

    async fn accept(&mut self) -> (UnixStream, Remote) {
        loop {
            let accepted = tokio::select! {
                accepted = next(&self.places) => accepted,
                _ = self.look.tick() => {
                    self.bind_missing();
                    continue;
                }
            };
            match accepted {
                Ok((connection, _)) => {
                    // A process in another container has no id here.
                    let process = connection.peer_cred().ok().and_then(|peer| peer.pid());
                    return (connection, Remote::Process(process.unwrap_or(0)));
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    // Probably there are no free file descriptors. Some will be closed soon.
                    tracing::error!(%error, "a client could not connect");
                    tokio::time::sleep(LOOK).await;
                }
            }
        }
    }
}

/// Binds a socket and keeps its file in the list. Makes the directory if it is missing.
fn listen(path: &Path, files: &mut Files) -> Result<UnixListener, UpError> {
    let failed = failed_at(path);
    if let Some(dir) = path.parent() {
        // Also afterwards: a stranger may have been quicker.
        check_way(path)?;
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
        check_way(path)?;
    }
    clear(path)?;
    // Bind under another name first, so that clients find it only when it is complete.
    let temp = path.with_extension(std::process::id().to_string());
    let _ = std::fs::remove_file(&temp);
    let bind = || -> io::Result<UnixListener> {
        let listener = bind_private(SocketAddress::of(&temp)?.as_ref())?;
        mark_boot(&temp)?;
        std::fs::rename(&temp, path)?;
        listener.set_nonblocking(true)?;
        UnixListener::from_std(listener)
    };
    let listener = bind().map_err(|e| {
        let _ = std::fs::remove_file(&temp);
        failed(e)
    })?;
    files.bound.retain(|(bound, _)| bound != path);
    files.bound.extend(mark(path).map(|mark| (path.to_owned(), mark)));
    Ok(listener)
}

/// Fails if a stranger could put another directory in the place of that of a socket.
fn check_way(socket: &Path) -> Result<(), UpError> {
    planted_on_way(socket).map_or(Ok(()), |dir| {
        let why = format!("{} belongs to another user, who could act as the node", dir.display());
        Err(UpError::usage(why, "give --socket a place that is not below it"))
    })
}

/// Binds a socket whose file has the mode 0600 from the first moment: anybody who connects before a `chmod` stays connected.
fn bind_private(path: &Path) -> io::Result<StdListener> {
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // Linux gives the file the mode of the socket.
    rustix::fs::fchmod(&socket, Mode::from(0o600))?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    if std::fs::symlink_metadata(path)?.mode() & 0o777 != 0o600 {
        // Not every sandbox does. Nobody can connect yet.
        rustix::fs::chmod(path, Mode::from(0o600))?;
    }
    rustix::net::listen(&socket, -1)?;
    Ok(socket.into())
}

/// Notes in the times of a socket's file at which start of the machine it was made.
fn mark_boot(path: &Path) -> io::Result<()> {
    let mark = boot_mark().and_then(|mark| mark.duration_since(SystemTime::UNIX_EPOCH).ok());
    let Some(time) = mark.and_then(|mark| Timespec::try_from(mark).ok()) else { return Ok(()) };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Succeeds if somebody listens on a socket. Does not wait for one that accepts no connections.
fn knock(path: &Path) -> io::Result<()> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    match rustix::net::connect(socket, &SocketAddrUnix::new(path)?) {
        Err(Errno::AGAIN) => Ok(()),
        connected => Ok(connected?),
    }
}

/// Removes the socket if nobody listens on it.
fn clear(path: &Path) -> Result<(), UpError> {
    let failed = failed_at(path);
    match std::fs::symlink_metadata(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(failed(e)),
        Ok(meta) if !meta.file_type().is_socket() => {
            let message = format!("{} is in the way: it is not a socket", path.display());
            return Err(UpError::failed(message, "move it away, or give another --socket"));
        }
        Ok(_) => {}
    }
    match SocketAddress::of(path).and_then(|address| knock(address.as_ref())) {
        Ok(()) => Err(UpError::failed(
            format!("another node listens on {}", path.display()),
            "end that node with `filch down`, or give this one its own --socket",
        )),
        Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path).map_err(failed)
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(failed(e)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream as StdStream;

    use super::*;

    #[tokio::test]
    async fn a_listener_that_accepts_nothing_is_not_waited_for() {
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().join("s");
        let deaf = StdListener::bind(&path).unwrap();
        rustix::net::listen(&deaf, 0).unwrap();
        let _waits = StdStream::connect(&path).unwrap();
        assert!(Sockets::bind(&path, &path).err().unwrap().to_string().starts_with("another node"));
    }

    #[tokio::test]
    async fn a_stale_socket_goes_a_live_one_stays() {
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().join("run/s.sock");
        let (files, sockets) = Sockets::bind(&path, &path).unwrap();
        let meta = std::fs::metadata(&path).unwrap();
        assert_eq!(meta.mode() & 0o777, 0o600);
        assert_eq!(meta.modified().ok(), boot_mark(), "clients see that a node was here");
        let refused = || Sockets::bind(&path, &path).err().unwrap().to_string();
        assert!(refused().starts_with("another node listens"));
        drop(sockets);
        let (again, _sockets) = Sockets::bind(&path, &path).unwrap();
        drop(files);
        assert!(path.exists(), "the old life does not remove the new one's socket");
        drop(again);
        assert!(!path.exists());
        std::fs::write(&path, "mine").unwrap();
        assert!(refused().ends_with("it is not a socket"));
    }

    #[tokio::test]
    async fn a_removed_socket_is_made_again_unless_somebody_else_has_taken_its_place() {
        let tmp = tempfile::tempdir().unwrap();
        let (run, home) = (tmp.path().join("run"), tmp.path().join("home/s"));
        let asked = run.join("s");
        let (files, mut sockets) = Sockets::bind(&asked, &home).unwrap();
        assert!(asked.exists() && home.exists());
        std::fs::remove_dir_all(&run).unwrap();
        std::fs::remove_file(&home).unwrap();
        sockets.bind_missing();
        for path in [&asked, &home] {
            StdStream::connect(SocketAddress::of(path).unwrap()).unwrap();
        }

        std::fs::remove_file(&asked).unwrap();
        let other = StdListener::bind(SocketAddress::of(&asked).unwrap()).unwrap();
        sockets.bind_missing();
        drop(files);
        assert!(asked.exists() && !home.exists());
        drop(other);
        sockets.bind_missing();
        assert!(!home.exists(), "nothing is made after the end");
    }
}
