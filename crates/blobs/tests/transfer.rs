//! Tests of transfers between two stores over a faulty connection.

use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};

use filch_blobs::{PIECE, PutError, ReceiveError, SMALL_MAX, Take};
use filch_types::{BlobId, BlobRef};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

use crate::common::{Fixture, bytes};

const PACKED: usize = SMALL_MAX as usize;

fn encoded(f: &Fixture, id: BlobId, from: u64) -> Vec<u8> {
    let mut out = Vec::new();
    f.store.encode(id, from, &mut out).expect("encode");
    out
}

/// Runs `case` with the same two stores for all cases. Every case has its own content.
fn check<S: Strategy>(
    cases: u32,
    strategy: S,
    case: impl Fn(S::Value) -> Result<(), TestCaseError>,
) {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    TestRunner::new(config).run(&strategy, case).unwrap_or_else(|e| panic!("{e}"));
}

/// Returns lengths of small, packed and large blobs, with one piece or many.
fn length() -> impl Strategy<Value = usize> {
    prop_oneof![1..200usize, 16_000..17_000usize, 1..400_000usize, PACKED + 1..PACKED + 400_000]
}

#[test]
fn blobs_are_kept_after_a_cleaner_has_removed_the_empty_directories() {
    let (a, b) = (Fixture::new(), Fixture::new());
    for len in [100, PACKED + 400_000] {
        for dir in [a.root(), b.root()].iter().flat_map(std::fs::read_dir).flatten().flatten() {
            let _ = std::fs::remove_dir(dir.path());
        }
        let data = bytes(1, len);
        let id = a.store.put_bytes(&data).expect("put").id;
        let mut receiver = b.store.receive(id, len as u64).expect("receive");
        receiver.feed(&mut io::Cursor::new(encoded(&a, id, 0))).expect("feed");
        receiver.finish().expect("finish");
        b.store.sync(&[id]).expect("sync");
        assert_eq!(b.store.read(id, u64::MAX).expect("read"), data);
    }
}

#[test]
fn a_blob_of_any_length_arrives() {
    let (a, b) = (Fixture::new(), Fixture::new());
    for len in [
        0,
        1,
        1024,
        16384,
        16385,
        32768,
        100_000,
        PACKED,
        PACKED + 1,
        PACKED + 16384,
        5 * PACKED + 3,
    ] {
        let data = bytes(len as u64, len);
        let id = a.store.put_bytes(&data).expect("put").id;
        let mut receiver = b.store.receive(id, len as u64).expect("receive");
        assert_eq!(receiver.offset(), 0);
        let wire = encoded(&a, id, 0);
        let mut line = io::Cursor::new([&wire[..], b"next"].concat());
        receiver.feed(&mut line).expect("feed");
        assert_eq!(line.position(), wire.len() as u64, "not a byte more is read");
        assert!(!b.store.has(id), "not there before finish");
        receiver.finish().expect("finish");
        assert_eq!(b.store.read(id, len as u64).expect("read"), data);
        b.store.sync(&[id]).expect("sync");
        assert_eq!(encoded(&b, id, 0), wire, "it can be handed on");
    }
}

#[test]
fn a_sparse_file_stays_one_wherever_it_is_copied() {
    let (a, b) = (Fixture::new(), Fixture::new());
    let path = a.file("sparse", &[]);
    let file = std::fs::File::options().write(true).open(&path).expect("open");
    file.set_len(64 << 20).and_then(|()| file.write_all_at(b"data", 40 << 20)).expect("write");
    let BlobRef { id, len } = a.store.put_file(&path, Take::Copy).expect("put");
    let mut receiver = b.store.receive(id, len).expect("receive");
    receiver.feed(&mut &encoded(&a, id, 0)[..]).expect("feed");
    receiver.finish().expect("finish");
    let placed = b.dir.path().join("placed");
    b.store.place(id, &placed, 0o600).expect("place");
    for copy in [a.large(id), b.large(id), placed] {
        let meta = copy.metadata().expect("it is there");
        assert_eq!(meta.len(), 64 << 20);
        assert!(meta.blocks() * 512 < 1 << 20, "{}: {} blocks", copy.display(), meta.blocks());
    }
    assert_eq!(b.store.read(id, len).expect("read")[40 << 20..][..5], *b"data\0");
}

#[test]
fn a_wrong_byte_anywhere_stops_the_transfer_and_the_good_part_stays() {
    let (a, b) = (Fixture::new(), Fixture::new());
    check(
        150,
        (length(), any::<u64>(), any::<prop::sample::Index>(), 1..=255u8),
        |(len, seed, at, flip)| {
            let data = bytes(seed, len);
            let id = a.store.put_bytes(&data).expect("put").id;
            let good = encoded(&a, id, 0);
            let mut wire = good.clone();
            let at = at.index(wire.len());
            wire[at] ^= flip;
            let mut receiver = b.store.receive(id, len as u64).expect("receive");
            let start = receiver.offset();
            prop_assert_eq!(start, 0);
            let e = receiver.feed(&mut &wire[..]).expect_err("refused");
            let kept = receiver.offset();
            prop_assert!(
                matches!(e, ReceiveError::BadPiece { offset, .. } if offset == kept),
                "{}",
                e
            );
            prop_assert!(kept.is_multiple_of(PIECE) && kept < len as u64);
            // All whole pieces before the wrong byte are correct. Hashes come before the pieces
            // that they prove.
            prop_assert!(kept <= at as u64);
            let e = receiver.finish().expect_err("not complete");
            prop_assert!(matches!(e, ReceiveError::Incomplete { .. }), "{}", e);
            prop_assert!(!b.store.has(id));
            // An honest sender continues from there, or begins again with a small blob.
            let kept = if len > PACKED { kept } else { 0 };
            let mut receiver = b.store.receive(id, len as u64).expect("receive");
            prop_assert_eq!(receiver.offset(), kept);
            let rest = encoded(&a, id, kept);
            prop_assert!(rest.len() as u64 <= good.len() as u64 - kept + 64 * 40);
            receiver.feed(&mut &rest[..]).expect("feed");
            receiver.finish().expect("finish");
            prop_assert_eq!(b.store.read(id, len as u64).expect("read"), data);
            Ok(())
        },
    );
}

#[test]
fn a_line_that_breaks_goes_on_where_it_broke() {
    let (a, b) = (Fixture::new(), Fixture::new());
    let cuts = prop::collection::vec(any::<prop::sample::Index>(), 0..4);
    check(60, (length(), any::<u64>(), cuts), |(len, seed, cuts)| {
        let data = bytes(seed, len);
        let id = a.store.put_bytes(&data).expect("put").id;
        for cut in cuts {
            let mut receiver = b.store.receive(id, len as u64).expect("receive");
            let before = receiver.offset();
            let wire = encoded(&a, id, before);
            let cut = cut.index(wire.len());
            let e = receiver.feed(&mut &wire[..cut]).expect_err("cut off");
            prop_assert!(matches!(e, ReceiveError::Broken { .. }), "{}", e);
            prop_assert!(receiver.offset() >= before);
        }
        let mut receiver = b.store.receive(id, len as u64).expect("receive");
        let wire = encoded(&a, id, receiver.offset());
        receiver.feed(&mut &wire[..]).expect("feed");
        receiver.finish().expect("finish");
        prop_assert_eq!(b.store.read(id, len as u64).expect("read"), data);
        Ok(())
    });
}

#[test]
fn a_claimed_length_is_not_believed() {
    let (a, b) = (Fixture::new(), Fixture::new());
    check(
        100,
        (length(), any::<u64>(), prop_oneof![-40_000..0i64, 1..40_000i64]),
        |(len, seed, off)| {
            let data = bytes(seed, len);
            let id = a.store.put_bytes(&data).expect("put").id;
            let claimed = (len as i64 + off).max(0) as u64;
            let mut receiver = b.store.receive(id, claimed).expect("receive");
            let fed = receiver.feed(&mut &encoded(&a, id, 0)[..]);
            prop_assert!(claimed == 0 || fed.is_err());
            prop_assert!(receiver.finish().is_err());
            prop_assert!(!b.store.has(id));
            let mut receiver = b.store.receive(id, len as u64).expect("receive");
            let wire = encoded(&a, id, receiver.offset());
            receiver.feed(&mut &wire[..]).expect("feed");
            receiver.finish().expect("finish");
            prop_assert_eq!(b.store.read(id, u64::MAX).expect("read"), data);
            Ok(())
        },
    );
}

#[test]
fn arbitrary_bytes_are_never_taken_for_a_blob() {
    let b = Fixture::new();
    let line = prop::collection::vec(any::<u8>(), 0..200_000);
    check(60, (any::<[u8; 32]>(), 0..3_000_000u64, line), |(id, len, line)| {
        let mut receiver = b.store.receive(BlobId(id), len).expect("receive");
        let fed = receiver.feed(&mut &line[..]);
        prop_assert!(len == 0 || fed.is_err());
        prop_assert_eq!(receiver.offset(), 0);
        prop_assert!(receiver.finish().is_err());
        Ok(())
    });
    assert_eq!(b.store.usage().blobs, 0);
}

#[test]
fn one_receiver_at_a_time() {
    let f = Fixture::new();
    let id = BlobId::of(b"abc");
    let first = f.store.receive(id, 3).expect("receive");
    assert!(matches!(f.store.receive(id, 3), Err(PutError::Busy(busy)) if busy == id));
    drop(first);
    let mut receiver = f.store.receive(id, 3).expect("receive");
    receiver.feed(&mut &b"abc"[..]).expect("feed");
    receiver.finish().expect("finish");
    assert_eq!(f.store.read(id, 3).expect("read"), b"abc");
}

#[test]
fn what_is_there_already_needs_no_bytes() {
    let f = Fixture::new();
    for len in [10, PACKED + 1] {
        let id = f.store.put_bytes(&bytes(1, len)).expect("put").id;
        let mut receiver = f.store.receive(id, len as u64).expect("receive");
        assert_eq!(receiver.offset(), len as u64);
        receiver.feed(&mut io::empty()).expect("nothing to read");
        receiver.finish().expect("finish");
    }
    assert_eq!(f.store.usage().blobs, 2);
}

#[test]
fn a_large_transfer_goes_on_after_a_restart_from_what_is_proved() {
    let a = Fixture::new();
    let len = 3 * PACKED + 5000;
    let data = bytes(1, len);
    let id = a.store.put_bytes(&data).expect("put").id;
    let wire = encoded(&a, id, 0);
    let partial = |b: &Fixture| b.root().join("partial").join(id.to_string());
    // The damage to the partial file while the process is down, and the number of verified bytes
    // after it.
    type Harm = (&'static str, fn(&std::path::Path), std::ops::RangeInclusive<u64>);
    let half = 1_500_000;
    let harms: [Harm; 5] = [
        ("nothing", |_| {}, half - 2 * PIECE..=half),
        ("a byte flips", |p| flip(p, 500_000), 480_000..=500_000),
        ("its end is lost", |p| truncate(p, 700_000), 680_000..=700_000),
        ("its hashes are lost", |p| truncate(&p.with_extension("obao"), 0), 0..=0),
        ("its length is lost", |p| truncate(&p.with_extension("len"), 3), 0..=0),
    ];
    for (what, harm, good) in harms {
        let mut b = Fixture::new();
        let mut receiver = b.store.receive(id, len as u64).expect("receive");
        receiver.feed(&mut &wire[..half as usize]).expect_err("cut off");
        drop(receiver);
        b = b.reopen();
        harm(&partial(&b));
        let mut receiver = b.store.receive(id, len as u64).expect("receive");
        assert!(good.contains(&receiver.offset()), "{what}: {}", receiver.offset());
        receiver.feed(&mut &encoded(&a, id, receiver.offset())[..]).expect("feed");
        receiver.finish().expect("finish");
        b.store.sync(&[id]).expect("sync");
        assert_eq!(b.store.read(id, u64::MAX).expect("read"), data, "{what}");
        assert_eq!(encoded(&b, id, 0), wire, "{what}");
        assert_eq!(std::fs::read_dir(b.root().join("partial")).expect("dir").count(), 0, "{what}");
    }
}

fn flip(path: &std::path::Path, at: usize) {
    let mut bytes = std::fs::read(path).expect("read");
    bytes[at] ^= 1;
    std::fs::write(path, bytes).expect("write");
}

fn truncate(path: &std::path::Path, len: u64) {
    std::fs::OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|f| f.set_len(len))
        .expect("truncate");
}

/// Returns a blob, its next version with bytes changed, added and removed, and two stores of which the second one has the first version only.
fn versions() -> (Fixture, Fixture, BlobId, BlobRef) {
    let (a, b) = (Fixture::new(), Fixture::new());
    let old = bytes(1, 12 << 20);
    let mut new = old.clone();
    new[5 << 20..][..40_000].reverse();
    new.splice(7 << 20..7 << 20, bytes(2, 1234));
    new.drain(1 << 20..(1 << 20) + 777);
    let before = a.store.put_bytes(&old).expect("put").id;
    b.store.put_bytes(&old).expect("put");
    let after = a.store.put_bytes(&new).expect("put");
    (a, b, before, after)
}

#[test]
fn the_next_version_costs_what_has_changed() {
    let (a, b, before, after) = versions();
    let mut wire = Vec::new();
    a.store.encode_changes(after.id, (0, before), &mut wire).expect("encode");
    assert!(wire.len() < 400_000, "{}", wire.len());
    let mut receiver = b.store.receive(after.id, after.len).expect("receive");
    let mut line = io::Cursor::new([&wire[..], b"next"].concat());
    receiver.feed(&mut b.store.changed(before, &mut line).expect("version")).expect("feed");
    receiver.finish().expect("finish");
    assert_eq!(line.position(), wire.len() as u64, "not a byte more is read");
    assert!(b.store.has(after.id));
}

#[test]
fn a_damaged_earlier_version_is_noticed_and_the_rest_comes_without_it() {
    let (a, b, before, after) = versions();
    let mut wire = Vec::new();
    a.store.encode_changes(after.id, (0, before), &mut wire).expect("encode");
    std::fs::File::options()
        .write(true)
        .open(b.large(before))
        .and_then(|file| file.write_all_at(b"rot", 9 << 20))
        .expect("damage");
    let mut receiver = b.store.receive(after.id, after.len).expect("receive");
    let fed = receiver.feed(&mut b.store.changed(before, &wire[..]).expect("version"));
    assert!(matches!(fed, Err(ReceiveError::BadPiece { .. })), "{fed:?}");
    let offset = receiver.offset();
    assert!(offset > 8 << 20, "{offset}");
    receiver.feed(&mut &encoded(&a, after.id, offset)[..]).expect("feed");
    receiver.finish().expect("finish");
}
