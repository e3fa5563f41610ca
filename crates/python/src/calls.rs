//! Makes the calls of a session, and gets their news.

use std::sync::Arc;
use std::time::{Duration, Instant};

use filch_client::types::BlobRef;
use filch_client::{Call, ClientError, Ending};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyIterator, PyString, PyTuple};
use pyo3::{PyTraverseError, PyVisit, intern};

use crate::arguments::{Arguments, new_result};
use crate::graph::{Graph, Line, Ready};
use crate::news::{line, receive};
use crate::snapshot::{Places, Snapshot};
use crate::ticket::{CallResult, Callee, Handle, Record, Ticket};
use crate::{NodeError, Session, finish, id, lock, refused};

/// What a call brings: its number, a line that says it to people, its data, the path of a file with long data, which the node may take,
/// files as pairs of a path in the task's directory and an absolute local path, and whether another call follows at once.
#[derive(FromPyObject)]
struct CallParts(u64, String, Vec<u8>, Option<String>, Vec<(String, String)>, bool);

type Lines<'py> = PyResult<Vec<Bound<'py, PyTuple>>>;

/// The calls of a session.
#[pyclass(frozen)]
pub struct Calling(Py<Session>);

#[pymethods]
impl Calling {
    #[new]
    fn new(session: Py<Session>) -> Self {
        Self(session)
    }

    /// Makes a call of a function, after the jobs `after` have ended. News about it carry its number.
    fn call(
        &self,
        function: &Handle,
        given: CallParts,
        after: Vec<String>,
        future: Bound<'_, PyAny>,
    ) -> PyResult<Ticket> {
        let (py, session, function) = (future.py(), self.0.get(), &function.callee);
        let CallParts(number, made, data, long, files, has_more) = given;
        let after = after.iter().map(|job| id(job)).collect::<PyResult<_>>()?;
        let new = Record::new(number, function.clone(), "");
        let _ = new.future.set(future.unbind());
        let mut call = Call { id: number, made, data, after, has_more, ..Call::default() };
        if long.is_some() || !files.is_empty() {
            finish(py, &session.runtime, session.store(&mut call, long, files))?;
        }
        let record = lock(&session.graph).begin(&new);
        // Other threads of Python get no turn at each call: to change them takes longer than a call.
        if let Some(call) = function.queue.try_call(Box::new(call))
            && !py.detach(|| function.queue.call_blocking(call))
        {
            self.end(py, number)?;
            return Err(refused(&ClientError::Lost("the session is closed".into())));
        }
        Ok(Ticket { record })
    }

    /// Returns what makes the calls of a function, as long as nothing changes at these places.
    fn quick(
        slf: Py<Self>,
        py: Python<'_>,
        function: &Handle,
        places: Places,
        of_results: OfResults,
    ) -> Quick {
        let function = function.callee.clone();
        Quick { calling: slf, function, snapshot: Snapshot::new(py, places), of_results }
    }

    /// Notes that another call needs the result of one that is sent, so that a long one stays on the node.
    fn need(&self, py: Python<'_>, number: u64) -> PyResult<()> {
        let record = lock(&self.0.get().graph).find(number).map(|(record, _)| record.clone());
        record.map_or(Ok(()), |record| record.need(py))
    }

    /// Gives a call its future. Returns the news that this has missed.
    fn watch<'py>(&self, ticket: &Ticket, future: Bound<'py, PyAny>) -> Lines<'py> {
        let (py, record, id) = (future.py(), &ticket.record, ticket.record.number);
        let graph = record.end().is_none().then(|| lock(&self.0.get().graph));
        let refused = record.future.set(future.unbind());
        let end = record.end();
        let place = end.map_or_else(|| graph.as_ref()?.find(id)?.1, |(place, _)| *place);
        drop((graph, refused));
        let ending = match end {
            Some((_, CallResult::Short(value))) => Some(Ending::Value(value.clone())),
            Some((Some((job, _)), CallResult::Left(blob))) => Some(Ending::Left(*job, *blob)),
            _ => None,
        };
        let sent = place.map(|place| Line::Sent(id, place));
        lines(py, sent.into_iter().chain(ending.map(|ending| Line::Done(id, ending))))
    }

    /// Returns calls that have no result.
    fn open(&self, most: usize) -> Vec<Ticket> {
        let graph = lock(&self.0.get().graph);
        graph.records().take(most).map(|record| Ticket { record: record.clone() }).collect()
    }

    /// Returns the jobs of calls that have no result.
    fn jobs(&self) -> Vec<String> {
        lock(&self.0.get().graph).jobs().iter().map(ToString::to_string).collect()
    }

    /// Returns the number of calls without a result, and of those among them that the node does not have yet.
    fn counts(&self) -> (usize, usize) {
        lock(&self.0.get().graph).counts()
    }

    /// Sends these calls, or all, without waiting for the results that they need. Returns those on the way that Python has got back.
    fn hurry(&self, py: Python<'_>, numbers: Option<Vec<u64>>) -> Vec<Ticket> {
        if numbers.is_none() {
            lock(&self.0.get().functions).iter().for_each(|function| function.queue.hurry());
        }
        let back = self.change(py, |graph| graph.hurry(numbers));
        py.detach(|| self.send_ready());
        back.into_iter().map(|record| Ticket { record }).collect()
    }

    /// Takes back a call that waits for results. Returns whether it was one.
    fn recall(&self, py: Python<'_>, number: u64) -> bool {
        self.change(py, |graph| graph.recall(number)).is_some()
    }

    /// Says that a call has ended without being sent. Returns news of those that wait for its result.
    fn end<'py>(&self, py: Python<'py>, number: u64) -> Lines<'py> {
        let mut back = Vec::new();
        self.change(py, |graph| graph.end(number, CallResult::Other, &mut back));
        lines(py, back)
    }

    /// Waits up to `timeout` seconds for news about calls that have a future or need one.
    fn news<'py>(&self, py: Python<'py>, timeout: f64) -> PyResult<Vec<Bound<'py, PyTuple>>> {
        let session = self.0.get();
        let until = Instant::now() + Duration::try_from_secs_f64(timeout).unwrap_or(Duration::ZERO);
        let mut all = Vec::new();
        py.detach(|| {
            let mut receiver = lock(&session.news);
            while all.is_empty()
                && let Some(left) = until.checked_duration_since(Instant::now())
            {
                let left = lock(&session.graph).gathers().map_or(left, |due| due.min(left));
                let news = receive(&mut receiver, left);
                let mut graph = lock(&session.graph);
                news.into_iter().for_each(|news| graph.hear(news, &mut all));
                drop(graph);
                self.send_ready();
            }
        });
        lines(py, all)
    }

    /// Returns the news with a result that has stayed on the node.
    fn fetch<'py>(&self, py: Python<'py>, job: &str, blob: &str, len: u64) -> Lines<'py> {
        let session = self.0.get();
        let blob =
            blob.parse().map_err(|_| NodeError::new_err(format!("`{blob}` is no id of a blob")))?;
        let value =
            filch_client::value_left(session.streams.client(), id(job)?, BlobRef { id: blob, len });
        let ending = finish(py, &session.runtime, value)?;
        lines(py, [Line::Done(0, ending)])
    }
}

/// What the results of a function get: their numbers, the value of `_origin`, and the name of the attribute for their ticket. Then `Declared.takes`.
#[derive(FromPyObject)]
struct OfResults(Py<PyIterator>, Py<PyAny>, Py<PyString>, Py<PyDict>);

/// Makes calls of one function whose arguments are plain values and results of other calls: most calls of large graphs.
#[pyclass(frozen)]
struct Quick {
    calling: Py<Calling>,
    function: Arc<Callee>,
    snapshot: Snapshot,
    of_results: OfResults,
}

#[pymethods]
impl Quick {
    /// Makes a call and returns its `AsyncResult`. Returns false if there are other arguments, and `None` if something may have changed, unless
    /// the caller `has_looked`.
    #[pyo3(signature = (args, has_looked=false, /))]
    fn call<'py>(
        &self,
        args: &Bound<'py, PyTuple>,
        has_looked: bool,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        let (py, OfResults(numbers, origin, name, takes)) = (args.py(), &self.of_results);
        let no = || Ok(Some(PyBool::new(py, false).to_owned().into_any()));
        let Some(arguments) = Arguments::pack(self.function.short_name(), args, takes.bind(py))?
        else {
            return no();
        };
        if !has_looked && !self.snapshot.holds(py)? {
            return Ok(None);
        }
        let Some(number) = numbers.bind(py).clone().next() else { return no() };
        let record = Record::new(number?.extract()?, self.function.clone(), &arguments.made);
        if !self.calling.get().make(py, &record, arguments.uses, arguments.data)? {
            return no();
        }
        let result = new_result(py)?;
        result.setattr(intern!(py, "_origin"), origin)?;
        result.setattr(name, Ticket { record })?;
        Ok(Some(result))
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(&self.of_results.1)?;
        visit.call(&self.of_results.3)?;
        self.snapshot.traverse(&visit)
    }
}

impl Calling {
    /// Sends a call, or keeps it until the results that it needs are there. Returns false if only Python can get one of them.
    fn make(
        &self,
        py: Python<'_>,
        record: &Arc<Record>,
        uses: Vec<Arc<Record>>,
        data: Vec<u8>,
    ) -> PyResult<bool> {
        let graph = &self.0.get().graph;
        if uses.is_empty() {
            lock(graph).begin(record);
            let call =
                Call { id: record.number, made: record.made.to_string(), data, ..Call::default() };
            self.send((record.function.clone(), Box::new(call)));
            return Ok(true);
        }
        uses.iter().try_for_each(|used| used.need(py))?;
        let mut graph = lock(graph);
        let (is_held, is_urgent) = (graph.hold(record, uses, data), graph.is_urgent());
        drop(graph);
        if is_urgent {
            self.send_ready();
        }
        Ok(is_held)
    }

    /// Changes the graph while other threads of Python can run: a future that is dropped meanwhile runs no code before the graph is free.
    fn change<T: Send>(&self, py: Python<'_>, change: impl FnOnce(&mut Graph) -> T + Send) -> T {
        py.detach(|| change(&mut lock(&self.0.get().graph)))
    }

    fn send_ready(&self) {
        let ready = lock(&self.0.get().graph).take_ready();
        ready.into_iter().for_each(|ready| self.send(ready));
    }

    /// Sends a call without waiting.
    fn send(&self, (function, call): Ready) {
        if let Some(call) = function.queue.try_call(call) {
            self.0.get().runtime.spawn(async move { function.queue.call(call).await });
        }
    }
}

fn lines(py: Python<'_>, all: impl IntoIterator<Item = Line>) -> Lines<'_> {
    let mut job = None;
    all.into_iter().map(|one| line(py, one, &mut job)).collect()
}
