//! Groups failures with the same message, so that it is printed once: `20 tasks: python: can't open
//! file 'sim.py'`.

use std::time::Duration;

use filch_api::{Data, TaskCause, TaskResult};
use tokio::time::Instant;

/// Time that a failure waits for others of its kind, and the longest wait of the first one.
const WAIT: Duration = Duration::from_millis(500);
const LONGEST: Duration = Duration::from_secs(3);
/// Maximum number of kinds. Failures of further kinds are printed one by one.
const KINDS: usize = 32;

/// Failures of one kind.
#[derive(Clone, Debug)]
pub(super) struct FailureKind {
    /// Result of the first task that failed.
    pub(super) first: TaskResult,
    /// Text that it wrote to stderr, without the directory that it ran in.
    pub(super) text: String,
    /// Number of tasks that were not printed yet.
    pub(super) tasks: u64,
    /// Time at which the first ones are printed; `None` if they were.
    pub(super) due: Option<Instant>,
    /// Time at which they are printed even if more keep coming.
    latest: Instant,
}

/// Failures that were not printed yet.
#[derive(Debug, Default)]
pub(super) struct Alike {
    kinds: Vec<FailureKind>,
}

impl Alike {
    /// Takes a failure, to be printed with others of its kind. Returns false if it must be printed
    /// by itself.
    pub(super) fn take(&mut self, r: &TaskResult) -> bool {
        let Data::Text(text) = &r.stderr.kept else { return false };
        if r.stdout.total > 0 || matches!(r.cause, None | Some(TaskCause::OutputMissing(_))) {
            return false;
        }
        let (text, tasks) = (without_directory(text), u64::from(r.count));
        let now = Instant::now();
        let same = |k: &&mut FailureKind| {
            (&k.first.cause, k.first.step, &k.text) == (&r.cause, r.step, &text)
        };
        if let Some(kind) = self.kinds.iter_mut().find(same) {
            kind.tasks += tasks;
            kind.due = kind.due.map(|_| kind.latest.min(now + WAIT));
            return true;
        }
        if self.kinds.len() >= KINDS {
            return false;
        }
        let (due, latest) = (Some(now + WAIT), now + LONGEST);
        self.kinds.push(FailureKind { first: r.clone(), text, tasks, due, latest });
        true
    }

    /// Returns the time at which something must be printed, if nothing else happens.
    pub(super) fn due(&self) -> Option<Instant> {
        self.kinds.iter().filter_map(|k| k.due).min()
    }

    /// Returns the messages that are due; at the end, all remaining ones.
    pub(super) fn ready(&mut self, end: bool) -> Vec<FailureKind> {
        let now = Instant::now();
        let mut ready = Vec::new();
        for k in &mut self.kinds {
            if k.tasks == 0 || !end && k.due.is_none_or(|due| due > now) {
                continue;
            }
            ready.push(k.clone());
            (k.tasks, k.due) = (0, None);
        }
        ready
    }
}

/// Returns a text without the directory of the task that wrote it (`…/_3/w17/`), which differs
/// between slots.
fn without_directory(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let is_path = |c: char| !c.is_whitespace() && !"'\"`:,;()<>|".contains(c);
    for word in text.split_inclusive(|c| !is_path(c)) {
        let inner = |at: usize| {
            let mut parts = word[..at].rsplit('/');
            numbered(parts.next(), 'w') && numbered(parts.next(), '_')
        };
        let end = word.match_indices('/').map(|(at, _)| at).find(|at| inner(*at));
        out.push_str(match end {
            Some(at) if word.starts_with('/') => &word[at + 1..],
            _ => word,
        });
    }
    out
}

fn numbered(name: Option<&str>, letter: char) -> bool {
    let digits = name.and_then(|n| n.strip_prefix(letter)).unwrap_or_default();
    !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_of_a_task_is_left_out() {
        for (text, want) in [
            ("can't open file '/d/run/_3/w17/sim.py': no", "can't open file 'sim.py': no"),
            ("/d/_0/w1/a/b.c:7: error", "a/b.c:7: error"),
            ("/usr/w3c/x w17/ /w/x", "/usr/w3c/x w17/ /w/x"),
        ] {
            assert_eq!(without_directory(text), want);
        }
    }
}
