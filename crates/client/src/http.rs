//! HTTP/1.1 over the Unix socket, with one connection per request, unless a client uses its connections again.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use filch_api::paths::SocketAddress;
use filch_api::paths::is_planted;
use filch_api::{Problem, routes};
use futures::TryStreamExt;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HOST, RETRY_AFTER};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use crate::reconnect::Absence;
use crate::{Client, ClientError};

const CONTENT_TYPE: &str = "content-type";
/// Maximum time until the head of an answer.
const HEAD: Duration = Duration::from_secs(60);
/// The same if the node has to read or fetch a lot of data first.
const HEAD_DATA: Duration = Duration::from_secs(900);
/// Maximum number of connections that are kept, and time for which one is used again: the node closes it much later.
const MAX_KEPT: usize = 4;
const FRESH: Duration = Duration::from_secs(1);
/// Time between two tries while the node has no place for a connection.
const AGAIN: Duration = Duration::from_millis(250);
/// Maximum length of a JSON answer.
const MAX_ANSWER: usize = 64 * 1024 * 1024;

#[derive(Clone)]
pub(crate) enum Body {
    Empty,
    Json(Bytes),
    Octets(Bytes),
}

type Sent = UnsyncBoxBody<Bytes, std::io::Error>;

/// The connections of the latest requests, with their times.
#[derive(Debug, Default)]
pub(crate) struct Connections(Mutex<VecDeque<(SendRequest<Sent>, Instant)>>);

impl Connections {
    /// Returns one whose answer was read to its end.
    fn take(&self) -> Option<SendRequest<Sent>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(sender, at)| !sender.is_closed() && at.elapsed() < FRESH);
        let free = all.iter().rposition(|(sender, _)| sender.is_ready())?;
        all.remove(free).map(|(sender, _)| sender)
    }

    fn add(&self, sender: SendRequest<Sent>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push_front((sender, Instant::now()));
        all.truncate(MAX_KEPT);
    }
}

impl Body {
    pub(crate) fn json<T: Serialize>(value: &T) -> Result<Self, ClientError> {
        let json = serde_json::to_vec(value).map_err(|e| ClientError::Protocol(e.to_string()))?;
        Ok(Body::Json(json.into()))
    }
    fn content_type(&self) -> Option<&'static str> {
        match self {
            Body::Empty => None,
            Body::Json(_) => Some("application/json"),
            Body::Octets(_) => Some(routes::OCTETS),
        }
    }
    fn sent(self) -> Sent {
        let bytes = match self {
            Body::Empty => Bytes::new(),
            Body::Json(bytes) | Body::Octets(bytes) => bytes,
        };
        Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
    }
}

fn lost(error: impl std::fmt::Display) -> ClientError {
    ClientError::Lost(error.to_string())
}

/// Returns what it means that no connection to the node's socket came about.
fn unreachable(e: std::io::Error, socket: &Path) -> ClientError {
    match e.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused | ErrorKind::NotADirectory => {
            ClientError::NoNode { socket: socket.to_path_buf() }
        }
        ErrorKind::PermissionDenied => ClientError::Forbidden { socket: socket.to_path_buf() },
        // The node ended before it accepted the connection.
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => lost(e),
        // So many others wait that the socket takes no more.
        ErrorKind::WouldBlock => lost("too many programs wait for it"),
        _ => ClientError::Io(e),
    }
}

impl Client {
    async fn connect(&self) -> Result<UnixStream, ClientError> {
        let connected = async {
            let address = SocketAddress::of(&self.socket)?;
            UnixStream::connect(&address).await
        };
        let stream = connected.await.map_err(|e| unreachable(e, self.socket()))?;
        let me = rustix::process::geteuid().as_raw();
        if stream.peer_cred().is_ok_and(|node| is_planted(&self.socket, node.uid(), me)) {
            return Err(ClientError::Forbidden { socket: self.socket.to_path_buf() });
        }
        self.answered.store(true, Relaxed);
        Ok(stream)
    }

    /// Returns the id of the process that listens on the socket. `None` if there is none, or if it is in
    /// a container that this process does not look into.
    pub async fn process(&self) -> Option<u32> {
        let peer = self.connect().await.ok()?.peer_cred().ok()?;
        peer.pid().and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid > 0)
    }

    /// Sends a request and waits for the head of the answer. An error answer is returned as an
    /// error. If the node goes away meanwhile, waits for it and sends the request again.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Body,
    ) -> Result<Response<Incoming>, ClientError> {
        self.persist(|| self.send_once(method.clone(), path, body.clone())).await
    }

    /// Sends a request that may not be repeated, or not without a look at what has changed.
    pub(crate) async fn send_once(
        &self,
        method: Method,
        path: &str,
        body: Body,
    ) -> Result<Response<Incoming>, ClientError> {
        let limit = match body {
            Body::Octets(_) => HEAD_DATA,
            _ if path.starts_with(routes::BLOBS) => HEAD_DATA,
            _ => HEAD,
        };
        let kind = body.content_type();
        let header = kind.map(|kind| (CONTENT_TYPE, kind));
        self.admitted(method, path, (header.as_slice(), body), limit).await
    }

    /// Sends a GET request once, with further headers.
    pub(crate) async fn get_with(
        &self,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Response<Incoming>, ClientError> {
        self.admitted(Method::GET, path, (headers, Body::Empty), HEAD).await
    }

    /// Sends a request, and again while other programs have all connections of the node: it has not looked at the request then.
    async fn admitted(
        &self,
        method: Method,
        path: &str,
        (headers, body): (&[(&str, &str)], Body),
        limit: Duration,
    ) -> Result<Response<Incoming>, ClientError> {
        let (began, mut absence) = (Instant::now(), Absence::default());
        loop {
            let sent = (headers, body.clone().sent());
            let response = self.exchange(method.clone(), path, sent, limit).await?;
            if !response.headers().contains_key(RETRY_AFTER) {
                absence.end(self);
                return successful(response).await;
            }
            let refusal = problem(response).await;
            if began.elapsed() >= self.patience {
                return Err(refusal);
            } else if began.elapsed() >= AGAIN {
                absence.begin(self, &refusal);
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Sends a request whose body comes in pieces, in any number and at any speed. An error among them ends
    /// the request.
    pub(crate) async fn stream<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        mut pieces: mpsc::Receiver<std::io::Result<Bytes>>,
    ) -> Result<T, ClientError> {
        let frames = futures::stream::poll_fn(move |cx| pieces.poll_recv(cx));
        let body = StreamBody::new(frames.map_ok(Frame::data)).boxed_unsync();
        let body = (&[(CONTENT_TYPE, routes::OCTETS)][..], body);
        decode(successful(self.exchange(method, path, body, Duration::MAX).await?).await?).await
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        (headers, body): (&[(&str, &str)], Sent),
        limit: Duration,
    ) -> Result<Response<Incoming>, ClientError> {
        let work = async {
            let mut sender = match self.connections.as_ref().and_then(|all| all.take()) {
                Some(sender) => sender,
                None => {
                    let io = TokioIo::new(self.connect().await?);
                    let (sender, connection) = handshake(io).await.map_err(lost)?;
                    // The task ends when the answer was read or dropped, and the sender is.
                    tokio::spawn(connection);
                    sender
                }
            };
            let mut request = Request::builder().method(method).uri(path).header(HOST, "localhost");
            for &(name, value) in
                headers.iter().chain(self.accepts_relays.then_some(&routes::RELAYED))
            {
                request = request.header(name, value);
            }
            let request = request.body(body).map_err(|e| ClientError::Protocol(e.to_string()))?;
            let response = sender.send_request(request).await.map_err(lost)?;
            self.connections.as_ref().inspect(|all| all.add(sender));
            Ok::<_, ClientError>(response)
        };
        within(limit, work).await?
    }

    /// Sends a request and decodes its JSON answer.
    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Body,
    ) -> Result<T, ClientError> {
        let ask =
            || async { decode(self.send_once(method.clone(), path, body.clone()).await?).await };
        self.persist(ask).await
    }
}

/// The last part of a time limit. It begins only when this process runs.
const LAST: Duration = Duration::from_secs(5);

/// Waits for the node, up to a time limit. A process that was stopped for longer, as by Ctrl-Z, still gets to read what has come meanwhile.
pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = T>,
) -> Result<T, ClientError> {
    let mut work = std::pin::pin!(work);
    for part in [limit.saturating_sub(LAST), limit.min(LAST)] {
        if let Ok(done) = tokio::time::timeout(part, &mut work).await {
            return Ok(done);
        }
    }
    Err(ClientError::Silent(limit.as_secs()))
}

/// Reads a JSON answer.
pub(crate) async fn decode<T: DeserializeOwned>(
    answer: Response<Incoming>,
) -> Result<T, ClientError> {
    let bytes = collect(answer, MAX_ANSWER).await?;
    serde_json::from_slice(&bytes).map_err(|e| ClientError::Protocol(e.to_string()))
}

/// Reads the whole body, at most `max` bytes.
pub(crate) async fn collect(
    response: Response<Incoming>,
    max: usize,
) -> Result<Bytes, ClientError> {
    let all = within(HEAD_DATA, Limited::new(response.into_body(), max).collect()).await?;
    Ok(all.map_err(lost)?.to_bytes())
}

async fn successful(response: Response<Incoming>) -> Result<Response<Incoming>, ClientError> {
    if response.status().is_success() { Ok(response) } else { Err(problem(response).await) }
}

async fn problem(response: Response<Incoming>) -> ClientError {
    let status = response.status();
    match collect(response, MAX_ANSWER).await {
        Ok(bytes) => match serde_json::from_slice::<Problem>(&bytes) {
            Ok(problem) => problem.into(),
            Err(_) => {
                let text: String = String::from_utf8_lossy(&bytes).chars().take(200).collect();
                ClientError::Protocol(format!("HTTP status {status}: {text}"))
            }
        },
        Err(error) => error,
    }
}

/// Appends a query string with the pairs that have a value.
pub(crate) fn query(path: String, pairs: &[(&str, Option<String>)]) -> String {
    let pairs = pairs.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    let pairs: Vec<String> =
        pairs.map(|(key, value)| format!("{key}={}", routes::encoded(value))).collect();
    if pairs.is_empty() { path } else { format!("{path}?{}", pairs.join("&")) }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_process_that_stood_still_does_not_take_the_node_for_silent() {
        let limit = Duration::from_secs(60);
        let after_a_stop = async {
            advance(10 * limit).await;
            sleep(Duration::from_secs(1)).await;
        };
        assert!(within(limit, after_a_stop).await.is_ok());
        assert!(matches!(within(limit, sleep(limit + LAST)).await, Err(ClientError::Silent(60))));
    }
}
