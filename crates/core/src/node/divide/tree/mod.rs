//! Divided tasks in the fold: which parts there are, which of them count, and what they add up to.
//!
//! A child counts only if the winning result of its parent names it, so duplicates of a parent or of a child, in any partition,
//! never count twice and never leave anything out: the winners define one tree. A result is *complete* when every child that it names
//! is; a task is when one of its results is. Complete results win over those that are not, then the lesser (attempt, fact,
//! place in it). So completeness only ever grows, whatever order facts come in.
//!
//! A late result of a part can still win, and a pin names only a root. So before the owner pins a task that has parts, it adds them
//! up to one more result of the root, the *sum*. That has no children, and wins by its attempt.
//!
//! All nodes agree on the parts that count. They need not agree on the parts that are worth running
//! (`live`, `open`): that is soft state, of use to a steward only. The first result of a task that
//! arrives is followed. Others are not, unless they are completed by those who run their parts anyway.

#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};

use filch_types::manifest::Reduce;
use filch_types::part::{PartOutcome, PartResult, TaskRef};
use filch_types::ranges::{Range, RangeSet};
use filch_types::wire::GivenPart;
use filch_types::{Cause, Content, FactId, JobId, JobSpec, NodeId, PartId};

use crate::node::facts::Best;

/// Attempt of a sum. No execution has it.
pub(crate) const SUM: u64 = 0;

/// Orders the results of one task: attempt, fact, place in the fact.
type ResultOrder = (u64, FactId, u16);

/// One result of a task.
#[derive(Clone, Debug)]
struct Res {
    key: ResultOrder,
    tally: Vec<u64>,
    wall_us: u64,
    children: Vec<PartId>,
    /// Children that are not complete.
    missing: usize,
}

/// Origin of a part, and its content.
#[derive(Clone, Debug)]
struct Origin {
    parent: TaskRef,
    attempt: u64,
    number: u32,
    holder: NodeId,
    /// Content of the part, until it has a result.
    content: Option<Content>,
}

/// Failure of an attempt at a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// Cause of the failure.
    pub cause: Cause,
    /// Description for people.
    pub text: String,
}

/// State of a task or part.
#[derive(Clone, Debug, Default)]
struct Entry {
    results: Vec<Res>,
    origin: Option<Origin>,
    failed: BTreeMap<(u64, FactId), Failure>,
    lost: BTreeSet<u64>,
    /// Whether the task is in the tree that is being worked off; then `root` is its index.
    live: bool,
    /// Whether the task was `live`, and what it belonged to was given up or completed otherwise.
    closed: bool,
    root: u32,
    /// The result that is followed.
    current: Option<ResultOrder>,
}

impl Entry {
    fn winner(&self) -> Option<&Res> {
        self.results.iter().find(|r| r.missing == 0)
    }
    fn followed(&self) -> Option<&Res> {
        self.current.and_then(|key| self.results.iter().find(|r| r.key == key))
    }
}

/// Changes that new facts made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Grown {
    /// Indices that have a first part now, and at which attempt.
    pub rooted: Vec<(u32, u64)>,
    /// Indices whose whole tree is complete, or won by another result than before.
    pub complete: Vec<(u32, Best)>,
    /// Parts that are worth running now.
    pub opened: Vec<PartId>,
    /// Parts that are no longer worth running.
    pub closed: Vec<PartId>,
    /// Parts that failed.
    pub failed: Vec<PartId>,
}

impl Grown {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// All divided tasks of a job, with their parts. See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tree {
    steps: Vec<(Range, Vec<Reduce>)>,
    entries: BTreeMap<TaskRef, Entry>,
    open: BTreeSet<PartId>,
    /// Indices that need not be begun (again): a result of theirs is followed.
    rooted: RangeSet,
    /// By attempt: the indices at which it failed, itself or by a part.
    void: BTreeMap<u64, RangeSet>,
}

impl Tree {
    pub fn new(spec: &JobSpec) -> Self {
        let steps = spec.steps.iter().enumerate();
        let divisible = steps.filter_map(|(n, g)| Some((spec.step_range(n), g.reduce()?.to_vec())));
        Self { steps: divisible.collect(), ..Self::default() }
    }

    /// Returns whether the job has divisible tasks at all.
    pub fn any(&self) -> bool {
        !self.steps.is_empty()
    }
    /// Returns whether the task with this index is divisible.
    pub fn divisible(&self, index: u32) -> bool {
        self.reduce(index).is_some()
    }
    /// Returns whether any of these tasks is divisible.
    pub fn has_divisible(&self, tasks: Range) -> bool {
        self.steps.iter().any(|(step, _)| !step.intersect(tasks).is_empty())
    }
    fn reduce(&self, index: u32) -> Option<&[Reduce]> {
        self.steps
            .iter()
            .find(|(r, _)| r.lo <= index && index < r.hi)
            .map(|(_, reduce)| reduce.as_slice())
    }
    /// Returns indices that are not to be begun (again): parts of them are to be worked off.
    pub fn rooted(&self) -> &RangeSet {
        &self.rooted
    }
    /// Returns the parts that are worth running and have no result yet, whoever runs them now.
    pub fn open(&self) -> &BTreeSet<PartId> {
        &self.open
    }
    /// Returns whether the part has a result.
    pub fn has_result(&self, part: PartId) -> bool {
        self.entries.get(&TaskRef::Part(part)).is_some_and(|e| !e.results.is_empty())
    }
    /// Returns whether the part was worth running and is not any more. A part that no result has
    /// named yet may still become worth running.
    pub fn is_dead(&self, part: PartId) -> bool {
        self.entries.get(&TaskRef::Part(part)).is_some_and(|e| e.closed)
    }
    /// Returns the first known part that has this prefix.
    pub fn find(&self, prefix: u64) -> Option<PartId> {
        let first = TaskRef::Part(PartId::first_with(prefix));
        match self.entries.range(first..).next() {
            Some((TaskRef::Part(id), _)) if id.prefix() == prefix => Some(*id),
            _ => None,
        }
    }
    /// Returns the node that got the part first, and the attempt at its parent, as the parent's
    /// result says.
    pub fn hint(&self, part: PartId) -> Option<(NodeId, u64)> {
        self.entries.get(&TaskRef::Part(part))?.origin.as_ref().map(|o| (o.holder, o.attempt))
    }
    /// Returns an open part in the form in which it is given to a node.
    pub fn give(&self, part: PartId, attempt: u64) -> Option<GivenPart> {
        let e = self.entries.get(&TaskRef::Part(part)).filter(|e| e.live)?;
        let o = e.origin.as_ref()?;
        Some(GivenPart {
            root: e.root,
            parent: o.parent,
            parent_attempt: o.attempt,
            number: o.number,
            attempt,
            hops: 0,
            content: o.content.clone()?,
        })
    }
    /// Returns how often the part was lost while it executed.
    pub fn losses(&self, part: PartId) -> u32 {
        self.entries.get(&TaskRef::Part(part)).map_or(0, |e| e.lost.len() as u32)
    }
    /// Returns the index that a live part belongs to, and the attempt at it that is followed.
    pub fn root(&self, part: PartId) -> Option<(u32, u64)> {
        let e = self.entries.get(&TaskRef::Part(part)).filter(|e| e.live)?;
        let root = self.entries.get(&TaskRef::Index(e.root))?;
        Some((e.root, root.current?.0))
    }
    /// Returns why a part failed, if it did.
    pub fn failure(&self, part: PartId) -> Option<&Failure> {
        self.entries.get(&TaskRef::Part(part))?.failed.values().next()
    }

    /// Adds a result. `ended` says that its index has its end already, so nothing of it is worth
    /// running.
    pub fn apply(
        &mut self,
        job: JobId,
        fact: FactId,
        place: u16,
        result: &PartResult,
        ended: bool,
        out: &mut Grown,
    ) {
        if matches!(result.task, TaskRef::Index(i) if !self.divisible(i)) {
            return;
        }
        let (tally, children) = match &result.outcome {
            PartOutcome::Ended { tally, children } => (tally, children),
            PartOutcome::Failed(cause, text) => return self.failed(result, fact, cause, text, out),
        };
        let key = (result.attempt, fact, place);
        let mut ids = Vec::with_capacity(children.len());
        let mut missing = 0;
        for (number, child) in children.iter().enumerate() {
            let number = number as u32;
            let id = PartId::of(job, result.task, result.attempt, number, &child.content);
            let e = self.entries.entry(TaskRef::Part(id)).or_default();
            let content = e.results.is_empty().then(|| child.content.clone());
            let (parent, attempt, holder) = (result.task, result.attempt, child.holder);
            e.origin.get_or_insert(Origin { parent, attempt, number, holder, content });
            missing += usize::from(e.winner().is_none());
            ids.push(id);
        }
        let e = self.entries.entry(result.task).or_default();
        let was = e.winner().map(|r| r.key);
        let at = e.results.partition_point(|r| r.key < key);
        e.results.insert(
            at,
            Res { key, tally: tally.clone(), wall_us: result.wall_us, children: ids, missing },
        );
        if let Some(origin) = &mut e.origin {
            origin.content = None;
        }
        let void = matches!(result.task, TaskRef::Index(i) if self.is_void(i, result.attempt));
        if was.is_none() && missing > 0 && !void {
            self.follow(result.task, key, ended, out);
        }
        if missing == 0 && was.is_none_or(|old| key < old) {
            self.won(result.task, was.is_none(), out);
        }
    }

    fn failed(
        &mut self,
        result: &PartResult,
        fact: FactId,
        cause: &Cause,
        text: &str,
        out: &mut Grown,
    ) {
        let failure = Failure { cause: cause.clone(), text: text.to_owned() };
        self.entries.entry(result.task).or_default().failed.insert((result.attempt, fact), failure);
        if let TaskRef::Part(id) = result.task {
            out.failed.push(id);
        }
    }

    /// Follows a result that is not complete: its children are worked off if nothing else of its
    /// task is.
    fn follow(&mut self, task: TaskRef, key: ResultOrder, ended: bool, out: &mut Grown) {
        let Some(e) = self.entries.get_mut(&task) else { return };
        if let TaskRef::Index(i) = task {
            (e.live, e.root) = (!ended, i);
        }
        if !e.live || e.current.is_some() {
            return;
        }
        e.current = Some(key);
        let root = e.root;
        let children = e.followed().map(|r| r.children.clone()).unwrap_or_default();
        match task {
            TaskRef::Index(i) => {
                self.rooted.insert(Range::new(i, i + 1));
                out.rooted.push((i, key.0));
            }
            TaskRef::Part(id) => self.shut(id, out),
        }
        self.activate(children, root, out);
    }

    fn shut(&mut self, id: PartId, out: &mut Grown) {
        if self.open.remove(&id) {
            out.closed.push(id);
        }
    }

    fn activate(&mut self, mut todo: Vec<PartId>, root: u32, out: &mut Grown) {
        while let Some(id) = todo.pop() {
            let Some(e) = self.entries.get_mut(&TaskRef::Part(id)) else { continue };
            if e.live || e.winner().is_some() {
                continue;
            }
            (e.live, e.closed, e.root) = (true, false, root);
            match e.results.first() {
                Some(first) => {
                    e.current = Some(first.key);
                    todo.extend(first.children.iter().copied());
                }
                None => {
                    self.open.insert(id);
                    out.opened.push(id);
                }
            }
        }
    }

    /// Gives up all parts below a task, because they are not worth running any more.
    fn abandon(&mut self, task: TaskRef, out: &mut Grown) {
        let mut todo = Vec::new();
        if let Some(e) = self.entries.get_mut(&task) {
            todo.extend(e.followed().into_iter().flat_map(|r| r.children.iter().copied()));
            e.current = None;
        }
        while let Some(id) = todo.pop() {
            let Some(e) = self.entries.get_mut(&TaskRef::Part(id)).filter(|e| e.live) else {
                continue;
            };
            todo.extend(e.followed().into_iter().flat_map(|r| r.children.iter().copied()));
            (e.live, e.closed, e.current) = (false, true, None);
            self.shut(id, out);
        }
    }

    /// Handles a task that is complete, or complete by another result than before. The tasks that
    /// named it may be complete now, too.
    fn won(&mut self, task: TaskRef, first: bool, out: &mut Grown) {
        let mut todo = vec![(task, first)];
        while let Some((task, first)) = todo.pop() {
            if first {
                self.abandon(task, out);
            }
            let id = match task {
                TaskRef::Index(i) => {
                    self.rooted.remove(Range::new(i, i + 1));
                    let won = self.entries.get(&task).and_then(Entry::winner);
                    out.complete.extend(won.map(|r| (i, Best::success(r.key.0, r.key.1))));
                    continue;
                }
                TaskRef::Part(id) => id,
            };
            self.shut(id, out);
            let parent = self.entries.get(&task).and_then(|e| e.origin.as_ref()).map(|o| o.parent);
            let Some((parent, e)) =
                parent.filter(|_| first).and_then(|p| Some((p, self.entries.get_mut(&p)?)))
            else {
                continue;
            };
            let was = e.winner().map(|r| r.key);
            for r in e.results.iter_mut().filter(|r| r.children.contains(&id)) {
                r.missing = r.missing.saturating_sub(1);
            }
            let now = e.winner().map(|r| r.key);
            if now != was {
                todo.push((parent, was.is_none()));
            }
        }
    }

    fn is_void(&self, index: u32, attempt: u64) -> bool {
        self.void.get(&attempt).is_some_and(|indices| indices.contains(index))
    }

    /// Handles a failed attempt at some indices, whether it failed itself or by a part: its parts are
    /// not worth running. Of indices that are `done`, those of other attempts are not, either.
    pub fn fail(&mut self, indices: Range, attempt: u64, done: &RangeSet, out: &mut Grown) {
        if !self.has_divisible(indices) {
            return;
        }
        self.void.entry(attempt).or_default().insert(indices);
        let known = self.entries.range(TaskRef::Index(indices.lo)..TaskRef::Index(indices.hi));
        for task in Vec::from_iter(known.map(|(task, _)| *task)) {
            if let TaskRef::Index(index) = task {
                self.fail_one(index, attempt, done.contains(index), out);
            }
        }
    }

    fn fail_one(&mut self, index: u32, attempt: u64, ended: bool, out: &mut Grown) {
        let task = TaskRef::Index(index);
        let Some(e) = self.entries.get_mut(&task) else { return };
        if e.winner().is_some() || (!ended && e.current.is_none_or(|key| key.0 != attempt)) {
            return;
        }
        self.abandon(task, out);
        self.rooted.remove(Range::new(index, index + 1));
        if ended {
            return;
        }
        let other = self
            .entries
            .get(&task)
            .and_then(|e| e.results.iter().find(|r| !self.is_void(index, r.key.0)).map(|r| r.key));
        if let Some(key) = other {
            self.follow(task, key, false, out);
        }
    }

    /// Notes that a part was lost while it executed.
    pub fn lost(&mut self, part: PartId, attempt: u64) {
        self.entries.entry(TaskRef::Part(part)).or_default().lost.insert(attempt);
    }

    /// Returns the result of an index in this fact that has no parts.
    fn undivided(&self, index: u32, fact: FactId) -> Option<&Res> {
        let results = &self.entries.get(&TaskRef::Index(index))?.results;
        results.iter().find(|r| r.key.1 == fact && r.children.is_empty())
    }
    /// Returns whether this fact says all of an index, so that a pin of it leaves nothing open.
    pub fn is_all_in(&self, index: u32, fact: FactId) -> bool {
        self.undivided(index, fact).is_some()
    }
    /// Returns the results that a complete index is made of. With `pin`, the root's result is the one in that fact.
    fn winners(&self, index: u32, pin: Option<FactId>) -> Option<Vec<&Res>> {
        let e = self.entries.get(&TaskRef::Index(index))?;
        // Owners of earlier versions have pinned roots with children.
        let complete = |p| e.results.iter().find(|r| r.missing == 0 && r.key.1 == p);
        let pinned = pin.and_then(|p| self.undivided(index, p).or_else(|| complete(p)));
        let mut out = Vec::new();
        let mut todo = vec![pinned.or(e.winner())?];
        while let Some(r) = todo.pop() {
            out.push(r);
            for c in &r.children {
                todo.push(self.entries.get(&TaskRef::Part(*c))?.winner()?);
            }
        }
        Some(out)
    }
    /// Returns the total of a complete index.
    pub fn tally(&self, index: u32, pin: Option<FactId>) -> Option<Vec<u64>> {
        let reduce = self.reduce(index)?;
        let mut sum: Vec<u64> = reduce.iter().map(|r| r.identity()).collect();
        for result in self.winners(index, pin)? {
            for ((s, r), t) in sum.iter_mut().zip(reduce).zip(&result.tally) {
                *s = r.join(*s, *t);
            }
        }
        Some(sum)
    }
    /// Returns whether an index is complete by a result that has parts.
    pub fn needs_sum(&self, index: u32) -> bool {
        let winner = self.entries.get(&TaskRef::Index(index)).and_then(Entry::winner);
        winner.is_some_and(|r| !r.children.is_empty())
    }
    /// Returns the sum of a complete index, with the time of its root.
    pub fn sum(&self, index: u32) -> Option<PartResult> {
        let wall_us = self.entries.get(&TaskRef::Index(index))?.winner()?.wall_us;
        let outcome = PartOutcome::Ended { tally: self.tally(index, None)?, children: Vec::new() };
        Some(PartResult { task: TaskRef::Index(index), attempt: SUM, wall_us, outcome })
    }
    /// Feeds everything that all nodes agree on to a hash.
    pub fn hash(&self, mut word: impl FnMut(&[u8])) {
        for (task, e) in &self.entries {
            match task {
                TaskRef::Index(i) => word(&i.to_le_bytes()),
                TaskRef::Part(id) => word(&id.0),
            }
            for r in &e.results {
                word(&r.key.0.to_le_bytes());
                word(&r.key.1.0);
                word(&(r.missing as u64).to_le_bytes());
            }
            e.failed.keys().for_each(|(attempt, _)| word(&attempt.to_le_bytes()));
            e.lost.iter().for_each(|attempt| word(&attempt.to_le_bytes()));
        }
        for (attempt, indices) in &self.void {
            word(&attempt.to_le_bytes());
            indices.iter().flat_map(|r| [r.lo, r.hi]).for_each(|end| word(&end.to_le_bytes()));
        }
    }
}
