//! `filch up --detach`: starts this program again in the background and waits until it answers.

use std::ffi::OsString;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use filch_client::{Client, ClientError};
use filch_node::Config;
use rustix::io::{FdFlags, fcntl_getfd};

use super::as_root;
use crate::args::Global;
use crate::context::Context;
use crate::error::Error;
use crate::render::{self, words};

/// Time limit for the new node to answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time that the new node gets to meet others, if it looks for any. On a LAN, two nodes meet in
/// half a second.
const COMPANY: Duration = Duration::from_secs(1);
/// Time between two checks.
const LOOK: Duration = Duration::from_millis(10);
/// Number of bytes at the end of the log that are searched for the error of a failed start.
const SHOWN: u64 = 4096;

/// Returns the error for a node that has the socket already.
fn taken(node: &filch_api::NodeInfo, config: &Config) -> Error {
    let (state, hint) = if node.draining {
        (
            "still shutting down",
            "`filch down` waits until it has ended; with `--grace 0s` it ends its tasks at once",
        )
    } else {
        (
            "already running",
            "use it, end it with `filch down`, or give the new one another --data-dir",
        )
    };
    let (name, pid, socket) = (&node.name, node.pid, config.socket.display());
    Error::usage(format!("a node is {state} here: {name} (process {pid}) on {socket}"), hint)
}

/// Starts the node and returns when it answers. If it does not start, returns its last messages.
pub(super) fn up(config: &Config, global: &Global) -> Result<u8, Error> {
    let client = Client::new(&config.socket);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    runtime.spawn(crate::find_node::warn_if_stopped(config.socket.clone()));
    if let Ok(node) = runtime.block_on(client.node()) {
        return Err(taken(&node, config));
    }
    // This must happen before the log is created in the directory.
    filch_node::check_ours(&config.data_dir)?;
    let log = super::log::path(&config.data_dir);
    let (mut file, begin) = open_log(&config.data_dir, &log)?;
    let mut child = spawn(&file)?;
    let until = Instant::now() + PATIENCE;
    loop {
        match runtime.block_on(client.node()) {
            Ok(node) if node.pid == child.id() => {
                let cx = Context::new(global.clone())?;
                if cx.json {
                    render::object(&node)?;
                } else {
                    cx.say(format_args!(
                        "node {} is up (process {}), log in {}",
                        node.name,
                        node.pid,
                        log.display()
                    ));
                }
                as_root::warn(node.pid);
                if !cx.json && (config.mdns || !config.bootstrap.is_empty()) {
                    runtime.block_on(company(&cx));
                }
                return Ok(0);
            }
            Ok(_) | Err(ClientError::NoNode { .. } | ClientError::Lost(_)) => {}
            Err(e) => return Err(e.into()),
        }
        if let Some(status) = child.try_wait()? {
            return Err(failed(&mut file, begin, &log, status.code()));
        }
        if Instant::now() > until {
            return Err(Error::failed(
                format!("the node (process {}) does not answer yet", child.id()),
                &format!("see {}; `filch nodes` works as soon as it answers", log.display()),
            ));
        }
        std::thread::sleep(LOOK);
    }
}

/// Says which other nodes the new node has met, or that it has met one with another cluster key.
/// Waits for them at most `COMPANY`; later, `filch nodes` shows them.
async fn company(cx: &Context) {
    let until = Instant::now() + COMPANY;
    while let Ok(list) = cx.client.nodes().await {
        let others: Vec<&str> =
            list.nodes.iter().filter(|n| !n.this && n.alive).map(|n| n.name.as_str()).collect();
        if let Some(text) = words::strangers(&list.strangers) {
            return cx.say(format_args!("filch: {text}"));
        }
        if !others.is_empty() {
            return cx.say(format_args!("found {}", words::tame(&others.join(", "), 200)));
        }
        if Instant::now() > until {
            return match words::unreached(&list.unreached) {
                Some(text) => cx.say(format_args!("{text}; the node goes on trying")),
                None => cx.say("no other node found yet; `filch nodes` shows them later"),
            };
        }
        tokio::time::sleep(LOOK).await;
    }
}

fn open_log(dir: &Path, log: &Path) -> Result<(File, u64), Error> {
    let no = |e: std::io::Error| {
        Error::failed(format!("cannot write {}: {e}", log.display()), "choose another --data-dir")
    };
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(no)?;
    let mut file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(log)
        .map_err(no)?;
    let begin = file.seek(SeekFrom::End(0)).map_err(no)?;
    Ok((file, begin))
}

/// Starts the node as a process with the same command line, without `--detach`.
fn spawn(log: &File) -> Result<Child, Error> {
    let mut args: Vec<_> = std::env::args_os().skip(1).filter(|arg| arg != "--detach").collect();
    // The node leaves this directory, and `filch invite` may start it again with these words.
    if let Ok(words) =
        args.iter().cloned().map(OsString::into_string).collect::<Result<Vec<_>, _>>()
    {
        args = super::service::absolute(&words, ".".as_ref()).into_iter().map(Into::into).collect();
    }
    Ok(Command::new(std::env::current_exe()?)
        .args(args)
        .arg("--background")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log.try_clone()?)
        .spawn()?)
}

/// Closes inherited file descriptors except the standard streams. Otherwise a lock or a pipe of the
/// program that started the node would stay open as long as the node runs.
pub(super) fn close_inherited() {
    let open: Vec<i32> = std::fs::read_dir("/proc/self/fd")
        .into_iter()
        .flatten()
        .filter_map(|fd| fd.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    // What this process has opened itself is not passed on to other programs, so it cannot be inherited. Before Linux 3.17, the
    // standard library keeps a source of randomness open.
    let inherited = |fd: &i32| {
        // SAFETY: only the flags are read, if there are any.
        let flags = fcntl_getfd(unsafe { BorrowedFd::borrow_raw(*fd) });
        flags.is_ok_and(|flags| !flags.contains(FdFlags::CLOEXEC))
    };
    for fd in open.into_iter().filter(|fd| *fd > 2).filter(inherited) {
        // SAFETY: nothing in this process owns a descriptor that it has inherited.
        unsafe { rustix::io::close(fd) };
    }
}

/// Detaches the node from the terminal and from the directory in which it was started. The parent
/// has redirected the output.
pub(super) fn leave() {
    let _ = rustix::process::setsid();
    // All paths of the configuration are absolute. A directory that stays open cannot be unmounted.
    let _ = std::env::set_current_dir("/");
}

/// Returns the last error that the node wrote to its log, as an error of this process with the same
/// exit code.
fn failed(file: &mut File, begin: u64, log: &Path, code: Option<i32>) -> Error {
    let mut text = Vec::new();
    let end = file.seek(SeekFrom::End(0)).unwrap_or(begin);
    let from = begin.max(end.saturating_sub(SHOWN));
    if file.seek(SeekFrom::Start(from)).is_ok() {
        let _ = file.take(SHOWN).read_to_end(&mut text);
    }
    let text = String::from_utf8_lossy(&text);
    let whole = format!("the whole log is in {}", log.display());
    let Some((message, hint)) = super::log::last_error(&text) else {
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
        let tail = lines[lines.len().saturating_sub(5)..].join("\n");
        return Error::failed(format!("the node did not start: {tail}"), &whole);
    };
    let hint = hint.unwrap_or(whole);
    if code == Some(2) { Error::usage(message, &hint) } else { Error::failed(message, &hint) }
}
