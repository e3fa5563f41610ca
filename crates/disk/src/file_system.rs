//! What can be relied on in the file system of an open file or directory.

use std::io;
use std::os::fd::AsFd;

use rustix::io::Errno;

const TMPFS: u32 = 0x0102_1994;
/// File systems on disks to which only this machine writes: ext2 to ext4, btrfs, XFS, F2FS, ZFS, bcachefs, and overlays.
const ON_DISK: [u32; 7] =
    [0xef53, 0x9123_683e, 0x5846_5342, 0xf2f5_2010, 0x2fc1_2fc1, 0xca45_1a4e, 0x794c_7630];
/// File systems on servers that note each change of a file: NFS, Lustre, GPFS, Ceph.
const ON_SERVER: [u32; 4] = [0x6969, 0x0bd0_0bd0, 0x4750_4653, 0x00c3_6400];

fn kind(file: impl AsFd) -> Option<u32> {
    Some(rustix::fs::fstatfs(file).ok()?.f_type as u32)
}

/// Returns whether a file system is one of Linux to which only this machine writes.
pub(crate) fn is_local(file: impl AsFd) -> bool {
    kind(file).is_some_and(|kind| kind == TMPFS || ON_DISK.contains(&kind))
}

/// Returns whether a file can be written and keep its time of change: on tmpfs through a memory map, on FAT or sshfs by setting it back.
pub fn hides_writes(file: impl AsFd) -> bool {
    !kind(file).is_some_and(|kind| ON_DISK.contains(&kind) || ON_SERVER.contains(&kind))
}

/// Waits until the file system has taken what was written to a file. A local one has by the end of each write.
///
/// # Errors
/// An earlier write has failed after it had returned, as on NFS or sshfs when the disk or the quota is full.
pub fn confirm_writes(file: impl AsFd) -> io::Result<()> {
    if is_local(&file) {
        return Ok(());
    }
    match rustix::fs::fdatasync(file) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => Ok(()),
        other => Ok(other?),
    }
}
