//! The calls that have no result yet. Those whose arguments are plain values and results of other calls wait here for these results. Whatever
//! else can happen is left to Python (`_graph.py`), which gets such a call back.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use filch_client::types::{BlobRef, JobId, limits};
use filch_client::{Call, Ending, News};

use crate::ticket::{CallResult, Callee, Place, Record};

/// First bytes of data that name results, as in `_worker.py`, and of results that are more than a pickle.
const ASKED: &[u8] = b"filchask";
const MARK: &[u8] = b"filch";
/// Time for which calls whose results are there gather: for each call that the node has, and at most.
const EACH: Duration = Duration::from_micros(250);
const MAX_GATHERING: Duration = Duration::from_millis(500);
/// From so many waiting calls on, all are sent if one is wanted at once: one by one, each would be a job.
const MANY: usize = 1000;
/// From so many calls without a result on, none waits here: the node keeps them.
const MOST: usize = 20_000;

/// What Python has to hear.
pub enum Line {
    /// The node has a call.
    Sent(u64, Place),
    /// A call has written to stdout and stderr.
    Printed(u64, Vec<u8>, Vec<u8>),
    Done(u64, Ending),
    /// A call needs a future, for the news that follow.
    Adopt(Arc<Record>),
    /// A call fails, and one that needs its result is sent already, and will tell of that.
    PassedOn(u64),
    /// A call that Python has to look after, with its data, and whether it is wanted at once.
    Back {
        record: Arc<Record>,
        uses: Vec<Arc<Record>>,
        data: Vec<u8>,
        is_hurried: bool,
    },
}

/// A call that is to be sent now.
pub type Ready = (Arc<Callee>, Box<Call>);

enum Stage {
    /// It waits for results, or if it is hurried only until the node has the calls that make them.
    Held {
        data: Vec<u8>,
        is_hurried: bool,
    },
    /// Python has got it back.
    Back,
    Sending,
    Sent(Place),
}

struct Open {
    record: Arc<Record>,
    stage: Stage,
    /// Calls whose results it needs. Their files last as long as they do.
    uses: Vec<Arc<Record>>,
    /// Calls that need its result.
    then: Vec<u64>,
}

/// Puts numbers that follow each other side by side in a table, where the processor's cache has them.
#[derive(Default)]
struct InOrder(u64);

impl Hasher for InOrder {
    fn write(&mut self, _: &[u8]) {}
    fn write_u64(&mut self, number: u64) {
        // The table tells neighbours apart by the highest seven bits.
        self.0 = number ^ (number << 57);
    }
    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Default)]
pub struct Graph {
    open: HashMap<u64, Box<Open>, BuildHasherDefault<InOrder>>,
    /// Number of those that the node has.
    sent: usize,
    /// Those that can be sent, since when, and whether they must not wait for more.
    ready: Vec<Ready>,
    since: Option<Instant>,
    is_urgent: bool,
    /// False if no call here waits for results.
    has_patient: bool,
    /// The job that was named last, as text.
    named: Option<(JobId, String)>,
}

impl Graph {
    /// Returns the number of calls without a result, and of those among them that the node does not have yet.
    pub fn counts(&self) -> (usize, usize) {
        (self.open.len(), self.open.len().saturating_sub(self.sent))
    }

    /// Notes a call that is sent now. Returns its record, which is another one if it has waited here before.
    pub fn begin(&mut self, record: &Arc<Record>) -> Arc<Record> {
        let (uses, then) = Default::default();
        let new = || Box::new(Open { record: record.clone(), stage: Stage::Sending, uses, then });
        let open = self.open.entry(record.number).or_insert_with(new);
        open.stage = Stage::Sending;
        open.record.clone()
    }

    /// Keeps a call until the results are there that it needs. Returns false if only Python can get one of them.
    pub fn hold(&mut self, record: &Arc<Record>, uses: Vec<Arc<Record>>, data: Vec<u8>) -> bool {
        let is_known = |used: &Arc<Record>| match used.end() {
            Some((_, result)) => !matches!(result, CallResult::Other),
            // It may be of another session.
            None => self.open.contains_key(&used.number),
        };
        if !uses.iter().all(is_known) {
            return false;
        }
        let (mut waits, is_hurried) = (false, self.open.len() >= MOST);
        if is_hurried && self.has_patient {
            self.hurry(None);
        }
        self.has_patient = !is_hurried;
        for used in &uses {
            if let Some(open) = self.open.get_mut(&used.number) {
                open.then.reserve_exact(usize::from(open.then.is_empty()));
                open.then.push(record.number);
                waits = true;
            }
        }
        let stage = Stage::Held { data, is_hurried };
        self.open.insert(
            record.number,
            Box::new(Open { record: record.clone(), stage, uses, then: Vec::new() }),
        );
        if !waits || is_hurried {
            self.is_urgent |= self.advance(record.number);
        }
        true
    }

    /// Returns the record of a call without a result, and its task if it is sent.
    pub fn find(&self, number: u64) -> Option<(&Arc<Record>, Option<Place>)> {
        self.open.get(&number).map(|open| (&open.record, open.place()))
    }

    /// Returns the calls that have no result.
    pub fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.open.values().map(|open| &open.record)
    }

    /// Returns the jobs of those that the node has.
    pub fn jobs(&self) -> BTreeSet<JobId> {
        self.open.values().filter_map(|open| Some(open.place()?.0)).collect()
    }

    /// Returns whether another call needs the result of this one.
    pub fn is_needed(&self, number: u64) -> bool {
        self.find(number).is_some_and(|(record, _)| record.is_needed.load(Ordering::Relaxed))
    }

    /// Takes news, and adds to `lines` what Python has to hear of them.
    pub fn hear(&mut self, news: News, lines: &mut Vec<Line>) {
        match news {
            News::Sent { job, calls } => {
                calls.into_iter().for_each(|(task, id)| self.is_sent(id, (job, task), lines));
            }
            News::Printed { id, stdout, stderr } => lines.push(Line::Printed(id, stdout, stderr)),
            News::Done { id, ending } => {
                let Some(open) = self.open.get(&id) else {
                    return lines.push(Line::Done(id, ending));
                };
                let (is_watched, result) = (open.record.future.get().is_some(), result_of(&ending));
                let is_usual = !matches!(result, CallResult::Other);
                if !is_watched && !is_usual {
                    lines.push(Line::Adopt(open.record.clone()));
                }
                let is_sent = |next| {
                    let stage = self.open.get(next).map(|next| &next.stage);
                    matches!(stage, Some(Stage::Sending | Stage::Sent(_)))
                };
                if !is_usual && open.then.iter().any(is_sent) {
                    lines.push(Line::PassedOn(id));
                }
                lines.extend((is_watched || !is_usual).then_some(Line::Done(id, ending)));
                self.end(id, result, lines);
            }
        }
    }

    /// Notes that the node has a call.
    fn is_sent(&mut self, id: u64, place: Place, lines: &mut Vec<Line>) {
        let Some(open) = self.open.get_mut(&id) else { return lines.push(Line::Sent(id, place)) };
        self.sent += usize::from(open.place().is_none());
        open.stage = Stage::Sent(place);
        if open.record.future.get().is_some() {
            lines.push(Line::Sent(id, place));
        }
        for at in 0..open.then.len() {
            let next = self.open.get(&id).and_then(|open| open.then.get(at).copied());
            self.is_urgent |= next.is_some_and(|next| self.advance(next));
        }
    }

    /// Ends a call. Adds to `lines` the calls that cannot get its result here.
    pub fn end(&mut self, number: u64, result: CallResult, lines: &mut Vec<Line>) {
        let Some(open) = self.open.remove(&number) else { return };
        let is_usual = !matches!(result, CallResult::Other);
        self.sent -= usize::from(open.place().is_some());
        let _ = open.record.end.set(Box::new((open.place(), result)));
        for number in open.then {
            if is_usual {
                self.advance(number);
            } else {
                lines.extend(self.recall(number));
            }
        }
    }

    /// Gives back a call that still waits.
    pub fn recall(&mut self, number: u64) -> Option<Line> {
        let open = self.open.get_mut(&number)?;
        let Stage::Held { data, is_hurried } = &mut open.stage else { return None };
        let (data, is_hurried) = (std::mem::take(data), *is_hurried);
        open.stage = Stage::Back;
        let (record, uses) = (open.record.clone(), std::mem::take(&mut open.uses));
        Some(Line::Back { record, uses, data, is_hurried })
    }

    /// Sends these calls, or all, without waiting for the results that they need, and those on the way to them. Returns those of them that
    /// Python has got back.
    pub fn hurry(&mut self, numbers: Option<Vec<u64>>) -> Vec<Arc<Record>> {
        let waits = |number: &u64| self.open.get(number).is_some_and(|open| open.is_patient());
        let few = |some: &Vec<u64>| self.counts().1 < MANY || !some.iter().any(waits);
        let mut left = numbers.filter(few).unwrap_or_else(|| self.open.keys().copied().collect());
        let (mut hurried, mut back) = (Vec::new(), Vec::new());
        while let Some(number) = left.pop() {
            let Some(open) = self.open.get_mut(&number) else { continue };
            match &mut open.stage {
                Stage::Held { is_hurried: is @ false, .. } => {
                    *is = true;
                    hurried.push(number);
                    left.extend(open.uses.iter().map(|used| used.number));
                }
                Stage::Back => back.push(open.record.clone()),
                _ => {}
            }
        }
        hurried.sort_unstable();
        for number in hurried {
            self.advance(number);
        }
        self.is_urgent = true;
        back
    }

    /// Makes a call ready if it need not wait any more. Returns whether it does so.
    fn advance(&mut self, number: u64) -> bool {
        let Some(Open { stage: Stage::Held { is_hurried, data }, uses, .. }) =
            self.open.get(&number).map(Box::as_ref)
        else {
            return false;
        };
        let place = |used: &Record| self.open.get(&used.number).and_then(|open| open.place());
        let is_known =
            |used: &Arc<Record>| used.end().is_some() || *is_hurried && place(used).is_some();
        if !uses.iter().all(is_known) {
            return false;
        }
        let (mut list, mut after) =
            (Vec::with_capacity(96 + data.len()), Vec::with_capacity(uses.len()));
        list.extend(ASKED.iter().chain(&[0; 4]));
        for (n, used) in uses.iter().enumerate() {
            list.push(if n == 0 { b'[' } else { b',' });
            let _ = match (used.end(), place(used)) {
                (Some((_, CallResult::Short(value))), _) => {
                    write!(list, r#"{{"base64":"{}"}}"#, BASE64.encode(value))
                }
                (Some((Some((job, _)), CallResult::Left(blob))), _) => {
                    list.write_all(left(*job, *blob).as_bytes())
                }
                (None, Some((job, task))) => {
                    after.push(job);
                    let known = self.named.take().filter(|(known, _)| *known == job);
                    let (_, job) =
                        self.named.insert(known.unwrap_or_else(|| (job, job.to_string())));
                    write!(list, r#"["{job}",{task},{}]"#, task.saturating_add(1))
                }
                _ => return false,
            };
        }
        list.push(b']');
        after.sort_unstable();
        after.dedup();
        self.open
            .get_mut(&number)
            .and_then(|open| open.send(list, after))
            .into_iter()
            .for_each(|ready| self.ready.push(ready));
        self.since.get_or_insert_with(Instant::now);
        true
    }

    /// Returns whether calls are ready that must not wait for more.
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Returns the time until `take_ready` has calls, if some gather. They do so as long as the node has more others: results come few at a time,
    /// and a job for each few would cost more than its calls.
    pub fn gathers(&self) -> Option<Duration> {
        let more = if self.is_urgent { 0 } else { self.sent.saturating_sub(self.ready.len()) };
        let enough = EACH.saturating_mul(u32::try_from(more).unwrap_or(u32::MAX));
        Some(enough.min(MAX_GATHERING).saturating_sub(self.since?.elapsed()))
    }

    /// Takes the calls that are to be sent now.
    pub fn take_ready(&mut self) -> Vec<Ready> {
        let is_due = self.gathers().is_some_and(|left| left.as_millis() == 0);
        self.is_urgent = false;
        if !is_due {
            return Vec::new();
        }
        self.since = None;
        std::mem::take(&mut self.ready)
    }
}

impl Open {
    fn place(&self) -> Option<Place> {
        if let Stage::Sent(place) = self.stage { Some(place) } else { None }
    }

    fn is_patient(&self) -> bool {
        matches!(self.stage, Stage::Held { is_hurried: false, .. })
    }

    /// Returns the call, with a list of the results that it names before its data. The length of that list is still to be written.
    fn send(&mut self, mut list: Vec<u8>, after: Vec<JobId>) -> Option<Ready> {
        let Stage::Held { data, .. } = std::mem::replace(&mut self.stage, Stage::Sending) else {
            return None;
        };
        let (head, rest) = list.split_at_mut_checked(ASKED.len() + 4)?;
        *head.last_chunk_mut()? = u32::try_from(rest.len()).ok()?.to_le_bytes();
        list.extend(data);
        let (id, made) = (self.record.number, self.record.made.to_string());
        let call = Call { id, made, data: list, after, ..Call::default() };
        Some((self.record.function.clone(), Box::new(call)))
    }
}

fn result_of(ending: &Ending) -> CallResult {
    match ending {
        Ending::Value(value)
            if value.len() <= limits::INLINE_OUTPUT && !value.starts_with(MARK) =>
        {
            CallResult::Short(value.clone())
        }
        Ending::Left(_, blob) => CallResult::Left(*blob),
        _ => CallResult::Other,
    }
}

/// Returns how the data of a call name a result that has stayed on the node.
pub fn left(job: JobId, blob: BlobRef) -> String {
    format!(r#"{{"job":"{job}","blob":{{"id":"{}","len":{}}}}}"#, blob.id, blob.len)
}
