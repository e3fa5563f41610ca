//! Paths of a node's data directory and socket, by the same rules for nodes and clients.

use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Number of links that Linux follows in one path.
const MAX_LINKS: u8 = 40;

/// Environment variable for a node's data directory.
pub const DATA_DIR_VAR: &str = "FILCH_DATA_DIR";
/// Environment variable for a node's socket.
pub const SOCKET_VAR: &str = "FILCH_SOCKET";
/// File name of the socket.
pub const SOCKET_NAME: &str = "filch.sock";
/// Maximum length of the path in a Unix socket's address (`sun_path` without its NUL), in bytes.
const MAX_ADDRESS: usize = 107;

/// The reason why a path cannot be determined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathsError {
    /// No option or variable determines the data directory.
    #[error(
        "no data directory: --data-dir, FILCH_DATA_DIR, XDG_DATA_HOME and HOME are all unset; set one of them"
    )]
    NoHome,
}

/// Options and variables that determine the paths. Tests set their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Surroundings {
    /// `--data-dir`, or the data directory of a configuration file.
    pub data_dir: Option<PathBuf>,
    /// `--socket`.
    pub socket: Option<PathBuf>,
    /// `FILCH_DATA_DIR`.
    pub data_dir_var: Option<OsString>,
    /// `FILCH_SOCKET`.
    pub socket_var: Option<OsString>,
    /// `XDG_DATA_HOME`.
    pub xdg_data_home: Option<OsString>,
    /// `HOME`, or the home directory of the user's account.
    pub home: Option<OsString>,
}

impl Surroundings {
    /// Reads the variables of this process. Empty variables count as unset.
    pub fn of_process(data_dir: Option<&Path>, socket: Option<&Path>) -> Self {
        let var = |name: &str| std::env::var_os(name).filter(|v| !v.is_empty());
        Self {
            data_dir: data_dir.map(Path::to_owned),
            socket: socket.map(Path::to_owned),
            data_dir_var: var(DATA_DIR_VAR),
            socket_var: var(SOCKET_VAR),
            xdg_data_home: var("XDG_DATA_HOME"),
            // Services and cron jobs may have no HOME.
            home: var("HOME").or_else(|| std::env::home_dir().map(OsString::from)),
        }
    }

    /// Does the same, and takes what neither options nor variables say from the user's [configuration](config_file). The data directory and
    /// the socket there belong together. A file that cannot be read is ignored, because it must not keep clients from a node that runs.
    pub fn of_user(data_dir: Option<&Path>, socket: Option<&Path>) -> Self {
        let mut all = Self::of_process(data_dir, socket);
        if all.named_data_dir().is_none()
            && let Some(written) = config_file().and_then(|file| Written::read(&file))
        {
            all.socket =
                all.socket.or(all.socket_var.clone().map(PathBuf::from)).or(written.socket);
            all.data_dir = written.data_dir;
        }
        all
    }

    /// Returns the data directory: `--data-dir`, else `$FILCH_DATA_DIR`, else
    /// `$XDG_DATA_HOME/filch`, else `~/.local/share/filch`. Does not create it.
    pub fn data_dir(&self) -> Result<PathBuf, PathsError> {
        if let Some(dir) = self.named_data_dir() {
            return Ok(dir);
        }
        if let Some(xdg) = absolute(&self.xdg_data_home) {
            return Ok(xdg.join("filch"));
        }
        absolute(&self.home).map(|home| home.join(".local/share/filch")).ok_or(PathsError::NoHome)
    }

    /// Returns the path of the socket: `--socket`, else the socket in the directory of
    /// `--data-dir`, else `$FILCH_SOCKET`, else the socket in the default data directory.
    ///
    /// `$XDG_RUNTIME_DIR` is not used, because it is removed at logout, and cron jobs, services and
    /// `sudo` do not know it.
    pub fn socket(&self) -> Result<PathBuf, PathsError> {
        match (&self.socket, &self.data_dir, &self.socket_var) {
            (Some(socket), ..) => Ok(socket.clone()),
            (None, None, Some(socket)) => Ok(PathBuf::from(socket)),
            _ => Ok(self.data_dir()?.join(SOCKET_NAME)),
        }
    }

    fn named_data_dir(&self) -> Option<PathBuf> {
        self.data_dir.clone().or_else(|| self.data_dir_var.as_ref().map(PathBuf::from))
    }
}

/// The paths in a configuration file.
#[derive(serde::Deserialize)]
struct Written {
    data_dir: Option<PathBuf>,
    socket: Option<PathBuf>,
}

impl Written {
    fn read(file: &Path) -> Option<Self> {
        let Self { data_dir, socket } = toml::from_str(&read_config(file).ok()?).ok()?;
        let full = |path: Option<PathBuf>| Some(file.parent()?.join(at_home(&path?).ok()?));
        Some(Self { data_dir: full(data_dir), socket: full(socket) })
    }
}

/// Returns the path of the user's configuration: `$XDG_CONFIG_HOME/filch/config.toml`, normally `~/.config/filch/config.toml`.
pub fn config_file() -> Option<PathBuf> {
    let named = absolute(&std::env::var_os("XDG_CONFIG_HOME"));
    Some(named.or_else(|| Some(std::env::home_dir()?.join(".config")))?.join("filch/config.toml"))
}

/// Returns the text of a configuration file.
///
/// # Errors
/// It cannot be read, is longer than 1 MiB, or [another user may have put it there](refuse_planted).
pub fn read_config(path: &Path) -> std::io::Result<String> {
    const LONGEST: u64 = 1024 * 1024;
    let me = rustix::process::geteuid().as_raw();
    // Also before it is opened, which for a named pipe waits until somebody writes.
    refuse_planted(path, &path.metadata()?, me)?;
    let file = File::open(path)?;
    let meta = file.metadata()?;
    refuse_planted(path, &meta, me)?;
    if meta.len() > LONGEST {
        return Err(std::io::Error::other("the file is longer than 1 MiB"));
    }
    std::io::read_to_string(file)
}

/// Returns the path with the home directory of this user in place of a `~` at its beginning.
///
/// # Errors
/// There is no home directory, or the path names that of another user.
pub fn at_home(path: &Path) -> Result<PathBuf, &'static str> {
    match path.to_string_lossy().strip_prefix('~') {
        None => Ok(path.to_owned()),
        Some(rest) if rest.is_empty() || rest.starts_with('/') => {
            Ok(std::env::home_dir().ok_or("HOME is not set")?.join(rest.trim_start_matches('/')))
        }
        Some(_) => Err("only `~/` is known, your own home; write this path in full"),
    }
}

/// A path that fits into the address of a Unix socket, for a socket whose own path may be longer.
#[derive(Debug)]
pub struct SocketAddress {
    path: PathBuf,
    /// The open directory to which `path` refers.
    _dir: Option<File>,
}

impl SocketAddress {
    /// Creates an address for `socket` that is valid as long as this value lives. A path that is
    /// too long is replaced by one through its open directory, which must exist.
    pub fn of(socket: &Path) -> std::io::Result<Self> {
        if socket.as_os_str().len() <= MAX_ADDRESS {
            return Ok(Self { path: socket.to_owned(), _dir: None });
        }
        let (Some(dir), Some(name)) = (socket.parent(), socket.file_name()) else {
            return Err(std::io::ErrorKind::InvalidFilename.into());
        };
        let dir = File::open(dir)?;
        let path = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name);
        Ok(Self { path, _dir: Some(dir) })
    }
}

impl AsRef<Path> for SocketAddress {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

/// Returns the time that nodes give to the files of their sockets. It only stands for this start of the
/// machine: a client can tell a socket from before it, however the clock was set since.
pub fn boot_mark() -> Option<SystemTime> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    // So few digits are a time that every file system can store.
    let mark = u64::from_str_radix(id.get(..7)?, 16).ok()?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(mark))
}

/// Returns the path in a variable if it is absolute. XDG requires that relative paths are ignored.
fn absolute(var: &Option<OsString>) -> Option<PathBuf> {
    var.as_ref().map(PathBuf::from).filter(|p| p.is_absolute())
}

/// Returns true if anybody could have put this there: its `owner` is another user than `me` or root, and all may write to a
/// directory on the [`way`] to it, as to `/tmp`.
pub fn is_planted(path: &Path, owner: u32, me: u32) -> bool {
    use std::os::unix::fs::MetadataExt;
    let is_open =
        |dir: &PathBuf| dir.symlink_metadata().is_ok_and(|m| m.is_dir() && m.mode() & 0o002 != 0);
    ![0, me].contains(&owner) && way(path).iter().rev().skip(1).any(is_open)
}

/// Returns an error if a file, or a link in its place, [is planted](is_planted). `file` should be of the open file: its path may lead to another one by now.
///
/// # Errors
/// That, or it is gone.
pub fn refuse_planted(path: &Path, file: &std::fs::Metadata, me: u32) -> std::io::Result<()> {
    use std::os::unix::fs::MetadataExt;
    let owners = [path.symlink_metadata()?.uid(), file.uid()];
    if owners.into_iter().any(|owner| is_planted(path, owner, me)) {
        return Err(std::io::Error::other(
            "it belongs to another user, and anybody can write there",
        ));
    }
    Ok(())
}

/// Returns the directories and links that the system passes to open a path, and last what it arrives at.
pub fn way(path: &Path) -> Vec<PathBuf> {
    let names = |path: PathBuf| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let mut rest = std::path::absolute(path).map(names).unwrap_or_default();
    let (mut way, mut at, mut links) = (Vec::new(), PathBuf::new(), 0..MAX_LINKS);
    while let Some(name) = rest.pop() {
        let next = if name == ".." { at.parent().unwrap_or(&at).to_owned() } else { at.join(name) };
        match next.read_link().ok().filter(|_| links.next().is_some()) {
            Some(target) => rest.extend(names(target)),
            None => at.clone_from(&next),
        }
        way.push(next);
    }
    way
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_to_a_file_has_every_link_and_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name| dir.path().canonicalize().unwrap().join(name);
        std::fs::create_dir(at("open")).unwrap();
        for (link, target) in
            [("mine", "open/theirs"), ("open/theirs", "../home"), ("circle", "circle")]
        {
            std::os::unix::fs::symlink(target, at(link)).unwrap();
        }
        assert!(
            way(&at("mine/s"))
                .ends_with(&["mine", "open", "open/theirs", "", "home", "home/s"].map(at))
        );
        assert_eq!(way(&at("circle")).last(), Some(&at("circle")));
    }

    #[test]
    fn the_more_explicit_wins() {
        let mut s = Surroundings { home: Some("/home/a".into()), ..Surroundings::default() };
        assert_eq!(s.data_dir(), Ok("/home/a/.local/share/filch".into()));
        assert_eq!(s.socket(), Ok("/home/a/.local/share/filch/filch.sock".into()));
        s.xdg_data_home = Some("/data".into());
        assert_eq!(s.data_dir(), Ok("/data/filch".into()));
        assert_eq!(s.socket(), Ok("/data/filch/filch.sock".into()));
        s.data_dir_var = Some("/var/f".into());
        assert_eq!(s.data_dir(), Ok("/var/f".into()));
        assert_eq!(s.socket(), Ok("/var/f/filch.sock".into()));
        s.socket_var = Some("/run/x".into());
        assert_eq!(s.socket(), Ok("/run/x".into()));
        s.data_dir = Some("d".into());
        assert_eq!(s.data_dir(), Ok("d".into()));
        assert_eq!(s.socket(), Ok("d/filch.sock".into()));
        s.socket = Some("s".into());
        assert_eq!(s.socket(), Ok("s".into()));
    }

    #[test]
    fn no_place_is_an_error() {
        assert_eq!(Surroundings::default().data_dir(), Err(PathsError::NoHome));
        let relative = Surroundings { xdg_data_home: Some("x".into()), ..Surroundings::default() };
        assert_eq!(relative.data_dir(), Err(PathsError::NoHome));
    }

    #[test]
    fn a_socket_may_lie_deeper_than_its_address_is_long() {
        let dir = std::env::temp_dir().join(format!("filch-paths-{}", std::process::id()));
        let deep = dir.join("d".repeat(100)).join("e".repeat(100));
        std::fs::create_dir_all(&deep).unwrap();
        let socket = deep.join(SOCKET_NAME);
        let address = SocketAddress::of(&socket).unwrap();
        let _listener = std::os::unix::net::UnixListener::bind(&address).unwrap();
        assert!(socket.exists());
        std::os::unix::net::UnixStream::connect(&address).unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
