//! Looks up the results of a job that are due, and sends them, in order if that is wanted.

use filch_api::{Code, JobState, NodeRef, ResultLine, TaskResult, TaskState};
use filch_core::view::Winner;
use filch_types::ranges::{Range, RangeSet};
use filch_types::{Cause, Manifest, Outcome, ResultRun, TaskOutput, Usage};

use super::{Reader, Stage};
use crate::delivery::collect;
use crate::http::ndjson::{Lines, Stop};
use crate::http::problem::{Fail, fail, internal};
use crate::http::tallies::{self, Tallies};

/// Maximum number of result batches whose results are in memory at the same time.
const RESULT_BATCHES: usize = 16;
/// What is said of a result that was final and is gone.
const LOST: &str = "its result was damaged on the disk, and no other machine has it; `filch retry` runs the task again";
/// Maximum number of ranges that one read of the core looks up.
const VISIT: usize = 64;

impl Reader {
    /// Checks the tasks in `todo` and sends results that are due.
    pub(super) async fn look(&mut self, over: bool, lines: &mut Lines) -> Result<(), Stop> {
        let visible_is_enough = self.stage == Stage::Visible
            || over && (!self.owner || !self.follow || self.is_given_up().await?);
        while !self.todo.is_empty() {
            let mut ranges = Vec::new();
            let mut tasks = 0;
            while ranges.len() < VISIT && tasks < collect::SPAN {
                let Some(r) = self.todo.take_front(collect::SPAN - tasks) else { break };
                tasks += r.len();
                ranges.push(r);
            }
            let (job, manifest, wanted) = (self.job, self.manifest.clone(), ranges.clone());
            let (winners, tallies) = self
                .app
                .driver
                .read(move |n| {
                    let winners =
                        wanted.into_iter().flat_map(|r| n.winners(job, r, usize::MAX)).collect();
                    tallies::shown(n, job, &manifest, winners)
                })
                .await?;
            let mut due = Vec::new();
            for w in winners.into_iter().filter(|w| w.is_final || visible_is_enough) {
                for tasks in self.sent.gaps(w.tasks) {
                    due.push(Winner { tasks, ..w });
                }
            }
            // Who does not wait for results gets those that are there: the tasks are looked at in order.
            if !self.ordered || !self.follow {
                self.send(due, &tallies, lines).await?;
            } else if self.send_in_order(due, &tallies, lines).await? {
                // The rest waits for the gap and is checked again when the gap closes.
                self.todo = RangeSet::default();
                return Ok(());
            }
        }
        Ok(())
    }

    /// Returns true if nobody waits for the files of the job: it is cancelled, and has none that `--halt` may have ended it for.
    async fn is_given_up(&self) -> Result<bool, Stop> {
        let is_awaited = self.manifest.spec.halts() && self.app.deliveries.view(self.job).is_some();
        Ok(!is_awaited && self.view().await?.state == JobState::Cancelled)
    }

    /// Sends results up to the first task whose result may still come. Returns true if there is one.
    async fn send_in_order(
        &mut self,
        due: Vec<Winner>,
        tallies: &Tallies,
        lines: &mut Lines,
    ) -> Result<bool, Stop> {
        let looked = self.todo.iter().next().map_or(self.all.hi, |r| r.lo);
        let mut next = self.sent.gaps(self.all).first().map_or(self.all.hi, |g| g.lo);
        let mut ready = Vec::new();
        for w in due {
            let before = Range::new(next, w.tasks.lo);
            if !before.is_empty() {
                if !self.is_absent(before) {
                    break;
                }
                self.send(std::mem::take(&mut ready), tallies, lines).await?;
                self.never_ran(before, lines).await?;
            }
            next = w.tasks.hi;
            ready.push(w);
        }
        self.send(ready, tallies, lines).await?;
        let rest = Range::new(next, looked);
        if rest.is_empty() || !self.is_absent(rest) {
            return Ok(!rest.is_empty());
        }
        self.never_ran(rest, lines).await?;
        Ok(false)
    }

    /// Returns true if none of these tasks will ever have a result.
    fn is_absent(&self, tasks: Range) -> bool {
        self.absent.as_ref().is_some_and(|absent| absent.gaps(tasks).is_empty())
    }

    async fn send(
        &mut self,
        winners: Vec<Winner>,
        tallies: &Tallies,
        lines: &mut Lines,
    ) -> Result<(), Stop> {
        for part in winners.chunks(RESULT_BATCHES) {
            let read = self.read(part.to_vec()).await;
            if read.is_err() && self.view().await?.state == JobState::Deleted {
                return Err(fail(Code::JobDeleted, format_args!("`{}`", self.job.short())).into());
            }
            let read = read?;
            part.iter().for_each(|w| self.sent.insert(w.tasks));
            for (w, node, mut run) in read {
                tallies::put(&mut run, &w, tallies);
                if self.without_files {
                    let (Outcome::Success(output) | Outcome::Failed(_, output)) = &mut run.outcome;
                    output.files.clear();
                }
                for piece in by_step(&self.manifest, run) {
                    let (step, number) = place(&self.manifest, piece.lo);
                    let mut result = TaskResult::of(&piece, step, number, Some(node.clone()));
                    result.is_final = w.is_final;
                    result.cursor = self.cursor(piece.range().hi);
                    lines.line(&ResultLine::Result(result)).await?;
                }
            }
        }
        Ok(())
    }

    async fn read(&self, winners: Vec<Winner>) -> Result<Vec<(Winner, NodeRef, ResultRun)>, Stop> {
        let (result_batches, job) = (self.app.result_batches.clone(), self.job);
        let fresh = self.stage == Stage::Visible && winners.len() == 1;
        let read = move || {
            let mut out = Vec::new();
            for w in winners {
                let result_batch =
                    result_batches.get(job, w.result_batch).map_err(|e| Fail(internal(e)))?;
                let Some(result_batch) = result_batch else {
                    let what = format!(
                        "results of tasks {} to {} are damaged here",
                        w.tasks.lo,
                        w.tasks.hi - 1
                    );
                    return Err(Fail(internal(what)));
                };
                out.extend(result_batch.of(&w).map(|run| (w, result_batch.by, run)));
            }
            Ok(out)
        };
        // A single result has mostly been written just now and is still in memory. To read it takes
        // less time than to change the thread.
        let read = if fresh {
            read()?
        } else {
            tokio::task::spawn_blocking(read).await.map_err(internal)??
        };
        let mut out = Vec::with_capacity(read.len());
        let mut last: Option<NodeRef> = None;
        for (w, by, run) in read {
            let node = match &last {
                Some(node) if node.id == by => node.clone(),
                _ => self.app.names.one(by).await,
            };
            last = Some(node.clone());
            out.push((w, node, run));
        }
        Ok(out)
    }

    /// Returns the place behind a result that ends at `next`. Of ordered results, it is never behind a task
    /// that was not sent.
    fn cursor(&self, next: u32) -> String {
        if !self.ordered {
            return format!("u{next}");
        }
        let first = self.sent.iter().next().filter(|sent| sent.lo == 0);
        format!("o{}", first.map_or(0, |sent| sent.hi.min(next)))
    }

    /// Sends those of `tasks` that were not sent as tasks that will never have a result.
    pub(super) async fn never_ran(&mut self, tasks: Range, lines: &mut Lines) -> Result<(), Stop> {
        self.without(tasks, None, lines).await
    }

    /// Sends failures for results that every disk has lost.
    pub(super) async fn lost(&mut self, lines: &mut Lines) -> Result<(), Stop> {
        let job = self.job;
        let lost = self.app.driver.read(move |n| n.lost_results(job)).await?;
        self.lost = lost.len();
        for tasks in lost.iter() {
            self.without(tasks, Some(Cause::Fault(LOST.to_owned())), lines).await?;
        }
        Ok(())
    }

    /// Sends those of `tasks` that were not sent: as failures if there is a cause, else as cancelled.
    async fn without(
        &mut self,
        tasks: Range,
        cause: Option<Cause>,
        lines: &mut Lines,
    ) -> Result<(), Stop> {
        let state = if cause.is_some() { TaskState::Failed } else { TaskState::Cancelled };
        for gap in self.sent.gaps(tasks) {
            self.sent.insert(gap);
            let run = ResultRun {
                lo: gap.lo,
                count: gap.len(),
                attempt: 0,
                used: Usage::default(),
                outcome: Outcome::Success(TaskOutput::default()),
            };
            for piece in by_step(&self.manifest, run) {
                let (step, number) = place(&self.manifest, piece.lo);
                let mut result = TaskResult::of(&piece, step, number, None);
                (result.state, result.cause) = (state, cause.clone());
                result.cursor = self.cursor(piece.range().hi);
                lines.line(&ResultLine::Result(result)).await?;
            }
        }
        Ok(())
    }
}

/// Returns the step of a task and its number within the step.
pub fn place(manifest: &Manifest, task: u32) -> (u32, u32) {
    manifest.spec.locate(task).map_or((0, task), |(g, _, n)| (u32::try_from(g).unwrap_or(0), n))
}

/// Cuts a run where steps begin.
pub fn by_step(manifest: &Manifest, run: ResultRun) -> Vec<ResultRun> {
    manifest.spec.by_step(run.range()).filter_map(|(.., part)| run.part(part)).collect()
}
