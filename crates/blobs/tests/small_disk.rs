//! Tests with a disk of a few megabytes that really fills up. Skipped where a mount namespace is
//! not possible.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use filch_blobs::{SMALL_MAX, SyncError, Take};
use filch_types::{BlobId, BlobRef};

use crate::common::{bytes, job, open};

const DIR: &str = "FILCH_TEST_SMALL_DISK";

/// Runs the test `inside` of this binary with a small disk mounted at its own directory.
fn on_a_small_disk(inside: &str) {
    let dir = tempfile::tempdir().expect("dir");
    let exe = std::env::current_exe().expect("exe");
    let script = r#"mount -t tmpfs -o size=12m none "$1" || exit 77; shift; exec "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "--map-root-user", "sh", "-c", script, "sh"]).arg(dir.path()).arg(exe);
    let inside = format!("small_disk::{inside}");
    command.args([&inside, "--exact", "--nocapture"]).env(DIR, dir.path());
    match command.output() {
        Ok(out) if out.status.success() => {
            assert!(String::from_utf8_lossy(&out.stdout).contains("1 passed"), "{inside} has run");
        }
        Ok(out) if out.status.code() == Some(101) => {
            panic!("{}", String::from_utf8_lossy(&out.stderr))
        }
        other => {
            let mut err = std::io::stderr();
            writeln!(err, "SKIP: no mount namespace here: {other:?}").expect("say");
        }
    }
}

fn small_disk() -> Option<PathBuf> {
    std::env::var_os(DIR).map(PathBuf::from)
}

#[test]
fn a_lent_file_that_does_not_fit_keeps_nothing_else_from_the_disk() {
    on_a_small_disk("inside_lend_too_much");
}

#[test]
fn inside_lend_too_much() {
    let Some(dir) = small_disk() else { return };
    let (store, path) = (open(&dir), dir.join("input"));
    std::fs::write(&path, bytes(1, 7_000_000)).expect("write");
    let lent = store.put_file(&path, Take::Lend).expect("lend");
    store.retain(job(1), &[lent.id]).expect("retain");
    assert!(store.own(job(1)).expect_err("no room").is_full());
    let small = store.put_bytes(b"small").expect("put");
    store.sync(&[small.id]).expect("sync");
    assert!(store.read(lent.id, lent.len).expect("read") == bytes(1, 7_000_000));
}

#[test]
fn a_lent_file_that_is_written_anew_needs_no_room_to_stay_a_blob() {
    on_a_small_disk("inside_lend_anew");
}

/// Found by real nodes under faults: the input of a submit was lost, though its file had the right bytes.
#[test]
fn inside_lend_anew() {
    let Some(dir) = small_disk() else { return };
    let (store, path, content) = (open(&dir), dir.join("input"), bytes(1, 7_000_000));
    let write = || std::fs::write(&path, &content).expect("write");
    write();
    let lent = store.put_file(&path, Take::Lend).expect("lend");
    store.retain(job(1), &[lent.id]).expect("retain");
    store.sync(&[lent.id]).expect("sync");
    write();
    assert_eq!(store.put_file(&path, Take::Lend).expect("lend again"), lent);
    assert!(store.is_lent(lent.id), "the file is guarded again");
    drop(store);
    write();
    let store = open(&dir);
    assert!(!store.has_lost() && store.read(lent.id, lent.len).expect("read") == content);
}

#[test]
fn it_fills_up_and_is_freed_again() {
    on_a_small_disk("inside_fill_and_free");
}

#[test]
fn inside_fill_and_free() {
    let Some(dir) = small_disk() else { return };
    let lens = [300, 40_000, 5000, SMALL_MAX as usize + 10];
    let mut store = open(&dir);
    let mut kept: Vec<BlobId> = Vec::new();
    let mut refused = 0;
    for round in 0..6u64 {
        let mut full = 0;
        for n in 0.. {
            let data = bytes(round * 100_000 + n, lens[n as usize % 4]);
            match store.put_bytes(&data) {
                Ok(BlobRef { id, .. }) => {
                    store.retain(job(round as u8), &[id]).expect("retain");
                    match store.sync(&[id]) {
                        Ok(()) => kept.push(id),
                        Err(SyncError::Full { .. }) => full += 1,
                        Err(e) => panic!("{e}"),
                    }
                }
                Err(e) => {
                    assert!(e.is_full(), "{e}");
                    full += 1;
                }
            }
            if full > 8 {
                break;
            }
        }
        refused += full;
        for id in &kept {
            assert_eq!(BlobId::of(&store.read(*id, u64::MAX).expect("read")), *id);
        }
        if round % 2 == 1 {
            drop(store);
            store = open(&dir);
            for id in &kept {
                assert_eq!(BlobId::of(&store.read(*id, u64::MAX).expect("read")), *id);
            }
        }
        store.release(job(round as u8)).expect("release on a full disk");
        store.sweep(0).expect("sweep");
        kept.clear();
        assert_eq!(store.usage().blobs, 0, "round {round}");
    }
    assert!(refused > 20);
    let id = store.put_bytes(&bytes(1, 1_000_000)).expect("room again").id;
    store.sync(&[id]).expect("sync");
}

#[test]
fn a_store_opens_on_a_full_disk() {
    on_a_small_disk("inside_open");
}

#[test]
fn inside_open() {
    let Some(dir) = small_disk() else { return };
    let store = open(&dir);
    // A blob without a row, as after a crash. This may be the only copy.
    let blob = store.put_bytes(&bytes(1, 4_000_000)).expect("put");
    drop(store);
    std::fs::write(dir.join("ballast"), vec![0; 12 << 20]).expect_err("the disk is full");
    let store = open(&dir);
    assert!(store.read(blob.id, blob.len).expect("read") == bytes(1, 4_000_000));
    std::fs::remove_file(dir.join("ballast")).expect("removed");
    store.put_bytes(&bytes(2, 1_000_000)).expect("put");
}

#[test]
fn a_full_disk_has_room_again_though_a_part_of_each_segment_stays() {
    on_a_small_disk("inside_punch");
}

#[test]
fn inside_punch() {
    let Some(dir) = small_disk() else { return };
    let store = open(&dir);
    let mut kept = Vec::new();
    for n in 0..80 {
        let id = store.put_bytes(&bytes(n, 100_000)).expect("put").id;
        let stays = n % 5 < 2;
        store.retain(job(u8::from(stays)), &[id]).expect("retain");
        kept.extend(stays.then_some(id));
    }
    store.sync(&kept).expect("sync");
    let free = store.usage().free as usize;
    std::fs::write(dir.join("ballast"), vec![0; free - 500_000]).expect("ballast");
    let freed = store.release(job(0)).expect("release");
    assert_eq!(freed, 4_800_000);
    assert!(store.usage().free > 4_000_000, "{} are free", store.usage().free);
    drop(store);
    let store = open(&dir);
    for id in &kept {
        assert_eq!(BlobId::of(&store.read(*id, u64::MAX).expect("read")), *id);
    }
}

#[test]
fn a_file_that_does_not_fit_leaves_nothing_behind() {
    on_a_small_disk("inside_too_large");
}

#[test]
fn inside_too_large() {
    let Some(dir) = small_disk() else { return };
    let store = open(&dir);
    let outside = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("dir");
    let path = outside.path().join("large");
    let data = bytes(1, 20 << 20);
    std::fs::write(&path, &data).expect("write");
    for take in [Take::Copy, Take::Move] {
        assert!(store.put_file(&path, take).expect_err("too large").is_full());
        assert_eq!(std::fs::read(&path).expect("still there"), data);
    }
    assert!(store.put_bytes(&data).expect_err("too large").is_full());
    assert!(store.receive(BlobId::of(&data), data.len() as u64).expect_err("too large").is_full());
    assert_eq!(count(&dir.join("blobs/tmp")) + count(&dir.join("blobs/files")), 0);
    let id = store.put_bytes(&data[..5_000_000]).expect("fits").id;
    store.sync(&[id]).expect("sync");
    // A transfer reaches the end of the disk and continues when there is room.
    let elsewhere = open(outside.path());
    let BlobRef { id: want, len } = elsewhere.put_bytes(&data[..4_000_000]).expect("put");
    let mut wire = Vec::new();
    elsewhere.encode(want, 0, &mut wire).expect("encode");
    let mut receiver = store.receive(want, len).expect("receive");
    let ballast = dir.join("ballast");
    std::fs::write(&ballast, vec![0; 4_000_000]).expect("ballast");
    assert!(receiver.feed(&mut &wire[..]).is_err());
    drop(receiver);
    std::fs::remove_file(&ballast).expect("remove");
    let mut receiver = store.receive(want, len).expect("receive");
    wire.clear();
    elsewhere.encode(want, receiver.offset(), &mut wire).expect("encode");
    receiver.feed(&mut &wire[..]).expect("feed");
    receiver.finish().expect("finish");
    assert_eq!(store.read(want, u64::MAX).expect("read"), &data[..4_000_000]);
}

fn count(dir: &Path) -> usize {
    std::fs::read_dir(dir).expect("dir").count()
}
