//! Passes the stdin of `filch run` on to its task.
//!
//! A pipe or a file that this command was given is read to its end before the task starts, because
//! the task may run on any node, and more than once. There are two exceptions. A script, a loop
//! (`while read f; do filch run …`) or a CI runner has a stdin of its own, which its commands
//! share: reading it would take the loop's next lines, or wait for ever. And a pipe may stay open
//! and silent, as under `ssh host filch run …`. In both cases the task starts with a stdin that
//! cannot be read, not with an empty one: most programs that need it fail with an error instead of a
//! wrong result. `/dev/stdin` would open it anew, as an empty one, so a command with that word gets a warning.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use filch_client::{Plan, Stdin};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::commands::stream_upload;
use crate::context::Context;
use crate::error::Error;
use crate::render::words;

/// Time after which a message says that the command waits for stdin.
const PATIENCE: Duration = Duration::from_secs(2);
/// Further time after which a silent pipe is given up.
const SILENT: Duration = Duration::from_secs(8);
/// Time that a command which does not read stdin waits to see whether something comes.
const GLANCE: Duration = Duration::from_secs(1);
/// Size of a piece that is read, and number of pieces that are read ahead of the node.
const CHUNK: usize = 128 * 1024;
const AHEAD: usize = 4;
/// Maximum number of bytes that are taken from a pipe without `--stdin`: `yes | filch run -- true`
/// would fill the disk.
const MOST: u64 = 1024 * 1024 * 1024;
/// Maximum number of nested programs that only start another one.
const WRAPPERS: usize = 16;

/// Message for a program that may have needed the stdin that was not passed on.
pub(crate) const NOT_PASSED_ON: &str = "filch: stdin was not passed on; `filch run --stdin` does that, also where a script shares it or nothing comes from it yet";

/// Options that decide if stdin is passed on.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct StdinArgs {
    /// Pass nothing on to the task's stdin, like `ssh -n`
    #[arg(short, long, conflicts_with = "stdin")]
    no_stdin: bool,
    /// Pass stdin on also if a script or a loop shares it, and wait for it as long as it takes
    #[arg(long, conflicts_with_all = ["worker", "function"])]
    stdin: bool,
}

/// Returns stdin, unless it is closed, a terminal or a device such as `/dev/null`.
fn given() -> Option<(File, Metadata)> {
    let input = File::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let meta = input.metadata().ok()?;
    (!input.is_terminal() && !meta.file_type().is_char_device()).then_some((input, meta))
}

/// Returns true if stdin was meant for this command alone. A file from which nothing was read is:
/// some shells redirect themselves before they start a command.
fn is_own(mut input: &File, meta: &Metadata) -> bool {
    let untouched = meta.is_file() && matches!(input.stream_position(), Ok(0));
    untouched || !is_shared((meta.dev(), meta.ino()))
}

/// Returns what a task gets in place of a shared stdin. Of a pipe that is empty and closed it misses nothing.
fn withheld(input: &File) -> Stdin {
    let mut fds = [PollFd::new(input, PollFlags::IN)];
    let has_ended =
        poll(&mut fds, Some(&Timespec::default())).is_ok() && fds[0].revents() == PollFlags::HUP;
    if has_ended { Stdin::Empty } else { Stdin::Unreadable }
}

/// Fails if `filch submit` of a single task was given something on stdin: that may be values or
/// data, and the task would get neither. Warns of a pipe that is open and silent. Returns the stdin for the task.
pub(crate) async fn refuse(cx: &Context) -> Result<Stdin, Error> {
    const WHY: &str = "without values, `filch submit` makes one task and does not read stdin";
    const HOW: &str = "`-a -` makes a task of each line, and --pipe gives tasks parts of it; `< /dev/null` says that it is not meant";
    let Some((input, meta)) = given() else { return Ok(Stdin::Empty) };
    if !is_own(&input, &meta) {
        return Ok(withheld(&input));
    }
    let (begun, _bytes) = read(input, MOST, Arc::default())?;
    match timeout(GLANCE, begun).await {
        Ok(Ok(Begun::Bytes)) => return Err(Error::usage(WHY, HOW)),
        Ok(_) => {}
        Err(_) => cx.warn(format_args!("filch: {WHY}: {HOW}")),
    }
    Ok(Stdin::Empty)
}

/// Reads the stdin of this command into the store of the node, if the task of `plan` needs it.
pub(crate) async fn pass_on(
    cx: &Context,
    args: StdinArgs,
    plan: &mut Plan,
) -> Result<Stdin, Error> {
    let Some((input, meta)) = given().filter(|_| !args.no_stdin) else { return Ok(Stdin::Empty) };
    if meta.is_dir() {
        return Err(Error::usage("stdin is a directory", "redirect a file, or say -n for none"));
    }
    if !args.stdin && !is_own(&input, &meta) {
        return Ok(withheld(&input));
    }
    let most = if args.stdin || meta.is_file() { u64::MAX } else { MOST };
    let too_much = Arc::new(AtomicBool::new(false));
    let (begun, bytes) = read(input, most, too_much.clone())?;
    let silent = if args.stdin { Duration::MAX } else { SILENT };
    match first(begun, PATIENCE, silent, |text| cx.say(text)).await {
        Some(Begun::Bytes) => match stream_upload::store(&cx.client, bytes).await {
            Err(_) if too_much.load(Ordering::Relaxed) => Err(Error::usage(
                format!(
                    "stdin has more than {}, all of which a node would have to keep before the task starts",
                    words::bytes(MOST)
                ),
                "-n runs the task without it, --stdin passes on any amount; or give the task a file: -i FILE",
            )),
            put => {
                let (blob, kept) = put?;
                plan.keep(kept);
                Ok(Stdin::Blob(blob))
            }
        },
        Some(Begun::End) => Ok(Stdin::Empty),
        None => {
            cx.warn("nothing comes from stdin: the task runs without it; --stdin waits for it");
            Ok(Stdin::Unreadable)
        }
    }
}

/// Waits for the first bytes or the end of stdin. Returns `None` if neither comes within `patience`
/// and then `silent`.
async fn first(
    mut begun: oneshot::Receiver<Begun>,
    patience: Duration,
    silent: Duration,
    say: impl Fn(&str),
) -> Option<Begun> {
    let mut first = timeout(patience, &mut begun).await;
    if first.is_err() {
        say("waiting for stdin; -n runs the task without it");
        first = timeout(silent, begun).await;
    }
    first.ok().map(|begun| begun.unwrap_or(Begun::End))
}

/// First event on stdin: bytes, or its end.
#[derive(Debug, PartialEq, Eq)]
enum Begun {
    Bytes,
    End,
}

/// Reads in a thread that the process does not wait for at its end, because a pipe may stay silent.
/// After `most` bytes it sets `too_much` and breaks the upload off.
fn read(
    input: File,
    most: u64,
    too_much: Arc<AtomicBool>,
) -> io::Result<(oneshot::Receiver<Begun>, mpsc::Receiver<io::Result<Bytes>>)> {
    let (to, from) = mpsc::channel(AHEAD);
    let (tell, begun) = oneshot::channel();
    let work = move || {
        let mut tell = Some(tell);
        let mut taken = 0u64;
        chunks(input, CHUNK, |mut read| {
            taken += read.as_ref().map_or(0, |chunk| chunk.len() as u64);
            if taken > most {
                too_much.store(true, Ordering::Relaxed);
                read = Err(io::Error::other("too much"));
            }
            let end = matches!(&read, Ok(chunk) if chunk.is_empty());
            if let Some(tell) = tell.take() {
                let _ = tell.send(if end { Begun::End } else { Begun::Bytes });
            }
            let goes_on = read.is_ok();
            !end && to.blocking_send(read.map(Bytes::from)).is_ok() && goes_on
        });
    };
    std::thread::Builder::new().name("stdin".into()).spawn(work)?;
    Ok((begun, from))
}

/// Reads to the end, which is an empty chunk, to the first error, or until `give` returns false.
pub(crate) fn chunks(
    mut input: impl Read,
    size: usize,
    mut give: impl FnMut(io::Result<Vec<u8>>) -> bool,
) {
    loop {
        let mut chunk = vec![0; size];
        let read = match input.read(&mut chunk) {
            Err(e) if e.kind() == ErrorKind::Interrupted => continue,
            read => read.map(|n| {
                chunk.truncate(n);
                chunk
            }),
        };
        let last = read.as_ref().is_ok_and(Vec::is_empty) || read.is_err();
        if !give(read) || last {
            return;
        }
    }
}

/// Returns true if the process that started this command has the same stdin, so that it was meant
/// for that process. Programs that only start another one, such as `timeout` or `sudo`, have this
/// command at the end of their own command line. They are skipped.
fn is_shared(stdin: (u64, u64)) -> bool {
    let command = |pid: &str| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let own = command("self");
    let mut pid = "self".to_owned();
    for _ in 0..WRAPPERS {
        let Some(parent) = parent_of(&pid) else { return false };
        let theirs = std::fs::metadata(format!("/proc/{parent}/fd/0"));
        let is_wrapper = command(&parent).ends_with(&own);
        if is_wrapper && theirs.as_ref().is_err_and(|e| e.kind() == ErrorKind::PermissionDenied) {
            crate::context::say(
                "filch: under another user it cannot be seen whether stdin is that of a loop, so it counts as this command's; `< /dev/null` keeps it out, and `run --stdin` says that it is meant",
            );
        }
        if !theirs.is_ok_and(|m| (m.dev(), m.ino()) == stdin) {
            return false;
        }
        if !is_wrapper {
            return true;
        }
        pid = parent;
    }
    false
}

fn parent_of(pid: &str) -> Option<String> {
    let status = std::fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let line = status.lines().find_map(|l| l.strip_prefix("PPid:"))?;
    Some(line.trim().to_owned()).filter(|parent| parent != "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_pipe_is_not_waited_for() {
        let short = Duration::from_millis(1);
        let (to, from) = oneshot::channel();
        assert_eq!(first(from, short, short, |_| ()).await, None);
        assert!(to.send(Begun::Bytes).is_err());
        let (to, from) = oneshot::channel();
        assert!(to.send(Begun::Bytes).is_ok());
        assert_eq!(first(from, short, short, |_| ()).await, Some(Begun::Bytes));
    }
}
