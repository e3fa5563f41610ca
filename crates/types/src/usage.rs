//! Records of what tasks and nodes use of their machines.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// Running time from which an attempt has a record of its own.
const LONG_US: u64 = 1_000_000;

/// Resources that attempts at tasks took. For several attempts, sums, except where a field says otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Running time in microseconds.
    pub wall_us: u64,
    /// Start of the first attempt by the worker's wall clock, milliseconds since 1970. 0 if
    /// unknown.
    pub started_ms: u64,
    /// User and system time of all processes in microseconds.
    pub cpu_us: u64,
    /// Largest memory in KiB, of all processes together on nodes with control groups, else of one.
    pub memory_kib: u64,
    /// Bytes that the processes read, from files and elsewhere.
    pub read: u64,
    /// Bytes that the processes wrote.
    pub written: u64,
}

impl Usage {
    /// Creates the usage of an attempt of which only the running time is known.
    pub fn time(wall_us: u64) -> Self {
        Self { wall_us, ..Self::default() }
    }

    /// Adds the usage of other attempts.
    pub fn add(&mut self, other: &Usage) {
        self.started_ms = match (self.started_ms, other.started_ms) {
            (0, at) | (at, 0) => at,
            (a, b) => a.min(b),
        };
        self.wall_us = self.wall_us.saturating_add(other.wall_us);
        self.cpu_us = self.cpu_us.saturating_add(other.cpu_us);
        self.memory_kib = self.memory_kib.max(other.memory_kib);
        self.read = self.read.saturating_add(other.read);
        self.written = self.written.saturating_add(other.written);
    }

    /// Returns the share of `part` of `all` attempts.
    pub fn share(&self, part: u32, all: u32) -> Self {
        if part == all {
            return *self;
        }
        let of = |sum: u64| {
            let share = u128::from(sum) * u128::from(part) / u128::from(all.max(1));
            u64::try_from(share).unwrap_or(u64::MAX)
        };
        Self {
            wall_us: of(self.wall_us),
            cpu_us: of(self.cpu_us),
            read: of(self.read),
            written: of(self.written),
            ..*self
        }
    }

    /// Returns whether one record for the attempts in `self` and `other` says enough about each of them.
    /// People want to see attempts of a second or more one by one, if more is known than their time.
    pub fn is_like(&self, count: u32, other: &Usage, others: u32) -> bool {
        let long = |used: &Usage, count: u32| {
            used.memory_kib > 0 && used.wall_us / u64::from(count.max(1)) >= LONG_US
        };
        !long(self, count) && !long(other, others) && self.is_near(count, other, others)
    }

    /// Returns whether an average over the attempts in `self` and `other` describes each of them:
    /// they differ by at most a factor of two, or are all small.
    pub fn is_near(&self, count: u32, other: &Usage, others: u32) -> bool {
        let near = |a: u64, b: u64, small: u64| {
            let (a, b) = (a / u64::from(count.max(1)), b / u64::from(others.max(1)));
            a.max(b) <= small.max(a.min(b).saturating_mul(2))
        };
        let memory = (self.memory_kib.max(other.memory_kib), self.memory_kib.min(other.memory_kib));
        near(self.wall_us, other.wall_us, 100_000)
            && near(self.cpu_us, other.cpu_us, 100_000)
            && near(self.read, other.read, 1 << 20)
            && near(self.written, other.written, 1 << 20)
            && memory.0 <= (32 * 1024).max(memory.1.saturating_mul(2))
    }
}

/// Reason why a node takes no tasks for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Pause {
    /// Somebody asked for it, with `filch pause`.
    Asked,
    /// Somebody uses the machine, and the node works only while nobody does.
    InUse,
    /// The same, and the machine runs on its battery.
    Battery,
}

/// Load of a node's machine, all its programs together, and where to see more. Nodes measure it every
/// five seconds and tell it with their heartbeats, which idle nodes send rarely.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Load {
    /// Number of processors that the node may use.
    pub cpus: u16,
    /// Share of the processors that was busy, in thousandths.
    pub cpu: u16,
    /// Share of the processors in thousandths that programs with usual priority had, which tasks have not.
    pub cpu_of_others: u16,
    /// The reason why the node takes no tasks, if it does not.
    pub pause: Option<Pause>,
    /// Memory in use in bytes, without caches.
    pub memory_used: u64,
    /// All memory in bytes.
    pub memory: u64,
    /// Part of `memory_used` that tasks of the node have.
    pub memory_of_tasks: u64,
    /// Bytes of memory of its smallest GPU.
    pub gpu_memory: u64,
    /// Free bytes for the jobs' files: of the file system, or of the part that the node may use.
    pub disk_free: u64,
    /// Size of that in bytes.
    pub disk: u64,
    /// Bytes per second read from disks.
    pub disk_read: u64,
    /// Bytes per second written to disks.
    pub disk_written: u64,
    /// Bytes per second received from the network.
    pub received: u64,
    /// Bytes per second sent to the network.
    pub sent: u64,
    /// Address and port at which the node serves metrics for Prometheus, if it does.
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    pub metrics: Option<SocketAddr>,
}

impl Load {
    /// Returns whether the disk is nearly full: less than a tenth is free, and less than 10 GiB.
    pub fn disk_nearly_full(&self) -> bool {
        self.disk > 0 && self.disk_free < (self.disk / 10).min(10 << 30)
    }

    /// Returns whether the disk is full: less than [`Self::LEAST`] is free.
    pub fn disk_full(&self) -> bool {
        self.disk > 0 && self.disk_free < Self::LEAST
    }

    /// Returns whether a node has no room for a job with so many bytes of inputs. `refused` is true if it has just refused a write, which
    /// may have been a much larger one.
    pub fn lacks_room(load: Option<&Self>, refused: bool, bytes: u64) -> bool {
        // Tasks get copies of their inputs.
        let fits = |load: &Self| load.disk_free.saturating_sub(8 * Self::LEAST) / 2 > bytes;
        load.is_some_and(Self::disk_full) || refused && !load.is_some_and(fits)
    }

    /// Returns the bytes that a node keeps free on a disk of this size by giving up finished jobs: a tenth, at most 1 GiB.
    pub fn kept_free(disk: u64) -> u64 {
        (disk / 10).min(1 << 30)
    }

    /// Returns the bytes that a node keeps free of so much memory by ending tasks: a sixteenth, from 200 MiB to 2 GiB.
    pub fn memory_kept_free(memory: u64) -> u64 {
        (memory / 16).clamp(200 << 20, 2 << 30)
    }

    /// Number of free bytes below which a disk counts as full.
    pub const LEAST: u64 = 1 << 20;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_attempts_that_are_alike_share_an_average() {
        let cpu = |cpu_us| Usage { cpu_us, ..Usage::default() };
        let memory = |memory_kib| Usage { memory_kib, ..Usage::default() };
        assert!(cpu(1).is_like(1, &cpu(90_000), 1), "both are short");
        assert!(cpu(4_000_000).is_like(4, &cpu(1_900_000), 1));
        assert!(!cpu(4_000_000).is_like(4, &cpu(2_100_000), 1));
        assert!(!memory(1).is_like(9, &memory(50_000), 1));
        assert!(memory(30_000).is_like(9, &memory(50_000), 1));
        let long = |memory_kib| Usage { memory_kib, ..Usage::time(12_000_000) };
        assert!(long(0).is_like(1, &long(0), 1));
        assert!(!long(10).is_like(1, &long(10), 1) && long(10).is_near(1, &long(10), 1));
    }

    #[test]
    fn small_and_large_disks_are_nearly_full() {
        let full = |free: u64, disk: u64| {
            Load { disk_free: free << 30, disk: disk << 30, ..Load::default() }.disk_nearly_full()
        };
        assert!(full(1, 20) && !full(3, 20));
        assert!(full(9, 4000) && !full(14, 252) && !full(0, 0));
    }

    #[test]
    fn sums_and_shares() {
        let mut sum = Usage { started_ms: 5, cpu_us: 10, memory_kib: 3, ..Usage::time(100) };
        sum.add(&Usage { started_ms: 4, cpu_us: 20, memory_kib: 2, ..Usage::time(200) });
        assert_eq!(sum, Usage { started_ms: 4, cpu_us: 30, memory_kib: 3, ..Usage::time(300) });
        let third = Usage { started_ms: 4, cpu_us: 10, memory_kib: 3, ..Usage::time(100) };
        assert_eq!(sum.share(1, 3), third);
    }
}
