//! The TCP port for Prometheus: `/metrics` of this node, and `/sd` with the ports of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::response::Parts;
use axum::http::{Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use filch_net::Net;
use filch_types::{Load, NodeId};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::UpError;
use crate::http::SharedApp;
use crate::http::serve;
use crate::process::rlimits;

/// Shortest and longest rest after an answer. In between, it is four times as long as the answer took.
const REST: Range<Duration> = Duration::from_millis(2)..Duration::from_millis(100);
/// Rest for each request that gets the answer of another one.
const SHARED: Duration = Duration::from_millis(1);

/// Returns the listener for the metrics, if there is an address for them.
pub(crate) async fn bind(address: Option<SocketAddr>) -> Result<Option<TcpListener>, UpError> {
    let Some(address) = address else { return Ok(None) };
    let listener = TcpListener::bind(address).await;
    listener.map(Some).map_err(|e| {
        let message = format!("cannot serve metrics on {address}: {e}");
        UpError::failed(message, "end the program that has this port, or give another --metrics")
    })
}

/// Answers Prometheus until the node ends.
pub(crate) fn serve(app: SharedApp, listener: TcpListener) {
    let ending = app.ending.clone();
    let router = Router::new()
        .route("/metrics", get(metrics))
        .route("/sd", get(targets))
        .fallback(|| async { (StatusCode::NOT_FOUND, "this port has /metrics and /sd\n") })
        .with_state(app);
    // Anybody may ask, so nobody has a lasting claim to a place.
    tokio::spawn(serve::serve(listener, rlimits::places(16), one_by_one(router), None, ending));
}

/// Has a router answer one request at a time, with a rest after each, so that nobody can keep the node from its work by asking.
/// Those that wait together get the same answer, so that nobody can keep Prometheus waiting either.
fn one_by_one(router: Router) -> Router {
    let turns = Turns { free: Instant::now(), last: BTreeMap::new() };
    router.layer(middleware::from_fn_with_state(Arc::new(Mutex::new(turns)), in_turn))
}

struct Turns {
    /// Time at which the next answer may begin.
    free: Instant,
    /// The last good answer for each path, and when it was begun.
    last: BTreeMap<String, (Instant, Parts, Bytes)>,
}

/// Answers a request in its turn.
async fn in_turn(State(turns): State<Arc<Mutex<Turns>>>, request: Request, next: Next) -> Response {
    if request.method() != Method::GET {
        return StatusCode::METHOD_NOT_ALLOWED.into_response();
    }
    let (came, path) = (Instant::now(), request.uri().path().to_owned());
    let mut turns = turns.lock().await;
    if let Some((_, head, body)) = turns.last.get(&path).filter(|(began, ..)| *began > came) {
        let answer = Response::from_parts(head.clone(), body.clone().into());
        turns.free += SHARED;
        return answer;
    }
    tokio::time::sleep_until(turns.free).await;
    let began = Instant::now();
    // This holds also if the client leaves before the answer.
    turns.free = began + REST.start;
    let (head, body) = next.run(request).await.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
    turns.free = Instant::now() + (began.elapsed() * 4).clamp(REST.start, REST.end);
    if head.status.is_success() {
        turns.last.insert(path, (began, head.clone(), body.clone()));
    }
    Response::from_parts(head, body.into())
}

/// `GET /metrics`, here and on the local API.
pub(crate) async fn metrics(State(app): State<SharedApp>) -> Response {
    match super::metrics(&app).await {
        Ok((kind, text)) => ([(header::CONTENT_TYPE, kind)], text).into_response(),
        Err(e) => (StatusCode::SERVICE_UNAVAILABLE, e.to_string()).into_response(),
    }
}

/// Target in the form that Prometheus expects from `http_sd_configs`.
#[derive(Debug, Serialize)]
struct ScrapeTarget {
    targets: [String; 1],
    labels: BTreeMap<&'static str, String>,
}

fn target(name: &str, address: SocketAddr) -> ScrapeTarget {
    let labels = BTreeMap::from([("node", name.to_owned())]);
    ScrapeTarget { targets: [address.to_string()], labels }
}

/// `GET /sd`: all nodes that serve metrics. Nodes that disappeared stay in the list, so that an
/// alert can name them. Those that were shut down leave it.
async fn targets(State(app): State<SharedApp>) -> Response {
    // Only neighbours on this machine have told an address on loopback.
    let local = |addresses: &[String]| addresses.iter().any(|a| a.contains("/127.0.0.1/"));
    let known = app.remembered.all().into_iter();
    let here: BTreeSet<NodeId> = known.filter(|(_, a)| local(a)).map(|(id, _)| id).collect();
    let known = app.driver.read(|n| (n.load().and_then(|load| load.metrics), n.peers())).await;
    match known {
        Ok((own, peers)) => {
            let peers = app.missing.complete(peers, app.net.members());
            let peers = peers.into_iter().filter(|p| p.alive || !p.draining);
            let others = peers.filter_map(|p| {
                let address = p.load.and_then(|load| load.metrics)?;
                let reachable = !address.ip().is_loopback() || here.contains(&p.id);
                reachable.then(|| target(&p.name, address))
            });
            let own = own.map(|address| target(&app.config.name, address));
            Json(own.into_iter().chain(others).collect::<Vec<_>>()).into_response()
        }
        Err(e) => (StatusCode::SERVICE_UNAVAILABLE, e.to_string()).into_response(),
    }
}

/// Adds the address of the metrics to what this node tells others about itself.
pub(crate) fn told(mut load: Load, bound: Option<SocketAddr>, net: &Net) -> Load {
    load.metrics = bound.map(|bound| match bound.ip() {
        ip if ip.is_unspecified() => SocketAddr::new(own_ip(&net.addresses()), bound.port()),
        _ => bound,
    });
    load
}

/// Returns the address by which other machines probably reach this one: that of the default route,
/// unless the node listens on other ones.
fn own_ip(listening: &[String]) -> IpAddr {
    let ip = |address: &String| address.split('/').nth(2)?.parse::<IpAddr>().ok();
    let all: Vec<IpAddr> = listening.iter().filter_map(ip).filter(|ip| !ip.is_loopback()).collect();
    let routed = routed();
    match routed.filter(|ip| all.is_empty() || all.contains(ip)) {
        Some(ip) => ip,
        None => all.first().copied().unwrap_or(Ipv4Addr::LOCALHOST.into()),
    }
}

/// Returns the source address of packets to other networks. Sends none.
fn routed() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    // An address that is reserved for documentation.
    socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_are_answered_one_at_a_time() {
        let only = Arc::new(Mutex::new(()));
        let router = one_by_one(Router::new().fallback(async move || {
            let Ok(_alone) = only.try_lock() else { return StatusCode::CONFLICT };
            tokio::task::yield_now().await;
            StatusCode::OK
        }));
        let service = hyper_util::service::TowerToHyperService::new(router);
        let ask =
            |_| hyper::service::Service::call(&service, Request::<axum::body::Body>::default());
        let all: tokio::task::JoinSet<_> = (0..20).map(ask).collect();
        assert!(all.join_all().await.iter().flatten().all(|answer| answer.status().is_success()));
    }

    #[tokio::test]
    async fn requests_that_wait_together_share_an_answer_and_later_ones_get_a_new_one() {
        let made = Arc::new(Mutex::new(0));
        let count = made.clone();
        let router = one_by_one(Router::new().fallback(async move || *count.lock().await += 1));
        let service = hyper_util::service::TowerToHyperService::new(router);
        let ask =
            |_| hyper::service::Service::call(&service, Request::<axum::body::Body>::default());
        // The first one cannot end before all have come.
        let closed = made.lock().await;
        let all: tokio::task::JoinSet<_> = (0..20).map(ask).collect();
        tokio::task::yield_now().await;
        drop(closed);
        all.join_all().await;
        let together = *made.lock().await;
        ask(0).await.unwrap();
        assert!(together <= 2 && *made.lock().await == together + 1, "{together}");
    }

    #[test]
    fn tells_an_address_that_others_can_use() {
        let address = |ip: &str| format!("/ip4/{ip}/tcp/7000/p2p/x");
        let strange = [address("127.0.0.1"), address("203.0.113.7")];
        assert_eq!(own_ip(&strange).to_string(), "203.0.113.7");
        let json = serde_json::to_string(&target("attic", "10.0.0.7:7001".parse().unwrap()));
        assert_eq!(json.unwrap(), r#"{"targets":["10.0.0.7:7001"],"labels":{"node":"attic"}}"#);
    }
}
