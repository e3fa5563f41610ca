//! Lets another node answer for a job whose results cannot be kept here, and so not be read: the disk is full, or the bytes
//! of a final result were lost everywhere before they came here. For jobs that were submitted here this node answers itself, because
//! it decides what is final and writes the files; only the bytes of an output that it has no room for come from others.
//!
//! Such answers are not signed. So only nodes that the signed manifest names are asked, and what the manifest says is never taken
//! from them.

use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use filch_api::{Code, JobDetail, JobSummary, NodeRef, routes};
use filch_core::Node;
use filch_core::view::{JobView, PeerView};
use filch_net::BlobStream;
use filch_types::NodeId;
use filch_types::jobs::Wanted;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;

use super::problem::{Fail, fail};
use super::{App, SharedApp, about_jobs, full, input, jobs};
use crate::transfer::Patient;

/// How long the node that answers may send nothing. A client that follows asks again then.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long the node that asks may take nothing: its client may write to a pager.
const PAUSE: Duration = Duration::from_secs(3600);

/// Marks a request that another node has passed on.
#[derive(Clone, Copy)]
pub struct Relayed;

/// Returns those of the `keepers` that can answer for a job in place of this node, the owner first.
async fn others(app: &App, view: &JobView, keepers: &[NodeId]) -> Vec<NodeId> {
    let (owner, lacks_final) = (view.owner, view.lacks_final);
    // Other keepers may lack it, too.
    let mut keepers = if lacks_final { vec![owner] } else { keepers.to_vec() };
    let read = move |n: &Node| {
        if owner == n.id() {
            return Vec::new();
        }
        let peers = n.peers();
        let able = |p: &PeerView| p.alive && (lacks_final || !full::there(p));
        keepers.retain(|id| peers.iter().any(|p| p.id == *id && able(p)));
        keepers
    };
    app.driver.read(read).await.unwrap_or_default()
}

/// Returns those of the `keepers` that are alive, full ones too: to send an output needs no room.
async fn living(app: &App, keepers: &[NodeId]) -> Vec<NodeId> {
    let peers = app.driver.read(Node::peers).await.unwrap_or_default();
    keepers.iter().copied().filter(|id| peers.iter().any(|p| p.id == *id && p.alive)).collect()
}

/// Returns why this node cannot get the results of a job, and who has them.
pub async fn hindrance(app: &App, view: &JobView) -> Option<(Fail, NodeRef)> {
    if !view.lacks_final && !app.driver.read(full::here).await.ok()? {
        return None;
    }
    let node = app.names.one(*others(app, view, &view.replicas).await.first()?).await;
    let (job, dir) = (view.job.short(), app.config.data_dir.display());
    if view.lacks_final {
        let why = format!("an output of job {job} is damaged on every node that had it");
        let hint = format!("run the command on {}, which knows all else of the job", node.name);
        return Some((fail(Code::NoSuchBlob, why).hint(hint), node));
    }
    let why = format!("the results of job {job} do not fit into {dir}, or it cannot be written");
    let hint = format!("free some space there, or run the command on {}", node.name);
    Some((fail(Code::DiskFull, why).hint(hint), node))
}

/// Returns the job that a request is about.
fn job(uri: &Uri) -> Option<&str> {
    if let Some(rest) = uri.path().strip_prefix(routes::JOBS) {
        return rest.strip_prefix('/')?.split('/').next();
    }
    uri.query()?.split('&').find_map(|pair| pair.strip_prefix("job="))
}

/// Passes a request on to another node if that can answer better.
pub async fn relay(State(app): State<SharedApp>, request: Request, next: Next) -> Response {
    let uri = request.uri().clone();
    if let Some(Wanted { first, last, .. }) = job(&uri).and_then(Wanted::beginning)
        && let Ok(true) =
            app.driver.read(move |n| full::here(n) || n.lacks_final(first, last)).await
        && let Some(answer) = pass_on(&app, &uri, false).await
    {
        return answer;
    }
    let is_output = uri.path().starts_with(routes::BLOBS) || uri.path().contains("/logs/");
    let own = next.run(request).await;
    // A disk that is not full may still be too small for a result.
    match own.status() {
        StatusCode::INSUFFICIENT_STORAGE => pass_on(&app, &uri, is_output).await.unwrap_or(own),
        _ => own,
    }
}

/// Returns the answer of the first keeper that gives one. `lacks_bytes`: this node knows the result, and has no room for its output.
async fn pass_on(app: &SharedApp, uri: &Uri, lacks_bytes: bool) -> Option<Response> {
    let (job, mut events) = (job(uri)?, app.events.watch());
    let view = input::watched_job(app, job).await.ok()?;
    let (view, manifest) = input::with_manifest(app, view, &mut events).await.ok()?;
    let is_detail = uri.path() == format!("{}/{job}", routes::JOBS);
    let keepers = match lacks_bytes {
        true => living(app, &manifest.replicas).await,
        false => others(app, &view, &manifest.replicas).await,
    };
    for node in keepers {
        match ask(app, node, uri).await {
            Ok(answer) if answer.status() == StatusCode::INSUFFICIENT_STORAGE => {}
            Ok(answer) if is_detail && answer.status().is_success() => {
                if let Ok(told) = input::json(answer.into_body()).await {
                    let own = jobs::detail_here(app, &view, &manifest.spec).await;
                    return Some(Json(with_progress(own, told)).into_response());
                }
            }
            Ok(answer) => return Some(answer),
            Err(error) => tracing::debug!(?node, %error, "a node did not answer for a job"),
        }
    }
    None
}

/// Returns this node's details of a job with the progress that another node has `told`. What the job is, whose it is and where its files
/// go stays as it is known here.
fn with_progress(own: JobDetail, told: JobDetail) -> JobDetail {
    let JobSummary { state, counts, copies, wall_us, used, .. } = told.summary;
    let summary = JobSummary { state, counts, copies, wall_us, used, ..own.summary };
    let JobDetail { steward, replicas, holders, complete, after, delay, fault, excluded, .. } =
        told;
    JobDetail {
        summary,
        steward,
        replicas,
        holders,
        complete,
        after,
        delay,
        fault,
        excluded,
        ..own
    }
}

async fn ask(app: &SharedApp, node: NodeId, uri: &Uri) -> io::Result<Response> {
    let stream = TokioIo::new(Patient::new(app.live.api(node).await?, PATIENCE));
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
    // The task ends when the answer was read or dropped. A stream does not tell that its silent connection was closed.
    let app = app.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = connection => {}
            () = gone(&app, node) => {}
        }
    });
    let request = Request::get(uri.clone()).header(header::HOST, "localhost").body(Body::empty());
    let answer = sender.send_request(request.map_err(io::Error::other)?).await;
    Ok(answer.map_err(io::Error::other)?.map(Body::new))
}

/// Waits until a node is no longer believed alive.
async fn gone(app: &App, node: NodeId) {
    let is_alive = move |n: &Node| n.peers().iter().any(|p| p.id == node && p.alive);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if !app.driver.read(is_alive).await.unwrap_or_default() {
            return;
        }
    }
}

/// Answers the requests of a peer about jobs, until it closes the stream.
pub async fn answer(app: SharedApp, stream: BlobStream) {
    let service = TowerToHyperService::new(about_jobs().layer(Extension(Relayed)).with_state(app));
    let served = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(Patient::new(stream, PAUSE)), service)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "a peer that asked about a job is gone");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detail(byte: &str, state: &str, version: u32, dir: &str) -> JobDetail {
        let node = serde_json::json!({ "id": byte.repeat(32), "name": byte });
        let data = serde_json::json!({ "name": "hg38", "version": version, "bytes": 7 });
        let delivery = filch_api::Delivery { dir: dir.into(), ..Default::default() };
        let detail = serde_json::json!({
            "summary": {
                "job": byte.repeat(32), "name": byte, "state": state, "owner": node, "created_ms": version,
                "priority": 0, "role": "replica", "counts": filch_api::Counts::default(),
                "copies": 1, "want_copies": 1, "data": data,
            },
            "spec": { "steps": [], "data": data }, "delivery": delivery,
            "steward": { "id": "0c".repeat(32), "name": "c" }, "replicas": [], "holders": [], "running_here": 0,
        });
        serde_json::from_value(detail).unwrap()
    }

    /// Found with a modified member: `filch data get` wrote the files of another job, `--resume` into another directory.
    #[test]
    fn another_node_says_only_how_far_a_job_is() {
        let (own, told) =
            (detail("0a", "active", 1, "/work"), detail("0b", "succeeded", 2, "/etc"));
        assert_eq!(with_progress(own, told), detail("0a", "succeeded", 1, "/work"));
    }

    #[test]
    fn the_job_of_a_request() {
        for (uri, want) in [
            ("/v1/jobs/1a2b/logs/3?follow=true", Some("1a2b")),
            ("/v1/jobs/1a2b", Some("1a2b")),
            ("/v1/blobs/77?x=1&job=1a2b", Some("1a2b")),
            ("/v1/blobs/77", None),
            ("/v1/jobs", None),
        ] {
            assert_eq!(job(&uri.parse().unwrap()), want, "{uri}");
        }
    }
}
