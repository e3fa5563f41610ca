use super::*;
use crate::node::testing::spec_of;
use filch_types::manifest::Program;
use filch_types::part::Child;
use proptest::prelude::*;

const JOB: JobId = JobId([3; 32]);

pub(crate) fn spec(count: u32) -> JobSpec {
    let reduce = vec![Reduce::Sum, Reduce::Max];
    spec_of(Program::Divisible { name: "x".into(), args: vec![], reduce }, count)
}
pub(crate) fn child(byte: u8) -> Child {
    Child { content: Content::Inline(vec![byte]), holder: NodeId([byte; 32]) }
}
pub(crate) fn ended(task: TaskRef, attempt: u64, count: u64, parts: &[u8]) -> PartResult {
    let children = parts.iter().map(|b| child(*b)).collect();
    PartResult {
        task,
        attempt,
        wall_us: 1,
        outcome: PartOutcome::Ended { tally: vec![count, count], children },
    }
}
pub(crate) fn id(parent: TaskRef, attempt: u64, number: u32, byte: u8) -> PartId {
    PartId::of(JOB, parent, attempt, number, &child(byte).content)
}
pub(crate) fn add(tree: &mut Tree, fact: u8, r: &PartResult) -> Grown {
    let mut out = Grown::default();
    tree.apply(JOB, FactId([fact; 32]), 0, r, false, &mut out);
    out
}
pub(crate) const ROOT: TaskRef = TaskRef::Index(0);

#[test]
fn a_failure_of_millions_of_tasks_is_one_range() {
    let (mut t, all) = (Tree::new(&spec(5_000_000)), Range::new(0, 5_000_000));
    t.fail(all, 1, &RangeSet::default(), &mut Grown::default());
    assert_eq!((t.void[&1].run_count(), t.entries.len()), (1, 0));
    assert!(add(&mut t, 1, &ended(ROOT, 1, 10, &[7])).opened.is_empty(), "that attempt has failed");
}

#[test]
fn complete_when_every_named_child_is() {
    let mut t = Tree::new(&spec(1));
    let (a, b) = (id(ROOT, 1, 0, 7), id(ROOT, 1, 1, 8));
    let grown = add(&mut t, 1, &ended(ROOT, 1, 10, &[7, 8]));
    assert_eq!(grown.rooted, [(0, 1)]);
    assert_eq!(grown.opened.iter().copied().collect::<BTreeSet<_>>(), BTreeSet::from([a, b]));
    assert_eq!(t.give(a, 9).map(|g| (g.root, g.number, g.id(JOB))), Some((0, 0, a)));
    assert_eq!(t.tally(0, None), None);
    assert!(add(&mut t, 2, &ended(TaskRef::Part(a), 1, 5, &[])).complete.is_empty());
    let grown = add(&mut t, 3, &ended(TaskRef::Part(b), 1, 20, &[]));
    assert_eq!(grown.complete, [(0, Best::success(1, FactId([1; 32])))]);
    assert_eq!(t.tally(0, None), Some(vec![35, 20]));
    assert!(t.open().is_empty() && t.rooted().is_empty());
}

#[test]
fn a_child_that_the_winner_does_not_name_never_counts() {
    let mut t = Tree::new(&spec(1));
    // Two attempts at the root, in two halves of a partition: both gave away something, one of them is finished.
    let (a, b) = (id(ROOT, 1, 0, 7), id(ROOT, 2, 0, 8));
    add(&mut t, 1, &ended(ROOT, 1, 10, &[7]));
    add(&mut t, 2, &ended(ROOT, 2, 30, &[8]));
    assert_eq!(t.open(), &BTreeSet::from([a]), "only one tree is worked off");
    add(&mut t, 3, &ended(TaskRef::Part(b), 1, 5, &[]));
    assert_eq!(
        t.tally(0, None),
        Some(vec![35, 30]),
        "the other one was completed by whoever ran it"
    );
    assert!(t.open().is_empty(), "so the first need not be");
    // A late end of the first changes who wins, not what was counted.
    add(&mut t, 4, &ended(TaskRef::Part(a), 1, 25, &[]));
    assert_eq!(t.tally(0, None), Some(vec![35, 25]));
    assert_eq!(t.tally(0, Some(FactId([2; 32]))), Some(vec![35, 30]), "unless it is pinned");
}

#[test]
fn results_may_come_before_what_names_them() {
    let mut t = Tree::new(&spec(1));
    let a = id(ROOT, 1, 0, 7);
    let (a0, a1) = (id(TaskRef::Part(a), 1, 0, 1), id(TaskRef::Part(a), 1, 1, 2));
    add(&mut t, 1, &ended(TaskRef::Part(a0), 1, 1, &[]));
    assert!(
        add(&mut t, 2, &ended(TaskRef::Part(a), 1, 2, &[1, 2])).opened.is_empty(),
        "nobody names it yet"
    );
    assert_eq!(add(&mut t, 3, &ended(ROOT, 1, 4, &[7])).opened, [a1]);
    add(&mut t, 4, &ended(TaskRef::Part(a1), 2, 8, &[]));
    assert_eq!(t.tally(0, None), Some(vec![15, 8]));
}

#[test]
fn a_failed_attempt_is_begun_again() {
    let mut t = Tree::new(&spec(1));
    let a = id(ROOT, 1, 0, 7);
    add(&mut t, 1, &ended(ROOT, 1, 10, &[7]));
    let failed = PartResult {
        outcome: PartOutcome::Failed(Cause::Function("no".into()), "no".into()),
        ..ended(TaskRef::Part(a), 1, 0, &[])
    };
    assert_eq!(add(&mut t, 2, &failed).failed, [a]);
    assert_eq!(t.root(a), Some((0, 1)));
    let mut out = Grown::default();
    t.fail(Range::new(0, 1), 1, &RangeSet::default(), &mut out);
    assert_eq!(out.closed, [a]);
    assert!(t.rooted().is_empty() && t.is_dead(a));
    let grown = add(&mut t, 3, &ended(ROOT, 2, 10, &[9]));
    assert_eq!((grown.rooted, grown.opened), (vec![(0, 2)], vec![id(ROOT, 2, 0, 9)]));
}

proptest! {
    /// S4 for parts: whatever order results come in, and however many attempts there were.
    #[test]
    fn order_does_not_matter(
        picks in prop::collection::vec((0usize..40, 1u64..3, prop::collection::vec(0u8..3, 0..3)), 1..30),
        seed in any::<u64>(),
    ) {
        // Names can only be made of parents that exist: the tree grows from the root.
        let mut tasks = vec![ROOT];
        let mut results = Vec::new();
        for (at, attempt, parts) in picks {
            let task = tasks[at % tasks.len()];
            let r = ended(task, attempt, results.len() as u64 + 1, &parts);
            tasks.extend(parts.iter().enumerate().map(|(n, b)| TaskRef::Part(id(task, attempt, n as u32, *b))));
            results.push(r);
        }
        let run = |order: &[usize]| {
            let mut t = Tree::new(&spec(1));
            order.iter().for_each(|n| { add(&mut t, *n as u8, &results[*n]); });
            let mut words = Vec::new();
            t.hash(|w| words.extend_from_slice(w));
            (words, t.tally(0, None), t.sum(0), t.rooted().is_empty(), t.open().is_empty())
        };
        let order: Vec<usize> = (0..results.len()).collect();
        let mut other = order.clone();
        let mut x = seed;
        for i in (1..other.len()).rev() {
            x = x.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            other.swap(i, (x >> 33) as usize % (i + 1));
        }
        let (first, second) = (run(&order), run(&other));
        prop_assert_eq!((&first.0, &first.1, &first.2), (&second.0, &second.1, &second.2));
        prop_assert_eq!(first.1.is_some(), first.3 && first.4 && results.iter().any(|r| r.task == ROOT));
        prop_assert_eq!(second.1.is_some(), second.3 && second.4 && results.iter().any(|r| r.task == ROOT));
    }
}
