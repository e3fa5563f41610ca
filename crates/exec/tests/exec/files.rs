//! Tests of directories, inputs, outputs and logs.

use std::fs;
use std::path::Path;

use filch_exec::{Batch, Checker, HostError, tree};
use filch_types::items::Item;
use filch_types::manifest::InFile;
use filch_types::ranges::Range;
use filch_types::result::OutFile;
use filch_types::{
    BlobId, BlobRef, Cause, Content, Manifest, Mode, Outcome, ResultRun, TaskOutput,
};

use crate::world::{With, World, batch, command, eventually, shell};

tests![
    a_program_that_found_a_disk_full_has_not_failed,
    inputs_are_not_writable_through,
    a_large_input_is_copied_again_only_if_a_task_has_touched_it,
    every_attempt_has_a_fresh_private_directory,
    directories_do_not_pile_up,
    only_plain_files_are_collected,
    links_inside_the_directory_are_followed,
    a_task_leaves_what_its_job_declares,
    an_input_directory_gets_no_new_hidden_places,
    no_hidden_place_is_reached_by_way_of_a_file,
    all_kinds_of_outputs_are_taken_by_other_nodes,
    outputs_need_success,
    escaping_and_colliding_paths_fail,
    inline_bytes_are_bounded,
    node_faults_bounce,
    tampered_logs_harm_nobody_else,
];

fn inputs_are_not_writable_through() {
    let mut w = World::new();
    let input = w.store.input("data", b"original", false);
    let mut g = shell("chmod 666 data; echo spoiled >data; cat data");
    g.inputs = vec![input.clone()];
    let out = w.one(&g.job());
    assert_eq!(w.stdout(&out), "spoiled\n");
    assert_eq!(
        w.store.get(&Content::Blob(BlobRef { id: input.blob, len: input.len })),
        b"original"
    );
}

fn a_large_input_is_copied_again_only_if_a_task_has_touched_it() {
    let mut w = World::new();
    let script = "head -c 1 data; stat -c ' %a %w' data
        case $FILCH_TASK in 1) printf b | dd of=data conv=notrunc status=none;; 2) chmod 600 data;; 3) mv data x; touch data;; esac; sleep 0.02";
    let mut g = shell(script).array(0, 1, 6);
    g.inputs = vec![w.store.input("data", &vec![b'a'; 2 << 20], false)];
    let said: Vec<String> =
        w.run(&g.job()).iter().map(|out| w.stdout(out.as_ref().unwrap())).collect();
    assert!(said.iter().all(|line| line.starts_with("a 644 ")), "{said:?}");
    let is_roomy = filch_disk::space(w.dir.path()).is_some_and(|space| space.free > 2 << 30);
    // Not every file system tells when a file was made.
    if is_roomy && !said[0].ends_with("-\n") {
        let same: Vec<bool> = said.windows(2).map(|two| two[0] == two[1]).collect();
        assert_eq!(same, [true, false, false, false, true], "{said:?}");
    }
}

fn every_attempt_has_a_fresh_private_directory() {
    let mut w = World::new();
    let script =
        "ls -A . \"$TMPDIR\" | grep -v : | grep .; stat -c %a . \"$TMPDIR\"; [ \"$PWD\" = \"$HOME\" ] || echo cwd;
        case $((FILCH_TASK % 5)) in 0) touch x .y; touch $TMPDIR/z;; 1) chmod 777 .;; 2) mkdir -p d/.e; chmod 0 d;;
        4) d=$PWD; cd ..; rm -r $d; ln -s /etc $d;; 3) mv ../$(basename $PWD) ../moved$FILCH_TASK;; esac";
    let all = w.run(&shell(script).array(0, 1, 30).job());
    for outcome in &all {
        assert_eq!(w.stdout(outcome.as_ref().unwrap()), "700\n700\n");
    }
}

fn directories_do_not_pile_up() {
    let mut w = World::new();
    w.run(&shell("mkdir -p a/b; echo x >a/b/c; chmod 0 a/b a").array(0, 1, 20).job());
    let slot = w.dir.path().join("work/_0");
    eventually("all are removed", || {
        let left = fs::read_dir(&slot)
            .unwrap()
            .filter(|e| e.as_ref().unwrap().file_type().unwrap().is_dir())
            .count();
        left <= 2
    });
}

fn only_plain_files_are_collected() {
    let mut w = World::new();
    for script in
        [":", "rmdir d; ln -s /etc d; :", "mkfifo d/out", "mv $PWD $PWD.moved; ln -s /etc $HOME"]
    {
        let out = w.one(&shell(script).outputs(&["d/out"]).job());
        assert!(
            matches!(&out, Outcome::Failed(Cause::OutputMissing(p), o) if p == "d/out" && o.files.is_empty()),
            "{script}"
        );
    }
    for (script, why) in [
        ("ln -s /etc/passwd d/out", "leads out of the task's directory, to `/etc/passwd`"),
        ("ln -s none d/out", "there is no `none`"),
        ("mkdir d/out; ln -s /etc/passwd d/out/x", "`d/out/x` is a link that leads out"),
    ] {
        let out = w.one(&shell(script).outputs(&["d/out"]).job());
        let said =
            matches!(&out, Outcome::Failed(Cause::OutputUnusable(said), _) if said.contains(why));
        assert!(said, "{script}: {out:?}");
    }
    for script in ["echo x >d/out", "mkdir d/out"] {
        assert!(w.one(&shell(script).outputs(&["d/out"]).job()).is_success(), "{script}");
    }
}

fn links_inside_the_directory_are_followed() {
    let mut w = World::new();
    let large = "head -c 9000 /dev/zero >other";
    for script in [
        format!("{large}; ln -s ../other d/out"),
        format!("{large}; ln -s $PWD/other d/out"),
        format!("mkdir e; {large}; mv other e/out; rmdir d; ln -s e d; echo >other"),
    ] {
        // The first output is moved away before the second one is taken.
        let out = w.one(&shell(&script).outputs(&["other", "d/out"]).job());
        let files: Vec<_> =
            out.output().files.iter().map(|f| (&*f.path, f.content.len())).collect();
        assert_eq!(files.last(), Some(&("d/out", 9000)), "{script}: {out:?}");
        assert!(out.is_success() && files.len() == 2);
    }
    let out = w.one(&shell("mkdir d e; echo x >e/f; ln -s ../e/f d/f").outputs(&["d"]).job());
    assert!(out.is_success(), "{out:?}");
}

fn a_task_leaves_what_its_job_declares() {
    let w = World::new();
    let items = ["../b/x", "*"].map(|value| Item { values: vec![value.into()], ..Item::default() });
    let inputs = ["src/main.rs", ".cfg/a", "data/"];
    for (outputs, its_own, others) in [
        (vec!["out/{/}.txt"], "out/x.txt", "out out/y.txt out/*.txt .bashrc"),
        (vec!["d", "?e/"], "d d/a d/.a e e/a/b", "da f"),
        (vec!["plots/*.png"], "plots/a.png plots/a.png/b", "plots plots/.a.png plots/d/a.png"),
        (vec!["{/}*"], "x xy", "y"),
        (vec!["s{%}.txt"], "s1.txt s12.txt", "s/1.txt"),
        (
            vec!["+"],
            "a src/main.rs src/lib.rs d/.x .cfg/a",
            ".bashrc .git/hooks/pre-commit d/.git/config .cfg/b",
        ),
    ] {
        let mut step = shell("true").outputs(&outputs).items(&w.store, &items);
        step.inputs = inputs.iter().map(|path| w.store.input(path, b"x", false)).collect();
        let job = step.job();
        let declared = Checker::new(&job, &*w.store).declared(0).unwrap();
        for (paths, want) in [(its_own, true), (others, false)] {
            for path in paths.split(' ') {
                assert_eq!(declared.has(Path::new(path)), want, "{outputs:?} {path}");
            }
        }
        // What the job has said nothing of may be new, but does not replace anything.
        if outputs == ["+"] {
            let new = ["a", "src/lib.rs", "d/.x"]
                .map(|path| declared.is_addition(Path::new(path), false));
            let named =
                ["src/main.rs", "data/x"].map(|path| declared.is_addition(Path::new(path), false));
            assert_eq!((new, named), ([true; 3], [false; 2]));
        }
        // Only what was sent can be removed, and only if all changes come back.
        for (path, sent) in
            [("src/main.rs", true), ("src", true), ("data/x", true), ("src/x", false)]
        {
            assert_eq!(declared.has_removal(Path::new(path)), sent && outputs == ["+"], "{path}");
        }
    }
}

/// Found with a modified member: everything counted as sent if `.` was an input.
fn an_input_directory_gets_no_new_hidden_places() {
    let mut w = World::new();
    let sent = w.dir.path().join("sent");
    for file in [".gitignore", ".git/config", "src/.cfg/a", "src/main.c"] {
        fs::create_dir_all(sent.join(file).parent().unwrap()).unwrap();
        fs::write(sent.join(file), "x").unwrap();
    }
    let taken = ".gitignore .git/config .git/new src/.cfg/b src/.new .named/a .plots/other";
    let mut step = shell(&format!("mkdir -p .named .ssh; echo y | tee {taken} .ssh/keys .profile"));
    step.inputs = vec![w.store.input("./", &packed(&sent), false)];
    let job = step.outputs(&["+", ".named/a", "?.plots/*.png"]).job();
    assert!(w.one(&job).is_success(), "all that an honest node sends is taken");

    let refused = ".profile .ssh/keys src/.git/hooks/x .git/.x/y .filch-failed/j-0/.profile";
    for (paths, want) in [(taken, true), (refused, false)] {
        for path in paths.split(' ') {
            assert_eq!(is_taken(&w, &job, path, b"x"), want, "{path}");
        }
    }
    for (dir, want) in [(".git/new", true), (".ssh", false), ("src/.git", false)] {
        let empty = tempfile::tempdir().unwrap();
        assert_eq!(is_taken(&w, &job, &format!("{dir}/"), &packed(empty.path())), want, "{dir}");
        fs::create_dir_all(empty.path().join(dir)).unwrap();
        assert_eq!(is_taken(&w, &job, "./", &packed(empty.path())), want, "{dir}");
    }
}

/// Found with a modified member: everything below the path of an input file counted as sent.
fn no_hidden_place_is_reached_by_way_of_a_file() {
    let mut w = World::new();
    let mut step = shell("rm data .rc; mkdir -p data/.git .d e; touch data/y; ln -s ../.d e/.l");
    step.inputs = ["data", ".rc"].map(|path| w.store.input(path, b"x", false)).to_vec();
    let job = step.outputs(&["+"]).job();
    let outcome = w.one(&job);
    assert!(outcome.is_success(), "all that an honest node sends is taken: {outcome:?}");

    for (path, want) in [("data/y", true), (".rc", true), ("data/.git/x", false), (".rc/x", false)]
    {
        assert_eq!(is_taken(&w, &job, path, b"x"), want, "{path}");
    }
    let empty = tempfile::tempdir().unwrap();
    assert!(["new/.git/", ".rc/"].iter().all(|dir| !is_taken(
        &w,
        &job,
        dir,
        &packed(empty.path())
    )));
}

/// Returns the archive of a directory.
fn packed(dir: &Path) -> Vec<u8> {
    let mut archive = Vec::new();
    tree::pack(dir, tree::Outside::Follow, &|_| tree::Pick::Take, &mut archive).unwrap();
    archive
}

/// Returns whether other nodes take a result with this one output.
fn is_taken(w: &World, job: &Manifest, path: &str, bytes: &[u8]) -> bool {
    let content = Content::Inline(bytes.to_vec());
    let files = vec![OutFile { path: path.into(), mode: Mode::PLAIN, content }];
    let outcome = Outcome::Success(TaskOutput { files, ..TaskOutput::default() });
    Checker::new(job, &*w.store).check(&[ResultRun::one(0, 1, 5, outcome)]).is_ok()
}

fn all_kinds_of_outputs_are_taken_by_other_nodes() {
    let mut w = World::new();
    let script = "mkdir -p plots other .cache; echo a > plots/a.png; echo b > other/b; echo c > .cache/c
        ln -s ../other/b plots/b.png; ln -s a.png plots/c.png; echo changed > .cfg; rm gone; ln -s other/b link";
    for (outputs, want) in [
        (vec!["plots/*.png", "other", "?none"], "other/b plots/a.png plots/b.png plots/c.png"),
        (vec!["+"], ".cfg gone link other other/b plots plots/a.png plots/b.png plots/c.png"),
    ] {
        let mut step = shell(script).outputs(&outputs);
        step.inputs = [".cfg", "gone"].map(|path| w.store.input(path, b"x", false)).to_vec();
        // `one` has them checked as other nodes do.
        let outcome = w.one(&step.job());
        let mut found = Vec::new();
        for file in &outcome.output().files {
            let dir = Path::new(&file.path);
            let packed = w.store.get(&file.content);
            let mut add = |path: &Path, _, _: tree::Node<'_>| {
                let path = dir.join(path);
                found.push(path.strip_prefix(".").unwrap_or(&path).display().to_string());
                Ok(())
            };
            tree::each(&*packed, &mut add).unwrap();
        }
        found.sort();
        assert_eq!(found.join(" "), want);
    }
}

fn outputs_need_success() {
    let mut w = World::new();
    let out = w.one(&shell("echo x >out; exit 1").outputs(&["out"]).job());
    assert!(matches!(&out, Outcome::Failed(Cause::Exit(1), o) if o.files.is_empty()));
}

fn escaping_and_colliding_paths_fail() {
    let mut w = World::new();
    let item = |v: &str| Item { values: vec![v.into()], ..Item::default() };
    let g = command(&["true"])
        .items(&w.store, &[item("../x"), item("/etc/x"), item("")])
        .outputs(&["{}"]);
    for outcome in w.run(&g.job()) {
        assert!(matches!(outcome, Ok(Outcome::Failed(Cause::OutputMissing(_), _))), "{outcome:?}");
    }
    let mut g = command(&["true"]);
    g.inputs = vec![w.store.input("a", b"1", false), w.store.input("a/b", b"2", false)];
    let out = w.one(&g.job());
    assert!(
        matches!(&out, Outcome::Failed(Cause::Function(why), _) if why.contains("lies below `a`"))
    );
    let mut g = command(&["true"]).outputs(&["a/b"]);
    g.inputs = vec![w.store.input("a", b"1", false)];
    assert!(matches!(w.one(&g.job()), Outcome::Failed(Cause::OutputMissing(_), _)));
}

fn inline_bytes_are_bounded() {
    let mut w = World::new();
    let script =
        "head -c 4000 /dev/zero; for i in 1 2 3 4 5 6 7 8; do head -c 4000 /dev/zero >o$i; done";
    let out =
        w.one(&shell(script).outputs(&["o1", "o2", "o3", "o4", "o5", "o6", "o7", "o8"]).job());
    assert!(
        out.output().inline_len() <= filch_types::limits::INLINE_RESULT + 100,
        "{}",
        out.output().inline_len()
    );
    assert_eq!(out.output().blobs().count(), 5);
    assert!(out.output().files.iter().all(|f| f.content.len() == 4000));
}

fn node_faults_bounce() {
    let mut w = World::new();
    let mut g = command(&["true"]).array(0, 1, 2);
    g.inputs = vec![InFile {
        path: "x".into(),
        blob: BlobId([9; 32]),
        len: 1,
        mode: Mode::PLAIN,
        moved: false,
    }];
    let all = w.run(&g.job());
    assert!(
        all.iter().all(|r| r.as_ref().is_err_and(|why| why.contains("input unavailable: x"))),
        "{all:?}"
    );
    *w.store.on_keep.lock().unwrap() =
        Some(Box::new(|_| Err(HostError::Full("1 MiB left".into()))));
    let all = w.run(&shell("head -c 9000 /dev/zero >out").outputs(&["out"]).array(0, 1, 3).job());
    let full = |r: &Result<Outcome, String>| matches!(r, Ok(Outcome::Failed(Cause::Fault(why), _)) if why.contains("disk is full"));
    assert!(all.iter().all(full), "counted, so that it ends: {all:?}");
}

fn tampered_logs_harm_nobody_else() {
    let mut w = World::new();
    for script in [
        "echo kept; rm ../stdout; ln -s /etc/passwd ../stdout",
        "echo kept; ln ../stdout mine; ln ../stderr mine2",
        "echo kept; mv ../stdout gone; echo other >../stdout",
    ] {
        let out = w.one(&shell(script).job());
        assert_eq!(w.stdout(&out), "kept\n", "{script}");
        let out = w.one(&shell("echo next").job());
        assert_eq!((w.stdout(&out).as_str(), w.stderr(&out).as_str()), ("next\n", ""), "{script}");
    }
    // The task in between never reaches the spawner, which still has the files of the first one.
    let long = Item { values: vec!["x".repeat(60_000)], ..Item::default() };
    w.one(&shell("rm ../stdout").job());
    assert!(!w.one(&command(&["{}"; 80]).items(&w.store, &[long]).job()).is_success());
    let out = w.one(&shell("echo next").job());
    assert_eq!(w.stdout(&out), "next\n");
}

/// The disk of the task's directory has room when the program ends.
fn a_program_that_found_a_disk_full_has_not_failed() {
    let (w, all) = (World::new(), Range::new(0, 1));
    for (script, fault) in [
        ("yes before | head -n 100000 >&2; echo x > /dev/full", true),
        ("cat /proc/version > /dev/full", true),
        ("echo x > /dev/full; true", false),
        ("echo full >&2; exit 1", false),
    ] {
        // Later attempts are not believed on a disk with much room.
        w.exec.start(Batch { attempt: 2, ..batch(1, &shell(script).job(), all) });
        let out = w.gather(&[(1, all)]).remove(&1).unwrap().remove(0).unwrap();
        let found = matches!(&out, Outcome::Failed(Cause::Fault(why), _) if why.contains("a disk was full"));
        assert_eq!(found, fault, "{script}: {out:?}");
    }
}
