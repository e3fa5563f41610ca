//! Converts errors into answers of the API.

use axum::response::{IntoResponse, Response};
use filch_api::{Code, NodeRef, Problem, routes};
use filch_core::ClientError;
use filch_types::limits::MAX_JOBS;
use filch_types::wire::Refusal;

use crate::driver::DriverError;

/// Error that becomes the answer.
#[derive(Debug)]
pub struct Fail(pub Problem);

/// Returns an error with a detail.
pub fn fail(code: Code, detail: impl std::fmt::Display) -> Fail {
    Fail(Problem::new(code).detail(detail))
}

impl Fail {
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self(self.0.hint(hint))
    }
    /// Names the members that may have what is missing here.
    pub fn away(self, away: Vec<NodeRef>) -> Self {
        Self(self.0.away(away))
    }
}

impl From<Problem> for Fail {
    fn from(p: Problem) -> Self {
        Self(p)
    }
}

impl IntoResponse for Fail {
    fn into_response(self) -> Response {
        let status = axum::http::StatusCode::from_u16(self.0.status).unwrap_or_default();
        let body = serde_json::to_vec(&self.0).unwrap_or_default();
        (status, [(axum::http::header::CONTENT_TYPE, routes::PROBLEM_JSON)], body).into_response()
    }
}

impl From<DriverError> for Fail {
    fn from(e: DriverError) -> Self {
        Self(match e {
            DriverError::Busy(_) => {
                Problem::new(Code::Refused).detail(e).hint("try again in a moment")
            }
            DriverError::Gone => Problem::new(Code::Draining),
        })
    }
}

/// Returns the problem that a client is told when a call of the core failed.
pub fn of_client(e: &ClientError) -> Problem {
    match e {
        ClientError::Spec(why) => Problem::new(Code::SpecInvalid).detail(why),
        ClientError::UnknownJob => Problem::new(Code::NoSuchJob),
        ClientError::Copies { .. } => Problem::new(Code::TooFewCopies)
            .detail(e)
            .hint("`filch nodes` shows who is away, and `filch doctor` on a node what is wrong there; --copies asks for fewer"),
        ClientError::Refused(Refusal::Draining) => Problem::new(Code::Draining),
        ClientError::Refused(Refusal::Limit(what)) if what == "jobs" => Problem::new(Code::Refused)
            .detail(format_args!("the node has {MAX_JOBS} jobs, and none of them may go by itself"))
            .hint("`filch prune --all` removes the finished ones, also if nobody has fetched their results"),
        ClientError::Refused(why) => Problem::new(Code::Refused).detail(why),
        ClientError::DiskFull(why) => disk_full(why),
        ClientError::InputMissing(why) => {
            Problem::new(Code::InputGone).detail(why).hint("submit it again")
        }
        ClientError::Unreachable => Problem::new(Code::Unreachable)
            .detail("none of the nodes that keep the job can be reached"),
    }
}

/// Returns the problem of a full disk; `why` is the message of the node that has it.
pub fn disk_full(why: &str) -> Problem {
    let problem = Problem::new(Code::DiskFull);
    let detail =
        why.split_once(&problem.title).map_or(why, |(_, rest)| rest.trim_start_matches(": "));
    problem
        .detail(detail)
        .hint("`filch prune` removes finished jobs, and `filch cancel --delete JOB` one whose results do not fit; or free some space there in another way: the node goes on by itself")
}

/// Logs an internal error and returns the problem that a client is told.
pub fn internal(why: impl std::fmt::Display) -> Problem {
    tracing::error!(%why, "a request failed");
    Problem::new(Code::Internal).detail(why).hint("the node's log may say more")
}
