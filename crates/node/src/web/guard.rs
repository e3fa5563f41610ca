//! Decides which requests reach the page. A request must name this node by one of its exact host
//! names, so that a foreign name that resolves to this machine does not work. It must come from the
//! page itself and not from another site, and from a browser that was signed in by a ticket. All
//! others get 403.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;

use crate::store::data_dir::random;

/// Time within which a ticket must be used.
const TICKET: Duration = Duration::from_secs(600);
/// Time without requests after which a browser must sign in again.
const SESSION: Duration = Duration::from_secs(12 * 3600);
/// Maximum number of unused tickets, and of browsers that are signed in. The oldest one goes.
const MOST: usize = 32;

/// Headers of every answer. The page may use only its own files and no other site may embed it.
const HEADERS: [(HeaderName, &str); 8] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (HeaderName::from_static("permissions-policy"), "camera=(), microphone=(), geolocation=()"),
];

/// Hash of a secret and the time when it was last used. Only the hash is kept and compared.
type Secrets = Vec<(blake3::Hash, Instant)>;

/// Host names, tickets and sessions of an open page.
pub struct Guard {
    hosts: BTreeSet<String>,
    /// Host name for the address that people get.
    pub host: String,
    /// Folder of the page, which nobody can guess. Cookies belong to a machine, not to a port: with a
    /// path of its own this one does not reach a server of somebody else on this machine. Without a slash
    /// at its end.
    pub folder: String,
    /// Name of the cookie.
    cookie: String,
    tickets: Mutex<Secrets>,
    sessions: Mutex<Secrets>,
}

fn issue(secrets: &Mutex<Secrets>) -> std::io::Result<String> {
    let bytes: [u8; 32] = random()?;
    let secret = blake3::Hash::from_bytes(bytes).to_hex().to_string();
    let mut secrets = secrets.lock();
    if secrets.len() >= MOST {
        secrets.remove(0);
    }
    secrets.push((blake3::hash(secret.as_bytes()), Instant::now()));
    Ok(secret)
}

/// Returns whether a text can be the `Host` of a request.
pub fn is_host(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b".-:[]_".contains(&b);
    !name.is_empty() && name.len() <= 255 && name.bytes().all(allowed)
}

impl Guard {
    /// Makes a guard for a page at this address, which browsers may also ask for by `names`.
    pub fn new(address: SocketAddr, names: &[String]) -> std::io::Result<Self> {
        let port = address.port();
        let mut hosts: BTreeSet<String> = names.iter().map(|n| n.to_ascii_lowercase()).collect();
        if !address.ip().is_unspecified() {
            hosts.insert(address.to_string());
        }
        if address.ip().is_loopback() {
            hosts.extend([format!("localhost:{port}")]);
        }
        let host = names.first().map_or_else(|| address.to_string(), |n| n.to_ascii_lowercase());
        // `localhost` names two addresses, and another user may listen on the other one.
        let host =
            match host.strip_prefix("localhost").filter(|p| p.is_empty() || p.starts_with(':')) {
                Some(port) if address.is_ipv4() => format!("127.0.0.1{port}"),
                Some(port) => format!("[::1]{port}"),
                None => host,
            };
        hosts.insert(host.clone());
        // Browsers leave out the usual port: 80, or 443 of a proxy with TLS.
        let short = |host: &String| {
            Some(host.strip_suffix(":80").or(host.strip_suffix(":443"))?.to_owned())
        };
        hosts.extend(hosts.iter().filter_map(short).collect::<Vec<_>>());
        let folder = format!("/{:016x}", u64::from_le_bytes(random()?));
        let (tickets, sessions) = (Mutex::default(), Mutex::default());
        Ok(Self { hosts, host, folder, cookie: format!("filch-{port}"), tickets, sessions })
    }

    /// Returns whether a path is where tickets are taken.
    fn is_entrance(&self, path: &str) -> bool {
        path.strip_prefix(&self.folder) == Some("/open")
    }

    /// Returns a new ticket, which signs in one browser.
    pub fn ticket(&self) -> std::io::Result<String> {
        issue(&self.tickets)
    }

    /// Returns why a request is refused, or nothing if it comes from where it should.
    fn objection(&self, request: &Request) -> Option<&'static str> {
        let headers = request.headers();
        let host = only(headers, &header::HOST).map(str::to_ascii_lowercase);
        let named = request.uri().authority().map(|a| a.as_str().to_ascii_lowercase());
        let known = |host: &String| self.hosts.contains(host);
        if !host.as_ref().is_some_and(known) || !named.as_ref().is_none_or(known) {
            return Some("This host name is not that of the page.");
        }
        let safe = matches!(*request.method(), Method::GET | Method::HEAD);
        let own = |origin: &str| {
            let name = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
            name.map(str::to_ascii_lowercase) == host
        };
        let origin = match headers.contains_key(header::ORIGIN) {
            true => only(headers, &header::ORIGIN).is_some_and(own),
            false => safe,
        };
        // A link to the page works from everywhere, but only with a ticket.
        let link = self.is_entrance(request.uri().path()) && safe;
        let site = HeaderName::from_static("sec-fetch-site");
        let near = match headers.contains_key(&site) {
            true => link || matches!(only(headers, &site), Some("same-origin" | "none")),
            false => true,
        };
        (!origin || !near).then_some("Only the page itself may ask for this.")
    }

    fn signed_in(&self, headers: &HeaderMap) -> bool {
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|c| c.to_str().ok());
        let pairs = cookies.flat_map(|c| c.split(';')).filter_map(|c| c.trim().split_once('='));
        let given: Vec<blake3::Hash> = pairs
            .filter(|(name, _)| *name == self.cookie)
            .map(|(_, secret)| blake3::hash(secret.as_bytes()))
            .take(4)
            .collect();
        let mut sessions = self.sessions.lock();
        sessions.retain(|(_, used)| used.elapsed() < SESSION);
        let session = sessions.iter_mut().find(|(hash, _)| given.contains(hash));
        session.map(|(_, used)| *used = Instant::now()).is_some()
    }

    /// Signs in a browser that brings a ticket, and sends it on to the page.
    pub fn enter(&self, request: &Request) -> Response {
        let on = [(header::CONTENT_TYPE, "text/html; charset=utf-8")];
        // Not a redirect: after a link on another site the browser would not send the new cookie.
        let on = (
            on,
            "<!doctype html><meta http-equiv=refresh content=\"0;url=./\"><title>filch</title>",
        );
        // A look at the headers alone does not use up the ticket.
        if request.method() == Method::HEAD {
            return on.into_response();
        }
        let query = request.uri().query().unwrap_or_default();
        let hash = blake3::hash(query.strip_prefix("token=").unwrap_or_default().as_bytes());
        let valid = {
            let mut tickets = self.tickets.lock();
            tickets.retain(|(_, made)| made.elapsed() < TICKET);
            let at = tickets.iter().position(|(known, _)| *known == hash);
            at.map(|at| tickets.remove(at)).is_some()
        };
        if self.signed_in(request.headers()) {
            return on.into_response();
        }
        if !valid {
            return refused("This address was used before or is too old.").into_response();
        }
        let Ok(session) = issue(&self.sessions) else {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        };
        let (name, folder) = (&self.cookie, &self.folder);
        let cookie = format!("{name}={session}; HttpOnly; SameSite=Strict; Path={folder}/");
        ([(header::SET_COOKIE, cookie)], on).into_response()
    }
}

/// Returns the value of a header that occurs once.
fn only<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut all = headers.get_all(name).iter();
    let first = all.next()?.to_str().ok()?;
    all.next().is_none().then_some(first)
}

/// Returns an answer that refuses a request and says what to do.
pub fn refused(why: &str) -> impl IntoResponse + use<> {
    let text = format!("{why} Run `filch web` to get a new address.\n");
    (StatusCode::FORBIDDEN, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text)
}

/// Lets requests pass that come from the page in a browser that is signed in.
pub async fn check(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    let mut response = match guard.objection(&request) {
        Some(why) => refused(why).into_response(),
        None if guard.signed_in(request.headers()) => {
            crate::http::serve::welcome(&request);
            next.run(request).await
        }
        None if guard.is_entrance(request.uri().path()) => next.run(request).await,
        None => refused("This browser is not signed in.").into_response(),
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    const SITE: &str = "sec-fetch-site";

    fn guard() -> Guard {
        let address = SocketAddr::from(([127, 0, 0, 1], 8470));
        Guard::new(address, &["desktop.lan:8470".into()]).unwrap()
    }

    fn request(method: &str, path: &str, headers: &[(&str, &str)]) -> Request {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(Body::empty()).unwrap()
    }

    #[test]
    fn the_usual_port_may_be_left_out() {
        let guard = Guard::new(([127, 0, 0, 1], 80).into(), &["desktop.lan:443".into()]).unwrap();
        let passes = |host| guard.objection(&request("GET", "/", &[("host", host)])).is_none();
        assert!(["127.0.0.1", "127.0.0.1:80", "localhost", "desktop.lan"].into_iter().all(passes));
        assert!(!["evil.example", "desktop.lan:8470"].into_iter().any(passes));
    }

    #[test]
    fn only_the_page_itself_gets_through() {
        let guard = guard();
        let open = &format!("{}/open", guard.folder);
        let passes = |method, path, headers: &[_]| {
            guard.objection(&request(method, path, headers)).is_none()
        };
        let here = ("host", "127.0.0.1:8470");
        assert!(passes("GET", "/", &[here, (SITE, "none")]));
        assert!(passes("GET", "/live", &[("host", "LOCALHOST:8470"), (SITE, "same-origin")]));
        assert!(passes("POST", "/x", &[here, ("origin", "http://127.0.0.1:8470")]));
        assert!(passes(
            "POST",
            "/x",
            &[("host", "desktop.lan:8470"), ("origin", "https://desktop.lan:8470")]
        ));
        assert!(passes("GET", open, &[here, (SITE, "cross-site")]));
        for (method, path, headers) in [
            // A foreign name that resolves to this machine.
            ("GET", "/", &[("host", "evil.example:8470")][..]),
            ("GET", "/", &[("host", "127.0.0.1")]),
            ("GET", "/", &[("host", "127.0.0.1:8470.evil.example")]),
            ("GET", "/", &[]),
            ("GET", "/", &[here, ("host", "evil.example")]),
            ("GET", "http://evil.example/", &[here]),
            // Another page in the same browser, on another site or another port.
            ("GET", "/live", &[here, (SITE, "cross-site")]),
            ("GET", "/live", &[here, (SITE, "same-site")]),
            ("GET", "/live", &[here, ("origin", "https://evil.example")]),
            ("GET", "/live", &[here, ("origin", "null")]),
            ("POST", "/x", &[here]),
            ("POST", "/x", &[here, ("origin", "http://127.0.0.1:9999")]),
            ("POST", "/x", &[here, ("origin", "http://localhost:8470")]),
            ("GET", "/open", &[here, (SITE, "cross-site")]),
            ("POST", open, &[here, ("origin", "http://127.0.0.1:8470"), (SITE, "cross-site")]),
        ] {
            assert!(!passes(method, path, headers), "{method} {path} {headers:?}");
        }
    }

    #[test]
    fn a_ticket_signs_in_one_browser_once() {
        let guard = guard();
        let enter = |ticket: &str, cookie: &str| {
            let path = format!("{}/open?token={ticket}", guard.folder);
            guard.enter(&request("GET", &path, &[("cookie", cookie)]))
        };
        let ticket = guard.ticket().unwrap();
        assert_eq!(enter("", "").status(), 403);
        let path = format!("{}/open?token={ticket}", guard.folder);
        let head = guard.enter(&request("HEAD", &path, &[]));
        assert!(head.status() == 200 && !head.headers().contains_key(header::SET_COOKIE));
        assert_eq!(enter(&"0".repeat(64), "").status(), 403);
        let first = enter(&ticket, "");
        assert_eq!(first.status(), 200);
        let cookie = first.headers()[header::SET_COOKIE].to_str().unwrap().to_owned();
        let only = format!("; HttpOnly; SameSite=Strict; Path={}/", guard.folder);
        assert!(cookie.ends_with(&only), "{cookie}");
        assert_eq!(enter(&ticket, "").status(), 403, "used twice");
        let session = cookie.split(';').next().unwrap();
        assert_eq!(enter(&ticket, session).status(), 200, "the same browser comes back");
        let second = guard.ticket().unwrap();
        assert_eq!(enter(&second, session).status(), 200);
        assert_eq!(enter(&second, "").status(), 403, "used by a browser that was signed in");
        let signed_in =
            |cookie: &str| guard.signed_in(request("GET", "/", &[("cookie", cookie)]).headers());
        assert!(signed_in(&format!("other=1; {session}")));
        assert!(!signed_in(&session.replace("8470", "8471")) && !signed_in("filch-8470="));
    }

    #[test]
    fn the_number_of_tickets_has_a_bound() {
        let guard = guard();
        (0..100).for_each(|_| _ = guard.ticket().unwrap());
        assert_eq!(guard.tickets.lock().len(), MOST);
    }
}
