//! Follows symbolic links on the way to a file, but none by which another user would choose where this one writes, or what private file it sends.

use std::ffi::CString;
use std::fs::Metadata;
use std::io::{self, Error};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::{User, getgrouplist};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, getxattr, openat2};
use rustix::io::Errno;

/// Maximum number of links on one way, as in Linux.
const MAX_LINKS: usize = 40;
/// Directory whose links do not lead where their text says, as `/proc/7/root`.
const PROC: &str = "/proc";
/// Permission bits of one class of users.
const READ: u32 = 0o4;
const WRITE: u32 = 0o2;
const ENTER: u32 = 0o1;
/// Kinds of entries in an access list, as Linux numbers them.
const NAMED_USER: u16 = 2;
const OWN_GROUP: u16 = 4;
const NAMED_GROUP: u16 = 8;
/// Maximum length of an extended attribute in bytes.
const MAX_LIST: usize = 1 << 16;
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

/// Another user whose link is on the way to a file.
struct Maker {
    user: u32,
    groups: Vec<u32>,
    /// True if nobody can tell where the link leads.
    leads_to_proc: bool,
}

impl Maker {
    /// Returns true if this user has the permission bits `need` for a file.
    fn may(&self, need: u32, path: &Path, meta: &Metadata) -> bool {
        let is_given = |(tag, bits, id): (u16, u32, u32)| {
            bits & need == need
                && match tag {
                    NAMED_USER => id == self.user,
                    OWN_GROUP => self.groups.contains(&meta.gid()),
                    NAMED_GROUP => self.groups.contains(&id),
                    _ => false,
                }
        };
        let has = |shift: u32| meta.mode() >> shift & need == need;
        self.user == meta.uid() || has(0) || has(3) && access_list(path).into_iter().any(is_given)
    }
}

/// Returns kind, permission bits and id of the entries in a file's access list. The file's bits for its group limit all of them.
fn access_list(path: &Path) -> Vec<(u16, u32, u32)> {
    let mut list = vec![0; MAX_LIST];
    let Ok(len) = getxattr(path, "system.posix_acl_access", &mut list[..]) else {
        return vec![(OWN_GROUP, READ | WRITE | ENTER, 0)];
    };
    let (entries, _) = list.get(4..len).unwrap_or_default().as_chunks::<8>();
    let entry = |&[a, b, bits, _, id @ ..]: &[u8; 8]| {
        (u16::from_le_bytes([a, b]), bits.into(), u32::from_le_bytes(id))
    };
    entries.iter().map(entry).collect()
}

/// Returns the other users whose links lead from a path to what is not theirs.
fn makers(path: &Path, among: Among) -> io::Result<Vec<Maker>> {
    let mut makers = Vec::new();
    let mut note = |link: &Path, meta: &Metadata, to: &Path| {
        let parent = link.parent().unwrap_or(link);
        let dir = parent.metadata()?;
        let is_planted = is_foreign(&dir) || dir.mode() & 0o022 != 0;
        if is_planted || among == Among::All {
            // A directory with the setgid bit gives its group to the link of anybody.
            let is_given = dir.mode() & 0o2000 != 0 && dir.gid() == meta.gid();
            let of_link = || Vec::from_iter((!is_given).then(|| meta.gid()));
            let groups =
                [groups_of(meta.uid()).unwrap_or_else(of_link), groups_for(parent)].concat();
            makers.push(Maker { user: meta.uid(), groups, leads_to_proc: to.starts_with(PROC) });
        }
        Ok(())
    };
    resolve(&std::path::absolute(path)?, &mut note, &mut (0..MAX_LINKS))?;
    Ok(makers)
}

/// Returns true if another user has planted a link on the way to a directory, so that each file in it may be one that a path [`exposes`].
///
/// # Errors
/// There are too many links.
pub fn is_planted(dir: &Path) -> io::Result<bool> {
    Ok(!makers(dir, Among::Planted)?.is_empty())
}

/// Returns true if a link of another user leads from a path to what that user may not read, as far as the system, the link and its place show.
///
/// # Errors
/// There are too many links, or such a link leads nowhere.
pub fn exposes(path: &Path, among: Among) -> io::Result<bool> {
    let makers = makers(path, among)?;
    if makers.is_empty() || makers.iter().any(|maker| maker.leads_to_proc) {
        return Ok(!makers.is_empty());
    }
    for (height, part) in path.canonicalize()?.ancestors().enumerate() {
        let meta = part.metadata()?;
        let need = if height == 0 { READ } else { 0 } | if meta.is_dir() { ENTER } else { 0 };
        if !makers.iter().all(|maker| maker.may(need, part, &meta)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the groups that somebody was in who could reach a directory and write there. Most systems give each user a group of their own,
/// so that of this user does not count.
fn groups_for(dir: &Path) -> Vec<u32> {
    let needed = dir.ancestors().enumerate().filter_map(|(height, dir)| {
        let (meta, need) = (dir.metadata().ok()?, if height == 0 { WRITE | ENTER } else { ENTER });
        (meta.mode() & need != need && meta.mode() >> 3 & need == need).then(|| meta.gid())
    });
    let own = rustix::process::getegid().as_raw();
    needed.filter(|group| *group != own).collect()
}

/// Returns the groups of a user whom the system knows. One in a container may be unknown.
fn groups_of(user: u32) -> Option<Vec<u32>> {
    let user = User::from_uid(user.into()).ok()??;
    let groups = getgrouplist(&CString::new(user.name).ok()?, user.gid).ok()?;
    Some(groups.into_iter().map(Into::into).collect())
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
