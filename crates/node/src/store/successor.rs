//! The node that takes the place of another one in its data directory. A removal is for good, so a machine comes back under a new id. It
//! gets one for another cluster, too.

use std::path::{Path, PathBuf};
use std::{fs, io};

use filch_exec::OWN_MARK;
use filch_types::NodeId;
use filch_types::sign::{Ed25519, Keyring};
use serde::{Deserialize, Serialize};

use super::data_dir::{DataDir, exists, io_at, random, replace};
use super::rights::is_elsewhere;
use crate::error::UpError;

/// What belongs to a node, and does not pass on to its successor. Its key is replaced last, so that a move that was cut off goes on.
const OF_THE_NODE: [&str; 4] = ["ledger.redb", "blobs", "store", "boot"];

/// Beginning of the name of a directory with the data of an earlier node.
const ASIDE: &str = "removed-";

/// A node that a data directory may have next. Its secret key follows from the present one and from `salt`, which is never written down:
/// neither a copy of the directory nor the member that lets it in is enough to know it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Successor {
    /// Public key of that node.
    pub id: NodeId,
    salt: [u8; 32],
}

impl Successor {
    /// Returns a new one for the node of a data directory, which may run. Changes nothing there.
    pub fn of(data_dir: &Path) -> Result<Self, UpError> {
        let path = data_dir.join("identity");
        let (present, salt) = (fs::read(&path).map_err(io_at(&path))?, random());
        let salt = salt.map_err(io_at(&path))?;
        Ok(Self { id: Ed25519::from_secret(&secret(&present, &salt)).id(), salt })
    }

    /// Makes this the node of a data directory. Returns the directory that has the jobs and files of the one before.
    ///
    /// # Errors
    /// A node runs there, this is the successor of another node, or the directory cannot be written.
    pub fn take_over(&self, data_dir: &Path) -> Result<PathBuf, UpError> {
        let dir = DataDir::without_start(data_dir)?;
        let new = secret(&dir.secret, &self.salt);
        if Ed25519::from_secret(&new).id() != self.id {
            let message = format!("{} has got another node meanwhile", data_dir.display());
            return Err(UpError::failed(message, "let this machine in again"));
        }
        let old = Ed25519::from_secret(&dir.secret).id();
        let aside = data_dir.join(format!("{ASIDE}{}", old.short()));
        // All that needs room comes before anything is moved. The file of members is written next, and makes its spare room anew.
        let (identity, next) = (data_dir.join("identity"), data_dir.join("successor"));
        let _ = fs::remove_file(data_dir.join("spare"));
        replace(&next, &new)?;
        fs::create_dir_all(&aside).map_err(io_at(&aside))?;
        for name in ["format", "identity"] {
            fs::copy(data_dir.join(name), aside.join(name)).map_err(io_at(&aside))?;
        }
        for name in OF_THE_NODE {
            let (from, to) = (data_dir.join(name), aside.join(name));
            if from.is_dir() && is_elsewhere(&from) {
                set_aside_within(&from, &to).map_err(io_at(&from))?;
            } else if exists(&from)? && !exists(&to)? {
                fs::rename(&from, to).map_err(io_at(&from))?;
            }
        }
        super::checksum::forget_checksum(&identity)?;
        fs::rename(next, &identity).map_err(io_at(&identity))?;
        filch_disk::sync_dir(data_dir).map_err(io_at(data_dir))?;
        Ok(aside)
    }
}

/// Moves what is in a link or a mount to a directory in it, which is named as that of `link`, and lets `link` lead there.
fn set_aside_within(dir: &Path, link: &Path) -> io::Result<()> {
    let name = link.parent().and_then(Path::file_name).unwrap_or_default();
    let aside = dir.canonicalize()?.join(name);
    fs::create_dir_all(&aside)?;
    fs::write(aside.join(OWN_MARK), "")?;
    for entry in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        let stays = name.as_encoded_bytes().starts_with(ASIDE.as_bytes());
        if !stays && name != OWN_MARK && name != "lost+found" {
            fs::rename(entry.path(), aside.join(name))?;
        }
    }
    filch_disk::sync_dir(dir)?;
    if link.is_symlink() { Ok(()) } else { std::os::unix::fs::symlink(aside, link) }
}

fn secret(present: &[u8], salt: &[u8; 32]) -> [u8; 32] {
    blake3::derive_key("filch 2026 successor of a node", &[present, salt].concat())
}

#[cfg(test)]
mod tests {
    use super::super::data_dir::identity;
    use super::*;

    #[test]
    fn a_successor_starts_empty_and_the_old_node_can_still_be_opened() {
        let dir = tempfile::tempdir().unwrap();
        let old = identity(dir.path()).unwrap();
        fs::write(dir.path().join("blobs/kept"), "").unwrap();
        let [next, other] = [(); 2].map(|()| Successor::of(dir.path()).unwrap());
        assert_ne!(next.id, other.id, "a copy of the directory does not know it");
        let aside = next.take_over(dir.path()).unwrap();
        assert!(other.take_over(dir.path()).is_err());
        assert_eq!((identity(dir.path()).unwrap(), identity(&aside).unwrap()), (next.id, old));
        assert!(aside.join("blobs/kept").exists() && !dir.path().join("blobs/kept").exists());
    }

    #[test]
    fn blobs_on_another_disk_stay_there() {
        let [dir, disk] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let old = identity(dir.path()).unwrap();
        fs::remove_dir(dir.path().join("blobs")).unwrap();
        std::os::unix::fs::symlink(&disk, dir.path().join("blobs")).unwrap();
        identity(dir.path()).unwrap();
        fs::write(disk.path().join("kept"), "").unwrap();
        let next = || Successor::of(dir.path()).unwrap().take_over(dir.path()).unwrap();
        let (first, second) = (next(), next());
        assert!(dir.path().join("blobs").is_symlink() && !disk.path().join("kept").exists());
        assert!(first.join("blobs/kept").exists() && !second.join("blobs/kept").exists());
        assert_eq!(identity(&first).unwrap(), old);
    }
}
