//! Requests about this node and the members of the cluster.

use std::collections::HashMap;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use filch_api::node::NodeCounters;
use filch_api::{
    Disk, DownAnswer, DownRequest, ExcludedFrom, ForgetRequest, Forgotten, Member, MemberList,
    NodeInfo, PauseAnswer, PauseRequest, Unreached,
};
use filch_types::{Load, NodeId};

use super::problem::Fail;
use super::{App, SharedApp, input};

/// `GET /v1/node`.
pub async fn node(State(app): State<SharedApp>) -> Result<Json<NodeInfo>, Fail> {
    let (counters, peers, capabilities) = app
        .driver
        .read(|n| {
            let peers = n.peers().iter().filter(|p| p.alive).count() as u64;
            (n.counters(), peers, n.own().0.to_vec())
        })
        .await?;
    let config = &app.config;
    let usage = app.store.usage();
    Ok(Json(NodeInfo {
        id: app.net.id(),
        name: app.config.name.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        pid: std::process::id(),
        uptime_ms: u64::try_from(app.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        data_dir: config.data_dir.display().to_string(),
        socket: config.socket.display().to_string(),
        addresses: app.net.addresses(),
        mdns: config.mdns,
        path: filch_exec::tasks_path(),
        slots: app.config.slots,
        running: app.exec.running().len() as u64,
        capabilities,
        peers,
        draining: app.down.asked(),
        store: app.store_id,
        machine: app.machine,
        store_bytes: usage.bytes,
        store_blobs: usage.blobs,
        disk_free: usage.free,
        counters: NodeCounters {
            launched: counters.launched,
            finished: counters.finished,
            stolen: counters.stolen,
            steal_requests: counters.steal_requests,
            given: counters.given,
            granted: counters.granted,
            reclaimed: counters.reclaimed,
            bytes_fetched: app.stats.bytes_fetched.get(),
            bytes_served: app.stats.bytes_served.get(),
            scrub_bytes: app.stats.scrub_bytes.get(),
            scrub_damaged: app.stats.scrub_damaged.get(),
        },
    }))
}

/// `GET /v1/nodes`.
pub async fn nodes(State(app): State<SharedApp>) -> Result<Json<MemberList>, Fail> {
    members(&app).await.map(Json)
}

pub async fn members(app: &App) -> Result<MemberList, Fail> {
    let read = |n: &filch_core::Node| {
        let peers = n.peers();
        let capabilities = |p: &filch_core::view::PeerView| (p.id, n.capabilities(p.id).to_vec());
        let capabilities: HashMap<NodeId, Vec<String>> = peers.iter().map(capabilities).collect();
        let own = (n.own().0.to_vec(), n.own().1.clone());
        ((peers, capabilities), (n.queued(), n.load(), n.disk_is_full(), own), n.excluded_nodes())
    };
    let ((peers, mut capabilities), (queued, load, full, own), excluded) =
        app.driver.read(read).await?;
    let excluded_from = |node: NodeId| {
        let jobs = excluded.iter().filter(|(_, u)| u.node == node);
        jobs.map(|(job, u)| ExcludedFrom { job: *job, why: u.why.clone() }).collect()
    };
    let peers = app.missing.complete(peers, app.net.members());
    let mut others: Vec<Member> = peers
        .into_iter()
        .map(|p| Member {
            id: p.id,
            name: p.name,
            this: false,
            alive: p.alive,
            draining: p.draining,
            slots: p.slots,
            capabilities: capabilities.remove(&p.id).unwrap_or_default(),
            has: p.has,
            excluded: excluded_from(p.id),
            queued: p.queued,
            running: p.load.map_or(0, |_| p.slots.saturating_sub(p.idle)),
            load: p.load,
            disk: disk(p.disk_full, p.load),
            rtt_us: p.rtt_us,
            machine: p.machine,
            store: p.store,
        })
        .collect();
    others.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    let me = Member {
        id: app.net.id(),
        name: app.config.name.clone(),
        this: true,
        alive: true,
        draining: app.down.asked(),
        slots: app.config.slots,
        capabilities: own.0,
        has: own.1,
        excluded: excluded_from(app.net.id()),
        queued,
        running: u16::try_from(app.exec.running().len()).unwrap_or(u16::MAX),
        load,
        disk: disk(full, load),
        rtt_us: 0,
        machine: app.machine,
        store: app.store_id,
    };
    others.insert(0, me);
    let (passed, unreached) = (&app.passed, app.net.unreached().into_iter());
    let mut strangers = app.strangers.all(passed.now_ms());
    // What a removed node has said of this one no longer matters.
    let removed = app.net.members().removed();
    strangers.retain(|s| !removed.contains(&s.id));
    strangers.iter_mut().for_each(|s| s.at_ms = passed.wall_ms(s.at_ms));
    Ok(MemberList {
        nodes: others,
        strangers,
        twins: app.identities.twins(passed.now_ms()),
        unreached: unreached.map(|u| Unreached { address: u.address, why: u.why }).collect(),
    })
}

fn disk(full: bool, load: Option<Load>) -> Disk {
    match load {
        _ if Load::lacks_room(load.as_ref(), full, 0) => Disk::Full,
        Some(load) if load.disk_nearly_full() => Disk::NearlyFull,
        _ => Disk::Enough,
    }
}

/// `POST /v1/nodes/forget`.
pub async fn forget(State(app): State<SharedApp>, body: Body) -> Result<Json<Forgotten>, Fail> {
    let request: ForgetRequest = input::json(body).await?;
    // Notes who is missing, also if that was not asked before.
    app.missing.members(&app).await?;
    Ok(Json(Forgotten { nodes: app.missing.forget(&request.node) }))
}

/// `POST /v1/pause`.
pub async fn pause(State(app): State<SharedApp>, body: Body) -> Result<Json<PauseAnswer>, Fail> {
    let request: PauseRequest = input::json(body).await?;
    app.owner.pause(&app.tools, request.for_ms.map(Duration::from_millis));
    let running = app.exec.running();
    if request.now {
        running.iter().for_each(|task| app.exec.stop(task.launch));
    } else {
        app.exec.lower();
    }
    let left = if request.now { 0 } else { running.len() as u64 };
    Ok(Json(PauseAnswer { running: left, waits_for_idle: app.owner.waits_for_idle() }))
}

/// `POST /v1/resume`.
pub async fn resume(State(app): State<SharedApp>) -> Json<PauseAnswer> {
    app.owner.resume(&app.tools);
    Json(PauseAnswer {
        running: app.exec.running().len() as u64,
        waits_for_idle: app.owner.waits_for_idle(),
    })
}

/// `POST /v1/down`.
pub async fn down(
    State(app): State<SharedApp>,
    body: Body,
) -> Result<(StatusCode, Json<DownAnswer>), Fail> {
    let bytes = axum::body::to_bytes(body, 4096).await.unwrap_or_default();
    let request: DownRequest = if bytes.is_empty() {
        DownRequest::default()
    } else {
        input::json(Body::from(bytes)).await?
    };
    let answer = DownAnswer {
        node: app.net.id(),
        pid: std::process::id(),
        running: app.exec.running().len() as u64,
    };
    app.down.ask(request.grace_ms.map(Duration::from_millis));
    Ok((StatusCode::ACCEPTED, Json(answer)))
}

/// `GET /v1/openapi.json`.
pub async fn openapi() -> Json<utoipa::openapi::OpenApi> {
    Json(filch_api::openapi::openapi())
}
