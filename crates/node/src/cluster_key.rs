//! The cluster key: a secret that all members of a cluster share. A node is admitted if it has the
//! key.

use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{Mode, OFlags};

use crate::error::UpError;

/// Secret key of 32 bytes.
#[derive(Clone)]
pub struct ClusterKey([u8; 32]);

impl std::fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

impl ClusterKey {
    /// Makes a new random key.
    pub fn generate() -> Result<Self, io::Error> {
        Ok(Self(crate::store::data_dir::random()?))
    }
    /// Reads a key file as `to_text` writes it. Fails if other users may read the file. The group may
    /// read a file that belongs to somebody else: so containers get their secrets.
    pub fn read(path: &Path) -> Result<Self, UpError> {
        let failed = |e: io::Error| {
            let message = format!("cannot read the cluster key {}: {e}", path.display());
            let hint = match e.kind() {
                io::ErrorKind::PermissionDenied => "give the user of the node a copy of its own",
                _ => "make one with `filch keygen FILE` and copy it to every member",
            };
            UpError::usage(message, hint)
        };
        // A pipe would wait for its writer.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = rustix::fs::open(path, flags, Mode::empty()).map_err(|e| failed(e.into()))?;
        let file = std::fs::File::from(file);
        let meta = file.metadata().map_err(failed)?;
        let malformed = || {
            let what = "is not a cluster key: expected one line of 64 hex digits";
            let hint = "copy the file again from a member, or make a new one with `filch keygen`";
            UpError::usage(format!("{} {what}", path.display()), hint)
        };
        if !meta.is_file() || meta.len() > 4096 {
            return Err(malformed());
        }
        let mode = meta.permissions().mode() & 0o777;
        let me = rustix::process::geteuid().as_raw();
        filch_api::paths::refuse_planted(path, &meta, me).map_err(failed)?;
        let own = meta.uid() == me;
        if mode & (if own { 0o077 } else { 0o007 }) != 0 {
            let path = path.display();
            let message = format!("other users can read the cluster key {path} (mode {mode:03o})");
            return Err(UpError::usage(message, format!("run `chmod 600 {path}`")));
        }
        let text = io::read_to_string(file).map_err(failed)?;
        Self::parse(&text).ok_or_else(malformed)
    }
    /// Reads the text of a key file.
    pub fn parse(text: &str) -> Option<Self> {
        let id: filch_types::BlobId = text.trim().parse().ok()?;
        Some(Self(id.0))
    }
    /// Returns the text of a key file: one line of 64 hex digits.
    pub fn to_text(&self) -> String {
        format!("{}\n", filch_types::BlobId(self.0))
    }
    /// Returns the bytes of the key.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_and_nothing_else_is() {
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().join("k");
        let key = ClusterKey::generate().unwrap();
        let write = |text: &str, mode| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        };
        write(&key.to_text(), 0o600);
        assert_eq!(ClusterKey::read(&path).unwrap().as_bytes(), key.as_bytes());
        let refused = |path: &Path| ClusterKey::read(path).unwrap_err().to_string();
        write(&key.to_text(), 0o644);
        assert!(refused(&path).ends_with("(mode 644)"));
        write("abc\n", 0o600);
        assert!(refused(&path).contains("64 hex digits"));
        assert!(refused(&tmp.path().join("no")).starts_with("cannot read"));
        write(&key.to_text(), 0o640);
        std::fs::set_permissions(&tmp, std::fs::Permissions::from_mode(0o1777)).unwrap();
        // Only root can give a file away.
        if std::os::unix::fs::chown(&path, Some(54321), None).is_ok() {
            assert!(refused(&path).contains("belongs to another user"));
            let refusal = crate::check_ours;
            std::fs::rename(&path, tmp.path().join("cluster.key")).unwrap();
            assert!(refusal(tmp.path()).unwrap_err().to_string().contains("another user"));
        }
    }
}
