//! What each task inherits from its spawner. A task can change that by the spawner's process id, and without root
//! nobody can change it back.

use std::io;

use rustix::process::{Resource, Rlimit, getpriority_process, getrlimit};
use rustix::thread::{CpuSet, sched_getaffinity};

use crate::procs::IO_OF_PROCESS;

const LIMITS: [Resource; 16] = [
    Resource::Cpu,
    Resource::Fsize,
    Resource::Data,
    Resource::Stack,
    Resource::Core,
    Resource::Rss,
    Resource::Nproc,
    Resource::Nofile,
    Resource::Memlock,
    Resource::As,
    Resource::Locks,
    Resource::Sigpending,
    Resource::Msgqueue,
    Resource::Nice,
    Resource::Rtprio,
    Resource::Rttime,
];

#[derive(PartialEq)]
pub(super) struct Inherited {
    limits: [Rlimit; LIMITS.len()],
    nice: i32,
    /// What `chrt` and `ionice` set.
    scheduling: [libc::c_long; 2],
    processors: CpuSet,
    /// What `choom` sets.
    oom_score: Option<Vec<u8>>,
}

impl Inherited {
    /// Returns what a task would inherit now.
    pub(super) fn now() -> io::Result<Self> {
        let (nice, processors) = (getpriority_process(None)?, sched_getaffinity(None)?);
        // SAFETY: both calls take only numbers.
        let scheduling = unsafe {
            [
                libc::syscall(libc::SYS_sched_getscheduler, 0),
                libc::syscall(libc::SYS_ioprio_get, IO_OF_PROCESS, 0),
            ]
        };
        let oom_score = std::fs::read("/proc/self/oom_score_adj").ok();
        Ok(Self { limits: LIMITS.map(getrlimit), nice, scheduling, processors, oom_score })
    }
}
