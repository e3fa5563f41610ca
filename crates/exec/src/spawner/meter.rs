//! Accounting of what the processes of a task used.

use std::time::{Duration, Instant};

use filch_types::Usage;

use super::group::Group;

/// Running time below which `wait4` alone says what a task used, because more would cost more than a
/// hundredth of the start of a program.
const SHORT: Duration = Duration::from_millis(20);
/// Longest time between two looks at the memory of a group.
const PACE: Duration = Duration::from_millis(250);

/// The usage of one task. The spawner adopts everything that its task leaves behind, so the sum over
/// all processes that it reaps contains the children for which they waited. A group also knows the
/// children for which nobody waited, and the memory that several processes have at the same time.
pub(super) struct Meter<'a> {
    began: Instant,
    used: Usage,
    /// Bytes that reaped processes had read and written before the first one of this task.
    before: Option<(u64, u64)>,
    group: Option<&'a Group>,
    /// Processor time of the group before the task.
    cpu_before: Option<u64>,
    /// Time of the next look at the memory of the group, and the pause after it.
    next: Option<Instant>,
    pause: Duration,
    /// Number of processes that had been ended because memory ran out, once the task has run for a while.
    oom_kills: Option<u64>,
}

impl<'a> Meter<'a> {
    /// Begins to count. Call this before the start of the task.
    pub(super) fn new(group: Option<&'a Group>) -> Self {
        let began = Instant::now();
        Self {
            began,
            used: Usage::default(),
            before: None,
            group,
            cpu_before: group.and_then(Group::cpu_us),
            next: group.filter(|g| g.counts_memory()).map(|_| began + SHORT),
            pause: SHORT,
            oom_kills: None,
        }
    }

    /// Returns the time at which the task began.
    pub(super) fn began(&self) -> Instant {
        self.began
    }

    /// Returns the time of the next call of [`Meter::look`].
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Notes the memory that the task has now, when it is time.
    pub(super) fn look(&mut self, now: Instant) {
        if self.oom_kills.is_none() && now >= self.began + SHORT {
            self.notice_kills();
        }
        let (Some(group), Some(next)) = (self.group, self.next) else { return };
        if now >= next {
            self.used.memory_kib = self.used.memory_kib.max(group.memory_kib().unwrap_or(0));
            self.next = Some(now + self.pause);
            self.pause = (self.pause * 2).min(PACE);
        }
    }

    /// Notes how many processes had been ended because memory ran out. Without this call, that happens once the task has run for a while.
    pub(super) fn notice_kills(&mut self) {
        self.oom_kills = self.count_oom_kills();
    }

    fn count_oom_kills(&self) -> Option<u64> {
        let text = || std::fs::read_to_string("/proc/vmstat").ok();
        let of_machine = || text()?.lines().find_map(|l| l.strip_prefix("oom_kill ")?.parse().ok());
        self.group.and_then(Group::oom_kills).or_else(of_machine)
    }

    /// Returns why the kernel has killed a process of the task, if memory ran out meanwhile.
    pub(super) fn out_of_memory(&self) -> Option<&'static str> {
        (self.count_oom_kills()? > self.oom_kills?).then(|| {
            match self.group.map(Group::oom_kills) {
                Some(Some(_)) => "memory ran out, and the system ended the task",
                _ => "the machine ran out of memory; that is probably why the task was killed",
            }
        })
    }

    /// Notes the counters of this process, to which the kernel adds those of reaped ones.
    pub(super) fn before_reaping(&mut self) {
        if self.before.is_none() && self.began.elapsed() >= SHORT {
            self.before = bytes();
        }
    }

    /// Adds a process that was reaped.
    pub(super) fn reaped(&mut self, usage: &libc::rusage) {
        let micros =
            |t: libc::timeval| u64::try_from(t.tv_sec * 1_000_000 + t.tv_usec).unwrap_or(0);
        self.used.cpu_us += micros(usage.ru_utime) + micros(usage.ru_stime);
        let memory = u64::try_from(usage.ru_maxrss).unwrap_or(0);
        self.used.memory_kib = self.used.memory_kib.max(memory);
    }

    /// Returns the usage after the death of the last process.
    pub(super) fn total(&self) -> Usage {
        let wall = self.began.elapsed();
        let wall_us = u64::try_from(wall.as_micros()).unwrap_or(u64::MAX);
        let counted = self.before.and_then(|before| Some((before, bytes()?)));
        let (read, written) = counted.map_or((0, 0), |(before, after)| {
            (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1))
        });
        let group = self.group.filter(|_| wall >= SHORT);
        let in_group = group.and_then(|group| group.cpu_us()?.checked_sub(self.cpu_before?));
        let cpu_us = self.used.cpu_us.max(in_group.unwrap_or(0));
        Usage { wall_us, cpu_us, read, written, ..self.used }
    }
}

/// Returns the bytes that reaped processes have read and written. Those of this thread, which copies the
/// output of tasks, do not count.
fn bytes() -> Option<(u64, u64)> {
    let (all, own) = (counters("/proc/self/io")?, counters("/proc/thread-self/io")?);
    Some((all.0.saturating_sub(own.0), all.1.saturating_sub(own.1)))
}

fn counters(path: &str) -> Option<(u64, u64)> {
    let text = crate::procs::read(path).ok()?;
    let field = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        line.trim().parse().ok()
    };
    Some((field("rchar:")?, field("wchar:")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_tells_that_memory_ran_out() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("cpu.stat", "usage_usec 0\n");
        write("memory.events", "oom 1\noom_kill 1\noom_group_kill 0\n");
        let group = Group::open(dir.path()).unwrap();
        let mut meter = Meter::new(Some(&group));
        meter.look(meter.began());
        assert_eq!(meter.out_of_memory(), None, "nobody knows what was before");
        meter.look(meter.began() + SHORT);
        assert_eq!(meter.out_of_memory(), None);
        write("memory.events", "oom 2\noom_kill 2\noom_group_kill 0\n");
        assert_eq!(meter.out_of_memory(), Some("memory ran out, and the system ended the task"));
    }

    #[test]
    fn a_limit_counts_from_what_the_group_has() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("cpu.stat", "usage_usec 0\n");
        assert!(Group::open(dir.path()).unwrap().limit(5000).is_none(), "it does not count memory");
        write("memory.stat", "anon 4096\nfile 9\nfile_mapped 0\n");
        let group = Group::open(dir.path()).unwrap();
        let limit = group.limit(5000).unwrap();
        assert_eq!((read("memory.max"), read("memory.swap.max")), ("9096".into(), "0".into()));
        drop(limit);
        assert_eq!(read("memory.max"), "max");
    }
}
