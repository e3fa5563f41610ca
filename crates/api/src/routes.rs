//! Paths of the API in axum's notation.

/// `GET`: describes this node.
pub const NODE: &str = "/v1/node";
/// `GET`: lists the members that this node knows, itself included.
pub const NODES: &str = "/v1/nodes";
/// `POST`: removes missing members from the list.
pub const FORGET: &str = "/v1/nodes/forget";
/// `POST`: reads files into the local store.
pub const FILES: &str = "/v1/files";
/// `POST`: checks that node and client see the same directories.
pub const DIRECTORIES: &str = "/v1/directories";
/// `PUT`: stores raw bytes in the local store.
pub const BLOBS: &str = "/v1/blobs";
/// `GET`: returns the bytes of a blob.
pub const BLOB: &str = "/v1/blobs/{id}";
/// `GET`: returns the path of a blob's file.
pub const BLOB_FILE: &str = "/v1/blobs/{id}/file";
/// `POST`: submits a job. `GET`: lists jobs.
pub const JOBS: &str = "/v1/jobs";
/// `POST`: submits a job with its list of items, and streams the results.
pub const CALLS: &str = "/v1/calls";
/// Says that a program is there.
pub const ATTEND: &str = "/v1/attend";
/// `GET`: lists finished jobs that can be deleted.
pub const PRUNABLE: &str = "/v1/prunable";
/// `GET`: describes a job. `DELETE`: deletes it on all nodes.
pub const JOB: &str = "/v1/jobs/{id}";
/// `GET`: says why tasks of a job do not run.
pub const EXPLAIN: &str = "/v1/jobs/{id}/explain";
/// `GET`: lists the tasks of a job, one page at a time.
pub const TASKS: &str = "/v1/jobs/{id}/tasks";
/// `GET`: returns the attempts at one task.
pub const TASK: &str = "/v1/jobs/{id}/tasks/{task}";
/// `GET`: groups the failed tasks of a job by cause.
pub const FAILURES: &str = "/v1/jobs/{id}/failures";
/// `POST`: runs the failed and cancelled tasks of a job again, as a new job.
pub const RETRY: &str = "/v1/jobs/{id}/retry";
/// `GET`: describes the whole cluster: nodes, slots, jobs.
pub const OVERVIEW: &str = "/v1/overview";
/// `POST`: opens the page for browsers.
pub const WEB: &str = "/v1/web";
/// `GET`: streams the results of a job.
pub const RESULTS: &str = "/v1/jobs/{id}/results";
/// `GET`: returns the output of one task.
pub const LOGS: &str = "/v1/jobs/{id}/logs/{task}";
/// `POST`: cancels a job.
pub const CANCEL: &str = "/v1/jobs/{id}/cancel";
/// `POST`: says that results which came [`WITH_RECEIPT`] have reached somebody.
pub const RECEIPT: &str = "/v1/jobs/{id}/receipt";
/// `POST`: says that results will be asked for later, so that they do not count as fetched.
pub const WANTED: &str = "/v1/jobs/{id}/wanted";
/// `POST`: writes the output files of a job into a directory.
pub const FETCH: &str = "/v1/jobs/{id}/fetch";
/// `GET`: streams the events of this node.
pub const EVENTS: &str = "/v1/events";
/// `POST`: ends this node in an orderly way.
pub const DOWN: &str = "/v1/down";
/// `POST`: has this node take no tasks for a while.
pub const PAUSE: &str = "/v1/pause";
/// `POST`: has this node take tasks again.
pub const RESUME: &str = "/v1/resume";
/// `GET`: returns who belongs to the cluster. `POST`: lets a node in.
pub const MEMBERS: &str = "/v1/members";
/// `POST`: puts a node out.
pub const EXPEL: &str = "/v1/members/remove";
/// `GET`: returns the OpenAPI document of this API.
pub const OPENAPI: &str = "/v1/openapi.json";
/// `GET`: returns counters in the text format of Prometheus.
pub const METRICS: &str = "/metrics";

/// Media type of a stream.
pub const NDJSON: &str = "application/x-ndjson";
/// Media type of an error.
pub const PROBLEM_JSON: &str = "application/problem+json";
/// Media type of raw bytes.
pub const OCTETS: &str = "application/octet-stream";

/// Header of a request for `RESULTS` that are to come without their output files (RFC 7240), with its value.
pub const WITHOUT_FILES: (&str, &str) = ("prefer", "return=minimal");
/// Header of a request for `RESULTS` that count as fetched only after a [`RECEIPT`], with its value. The answer stays open
/// after its last line, and the client closes it after the receipt.
pub const WITH_RECEIPT: (&str, &str) = ("prefer", "receipt");
/// Header of a question about a job that was submitted to this node, with its value: if the disk is too full to make results final,
/// another node that has them may answer.
pub const RELAYED: (&str, &str) = ("prefer", "relayed");
/// Header of `LOGS` for a running task: the attempt that writes the output.
pub const ATTEMPT: &str = "filch-attempt";
/// Header of `LOGS` for a task that has ended: the attempt that wrote the output.
pub const RESULT: &str = "filch-result";

/// Maximum length of a request body other than a blob, in bytes.
pub const MAX_BODY: usize = 8 * 1024 * 1024;
/// Maximum length of the item list in a `POST /v1/calls`, in bytes.
pub const MAX_CALLS_LIST: usize = 256 * 1024;
/// Maximum number of paths in one `POST /v1/files`.
pub const MAX_FILES: usize = 10_000;
/// Maximum number of rows in one page of `GET /v1/jobs/{id}/tasks`.
pub const MAX_PAGE: u32 = 10_000;
/// Minimum number of hex digits that may stand for a job's id.
pub const MIN_PREFIX: usize = 4;
/// Maximum time between two lines of a stream in milliseconds. If there is nothing else, a progress
/// line is sent.
pub const HEARTBEAT_MS: u64 = 1_000;

/// Returns a route with this id, which may be a prefix. Special characters are percent-encoded, so
/// that the node can answer that the text is not an id.
pub fn of(route: &str, id: impl std::fmt::Display) -> String {
    route.replace("{id}", &encoded(&id.to_string()))
}

/// Returns a text for a path or a query.
pub fn encoded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for b in text.bytes() {
        if b.is_ascii_alphanumeric() || b == b'-' || b == b'_' {
            out.push(char::from(b));
        } else {
            out.push_str(&format!("%{b:02X}"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_cannot_leave_its_segment() {
        assert_eq!(of(JOB, "ab12"), "/v1/jobs/ab12");
        assert_eq!(of(JOB, "../x?y"), "/v1/jobs/%2E%2E%2Fx%3Fy");
    }
}
