//! Parts that every command uses: the client of the node, answers on stdout, and messages on stderr.

use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filch_api::{Code, NodeRef};
use filch_client::{Client, ClientError};
use serde::Serialize;

use crate::args::Global;
use crate::error::Error;
use crate::find_node;
use crate::follow::Advice;
use crate::render::{self, words};
use crate::signals::Signals;

pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) json: bool,
    pub(crate) quiet: bool,
    /// Advice about tasks that lack something, or whose changes are lost.
    pub(crate) advice: Advice,
    /// Jobs that the command follows.
    pub(crate) signals: Signals,
    absence: Arc<Absence>,
}

/// Absence of the node or of those that have an answer, and whether the user knows of it.
struct Absence {
    patience: Duration,
    /// True while the node is away and the user knows it.
    known: AtomicBool,
}

impl Absence {
    fn left(&self, why: &str, away: &[NodeRef], limit: Duration) -> Option<String> {
        let away: Vec<String> = away.iter().map(words::node).collect();
        let whom = match &away[..] {
            [] => "it to come back (`filch up` starts it)".to_owned(),
            [one] => format!("an answer from {one}"),
            some => format!("an answer from one of {}", some.join(", ")),
        };
        self.waits(why, &whom, limit)
    }
    fn waits(&self, why: &str, whom: &str, limit: Duration) -> Option<String> {
        let limit = words::span(limit.as_millis() as u64);
        let new = !self.known.swap(true, Ordering::Relaxed);
        new.then(|| format!("{why}; waiting up to {limit} for {whom}"))
    }
    fn returned(&self) -> Option<String> {
        let known = self.known.swap(false, Ordering::Relaxed);
        known.then(|| "there is an answer; going on".to_owned())
    }
}

impl Context {
    pub(crate) fn new(global: Global) -> Result<Self, Error> {
        let places = find_node::places(&global);
        find_node::wait(&places);
        let patience = filch_client::patience()
            .map_err(|e| Error::usage(e, "write it like 90s or 5m; 0s does not wait"))?;
        let absence = Arc::new(Absence { patience, known: AtomicBool::new(false) });
        let client = Client::new(places.socket()?);
        Ok(Self {
            signals: Signals::new(client.clone(), global.quiet),
            client,
            json: global.json,
            quiet: global.quiet,
            advice: Advice::default(),
            absence,
        })
    }

    /// Lets requests wait for a node that has gone away.
    pub(crate) fn be_patient(&mut self) {
        let (absence, quiet) = (self.absence.clone(), self.quiet);
        let tell = move |why: Option<(&ClientError, Duration)>| {
            let left = |(why, limit): (&ClientError, _)| match why {
                ClientError::Problem(p) if p.code == Code::Refused && p.away.is_empty() => {
                    absence.waits(&why.why(), "one", limit)
                }
                _ => absence.left(&why.why(), why.away(), limit),
            };
            let text = why.map_or_else(|| absence.returned(), left);
            text.iter().filter(|_| !quiet).for_each(say);
        };
        self.client = self.client.clone().on_absence(tell).patient(self.absence.patience);
    }

    /// Prints an answer: as text, or as an object of JSON.
    pub(crate) fn print<T: Serialize>(
        &self,
        answer: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), Error> {
        if self.json { render::object(answer) } else { render::put(&text(answer)) }
    }

    /// Prints a list: as text, or as an object of JSON for each element.
    pub(crate) fn print_all<T: Serialize>(
        &self,
        all: &[T],
        text: impl FnOnce(&[T]) -> String,
    ) -> Result<(), Error> {
        if self.json { all.iter().try_for_each(render::object) } else { render::put(&text(all)) }
    }

    /// Returns the number of slots in the cluster.
    pub(crate) async fn slots(&self) -> Result<u32, Error> {
        slots(&self.client).await
    }

    /// Returns true if all nodes are on one machine, so that they share its directories.
    pub(crate) async fn is_alone(&self) -> bool {
        let Ok(all) = self.client.nodes().await else { return false };
        let mut machines = all.nodes.iter().filter(|n| n.alive).map(|n| n.machine);
        machines.next().is_some_and(|first| machines.all(|machine| machine == first))
    }

    /// Returns a message about a node that has gone away, unless the user knows it.
    pub(crate) fn left(&self, why: &str, away: &[NodeRef]) -> Option<String> {
        self.absence.left(why, away, self.absence.patience)
    }

    /// Returns a message about the return of the node, if the user knows that it was away.
    pub(crate) fn returned(&self) -> Option<String> {
        self.absence.returned()
    }

    /// Prints a message about something that is lost or not as the user may think, also with `-q`.
    pub(crate) fn warn(&self, text: impl std::fmt::Display) {
        say(text);
    }

    /// Prints a message for the user, which no script needs.
    pub(crate) fn say(&self, text: impl std::fmt::Display) {
        if !self.quiet {
            say(text);
        }
    }

    /// Returns true if stderr is a terminal and messages are wanted.
    pub(crate) fn watched(&self) -> bool {
        !self.quiet && !self.json && std::io::stderr().is_terminal()
    }
}

/// Returns the number of slots in the cluster of a client.
pub(crate) async fn slots(client: &Client) -> Result<u32, Error> {
    let nodes = client.nodes().await?.nodes;
    Ok(nodes.iter().filter(|n| n.alive).map(|n| u32::from(n.slots)).sum())
}

/// True if the last output of a task on stderr has no line feed at its end. Belongs to the process,
/// as stderr does.
static OPEN: AtomicBool = AtomicBool::new(false);

/// Prints a message on stderr, in which control characters of names are escaped. Begins a new line
/// if a task left one open.
pub(crate) fn say(text: impl std::fmt::Display) {
    say_styled(words::visible(&text.to_string()));
}

/// Prints a message with colours.
pub(crate) fn say_styled(text: impl std::fmt::Display) {
    #[allow(clippy::print_stderr, reason = "only this is kept back while a test passes")]
    if cfg!(test) {
        return eprintln!("{text}");
    }
    let mut err = anstream::stderr().lock();
    if OPEN.swap(false, Ordering::Relaxed) {
        let _ = writeln!(err);
    }
    let _ = writeln!(err, "{text}");
}

/// Writes output of tasks to stderr unchanged. Ignores errors.
pub(crate) fn pass_on(bytes: &[u8]) {
    let _ = std::io::stderr().lock().write_all(bytes);
    ended_with(bytes);
}

/// Notes that these bytes were written to the place where messages go.
pub(crate) fn ended_with(bytes: &[u8]) {
    if let Some(last) = bytes.last() {
        OPEN.store(*last != b'\n', Ordering::Relaxed);
    }
}

/// Returns true if the next message needs a line feed in front.
pub(crate) fn is_open() -> bool {
    OPEN.load(Ordering::Relaxed)
}

/// Ends a line that tasks left open.
pub(crate) fn close_line() {
    if OPEN.swap(false, Ordering::Relaxed) {
        let _ = writeln!(std::io::stderr().lock());
    }
}
