//! The local API over a Unix socket. `filch_api::openapi` describes the routes.

pub mod attend;
mod blobs;
pub(crate) mod brief;
mod divide;
mod events;
pub mod explain;
pub mod failures;
pub mod fault;
mod fetch;
mod files;
mod find;
mod full;
mod input;
pub mod jobs;
mod keepers;
mod logs;
mod losses;
pub mod members;
mod ndjson;
pub mod node;
mod overview;
pub mod problem;
pub mod relay;
mod results;
pub mod retry;
pub mod serve;
pub mod socket;
mod submit;
mod tallies;
mod task;
mod tasks;
mod web;

use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use filch_api::{Code, routes};
use filch_types::{MachineId, StoreId};

use crate::cluster_key::ClusterKey;
use crate::config::Config;
use crate::delivery::Deliveries;
use crate::driver::network_events::Copying;
use crate::members::Remembered;
use crate::members::absent::Missing;
use crate::members::duplicates::Identities;
use crate::members::foreign_clusters::Strangers;
use crate::overview::Overviews;
use crate::process::owner::Owner;
use crate::process::shutdown::Down;
use crate::store::retention::Keeper;
use crate::tasks::live_output::Live;
use crate::tools::Tools;
use crate::web::Web;

/// Parts of the node that the routes use; those of [`Tools`] are as if they were its own.
pub struct App {
    pub key: ClusterKey,
    pub config: Config,
    pub store_id: StoreId,
    pub machine: MachineId,
    /// Directory for bodies that are not in the store yet, on the same file system.
    pub incoming: PathBuf,
    pub started: Instant,
    /// Time from which it answers clients and other nodes. To read a long ledger takes seconds.
    pub serves_since: Instant,
    pub tools: Arc<Tools>,
    /// Writes output files into the submitters' directories.
    pub deliveries: Arc<Deliveries>,
    /// Removes finished jobs after some time.
    pub keeper: Arc<Keeper>,
    /// Output of tasks while they run.
    pub live: Live,
    /// Pictures of the cluster.
    pub overviews: Overviews,
    /// The page for browsers.
    pub web: Web,
    /// Members known from earlier runs.
    pub remembered: Remembered,
    /// Members that went away without a word.
    pub missing: Arc<Missing>,
    /// Held by the one task that tries again to write who belongs to the cluster.
    pub keeping_members: tokio::sync::Mutex<()>,
    /// Held during a removal: two of them must not count on each other's copies.
    pub removing: tokio::sync::Mutex<()>,
    /// Nodes with another cluster key.
    pub strangers: Strangers,
    /// Activity that members report of themselves.
    pub identities: Identities,
    /// Progress of copies of jobs.
    pub copying: Copying,
    /// Requests to shut the node down.
    pub down: Down,
    /// Reasons why the node takes no tasks.
    pub owner: Owner,
}

impl Deref for App {
    type Target = Tools;

    fn deref(&self) -> &Tools {
        &self.tools
    }
}

/// Shared form of [`App`] that the routes receive.
pub type SharedApp = Arc<App>;

/// Returns the routes that tell of jobs. Members may use them, too.
fn about_jobs() -> Router<SharedApp> {
    Router::new()
        .route(routes::BLOB, get(blobs::get_blob))
        .route(routes::JOB, get(jobs::detail))
        .route(routes::EXPLAIN, get(explain::explain))
        .route(routes::TASKS, get(tasks::tasks))
        .route(routes::TASK, get(task::task))
        .route(routes::FAILURES, get(failures::failures))
        .route(routes::RESULTS, get(results::results))
        .route(routes::LOGS, get(logs::logs))
}

pub fn router(app: SharedApp) -> Router {
    let relay = axum::middleware::from_fn_with_state(app.clone(), relay::relay);
    about_jobs()
        .route_layer(relay)
        .route(routes::NODE, get(node::node))
        .route(routes::NODES, get(node::nodes))
        .route(routes::FORGET, post(node::forget))
        .route(routes::DOWN, post(node::down))
        .route(routes::PAUSE, post(node::pause))
        .route(routes::RESUME, post(node::resume))
        .route(routes::MEMBERS, get(members::list).post(members::admit))
        .route(routes::EXPEL, post(members::remove))
        .route(routes::OPENAPI, get(node::openapi))
        .route(routes::METRICS, get(crate::metrics::serve::metrics))
        .route(routes::EVENTS, get(events::events))
        .route(routes::FILES, post(files::files))
        .route(routes::DIRECTORIES, post(files::directories))
        .route(routes::BLOBS, put(blobs::put_blob))
        .route(routes::BLOB_FILE, get(blobs::blob_file))
        .route(routes::JOBS, post(submit::submit).get(jobs::list))
        .route(routes::CALLS, post(submit::calls))
        .route(routes::ATTEND, post(attend::attend))
        .route(routes::PRUNABLE, get(jobs::prunable))
        .route(routes::JOB, delete(jobs::delete))
        .route(routes::CANCEL, post(jobs::cancel))
        .route(routes::RECEIPT, post(jobs::receipt))
        .route(routes::WANTED, post(jobs::wanted))
        .route(routes::RETRY, post(retry::retry))
        .route(routes::OVERVIEW, get(overview::overview))
        .route(routes::WEB, post(web::open))
        .route(routes::FETCH, post(fetch::fetch))
        .fallback(no_route)
        .method_not_allowed_fallback(no_method)
        .layer(DefaultBodyLimit::disable())
        .layer(axum::middleware::from_fn_with_state(app.clone(), count))
        .with_state(app)
}

/// Returns the router with the routes that the page may use. Everything else is refused.
pub fn page_router(app: SharedApp) -> Router {
    Router::new()
        .route("/live", get(overview::live))
        .route(routes::JOB, get(jobs::detail))
        .route(routes::EXPLAIN, get(explain::explain))
        .route(routes::CANCEL, post(jobs::cancel))
        .route(routes::RETRY, post(retry::of_page))
        .route(routes::TASK, get(task::task))
        .route(routes::FAILURES, get(failures::failures))
        .route(routes::LOGS, get(logs::logs))
        .with_state(app)
}

async fn count(State(app): State<SharedApp>, request: Request, next: Next) -> Response {
    app.stats.requests.add(1);
    // Only this user can open the socket.
    crate::http::serve::welcome(&request);
    next.run(request).await
}

async fn no_route(uri: axum::http::Uri) -> impl IntoResponse {
    problem::fail(Code::NoSuchRoute, uri.path()).hint(format!("see {}", routes::OPENAPI))
}

async fn no_method(method: Method, uri: axum::http::Uri) -> impl IntoResponse {
    problem::fail(Code::MethodNotAllowed, format_args!("{method} {}", uri.path()))
}
