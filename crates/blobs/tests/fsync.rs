//! Tests of what is synced and in which order, with failures and with changes during a sync.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use filch_blobs::{BlobStore, Fsync, Options, PutError, SMALL_MAX, SyncError, Take};
use filch_types::{BlobId, BlobRef};

use crate::common;
use crate::common::{bytes, job};

const LARGE: usize = SMALL_MAX as usize + 1;

type Hook = Box<dyn Fn(&Path) -> io::Result<()> + Send + Sync>;

/// Records each sync with the length of the file, and lets a test intervene.
#[derive(Default)]
struct Recorder {
    log: Mutex<Vec<PathBuf>>,
    /// Lengths by inode, because a file may be renamed after it was synced.
    lengths: Mutex<HashMap<u64, u64>>,
    hook: OnceLock<Hook>,
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Recorder")
    }
}

impl Recorder {
    fn note(&self, path: &Path) -> io::Result<()> {
        self.log.lock().expect("log").push(path.to_owned());
        self.hook.get().map_or(Ok(()), |hook| hook(path))
    }
    fn take(&self) -> Vec<PathBuf> {
        std::mem::take(&mut self.log.lock().expect("log"))
    }
}

impl Fsync for Recorder {
    fn file(&self, path: &Path, file: &File) -> io::Result<()> {
        self.note(path)?;
        let meta = file.metadata()?;
        self.lengths.lock().expect("lengths").insert(meta.ino(), meta.len());
        Ok(())
    }
    fn dir(&self, path: &Path) -> io::Result<()> {
        self.note(path)
    }
}

fn fixture() -> (tempfile::TempDir, Arc<Recorder>, BlobStore) {
    fixture_with(Duration::from_secs(3600))
}

fn fixture_with(later: Duration) -> (tempfile::TempDir, Arc<Recorder>, BlobStore) {
    let dir = tempfile::tempdir().expect("dir");
    let recorder = Arc::new(Recorder::default());
    let options =
        Options { reserve: Some(0), later, fsync: recorder.clone(), ..Options::default() };
    let store = BlobStore::open(dir.path(), options).expect("open");
    (dir, recorder, store)
}

fn file_of(dir: &Path, id: BlobId) -> PathBuf {
    dir.join("files").join(&id.to_string()[..2]).join(id.to_string())
}

#[test]
fn every_file_and_every_name_that_a_row_needs_is_synced_before_the_row() {
    let (dir, recorder, store) = fixture();
    let large = store.put_bytes(&bytes(1, LARGE)).expect("put").id;
    let small: Vec<_> =
        (0..50).map(|n| store.put_bytes(&bytes(n, 1000)).expect("put").id).collect();
    assert!(recorder.take().is_empty(), "a put syncs nothing");
    store.sync(&small).expect("sync");
    let log = recorder.take();
    let at = |path: PathBuf| {
        log.iter().position(|p| *p == path).unwrap_or_else(|| panic!("{path:?} not synced"))
    };
    let file = at(file_of(dir.path(), large));
    let segment = at(dir.path().join("packs/00000001"));
    let (shard, files, segments) = (
        at(dir.path().join("files").join(&large.to_string()[..2])),
        at(dir.path().join("files")),
        at(dir.path().join("packs")),
    );
    assert!(file.max(segment) < shard.min(files).min(segments), "bytes before names");
    assert_eq!(log.len(), 5, "and nothing else: not one per small blob");
    let segment_len = dir.path().join("packs/00000001").metadata().expect("meta").len();
    assert!(recorder.lengths.lock().expect("lengths").values().any(|len| *len == segment_len));

    store.sync(&small).expect("sync");
    store.sync(&[large]).expect("sync");
    assert!(recorder.take().is_empty(), "what is durable costs nothing");
    let more = store.put_bytes(b"more").expect("put").id;
    store.sync(&[more]).expect("sync");
    assert_eq!(recorder.take(), [dir.path().join("packs/00000001")]);
}

/// Puts a large blob that may become durable later.
fn put_later(store: &BlobStore, seed: u64) -> BlobId {
    let file = tempfile::NamedTempFile::new().expect("file");
    std::fs::write(&file, bytes(seed, LARGE)).expect("write");
    store.put_file(file.path(), Take::Later).expect("put").id
}

#[test]
fn no_sync_waits_for_pieces_of_a_stream() {
    let (dir, recorder, store) = fixture_with(Duration::from_secs(3600));
    let (piece, wanted) = (put_later(&store, 1), put_later(&store, 2));
    store.retain(job(1), &[piece, wanted]).expect("retain");
    store.sync(&[piece, wanted]).expect("sync");
    assert!(recorder.take().is_empty());
    // Somebody needs the second one longer.
    assert_eq!(store.put_bytes(&bytes(2, LARGE)).expect("put").id, wanted);
    store.retain(job(1), &[wanted]).expect("retain");
    store.sync(&[piece, wanted]).expect("sync");
    let log = recorder.take();
    assert!(log.contains(&file_of(dir.path(), wanted)));
    assert!(!log.contains(&file_of(dir.path(), piece)));
    assert_eq!(store.release(job(1)).expect("release"), 2 * LARGE as u64);
    assert_eq!(store.usage().bytes, 0);
    drop(store);
    let store = common::open_at(dir.path());
    assert_eq!(store.usage().blobs, 0, "it counts none that was never durable");
}

#[test]
fn pieces_of_a_stream_outlive_the_process() {
    let (dir, _, store) = fixture();
    let file = tempfile::NamedTempFile::new().expect("file");
    std::fs::write(&file, bytes(1, 300_000)).expect("write");
    let short = store.put_file(file.path(), Take::Later).expect("put").id;
    let pieces = [short, put_later(&store, 2)];
    store.sync(&pieces).expect("sync");
    drop(store);
    let store = common::open_at(dir.path());
    for piece in pieces {
        assert_eq!(BlobId::of(&store.read(piece, u64::MAX).expect("read")), piece);
    }
    assert_eq!(store.usage().blobs, 2);
}

#[test]
fn pieces_of_a_stream_become_durable_by_themselves() {
    let (dir, recorder, store) = fixture_with(Duration::from_millis(10));
    for seed in 1..3 {
        let piece = file_of(dir.path(), put_later(&store, seed));
        let end = Instant::now() + Duration::from_secs(60);
        while !recorder.take().contains(&piece) {
            assert!(Instant::now() < end, "piece {seed} is not on the disk");
            std::thread::yield_now();
        }
    }
}

#[test]
fn what_is_received_is_synced_like_what_is_put() {
    let (dir, recorder, store) = fixture();
    let (_other_dir, _, other) = fixture();
    let BlobRef { id, len } = other.put_bytes(&bytes(1, 2 * LARGE)).expect("put");
    let mut wire = Vec::new();
    other.encode(id, 0, &mut wire).expect("encode");
    let mut receiver = store.receive(id, len).expect("receive");
    receiver.feed(&mut &wire[..]).expect("feed");
    receiver.finish().expect("finish");
    store.sync(&[id]).expect("sync");
    let log = recorder.take();
    assert_eq!(log[0], file_of(dir.path(), id));
    assert!(log.contains(&dir.path().join("files")));
}

#[test]
fn a_failed_fsync_is_final_for_files_segments_and_directories() {
    for victim in ["packs/00000001", "files", "packs"] {
        let (dir, recorder, store) = fixture();
        let kept = dir.path().join(victim);
        let hook: Hook = Box::new(move |path| {
            if path == kept { Err(io::Error::from(io::ErrorKind::StorageFull)) } else { Ok(()) }
        });
        assert!(recorder.hook.set(hook).is_ok());
        let told = Arc::new(Mutex::new(Vec::new()));
        let by = told.clone();
        store.on_fatal(Box::new(move |why| by.lock().expect("told").push(why.to_owned())));
        let ids = [
            store.put_bytes(&bytes(1, LARGE)).expect("put").id,
            store.put_bytes(b"small").expect("put").id,
        ];
        assert!(matches!(store.sync(&ids), Err(SyncError::Fatal(_))), "{victim}");
        assert!(matches!(store.sync(&ids), Err(SyncError::Fatal(_))), "{victim}: never retried");
        assert_eq!(told.lock().expect("told").len(), 1, "{victim}: the owner of the store is told");
        let e = store.put_bytes(b"other").expect_err("over");
        assert!(e.is_fatal() && matches!(e, PutError::Sync(_)), "{victim}");
        drop(store);
        let store = common::open_at(dir.path());
        assert!(ids.iter().all(|id| !store.has(*id)), "{victim}: nothing of it is claimed");
    }
}

#[test]
fn what_is_put_or_dropped_during_a_round_belongs_to_the_next() {
    let (dir, recorder, store) = fixture();
    let early = store.put_bytes(&bytes(1, LARGE)).expect("put").id;
    let lost = store.put_bytes(&bytes(2, LARGE)).expect("put").id;
    let late: Vec<Vec<u8>> = vec![bytes(3, LARGE), bytes(4, 100)];
    let (inside, again) = (store.clone(), late.clone());
    let broken = file_of(dir.path(), lost);
    let hook: Hook = Box::new(move |path| {
        // During the sync, other threads store and retain blobs and find a damaged one.
        if path.ends_with("files") && broken.exists() {
            for b in &again {
                inside.put_bytes(b).expect("put");
            }
            inside.retain(job(1), &[BlobId::of(&again[0])]).expect("retain");
            std::fs::write(&broken, b"damage").expect("write");
            inside.read(lost, u64::MAX).expect_err("damaged");
        }
        Ok(())
    });
    assert!(recorder.hook.set(hook).is_ok());
    store.sync(&[early]).expect("sync");
    assert!(!store.has(lost));
    let ids: Vec<_> = late.iter().map(|b| BlobId::of(b)).collect();
    for (id, b) in ids.iter().zip(&late) {
        assert_eq!(&store.read(*id, u64::MAX).expect("read"), b, "still there after the round");
    }
    store.sync(&ids).expect("sync");
    assert_eq!(store.usage().blobs, 3);
    // The hook keeps the store open, so a copy of the directory takes the place of a restart.
    let image = tempfile::tempdir().expect("dir");
    common::copy_dir(dir.path(), &image.path().join("blobs"));
    let store = common::open(image.path());
    assert!(store.has(early) && !store.has(lost) && ids.iter().all(|id| store.has(*id)));
    assert_eq!(store.usage().blobs, 3);
    assert_eq!(store.release(job(1)).expect("release"), LARGE as u64);
}

#[test]
fn a_retain_that_comes_during_a_release_keeps_the_blob() {
    let (dir, recorder, store) = fixture();
    let ids: Vec<_> = [300, LARGE].map(|n| store.put_bytes(&bytes(1, n)).expect("put").id).to_vec();
    store.retain(job(1), &ids).expect("retain");
    let (inside, again, segment) = (store.clone(), ids.clone(), dir.path().join("packs/00000001"));
    let hook: Hook = Box::new(move |path| {
        if path == segment {
            inside.retain(job(2), &again).expect("retain");
        }
        Ok(())
    });
    assert!(recorder.hook.set(hook).is_ok());
    assert_eq!(store.release(job(1)).expect("release"), 0);
    assert!(ids.iter().all(|id| store.read(*id, u64::MAX).is_ok()));
    assert_eq!(store.release(job(2)).expect("release"), 300 + LARGE as u64);
}
