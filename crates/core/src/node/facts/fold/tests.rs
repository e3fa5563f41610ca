use filch_types::fact::PinRun;

use super::*;
use crate::node::testing;
use filch_types::manifest::{Edge, Step};
use filch_types::{JobId, TaskOutput, Usage};
use proptest::prelude::*;

/// Returns a job of two steps of six tasks. Each task of the second waits for one of the first.
fn spec() -> JobSpec {
    let mut spec = testing::spec(6);
    let needs = vec![Edge { step: 0, kind: EdgeKind::Elementwise, files: false }];
    spec.steps.push(Step { name: "second".into(), retries: 1, needs, ..spec.steps[0].clone() });
    spec
}

fn any_fact() -> impl Strategy<Value = Fact> {
    let run = (0u32..12, 1u32..4, 1u64..7, 0u8..5);
    let body = prop_oneof![
        6 => prop::collection::vec(run, 1..3).prop_map(|runs| {
            FactBody::ResultBatch(runs.into_iter().map(|(lo, count, attempt, how)| ResultRun {
                lo, count, attempt, used: Usage::default(),
                outcome: match how {
                    0 => Outcome::Success(TaskOutput::default()),
                    1 => Outcome::Failed(Cause::Exit(1), TaskOutput::default()),
                    2 => Outcome::Failed(Cause::NodeLost, TaskOutput::default()),
                    _ => Outcome::Failed(Cause::Fault("full".into()), TaskOutput::default()),
                },
            }).collect())
        }),
        2 => (0u32..12, 1u32..3, any::<[u8; 32]>()).prop_map(|(lo, count, p)| {
            FactBody::Pin(vec![PinRun { lo, count, result_batch: FactId(p) }])
        }),
        1 => (0u32..12, 1u64..3).prop_map(|l| FactBody::Lost(vec![l])),
        1 => Just(FactBody::Cancel),
        1 => any::<u8>().prop_map(|n| FactBody::AddReplica(NodeId([n; 32]))),
    ];
    (any::<u8>(), body).prop_map(|(by, body)| Fact {
        job: JobId([0; 32]),
        by: NodeId([by; 32]),
        body,
    })
}

proptest! {
    /// S4: equal fact sets fold to equal bytes in any order, however often a fact comes.
    #[test]
    fn order_and_repetition_do_not_matter(facts in prop::collection::vec(any_fact(), 0..20), seed in any::<u64>()) {
        let named: Vec<(FactId, Fact)> =
            facts.into_iter().map(|f| (FactId::of(format!("{f:?}").as_bytes()), f)).collect();
        let mut a = Fold::new(&spec());
        named.iter().for_each(|(id, f)| { a.apply(*id, f); });
        let mut shuffled = named.clone();
        shuffled.extend(named.iter().take(3).cloned());
        let mut x = seed;
        for i in (1..shuffled.len()).rev() {
            x = x.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            shuffled.swap(i, (x >> 33) as usize % (i + 1));
        }
        let mut b = Fold::new(&spec());
        shuffled.iter().for_each(|(id, f)| { b.apply(*id, f); });
        prop_assert_eq!(a.fingerprint(), b.fingerprint());
        prop_assert_eq!(a.digest(), b.digest());
        prop_assert_eq!(a.waiting().clone(), b.waiting().clone());
        prop_assert_eq!(a.winners(Range::new(0, 12)), b.winners(Range::new(0, 12)));
        let states = [a.done().len(), a.waiting().len(), a.skipped().len()];
        prop_assert!(states.iter().sum::<u64>() <= 12, "a task is in one state: {:?}", states);
    }
}
