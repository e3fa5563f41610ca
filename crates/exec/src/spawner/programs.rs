//! The search for a program, in the way of a shell.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use filch_types::text;
use rustix::fs::Access;
use rustix::io::Errno;

use super::environment::Environment;
use super::launch::{NOT_EXECUTABLE, NOT_FOUND, Refusal};

/// Advice about a disk on which no program can be started.
pub(super) const NOEXEC: &str = "their disk is mounted with `noexec`; mount it without that, or start the node with a --data-dir elsewhere";
/// Time for which tasks of one job get the program that an earlier one has found.
const REMEMBERED: Duration = Duration::from_millis(100);

/// The program that was last found in `PATH`. Each directory before the right one costs a short task a thousandth of its time.
#[derive(Default)]
pub(super) struct LastProgram(Option<FoundProgram>);

struct FoundProgram {
    /// Its name, `PATH`, and the job.
    search: [Vec<u8>; 3],
    file: PathBuf,
    at: Instant,
}

impl LastProgram {
    /// Returns the file to execute for a task with these variables. Call it in the directory of the task.
    pub(super) fn find(&mut self, name: &str, env: &Environment) -> Result<PathBuf, Refusal> {
        let [path, job] = ["PATH", "FILCH_JOB"].map(|name| env.get(name).unwrap_or_default());
        let search = [name.as_bytes(), path, job];
        if let Some(last) = &self.0
            && last.search == search
            && last.at.elapsed() < REMEMBERED
            && rustix::fs::access(&last.file, Access::EXEC_OK).is_ok()
        {
            return Ok(last.file.clone());
        }
        let file = find(name, path)?;
        // What is in a relative directory differs between tasks.
        let is_fixed = !name.contains('/') && directories(path).all(Path::is_absolute);
        self.0 = is_fixed.then(|| FoundProgram {
            search: search.map(Vec::from),
            file: file.clone(),
            at: Instant::now(),
        });
        Ok(file)
    }
}

fn directories(path: &[u8]) -> impl Iterator<Item = &Path> {
    let entries = path.split(|b| *b == b':').filter(|dir| !dir.is_empty());
    entries.map(|dir| Path::new(OsStr::from_bytes(dir)))
}

/// Returns the file to execute. A name with a slash is relative to the task's directory. Other
/// names are looked up in `PATH`, except in empty entries and in directories that cannot be
/// searched.
fn find(name: &str, path: &[u8]) -> Result<PathBuf, Refusal> {
    if name.contains('/') {
        let at = text::to_path(name);
        return match executable(&at) {
            Ok(()) => Ok(at.into_owned()),
            Err(Excluded::Unseen(Errno::NOENT | Errno::NOTDIR)) => {
                Err(Refusal::NotRun(NOT_FOUND, format!("{name}: no such file")))
            }
            Err(Excluded::Unseen(e) | Excluded::Seen(e)) => {
                Err(Refusal::NotRun(NOT_EXECUTABLE, format!("{name}: {}", reason(&at, e))))
            }
        };
    }
    let mut found = None;
    for dir in directories(path).filter(|_| !name.is_empty()) {
        let candidate = dir.join(text::to_path(name));
        match executable(&candidate) {
            Ok(()) => return Ok(candidate),
            Err(Excluded::Unseen(_) | Excluded::Seen(Errno::ISDIR)) => {}
            Err(Excluded::Seen(e)) => found = found.or(Some((candidate, e))),
        }
    }
    Err(match found {
        Some((at, e)) => {
            Refusal::NotRun(NOT_EXECUTABLE, format!("{}: {}", at.display(), reason(&at, e)))
        }
        None => Refusal::NotRun(NOT_FOUND, format!("{name}: command not found on this node")),
    })
}

/// Returns true if no program on the disk of this path can be started.
pub(super) fn is_noexec(path: &Path) -> bool {
    let flags = rustix::fs::statvfs(path).map(|fs| fs.f_flag);
    flags.is_ok_and(|flags| flags.contains(rustix::fs::StatVfsMountFlags::NOEXEC))
}

fn reason(path: &Path, e: Errno) -> String {
    match e {
        Errno::ACCESS if is_noexec(path) => format!("not executable: {NOEXEC}"),
        Errno::ACCESS => "not executable".to_owned(),
        Errno::ISDIR => "is a directory".to_owned(),
        e => io::Error::from(e).to_string(),
    }
}

/// The reason why a path does not lead to a program.
enum Excluded {
    /// The existence of the file is unknown.
    Unseen(Errno),
    /// The file exists.
    Seen(Errno),
}

fn executable(path: &Path) -> Result<(), Excluded> {
    let stat = rustix::fs::stat(path).map_err(Excluded::Unseen)?;
    match rustix::fs::FileType::from_raw_mode(stat.st_mode) {
        rustix::fs::FileType::Directory => Err(Excluded::Seen(Errno::ISDIR)),
        rustix::fs::FileType::RegularFile => {
            rustix::fs::access(path, Access::EXEC_OK).map_err(Excluded::Seen)
        }
        _ => Err(Excluded::Seen(Errno::ACCESS)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_programs_up_as_a_shell_does() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("plain"), "").unwrap();
        let path = format!("::{}:/usr/bin:/bin", dir.path().display());
        let code = |name: &str| match find(name, path.as_bytes()) {
            Ok(_) => 0,
            Err(Refusal::NotRun(code, _)) => code,
            Err(e) => panic!("{e:?}"),
        };
        assert_eq!(code("sh"), 0);
        assert_eq!(code("plain"), 126);
        assert_eq!(code("no-such-program"), 127);
        assert_eq!(code(""), 127);
        assert_eq!(code("/bin/sh"), 0);
        assert_eq!(code("/"), 126);
        assert_eq!(code("./none"), 127);
    }

    #[test]
    fn a_program_that_is_gone_or_of_another_job_is_looked_for_again() {
        let dir = tempfile::tempdir().unwrap();
        let (own, mut last) = (dir.path().join("sh"), LastProgram::default());
        let mut find = |job: &str| {
            let mut env = Environment::new();
            env.set("PATH", format!("{}:/bin", dir.path().display()));
            env.set("FILCH_JOB", job);
            last.find("sh", &env).unwrap()
        };
        assert_eq!(find("a"), Path::new("/bin/sh"));
        std::os::unix::fs::symlink("/bin/sh", &own).unwrap();
        assert_eq!(find("b"), own);
        std::fs::remove_file(&own).unwrap();
        assert_eq!(find("b"), Path::new("/bin/sh"));
    }

    /// A shell ignores directories that cannot be searched and reports "not found" in the end. A
    /// loop of links fails for root, too.
    #[test]
    fn a_directory_that_cannot_be_searched_is_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        let (locked, round) = (dir.path().join("locked"), dir.path().join("round"));
        std::fs::create_dir(&locked).unwrap();
        let mode = |m| {
            std::fs::set_permissions(&locked, std::os::unix::fs::PermissionsExt::from_mode(m))
                .unwrap()
        };
        mode(0o000);
        std::os::unix::fs::symlink(&round, &round).unwrap();
        let path = format!("{}:{}:/bin", round.display(), locked.display());
        let not_found = find("no-such-program", path.as_bytes());
        let sh = find("sh", path.as_bytes());
        let direct = find(round.join("x").to_str().unwrap(), path.as_bytes());
        mode(0o700);
        assert!(matches!(not_found, Err(Refusal::NotRun(127, _))), "{not_found:?}");
        assert_eq!(sh, Ok(PathBuf::from("/bin/sh")));
        // For an explicit path, the error names the path and the reason.
        assert!(matches!(direct, Err(Refusal::NotRun(126, _))), "{direct:?}");
    }
}
