//! Tests that UTS counts are exact however a tree is split, and that invalid parts are refused.

use filch_functions::{Divisible, DivisibleKind, Progress, Uts};
use filch_types::limits;
use proptest::prelude::*;

fn start(tree: &str) -> Box<dyn Divisible> {
    Uts.start(&[tree.to_owned()]).unwrap()
}

fn alone(tree: &str) -> Vec<u64> {
    let mut task = start(tree);
    while let Progress::More(_) = task.process(10_000).unwrap() {}
    assert_eq!(task.left(), 0);
    task.tally()
}

fn join(all: &mut [u64], part: &[u64]) {
    assert_eq!(all.len(), part.len());
    for ((a, b), how) in all.iter_mut().zip(part).zip(Uts.reduce()) {
        *a = how.join(*a, *b);
    }
}

/// Counts a tree in many parts. Each entry of the schedule picks a part, the units to process, and
/// what to do next.
fn scheduled(tree: &str, schedule: &[(usize, u64, u8)]) -> Vec<u64> {
    let mut all: Vec<u64> = Uts.reduce().iter().map(|how| how.identity()).collect();
    let mut parts = vec![start(tree)];
    let mut steps = schedule.iter().cycle();
    while !parts.is_empty() {
        let Some((which, budget, then)) = steps.next() else { unreachable!() };
        let which = which % parts.len();
        let progress = parts[which].process(*budget).unwrap();
        if let Progress::Done(_) = progress {
            join(&mut all, &parts.swap_remove(which).tally());
            continue;
        }
        assert!(parts[which].left() > 0);
        if then % 3 == 0 && parts.len() < 40 {
            if let Some(gift) = parts[which].split(u64::from(*then)) {
                let gift = Uts.unpack(&gift).unwrap();
                assert!(gift.left() >= u64::from(*then), "the part is worth less than asked for");
                parts.push(gift);
            }
        } else if then % 3 == 1 {
            // A checkpoint: the tally is reported, and the rest continues from its packed form.
            let rest = parts[which].pack();
            assert!(rest.len() <= limits::MAX_PART);
            join(&mut all, &parts[which].tally());
            parts[which] = Uts.unpack(&rest).unwrap();
        }
        if parts[which].left() == 0 {
            join(&mut all, &parts.swap_remove(which).tally());
        }
    }
    all
}

#[test]
fn t1_and_t3_have_their_published_counts() {
    assert_eq!(alone("T1"), [4_130_071, 3_305_118, 10]);
    assert_eq!(alone("T3"), [4_112_897, 3_599_034, 1572]);
}

#[test]
fn a_half_is_about_a_half() {
    let mut task = start("T1L");
    let Progress::More(_) = task.process(50_000).unwrap() else { panic!() };
    let before = task.left();
    let gift = Uts.unpack(&task.split(1).unwrap()).unwrap();
    let (kept, given) = (task.left(), gift.left());
    assert!(before.abs_diff(kept + given) <= 2, "{before} = {kept} + {given}");
    assert!(kept / 3 < given && given / 3 < kept, "{kept} kept, {given} given");
}

#[test]
fn no_crumbs_are_given() {
    let mut task = start("geo:4,3,1");
    assert_eq!(task.split(1_000_000), None);
    let before = task.pack();
    assert_eq!(task.split(1_000_000), None);
    assert_eq!(task.pack(), before, "a refusal changes nothing");
}

#[test]
fn a_single_child_is_not_given_away() {
    // One entry with one child: the part to give away would be empty.
    let mut task = start("bin:1,0,0,1");
    assert_eq!(task.left(), 1);
    assert_eq!(task.split(0), None);
    assert_eq!(task.process(9).unwrap(), Progress::Done(1));
    assert_eq!(task.tally(), [2, 1, 1]);
    assert_eq!(task.process(9).unwrap(), Progress::Done(0), "nothing is left to do");
}

#[test]
fn an_infinite_tree_ends_with_a_reason() {
    let mut task = start("bin:1,1,2,1");
    let end = loop {
        match task.process(10_000) {
            Ok(Progress::More(_)) => assert!(task.pack().len() <= limits::MAX_PART),
            other => break other,
        }
    };
    assert!(end.unwrap_err().contains("infinite"));
}

fn tree() -> impl Strategy<Value = String> {
    prop_oneof![
        (1.0..4.0f64, 0..8u32, any::<u32>())
            .prop_map(|(b0, depth, seed)| format!("geo:{b0},{depth},{seed}")),
        (0..300u32, 0.0..0.19f64, 0..=5u32, any::<u32>())
            .prop_map(|(b0, q, m, seed)| format!("bin:{b0},{q},{m},{seed}")),
    ]
}

proptest! {
    #[test]
    fn however_it_is_split_the_counts_are_the_same(
        tree in tree(),
        schedule in prop::collection::vec((any::<usize>(), 1..400u64, any::<u8>()), 1..50),
    ) {
        prop_assert_eq!(scheduled(&tree, &schedule), alone(&tree));
    }

    #[test]
    fn arbitrary_bytes_are_no_part(mut bytes in prop::collection::vec(any::<u8>(), 0..200), tree in tree()) {
        let _ = Uts.unpack(&bytes);
        // Damage to a valid part, anywhere after the version.
        let mut part = start(&tree).pack();
        bytes.truncate(part.len().saturating_sub(1));
        part[1..=bytes.len()].copy_from_slice(&bytes);
        if let Ok(mut other) = Uts.unpack(&part) {
            let _ = other.process(1000);
            let _ = other.split(1);
            let _ = (other.left(), other.pack());
        }
    }

}
