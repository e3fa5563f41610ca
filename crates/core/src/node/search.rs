//! Search for jobs that this node does not keep: one job by a prefix of its id, or a list of all jobs.
//!
//! A search sends one small request to each connected member and ends when all have answered or the
//! requests have timed out. Nothing is gossiped or repeated. A job that was found can then be watched
//! like any job that other nodes keep.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use filch_types::fact::FactBody;
use filch_types::jobs::{Kept, MAX_LISTED, MAX_TOMBSTONES, Place, Wanted};
use filch_types::wire::{JobState, Refusal, Request, Response, Summary};
use filch_types::{JobId, NodeId};

use super::cx::Cx;
use super::job::Job;
use super::stewardship::program;
use super::{FactOrigin, Node, RequestKind, Timer};
use crate::ClientError;
use crate::io::{ClientId, Found, Output, Reply, Token};
use crate::view::Role;

/// Searches under way at the same time.
const MAX_SEARCHES: usize = 64;
/// Members that one search asks at the same time: more than a node is usually connected to.
const MAX_ASKED: usize = 256;

/// Origin of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Seeker {
    /// A client of this node.
    Client(ClientId),
    /// A job that this node stewards and that waits for another one.
    Job { waits: JobId, other: JobId },
}

/// Running searches for jobs that other nodes keep.
#[derive(Clone, Debug, Default)]
pub(super) struct Searches(BTreeMap<Seeker, Search>);

impl Searches {
    /// Returns the number of searches.
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

/// One search.
#[derive(Clone, Debug)]
struct Search {
    wanted: Wanted,
    /// Members that have not answered yet.
    open: BTreeSet<NodeId>,
    /// Members that are asked if the others know nothing.
    next: Vec<NodeId>,
    /// Members that have answered, this node among them.
    heard: BTreeSet<NodeId>,
    found: BTreeMap<JobId, Kept>,
    /// For each of these: the most results that a copy has, and its node if there is only one, and the job has ended there.
    fullest: BTreeMap<JobId, (u64, Option<NodeId>)>,
    deleted: BTreeSet<JobId>,
    /// The answers are complete up to this position: a member has more jobs after it.
    until: Option<Place>,
}

/// Returns whether `a` is newer than `b`: from a later epoch, or with more ended tasks.
fn later(a: &Kept, b: &Kept) -> bool {
    let word = |k: &Kept| (k.summary.epoch, k.counts.succeeded + k.counts.failed, k.summary.seq);
    word(a) > word(b)
}

impl Search {
    fn hear(&mut self, from: NodeId, jobs: Vec<Kept>, more: bool) {
        self.heard.insert(from);
        if let Some(last) = jobs.iter().map(Kept::place).min().filter(|_| more) {
            self.until = self.until.max(Some(last));
        }
        for kept in jobs.into_iter().take(MAX_LISTED).filter(|kept| kept.counts.can_be()) {
            self.count_copy(from, &kept);
            let known = self.found.get(&kept.summary.job);
            let fits = self.wanted.fits(kept.place(), kept.summary.state);
            if fits && known.is_none_or(|known| later(&kept, known)) && self.is_best(&kept) {
                self.found.insert(kept.summary.job, kept);
            }
        }
        self.cut();
        self.fullest.retain(|job, _| self.found.contains_key(job));
    }

    /// Notes what a member says of its own copy. Named data are whole without a result.
    fn count_copy(&mut self, from: NodeId, kept: &Kept) {
        if kept.holders.iter().all(|(holder, _)| *holder != from) {
            return;
        }
        let own = match kept.data {
            Some(_) => (0, Some(from)),
            None => (
                kept.counts.succeeded + kept.counts.failed,
                kept.summary.state.is_over().then_some(from),
            ),
        };
        let merge = |most: &mut (u64, Option<NodeId>)| match own.0.cmp(&most.0) {
            Ordering::Greater => *most = own,
            Ordering::Equal => most.1 = None,
            Ordering::Less => {}
        };
        self.fullest.entry(kept.summary.job).and_modify(merge).or_insert(own);
    }

    /// Returns whether nobody has told of more calls of the same program. What others told of fewer is dropped.
    fn is_best(&mut self, kept: &Kept) -> bool {
        let Some(program) = kept.summary.program.filter(|_| self.wanted.by_program) else {
            return true;
        };
        let same = |other: &Kept| other.summary.program == Some(program);
        let amount = |kept: &Kept| (kept.jobs, kept.place());
        if self.found.values().any(|other| same(other) && amount(other) > amount(kept)) {
            return false;
        }
        self.found.retain(|_, other| !same(other));
        true
    }

    /// Returns whether a job at this position would be in the answers if one of the members that
    /// answered kept it.
    fn covers(&self, place: Place) -> bool {
        self.until.is_none_or(|until| place >= until)
    }

    /// Drops jobs beyond the wanted number, and jobs after the position up to which the answers are
    /// complete. They belong to the next page.
    fn cut(&mut self) {
        let mut places: Vec<Place> = self.found.values().map(Kept::place).collect();
        places.sort_unstable_by_key(|place| Reverse(*place));
        let most = usize::from(self.wanted.most).max(1);
        if places.len() > most {
            self.until = self.until.max(places.get(most - 1).copied());
        }
        let until = self.until;
        self.found.retain(|_, kept| until.is_none_or(|until| kept.place() >= until));
    }

    /// Returns whether further answers cannot matter: the steward of the one wanted job has answered,
    /// or the job was deleted.
    fn is_settled(&self) -> bool {
        let (job, steward) =
            (self.wanted.first, |k: &Kept| self.heard.contains(&k.summary.steward));
        let known = self.deleted.contains(&job) || self.found.get(&job).is_some_and(steward);
        self.wanted.is_one() && known
    }
}

impl Node {
    /// Starts a search for a client.
    pub(super) fn on_find(&mut self, client: ClientId, wanted: Wanted) {
        if self.cx.searches.len() >= MAX_SEARCHES {
            let why = ClientError::Refused(Refusal::Limit("searches".into()));
            return self.cx.emit(Output::Reply(client, Reply::Refused(why)));
        }
        self.search(Seeker::Client(client), wanted);
    }

    /// Starts a search unless the same one is running or too many are. Stewards of waiting jobs try
    /// again later.
    fn search(&mut self, seeker: Seeker, wanted: Wanted) {
        if self.cx.searches.len() >= MAX_SEARCHES || self.cx.searches.0.contains_key(&seeker) {
            return;
        }
        let tombstones =
            self.cx.tombstones.range(wanted.first..=wanted.last).filter(|_| wanted.is_narrow());
        let mut search = Search {
            wanted,
            open: BTreeSet::new(),
            next: Vec::new(),
            heard: BTreeSet::new(),
            found: BTreeMap::new(),
            fullest: BTreeMap::new(),
            deleted: tombstones.map(|(id, _)| *id).collect(),
            until: None,
        };
        let (jobs, more) = self.kept(&wanted);
        search.hear(self.cx.me, jobs, more);
        let there = self.cx.peers.iter().filter(|(_, p)| p.alive() && p.is_connected());
        let there = there.filter(|(id, _)| !self.cx.removed.contains(id));
        let mut members: Vec<NodeId> = there.map(|(id, _)| *id).collect();
        if let Some(keepers) = self.members_heard_of(wanted.first).filter(|_| wanted.is_one()) {
            // The members of R usually suffice; others are asked only if those know nothing.
            (members, search.next) = members.into_iter().partition(|p| keepers.contains(p));
        }
        self.cx.searches.0.insert(seeker, search);
        self.ask_for_jobs(seeker, members);
    }

    /// Returns R of a job as known to this node.
    pub(super) fn members_heard_of(&self, id: JobId) -> Option<&[NodeId]> {
        let known = self.jobs.get(&id).map(|j| j.replication.replicas());
        known.or_else(|| self.cx.registry.summary(&id).map(|s| s.replicas.as_slice()))
    }

    /// Asks these members, or the next group if there are none. Ends the search if nobody is left.
    fn ask_for_jobs(&mut self, seeker: Seeker, mut members: Vec<NodeId>) {
        let Some(search) = self.cx.searches.0.get_mut(&seeker) else { return };
        if members.is_empty() && search.found.is_empty() {
            members = std::mem::take(&mut search.next);
        }
        members.truncate(MAX_ASKED);
        if members.is_empty() || search.is_settled() {
            return self.end_search(seeker);
        }
        search.open.extend(&members);
        let wanted = search.wanted;
        for p in members {
            self.cx.ask(p, Request::Jobs(wanted), RequestKind::Jobs(seeker));
        }
    }

    /// Handles a member's answer, or `None` if its request failed.
    pub(super) fn on_jobs_answer(
        &mut self,
        seeker: Seeker,
        from: NodeId,
        answer: Option<Response>,
    ) {
        let Some(search) = self.cx.searches.0.get_mut(&seeker) else { return };
        if !search.open.remove(&from) {
            return;
        }
        if let Some(Response::Jobs { mut jobs, deleted, more }) = answer {
            jobs.retain(|kept| {
                self.jobs.get(&kept.summary.job).is_none_or(|job| job.agrees_with(kept))
            });
            search.hear(from, jobs, more);
            let facts = deleted.into_iter().take(MAX_TOMBSTONES);
            let ends = facts.filter_map(|f| f.open(&*self.cx.keys).ok());
            search.deleted.extend(ends.filter(|f| f.body == FactBody::Delete).map(|f| f.job));
        }
        if search.is_settled() {
            self.end_search(seeker);
        } else if search.open.is_empty() {
            self.ask_for_jobs(seeker, Vec::new());
        }
    }

    fn end_search(&mut self, seeker: Seeker) {
        let Some(mut search) = self.cx.searches.0.remove(&seeker) else { return };
        debug_assert!(search.open.is_empty() || search.is_settled(), "others may still answer");
        let (deleted, tombstones) = (&search.deleted, &self.cx.tombstones);
        search.found.retain(|id, _| !deleted.contains(id) && !tombstones.has(id));
        let unconfirmed = self.unconfirmed(&search);
        let narrow = search.wanted.is_narrow();
        let mut jobs: Vec<Kept> = search.found.into_values().collect();
        jobs.sort_by_key(|kept| Reverse(kept.place()));
        if narrow && matches!(seeker, Seeker::Client(_)) {
            for kept in &jobs {
                match self.jobs.get_mut(&kept.summary.job) {
                    Some(job) => job.hear_of(&kept.summary),
                    None => self.on_summary(kept.summary.clone(), None),
                }
            }
        }
        // Members whose answers were not needed do not count as unreachable.
        let spared = |id: &NodeId| search.open.contains(id) || search.next.contains(id);
        let silent = |(id, p): &(&NodeId, &super::peers::Peer)| {
            p.hello().is_some() && !search.heard.contains(*id) && !spared(id)
        };
        let away = self.cx.peers.iter().filter(silent).map(|(id, _)| *id).collect();
        let deleted = search.deleted.into_iter().take(MAX_TOMBSTONES).collect();
        let only_at =
            search.fullest.into_iter().filter_map(|(job, (_, node))| Some((job, node?))).collect();
        let found = Found { jobs, only_at, unconfirmed, deleted, away, next: search.until };
        match seeker {
            Seeker::Client(client) => self.cx.emit(Output::Reply(client, Reply::Found(found))),
            Seeker::Job { waits, other } => self.other_found(waits, other, &found),
        }
    }

    /// Returns jobs known only from others that no answer contains although a member of R did not
    /// answer. If all of R answered, the job is gone, and its summary is dropped.
    fn unconfirmed(&mut self, search: &Search) -> Vec<JobId> {
        let ids = search.wanted.first..=search.wanted.last;
        let heard = self.cx.registry.summaries_in(ids.clone());
        // A program whose calls were found is there, whichever of them this node has heard of.
        let found = |s: &&Summary| {
            s.program.is_some_and(|p| search.found.values().any(|k| k.summary.program == Some(p)))
        };
        let heard = heard.filter(|s| !search.wanted.by_program || !found(s));
        let heard = heard.filter(|s| search.wanted.takes(s.is_data));
        let heard = heard.map(|s| ((s.created_ms, s.job), s.state, s.replicas.as_slice()));
        let read = self.jobs.range(ids).filter(|(_, j)| j.replication.role() != Role::Replica);
        let read = read.filter(|(_, j)| search.wanted.takes(j.manifest.spec.data.is_some()));
        let read =
            read.map(|(id, j)| ((j.manifest.created_ms, *id), j.state, j.replication.replicas()));
        let (mut gone, mut unconfirmed) = (Vec::new(), Vec::new());
        for (place, state, members) in heard.chain(read) {
            let (id, wanted) = (place.1, search.wanted.fits(place, state) && search.covers(place));
            if !wanted || search.found.contains_key(&id) {
                continue;
            }
            // Who asks for this very job is told that its keepers are out; in a list it would stay for ever.
            let is_out = !search.wanted.is_narrow()
                && members.iter().all(|m| search.heard.contains(m) || self.cx.removed.contains(m));
            if search.deleted.contains(&id) || members.iter().all(|m| search.heard.contains(m)) {
                gone.push(id);
            } else if !is_out && unconfirmed.len() < MAX_LISTED {
                unconfirmed.push(id);
            }
        }
        // A search for one state says nothing of jobs in other states.
        if search.wanted.state.is_none() {
            gone.iter().for_each(|id| _ = self.cx.registry.take_summary(id));
        }
        unconfirmed
    }

    /// Returns the selected jobs that this node keeps, newest first, and whether more follow.
    fn kept(&self, wanted: &Wanted) -> (Vec<Kept>, bool) {
        let kept = self.jobs.range(wanted.first..=wanted.last).map(|(_, j)| j);
        let kept =
            kept.filter(|j| j.replication.role() == Role::Replica && !j.replication.in_name_only());
        let kept = kept.filter(|j| wanted.takes(j.manifest.spec.data.is_some()));
        if wanted.by_program {
            return self.kept_by_program(kept.map(AsRef::as_ref), wanted);
        }
        let mut kept: Vec<(Place, &Job)> =
            kept.map(|j| ((j.manifest.created_ms, j.id), j.as_ref())).collect();
        kept.retain(|(place, job)| wanted.fits(*place, job.state));
        kept.sort_unstable_by_key(|(place, _)| Reverse(*place));
        let most = usize::from(wanted.most).min(MAX_LISTED);
        let more = kept.len() > most;
        let jobs = kept.into_iter().take(most).map(|(_, job)| job.kept(&self.cx)).collect();
        (jobs, more)
    }

    /// Returns the same with one entry for all calls of a program.
    fn kept_by_program<'a>(
        &'a self,
        jobs: impl Iterator<Item = &'a Job>,
        wanted: &Wanted,
    ) -> (Vec<Kept>, bool) {
        let (mut programs, mut all) = (BTreeMap::<u64, Kept>::new(), Vec::new());
        for job in jobs {
            let mut kept = job.kept(&self.cx);
            match kept.summary.program {
                None => all.push(kept),
                Some(program) => match programs.get_mut(&program) {
                    Some(known) => {
                        known.summary.name.clone_from(&job.manifest.spec.program);
                        kept.summary.name.clone_from(&job.manifest.spec.program);
                        known.join(kept);
                    }
                    None => drop(programs.insert(program, kept)),
                },
            }
        }
        all.extend(programs.into_values());
        all.retain(|kept| wanted.fits(kept.place(), kept.summary.state));
        all.sort_unstable_by_key(|kept| Reverse(kept.place()));
        let most = usize::from(wanted.most).min(MAX_LISTED);
        let more = all.len() > most;
        all.truncate(most);
        (all, more)
    }

    /// Answers the search of another member.
    pub(super) fn on_jobs_request(&mut self, token: Token, wanted: Wanted) {
        if wanted.first > wanted.last {
            let (jobs, deleted) = Default::default();
            return self.cx.respond(token, Response::Jobs { jobs, deleted, more: false });
        }
        let (jobs, more) = self.kept(&wanted);
        let tombstones = self.cx.tombstones.range(wanted.first..=wanted.last).map(|(_, fact)| fact);
        let tombstones = tombstones.filter(|_| wanted.is_narrow());
        let deleted = tombstones.take(MAX_TOMBSTONES).cloned().collect();
        self.cx.respond(token, Response::Jobs { jobs, deleted, more });
    }

    /// Checks the jobs that `id` waits for, periodically until all of them have ended. Usually
    /// [`Self::job_ended`] triggers the check as soon as one ends.
    pub(super) fn on_after_timer(&mut self, id: JobId) {
        let Some(job) = self.jobs.get(&id) else { return };
        let open: Vec<JobId> = job.facts.fold().awaited().open().collect();
        if !job.stewardship.is_steward() || job.state != JobState::Active || open.is_empty() {
            return;
        }
        self.cx.timers.set(Timer::After(id), self.cx.now + self.cx.cfg.timing.idle_beat);
        for other in open {
            let kept = self
                .jobs
                .get(&other)
                .filter(|j| j.replication.role() == Role::Replica)
                .map(|j| j.state);
            let deleted = self.cx.tombstones.has(&other).then_some(JobState::Deleted);
            match deleted.or(kept) {
                Some(JobState::Active) => {}
                Some(end) => self.at(id, |job, cx| job.awaited_ended(other, end, cx)),
                None => self.search(Seeker::Job { waits: id, other }, Wanted::one(other)),
            }
        }
    }

    /// Handles the result of a search for a job that `id` waits for. A job that was not found may be
    /// found later, when its nodes are back.
    fn other_found(&mut self, id: JobId, other: JobId, found: &Found) {
        let state = found.jobs.first().map(|kept| kept.summary.state);
        let deleted = found.deleted.contains(&other).then_some(JobState::Deleted);
        // Nothing more will be heard of a job whose keepers were all removed, unless a member that is away has become one.
        let are_out = |nodes: &[NodeId]| nodes.iter().all(|n| self.cx.removed.contains(n));
        let is_out = self.members_heard_of(other).is_some_and(are_out) && are_out(&found.away);
        let seen = self.jobs.get(&other).map(|job| job.state).filter(|state| state.is_over());
        let last = is_out.then(|| seen.unwrap_or(JobState::Deleted));
        if let Some(end) = deleted.or(state).or(last).filter(|s| *s != JobState::Active) {
            self.at(id, |job, cx| job.awaited_ended(other, end, cx));
        }
    }

    /// Checks at once all jobs stewarded here that wait for `other`, which has ended.
    pub(super) fn job_ended(&mut self, other: JobId) {
        self.at_busy(|job, cx| {
            if job.stewardship.is_steward() && job.facts.fold().awaited().is_open(other) {
                cx.timers.sooner(Timer::After(job.id), cx.now);
            }
        });
    }
}

impl Job {
    /// Records the end of a job that this one waits for. Later stewards therefore do not depend on the other job, which may be deleted by then.
    fn awaited_ended(&mut self, other: JobId, end: JobState, cx: &mut Cx) {
        if self.stewardship.is_steward() {
            let end = if self.manifest.spec.after_any { JobState::Succeeded } else { end };
            self.make_fact(FactBody::Awaited(other, end), FactOrigin::Here, cx);
        }
    }

    /// Remembers the summary of this job that was found elsewhere, so that an observer knows how many results it still lacks.
    fn hear_of(&mut self, s: &Summary) {
        if self.replication.role() != Role::Replica {
            self.sync.found(s);
        }
    }

    /// Returns whether a description of this job, which is not signed, agrees with its manifest.
    fn agrees_with(&self, kept: &Kept) -> bool {
        let (told, signed) = (&kept.summary, &self.manifest);
        (told.owner, told.created_ms, told.program, &kept.data)
            == (signed.owner, signed.created_ms, program(signed), &signed.spec.data)
    }

    fn kept(&self, cx: &Cx) -> Kept {
        Kept {
            summary: self.summary(cx),
            counts: self.counts(),
            k: self.manifest.k,
            holders: self.holders_there(cx),
            used: self.facts.fold().used(),
            jobs: 1,
            since_ms: self.manifest.created_ms,
            data: self.manifest.spec.data.clone(),
        }
    }
}

impl Cx {
    /// Asks the next member of R for the manifest of a watched job after `p` did not provide it.
    pub(super) fn read_through_next(&mut self, p: NodeId, id: JobId) {
        let heard = self.registry.summary(&id).filter(|_| self.registry.is_watched(&id));
        let Some(at) = heard.and_then(|s| s.replicas.iter().position(|r| *r == p)) else { return };
        let rest = heard.into_iter().flat_map(|s| s.replicas.iter().skip(at + 1)).copied();
        match rest.into_iter().find(|r| *r != self.me && self.alive(*r)) {
            Some(next) => self.ask(next, Request::Manifest(id), RequestKind::Manifest(id)),
            None => _ = self.registry.unwatch(&id),
        }
    }
}
