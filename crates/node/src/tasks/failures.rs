//! Groups the failed tasks of a job by cause, for people who want to know what is wrong.

use std::sync::Arc;

use filch_blobs::BlobStore;
use filch_core::view::Winner;
use filch_types::activity::{FailureGroup, Failures, MAX_GROUPS, MAX_NAMED, MAX_TAIL};
use filch_types::ranges::RangeSet;
use filch_types::result::Stream;
use filch_types::{Cause, Content, JobId, NodeId, Outcome, TaskOutput};
use tokio::sync::Mutex;

use crate::tools::Tools;

/// Jobs whose groups are kept.
const JOBS: usize = 16;
/// Runs of failed tasks that are read at a time.
const RUNS: usize = 256;
/// Runs that are read for one answer. The next answer goes on from there.
const MOST: usize = 4096;
/// Maximum number of groups that are counted; the largest ones are shown.
const GROUPS: usize = 64;
/// Maximum length of an output that is read from the store.
const LONGEST: u64 = 64 * 1024;
/// Maximum length of a line of text.
const LINE: usize = 300;

/// Finds out why tasks of jobs failed, as far as the results are on this node.
pub struct Reasons {
    tools: Arc<Tools>,
    /// Groups so far, the job that was asked for last at the end.
    known: Mutex<Vec<(JobId, Counted)>>,
}

#[derive(Default)]
struct Counted {
    /// Failed tasks that were looked at.
    tasks: RangeSet,
    /// Groups with the text that their tasks share.
    groups: Vec<(String, FailureGroup)>,
}

impl Reasons {
    pub fn new(tools: Arc<Tools>) -> Self {
        Self { tools, known: Mutex::default() }
    }

    /// Returns the causes of the failures that are known here.
    pub async fn of(&self, job: JobId) -> Failures {
        let mut known = self.known.lock().await;
        let at = known.iter().position(|(id, _)| *id == job);
        let mut counted = at.map_or_else(Counted::default, |at| known.remove(at).1);
        let view = self.tools.driver.read(move |n| n.job(job).map(|v| v.counts.failed)).await;
        let Ok(Some(failed)) = view else { return Failures::default() };
        if counted.tasks.len() > failed {
            // A task that had failed has succeeded since.
            counted = Counted::default();
        }
        let mut runs = 0;
        while counted.tasks.len() < failed && runs < MOST {
            let tasks = std::mem::take(&mut counted.tasks);
            let read = move |n: &filch_core::Node| (n.failures(job, &tasks, RUNS), tasks);
            let Ok((winners, tasks)) = self.tools.driver.read(read).await else { break };
            counted.tasks = tasks;
            if winners.is_empty() {
                break;
            }
            runs += winners.len();
            let tools = self.tools.clone();
            let count = move || {
                counted.read(&tools, job, &winners);
                counted
            };
            let Ok(now) = tokio::task::spawn_blocking(count).await else {
                return Failures::default();
            };
            counted = now;
        }
        let answer = counted.answer(failed);
        if known.len() >= JOBS {
            known.remove(0);
        }
        known.push((job, counted));
        answer
    }
}

/// Returns the end of what a task wrote to stderr, or to stdout if that is empty.
fn tail(store: &BlobStore, output: &TaskOutput) -> String {
    let text = |stream: &Stream| match &stream.kept {
        Content::Inline(bytes) => end_of(bytes),
        Content::Blob(blob) if blob.len <= LONGEST => {
            store.read(blob.id, blob.len).map(|bytes| end_of(&bytes)).unwrap_or_default()
        }
        Content::Blob(..) => String::new(),
    };
    let errors = text(&output.stderr);
    if errors.trim().is_empty() { text(&output.stdout) } else { errors }
}

fn end_of(bytes: &[u8]) -> String {
    let text =
        String::from_utf8_lossy(bytes.get(bytes.len().saturating_sub(MAX_TAIL)..).unwrap_or(bytes));
    // A character that was cut can have become longer.
    text[text.ceil_char_boundary(text.len().saturating_sub(MAX_TAIL))..].to_owned()
}

fn last_line(text: &str) -> &str {
    let line = text.lines().rev().map(str::trim).find(|l| !l.is_empty()).unwrap_or_default();
    &line[..line.floor_char_boundary(LINE)]
}

/// Returns a text in which all numbers are alike, so that `cannot read frame 17` and `… 18` match.
fn without_numbers(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '0'..='9' if out.ends_with('0') => {}
            '0'..='9' => out.push('0'),
            c => out.push(c),
        }
    }
    out
}

impl Counted {
    /// Reads results and adds them to their groups.
    fn read(&mut self, tools: &Tools, job: JobId, winners: &[Winner]) {
        for w in winners {
            self.tasks.insert(w.tasks);
            let Ok(Some(result_batch)) = tools.result_batches.get(job, w.result_batch) else {
                continue;
            };
            for run in result_batch.of(w) {
                if let Outcome::Failed(cause, output) = &run.outcome {
                    let tail = tail(&tools.store, output);
                    self.add(cause, tail, run.lo, u64::from(run.count), result_batch.by);
                }
            }
        }
    }

    fn add(&mut self, cause: &Cause, tail: String, task: u32, tasks: u64, node: NodeId) {
        let mut why = cause.to_string();
        why.truncate(why.floor_char_boundary(LINE));
        let text = last_line(&tail).to_owned();
        let key = without_numbers(&format!("{why}\n{text}"));
        // The node that gives a task up has not run it.
        let node = Some(node).filter(|_| *cause != Cause::NodeLost);
        if let Some((_, group)) = self.groups.iter_mut().find(|(k, _)| *k == key) {
            group.tasks += tasks;
            let is_new = |n: &NodeId| !group.nodes.contains(n) && group.nodes.len() < MAX_NAMED;
            group.nodes.extend(node.filter(is_new));
        } else if self.groups.len() < GROUPS {
            let group = FailureGroup { why, text, tail, tasks, task, nodes: Vec::from_iter(node) };
            self.groups.push((key, group));
        }
    }

    fn answer(&self, failed: u64) -> Failures {
        let mut groups: Vec<&FailureGroup> = self.groups.iter().map(|(_, g)| g).collect();
        groups.sort_by_key(|g| std::cmp::Reverse(g.tasks));
        groups.truncate(MAX_GROUPS);
        let shown: u64 = groups.iter().map(|g| g.tasks).sum();
        Failures {
            groups: groups.into_iter().cloned().collect(),
            others: failed.saturating_sub(shown),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_that_differ_only_in_numbers_are_one_group() {
        let mut counted = Counted::default();
        for n in 0..20u8 {
            let tail = format!("Traceback\n  line {n}\ncannot read frame {n}\n\n");
            counted.add(&Cause::Exit(1), tail, n.into(), 1, NodeId([n; 32]));
        }
        counted.add(&Cause::Exit(2), String::new(), 30, 100, NodeId([1; 32]));
        let all = counted.answer(121);
        let seen: Vec<_> =
            all.groups.iter().map(|g| (&*g.why, &*g.text, g.tasks, g.task)).collect();
        assert_eq!(seen, [("exit 2", "", 100, 30), ("exit 1", "cannot read frame 0", 20, 0)]);
        assert_eq!((all.groups[1].nodes.len(), all.others), (MAX_NAMED, 1));
    }

    #[test]
    fn the_end_of_an_output_is_text_and_short() {
        assert_eq!(end_of("naïve\n".as_bytes()), "naïve\n");
        assert!(end_of(&[0xff; 9000]).len() <= MAX_TAIL);
        assert_eq!(last_line("a\r\n b \n\n"), "b");
    }
}
