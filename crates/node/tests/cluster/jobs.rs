//! Jobs that run to their end.

use filch_api::{Code, JobDetail, JobState, ResultLine, TaskResult, TaskState};
use http_body_util::BodyExt;
use hyper::{Method, Request};
use serde_json::json;

use crate::api::{array, assert_each_once, job};
use crate::world::{config, start};

pub async fn ordered_results_continue_behind_a_cursor() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let step = json!({ "name": "main", "tasks": array(30),
        "program": { "command": { "argv": ["sh", "-c", "sleep 0.0$((FILCH_INDEX % 5)); echo $FILCH_INDEX"] } } });
    let (id, _) = node.api.submit(&job(1, step)).await;
    let (results, _) = node.api.results(id, "follow=true&ordered=true").await;
    let order: Vec<u32> = results.iter().map(|r| r.task).collect();
    assert_eq!(order, (0..30).collect::<Vec<_>>());
    let (rest, _) =
        node.api.results(id, &format!("ordered=true&from={}", results[11].cursor)).await;
    assert_eq!(rest.iter().map(|r| r.task).collect::<Vec<_>>(), (12..30).collect::<Vec<_>>());
    let (rest, _) = node.api.results(id, "follow=true&from=o28").await;
    assert_eq!(rest.iter().map(|r| (r.task >= 28, r.count)).collect::<Vec<_>>(), [(true, 1); 2]);
    node.end().await;
}

pub async fn results_come_without_their_files_for_who_prefers_that() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let step = json!({ "name": "main", "tasks": array(1), "outputs": ["f"],
        "program": { "command": { "argv": ["sh", "-c", "echo kept > f; echo printed"] } } });
    let (id, _) = node.api.submit(&job(1, step)).await;
    assert_eq!(node.api.results(id, "follow=true").await.0[0].files.len(), 1);
    let request = Request::get(format!("/v1/jobs/{id}/results")).header("prefer", "return=minimal");
    let body = node.api.request(request, Vec::new()).await.collect().await.unwrap().to_bytes();
    let text = String::from_utf8_lossy(&body);
    assert!(text.contains("printed") && !text.contains(r#""path""#), "{text}");
    node.end().await;
}

pub async fn the_result_of_one_task_does_not_wait_for_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let step = json!({ "name": "main", "tasks": array(3),
        "program": { "command": { "argv": ["sh", "-c", "[ $FILCH_INDEX != 2 ] || exec sleep 60"] } } });
    let (id, _) = node.api.submit(&job(1, step)).await;
    let (results, last) = node.api.results(id, "stage=visible&follow=true&task=2").await;
    assert_eq!(results.iter().map(|r| (r.task, r.count)).collect::<Vec<_>>(), [(2, 1)]);
    assert!(matches!(last, ResultLine::End { state: JobState::Active, .. }), "{last:?}");
    let (results, last) = node.api.results(id, "task=1").await;
    assert!(results.is_empty() && matches!(last, ResultLine::End { .. }), "{last:?}");
    let (results, _) = node.api.results(id, "stage=visible&task=1&count=9").await;
    assert_eq!(states(&results), [(2, TaskState::Succeeded)]);
    assert!(node.api.results(id, "stage=visible&task=1&count=1").await.0.is_empty());
    let refused = node.api.problem(Method::GET, &format!("/v1/jobs/{id}/results?task=3"), "").await;
    assert_eq!(refused.code, Code::NoSuchTask);
    let (status, _) = node.api.call(Method::POST, &format!("/v1/jobs/{id}/cancel"), vec![]).await;
    assert_eq!(status, 200);
    let (results, _) = node.api.results(id, "follow=true&task=1").await;
    assert_eq!(results[0].state, TaskState::Cancelled);
    node.end().await;
}

/// Returns every task with its state, in the order in which they came.
fn states(results: &[TaskResult]) -> Vec<(u32, TaskState)> {
    results.iter().flat_map(|r| (r.task..r.task + r.count).map(|task| (task, r.state))).collect()
}

pub async fn ordered_results_go_on_behind_tasks_without_one() {
    use TaskState::{Cancelled, Failed, Succeeded};
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let sh = |line: &str| json!({ "command": { "argv": ["sh", "-c", line] } });
    let line = "test $FILCH_INDEX != 2 || exec sleep 600";
    let step = json!({ "name": "main", "tasks": array(4), "program": sh(line) });
    let (id, _) = node.api.submit(&job(1, step)).await;
    let path = format!("/v1/jobs/{id}/results?follow=true");
    let mut lines = node.api.stream(Method::GET, &path, &json!(null)).await;
    let mut came = 0;
    while came < 3 {
        if let ResultLine::Result(r) = lines.next().await.expect("the stream ended early") {
            came += r.count;
        }
    }
    // Who does not wait gets what is there, and can go on at the task that was missing.
    let (now, _) = node.api.results(id, "ordered=true").await;
    assert_eq!(states(&now), [(0, Succeeded), (2, Succeeded), (3, Succeeded)]);
    assert!(now.iter().all(|r| r.cursor == "o1"), "{now:?}");
    let (status, _) = node.api.call(Method::POST, &format!("/v1/jobs/{id}/cancel"), vec![]).await;
    assert_eq!(status, 200);
    let (all, _) = node.api.results(id, "follow=true&ordered=true").await;
    assert_eq!(states(&all), [(0, Succeeded), (1, Cancelled), (2, Succeeded), (3, Succeeded)]);

    // Tasks that need a failed one never run, either.
    let one =
        |name: &str, line: &str| json!({ "name": name, "tasks": array(1), "program": sh(line) });
    let mut steps = job(2, one("fails", "exit 1"));
    let mut needs = one("needs it", "true");
    needs["needs"] = json!([{ "step": 0 }]);
    steps["spec"]["steps"].as_array_mut().unwrap().extend([needs, one("needs nothing", "true")]);
    let (id, _) = node.api.submit(&steps).await;
    let (all, _) = node.api.results(id, "follow=true&ordered=true").await;
    assert_eq!(states(&all), [(0, Failed), (1, Cancelled), (2, Succeeded)]);
    node.end().await;
}

pub async fn a_cancelled_job_accounts_for_every_task() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(config(dir.path(), "a", &[])).await;
    let step = json!({ "name": "main", "tasks": array(50), "program": { "command": { "argv": ["sleep", "60"] } } });
    let (id, _) = node.api.submit(&job(1, step)).await;
    let api = node.api.clone();
    let follow = tokio::spawn(async move { api.results(id, "follow=true").await });
    let (status, _) = node.api.call(Method::POST, &format!("/v1/jobs/{id}/cancel"), vec![]).await;
    assert_eq!(status, 200);
    let (results, last) = follow.await.unwrap();
    assert_each_once(&results, 50);
    assert!(results.iter().all(|r| r.state == TaskState::Cancelled));
    assert!(matches!(last, ResultLine::End { state: JobState::Cancelled, .. }), "{last:?}");
    let (status, _) = node.api.call(Method::DELETE, &format!("/v1/jobs/{id}"), vec![]).await;
    assert_eq!(status, 200);
    let (status, _) = node.api.call(Method::GET, &format!("/v1/jobs/{id}"), vec![]).await;
    assert_eq!(status, 404);
    node.end().await;
}

/// Returns the details of a job.
pub async fn detail(api: &crate::api::Api, id: filch_types::JobId) -> JobDetail {
    api.get(&format!("/v1/jobs/{id}")).await
}
