//! The private directories of attempts. Each attempt gets an empty one. Used directories are
//! removed in the background, or used again if they are provably like new; so are empty ones in
//! them, as long as the next attempt needs directories of these names.

mod fresh;
mod large_inputs;
mod trash;

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use filch_types::limits::MAX_TREE;
use filch_types::{JobId, Unclaimed};
use fresh::Fresh;
pub(crate) use fresh::{FileId, changes_show};
pub(crate) use large_inputs::LargeInputs;
use rustix::fs::{Mode, OFlags};
use trash::remove;
pub use trash::remove_tree;
pub(crate) use trash::{Trash, empty};
use walkdir::WalkDir;

use crate::changed::Before;
use crate::tree::Pick;

/// Makes the directory of a slot usable again, if a task has shut, moved or replaced it.
pub(crate) fn mend(dir: &Path) -> io::Result<()> {
    let open = Permissions::from_mode(0o700);
    let mut meta = fs::symlink_metadata(dir);
    if let (Err(e), Some(parent)) = (&meta, dir.parent())
        && e.kind() == io::ErrorKind::PermissionDenied
    {
        fs::set_permissions(parent, open.clone())?;
        meta = fs::symlink_metadata(dir);
    }
    match meta {
        Ok(meta) if meta.is_dir() && meta.mode() & 0o700 == 0o700 => Ok(()),
        Ok(meta) if meta.is_dir() => fs::set_permissions(dir, open),
        _ => {
            remove_tree(dir)?;
            fs::create_dir_all(dir)
        }
    }
}

/// The directories for the attempts of one slot: one to work in, one for temporary files.
pub struct Workspace {
    root: PathBuf,
    trash: Trash,
    reuse: bool,
    number: u64,
    /// Job of the last command.
    job: Option<JobId>,
    work: Option<Fresh>,
    temp: Option<Fresh>,
    /// Working directory for the attempt after this one, and whether that one may have begun.
    ahead: (Option<Fresh>, bool),
    /// Files before the task starts, if its changes matter.
    before: Before,
    /// Time at which these were noted, by the clock of files.
    noted: (i64, i64),
    pub(crate) inputs: LargeInputs,
}

impl Workspace {
    pub(crate) fn new(root: PathBuf, trash: Trash, reuse: bool) -> Self {
        let (before, inputs) = Default::default();
        Self {
            root,
            trash,
            reuse,
            number: 0,
            job: None,
            work: None,
            temp: None,
            ahead: (None, false),
            before,
            noted: (0, 0),
            inputs,
        }
    }

    /// Returns the working directory of the attempt: empty, mode 0700.
    pub fn work(&mut self) -> io::Result<&Path> {
        self.work_with(&|_| false)
    }

    /// Returns the working directory of the attempt. It may contain empty directories whose names are
    /// `needed`, like those that are made for the files of a task.
    pub(crate) fn work_with(&mut self, needed: &dyn Fn(&str) -> bool) -> io::Result<&Path> {
        let last = self.work.take();
        let work = self.next(last, 'w', needed)?;
        Ok(&self.work.insert(work).path)
    }

    /// Returns the working directory of the next attempt. It exists beside that of the current one.
    pub(crate) fn ahead(&mut self) -> io::Result<&Path> {
        let last = self.ahead.0.take();
        let ahead = self.next(last, 'w', &|_| false)?;
        Ok(&self.ahead.0.insert(ahead).path)
    }

    /// Records whether the next attempt may begin in its directory at any time.
    pub(crate) fn set_next_given(&mut self, is_given: bool) {
        self.ahead.1 = is_given;
    }

    /// Returns the directory for temporary files: empty, mode 0700.
    pub fn temp(&mut self) -> io::Result<&Path> {
        // A cleaner may have removed it, and only the task would notice.
        let last = self.temp.take().filter(Fresh::in_place);
        let temp = self.next(last, 't', &|_| false)?;
        Ok(&self.temp.insert(temp).path)
    }

    /// Returns the directory that the last attempt has left, or a new one.
    fn next(
        &mut self,
        last: Option<Fresh>,
        kind: char,
        needed: &dyn Fn(&str) -> bool,
    ) -> io::Result<Fresh> {
        if let Some(mut last) = last {
            if last.give(needed).is_ok() {
                return Ok(last);
            }
            self.trash.throw(last.path);
        }
        let mut new = self.make(kind)?;
        new.give(&|_| false)?;
        Ok(new)
    }

    /// Returns whether the disk refuses another small file.
    pub(crate) fn is_full(&self) -> bool {
        filch_disk::refuses_room(&self.root.join("probe"))
    }

    /// Returns the bytes in the directories of the slot, if the disk is full although it reports room: a quota has left so many.
    pub(crate) fn left_by_quota(&self) -> Option<u64> {
        (self.reports_room() && self.is_full()).then(|| {
            let all = WalkDir::new(&self.root).into_iter().flatten().take(MAX_MEASURED);
            let files = all.filter_map(|entry| entry.metadata().ok()).filter(|m| !m.is_dir());
            files.map(|meta| meta.blocks() * 512).sum()
        })
    }

    /// Returns whether the file system says that it is far from full. With a quota it says so, too.
    pub(crate) fn reports_room(&self) -> bool {
        self.free() >= NEARLY_FULL
    }

    /// Returns the bytes that the file system says are free, or 0.
    pub(crate) fn free(&self) -> u64 {
        filch_disk::space(&self.root).map_or(0, |space| space.free)
    }

    fn make(&mut self, kind: char) -> io::Result<Fresh> {
        mend(&self.root)?;
        loop {
            self.number += 1;
            match Fresh::make(self.root.join(format!("{kind}{}", self.number))) {
                // An earlier run of the node has left one that it could not remove.
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
                made => return made,
            }
        }
    }

    /// Returns the path and the open handle of the working directory, or `None` if the task has
    /// moved or replaced it.
    pub(crate) fn opened(&self) -> Option<(&Path, BorrowedFd<'_>)> {
        self.work.as_ref().filter(|f| f.in_place()).map(|f| (f.path.as_path(), f.dir.as_fd()))
    }

    /// Notes the files in the working directory, if the changes of the task are `wanted`. Otherwise
    /// everything counts as new.
    pub(crate) fn note(&mut self, wanted: bool) -> io::Result<()> {
        self.before = Before::default();
        self.inputs.predate();
        if wanted {
            self.remove_strays();
            self.before = Before::of(self.work()?)?;
            let now = rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse);
            self.noted = (now.tv_sec, now.tv_nsec);
        }
        self.inputs.note();
        Ok(())
    }

    /// Returns whether the task has made or changed this path in its working directory.
    pub(crate) fn changed(&self, path: &Path) -> Pick {
        self.work.as_ref().map_or(Pick::Skip, |work| self.before.pick(&work.path, path))
    }

    /// Returns why changes of the task may have been overlooked so far.
    pub(crate) fn fault(&self) -> Option<String> {
        self.before.fault()
    }

    /// Returns whether a path was there before the task.
    pub(crate) fn had(&self, path: &Path) -> bool {
        self.before.has(path)
    }

    /// Returns the files that the task has removed.
    pub(crate) fn removed(&self) -> Vec<PathBuf> {
        self.work.as_ref().map_or_else(Vec::new, |work| self.before.removed(&work.path))
    }

    /// Returns an input that the task has changed, or in whose place it has put something else.
    pub(crate) fn changed_input(&self) -> Option<&Path> {
        self.before.changed_input(&self.work.as_ref()?.path)
    }

    /// Returns an input that would be lost, with a file that the task has made in its working directory and that is no output.
    pub(crate) fn left_behind(
        &self,
        removed: &[PathBuf],
        is_output: &dyn Fn(&Path) -> bool,
    ) -> Option<(PathBuf, PathBuf)> {
        self.before.left_behind(&self.work.as_ref()?.path, removed, is_output)
    }

    /// Notes the job of the next attempt. It finds nothing in `..` that tasks of another job have put there.
    pub(crate) fn turn_to(&mut self, job: JobId) {
        if self.job.replace(job) != Some(job) {
            self.remove_strays();
        }
    }

    /// Removes what tasks have made beside their directories, and returns the name of one such entry.
    pub(crate) fn remove_strays(&self) -> Option<PathBuf> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let strays = entries.filter(|entry| !is_of_slot(&entry.file_name().to_string_lossy()));
        strays.inspect(|entry| remove(&entry.path())).map(|entry| entry.file_name().into()).min()
    }

    /// Returns what a task has made or changed beside the directories of the slots while this one ran, as seen from one of them.
    /// It stays: it may be that of another slot. If there is too much to look at, something counts as changed.
    pub(crate) fn stray_above(&self) -> Option<PathBuf> {
        let list = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
        let is_own = |name: &str| {
            name == LOCK || name.strip_prefix(SLOT_PREFIX).is_some_and(|n| n.parse::<u64>().is_ok())
        };
        let top = self.root.parent()?;
        let mut left =
            Vec::from_iter(list(top).filter(|e| !is_own(&e.file_name().to_string_lossy())));
        for seen in 0.. {
            let entry = left.pop()?;
            let Ok(meta) = entry.metadata() else { continue };
            if (meta.ctime(), meta.ctime_nsec()) >= self.noted || seen >= MAX_TREE {
                return Some(Path::new("..").join(entry.path().strip_prefix(top).ok()?));
            }
            if meta.is_dir() {
                left.extend(list(&entry.path()));
            }
        }
        None
    }

    /// Returns examples of what the task has changed in its working directory.
    pub(crate) fn examples(&self) -> Vec<Unclaimed> {
        match &self.work {
            Some(work) if !(self.reuse && work.untouched()) && work.in_place() => {
                self.before.examples(&work.path)
            }
            _ => Vec::new(),
        }
    }

    /// Removes the directories of an attempt whose last process is dead, and waits for that.
    pub(crate) fn remove(&mut self) {
        [self.work.take(), self.temp.take()].into_iter().flatten().for_each(|f| remove(&f.path));
    }

    /// Cleans up after an attempt whose last process is dead.
    pub fn clean(&mut self) {
        self.inputs.rescue(&self.root);
        for kept in [&mut self.work, &mut self.temp] {
            if let Some(mut f) = kept.take() {
                if f.renew(self.reuse) {
                    *kept = Some(f);
                } else {
                    drop(f.dir);
                    self.trash.throw(f.path);
                }
            }
        }
        if std::mem::take(&mut self.ahead.1) {
            std::mem::swap(&mut self.work, &mut self.ahead.0);
        }
    }
}

/// Returns whether the node itself gives this name to something in the directory of a slot.
fn is_of_slot(name: &str) -> bool {
    let number = name.strip_prefix(['w', 't', 'i']).map(|rest| rest.trim_end_matches(".tar"));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
        || ["stdin", "stdout", "stderr", "task", "worker", "probe"].contains(&name)
}

/// Free bytes of a disk from which on it is not full, whatever is kept back for root.
const NEARLY_FULL: u64 = 64 << 20;
/// Number of files whose sizes are added up at most.
const MAX_MEASURED: usize = 100_000;

/// First character in the name of the directory of a slot; its number follows. It is no letter, for scripts write to places like `../../s3`.
pub(crate) const SLOT_PREFIX: char = '_';

/// File in the work directory that its process has locked. See [`crate::journal`] for its content.
const LOCK: &str = "lock";
/// File that says that everything in a directory is the node's. It stays when the directory is emptied.
pub const OWN_MARK: &str = ".of-filch";

/// Creates the work directory and locks it for this process. Returns `None` if another process has
/// the lock.
pub(crate) fn claim(dir: &Path) -> io::Result<Option<(PathBuf, File)>> {
    fs::create_dir_all(dir)?;
    let dir = fs::canonicalize(dir)?;
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o700))?;
    let lock =
        File::options().create(true).truncate(false).read(true).write(true).open(dir.join(LOCK))?;
    match lock.try_lock() {
        Ok(()) => Ok(Some((dir, lock))),
        Err(fs::TryLockError::WouldBlock) => Ok(None),
        Err(fs::TryLockError::Error(e)) => Err(e),
    }
}

/// Empties a locked work directory. What another user has left there stays, such as the files of a container that ran as root.
pub(crate) fn clear(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name() != LOCK && entry.file_name() != OWN_MARK {
            remove(&entry.path());
        }
    }
    Ok(())
}

/// Makes a file in place of whatever a task has put there, such as a pipe, which would never open.
pub(crate) fn new_file(path: &Path) -> io::Result<File> {
    File::create_new(path).or_else(|e| {
        remove_tree(path).map_err(|_| e)?;
        File::create_new(path)
    })
}

/// Opens a regular file that a task may have replaced. Anything else is an error, such as a pipe, which would never open.
pub(crate) fn open_regular(path: &Path, how: OFlags) -> io::Result<File> {
    let flags = how | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("a task has put something else in its place"));
    }
    // It may become the stdout of a program that insists on blocking.
    rustix::fs::fcntl_setfl(&file, how)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_directory_that_a_cleaner_has_removed_is_made_again() {
        let (base, (trash, _rx)) = (tempfile::tempdir().unwrap(), Trash::new());
        let mut ws = Workspace::new(base.path().join("s0"), trash, true);
        let first = ws.temp().unwrap().to_owned();
        ws.clean();
        let _ = fs::remove_dir(first);
        assert!(ws.temp().unwrap().is_dir());
    }

    #[test]
    fn a_file_takes_the_place_of_a_tree_of_any_depth() {
        let base = tempfile::tempdir().unwrap();
        let [top, next] = ["top", "next"].map(|name| base.path().join(name));
        fs::create_dir(&top).unwrap();
        for _ in 0..3000 {
            fs::create_dir(&next).unwrap();
            fs::rename(&top, next.join("d")).unwrap();
            fs::rename(&next, &top).unwrap();
        }
        let small = std::thread::Builder::new().stack_size(128 << 10);
        small.spawn(move || new_file(&top)).unwrap().join().unwrap().unwrap();
    }

    #[test]
    fn touched_directories_are_replaced() {
        let base = tempfile::tempdir().unwrap();
        let (trash, rx) = Trash::new();
        let reuse = changes_show(base.path());
        let mut ws = Workspace::new(base.path().join("s0"), trash, reuse);
        type Touch = fn(&Path);
        let touches: [(bool, Touch); 7] = [
            (true, |_| ()),
            (true, |p| fs::write(p.join("x"), "x").unwrap()),
            (true, |p| std::os::unix::fs::symlink("/etc/passwd", p.join("x")).unwrap()),
            (false, |p| fs::set_permissions(p, fs::Permissions::from_mode(0o755)).unwrap()),
            (true, |p| {
                fs::create_dir_all(p.join("d/e")).unwrap();
                fs::write(p.join("d/e/f"), "x").unwrap();
                std::os::unix::fs::symlink("/etc", p.join("d/out")).unwrap();
            }),
            (false, |p| fs::rename(p, p.with_extension("moved")).unwrap()),
            (false, |p| (0..100).for_each(|n| fs::write(p.join(n.to_string()), "").unwrap())),
        ];
        for (n, (kept, touch)) in touches.into_iter().enumerate() {
            let first = ws.work().unwrap().to_owned();
            touch(&first);
            ws.clean();
            assert_eq!(rx.try_recv().ok(), (!kept).then(|| first.clone()), "{n}");
            let second = ws.work().unwrap().to_owned();
            assert_eq!(first == second, kept, "{n}");
            assert_eq!(fs::read_dir(&second).unwrap().count(), 0);
            assert_eq!(fs::metadata(&second).unwrap().permissions().mode() & 0o7777, 0o700);
        }
    }

    #[test]
    fn empty_directories_stay_for_an_attempt_that_needs_them() {
        let base = tempfile::tempdir().unwrap();
        let mut ws = Workspace::new(base.path().join("s0"), Trash::new().0, true);
        let entries = |dir: &Path| {
            let all = fs::read_dir(dir).unwrap();
            let mut all: Vec<_> = all.map(|e| e.unwrap().file_name()).collect();
            all.sort_unstable();
            all
        };
        let needed = |name: &str| name != "d";
        let first = ws.work_with(&needed).unwrap().to_owned();
        for (name, mode) in [("in", 0o755), ("d", 0o755), ("odd", 0o700)] {
            let dir = first.join(name);
            fs::create_dir_all(dir.join("deeper")).unwrap();
            fs::write(dir.join("deeper/f"), "x").unwrap();
            fs::set_permissions(dir, fs::Permissions::from_mode(mode)).unwrap();
        }
        ws.clean();
        assert_eq!(ws.work_with(&needed).unwrap(), first);
        assert_eq!(entries(&first), ["in"]);
        // What an attempt leaves in such a directory alone does not change the outer one.
        fs::write(first.join("in/f"), "x").unwrap();
        ws.clean();
        assert_eq!(entries(&first.join("in")).len(), 0);
        assert_eq!(ws.work_with(&needed).unwrap(), first);
        fs::set_permissions(first.join("in"), fs::Permissions::from_mode(0o777)).unwrap();
        ws.clean();
        assert_eq!(entries(&first).len(), 0, "it is not like a new one");
        fs::create_dir(ws.work_with(&needed).unwrap().join("in")).unwrap();
        ws.clean();
        assert_eq!(ws.work().unwrap(), first);
        assert_eq!(entries(&first).len(), 0);
        fs::create_dir(ws.temp().unwrap().join("in")).unwrap();
        ws.clean();
        assert_eq!(entries(ws.temp().unwrap()).len(), 0);
    }

    #[test]
    fn trees_of_any_depth_are_removed() {
        // On a disk, so many directories take a minute.
        let base = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let (tree, top) = (base.path().join("tree"), base.path().join("top"));
        fs::create_dir(&tree).unwrap();
        for n in 0..20_000 {
            fs::create_dir(&top).unwrap();
            fs::rename(&tree, top.join(".removed-1")).unwrap();
            fs::rename(&top, &tree).unwrap();
            if n % 1000 == 0 {
                fs::write(tree.join("file"), "").unwrap();
                fs::create_dir(tree.join("locked")).unwrap();
                fs::set_permissions(tree.join("locked"), fs::Permissions::from_mode(0o000))
                    .unwrap();
            }
        }
        remove_tree(&tree).unwrap();
        assert!(!tree.exists());
    }

    #[test]
    fn attributes_do_not_survive() {
        let base = tempfile::tempdir().unwrap();
        let (trash, rx) = Trash::new();
        let mut ws = Workspace::new(base.path().join("s0"), trash, false);
        let first = ws.work().unwrap().to_owned();
        let set = rustix::fs::setxattr(&first, "user.filch", b"x", rustix::fs::XattrFlags::CREATE);
        ws.clean();
        // Some file systems have no extended attributes.
        assert_eq!(rx.try_recv().is_ok(), set.is_ok());
    }

    /// Needs root, and a machine that lets it mount something.
    #[test]
    fn what_a_task_has_mounted_is_not_removed() {
        let base = tempfile::tempdir().unwrap();
        let victim = base.path().join("victim");
        fs::create_dir_all(victim.join("d")).unwrap();
        fs::write(victim.join("d/f"), "x").unwrap();
        let (trash, rx) = Trash::new();
        let mut ws = Workspace::new(base.path().join("s0"), trash, false);
        for place in ["m", "a b/m"] {
            let at = ws.work().unwrap().join(place);
            fs::create_dir_all(&at).unwrap();
            let bind =
                std::process::Command::new("mount").arg("--bind").args([&victim, &at]).output();
            if !bind.is_ok_and(|done| done.status.success()) {
                return tracing::warn!("SKIP: nothing can be mounted here");
            }
            ws.clean();
            rx.try_iter().for_each(|path| remove(&path));
            assert!(victim.join("d/f").exists() && !at.exists(), "{place}");
        }
    }

    #[test]
    fn what_another_user_has_left_or_replaced_does_not_stop_a_slot() {
        let base = tempfile::tempdir().unwrap();
        let root = base.path().join("s0");
        fs::create_dir_all(root.join("w1")).unwrap();
        let mut ws = Workspace::new(root.clone(), Trash::new().0, false);
        assert_eq!(ws.work().unwrap(), root.join("w2"));
        fs::remove_dir_all(&root).unwrap();
        fs::write(&root, "").unwrap();
        ws.clean();
        assert!(ws.work().unwrap().is_dir());
    }

    #[test]
    fn removes_trees_without_rights() {
        let base = tempfile::tempdir().unwrap();
        let top = base.path().join("top");
        fs::create_dir_all(top.join("a/b")).unwrap();
        fs::write(top.join("a/b/f"), "").unwrap();
        fs::set_permissions(top.join("a/b"), fs::Permissions::from_mode(0o0)).unwrap();
        fs::set_permissions(top.join("a"), fs::Permissions::from_mode(0o0)).unwrap();
        remove_tree(&top).unwrap();
        assert!(!top.exists());
    }
}
