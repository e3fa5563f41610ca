//! Follows symbolic links on the way to a file, but none by which another user would choose where this one writes, or what private file it sends.

use std::ffi::CString;
use std::fs::Metadata;
use std::io::{self, Error};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::{User, getgrouplist};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

/// Maximum number of links on one way, as in Linux.
const MAX_LINKS: usize = 40;
/// Directory whose links do not lead where their text says, as `/proc/7/root`.
const PROC: &str = "/proc";
/// Permission bits of one class of users.
const READ: u32 = 0o4;
const WRITE: u32 = 0o2;
const ENTER: u32 = 0o1;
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

/// Returns true if a link of another user leads from a path to what that user may not read, as far as the system, the link and its place show.
///
/// # Errors
/// There are too many links, or such a link leads nowhere.
pub fn exposes(path: &Path, among: Among) -> io::Result<bool> {
    let (mut makers, mut is_unknown) = (Vec::new(), false);
    let mut note = |link: &Path, meta: &Metadata, to: &Path| {
        let parent = link.parent().unwrap_or(link);
        let dir = parent.metadata()?;
        let is_planted = is_foreign(&dir) || dir.mode() & 0o022 != 0;
        if is_planted || among == Among::All {
            makers.push((meta.uid(), groups_of_maker(meta, parent)));
            is_unknown |= to.starts_with(PROC);
        }
        Ok(())
    };
    resolve(&std::path::absolute(path)?, &mut note, &mut (0..MAX_LINKS))?;
    if makers.is_empty() || is_unknown {
        return Ok(is_unknown);
    }
    for (height, part) in path.canonicalize()?.ancestors().enumerate() {
        let meta = part.metadata()?;
        let need = if height == 0 { READ } else { 0 } | if meta.is_dir() { ENTER } else { 0 };
        let has = |shift: u32| meta.mode() >> shift & need == need;
        let may = |(user, groups): &(u32, Vec<u32>)| {
            *user == meta.uid()
                || has(0)
                || has(3) && (groups.contains(&meta.gid()) || is_member(*user, meta.gid()))
        };
        if !makers.iter().all(may) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the groups that the maker of a link must be in: that of the link, and those that are needed to reach its directory and to write
/// there. Most systems give each user a group of their own, so that of this user counts only if the link has it.
fn groups_of_maker(link: &Metadata, dir: &Path) -> Vec<u32> {
    let needed = dir.ancestors().enumerate().filter_map(|(height, dir)| {
        let (meta, need) = (dir.metadata().ok()?, if height == 0 { WRITE | ENTER } else { ENTER });
        (meta.mode() & need != need && meta.mode() >> 3 & need == need).then(|| meta.gid())
    });
    let own = rustix::process::getegid().as_raw();
    needed.filter(|group| *group != own).chain([link.gid()]).collect()
}

/// Returns true if the system knows a user as a member of a group.
fn is_member(user: u32, group: u32) -> bool {
    let Ok(Some(user)) = User::from_uid(user.into()) else { return false };
    let groups = CString::new(user.name).ok().and_then(|name| getgrouplist(&name, user.gid).ok());
    groups.is_some_and(|groups| groups.contains(&group.into()))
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
