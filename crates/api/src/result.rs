//! Types that describe results of tasks.

use data_encoding::{BASE64, DecodeError};
use filch_types::{BlobId, Mode, Outcome, ResultRun, Unclaimed};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::usage::Used;
use crate::{
    Counts, Delay, Delivery, ExcludedNode, JobState, NodeFault, NodeRef, Problem, TaskCause,
    TaskState,
};

/// Bytes: as text if they are UTF-8, as base64 otherwise, or as the id of a blob if there are many.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Data {
    /// Bytes that are valid UTF-8.
    Text(String),
    /// Any other bytes, in base64 (RFC 4648) with padding.
    Base64(String),
    /// Bytes in the store, for `GET /v1/blobs/{id}`.
    Blob {
        /// Id of the blob.
        id: BlobId,
        /// Length in bytes.
        len: u64,
    },
}

impl Default for Data {
    fn default() -> Self {
        Data::Text(String::new())
    }
}

impl Data {
    /// Creates text or base64 from bytes.
    pub fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Data::Text(text.to_owned()),
            Err(_) => Data::Base64(BASE64.encode(bytes)),
        }
    }
    /// Returns the bytes, or `None` for a blob.
    pub fn inline(&self) -> Option<Result<Vec<u8>, DecodeError>> {
        match self {
            Data::Text(text) => Some(Ok(text.clone().into_bytes())),
            Data::Base64(text) => Some(BASE64.decode(text.as_bytes())),
            Data::Blob { .. } => None,
        }
    }
    fn is_empty_text(&self) -> bool {
        matches!(self, Data::Text(t) if t.is_empty())
    }
}

/// The output of a task on stdout or stderr.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Stream {
    /// The bytes that the task wrote.
    pub kept: Data,
    /// Length in bytes.
    pub total: u64,
}

impl Stream {
    fn is_nothing(&self) -> bool {
        self.total == 0 && self.kept.is_empty_text()
    }
}

/// An output file of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutputFile {
    /// Path relative to the submitter's directory, never outside it. With a `/` at its end it names
    /// a directory, and the data is a tar archive of its contents.
    pub path: String,
    /// Permission bits of the file, in octal digits.
    #[serde(default)]
    pub mode: Mode,
    /// Content of the file.
    pub data: Data,
}

fn one() -> u32 {
    1
}
fn is_one(n: &u32) -> bool {
    *n == 1
}

/// The result of a task, or of several consecutive tasks of one step that ended alike without
/// output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskResult {
    /// Opaque position of this line. `?from=` this value continues after it.
    pub cursor: String,
    /// Index of the task in the job, from 0, or of the first task if there are several.
    pub task: u32,
    /// Number of tasks. More than one only if there is no output.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub count: u32,
    /// Index of the step in the job.
    #[serde(default, alias = "group")]
    pub step: u32,
    /// Number of the task in its step, from 0.
    pub number: u32,
    /// State of the task: `succeeded`, `failed` or `cancelled`.
    pub state: TaskState,
    /// Number of the attempt, as in `FILCH_ATTEMPT`. For the sum of a task that was divided it is 0.
    #[serde(default)]
    pub attempt: u64,
    /// Reason of the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<TaskCause>,
    /// Running time in microseconds, of all tasks together if there are several.
    #[serde(default)]
    pub wall_us: u64,
    /// Usage of the task, or of all tasks together if there are several.
    #[serde(default, skip_serializing_if = "Used::is_unknown")]
    pub used: Used,
    /// The node that ran the task. Absent if the task never ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeRef>,
    /// True if the result can no longer change, because the owner has pinned it.
    #[serde(rename = "final")]
    pub is_final: bool,
    /// Standard output, or the return value of a function.
    #[serde(default, skip_serializing_if = "Stream::is_nothing")]
    pub stdout: Stream,
    /// Standard error, or the error text of a function.
    #[serde(default, skip_serializing_if = "Stream::is_nothing")]
    pub stderr: Stream,
    /// The value that a worker returned, also with a failure.
    #[serde(default, skip_serializing_if = "Data::is_empty_text")]
    pub value: Data,
    /// Output files in the order of their declaration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<OutputFile>,
    /// Examples of what the task changed in its own directory although no outputs were declared, at
    /// most one of each kind: `{"change": "made", "path": "a.log.gz"}`; other kinds are `changed`,
    /// `removed` and `rights`. They are not kept. Not every task is looked at.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<Object>)]
    pub unclaimed: Vec<Unclaimed>,
}

impl TaskResult {
    /// Converts the result that a worker reported. `step` and `number` are those of `run.lo`
    /// (`JobSpec::locate`). A run that crosses steps must be split before.
    pub fn of(run: &ResultRun, step: u32, number: u32, node: Option<NodeRef>) -> Self {
        let output = run.outcome.output();
        let stream =
            |s: &filch_types::result::Stream| Stream { kept: Data::from(&s.kept), total: s.total };
        let (state, cause) = match &run.outcome {
            Outcome::Success(_) => (TaskState::Succeeded, None),
            Outcome::Failed(cause, _) => (TaskState::Failed, Some(cause.clone())),
        };
        Self {
            cursor: String::new(),
            task: run.lo,
            count: run.count,
            step,
            number,
            state,
            attempt: run.attempt,
            cause,
            wall_us: run.used.wall_us,
            used: (&run.used).into(),
            node,
            is_final: false,
            stdout: stream(&output.stdout),
            stderr: stream(&output.stderr),
            value: Data::from(&output.value),
            files: output
                .files
                .iter()
                .map(|f| OutputFile {
                    path: f.path.clone(),
                    mode: f.mode,
                    data: Data::from(&f.content),
                })
                .collect(),
            unclaimed: output.unclaimed.clone(),
        }
    }
}

impl From<&filch_types::Content> for Data {
    fn from(content: &filch_types::Content) -> Self {
        match content {
            filch_types::Content::Inline(bytes) => Data::of(bytes),
            filch_types::Content::Blob(blob) => Data::Blob { id: blob.id, len: blob.len },
        }
    }
}

/// A line of `GET /v1/jobs/{id}/results`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ResultLine {
    /// A result. Every task is sent exactly once.
    Result(TaskResult),
    /// Progress of the job. Only with `follow`: first of all, then on every change, at most ten
    /// times and at least once a second.
    Progress {
        /// Number of tasks by state.
        counts: Counts,
        /// State of the job.
        state: JobState,
        /// State of the delivery of output files, if this node delivers them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        delivery: Option<Delivery>,
        /// The reason why finished results are not final yet, if there is one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        delay: Option<Delay>,
        /// A problem on the nodes that try the job's tasks, if there is one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fault: Option<NodeFault>,
        /// Nodes that get no tasks of the job for now because all their tasks failed.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        excluded: Vec<ExcludedNode>,
    },
    /// Nodes with tasks of the job were lost or returned. Only with `follow`, and at most every ten
    /// seconds. Only the steward of the job, usually the node where it was submitted, knows who had
    /// tasks: other nodes report every loss, with `tasks: 0`.
    Nodes {
        /// The lost nodes.
        gone: Vec<NodeRef>,
        /// Number of tasks that the lost nodes held. These run on other nodes.
        tasks: u64,
        /// The nodes that returned.
        back: Vec<NodeRef>,
    },
    /// The last line. With `follow`, the job has ended, every result was sent, and every file is
    /// delivered or listed in `delivery.problems`. Without `follow`, there are no more results so
    /// far.
    End {
        /// Number of tasks by state.
        counts: Counts,
        /// State of the job.
        state: JobState,
        /// State of the delivery of output files, if this node delivers them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        delivery: Option<Delivery>,
    },
    /// The last line. The stream ends here, for this reason.
    Problem(Problem),
    /// Not a line: the node went away, or those that know the job, and the client waits for them.
    #[serde(skip)]
    Away {
        /// Error that ended the connection.
        why: String,
        /// Members that the client waits for. If there are none, it is the node.
        away: Vec<NodeRef>,
    },
    /// Not a line: there is an answer again. What the client missed follows.
    #[serde(skip)]
    Back,
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::TaskOutput;

    #[test]
    fn a_plain_result_is_a_short_line_and_reads_back() {
        let mut r = TaskResult::of(
            &ResultRun::one(7, 1, 12, Outcome::Success(TaskOutput::default())),
            0,
            7,
            None,
        );
        r.cursor = "3".into();
        let line = serde_json::to_string(&ResultLine::Result(r.clone())).unwrap();
        assert_eq!(
            line,
            r#"{"result":{"cursor":"3","task":7,"step":0,"number":7,"state":"succeeded","attempt":1,"wall_us":12,"final":false}}"#
        );
        assert_eq!(serde_json::from_str::<ResultLine>(&line).unwrap(), ResultLine::Result(r));
    }

    #[test]
    fn bytes_come_back_whatever_they_are() {
        for bytes in [&b"plain\n"[..], b"", b"\xff\x00\xfe", "\u{1F980}".as_bytes()] {
            let json = serde_json::to_string(&Data::of(bytes)).unwrap();
            let back: Data = serde_json::from_str(&json).unwrap();
            assert_eq!(back.inline().unwrap().unwrap(), bytes, "{json}");
        }
    }
}
