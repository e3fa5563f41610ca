//! `POST /v1/attend`: a program says that it is there. The request lasts as long as the program. If it breaks off, the program
//! was killed, and its jobs are cancelled.

use std::collections::HashMap;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use filch_core::Input;
use futures::StreamExt;
use parking_lot::Mutex;
use serde::Deserialize;

use super::SharedApp;
use super::input::Query;

/// Time that a program has to come back with another request.
const GRACE: Duration = Duration::from_secs(3);

/// Number of requests of each account.
#[derive(Debug, Default)]
pub struct Attending(Mutex<HashMap<String, u32>>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttendQuery {
    account: String,
}

/// A program that is there. Dropped when its request ends.
struct Attendance {
    app: SharedApp,
    account: String,
    /// True if the program has taken its leave: its jobs go on.
    over: bool,
}

impl Drop for Attendance {
    fn drop(&mut self) {
        let (app, account) = (self.app.clone(), std::mem::take(&mut self.account));
        if app.attending.leave(&account) && !self.over {
            let runtime = app.runtime.clone();
            runtime.spawn(async move {
                tokio::time::sleep(GRACE).await;
                if !app.attending.has(&account) {
                    cancel(&app, account).await;
                }
            });
        }
    }
}

impl Attending {
    /// Returns true if the program with this account is there.
    pub fn has(&self, account: &str) -> bool {
        self.0.lock().contains_key(account)
    }

    /// Returns true if no request of this account is left.
    fn leave(&self, account: &str) -> bool {
        let mut all = self.0.lock();
        let left = all.get(account).map_or(0, |n| n.saturating_sub(1));
        if left > 0 {
            all.insert(account.to_owned(), left);
        } else {
            all.remove(account);
        }
        left == 0
    }
}

pub async fn attend(
    State(app): State<SharedApp>,
    Query(AttendQuery { account }): Query<AttendQuery>,
    body: Body,
) -> Json<()> {
    *app.attending.0.lock().entry(account.clone()).or_default() += 1;
    let mut attendance = Attendance { app, account, over: false };
    let mut pieces = body.into_data_stream();
    loop {
        match pieces.next().await {
            Some(Ok(_)) => {}
            Some(Err(_)) => break,
            None => {
                attendance.over = true;
                break;
            }
        }
    }
    Json(())
}

/// Cancels the jobs of an account that were submitted to this node.
async fn cancel(app: &SharedApp, account: String) {
    let me = app.net.id();
    let of = account.clone();
    let open = move |n: &filch_core::Node| {
        let all = n.jobs().into_iter().filter(|job| job.owner == me && !job.state.is_over());
        let of = |spec: &filch_types::JobSpec| spec.attended && spec.account == of;
        all.filter(|job| job.manifest.as_ref().is_some_and(|m| of(&m.spec)))
            .map(|job| job.job)
            .collect::<Vec<_>>()
    };
    let Ok(jobs) = app.driver.read(open).await else { return };
    if !jobs.is_empty() {
        tracing::info!(
            jobs = jobs.len(),
            account,
            "the calls of a program that was killed are cancelled"
        );
    }
    for job in jobs {
        let revoke = move |client| Input::Revoke { client, job, delete: false };
        if let Ok(mut call) = app.driver.call(revoke) {
            let _ = call.next().await;
        }
    }
}
