//! A node that lacks what tasks need costs no results, and what fails everywhere ends at once.

use std::collections::BTreeMap;

use filch_core::io::Launch;
use filch_core::{Event, Input};
use filch_types::manifest::JobLimits;
use filch_types::time::Span;
use filch_types::usage::Pause;
use filch_types::wire::JobState;
use filch_types::{JobId, Load, NodeId};

use crate::common::{World, failed, id, ok, spec};

const MS: u64 = 1_000;

/// Runs all tasks and returns how many ran on each node. They take 50 ms, and fail at once with the
/// exit code that `code` has for a node.
fn run(w: &mut World, code: impl Fn(u8) -> Option<i32>) -> BTreeMap<u8, u32> {
    let mut ran = BTreeMap::new();
    for _ in 0..20_000 {
        if w.launched.is_empty() {
            w.pass_ms(300);
            if w.launched.is_empty() {
                return ran;
            }
        }
        // What fails is faster than what does not.
        let fails = |n: &NodeId| code(n.0[0]);
        let first = w.launched.iter().position(|(n, _)| fails(n).is_some()).unwrap_or(0);
        w.launched.swap(0, first);
        let (n, launch) = w.launched[0].clone();
        *ran.entry(n.0[0]).or_default() += launch.tasks.len();
        match fails(&n) {
            Some(code) => {
                w.finish_one(MS, failed(code));
            }
            None => {
                w.pass_ms(10);
                w.finish_one(50 * MS, ok());
            }
        }
    }
    panic!("work without end");
}

fn counts(w: &World, job: JobId) -> (JobState, u64, u64) {
    let view = w.node(1).job(job).unwrap();
    (view.state, view.counts.succeeded, view.counts.failed)
}

#[test]
fn one_node_of_three_lacks_the_program() {
    for (bad, code) in [(1, 127), (2, 127), (3, 1), (1, 1)] {
        let mut w = World::new(3, 2);
        let job = w.submit(1, spec(39));
        let ran = run(&mut w, |n| (n == bad).then_some(code));
        assert_eq!(counts(&w, job), (JobState::Succeeded, 39, 0), "node {bad}, exit {code}");
        assert!(ran[&bad] <= 8, "node {bad}, exit {code}: {ran:?}");
    }
}

#[test]
fn two_nodes_of_three_lack_the_program() {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(39));
    run(&mut w, |n| (n < 3).then_some(127));
    assert_eq!(counts(&w, job), (JobState::Succeeded, 39, 0));
}

/// Runs a job of which the first `bad` tasks fail wherever the program is, and that the node `lacking` has not.
fn run_with_bad_inputs(w: &mut World, job: JobId, lacking: u8, bad: u32) {
    for _ in 0..20_000 {
        if counts(w, job).0 != JobState::Active {
            return;
        }
        let is_good = |(n, launch): &(NodeId, Launch)| *n != id(lacking) && launch.tasks.lo >= bad;
        match w.launched.iter().position(|one| !is_good(one)) {
            Some(at) => {
                w.launched.swap(0, at);
                let code = if w.launched[0].0 == id(lacking) { 127 } else { 1 };
                w.finish_one(300 * MS, failed(code));
            }
            None => {
                w.pass_ms(100);
                if w.launched.iter().all(is_good) {
                    w.finish_one(300 * MS, ok());
                }
            }
        }
    }
    panic!("work without end");
}

#[test]
fn bad_inputs_at_the_start_fail_no_good_ones_on_a_node_that_lacks_the_program() {
    for (lacking, bad, retries) in [(1, 20, 0), (2, 20, 0), (2, 20, 2), (1, 100, 0), (2, 100, 2)] {
        let mut w = World::new(2, 2);
        let mut spec = spec(100);
        spec.steps[0].retries = retries;
        let job = w.submit(1, spec);
        run_with_bad_inputs(&mut w, job, lacking, bad);
        let want = (JobState::Failed, u64::from(100 - bad), u64::from(bad));
        assert_eq!(counts(&w, job), want, "node {lacking}, {retries} retries");
    }
}

/// What seems to be missing may be a typo in a file of commands.
#[test]
fn a_node_that_lacks_the_program_ends_the_job_when_the_one_that_has_it_is_gone_or_paused() {
    for is_killed in [true, false] {
        let mut w = World::new(2, 2);
        let job = w.submit(1, spec(100));
        for _ in 0..20 {
            w.pass_ms(100);
            let code = w.launched.front().map(|(n, _)| if *n == id(1) { 127 } else { 1 });
            code.map(|code| w.finish_one(300 * MS, failed(code)));
        }
        match is_killed {
            true => w.kill(2),
            false => [Input::Load(Load::default()), Input::Pause(Some(Pause::InUse))]
                .into_iter()
                .for_each(|input| w.input(id(2), input)),
        }
        let start = w.now;
        run_with_bad_inputs(&mut w, job, 1, 100);
        assert_eq!(counts(&w, job), (JobState::Failed, 0, 100));
        let (took, ran) = (w.now.since(start), w.executed.values().sum::<u32>());
        assert!(took < Span::secs(60) && ran < 130, "{is_killed}: {took:?}, {ran} attempts");
    }
}

/// Runs a job on two nodes whose tasks end with these exit codes, but all with 127 on the node `lacking`. Returns how it stands after a
/// minute, and the number of attempts.
fn run_lines(codes: &[i32], at_once: Option<u32>, lacking: u8) -> ((JobState, u64, u64), u32) {
    let mut w = World::new(2, 2);
    let mut spec = spec(codes.len() as u32);
    spec.limits = at_once.map(|n| JobLimits { at_once: Some(n), ..JobLimits::default() });
    let (job, start) = (w.submit(1, spec), w.now);
    let attempts = |w: &World| w.executed.values().sum::<u32>();
    while counts(&w, job).0 == JobState::Active
        && w.now.since(start) < Span::secs(60)
        && attempts(&w) < 1000
    {
        w.pass_ms(100);
        let Some((n, launch)) = w.launched.front() else { continue };
        let code = if *n == id(lacking) { 127 } else { codes[launch.tasks.lo as usize] };
        w.finish_one(300 * MS, if code == 0 { ok() } else { failed(code) });
    }
    (counts(&w, job), attempts(&w))
}

#[test]
fn each_line_of_a_file_ends_soon_as_it_should_in_any_order_of_good_and_bad_lines_and_typos() {
    const LINES: u32 = 5;
    let mut wrong = Vec::new();
    for order in 0..3usize.pow(LINES) {
        let codes = Vec::from_iter((0..LINES).map(|n| [0, 1, 127][order / 3usize.pow(n) % 3]));
        let good = codes.iter().filter(|code| **code == 0).count() as u64;
        for at_once in [None, Some(1), Some(2)] {
            for lacking in 0..=2 {
                let ((state, succeeded, _), attempts) = run_lines(&codes, at_once, lacking);
                // Where all nodes fail with 127 first, nothing shows which of them lacks the program.
                let is_right = succeeded == good || lacking > 0 && codes.contains(&127);
                if !state.is_over() || !is_right || attempts > 4 * LINES {
                    let how = format!("{state:?}, {succeeded} succeeded, {attempts} attempts");
                    wrong.push(format!("{codes:?}, -j {at_once:?}, node {lacking} lacks: {how}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{} cases:\n{}", wrong.len(), wrong.join("\n"));
}

/// With `-j`, tasks are granted to free slots only.
#[test]
fn a_limited_job_goes_on_where_the_program_is() {
    for (most, bad) in [(1, 1), (2, 1), (1, 2), (3, 1)] {
        let mut w = World::new(2, 2);
        let mut s = spec(5);
        s.limits = Some(JobLimits { at_once: Some(most), ..JobLimits::default() });
        let job = w.submit(1, s);
        let start = w.now;
        while counts(&w, job).0 == JobState::Active && w.now.since(start) < Span::secs(20) {
            run(&mut w, |n| (n == bad).then_some(127));
        }
        assert_eq!(counts(&w, job), (JobState::Succeeded, 5, 0), "-j{most}, node {bad}");
    }
}

#[test]
fn a_failure_alone_is_the_tasks_own_at_once() {
    let mut w = World::new(1, 4);
    let start = w.now;
    let job = w.submit(1, spec(1000));
    let mut done = 0;
    while w.finish_one(1, failed(127)) {
        done += 1;
    }
    assert!(done > 0 && w.now.since(start) < Span::millis(1), "nothing was waited for");
    w.pass_ms(3000);
    assert_eq!(counts(&w, job), (JobState::Failed, 0, 1000));
    assert!(w.executed.len() == 1000 && w.executed.values().all(|n| *n == 1));
}

#[test]
fn what_fails_everywhere_ends_with_a_few_more_executions() {
    for code in [1, 127] {
        let mut w = World::new(3, 2);
        let start = w.now;
        let job = w.submit(1, spec(3000));
        let ran = run(&mut w, |_| Some(code));
        assert_eq!(counts(&w, job), (JobState::Failed, 0, 3000), "exit {code}");
        assert!(ran.values().sum::<u32>() <= 3010, "exit {code}: {ran:?}");
        assert!(w.now.since(start) < Span::secs(5), "{:?}", w.now.since(start));
    }
}

#[test]
fn a_single_task_runs_once_unless_its_program_is_missing() {
    let mut w = World::new(3, 2);
    let job = w.submit(1, spec(1));
    run(&mut w, |_| Some(3));
    assert_eq!((w.executed[&(job, 0)], counts(&w, job)), (1, (JobState::Failed, 0, 1)));
    let job = w.submit(1, spec(1));
    let ran = run(&mut w, |n| (n == 1).then_some(127));
    assert_eq!(counts(&w, job), (JobState::Succeeded, 1, 0));
    assert_eq!(ran.values().sum::<u32>(), 2, "{ran:?}");
    let job = w.submit(1, spec(1));
    let ran = run(&mut w, |_| Some(127));
    assert_eq!(counts(&w, job), (JobState::Failed, 0, 1));
    assert_eq!(ran, BTreeMap::from([(1, 1), (2, 1), (3, 1)]), "nobody has it");
}

#[test]
fn a_retry_goes_to_another_node() {
    let mut w = World::new(2, 1);
    let mut spec = spec(1);
    spec.steps[0].retries = 1;
    let job = w.submit(1, spec);
    let first = w.launched[0].0;
    w.finish_one(MS, failed(3));
    w.pass_ms(1000);
    assert_ne!(w.launched[0].0, first);
    w.finish_one(MS, ok());
    w.pass_ms(1000);
    assert_eq!(counts(&w, job), (JobState::Succeeded, 1, 0));
}

#[test]
fn a_node_that_has_the_program_again_is_found_out_by_a_single_task() {
    let mut w = World::new(2, 1);
    let job = w.submit(1, spec(2000));
    let mut installed = false;
    let mut tries = 0;
    let mut after = 0;
    while counts(&w, job).0 == JobState::Active {
        let Some((n, launch)) = w.launched.front().cloned() else {
            w.pass_ms(10);
            continue;
        };
        if n == id(2) && !installed {
            assert!(tries < 3 || launch.tasks.len() == 1);
            tries += launch.tasks.len();
            w.finish_one(MS, failed(127));
        } else {
            after += u32::from(n == id(2)) * launch.tasks.len();
            w.pass_ms(25);
            w.finish_one(50 * MS, ok());
        }
        installed |= tries == 5;
        if tries == 4 {
            let view = w.node(1).job(job).unwrap();
            assert_eq!(view.excluded[0].node, id(2));
        }
    }
    assert_eq!(counts(&w, job), (JobState::Succeeded, 2000, 0));
    assert!(after > 300, "it took its share again: {after}");
    assert!(w.events.iter().any(|(_, e)| matches!(e, Event::TriedElsewhere { .. })));
    assert!(w.node(1).job(job).unwrap().excluded.is_empty());
}

#[test]
fn bad_inputs_do_not_wait_for_a_node_that_is_busy_with_another_job() {
    for (tasks, owner, retries) in [(4, 1, 0), (10, 1, 0), (10, 2, 0), (1, 1, 5), (1, 2, 5)] {
        let mut w = World::new(2, 1);
        w.submit(2, spec(1));
        let (busy, _) = w.launched.pop_front().expect("a task that never ends");
        let mut bad = spec(tasks);
        bad.steps[0].retries = retries;
        let (job, start) = (w.submit(owner, bad), w.now);
        while counts(&w, job).0 == JobState::Active && w.now.since(start) < Span::secs(30) {
            run(&mut w, |_| Some(1));
        }
        assert_eq!(counts(&w, job), (JobState::Failed, 0, tasks.into()), "{owner}, {busy:?}");
    }
}

#[test]
fn bad_inputs_do_not_wait_for_a_node_where_they_do_not_fit() {
    let mut w = World::new(2, 2);
    w.submit(2, spec(1));
    w.launched.pop_front().expect("a task that never ends");
    let mut wide = spec(10);
    wide.steps[0].resources.cpus = 2;
    let (job, start) = (w.submit(2, wide), w.now);
    while counts(&w, job).0 == JobState::Active && w.now.since(start) < Span::secs(30) {
        run(&mut w, |_| Some(1));
    }
    assert_eq!(counts(&w, job), (JobState::Failed, 0, 10));
}

#[test]
fn bad_inputs_do_not_wait_for_a_paused_node() {
    for paused in [1, 2] {
        let mut w = World::new(2, 2);
        w.input(id(paused), Input::Load(Load::default()));
        w.input(id(paused), Input::Pause(Some(Pause::InUse)));
        w.pass_ms(1000);
        let job = w.submit(1, spec(30));
        w.pass_ms(300);
        w.finish_one(50 * MS, ok());
        for _ in 0..5 {
            w.pass_ms(1000);
            run(&mut w, |_| Some(1));
        }
        assert_eq!(counts(&w, job), (JobState::Failed, 1, 29), "node {paused} is paused");
    }
}

#[test]
fn tasks_wait_a_day_for_the_only_node_that_has_their_program() {
    for comes_back in [true, false] {
        let mut w = World::new(2, 1);
        let job = w.submit(1, spec(20));
        while counts(&w, job).1 == 0 {
            match w.launched.front().map(|(n, _)| *n) {
                Some(n) => _ = w.finish_one(50 * MS, if n == id(2) { ok() } else { failed(127) }),
                None => w.pass_ms(100),
            }
        }
        w.kill(2);
        let tries = |w: &mut World, steps: u32, step: Span| -> u32 {
            let ran = (0..steps).map(|_| {
                w.pass(step);
                run(w, |n| (n == 1).then_some(127)).values().sum::<u32>()
            });
            ran.sum()
        };
        assert!(tries(&mut w, 60, Span::secs(10)) < 20, "the other one pauses");
        assert_eq!((counts(&w, job).0, counts(&w, job).2), (JobState::Active, 0));
        let why = &w.node(1).job(job).unwrap().excluded[0].why;
        assert!(why.contains("which is away, for up to 24 h"), "{why}");
        if comes_back {
            w.restart(2, 1);
        }
        tries(&mut w, if comes_back { 1 } else { 25 }, Span::secs(3600));
        let want = if comes_back { JobState::Succeeded } else { JobState::Failed };
        assert_eq!(counts(&w, job).0, want);
    }
}

#[test]
fn an_owner_without_the_program_that_starts_alone_waits_for_the_results_of_the_others() {
    let mut w = World::new(3, 1);
    let job = w.submit(1, spec(20));
    w.kill(1);
    for _ in 0..3 {
        w.pass_ms(5000);
        run(&mut w, |_| None);
    }
    assert_eq!(w.node(2).job(job).unwrap().state, JobState::Succeeded);
    [2, 3].into_iter().for_each(|n| w.kill(n));
    w.restart(1, 1);
    for _ in 0..60 {
        w.pass(Span::secs(60));
        run(&mut w, |_| Some(127));
    }
    assert_eq!(counts(&w, job), (JobState::Active, 0, 0));
    w.restart(2, 1);
    w.pass_ms(20_000);
    assert_eq!(counts(&w, job), (JobState::Succeeded, 20, 0));
}

#[test]
fn tasks_with_other_programs_do_not_wait_for_a_node_that_is_away() {
    let mut w = World::new(2, 1);
    let job = w.submit(1, spec(26));
    w.kill(2);
    for _ in 0..600 {
        w.pass_ms(1000);
        while let Some((_, launch)) = w.launched.front() {
            w.finish_one(50 * MS, if launch.tasks.lo < 6 { failed(127) } else { ok() });
        }
    }
    assert_eq!(counts(&w, job), (JobState::Failed, 20, 6));
}

/// Its tasks need the network, which it lacks, too.
#[test]
fn failures_of_an_owner_that_is_back_alone_wait_for_what_the_others_have_done() {
    for (has_slept, others_return) in [(false, true), (true, true), (false, false)] {
        let mut w = World::new(2, 1);
        let job = w.submit(1, spec(40));
        while counts(&w, job).1 < 6 {
            w.pass_ms(300);
            w.finish_one(50 * MS, ok());
        }
        if has_slept {
            w.sleep(1)
        } else {
            w.kill(1)
        }
        for _ in 0..4 {
            w.pass_ms(5000);
            run(&mut w, |_| None);
        }
        assert_eq!(w.node(2).job(job).unwrap().state, JobState::Succeeded);
        w.kill(2);
        if has_slept {
            w.wake(1)
        } else {
            w.restart(1, 1)
        }
        let fail = |w: &mut World, steps, step| {
            for _ in 0..steps {
                w.pass(step);
                run(w, |_| Some(1));
            }
        };
        fail(&mut w, 60, Span::secs(60));
        assert_eq!((counts(&w, job).0, counts(&w, job).2), (JobState::Active, 0));
        assert_eq!(w.node(1).job(job).unwrap().excluded.len(), 1, "commands say why");
        if others_return {
            w.restart(2, 1);
            w.pass_ms(20_000);
            assert_eq!(counts(&w, job), (JobState::Succeeded, 40, 0));
        } else {
            fail(&mut w, 25, Span::secs(3600));
            assert_eq!(counts(&w, job).0, JobState::Failed);
        }
    }
}

/// Returns a job of 200 tasks of which some have succeeded on two nodes.
fn under_way() -> (World, JobId) {
    let mut w = World::new(2, 1);
    let job = w.submit(1, spec(200));
    while counts(&w, job).1 < 6 {
        w.pass_ms(300);
        w.finish_one(50 * MS, ok());
    }
    (w, job)
}

/// Lets time pass in steps, and fails all tasks that start meanwhile.
fn fail_all(w: &mut World, steps: u32, step: Span) {
    for _ in 0..steps {
        w.pass(step);
        run(w, |_| Some(1));
    }
}

/// To the owner, a network that is gone looks like a peer that sleeps.
#[test]
fn an_owner_that_loses_its_network_does_not_fail_the_rest_of_the_job() {
    for other_returns in [true, false] {
        let (mut w, job) = under_way();
        w.sleep(2);
        fail_all(&mut w, 600, Span::secs(1));
        let (state, _, failed) = counts(&w, job);
        assert!(state == JobState::Active && failed <= 12, "{state:?}, {failed} failed");
        let why = &w.node(1).job(job).unwrap().excluded[0].why;
        assert!(why.contains("which is away"), "{why}");
        if other_returns {
            w.wake(2);
        }
        // Alone, it finds out by a single task after its pause that they succeed again.
        for _ in 0..70 {
            w.pass_ms(10_000);
            run(&mut w, |_| None);
        }
        let (state, succeeded, failed) = counts(&w, job);
        assert!(state.is_over() && succeeded >= 188, "{state:?}, {succeeded}, {failed}");
    }
}

#[test]
fn failures_in_a_row_wait_for_a_silent_keeper_for_a_day_and_for_a_dead_one_not_at_all() {
    let (mut w, job) = under_way();
    w.sleep(2);
    fail_all(&mut w, 60, Span::secs(1));
    fail_all(&mut w, 25 * 360, Span::secs(10));
    assert_eq!(counts(&w, job).0, JobState::Failed);

    let (mut w, job) = under_way();
    w.kill(2);
    fail_all(&mut w, 60, Span::secs(1));
    assert_eq!(counts(&w, job).0, JobState::Failed);
}
