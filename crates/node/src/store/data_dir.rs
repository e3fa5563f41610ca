//! The data directory: the node's identity and everything that it keeps. Only one node at a time
//! uses it. Mode 0700.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use filch_exec::OWN_MARK;
use filch_net::Members;
use filch_types::sign::{Ed25519, Keyring};
use filch_types::{MachineId, NodeId, StoreId};

use super::checksum::{self, forget_checksum};
use super::rights::{PARTS, adopt, check_ours};
use crate::cluster_key::ClusterKey;
use crate::error::UpError;

/// Version of the layout of the directory.
pub const FORMAT: u32 = 1;

/// Returns what makes an error of the file system one of the node.
pub(crate) fn io_at(path: &Path) -> impl FnOnce(io::Error) -> UpError + '_ {
    move |e| {
        let message = format!("{}: {e}", path.display());
        UpError::failed(message, "check that the directory exists, is yours and has room")
    }
}

fn damaged(path: &Path, what: &str) -> UpError {
    let path = path.display();
    let hint = format!("restore {path} from a backup, or start afresh with another --data-dir");
    UpError::failed(format!("{path} is damaged: {what}"), hint)
}

/// Removes what a node has left in the directory for incoming files. Programs put long arguments of calls there and may still want to send
/// them, so those stay for a day, or up to 90 while a process has the id that is in their name.
fn clear_incoming(dir: &Path) -> io::Result<()> {
    const DAY: std::time::Duration = std::time::Duration::from_secs(86_400);
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Some(meta) = entry.metadata().ok().filter(|_| entry.file_name() != OWN_MARK) else {
            continue;
        };
        let name = entry.file_name();
        let caller = name.to_str().and_then(|name| name.split('-').nth(1)?.parse::<u32>().ok());
        let is_held = caller.is_some_and(|pid| Path::new(&format!("/proc/{pid}")).exists());
        let stays = if is_held { 90 * DAY } else { DAY };
        let is_old = meta.modified()?.elapsed().is_ok_and(|age| age > stays);
        if meta.is_dir() {
            filch_exec::remove_tree(&entry.path())?;
        } else if is_old || !name.as_encoded_bytes().starts_with(b"call-") {
            filch_disk::remove(&entry.path())?;
        }
    }
    Ok(())
}

/// Data directory that is open and locked until this value is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
    /// Secret ed25519 key of the node.
    pub secret: [u8; 32],
    /// Id of the store: random, made with the directory.
    pub store: StoreId,
    /// Number of starts on this directory, this one included.
    pub boot: u64,
}

impl DataDir {
    /// Opens and locks the directory, makes what is missing and counts this start durably.
    pub fn open(path: &Path) -> Result<Self, UpError> {
        let dir = Self::without_start(path)?;
        Ok(Self { boot: count_boot(&path.join("boot"))?, ..dir })
    }
    /// Does the same without counting: a node that has had a start and finds no ledger takes it for lost.
    pub(super) fn without_start(path: &Path) -> Result<Self, UpError> {
        check_ours(path)?;
        make_private(path)?;
        let lock = lock(path)?;
        check_format(path)?;
        let identity = path.join("identity");
        let secret = fixed(&identity, random::<32>)?;
        let mend = "restore it from a backup, or start afresh with another --data-dir";
        checksum::verify(&identity, &secret, mend)?;
        let store = StoreId(fixed(&path.join("store"), random::<16>)?);
        let incoming = path.join("incoming");
        for sub in PARTS {
            adopt(&path.join(sub))?;
            make_private(&path.join(sub))?;
        }
        clear_incoming(&incoming).map_err(io_at(&incoming))?;
        Ok(Self { path: path.to_owned(), _lock: lock, secret, store, boot: 0 })
    }
    /// Gives the store a new id, durably, because the content of the old one is lost.
    pub fn renew_store(&mut self) -> Result<(), UpError> {
        let path = self.path.join("store");
        let store = random::<16>().map_err(io_at(&path))?;
        replace(&path, &store)?;
        self.store = StoreId(store);
        Ok(())
    }
    /// Returns the path of the ledger.
    pub fn ledger(&self) -> PathBuf {
        self.path.join("ledger.redb")
    }
    /// Returns the path of the blobs.
    pub fn blobs(&self) -> PathBuf {
        self.path.join("blobs")
    }
    /// Returns the path of the socket at which every client of this user finds the node.
    pub fn socket(&self) -> PathBuf {
        self.path.join(filch_api::paths::SOCKET_NAME)
    }
    /// Returns the path of the directory that tasks run in.
    pub fn work(&self) -> PathBuf {
        self.path.join("work")
    }
    /// Returns the path of the directory for bodies of clients that are not in the store yet.
    /// Emptied at the start, except for the arguments of calls.
    pub fn incoming(&self) -> PathBuf {
        self.path.join("incoming")
    }
    /// Returns the path of the file that is there as long as the directory is this one.
    pub fn lock_file(&self) -> PathBuf {
        self.path.join("lock")
    }
    /// Returns the cluster key from the given file, or the directory's own.
    /// The directory keeps a given key: a later start without the file leads back to the
    /// same cluster.
    pub fn cluster_key(&self, file: Option<&Path>) -> Result<ClusterKey, UpError> {
        let own = self.path.join("cluster.key");
        let key = ClusterKey::read(file.unwrap_or(&own))?;
        if file.is_some() {
            self.keep_key(&key)?;
        }
        checksum::verify(&own, key.as_bytes(), "copy it from another member")?;
        Ok(key)
    }
    fn keep_key(&self, key: &ClusterKey) -> Result<(), UpError> {
        let (own, text) = (self.path.join("cluster.key"), key.to_text());
        if fs::read(&own).ok().as_deref() == Some(text.as_bytes()) {
            return Ok(());
        }
        forget_checksum(&own)?;
        replace(&own, text.as_bytes())
    }
    /// Begins a cluster whose only member is this node, unless the directory has a key. The key is written last: alone, it lets in
    /// whoever has it.
    pub fn found_cluster(&self, name: &str, now_ms: u64) -> Result<(), UpError> {
        if exists(&self.path.join("cluster.key"))? {
            return Ok(());
        }
        let key = ClusterKey::generate().map_err(|e| {
            let message = format!("the system gave no random bytes for a cluster key: {e}");
            UpError::usage(message, "check the machine's entropy source")
        })?;
        let members = Members::open(&self.secret);
        members.found(name, now_ms);
        members.save(|all| keep_members(&self.path, &key, all))?;
        self.keep_key(&key)
    }
    /// Returns who belongs to the cluster with this key, as [`keep_members`] has written it.
    pub fn members(&self, key: &ClusterKey) -> Result<Members, UpError> {
        let path = members_file(&self.path, key);
        let refuse = |what: String| {
            let hint = "copy the file of this name from another member, or remove cluster.key beside it to begin a new cluster";
            UpError::failed(format!("{} is {what}", path.display()), hint)
        };
        match fs::read(&path) {
            Ok(saved) => {
                mark_closed(&path);
                Members::read(&self.secret, &saved).map_err(|e| refuse(format!("damaged: {e}")))
            }
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(io_at(&path)(e)),
            Err(_) if exists(&closed_mark(&path))? => Err(refuse("missing".into())),
            Err(_) => Ok(Members::open(&self.secret)),
        }
    }
    /// Returns the id of the machine: `/etc/machine-id`, hashed so that it stays private, or a
    /// random id that is kept in the directory.
    pub fn machine(&self) -> Result<MachineId, UpError> {
        match fs::read("/etc/machine-id") {
            Ok(text) if text.trim_ascii().len() >= 16 => Ok(machine_from(text.trim_ascii())),
            _ => Ok(MachineId(fixed(&self.path.join("machine"), random::<16>)?)),
        }
    }
}

/// Returns the file with the certificates of all members. It belongs to one key: with another one, the node is in another cluster.
pub fn members_file(data_dir: &Path, key: &ClusterKey) -> PathBuf {
    let hash = blake3::derive_key("filch 2026 file of members", key.as_bytes());
    data_dir.join(format!("members-{}", filch_types::BlobId(hash).short()))
}

/// Returns the clusters in which the node of a data directory has other members: the name of the file of each, and who has let the node in,
/// who that one, and so on.
///
/// # Errors
/// A fault of the disk hides a file.
pub fn clusters_of(data_dir: &Path, node: NodeId) -> io::Result<Vec<(String, Vec<NodeId>)>> {
    const MOST_HOSTS: usize = 64;
    let with_hosts = |name: String, certificates: Vec<u8>| {
        let all = Members::read(&[0; 32], &certificates).ok()?.all()?;
        let host = |of: &NodeId| Some(all.iter().find(|member| member.node == *of)?.by);
        let next = |of: &NodeId| host(of).filter(|host| host != of);
        let hosts = std::iter::successors(Some(host(&node)?), next).take(MOST_HOSTS).collect();
        all.iter().any(|other| other.node != node && !other.is_removed).then_some((name, hosts))
    };
    let mut clusters = Vec::new();
    for entry in filch_disk::if_there(fs::read_dir(data_dir))?.into_iter().flatten() {
        let name = entry?.file_name().into_string().unwrap_or_default();
        if name.starts_with("members-") {
            let read = filch_disk::if_there(fs::read(data_dir.join(&name)))?;
            clusters.extend(read.and_then(|certificates| with_hosts(name, certificates)));
        }
    }
    Ok(clusters)
}

/// Writes who belongs to the cluster with a key into a data directory. The file `spare` keeps room for the next time: a
/// removal that a full disk forgets would let the machine in again.
pub fn keep_members(data_dir: &Path, key: &ClusterKey, certificates: &[u8]) -> Result<(), UpError> {
    const GROWTH: usize = 16 << 10;
    make_private(data_dir)?;
    let (path, spare) = (members_file(data_dir, key), data_dir.join("spare"));
    if let Err(e) = replace(&path, certificates) {
        fs::remove_file(&spare).map_err(|_| e)?;
        replace(&path, certificates)?;
    }
    mark_closed(&path);
    let _ = fs::write(spare, vec![0xff; certificates.len() + GROWTH]);
    Ok(())
}

/// Does the same with the certificates that a member has `given`. Removals that only this machine has heard of stay.
pub fn join_members(data_dir: &Path, key: &ClusterKey, given: &[u8]) -> Result<(), UpError> {
    let path = members_file(data_dir, key);
    let own = if exists(&path)? { fs::read(&path).map_err(io_at(&path))? } else { Vec::new() };
    let all = Members::merged(given, &own).map_err(|e| {
        UpError::failed(
            format!("the certificates cannot be read: {e}"),
            "let this machine in again",
        )
    })?;
    keep_members(data_dir, key, &all)
}

/// Returns whether a file exists, or an error if that cannot be known now.
pub(super) fn exists(path: &Path) -> Result<bool, UpError> {
    path.try_exists().map_err(io_at(path))
}

/// Returns the empty file which says that a key alone lets nobody in, also if its file of members gets lost.
fn closed_mark(members: &Path) -> PathBuf {
    let name = members.file_name().unwrap_or_default().to_string_lossy();
    members.with_file_name(name.replacen("members", "closed", 1))
}

/// Makes that file. On a full disk, the next start does.
fn mark_closed(members: &Path) {
    let _ = fs::File::create_new(closed_mark(members));
}

/// Returns the id of the node with this data directory, which is made if there is none. Fails if a node uses it.
pub fn identity(data_dir: &Path) -> Result<NodeId, UpError> {
    Ok(Ed25519::from_secret(&DataDir::without_start(data_dir)?.secret).id())
}

/// Returns the id of a machine that these bytes name.
pub fn machine_from(bytes: &[u8]) -> MachineId {
    let hash = blake3::derive_key("filch 2026 machine id", bytes);
    let mut id = [0; 16];
    id.copy_from_slice(&hash[..16]);
    MachineId(id)
}

/// Returns random bytes of the system.
pub fn random<const N: usize>() -> Result<[u8; N], io::Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Makes the directory and its parents, and sets its mode to 0700.
fn make_private(path: &Path) -> Result<(), UpError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(io_at(path))?;
    let meta = fs::metadata(path).map_err(io_at(path))?;
    if meta.permissions().mode() & 0o077 != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(0o700)).map_err(io_at(path))?;
        if fs::metadata(path).is_ok_and(|meta| meta.permissions().mode() & 0o077 != 0) {
            let path = path.display();
            tracing::warn!(%path, "other users can read this: its file system has no permissions");
        }
    }
    Ok(())
}

/// Returns the name of this machine.
fn this_host() -> String {
    rustix::system::uname().nodename().to_string_lossy().replace(char::is_whitespace, "")
}

/// Advice about a directory that a node on another machine uses.
const SHARED: &str = "your home directory is shared by several machines, and each needs a directory of its own: set FILCH_DATA_DIR to one on a local disk, such as /var/tmp/filch-$USER";

/// Locks the directory and writes the id of this process and the name of the machine into the lock
/// file.
fn lock(dir: &Path) -> Result<File, UpError> {
    let path = dir.join("lock");
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(io_at(&path))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            let _ = (&file).take(300).read_to_string(&mut text);
            let mut words = text.split_whitespace();
            let pid = words.next().map(|pid| format!(", process {pid}")).unwrap_or_default();
            let host = words.next().filter(|host| *host != this_host());
            let message = format!(
                "the data directory {} is in use by another node{pid}{}",
                dir.display(),
                host.map(|host| format!(" on {host}")).unwrap_or_default()
            );
            return Err(UpError::usage(
                message,
                match host {
                    Some(_) => SHARED,
                    None => "end that node with `filch down`, or give this one its own --data-dir",
                },
            ));
        }
        Err(TryLockError::Error(e)) => return Err(io_at(&path)(e)),
    }
    let text = format!("{} {}\n", std::process::id(), this_host());
    file.set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| file.write_all(text.as_bytes()))
        .map_err(io_at(&path))?;
    Ok(file)
}

fn check_format(dir: &Path) -> Result<(), UpError> {
    let path = dir.join("format");
    match fs::read_to_string(&path) {
        Ok(text) => match text.trim().parse::<u32>() {
            Ok(found) if found > FORMAT => Err(UpError::usage(
                format!(
                    "the data directory {} has format {found}, this build knows up to {FORMAT}",
                    dir.display()
                ),
                "use the newer filch that wrote it, or another --data-dir",
            )),
            Ok(_) => Ok(()),
            Err(_) => Err(damaged(&path, "expected the number of a format")),
        },
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            replace(&path, format!("{FORMAT}\n").as_bytes())
        }
        Err(e) => Err(io_at(&path)(e)),
    }
}

/// Returns the content of a file of exactly `N` bytes, which is made if there is none.
fn fixed<const N: usize>(
    path: &Path,
    make: impl FnOnce() -> Result<[u8; N], io::Error>,
) -> Result<[u8; N], UpError> {
    match fs::read(path) {
        Ok(bytes) => {
            let got = bytes.len();
            bytes
                .try_into()
                .map_err(|_| damaged(path, &format!("it has {got} bytes instead of {N}")))
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            let bytes = make().map_err(io_at(path))?;
            forget_checksum(path)?;
            replace(path, &bytes)?;
            Ok(bytes)
        }
        Err(e) => Err(io_at(path)(e)),
    }
}

/// Counts the start, on disk before anything else happens: peers use the number to tell two lives
/// of a node apart.
fn count_boot(path: &Path) -> Result<u64, UpError> {
    let last = match fs::read_to_string(path) {
        Ok(text) => {
            let number = text.trim().parse::<u64>();
            number.map_err(|_| damaged(path, "expected the number of starts"))?
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => 0,
        Err(e) => return Err(io_at(path)(e)),
    };
    let boot = last.saturating_add(1);
    let text = format!("{boot}\n");
    let counted = try_replace(path, text.as_bytes()).or_else(|e| match filch_disk::is_full(&e) {
        // The file has its block already, and so few bytes of it change at once.
        true => overwrite(path, text.as_bytes()),
        false => Err(e),
    });
    counted.map_err(io_at(path))?;
    Ok(boot)
}

fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    file.write_all(bytes)?;
    filch_disk::sync(&file)
}

/// Replaces a file of mode 0600. After a crash it has either the old or the new content.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), UpError> {
    try_replace(path, bytes).map_err(io_at(path))
}

fn try_replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp = path.with_extension("new");
    let mut f =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temp)?;
    f.write_all(bytes)?;
    filch_disk::sync(&f)?;
    fs::rename(&temp, path)?;
    match path.parent() {
        Some(dir) => filch_disk::sync_dir(dir),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_the_same_node_with_the_next_boot() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = tmp.path().join("a/b");
        let first = DataDir::open(&dir).unwrap();
        let (secret, store) = (first.secret, first.store);
        first.found_cluster("a", 0).unwrap();
        let key = first.cluster_key(None).unwrap();
        assert_eq!(first.boot, 1);
        drop(first);
        let second = DataDir::open(&dir).unwrap();
        assert_eq!((second.secret, second.store, second.boot), (secret, store, 2));
        assert_eq!(second.cluster_key(None).unwrap().as_bytes(), key.as_bytes());
        assert_eq!(second.machine().unwrap(), second.machine().unwrap());
        let given = tmp.path().join("given");
        let other = ClusterKey::generate().unwrap();
        replace(&given, other.to_text().as_bytes()).unwrap();
        assert_eq!(second.cluster_key(Some(&given)).unwrap().as_bytes(), other.as_bytes());
        assert_eq!(second.cluster_key(None).unwrap().as_bytes(), other.as_bytes());
        for (name, mode) in
            [("", 0o700), ("identity", 0o600), ("cluster.key", 0o600), ("blobs", 0o700)]
        {
            let got = fs::metadata(dir.join(name)).unwrap().permissions().mode() & 0o777;
            assert_eq!(got, mode, "{name}");
        }
    }

    #[test]
    fn a_cluster_does_not_open_when_its_file_of_members_is_lost() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(tmp.path()).unwrap();
        dir.found_cluster("a", 0).unwrap();
        let key = dir.cluster_key(None).unwrap();
        fs::remove_file(members_file(tmp.path(), &key)).unwrap();
        assert!(dir.members(&key).is_err_and(|e| e.to_string().ends_with("is missing")));
        assert!(dir.members(&ClusterKey::generate().unwrap()).is_ok());
    }

    #[test]
    fn a_second_node_is_refused_and_told_the_first_ones_process() {
        let tmp = tempfile::tempdir().unwrap();
        let _first = DataDir::open(tmp.path()).unwrap();
        let e = DataDir::open(tmp.path()).unwrap_err();
        assert!(e.to_string().ends_with(&format!("another node, process {}", std::process::id())));
        // The file looks like this if the directory is shared by several machines.
        fs::write(tmp.path().join("lock"), "77 attic\n").unwrap();
        let e = DataDir::open(tmp.path()).unwrap_err();
        assert!(e.to_string().ends_with("another node, process 77 on attic"), "{e}");
        assert!(e.hint.unwrap().contains("FILCH_DATA_DIR"));
    }

    #[test]
    fn somebody_elses_directory_is_left_as_it_is() {
        let tmp = tempfile::tempdir().unwrap();
        let mode = || fs::metadata(tmp.path()).unwrap().permissions().mode() & 0o777;
        fs::set_permissions(tmp.path(), fs::Permissions::from_mode(0o755)).unwrap();
        // Files that an interrupted start leaves do not make the directory ours.
        fs::write(tmp.path().join("lock"), "").unwrap();
        fs::write(tmp.path().join("thesis.txt"), "").unwrap();
        let e = DataDir::open(tmp.path()).unwrap_err();
        assert!(e.to_string().contains("it has `thesis.txt`"), "{e}");
        assert_eq!(mode(), 0o755);
        fs::remove_file(tmp.path().join("thesis.txt")).unwrap();
        drop(DataDir::open(tmp.path()).unwrap());
        fs::write(tmp.path().join("thesis.txt"), "").unwrap();
        DataDir::open(tmp.path()).unwrap();
        assert_eq!(mode(), 0o700);
    }

    #[test]
    fn a_file_called_format_makes_no_data_directory() {
        let tmp = tempfile::tempdir().unwrap();
        fs::write(tmp.path().join("format"), "1\n").unwrap();
        fs::create_dir(tmp.path().join("work")).unwrap();
        assert!(DataDir::open(tmp.path()).unwrap_err().to_string().contains("it has `work`"));
    }

    #[test]
    fn newer_and_damaged_directories_are_refused() {
        let tmp = tempfile::tempdir().unwrap();
        drop(DataDir::open(tmp.path()).unwrap());
        fs::write(tmp.path().join("format"), "7\n").unwrap();
        assert!(DataDir::open(tmp.path()).unwrap_err().to_string().contains("has format 7"));
        fs::write(tmp.path().join("format"), "1\n").unwrap();
        fs::write(tmp.path().join("identity"), "short").unwrap();
        assert!(DataDir::open(tmp.path()).unwrap_err().to_string().contains("identity is damaged"));
    }
}
