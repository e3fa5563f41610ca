//! Starts, shutdowns and restarts.

use std::time::Duration;

use filch_api::{JobState, NodeInfo, ResultLine};
use filch_node::RunningNode;
use hyper::Method;
use serde_json::json;

use crate::api::{array, assert_each_once, job};
use crate::jobs::detail;
use crate::world::{config, pair, start};

pub async fn a_restart_keeps_everything() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let before: NodeInfo = node.api.get("/v1/node").await;
    let step = json!({ "name": "main", "tasks": array(20), "program": { "command": { "argv": ["sh", "-c", "echo $FILCH_INDEX"] } } });
    let request = job(1, step);
    let (id, _) = node.api.submit(&request).await;
    let (first, _) = node.api.results(id, "follow=true&ordered=true").await;
    node.end().await;
    assert!(!dir.path().join("a.sock").exists());

    let node = start(config(dir.path(), "a", &[])).await;
    let after: NodeInfo = node.api.get("/v1/node").await;
    assert_eq!((after.id, after.store), (before.id, before.store));
    assert_eq!(after.addresses, before.addresses, "others find it where it was");
    let (second, _) = node.api.results(id, "follow=true&ordered=true").await;
    assert_eq!(first, second);
    let (again, _) = node.api.submit(&request).await;
    assert_eq!(again, id, "the same nonce is the same job");
    node.end().await;
}

pub async fn delivery_goes_on_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out");
    std::fs::create_dir(&out).unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let go = dir.path().join("go");
    // Tasks of the first half end at once. The others wait for a file.
    let script =
        "test $FILCH_INDEX -le 4 || while ! test -e $1; do sleep 0.05; done; echo $FILCH_INDEX > f";
    let step = json!({ "name": "main", "tasks": array(8), "outputs": ["f"],
        "program": { "command": { "argv": ["sh", "-c", script, "_", go.to_str().unwrap()] } } });
    let mut request = job(1, step);
    request["spec"]["steps"][0]["program"]["command"]["argv"][2] =
        json!(script.replace("> f", "> out-$FILCH_INDEX"));
    request["spec"]["steps"][0]["outputs"] = json!(["out-{}"]);
    request["deliver_to"] = json!(out.to_str().unwrap());
    let (id, _) = node.api.submit(&request).await;
    let mut events = node.api.stream(Method::GET, "/v1/events", &serde_json::Value::Null).await;
    while detail(&node.api, id).await.delivery.unwrap().files < 4 {
        events.next::<filch_api::Event>().await.unwrap();
    }
    node.end().await;
    let name = |n: u32| out.join(format!("out-{n}"));
    assert!((1..=4).all(|n| name(n).exists()) && (5..=8).all(|n| !name(n).exists()));

    std::fs::write(&go, "").unwrap();
    std::fs::remove_file(name(1)).unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let (results, last) = node.api.results(id, "follow=true").await;
    assert_each_once(&results, 8);
    let ResultLine::End { state, delivery, .. } = last else { panic!("{last:?}") };
    let delivery = delivery.unwrap();
    assert_eq!((state, delivery.files, delivery.failed), (JobState::Succeeded, 8, 0));
    assert!((2..=8).all(|n| name(n).exists()));
    assert!(!name(1).exists(), "what was delivered is not delivered again");
    node.end().await;
}

/// Opens the blob store of a node that has ended. Its last task may still hold the lock for a
/// moment.
async fn blobs_of(dir: &std::path::Path) -> filch_blobs::BlobStore {
    loop {
        match filch_blobs::BlobStore::open(&dir.join("a/blobs"), Default::default()) {
            Err(filch_blobs::OpenError::Locked { .. }) => tokio::task::yield_now().await,
            opened => return opened.unwrap(),
        }
    }
}

/// Returns a job whose results are too long to be kept inline.
fn blobs(dir: &std::path::Path) -> serde_json::Value {
    let out = dir.join("out");
    std::fs::create_dir(&out).unwrap();
    let step = json!({ "name": "main", "tasks": array(3), "outputs": ["out-{}"],
        "program": { "command": { "argv": ["sh", "-c", "seq $FILCH_INDEX 9999 | tee out-$FILCH_INDEX"] } } });
    let mut request = job(1, step);
    request["deliver_to"] = json!(out.to_str().unwrap());
    request
}

pub async fn a_damaged_blob_index_is_made_again() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let (id, _) = node.api.submit(&blobs(dir.path())).await;
    let (first, _) = node.api.results(id, "follow=true&ordered=true").await;
    node.end().await;
    for junk in [None, Some(vec![9; 5000])] {
        let index = dir.path().join("a/blobs/index.redb");
        match junk {
            Some(junk) => std::fs::write(&index, junk).unwrap(),
            None => std::fs::remove_file(&index).unwrap(),
        }
        let node = start(config(dir.path(), "a", &[])).await;
        let (second, _) = node.api.results(id, "follow=true&ordered=true").await;
        assert_eq!(first, second);
        for task in 0..3 {
            let (status, body) =
                node.api.call(Method::GET, &format!("/v1/jobs/{id}/logs/{task}"), Vec::new()).await;
            let text = String::from_utf8_lossy(&body);
            assert_eq!((status, text.lines().last()), (200, Some("9999")), "task {task}");
        }
        node.end().await;
        // The job holds its blobs again, so a sweep removes none.
        let store = blobs_of(dir.path()).await;
        assert_eq!(store.rebuilt(), None);
        let before = store.usage().blobs;
        store.sweep(0).unwrap();
        assert_eq!(store.usage().blobs, before);
    }
}

/// All result blobs on one of two nodes are damaged while it runs. The node sends no wrong byte,
/// fetches them from the other node, and has them when that one is gone.
pub async fn damaged_results_come_back_from_the_other_node() {
    let dir = tempfile::tempdir().unwrap();
    let (a, b) = pair(dir.path()).await;
    let (id, copies) = b.api.submit(&blobs(dir.path())).await;
    assert_eq!(copies, 2);
    b.api.results(id, "follow=true").await;
    let mut damaged = 0;
    for segment in std::fs::read_dir(dir.path().join("b/blobs/packs")).unwrap() {
        let path = segment.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        bytes.iter_mut().step_by(500).for_each(|byte| *byte ^= 0xff);
        damaged += bytes.len();
        std::fs::write(&path, bytes).unwrap();
    }
    assert!(damaged > 3 * 40_000, "three results of some 48 KB each");
    let before = log_of("a", &a.api, id).await;
    assert_eq!(log_of("b", &b.api, id).await, before);
    a.end().await;
    assert_eq!(log_of("b alone", &b.api, id).await, before);
    b.end().await;
}

/// A result blob that nobody reads is damaged. The scrub finds it and fetches it from the other
/// node.
pub async fn what_nobody_reads_is_looked_at() {
    let dir = tempfile::tempdir().unwrap();
    let a = start(config(dir.path(), "a", &[])).await;
    let mut looks = config(dir.path(), "b", &a.addresses);
    looks.scrub = Some(Duration::from_millis(20));
    let b = start(looks).await;
    b.meets(1).await;
    let (id, copies) = b.api.submit(&blobs(dir.path())).await;
    assert_eq!(copies, 2);
    b.api.results(id, "follow=true").await;
    let segment = std::fs::read_dir(dir.path().join("b/blobs/packs"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let file = std::fs::OpenOptions::new().write(true).open(&segment).unwrap();
    let len = file.metadata().unwrap().len();
    std::os::unix::fs::FileExt::write_all_at(&file, b"rotten", len / 2).unwrap();
    // Wait until the damage was found and the blob is here again.
    loop {
        let info: NodeInfo = b.api.get("/v1/node").await;
        let whole: NodeInfo = a.api.get("/v1/node").await;
        if info.counters.scrub_damaged == 1 && info.store_blobs == whole.store_blobs {
            assert!(info.counters.scrub_bytes > 0);
            break;
        }
        tokio::task::yield_now().await;
    }
    let before = log_of("a", &a.api, id).await;
    a.end().await;
    assert_eq!(log_of("b alone", &b.api, id).await, before);
    b.end().await;
}

/// A row of the ledger is damaged while the node is down. The node continues as a new store and
/// gets the row from the other node.
pub async fn a_ledger_with_a_rotten_row_loses_that_row_only() {
    let dir = tempfile::tempdir().unwrap();
    let (a, b) = pair(dir.path()).await;
    let (id, _) = b.api.submit(&blobs(dir.path())).await;
    b.api.results(id, "follow=true").await;
    let before = log_of("b", &b.api, id).await;
    let was: NodeInfo = b.api.get("/v1/node").await;
    b.end().await;
    let ledger = dir.path().join("b/ledger.redb");
    let mut bytes = std::fs::read(&ledger).unwrap();
    // The key of every fact that this node made begins with the job and the node.
    let mine = [id.0, was.id.0].concat();
    let places: Vec<usize> =
        bytes.windows(64).enumerate().filter(|(_, w)| *w == mine).map(|(at, _)| at).collect();
    assert!(!places.is_empty());
    places.iter().for_each(|at| bytes[*at] ^= 1);
    std::fs::write(&ledger, bytes).unwrap();
    let b = start(config(dir.path(), "b", &a.addresses)).await;
    let now: NodeInfo = b.api.get("/v1/node").await;
    assert_eq!(now.id, was.id);
    assert_ne!(now.store, was.store, "nobody counts on what it had");
    assert!(dir.path().join("b/ledger.damaged").exists());
    b.meets(1).await;
    b.api.results(id, "follow=true").await;
    assert_eq!(log_of("b again", &b.api, id).await, before);
    b.end().await;
    a.end().await;
}

/// Returns what the three tasks wrote, as this node reads it.
async fn log_of(node: &str, api: &crate::api::Api, id: filch_types::JobId) -> Vec<Vec<u8>> {
    let mut out = Vec::new();
    for task in 0..3 {
        let (status, body) =
            api.call(Method::GET, &format!("/v1/jobs/{id}/logs/{task}"), Vec::new()).await;
        assert_eq!(status, 200, "{node}, task {task}");
        assert!(body.ends_with(b"9999\n"), "{node}, task {task}");
        out.push(body);
    }
    out
}

/// A crash can leave holds of jobs that are not in the ledger: one that was being deleted, and one that was
/// not written yet. The client of that one submits it again, and does not put its blobs again.
pub async fn a_start_removes_blobs_of_deleted_jobs_only() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let (deleted, _) = node.api.submit(&blobs(dir.path())).await;
    let path = format!("/v1/jobs/{deleted}");
    assert_eq!(node.api.call(Method::DELETE, &path, Vec::new()).await.0, 200);
    node.end().await;
    let store = blobs_of(dir.path()).await;
    let [gone, needed] =
        [&b"deleted"[..], b"submitted"].map(|bytes| store.put_bytes(bytes).unwrap().id);
    store.retain(deleted, &[gone]).unwrap();
    store.retain(filch_types::JobId([255; 32]), &[needed]).unwrap();
    store.sync(&[gone, needed]).unwrap();
    assert_eq!(store.holding().unwrap().len(), 2);
    drop(store);

    start(config(dir.path(), "a", &[])).await.end().await;
    let store = blobs_of(dir.path()).await;
    assert_eq!(store.holding().unwrap(), []);
    assert_eq!((store.has(gone), store.has(needed)), (false, true));
}

pub async fn a_store_without_its_ledger_is_another_one() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let before: NodeInfo = node.api.get("/v1/node").await;
    node.end().await;
    let ledger = dir.path().join("a/ledger.redb");
    std::fs::write(&ledger, vec![1; 10_000]).unwrap();
    let refused = RunningNode::start(config(dir.path(), "a", &[])).await.err().unwrap();
    assert!(!refused.is_usage, "{refused}");
    for word in [ledger.to_str().unwrap(), "move it away", "copies on other nodes"] {
        assert!(refused.to_string().contains(word), "{refused}");
    }
    std::fs::rename(&ledger, dir.path().join("ledger.damaged")).unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let after: NodeInfo = node.api.get("/v1/node").await;
    assert_eq!(after.id, before.id);
    assert_ne!(after.store, before.store, "what others believe of the old one is void");
    node.end().await;
    let node = start(config(dir.path(), "a", &[])).await;
    let again: NodeInfo = node.api.get("/v1/node").await;
    assert_eq!(again.store, after.store, "and stays this one");
    node.end().await;
}
