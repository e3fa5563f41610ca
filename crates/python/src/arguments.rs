//! Arguments that are plain values and results of other calls. They are pickled here, so that Python has little to do for each call.

use std::fmt::Write;
use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PySlice, PyString, PyTuple, PyType};
use pyo3::{Bound, intern};

use crate::ticket::{Record, Ticket};

/// Longest data of a call that are packed here.
const LONG: usize = 1 << 16;
/// Longest text for a call, in characters.
const LINE: usize = 80;
/// Bytes that the data and the text of most calls fit into.
const USUAL: usize = 40;

/// Arguments of a call.
pub struct Arguments {
    /// Their pickle.
    pub data: Vec<u8>,
    /// The call in a line, such as `train(0.1, prepare(…))`.
    pub made: String,
    /// Calls whose results are among them.
    pub uses: Vec<Arc<Record>>,
}

impl Arguments {
    /// Packs the arguments of a function. Returns `None` if one of them is something else than a short plain value or a result that this program
    /// called for. A result that may have classes of the user is taken if `takes` has their address.
    pub fn pack(
        name: &str,
        args: &Bound<'_, PyTuple>,
        takes: &Bound<'_, PyDict>,
    ) -> PyResult<Option<Self>> {
        let (data, made) = (Vec::with_capacity(USUAL), String::with_capacity(USUAL));
        let mut packed = Self { data, made, uses: Vec::new() };
        packed.data.extend(b"\x80\x05(");
        packed.made.extend([name, "("]);
        for (n, arg) in args.iter().enumerate() {
            if n > 0 {
                packed.made.push_str(", ");
            }
            if !packed.add(&arg, takes)? || packed.data.len() > LONG {
                return Ok(None);
            }
        }
        packed.data.extend(b"t}\x86.");
        packed.made.push(')');
        if packed.made.len() > LINE
            && let Some((end, _)) = packed.made.char_indices().nth(LINE)
        {
            let end = packed.made[..end].char_indices().nth(LINE - 2).map_or(end, |(at, _)| at);
            packed.made.replace_range(end.., "…)");
        }
        Ok(Some(packed))
    }

    /// Adds an argument, if it is of a known type.
    fn add(&mut self, arg: &Bound<'_, PyAny>, takes: &Bound<'_, PyDict>) -> PyResult<bool> {
        let data = &mut self.data;
        let mut len = 0;
        if arg.is_none() {
            data.push(b'N');
        } else if let Ok(is) = arg.cast_exact::<PyBool>() {
            data.push(if is.is_true() { 0x88 } else { 0x89 });
        } else if arg.is_exact_instance_of::<PyInt>() {
            let Ok(number) = arg.extract::<i64>() else { return Ok(false) };
            data.extend(b"\x8a\x08");
            data.extend(number.to_le_bytes());
            let _ = write!(self.made, "{number}");
            return Ok(true);
        } else if let Ok(number) = arg.cast_exact::<PyFloat>() {
            data.push(b'G');
            data.extend(number.value().to_be_bytes());
        } else if let Ok(text) = arg.cast_exact::<PyString>() {
            let Ok(utf8) = text.to_str() else { return Ok(false) };
            add_long(data, b'X', utf8.as_bytes());
            len = text.len()?;
        } else if let Ok(bytes) = arg.cast_exact::<PyBytes>() {
            add_long(data, b'B', bytes.as_bytes());
            len = bytes.as_bytes().len();
        } else {
            return self.add_result(arg, takes);
        }
        if len > LINE / 2 {
            let start = arg.get_item(PySlice::new(arg.py(), 0, (LINE / 2) as isize, 1))?;
            self.made.push_str(start.repr()?.to_str()?);
            self.made.push('…');
        } else {
            self.made.push_str(arg.repr()?.to_str()?);
        }
        Ok(true)
    }

    fn add_result(&mut self, arg: &Bound<'_, PyAny>, takes: &Bound<'_, PyDict>) -> PyResult<bool> {
        let py = arg.py();
        if !arg.get_type().is(result_class(py)?) {
            return Ok(false);
        }
        let mut ticket = arg.getattr(intern!(py, "_ticket"))?;
        if ticket.is_none() {
            ticket = arg.getattr(intern!(py, "_own"))?;
            let classes = || arg.getattr(intern!(py, "_origin"))?.get_item(2);
            if ticket.is_none() || !takes.contains(classes()?.as_ptr().addr())? {
                return Ok(false);
            }
        }
        let (Ok(at), Ok(ticket)) = (u8::try_from(self.uses.len()), ticket.cast::<Ticket>()) else {
            return Ok(false);
        };
        let record = ticket.get().record.clone();
        self.data.extend(b"\x8c\x0afilch_main\x8c\x06result\x93K");
        self.data.extend([at, 0x85, b'R']);
        self.made.extend([record.function.short_name(), "(…)"]);
        self.uses.reserve_exact(usize::from(self.uses.is_empty()));
        self.uses.push(record);
        Ok(true)
    }
}

fn result_class(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    static RESULT: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    RESULT.import(py, "filch._app", "AsyncResult")
}

/// Returns an `AsyncResult` without attributes.
pub fn new_result(py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
    static NEW: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    NEW.import(py, "filch._app", "_new")?.call1((result_class(py)?,))
}

/// Adds the pickle of bytes, or of a text, that begins with this code.
fn add_long(data: &mut Vec<u8>, code: u8, bytes: &[u8]) {
    data.push(code);
    data.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    data.extend(bytes);
}
