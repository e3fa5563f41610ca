//! Lets another node answer for a job whose results cannot be kept here, and so not be read: the disk is full, or the bytes
//! of a final result were lost everywhere before they came here. For jobs that were submitted here this node decides what is final and
//! writes the files, so others answer only clients that accept that ([`routes::RELAYED`]), or with the bytes of an output.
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
use filch_api::{Code, Counts, Delivery, JobDetail, JobSummary, NodeRef, Role, routes};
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
/// How long a node may take to say how far a job is.
const PROGRESS: Duration = Duration::from_secs(5);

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
pub async fn living(app: &App, keepers: &[NodeId]) -> Vec<NodeId> {
    let peers = app.driver.read(Node::peers).await.unwrap_or_default();
    keepers.iter().copied().filter(|id| peers.iter().any(|p| p.id == *id && p.alive)).collect()
}

/// Returns why this node cannot get the results of a job, and who has them.
pub async fn hindrance(app: &App, view: &JobView) -> Option<(Fail, NodeRef)> {
    if !view.lacks_final && !app.driver.read(full::here).await.ok()? {
        return None;
    }
    let node = app.names.one(*others(app, view, &view.replicas).await.first()?).await;
    let job = view.job.short();
    if view.lacks_final {
        let why = format!("an output of job {job} is damaged on every node that had it");
        let hint = format!("run the command on {}, which knows all else of the job", node.name);
        return Some((fail(Code::NoSuchBlob, why).hint(hint), node));
    }
    Some((no_room(app, view, &node.name), node))
}

/// Returns an error if the results cannot come here.
pub async fn check_reach(app: &App, view: &JobView) -> Result<(), Fail> {
    // A keeper has results only with their files (P4).
    if view.role == filch_core::view::Role::Replica
        && view.counts.finals == view.counts.total
        && !view.lacks_final
    {
        return Ok(());
    }
    hindrance(app, view).await.map_or(Ok(()), |(fail, _)| Err(fail))
}

/// Returns the problem of results that only an `other` node can have.
pub fn no_room(app: &App, view: &JobView, other: &str) -> Fail {
    let (job, dir) = (view.job.short(), app.config.data_dir.display());
    let why = format!("the results of job {job} do not fit into {dir}, or it cannot be written");
    fail(Code::DiskFull, why).hint(format!("free some space there, or run the command on {other}"))
}

/// Returns the keeper that has most results of a job that was submitted here, if a full disk keeps some of them from becoming final.
/// `to_the_end`: the client waits for the job, so it must have ended there, and have no files that are to be written here.
async fn ahead(app: &SharedApp, view: &JobView, to_the_end: bool) -> Option<NodeId> {
    let own = view.counts;
    let is_unwritten = |files: Delivery| files.failed > 0 || !app.keeper.has_left(view.job);
    if own.finals == own.total
        || to_the_end && app.deliveries.view(view.job).is_some_and(is_unwritten)
        || !app.driver.read(full::here).await.ok()?
    {
        return None;
    }
    let uri: Uri = routes::of(routes::JOB, view.job).parse().ok()?;
    let progress = async |node| {
        let told: JobDetail =
            input::json(ask(app, node, &uri).await.ok()?.into_body()).await.ok()?;
        let JobSummary { state, counts, .. } = told.summary;
        let ended = counts.succeeded.saturating_add(counts.failed);
        let knows_as_much = counts.finals >= own.finals && ended >= own.succeeded + own.failed;
        (knows_as_much && ended > own.finals && (!to_the_end || state.is_over()))
            .then_some((ended, node))
    };
    let keepers = living(app, &view.manifest.as_ref()?.replicas).await;
    let asked = keepers.into_iter().map(|node| tokio::time::timeout(PROGRESS, progress(node)));
    let told = futures::future::join_all(asked).await;
    told.into_iter().flatten().flatten().max().map(|(_, node)| node)
}

/// Returns what [`hindrance`] does, for a client that waits for a job that was submitted here.
pub async fn ended_elsewhere(app: &SharedApp, view: &JobView) -> Option<(Fail, NodeRef)> {
    let node = app.names.one(ahead(app, view, true).await?).await;
    Some((no_room(app, view, &node.name), node))
}

/// Nodes that may answer a request.
#[derive(Clone, Copy)]
enum Whom {
    /// Keepers with room, unless the job was submitted here.
    Others,
    /// The same, or the one that is [`ahead`].
    OthersOrAhead,
    /// All keepers: the request is for the bytes of an output.
    Living,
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
    let is_blob = uri.path().starts_with(routes::BLOBS);
    let accepts = input::has(request.headers(), routes::RELAYED) && !is_blob;
    let whom = if accepts { Whom::OthersOrAhead } else { Whom::Others };
    if let Some(Wanted { first, last, .. }) = job(&uri).and_then(Wanted::beginning)
        && let Ok(true) =
            app.driver.read(move |n| full::here(n) || n.lacks_final(first, last)).await
        && let Some(answer) = pass_on(&app, &uri, whom).await
    {
        return answer;
    }
    let whom = if is_blob || uri.path().contains("/logs/") { Whom::Living } else { whom };
    let own = next.run(request).await;
    // A disk that is not full may still be too small for a result.
    match own.status() {
        StatusCode::INSUFFICIENT_STORAGE => pass_on(&app, &uri, whom).await.unwrap_or(own),
        _ => own,
    }
}

/// Returns the answer of the first keeper that gives one.
async fn pass_on(app: &SharedApp, uri: &Uri, whom: Whom) -> Option<Response> {
    let (job, mut events) = (job(uri)?, app.events.watch());
    let view = input::watched_job(app, job).await.ok()?;
    let (view, manifest) = input::with_manifest(app, view, &mut events).await.ok()?;
    let is_detail = uri.path() == format!("{}/{job}", routes::JOBS);
    let keepers = match whom {
        Whom::Living => living(app, &manifest.replicas).await,
        Whom::OthersOrAhead if view.owner == app.net.id() => {
            let follows =
                uri.query().is_some_and(|all| all.split('&').any(|pair| pair == "follow=true"));
            // Of a job whose copy was dropped here, `view` has the counts of its keepers.
            let here = input::known_job(app, view.job).await.ok()?;
            Vec::from_iter(ahead(app, &here, follows && uri.path().ends_with("/results")).await)
        }
        Whom::Others | Whom::OthersOrAhead => others(app, &view, &manifest.replicas).await,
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
    if own.summary.role == Role::Owner {
        // A job with files ends when they are written.
        let (state, complete) = match own.delivery {
            Some(_) => {
                let ended = counts.succeeded.saturating_add(counts.failed);
                (own.summary.state, own.complete && own.summary.counts.finals >= ended)
            }
            None => (state, told.complete),
        };
        let counts = Counts { finals: own.summary.counts.finals, ..counts };
        let summary = JobSummary { state, counts, wall_us, used, ..own.summary };
        return JobDetail { summary, complete, ..own };
    }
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
