//! Compares the input files of an old job with those that are in the directory of the user now.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filch_api::count;
use filch_api::{Code, IngestedFile, Problem};
use filch_exec::{Checker, like_output, tree};
use filch_types::items::DATA;
use filch_types::manifest::{DATA_DIR, InFile};
use filch_types::{BlobId, Manifest, Mode, text};

use super::repeat::InputVisitor;
use crate::http::problem::{Fail, fail};
use crate::tools::Tools;

/// Name of standard input among the input files, and of a piece of `--pipe`.
const STDIN: &str = "stdin";

/// Input files by their paths, as they are now.
pub type Files = BTreeMap<String, IngestedFile>;

/// What the tasks had at each path. `None` if that is not what the user had at this path, or not the same for all tasks.
pub struct OldInputs(BTreeMap<String, Option<(BlobId, Mode)>>);

/// What has become of the input files.
#[derive(Default)]
pub struct Comparison {
    /// Files with another content or other permission bits.
    pub changed: Files,
    /// First file that is not there any more.
    gone: Option<String>,
    /// Files that are not looked for: what is at their path is a file that nobody has named.
    elsewhere: Vec<String>,
}

impl OldInputs {
    /// Collects the files that `visit` shows.
    pub fn of(visit: impl FnOnce(&mut InputVisitor<'_>) -> Result<(), Fail>) -> Result<Self, Fail> {
        let mut had = BTreeMap::new();
        visit(&mut |file: &mut InFile| {
            let this = Some((file.blob, file.mode)).filter(|_| !file.moved && file.path != STDIN);
            let known = had.entry(file.path.clone()).or_insert(this);
            *known = known.filter(|_| *known == this);
        })?;
        had.retain(|path, _| path != DATA && !path.starts_with(DATA_DIR));
        Ok(Self(had))
    }

    /// Returns what the outputs of these jobs name, below `to`, in the input directories below `dir`, and what looks like an output of a step that
    /// another one waits for, unless it was in there then. Such results stay out, as for a new job. Blocks.
    pub fn results(
        &self,
        (dir, to): (&str, &Path),
        jobs: &[Arc<Manifest>],
        tools: &Tools,
    ) -> Vec<String> {
        let dirs = self.0.iter().filter(|(path, _)| path.ends_with('/'));
        let dirs: Vec<(PathBuf, BlobId)> = dirs
            .filter_map(|(path, had)| {
                Some((text::to_path(dir).join(text::to_path(path)), had.as_ref()?.0))
            })
            .collect();
        let is_inside =
            |path: &PathBuf| dirs.iter().any(|(dir, _)| path.starts_with(dir) && path != dir);
        let mut results = BTreeSet::new();
        for manifest in jobs.iter().filter(|_| !dirs.is_empty()) {
            let (spec, mut checker) = (&manifest.spec, Checker::new(manifest, &*tools.host));
            for (n, step) in spec.steps.iter().enumerate() {
                let (tasks, mut beside) = (spec.step_range(n), BTreeSet::new());
                for task in tasks.lo..tasks.hi {
                    let declared = checker.declared(task).unwrap_or_default();
                    beside.extend(
                        declared
                            .named()
                            .iter()
                            .filter_map(|path| path.parent())
                            .map(Path::to_owned),
                    );
                    let named = declared.named().iter().map(|path| to.join(path));
                    results.extend(
                        named.filter(|path| is_inside(path) && path.symlink_metadata().is_ok()),
                    );
                }
                let is_needed =
                    spec.steps.iter().flat_map(|s| &s.needs).any(|e| usize::from(e.step) == n);
                for output in step.outputs.iter().filter(|_| is_needed) {
                    for top in [&*text::to_path(dir), to] {
                        results.extend(
                            like_output(output, top, &beside).into_iter().filter(is_inside),
                        );
                    }
                }
            }
        }
        let has_any = !results.is_empty();
        for (dir, archive) in dirs.iter().filter(|_| has_any) {
            let had = &mut |inner: &Path, _, _: tree::Node<'_>| {
                results.remove(&dir.join(inner));
                Ok(())
            };
            if !tools.store.open_read(*archive, 0).is_ok_and(|file| tree::each(file, had).is_ok()) {
                results.retain(|path| !path.starts_with(dir));
            }
        }
        results.iter().map(|path| text::from_path(path).into_owned()).collect()
    }

    /// Reads the files below `dir`. Blocks.
    pub fn compare(
        self,
        dir: &str,
        read: impl Fn(&str) -> Result<IngestedFile, Problem>,
    ) -> Result<Comparison, Problem> {
        let mut now = Comparison::default();
        for (path, had) in self.0 {
            let Some((blob, mode)) = had else {
                now.elsewhere.push(path);
                continue;
            };
            let (at, is_dir) = (format!("{dir}/{path}"), path.ends_with('/'));
            if !std::fs::metadata(text::to_path(&at)).is_ok_and(|meta| meta.is_dir() == is_dir) {
                now.gone.get_or_insert(path);
                continue;
            }
            let file = read(&at)?;
            // The blob of a directory holds the permission bits of all that is in it.
            if file.blob != blob || (!is_dir && file.mode != mode) {
                now.changed.insert(path, file);
            }
        }
        Ok(now)
    }
}

impl Comparison {
    /// Adds notes on what the tasks get. Fails if `fresh` files are wanted, and `dir` seems to be the wrong directory.
    pub fn tell(&self, dir: &str, fresh: bool, notes: &mut Vec<String>) -> Result<(), Fail> {
        let changed = subject(self.changed.keys(), ["has", "have"]).map(|s| format!("{s} changed"));
        if !fresh {
            notes.extend(changed.map(|what| {
                format!("{what} since the job was submitted: the tasks get what they had then; --fresh takes what is there now")
            }));
            return Ok(());
        }
        if let (None, Some(gone)) = (&changed, &self.gone) {
            let why = format!("`{gone}` is not in {dir}, and no other input file has changed");
            let hint = "run `filch retry --fresh` in the directory where the job was submitted";
            return Err(fail(Code::FileMissing, why).hint(hint));
        }
        let elsewhere = subject(self.elsewhere.iter(), ["was", "were"]);
        let none = elsewhere.is_none().then(|| {
            "no input file has changed; files that the job did not have need a new one".to_owned()
        });
        notes.extend(changed.or(none));
        notes.extend(self.gone.as_ref().map(|gone| {
            format!("`{gone}` is not in this directory: the tasks get what was there then")
        }));
        notes.extend(elsewhere.map(|what| {
            format!("{what} not taken from this directory by that name: the tasks get what they had then; a new job reads all anew")
        }));
        Ok(())
    }
}

/// Returns the first of some files, the number of the others, and the verb in the singular or the plural.
pub fn subject<'p>(
    mut paths: impl ExactSizeIterator<Item = &'p String>,
    [one, many]: [&str; 2],
) -> Option<String> {
    let first = paths.next()?;
    Some(match paths.len() {
        0 => format!("`{first}` {one}"),
        n => format!("`{first}` and {} {many}", count(n as u64, "other input file")),
    })
}
