//! Reasons why an attempt has no result.

use filch_types::Cause;
use filch_types::manifest::{Program, Step};

use crate::executor::{Fault, Verdict};
use crate::executor_pool::{clip, failed, unusable};
use crate::host::HostError;
use crate::task::Unusable;

/// Reason why there is no result.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The node's fault: the task is tried again.
    Fault(Fault),
    /// The task must wait for this reason, as its worker says. That worker is well.
    Later(String),
    /// The task cannot run anywhere as it is described.
    Unusable(Unusable),
    /// The attempt failed. Has the cause, and a text if the output does not show it.
    Failed(Cause, Option<String>),
    /// A function of the node returned this error.
    Function(String),
}

impl Stop {
    /// Returns the end of an attempt at a task of this program.
    pub(crate) fn verdict(self, program: &Program) -> Verdict {
        Verdict::Done(match self {
            Stop::Fault(fault) => return Verdict::Bounced(fault),
            Stop::Later(why) => return Verdict::Bounced(Fault::passing(why)),
            Stop::Unusable(e) => unusable(program, &e),
            Stop::Failed(cause, why) => {
                let why = why.map(|why| format!("filch: {}\n", clip(&why))).unwrap_or_default();
                failed(cause, &why)
            }
            Stop::Function(text) => failed(Cause::Function(clip(&text).to_owned()), &text),
        })
    }

    /// Creates the end of an attempt that has met a fault after its program began. If that works in place, it has failed: another
    /// attempt would build on what this one has left.
    pub(crate) fn after_start(fault: Fault, step: &Step) -> Self {
        match step.launch.is_in_place() && !fault.passing {
            true => Stop::Function(fault.why),
            false => Stop::Fault(fault),
        }
    }

    /// Creates the end of an attempt by its time limit.
    pub(crate) fn late() -> Self {
        Stop::Failed(Cause::TimedOut, Some("the time limit passed".to_owned()))
    }
}

impl From<Fault> for Stop {
    fn from(f: Fault) -> Self {
        Stop::Fault(f)
    }
}

impl From<HostError> for Stop {
    fn from(e: HostError) -> Self {
        Stop::Fault(e.into())
    }
}

impl From<Unusable> for Stop {
    fn from(e: Unusable) -> Self {
        Stop::Unusable(e)
    }
}
