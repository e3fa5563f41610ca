//! Parts of somebody's file that are blobs without a copy.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use filch_blobs::Take;
use filch_types::BlobRef;

use crate::common::{Fixture, bytes, job, open};

const LEN: usize = 3 << 20;
const AT: u64 = 1000;
/// Length of a file that is lent as a whole.
const LARGE: usize = 5 << 20;

/// Makes a file that this process has never had open for writing. A child of another test could
/// inherit such a one, and then it could not be guarded.
fn closed_file(it: &Fixture, name: &str, bytes: &[u8]) -> PathBuf {
    let draft = it.file("draft", bytes);
    let path = draft.with_file_name(name);
    assert!(std::process::Command::new("cp").args([&draft, &path]).status().unwrap().success());
    path
}

/// Makes a file and stores a part of it.
fn lend(it: &Fixture) -> (PathBuf, BlobRef) {
    let path = closed_file(it, "large.txt", &bytes(1, LEN + 2 * AT as usize));
    let blob = put(it, &path);
    (path, blob)
}

fn put(it: &Fixture, path: &Path) -> BlobRef {
    it.store.put_part(&File::open(path).unwrap(), AT, LEN as u64, Take::Later).unwrap()
}

fn want() -> Vec<u8> {
    bytes(1, LEN + 2 * AT as usize)[AT as usize..][..LEN].to_vec()
}

#[test]
fn a_part_of_a_file_is_read_where_it_is() {
    let it = Fixture::new();
    let (path, blob) = lend(&it);
    assert!(!it.large(blob.id).exists(), "it was copied at once");
    std::fs::remove_file(&path).unwrap();
    it.store.place(blob.id, &path, 0o600).unwrap();
    assert!(std::fs::read(&path).unwrap() == want());
    assert!(it.store.read(blob.id, u64::MAX).unwrap() == want());
    assert!(!it.large(blob.id).exists(), "it was copied to be read");
    // Who needs a file for it gets one.
    assert_eq!(it.store.file(blob.id).unwrap(), Some(it.large(blob.id)));
    assert!(it.store.read(blob.id, u64::MAX).unwrap() == want());
}

#[test]
fn an_input_does_not_depend_on_an_earlier_file_with_its_bytes() {
    let it = Fixture::new();
    let put = |name| it.store.put_file(&closed_file(&it, name, &bytes(1, LARGE)), Take::Lend);
    let id = put("first").unwrap().id;
    assert_eq!(put("second").unwrap().id, id);
    assert!(!it.store.is_lent(id) && it.large(id).exists());
}

#[test]
fn an_input_of_more_than_a_gigabyte_is_copied_for_a_writer_too() {
    let it = Fixture::new();
    let path = closed_file(&it, "long", b"begin");
    let made = std::process::Command::new("truncate").arg("-s1025M").arg(&path).status();
    assert!(made.unwrap().success());
    let id = it.store.put_file(&path, Take::Lend).unwrap().id;
    std::fs::write(&path, "other").unwrap();
    assert_eq!(it.large(id).metadata().unwrap().len(), 1025 << 20);
}

#[test]
fn who_writes_to_the_file_waits_for_the_copy() {
    let it = Fixture::new();
    let (path, blob) = lend(&it);
    assert!(it.store.is_lent(blob.id));
    let file = File::options().write(true).open(&path).unwrap();
    assert!(it.large(blob.id).exists() && !it.store.is_lent(blob.id));
    file.write_all_at(b"in it", AT + 5).unwrap();
    assert!(it.store.read(blob.id, u64::MAX).unwrap() == want());
}

#[test]
fn a_file_that_somebody_writes_is_copied() {
    let it = Fixture::new();
    let path = it.file("new.txt", &bytes(1, LEN + 2 * AT as usize));
    let writer = File::options().write(true).open(&path).unwrap();
    let blob = put(&it, &path);
    assert!(it.large(blob.id).exists() && !it.store.is_lent(blob.id));
    drop(writer);
    assert!(it.store.read(blob.id, u64::MAX).unwrap() == want());
}

#[test]
fn the_next_process_copies_what_was_lent() {
    let it = Fixture::new();
    let (_, blob) = lend(&it);
    let it = it.reopen();
    assert!(it.store.read(blob.id, u64::MAX).unwrap() == want());

    let it = Fixture::new();
    let (path, blob) = lend(&it);
    std::fs::remove_file(&path).unwrap();
    let it = it.reopen();
    assert!(!it.store.has(blob.id));
    assert_eq!(std::fs::read_dir(it.root().join("lent")).unwrap().count(), 0);
}

#[test]
fn a_sync_that_needs_it_copies_it() {
    let it = Fixture::new();
    let (path, blob) = lend(&it);
    it.store.sync(&[blob.id]).unwrap();
    assert!(!it.large(blob.id).exists(), "it becomes durable later");
    // The same bytes again, for somebody who needs them on the disk.
    let file = it.file("same", &want());
    it.store.put_file(&file, Take::Copy).unwrap();
    it.store.sync(&[blob.id]).unwrap();
    std::fs::remove_file(&path).unwrap();
    let Fixture { dir, store } = it;
    drop(store);
    assert!(open(dir.path()).read(blob.id, u64::MAX).unwrap() == want());
}

#[test]
fn a_released_blob_was_never_copied() {
    let it = Fixture::new();
    let (_, blob) = lend(&it);
    it.store.retain(job(1), &[blob.id]).unwrap();
    assert_eq!(it.store.release(job(1)).unwrap(), LEN as u64);
    assert!(!it.store.has(blob.id) && !it.store.is_lent(blob.id));
    assert_eq!(std::fs::read_dir(it.root().join("lent")).unwrap().count(), 0);
}

/// Makes a large file that is a blob where it is.
fn input(it: &Fixture) -> (PathBuf, BlobRef) {
    let path = closed_file(it, "input", &bytes(2, LARGE));
    // The system's clock for files has steps.
    let made = path.metadata().unwrap();
    let later = |now: std::fs::Metadata| {
        (now.ctime(), now.ctime_nsec()) > (made.ctime(), made.ctime_nsec())
    };
    while !later(it.file("now", &[]).metadata().unwrap()) {}
    let blob = it.store.put_file(&path, Take::Lend).unwrap();
    it.store.retain(job(1), &[blob.id]).unwrap();
    it.store.sync(&[blob.id]).unwrap();
    assert!(!it.large(blob.id).exists(), "it was copied");
    (path, blob)
}

fn is_whole(it: &Fixture, blob: BlobRef) -> bool {
    it.store.read(blob.id, u64::MAX).is_ok_and(|read| read == bytes(2, LARGE))
}

#[test]
fn an_input_is_sent_from_where_it_is() {
    let (a, b) = (Fixture::new(), Fixture::new());
    let (_, blob) = input(&a);
    let mut wire = Vec::new();
    a.store.encode(blob.id, 0, &mut wire).unwrap();
    let mut receiver = b.store.receive(blob.id, blob.len).unwrap();
    receiver.feed(&mut &wire[..]).unwrap();
    receiver.finish().unwrap();
    assert!(is_whole(&b, blob) && !a.large(blob.id).exists());
    a.store.place(blob.id, &a.dir.path().join("placed"), 0o600).unwrap();
    assert!(std::fs::read(a.dir.path().join("placed")).unwrap() == bytes(2, LARGE));
    assert!(!a.large(blob.id).exists(), "it was copied for a task");
}

#[test]
fn who_reads_an_input_while_its_file_is_edited_gets_it_as_it_was() {
    let it = Fixture::new();
    let (path, blob) = input(&it);
    let mut reader = it.store.open_read(blob.id, 0).unwrap();
    let mut read = vec![0; 100_000];
    reader.read_exact(&mut read).unwrap();
    std::fs::write(&path, bytes(3, LARGE)).unwrap();
    reader.read_to_end(&mut read).unwrap();
    assert!(read == bytes(2, LARGE));
    drop(reader);
    // The copy is as durable as any other blob.
    it.store.sync(&[blob.id]).unwrap();
    let it = it.reopen();
    assert!(is_whole(&it, blob) && !it.store.has_lost());
}

#[test]
fn the_next_process_reads_an_input_where_it_is() {
    let it = Fixture::new();
    let (_, blob) = input(&it);
    let it = it.reopen();
    assert!(is_whole(&it, blob) && !it.store.has_lost());
    assert!(!it.large(blob.id).exists(), "it was copied");
}

#[test]
fn an_input_that_was_edited_while_no_process_ran_is_missed() {
    let it = Fixture::new();
    let (path, blob) = input(&it);
    let Fixture { dir, store } = it;
    drop(store);
    std::fs::write(&path, bytes(3, LARGE)).unwrap();
    let store = open(dir.path());
    assert!(!store.has(blob.id) && store.has_lost());
}

#[test]
fn an_owned_input_needs_its_file_no_longer() {
    let it = Fixture::new();
    let (path, blob) = input(&it);
    it.store.own(job(2)).unwrap();
    assert!(it.store.has_lent(), "another job has no part in it");
    it.store.own(job(1)).unwrap();
    assert!(!it.store.has_lent());
    let Fixture { dir, store } = it;
    drop(store);
    std::fs::remove_file(&path).unwrap();
    let it = Fixture { store: open(dir.path()), dir };
    assert!(is_whole(&it, blob));
}

#[test]
fn an_input_that_no_job_wants_is_let_go() {
    let it = Fixture::new();
    let (_, blob) = input(&it);
    it.store.let_go(job(1)).unwrap();
    it.store.sync(&[]).unwrap();
    it.store.sweep(10).unwrap();
    assert!(it.store.has(blob.id), "a job may be on its way");
    it.store.sweep(0).unwrap();
    assert!(!it.store.has(blob.id) && !it.store.has_lent());
}

#[test]
fn a_named_pipe_in_the_place_of_an_input_holds_up_no_start() {
    let it = Fixture::new();
    let (path, blob) = input(&it);
    std::fs::remove_file(&path).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
    let it = it.reopen();
    assert!(!it.store.has(blob.id) && it.store.has_lost());
}
