//! Faults of nodes, drawn from a seed: a node's process and its surroundings have faults of their
//! own, which may meet.

use std::collections::HashMap;
use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use filch_sim::rng::Dice;
use rustix::process::Signal;

use crate::harness::netns::Lan;
use crate::harness::{Node, User, disk};

/// What happens to a node.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `kill -9`, and a start later.
    Killed,
    /// SIGSTOP, and SIGCONT later.
    Stopped,
    /// No packet gets in or out.
    Cut,
    /// The disk is full.
    Full,
    /// Bytes of a stored file change.
    Rotten,
}

pub struct Fault {
    /// Time without a fault before this one.
    calm: Duration,
    kind: Kind,
    lasts: Duration,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calm, kind, lasts } = self;
        write!(f, "{:.1}s {kind:?} {:.1}s", calm.as_secs_f32(), lasts.as_secs_f32())
    }
}

/// Draws as many faults of these kinds as fit into a time.
pub fn draw(seed: u64, what: &str, kinds: &[Kind], time: Duration) -> Vec<Fault> {
    let mut dice = Dice::stream(seed, what);
    let (mut faults, mut at) = (Vec::new(), Duration::ZERO);
    while at < time {
        let calm = Duration::from_millis(dice.between(2_000, 25_000));
        let kind = dice.pick(kinds).expect("some kinds");
        let lasts = match kind {
            Kind::Rotten => Duration::ZERO,
            _ => Duration::from_millis(dice.log_between(200, 16_000)),
        };
        at += calm + lasts;
        faults.push(Fault { calm, kind, lasts });
    }
    faults
}

/// The time in which faults happen. It ends early if a check fails.
pub struct Storm {
    end: Instant,
    failed: AtomicBool,
}

impl Storm {
    pub fn new(time: Duration) -> Self {
        Self { end: Instant::now() + time, failed: AtomicBool::new(false) }
    }
    pub fn goes_on(&self) -> bool {
        Instant::now() < self.end && !self.failed.load(Ordering::Relaxed)
    }
    /// Lets some time pass, at most until the end. Returns true if the storm goes on.
    fn passes(&self, time: Duration) -> bool {
        let until = Instant::now() + time;
        while self.goes_on() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(20)); // This is the experiment, not a wait for something.
        }
        self.goes_on()
    }
}

/// Ends the storm if its thread panics.
pub struct Alarm<'a>(pub &'a Storm);

impl Drop for Alarm<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.failed.store(true, Ordering::Relaxed);
        }
    }
}

/// Kills and stops a node. It runs before and afterwards.
pub fn strike(node: &mut Node, faults: &[Fault], storm: &Storm) {
    let _alarm = Alarm(storm);
    for fault in faults {
        let goes_on = storm.passes(fault.calm);
        node.lives();
        if !goes_on {
            return;
        }
        if matches!(fault.kind, Kind::Killed) {
            node.kill();
            storm.passes(fault.lasts);
            node.restart();
        } else {
            node.signal(Signal::STOP);
            storm.passes(fault.lasts);
            node.signal(Signal::CONT);
        }
    }
}

/// Cuts a host off from the others, fills its disk, and damages its files. Afterwards it is connected
/// and has room.
pub fn disturb(user: &User, host: usize, lan: &Lan, faults: &[Fault], storm: &Storm, seed: u64) {
    let _alarm = Alarm(storm);
    let mut dice = Dice::stream(seed, &format!("{host} damage"));
    let mut older = HashMap::new();
    for fault in faults {
        if !storm.passes(fault.calm) {
            return;
        }
        match fault.kind {
            Kind::Cut => {
                lan.cut(host);
                storm.passes(fault.lasts);
                lan.heal(host);
            }
            Kind::Full => {
                let ballast = user.data().join("ballast");
                disk::fill(&ballast);
                storm.passes(fault.lasts);
                std::fs::remove_file(ballast).unwrap();
            }
            _ => damage(user, host, seed, &mut dice, &mut older),
        }
    }
}

/// Changes some bytes of a stored file. Each blob has one node at most on which that may happen, once another node has it, too:
/// a job whose every copy is damaged may wait for ever.
fn damage(user: &User, host: usize, seed: u64, dice: &mut Dice, older: &mut HashMap<PathBuf, u64>) {
    let blobs = user.data().join("blobs");
    let list = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let large = list(blobs.join("files")).flat_map(|dir| list(dir.path())).map(|f| f.path());
    let here = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();
        name.iter().take(8).map(|b| usize::from(*b)).sum::<usize>() % super::NODES == host
    };
    let place =
        |path: &Path| path.strip_prefix(user.data()).map(Path::to_owned).unwrap_or_default();
    let elsewhere = |path: &PathBuf| {
        let others = (0..super::NODES).filter(|other| *other != host);
        let top = user.data().join("../..");
        others
            .map(|other| top.join(format!("n{other}/data")))
            .any(|data| data.join(place(path)).exists())
    };
    // A node that sees no other one accepts a job with one copy. Workers drop theirs, and the owner may have edited the file.
    let is_edited = |path: &PathBuf| {
        let is_large = |meta: std::fs::Metadata| super::work::LARGE.contains(&meta.len());
        host < super::USERS && path.metadata().is_ok_and(is_large)
    };
    let large = large.filter(|path| !is_edited(path));
    let mut files: Vec<PathBuf> = large.filter(here).filter(elsewhere).collect();
    if host as u64 == seed % super::NODES as u64 {
        files.extend(list(blobs.join("packs")).map(|f| f.path()));
    }
    files.sort();
    let Some(path) = dice.pick(&files.iter().collect::<Vec<_>>()) else { return };
    // The node may have removed it meanwhile.
    let Ok(file) = File::options().read(true).write(true).open(path) else { return };
    let mut len = file.metadata().map_or(0, |m| m.len());
    if path.parent().is_some_and(|dir| dir.ends_with("packs")) {
        // Short blobs are at the end of a segment before others have them.
        len = older.insert(path.clone(), len).unwrap_or(0).min(len);
    }
    if len == 0 {
        return;
    }
    for _ in 0..dice.between(1, 4) {
        let (at, mut byte) = (dice.below(len), [0]);
        if file.read_exact_at(&mut byte, at).is_ok() {
            file.write_all_at(&[byte[0] ^ 0xff], at).unwrap();
        }
    }
}
