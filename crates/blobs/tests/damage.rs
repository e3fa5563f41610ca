//! Tests that damage on disk is noticed before any wrong byte is returned.

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use filch_blobs::{BlobStore, ReadError, SMALL_MAX, Take};
use filch_types::BlobId;

use crate::common::{Fixture, bytes};

const LARGE: usize = 3 * SMALL_MAX as usize + 99;

fn flip(path: &Path, at: usize) {
    let mut bytes = std::fs::read(path).expect("read");
    bytes[at] ^= 0x40;
    std::fs::write(path, bytes).expect("write");
}

/// All ways to read a blob. Each must refuse a damaged one.
type Access = (&'static str, fn(&BlobStore, BlobId, &Path) -> Option<ReadError>);
fn accesses() -> [Access; 4] {
    [
        ("read", |s, id, _| s.read(id, u64::MAX).err()),
        ("place", |s, id, dir| s.place(id, &dir.join("placed"), 0o644).err()),
        ("encode", |s, id, _| s.encode(id, 0, &mut Vec::new()).err()),
        ("open_read", |s, id, _| {
            let mut got = Vec::new();
            match s.open_read(id, 0) {
                Err(e) => Some(e),
                Ok(mut r) => {
                    let e = r.read_to_end(&mut got).expect_err("the stream fails");
                    assert_eq!(e.kind(), std::io::ErrorKind::InvalidData);
                    e.downcast::<ReadError>().ok()
                }
            }
        }),
    ]
}

#[test]
fn a_bad_sector_is_damage() {
    for len in [5000, LARGE] {
        for (name, access) in accesses() {
            let f = Fixture::new();
            let id = f.store.put_bytes(&bytes(1, len)).expect("put").id;
            f.store.sync(&[id]).expect("sync");
            let path = if len == LARGE { f.large(id) } else { f.segments()[0].clone() };
            // Its first bytes give `EIO`.
            std::fs::remove_file(&path).expect("remove");
            std::os::unix::fs::symlink("/proc/self/mem", &path).expect("link");
            let error = access(&f.store, id, f.dir.path());
            assert!(matches!(error, Some(ReadError::Damaged(_))), "{name}, {len}: {error:?}");
            assert!(!f.store.has(id));
        }
    }
}

#[test]
fn a_flipped_byte_is_found_by_every_way_to_read_and_the_blob_can_come_again() {
    for len in [5000, LARGE] {
        for (name, access) in accesses() {
            let mut f = Fixture::new();
            let data = bytes(1, len);
            let id = f.store.put_bytes(&data).expect("put").id;
            f.store.sync(&[id]).expect("sync");
            let path = if len == LARGE { f.large(id) } else { f.segments()[0].clone() };
            flip(&path, len - 7);
            let e = access(&f.store, id, f.dir.path());
            assert!(matches!(e, Some(ReadError::Damaged(d)) if d == id), "{name}: {e:?}");
            assert!(!f.dir.path().join("placed").exists(), "no damaged file is left behind");
            assert!(!f.store.has(id), "{name}: dropped");
            assert_eq!((f.store.usage().blobs, f.store.usage().bytes), (0, 0));
            assert!(matches!(f.store.read(id, u64::MAX), Err(ReadError::Missing(_))));
            assert_eq!(f.store.put_bytes(&data).expect("put").id, id);
            f.store.sync(&[id]).expect("sync");
            assert_eq!(f.store.read(id, u64::MAX).expect("read"), data);
            f = f.reopen();
            assert_eq!(f.store.read(id, u64::MAX).expect("read"), data);
            assert_eq!(f.store.usage().blobs, 1);
        }
    }
}

#[test]
fn blobs_can_come_again_when_their_directory_was_removed() {
    let f = Fixture::new();
    let data = bytes(1, LARGE);
    let id = f.store.put_bytes(&data).expect("put").id;
    std::fs::remove_dir_all(f.root().join("files")).expect("remove");
    assert!(f.store.read(id, u64::MAX).is_err());
    f.store.put_bytes(&data).expect("put");
    f.store.sync(&[id]).expect("sync");
    assert_eq!(f.store.read(id, u64::MAX).expect("read"), data);
}

#[test]
fn what_is_sent_or_streamed_before_the_damage_is_good() {
    let f = Fixture::new();
    let data = bytes(1, LARGE);
    let id = f.store.put_bytes(&data).expect("put").id;
    let mut good = Vec::new();
    f.store.encode(id, 0, &mut good).expect("encode");
    flip(&f.large(id), 2_000_000);
    let mut reader = f.store.open_read(id, 0).expect("open");
    let mut sent = Vec::new();
    assert!(matches!(f.store.encode(id, 0, &mut sent), Err(ReadError::Damaged(_))));
    assert!(sent.len() > 1_900_000 && good.starts_with(&sent));
    let mut got = Vec::new();
    reader.read_to_end(&mut got).expect_err("fails");
    assert!(got.len() > 1_900_000 && data.starts_with(&got));
}

#[test]
fn the_tree_beside_a_blob_is_rebuilt_when_it_is_lost_or_damaged() {
    let f = Fixture::new();
    let data = bytes(1, LARGE);
    let id = f.store.put_bytes(&data).expect("put").id;
    let mut good = Vec::new();
    f.store.encode(id, 0, &mut good).expect("encode");
    let tree = f.large(id).with_extension("obao");
    let nodes = std::fs::read(&tree).expect("tree");
    assert_eq!(nodes.len() % 64, 0);
    for harm in 0..5 {
        match harm {
            0 => std::fs::remove_file(&tree).expect("remove"),
            1 => std::fs::write(&tree, b"").expect("write"),
            2 => flip(&tree, 3),
            3 => flip(&tree, nodes.len() / 2),
            _ => flip(&tree, nodes.len() - 1),
        }
        let mut sent = Vec::new();
        f.store.encode(id, 0, &mut sent).expect("encode");
        assert!(sent == good, "harm {harm}");
        let mut got = Vec::new();
        f.store.open_read(id, 0).expect("open").read_to_end(&mut got).expect("stream");
        assert!(got == data, "harm {harm}");
        assert_eq!(std::fs::read(&tree).expect("tree"), nodes, "it is whole again");
    }
    assert!(f.store.has(id));
}

#[test]
fn files_that_are_cut_off_or_gone_are_damage_too() {
    for len in [5000, LARGE] {
        for gone in [false, true] {
            for (name, access) in accesses() {
                let f = Fixture::new();
                let id = f.store.put_bytes(&bytes(1, len)).expect("put").id;
                f.store.sync(&[id]).expect("sync");
                let path = if len == LARGE { f.large(id) } else { f.segments()[0].clone() };
                if gone {
                    std::fs::remove_file(&path).expect("remove");
                } else {
                    std::fs::OpenOptions::new()
                        .write(true)
                        .open(&path)
                        .expect("open")
                        .set_len(100)
                        .expect("cut");
                }
                let e = access(&f.store, id, f.dir.path());
                assert!(
                    matches!(e, Some(ReadError::Damaged(_))),
                    "{name}, {len}, gone: {gone}: {e:?}"
                );
                assert!(!f.store.has(id));
            }
        }
    }
}

#[test]
fn a_large_file_that_went_missing_while_the_store_was_closed_is_not_claimed() {
    let mut f = Fixture::new();
    let id = f.store.put_bytes(&bytes(1, LARGE)).expect("put").id;
    f.store.sync(&[id]).expect("sync");
    std::fs::remove_file(f.large(id)).expect("remove");
    f = f.reopen();
    assert!(!f.store.has(id));
    assert_eq!(f.store.usage().blobs, 0);
    f.store.put_bytes(&bytes(1, LARGE)).expect("put");
    f.store.sync(&[id]).expect("sync");
    assert!(f.store.has(id));
}

#[test]
fn a_file_that_vanishes_before_its_sync_is_reported_missing() {
    let f = Fixture::new();
    let id = f.store.put_bytes(&bytes(1, LARGE)).expect("put").id;
    std::fs::remove_file(f.large(id)).expect("remove");
    assert!(matches!(f.store.sync(&[id]), Err(filch_blobs::SyncError::Missing(m)) if m == id));
    let other = f.store.put_bytes(b"the store goes on").expect("put").id;
    f.store.sync(&[other]).expect("sync");
}

#[test]
fn the_file_of_a_blob_is_checked_before_others_may_read_it() {
    let f = Fixture::new();
    let data = bytes(1, LARGE);
    let id = f.store.put_bytes(&data).expect("put").id;
    f.store.sync(&[id]).expect("sync");
    let path = f.store.file(id).expect("checked").expect("a file");
    assert_eq!(std::fs::read(&path).expect("read"), data);
    let small = f.store.put_bytes(b"small").expect("put").id;
    assert_eq!(f.store.file(small).expect("there"), None);
    let f = f.reopen();
    flip(&path, 7);
    assert!(matches!(f.store.file(id), Err(ReadError::Damaged(d)) if d == id));
    assert!(matches!(f.store.file(id), Err(ReadError::Missing(_))));
}

#[test]
fn bytes_that_come_again_take_the_place_of_a_damaged_copy() {
    for len in [5000, LARGE] {
        for take in [None, Some(Take::Copy), Some(Take::Move), Some(Take::Lend)] {
            let (f, data) = (Fixture::new(), bytes(1, len));
            let id = f.store.put_bytes(&data).expect("put").id;
            f.store.sync(&[id]).expect("sync");
            let path = if len == LARGE { f.large(id) } else { f.segments()[0].clone() };
            write_later(&path, 2000);
            let again = f.dir.path().join("again");
            std::fs::write(&again, &data).expect("write");
            let put = match take {
                Some(take) => f.store.put_file(&again, take),
                None => f.store.put_bytes(&data),
            };
            assert_eq!(put.expect("put").id, id);
            assert!(f.store.read(id, u64::MAX).is_ok_and(|read| read == data), "{len}, {take:?}");
        }
    }
}

#[test]
fn a_file_that_was_written_since_it_was_hashed_is_not_handed_out() {
    let f = Fixture::new();
    let id = f.store.put_bytes(&bytes(1, LARGE)).expect("put").id;
    write_later(&f.store.file(id).expect("whole").expect("large"), 2000);
    assert!(matches!(f.store.file(id), Err(ReadError::Damaged(_))));
}

/// Damages a file, at another tick of the clock than its last change.
fn write_later(path: &Path, at: usize) {
    let time = || path.metadata().and_then(|meta| meta.modified()).expect("time");
    let changed = || path.metadata().map(|meta| (meta.ctime(), meta.ctime_nsec())).expect("time");
    let (file, before) = (std::fs::File::open(path).expect("open"), changed());
    flip(path, at);
    while changed() == before {
        file.set_modified(time()).expect("touch");
    }
}

#[test]
fn new_blobs_do_not_go_into_a_segment_that_was_removed() {
    let f = Fixture::new();
    f.store.put_bytes(&bytes(1, 5000)).unwrap();
    std::fs::remove_dir_all(f.root().join("packs")).unwrap();
    let new = f.store.put_bytes(&bytes(2, 5000)).unwrap();
    f.store.sync(&[new.id]).unwrap();
    assert!(f.reopen().store.read(new.id, u64::MAX).unwrap() == bytes(2, 5000));
}
