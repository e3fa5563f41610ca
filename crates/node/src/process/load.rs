//! Measurement of the machine's load, from `/proc`.

use std::fs::read_to_string;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filch_blobs::BlobStore;
use filch_core::Input;
use filch_disk::Space;
use filch_exec::MemorySource;
use filch_types::Load;

use crate::metrics::serve::told;
use crate::tools::Tools;

/// Time between two measurements.
const EVERY: Duration = Duration::from_secs(5);
/// Time between the first two. The first one knows no rates yet.
const FIRST: Duration = Duration::from_secs(1);

/// Counters of the machine that only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Time of all processors, in ticks of 10 ms, and the part of it in which they were busy.
    pub ticks: u64,
    pub busy: u64,
    /// The parts in which programs with low priority ran, and none at all: interrupts, and other virtual machines.
    pub nice: u64,
    pub of_no_program: u64,
    /// The part of this node and its tasks, without processes that nobody has waited for.
    pub own: u64,
    /// Bytes.
    pub disk_read: u64,
    pub disk_written: u64,
    pub received: u64,
    pub sent: u64,
}

/// Returns the totals since the start of the machine, and its state now.
pub(crate) fn machine(store: &BlobStore) -> (Totals, Load) {
    let now = totals();
    (now, load(store.space(), &now, &now, FIRST))
}

/// Measures the load now and tells the core. Measures it again until the node ends.
///
/// `metrics` is where this node serves metrics, and `gpu_memory` what its smallest GPU has.
pub(crate) fn watch(metrics: Option<SocketAddr>, gpu_memory: u64, tools: Arc<Tools>) {
    let tell = move |tools: &Tools, load: Load| {
        let load = Load { gpu_memory, ..told(load, metrics, &tools.net) };
        tools.inbox.push(Input::Load(load));
    };
    let mut last = (Instant::now(), totals());
    let first = load(tools.store.space(), &Totals::default(), &Totals::default(), FIRST);
    tell(&tools, first);
    tokio::spawn(async move {
        let mut pause = FIRST;
        while tokio::time::timeout(pause, tools.ending.cancelled()).await.is_err() {
            pause = EVERY;
            let (then, before) = std::mem::replace(&mut last, (Instant::now(), totals()));
            let passed = last.0.saturating_duration_since(then);
            let now = load(tools.store.space(), &before, &last.1, passed);
            tell(&tools, now);
        }
    });
}

fn load(disk: Option<Space>, before: &Totals, now: &Totals, passed: Duration) -> Load {
    let ms = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX).max(1);
    let rate = |before: u64, now: u64| now.saturating_sub(before).saturating_mul(1000) / ms;
    let ticks = now.ticks.saturating_sub(before.ticks).max(1);
    let busy = now.busy.saturating_sub(before.busy).min(ticks);
    let part = |of: fn(&Totals) -> u64| of(now).saturating_sub(of(before));
    // Both count too little for tasks: `nice` has no time in the kernel.
    let others =
        busy.saturating_sub(part(|t| t.of_no_program) + part(|t| t.own).max(part(|t| t.nice)));
    let share = |part: u64| u16::try_from(part.saturating_mul(1000) / ticks).unwrap_or(1000);
    let memory = MemorySource::default().least();
    let (disk, disk_free) = disk.map_or((0, 0), |disk| (disk.total, disk.free));
    Load {
        cpus: crate::config::cpus(),
        cpu: share(busy),
        cpu_of_others: share(others),
        memory_used: memory.all.saturating_sub(memory.free),
        memory: memory.all,
        disk_free,
        disk,
        disk_read: rate(before.disk_read, now.disk_read),
        disk_written: rate(before.disk_written, now.disk_written),
        received: rate(before.received, now.received),
        sent: rate(before.sent, now.sent),
        memory_of_tasks: filch_exec::memory_of_children(),
        ..Load::default()
    }
}

fn totals() -> Totals {
    let read = |path| read_to_string(path).unwrap_or_default();
    let [ticks, busy, nice, of_no_program] = processors(&read("/proc/stat"));
    let paged = read("/proc/vmstat");
    let kib = |name| field(&paged, name).unwrap_or(0).saturating_mul(1024);
    let physical = |name: &str| Path::new("/sys/class/net").join(name).join("device").exists();
    let (received, sent) = network(&read("/proc/net/dev"), physical);
    Totals {
        ticks,
        busy,
        nice,
        of_no_program,
        own: filch_exec::ticks_of_family(),
        disk_read: kib("pgpgin"),
        disk_written: kib("pgpgout"),
        received,
        sent,
    }
}

/// Returns the number in the line that begins with `name`.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| (words.next() == Some(name)).then(|| words.next()?.parse().ok())?)
}

/// Returns the ticks of all processors together, how many of them were busy, and how many of those with low priority and with no program.
fn processors(stat: &str) -> [u64; 4] {
    let line = stat.lines().next().unwrap_or_default();
    // user nice system idle iowait irq softirq steal; time of guests is part of `user`.
    let ticks: Vec<u64> =
        line.split_whitespace().skip(1).take(8).map(|n| n.parse().unwrap_or(0)).collect();
    let all = ticks.iter().sum();
    let idle: u64 = ticks.iter().skip(3).take(2).sum();
    [all, all - idle, ticks.get(1).copied().unwrap_or(0), ticks.iter().skip(5).sum()]
}

/// Returns the bytes that network interfaces have received and sent. Counts only physical ones if
/// there are some, because bridges and tunnels count the same bytes again.
fn network(dev: &str, physical: impl Fn(&str) -> bool) -> (u64, u64) {
    let lines = dev.lines().filter_map(|line| line.split_once(':'));
    let all: Vec<(bool, u64, u64)> = lines
        .map(|(name, numbers)| (name.trim(), numbers))
        .filter(|(name, _)| *name != "lo")
        .map(|(name, numbers)| {
            let mut numbers = numbers.split_whitespace().map(|n| n.parse().unwrap_or(0));
            (physical(name), numbers.next().unwrap_or(0), numbers.nth(7).unwrap_or(0))
        })
        .collect();
    let some = all.iter().any(|(physical, ..)| *physical);
    let counted = all.iter().filter(|(physical, ..)| *physical || !some);
    counted.fold((0, 0), |sum, (_, received, sent)| (sum.0 + received, sum.1 + sent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_formats_of_the_kernel() {
        let stat = "cpu  10 1 5 100 4 0 2 3 7 0\ncpu0 1 2 3\n";
        assert_eq!(processors(stat), [125, 21, 1, 5]);
        let dev = "Inter-|   Receive                    |  Transmit\n \
            face |bytes packets errs drop fifo frame compressed multicast|bytes packets\n    \
            lo: 999 1 0 0 0 0 0 0 999 1 0 0 0 0 0 0\n  \
            eth0: 100 1 0 0 0 0 0 0 30 1 0 0 0 0 0 0\n \
            docker0:5 1 0 0 0 0 0 0 6 1 0 0 0 0 0 0\n";
        assert_eq!(network(dev, |name| name == "eth0"), (100, 30));
        assert_eq!(network(dev, |_| false), (105, 36));
        assert_eq!(processors(""), [0; 4]);
    }

    #[test]
    fn what_a_child_computes_in_the_kernel_is_no_work_of_others() {
        let before = filch_exec::ticks_of_family();
        let line = "head -c 300M /dev/urandom >/dev/null; cut -d' ' -f17 /proc/$$/stat";
        let said = std::process::Command::new("sh").args(["-c", line]).output().unwrap().stdout;
        let in_kernel: u64 = String::from_utf8(said).unwrap().trim().parse().unwrap();
        assert!(filch_exec::ticks_of_family() - before >= in_kernel.max(1), "{in_kernel}");
    }

    #[test]
    fn rates_are_per_second() {
        let now = Totals {
            ticks: 200,
            busy: 50,
            nice: 10,
            own: 30,
            of_no_program: 4,
            sent: 3000,
            ..Totals::default()
        };
        let load = load(
            filch_disk::space(Path::new("/")),
            &Totals::default(),
            &now,
            Duration::from_secs(2),
        );
        assert_eq!((load.cpu, load.sent, load.received), (250, 1500, 0));
        assert_eq!(load.cpu_of_others, 80);
        assert!(load.memory > 0 && load.disk > 0, "{load:?}");
    }
}
