//! Tests of the end of tasks: of all their processes, by time limits, stops and shutdowns.

use std::fs;
use std::time::Duration;

use filch_exec::Report;
use filch_types::ranges::Range;
use filch_types::{Cause, Outcome};

use crate::world::{With, World, alive, command, eventually, function, shell, text_of};

tests![
    daemons_are_dead_before_outputs_are_collected,
    who_may_still_write_is_waited_for,
    a_writer_that_outlives_the_limit_is_named,
    daemons_are_not_waited_for,
    time_limit_lets_a_program_clean_up,
    time_limit_kills_what_ignores_it,
    fork_storms_end,
    stop_ends_what_runs_and_what_waits,
    a_stop_that_comes_with_its_task_is_heard,
    killed_spawner_costs_one_attempt,
    stopped_spawner_costs_one_attempt,
    pipes_in_place_of_the_files_of_a_slot_hold_nothing_up,
    a_task_that_signals_its_spawner_without_end_loses_it,
    a_task_leaves_nothing_to_the_next_one,
    niceness_counts_against_other_sessions,
    a_slot_at_rest_has_no_spawner,
    results_do_not_wait_for_the_next_task,
    orphans_are_reaped_while_the_task_runs,
];

const DAEMON: &str = "setsid sh -c 'trap \"\" TERM HUP; echo $$ >$PIDFILE; (setsid sleep 1000 & echo $! >$PIDFILE.2); sleep 1000' >/dev/null 2>&1 &
    while [ ! -s $PIDFILE ] || [ ! -s $PIDFILE.2 ]; do sleep 0.01; done;";

fn with_pidfile(w: &World, script: &str) -> (String, std::path::PathBuf) {
    let file = w.dir.path().join("pid");
    (format!("PIDFILE={}; export PIDFILE; {script}", file.display()), file)
}

fn pids(file: &std::path::Path) -> Vec<i32> {
    [file.to_owned(), file.with_extension("2")]
        .iter()
        .filter_map(|f| fs::read_to_string(f).ok()?.trim().parse().ok())
        .collect()
}

fn daemons_are_dead_before_outputs_are_collected() {
    let mut w = World::new();
    let (script, file) = with_pidfile(&w, &format!("{DAEMON} head -c 9000 /dev/zero >out"));
    let from_hook = file.clone();
    *w.store.on_keep.lock().unwrap() = Some(Box::new(move |_| {
        let pids = pids(&from_hook);
        assert!(pids.len() == 2 && pids.iter().all(|p| !alive(*p)), "{pids:?}");
        Ok(())
    }));
    let out = w.one(&shell(&script).outputs(&["out"]).job());
    assert!(out.is_success(), "{out:?}");
    assert_eq!(pids(&file).len(), 2);
}

fn who_may_still_write_is_waited_for() {
    let mut w = World::new();
    for script in [
        "echo 1 >out; (sleep 1.2; echo 2 >>out) & exit 0",
        // Only the output is open, or only the last stage of a pipeline has it open.
        "exec 3>out; (exec >/dev/null 2>&1; sleep 1.2; echo 2 >&3) & echo 1 >&3; exit 0",
        "exec 2>/dev/null; (echo 1; sleep 1.2; echo 2) | cat >out & exit 0",
    ] {
        let out = w.one(&shell(script).outputs(&["out"]).job());
        assert!(out.is_success(), "{script}: {out:?}");
        assert_eq!(text_of(out.output(), 0, &w.store), "1\n2\n", "{script}");
    }
}

fn a_writer_that_outlives_the_limit_is_named() {
    let mut w = World::new();
    for (script, file) in [
        ("sleep 1000 & exit 0", "its stdout"),
        ("exec 3>d/out; sleep 1000 >/dev/null 2>&1 & exit 0", "`d/out`"),
    ] {
        let out = w.one(&shell(script).outputs(&["d/out"]).limits(2000, 50).job());
        assert!(matches!(out, Outcome::Failed(Cause::TimedOut, _)), "{out:?}");
        let text = w.stderr(&out);
        assert!(text.contains("`sleep` (process") && text.contains(file), "{text}");
    }
}

/// Each daemon would sleep longer than a test may take.
fn daemons_are_not_waited_for() {
    let mut w = World::new();
    for script in [
        "sleep 1000 >/dev/null 2>&1 & exit 0",
        "setsid sleep 1000 & exit 0",
        "exec 3>state; sleep 1000 >/dev/null 2>&1 & exit 0",
        "sleep 1000 & exit 3",
    ] {
        let out = w.one(&shell(script).job());
        assert_eq!(out.is_success(), !script.ends_with('3'), "{script}: {out:?}");
    }
}

fn time_limit_lets_a_program_clean_up() {
    let mut w = World::new();
    let script = "trap 'echo bye; exit 0' TERM; echo hello; while :; do sleep 0.02; done";
    let out = w.one(&shell(script).limits(2000, 60_000).job());
    assert!(matches!(out, Outcome::Failed(Cause::TimedOut, _)), "{out:?}");
    assert_eq!(w.stdout(&out), "hello\nbye\n");
}

fn time_limit_kills_what_ignores_it() {
    let mut w = World::new();
    let (script, file) =
        with_pidfile(&w, &format!("trap '' TERM; {DAEMON} echo up; while :; do sleep 0.02; done"));
    let out = w.one(&shell(&script).limits(3000, 150).job());
    assert!(matches!(out, Outcome::Failed(Cause::TimedOut, _)), "{out:?}");
    assert_eq!(w.stdout(&out), "up\n");
    assert!(pids(&file).iter().all(|p| !alive(*p)));
}

fn fork_storms_end() {
    let mut w = World::new();
    // Every process starts another one in a new session and ends.
    let script = "cat >hop <<'E'\n#!/bin/sh\nsetsid ./hop >/dev/null 2>&1 &\nE\nchmod 755 hop; ./hop; ./hop; exit 0";
    assert!(w.one(&shell(script).job()).is_success());
    let left = || {
        let all = fs::read_dir("/proc").unwrap().flatten();
        let work = w.dir.path().canonicalize().unwrap();
        let dirs = all.filter_map(|e| fs::read_link(e.path().join("cwd")).ok());
        dirs.filter(|d| d.starts_with(work.join("work/_0")) && !d.ends_with("_0")).count()
    };
    // The spawner itself stays in the directory of the last task until the next one.
    assert!(left() <= 1, "{}", left());
}

fn stop_ends_what_runs_and_what_waits() {
    let mut w = World::new();
    let m = shell("echo $$; trap 'exit 3' TERM; while :; do sleep 0.02; done").array(0, 1, 3).job();
    let first = w.start(&m, Range::new(0, 2));
    let second = w.start(&m, Range::new(2, 3));
    eventually("the first runs", || {
        w.exec.running().iter().any(|r| {
            r.live.as_ref().is_some_and(|l| fs::metadata(&l.stdout.path).is_ok_and(|m| m.len() > 0))
        })
    });
    let stdout = w.exec.running().remove(0).live.unwrap().stdout.path;
    let pid: i32 = fs::read_to_string(stdout).unwrap().trim().parse().unwrap();
    w.exec.stop(second);
    assert!(
        matches!(w.report(), Report::Bounced { launch, tasks, .. } if launch == second && tasks == Range::new(2, 3))
    );
    assert!(alive(pid), "the other goes on");
    w.exec.stop(999);
    w.exec.stop(first);
    let got = w.gather(&[(first, Range::new(0, 2))]);
    assert!(got[&first].iter().all(|r| r.as_ref().is_err_and(|why| why == "stopped")), "{got:?}");
    assert!(!alive(pid));
    let ended = w.exec.activity(0).ended;
    assert!(ended.len() == 1 && ended[0].failed == 0, "it did not fail: {ended:?}");
    assert!(w.one(&command(&["true"]).job()).is_success(), "the slot goes on");
}

/// A spawner that does not read anything before the stop of its task has arrived, too.
pub fn late_spawner() -> ! {
    let waiting = || rustix::io::ioctl_fionread(std::io::stdin()).unwrap();
    eventually("the task is sent", || waiting() > 0);
    let task = waiting();
    fs::write(std::path::Path::new(&std::env::var_os("FILCH_SPAWNER").unwrap()).join(SENT), "")
        .unwrap();
    eventually("its stop is sent", || waiting() > task);
    filch_exec::spawner_main()
}

const SENT: &str = "sent";

fn a_stop_that_comes_with_its_task_is_heard() {
    let mut w = World::with(|c| c.spawner[1] = "__late_spawner".into());
    let launch = w.start(&command(&["sleep", "1000"]).job(), Range::new(0, 1));
    let slot = w.dir.path().join("work/_0");
    eventually("the task is sent", || slot.join(SENT).exists());
    w.exec.stop(launch);
    assert!(matches!(w.report(), Report::Bounced { why, .. } if why == "stopped"));
}

fn killed_spawner_costs_one_attempt() {
    lost_spawner_costs_one_attempt("KILL");
}

fn stopped_spawner_costs_one_attempt() {
    lost_spawner_costs_one_attempt("STOP");
}

fn a_task_that_signals_its_spawner_without_end_loses_it() {
    let mut w = World::new();
    let all = w.run(&shell("while kill $PPID; do :; done; sleep 60").job());
    assert!(matches!(&all[0], Ok(Outcome::Failed(Cause::Fault(_), _))), "{all:?}");
}

fn pipes_in_place_of_the_files_of_a_slot_hold_nothing_up() {
    let pipes = r#"for file in "$FILCH_DIR"/../*; do test -f "$file" && rm "$file" && mkfifo "$file"; done"#;
    for end in ["kill -9 $PPID", "echo 1", "seq 100000 >&2; kill -9 $$"] {
        let mut w = World::new();
        w.run(&shell(&format!("{pipes}; {end}")).job());
        // Its first attempt may meet what is left of them.
        let after = w.run(&shell("echo fine").array(0, 1, 2).job());
        assert_eq!(w.stdout(after[1].as_ref().unwrap()), "fine\n", "{end}");
    }
}

fn lost_spawner_costs_one_attempt(signal: &str) {
    let mut w = World::new();
    let (script, file) = with_pidfile(
        &w,
        &format!("{DAEMON} [ $FILCH_TASK = 1 ] && kill -{signal} $PPID; sleep 0.1; echo fine"),
    );
    let m = shell(&script).array(0, 1, 3).job();
    let all = w.run(&m);
    assert!(all[0].as_ref().is_ok_and(Outcome::is_success));
    assert!(
        matches!(&all[1], Ok(Outcome::Failed(Cause::Fault(why), _)) if why.contains("watched over") && why.contains(signal)),
        "{all:?}"
    );
    assert!(all[2].as_ref().is_ok_and(Outcome::is_success));
    assert_eq!(w.stdout(all[2].as_ref().unwrap()), "fine\n");
    assert!(pids(&file).iter().all(|p| !alive(*p)));
}

fn a_task_leaves_nothing_to_the_next_one() {
    let mut w = World::new();
    let state = "ulimit -f -n; ulimit -Hn; nice; ionice; cat /proc/$PPID/oom_score_adj; chrt -p $$ | cut -d: -f2; taskset -p $$ | sed 's/.*mask//'; touch file";
    let before = w.one(&shell(state).job());
    for change in [
        "prlimit --pid $PPID --nofile=4:4",
        "prlimit --pid $PPID --fsize=0",
        "renice -n 7 -p $PPID",
        "ionice -c 3 -p $PPID",
        "chrt --idle -p 0 $PPID",
        "taskset -p 1 $PPID",
        "echo 1000 > /proc/$PPID/oom_score_adj",
        "chmod 0 .. ../..",
        "d=$(dirname $PWD); mv $d $d.old; touch $d",
    ] {
        w.one(&shell(change).job());
        let after = w.one(&shell(state).job());
        assert_eq!(w.stdout(&after), w.stdout(&before), "after `{change}`");
    }
}

#[expect(clippy::print_stderr, reason = "a test says why it does not run")]
fn niceness_counts_against_other_sessions() {
    if std::fs::read_to_string("/proc/self/autogroup").unwrap_or_default().is_empty() {
        return eprintln!("SKIP: this kernel does not share processors by sessions");
    }
    let (mut w, own) = (World::new(), rustix::process::getpriority_process(None).unwrap());
    for (nice, more) in [(0, 5), (10, 15), (0, 5)] {
        let wanted = (own + more).clamp(0, 19);
        // The kernel may ask the spawner to try again.
        let mut step = shell(&format!(
            "until grep -q 'nice {wanted}$' /proc/self/autogroup; do sleep 0.1; done"
        ));
        step.launch.nice = nice;
        assert!(w.one(&step.job()).is_success());
    }
}

fn a_slot_at_rest_has_no_spawner() {
    let mut w = World::with(|c| c.rest = Duration::from_millis(1));
    for round in 0..3 {
        let out = w.one(&shell("echo $PPID; echo $0 >&2").job());
        let spawner: i32 = w.stdout(&out).trim().parse().unwrap();
        assert_eq!(w.stderr(&out), "sh\n", "round {round}: its files are whole");
        eventually("it ends", || !alive(spawner));
    }
}

fn results_do_not_wait_for_the_next_task() {
    let mut w = World::new();
    // The first task ends at once, the second never does.
    let m = function("sleep", &["{}"]).array(0, 10_000, 2).job();
    let launch = w.start(&m, Range::new(0, 2));
    let Report::Finished { runs, .. } = w.report() else { panic!() };
    assert_eq!((runs.len(), runs[0].count), (1, 1));
    w.exec.stop(launch);
    assert!(matches!(w.report(), Report::Bounced { tasks, .. } if tasks == Range::new(1, 2)));
}

fn orphans_are_reaped_while_the_task_runs() {
    let mut w = World::new();
    let script = "for i in 1 2 3; do (setsid true & echo $! >>pids); done
        for p in $(cat pids); do while [ -e /proc/$p ]; do sleep 0.02; done; done";
    assert!(w.one(&shell(script).job()).is_success());
}
