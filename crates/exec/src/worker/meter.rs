//! Accounting of what a running worker uses for each of its tasks.

use std::fs::File;
use std::io;
use std::mem;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use filch_types::Usage;

use crate::procs;
use crate::spawner::group::Group;

/// Minimum time between two looks at memory and children, which take longer than the others. Tasks
/// in between have the memory of the last look.
pub(super) const PACE: Duration = Duration::from_millis(100);
/// Ticks per second in `/proc/PID/stat`: USER_HZ of Linux.
const TICKS: u64 = 100;

/// Counters of a worker since its start. What it used between two tasks counts for the later
/// one, so the first task has the start of the worker.
pub(super) struct Meter {
    pid: i32,
    /// Process from which all processes of the worker descend.
    spawner: u32,
    /// Control group of the processes.
    group: Option<Group>,
    /// Clock of the processor time that all threads of the process have used.
    clock: libc::clockid_t,
    io: File,
    /// Usage of all tasks so far.
    all: Usage,
    /// The part of `all.cpu_us` that ended children have used.
    children_us: u64,
    looked: Option<Instant>,
    /// Memory in KiB at the last look, and the most that was seen during the task.
    memory: u64,
    peak: u64,
}

impl Meter {
    pub(super) fn new(pid: i32, spawner: u32, group: Option<&Path>) -> io::Result<Self> {
        let mut clock = 0;
        // SAFETY: the call writes one number to a place that is valid for the whole call.
        let error = unsafe { libc::clock_getcpuclockid(pid, &mut clock) };
        if error != 0 {
            return Err(io::Error::from_raw_os_error(error));
        }
        let io = File::open(format!("/proc/{pid}/io"))?;
        Ok(Self {
            pid,
            spawner,
            group: group.and_then(Group::open),
            clock,
            io,
            all: Usage::default(),
            children_us: 0,
            looked: None,
            memory: 0,
            peak: 0,
        })
    }

    /// Returns the usage of a task that has just ended.
    pub(super) fn task(&mut self) -> Usage {
        let mut now = self.all;
        if self.peak > 0 || self.looked.is_none_or(|at| at.elapsed() >= PACE) {
            self.children_us = self.children().unwrap_or(self.children_us);
            self.look();
        }
        now.memory_kib = mem::take(&mut self.peak).max(self.memory);
        now.cpu_us = self.cpu().map_or(now.cpu_us, |own| own + self.children_us);
        (now.read, now.written) = self.bytes().unwrap_or((now.read, now.written));
        let used = self.since(&now);
        self.all = now;
        used
    }

    /// Returns the usage of the last task from that of the whole process, which has ended.
    pub(super) fn since(&self, all: &Usage) -> Usage {
        Usage {
            cpu_us: all.cpu_us.saturating_sub(self.all.cpu_us),
            read: all.read.saturating_sub(self.all.read),
            written: all.written.saturating_sub(self.all.written),
            ..*all
        }
    }

    fn cpu(&self) -> Option<u64> {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the call writes one time to a place that is valid for the whole call.
        let result = unsafe { libc::clock_gettime(self.clock, &mut time) };
        let micros = time.tv_sec * 1_000_000 + time.tv_nsec / 1000;
        if result == 0 { u64::try_from(micros).ok() } else { None }
    }

    /// Returns the bytes that the process and its ended children have read and written.
    fn bytes(&self) -> Option<(u64, u64)> {
        let mut text = [0; 512];
        let len = self.io.read_at(&mut text, 0).ok()?;
        let text = std::str::from_utf8(text.get(..len)?).ok()?;
        Some((field(text, "rchar:")?, field(text, "wchar:")?))
    }

    /// Notes the largest memory of a process since the last look or, if that is more, what all processes
    /// have together now.
    pub(super) fn look(&mut self) {
        let largest = procs::family(self.spawner).into_iter().filter_map(|pid| {
            let peak = procs::status(pid, "VmHWM:")?;
            // Resets the peak (proc(5)). Without it, the peak is that of all tasks so far.
            let _ = std::fs::write(format!("/proc/{pid}/clear_refs"), "5");
            Some(peak)
        });
        let together = self.group.as_ref().and_then(Group::memory_kib);
        self.memory = largest.max().max(together).unwrap_or(self.memory);
        self.peak = self.peak.max(self.memory);
        self.looked = Some(Instant::now());
    }

    /// Returns the processor time of ended children in microseconds.
    fn children(&self) -> Option<u64> {
        let stat = crate::procs::read(format!("/proc/{}/stat", self.pid)).ok()?;
        // The name of the program is in parentheses and may contain anything.
        let fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
        let ticks = fields.skip(13).take(2).filter_map(|ticks| ticks.parse::<u64>().ok());
        Some(ticks.sum::<u64>() * 1_000_000 / TICKS)
    }
}

/// Returns the number behind a name at the beginning of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_has_what_was_used_since_the_last_one() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let parent = std::os::unix::process::parent_id();
        let mut meter = Meter::new(pid, parent, None).unwrap();
        let first = meter.task();
        assert!(first.memory_kib > 100, "{first:?}");
        let before = meter.cpu().unwrap();
        while meter.cpu().unwrap() < before + 5000 {
            std::hint::spin_loop();
        }
        std::fs::read("/proc/self/status").unwrap();
        meter.looked = Some(Instant::now());
        let second = meter.task();
        assert!(second.cpu_us >= 5000 && second.read > 100, "{second:?}");
        assert_eq!(second.memory_kib, first.memory_kib, "not looked up again so soon");
        let mut all = meter.all;
        all.cpu_us += 7;
        assert_eq!(meter.since(&all).cpu_us, 7);
    }
}
