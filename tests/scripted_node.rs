//! Tests the program against a scripted node: exit codes, stdout and stderr. `tests/` has tests
//! with real nodes.

use std::process::{Command, Output};

use crate::scripted::{Scripted, answer};

const JOB: &str = "ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12";

fn lines(lines: &[String]) -> Vec<u8> {
    answer("200 OK", &lines.iter().map(|l| format!("{l}\n")).collect::<String>())
}
fn submitted() -> Vec<u8> {
    let accepted =
        format!(r#"{{"accepted":{{"job":"{JOB}","holders":[{{"id":"{JOB}","name":"a"}}]}}}}"#);
    lines(&[format!(r#"{{"submitted":{{"job":"{JOB}"}}}}"#), accepted])
}
fn counts(succeeded: u32, failed: u32) -> String {
    let total = succeeded + failed;
    format!(
        r#"{{"total":{total},"waiting":0,"running":0,"succeeded":{succeeded},"failed":{failed},"cancelled":0,"final":{total}}}"#
    )
}
fn end(state: &str, succeeded: u32, failed: u32, delivery: &str) -> String {
    format!(r#"{{"end":{{"counts":{},"state":"{state}"{delivery}}}}}"#, counts(succeeded, failed))
}
fn result(task: u32, state: &str, rest: &str) -> String {
    format!(
        r#"{{"result":{{"cursor":"{task}","task":{task},"number":{task},"state":"{state}","final":true{rest}}}}}"#
    )
}
fn out(text: &str) -> String {
    format!(r#","stdout":{{"kept":{{"text":"{text}"}},"total":{}}}"#, text.len())
}

fn filch(node: &Scripted, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_filch"))
        .args(args)
        .env_clear()
        .env("FILCH_SOCKET", node.socket())
        .env("FILCH_RECONNECT", "0s")
        .current_dir(node.dir.path())
        .output()
        .unwrap()
}

#[track_caller]
fn check(output: &Output, code: i32, stdout: &str, stderr: &[&str]) {
    let err = String::from_utf8_lossy(&output.stderr);
    assert_eq!(
        (output.status.code(), String::from_utf8_lossy(&output.stdout).as_ref()),
        (Some(code), stdout),
        "{err}"
    );
    for word in stderr {
        assert!(err.contains(word), "lacks `{word}`: {err}");
    }
    if stderr.is_empty() {
        assert_eq!(err, "");
    }
}

#[test]
fn run_ends_as_its_task_did() {
    for (rest, code, says) in [
        (r#","stderr":{"kept":{"text":"oops\n"},"total":5},"cause":{"exit":7}"#, 7, "oops\n"),
        (r#","cause":{"signal":9}"#, 137, "signal 9"),
        (r#","cause":"timed_out""#, 124, "time limit"),
        (r#","cause":{"output_missing":"x"}"#, 1, "`x`"),
        (r#","cause":"node_lost""#, 125, "lost"),
        (r#","cause":{"function":"no such tree"}"#, 1, "filch: no such tree"),
        (NOT_THERE, 127, "x: not found\nfilch: this was on attic; install the program on a node"),
        (
            r#","stderr":{"kept":{"text":"half"},"total":4},"cause":"timed_out""#,
            124,
            "half\nfilch: time limit",
        ),
    ] {
        let node = Scripted::new(vec![submitted(), lines(&[result(0, "failed", rest)])]);
        check(&filch(&node, &["run", "--", "x"]), code, "", &[says]);
    }
    let node = Scripted::new(vec![submitted(), lines(&[result(0, "succeeded", &out("hi"))])]);
    check(&filch(&node, &["run", "--", "echo", "{x}"]), 0, "hi", &[]);
    let asked = node.asked();
    assert!(asked[0].contains(r#""argv":["echo","{{x}"]"#), "{}", asked[0]);
    assert!(asked[1].contains("follow=true&stage=visible"), "{}", asked[1]);
}

const NOT_THERE: &str = r#","stderr":{"kept":{"text":"x: not found\n"},"total":13},"cause":{"exit":127},"node":{"id":"ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12ab12","name":"attic"}"#;

#[test]
fn run_of_a_job_that_somebody_cancels() {
    let ended = Scripted::new(vec![submitted(), lines(&[end("cancelled", 0, 0, "")])]);
    check(&filch(&ended, &["run", "--", "x"]), 3, "", &["the job was cancelled"]);
    let cut = Scripted::new(vec![submitted(), lines(&[result(0, "cancelled", "")])]);
    check(&filch(&cut, &["run", "--", "x"]), 3, "", &["the job was cancelled"]);
}

#[test]
fn a_command_says_that_it_waits_for_a_connection() {
    let mut problem = filch_api::Problem::new(filch_api::Code::Refused);
    problem.detail = Some("no connection is left".into());
    let body = serde_json::to_string(&problem).unwrap();
    let full = || answer("503 Service Unavailable\r\nretry-after: 1", &body);
    let done = lines(&[result(0, "succeeded", "")]);
    let node = Scripted::new(vec![full(), full(), submitted(), done]);
    let mut run = Command::new(env!("CARGO_BIN_EXE_filch"));
    run.args(["run", "--", "x"])
        .env_clear()
        .env("FILCH_SOCKET", node.socket())
        .current_dir(node.dir.path());
    check(&run.output().unwrap(), 0, "", &["no connection is left; waiting up to 1m for one"]);
}

#[test]
fn quiet_hides_advice_but_no_errors() {
    let missing = r#","cause":{"output_missing":"x"}"#;
    let exit = r#","cause":{"exit":2}"#;
    for (args, answers, code, says) in [
        (&["run"][..], &[result(0, "failed", missing)][..], 1, "`x`"),
        (&["run"], &[end("cancelled", 0, 0, "")], 3, "the job was cancelled"),
        (&["map", "--array", "1-1"], &[end("cancelled", 0, 0, "")], 3, "is cancelled"),
        (
            &["map", "--array", "1-1"],
            &[result(0, "failed", exit), end("failed", 0, 1, "")],
            1,
            "task 0 (1) failed: exit 2",
        ),
    ] {
        let node = Scripted::new(vec![submitted(), lines(answers)]);
        let done = filch(&node, &[args, &["-q", "--", "x"]].concat());
        check(&done, code, "", &[says]);
        let err = String::from_utf8_lossy(&done.stderr);
        assert_eq!(err.lines().count(), 1, "{err}");
    }
}

#[test]
fn a_stdout_that_takes_nothing() {
    let full = |node: &Scripted, args: &[&str]| {
        let mut filch = Command::new(env!("CARGO_BIN_EXE_filch"));
        filch
            .args(args)
            .env_clear()
            .env("FILCH_SOCKET", node.dir.path().join("s"))
            .env("FILCH_RECONNECT", "0s");
        filch.stdout(std::fs::File::create("/dev/full").unwrap()).output().unwrap()
    };
    let one = Scripted::new(vec![submitted(), lines(&[result(0, "succeeded", &out("hi"))])]);
    check(
        &full(&one, &["run", "--", "x"]),
        125,
        "",
        &["cannot write to stdout", "filch logs ab12ab12ab 0"],
    );
    let all = [result(0, "succeeded", &out("hi")), end("succeeded", 1, 0, "")];
    let many = Scripted::new(vec![submitted(), lines(&all)]);
    check(
        &full(&many, &["map", "--array", "1-1", "x"]),
        4,
        "",
        &["cannot write to stdout", "filch wait ab12ab12ab"],
    );
}

#[test]
fn usage_errors_as_json() {
    let node = Scripted::new(vec![]);
    let done = filch(&node, &["map", "--json", "-i", "-x", "--", "cat", ":::", "a"]);
    let line = String::from_utf8(done.stderr).unwrap();
    let error: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert_eq!(
        (done.status.code(), &error["error"]["exit"]),
        (Some(2), &serde_json::json!(2)),
        "{line}"
    );
    assert!(line.contains("unexpected argument '-x'") && line.contains("`-i=-x`"), "{line}");
    let key = filch(&node, &["keygen", "--json"]);
    let key: serde_json::Value = serde_json::from_slice(&key.stdout).unwrap();
    assert_eq!(key["key"].as_str().map(str::len), Some(64));
}

#[test]
fn a_connection_that_breaks_is_our_fault() {
    let broken = || Scripted::new(vec![submitted(), lines(&[])]);
    check(&filch(&broken(), &["run", "--", "x"]), 125, "", &["lost", "hint"]);
    check(&filch(&broken(), &["map", "--array", "1-2", "x"]), 4, "", &["lost", "hint"]);
}

#[test]
fn map_puts_the_list_first_and_ends_as_its_job_did() {
    let list = {
        let mut w = filch_types::items::Writer::default();
        for v in ["a", "b"] {
            w.push(&filch_types::items::Item {
                values: vec![v.into()],
                ..filch_types::items::Item::default()
            })
            .unwrap();
        }
        w.finish()
    };
    let stored = answer(
        "200 OK",
        &format!(r#"{{"blob":"{}","len":{}}}"#, filch_types::BlobId::of(&list), list.len()),
    );
    let failed_one = r#","delivery":{"dir":"/d","files":1,"bytes":1,"pending":0,"failed":1,"problems":["o: no room"]}"#;
    for (state, failed, delivery, code, says) in [
        ("succeeded", 0, "", 0, "accepted: 1 copy, on a only"),
        ("failed", 1, "", 1, "task 1 (b) failed: exit 2"),
        ("cancelled", 0, "", 3, "cancelled"),
        ("succeeded", 0, failed_one, 4, "o: no room"),
    ] {
        let second = if failed == 1 {
            result(1, "failed", r#","cause":{"exit":2}"#)
        } else {
            result(1, "succeeded", &out("2\\n"))
        };
        let all = [
            result(0, "succeeded", &out("1\\n")),
            second,
            end(state, 2 - failed, failed, delivery),
        ];
        let node = Scripted::new(vec![stored.clone(), submitted(), lines(&all)]);
        let want = if failed == 1 { "a\t1\n" } else { "a\t1\nb\t2\n" };
        check(&filch(&node, &["map", "-k", "--tag", "x", ":::", "a", "b"]), code, want, &[says]);
        let asked = node.asked();
        assert!(
            asked[0].starts_with("PUT /v1/blobs ") && asked[2].contains("ordered=true"),
            "{asked:?}"
        );
    }
}

#[test]
fn problems_keep_their_code_and_hint_in_json_too() {
    let problem = r#"{"type":"urn:filch:problem:no_such_job","code":"no_such_job","status":404,"title":"no such job","detail":"abcd","hint":"look again","exit":2}"#;
    let text = Scripted::new(vec![answer("404 Not Found", problem)]);
    check(
        &filch(&text, &["show", "abcd"]),
        2,
        "",
        &["error: no such job: abcd\nhint: look again\n"],
    );
    let json = Scripted::new(vec![answer("404 Not Found", problem)]);
    check(
        &filch(&json, &["show", "abcd", "--json"]),
        2,
        "",
        &[r#""code":"no_such_job""#, r#""exit":2"#],
    );
}

#[test]
fn submit_prints_the_id_only_when_accepted() {
    check(
        &filch(&Scripted::new(vec![submitted()]), &["submit", "-q", "--", "x"]),
        0,
        &format!("{JOB}\n"),
        &[],
    );
    let problem = r#"{"problem":{"type":"t","code":"too_few_copies","status":503,"title":"not enough copies could be made","exit":4}}"#;
    let refused = lines(&[format!(r#"{{"submitted":{{"job":"{JOB}"}}}}"#), problem.to_owned()]);
    check(
        &filch(&Scripted::new(vec![refused]), &["submit", "--", "x"]),
        4,
        "",
        &["not enough copies", "not accepted"],
    );
}

#[test]
fn a_job_for_which_the_disk_has_no_room_is_an_error() {
    let problem = r#"{"problem":{"type":"t","code":"disk_full","status":507,"title":"the disk is full","exit":4}}"#;
    let refused = lines(&[format!(r#"{{"submitted":{{"job":"{JOB}"}}}}"#), problem.to_owned()]);
    let node = Scripted::new(vec![refused, lines(&[])]);
    check(&filch(&node, &["map", "--array", "1-2", "x"]), 4, "", &["error: the disk is full"]);
    // The job is gone before its results are asked for, so it is sent again.
    let gone = r#"{"type":"t","code":"no_such_job","status":404,"title":"no such job","exit":2}"#;
    let first = format!(r#"{{"submitted":{{"job":"{}"}}}}"#, JOB.replace('1', "2"));
    for last in [lines(&[end("deleted", 0, 0, "")]), answer("404 Not Found", gone)] {
        let refused = lines(&[first.clone(), problem.to_owned()]);
        let node = Scripted::new(vec![refused, answer("404 Not Found", gone), submitted(), last]);
        check(&filch(&node, &["run", "x"]), 125, "", &["error: the disk is full"]);
    }
    // Only the second answer has the reason.
    let again = lines(&[format!(r#"{{"submitted":{{"job":"{JOB}"}}}}"#), problem.to_owned()]);
    let deleted = lines(&[end("deleted", 0, 0, "")]);
    let node = Scripted::new(vec![lines(&[first]), answer("404 Not Found", gone), again, deleted]);
    check(&filch(&node, &["run", "x"]), 125, "", &["error: the disk is full"]);
}

#[test]
fn a_job_that_is_dropped_for_a_lost_input_is_followed_under_its_next_id() {
    let problem = r#"{"problem":{"type":"t","code":"input_gone","status":503,"title":"an input is gone","exit":4}}"#;
    let first = format!(r#"{{"submitted":{{"job":"{}"}}}}"#, JOB.replace('1', "2"));
    for args in [&["map", "-q", "--array", "1-1", "x"][..], &["run", "x"]] {
        let node = Scripted::new(vec![
            lines(&[first.clone(), problem.to_owned()]),
            lines(&[end("deleted", 0, 0, "")]),
            submitted(),
            lines(&[result(0, "succeeded", &out("hi")), end("succeeded", 1, 0, "")]),
        ]);
        check(&filch(&node, args), 0, "hi", &[]);
        assert!(node.asked()[3].contains(JOB));
    }
}

#[test]
fn a_dry_run_sends_nothing() {
    let node = Scripted::new(vec![]);
    check(&filch(&node, &["map", "--dry-run", "-q", "echo", ":::", "a b"]), 0, "echo 'a b'\n", &[]);
    assert!(node.asked().is_empty());
}

#[test]
fn a_submit_without_an_answer_says_where_to_look() {
    let node = Scripted::new(vec![Vec::new()]);
    check(&filch(&node, &["submit", "--", "x"]), 4, "", &["lost", "`filch ls` before you submit"]);
}

#[test]
fn a_retry_that_the_node_has_lost_before_its_results_are_asked_for_is_sent_again() {
    let problem = serde_json::to_string(&filch_api::Problem::new(filch_api::Code::NoSuchJob));
    let unknown = || answer("404 Not Found", problem.as_ref().unwrap());
    let lost = lines(&[format!(r#"{{"submitted":{{"job":"{JOB}"}}}}"#)]);
    let done = lines(&[result(0, "succeeded", &out("hi")), end("succeeded", 1, 0, "")]);
    // The other requests ask about the old job.
    let first = [unknown(), lost, unknown(), unknown()];
    let second = [submitted(), unknown(), done, unknown()];
    let node = Scripted::new([first, second].concat());
    check(&filch(&node, &["retry", "-q", "ab12"]), 0, "hi", &[]);
}
