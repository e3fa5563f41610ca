//! Tests with arbitrary data in the directory. Opening and reading must never panic or return a
//! wrong byte.

use std::path::Path;
use std::sync::OnceLock;

use filch_blobs::{BlobStore, OpenError, SMALL_MAX};
use filch_types::{BlobId, BlobRef};
use proptest::prelude::*;

use crate::common::{Fixture, bytes, copy_dir, job, options};

const LENGTHS: [usize; 6] = [0, 10, 5000, 70_000, SMALL_MAX as usize, SMALL_MAX as usize + 70_000];

/// Returns a store with a blob of each length, which tests only copy.
fn sample() -> &'static Fixture {
    static SAMPLE: OnceLock<Fixture> = OnceLock::new();
    SAMPLE.get_or_init(|| {
        let f = Fixture::new();
        let ids: Vec<_> = LENGTHS
            .iter()
            .map(|n| f.store.put_bytes(&bytes(*n as u64, *n)).expect("put").id)
            .collect();
        f.store.retain(job(1), &ids).expect("retain");
        f.store.sync(&ids).expect("sync");
        f
    })
}

/// Uses all functions of a store with arbitrary data.
fn exercise(dir: &Path) -> Result<(), OpenError> {
    let store = BlobStore::open(&dir.join("blobs"), options())?;
    for n in LENGTHS {
        let data = bytes(n as u64, n);
        let id = BlobId::of(&data);
        if let Ok(read) = store.read(id, u64::MAX) {
            assert!(read == data, "wrong bytes");
        }
        let mut sent = Vec::new();
        let _ = store.encode(id, 0, &mut sent);
        let _ = store.place(id, &dir.join(format!("placed-{n}")), 0o644);
        if let Ok(mut receiver) = store.receive(id, n as u64) {
            let _ = receiver.feed(&mut &sent[..]);
            let _ = receiver.finish();
        }
        if let Ok(BlobRef { id: put, .. }) = store.put_bytes(&data) {
            assert_eq!(put, id);
            assert!(
                store.read(id, u64::MAX).is_ok_and(|read| read == data),
                "what was just put is there"
            );
        }
    }
    let _ = store.sync(&[]);
    let _ = store.release(job(1));
    let _ = store.sweep(0);
    Ok(())
}

fn overwrite(path: &Path, junk: &[u8], at: usize) {
    let mut file = std::fs::read(path).expect("read");
    let at = at % (file.len() + 1);
    let end = (at + junk.len()).min(file.len());
    file[at..end].copy_from_slice(&junk[..end - at]);
    std::fs::write(path, file).expect("write");
}

fn image() -> tempfile::TempDir {
    let image = tempfile::tempdir().expect("dir");
    copy_dir(sample().dir.path(), image.path());
    image
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn segments_of_arbitrary_bytes(junk in prop::collection::vec(any::<u8>(), 0..100_000)) {
        let image = image();
        std::fs::write(image.path().join("blobs/packs/00000001"), &junk).expect("write");
        std::fs::write(image.path().join("blobs/packs/00000002"), &junk).expect("write");
        std::fs::write(image.path().join("blobs/packs/what is this"), &junk).expect("write");
        let opened = exercise(image.path());
        prop_assert!(opened.is_ok(), "{:?}", opened);
    }

    #[test]
    fn segments_and_files_with_junk_somewhere(
        junk in prop::collection::vec(any::<u8>(), 1..3000), at in any::<u32>(), which in 0..3
    ) {
        let image = image();
        let large = BlobId::of(&bytes(LENGTHS[5] as u64, LENGTHS[5])).to_string();
        let file = image.path().join("blobs/files").join(&large[..2]).join(&large);
        let path = match which {
            0 => image.path().join("blobs/packs/00000001"),
            1 => file,
            _ => file.with_extension("obao"),
        };
        overwrite(&path, &junk, at as usize);
        let opened = exercise(image.path());
        prop_assert!(opened.is_ok(), "{:?}", opened);
    }

}

#[test]
fn a_directory_from_a_newer_version_is_refused_by_name() {
    let image = image();
    let db = redb::Database::open(image.path().join("blobs/index.redb")).expect("open");
    let txn = db.begin_write().expect("write");
    let meta: redb::TableDefinition<&str, u64> = redb::TableDefinition::new("format");
    txn.open_table(meta).expect("table").insert("version", 7).expect("insert");
    txn.commit().expect("commit");
    drop(db);
    let e = exercise(image.path()).expect_err("refused");
    assert!(matches!(e, OpenError::NewerVersion { found: 7, known: 1, .. }), "{e}");
}
