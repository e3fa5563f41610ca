//! Tests of the client with a scripted node on a Unix socket: its requests, its reading of answers,
//! and its errors.

mod scripted;

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use filch_client::api::paths::boot_mark;
use filch_client::api::{Code, SubmitLine, SubmitRequest};
use filch_client::types::{BlobId, JobId, JobSpec, Nonce};
use filch_client::{Client, ClientError, Follow, Update};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use scripted::{Scripted, answer, listen};

struct Fake {
    client: Client,
    node: Scripted,
}

/// Sends the given answers, one per connection.
fn fake(answers: Vec<Vec<u8>>) -> Fake {
    let node = Scripted::new(answers);
    Fake { client: Client::new(node.socket()), node }
}

/// Does the same with a client that waits for its node.
fn patient(answers: Vec<Vec<u8>>) -> Fake {
    let Fake { client, node } = fake(answers);
    Fake { client: client.patient(Duration::from_secs(60)), node }
}

/// Returns a chunked answer in the given pieces, with or without its end.
fn chunks(pieces: &[&str], whole: bool) -> Vec<u8> {
    let mut out = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n".to_vec();
    for piece in pieces {
        out.extend_from_slice(format!("{:x}\r\n{piece}\r\n", piece.len()).as_bytes());
    }
    if whole {
        out.extend_from_slice(b"0\r\n\r\n");
    }
    out
}

const COUNTS: &str =
    r#"{"total":1,"waiting":0,"running":0,"succeeded":1,"failed":0,"cancelled":0,"final":1}"#;

#[tokio::test]
async fn nobody_listens() {
    let dir = tempfile::tempdir().unwrap();
    for there in [false, true] {
        let socket = dir.path().join("s");
        if there {
            drop(listen(&socket));
        }
        let error = Client::new(&socket).node().await.unwrap_err();
        assert!(matches!(error, ClientError::NoNode { .. }), "{error:?}");
        assert!(error.to_string().contains(socket.to_str().unwrap()), "{error}");
        assert!(error.hint().unwrap().contains("filch up"));
        assert_eq!(error.exit(), 4);
    }
}

#[tokio::test]
async fn a_node_that_ends_before_it_accepts_was_lost() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("s");
    let listener = listen(&socket);
    let client = Client::new(&socket);
    // The first poll connects, and the second one sees what became of it.
    let (answer, ()) = tokio::join!(client.node(), async { drop(listener) });
    let error = answer.unwrap_err();
    assert!(matches!(error, ClientError::Lost(_)), "{error:?}");
    assert!(error.may_pass());
}

#[tokio::test]
async fn problems_are_typed() {
    let body = r#"{"type":"urn:filch:problem:ambiguous_job","code":"ambiguous_job","status":409,"title":"several jobs begin with this id","detail":"ab12: ab1234, ab1299","exit":2}"#;
    let f = fake(vec![answer("409 Conflict", body), answer("500 Oops", "not json")]);
    match f.client.job("ab12").await.unwrap_err() {
        ClientError::Problem(p) => assert_eq!((p.code, p.exit), (Code::AmbiguousJob, 2)),
        other => panic!("{other:?}"),
    }
    assert!(matches!(f.client.nodes().await.unwrap_err(), ClientError::Protocol(_)));
    let asked = f.node.asked();
    assert!(asked[0].starts_with("GET /v1/jobs/ab12 HTTP/1.1\r\n"), "{}", asked[0]);
}

#[tokio::test]
async fn results_come_in_any_pieces_and_end_once() {
    let lines = format!(
        "{}\n{}\n\n{}\n",
        format_args!(r#"{{"progress":{{"counts":{COUNTS},"state":"active"}}}}"#),
        r#"{"result":{"cursor":"c1","task":0,"number":0,"state":"succeeded","final":true,"stdout":{"kept":{"text":"hi\n"},"total":3},"new_field":1}}"#,
        format_args!(r#"{{"end":{{"counts":{COUNTS},"state":"succeeded"}}}}"#),
    );
    let pieces: Vec<&str> =
        lines.as_bytes().chunks(7).map(|c| std::str::from_utf8(c).unwrap()).collect();
    let f = fake(vec![chunks(&pieces, true)]);
    let how = Follow { follow: true, from: Some("a b".into()), ..Follow::default() };
    let mut updates = f.client.results(JobId([7; 32]), &how).await.unwrap();
    assert!(matches!(updates.next().await.unwrap(), Some(Update::Progress { .. })));
    match updates.next().await.unwrap() {
        Some(Update::Result(r)) => assert_eq!(r.stdout.kept.inline().unwrap().unwrap(), b"hi\n"),
        other => panic!("{other:?}"),
    }
    assert!(matches!(updates.next().await.unwrap(), Some(Update::End { .. })));
    assert!(updates.next().await.unwrap().is_none());
    let asked = f.node.asked();
    assert!(asked[0].contains("/results?follow=true&from=a%20b HTTP"), "{}", asked[0]);
}

#[tokio::test]
async fn a_connection_that_breaks_is_not_an_end() {
    let progress = format!("{{\"progress\":{{\"counts\":{COUNTS},\"state\":\"active\"}}}}\n");
    for (pieces, whole) in
        [(vec![progress.as_str()], false), (vec![progress.as_str()], true), (vec!["{\"pro"], true)]
    {
        let f = fake(vec![chunks(&pieces, whole)]);
        let mut updates = f.client.results(JobId([7; 32]), &Follow::default()).await.unwrap();
        let error = loop {
            match updates.next().await {
                Ok(Some(_)) => {}
                Ok(None) => panic!("ended well"),
                Err(e) => break e,
            }
        };
        assert!(matches!(error, ClientError::Lost(_)), "{error:?}");
    }
}

#[tokio::test]
async fn submit_tells_the_id_first_and_the_copies_later() {
    let id = "07".repeat(32);
    let holder = format!(r#"{{"id":"{}","name":"a"}}"#, "01".repeat(32));
    let lines = [
        format!("{{\"submitted\":{{\"job\":\"{id}\",\"known\":false}}}}\n"),
        format!(
            "{{\"copies\":{{\"have\":1,\"want\":2,\"holders\":[{holder}],\"missing_bytes\":9,\"eta_ms\":20000}}}}\n"
        ),
        format!("{{\"accepted\":{{\"job\":\"{id}\",\"holders\":[{holder}]}}}}\n"),
    ];
    let pieces: Vec<&str> = lines.iter().map(String::as_str).collect();
    let f = fake(vec![chunks(&pieces, true)]);
    let request = request();
    let mut submission = f.client.submit(&request.clone().into()).await.unwrap();
    assert_eq!(submission.job, JobId([7; 32]));
    assert!(matches!(
        submission.next().await.unwrap(),
        SubmitLine::Copies { eta_ms: Some(20000), .. }
    ));
    assert_eq!(submission.accepted().await.unwrap()[0].name, "a");
    let asked = f.node.asked();
    let body = asked[0].split_once("\r\n\r\n").unwrap().1;
    assert_eq!(serde_json::from_str::<SubmitRequest>(body).unwrap(), request);
}

#[tokio::test]
async fn many_files_go_in_batches_and_keep_their_numbers() {
    let batch = |n: u32| {
        let line = |i: u32| {
            format!(
                "{{\"file\":{{\"index\":{i},\"blob\":\"{}\",\"len\":1,\"mode\":\"0644\"}}}}\n",
                BlobId([1; 32])
            )
        };
        chunks(&[(0..n).map(line).collect::<String>().as_str()], true)
    };
    let f = fake(vec![batch(10_000), batch(5)]);
    let paths: Vec<String> = (0..10_005).map(|i| format!("/f/{i}")).collect();
    let mut ingest = f.client.ingest(&paths);
    let mut seen = 0;
    while let Some(file) = ingest.next().await.unwrap() {
        assert_eq!(file.index, seen);
        seen += 1;
    }
    assert_eq!(seen, 10_005);
    let problem = "{\"problem\":{\"type\":\"urn:filch:problem:file_missing\",\"code\":\"file_missing\",\"status\":422,\"title\":\"a file does not exist\",\"detail\":\"/f/0\",\"exit\":2}}\n";
    let f = fake(vec![chunks(&[problem], true)]);
    let error = f.client.ingest(&paths[..1]).next().await.unwrap_err();
    assert_eq!((error.to_string().as_str(), error.exit()), ("a file does not exist: /f/0", 2));
}

#[tokio::test]
async fn a_stored_blob_must_be_what_was_sent() {
    let right = format!("{{\"blob\":\"{}\",\"len\":2}}", BlobId::of(b"xy"));
    let f = fake(vec![answer("200 OK", &right), answer("200 OK", &right)]);
    assert_eq!(f.client.put_blob("xy").await.unwrap().len, 2);
    assert!(matches!(f.client.put_blob("zz").await.unwrap_err(), ClientError::Protocol(_)));
    let asked = f.node.asked();
    assert!(
        asked[0].starts_with("PUT /v1/blobs ") && asked[0].ends_with("\r\n\r\nxy"),
        "{}",
        asked[0]
    );
}

fn result(task: u32, count: u32) -> String {
    format!(
        "{{\"result\":{{\"cursor\":\"o{}\",\"task\":{task},\"count\":{count},\"number\":{task},\"state\":\"succeeded\",\"final\":true}}}}\n",
        task + count
    )
}

/// Returns all results as (task, count), and how often the node went away and came back.
async fn all(
    updates: &mut filch_client::Updates,
) -> Result<(Vec<(u32, u32)>, u32, u32), ClientError> {
    let (mut tasks, mut away, mut back) = (Vec::new(), 0, 0);
    while let Some(update) = updates.next().await? {
        match update {
            Update::Result(r) => tasks.push((r.task, r.count)),
            Update::Away { .. } => away += 1,
            Update::Back => back += 1,
            _ => {}
        }
    }
    Ok((tasks, away, back))
}

fn follow() -> Follow {
    Follow { follow: true, stage: filch_client::Stage::Final, ..Follow::default() }
}

#[tokio::test]
async fn results_go_on_after_the_node_was_away_and_none_comes_twice() {
    let end = format!("{{\"end\":{{\"counts\":{COUNTS},\"state\":\"succeeded\"}}}}\n");
    let draining =
        r#"{"type":"t","code":"draining","status":503,"title":"the node is going down","exit":4}"#;
    let f = patient(vec![
        chunks(&[&result(5, 1), &result(0, 3), "{\"resu"], false),
        // The node is still shutting down at first. After its restart it sends other ranges.
        answer("503 Service Unavailable", draining),
        chunks(&[&result(1, 1), &result(2, 5)], true),
        chunks(&[&result(0, 8), &end], true),
    ]);
    let mut updates = f.client.results(JobId([7; 32]), &follow()).await.unwrap();
    let (tasks, away, back) = all(&mut updates).await.unwrap();
    assert_eq!(tasks, [(5, 1), (0, 3), (3, 2), (6, 1), (7, 1)]);
    assert_eq!((away, back), (2, 2));
    assert!(f.node.asked().iter().all(|asked| asked.contains("/results?follow=true HTTP")));
}

#[tokio::test]
async fn connections_that_break_at_once_are_tried_again_only_while_they_bring_results() {
    let end = format!("{{\"end\":{{\"counts\":{COUNTS},\"state\":\"succeeded\"}}}}\n");
    for step in [0, 1] {
        let broken = (0..20).map(|n| chunks(&[&result(n * step, 1)], false));
        let f = fake(broken.chain([chunks(&[&end], true)]).collect());
        let client = f.client.patient(Duration::from_millis(1));
        let mut updates = client.results(JobId([7; 32]), &follow()).await.unwrap();
        let got = all(&mut updates).await;
        assert_eq!(got.is_ok(), step == 1, "{got:?}");
    }
}

#[tokio::test]
async fn not_each_connection_that_breaks_at_once_is_a_return() {
    let end = format!("{{\"end\":{{\"counts\":{COUNTS},\"state\":\"succeeded\"}}}}\n");
    let good = chunks(&[&result(0, 1), &end], true);
    let f = patient([vec![chunks(&[], false); 6], vec![good]].concat());
    let mut updates = f.client.results(JobId([7; 32]), &follow()).await.unwrap();
    let (_, away, back) = all(&mut updates).await.unwrap();
    assert!((2..away).contains(&back), "{back} of {away}");
}

#[tokio::test]
async fn ordered_results_go_on_behind_the_last_one() {
    let end = format!("{{\"end\":{{\"counts\":{COUNTS},\"state\":\"succeeded\"}}}}\n");
    let f = patient(vec![chunks(&[&result(0, 4)], false), chunks(&[&result(4, 2), &end], true)]);
    let how = Follow { ordered: true, ..follow() };
    let mut updates = f.client.results(JobId([7; 32]), &how).await.unwrap();
    assert_eq!(all(&mut updates).await.unwrap(), (vec![(0, 4), (4, 2)], 1, 1));
    let asked = f.node.asked();
    assert!(asked[1].contains("/results?follow=true&ordered=true&from=o4 HTTP"), "{}", asked[1]);
}

fn request() -> SubmitRequest {
    let spec: JobSpec =
        serde_json::from_str(r#"{"steps":[{"program":{"command":{"argv":["true"]}}}]}"#).unwrap();
    let (nonce, umask) = (Nonce([3; 16]), filch_client::umask());
    SubmitRequest {
        nonce,
        spec,
        deliver_to: None,
        umask,
        read_ms: None,
        elsewhere: false,
        copies: Some(2),
    }
}

#[tokio::test]
async fn a_job_that_the_node_lost_before_it_was_accepted_is_submitted_again() {
    let unknown =
        r#"{"type":"t","code":"no_such_job","status":404,"title":"no such job","exit":2}"#;
    let end = format!("{{\"end\":{{\"counts\":{COUNTS},\"state\":\"succeeded\"}}}}\n");
    let submitted = format!("{{\"submitted\":{{\"job\":\"{}\"}}}}\n", JobId([8; 32]));
    let again = vec![
        chunks(&[&result(0, 3)], false),
        answer("404 Not Found", unknown),
        chunks(&[&submitted], true),
        chunks(&[&result(0, 5), &end], true),
    ];
    let f = patient(again);
    let how = Follow { submit: Some(std::sync::Arc::new(request().into())), ..follow() };
    let mut updates = f.client.results(JobId([7; 32]), &how).await.unwrap();
    assert_eq!(all(&mut updates).await.unwrap(), (vec![(0, 3), (3, 2)], 1, 1));
    assert_eq!(updates.job(), JobId([8; 32]));
    let asked = f.node.asked();
    assert!(asked[2].starts_with("POST /v1/jobs HTTP"), "{}", asked[2]);
    assert!(asked[3].contains(&JobId([8; 32]).to_string()), "{}", asked[3]);

    let f = fake(vec![chunks(&[], false), answer("404 Not Found", unknown)]);
    let client = f.client.patient(Duration::from_nanos(1));
    let mut updates = client.results(JobId([7; 32]), &how).await.unwrap();
    updates.accepted(JobId([7; 32]));
    let error = all(&mut updates).await.unwrap_err();
    assert!(matches!(error, ClientError::Problem(_)), "it may have been deleted: {error}");
}

#[tokio::test]
async fn a_patient_client_waits_for_a_node_that_was_killed_and_repeats_its_requests() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("s");
    let short = Duration::from_millis(1);
    for (left, killed) in [(None, false), (Some(SystemTime::now()), false), (boot_mark(), true)] {
        if let Some(mark) = left {
            // The socket stays. Only its time tells whether the machine has started again since.
            let _ = std::fs::remove_file(&socket);
            drop(listen(&socket));
            let mark = Timespec::try_from(mark.duration_since(UNIX_EPOCH).unwrap()).unwrap();
            let times = Timestamps { last_access: mark, last_modification: mark };
            rustix::fs::utimensat(CWD, &socket, &times, AtFlags::empty()).unwrap();
        }
        let waits = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
        let told = waits.clone();
        let tell = move |_: Option<(&ClientError, Duration)>| told.store(true, Relaxed);
        let client = Client::new(&socket).on_absence(tell).patient(short);
        let error = client.node().await.unwrap_err();
        assert!(matches!(error, ClientError::NoNode { .. }), "{error}");
        assert_eq!(waits.load(Relaxed), killed);
    }

    let half = chunks(&["{\"blob"], false);
    let right = answer("200 OK", &format!("{{\"blob\":\"{}\",\"len\":2}}", BlobId::of(b"xy")));
    let f = patient(vec![half, Vec::new(), right]);
    let client = f.client;
    assert_eq!(client.put_blob("xy").await.unwrap().len, 2);
    assert!(f.node.asked().iter().all(|asked| asked.ends_with("\r\n\r\nxy")));
}

#[tokio::test]
async fn a_blob_goes_on_where_the_connection_was_lost() {
    let f = patient(vec![
        chunks(&["ab", "c"], false),
        chunks(&["a"], false),
        chunks(&["abcdef"], true),
    ]);
    let mut chunks = f.client.blob(BlobId([1; 32]), None).await.unwrap();
    let mut all = Vec::new();
    while let Some(chunk) = chunks.next().await.unwrap() {
        all.extend_from_slice(&chunk);
    }
    assert_eq!(all, b"abcdef");
}

#[tokio::test]
async fn files_go_on_after_the_last_one_that_was_read() {
    let line = |index: u32, of: u8| {
        let blob = BlobId([of; 32]);
        format!(r#"{{"file":{{"index":{index},"blob":"{blob}","len":1,"mode":"0644"}}}}"#) + "\n"
    };
    let f = patient(vec![
        chunks(&[&line(0, 1), &line(1, 2)], false),
        chunks(&[&line(0, 3), &line(1, 4)], true),
    ]);
    let paths = ["/1", "/2", "/3", "/4"].map(str::to_owned);
    let (mut ingest, mut all) = (f.client.ingest(&paths), Vec::new());
    while let Some(file) = ingest.next().await.unwrap() {
        all.push((file.index, file.blob.0[0]));
    }
    assert_eq!(all, [(0, 1), (1, 2), (2, 3), (3, 4)]);
    assert!(f.node.asked()[1].contains(r#""paths":["/3","/4"]"#));
}

#[tokio::test]
async fn patience_has_an_end() {
    let f = fake(vec![chunks(&[&result(0, 1)], false)]);
    let client = f.client.patient(Duration::from_millis(1));
    let mut updates = client.results(JobId([7; 32]), &follow()).await.unwrap();
    let served = f.node.asked();
    assert_eq!(served.len(), 1);
    let error = all(&mut updates).await.unwrap_err();
    assert!(matches!(error, ClientError::NoNode { .. } | ClientError::Lost(_)), "{error:?}");
}
