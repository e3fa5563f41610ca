//! The page for browsers, on TCP ports that open only when somebody asks for them. [`guard`] decides
//! who may see it.

mod guard;

use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use filch_api::{Code, WebRequest};
use futures::StreamExt;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use self::guard::Guard;
use crate::http::problem::{Fail, fail, internal};
use crate::http::{SharedApp, page_router};
use crate::process::rlimits;

/// Maximum number of addresses. The oldest one closes.
const MOST: usize = 8;
/// Time for which a file that leads to the page stays.
const LEADS: Duration = Duration::from_secs(60);
/// Time limit for a page to leave its port.
const CLOSES: Duration = Duration::from_secs(2);

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Files of the page: path, media type, content.
const FILES: [(&str, &str, &str); 11] = [
    ("/", HTML, include_str!("page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/api.js", SCRIPT, include_str!("page/api.js")),
    ("/app.js", SCRIPT, include_str!("page/app.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/job.js", SCRIPT, include_str!("page/job.js")),
    ("/node.js", SCRIPT, include_str!("page/node.js")),
    ("/strip.js", SCRIPT, include_str!("page/strip.js")),
    ("/task.js", SCRIPT, include_str!("page/task.js")),
    ("/words.js", SCRIPT, include_str!("page/words.js")),
];

/// Addresses at which the page is open: none at first.
#[derive(Default)]
pub struct Web(Mutex<Vec<OpenPort>>);

struct OpenPort {
    address: SocketAddr,
    names: Vec<String>,
    guard: Arc<Guard>,
    close: CancellationToken,
}

impl OpenPort {
    /// Returns whether this is the page that a request wants. Port 0 stands for any.
    fn fits(&self, listen: SocketAddr, names: &[String]) -> bool {
        let same = self.address == listen;
        let any = listen.port() == 0 && self.address.ip() == listen.ip();
        (same || any) && self.names == names || same && names.is_empty()
    }

    /// Returns whether this page must close before another one can listen there.
    fn blocks(&self, listen: SocketAddr) -> bool {
        let (a, b) = (self.address.ip(), listen.ip());
        self.address.port() == listen.port() && (a == b || a.is_unspecified() || b.is_unspecified())
    }
}

impl Web {
    /// Opens the page if it is not open where the request wants it. Other addresses stay open.
    /// Returns an address that signs in one browser.
    pub async fn open(&self, app: &SharedApp, request: WebRequest) -> Result<String, Fail> {
        let listen = parse(request.listen.as_deref().unwrap_or("127.0.0.1:0"))?;
        if let Some(bad) = request.names.iter().find(|name| !guard::is_host(name)) {
            return Err(fail(Code::BadRequest, format_args!("`{bad}` is no host"))
                .hint("give a name as browsers send it, like desktop.lan:8470"));
        }
        let mut open = self.0.lock().await;
        let guard = match open.iter().find(|o| o.fits(listen, &request.names)) {
            Some(open) => open.guard.clone(),
            None => {
                // The port is free only when its page has closed.
                let closed: Vec<OpenPort> = open.extract_if(.., |o| o.blocks(listen)).collect();
                closed.iter().for_each(|old| old.close.cancel());
                let new = serve(app, listen, request.names, !closed.is_empty()).await?;
                if open.len() >= MOST {
                    open.remove(0).close.cancel();
                }
                let guard = new.guard.clone();
                open.push(new);
                guard
            }
        };
        let token = guard.ticket().map_err(internal)?;
        Ok(format!("http://{}{}/open?token={token}", guard.host, guard.folder))
    }

    /// Closes the page at all addresses.
    pub async fn close(&self) {
        self.0.lock().await.drain(..).for_each(|open| open.close.cancel());
    }
}

/// Writes a file that leads to an address. Returns its path, or nothing if it cannot be written.
///
/// It is in the home directory and not hidden: browsers from a Snap package can read nothing else.
pub fn file(url: &str, ending: &CancellationToken) -> Option<String> {
    let write = || {
        let home = std::env::home_dir().ok_or_else(|| std::io::Error::other("HOME is not set"))?;
        let mut file =
            tempfile::Builder::new().prefix("filch-").suffix(".html").tempfile_in(home)?;
        write!(
            file,
            "<!doctype html><title>filch</title><meta http-equiv=refresh content=\"0;url={url}\">"
        )?;
        Ok::<_, std::io::Error>(file.into_temp_path())
    };
    let file = write().inspect_err(|e| tracing::warn!(%e, "no file can lead to the page")).ok()?;
    let path = file.to_str()?.to_owned();
    let ending = ending.clone();
    tokio::spawn(async move {
        ending.run_until_cancelled(tokio::time::sleep(LEADS)).await;
        drop(file);
    });
    Some(path)
}

fn parse(text: &str) -> Result<SocketAddr, Fail> {
    text.parse().map_err(|_| {
        fail(Code::BadRequest, format_args!("`{text}` is no address with a port"))
            .hint("write it like 127.0.0.1:8470 or [::1]:8470")
    })
}

/// Opens a page. With `closes` another one has just been told to leave the port.
async fn serve(
    app: &SharedApp,
    listen: SocketAddr,
    names: Vec<String>,
    closes: bool,
) -> Result<OpenPort, Fail> {
    if listen.ip().is_unspecified() && names.is_empty() {
        let why = format!("{listen} stands for all addresses of this machine");
        let hint = "name the host that browsers will ask for: --host NAME:PORT";
        return Err(fail(Code::BadRequest, why).hint(hint));
    }
    let listener = bind(listen, closes).await.map_err(|e| {
        fail(Code::Refused, format_args!("cannot listen on {listen}: {e}"))
            .hint("choose another port, or none to get a free one")
    })?;
    let address = listener.local_addr().map_err(internal)?;
    let guard = Arc::new(Guard::new(address, &names).map_err(internal)?);
    let close = app.ending.child_token();
    let router = router(app.clone(), guard.clone(), close.clone());
    let places = rlimits::places(64);
    tokio::spawn(crate::http::serve::serve(listener, places, router, None, close.clone()));
    tracing::info!(%address, "the page is open");
    Ok(OpenPort { address, names, guard, close })
}

async fn bind(listen: SocketAddr, closes: bool) -> std::io::Result<TcpListener> {
    let began = Instant::now();
    loop {
        match TcpListener::bind(listen).await {
            Err(error)
                if closes && error.kind() == ErrorKind::AddrInUse && began.elapsed() < CLOSES =>
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            done => return done,
        }
    }
}

/// Returns everything that the page can ask for, behind the guard. Streams end with `close`.
fn router(app: SharedApp, guard: Arc<Guard>, close: CancellationToken) -> Router {
    let ends = move |answer: Response| {
        let close = close.clone().cancelled_owned();
        let body = |body: Body| Body::from_stream(body.into_data_stream().take_until(close));
        std::future::ready(answer.map(body))
    };
    let page = page_router(app).layer(axum::middleware::map_response(ends));
    let mut router = Router::new().nest(&guard.folder, page);
    for (path, kind, content) in FILES {
        let path = format!("{}{path}", guard.folder);
        router = router.route(&path, get(move || async move { ([(CONTENT_TYPE, kind)], content) }));
    }
    router
        .route(&format!("{}/open", guard.folder), get(enter).with_state(guard.clone()))
        .fallback(|| async { guard::refused("There is nothing at this address.").into_response() })
        .layer(axum::middleware::from_fn_with_state(guard, guard::check))
}

/// Signs in a browser that brings a ticket, and sends it to the page.
async fn enter(State(guard): State<Arc<Guard>>, request: axum::extract::Request) -> Response {
    guard.enter(&request)
}
