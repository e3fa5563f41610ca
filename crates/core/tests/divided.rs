//! Work that splits while it runs: exact inputs, exact outputs.

use std::ops::{Deref, DerefMut};

use filch_core::io::{AskId, ClientId, Launch, LaunchId};
use filch_core::{Input, Output};
use filch_types::fact::FactBody;
use filch_types::part::{Child, PartOutcome, PartResult, TaskRef};
use filch_types::ranges::Range;
use filch_types::time::Span;
use filch_types::wire::{
    Beat, GivenPart, HeldPart, Holding, JobBeat, JobState, Message, Request, Response,
};
use filch_types::{Content, Epoch, JobId, NodeId, PartId};

use crate::common::alone::{Alone, facts};
use crate::common::{config, divisible, id, job_beat, sign};

const ROOT: TaskRef = TaskRef::Index(0);

fn content(byte: u8) -> Content {
    Content::Inline(vec![byte])
}

/// The owner and steward of the job, with imaginary peers.
struct Owner {
    alone: Alone,
    job: JobId,
}

impl Deref for Owner {
    type Target = Alone;
    fn deref(&self) -> &Alone {
        &self.alone
    }
}

impl DerefMut for Owner {
    fn deref_mut(&mut self) -> &mut Alone {
        &mut self.alone
    }
}

impl Owner {
    /// Has submitted; with a slot, it runs the whole itself, in the launch that is returned.
    fn new(slots: u16, peers: &[u8]) -> (Self, Option<LaunchId>) {
        let mut alone = Alone::with(1, config(1, slots));
        peers.iter().for_each(|p| alone.peer(*p));
        let (job, out) = alone.submits(divisible(), 1);
        let out = alone.commit_all(&out);
        (Self { alone, job }, launches(&out).first().map(|l| l.id))
    }
    fn steal(&mut self, from: u8) -> (Option<Response>, Vec<Output>) {
        let job = self.job;
        let mut out = self.request(from, Request::Steal { job, want: 1, idle: 1, wait: Span(0) });
        (self.answered(&mut out), out)
    }
    /// A peer asks for a part, and the executor is asked for one.
    fn asks_for_part(&mut self, from: u8) -> AskId {
        split(&self.steal(from).1).expect("asks for a part").1
    }
    fn claim(&mut self, from: u8) -> Response {
        let job = self.job;
        self.ask(from, Request::Claim { job, want: 1, idle: 1 }).0
    }
    /// A peer is granted the whole.
    fn grants_whole(&mut self, to: u8) {
        assert!(matches!(self.claim(to), Response::Grant { runs, .. } if runs.len() == 1));
    }
    /// A launch ends, and may leave something to do.
    fn ended(&mut self, launch: LaunchId, count: u64, rest: Option<Content>) -> Vec<Output> {
        self.give(Input::DivisionEnded { launch, tally: vec![count], rest, wall_us: 5 })
    }
    /// A result of another worker arrives and becomes durable.
    fn result(
        &mut self,
        by: u8,
        task: TaskRef,
        attempt: u64,
        count: u64,
        children: Vec<Child>,
    ) -> Vec<Output> {
        let outcome = PartOutcome::Ended { tally: vec![count], children };
        let body = FactBody::Parts(vec![PartResult { task, attempt, wall_us: 1, outcome }]);
        let out = self.alone.tell(by, vec![sign(self.job, id(by), body)]);
        self.commit_all(&out)
    }
    fn child(&self, parent: TaskRef, attempt: u64, number: u32, byte: u8) -> TaskRef {
        TaskRef::Part(PartId::of(self.job, parent, attempt, number, &content(byte)))
    }
    fn tally(&self) -> Option<Vec<u64>> {
        self.node.tally(self.job, 0)
    }
    fn state(&self) -> JobState {
        self.node.job(self.job).unwrap().state
    }
}

/// Returns a part that a peer gives, as the first one of its parent's first attempt.
fn given(parent: TaskRef, content: Content) -> GivenPart {
    GivenPart { root: 0, parent, parent_attempt: 1, number: 0, attempt: 1, hops: 0, content }
}

fn stolen(parts: Vec<GivenPart>) -> Response {
    Response::Stolen { epoch: Epoch::FIRST, runs: vec![], parts }
}

fn launches(out: &[Output]) -> Vec<Launch> {
    let launched = out.iter().filter_map(|o| match o {
        Output::Launch(l) => Some(l.clone()),
        _ => None,
    });
    launched.collect()
}

fn split(out: &[Output]) -> Option<(LaunchId, AskId, Span)> {
    out.iter().find_map(|o| match o {
        Output::Split { launch, ask, least } => Some((*launch, *ask, *least)),
        _ => None,
    })
}

fn gift(out: &[Output], to: u8) -> Option<GivenPart> {
    out.iter().find_map(|o| match o {
        Output::Send(p, Message::Gift { parts, .. }) if *p == id(to) => parts.first().cloned(),
        _ => None,
    })
}

fn results(out: &[Output]) -> Vec<PartResult> {
    let parts = |f| if let FactBody::Parts(list) = f { list } else { vec![] };
    facts(out).into_iter().flat_map(parts).collect()
}

fn checkpoints(out: &[Output]) -> Vec<LaunchId> {
    let told = out.iter().filter_map(|o| match o {
        Output::Checkpoint(l) => Some(*l),
        _ => None,
    });
    told.collect()
}

#[test]
fn a_thief_gets_a_part_and_the_result_names_exactly_what_was_given() {
    let (mut a, launch) = Owner::new(1, &[2]);
    let launch = launch.expect("runs the whole");
    let (at_once, out) = a.steal(2);
    assert_eq!(at_once, None, "the executor is asked first");
    let (asked, ask, least) = split(&out).expect("asks for a part");
    assert_eq!(asked, launch);
    assert!(least >= Span(400), "a gift is worth two round trips: {least:?}");
    let mut out = a.give(Input::Split { launch, ask, part: Some(content(7)) });
    let Some(Response::Stolen { parts, runs, .. }) = a.answered(&mut out) else {
        panic!("{out:?}")
    };
    assert_eq!((runs.len(), parts.len(), parts[0].number, parts[0].parent), (0, 1, 0, ROOT));
    let part = a.child(ROOT, 1, 0, 7);
    assert_eq!(TaskRef::Part(parts[0].id(a.job)), part);

    // What a death undoes stays small: it ends itself soon after it gave something away.
    assert_eq!(checkpoints(&a.pass(60)), [launch]);
    let out = a.ended(launch, 10, Some(content(9)));
    let rest = launches(&out).pop().expect("goes on with its rest at once");
    assert_eq!(rest.part.as_ref().map(|p| p.content.clone()), Some(content(9)));
    let out = a.pass(5);
    let named: Vec<(Content, NodeId)> =
        results(&out)[0].children().iter().map(|c| (c.content.clone(), c.holder)).collect();
    assert_eq!(named, [(content(7), id(2)), (content(9), id(1))]);
    a.commit_all(&out);
    let out = a.ended(rest.id, 3, None);
    a.commit_all(&out);
    assert_eq!((a.tally(), a.state()), (None, JobState::Active), "the thief's part is missing");
    a.result(2, part, parts[0].attempt, 5, vec![]);
    assert_eq!((a.tally(), a.state()), (Some(vec![18]), JobState::Succeeded));
}

#[test]
fn who_got_nothing_is_given_a_part_as_soon_as_there_is_one() {
    let (mut a, launch) = Owner::new(1, &[2]);
    let launch = launch.expect("runs the whole");
    let ask = a.asks_for_part(2);
    let mut out = a.give(Input::Split { launch, ask, part: None });
    assert_eq!(
        a.answered(&mut out),
        Some(Response::Waiting),
        "nothing is worth splitting, so it is remembered"
    );
    let (_, ask, _) = split(&a.pass(10)).expect("looks again");
    let out = a.give(Input::Split { launch, ask, part: Some(content(7)) });
    assert_eq!(gift(&out, 2).map(|g| g.content), Some(content(7)));
    assert_eq!(split(&a.pass(20)), None, "one gift for one lifeline");
}

/// Returns the nodes that are asked for a part, with the requests.
fn steals(out: &[Output]) -> Vec<(NodeId, filch_core::ReqId)> {
    let asked = out.iter().filter_map(|o| match o {
        Output::Request(to, req, Request::Steal { .. }) => Some((*to, *req)),
        _ => None,
    });
    asked.collect()
}

#[test]
fn who_got_a_part_does_not_pause_because_somebody_else_had_none() {
    // One slot runs the whole, the other one is idle.
    let (mut a, _) = Owner::new(2, &[]);
    (2..=5).for_each(|p| a.peer(p));
    let out = a.pass(50);
    let asked = steals(&out);
    assert_eq!(asked.len(), 3, "three at a time: {asked:?}");
    let none = || stolen(vec![]);
    let out = a.give(Input::Response(asked[0].1, none()));
    let next = steals(&out);
    assert_eq!(
        next.len(),
        1,
        "one that is slow to answer does not keep the others from being asked"
    );
    let given = given(ROOT, content(7));
    let out = a.give(Input::Response(asked[1].1, stolen(vec![given])));
    let part = launches(&out).pop().expect("begins");
    assert_eq!(steals(&out), [], "no slot is idle");
    for req in [asked[2].1, next[0].1] {
        assert_eq!(steals(&a.give(Input::Response(req, none()))), []);
    }
    let out = a.ended(part.id, 1, None);
    assert!(!steals(&out).is_empty(), "asks again at once");
}

/// Found by seed `minimal 8001204`: a helper whose whole task was stopped listed it in every heartbeat, for ever.
#[test]
fn l7_a_whole_task_that_was_stopped_is_held_no_more() {
    let (mut a, launch) = Owner::new(1, &[]);
    let (launch, job) = (launch.expect("runs"), a.job);
    assert_eq!(a.node.holding(job).len(), 1);
    let out = a.give(Input::Revoke { client: ClientId(2), job, delete: false });
    let mut all = a.commit_all(&out);
    all.extend(out);
    assert!(all.iter().any(|o| matches!(o, Output::Stop(l) if *l == launch)));
    a.give(Input::Bounced { launch, tasks: Range::new(0, 1), why: "stopped".into() });
    assert!(a.node.holding(job).is_empty());
}

#[test]
fn the_next_part_is_asked_for_before_this_one_ends() {
    let (mut a, launch) = Owner::new(1, &[]);
    let launch = launch.expect("runs the whole");
    (2..=5).for_each(|p| a.peer(p));
    assert_eq!(steals(&a.pass(500)), [], "the slot is busy");
    let out = a.give(Input::EndsSoon(launch));
    let asked = steals(&out);
    assert_eq!(asked.len(), 3);
    assert!(matches!(
        out.iter().find_map(|o| if let Output::Request(_, _, r) = o { Some(r) } else { None }),
        Some(Request::Steal { idle: 1, .. })
    ));
    let given = given(ROOT, content(7));
    let parts = vec![given];
    let out = a.give(Input::Response(asked[0].1, stolen(parts)));
    assert_eq!((launches(&out).len(), steals(&out).len()), (0, 0), "it waits for the slot");
    let none = stolen(vec![]);
    assert_eq!(steals(&a.give(Input::Response(asked[1].1, none))), [], "one is enough");
    let out = a.ended(launch, 1, None);
    assert_eq!(launches(&out).len(), 1, "no gap");
}

#[test]
fn a_part_runs_no_longer_than_its_time() {
    let (mut a, launch) = Owner::new(1, &[]);
    assert_eq!(checkpoints(&a.pass(1_900)), []);
    assert_eq!(checkpoints(&a.pass(5_000)), [launch.unwrap()], "told once");
}

#[test]
fn the_part_of_a_lost_thief_is_given_to_somebody_else() {
    let (mut a, _) = Owner::new(0, &[2, 3, 4]);
    a.grants_whole(2);
    let given = Child { content: content(7), holder: id(3) };
    a.result(2, ROOT, 1, 10, vec![given]);
    assert!(matches!(a.claim(4), Response::Nothing { .. }), "the thief has it");
    // A node that waits gets it as soon as the thief is out of reach; nobody has to wait until it is believed dead.
    let out = a.give(Input::PeerDown(id(3)));
    let again = gift(&out, 4).expect("a gift");
    let part = a.child(ROOT, 1, 0, 7);
    assert_eq!((TaskRef::Part(again.id(a.job)), again.content.clone()), (part, content(7)));
    assert!(again.attempt > 1, "attempt numbers are unique");
    a.result(4, part, again.attempt, 5, vec![]);
    assert_eq!(a.tally(), Some(vec![15]));
    // The thief comes back with its own result: equal work, counted once.
    a.result(3, part, 1, 5, vec![]);
    assert_eq!((a.tally(), a.state()), (Some(vec![15]), JobState::Succeeded));
}

#[test]
fn a_thief_whom_the_steward_never_met_is_asked_whether_it_is_there() {
    let (mut a, _) = Owner::new(0, &[2, 4]);
    a.grants_whole(2);
    let out = a.result(2, ROOT, 1, 10, vec![Child { content: content(7), holder: id(3) }]);
    let asked = out.iter().find_map(|o| match o {
        Output::Request(p, req, Request::Hello(_)) if *p == id(3) => Some(*req),
        _ => None,
    });
    assert!(matches!(a.claim(4), Response::Nothing { .. }), "the thief has it");
    // No connection breaks where there was none: without the question, a lease would have to end.
    let out = a.give(Input::RequestFailed(asked.expect("it is asked")));
    assert_eq!(gift(&out, 4).map(|g| g.content), Some(content(7)));
}

#[test]
fn a_part_that_was_passed_on_to_somebody_who_is_gone_is_missed_once_it_is_known() {
    let (mut a, launch) = Owner::new(1, &[2, 3, 4]);
    let launch = launch.expect("runs the whole");
    let ask = a.asks_for_part(2);
    a.give(Input::Split { launch, ask, part: Some(content(7)) });
    let out = a.ended(launch, 10, Some(content(9)));
    let rest = launches(&out).pop().expect("its rest").id;
    let out = a.pass(5);
    a.commit_all(&out);
    // Somebody waits here; then comes a part of the thief's, and goes on to whoever waits.
    let ask = a.asks_for_part(3);
    a.give(Input::Split { launch: rest, ask, part: None });
    let TaskRef::Part(parent) = a.child(ROOT, 1, 0, 7) else { panic!("a part") };
    let parent = TaskRef::Part(parent);
    let given = given(parent, content(5));
    let gift_of =
        Message::Gift { job: a.job, epoch: Epoch::FIRST, runs: vec![], parts: vec![given] };
    let out = a.give(Input::Message(id(2), gift_of));
    assert_eq!(gift(&out, 3).map(|g| (g.content, g.hops)), Some((content(5), 1)));
    // Who got it is gone before any steward has heard that there is such a part.
    a.give(Input::PeerDown(id(3)));
    a.pass(5);
    a.result(2, parent, 1, 5, vec![Child { content: content(5), holder: id(1) }]);
    let Response::Grant { parts, .. } = a.claim(4) else { panic!("it is to be had at once") };
    assert_eq!((parts[0].content.clone(), parts[0].attempt > 1), (content(5), true));
}

/// A beat of `from`, which says what became of a part.
fn says(a: &mut Owner, from: u8, part: TaskRef, hops: u8, how: Holding) -> Vec<Output> {
    let TaskRef::Part(id) = part else { panic!("a part") };
    let parts = vec![HeldPart { prefix: id.prefix(), attempt: 1, hops, how }];
    let beat = JobBeat { parts, ..job_beat(a.job, Epoch::FIRST, 0, vec![]) };
    a.ask(from, Request::Beat(Beat { jobs: vec![beat], ..Beat::default() })).1
}

#[test]
fn a_part_that_went_through_several_hands_is_missed_when_the_last_of_them_is_gone() {
    // The parent's result names the first who got it, whether it comes before or after what the last but one says.
    for known in [true, false] {
        let (mut a, _) = Owner::new(0, &[2, 3, 4, 5]);
        a.grants_whole(2);
        let (part, named) =
            (a.child(ROOT, 1, 0, 7), vec![Child { content: content(7), holder: id(3) }]);
        if known {
            a.result(2, ROOT, 1, 10, named);
            assert!(matches!(a.claim(5), Response::Nothing { .. }), "the first has it");
            let out = says(&mut a, 4, part, 1, Holding::Gone);
            assert_eq!(gift(&out, 5).map(|g| g.content), Some(content(7)), "{out:?}");
        } else {
            says(&mut a, 4, part, 1, Holding::Gone);
            a.result(2, ROOT, 1, 10, named);
            assert!(matches!(a.claim(5), Response::Grant { parts, .. } if parts.len() == 1));
        }
    }
}

/// Found by UTS with a death: everybody waited two seconds for a part that nobody had.
#[test]
fn who_passed_a_part_on_does_not_keep_it_from_others_once_it_is_lost() {
    let (mut a, _) = Owner::new(0, &[2, 3, 4, 5]);
    a.grants_whole(2);
    let part = a.child(ROOT, 1, 0, 7);
    a.result(2, ROOT, 1, 10, vec![Child { content: content(7), holder: id(3) }]);
    says(&mut a, 4, part, 1, Holding::Gone);
    // It has not heard what became of it.
    says(&mut a, 3, part, 0, Holding::Waits);
    assert!(matches!(a.claim(5), Response::Grant { parts, .. } if parts.len() == 1));
}

#[test]
fn who_passed_a_part_on_long_ago_does_not_take_it_from_who_has_it() {
    let (mut a, _) = Owner::new(0, &[2, 3, 4, 5]);
    a.grants_whole(2);
    let part = a.child(ROOT, 1, 0, 7);
    a.result(2, ROOT, 1, 10, vec![Child { content: content(7), holder: id(3) }]);
    says(&mut a, 5, part, 3, Holding::Waits);
    says(&mut a, 4, part, 1, Holding::Gone);
    assert!(matches!(a.claim(4), Response::Nothing { .. }), "it went on from there before");
}

#[test]
fn when_victim_and_thief_are_both_lost_the_parent_begins_again() {
    let (mut a, _) = Owner::new(0, &[2, 3, 4]);
    a.grants_whole(2);
    // The victim gave something away that no result names yet; the thief's result is here, then both are gone.
    let orphan = a.child(ROOT, 1, 0, 7);
    a.result(3, orphan, 1, 5, vec![]);
    a.give(Input::PeerDown(id(2)));
    a.give(Input::PeerDown(id(3)));
    a.pass(1_000);
    let Response::Grant { runs, .. } = a.claim(4) else { panic!("the whole is to be had") };
    assert_eq!((runs[0].lo, runs[0].attempt), (0, 2));
    a.result(4, ROOT, 2, 20, vec![]);
    assert_eq!(
        (a.tally(), a.state()),
        (Some(vec![20]), JobState::Succeeded),
        "orphans do not count"
    );
}

#[test]
fn a_second_copy_of_a_gift_is_dropped() {
    let (mut a, launch) = Owner::new(1, &[2]);
    let given = GivenPart { parent_attempt: 9, ..given(ROOT, content(7)) };
    let gift = Message::Gift { job: a.job, epoch: Epoch::FIRST, runs: vec![], parts: vec![given] };
    a.give(Input::Message(id(2), gift.clone()));
    let out = a.ended(launch.unwrap(), 1, None);
    let part = launches(&out).pop().expect("the gift is next");
    a.give(Input::Message(id(2), gift.clone()));
    let out = a.ended(part.id, 1, None);
    assert!(launches(&out).is_empty());
    assert!(launches(&a.give(Input::Message(id(2), gift))).is_empty());
}

#[test]
fn a_failed_part_fails_the_attempt_at_the_whole() {
    let (mut a, launch) = Owner::new(1, &[]);
    let out = a.ended(launch.unwrap(), 1, Some(content(7)));
    let part = launches(&out).pop().expect("its rest");
    let out = a.pass(5);
    a.commit_all(&out);
    let cause = filch_types::Cause::Function("no".into());
    let out = a.give(Input::DivisionFailed { launch: part.id, cause, text: "no".into() });
    let out = a.commit_all(&out);
    a.commit_all(&out);
    assert_eq!((a.state(), a.node.job(a.job).unwrap().counts.failed), (JobState::Failed, 1));
}

/// S5. A second attempt at a part counts something else if the function draws random numbers, and a member may lie.
#[test]
fn a_late_result_of_a_part_does_not_change_a_final_tally() {
    let (mut a, _) = Owner::new(0, &[2]);
    a.grants_whole(2);
    let part = a.child(ROOT, 9, 0, 7);
    a.result(2, ROOT, 9, 10, vec![Child { content: content(7), holder: id(2) }]);
    let mut out = a.result(2, part, 9, 5, vec![]);
    for _ in ["sum", "pin"] {
        assert_eq!(a.node.job(a.job).unwrap().counts.finals, 0);
        out = a.commit_all(&out);
    }
    assert_eq!((a.tally(), a.node.job(a.job).unwrap().counts.finals), (Some(vec![15]), 1));
    assert_eq!(Vec::from_iter(a.node.attempts(a.job, 0).into_keys()), [9], "a sum is no attempt");
    for (task, attempt) in [(part, 1), (part, 0), (ROOT, 1), (ROOT, 0)] {
        a.result(2, task, attempt, 1000, vec![]);
        assert_eq!(a.tally(), Some(vec![15]), "{task:?} at attempt {attempt}");
    }
}
