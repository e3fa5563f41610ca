//! Errors as RFC 9457 problems with a stable code, a hint and the exit code that a command line
//! should end with.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::NodeRef;

/// Stable code of an error. Codes are added, never renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    /// The request has the wrong structure or exceeds a limit.
    BadRequest,
    /// The route does not exist.
    NoSuchRoute,
    /// The route does not support this method.
    MethodNotAllowed,
    /// The body is too long.
    TooLarge,
    /// The job breaks a rule. Nothing was stored.
    SpecInvalid,
    /// The nonce was already used for another job.
    NonceReused,
    /// The text is not an id or a prefix of one with at least four hex digits.
    BadId,
    /// No reachable node has a job with this id or prefix.
    NoSuchJob,
    /// Somebody has deleted the job.
    JobDeleted,
    /// Several jobs have ids with this prefix.
    AmbiguousJob,
    /// The job has no task with this index.
    NoSuchTask,
    /// Every task of the job has succeeded or may still do so.
    NothingToRetry,
    /// The task has not written anything yet.
    NotStarted,
    /// The task was cancelled, and its output was not kept.
    Cancelled,
    /// The task runs on another node, which alone can show the output so far.
    RunsElsewhere,
    /// No reachable node has a blob with this id.
    NoSuchBlob,
    /// A named file does not exist.
    FileMissing,
    /// A named file cannot be read or is not a plain file.
    FileUnreadable,
    /// A directory does not exist or cannot be written to.
    DirectoryUnusable,
    /// Not enough copies of the job could be made in time. A request with the same nonce continues.
    TooFewCopies,
    /// The node, or another one that it asked, has reached one of its limits.
    Refused,
    /// An input left the node's store before the job held it. The job was dropped; give the inputs and submit again.
    InputGone,
    /// The local disk is full.
    DiskFull,
    /// The node is going down.
    Draining,
    /// No node that could answer the request was reachable.
    Unreachable,
    /// An internal error of filch. The log has details.
    Internal,
    /// A code that this client does not know.
    #[serde(other)]
    Unknown,
}

impl Code {
    /// Returns the HTTP status for this code.
    pub fn status(self) -> u16 {
        match self {
            Code::BadRequest | Code::SpecInvalid | Code::BadId => 400,
            Code::NoSuchRoute
            | Code::NoSuchJob
            | Code::JobDeleted
            | Code::NoSuchTask
            | Code::NoSuchBlob
            | Code::NotStarted
            | Code::Cancelled => 404,
            Code::MethodNotAllowed => 405,
            Code::AmbiguousJob | Code::NonceReused | Code::RunsElsewhere | Code::NothingToRetry => {
                409
            }
            Code::TooLarge => 413,
            Code::FileMissing | Code::FileUnreadable | Code::DirectoryUnusable => 422,
            Code::TooFewCopies
            | Code::Refused
            | Code::InputGone
            | Code::Draining
            | Code::Unreachable => 503,
            Code::DiskFull => 507,
            Code::Internal | Code::Unknown => 500,
        }
    }
    /// Returns the exit code for a command line: 2 for errors that the user can correct, 4 for all
    /// others.
    pub fn exit(self) -> u8 {
        match self.status() {
            503 | 507 | 500 | 405 => 4,
            // Nobody types the id of a blob: the cluster has lost it.
            _ if self == Code::NoSuchBlob => 4,
            _ => 2,
        }
    }
    /// Returns a short text that is the same for every problem of this code.
    pub fn title(self) -> &'static str {
        match self {
            Code::BadRequest => "the request is malformed",
            Code::NoSuchRoute => "no such route",
            Code::MethodNotAllowed => "this route does not support this method",
            Code::TooLarge => "the request is too large",
            Code::SpecInvalid => "the job breaks a rule",
            Code::NonceReused => "this nonce belongs to another job",
            Code::BadId => "not a job id",
            Code::NoSuchJob => "no such job",
            Code::JobDeleted => "the job was deleted",
            Code::AmbiguousJob => "several jobs begin with this id",
            Code::NoSuchTask => "no such task",
            Code::NothingToRetry => "there is nothing to retry",
            Code::NotStarted => "the task has not started yet",
            Code::Cancelled => "the task was cancelled",
            Code::RunsElsewhere => "the task runs on another node",
            Code::NoSuchBlob => "no such blob",
            Code::FileMissing => "a file does not exist",
            Code::FileUnreadable => "a file cannot be read",
            Code::DirectoryUnusable => "the directory cannot be used",
            Code::TooFewCopies => "not enough copies could be made",
            Code::Refused => "refused",
            Code::InputGone => "the job was not started, because an input is gone",
            Code::DiskFull => "the disk is full",
            Code::Draining => "the node is shutting down",
            Code::Unreachable => "no node that could answer was reachable",
            Code::Internal => "internal error",
            Code::Unknown => "unknown error",
        }
    }
}

/// An error in the format of RFC 9457.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, thiserror::Error)]
#[error("{}", self.sentence())]
pub struct Problem {
    /// `urn:filch:problem:CODE`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Stable code of the error.
    pub code: Code,
    /// The HTTP status.
    pub status: u16,
    /// Short text that is the same for every problem of this code.
    pub title: String,
    /// Details of this case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// Advice on how to solve the problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Exit code for a command line.
    pub exit: u8,
    /// Members that did not answer and may have what was asked for. The same request may succeed when one
    /// of them is back.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    #[schema(value_type = Vec<NodeRef>)]
    pub away: Box<[NodeRef]>,
}

impl Problem {
    /// Creates a problem with the defaults of its code.
    pub fn new(code: Code) -> Self {
        let word = serde_json::to_value(code).ok().and_then(|v| v.as_str().map(str::to_owned));
        Self {
            kind: format!("urn:filch:problem:{}", word.as_deref().unwrap_or("unknown")),
            code,
            status: code.status(),
            title: code.title().to_owned(),
            detail: None,
            hint: None,
            exit: code.exit(),
            away: Box::default(),
        }
    }
    /// Sets the details of this case.
    pub fn detail(mut self, detail: impl std::fmt::Display) -> Self {
        self.detail = Some(detail.to_string());
        self
    }
    /// Sets the advice on how to solve the problem.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
    /// Sets the members that may have what was asked for. If there are any, the user did nothing wrong.
    pub fn away(mut self, away: Vec<NodeRef>) -> Self {
        if !away.is_empty() {
            (self.exit, self.away) = (Code::Unreachable.exit(), away.into());
        }
        self
    }
    /// Returns title and detail in one sentence, without the hint.
    pub fn sentence(&self) -> String {
        match &self.detail {
            Some(detail) => format!("{}: {detail}", self.title),
            None => self.title.clone(),
        }
    }
}

/// Returns a text like `1 task` or `2 tasks`, for messages.
pub fn count(n: u64, what: &str) -> String {
    if n == 1 { format!("1 {what}") } else { format!("{n} {what}s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_stable_words_and_new_ones_do_not_break_old_clients() {
        let p = Problem::new(Code::FileMissing).detail("/a/b").hint("check the path");
        let text = serde_json::to_string(&p).unwrap();
        assert_eq!(
            text,
            r#"{"type":"urn:filch:problem:file_missing","code":"file_missing","status":422,"title":"a file does not exist","detail":"/a/b","hint":"check the path","exit":2}"#
        );
        let newer = text.replace("\"file_missing\"", "\"brand_new\"");
        assert_eq!(serde_json::from_str::<Problem>(&newer).unwrap().code, Code::Unknown);
        assert_eq!(p.to_string(), "a file does not exist: /a/b");
        assert_eq!(Code::Draining.exit(), 4);
    }
}
