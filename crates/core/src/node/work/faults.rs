//! A node that cannot run a job's tasks now: it waits before it asks for more of them.

use filch_types::ResultRun;
use filch_types::result::{Cause, Outcome};
use filch_types::time::Span;

use crate::node::Timer;
use crate::node::cx::Cx;
use crate::node::job::Job;

/// The first pause, and the longest.
const PAUSE: (Span, Span) = (Span::millis(500), Span::secs(10));
/// Time after a pause for which its reason is shown. One that lasts comes again before that.
pub(super) const RECENT: Span = Span::secs(10);

/// Returns why the attempt came to nothing, if that was a fault of its node.
pub fn fault(run: &ResultRun) -> Option<&String> {
    match &run.outcome {
        Outcome::Failed(Cause::Fault(why), _) => Some(why),
        _ => None,
    }
}

impl Job {
    /// Returns whether the last attempt here came to nothing and the disk is still full. Further ones would only be used up.
    pub(super) fn waits_for_disk(&self, cx: &Cx) -> bool {
        self.work.hindered > 0 && cx.load().is_some_and(|load| load.disk_full())
    }

    /// Has this node wait before it asks for tasks of the job again, twice as long as the last time: others get them first.
    pub fn hinder(&mut self, why: String, cx: &mut Cx) {
        tracing::debug!(job = ?self.id, why, "this node pauses before it asks for tasks again");
        let w = &mut self.work;
        w.hindered = (w.hindered * 2).clamp(PAUSE.0.0, PAUSE.1.0);
        w.hindered_until = cx.now + Span(w.hindered);
        w.blocked_by = Some(why);
        let at = w.hindered_until;
        cx.timers.sooner(Timer::Seek, at);
    }
}
