//! Requests that the local API still answers when all its connections are taken. They wait for no task, and are enough to
//! see and to end what has taken the connections.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use filch_api::routes::{
    BLOB, BLOB_FILE, CANCEL, DOWN, JOB, JOBS, MEMBERS, NODE, NODES, PAUSE, RECEIPT, RESUME, WANTED,
};
use futures::StreamExt;
use tokio::sync::Semaphore;

use super::serve;

/// Number of spare connections that may be used for blobs. One takes as long as its reader likes, or the node that has it.
const DOWNLOADS: usize = serve::SPARES / 4;

/// Limits a router to these requests.
pub(crate) fn only(router: Router) -> Router {
    router.layer(from_fn_with_state(Arc::new(Semaphore::new(DOWNLOADS)), answer))
}

async fn answer(State(downloads): State<Arc<Semaphore>>, request: Request, next: Next) -> Response {
    let refuse = || serve::no_place("try again later; `filch ls` and `filch cancel` still work");
    match request.extensions().get::<MatchedPath>().map(MatchedPath::as_str) {
        Some(NODE | NODES | JOB | CANCEL | PAUSE | RESUME | DOWN) => next.run(request).await,
        Some(JOBS | MEMBERS) if request.method() == Method::GET => next.run(request).await,
        // Clients ask for the following while their stream of results has a place, so all of them would wait for each other.
        Some(RECEIPT | WANTED) => next.run(request).await,
        Some(BLOB | BLOB_FILE) => {
            let Ok(permit) = downloads.try_acquire_owned() else { return refuse() };
            let with_permit = move |chunk| {
                let _held = &permit;
                chunk
            };
            next.run(request)
                .await
                .map(|body| Body::from_stream(body.into_data_stream().map(with_permit)))
        }
        _ => refuse(),
    }
}
