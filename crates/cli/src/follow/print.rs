//! Writes results to stdout: the output of the tasks, or JSON.

use std::io::{IsTerminal, Write};
use std::path::Path;

use filch_api::{Counts, Data, Delivery, JobState, Stream, TaskResult, TaskState};
use filch_client::Values;
use filch_types::template::{Context as Placeholders, Template};
use filch_types::{Change, JobId, Unclaimed, text};
use serde_json::json;
use tokio::time::Instant;

use super::group_failures::{Alike, FailureKind};
use super::progress::Progress;
use super::tag::Tagger;
use crate::context::{Context, close_line, ended_with, is_open, pass_on};
use crate::error::Error;
use crate::render::words;

/// Number of bytes that are collected before they are written.
const BATCH: usize = 64 * 1024;
/// Number of failures that are printed one by one.
const TOLD: u64 = 20;

/// Hint for a program that a node does not have.
pub(crate) const INSTALL: &str =
    "install the program on a node, or send it along, as in `-i tool -- ./tool`";

/// Writes results. Holds at most `BATCH` bytes and one chunk.
pub(crate) struct Printer<'a> {
    cx: &'a Context,
    job: JobId,
    values: Option<Values>,
    /// Text in front of each line, with placeholders.
    tag: Option<Template>,
    out: Vec<u8>,
    err: Vec<u8>,
    failures: u64,
    /// Number of those that no line has told of.
    untold: u64,
    /// True if stdout and stderr are both terminals: then they share lines.
    one_screen: bool,
    /// True if the hint about missing programs was given.
    hinted: bool,
    /// True if files that nobody asked for were reported.
    claimed: bool,
    /// True if those look like what the task was for.
    lost_results: bool,
    /// True if a task has written to stdout.
    printed: bool,
    /// True if an output was too long for `--json`.
    left_out: bool,
    alike: Alike,
    /// Progress that the output must not disturb.
    pub(crate) progress: Progress,
}

impl<'a> Printer<'a> {
    /// Goes on with the results of another job, which has the same tasks.
    pub(crate) fn rename(&mut self, job: JobId) {
        self.job = job;
    }

    pub(crate) fn new(
        cx: &'a Context,
        job: JobId,
        values: Option<Values>,
        tag: Option<Template>,
        progress: Progress,
    ) -> Self {
        let one_screen = std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
        Self {
            cx,
            job,
            values,
            tag,
            out: Vec::new(),
            err: Vec::new(),
            failures: 0,
            untold: 0,
            one_screen,
            hinted: false,
            claimed: false,
            lost_results: false,
            printed: false,
            left_out: false,
            alike: Alike::default(),
            progress,
        }
    }

    /// Tells the node that the results are fetched, once stdout has taken the last one. A node that misses this only keeps them for longer.
    pub(crate) async fn give_receipt(&self) -> Result<(), Error> {
        crate::render::confirm()?;
        if !self.left_out {
            let _ = self.cx.client.receipt(self.job).await;
        }
        Ok(())
    }

    /// Says once that an object has only the id of an output. The results do not count as fetched then.
    fn name_long_output(&mut self, r: &TaskResult) {
        let all = [&r.stdout.kept, &r.stderr.kept, &r.value];
        let is_long = all.iter().any(|data| matches!(data, Data::Blob { .. }));
        if is_long && !std::mem::replace(&mut self.left_out, true) {
            let (job, task) = (self.job.short(), r.task);
            self.cx.say(format_args!(
                "filch: --json has only the ids of long outputs; `filch logs {job} {task}` prints one"
            ));
        }
    }

    /// Prints the result of a task without the first bytes of stdout and of stderr, which were shown
    /// while it ran.
    pub(crate) async fn result(&mut self, r: &TaskResult, shown: [u64; 2]) -> Result<(), Error> {
        if self.cx.json {
            let mut line = json!({ "result": r });
            if r.count == 1
                && let Some(map) = line.as_object_mut()
            {
                map.insert("values".into(), self.values_of(r.task).await?.into());
            }
            self.out.extend_from_slice(words::visible_json(line.to_string()).as_bytes());
            self.out.push(b'\n');
            self.printed |= r.stdout.total > 0 || r.value != Data::default();
            self.name_long_output(r);
            self.lost(r).await?;
        } else if r.state != TaskState::Failed {
            self.rest(r, shown).await?;
        } else if self.tag.is_some() || shown != [0; 2] || !self.alike.take(r) {
            self.failed(r, shown).await?;
        }
        if self.out.len() + self.err.len() >= BATCH {
            self.flush()?;
        }
        Ok(())
    }

    /// Returns the time at which failures must be printed that waited for others like them.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.alike.due()
    }

    /// Prints the failures that have waited long enough; at the end, all that are left.
    pub(crate) async fn tell(&mut self, end: bool) -> Result<(), Error> {
        for kind in self.alike.ready(end) {
            let FailureKind { first, text, tasks, due, .. } = &kind;
            let again = due.is_none();
            if *tasks == 1 && !again {
                self.failed(first, [0; 2]).await?;
                continue;
            }
            self.turn(true)?;
            self.failures += tasks;
            let (more, text) = (if again { "more " } else { "" }, text.trim_end());
            let cause =
                first.cause.as_ref().map_or("failed".into(), |c| words::tame(&c.to_string(), 300));
            let counted = words::count(*tasks, &format!("{more}task"));
            let of = match self.values().await?.step(first.task) {
                "" => counted,
                step => format!("{counted} of {}", words::tame(step, 60)),
            };
            match text.lines().count() {
                0 => self.line(&format!("{of} failed: {cause}")),
                1 => self.line(&format!("{of}: {} ({cause})", words::tame(text, 500))),
                _ if again => self.line(&format!("{of} failed as before: {cause}")),
                _ => {
                    self.put(format!("{text}\n").as_bytes(), true, None);
                    self.line(&format!("{of} failed like this: {cause}"));
                }
            }
            self.advise(first).await;
            self.lost(first).await?;
        }
        Ok(())
    }

    /// Prints the output of a failed task and the reason of the failure.
    async fn failed(&mut self, r: &TaskResult, shown: [u64; 2]) -> Result<(), Error> {
        self.rest(r, shown).await?;
        self.turn(true)?;
        self.failure(r).await
    }

    /// Prints advice about the failure, but only once.
    async fn advise(&mut self, r: &TaskResult) {
        if self.hinted || self.cx.quiet {
            return;
        }
        if let Some(advice) = self.cx.advice.on_failure(r, self.cx.is_alone().await) {
            self.hinted = true;
            self.line(&advice);
        }
    }

    /// Prints that what a task changed is lost, but only once.
    async fn lost(&mut self, r: &TaskResult) -> Result<(), Error> {
        if r.unclaimed.is_empty() || self.claimed && self.lost_results {
            return Ok(());
        }
        // With `--here`, a command that has failed would do the same to the real files.
        let is_alone = !self.claimed && r.state != TaskState::Failed && self.cx.is_alone().await;
        if let Some(advice) = self.cx.advice.on_changes(&r.unclaimed, is_alone) {
            let values = self.values_of(r.task).await?;
            self.lost_results = r.unclaimed.iter().any(|u| is_result(u, &values));
            if std::mem::replace(&mut self.claimed, true) {
                return Ok(());
            }
            self.turn(true)?;
            self.line(&advice);
        }
        Ok(())
    }

    /// Prints the output of a task, and nothing else. A result that is no text is for programs.
    pub(crate) async fn output(&mut self, mut r: TaskResult) -> Result<(), Error> {
        if !matches!(r.value, Data::Text(_)) {
            r.value = Data::default();
        }
        self.rest(&r, [0; 2]).await
    }

    /// Prints the output without the first bytes of stdout and of stderr, which were shown while
    /// the task ran.
    pub(crate) async fn rest(&mut self, r: &TaskResult, shown: [u64; 2]) -> Result<(), Error> {
        self.stream(r, &r.stdout, false, shown[0]).await?;
        if r.value != Data::default() {
            let value = Stream { kept: r.value.clone(), total: 1 };
            self.stream(r, &value, false, 0).await?;
            if self.out.last().is_some_and(|last| *last != b'\n') {
                self.out.push(b'\n');
            }
        }
        self.stream(r, &r.stderr, true, shown[1]).await?;
        self.lost(r).await
    }

    /// Prints the command of a task that has ended: to stdout, to stderr.
    pub(crate) fn command(&mut self, line: &str, to: [bool; 2]) -> Result<(), Error> {
        let printed = self.printed;
        // Each line of stdout is an object then.
        let to = if self.cx.json { [false, to.contains(&true)] } else { to };
        for stderr in [false, true].into_iter().filter(|stderr| to[usize::from(*stderr)]) {
            self.turn(stderr)?;
            self.put(&text::to_bytes(line), stderr, None);
            self.put(b"\n", stderr, None);
        }
        // That was not written by a task.
        self.printed = printed;
        Ok(())
    }

    /// Prints a piece of a task's output at once.
    pub(crate) fn piece(&mut self, stderr: bool, bytes: &[u8]) -> Result<(), Error> {
        self.turn(stderr)?;
        self.put(bytes, stderr, None);
        self.flush()
    }

    /// Prints what a task of the job writes while it runs. With a tag, these are whole lines.
    pub(crate) async fn live(
        &mut self,
        task: u32,
        stderr: bool,
        bytes: &[u8],
    ) -> Result<(), Error> {
        self.turn(stderr)?;
        let mut tagger = self.tagger(task, task).await?;
        self.put(bytes, stderr, tagger.as_mut());
        self.flush()
    }

    /// Prints the end of the job if the output is JSON, and the number of failures that were not
    /// printed.
    pub(crate) fn end(
        &mut self,
        counts: &Counts,
        state: JobState,
        delivery: Option<&Delivery>,
    ) -> Result<(), Error> {
        if self.cx.json {
            let mut end = json!({"job": self.job.to_string(), "state": state, "counts": counts});
            if let (Some(map), Some(delivery)) = (end.as_object_mut(), delivery) {
                map.insert("delivery".into(), serde_json::to_value(delivery).unwrap_or_default());
            }
            let line = words::visible_json(json!({ "end": end }).to_string()) + "\n";
            self.out.extend_from_slice(line.as_bytes());
        }
        if self.untold > 0 {
            let more = words::count(self.untold, "more failure");
            self.line(&more);
        }
        Ok(())
    }

    /// Writes the collected output, and failures that wait for others like them.
    pub(crate) async fn flush_all(&mut self) -> Result<(), Error> {
        if self.due().is_some() {
            self.tell(true).await?;
        }
        self.flush()
    }

    /// Writes the collected output, without disturbing the progress bar.
    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        if self.out.is_empty() && self.err.is_empty() {
            return Ok(());
        }
        self.progress.suspend(|| -> Result<(), Error> {
            if !self.err.is_empty() {
                pass_on(&self.err);
                self.err.clear();
            }
            let mut stdout = std::io::stdout().lock();
            stdout.write_all(&self.out).and_then(|()| stdout.flush()).map_err(Error::Stdout)?;
            if self.one_screen {
                ended_with(&self.out);
            }
            self.out.clear();
            if self.progress.is_drawn() {
                close_line();
            }
            Ok(())
        })
    }

    async fn stream(
        &mut self,
        r: &TaskResult,
        from: &Stream,
        stderr: bool,
        mut shown: u64,
    ) -> Result<(), Error> {
        if from.total <= shown {
            return Ok(());
        }
        self.turn(stderr)?;
        let mut tagger = self.tagger(r.task, r.number).await?;
        let mut chunks = self.cx.client.data(&from.kept, self.job).await?;
        while let Some(chunk) = chunks.next().await? {
            self.put(behind(&chunk, &mut shown), stderr, tagger.as_mut());
            if self.out.len() + self.err.len() >= BATCH {
                self.flush()?;
            }
        }
        if let Some(mut tagger) = tagger {
            tagger.finish(if stderr { &mut self.err } else { &mut self.out });
        }
        Ok(())
    }

    /// Returns what puts the tag in front of the lines of a task, if there is one.
    pub(crate) async fn tagger(&mut self, task: u32, number: u32) -> Result<Option<Tagger>, Error> {
        let Some(tag) = self.tag.clone() else { return Ok(None) };
        let values = self.values_of(task).await?;
        let index = self.values.as_ref().map_or(number, |v| v.number(task));
        let cx = Placeholders { values: &values, index, ..Placeholders::default() };
        Ok(Some(Tagger::new(&tag.expand_path(&cx))))
    }

    /// Writes what was collected for the other stream first, so that a terminal shows both in
    /// order.
    fn turn(&mut self, stderr: bool) -> Result<(), Error> {
        let other = if stderr { &self.out } else { &self.err };
        if other.is_empty() { Ok(()) } else { self.flush() }
    }

    /// Returns whether the results of the tasks were files that nobody keeps.
    pub(crate) fn was_in_vain(&self) -> bool {
        self.lost_results && !self.printed
    }

    fn put(&mut self, bytes: &[u8], stderr: bool, tagger: Option<&mut Tagger>) {
        self.printed |= !stderr;
        let to = if stderr { &mut self.err } else { &mut self.out };
        match tagger {
            Some(tagger) => tagger.push(bytes, to),
            None => to.extend_from_slice(bytes),
        }
    }

    async fn failure(&mut self, r: &TaskResult) -> Result<(), Error> {
        self.failures += u64::from(r.count);
        if self.failures > TOLD {
            self.untold += u64::from(r.count);
            return Ok(());
        }
        let label = words::tame(&self.values().await?.label(r.task), 80);
        let label = if label.is_empty() { label } else { format!(" ({label})") };
        // The node that gives a task up has not run it.
        let place = r
            .node
            .as_ref()
            .filter(|_| !matches!(r.cause, Some(filch_api::TaskCause::NodeLost)))
            .map_or(String::new(), |n| format!(", on {}", words::tame(&words::node(n), 30)));
        let cause = r.cause.as_ref().map_or("failed".into(), |c| words::tame(&c.to_string(), 300));
        self.line(&format!("task {}{label} failed: {cause}{place}", r.task));
        self.advise(r).await;
        Ok(())
    }

    /// Adds a line of `filch` itself to stderr, among the output of the tasks.
    fn line(&mut self, text: &str) {
        let open = self.err.last().map_or_else(is_open, |last| *last != b'\n');
        let start = if open { "\n" } else { "" };
        let text = words::visible(text);
        self.err.extend_from_slice(format!("{start}filch: {text}\n").as_bytes());
    }

    /// Returns the values of all tasks. Asks the node for them once if this process did not submit the
    /// job.
    pub(crate) async fn values(&mut self) -> Result<&Values, Error> {
        let values = match self.values.take() {
            Some(values) => values,
            None => match self.cx.client.job(&self.job.to_string()).await?.spec {
                Some(spec) => Values::load(&self.cx.client, self.job, &spec).await?,
                None => Values::default(),
            },
        };
        Ok(self.values.insert(values))
    }

    /// Returns the values of a task.
    pub(crate) async fn values_of(&mut self, task: u32) -> Result<Vec<String>, Error> {
        Ok(self.values().await?.of(task))
    }
}

/// Returns whether a change looks like what a task was for: it changed or removed a file that it had
/// got, or made one that is called like its value.
fn is_result(change: &Unclaimed, values: &[String]) -> bool {
    let path = change.path.as_str();
    let is_word = |at: usize, word: &str| {
        let (before, after) =
            (path[..at].chars().next_back(), path[at + word.len()..].chars().next());
        !before.is_some_and(char::is_alphanumeric) && !after.is_some_and(char::is_alphanumeric)
    };
    let called_like = |value: &String| {
        let stem = Path::new(value).file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        !stem.is_empty() && path.match_indices(stem).any(|(at, word)| is_word(at, word))
    };
    change.change != Change::Made || values.iter().any(called_like)
}

/// Returns `bytes` without the first `skip`, and subtracts the number of removed bytes from `skip`.
pub(crate) fn behind<'b>(bytes: &'b [u8], skip: &mut u64) -> &'b [u8] {
    let n = usize::try_from(*skip).unwrap_or(usize::MAX).min(bytes.len());
    *skip -= n as u64;
    bytes.get(n..).unwrap_or_default()
}
