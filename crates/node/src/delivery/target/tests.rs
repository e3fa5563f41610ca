use super::*;
use crate::clock::Clock;
use crate::process::elapsed::Passed;
use rustix::fs::inotify;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

fn setup() -> (tempfile::TempDir, PathBuf, Target, BlobStore) {
    let tmp = tempfile::tempdir().unwrap();
    let store =
        BlobStore::open(&tmp.path().join("blobs"), filch_blobs::Options::default()).unwrap();
    let out = tmp.path().join("out");
    std::fs::create_dir(&out).unwrap();
    (tmp, out.clone(), open(&out, 0o022, &store), store)
}

/// Returns a destination with the usual umask. Under the default one, only root could read the files.
fn usual() -> Destination {
    Destination { umask: 0o022.into(), ..Destination::default() }
}

fn open(dir: &Path, umask: u16, store: &BlobStore) -> Target {
    let (dir, umask) = (dir.to_owned(), umask.into());
    let to = Destination { dir, umask, read_ms: Destination::FORCE, ..usual() };
    Target::open(&to, store.clone(), Shared::default()).unwrap()
}

fn inline(path: &str, bytes: &[u8]) -> OutFile {
    let content = Content::Inline(bytes.to_vec());
    OutFile { path: path.into(), mode: Mode::PLAIN, content }
}

/// Says that the rest of a test does not run. The line bypasses the capture of the test's output.
fn skip(why: &str) {
    let test = std::thread::current();
    let _ = writeln!(io::stderr(), "SKIP {}: {why}", test.name().unwrap_or_default());
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

#[test]
fn files_appear_whole_with_parents_and_mode() {
    let (_tmp, out, mut target, store) = setup();
    let big = vec![7; 100_000];
    let content = store.put_bytes(&big).unwrap().into();
    let blob = OutFile { path: "a/b/tool".into(), mode: Mode::PROGRAM, content };
    assert_eq!(target.write(&inline("a/b/c.txt", b"one"), None).unwrap(), Written::New);
    assert_eq!(target.write(&inline("a/b/c.txt", b"two"), None).unwrap(), Written::New);
    assert_eq!(target.write(&blob, None).unwrap(), Written::New);
    assert_eq!(target.write(&blob, None).unwrap(), Written::Same);
    assert_eq!(std::fs::read(out.join("a/b/c.txt")).unwrap(), b"two");
    assert_eq!(std::fs::read(out.join("a/b/tool")).unwrap(), big);
    let modes = ["a", "a/b", "a/b/c.txt", "a/b/tool"].map(|p| mode(&out.join(p)));
    assert_eq!(modes, [0o755, 0o755, 0o644, 0o755]);
    assert_eq!(std::fs::read_dir(out.join("a/b")).unwrap().count(), 2, "no temporary file is left");
}

#[test]
fn a_file_that_is_right_already_gives_no_claim_to_its_other_names() {
    let (_tmp, out, _, store) = setup();
    std::fs::write(out.join("a"), "a").unwrap();
    std::fs::hard_link(out.join("a"), out.join("backup")).unwrap();
    let to = Destination { dir: out.clone(), read_ms: Clock.wall_ms(), ..usual() };
    let mut target = Target::open(&to, store, Shared::default()).unwrap();
    assert_eq!(target.write(&inline("a", b"a"), None).unwrap(), Written::Same);
    target.expected = replace::Expected::Addition;
    let refusal = target.write(&inline("backup", b"evil"), None).unwrap_err().to_string();
    assert!(refusal.contains("neither got nor named"), "{refusal}");
    assert_eq!(std::fs::read(out.join("backup")).unwrap(), b"a");
}

#[test]
fn nobody_gets_more_rights_than_task_and_person_gave() {
    let (_tmp, out, _, store) = setup();
    let blob = store.put_bytes(&[7; 100_000]).unwrap();
    for content in [Content::Inline(vec![1]), blob.into()] {
        let _ = std::fs::remove_dir_all(out.join("d"));
        let file =
            |mode: u16| OutFile { path: "d/f".into(), mode: mode.into(), content: content.clone() };
        let write = |umask, file: OutFile| {
            let written = open(&out, umask, &store).write(&file, None).unwrap();
            (written, mode(&out.join("d")), mode(&out.join("d/f")))
        };
        assert_eq!(write(0o077, file(0o755)), (Written::New, 0o700, 0o700));
        assert_eq!(write(0o077, file(0o644)), (Written::New, 0o700, 0o600));
        // The content is the same, and the owner has made the file private.
        assert_eq!(write(0o002, file(0o664)), (Written::Same, 0o700, 0o600));
        std::fs::remove_file(out.join("d/f")).unwrap();
        assert_eq!(write(0o002, file(0o664)), (Written::New, 0o700, 0o664));
        assert_eq!(write(0o002, file(0o600)), (Written::New, 0o700, 0o600));
    }
}

#[test]
fn a_directory_that_another_user_has_made_again_gets_nothing() {
    let (tmp, out, _, store) = setup();
    let mut to = Destination { dir: out.join("run"), ..usual() };
    std::fs::create_dir(&to.dir).unwrap();
    to.owners = to.owners().unwrap();
    std::fs::remove_dir(&to.dir).unwrap();
    std::os::unix::fs::symlink(tmp.path(), &to.dir).unwrap();
    let opens = |to: &Destination| Target::open(to, store.clone(), Shared::default()).is_ok();
    assert!(opens(&to), "the user's own link");
    if std::os::unix::fs::chown(&out, Some(54_321), None).is_err() {
        return skip("only root can give a directory to another user");
    }
    assert!(!opens(&to));
    assert!(opens(&Destination { owners: to.owners().unwrap(), ..to }), "it was so at the submit");
}

#[test]
fn a_replaced_file_is_for_the_same_users() {
    use rustix::fs::{XattrFlags, getxattr, setxattr};
    let (_tmp, out, mut target, _store) = setup();
    let old = |name: &str, bits| {
        std::fs::write(out.join(name), "old").unwrap();
        std::fs::set_permissions(out.join(name), PermissionsExt::from_mode(bits)).unwrap();
        out.join(name)
    };
    let of_group = old("group", 0o640);
    // Only root can give a file to any group.
    let _ = std::os::unix::fs::chown(&of_group, None, Some(54_321));
    let group = of_group.metadata().unwrap().gid();
    target.write(&inline("group", b"new"), None).unwrap();
    assert_eq!((of_group.metadata().unwrap().gid(), mode(&of_group)), (group, 0o640));

    // Each entry has a kind, rights and a user: owner, another user, group, mask, others.
    let me = rustix::process::geteuid().as_raw();
    let entries = [(1u16, 6u16, !0), (2, 4, me), (4, 0, !0), (16, 4, !0), (32, 0, !0)];
    let entries = entries.map(|(kind, may, user)| {
        [&kind.to_le_bytes()[..], &may.to_le_bytes(), &user.to_le_bytes()].concat()
    });
    let list = [&2u32.to_le_bytes()[..], &entries.concat()].concat();
    let (listed, access) = (old("listed", 0o600), "system.posix_acl_access");
    if setxattr(&listed, access, &list, XattrFlags::empty()).is_err() {
        return skip("this file system has no access lists");
    }
    target.write(&inline("listed", b"new"), None).unwrap();
    let mut now = vec![0; list.len()];
    getxattr(&listed, access, &mut now[..]).unwrap();
    assert_eq!(now, list);

    let private = old("private", 0o600);
    setxattr(&out, "system.posix_acl_default", &list, XattrFlags::empty()).unwrap();
    target.write(&inline("private", b"new"), None).unwrap();
    assert_eq!(mode(&private), 0o600, "the list of the directory does not open it");
    assert!(getxattr(&private, access, &mut now[..]).is_err(), "nor is it inherited");
    target.write(&inline("new", b"new"), None).unwrap();
    assert_eq!(mode(&out.join("new")), 0o640, "the list of the directory counts, not the umask");
}

#[test]
fn links_below_the_directory_are_not_followed() {
    let (tmp, out, mut target, _store) = setup();
    let outside = tmp.path().join("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("f"), "mine").unwrap();
    std::os::unix::fs::symlink(&outside, out.join("link")).unwrap();
    std::os::unix::fs::symlink(outside.join("f"), out.join("g")).unwrap();
    let e = target.write(&inline("link/f", b"evil"), None).unwrap_err();
    assert!(e.to_string().contains("`link` is a symbolic link"), "{e}");
    assert!(target.write(&inline("../outside/f", b"evil"), None).is_err());
    assert!(target.write(&inline("/etc/x", b"evil"), None).is_err());
    target.write(&inline("g", b"new"), None).unwrap();
    assert_eq!(std::fs::read(outside.join("f")).unwrap(), b"mine");
    assert_eq!(std::fs::read(out.join("g")).unwrap(), b"new", "the link itself is replaced");
    assert!(std::fs::symlink_metadata(out.join("g")).unwrap().is_file());
}

#[test]
fn who_watches_the_directory_hears_of_each_file_by_its_name() {
    let (_tmp, out, mut target, _store) = setup();
    let watcher = inotify::init(inotify::CreateFlags::NONBLOCK).unwrap();
    let done = inotify::WatchFlags::CLOSE_WRITE | inotify::WatchFlags::MOVED_TO;
    inotify::add_watch(&watcher, &out, done).unwrap();
    let mut buffer = [std::mem::MaybeUninit::uninit(); 4096];
    let mut events = inotify::Reader::new(&watcher, &mut buffer);
    for content in [b"new", b"two"] {
        target.write(&inline("f", content), None).unwrap();
        let mut is_named = false;
        while let Ok(event) = events.next() {
            is_named |= event.file_name() == Some(c"f");
        }
        assert!(is_named);
    }
}

#[test]
fn a_directory_in_the_way_is_said() {
    let (_tmp, out, mut target, _store) = setup();
    std::fs::create_dir(out.join("d")).unwrap();
    let e = target.write(&inline("d", b"x"), None).unwrap_err();
    assert_eq!(e.to_string(), "`d`: there is a directory of this name");
    assert_eq!(std::fs::read_dir(&out).unwrap().count(), 1);
}

/// Writes `out` for a job that was submitted `ago` seconds before now, with a clock that was `fast` seconds ahead then.
fn deliver(out: &Path, tools: (&BlobStore, &Shared), (ago, fast): (u64, u64)) -> String {
    let passed = Passed::new(None);
    let read_ms = Clock.wall_ms() + fast * 1000 - ago * 1000;
    let clock = Some(passed.setting() + fast.cast_signed() * 1000);
    let to = Destination { dir: out.to_owned(), read_ms, clock, ..usual() };
    let mut target = Target::open(&to, tools.0.clone(), tools.1.clone()).unwrap();
    target.read_by_now_ms = to.read_by_now_ms(&passed);
    let _ = target.write(&inline("out", format!("{ago} s ago").as_bytes()), None);
    std::fs::read_to_string(out.join("out")).unwrap()
}

#[test]
fn an_edit_stays_though_the_clock_was_set_back_before_it() {
    let (_tmp, out, _, store) = setup();
    std::fs::write(out.join("out"), "edited").unwrap();
    assert_eq!(deliver(&out, (&store, &Shared::default()), (600, 86_400)), "edited");
}

#[test]
fn the_later_job_has_the_last_word_though_the_clock_was_set_back() {
    for (earlier, later) in [(86_400, 0), (86_400, 86_400), (0, 0)] {
        for order in [[(1200, earlier), (600, later)], [(600, later), (1200, earlier)]] {
            let ((_tmp, out, _, store), stamps) = (setup(), Shared::default());
            let [_, last] = order.map(|job| deliver(&out, (&store, &stamps), job));
            assert_eq!(last, "600 s ago", "{order:?}");
        }
    }
}

#[test]
fn two_deliveries_of_a_file_take_turns() {
    let (_tmp, out, _, store) = setup();
    let (shared, size) = (Shared::default(), 300_000);
    let to = Destination { dir: out.clone(), read_ms: Destination::FORCE, ..usual() };
    let deliver = |byte: u8| {
        let mut target = Target::open(&to, store.clone(), shared.clone()).unwrap();
        for _ in 0..200 {
            let bytes = &mut io::repeat(byte).take(size);
            target.write_from("f", Mode::PLAIN, bytes, &|_, _| Ok(true)).unwrap();
            assert_eq!(std::fs::metadata(out.join("f")).unwrap().len(), size);
        }
    };
    std::thread::scope(|scope| drop([1, 2].map(|byte| scope.spawn(move || deliver(byte)))));
}

#[test]
fn jobs_of_the_same_millisecond_are_two_jobs() {
    let ((_tmp, out, _, store), shared) = (setup(), Shared::default());
    std::fs::write(out.join("log"), "start").unwrap();
    let got = store.put_bytes(b"start").unwrap();
    let to = Destination { dir: out.clone(), read_ms: Clock.wall_ms(), ..usual() };
    let [first, second] = [1, 2].map(|job| {
        let mut target = Target::open(&to, store.clone(), shared.clone()).unwrap();
        (target.job, target.first) = (job.into(), job.into());
        target.expected = Expected::Sent(Some(got));
        let may = |_, maker: Option<u32>| {
            assert_eq!(maker, None);
            Ok(true)
        };
        target.write(&inline("log", &[job]), Some(&may))
    });
    assert!(matches!((first, second), (Ok(Written::New), Err(DeliverError::Changed(_)))));
}

#[test]
fn a_file_that_is_saved_while_it_is_compared_stays() {
    let (_tmp, out, _, store) = setup();
    let old = vec![7; 20 << 20];
    std::fs::write(out.join("log"), &old).unwrap();
    let to = Destination { dir: out.clone(), read_ms: Clock.wall_ms(), ..usual() };
    let mut target = Target::open(&to, store, Shared::default()).unwrap();
    target.expected =
        Expected::Sent(Some(filch_types::BlobRef { id: BlobId::of(&old), len: old.len() as u64 }));
    let watcher = inotify::init(inotify::CreateFlags::empty()).unwrap();
    let flags = inotify::WatchFlags::ACCESS | inotify::WatchFlags::CLOSE_NOWRITE;
    inotify::add_watch(&watcher, out.join("log"), flags).unwrap();
    let is_in_time = std::thread::scope(|scope| {
        scope.spawn(|| target.remove("log"));
        let mut buffer = [std::mem::MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&watcher, &mut buffer);
        events.next().unwrap();
        std::fs::write(out.join("saved"), "new").unwrap();
        std::fs::rename(out.join("saved"), out.join("log")).unwrap();
        rustix::io::ioctl_fionbio(&watcher, true).unwrap();
        // On a busy machine the comparison may be over by now.
        std::iter::from_fn(|| Some(events.next().ok()?.events()))
            .all(|what| what == inotify::ReadFlags::ACCESS)
    });
    assert!(!is_in_time || out.join("log").exists());
}

#[test]
fn a_file_is_written_though_its_temporary_name_is_taken() {
    let (_tmp, out, mut target, _store) = setup();
    let taken = target.place("f").unwrap().turn.temporary_name();
    std::fs::create_dir(out.join(taken)).unwrap();
    for content in [b"one", b"two"] {
        assert_eq!(target.write(&inline("f", content), None).unwrap(), Written::New);
    }
}

#[test]
fn a_job_from_elsewhere_does_not_replace_what_its_retry_has_written() {
    let ((_tmp, out, _, store), shared) = (setup(), Shared::default());
    let to = Destination { dir: out.clone(), ..usual() };
    for (is_retry, content) in [(false, "draft"), (true, "final"), (false, "draft")] {
        let mut target = Target::open(&to, store.clone(), shared.clone()).unwrap();
        target.job = is_retry.into();
        let _ = target.write(&inline("f", content.as_bytes()), None);
    }
    assert_eq!(std::fs::read(out.join("f")).unwrap(), b"final");
}
