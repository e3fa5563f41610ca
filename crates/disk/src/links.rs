//! Follows symbolic links on the way to a file, but none by which another user would choose where this one writes, or what private file it sends.

use std::fs::Metadata;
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
/// What is said of a file that a path [`exposes`].
pub const EXPOSED: &str = "is private, and a link of another user leads to it";

/// Returns a path without symbolic links, except below `/proc`, for this user to write there. It need not exist.
///
/// # Errors
/// A link of another user than root leads to what is not that user's, or there are too many links.
pub fn real(path: &Path) -> io::Result<PathBuf> {
    let mut refuse = |link: &Path, meta: &Metadata, to: &Path| {
        Err(Error::other(format!(
            "{} is a link of another user ({}) to {}, which is not theirs; name that if you mean it",
            link.display(),
            meta.uid(),
            to.display()
        )))
    };
    resolve(&std::path::absolute(path)?, &mut refuse, &mut (0..MAX_LINKS))
}

/// Links of other users that [`exposes`] looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Among {
    /// All on the way.
    All,
    /// Those in directories where others than this user and root may write.
    Planted,
}

/// Returns true if a link of another user leads from a path to what only this user may read.
///
/// # Errors
/// There are too many links, or such a link leads nowhere.
pub fn exposes(path: &Path, among: Among) -> io::Result<bool> {
    let mut groups = Vec::new();
    let mut note = |link: &Path, meta: &Metadata, _: &Path| {
        let dir = link.parent().unwrap_or(link).metadata()?;
        let is_planted = is_foreign(&dir) || dir.mode() & 0o022 != 0;
        groups.extend((is_planted || among == Among::All).then(|| meta.gid()));
        Ok(())
    };
    resolve(&std::path::absolute(path)?, &mut note, &mut (0..MAX_LINKS))?;
    if groups.is_empty() {
        return Ok(false);
    }
    // The system's own way, which also leads through `/proc`.
    for part in path.canonicalize()?.ancestors() {
        let meta = part.metadata()?;
        if groups.iter().any(|group| rights_of_maker(*group, &meta) & 0o055 == 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the permission bits of a file that may hold for another user, who has made a link with this group. Most systems give each user a
/// group of their own, so that of this user counts only if the link has it, too.
fn rights_of_maker(group: u32, file: &Metadata) -> u32 {
    let own = rustix::process::getegid().as_raw();
    file.mode() & if file.gid() == own && group != own { 0o007 } else { 0o077 }
}

fn is_foreign(meta: &Metadata) -> bool {
    ![0, rustix::process::geteuid().as_raw()].contains(&meta.uid())
}

/// Gets each link of another user that leads to what is not theirs, and where that is.
type OnForeign<'a> = dyn FnMut(&Path, &Metadata, &Path) -> io::Result<()> + 'a;

fn resolve(
    path: &Path,
    on_foreign: &mut OnForeign<'_>,
    links: &mut impl Iterator,
) -> io::Result<PathBuf> {
    let mut at = PathBuf::new();
    for name in path {
        // Where `..` leads below `/proc` only the system knows.
        let is_up = name == ".." && !at.starts_with(PROC);
        let next = if is_up { at.parent().unwrap_or(&at).to_owned() } else { at.join(name) };
        let is_link = |meta: &Metadata| meta.is_symlink() && !at.starts_with(PROC);
        let Some(link) = next.symlink_metadata().ok().filter(is_link) else {
            at = next;
            continue;
        };
        links.next().ok_or_else(|| Error::other("too many symbolic links"))?;
        at = resolve(&at.join(next.read_link()?), on_foreign, links)?;
        let is_theirs =
            !at.starts_with(PROC) && at.symlink_metadata().is_ok_and(|to| to.uid() == link.uid());
        if is_foreign(&link) && !is_theirs {
            on_foreign(&next, &link, &at)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_way_leads_out_of_proc_by_its_text() {
        assert!(real(Path::new("/proc/self/root/link/../../../../etc")).unwrap().starts_with(PROC));
    }
}
