//! Tests of tasks that are split while they run.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use filch_exec::{Divisible, DivisibleKind, Functions, Progress, Reduce, Report};
use filch_types::manifest::{Program, Step};
use filch_types::ranges::Range;
use filch_types::template::Template;
use filch_types::{BlobId, BlobRef, Cause, Content, Manifest, limits};

use crate::world::{LIMIT, With, World, batch, function};

tests![
    parts_add_up_to_the_whole,
    long_parts_are_blobs,
    what_is_nearly_done_says_so_once,
    who_does_not_run_gives_nothing,
    what_ends_where_it_is_goes_on_elsewhere,
    what_has_not_begun_ends_with_everything_left,
    a_part_that_cannot_be_stored_stays_here,
    stop_answers_every_call,
    a_panic_anywhere_fails_the_task_only,
    functions_that_break_their_promise_fail,
    time_limits_are_seen,
    batches_that_cannot_be_bounce,
    one_name_is_one_function,
];

/// Lets a function's steps pass one by one, so that a test decides what happens between them.
#[derive(Default)]
pub struct Gate {
    state: Mutex<GateState>,
    moved: Condvar,
}

#[derive(Default)]
struct GateState {
    permits: u64,
    open: bool,
    waiting: bool,
}

impl Gate {
    fn pass(&self) {
        let mut s = self.state.lock().unwrap();
        s.waiting = true;
        self.moved.notify_all();
        s = self.moved.wait_timeout_while(s, LIMIT, |s| s.permits == 0 && !s.open).unwrap().0;
        s.permits = s.permits.saturating_sub(1);
        s.waiting = false;
    }
    /// Waits until a step is waiting.
    fn reached(&self) {
        let s = self
            .moved
            .wait_timeout_while(self.state.lock().unwrap(), LIMIT, |s| !s.waiting)
            .unwrap()
            .0;
        assert!(s.waiting, "a step begins");
    }
    /// Lets one step pass and waits until the next one begins.
    fn step(&self) {
        self.reached();
        let mut s = self.state.lock().unwrap();
        (s.permits, s.waiting) = (1, false);
        self.moved.notify_all();
        drop(s);
        self.reached();
    }
    fn open(&self) {
        self.state.lock().unwrap().open = true;
        self.moved.notify_all();
    }
}

/// A function that counts the numbers of a range and finds the largest. Arguments: how many numbers,
/// the kind of failure, and additional bytes of a packed part.
struct Numbers(Arc<Gate>);

struct Part {
    gate: Arc<Gate>,
    lo: u64,
    hi: u64,
    seen: Vec<u64>,
    wrong: String,
    padding: usize,
}

impl Part {
    fn packed(&self, lo: u64, hi: u64) -> Vec<u8> {
        let mut bytes = format!("{lo} {hi} {} {} ", self.wrong, self.padding).into_bytes();
        bytes.resize(bytes.len() + self.padding, b' ');
        bytes
    }
}

impl Divisible for Part {
    fn process(&mut self, budget: u64) -> Result<Progress, String> {
        if self.wrong != "free" {
            self.gate.pass();
        }
        match self.wrong.as_str() {
            "process" => panic!("on purpose in process"),
            "error" => return Err("as it was told".into()),
            "idle" => return Ok(Progress::More(0)),
            _ => {}
        }
        let budget = if self.wrong == "free" { budget } else { 1 };
        let n = budget.min(self.hi - self.lo);
        if n > 0 {
            self.lo += n;
            self.seen = vec![self.seen[0] + n, self.lo - 1];
        }
        Ok(if self.lo == self.hi { Progress::Done(n) } else { Progress::More(n) })
    }
    fn split(&mut self, least: u64) -> Option<Vec<u8>> {
        assert!(self.wrong != "split", "on purpose in split");
        let half = (self.hi - self.lo) / 2;
        if half == 0 || half < least {
            return None;
        }
        let gift = self.packed(self.hi - half, self.hi);
        self.hi -= half;
        Some(gift)
    }
    fn pack(&self) -> Vec<u8> {
        assert!(self.wrong != "pack", "on purpose in pack");
        self.packed(self.lo, self.hi)
    }
    fn tally(&self) -> Vec<u64> {
        assert!(self.wrong != "tally", "on purpose in tally");
        if self.wrong == "short" { vec![1] } else { self.seen.clone() }
    }
    fn left(&self) -> u64 {
        self.hi - self.lo
    }
}

impl DivisibleKind for Numbers {
    fn name(&self) -> &str {
        "numbers"
    }
    fn reduce(&self) -> Vec<Reduce> {
        vec![Reduce::Sum, Reduce::Max]
    }
    fn start(&self, args: &[String]) -> Result<Box<dyn Divisible>, String> {
        let [n, wrong, padding] = args else { return Err("numbers: give three arguments".into()) };
        assert!(wrong != "start", "on purpose in start");
        self.unpack(format!("0 {n} {wrong} {padding} ").as_bytes())
    }
    fn unpack(&self, part: &[u8]) -> Result<Box<dyn Divisible>, String> {
        let text = str::from_utf8(part).map_err(|e| e.to_string())?;
        let words: Vec<&str> = text.split_whitespace().collect();
        let [lo, hi, wrong, padding] = words[..] else { return Err("numbers: no part".into()) };
        assert!(wrong != "unpack", "on purpose in unpack");
        let number = |w: &str| w.parse::<u64>().map_err(|e| e.to_string());
        let (lo, hi, padding) = (number(lo)?, number(hi)?, number(padding)? as usize);
        Ok(Box::new(Part {
            gate: self.0.clone(),
            lo,
            hi,
            seen: vec![0, 0],
            wrong: wrong.to_owned(),
            padding,
        }))
    }
}

/// Returns a node with the function `numbers`.
fn world() -> (World, Arc<Gate>) {
    let gate = Arc::new(Gate::default());
    let kind = Numbers(gate.clone());
    let world = World::knowing(|h| {
        h.divisible(kind);
    });
    (world, gate)
}

fn divisible(name: &str, args: &[&str], reduce: &[Reduce]) -> Step {
    let args = args.iter().map(|a| Template::literal(*a)).collect();
    Step::new(Program::Divisible { name: name.into(), args, reduce: reduce.to_vec() })
}

fn numbers(n: u64, wrong: &str, padding: usize) -> Arc<Manifest> {
    divisible(
        "numbers",
        &[&n.to_string(), wrong, &padding.to_string()],
        &[Reduce::Sum, Reduce::Max],
    )
    .job()
}

/// Starts task 0 or a part of it.
fn start(w: &World, launch: u64, manifest: &Arc<Manifest>, slot: u16, part: Option<Content>) {
    let mut b = batch(launch, manifest, Range::new(0, 1));
    (b.slot, b.part) = (slot, part);
    w.exec.start(b);
}

#[track_caller]
fn tally(report: Report) -> (u64, Vec<u64>, Option<Content>) {
    let Report::DivisionEnded { launch, tally, rest, .. } = report else { panic!("{report:?}") };
    (launch, tally, rest)
}

#[track_caller]
fn split(report: Report) -> (u64, u64, Option<Content>) {
    let Report::Split { launch, ask, part } = report else { panic!("{report:?}") };
    (launch, ask, part)
}

#[track_caller]
fn failure(report: Report) -> String {
    let Report::DivisionFailed { cause: Cause::Function(why), text, .. } = report else {
        panic!("{report:?}")
    };
    assert_eq!(why, text);
    why
}

fn parts_add_up_to_the_whole() {
    let (w, gate) = world();
    start(&w, 1, &numbers(100, "ok", 0), 0, None);
    gate.step();
    w.exec.split(1, 7, Duration::ZERO);
    w.exec.split(1, 8, Duration::ZERO);
    gate.step();
    let (launch, ask, part) = split(w.report());
    assert_eq!((launch, ask), (1, 7), "in the order of the calls");
    let (_, 8, Some(second)) = split(w.report()) else { panic!() };
    // The requested time is more than the rest takes.
    w.exec.split(1, 9, Duration::from_secs(3600));
    gate.step();
    assert_eq!(split(w.report()), (1, 9, None));
    gate.open();
    let (_, mine, None) = tally(w.report()) else { panic!() };
    let m = numbers(100, "ok", 0);
    start(&w, 2, &m, 1, part);
    let (2, first, None) = tally(w.report()) else { panic!() };
    start(&w, 3, &m, 0, Some(second));
    let (3, second, None) = tally(w.report()) else { panic!() };
    assert_eq!(mine[0] + first[0] + second[0], 100);
    assert_eq!(first[1], 99, "the largest");
    assert!([&mine, &second].iter().all(|t| t[1] < 99));
}

fn what_is_nearly_done_says_so_once() {
    let (w, gate) = world();
    start(&w, 1, &numbers(3, "ok", 0), 0, None);
    gate.open();
    assert_eq!(w.any_report(), Report::EndsSoon { launch: 1 });
    assert_eq!(tally(w.any_report()).0, 1);
}

fn long_parts_are_blobs() {
    let (w, gate) = world();
    let m = numbers(10, "ok", limits::INLINE_OUTPUT);
    start(&w, 1, &m, 0, None);
    gate.reached();
    w.exec.split(1, 1, Duration::ZERO);
    gate.step();
    let (_, _, Some(part @ Content::Blob(..))) = split(w.report()) else {
        panic!("too long to travel inside")
    };
    gate.open();
    let (_, mine, _) = tally(w.report());
    start(&w, 2, &m, 0, Some(part));
    let (_, theirs, _) = tally(w.report());
    assert_eq!((mine[0] + theirs[0], theirs[1]), (10, 9));
    // A missing blob is the fault of this node.
    start(&w, 3, &m, 0, Some(Content::Blob(BlobRef { id: BlobId([9; 32]), len: 5 })));
    assert!(matches!(w.report(), Report::Bounced { launch: 3, .. }));
}

fn who_does_not_run_gives_nothing() {
    let (mut w, gate) = world();
    w.exec.split(99, 1, Duration::ZERO);
    assert_eq!(split(w.report()), (99, 1, None), "never heard of");
    start(&w, 1, &numbers(3, "ok", 0), 0, None);
    start(&w, 2, &numbers(3, "ok", 0), 0, None);
    gate.reached();
    w.exec.split(2, 2, Duration::ZERO);
    assert_eq!(split(w.report()), (2, 2, None), "waits in the slot");
    gate.open();
    assert_eq!((tally(w.report()).0, tally(w.report()).0), (1, 2));
    w.exec.split(2, 3, Duration::ZERO);
    assert_eq!(split(w.report()), (2, 3, None), "has ended");
    w.exec.checkpoint(2);
    let sleeping = function("sleep", &["1h"]).job();
    let launch = w.start(&sleeping, Range::new(0, 1));
    crate::world::eventually("it runs", || !w.exec.running().is_empty());
    w.exec.split(launch, 4, Duration::ZERO);
    assert_eq!(split(w.report()), (launch, 4, None), "cannot be split");
    w.exec.stop(launch);
    assert!(matches!(w.report(), Report::Bounced { .. }));
}

fn what_ends_where_it_is_goes_on_elsewhere() {
    let (w, gate) = world();
    let m = numbers(10, "ok", 0);
    start(&w, 1, &m, 0, None);
    gate.step();
    gate.step();
    w.exec.checkpoint(1);
    gate.open();
    let (1, first, Some(rest)) = tally(w.report()) else { panic!() };
    assert_eq!(first, [3, 2], "the step that was begun counts");
    start(&w, 2, &m, 1, Some(rest));
    assert_eq!(
        tally(w.report()),
        (2, vec![7, 9], None),
        "a later part does not inherit the wish to end"
    );
}

fn what_has_not_begun_ends_with_everything_left() {
    let (w, gate) = world();
    let m = numbers(4, "ok", 0);
    start(&w, 1, &m, 0, None);
    start(&w, 2, &m, 0, None);
    gate.reached();
    w.exec.checkpoint(2);
    gate.open();
    assert_eq!(tally(w.report()), (1, vec![4, 3], None));
    let (2, none, Some(rest)) = tally(w.report()) else { panic!() };
    assert_eq!(none, [0, 0]);
    start(&w, 3, &m, 0, Some(rest));
    assert_eq!(tally(w.report()), (3, vec![4, 3], None));
}

fn a_part_that_cannot_be_stored_stays_here() {
    for (full, padding) in [(true, limits::INLINE_OUTPUT), (false, limits::MAX_PART)] {
        let (w, gate) = world();
        w.store.full.store(full, Ordering::Relaxed);
        start(&w, 1, &numbers(10, "ok", padding), 0, None);
        gate.reached();
        for ask in 1..=3 {
            w.exec.split(1, ask, Duration::ZERO);
            gate.step();
            assert_eq!(split(w.report()), (1, ask, None));
        }
        w.exec.checkpoint(1);
        gate.open();
        assert_eq!(tally(w.report()), (1, vec![10, 9], None), "nothing is lost or kept");
    }
}

fn stop_answers_every_call() {
    let (w, gate) = world();
    start(&w, 1, &numbers(10, "ok", 0), 0, None);
    gate.reached();
    w.exec.split(1, 1, Duration::ZERO);
    w.exec.split(1, 2, Duration::ZERO);
    w.exec.stop(1);
    gate.open();
    assert_eq!(split(w.report()), (1, 1, None));
    assert_eq!(split(w.report()), (1, 2, None));
    assert!(
        matches!(w.report(), Report::Bounced { launch: 1, tasks, .. } if tasks == Range::new(0, 1))
    );
}

fn a_panic_anywhere_fails_the_task_only() {
    let (w, gate) = world();
    gate.open();
    for wrong in ["start", "process", "tally", "unpack"] {
        start(&w, 1, &numbers(2, wrong, 0), 0, None);
        assert_eq!(failure(w.report()), format!("panicked: on purpose in {wrong}"));
    }
    let (w, gate) = world();
    start(&w, 2, &numbers(9, "split", 0), 0, None);
    gate.reached();
    w.exec.split(2, 5, Duration::ZERO);
    gate.open();
    assert_eq!(split(w.report()), (2, 5, None), "answered all the same");
    assert_eq!(failure(w.report()), "panicked: on purpose in split");
    let (w, gate) = world();
    start(&w, 3, &numbers(9, "pack", 0), 0, None);
    gate.reached();
    w.exec.checkpoint(3);
    gate.open();
    assert_eq!(failure(w.report()), "panicked: on purpose in pack");
    start(&w, 4, &numbers(9, "ok", 0), 0, None);
    assert_eq!(tally(w.report()).1, [9, 8], "the slot lives");
}

fn functions_that_break_their_promise_fail() {
    let (w, gate) = world();
    gate.open();
    for (wrong, want) in [
        ("error", "as it was told"),
        ("idle", "made no progress"),
        ("short", "1 numbers instead of 2"),
    ] {
        start(&w, 1, &numbers(5, wrong, 0), 0, None);
        let why = failure(w.report());
        assert!(why.contains(want), "{why}");
    }
    start(&w, 2, &divisible("numbers", &["5", "ok", "0"], &[Reduce::Sum]).job(), 0, None);
    let why = failure(w.report());
    assert!(why.contains("by sum, max, the job by sum"), "{why}");
    start(&w, 3, &numbers(5, "ok", 0), 0, Some(Content::Inline(b"junk".to_vec())));
    assert_eq!(failure(w.report()), "numbers: no part");
}

fn time_limits_are_seen() {
    let (w, _gate) = world();
    start(
        &w,
        1,
        &divisible("numbers", &["18000000000000000000", "free", "0"], &[Reduce::Sum, Reduce::Max])
            .limits(30, 0)
            .job(),
        0,
        None,
    );
    assert!(matches!(w.report(), Report::DivisionFailed { launch: 1, cause: Cause::TimedOut, .. }));
}

fn batches_that_cannot_be_bounce() {
    let (w, gate) = world();
    gate.open();
    let mut step = divisible("numbers", &["5", "ok", "0"], &[Reduce::Sum, Reduce::Max]);
    step = step.array(0, 1, 3);
    w.exec.start(batch(1, &step.job(), Range::new(0, 3)));
    assert!(
        matches!(w.report(), Report::Bounced { launch: 1, tasks, .. } if tasks == Range::new(0, 3))
    );
    start(&w, 2, &function("noop", &[]).job(), 0, Some(Content::default()));
    assert!(matches!(w.report(), Report::Bounced { launch: 2, .. }));
    start(&w, 3, &divisible("unheard-of", &[], &[Reduce::Sum]).job(), 0, None);
    assert!(
        matches!(w.report(), Report::Bounced { launch: 3, why, .. } if why.contains("`unheard-of`"))
    );
    start(&w, 4, &numbers(5, "ok", 0), 9, None);
    assert!(matches!(w.report(), Report::Bounced { launch: 4, .. }));
}

fn one_name_is_one_function() {
    let mut h = Functions::builtin();
    assert!(h.names().any(|n| n == "uts") && h.kinds().get("uts").is_some());
    h.register("uts", |_| Ok(Vec::new()));
    assert!(h.kinds().get("uts").is_none());
    h.divisible(filch_exec::Uts);
    assert_eq!((h.names().filter(|n| *n == "uts").count(), h.kinds().names().count()), (1, 1));
    let some = h.only(&["uts".to_owned(), "noop".to_owned()]);
    assert_eq!(some.names().collect::<Vec<_>>(), ["noop", "uts"]);
}
