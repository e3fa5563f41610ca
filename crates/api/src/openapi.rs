//! The OpenAPI document of the API, which defines every route. The functions here are never called;
//! the contract between node and clients is in the doc comments.
//!
//! The `{id}` of a job is its full id or a prefix of at least four hex digits that only one known
//! job has.

#![allow(dead_code)]

use utoipa::OpenApi;

use crate::*;

/// Returns the identity, addresses and load of this node.
#[utoipa::path(get, path = "/v1/node", tag = "node", responses((status = 200, body = NodeInfo)))]
fn node() {}

/// Lists the members that this node knows, this node first, then by name. Members that left stay
/// listed with `alive: false`.
#[utoipa::path(get, path = "/v1/nodes", tag = "node", responses((status = 200, body = MemberList)))]
fn nodes() {}

/// Removes missing members from the list of this node, because they will not return. One that does
/// return is listed again. Otherwise, a missing member is listed for a week, or until a new one has
/// its name.
#[utoipa::path(post, path = "/v1/nodes/forget", tag = "node", request_body = ForgetRequest, responses((status = 200, body = Forgotten)))]
fn forget() {}

/// Reads files into the local store as they are now. Later changes to the files do not affect jobs.
/// The answer has one `file` line for each path, in the order of the paths, and `progress` lines
/// for large files. The stream ends with a `problem` line at the first file that does not exist
/// (`file_missing`), or that is not a plain file or not readable (`file_unreadable`). A blob that
/// no job needs is kept for at least an hour, and after a restart only if a job names it.
#[utoipa::path(post, path = "/v1/files", tag = "data", request_body = FilesRequest,
    responses((status = 200, body = FileLine, content_type = "application/x-ndjson"), (status = 400, body = Problem, content_type = "application/problem+json")))]
fn files() {}

/// Checks that the node sees the same directories as the client. If one of them runs in a container,
/// the same path may lead to something else (`directory_unusable`), and files would be read from or
/// written to the wrong place.
#[utoipa::path(post, path = "/v1/directories", tag = "data", request_body = DirectoriesRequest,
    responses((status = 204), (status = 422, body = Problem, content_type = "application/problem+json")))]
fn directories() {}

/// Stores the raw bytes of the body in the local store, such as item lists or stdin. The body may
/// have any length that fits the disk, chunked or not.
#[utoipa::path(put, path = "/v1/blobs", tag = "data", request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    responses((status = 200, body = StoredBlob), (status = 507, body = Problem, content_type = "application/problem+json")))]
fn put_blob() {}

/// Returns the bytes of a blob, which are verified while they are read. `Content-Length` is set. If
/// the blob is not on this node and `job` is given, the node first fetches it from a node that
/// keeps this job. If the blob turns out to be damaged, the connection ends early.
#[utoipa::path(get, path = "/v1/blobs/{id}", tag = "data",
    params(("id" = String, Path, description = "64 hex digits"), ("job" = Option<String>, Query, description = "a job to which the blob belongs")),
    responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream"), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn get_blob() {}

/// Returns the path of the file in which this node keeps a blob, for programs on the same machine. Its
/// content was checked within the last minute. The file may be removed at any time; a program that
/// has opened it can go on reading. `job` is used as for the bytes of the blob.
#[utoipa::path(get, path = "/v1/blobs/{id}/file", tag = "data",
    params(("id" = String, Path, description = "64 hex digits"), ("job" = Option<String>, Query, description = "a job to which the blob belongs")),
    responses((status = 200, body = BlobFile), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn blob_file() {}

/// Submits a job. A malformed job is refused with a status of 4xx before anything is stored.
/// Otherwise the answer begins with `submitted`, from which moment the job may run, continues with
/// `copies` as they are made, and ends with `accepted` or `problem`. If the client disconnects, the
/// node goes on making copies, and a request with the same nonce returns the same job. `deliver_to`
/// must exist and be writable for the node (`directory_unusable`). A repeated nonce with another
/// directory replaces the directory.
#[utoipa::path(post, path = "/v1/jobs", tag = "jobs", request_body = SubmitRequest,
    responses((status = 200, body = SubmitLine, content_type = "application/x-ndjson"), (status = 400, body = Problem, content_type = "application/problem+json")))]
fn submit() {}

/// Submits a job and streams its results, in one request: for clients that make many small jobs.
/// `list` is stored first; it is at most 256 KiB long, and longer ones are for `PUT /v1/blobs`. The
/// answer begins with the `submitted` line of `POST /v1/jobs`. Then it goes on like the results of
/// the job with `follow` and `stage=visible`, but without the first `progress`.
#[utoipa::path(post, path = "/v1/calls", tag = "jobs", request_body = CallsRequest,
    responses((status = 200, body = ResultLine, content_type = "application/x-ndjson"), (status = 400, body = Problem, content_type = "application/problem+json")))]
fn calls() {}

/// Lasts as long as the program that sends it. If the request breaks off before its body has ended, the program was killed: three seconds later
/// its jobs are cancelled, those with this account that are `attended`.
#[utoipa::path(post, path = "/v1/attend", tag = "jobs", params(("account" = String, Query, description = "account of the jobs")),
    request_body(content = Vec<u8>, content_type = "application/octet-stream"), responses((status = 200, description = "The program has ended, and its jobs go on")))]
fn attend() {}

/// Lists the jobs that this node knows, newest first. All calls of a program are one job, with the id of the newest, unless `calls` is true.
#[utoipa::path(get, path = "/v1/jobs", tag = "jobs",
    params(("limit" = Option<u32>, Query, description = "maximum number of jobs, default 1000"), ("state" = Option<JobState>, Query, description = "only jobs in this state"),
        ("calls" = Option<bool>, Query, description = "each call of a program"),
        ("with" = Option<String>, Query, description = "a call, if only those of the same program are wanted"),
        ("data" = Option<bool>, Query, description = "versions of named data, and no other jobs")),
    responses((status = 200, body = JobList)))]
fn jobs() {}

/// Lists finished jobs that were submitted on this node and may be deleted, oldest first. Without
/// `all`, only jobs whose results a client has read or whose files were delivered. `bytes` is the
/// space that is freed if they are deleted in this order.
#[utoipa::path(get, path = "/v1/prunable", tag = "jobs",
    params(("older_than_ms" = Option<u64>, Query, description = "ended so long ago"), ("all" = Option<bool>, Query, description = "also those whose results nobody has fetched")),
    responses((status = 200, body = PruneList)))]
fn prunable() {}

/// Returns one job. If this node does not keep the job, it starts to read along and returns what it
/// knows so far.
#[utoipa::path(get, path = "/v1/jobs/{id}", tag = "jobs", params(("id" = String, Path, description = "job id or prefix")),
    responses((status = 200, body = JobDetail), (status = 404, body = Problem, content_type = "application/problem+json"), (status = 409, body = Problem, content_type = "application/problem+json")))]
fn job() {}

/// Deletes a job on all nodes: cancels it if it is active, then removes its facts and blobs.
/// Delivered files stay. The answer is sent when the decision is durable on this node.
#[utoipa::path(delete, path = "/v1/jobs/{id}", tag = "jobs", params(("id" = String, Path, description = "job id or prefix")),
    responses((status = 200, body = RevokeAnswer), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn delete_job() {}

/// Cancels a job: no further task starts, and running tasks are ended. Results so far stay. The
/// answer is sent when the decision is durable on this node. Cancelling a job that is over changes
/// nothing and is not an error. With `task` and `count`, only these tasks are cancelled; this takes a
/// node that keeps the job, such as the one that it was submitted to.
#[utoipa::path(post, path = "/v1/jobs/{id}/cancel", tag = "jobs",
    params(("id" = String, Path, description = "job id or prefix"), ("task" = Option<u32>, Query, description = "index of the first task to cancel"),
        ("count" = Option<u32>, Query, description = "number of tasks to cancel, default 1")),
    responses((status = 200, body = RevokeAnswer), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn cancel() {}

/// Says that all results of a job have reached somebody, with their long outputs. If they were asked for with the header `Prefer: receipt`,
/// they count as fetched only from now on. Their answer stays open after its last line; close it after this request.
#[utoipa::path(post, path = "/v1/jobs/{id}/receipt", tag = "jobs", params(("id" = String, Path, description = "whole job id")),
    responses((status = 204), (status = 400, body = Problem, content_type = "application/problem+json")))]
fn receipt() {}

/// Says that results of a job will be asked for later. They do not count as fetched then, and go only if nothing else makes room for a write.
#[utoipa::path(post, path = "/v1/jobs/{id}/wanted", tag = "jobs", params(("id" = String, Path, description = "whole job id"),
    ("by" = Wanter, Query, description = "who will ask")),
    responses((status = 204), (status = 400, body = Problem, content_type = "application/problem+json")))]
fn wanted() {}

/// Says why tasks of a job do not run: how many wait, and for what.
#[utoipa::path(get, path = "/v1/jobs/{id}/explain", tag = "jobs", params(("id" = String, Path, description = "job id or prefix")),
    responses((status = 200, body = Explanation), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn explain() {}

/// Lists the tasks of a job in the order of their index. Consecutive tasks of a step in the same
/// state share a row.
#[utoipa::path(get, path = "/v1/jobs/{id}/tasks", tag = "jobs",
    params(("id" = String, Path, description = "job id or prefix"), ("state" = Option<TaskState>, Query, description = "only jobs in this state"),
        ("from" = Option<u32>, Query, description = "index of the first task"), ("limit" = Option<u32>, Query, description = "rows, at most 10000, default 1000")),
    responses((status = 200, body = TaskPage), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn tasks() {}

/// Returns one task with all attempts at it.
#[utoipa::path(get, path = "/v1/jobs/{id}/tasks/{task}", tag = "jobs",
    params(("id" = String, Path, description = "job id or prefix"), ("task" = u32, Path, description = "index in the job")),
    responses((status = 200, body = TaskDetail), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn task() {}

/// Groups the failed tasks of a job by cause, the largest group first.
#[utoipa::path(get, path = "/v1/jobs/{id}/failures", tag = "jobs", params(("id" = String, Path, description = "job id or prefix")),
    responses((status = 200, body = FailureList), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn failures() {}

/// Runs the failed and cancelled tasks of a job again, as a new job with the same input files, and
/// those that waited for them. They get the files that others have left. If such a job was made
/// before, on whichever node, the answer is about that one; if some of its tasks have failed, only
/// these run again. Answers as `POST /v1/jobs` does.
#[utoipa::path(post, path = "/v1/jobs/{id}/retry", tag = "jobs", params(("id" = String, Path, description = "job id or prefix")), request_body = RetryRequest,
    responses((status = 200, body = SubmitLine, content_type = "application/x-ndjson"), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn retry() {}

/// Describes the whole cluster, as far as this node can reach it. With `follow` the answer is a
/// stream: each line describes everything again, but has only those stretches of slots that are new.
/// There is a line on every change, at most five times a second, and at least every five seconds.
#[utoipa::path(get, path = "/v1/overview", tag = "node", params(("follow" = Option<bool>, Query, description = "continue")),
    responses((status = 200, body = Overview)))]
fn overview() {}

/// Opens the page for browsers on a TCP port, if it is not open there yet, and returns an address that
/// signs in one browser. With `close` it closes all of these ports.
#[utoipa::path(post, path = "/v1/web", tag = "node", request_body = WebRequest,
    responses((status = 200, body = WebAnswer), (status = 400, body = Problem, content_type = "application/problem+json")))]
fn web() {}

/// Streams the results of a job, every task exactly once, in the order in which this node learned
/// them, or by index with `ordered`.
///
/// With `stage=final` (the default) a result is sent when it can no longer change. On the owner's
/// node, that is when it is pinned. On another node, or without `follow`, it is when it is pinned
/// or, if the job is over, as soon as it is visible (`final: false`). With `stage=visible` a result is sent as soon
/// as this node has it, with the value that counts at that time. Tasks of a cancelled job
/// that never ran are sent as `cancelled`, consecutive ones together.
///
/// With `follow` the stream begins with `progress` and stays open until the job is over, all
/// results were sent and delivery is done. Without `follow` it ends after the results that exist.
/// `from` is the cursor of the last line that the client has. If the cursor is not from this
/// process, the stream starts from the beginning, and the client skips the results that it has.
/// `from=o7` leaves out the tasks before task 7, also of a stream that is not ordered.
/// With `task` only the result of this task is sent, or those of `count` tasks from there on. Without `follow`, that is a short request for
/// its state: there is no result before `end` as long as the task has none.
#[utoipa::path(get, path = "/v1/jobs/{id}/results", tag = "jobs",
    params(("id" = String, Path, description = "job id or prefix"), ("follow" = Option<bool>, Query, description = "wait for further results"),
        ("ordered" = Option<bool>, Query, description = "by index"), ("from" = Option<String>, Query, description = "continue after this cursor"),
        ("stage" = Option<String>, Query, description = "`final` or `visible`"), ("task" = Option<u32>, Query, description = "index in the job"),
        ("count" = Option<u32>, Query, description = "number of tasks from `task` on; 1 if left out"),
        ("prefer" = Option<String>, Header, description = "`return=minimal` leaves out the `files` of results")),
    responses((status = 200, body = ResultLine, content_type = "application/x-ndjson"), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn results() {}

/// Returns the output of a task. If the task has a winning result, the output is that of the
/// result, and the header `filch-result` names its attempt. Otherwise it is the output so far of
/// the running attempt, on any node, and the header `filch-attempt` names that attempt. Fails with
/// `not_started` if there is no output to show, and with `runs_elsewhere`, which names the node, if
/// the node that has the output cannot be reached.
#[utoipa::path(get, path = "/v1/jobs/{id}/logs/{task}", tag = "jobs",
    params(("id" = String, Path, description = "job id or prefix"), ("task" = u32, Path, description = "index in the job"),
        ("stream" = Option<String>, Query, description = "`stdout` (default) or `stderr`"), ("follow" = Option<bool>, Query, description = "continue until the attempt ends")),
    responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream"), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn logs() {}

/// Writes the output files of the job's succeeded tasks into a directory. Each file is written to a
/// temporary file and renamed, never through a symbolic link inside that directory. Files that
/// already exist with the same bytes are left unchanged and counted.
#[utoipa::path(post, path = "/v1/jobs/{id}/fetch", tag = "jobs", params(("id" = String, Path, description = "job id or prefix")), request_body = FetchRequest,
    responses((status = 200, body = FetchLine, content_type = "application/x-ndjson"), (status = 404, body = Problem, content_type = "application/problem+json")))]
fn fetch() {}

/// Streams the events of this node from now on. The first line is `hello`, and `quiet` is sent if
/// nothing happens, so that there is a line at least once a second. A reader that is too slow loses
/// events and gets their number.
#[utoipa::path(get, path = "/v1/events", tag = "node", params(("job" = Option<String>, Query, description = "only events of this job, id or prefix")),
    responses((status = 200, body = Event, content_type = "application/x-ndjson")))]
fn events() {}

/// Has this node take no tasks for a while. What has not started goes to other nodes.
#[utoipa::path(post, path = "/v1/pause", tag = "node", request_body = PauseRequest, responses((status = 200, body = PauseAnswer)))]
fn pause() {}

/// Has this node take tasks again.
#[utoipa::path(post, path = "/v1/resume", tag = "node", responses((status = 200, body = PauseAnswer)))]
fn resume() {}

/// Returns who belongs to the cluster.
#[utoipa::path(get, path = "/v1/members", tag = "node", responses((status = 200, body = Admissions)))]
fn members() {}

/// Lets a node in: it gets a certificate, which all members accept. In a cluster of which everybody who has the key is a member, nothing changes.
#[utoipa::path(post, path = "/v1/members", tag = "node", request_body = AdmitRequest,
    responses((status = 200, body = AdmitAnswer), (status = 503, body = Problem, content_type = "application/problem+json")))]
fn admit() {}

/// Puts the nodes with this name, or whose id begins so, out of the cluster. Members that are away do so once they hear of it.
#[utoipa::path(post, path = "/v1/members/remove", tag = "node", request_body = ExpelRequest,
    responses((status = 200, body = Expelled), (status = 503, body = Problem, content_type = "application/problem+json")))]
fn expel() {}

/// Ends this node in an orderly way. The node takes no new work, gives back tasks that have not
/// started, lets running tasks go on for `grace_ms`, hands over its results and exits. The answer
/// is sent at once.
#[utoipa::path(post, path = "/v1/down", tag = "node", request_body = DownRequest, responses((status = 202, body = DownAnswer)))]
fn down() {}

/// Returns this OpenAPI document.
#[utoipa::path(get, path = "/v1/openapi.json", tag = "node", responses((status = 200, content_type = "application/json")))]
fn openapi_json() {}

/// Returns counters and gauges in the OpenMetrics text format.
#[utoipa::path(get, path = "/metrics", tag = "node", responses((status = 200, body = String, content_type = "text/plain")))]
fn metrics() {}

#[derive(OpenApi)]
#[openapi(
    info(
        title = "filch node API",
        description = "The local API of a filch node: HTTP/1.1 over a Unix socket. Streams are NDJSON, errors are problem+json."
    ),
    paths(
        node,
        nodes,
        files,
        directories,
        put_blob,
        get_blob,
        blob_file,
        submit,
        calls,
        attend,
        jobs,
        prunable,
        job,
        delete_job,
        cancel,
        receipt,
        wanted,
        explain,
        tasks,
        task,
        failures,
        retry,
        results,
        logs,
        fetch,
        events,
        overview,
        web,
        forget,
        down,
        pause,
        resume,
        members,
        admit,
        expel,
        openapi_json,
        metrics
    ),
    components(schemas(Problem, Wanter))
)]
struct Document;

/// Returns the document that `GET /v1/openapi.json` serves.
pub fn openapi() -> utoipa::openapi::OpenApi {
    Document::openapi()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document() {
        insta::assert_snapshot!(openapi().to_pretty_json().unwrap());
    }

    #[test]
    fn every_route_is_described() {
        let paths = openapi().paths.paths;
        // Only the texts of routes begin with a slash there.
        let source = include_str!("routes.rs").split("mod tests").next().unwrap();
        let texts = source.split('"').skip(1).step_by(2);
        let routes: Vec<&str> = texts.filter(|text| text.starts_with('/')).collect();
        assert!(routes.len() > 20);
        for route in routes {
            assert!(paths.contains_key(route), "{route} is missing from the document");
        }
    }
}
