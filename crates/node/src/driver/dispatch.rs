//! Passes the outputs of the core to the parts of the node that carry them out. Runs on the
//! driver's thread, so nothing here blocks.
//!
//! Overflow: commands to the network that find its queue full are dropped and counted; a request
//! that was dropped fails at once. Everything else is taken.

use std::sync::Arc;

use filch_core::{Event, Input, Output};
use filch_net::Command;
use filch_types::wire::{Refusal, Response};
use tokio_util::sync::CancellationToken;

use crate::delivery::Deliveries;
use crate::driver::Outlet;
use crate::events::Happening;
use crate::store::damage::Damage;
use crate::store::retention::Keeper;
use crate::tools::Tools;
use crate::transfer::facts::Facts;
use crate::transfer::jobs::Jobs;
use crate::transfer::stage::Stager;

/// Passes on the outputs of the core, as the module describes.
pub struct Dispatch {
    pub tools: Arc<Tools>,
    /// Sends facts to peers.
    pub facts: Arc<Facts>,
    /// Fetches the inputs of jobs and the blobs of results.
    pub jobs: Arc<Jobs>,
    /// Finds results whose blobs are missing.
    pub damage: Arc<Damage>,
    /// Starts tasks when their inputs are here.
    pub stager: Arc<Stager>,
    /// Writes output files into the submitters' directories.
    pub deliveries: Arc<Deliveries>,
    /// Removes finished jobs after some time.
    pub keeper: Arc<Keeper>,
    /// Cancelled when the node is drained.
    pub drained: CancellationToken,
    /// Limit on log lines that a peer or a full disk could cause without end.
    pub complaints: Complaints,
}

/// Limit on the number of log lines in a time window. Further ones are only counted and sent as
/// events.
#[derive(Default)]
pub struct Complaints(Option<std::time::Instant>, u32);

impl Complaints {
    const LINES: u32 = 20;
    const WINDOW: std::time::Duration = std::time::Duration::from_secs(10);

    fn may(&mut self) -> bool {
        if self.0.is_none_or(|since| since.elapsed() >= Self::WINDOW) {
            *self = Self(Some(std::time::Instant::now()), 0);
        }
        self.1 = self.1.saturating_add(1);
        self.1 <= Self::LINES
    }
}

impl Dispatch {
    fn command(&self, command: Command) -> bool {
        let taken = self.tools.net.command(command).is_ok();
        if !taken {
            self.tools.stats.net_overflow.add(1);
        }
        taken
    }

    fn event(&mut self, event: Event) {
        match &event {
            Event::Final(job, runs) => self.deliveries.finals(*job, runs),
            Event::State(job, state) => {
                self.deliveries.state(*job, *state);
                self.keeper.state(*job, *state);
            }
            // The peer may have a new name.
            Event::PeerJoined(peer) => self.tools.names.forget(*peer),
            Event::Rejected(who, why) if self.complaints.may() => {
                tracing::warn!(peer = ?who, why, "dropped an invalid message of a peer");
            }
            Event::ResultsLost { job, result_batches } => {
                tracing::warn!(
                    ?job,
                    result_batches,
                    "no node has a good copy of damaged results; their tasks run again"
                );
            }
            Event::Bounced { job, tasks, why } if self.complaints.may() => {
                tracing::warn!(
                    ?job,
                    lo = tasks.lo,
                    count = tasks.len(),
                    why,
                    "tasks were not run and will be tried again"
                );
            }
            _ => {}
        }
        self.tools.events.tell(Happening::Core(event));
    }
}

impl Outlet for Dispatch {
    fn dispatch(&mut self, output: Output) {
        match output {
            Output::Send(to, message) => {
                self.command(Command::Send(to, message));
            }
            Output::Request(to, id, request) => {
                if !self.command(Command::Request(to, id, request)) {
                    self.tools.inbox.push(Input::RequestFailed(id));
                }
            }
            Output::Respond(token, response) => {
                self.command(Command::Respond(token, response));
            }
            Output::RespondFacts(token, _, facts) if facts.is_empty() => {
                let why = Refusal::Invalid("no facts were asked for".into());
                self.command(Command::Respond(token, Response::Refused(why)));
            }
            Output::RespondFacts(token, job, facts) => self.facts.respond(token, job, facts),
            Output::SendFacts(to, job, facts) => self.facts.send(to, job, facts),
            Output::Publish(summary) => {
                self.command(Command::Publish(summary));
            }
            Output::Commit { ticket, blobs, records } => {
                self.facts.remember(&records);
                self.tools.disk.commit(ticket, blobs, records);
            }
            Output::ReadFacts(job) => self.damage.read_facts(job),
            Output::FetchClosure { job, manifest, from } => self.jobs.closure(job, manifest, from),
            Output::FetchBlobs { fetch, job, blobs, from, results } => {
                self.jobs.blobs(fetch, job, (blobs, from), results);
            }
            Output::Release(job) => self.jobs.release(job),
            Output::Launch(launch) => self.stager.launch(launch),
            Output::Stop(launch) => self.stager.stop(launch, true),
            Output::Recall(launch) => self.stager.stop(launch, false),
            Output::FetchAhead { job, manifest, tasks, from } => {
                self.stager.fetch_ahead(job, manifest, tasks, from)
            }
            Output::Split { launch, ask, least } => self.stager.split(launch, ask, least),
            Output::Checkpoint(launch) => self.stager.checkpoint(launch),
            Output::Event(event) => self.event(event),
            Output::Drained => self.drained.cancel(),
            // The driver handles replies itself.
            Output::Reply(..) => {}
        }
    }
}
