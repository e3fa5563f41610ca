//! The log of a command's tasks, in the columns of GNU parallel, and the jobs whose results it may lack.

mod files;

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use filch_api::{TaskCause, TaskResult, TaskState};
use filch_disk::{confirm_writes, if_there};
use filch_types::{BlobId, JobId, limits, text};

use self::files::{
    beside, check_room, create, mark, open_at_end, open_beside, own_stream, read_beside,
    refuse_untrusted, unread, write_beside,
};
use super::keep::unwritten;
use crate::error::Error;

/// File with a line for each task that has ended, in the columns of GNU parallel. Lines that were not
/// flushed are lost with this value: their tasks count as not logged.
#[derive(Debug)]
pub(crate) struct Joblog {
    path: PathBuf,
    /// Digest of the command whose tasks are logged.
    command: String,
    to: File,
    /// Lines of tasks whose output may not be written yet.
    lines: Vec<u8>,
    /// True if the jobs are noted beside the log, which a device or a pipe does not need.
    has_jobs: bool,
    recent: Recent,
}

/// Places in a log before the lines that were written last.
#[derive(Debug)]
struct Recent {
    /// The older place is the same as the newer one if nothing was written shortly before that.
    at: [u64; 2],
    /// Time at which the newer place was noted.
    since: Instant,
    /// Time at which lines were written last.
    last: Instant,
}

/// Everything that a log says about its tasks.
#[derive(Debug, Default)]
pub(crate) struct Logged {
    /// Numbers of the tasks, with whether their last attempt succeeded.
    pub(crate) tasks: BTreeMap<u32, bool>,
    /// Number of lines that cannot be read. The last one may be incomplete, after a power loss.
    pub(crate) damaged: u64,
}

/// Part of a task that its command need not show. A log has it as a comment behind the command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unshown {
    /// The number from `--array`.
    Index,
    /// The piece from `--pipe`, by the start of its hash.
    Piece,
}

impl Unshown {
    const INDEX: &str = " # --array ";
    const PIECE: &str = " # --pipe ";

    /// Returns the comment for a task with these values and this piece.
    pub(crate) fn comment(self, values: &[String], piece: Option<BlobId>) -> String {
        match self {
            Self::Index => format!("{}{}", Self::INDEX, values.join(" ").escape_debug()),
            Self::Piece => format!("{}{:.12}", Self::PIECE, piece.unwrap_or_default().to_string()),
        }
    }

    /// Returns true if one of these commands has such a comment.
    pub(crate) fn is_in(commands: &[u8]) -> bool {
        let commands = String::from_utf8_lossy(commands);
        commands.contains(Self::INDEX) || commands.contains(Self::PIECE)
    }
}

/// Time in which a reader takes what was written to its pipe.
const MOMENT: Duration = Duration::from_millis(20);

/// Number of bytes that wait until the output of their tasks is written.
const BATCH: usize = 1024 * 1024;

const HEADER: &str = "Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n";

pub(super) fn digest(text: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
}

/// Returns the number of a task and whether it succeeded, if this is a line of a log.
fn parsed(line: &[u8]) -> Option<(u32, bool)> {
    let line = String::from_utf8_lossy(line);
    let columns: Vec<&str> = line.strip_suffix('\n')?.splitn(9, '\t').collect();
    // Two lines in one are noticed by a column that is no number.
    let number = |at: usize| columns.get(at)?.trim().parse::<f64>().ok();
    let numbers: Vec<f64> = (2..8).map(number).collect::<Option<_>>()?;
    Some((columns.first()?.parse().ok()?, numbers[4..] == [0.0, 0.0]))
}

impl Joblog {
    /// Opens a log, and keeps what is in it if a command is continued. `command` is its digest.
    pub(crate) fn open(path: &Path, again: bool, command: &str) -> Result<Self, Error> {
        let bad = |path: &Path, e: io::Error| {
            let why = format!("--joblog: cannot write {}: {e}", path.display());
            Error::usage(why, "nothing was sent; choose another file")
        };
        let stream = own_stream(path);
        let is_stream = stream.is_some();
        if !again && !is_stream && path.is_file() {
            // A command that is refused leaves the old log as it is.
            filch_disk::links::real(path).map_err(|e| bad(path, e))?;
            check_room(path).map_err(|e| bad(&beside(path), e))?;
            create(path).and_then(|file| file.set_len(0)).map_err(|e| bad(path, e))?;
        }
        // Further jobs of the command add their lines at the same time.
        let mut to = stream.map_or_else(|| open_at_end(path), Ok).map_err(|e| bad(path, e))?;
        let meta = to.metadata().map_err(|e| bad(path, e))?;
        let has_jobs = meta.is_file() && !is_stream;
        if meta.len() == 0 || is_stream && !again {
            if has_jobs {
                Self::forget(path, |_| true);
                Self::unmark(path);
            }
            to.write_all(HEADER.as_bytes()).map_err(|e| bad(path, e))?;
        }
        if has_jobs {
            check_room(path).map_err(|e| bad(&beside(path), e))?;
        }
        let end = to.metadata().map_err(|e| bad(path, e))?.len();
        let now = Instant::now();
        let recent = Recent { at: [end; 2], since: now, last: now };
        let (path, command) = (path.to_owned(), command.to_owned());
        Ok(Self { path, command, to, lines: Vec::new(), has_jobs, recent })
    }

    /// Reads a log. It is empty if the file does not exist.
    pub(crate) fn read(path: &Path) -> Result<Logged, Error> {
        let bad = |why: &dyn std::fmt::Display| {
            let why = format!("--joblog: cannot read {}: {why}", path.display());
            Error::usage(why, "nothing was sent; give the log of the job that you continue")
        };
        if path.metadata().is_ok_and(|meta| meta.file_type().is_fifo()) {
            return Err(bad(&"it is a pipe"));
        }
        let mut logged = Logged::default();
        let mut file = match File::open(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(logged),
            other => BufReader::new(
                other.and_then(|file| refuse_untrusted(file, path)).map_err(|e| bad(&e))?,
            ),
        };
        let (mut line, mut first) = (Vec::new(), true);
        while file.read_until(b'\n', &mut line).map_err(|e| bad(&e))? > 0 {
            match parsed(&line) {
                Some((task, good)) => drop(logged.tasks.insert(task, good)),
                None if first && !HEADER.as_bytes().starts_with(&line) => {
                    return Err(bad(&"line 1 is not one of a log"));
                }
                None => logged.damaged += u64::from(!first && line != b"\n"),
            }
            line.clear();
            first = false;
        }
        Ok(logged)
    }

    /// Returns the commands that have failed according to a log, each at the place of its number and with
    /// a NUL byte at its end. Other places are empty.
    pub(crate) fn failed(path: &Path) -> Result<Vec<u8>, Error> {
        let failed = Self::read(path)?.tasks.into_iter().filter(|(_, good)| !good);
        let mut commands: BTreeMap<u32, Vec<u8>> =
            failed.map(|(task, _)| (task, Vec::new())).collect();
        // A log that does not exist has no failed tasks.
        let file = match File::open(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => None,
            file => Some(file.map_err(|e| {
                let why = format!("--retry-failed: cannot read {}: {e}", path.display());
                Error::usage(why, "nothing was sent; try again")
            })?),
        };
        if let Some(file) = &file {
            let me = rustix::process::geteuid().as_raw();
            filch_api::paths::refuse_planted(path, &file.metadata()?, me).map_err(|e| {
                let why = format!("--retry-failed: {}: {e}", path.display());
                Error::usage(why, "if you trust the commands in it, give a copy of your own")
            })?;
        }
        for line in file.into_iter().flat_map(|file| BufReader::new(file).split(b'\n')) {
            let line = line?;
            let mut columns = line.splitn(9, |byte| *byte == b'\t');
            let task = columns.next().and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
            if let (Some(command), Some(text)) =
                (task.and_then(|task: u32| commands.get_mut(&task)), columns.nth(7))
            {
                *command = text.iter().map(|b| if *b == 0 { b'\n' } else { *b }).collect();
            }
        }
        let (mut all, mut next) = (Vec::new(), 1);
        for (task, command) in commands.range(1..=limits::MAX_TASKS) {
            all.resize(all.len() + (task - next) as usize, 0);
            all.extend_from_slice(command);
            all.push(0);
            next = task + 1;
        }
        Ok(all)
    }

    /// Returns digests of the last commands of all tasks in a log, by their numbers.
    pub(crate) fn commands(path: &Path) -> Result<HashMap<u32, u64>, Error> {
        let file = if_there(File::open(path)).map_err(|e| unread(path, &e))?;
        let lines = file.into_iter().flat_map(|file| BufReader::new(file).split(b'\n'));
        let command = |line: Vec<u8>| {
            let number = line.split(|b| *b == b'\t').next()?;
            let (at, _) = line.iter().enumerate().filter(|(_, b)| **b == b'\t').nth(7)?;
            Some((std::str::from_utf8(number).ok()?.parse().ok()?, digest(&line[at + 1..])))
        };
        let all = lines.filter_map(|line| line.map(command).transpose());
        all.collect::<io::Result<_>>().map_err(|e| unread(path, &e))
    }

    /// Returns the digest of a command as [`Joblog::commands`] does.
    pub(crate) fn digest(command: &str) -> u64 {
        digest(&text::to_bytes(&command.replace('\n', "\0")))
    }

    /// Returns the last command of the task with this number in a log.
    pub(crate) fn command_of(path: &Path, number: u32) -> Option<String> {
        let begin = format!("{number}\t").into_bytes();
        let lines = BufReader::new(File::open(path).ok()?).split(b'\n').map_while(Result::ok);
        let line = lines.filter(|line| line.starts_with(&begin)).last()?;
        let line = text::from_bytes(&line).replace('\0', "\n");
        line.splitn(9, '\t').nth(8).map(str::to_owned)
    }

    /// Notes a job of this log, in a file beside it that [`Joblog::forget`] removes at the end.
    pub(crate) fn note(&self, job: JobId) -> Result<(), Error> {
        if !self.has_jobs {
            return Ok(());
        }
        let path = beside(&self.path);
        open_beside(&path)
            .and_then(|mut file| writeln!(file, "{job} {}", self.command))
            .map_err(|e| unwritten(&path, &e))
    }

    /// Notes that the tasks have something which the commands in the log do not show. `option` is the one that makes up for
    /// it; empty for files, variables and the like.
    pub(crate) fn mark_incomplete(&self, option: &str) -> Result<(), Error> {
        let path = mark(&self.path);
        // No option serves the tasks of two commands that need different ones.
        let option =
            if Self::marked(&self.path)?.is_some_and(|old| old != option) { "" } else { option };
        let made = self.has_jobs.then(|| write_beside(&path, option));
        made.transpose().map(drop).map_err(|e| unwritten(&path, &e))
    }

    /// Returns what [`Joblog::mark_incomplete`] has noted for a log.
    pub(crate) fn marked(log: &Path) -> Result<Option<String>, Error> {
        let path = mark(log);
        let meta = if_there(path.metadata()).map_err(|e| unread(&path, &e))?;
        meta.map(|_| read_beside(&path)).transpose()
    }

    /// Forgets that, unless the log has failed tasks.
    pub(crate) fn unmark(log: &Path) {
        let is_good = |logged: Logged| logged.tasks.values().all(|good| *good);
        if mark(log).exists() && Self::read(log).is_ok_and(is_good) {
            let _ = std::fs::remove_file(mark(log));
        }
    }

    /// Forgets those jobs of a log that `which` returns true for.
    pub(crate) fn forget(log: &Path, which: impl Fn(JobId) -> bool) {
        let (Ok(jobs), path) = (Self::jobs(log), beside(log)) else { return };
        let kept = jobs.iter().filter(|(job, _)| !which(*job));
        let kept: String = kept.map(|(job, command)| format!("{job} {command}\n")).collect();
        // A job that stays in the file is looked at once more, which does no harm.
        let _ =
            if kept.is_empty() { std::fs::remove_file(path) } else { write_beside(&path, &kept) };
    }

    /// Returns true if so many lines were added that they should be flushed.
    pub(crate) fn is_full(&self) -> bool {
        self.lines.len() >= BATCH
    }

    /// Writes the lines that were added. The output of their tasks must be written before: what is in the
    /// log is never printed again.
    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        if self.lines.is_empty() {
            return Ok(());
        }
        crate::render::confirm()?;
        let (now, recent) = (Instant::now(), &mut self.recent);
        if now - recent.since >= MOMENT {
            let end = self.to.metadata().map_err(|e| unwritten(&self.path, &e))?.len();
            let before = if now - recent.last >= MOMENT { end } else { recent.at[1] };
            (recent.at, recent.since) = ([before, end], now);
        }
        recent.last = now;
        let lines = std::mem::take(&mut self.lines);
        self.to
            .write_all(&lines)
            .and_then(|()| if self.has_jobs { confirm_writes(&self.to) } else { Ok(()) })
            .map_err(|e| unwritten(&self.path, &e))
    }

    /// Removes the lines that were written last, because the reader of stdout is gone: `head` takes more
    /// than it prints. --resume prints the output of their tasks again.
    pub(crate) fn take_back(&mut self) {
        let end = self.to.metadata().map_or(0, |meta| meta.len());
        let [before, _] = self.recent.at;
        if self.has_jobs && end > before {
            // A line that stays is one of a task whose output was written.
            let _ = self.to.set_len(before);
        }
    }

    /// Returns the jobs whose results may be missing in a log, each with the digest of its command.
    /// There are none if the log was removed.
    pub(crate) fn jobs(log: &Path) -> Result<Vec<(JobId, String)>, Error> {
        let meta = if_there(log.metadata()).map_err(|e| unread(log, &e))?;
        if meta.is_none_or(|meta| meta.len() == 0) {
            return Ok(Vec::new());
        }
        let jobs = read_beside(&beside(log))?;
        let pairs = jobs.lines().filter_map(|line| line.split_once(' '));
        Ok(pairs.filter_map(|(id, command)| Some((id.parse().ok()?, command.to_owned()))).collect())
    }

    /// Adds a line for the task with this number, from 1, which [`Joblog::flush`] writes.
    pub(crate) fn line(&mut self, seq: u32, r: &TaskResult, command: &str) {
        let seconds = r.wall_us as f64 / f64::from(r.count.max(1)) / 1e6;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let host = r.node.as_ref().map_or(":", |node| node.name.as_str());
        let (exit, signal) = match &r.cause {
            Some(TaskCause::Signal(n)) => (0, *n),
            Some(cause) => (i32::from(cause.exit_code()), 0),
            None => (i32::from(r.state != TaskState::Succeeded), 0),
        };
        let start = format!("{:.3}", now - seconds);
        let head = format!(
            "{seq}\t{host}\t{start:>14}\t{seconds:>10.3}\t0\t{}\t{exit}\t{signal}\t",
            r.stdout.total
        );
        // GNU parallel writes a line feed within a command as a NUL byte, too.
        let command = command.replace('\n', "\0");
        for part in [head.as_bytes(), &*text::to_bytes(&command), b"\n"] {
            self.lines.extend_from_slice(part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(seq: u32, exit: u32) -> String {
        format!("{seq}\t:\t1.0\t0.1\t0\t0\t{exit}\t0\tx\ty\n")
    }

    fn read(text: &str) -> (Vec<(u32, bool)>, u64) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let logged = Joblog::read(file.path()).unwrap();
        (logged.tasks.into_iter().collect(), logged.damaged)
    }

    #[test]
    fn a_log_is_read_again() {
        let text = [HEADER, &line(1, 0), &line(2, 1), &line(3, 1), &line(3, 0)].concat();
        assert_eq!(read(&text), (vec![(1, true), (2, false), (3, true)], 0));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "some text\n").unwrap();
        assert!(Joblog::read(file.path()).unwrap_err().to_string().contains("line 1"));
        assert!(Joblog::read(Path::new("/none")).unwrap().tasks.is_empty());
    }

    #[test]
    fn what_is_cut_off_or_damaged_counts_as_not_logged() {
        let whole = [HEADER, &line(1, 0), &line(2, 0)].concat();
        for cut in [1, 4, 15] {
            let (cut, _) = whole.split_at(whole.len() - cut);
            assert_eq!(read(cut), (vec![(1, true)], 1));
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), cut).unwrap();
            drop(Joblog::open(file.path(), true, "").unwrap());
            let left = std::fs::read_to_string(file.path()).unwrap();
            assert_eq!(left, [HEADER, &line(1, 0)].concat());
        }
        // GNU parallel goes on in the same line.
        let merged = [HEADER, "2\t:\t1.0 3\t:\t1.0\t0.1\t0\t0\t0\t0\tx\n", &line(4, 0)].concat();
        assert_eq!(read(&merged), (vec![(4, true)], 1));
        assert_eq!(read(&HEADER[..9]), (vec![], 0));
    }

    #[test]
    fn jobs_of_one_command_share_its_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        std::fs::write(&path, "of an earlier command\n").unwrap();
        let open = |again| Joblog::open(&path, again, "").unwrap();
        let result =
            r#"{"cursor": "", "task": 0, "number": 0, "state": "succeeded", "final": true}"#;
        let result: TaskResult = serde_json::from_str(result).unwrap();
        let mut logs = [open(false), open(true)];
        for (seq, at) in (1..).zip([0, 1, 0, 1]) {
            logs[at].line(seq, &result, "x");
            logs[at].flush().unwrap();
        }
        logs[0].line(5, &result, "one whose output was not written");
        drop(logs);
        let read = Joblog::read(&path).unwrap();
        assert_eq!(
            (read.tasks.into_keys().collect::<Vec<_>>(), read.damaged),
            (vec![1, 2, 3, 4], 0)
        );
    }

    #[test]
    fn a_log_whose_jobs_cannot_be_noted_is_refused_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        std::fs::create_dir(beside(&path)).unwrap();
        let refused = Joblog::open(&path, false, "").unwrap_err();
        assert_eq!(refused.exit(), 2);
        assert!(refused.to_string().contains("log.filch-jobs"), "{refused}");
        // A device has no jobs beside it.
        Joblog::open(Path::new("/dev/null"), false, "").unwrap().note(JobId::default()).unwrap();
        assert!(!Path::new("/dev/null.filch-jobs").exists());
    }

    #[test]
    fn links_beside_a_log_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let [path, private] = ["log", "private"].map(|name| dir.path().join(name));
        std::fs::write(&private, "mine").unwrap();
        let log = Joblog::open(&path, false, "").unwrap();
        for link in [beside(&path), mark(&path)] {
            std::os::unix::fs::symlink(&private, link).unwrap();
        }
        assert!(log.note(JobId::default()).is_err() && log.mark_incomplete("").is_err());
        assert!(Joblog::open(&path, true, "").is_err());
        assert_eq!(std::fs::read_to_string(private).unwrap(), "mine");
    }

    #[test]
    fn an_incomplete_line_may_be_long() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in [HEADER.to_owned(), "\0".repeat(9000), String::new()] {
            open_at_end(file.path()).unwrap().write_all(text.as_bytes()).unwrap();
        }
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), HEADER);
    }
}
