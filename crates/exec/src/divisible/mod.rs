//! Divisible tasks, whose work is split while it runs. A slot's thread works in steps of well under
//! a millisecond. Between two steps it can give away parts, stop, or end early.

mod pace;
mod work;

use std::panic::{AssertUnwindSafe, catch_unwind};

use filch_functions::Kinds;
use filch_types::Content;
use filch_types::manifest::{Program, Reduce};

use crate::executor::{Attempt, Executor, Fault, Runner, SlotInfo, Verdict};
use crate::function::panic_text;
use crate::stop::Stop;
use crate::task::Paths;
use work::Work;

pub(crate) struct DivisibleExecutor {
    kinds: Kinds,
}

impl DivisibleExecutor {
    pub(crate) fn new(kinds: Kinds) -> Self {
        Self { kinds }
    }
}

impl Executor for DivisibleExecutor {
    fn capabilities(&self) -> Vec<String> {
        self.kinds.names().map(|n| format!("divisible:{n}")).collect()
    }
    fn takes(&self, program: &Program) -> bool {
        matches!(program, Program::Divisible { name, .. } if self.kinds.get(name).is_some())
    }
    fn runner(&self, slot: &SlotInfo) -> Box<dyn Runner> {
        Box::new(DivisibleRunner { kinds: self.kinds.clone(), info: slot.clone() })
    }
}

struct DivisibleRunner {
    kinds: Kinds,
    info: SlotInfo,
}

impl Runner for DivisibleRunner {
    fn run(&mut self, attempt: &mut Attempt<'_>) -> Verdict {
        let run = catch_unwind(AssertUnwindSafe(|| self.attempt(attempt)));
        // An open request to split gets an empty answer at the end of the batch.
        let run = run.unwrap_or_else(|panic| {
            Err(Stop::Function(format!("panicked: {}", panic_text(&*panic))))
        });
        run.unwrap_or_else(|stop| stop.verdict(&attempt.task.step.program))
    }
}

impl DivisibleRunner {
    fn attempt(&self, attempt: &Attempt<'_>) -> Result<Verdict, Stop> {
        let Program::Divisible { name, args, reduce } = &attempt.task.step.program else {
            return Err(Fault::once("not a divisible function").into());
        };
        let Some(kind) = self.kinds.get(name) else {
            return Err(Fault::once(format!("this node has no divisible function `{name}`")).into());
        };
        let own = kind.reduce();
        if own != *reduce {
            let (own, said) = (words(&own), words(reduce));
            return Err(Stop::Function(format!(
                "{name}: this node combines the tallies by {own}, the job by {said}"
            )));
        }
        let part = match attempt.part {
            None => kind.start(&attempt.task.expand(args, &Paths::default())?),
            Some(Content::Inline(bytes)) => kind.unpack(bytes),
            Some(Content::Blob(blob)) => kind.unpack(&self.info.host.read(blob.id, blob.len)?),
        }
        .map_err(Stop::Function)?;
        Work::new(part, &**kind, reduce, &*self.info.host).run(&attempt.control)
    }
}

fn words(reduce: &[Reduce]) -> String {
    let word = |r: &Reduce| match r {
        Reduce::Sum => "sum",
        Reduce::Max => "max",
        Reduce::Min => "min",
    };
    reduce.iter().map(word).collect::<Vec<_>>().join(", ")
}
