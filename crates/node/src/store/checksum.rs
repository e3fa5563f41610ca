//! Checksums of the secrets in a data directory. Any 32 bytes are a key, so a damaged one would make another node, or another cluster.

use std::fs;
use std::path::{Path, PathBuf};

use super::data_dir::{io_at, replace};
use crate::error::UpError;

fn file_for(secret: &Path) -> PathBuf {
    secret.with_added_extension("sum")
}

/// Fails if the file at `path` has had another secret before. Writes its checksum if it has none; on a full disk, the next start does.
pub(super) fn verify(path: &Path, secret: &[u8; 32], mend: &str) -> Result<(), UpError> {
    let (file, sum) = (file_for(path), blake3::derive_key("filch 2026 checksum of a key", secret));
    match fs::read(&file) {
        Ok(before) if before != sum => Err(UpError::failed(
            format!("{} is damaged or was replaced: its checksum differs", path.display()),
            format!("{mend}; if it is right as it is, remove {}", file.display()),
        )),
        Ok(_) => Ok(()),
        Err(_) => replace(&file, &sum).or(Ok(())),
    }
}

/// Removes the checksum of a file that is about to get another secret.
///
/// # Errors
/// There is one, and it cannot be removed.
pub fn forget_checksum(path: &Path) -> Result<(), UpError> {
    let file = file_for(path);
    if file.exists() { fs::remove_file(&file).map_err(io_at(&file)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::data_dir::DataDir;

    #[test]
    fn a_damaged_secret_makes_no_other_node_and_no_other_cluster() {
        let tmp = tempfile::tempdir().unwrap();
        let start = || {
            let dir = DataDir::open(tmp.path())?;
            dir.found_cluster("a", 0)?;
            dir.cluster_key(None).map(drop)
        };
        start().unwrap();
        for name in ["identity", "cluster.key"] {
            let path = tmp.path().join(name);
            let mut bytes = fs::read(&path).unwrap();
            bytes[7] = if bytes[7] == b'2' { b'3' } else { b'2' };
            fs::write(&path, bytes).unwrap();
            let refused = start().unwrap_err();
            assert!(refused.to_string().contains(&format!("{name} is damaged")), "{refused}");
            // The hint works, and so does a new beginning.
            fs::remove_file(refused.hint.unwrap().rsplit_once("remove ").unwrap().1).unwrap();
            start().unwrap();
            fs::remove_file(&path).unwrap();
            start().unwrap();
        }
    }
}
