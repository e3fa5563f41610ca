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

#[test]
fn a_late_success_does_not_undo_a_final_failure() {
    let fact = |body| Fact { job: JobId([0; 32]), by: NodeId([1; 32]), body };
    let result = |attempt, outcome| {
        fact(FactBody::ResultBatch(vec![ResultRun::one(0, attempt, 5, outcome)]))
    };
    let pin = PinRun { lo: 0, count: 1, result_batch: FactId([0; 32]) };
    let facts = [
        result(1, Outcome::Failed(Cause::Exit(1), TaskOutput::default())),
        fact(FactBody::Pin(vec![pin])),
        result(2, Outcome::Success(TaskOutput::default())),
    ];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut fold = Fold::new(&spec());
        order.into_iter().for_each(|n| _ = fold.apply(FactId([n; 32]), &facts[usize::from(n)]));
        assert_eq!((fold.succeeded(), fold.failed()), (0, 1), "{order:?}");
        assert!(fold.skipped().contains(6), "what waits for it does not run: {order:?}");
    }
}

proptest! {
    /// S4: equal fact sets fold to equal bytes in any order, however often a fact comes.
    #[test]
    fn order_and_repetition_do_not_matter(facts in prop::collection::vec(any_fact(), 0..20), seed in any::<u64>()) {
        let mut named: Vec<(FactId, Fact)> = Vec::new();
        for mut fact in facts {
            // Most pins name a fact that is there.
            if let FactBody::Pin(runs) = &mut fact.body
                && let Some((id, _)) = named.get(usize::from(runs[0].result_batch.0[0]) % (named.len() + 1))
            {
                runs[0].result_batch = *id;
            }
            named.push((FactId::of(format!("{fact:?}").as_bytes()), fact));
        }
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
