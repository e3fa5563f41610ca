//! The process of a node: its start from disk, its inputs and timers, and the execution of its
//! outputs.

use filch_core::{Config, Event, Input, Node, Output};
use filch_types::sign::Simulated;
use filch_types::wire::JobState;
use filch_types::{BlobId, JobId};

use super::{Do, World};
use crate::host::FetchFor;
use crate::oracle::Seen;
use crate::timeline::Mark;

/// Maximum number of outputs after one input.
const MAX_OUTPUTS: usize = 50_000;
/// Number of timer calls at one instant that count as an endless loop.
const MAX_SPINS: u32 = 1_000;

impl World {
    /// Starts the process of a machine, if it is down and has not left.
    pub(crate) fn start(&mut self, h: usize) {
        if self.hosts[h].is_up() || self.hosts[h].frozen {
            return;
        }
        let now = self.now;
        let host = &mut self.hosts[h];
        host.life += 1;
        host.boot += 1;
        host.draining = false;
        host.armed = None;
        let config = Config {
            store: host.store,
            machine: host.machine,
            boot: host.boot,
            name: format!("n{h}"),
            slots: host.options.slots,
            has: host.options.has.clone(),
            capabilities: if host.options.able {
                let own = [
                    (filch_types::manifest::FUNCTION, crate::load::FUNCTION),
                    ("divisible:", crate::load::DIVISIBLE),
                ];
                let drawn = own.into_iter().map(|(kind, name)| format!("{kind}{name}"));
                std::iter::once("command".to_owned())
                    .chain(drawn)
                    .chain(self.programs.capabilities(h))
                    .collect()
            } else {
                vec![]
            },
            unfinished: std::mem::take(&mut host.unfinished),
            result_copies: self.options.result_copies,
            tombstones: filch_types::limits::MAX_JOBS,
            timing: self.options.timing.clone(),
        };
        let seed = BlobId::of(format!("life {} {h} {}", self.options.seed, host.life).as_bytes()).0;
        let mut node = Node::new(config, Box::new(Simulated(host.id)), seed, host.clock.local(now));
        crate::rows::find_at_start(host);
        let records = host.disk.image.replay(&mut self.streams.disk);
        let (life, jobs) = (host.life, host.disk.image.jobs.len());
        for record in records {
            node.restore(record);
        }
        let known: Vec<JobId> = node.jobs().into_iter().map(|j| j.job).collect();
        // Blobs for jobs that the ledger does not know are left over from a crash.
        for job in host.blob_store.jobs() {
            if !known.contains(&job) && !crate::clients::is_pending(job) {
                host.blob_store.abandon(job);
            }
        }
        host.node = Some(node);
        self.note(|| format!("n{h} starts, life {life}, {jobs} jobs on disk"));
        self.digest.mix(0x57a7 + h as u64);
        self.chronicle(Mark::Up { host: h });
        self.seen(&Seen::Started { host: h });
        self.pump(h);
        self.scrub_after_start(h);
        self.dial_all(h);
    }

    /// Gives a node an input, at once or after its pause.
    pub(crate) fn feed(&mut self, h: usize, input: Input) {
        let host = &mut self.hosts[h];
        if host.node.is_none() {
            return;
        }
        if host.paused.is_some() {
            host.backlog.push_back(input);
            return;
        }
        self.introduce(h, &input);
        if let Input::FactsRead(job, facts) = &input {
            crate::rows::told(&mut self.hosts[h], *job, facts);
        }
        self.digest.mix(h as u64);
        if self.deep {
            self.digest.mix_debug(&input);
        }
        if self.trace.is_some() {
            let line = crate::trace::input(self, &input);
            self.note(|| format!("n{h} <- {line}"));
        }
        self.seen(&Seen::Fed { host: h, input: &input });
        let host = &mut self.hosts[h];
        if let Some(node) = &mut host.node {
            node.handle_input(host.clock.local(self.now), input);
        }
        self.pump(h);
    }

    pub(super) fn timer(&mut self, h: usize) {
        let host = &mut self.hosts[h];
        if host.armed != Some(self.now) || host.paused.is_some() {
            return;
        }
        host.armed = None;
        let due = host.due;
        if due > self.now {
            // What was due has ended or moved, as most time limits do.
            host.armed = Some(due);
            return self.later(h, due - self.now, Do::Timer);
        }
        let local = host.clock.local(self.now);
        let Some(node) = &mut host.node else { return };
        let Some(due) = node.poll_timeout().filter(|d| d.at <= local) else {
            return self.arm(h);
        };
        host.spins += 1;
        if host.spins > MAX_SPINS {
            return self.violate("S10", format!("n{h} spins on its timer: {due:?}"));
        }
        node.handle_timeout(local);
        self.digest.mix(0x7173 + h as u64);
        self.note(|| format!("n{h} timer {}", due.reason));
        self.pump(h);
    }

    /// Carries out all outputs of a node, then sets its timer.
    pub(crate) fn pump(&mut self, h: usize) {
        let mut outputs = std::mem::take(&mut self.outputs);
        let local = self.hosts[h].clock.local(self.now);
        let mut due = None;
        if let Some(node) = &mut self.hosts[h].node {
            due = node.poll_timeout();
            while let Some(output) = node.poll_output() {
                outputs.push(output);
                if outputs.len() > MAX_OUTPUTS {
                    break;
                }
            }
        }
        if !outputs.is_empty() && due.is_none_or(|d| d.at > local) {
            self.violate(
                "L1",
                format!("n{h} has queued work that its next deadline ignores: {due:?}"),
            );
        }
        if outputs.len() > MAX_OUTPUTS {
            self.violate("S10", format!("n{h}: one input caused more than {MAX_OUTPUTS} outputs"));
        }
        for output in outputs.drain(..) {
            if !self.hosts[h].is_up() {
                self.violate(
                    "S14",
                    format!("n{h} has an output after it reported that it is drained: {output:?}"),
                );
                break;
            }
            if self.trace.is_some() {
                let line = crate::trace::output(self, &output);
                self.note(|| format!("n{h} -> {line}"));
            }
            if self.deep {
                self.digest.mix_debug(&output);
            }
            self.act(h, output);
        }
        self.outputs = outputs;
        self.arm(h);
    }

    pub(crate) fn arm(&mut self, h: usize) {
        let host = &mut self.hosts[h];
        let Some(due) = host.node.as_ref().and_then(Node::poll_timeout) else { return };
        let at = host.clock.world(due.at).max(self.now);
        host.due = at;
        if at > self.now {
            host.spins = 0;
        }
        if host.armed.is_none_or(|armed| at < armed) {
            host.armed = Some(at);
            self.later(h, at - self.now, Do::Timer);
        }
    }

    fn act(&mut self, h: usize, output: Output) {
        self.digest.mix(crate::trace::kind(&output));
        self.seen(&Seen::Did { host: h, output: &output });
        match output {
            Output::Send(to, message) => self.send(h, to, message),
            Output::Request(to, req, body) => self.request(h, to, req, body),
            Output::Respond(token, response) => self.respond(h, token, response),
            Output::RespondFacts(token, job, facts) => self.respond_facts(h, token, job, &facts),
            Output::SendFacts(to, job, facts) => self.send_facts(h, to, job, &facts),
            Output::Publish(summary) => self.publish(h, &summary),
            Output::Commit { ticket, blobs, records } => self.commit(h, ticket, blobs, records),
            Output::ReadFacts(job) => self.later(h, 0, Do::ReadFacts(job)),
            Output::FetchClosure { job, manifest, from } => {
                self.fetch_closure(h, job, manifest, from)
            }
            Output::FetchBlobs { fetch, job, blobs, from, .. } => {
                self.fetch_blobs(h, fetch, job, blobs, from)
            }
            Output::Release(job) => self.release(h, job),
            Output::Launch(launch) => self.launch(h, launch),
            Output::Stop(launch) => self.stop(h, launch, true),
            Output::Recall(launch) => self.stop(h, launch, false),
            Output::FetchAhead { job, tasks, from, .. } => {
                let needed =
                    self.info(job).map(|info| self.inputs(&info, tasks)).unwrap_or_default();
                self.fetch(h, FetchFor::Ahead(tasks), job, needed, from);
            }
            Output::Split { launch, ask, least } => self.ask_split(h, launch, ask, least.0),
            Output::Checkpoint(launch) => self.checkpoint(h, launch),
            Output::Reply(client, reply) => self.client_reply(h, client, reply),
            Output::Event(event) => self.event(h, event),
            Output::Drained => self.drained(h),
        }
    }

    fn event(&mut self, h: usize, event: Event) {
        match event {
            Event::Stole { tasks, .. } => {
                self.stats.stolen += u64::from(tasks);
                self.chronicle(Mark::Stole { host: h, tasks });
            }
            Event::Copied { job, tasks, attempt, .. } => {
                self.stats.copied += u64::from(tasks.len());
                (tasks.lo..tasks.hi)
                    .for_each(|i| self.history.copies.entry((job, i)).or_default().push(attempt));
            }
            Event::TriedElsewhere { job, tasks, attempt, .. } => {
                (tasks.lo..tasks.hi)
                    .for_each(|i| self.history.excused.entry((job, i)).or_default().push(attempt));
            }
            Event::Steward(job, _) => self.chronicle(Mark::Steward { host: h, job }),
            Event::State(job, state) if state != JobState::Active => {
                let now = self.now;
                self.history.ended.entry(job).or_insert((now, state));
            }
            Event::Reclaimed { queued, executing, .. } => {
                self.stats.reclaimed += u64::from(queued + executing)
            }
            _ => {}
        }
    }
}
