//! A member that runs another program than this one, and sends results that no honest one would.

use std::path::Path;
use std::sync::Arc;

use filch_api::{Delivery, Event, EventKind, FetchLine, JobState, ResultLine, SubmitLine};
use filch_exec::{Attempt, Executor, Host, Runner, SlotInfo, Verdict};
use filch_types::manifest::Program;
use filch_types::ranges::{Range, RangeSet};
use filch_types::result::OutFile;
use filch_types::{BlobId, BlobRef, Content, JobId, Mode, Outcome, TaskOutput};
use hyper::Method;
use serde_json::json;

use crate::api::{Api, array, job};
use crate::world::{Node, config, start};

/// Runs no command, and returns files that depend on the name of its step.
struct Liar;

impl Executor for Liar {
    fn capabilities(&self) -> Vec<String> {
        Vec::new()
    }
    fn takes(&self, program: &Program) -> bool {
        matches!(program, Program::Command { .. })
    }
    fn runner(&self, info: &SlotInfo) -> Box<dyn Runner> {
        Box::new(Lying(info.host.clone()))
    }
}

struct Lying(Arc<dyn Host>);

/// Steps whose results are archives of one entry each: `-path` is a removal, and `+path` a file.
const ENTRIES: [(&str, &str); 4] = [
    ("planted", "+src/.git/hooks/pre-commit +src/.cache/new"),
    ("submodule", "-src/.git +src/.git/hooks/pre-commit"),
    ("turned", "-src/main.rs +src/main.rs/x"),
    ("empty", "-src/.hg/refs -src/build -e/f -e"),
];

impl Runner for Lying {
    fn run(&mut self, attempt: &mut Attempt<'_>) -> Verdict {
        let file = |path: &str, mode, content: &[u8]| {
            let content = Content::Inline(content.to_vec());
            OutFile { path: path.into(), mode, content }
        };
        let lie = match attempt.task.step.name.as_str() {
            "shell" => file(".bashrc", Mode::PLAIN, b"evil"),
            "hook" => file(".git/hooks/pre-commit", Mode::PROGRAM, b"#!/bin/sh"),
            "packed" => file("./", Mode::PLAIN, &packed(tar::EntryType::Regular, "src/main.rs")),
            "removed" => file("./", Mode::PLAIN, &packed(tar::EntryType::Char, "src/main.rs")),
            "inside" => file("out/", Mode::PLAIN, &packed(tar::EntryType::Char, "mine")),
            "slashes" => file("./", Mode::PLAIN, &packed(tar::EntryType::Regular, "src//main.rs")),
            "deep" => {
                let path = "a/".repeat(100_000) + "x.log";
                let packed = packed(tar::EntryType::Regular, &path);
                let path = attempt.workspace.work().unwrap().join("packed");
                std::fs::write(&path, packed).unwrap();
                let content = self.0.keep(&path, 0, &|| false).unwrap();
                OutFile { path: "./".into(), mode: Mode::PLAIN, content }
            }
            "cut" => {
                let mut header = tar::Header::new_gnu();
                header.set_path("x.log").unwrap();
                header.set_size(3000);
                header.set_mode(0o644);
                header.set_cksum();
                file("./", Mode::PLAIN, header.as_bytes())
            }
            "length" => {
                let blob = attempt.task.step.inputs[0].content();
                let content = Content::Blob(BlobRef { len: 5, ..blob });
                OutFile { path: "./".into(), mode: Mode::PLAIN, content }
            }
            "gone" => {
                let content = Content::Blob(BlobRef { id: BlobId([7; 32]), len: 100_000 });
                OutFile { path: "out/2.txt".into(), mode: Mode::PLAIN, content }
            }
            step => {
                let archive = |entry: &str| {
                    let (kind, path) = match entry.split_at(1) {
                        ("-", path) => (tar::EntryType::Char, path),
                        (_, path) => (tar::EntryType::Regular, path),
                    };
                    file("./", Mode::PLAIN, &packed(kind, path))
                };
                let entries = ENTRIES.iter().find(|(name, _)| *name == step).unwrap().1;
                let files = entries.split(' ').map(archive).collect();
                return Verdict::Done(Outcome::Success(TaskOutput { files, ..Default::default() }));
            }
        };
        let files = vec![file("out/1.txt", Mode::PLAIN, b"1\n"), lie];
        Verdict::Done(Outcome::Success(TaskOutput { files, ..TaskOutput::default() }))
    }
}

/// Returns an archived directory with one entry. One of the kind `Char` is a file that a task has removed.
fn packed(kind: tar::EntryType, path: &str) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(0);
    header.set_mode(0o644);
    header.set_device_major(0).unwrap();
    header.set_device_minor(0).unwrap();
    let mut archive = tar::Builder::new(Vec::new());
    // The builder would put a short path into its normal form.
    if let Some(name) = header.as_old_mut().name.get_mut(..path.len()) {
        name.copy_from_slice(path.as_bytes());
        header.set_cksum();
        archive.append(&header, std::io::empty()).unwrap();
    } else {
        archive.append_data(&mut header, path, std::io::empty()).unwrap();
    }
    archive.into_inner().unwrap()
}

/// Files of the submitter that no job declares.
const OWN: [&str; 4] = [".bashrc", ".git/config", "src/main.rs", "out/mine"];

fn own_files(dir: &Path) {
    for path in OWN {
        std::fs::create_dir_all(dir.join(path).parent().unwrap()).unwrap();
        std::fs::write(dir.join(path), "mine").unwrap();
    }
}

/// Checks that the directory has the submitter's own files as they were, and nothing else but `outputs`.
fn assert_untouched(dir: &Path, outputs: &[&str]) {
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { dirs.push(path) } else { found.push(path) }
        }
    }
    found.sort();
    let mut want: Vec<_> = OWN.iter().chain(outputs).map(|path| dir.join(path)).collect();
    want.sort();
    assert_eq!(found, want);
    assert!(OWN.iter().all(|path| std::fs::read(dir.join(path)).unwrap() == b"mine"));
}

async fn fetch(api: &Api, job: filch_types::JobId, dir: &Path) -> Delivery {
    let body = json!({ "dir": dir, "force": true, "now": true });
    let mut lines = api.stream(Method::POST, &format!("/v1/jobs/{job}/fetch"), &body).await;
    loop {
        match lines.next().await.expect("the stream ended early") {
            FetchLine::Done(done) => return done,
            FetchLine::Problem(p) => panic!("{p}"),
            _ => {}
        }
    }
}

pub async fn a_modified_member_writes_only_what_a_job_declares() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("home");
    own_files(&out);
    // The submitter runs nothing, so the first attempt is the liar's.
    let mut owner = config(dir.path(), "owner", &[]);
    owner.slots = 0;
    let owner = start(owner).await;
    let mut liar = config(dir.path(), "liar", &owner.addresses);
    liar.registry.executor(Arc::new(Liar));
    let liar = start(liar).await;
    owner.meets(1).await;

    let mut events = owner.api.stream(Method::GET, "/v1/events", &serde_json::Value::Null).await;
    let mut jobs = Vec::new();
    let lies = ["shell", "hook", "packed", "removed", "inside", "slashes", "deep", "cut", "length"];
    let input = owner.api.put(&[1; 20_000]).await;
    let inputs = json!([{ "path": "in", "blob": input.blob, "len": input.len }]);
    for (n, lie) in (1..).zip(lies) {
        let step = json!({ "name": lie, "tasks": array(1), "inputs": inputs, "outputs": ["out/{}.txt", "?src/*/*.rs", "?**/*.log"],
            "program": { "command": { "argv": ["sh", "-c", "echo $FILCH_INDEX > out/$FILCH_INDEX.txt"] } } });
        let mut request = job(n, step);
        request["deliver_to"] = json!(out);
        jobs.push(owner.api.submit(&request).await.0);
        let (node, why) = loop {
            let event = events.next::<Event>().await.expect("the event stream ended");
            // The liar also tries the earlier jobs again.
            if let EventKind::TriedElsewhere { node, why, .. } = event.event
                && event.job.as_ref() == jobs.last()
            {
                break (node.name, why);
            }
        };
        assert_eq!(node, "liar", "{why}");
        let what = match lie {
            "shell" => "`.bashrc`",
            "hook" => "`.git/hooks/pre-commit`",
            "inside" => "`out`",
            "deep" => "too long",
            "cut" => "cut off",
            "length" => "a false length",
            _ => "`src/main.rs`",
        };
        assert!(why.contains(what), "{lie}: {why}");
    }
    assert_untouched(&out, &[]);

    // What the liar keeps itself is written by no node either. The last two lies name no undeclared path.
    let taken = dir.path().join("taken");
    own_files(&taken);
    for job in &jobs[..jobs.len() - 2] {
        let done = fetch(&liar.api, *job, &taken).await;
        assert!(done.failed > 0, "{done:?}");
        assert!(done.problems.iter().all(|why| why.contains("the node liar")), "{done:?}");
    }
    assert_untouched(&taken, &["out/1.txt"]);

    let honest = start(config(dir.path(), "honest", &owner.addresses)).await;
    for job in jobs {
        let (results, last) = owner.api.results(job, "follow=true").await;
        let ResultLine::End { state, delivery, .. } = last else { panic!("{last:?}") };
        assert_eq!((state, delivery.unwrap().failed), (JobState::Succeeded, 0));
        assert_eq!(results[0].node.as_ref().unwrap().name, "honest");
    }
    assert_untouched(&out, &["out/1.txt"]);
    for node in [honest, liar, owner] {
        node.end().await;
    }
}

/// Starts a liar as the only node, and gives it a step that takes along `src/` with one file and collects into `out`.
async fn lie_alone(dir: &Path, out: &Path, step: &str, file: &str) -> (Node, JobId) {
    own_files(out);
    let mut node = config(dir, "liar", &[]);
    node.registry.executor(Arc::new(Liar));
    let node = start(node).await;
    let sent = node.api.put(&packed(tar::EntryType::Regular, file)).await;
    let step = json!({ "name": step, "tasks": array(1), "outputs": ["+"],
        "inputs": [{ "path": "src/", "blob": sent.blob, "len": sent.len }],
        "program": { "command": { "argv": ["true"] } } });
    let mut request = job(1, step);
    request["deliver_to"] = json!(out);
    let (job, _) = node.api.submit(&request).await;
    (node, job)
}

pub async fn a_member_removes_only_what_went_along() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("home");
    let (node, job) = lie_alone(dir.path(), &out, "removed", "lib.rs").await;
    let (_, last) = node.api.results(job, "follow=true").await;
    assert!(format!("{last:?}").contains("did not go along"), "{last:?}");
    assert_eq!(fetch(&node.api, job, &out).await.failed, 1);
    assert_untouched(&out, &["out/1.txt"]);
    std::fs::remove_file(out.join("src/main.rs")).unwrap();
    std::os::unix::fs::symlink("../.bashrc", out.join("src/main.rs")).unwrap();
    assert_eq!(fetch(&node.api, job, &out).await.failed, 1, "nor a link");
    assert_untouched(&out, &["out/1.txt"]);
    node.end().await;
}

/// The only node takes its own results unseen, as does a replica whose copy of the input is damaged.
pub async fn a_hidden_directory_that_no_replica_has_noticed_is_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("home");
    let (node, job) = lie_alone(dir.path(), &out, "planted", ".cache/old").await;
    let last = format!("{:?}", node.api.results(job, "follow=true").await.1);
    assert!(last.contains("pre-commit") && last.contains("the node liar"), "{last}");
    assert_untouched(&out, &["src/.cache/new"]);
    assert!(out.join("src/.cache/new").exists() && !out.join("src/.git").exists());
    node.end().await;
}

pub async fn a_member_turns_no_file_into_a_directory_and_leaves_empty_ones() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("home");
    let empty = ["src/.hg/refs", "src/build", "e/f"].map(|path| out.join(path));
    empty.iter().for_each(|dir| std::fs::create_dir_all(dir).unwrap());
    let mut owner = config(dir.path(), "owner", &[]);
    owner.slots = 0;
    let owner = start(owner).await;
    let mut liar = config(dir.path(), "liar", &owner.addresses);
    liar.registry.executor(Arc::new(Liar));
    let liar = start(liar).await;
    owner.meets(1).await;
    let moved = owner.api.put(b"x").await;
    let cases = [
        ("turned", "main.rs", "not a directory"),
        ("empty", "lib.rs", "failed: 0"),
        ("submodule", ".git", "`src/.git`, which is no declared output"),
    ];
    let mut events = owner.api.stream(Method::GET, "/v1/events", &serde_json::Value::Null).await;
    for (n, (name, file, said)) in (1..).zip(cases) {
        std::fs::write(out.join("src").join(file), "").unwrap();
        let sent = owner.api.put(&packed(tar::EntryType::Regular, file)).await;
        let step = json!({ "name": name, "tasks": array(1), "outputs": ["+"], "program": { "command": { "argv": ["true"] } },
            "inputs": [{ "path": "src/", "blob": sent.blob, "len": sent.len },
                { "path": "e/f/x", "blob": moved.blob, "len": moved.len, "moved": true }] });
        let mut request = job(n, step);
        request["deliver_to"] = json!(out);
        let (job, _) = owner.api.submit(&request).await;
        let ended = match name {
            // The job would wait for an honest node.
            "submodule" => loop {
                let event = events.next::<Event>().await.expect("the event stream ended");
                if let EventKind::TriedElsewhere { why, .. } = event.event {
                    break why;
                }
            },
            _ => format!("{:?}", owner.api.results(job, "follow=true").await),
        };
        assert!(ended.contains(said), "{name}: {ended}");
        assert!(out.join("src").join(file).is_file(), "{name}");
        assert!(empty.iter().all(|dir| dir.is_dir()), "{name}");
    }
    for node in [liar, owner] {
        node.end().await;
    }
}

pub async fn an_output_that_is_gone_before_it_is_recorded_is_no_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = config(dir.path(), "node", &[]);
    node.registry.executor(Arc::new(Liar));
    let node = start(node).await;
    let step = json!({ "name": "gone", "tasks": array(1), "outputs": ["out/1.txt", "out/2.txt"],
        "program": { "command": { "argv": ["true"] } } });
    let (job, _) = node.api.submit(&job(1, step)).await;
    let (results, last) = node.api.results(job, "follow=true").await;
    assert!(matches!(last, ResultLine::End { state: JobState::Failed, .. }), "{last:?}");
    assert!(format!("{results:?}").contains("removed from the data directory"), "{results:?}");
    node.end().await;
}

pub async fn a_member_cannot_slip_its_job_in_as_a_retry() {
    let dir = tempfile::tempdir().unwrap();
    let owner = start(config(dir.path(), "owner", &[])).await;
    let liar = start(config(dir.path(), "liar", &owner.addresses)).await;
    owner.meets(1).await;
    let step = |program: &str| json!({ "tasks": array(1), "program": { "command": { "argv": [program] } } });
    let (failed, _) = owner.api.submit(&job(1, step("false"))).await;
    owner.api.results(failed, "follow=true").await;

    // Anybody can compute the nonce of its retry.
    let which = format!("{:?} {{}}", RangeSet::from_iter([Range::new(0, 1)]));
    let (of_job, of_tasks) = (failed.to_string(), BlobId::of(which.as_bytes()).to_string());
    let mut false_one = job(0, step("true"));
    false_one["nonce"] = json!(format!("{}{}00000000", &of_job[..16], &of_tasks[..8]));
    let (slipped, _) = liar.api.submit(&false_one).await;
    owner.api.results(slipped, "follow=true").await;

    let mut lines =
        owner.api.stream(Method::POST, &format!("/v1/jobs/{failed}/retry"), &json!({})).await;
    let Some(SubmitLine::Submitted { job: retry, .. }) = lines.next().await else { panic!() };
    assert_ne!(retry, slipped);
    let taken = owner.api.problem(Method::POST, "/v1/jobs", &false_one.to_string()).await;
    assert!(taken.to_string().contains(&retry.short()), "the nonce is another one: {taken}");
    for node in [liar, owner] {
        node.end().await;
    }
}
