//! Follows symbolic links on the way to an output, but none by which another user would choose where this one writes.

use std::io::{self, Error};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

/// Maximum number of links on one way, as in Linux.
const MAX_LINKS: usize = 40;
/// Directory whose links do not lead where their text says, as `/proc/7/root`.
const PROC: &str = "/proc";

/// Returns a path without symbolic links, except below `/proc`, for this user to write there. It need not exist.
///
/// # Errors
/// A link of another user than root leads to what is not that user's, or there are too many links.
pub fn real(path: &Path) -> io::Result<PathBuf> {
    resolve(&std::path::absolute(path)?, rustix::process::geteuid().as_raw(), &mut (0..MAX_LINKS))
}

fn resolve(path: &Path, me: u32, links: &mut impl Iterator) -> io::Result<PathBuf> {
    let mut at = PathBuf::new();
    for name in path {
        let next = if name == ".." { at.parent().unwrap_or(&at).to_owned() } else { at.join(name) };
        let is_link = |meta: &std::fs::Metadata| meta.is_symlink() && !at.starts_with(PROC);
        let Some(link) = next.symlink_metadata().ok().filter(is_link) else {
            at = next;
            continue;
        };
        links.next().ok_or_else(|| Error::other("too many symbolic links"))?;
        at = resolve(&at.join(next.read_link()?), me, links)?;
        let user = link.uid();
        let is_theirs =
            !at.starts_with(PROC) && at.symlink_metadata().is_ok_and(|to| to.uid() == user);
        if ![0, me].contains(&user) && !is_theirs {
            return Err(Error::other(format!(
                "{} is a link of another user ({user}) to {}, which is not theirs; name that if you mean it",
                next.display(),
                at.display()
            )));
        }
    }
    Ok(at)
}

/// Opens the [`real`] path. A new file gets the usual permissions.
///
/// # Errors
/// Those of [`real`] and of the system, also if a link has come into the way meanwhile.
pub fn open(path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    let (real, flags) = (real(path)?, flags | OFlags::CLOEXEC);
    let mode = Mode::from(if flags.contains(OFlags::CREATE) { 0o666 } else { 0 });
    let how =
        if real.starts_with(PROC) { ResolveFlags::empty() } else { ResolveFlags::NO_SYMLINKS };
    Ok(match openat2(CWD, &real, flags, mode, how) {
        // Older kernels and sandboxes lack that call.
        Err(Errno::NOSYS | Errno::PERM) => rustix::fs::open(&real, flags, mode),
        opened => opened,
    }?)
}
