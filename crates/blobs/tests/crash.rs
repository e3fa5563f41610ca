//! Tests of crashes: synced blobs are complete, and others are complete or missing.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use filch_blobs::{BlobStore, SMALL_MAX};
use filch_types::BlobId;

use crate::common::{Fixture, bytes, copy_dir, job, open};

const LARGE: usize = SMALL_MAX as usize + 1;

/// Opens an image and checks that all blobs in `synced` are complete, and all others that the store
/// claims to have.
fn check(image: &Path, synced: &[BlobId], others: &[BlobId], what: &str) -> BlobStore {
    let store = open(image);
    for id in synced {
        let read = store.read(*id, u64::MAX).unwrap_or_else(|e| panic!("{what}: synced, but {e}"));
        assert_eq!(BlobId::of(&read), *id, "{what}");
    }
    for id in others.iter().filter(|id| store.has(**id)) {
        assert_eq!(
            BlobId::of(&store.read(*id, u64::MAX).expect("claimed")),
            *id,
            "{what}: claimed"
        );
    }
    let known = synced.iter().chain(others).filter(|id| store.has(**id)).count() as u64;
    assert_eq!(store.usage().blobs, known, "{what}: usage");
    assert_eq!(std::fs::read_dir(image.join("blobs/tmp")).expect("tmp").count(), 0, "{what}");
    // The store can be used further.
    let id = store.put_bytes(b"after the crash").expect("put").id;
    store.sync(&[id]).expect("sync");
    store
}

#[test]
fn an_image_taken_between_any_two_operations_is_good() {
    let f = Fixture::new();
    let images = tempfile::tempdir().expect("dir");
    let (mut synced, mut unsynced) = (Vec::new(), Vec::new());
    for n in 0..40u64 {
        let len =
            [10, 20_000, 300_000, LARGE, 0][n as usize % 5] + n as usize * (n as usize % 5).min(1);
        let id = f.store.put_bytes(&bytes(n, len)).expect("put").id;
        unsynced.push(id);
        if n % 4 == 0 {
            f.store.retain(job(1), &unsynced).expect("retain");
        }
        if n % 7 == 6 {
            f.store.sync(&unsynced).expect("sync");
            synced.append(&mut unsynced);
        }
        synced.sort();
        synced.dedup();
        unsynced.retain(|id| !synced.contains(id));
        let image = images.path().join(n.to_string());
        copy_dir(f.dir.path(), &image);
        let store = check(&image, &synced, &unsynced, &format!("after operation {n}"));
        assert!(unsynced.iter().all(|id| store.has(*id)), "a killed process loses no blob");
    }
}

/// Reader that calls a function before every sixtieth read.
struct Watched<'a>(&'a [u8], &'a dyn Fn(), usize);

impl Read for Watched<'_> {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        if self.2.is_multiple_of(60) {
            self.1();
        }
        self.2 += 1;
        self.0.read(buf)
    }
}

#[test]
fn a_transfer_from_two_providers_goes_on_after_a_kill_at_any_step() {
    let (source, f, mut data) = (Fixture::new(), Fixture::new(), bytes(1, 5_000_000));
    data[4_000_000..4_500_000].fill(0);
    let blob = source.store.put_bytes(&data).expect("put");
    let sent = |bytes| {
        let mut wire = Vec::new();
        source.store.encode_span(blob.id, bytes, &mut wire).expect("encode");
        wire
    };
    let kill = || {
        let image = tempfile::tempdir().expect("dir");
        copy_dir(f.dir.path(), image.path());
        let store = check(image.path(), &[], &[blob.id], "during a transfer");
        let mut receiver = store.receive(blob.id, blob.len).expect("receive");
        receiver.feed(&mut &sent(receiver.offset()..blob.len)[..]).expect("feed");
        receiver.finish().expect("finish");
        assert!(store.read(blob.id, blob.len).expect("read") == data);
    };
    let mut receiver = f.store.receive(blob.id, blob.len).expect("receive");
    let tail = receiver.tail().expect("tail");
    // The later span is the later one to arrive, too.
    let [last, middle] = [tail.claim(), tail.claim()].map(|claim| claim.expect("claim"));
    for claim in [middle, last] {
        let wire = sent(claim.bytes());
        claim.feed(&mut Watched(&wire, &kill, 0)).expect("feed");
    }
    receiver.feed(&mut Watched(&sent(0..blob.len), &kill, 0)).expect("feed");
    assert!(receiver.offset() == 2 << 20 && tail.claim().is_none(), "they have met");
    kill();
    receiver.finish().expect("finish");
    kill();
    assert!(f.store.read(blob.id, blob.len).expect("read") == data);
}

#[test]
fn power_loss_takes_any_part_of_what_was_not_synced() {
    let mut seed = 1u64;
    let mut roll = |n: usize| {
        seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (seed >> 33) as usize % n
    };
    for round in 0..25 {
        let f = Fixture::new();
        let images = tempfile::tempdir().expect("dir");
        let synced: Vec<_> = (0..6)
            .map(|n| {
                f.store.put_bytes(&bytes(n, [900, 50_000, LARGE][n as usize % 3])).expect("put").id
            })
            .collect();
        f.store.retain(job(1), &synced).expect("retain");
        f.store.sync(&synced).expect("sync");
        // The synced content is certain …
        let image = images.path().join("image");
        copy_dir(f.dir.path(), &image);
        let others: Vec<_> = (10..16)
            .map(|n| {
                f.store.put_bytes(&bytes(n, [900, 50_000, LARGE][n as usize % 3])).expect("put").id
            })
            .collect();
        // … and of later writes any part may exist: longer segments and files of any length.
        for segment in f.segments() {
            let durable =
                std::fs::read(image.join("blobs/packs").join(segment.file_name().expect("name")))
                    .unwrap_or_default();
            let mut later = std::fs::read(&segment).expect("read");
            later.truncate(durable.len() + roll(later.len() - durable.len() + 1));
            for _ in 0..roll(4) {
                if later.len() > durable.len() {
                    let at = durable.len() + roll(later.len() - durable.len());
                    later[at] ^= 0xff;
                }
            }
            std::fs::write(
                image.join("blobs/packs").join(segment.file_name().expect("name")),
                later,
            )
            .expect("write");
        }
        for id in &others {
            let from = f.large(*id);
            if !from.exists() || roll(3) == 0 {
                continue;
            }
            let mut torn = std::fs::read(&from).expect("read");
            torn.truncate(roll(torn.len()));
            let to = image.join("blobs/files").join(&id.to_string()[..2]);
            std::fs::create_dir_all(&to).expect("dir");
            std::fs::write(to.join(id.to_string()), torn).expect("write");
        }
        std::fs::write(image.join("blobs/tmp/17"), b"half a file").expect("write");
        let store = check(&image, &synced, &others, &format!("round {round}"));
        for n in 10..16 {
            let data = bytes(n, [900, 50_000, LARGE][n as usize % 3]);
            let id = store.put_bytes(&data).expect("put").id;
            store.sync(&[id]).expect("sync");
            assert_eq!(store.read(id, u64::MAX).expect("read"), data);
        }
        let sum: u64 = [900u64, 50_000, LARGE as u64].iter().map(|n| n * 2).sum();
        assert_eq!(store.release(job(1)).expect("release"), sum, "holds were durable too");
    }
}

#[test]
fn a_release_that_was_not_finished_leaves_whole_blobs_or_none() {
    let f = Fixture::new();
    let ids: Vec<_> = (0..6)
        .map(|n| f.store.put_bytes(&bytes(n, [900, LARGE][n as usize % 2])).expect("put").id)
        .collect();
    f.store.retain(job(1), &ids).expect("retain");
    f.store.sync(&ids).expect("sync");
    let images = tempfile::tempdir().expect("dir");
    let before = images.path().join("before");
    copy_dir(f.dir.path(), &before);
    // First only the rows are removed and the files are not; then the other way round, as after a
    // full disk.
    f.store.release(job(1)).expect("release");
    let rows_first = images.path().join("rows");
    copy_dir(&before, &rows_first);
    std::fs::copy(f.root().join("index.redb"), rows_first.join("blobs/index.redb")).expect("copy");
    let store = check(&rows_first, &[], &ids, "rows first");
    assert_eq!(store.release(job(1)).expect("release"), 0, "nobody holds them: a sweep takes them");
    let files_first = images.path().join("files");
    copy_dir(&before, &files_first);
    std::fs::remove_dir_all(files_first.join("blobs/files")).expect("remove");
    let store = check(&files_first, &[], &ids, "files first");
    assert_eq!(
        ids.iter().filter(|id| store.has(**id)).count(),
        3,
        "the packed ones are still there"
    );
}

const DIR: &str = "FILCH_TEST_BLOBS_DIR";

/// The process that gets killed. Prints every synced blob. Does nothing as an ordinary test.
#[test]
fn victim() {
    let Some(dir) = std::env::var_os(DIR) else { return };
    let store = open(Path::new(&dir));
    let seed = store.usage().blobs * 1000;
    let say = |id: BlobId| writeln!(std::io::stdout(), "synced {id}").expect("say");
    std::thread::scope(|s| {
        for thread in 0..3u64 {
            let store = &store;
            s.spawn(move || {
                for n in seed + thread * 1_000_000.. {
                    let lens = [5_000, 100, 700_000, LARGE, 40_000];
                    let put = |i: u64| {
                        store
                            .put_bytes(&bytes(n * 10 + i, lens[(n + i) as usize % 5]))
                            .expect("put")
                            .id
                    };
                    let ids: Vec<_> = (0..4).map(put).collect();
                    store.retain(job(thread as u8), &ids[..2]).expect("retain");
                    store.sync(&ids).expect("sync");
                    ids.into_iter().for_each(say);
                }
            });
        }
    });
}

#[test]
fn everything_synced_survives_kill_9() {
    let dir = tempfile::tempdir().expect("dir");
    let mut promised = Vec::new();
    for round in 0..5 {
        let mut child = Command::new(std::env::current_exe().expect("exe"))
            .args(["crash::victim", "--exact", "--nocapture"])
            .env(DIR, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("spawn");
        let mut lines =
            BufReader::new(child.stdout.take().expect("stdout")).lines().map_while(Result::ok);
        let id =
            |line: String| line.split("synced ").nth(1).and_then(|id| id.parse::<BlobId>().ok());
        promised.extend(lines.by_ref().filter_map(id).take(20 + 13 * round));
        child.kill().expect("kill");
        // Blobs that were synced just before the kill count too. The last line may be incomplete.
        promised.extend(lines.filter_map(id));
        child.wait().expect("wait");
        let store = open(dir.path());
        for id in &promised {
            let read = store.read(*id, u64::MAX).unwrap_or_else(|e| panic!("round {round}: {e}"));
            assert_eq!(BlobId::of(&read), *id);
        }
        assert!(store.usage().blobs >= promised.len() as u64);
    }
}
