//! Compares the directory of a task with what was in it before: to bring back what the task has
//! made or changed, or to tell its user what does not come back.

use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use filch_types::{BlobId, Change, Unclaimed, limits, text};
use rustix::fs::{Access, AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, access, utimensat};

use crate::declared::is_hidden;
use crate::tree::Pick;

/// Maximum number of entries that are looked at for examples of changes.
const MAX_LOOKED_AT: usize = 20_000;

/// State of an entry: permissions, and for a file its inode, length and time of the last change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    mode: u32,
    file: Option<(u64, u64, i64, i64)>,
    /// Time of the last change that no program can set back. A further link to the file changes it, too.
    touched: (i64, i64),
}

impl Stamp {
    /// Returns true if a file is as it was.
    fn is_still(&self, meta: &Metadata) -> bool {
        let now = Self::of(meta);
        *self == now || meta.nlink() > 1 && (self.mode, self.file) == (now.mode, now.file)
    }

    fn of(meta: &Metadata) -> Self {
        let file = (meta.ino(), meta.len(), meta.mtime(), meta.mtime_nsec());
        Self {
            mode: meta.mode(),
            file: (!meta.is_dir()).then_some(file),
            touched: (meta.ctime(), meta.ctime_nsec()),
        }
    }
}

/// Entries of the directory of a task before it starts.
#[derive(Debug, Default)]
pub(crate) struct Before {
    stamps: HashMap<PathBuf, Stamp>,
    /// Contents of the files whose times do not show every change, until they have been compared.
    contents: RefCell<Vec<(PathBuf, BlobId)>>,
    /// The directories, each before those in it, until they have been opened.
    directories: RefCell<Vec<PathBuf>>,
    /// The first look at the directory that has failed by a fault of the node.
    fault: filch_disk::FirstFault,
}

/// Returns whether the times of a file, or of those in a directory, may stay the same when it is written.
pub(crate) fn hides_writes(path: &Path) -> bool {
    let has_whole_seconds = |file: &File| file.metadata().is_ok_and(|meta| meta.ctime_nsec() == 0);
    File::open(path).is_ok_and(|file| filch_disk::hides_writes(&file) || has_whole_seconds(&file))
}

/// Returns the hash of a regular file.
pub(crate) fn content(path: &Path) -> Option<BlobId> {
    let hash = blake3::Hasher::new().update_reader(File::open(path).ok()?).ok()?.finalize();
    Some(BlobId(*hash.as_bytes()))
}

/// Gives all files in a directory the second of `time`, and calls `visit` with each entry. Those of one length are a microsecond
/// apart, which a float still shows: programs take files with the same length and time to be equal, as Python's `filecmp` does.
pub(crate) fn set_times(
    dir: &Path,
    time: SystemTime,
    mut visit: impl FnMut(PathBuf) -> io::Result<()>,
) -> io::Result<()> {
    let tv_sec = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
    let (mut directories, mut of_length) = (vec![PathBuf::new()], HashMap::new());
    while let Some(inner) = directories.pop() {
        for entry in fs::read_dir(dir.join(&inner))? {
            let entry = entry?;
            let (name, meta) = (inner.join(entry.file_name()), entry.metadata()?);
            if meta.is_dir() {
                directories.push(name.clone());
            } else {
                let others = of_length.entry(meta.len()).and_modify(|n| *n += 1).or_insert(0);
                let times = Timestamps {
                    last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
                    last_modification: Timespec { tv_sec, tv_nsec: *others % 1_000_000 * 1000 },
                };
                utimensat(CWD, entry.path(), &times, AtFlags::SYMLINK_NOFOLLOW)?;
            }
            visit(name)?;
        }
    }
    Ok(())
}

/// Returns true if the name of a file contains that of another one.
fn has_name_of(file: &Path, other: &Path) -> bool {
    let [name, other] =
        [file, other].map(|path| path.file_name().unwrap_or_default().to_string_lossy());
    name.contains(&*other)
}

/// Returns true unless `other` is a regular file with the content of `file`.
fn differs(file: &Path, other: &Path) -> bool {
    !other.symlink_metadata().is_ok_and(|meta| meta.is_file()) || content(file) != content(other)
}

impl Before {
    /// Notes what is in the directory. Files get an earlier time, because a clock may stand still
    /// between this and the task's first change.
    pub(crate) fn of(dir: &Path) -> io::Result<Self> {
        let (mut before, hides_writes) = (Self::default(), hides_writes(dir));
        before.directories.get_mut().push(PathBuf::new());
        set_times(dir, SystemTime::now() - Duration::from_secs(2), |name| {
            let at = dir.join(&name);
            let meta = fs::symlink_metadata(&at)?;
            if hides_writes && meta.is_file() {
                before.contents.get_mut().extend(content(&at).map(|hash| (name.clone(), hash)));
            }
            if meta.is_dir() {
                before.directories.get_mut().push(name.clone());
            }
            before.stamps.insert(name, Stamp::of(&meta));
            Ok(())
        })?;
        Ok(before)
    }

    /// Returns why the answers so far may lack changes.
    pub(crate) fn fault(&self) -> Option<String> {
        self.fault.get().map(|(path, why)| format!("cannot look at `{}`: {why}", path.display()))
    }

    fn stat(&self, dir: &Path, path: &Path) -> io::Result<Metadata> {
        self.fault.watch(path, fs::symlink_metadata(dir.join(path)))
    }

    /// Makes all changes visible: opens the directories that the task has closed, and gives a new time to the files that have changed
    /// without getting one.
    fn show_changes(&self, dir: &Path) {
        for path in self.directories.take().iter().map(|name| dir.join(name)) {
            if let Ok(meta) = fs::symlink_metadata(&path)
                && meta.is_dir()
                && meta.mode() & 0o500 != 0o500
                && path.components().as_path().canonicalize().is_ok_and(|real| real == path)
            {
                let _ = fs::set_permissions(path, fs::Permissions::from_mode(meta.mode() | 0o500));
            }
        }
        for (name, hash) in self.contents.take() {
            let path = dir.join(&name);
            let is_still = |meta| self.stamps.get(&name).is_some_and(|old| old.is_still(&meta));
            if self.stat(dir, &name).is_ok_and(is_still) && content(&path) != Some(hash) {
                let _ = File::open(path).and_then(|file| file.set_modified(SystemTime::now()));
            }
        }
    }

    /// Returns whether an entry of the directory is new or changed. New hidden directories are not collected, nor new hidden
    /// files at the top: the directory is the home of the task's programs. One that went along, such as `.git`, is like any other.
    pub(crate) fn pick(&self, dir: &Path, path: &Path) -> Pick {
        self.show_changes(dir);
        let Ok(meta) = self.stat(dir, path) else { return Pick::Skip };
        let own = if meta.is_dir() { path.file_name().map_or(path, Path::new) } else { path };
        let is_kept_out = own.parent() == Some(Path::new("")) && is_hidden(own);
        match self.stamps.get(path) {
            Some(old) if old.file.is_none() && meta.is_dir() => Pick::Enter,
            Some(old) if old.is_still(&meta) => Pick::Skip,
            None if is_kept_out => Pick::Skip,
            None if meta.is_dir() => Pick::Open,
            // A new pipe or socket is a tool of the task. One in the place of an input is a change, which cannot travel.
            None if !meta.is_file() && !meta.is_symlink() => Pick::Skip,
            _ => Pick::Take,
        }
    }

    pub(crate) fn has(&self, path: &Path) -> bool {
        self.stamps.contains_key(path)
    }

    /// Returns the first input that is there, but not as it was.
    pub(crate) fn changed_input(&self, dir: &Path) -> Option<&Path> {
        self.stamps
            .keys()
            .map(PathBuf::as_path)
            .filter(|path| self.pick(dir, path) == Pick::Take)
            .min()
    }

    /// Returns the entries that are not there any more, sorted.
    pub(crate) fn removed(&self, dir: &Path) -> Vec<PathBuf> {
        self.show_changes(dir);
        let gone = |path: &&PathBuf| {
            self.stat(dir, path).is_err_and(|e| {
                matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
            })
        };
        let mut all: Vec<PathBuf> = self.stamps.keys().filter(gone).cloned().collect();
        all.sort_unstable();
        all
    }

    /// Returns the first input that would be lost, with a new file that is no output: the changed input that was moved there, or
    /// whose name and former length it has but not its present content, as a backup does; or else
    /// the first that is `removed`, for the file may be what has become of it. What is in `.cache` does not count: by its name,
    /// nobody needs it.
    pub(crate) fn left_behind(
        &self,
        dir: &Path,
        removed: &[PathBuf],
        is_output: &dyn Fn(&Path) -> bool,
    ) -> Option<(PathBuf, PathBuf)> {
        let mut lost = BTreeMap::new();
        let by_length = LazyCell::new(|| {
            let mut changed = HashMap::<u64, Vec<_>>::new();
            for (path, stamp) in &self.stamps {
                if let Some((_, len, ..)) = stamp.file
                    && self.pick(dir, path) != Pick::Skip
                {
                    changed.entry(len).or_default().push((path, stamp.file));
                }
            }
            changed
        });
        let mut directories = vec![PathBuf::new()];
        while let Some(inner) = directories.pop() {
            let entries =
                self.fault.watch(&inner, fs::read_dir(dir.join(&inner))).into_iter().flatten();
            for entry in entries.filter_map(|entry| self.fault.watch(&inner, entry).ok()) {
                let path = inner.join(entry.file_name());
                let Ok(kind) = self.fault.watch(&path, entry.file_type()) else { continue };
                let meta = || self.fault.watch(&path, entry.metadata());
                // What is in a directory that cannot be looked into may be anything.
                let is_closed = kind.is_dir()
                    && access(entry.path(), Access::READ_OK | Access::EXEC_OK).is_err();
                let is_other =
                    |old: &Stamp| meta().is_ok_and(|now| Stamp::of(&now).file != old.file);
                if kind.is_dir() && !is_closed {
                    directories.extend(Some(path).filter(|path| path != Path::new(".cache")));
                } else if (kind.is_file() || is_closed)
                    && self.stamps.get(&path).is_none_or(is_other)
                    && !is_output(&path)
                {
                    let replaced = meta().ok().and_then(|meta| {
                        let mut alike = by_length.get(&meta.len())?.iter().take(MAX_LOOKED_AT);
                        let is_copy = |input| {
                            meta.len() > 0
                                && has_name_of(&path, input)
                                && differs(&entry.path(), &dir.join(input))
                        };
                        let found = alike
                            .find(|(input, file)| *file == Stamp::of(&meta).file || is_copy(input));
                        found.map(|(input, _)| *input)
                    });
                    if let Some(input) = replaced.or(removed.first()) {
                        lost.entry(input.clone()).or_insert(path);
                    }
                }
            }
        }
        lost.pop_first()
    }

    /// Returns an example of each kind of change.
    pub(crate) fn examples(&self, dir: &Path) -> Vec<Unclaimed> {
        self.show_changes(dir);
        let mut found: Vec<Unclaimed> = Vec::new();
        let mut add = |change, path: &Path, end: &str| {
            let path = format!("{}{end}", text::from_path(path));
            if path.len() <= limits::MAX_NAME && !found.iter().any(|f| f.change == change) {
                found.push(Unclaimed { change, path });
            }
        };
        let (mut new_dir, mut looked_at) = (None, 0);
        let mut directories = VecDeque::from([PathBuf::new()]);
        while let Some(inner) = directories.pop_front() {
            for entry in fs::read_dir(dir.join(&inner)).into_iter().flatten().flatten() {
                looked_at += 1;
                let path = inner.join(entry.file_name());
                let Ok(meta) = entry.metadata() else { continue };
                let old = self.stamps.get(&path);
                // Nor is what Python keeps of modules anybody's result.
                if looked_at > MAX_LOOKED_AT
                    || old.is_none() && (is_hidden(&path) || path.ends_with("__pycache__"))
                {
                    continue;
                }
                let now = Stamp::of(&meta);
                match old {
                    None if meta.is_dir() => new_dir = new_dir.or_else(|| Some(path.clone())),
                    None => add(Change::Made, &path, ""),
                    Some(old) if old.file != now.file => add(Change::Changed, &path, ""),
                    Some(old) if old.mode != now.mode => add(Change::Rights, &path, ""),
                    Some(_) => {}
                }
                if meta.is_dir() {
                    directories.push_back(path);
                }
            }
        }
        if let Some(path) = new_dir {
            add(Change::Made, &path, "/");
        }
        if let Some(path) = self.removed(dir).first() {
            add(Change::Removed, path, "");
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_task_changes() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        fs::create_dir(dir.join("d")).unwrap();
        for name in ["same", "longer", "rewritten", "replaced", "d/inner", "removed", "closed"] {
            fs::write(dir.join(name), "a").unwrap();
        }
        let before = Before::of(dir).unwrap();
        assert_eq!((before.examples(dir), before.removed(dir)), (vec![], vec![]));
        fs::remove_file(dir.join("removed")).unwrap();
        fs::set_permissions(dir.join("closed"), fs::Permissions::from_mode(0o400)).unwrap();
        fs::write(dir.join("longer"), "ab").unwrap();
        fs::write(dir.join("rewritten"), "b").unwrap();
        fs::write(dir.join("new"), "a").unwrap();
        fs::rename(dir.join("new"), dir.join("replaced")).unwrap();
        fs::create_dir(dir.join("made")).unwrap();
        fs::create_dir(dir.join(".cache")).unwrap();
        fs::create_dir(dir.join("made/.git")).unwrap();
        fs::write(dir.join("made/.gitignore"), "a").unwrap();
        for (path, want) in [
            ("same", Pick::Skip),
            ("longer", Pick::Take),
            ("rewritten", Pick::Take),
            ("replaced", Pick::Take),
            ("made", Pick::Open),
            ("made/.git", Pick::Skip),
            ("made/.gitignore", Pick::Take),
            (".cache", Pick::Skip),
            ("d", Pick::Enter),
            ("d/inner", Pick::Skip),
            ("removed", Pick::Skip),
            ("closed", Pick::Take),
        ] {
            assert_eq!(before.pick(dir, Path::new(path)), want, "{path}");
        }
        assert_eq!(before.removed(dir), [Path::new("removed")]);
    }

    #[test]
    fn what_programs_keep_for_themselves_is_no_example() {
        let of = |change: &dyn Fn(&Path)| {
            let temp = tempfile::tempdir().unwrap();
            fs::create_dir(temp.path().join("d")).unwrap();
            fs::write(temp.path().join("d/a"), "a").unwrap();
            let before = Before::of(temp.path()).unwrap();
            change(temp.path());
            let all = before.examples(temp.path()).into_iter();
            all.map(|u| (u.change, u.path)).collect::<Vec<_>>()
        };
        let path = |path: &str| path.to_owned();
        let edit = of(&|dir| fs::write(dir.join("d/a"), "b").unwrap());
        assert_eq!(edit, [(Change::Changed, path("d/a"))]);
        let caches = of(&|dir| {
            fs::create_dir_all(dir.join(".cache/x")).unwrap();
            fs::create_dir(dir.join("d/__pycache__")).unwrap();
        });
        assert_eq!(caches, []);
    }
}
