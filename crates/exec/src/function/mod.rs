//! Functions: Rust functions that are registered by name in the node. This module has the registry
//! of all of them and runs the ordinary ones; `divisible` runs those whose work is split.

mod builtin;
mod cx;

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use filch_functions::{DivisibleKind, Kinds};
use filch_types::manifest::{FUNCTION, Program};
use filch_types::{Outcome, TaskOutput};

use crate::executor::{Attempt, Executor, Fault, Runner, SlotInfo, Verdict};
use crate::output_capture::CapturedOutput;
use crate::outputs;
use crate::stage_inputs;
use crate::stop::Stop;

pub use cx::FunctionCx;

/// Maximum length of a function's return value.
const MAX_VALUE: usize = 64 * 1024 * 1024;

/// A function. Its return value becomes the task's stdout; an error fails the task.
pub type Function = Arc<dyn Fn(&FunctionCx<'_>) -> Result<Vec<u8>, String> + Send + Sync>;

/// The registry of functions: ordinary functions, and divisible ones whose work can be split while
/// it runs. Each name belongs to one function.
#[derive(Clone, Default)]
pub struct Functions {
    plain: BTreeMap<String, Function>,
    kinds: Kinds,
    executors: Vec<Arc<dyn Executor>>,
}

impl std::fmt::Debug for Functions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

impl Functions {
    pub fn empty() -> Self {
        Self::default()
    }
    /// Creates a registry with the built-in functions.
    ///
    /// - `noop`: does nothing.
    /// - `sleep DURATION`: waits (`20ms`, `1.5s`, `2m`; a bare number is seconds).
    /// - `spin DURATION`: keeps a processor busy.
    /// - `fail [MESSAGE [SHARE]]`: fails; with a share from 0 to 1, only that share of the attempts
    ///   fails.
    /// - `hash`: returns the BLAKE3 hash of each input file, one line each: hex, two spaces, path.
    /// - the divisible functions of [`Kinds::builtin`].
    pub fn builtin() -> Self {
        let mut h = Self { kinds: Kinds::builtin(), ..Self::empty() };
        h.register("noop", |_| Ok(Vec::new()));
        h.register("sleep", builtin::sleep);
        h.register("spin", builtin::spin);
        h.register("fail", builtin::fail);
        h.register("hash", builtin::hash);
        h
    }
    /// Adds a function, replacing any other of the same name.
    pub fn register<F>(&mut self, name: impl Into<String>, function: F) -> &mut Self
    where
        F: Fn(&FunctionCx<'_>) -> Result<Vec<u8>, String> + Send + Sync + 'static,
    {
        let name = name.into();
        self.kinds.remove(&name);
        self.plain.insert(name, Arc::new(function));
        self
    }
    /// Adds a divisible function, replacing any other of the same name.
    pub fn divisible(&mut self, kind: impl DivisibleKind + 'static) -> &mut Self {
        self.plain.remove(kind.name());
        self.kinds.register(kind);
        self
    }
    /// Adds an executor for another kind of task. It is asked before the built-in ones whether it takes a
    /// program, and before those that were added later.
    pub fn executor(&mut self, executor: Arc<dyn Executor>) -> &mut Self {
        self.executors.push(executor);
        self
    }
    pub(crate) fn executors(&self) -> &[Arc<dyn Executor>] {
        &self.executors
    }
    /// Returns the divisible functions.
    pub fn kinds(&self) -> &Kinds {
        &self.kinds
    }
    /// Keeps only the functions of these names.
    pub fn only(mut self, names: &[String]) -> Self {
        self.plain.retain(|name, _| names.contains(name));
        self.kinds = self.kinds.only(names);
        self
    }
    /// Returns the names in order, those of divisible functions last.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.plain_names().chain(self.kinds.names())
    }
    fn plain_names(&self) -> impl Iterator<Item = &str> {
        self.plain.keys().map(String::as_str)
    }
}

pub(crate) struct FunctionExecutor {
    functions: Functions,
}

impl FunctionExecutor {
    pub(crate) fn new(functions: Functions) -> Self {
        Self { functions }
    }
}

impl Executor for FunctionExecutor {
    fn capabilities(&self) -> Vec<String> {
        self.functions.plain_names().map(|n| format!("{FUNCTION}{n}")).collect()
    }
    fn takes(&self, program: &Program) -> bool {
        matches!(program, Program::Function { name, .. } if self.functions.plain.contains_key(name))
    }
    fn runner(&self, slot: &SlotInfo) -> Box<dyn Runner> {
        Box::new(FunctionRunner { functions: self.functions.clone(), info: slot.clone() })
    }
}

struct FunctionRunner {
    functions: Functions,
    info: SlotInfo,
}

impl Runner for FunctionRunner {
    fn run(&mut self, attempt: &mut Attempt<'_>) -> Verdict {
        let outcome = self.attempt(attempt);
        attempt.workspace.clean();
        outcome.map_or_else(|stop| stop.verdict(&attempt.task.step.program), Verdict::Done)
    }
}

impl FunctionRunner {
    fn attempt(&self, attempt: &mut Attempt<'_>) -> Result<Outcome, Stop> {
        let Program::Function { name, args } = &attempt.task.step.program else {
            return Err(Fault::once("not a function").into());
        };
        let Some(function) = self.functions.plain.get(name) else {
            return Err(Fault::passing(format!("this node has no function `{name}`")).into());
        };
        let paths = attempt.task.paths()?;
        let args = attempt.task.expand(args, &paths)?;
        let host = &*self.info.host;
        let mut dir = None;
        // The task that keeps named data has them as its input, and nobody would read a copy.
        let unread = name == "noop" && paths.outputs.is_empty();
        if attempt.task.has_files() && !unread {
            let made = attempt.workspace.work().map(std::path::Path::to_owned);
            let made =
                made.map_err(|e| Fault::lasting(format!("cannot make a task's directory: {e}")))?;
            stage_inputs::stage(
                &attempt.task,
                &paths,
                (&made, &mut attempt.workspace.inputs),
                host,
            )?;
            dir = Some(made);
        }
        let value = call(function, &FunctionCx::new(attempt, &args, &paths, dir.as_deref()));
        if attempt.control.is_late() {
            return Err(Stop::late());
        }
        let value = value.map_err(Stop::Function)?;
        if value.len() > MAX_VALUE {
            let why = format!("returned {} bytes; at most {MAX_VALUE} are kept", value.len());
            return Err(Stop::Function(why));
        }
        let mut output = TaskOutput::default();
        output.stdout = CapturedOutput::Bytes(value).keep(host, &output)?;
        Ok(outputs::conclude(attempt, &paths, host, output)?)
    }
}

fn call(function: &Function, cx: &FunctionCx<'_>) -> Result<Vec<u8>, String> {
    catch_unwind(AssertUnwindSafe(|| function(cx)))
        .unwrap_or_else(|p| Err(format!("panicked: {}", panic_text(&*p))))
}

/// Returns the message of a panic.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("?")
}
