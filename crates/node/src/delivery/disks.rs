//! Syncs the disks of output files, and tells each job of the faults since it began to write.
//!
//! Linux reports a failed write only to the first sync after it, which may be that of another job. To hold a directory open from the first
//! write on would do, too, but then nobody could unmount the disk when the command has ended.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustix::fs::{Mode, fstat, open, syncfs};
use rustix::io::Errno;

use super::target::DIR;

/// The file systems that jobs write to now, by device.
#[derive(Default)]
pub struct Disks(Mutex<HashMap<u64, Arc<Disk>>>);

#[derive(Debug, Default)]
struct Disk {
    /// Read by each sync until its fault is counted.
    syncing: RwLock<()>,
    /// Number of faults, and the last one.
    faults: Mutex<(u64, String)>,
}

/// A disk, and the number of its faults at some time.
#[derive(Clone, Debug)]
pub struct Before(Arc<Disk>, u64);

impl Disks {
    /// Opens a directory, or the nearest one above it if it has been moved or removed.
    fn open(&self, dir: &Path) -> Option<(OwnedFd, Arc<Disk>)> {
        let dir = dir.ancestors().find_map(|dir| open(dir, DIR, Mode::empty()).ok())?;
        let device = fstat(&dir).ok()?.st_dev;
        let mut all = self.0.lock();
        all.retain(|_, disk| Arc::strong_count(disk) > 1);
        Some((dir, all.entry(device).or_default().clone()))
    }

    /// Returns the state of a disk before files are written into this directory. Blocks.
    pub fn before(&self, dir: &Path) -> Option<Before> {
        let (_, disk) = self.open(dir)?;
        let faults = disk.faults.lock().0;
        Some(Before(disk, faults))
    }

    /// Makes what was written into a directory durable. Fails if its disk has had a fault, now or since `before`. Blocks.
    pub fn sync(&self, dir: &Path, before: Option<Before>) -> Result<(), String> {
        if let Some((dir, disk)) = self.open(dir) {
            disk.sync(|| syncfs(dir))?;
        }
        before.map_or(Ok(()), |before| before.check())
    }
}

impl Disk {
    fn sync(&self, sync: impl FnOnce() -> Result<(), Errno>) -> Result<(), String> {
        let _syncing = self.syncing.read();
        let synced = sync().or_else(|e| if e == Errno::NOSYS { Ok(()) } else { Err(e) });
        filch_disk::if_there(synced).map(drop).map_err(|e| {
            let mut faults = self.faults.lock();
            *faults = (faults.0 + 1, e.to_string());
            e.to_string()
        })
    }
}

impl Before {
    /// Waits for the syncs of others, and fails if the disk has had a fault since.
    fn check(&self) -> Result<(), String> {
        drop(self.0.syncing.write());
        let faults = self.0.faults.lock();
        if faults.0 > self.1 { Err(faults.1.clone()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_told_to_all_who_wrote_before_it_and_to_nobody_else() {
        let (disks, dir) = (Disks::default(), Path::new("/proc"));
        let earlier = disks.before(dir).unwrap();
        assert_eq!(earlier.0.sync(|| Err(Errno::NOSYS)), Ok(()));
        assert!(earlier.0.sync(|| Err(Errno::IO)).is_err());
        let later = disks.before(dir);
        assert!(disks.sync(dir, Some(earlier)).is_err());
        assert_eq!(disks.sync(dir, later), Ok(()));
    }
}
