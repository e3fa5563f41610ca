//! What is known of one call. Python makes a future for it only when somebody looks at it, so most calls of a large graph never have one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use filch_client::Calls;
use filch_client::types::{BlobRef, JobId};
use pyo3::prelude::*;
use pyo3::{PyTraverseError, PyVisit, intern};

/// A job and one of its tasks.
pub type Place = (JobId, u32);

/// A function that a session knows.
pub struct Callee {
    pub name: String,
    /// Where the name begins without the functions around it.
    short: usize,
    pub queue: Calls,
}

impl Callee {
    pub fn new(name: String, queue: Calls) -> Self {
        let short = name.len() - name.rsplit("<locals>.").next().map_or(0, str::len);
        Self { name, short, queue }
    }

    /// Returns the name as the text of a call has it.
    pub fn short_name(&self) -> &str {
        self.name.get(self.short..).unwrap_or_default()
    }
}

/// What Python holds of a function. The session forgets one that neither this nor a call refers to.
#[pyclass(frozen)]
pub struct Handle {
    pub callee: Arc<Callee>,
    /// Not with the callee: results refer to that, also those of old versions of the function.
    pub _files: Vec<filch_client::HeldFile>,
}

/// One call. Nothing here is locked, so it can be read after a fork.
pub struct Record {
    pub number: u64,
    pub function: Arc<Callee>,
    /// The call in a line, such as `train(0.1, prepare(…))`.
    pub made: Box<str>,
    /// Whether another call has the result as an argument.
    pub is_needed: AtomicBool,
    pub end: OnceLock<Box<(Option<Place>, CallResult)>>,
    /// What Python knows it by. From then on, Python gets all news of it.
    pub future: OnceLock<Py<PyAny>>,
}

/// The result of a call, as far as other calls can get it without Python.
pub enum CallResult {
    /// A value that was short enough to come with the news of the end.
    Short(Vec<u8>),
    /// A value that has stayed on the node.
    Left(BlobRef),
    /// Anything else, such as an error.
    Other,
}

impl Record {
    pub fn new(number: u64, function: Arc<Callee>, made: &str) -> Arc<Self> {
        let (is_needed, end, future) = Default::default();
        Arc::new(Self { number, function, made: made.into(), is_needed, end, future })
    }

    /// Returns its task, if it was sent, and its result, once it has ended.
    pub fn end(&self) -> Option<&(Option<Place>, CallResult)> {
        self.end.get().map(Box::as_ref)
    }

    /// Notes that another call has the result as an argument.
    pub fn need(&self, py: Python<'_>) -> PyResult<()> {
        if !self.is_needed.swap(true, Ordering::Relaxed)
            && let Some(future) = self.future.get()
        {
            future.setattr(py, intern!(py, "needed"), true)?;
        }
        Ok(())
    }
}

/// A call, as Python holds it.
#[pyclass(frozen)]
pub struct Ticket {
    pub record: Arc<Record>,
}

#[pymethods]
impl Ticket {
    /// Returns its future, if it has one.
    fn future(&self, py: Python<'_>) -> Option<Py<PyAny>> {
        self.record.future.get().map(|future| future.clone_ref(py))
    }

    /// Returns its number, the name of its function, the call in a line, and whether another call needs the result.
    fn about(&self) -> (u64, &str, &str, bool) {
        let Record { number, function, made, is_needed, .. } = &*self.record;
        (*number, &function.name, made, is_needed.load(Ordering::Relaxed))
    }

    /// The exception of a future can lead back here, through the variables in its traceback.
    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(self.record.future.get().filter(|_| Arc::strong_count(&self.record) == 1))
    }
}
