//! Calls whose arguments are plain values and results of other calls. They are packed here, and wait here for these results, so that Python has
//! little to do for each of them. Whatever else can happen is left to Python (`_graph.py`), which gets such a call back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use filch_client::{Call, Calls, Ending, News};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBool, PyBytes, PyFloat, PyInt, PySlice, PyString, PyTuple, PyType};
use pyo3::{Bound, intern};

/// Longest data of a call and longest result that are packed here.
const LONG: usize = 1 << 16;
/// Longest text for a call, in characters.
const LINE: usize = 80;
/// First bytes of data that name results, as in `_worker.py`, and of results that are more than a pickle.
const ASKED: &[u8] = b"filchask";
const MARK: &[u8] = b"filch";
/// Time for which calls whose results are there gather: for each call that the node has, and at most.
const EACH: Duration = Duration::from_micros(250);
const MAX_GATHERING: Duration = Duration::from_millis(500);

/// Arguments of a call.
pub struct Arguments<'py> {
    /// Their pickle.
    pub data: Vec<u8>,
    /// The call in a line, such as `train(0.1, prepare(…))`.
    pub made: String,
    /// Calls whose results are among them.
    pub uses: Vec<Bound<'py, PyAny>>,
    numbers: Vec<u64>,
}

impl<'py> Arguments<'py> {
    /// Packs the arguments of a function. Returns `None` if one of them is something else than a short plain value or a result that this program
    /// called for.
    pub fn pack(name: &str, args: &Bound<'py, PyTuple>) -> PyResult<Option<Self>> {
        let mut packed = Self {
            data: b"\x80\x05(".to_vec(),
            made: format!("{}(", name.rsplit("<locals>.").next().unwrap_or(name)),
            uses: Vec::new(),
            numbers: Vec::new(),
        };
        for (n, arg) in args.iter().enumerate() {
            if n > 0 {
                packed.made.push_str(", ");
            }
            if !packed.add(&arg)? || packed.data.len() > LONG {
                return Ok(None);
            }
        }
        packed.data.extend(b"t}\x86.");
        packed.made.push(')');
        if let Some((end, _)) = packed.made.char_indices().nth(LINE) {
            let end = packed.made[..end].char_indices().nth(LINE - 2).map_or(end, |(at, _)| at);
            packed.made.replace_range(end.., "…)");
        }
        Ok(Some(packed))
    }

    /// Adds an argument, if it is of a known type.
    fn add(&mut self, arg: &Bound<'py, PyAny>) -> PyResult<bool> {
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
            self.made.push_str(&number.to_string());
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
            return self.add_result(arg);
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

    fn add_result(&mut self, arg: &Bound<'py, PyAny>) -> PyResult<bool> {
        static RESULT: PyOnceLock<Py<PyType>> = PyOnceLock::new();
        let py = arg.py();
        if !arg.get_type().is(RESULT.import(py, "filch._app", "AsyncResult")?) {
            return Ok(false);
        }
        let call = arg.getattr(intern!(py, "_call"))?;
        let (Ok(at), false) = (u8::try_from(self.numbers.len()), call.is_none()) else {
            return Ok(false);
        };
        let Ok(number) = call.getattr(intern!(py, "number"))?.extract() else { return Ok(false) };
        self.numbers.push(number);
        self.data.extend(b"\x8c\x0afilch_main\x8c\x06result\x93K");
        self.data.extend([at, 0x85, b'R']);
        let made = call.getattr(intern!(py, "made"))?.extract::<String>()?;
        self.made.push_str(made.split('(').next().unwrap_or_default());
        self.made.push_str("(…)");
        // Who reads the result of this call hears of it.
        call.setattr(intern!(py, "unread"), py.None())?;
        self.uses.push(call);
        Ok(true)
    }
}

/// Adds the pickle of bytes, or of a text, that begins with this code.
fn add_long(data: &mut Vec<u8>, code: u8, bytes: &[u8]) {
    data.push(code);
    data.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    data.extend(bytes);
}

/// A call that waits for results.
pub struct Held {
    /// Number of its function.
    pub function: usize,
    pub call: Call,
    queue: Calls,
    /// Calls whose results it needs, and these results.
    uses: Vec<(u64, Option<Arc<str>>)>,
}

impl Held {
    /// Returns the call with its results, and where it is to be sent.
    fn complete(mut self) -> (Calls, Call) {
        let results: Vec<&str> =
            self.uses.iter().filter_map(|(_, result)| result.as_deref()).collect();
        let list = format!("[{}]", results.join(","));
        let mut data = ASKED.to_vec();
        data.extend(u32::try_from(list.len()).unwrap_or(u32::MAX).to_le_bytes());
        data.extend(list.as_bytes());
        data.append(&mut self.call.data);
        self.call.data = data;
        (self.queue, self.call)
    }
}

/// The calls that have no result yet. Their numbers count up, so trees find the latest ones in the processor's cache.
#[derive(Default)]
pub struct Graph {
    /// For each of them, those that wait for its result.
    open: BTreeMap<u64, Vec<u64>>,
    held: BTreeMap<u64, Held>,
    /// Those whose results are there, and since when.
    ready: Vec<(Calls, Call)>,
    since: Option<Instant>,
}

impl Graph {
    /// Notes a call that is sent now.
    pub fn begin(&mut self, number: u64) {
        self.open.entry(number).or_default();
    }

    /// Keeps a call until the results are there that it needs. Returns what is to be sent at once. `None` if one of the results was there before.
    pub fn hold(
        &mut self,
        (function, queue): (usize, Calls),
        call: Call,
        arguments: &Arguments<'_>,
    ) -> Option<Option<(Calls, Call)>> {
        if !arguments.numbers.iter().all(|number| self.open.contains_key(number)) {
            return None;
        }
        self.begin(call.id);
        if arguments.numbers.is_empty() {
            return Some(Some((queue, call)));
        }
        for number in &arguments.numbers {
            self.open.entry(*number).or_default().push(call.id);
        }
        let uses = arguments.numbers.iter().map(|number| (*number, None)).collect();
        self.held.insert(call.id, Held { function, call, queue, uses });
        Some(None)
    }

    /// Takes the news of a call. Adds to `back` which calls Python has to look after.
    pub fn hear(&mut self, news: &News, back: &mut Vec<Held>) {
        let News::Done { id, ending } = news else { return };
        let Some(then) = self.open.remove(id).filter(|then| !then.is_empty()) else { return };
        let result: Option<Arc<str>> = match ending {
            Ending::Value(value) if value.len() <= LONG && !value.starts_with(MARK) => {
                Some(format!(r#"{{"base64":"{}"}}"#, BASE64.encode(value)).into())
            }
            _ => None,
        };
        for number in then {
            let Some(held) = self.held.get_mut(&number) else { continue };
            for (_, place) in held.uses.iter_mut().filter(|(used, _)| used == id) {
                place.clone_from(&result);
            }
            if result.is_none() {
                back.extend(self.held.remove(&number));
            } else if held.uses.iter().all(|(_, result)| result.is_some()) {
                self.ready.extend(self.held.remove(&number).map(Held::complete));
                self.since.get_or_insert_with(Instant::now);
            }
        }
    }

    /// Returns the time until `take_ready` has calls, if some gather. They do so as long as the node has more others: results come few at a time,
    /// and a job for each few would cost more than its calls.
    pub fn gathers(&self) -> Option<Duration> {
        let sent = self.open.len().saturating_sub(self.held.len() + self.ready.len());
        let more = sent.saturating_sub(self.ready.len());
        let enough = EACH.saturating_mul(u32::try_from(more).unwrap_or(u32::MAX));
        Some(enough.min(MAX_GATHERING).saturating_sub(self.since?.elapsed()))
    }

    /// Takes the calls that are to be sent now.
    pub fn take_ready(&mut self) -> Vec<(Calls, Call)> {
        if self.gathers().is_none_or(|left| left.as_millis() > 0) {
            return Vec::new();
        }
        self.since = None;
        std::mem::take(&mut self.ready)
    }

    /// Gives back a call that still waits.
    pub fn recall(&mut self, number: u64) -> Option<Held> {
        self.held.remove(&number)
    }

    /// Gives back the calls that wait for one that has ended without being sent.
    pub fn end(&mut self, number: u64) -> Vec<Held> {
        let then = self.open.remove(&number).unwrap_or_default();
        then.iter().filter_map(|number| self.held.remove(number)).collect()
    }
}
