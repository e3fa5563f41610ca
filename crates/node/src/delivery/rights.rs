//! Permissions of files in the submitter's directory: those that a program of the submitter would
//! have given them, but never more than the task gave.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use filch_types::Mode;
use rustix::fs::{
    AtFlags, FileType, Gid, Mode as Bits, OFlags, XattrFlags, fchmod, fchown, fgetxattr_query,
    fremovexattr, fsetxattr, fstat, lgetxattr, lgetxattr_query, mkdirat, openat, statat,
};
use rustix::io::Errno;

/// Mode of incomplete files: only their owner can open them.
const PRIVATE: u32 = 0o600;
/// Extended attribute with the access list of a file.
const LIST: &str = "system.posix_acl_access";

/// Permissions for new files in one directory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rights {
    /// Umask of the submitter. `None` if the directory has a default access list: then the kernel
    /// sets the permissions, and no umask counts.
    umask: Option<u32>,
}

impl Rights {
    /// Returns the permissions for new files in `parent`.
    pub(super) fn within(parent: BorrowedFd<'_>, umask: Mode) -> Self {
        let listed = fgetxattr_query(parent, "system.posix_acl_default");
        Self { umask: (!matches!(listed, Ok(1..))).then_some(umask.bits()) }
    }

    /// Returns the mode with which a file is created.
    pub(super) fn create(self, mode: Mode) -> u32 {
        if self.umask.is_some() { PRIVATE } else { mode.bits() }
    }

    /// Returns true if the permission bits `there` are those that a file of this mode would get.
    pub(super) fn fits(self, there: u32, mode: Mode) -> bool {
        match self.umask {
            Some(umask) => there == narrow(mode.bits() & !umask, Some(there)),
            None => (there ^ mode.bits()) & 0o100 == 0,
        }
    }

    /// Sets the permissions of a complete file before it gets its name. Users without access to the
    /// file that it replaces get none.
    pub(super) fn finish(
        self,
        file: BorrowedFd<'_>,
        mode: Mode,
        replaced: Option<&Replaced>,
    ) -> Result<(), Errno> {
        let bits = match (self.umask, replaced) {
            (Some(umask), _) => mode.bits() & !umask,
            (None, Some(_)) => fstat(file)?.st_mode & 0o777,
            (None, None) => return Ok(()),
        };
        set_mode(file, narrow(bits, replaced.map(|old| old.pass_on(file))))
    }

    /// Opens a directory; makes it if it is missing.
    pub(super) fn enter(
        self,
        parent: BorrowedFd<'_>,
        name: &[u8],
        mode: Mode,
    ) -> Result<OwnedFd, Errno> {
        let mode = mode.bits() | 0o700;
        let all = if self.umask.is_some() { 0o700 } else { mode };
        let new = match mkdirat(parent, name, Bits::from_raw_mode(all)) {
            Ok(()) => true,
            Err(Errno::EXIST) => false,
            Err(e) => return Err(e),
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let dir = openat(parent, name, flags, Bits::empty())?;
        if let (true, Some(umask)) = (new, self.umask) {
            // The directory may have inherited the setgid bit of its parent.
            let special = fstat(&dir)?.st_mode & 0o7000;
            set_mode(dir.as_fd(), special | (mode & !umask))?;
        }
        Ok(dir)
    }
}

/// Sets the permissions of a new file, unless its file system gives the same ones to all, as FAT does.
fn set_mode(file: BorrowedFd<'_>, bits: u32) -> Result<(), Errno> {
    match fchmod(file, Bits::from_raw_mode(bits)) {
        Err(Errno::PERM | Errno::NOTSUP | Errno::NOSYS) => Ok(()),
        other => other,
    }
}

/// Who had access to a regular file that is replaced.
pub(super) struct Replaced {
    /// True if it belongs to this user.
    pub(super) is_own: bool,
    bits: u32,
    group: u32,
    /// Its access list, which is empty if it has none.
    list: Vec<u8>,
}

impl Replaced {
    /// Looks at the regular file with this name, if there is one.
    pub(super) fn of(parent: &OwnedFd, name: &[u8]) -> Option<Self> {
        let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
            return None;
        }
        let path = [format!("/proc/self/fd/{}/", parent.as_raw_fd()).as_bytes(), name].concat();
        let mut list = vec![0; lgetxattr_query(&*path, LIST).unwrap_or(0)];
        // One that has grown meanwhile stays zeros, which no file can be given.
        let _ = (!list.is_empty()).then(|| lgetxattr(&*path, LIST, &mut list[..]));
        let is_own = stat.st_uid == rustix::process::geteuid().as_raw();
        Some(Self { is_own, bits: stat.st_mode & 0o777, group: stat.st_gid, list })
    }

    /// Gives a new file the group and the access list. Returns the permission bits, without those of the group if that fails: they
    /// would be for other users.
    fn pass_on(&self, file: BorrowedFd<'_>) -> u32 {
        let has_group = fstat(file).is_ok_and(|stat| stat.st_gid == self.group)
            || fchown(file, None, Some(Gid::from_raw(self.group))).is_ok();
        let has_list = || match self.list.is_empty() {
            // It may have inherited one from its directory.
            true => fremovexattr(file, LIST).is_ok() || fgetxattr_query(file, LIST).is_err(),
            false => fsetxattr(file, LIST, &self.list, XattrFlags::empty()).is_ok(),
        };
        match has_group && has_list() {
            true => self.bits,
            // What all others could do gives nothing away.
            false => self.bits & (0o707 | self.bits << 3),
        }
    }
}

/// Returns the bits, without those that the group and others did not have before. Who could read may execute.
fn narrow(bits: u32, before: Option<u32>) -> u32 {
    let before = before.unwrap_or(0o777);
    bits & (0o700 | before | (before & 0o044) >> 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_could_not_read_a_file_cannot_read_the_next_one() {
        assert_eq!((narrow(0o755, None), narrow(0o755, Some(0o644))), (0o755, 0o755));
        assert_eq!((narrow(0o644, Some(0o600)), narrow(0o644, Some(0o640))), (0o600, 0o640));
        assert_eq!((narrow(0o664, Some(0o640)), narrow(0o664, Some(0o664))), (0o640, 0o664));
    }
}
