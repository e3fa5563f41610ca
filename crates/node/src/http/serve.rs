//! Serves HTTP on the ports and sockets of a node. All have the same limits: on the number of
//! connections, of which each source gets a share ([`Admission`]), and on the time until the next
//! request has come.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use filch_api::Code;
use filch_net::{Admission, ConnectionSlot, Remote};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::http::problem::fail;

/// Time in which the first request must come, and the next one after each answer. Prometheus keeps
/// its connection open between scrapes.
const REQUEST: Duration = Duration::from_secs(70);
/// Bytes that a connection over TCP may buffer, and so the limit on the head of a request: strangers reach such ports.
const BUFFER: usize = 32 * 1024;
/// Number of further connections, for one request each, when all others are taken.
pub(super) const SPARES: usize = 32;

/// Accepts connections, and tells where they come from.
pub(crate) trait Port: Send + 'static {
    /// The stream of a connection.
    type Io: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Returns the next connection. Cancel-safe.
    fn accept(&mut self) -> impl Future<Output = (Self::Io, Remote)> + Send;
}

impl Port for TcpListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> (TcpStream, Remote) {
        // Waits a moment after an error of the system, such as too many open files.
        let (stream, from) = axum::serve::Listener::accept(self).await;
        (stream, Remote::Host(from.ip()))
    }
}

/// Notes that the client behind a request is welcome, so that its connection does not make room for
/// others.
pub(crate) fn welcome(request: &Request) {
    request.extensions().get::<Arc<ConnectionSlot>>().inspect(|place| place.prove());
}

/// Answers requests until `ending` is cancelled, and ends when all that have begun are answered. When all places are taken,
/// `brief` answers; without it, clients are told to ask again.
pub(crate) async fn serve<P: Port>(
    mut port: P,
    places: usize,
    router: Router,
    brief: Option<Router>,
    ending: CancellationToken,
) {
    let places = Admission::new(places);
    let refusing = || Router::new().fallback(|| async { no_place("try again later") });
    let brief = brief.unwrap_or_else(refusing).layer(map_response(closing));
    let spares = Admission::new(SPARES);
    let mut open = JoinSet::new();
    loop {
        let (io, source) = tokio::select! {
            accepted = port.accept() => accepted,
            Some(_) = open.join_next() => continue,
            () = ending.cancelled() => break,
        };
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(REQUEST);
        if matches!(source, Remote::Host(_)) {
            http.max_buf_size(BUFFER);
        }
        let (place, router) = match places.admit(source) {
            Some(place) => (Some(place), &router),
            None => (spares.admit(source), &brief),
        };
        if let Some(place) = place {
            open.spawn(answer(http, io, place, router.clone(), ending.clone()));
        }
    }
    drop(port);
    while open.join_next().await.is_some() {}
}

/// Tells a client that its port is full, and that it should ask again.
pub(crate) fn no_place(hint: &'static str) -> Response {
    let why = "the node has no connection left for this program: too many requests are open";
    ([("retry-after", "1")], fail(Code::Refused, why).hint(hint)).into_response()
}

/// Closes a connection after this answer.
async fn closing(answer: Response) -> impl IntoResponse {
    ([("connection", "close")], answer)
}

/// Answers the requests of one connection.
async fn answer<I>(
    http: http1::Builder,
    io: I,
    place: ConnectionSlot,
    router: Router,
    ending: CancellationToken,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let place = Arc::new(place);
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(place.clone());
        router.call(request)
    });
    let mut connection = pin!(http.serve_connection(TokioIo::new(io), service));
    let served = place.run(async {
        tokio::select! {
            served = connection.as_mut() => return served,
            () = ending.cancelled() => {}
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    });
    if let Some(Err(error)) = served.await {
        tracing::debug!(%error, "a connection of a client ended");
    }
}
