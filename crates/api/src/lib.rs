//! The local HTTP API of a node: requests, answers, routes, errors, and the path of its socket.
//!
//! The API is HTTP/1.1 and JSON under `/v1` on a Unix socket of mode 0600. Anybody who can open the
//! socket has full access. Streams are NDJSON (`application/x-ndjson`) with one object in each
//! line, whose only key is its type (events have a `type` field instead). An error before the first
//! line is a status of 4xx or 5xx with a `Problem` (`application/problem+json`) as its body. An
//! error after the first line is a last line `{"problem": …}`. Clients must ignore unknown fields
//! in answers. Unknown fields in requests are refused. Ids are lower-case hex.
//!
//! Each route is described in [`openapi`], on the function of the route.

pub mod admission;
pub mod event;
pub mod explain;
pub mod files;
pub mod job;
pub mod node;
pub mod obstacle;
pub mod openapi;
pub mod overview;
pub mod paths;
pub mod problem;
pub mod result;
pub mod routes;
pub mod usage;

pub use admission::{Admissions, AdmitAnswer, AdmitRequest, Admitted, ExpelRequest, Expelled};
pub use event::{Event, EventKind};
pub use explain::{Explanation, Wait, WaitsFor};
pub use filch_types::activity::{SlotTask, Stretch};
pub use filch_types::wire::JobState;
pub use filch_types::{Cause as TaskCause, JobSpec};
pub use files::{
    BlobFile, DirectoriesRequest, FileLine, FilePart, FilesRequest, IngestedFile, SeenDirectory,
    StoredBlob,
};
pub use job::{
    CallsRequest, Counts, Delivery, DownAnswer, DownRequest, FetchLine, FetchRequest, JobDetail,
    JobList, JobSummary, Prunable, PruneList, Removed, RetryRequest, RevokeAnswer, Role, Spared,
    SubmitLine, SubmitRequest, TaskPage, TaskRow, TaskState, Wanter,
};
pub use node::{
    Disk, ExcludedFrom, ForgetRequest, Forgotten, Member, MemberList, MemberState, NodeInfo,
    NodeRef, PauseAnswer, PauseRequest, Stranger, Twins, Unreached,
};
pub use obstacle::{Awaited, Delay, ExcludedNode, Missing, MissingCopy, NodeFault};
pub use overview::{
    ActiveJobs, AttemptInfo, FailureGroup, FailureList, JobNow, Lane, NodeNow, Overview,
    TaskDetail, WebAnswer, WebRequest,
};
pub use problem::{Code, Problem, count};
pub use result::{Data, OutputFile, ResultLine, Stream, TaskResult};
pub use usage::Used;
