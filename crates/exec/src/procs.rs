//! The process table according to `/proc`.

use std::collections::BTreeSet;
use std::fs;

use rustix::process::Pid;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proc {
    pub pid: i32,
    pub parent: i32,
    pub group: i32,
    pub session: i32,
    /// Device of its terminal; 0 without one.
    pub terminal: u64,
    /// Start time in hundredths of a second since boot.
    pub born: u64,
    /// True if all its threads have ended. Linux calls it so as soon as the first one has.
    pub zombie: bool,
}

/// Reads a file of `/proc`. Names in it need not be UTF-8: Linux cuts those of processes after 15 bytes.
pub(crate) fn read(path: impl AsRef<std::path::Path>) -> std::io::Result<String> {
    let lossy = |e: std::string::FromUtf8Error| String::from_utf8_lossy(e.as_bytes()).into_owned();
    Ok(String::from_utf8(fs::read(path)?).unwrap_or_else(lossy))
}

/// Returns all visible processes.
pub(crate) fn all() -> Vec<Proc> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|e| one(e.file_name().to_str()?.parse().ok()?)).collect()
}

/// Returns the process with this id.
pub(crate) fn one(pid: i32) -> Option<Proc> {
    parse(pid, &read(format!("/proc/{pid}/stat")).ok()?)
}

/// Returns true if a debugger has stopped a process. Its parent does not learn that by waiting.
pub(crate) fn is_held_by_tracer(pid: u32) -> bool {
    let is_held = |stat: String| stat.rsplit(')').next().is_some_and(|rest| rest.starts_with(" t"));
    read(format!("/proc/{pid}/stat")).is_ok_and(is_held)
}

/// Parses a line of `/proc/PID/stat`. The process name may contain anything, so the fields are
/// counted from its closing parenthesis.
fn parse(pid: i32, stat: &str) -> Option<Proc> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace();
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    let group = fields.next()?.parse().ok()?;
    let session = fields.next()?.parse().ok()?;
    let terminal = fields.next()?.parse::<i32>().ok()?.cast_unsigned().into();
    let threads: u64 = fields.nth(12)?.parse().ok()?;
    let born = fields.nth(1)?.parse().ok()?;
    let zombie = matches!(state, "Z" | "X") && threads <= 1;
    Some(Proc { pid, parent, group, session, terminal, born, zombie })
}

/// Returns the processes that descend from `root`, without `root` itself.
pub(crate) fn descendants(all: &[Proc], root: u32) -> Vec<&Proc> {
    let mut family = BTreeSet::from([i32::try_from(root).unwrap_or(-1)]);
    loop {
        let before = family.len();
        family.extend(
            all.iter().filter(|p| family.contains(&p.parent)).map(|p| p.pid).collect::<Vec<_>>(),
        );
        if family.len() == before {
            break;
        }
    }
    all.iter().filter(|p| family.contains(&p.parent)).collect()
}

/// Returns the devices of the terminals that descendants of this process have opened for themselves, as `script` and `expect` do.
pub fn terminals_of_children() -> Vec<u64> {
    let terminal = |pid| Some(one(pid)?.terminal);
    let own = terminal(rustix::process::getpid().as_raw_pid());
    let all = family(std::process::id()).into_iter().filter_map(terminal);
    all.filter(|terminal| *terminal != 0 && Some(*terminal) != own).collect()
}

/// Returns the processor time of this process and of all its descendants, also those that have ended, in ticks of 10 ms.
pub fn ticks_of_family() -> u64 {
    let ticks = |pid: i32| {
        let stat = read(format!("/proc/{pid}/stat")).ok()?;
        // utime, stime, cutime and cstime.
        let times = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11).take(4);
        Some(times.filter_map(|time| time.parse::<u64>().ok()).sum::<u64>())
    };
    let own = rustix::process::getpid().as_raw_pid();
    [own].into_iter().chain(family(std::process::id())).filter_map(ticks).sum()
}

/// Returns what `ask` finds for a process, or else for one of its threads: the first one may have ended before the others.
fn of_any_thread<T>(pid: i32, ask: impl Fn(i32) -> Option<T>) -> Option<T> {
    ask(pid).or_else(|| threads(pid).find_map(|thread| ask(thread.as_raw_pid())))
}

/// Returns the resident memory in bytes of all processes that this process has started, and of those
/// that they have started.
pub fn memory_of_children() -> u64 {
    memory_of(std::process::id())
}

/// Returns the same for another process.
pub(crate) fn memory_of(root: u32) -> u64 {
    let kib = |pid: &i32| of_any_thread(*pid, |id| status(id, "VmRSS:"));
    family(root).iter().filter_map(kib).sum::<u64>() * 1024
}

/// Returns the memory in bytes of all processes that this process has started, with what several of them share counted once. Takes longer.
pub(crate) fn own_memory_of_children() -> u64 {
    let pss = |pid: &i32| {
        let sizes = read(format!("/proc/{pid}/smaps_rollup")).ok()?;
        let line = sizes.lines().find_map(|line| line.strip_prefix("Pss:"))?;
        line.split_ascii_whitespace().next()?.parse::<u64>().ok()
    };
    let kib = |pid: &i32| of_any_thread(*pid, |id| pss(&id).or_else(|| status(id, "VmRSS:")));
    family(std::process::id()).iter().filter_map(kib).sum::<u64>() * 1024
}

/// `IOPRIO_WHO_PROCESS` of ioprio_set(2).
pub(crate) const IO_OF_PROCESS: libc::c_int = 1;

/// Gives the disk access of a process, and of those that it starts, the lowest of the usual priorities.
pub(crate) fn lower_io(pid: Pid) {
    const LOWEST: libc::c_int = 2 << 13 | 7;
    // SAFETY: the call takes three numbers.
    unsafe { libc::syscall(libc::SYS_ioprio_set, IO_OF_PROCESS, pid.as_raw_pid(), LOWEST) };
}

/// Returns true if the user of this process has started another one.
pub(crate) fn is_own(pid: i32) -> bool {
    status(pid, "Uid:") == Some(rustix::process::getuid().as_raw().into())
}

/// Returns the first number of a line of `/proc/PID/status`. Sizes are in KiB.
pub(crate) fn status(pid: i32, name: &str) -> Option<u64> {
    let status = read(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

/// Returns the ids of all processes that descend from `root`. Looks only at those, because a machine may have thousands
/// of others, unless the kernel does not list children.
pub(crate) fn family(root: u32) -> Vec<i32> {
    if !fs::exists("/proc/thread-self/children").unwrap_or(false) {
        return descendants(&all(), root).iter().map(|p| p.pid).collect();
    }
    let children = |pid: i32| {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let lists = threads.filter_map(|t| read(t.path().join("children")).ok());
        lists.flat_map(|l| l.split(' ').filter_map(|id| id.parse().ok()).collect::<Vec<i32>>())
    };
    let mut found: Vec<i32> = children(i32::try_from(root).unwrap_or(-1)).collect();
    let mut looked = 0;
    while let Some(pid) = found.get(looked).copied() {
        looked += 1;
        // A process that moves to another parent in the meantime could show up twice.
        let new: Vec<i32> = children(pid).filter(|child| !found.contains(child)).collect();
        found.extend(new);
    }
    found
}

/// Returns the ids of the threads of a process. Each has its own priority.
pub(crate) fn threads(pid: i32) -> impl Iterator<Item = Pid> {
    let entries = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
}

/// Returns true if the process has this file open for writing.
pub(crate) fn writes(pid: i32, fd: i32) -> bool {
    let info = read(format!("/proc/{pid}/fdinfo/{fd}")).unwrap_or_default();
    let flags = info.lines().find_map(|l| l.strip_prefix("flags:"));
    let flags = flags.and_then(|octal| i32::from_str_radix(octal.trim(), 8).ok());
    flags.is_some_and(|flags| flags & libc::O_ACCMODE != libc::O_RDONLY)
}

/// Returns the name of a process; empty if the process is gone.
pub(crate) fn name(pid: i32) -> String {
    let name = read(format!("/proc/{pid}/comm")).unwrap_or_default();
    name.trim_end().escape_debug().to_string()
}

/// Returns true if the environment that the process was started with has an entry that begins like
/// this.
pub(crate) fn environ_has(pid: i32, prefixes: &[Vec<u8>]) -> bool {
    let of = |id| fs::read(format!("/proc/{id}/environ")).ok().filter(|bytes| !bytes.is_empty());
    let Some(environ) = of_any_thread(pid, of) else { return false };
    environ.split(|b| *b == 0).any(|entry| prefixes.iter().any(|p| entry.starts_with(p)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_this_process_and_odd_names() {
        let me = i32::try_from(std::process::id()).unwrap();
        let p = one(me).unwrap();
        assert!(!p.zombie && p.born > 0);
        assert!(all().contains(&p));
        let odd = "7 (a) b (c) Z 3 4 5 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 4242 0 0";
        assert_eq!(
            parse(7, odd),
            Some(Proc {
                pid: 7,
                parent: 3,
                group: 4,
                session: 5,
                terminal: 0,
                born: 4242,
                zombie: true
            })
        );
        assert_eq!(parse(7, "garbage"), None);
    }

    #[test]
    #[expect(clippy::print_stderr, reason = "it says why it is skipped")]
    fn a_process_lives_on_without_its_first_thread() {
        let script = "import ctypes, sys, threading
def stay():
    while ') Z' not in open('/proc/self/stat').read(): pass
    print(flush=True); sys.stdin.read()
threading.Thread(target=stay).start(); ctypes.CDLL(None).pthread_exit(None)";
        let mut python = std::process::Command::new("python3");
        python.args(["-c", script]).env("A_MARK", "x");
        python.stdin(std::process::Stdio::piped()).stdout(std::process::Stdio::piped());
        let Ok(mut child) = python.spawn() else { return eprintln!("SKIP: there is no python3") };
        std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        let pid = child.id().cast_signed();
        let (found, is_marked) = (one(pid).unwrap(), environ_has(pid, &[b"A_MARK=".to_vec()]));
        let memory = of_any_thread(pid, |id| status(id, "VmRSS:"));
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(!found.zombie && is_marked && memory > Some(0), "{found:?} {is_marked} {memory:?}");
    }

    #[test]
    fn finds_its_own_grandchildren() {
        let mut child = std::process::Command::new("sh");
        child.args(["-c", "sleep 60 & echo $!; wait"]).stdout(std::process::Stdio::piped());
        let mut child = child.spawn().unwrap();
        let mut line = String::new();
        let out = std::io::BufReader::new(child.stdout.take().unwrap());
        std::io::BufRead::read_line(&mut { out }, &mut line).unwrap();
        let (pid, sleep) = (i32::try_from(child.id()).unwrap(), line.trim().parse().unwrap());
        let found = family(std::process::id());
        assert!(found.contains(&pid) && found.contains(&sleep), "{found:?}");
        let sleep = rustix::process::Pid::from_raw(sleep).unwrap();
        rustix::process::kill_process(sleep, rustix::process::Signal::KILL).unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn finds_the_whole_family() {
        let p = |pid, parent| Proc {
            pid,
            parent,
            group: 0,
            session: 0,
            terminal: 0,
            born: 0,
            zombie: false,
        };
        let all = [p(9, 5), p(2, 1), p(5, 2), p(7, 1), p(1, 0)];
        let got: Vec<i32> = descendants(&all, 2).iter().map(|p| p.pid).collect();
        assert_eq!(got, [9, 5]);
    }
}
