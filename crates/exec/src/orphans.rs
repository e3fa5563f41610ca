//! Kills the processes that an earlier run or a killed spawner left behind. A process id alone is
//! never enough.
//!
//! A process belongs to an earlier run if its initial environment names a directory below the work
//! directory (`FILCH_DIR` of tasks, `FILCH_SPAWNER` of spawners), or if it is the recorded main
//! process of a slot, by id *and* start time. Its descendants and its process group are killed too.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::handle::Handle;
use crate::procs::{self, Proc};
use crate::spawner::DIR_VAR;
use crate::spawner::record::{self, Record};
use crate::worker;

/// Time until killed processes must be gone.
const PATIENCE: Duration = Duration::from_secs(5);
/// Resolution of start times in nanoseconds.
const TICK: u64 = 10_000_000;

/// Kills all processes of an earlier run in this work directory. The error is the number of
/// processes that cannot be killed.
pub(crate) fn kill_all(work_dir: &Path) -> Result<(), usize> {
    let entries = std::fs::read_dir(work_dir).into_iter().flatten().flatten();
    let slots: Vec<PathBuf> =
        entries.flat_map(|e| [e.path().join(worker::HOME), e.path()]).collect();
    kill(work_dir, &slots)
}

/// Kills all processes of one slot whose spawner died.
pub(crate) fn kill_slot(slot: &Path) -> Result<(), usize> {
    kill(slot, &[slot.to_owned()])
}

fn kill(dir: &Path, slots: &[PathBuf]) -> Result<(), usize> {
    let boot = record::boot_id();
    let records: Vec<Record> = slots
        .iter()
        .filter_map(|s| record::read(s))
        .filter(|r| r.boot == boot && !boot.is_empty())
        .collect();
    let marks = [mark("FILCH_DIR", dir), mark(DIR_VAR, dir)];
    let until = Instant::now() + PATIENCE;
    let mut is_first = true;
    loop {
        // Anybody can set a variable. For a node of root, another user could do so again and again.
        let of_anybody = std::mem::take(&mut is_first);
        let is_marked = |pid| procs::environ_has(pid, &marks) && (of_anybody || procs::is_own(pid));
        let victims = victims(&procs::all(), is_marked, &records);
        if victims.is_empty() {
            return Ok(());
        }
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(victims.len());
        }
        let killed: Vec<Handle> = victims.iter().filter_map(kill_one).collect();
        wait_for_death(&killed, left);
    }
}

fn mark(name: &str, dir: &Path) -> Vec<u8> {
    [name.as_bytes(), b"=", dir.as_os_str().as_bytes(), b"/"].concat()
}

fn victims(all: &[Proc], is_marked: impl Fn(i32) -> bool, records: &[Record]) -> Vec<Proc> {
    let me = i32::try_from(std::process::id()).unwrap_or(-1);
    let my_group = all.iter().find(|p| p.pid == me).map_or(-1, |p| p.group);
    let recorded = |p: &Proc| records.iter().any(|r| r.pid == p.pid && born_then(p, r));
    let seeds =
        all.iter().filter(|p| p.pid != me && !p.zombie && (recorded(p) || is_marked(p.pid)));
    let mut ids: BTreeSet<i32> = seeds.map(|p| p.pid).collect();
    let groups: BTreeSet<i32> = all
        .iter()
        .filter(|p| ids.contains(&p.pid) && p.group == p.pid && p.group != my_group)
        .map(|p| p.group)
        .collect();
    ids.extend(all.iter().filter(|p| groups.contains(&p.group)).map(|p| p.pid));
    for seed in ids.clone() {
        ids.extend(procs::descendants(all, u32::try_from(seed).unwrap_or(0)).iter().map(|p| p.pid));
    }
    ids.remove(&me);
    all.iter().filter(|p| ids.contains(&p.pid) && !p.zombie).cloned().collect()
}

fn born_then(p: &Proc, r: &Record) -> bool {
    let born = p.born.saturating_mul(TICK);
    born.saturating_add(TICK) >= r.born.0 && born <= r.born.1.saturating_add(TICK)
}

/// Kills a process. Its start time is checked again through an open handle, after which the id
/// cannot pass to another process.
fn kill_one(p: &Proc) -> Option<Handle> {
    let handle = Handle::of(Pid::from_raw(p.pid)?).ok()?;
    if procs::one(p.pid)?.born != p.born {
        return None;
    }
    handle.kill().ok()?;
    tracing::info!(pid = p.pid, "killed a process that an earlier task left");
    Some(handle)
}

fn wait_for_death(killed: &[Handle], limit: Duration) {
    let until = Instant::now() + limit.min(Duration::from_secs(1));
    for handle in killed {
        handle.ends(until.saturating_duration_since(Instant::now()));
    }
    if killed.is_empty() {
        // The process belongs to another user and cannot be killed. Check again after a while.
        std::thread::sleep(Duration::from_millis(50).min(limit));
    }
}
