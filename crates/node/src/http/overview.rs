//! The picture of the whole cluster: `GET /v1/overview`, and the same as server-sent events for the page.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use filch_api::{Code, Problem, routes};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::SharedApp;
use super::input::Query;
use super::ndjson::{self, Gone};
use super::problem::{Fail, internal};

/// How long a browser can take nothing before its stream ends. It then connects again.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OverviewQuery {
    #[serde(default)]
    follow: bool,
}

/// `GET /v1/overview`.
pub async fn overview(
    State(app): State<SharedApp>,
    Query(options): Query<OverviewQuery>,
) -> Result<Response, Fail> {
    let mut viewer = app.overviews.look(&app);
    if !options.follow {
        let picture = viewer.next().await.ok_or(Fail(Problem::new(Code::Draining)))?;
        let mut line = serde_json::to_vec(&picture).map_err(internal)?;
        line.push(b'\n');
        return Ok(([(header::CONTENT_TYPE, routes::NDJSON)], line).into_response());
    }
    Ok(ndjson::stream(&app, move |mut lines| async move {
        loop {
            let picture = tokio::select! {
                picture = viewer.next() => picture,
                () = lines.gone() => return Err(Gone),
            };
            let Some(picture) = picture else { return Ok(()) };
            lines.now(&picture).await?;
        }
    }))
}

/// `GET /live` of the page.
pub async fn live(State(app): State<SharedApp>) -> Result<Response, Fail> {
    let mut viewer = app.overviews.look(&app);
    let (to, from) = mpsc::channel::<Result<Bytes, Infallible>>(1);
    let ending = app.ending.clone();
    let work = async move {
        loop {
            let picture = tokio::select! {
                picture = viewer.next() => picture,
                () = to.closed() => return,
            };
            let Some(Ok(json)) = picture.map(|p| serde_json::to_string(&p)) else { return };
            let event = Bytes::from(format!("data: {json}\n\n"));
            if to.send_timeout(Ok(event), PATIENCE).await.is_err() {
                return;
            }
        }
    };
    tokio::spawn(async move { ending.run_until_cancelled(work).await });
    let body = Body::from_stream(ReceiverStream::new(from));
    Ok(([(header::CONTENT_TYPE, "text/event-stream")], body).into_response())
}
