//! Makes a job of some tasks of another one. If steps use each other's files, those of tasks that do not run
//! again become inputs.

use std::collections::BTreeMap;

use filch_types::codec::CodecError;
use filch_types::items::{Reader, Writer};
use filch_types::manifest::{Edge, EdgeKind, Generator, InFile, Program, Step};
use filch_types::ranges::{Range, RangeSet};
use filch_types::{BlobId, JobId, JobSpec, Nonce};

/// Maximum number of old files that are inputs of a whole step. More of them go into an item list.
const SHARED: usize = 256;

/// Job that repeats some tasks of another one, with its item lists.
pub struct Retry {
    pub spec: JobSpec,
    pub lists: Vec<Vec<u8>>,
}

/// Function that gets each input file which the tasks had before, and may replace it.
pub type InputVisitor<'a> = dyn FnMut(&mut InFile) + 'a;

/// Output files of old tasks, by the index of the task.
pub type Left = BTreeMap<u32, Vec<InFile>>;

/// End of the nonce of a retry whose files somebody on another machine has named.
const FOREIGN: [u8; 4] = *b"else";

/// Returns the nonce of the job that repeats tasks of `old`. `which` says what it repeats.
pub fn nonce(old: JobId, which: &str, foreign: bool) -> Nonce {
    let mut nonce = [0; 16];
    nonce[..8].copy_from_slice(mark(&old));
    nonce[8..12].copy_from_slice(&BlobId::of(which.as_bytes()).0[..4]);
    nonce[12..].copy_from_slice(&if foreign { FOREIGN } else { [0; 4] });
    Nonce(nonce)
}

/// Returns true for the nonce of a retry of a job from elsewhere.
pub fn is_foreign(nonce: &Nonce) -> bool {
    nonce.0.ends_with(&FOREIGN)
}

/// Returns true if retries with these nonces say that they repeat the same, whichever nodes took them.
pub fn are_alike(a: &Nonce, b: &Nonce) -> bool {
    a.0[..12] == b.0[..12]
}

/// Returns the bytes with which the nonces of all retries of a job begin.
pub fn mark(old: &JobId) -> &[u8] {
    &old.0[..8]
}

/// Returns the [`mark`] of the job that a retry repeats.
pub fn origin(nonce: &Nonce) -> &[u8] {
    &nonce.0[..8]
}

/// Returns true if a job with this nonce repeats tasks of `old`.
pub fn repeats(nonce: &Nonce, old: JobId) -> bool {
    origin(nonce) == mark(&old)
}

/// Returns true if tasks wait for each other one by one.
fn is_each(edge: &Edge) -> bool {
    edge.kind == EdgeKind::Elementwise
}

/// Returns the tasks of each step, by their indices in the job.
fn ranges(job: &JobSpec) -> Vec<Range> {
    (0..job.steps.len()).map(|step| job.step_range(step)).collect()
}

/// Returns the tasks for which a task of `step` waits, as far as they are in `set`.
fn shifted(set: &RangeSet, from: Range, to: Range) -> RangeSet {
    let shift = |r: Range| Range::new(r.lo - from.lo + to.lo, r.hi - from.lo + to.lo);
    set.overlapping(from).map(shift).collect()
}

/// Returns these tasks and all that wait for one of them.
pub fn with_dependents(job: &JobSpec, tasks: &RangeSet) -> RangeSet {
    let ranges = ranges(job);
    let mut all = tasks.clone();
    for (step, range) in job.steps.iter().zip(&ranges) {
        for edge in &step.needs {
            let Some(source) = ranges.get(usize::from(edge.step)) else { continue };
            if is_each(edge) {
                shifted(&all, *source, *range).iter().for_each(|r| all.insert(r));
            } else if all.overlapping(*source).next().is_some() {
                all.insert(*range);
            }
        }
    }
    all
}

/// Returns the tasks that do not run again and whose output files others need.
pub fn sources(job: &JobSpec, tasks: &RangeSet) -> RangeSet {
    let ranges = ranges(job);
    let mut all = RangeSet::default();
    for (step, range) in job.steps.iter().zip(&ranges) {
        for edge in step.needs.iter().filter(|edge| edge.files) {
            let Some(source) = ranges.get(usize::from(edge.step)) else { continue };
            if is_each(edge) {
                shifted(tasks, *range, *source).iter().for_each(|r| all.insert(r));
            } else if tasks.overlapping(*range).next().is_some() {
                all.insert(*source);
            }
        }
    }
    tasks.iter().for_each(|r| all.remove(r));
    all
}

/// Makes a job that repeats `tasks`, which must include all that wait for one of them. `lists` are the old
/// item lists, in the order of the steps that have one, and `left` the output files of the tasks that
/// [`sources`] names.
pub fn retry(
    old: &JobSpec,
    lists: &[Vec<u8>],
    tasks: &RangeSet,
    left: &Left,
    look: &mut InputVisitor<'_>,
) -> Result<Retry, CodecError> {
    let mut out = Retry {
        // Items may have inputs now: without a count of the blobs, nodes look at all of them.
        spec: JobSpec { steps: Vec::new(), after: Vec::new(), closure_blobs: 0, ..old.clone() },
        lists: Vec::new(),
    };
    let ranges = ranges(old);
    let mut lists = lists.iter();
    // For each old step, the new steps with their tasks.
    let mut went: Vec<Vec<(u16, RangeSet)>> = Vec::new();
    for (step, range) in old.steps.iter().zip(&ranges) {
        let list = step.tasks.list().and_then(|_| lists.next()).map(Reader::new).transpose()?;
        let mut new = Vec::new();
        for (each, chosen) in parts(step, *range, tasks, &ranges, &went) {
            let part = RepeatedStep { step, range: *range, list: &list, each, chosen: &chosen };
            let index = u16::try_from(out.spec.steps.len()).unwrap_or(u16::MAX);
            part.add(&mut out, &ranges, &went, left, look)?;
            new.push((index, chosen));
        }
        went.push(new);
    }
    if let Some(limits) = &mut out.spec.limits {
        let old = std::mem::take(&mut limits.priorities);
        let each = old.iter().zip(&went);
        limits.priorities = each.flat_map(|(p, new)| std::iter::repeat_n(*p, new.len())).collect();
    }
    Ok(out)
}

/// Divides the repeated tasks of a step: those that follow tasks of a new step one by one, with
/// that step, and the others.
fn parts(
    step: &Step,
    range: Range,
    tasks: &RangeSet,
    ranges: &[Range],
    went: &[Vec<(u16, RangeSet)>],
) -> Vec<(Option<u16>, RangeSet)> {
    let mut rest: RangeSet = tasks.overlapping(range).collect();
    let mut parts = Vec::new();
    if let Some(edge) = step.needs.iter().find(|edge| is_each(edge)) {
        let source = ranges.get(usize::from(edge.step)).copied().unwrap_or(range);
        for (index, of) in went.get(usize::from(edge.step)).into_iter().flatten() {
            let same = shifted(of, source, range);
            same.iter().for_each(|r| rest.remove(r));
            parts.push((Some(*index), same));
        }
    }
    parts.push((None, rest));
    parts.retain(|(_, chosen)| !chosen.is_empty());
    parts
}

/// Repeated tasks of one old step that become one new step.
struct RepeatedStep<'a> {
    step: &'a Step,
    range: Range,
    list: &'a Option<Reader<&'a Vec<u8>>>,
    /// New step that the tasks follow one by one.
    each: Option<u16>,
    chosen: &'a RangeSet,
}

impl RepeatedStep<'_> {
    fn add(
        &self,
        out: &mut Retry,
        ranges: &[Range],
        went: &[Vec<(u16, RangeSet)>],
        left: &Left,
        look: &mut InputVisitor<'_>,
    ) -> Result<(), CodecError> {
        let (mut needs, mut shared, mut own) = (Vec::new(), Vec::new(), None);
        for edge in &self.step.needs {
            let source = usize::from(edge.step);
            let range = ranges.get(source).copied().unwrap_or(self.range);
            match (is_each(edge), self.each) {
                (true, Some(step)) => needs.push(Edge { step, ..*edge }),
                (true, None) => own = edge.files.then_some(range).or(own),
                (false, _) => {
                    let new = went.get(source).into_iter().flatten();
                    needs.extend(new.map(|(step, _)| Edge { step: *step, ..*edge }));
                    if edge.files {
                        let old = left.range(range.lo..range.hi);
                        shared.extend(old.flat_map(|(_, files)| files.iter().cloned()));
                    }
                }
            }
        }
        // The inputs of a task replace those of its step, and files of earlier steps must replace both.
        let has_inputs = |list: &Reader<&Vec<u8>>| {
            let mut numbers =
                self.chosen.iter().flat_map(|r| r.lo..r.hi).map(|n| n - self.range.lo);
            numbers.any(|number| list.get(number).is_ok_and(|item| !item.inputs.is_empty()))
        };
        // The inputs of a step are in the directory of its worker, not in that of a task.
        let in_items = matches!(self.step.program, Program::Worker { .. })
            || self.list.as_ref().is_some_and(has_inputs)
            || shared.len() > SHARED;
        let mut step = Step { needs, ..self.step.clone() };
        step.inputs.iter_mut().for_each(&mut *look);
        if !in_items {
            step.inputs.append(&mut shared);
        }
        let extra = |index: u32| {
            let same = own.map(|source| index - self.range.lo + source.lo);
            let own = same.and_then(|same| left.get(&same)).into_iter().flatten();
            own.chain(&shared).cloned().collect::<Vec<InFile>>()
        };
        step.tasks = match (&self.step.tasks, own.is_some() || !shared.is_empty()) {
            (Generator::Once, false) => Generator::Once,
            (all @ Generator::Array { .. }, false) if self.chosen.iter().eq([self.range]) => {
                all.clone()
            }
            _ => self.items(out, &extra, look)?,
        };
        out.spec.steps.push(step);
        Ok(())
    }

    /// Packs the tasks with their numbers, values, old inputs and further ones.
    fn items(
        &self,
        out: &mut Retry,
        extra: &dyn Fn(u32) -> Vec<InFile>,
        look: &mut InputVisitor<'_>,
    ) -> Result<Generator, CodecError> {
        let mut writer = Writer::default();
        if let Some(list) = self.list {
            writer.name(&list.names()?)?;
        }
        for index in self.chosen.iter().flat_map(|r| r.lo..r.hi) {
            let number = index - self.range.lo;
            let mut item = self.step.tasks.item(self.list.as_ref(), number)?;
            item.number.get_or_insert(number);
            item.inputs.iter_mut().for_each(&mut *look);
            item.inputs.extend(extra(index));
            writer.push(&item)?;
        }
        let (count, bytes) = (writer.count(), writer.finish());
        let tasks = Generator::Items { list: BlobId::of(&bytes), len: bytes.len() as u64, count };
        out.lists.push(bytes);
        Ok(tasks)
    }
}

#[cfg(test)]
mod tests {
    use filch_types::items::Item;

    use super::*;
    use filch_types::Mode;

    /// Four tasks, one after each of them with its files, and one after all.
    const JOB: &str = r#"{"steps":[
        {"name":"make","tasks":{"array":{"first":0,"step":10,"count":4}},"program":{"command":{"argv":["x"]}}},
        {"name":"sort","tasks":{"array":{"first":0,"step":10,"count":4}},"program":{"command":{"argv":["x"]}},"needs":[{"step":0,"kind":"elementwise","files":true}]},
        {"name":"join","program":{"command":{"argv":["x"]}},"needs":[{"step":1,"files":true}]}]}"#;

    fn set(tasks: &[u32]) -> RangeSet {
        tasks.iter().map(|t| Range::new(*t, t + 1)).collect()
    }

    #[test]
    fn files_of_old_tasks_and_of_new_ones_come_together() {
        let job: JobSpec = serde_json::from_str(JOB).unwrap();
        // Task 1 of the first step failed, and task 3 of the second.
        let tasks = with_dependents(&job, &set(&[1, 7]));
        assert_eq!(tasks, set(&[1, 5, 7, 8]));
        let sources = sources(&job, &tasks);
        assert_eq!(sources, set(&[3, 4, 6]));
        let file = |n: u32| InFile {
            path: format!("f{n}"),
            blob: BlobId::of(&[n as u8]),
            len: 1,
            mode: Mode::PLAIN,
            moved: false,
        };
        let left = sources.iter().flat_map(|r| r.lo..r.hi).map(|n| (n, vec![file(n)])).collect();
        let new = retry(&job, &[], &tasks, &left, &mut |_| ()).unwrap();
        let names: Vec<&str> = new.spec.steps.iter().map(|g| g.name.as_str()).collect();
        assert_eq!(names, ["make", "sort", "sort", "join"]);
        let [make, follows, alone, join] = new.spec.steps.as_slice() else { panic!() };
        assert_eq!(make.tasks.count(), 1);
        assert_eq!(follows.needs, [Edge { step: 0, kind: EdgeKind::Elementwise, files: true }]);
        assert!(alone.needs.is_empty());
        let item = Reader::new(&new.lists[2]).unwrap().get(0).unwrap();
        assert_eq!((item.values, item.inputs), (vec!["30".to_owned()], vec![file(3)]));
        assert_eq!(join.needs.iter().map(|e| e.step).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(join.inputs.iter().map(|f| f.path.as_str()).collect::<Vec<_>>(), ["f4", "f6"]);
        new.spec.check().unwrap();
    }

    #[test]
    fn a_plain_job_repeats_exactly_the_chosen_tasks_with_their_numbers() {
        let (mut list, file) = (Writer::default(), |path: &str, blob| InFile {
            path: path.into(),
            blob: BlobId::of(blob),
            len: 3,
            mode: Mode::PLAIN,
            moved: false,
        });
        for value in ["a", "b", "c"] {
            let inputs = vec![file("sim.py", b"old"), file(value, b"own")];
            list.push(&Item { values: vec![value.into()], inputs, ..Item::default() }).unwrap();
        }
        let list = list.finish();
        let job = format!(
            r#"{{"steps":[{{"tasks":{{"array":{{"first":10,"step":5,"count":4}}}},"program":{{"function":{{"name":"x"}}}}}},
            {{"tasks":{{"items":{{"list":"{}","len":{},"count":3}}}},"program":{{"function":{{"name":"x"}}}}}}]}}"#,
            BlobId::of(&list),
            list.len()
        );
        let job: JobSpec = serde_json::from_str(&job).unwrap();
        let newer = &mut |file: &mut InFile| {
            if file.path == "sim.py" {
                file.blob = BlobId::of(b"new");
            }
        };
        let new = retry(&job, &[list], &set(&[1, 3, 5]), &Left::default(), newer).unwrap();
        let items = |list: &Vec<u8>| {
            let list = Reader::new(list).unwrap();
            (0..list.count()).map(|n| list.get(n).unwrap()).collect::<Vec<_>>()
        };
        let all: Vec<Item> = new.lists.iter().flat_map(items).collect();
        let tasks: Vec<_> = all.iter().map(|i| (i.number, i.values[0].as_str())).collect();
        assert_eq!(tasks, [(Some(1), "15"), (Some(3), "25"), (Some(1), "b")]);
        assert_eq!(all[2].inputs, [file("sim.py", b"new"), file("b", b"own")]);
    }
}
