//! News of calls, in the form in which Python gets them.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use filch_client::api::TaskCause;
use filch_client::types::JobId;
use filch_client::{Ending, News};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString, PyTuple};
use tokio::sync::mpsc;

use crate::graph::{self, Line};
use crate::ticket::{Handle, Ticket};

/// Maximum number of news that wait to be read.
pub const WAITING: usize = 65_536;
/// Number of news that are taken at a time. The graph is locked meanwhile.
const AT_ONCE: usize = 2048;
/// Time that the news of sent calls wait for results.
const TOGETHER: Duration = Duration::from_millis(3);

/// Waits up to `timeout` for news. Short calls end soon after they were sent, and Python gets both
/// news at once, which saves a change of the thread.
pub fn receive(from: &mut mpsc::Receiver<News>, timeout: Duration) -> Vec<News> {
    // A timer of the runtime would wake its thread twice for each wait.
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut cx = Context::from_waker(&waker);
    let (mut news, mut until) = (Vec::new(), Instant::now() + timeout);
    loop {
        let known = news.len();
        match from.poll_recv_many(&mut cx, &mut news, AT_ONCE) {
            Poll::Pending => match until.checked_duration_since(Instant::now()) {
                Some(left) => thread::park_timeout(left),
                None => return news,
            },
            Poll::Ready(count) => {
                let is_few =
                    |n: &News| matches!(n, News::Sent { calls, .. } if calls.len() < AT_ONCE);
                if count == 0 || !news[known..].iter().all(is_few) || news.len() >= AT_ONCE {
                    return news;
                }
                if known == 0 {
                    until = Instant::now() + TOGETHER;
                }
            }
        }
    }
}

/// Wakes a thread that waits for news.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Returns news about a call for Python: its number, the event, and details. `last` is the job that
/// was named last: its calls share the text.
pub fn line<'py>(
    py: Python<'py>,
    line: Line,
    last: &mut Option<(JobId, Bound<'py, PyString>)>,
) -> PyResult<Bound<'py, PyTuple>> {
    let empty = intern!(py, "");
    match line {
        Line::Adopt(record) => {
            (record.number, intern!(py, "adopt"), Ticket { record }, empty, empty).into_pyobject(py)
        }
        Line::PassedOn(id) => (id, intern!(py, "passed"), empty, empty, empty).into_pyobject(py),
        Line::Back { record, uses, data, is_hurried } => {
            let uses: Vec<Ticket> = uses.into_iter().map(|record| Ticket { record }).collect();
            let function = Handle { callee: record.function.clone(), _files: Vec::new() };
            let more = (function, PyBytes::new(py, &data), uses, is_hurried);
            (record.number, intern!(py, "back"), Ticket { record }, empty, more).into_pyobject(py)
        }
        Line::Sent(id, (job, task)) => {
            let text = match last {
                Some((known, text)) if *known == job => text.clone(),
                _ => last.insert((job, PyString::new(py, &job.to_string()))).1.clone(),
            };
            (id, intern!(py, "sent"), None::<u8>, text, task).into_pyobject(py)
        }
        Line::Printed(id, stdout, stderr) => {
            (id, "printed", PyBytes::new(py, &stdout), empty, PyBytes::new(py, &stderr))
                .into_pyobject(py)
        }
        Line::Done(id, Ending::Value(value)) => {
            (id, intern!(py, "value"), PyBytes::new(py, &value), empty, empty).into_pyobject(py)
        }
        Line::Done(id, ending) => {
            let (what, value, text, stderr) = failed(ending);
            (id, what, value.map(|v| PyBytes::new(py, &v)), text, stderr).into_pyobject(py)
        }
    }
}

/// Describes an ending that has no short value: the event, the value, a text, and what the call wrote
/// to stderr.
fn failed(ending: Ending) -> (&'static str, Option<Vec<u8>>, String, String) {
    match ending {
        Ending::Value(value) => ("value", Some(value), String::new(), String::new()),
        Ending::Left(job, blob) => ("left", None, graph::left(job, blob), String::new()),
        Ending::File(path) => ("file", None, path.to_string_lossy().into_owned(), String::new()),
        Ending::Failed(TaskCause::Cancelled, ..) | Ending::Cancelled => {
            ("cancelled", None, String::new(), String::new())
        }
        Ending::Failed(TaskCause::TimedOut, _, stderr) => {
            ("late", None, "its time limit passed".into(), stderr)
        }
        Ending::Failed(cause, value, stderr) if value.is_empty() => {
            ("crashed", None, cause.to_string(), stderr)
        }
        Ending::Failed(cause, value, stderr) => ("raised", Some(value), cause.to_string(), stderr),
        Ending::Lost(why) => ("lost", None, why, String::new()),
        Ending::Deleted(why) => ("deleted", None, why, String::new()),
    }
}
