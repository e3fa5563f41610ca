//! Errors of commands: a message, a hint and an exit code.

use filch_api::{Code, Problem};
use filch_client::ClientError;
use serde_json::json;

use crate::context::{say, say_styled};
use crate::plan::{PlanError, hint};
use crate::render::words::{visible, visible_json};

/// Reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// A submit that may or may not have reached the node.
    #[error("{0}")]
    Unanswered(ClientError),
    /// stdout cannot be written to. For a closed pipe, the command ends without a message.
    #[error("cannot write to stdout: {0}")]
    Stdout(std::io::Error),
    /// Another local error. For a closed pipe, the command ends without a message.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A mistake that the user can correct.
    #[error("{message}")]
    Usage { message: String, hint: Option<String> },
    /// A failure that is not the user's mistake.
    #[error("{message}")]
    Failed { message: String, hint: Option<String> },
    /// `filch run` failed, not the task. Has the exit code 125, which differs from those of tasks.
    #[error("{0}")]
    NotRun(Box<Error>),
}

impl Error {
    pub(crate) fn usage(message: impl Into<String>, hint: &str) -> Self {
        Error::Usage { message: message.into(), hint: Some(hint.to_owned()) }
    }
    pub(crate) fn failed(message: impl Into<String>, hint: &str) -> Self {
        Error::Failed { message: message.into(), hint: Some(hint.to_owned()) }
    }

    /// Returns what the user can do about it.
    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Error::Client(ClientError::Job(e)) => hint(e).map(str::to_owned),
            Error::Plan(e) => e.hint(),
            Error::Client(e) => e.hint(),
            Error::Unanswered(_) => Some(
                "the node may have taken the job: look for it with `filch ls` before you submit it again".into(),
            ),
            Error::Usage { hint, .. } | Error::Failed { hint, .. } => hint.clone(),
            Error::NotRun(e) => e.hint(),
            Error::Io(e) | Error::Stdout(e) => (e.kind() == std::io::ErrorKind::FileTooLarge).then(|| {
                "`ulimit -f` limits all files that this command writes, also its copy of stdin: raise it".into()
            }),
        }
    }

    pub(crate) fn exit(&self) -> u8 {
        match self {
            Error::Client(e) | Error::Unanswered(e) => e.exit(),
            Error::Plan(_) | Error::Usage { .. } => 2,
            // Exit code of a program that SIGPIPE ended.
            Error::Io(e) | Error::Stdout(e) if e.kind() == std::io::ErrorKind::BrokenPipe => 141,
            Error::Io(_) | Error::Stdout(_) | Error::Failed { .. } => 4,
            Error::NotRun(_) => 125,
        }
    }

    fn code(&self) -> Option<Code> {
        match self {
            Error::Client(ClientError::Problem(p)) | Error::Unanswered(ClientError::Problem(p)) => {
                Some(p.code)
            }
            Error::NotRun(e) => e.code(),
            _ => None,
        }
    }

    /// Prints the error on stderr and returns the exit code.
    pub(crate) fn report(&self, as_json: bool) -> u8 {
        let exit = self.exit();
        if exit == 141 {
            return exit;
        }
        let hint = self.hint();
        if as_json {
            let problem = self.code().map(|code| json!({ "code": code }));
            let mut object = json!({"message": self.to_string(), "exit": exit});
            if let (Some(map), Some(hint)) = (object.as_object_mut(), hint) {
                map.insert("hint".into(), hint.into());
            }
            if let (Some(map), Some(serde_json::Value::Object(code))) =
                (object.as_object_mut(), problem)
            {
                map.extend(code);
            }
            say(visible_json(json!({ "error": object }).to_string()));
        } else {
            let error = visible(&self.to_string());
            let mut text = format!("\x1b[31;1merror:\x1b[0m {error}");
            if let Some(hint) = hint {
                text.push_str(&format!("\n\x1b[36mhint:\x1b[0m {}", visible(&hint)));
            }
            say_styled(text);
        }
        exit
    }
}

impl From<filch_node::UpError> for Error {
    fn from(error: filch_node::UpError) -> Self {
        let message = error.to_string();
        match error.is_usage {
            true => Error::Usage { message, hint: error.hint },
            false => Error::Failed { message, hint: error.hint },
        }
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Error::Client(problem.into())
    }
}

impl From<filch_api::paths::PathsError> for Error {
    fn from(error: filch_api::paths::PathsError) -> Self {
        Error::Client(error.into())
    }
}
