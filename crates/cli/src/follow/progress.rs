//! Progress of a job on stderr: a bar with speed and remaining time on a terminal, otherwise a line
//! every few seconds.

use std::time::{Duration, Instant};

use filch_api::{Counts, Delay, Delivery, JobState};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::rate::Rate;
use crate::context::Context;
use crate::render::words;

/// Time between two plain lines.
const PERIOD: Duration = Duration::from_secs(5);
/// Time until the bar appears. A shorter job has none.
const PATIENCE: Duration = Duration::from_millis(300);

pub(crate) struct Progress {
    kind: ProgressKind,
    begun: Instant,
    last: Instant,
    rate: Rate,
    note: String,
    /// True if tasks wait for others, so that nobody knows how long the job takes.
    pub(super) in_order: bool,
}

enum ProgressKind {
    Silent,
    Plain,
    Bar(Option<ProgressBar>),
}

impl Progress {
    fn of(kind: ProgressKind) -> Self {
        let now = Instant::now();
        Self {
            kind,
            begun: now,
            last: now,
            rate: Rate::default(),
            note: String::new(),
            in_order: false,
        }
    }

    /// Makes the progress of the tasks of a job.
    pub(crate) fn new(cx: &Context) -> Self {
        Self::when(cx.watched(), cx.quiet || cx.json)
    }

    /// Makes a progress for a terminal that is `watched`, or for other readers unless it is `silent`.
    pub(crate) fn when(watched: bool, silent: bool) -> Self {
        Self::of(match watched {
            true => ProgressKind::Bar(None),
            false if silent => ProgressKind::Silent,
            false => ProgressKind::Plain,
        })
    }

    pub(crate) fn silent() -> Self {
        Self::of(ProgressKind::Silent)
    }

    /// Makes the progress of the copies of a job, before it is accepted. Single lines are enough
    /// here, also on a terminal.
    pub(crate) fn copying(cx: &Context) -> Self {
        Self::of(if cx.quiet || cx.json { ProgressKind::Silent } else { ProgressKind::Plain })
    }

    /// Prints the progress of the copies from time to time.
    pub(crate) fn tell(&mut self) {
        if matches!(self.kind, ProgressKind::Plain) && self.last.elapsed() >= Duration::from_secs(1)
        {
            self.last = Instant::now();
            say(&self.note);
        }
    }
    /// Makes the progress of reading input files.
    pub(crate) fn files(cx: &Context, total: u64) -> Self {
        let mut progress = Self::new(cx);
        progress.note = format!("reading {}", words::count(total, "input file"));
        progress
    }

    pub(crate) fn files_read(&mut self, n: u64) {
        if self.last.elapsed() >= PERIOD && !matches!(self.kind, ProgressKind::Silent) {
            self.last = Instant::now();
            let text = format!("{}: {n} done", self.note);
            self.suspend(|| say(&text));
        }
    }

    pub(crate) fn copies(&mut self, have: u8, want: u8, missing: u64, eta_ms: Option<u64>) {
        self.note = match eta_ms {
            Some(ms) => {
                format!(
                    "{have} of {want} copies, safe to disconnect in ~{}",
                    words::span(ms.div_ceil(1000) * 1000)
                )
            }
            None if missing > 0 => {
                format!("{have} of {want} copies, {} to go", words::bytes(missing))
            }
            None => format!("{have} of {want} copies"),
        };
    }

    /// Says nothing more about copies.
    pub(crate) fn copied(&mut self) {
        self.note.clear();
    }

    pub(crate) fn counts(
        &mut self,
        c: &Counts,
        state: JobState,
        delivery: Option<&Delivery>,
        delay: Option<&Delay>,
    ) {
        self.rate.sample(Instant::now(), c.done());
        let mut text = words::counts(c);
        let rate =
            self.rate.phrase((!self.in_order).then_some(c.running.saturating_add(c.waiting)));
        if !rate.is_empty() {
            text.push_str(&format!("; {rate}"));
        }
        if let Some(d) = delivery.filter(|d| d.pending > 0) {
            text.push_str(&format!(", {} to be written", words::count(d.pending, "file")));
        }
        if let Some(delay) = delay.filter(|_| c.finals < c.done()) {
            text.push_str(&format!("; not final yet: {}", words::delay(delay)));
        }
        if state == JobState::Cancelled {
            text.push_str("; the job is cancelled");
        }
        if !self.note.is_empty() {
            text.push_str(&format!(", {}", self.note));
        }
        self.show((c.done(), Some(c.total)), "{bar:16} {msg}", |alone| match alone {
            true => format!("{}: {text}", words::count(c.total, "task")),
            false => text,
        });
    }

    /// Shows how much is done of a total: in a bar of this form, or from time to time in a line.
    /// `text` is told whether it is alone in its line.
    pub(crate) fn show(
        &mut self,
        (done, total): (u64, Option<u64>),
        form: &str,
        text: impl FnOnce(bool) -> String,
    ) {
        match &mut self.kind {
            ProgressKind::Plain if self.last.elapsed() >= PERIOD => {
                self.last = Instant::now();
                say(&text(true));
            }
            ProgressKind::Bar(drawn) if drawn.is_some() || self.begun.elapsed() >= PATIENCE => {
                let drawn = drawn.get_or_insert_with(|| bar(total, form));
                drawn.set_position(done);
                drawn.set_message(text(false));
            }
            _ => {}
        }
    }

    /// Returns true if nobody sees the progress.
    pub(super) fn is_silent(&self) -> bool {
        matches!(self.kind, ProgressKind::Silent)
    }

    /// Returns true if there is a bar, which has its own line.
    pub(crate) fn is_drawn(&self) -> bool {
        matches!(self.kind, ProgressKind::Bar(Some(_)))
    }

    /// Runs `f` while the bar is hidden.
    pub(crate) fn suspend<T>(&self, f: impl FnOnce() -> T) -> T {
        match &self.kind {
            ProgressKind::Bar(Some(bar)) => bar.suspend(f),
            _ => f(),
        }
    }

    pub(crate) fn finish(&mut self) {
        if let ProgressKind::Bar(Some(bar)) = &self.kind {
            bar.finish_and_clear();
        }
        self.kind = ProgressKind::Silent;
    }
}

fn say(text: &str) {
    crate::context::say(format_args!("filch: {text}"));
}

/// Makes a bar on stderr. It is green unless `NO_COLOR` is set.
fn bar(total: Option<u64>, template: &str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr_with_hz(8));
    let plain = std::env::var_os("NO_COLOR").is_some_and(|v| !v.is_empty());
    let (first, rest) = template.split_once('}').unwrap_or((template, ""));
    let template = format!("{first}{}}}{rest}", if plain { "" } else { ".green" });
    if let Ok(style) = ProgressStyle::with_template(&template) {
        bar.set_style(style);
    }
    bar
}
