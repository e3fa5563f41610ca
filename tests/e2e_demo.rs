//! Tests that the demo succeeds on any machine and leaves nothing behind.

use crate::harness::{Cmd, FILCH, LONG, check, procs, tree, until, write_files};

#[test]
fn three_nodes_share_the_files_and_lose_one_of_them() {
    demo(|cmd| cmd);
}

#[test]
fn the_demo_runs_on_an_old_kernel() {
    demo(Cmd::on_old_kernel);
}

fn demo(how: impl Fn(Cmd) -> Cmd) {
    let home = tempfile::Builder::new().prefix("filch-t").tempdir().unwrap();
    let [files, temp] = ["files", "tmp"].map(|name| home.path().join(name));
    std::fs::create_dir(&temp).unwrap();
    write_files(&files, (0..40).map(|n| (format!("d{}/f{n:02}.txt", n % 3), 2_000 * n)));
    let before = tree(&files);
    let done = how(Cmd::new(FILCH))
        .args(["demo", "--json"])
        .arg(&files)
        .env("HOME", home.path())
        .env("TMPDIR", &temp)
        .dir(home.path())
        .run()
        .ok();
    assert_eq!(tree(&files), before, "the files are only read");
    let left = tree(&temp);
    assert!(left.is_empty(), "left behind: {:?}", left.keys());
    until("no process is left", LONG, || {
        let left = procs::of(home.path());
        check(left.is_empty(), left)
    });
    assert!(done.err.contains("alder, birch, cedar have met"), "{done:?}");
    assert!(done.err.contains("the most frequent words of one"), "{done:?}");
    let said = done.json();
    assert!(said["killed"].is_string() && said["wrong"] == 0, "{done:?}");
}
