//! The log of a node: on stderr, and bounded if that is a file in the data directory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::pipe::PIPE_BUF;
use tracing_subscriber::EnvFilter;

use super::json_log::{JsonLines, LogFormat};

/// Environment variable that selects log lines, such as `filch_node=debug`.
pub(super) const LOG_VAR: &str = "FILCH_LOG";
/// Size at which the log of a node in the background is moved to `filch.log.old`.
const MAX: u64 = 16 * 1024 * 1024;
/// Time in nanoseconds for which a line waits for the reader of the log.
const READER_NS: i64 = 500_000_000;

/// Returns the path of the log of a node in the background.
pub(super) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("filch.log")
}

/// Sends the log to stderr. `node` is the name for JSON lines. `file` is the file that stderr leads to, if
/// filch has made it.
pub(super) fn start(format: LogFormat, node: &str, file: Option<PathBuf>) {
    let filter = EnvFilter::try_from_env(LOG_VAR).unwrap_or_else(|_| {
        // Gossip warns of each message that it drops, and nothing depends on one.
        EnvFilter::new(
            "info,libp2p=warn,libp2p_kad=error,libp2p_gossipsub=error,multistream_select=warn",
        )
    });
    let bounded = std::sync::Arc::new(Bounded::new(Hurried::new(io::stderr()), file, MAX));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(bounded)
        // The reader of stderr may be gone. The node must not end because of that, and an error
        // message would go to stderr, too.
        .log_internal_errors(false)
        .with_ansi(
            std::io::IsTerminal::is_terminal(&std::io::stderr())
                && std::env::var_os("NO_COLOR").is_none(),
        );
    // Fails only if a logger is set already.
    let _ = match format {
        LogFormat::Json => {
            // The usual message of a panic is plain text.
            std::panic::set_hook(Box::new(|info| tracing::error!("{info}")));
            builder.event_format(JsonLines::new(node)).try_init()
        }
        LogFormat::Text => builder.with_target(false).try_init(),
    };
}

/// Returns the last error with which a node ended, and its hint, from the text of a log in either
/// form.
pub(super) fn last_error(log: &str) -> Option<(String, Option<String>)> {
    let lines: Vec<&str> = log.lines().filter(|line| !line.trim().is_empty()).collect();
    lines.iter().enumerate().rev().find_map(|(at, line)| {
        if let Some(message) = line.strip_prefix("error: ") {
            let hint = lines.get(at + 1).and_then(|line| line.strip_prefix("hint: "));
            return Some((message.to_owned(), hint.map(str::to_owned)));
        }
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        // With --json, the error is an object of its own.
        let line = line.get("error").filter(|error| error.is_object()).unwrap_or(&line);
        let text = |key| line.get(key)?.as_str().map(str::to_owned);
        line.get("exit").and_then(|_| Some((text("message")?, text("hint"))))
    })
}

/// A writer that leaves out what its reader does not take in time, such as a terminal after Ctrl-S or a pipe to `less`.
/// The whole node would wait for it otherwise.
struct Hurried<W> {
    to: W,
    /// The same, opened so that it never waits, if it is a terminal: one that has room for a byte says that it can be written to.
    terminal: Option<OwnedFd>,
    /// True while the reader takes nothing. Then nobody waits for it.
    is_stalled: Mutex<bool>,
}

impl<W: AsFd> Hurried<W> {
    fn new(to: W) -> Self {
        let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let open = |name| rustix::fs::open(name, flags, Mode::empty()).ok();
        let terminal = rustix::termios::ttyname(&to, Vec::new()).ok().and_then(open);
        Self { to, terminal, is_stalled: Mutex::new(false) }
    }
}

impl<W: AsFd> Write for &Hurried<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut is_stalled = self.is_stalled.lock().unwrap_or_else(PoisonError::into_inner);
        let wait = Timespec { tv_sec: 0, tv_nsec: if *is_stalled { 0 } else { READER_NS } };
        *is_stalled = poll(&mut [PollFd::new(&self.to, PollFlags::OUT)], Some(&wait))? == 0;
        if *is_stalled {
            return Ok(bytes.len());
        }
        // A pipe that has room takes so much at once. A file takes all.
        let is_long = bytes.len() > PIPE_BUF && rustix::fs::tell(&self.to).is_err();
        let to = self.terminal.as_ref().map_or(self.to.as_fd(), AsFd::as_fd);
        match rustix::io::write(to, if is_long { &bytes[..PIPE_BUF] } else { bytes }) {
            Err(Errno::AGAIN) => Ok(bytes.len()),
            written => Ok(written?),
        }
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A writer to a file that others append to, too.
struct Bounded<W> {
    to: W,
    file: Option<PathBuf>,
    max: u64,
    size: Mutex<u64>,
}

impl<W> Bounded<W> {
    fn new(to: W, file: Option<PathBuf>, max: u64) -> Self {
        let size = file.as_ref().and_then(|f| fs::metadata(f).ok()).map_or(0, |m| m.len());
        Self { to, file, max, size: Mutex::new(size) }
    }

    /// Notes what was written, and begins the file anew when it has become too long.
    fn wrote(&self, bytes: usize) {
        let Some(file) = &self.file else { return };
        let mut size = self.size.lock().unwrap_or_else(PoisonError::into_inner);
        *size += bytes as u64;
        if *size >= self.max && begin_anew(file).is_ok() {
            *size = 0;
        }
    }
}

/// Copies the file and empties it: stderr of this process and of its children still leads to it.
fn begin_anew(file: &Path) -> io::Result<()> {
    let old = file.with_extension("log.old");
    if fs::copy(file, &old).is_err() {
        // The disk may be full, and the log must not grow nevertheless.
        let _ = fs::remove_file(&old);
    }
    File::options().write(true).open(file)?.set_len(0)
}

impl<W> Write for &Bounded<W>
where
    for<'a> &'a W: Write,
{
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = (&self.to).write(bytes)?;
        self.wrote(written);
        Ok(written)
    }
    fn flush(&mut self) -> io::Result<()> {
        (&self.to).flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_an_end_is_found_in_every_form_of_the_log() {
        let found = Some(("no".to_owned(), Some("do".to_owned())));
        assert_eq!(last_error("INFO a\nerror: no\nhint: do\n"), found);
        let object = r#"{"message":"no","hint":"do","exit":2}"#;
        assert_eq!(last_error(&format!("{{\"level\":\"info\"}}\n{object}\n")), found);
        assert_eq!(last_error(&format!("{{\"error\":{object}}}\n")), found);
        assert_eq!(last_error("INFO error: no\n{\"level\":\"error\",\"message\":\"x\"}"), None);
    }

    #[test]
    fn a_reader_that_takes_nothing_loses_lines_and_stops_nobody() {
        let (mut from, to) = io::pipe().unwrap();
        let (log, line) = (Hurried::new(to), [b'x'; 3 * PIPE_BUF]);
        (0..1000).for_each(|_| (&log).write_all(&line).unwrap());
        let mut read = vec![0; 1000 * line.len()];
        assert!(io::Read::read(&mut from, &mut read).unwrap() < read.len());
        (&log).write_all(b"again").unwrap();
        drop(log);
        assert_eq!(io::read_to_string(from).unwrap(), "again");
    }

    #[test]
    fn a_terminal_that_nobody_reads_stops_nobody() {
        use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
        let Ok(reader) = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)
        else {
            return crate::context::say("SKIP: there are no terminals here");
        };
        unlockpt(&reader).unwrap();
        let flags = OFlags::WRONLY | OFlags::NOCTTY | OFlags::CLOEXEC;
        let to = rustix::fs::open(ptsname(&reader, Vec::new()).unwrap(), flags, Mode::empty());
        let log = Hurried::new(to.unwrap());
        (0..10_000).for_each(|_| (&log).write_all(&[b'x'; 111]).unwrap());
        let mut first = [0; 3];
        assert_eq!((rustix::io::read(&reader, &mut first), &first), (Ok(3), b"xxx"));
    }

    #[test]
    fn a_log_that_is_too_long_begins_anew_and_the_last_one_stays() {
        let dir = tempfile::tempdir().unwrap();
        let log = path(dir.path());
        let to = File::options().create(true).append(true).open(&log).unwrap();
        let bounded = Bounded::new(to, Some(log.clone()), 10);
        for line in ["one\n", "two\n", "three\n", "four\n"] {
            (&bounded).write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(fs::read_to_string(&log).unwrap(), "four\n");
        assert_eq!(
            fs::read_to_string(dir.path().join("filch.log.old")).unwrap(),
            "one\ntwo\nthree\n"
        );
    }
}
