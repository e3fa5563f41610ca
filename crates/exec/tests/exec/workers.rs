//! Tests of workers, which start once and get one task after another.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use filch_exec::Batch;
use filch_types::items::Item;
use filch_types::manifest::{Program, Step, Timeout};
use filch_types::ranges::Range;
use filch_types::template::Template;
use filch_types::{Cause, Outcome, Resources};

use crate::world::{self, With, World};

tests![
    one_process_does_them_all,
    a_crash_costs_one_attempt,
    batches_that_follow_each_other_stay_apart,
    a_task_that_is_put_off_disturbs_neither_its_worker_nor_the_next_task,
    a_task_that_follows_another_can_be_stopped,
    the_rest_of_a_batch_is_called_back_while_a_task_runs,
    a_task_that_was_sent_ahead_and_called_back_does_not_run,
    a_task_that_a_worker_has_read_is_not_called_back,
    a_crash_counts_although_the_next_task_is_unread,
    a_worker_may_end_between_two_tasks,
    a_worker_that_ends_after_each_task_costs_no_attempt,
    a_worker_that_stops_its_spawner_costs_one_attempt,
    a_worker_that_traces_its_spawner_costs_one_attempt,
    a_worker_does_not_outlive_its_spawner,
    a_worker_that_writes_without_end_makes_way_for_the_next,
    output_that_is_opened_anew_stays_apart,
    files_of_calls_differ_by_their_names,
    the_time_limit_is_the_tasks,
    the_start_of_a_worker_has_a_time_of_its_own,
    an_answer_after_a_limit_in_percent_is_no_result,
    an_idle_worker_leaves_its_gpu_and_its_licence_to_a_task,
    what_breaks_the_protocol_fails_with_a_reason,
    a_result_that_is_longer_than_its_length_fails_its_own_task,
    files_are_the_tasks_own,
    an_idle_worker_ends,
    an_idle_worker_ends_while_its_slot_runs_commands,
    an_idle_worker_leaves_its_memory_to_a_task,
    a_worker_that_grows_is_replaced,
    a_worker_with_the_lowest_priority_is_replaced,
    long_data_comes_in_a_file,
];

/// Worker in a shell. Its tasks are commands, which can use `$task`, `$dir` and the data in
/// `$data`.
const SHELL: &str = r#"
printf '{"worker":1}\n' > "$FILCH_ANSWERS"
while IFS= read -r frame; do
    field() { printf '%s' "$frame" | sed -n "s/.*\"$1\":\"\{0,1\}\([^\",}]*\).*/\1/p"; }
    task=$(field task) dir=$(field dir) len=$(field len)
    data=$(head -c "$len")
    value=$(eval "$data") && ok=true || ok=false
    printf '{"task":%s,"ok":%s,"error":"it said no","len":%s}\n%s' "$task" "$ok" "${#value}" "$value" > "$FILCH_ANSWERS"
done
"#;

fn worker(script: &str) -> Step {
    let argv = ["sh", "-c", script].map(str::to_owned).to_vec();
    Step::new(Program::Worker { argv, args: vec![] })
}

fn tasks(scripts: &[&str]) -> Vec<Item> {
    scripts.iter().map(|s| Item { data: s.as_bytes().to_vec(), ..Item::default() }).collect()
}

fn value(w: &World, outcome: &Outcome) -> String {
    String::from_utf8(w.store.get(&outcome.output().value)).unwrap()
}

fn one_process_does_them_all() {
    let mut w = World::new();
    let scripts = ["echo $$; echo out >&2", "echo $$", "echo $$; false", "echo $$"];
    let step = worker(SHELL).items(&w.store, &tasks(&scripts));
    let all: Vec<Outcome> = w.run(&step.job()).into_iter().map(|r| r.unwrap()).collect();
    let pid = value(&w, &all[0]);
    assert!(all.iter().all(|o| value(&w, o) == pid && !pid.is_empty()), "{all:?}");
    assert_eq!((w.stderr(&all[0]), w.stderr(&all[1])), ("out\n".into(), String::new()));
    let failed =
        |o: &Outcome| matches!(o, Outcome::Failed(Cause::Function(why), _) if why == "it said no");
    assert_eq!(all.iter().map(failed).collect::<Vec<_>>(), [false, false, true, false]);
    // The same worker serves another job.
    let again = w.one(&worker(SHELL).items(&w.store, &tasks(&["echo $$"])).job());
    assert_eq!(value(&w, &again), pid);
    let mut other = worker(SHELL).items(&w.store, &tasks(&["echo $$"]));
    other.env.push(("X".into(), Template::literal("1")));
    let other = w.one(&other.job());
    assert_ne!(value(&w, &other), pid, "its environment is another one");
}

fn a_crash_costs_one_attempt() {
    let mut w = World::new();
    let scripts = ["echo 1", "echo last words >&2; kill -9 $$", "echo 3"];
    let step = worker(SHELL).items(&w.store, &tasks(&scripts));
    let all: Vec<Outcome> = w.run(&step.job()).into_iter().map(|r| r.unwrap()).collect();
    assert_eq!(value(&w, &all[0]), "1");
    assert!(matches!(all[1], Outcome::Failed(Cause::Signal(9), _)), "{:?}", all[1]);
    assert_eq!(w.stderr(&all[1]), "last words\n");
    assert_eq!(value(&w, &all[2]), "3");
}

/// Returns the worker as it is, and one that takes tasks ahead.
fn shells() -> [String; 2] {
    let ahead = SHELL
        .replace(r#""worker":1"#, r#""worker":1,"ahead":true"#)
        .replace(r#""ok":%s"#, r#""ok":%s,"printed":[%s,%s]"#)
        .replace("\"$ok\"", "\"$ok\" $(stat -L -c %s /proc/$$/fd/1 /proc/$$/fd/2)");
    [SHELL.to_owned(), ahead]
}

/// Tasks long enough for the next one to be ready when they end.
fn batches_that_follow_each_other_stay_apart() {
    let script = |n| {
        format!(
            "sleep 0.02; echo {n} >&2; ls -A \"$dir\"; touch \"$dir\"/{n}; test {n} != 3 || kill -9 $$"
        )
    };
    let scripts: Vec<String> = (0..7).map(script).collect();
    let scripts: Vec<&str> = scripts.iter().map(String::as_str).collect();
    for shell in shells() {
        let mut w = World::new();
        let job = worker(&shell).items(&w.store, &tasks(&scripts)).job();
        let ranges = [(0, 2), (2, 3), (3, 5), (5, 6), (6, 7)].map(|(lo, hi)| Range::new(lo, hi));
        let batches = ranges.map(|range| (w.start(&job, range), range));
        let all = w.gather(&batches).into_values().flatten();
        for (n, outcome) in all.map(|r| r.unwrap()).enumerate() {
            assert_eq!(w.stderr(&outcome), format!("{n}\n"));
            if n == 3 {
                assert!(matches!(outcome, Outcome::Failed(Cause::Signal(9), _)), "{outcome:?}");
            } else {
                assert_eq!(value(&w, &outcome), "", "its directory is new");
            }
        }
    }
}

fn a_task_that_is_put_off_disturbs_neither_its_worker_nor_the_next_task() {
    for shell in shells() {
        let mut w = World::new();
        let shell = shell.replace("ok=false", r#"ok='false,"later":true'"#);
        let scripts = ["sleep 0.02; echo $$", "sleep 0.02; false", "sleep 0.02; echo $$"];
        let all = w.run(&worker(&shell).items(&w.store, &tasks(&scripts)).job());
        let [Ok(first), Err(_), Ok(last)] = &all[..] else { panic!("{all:?}") };
        assert_eq!(value(&w, first), value(&w, last));
    }
}

fn a_task_that_follows_another_can_be_stopped() {
    for (shell, early) in shells().iter().flat_map(|shell| [(shell, true), (shell, false)]) {
        let mut w = World::new();
        let mark = |name: &str| w.dir.path().join(name).display().to_string();
        let (first, go, second) = (mark("first"), mark("go"), mark("second"));
        let wait = format!("touch {first}; until test -e {go}; do sleep 0.01; done");
        let long = format!("touch {second}; sleep 600");
        let job = worker(shell).items(&w.store, &tasks(&[&wait, &long, "echo 3"])).job();
        let batches = [0, 1, 2].map(|n| Range::new(n, n + 1)).map(|r| (w.start(&job, r), r));
        world::eventually("the first one begins", || Path::new(&first).exists());
        if early {
            w.exec.stop(batches[1].0);
        }
        std::fs::write(&go, "").unwrap();
        if !early {
            world::eventually("the second one begins", || Path::new(&second).exists());
            w.exec.stop(batches[1].0);
        }
        let all: Vec<_> = w.gather(&batches).into_values().flatten().collect();
        assert!(all[0].as_ref().is_ok_and(Outcome::is_success), "{all:?}");
        assert_eq!(all[1], Err("stopped".to_owned()));
        assert_eq!(value(&w, all[2].as_ref().unwrap()), "3");
    }
}

fn a_worker_with_the_lowest_priority_is_replaced() {
    for shell in shells() {
        let mut w = World::new();
        let [begun, go] = ["begun", "go"].map(|name| w.dir.path().join(name).display().to_string());
        let wait = format!("touch {begun}; until test -e {go}; do sleep 0.01; done; echo $$");
        let job = worker(&shell).items(&w.store, &tasks(&[&wait, "echo $$", "echo $$"])).job();
        let pid = |w: &World, n, launch| {
            let done = w.gather(&[(launch, Range::new(n, n + 1))]).into_values().flatten().next();
            value(w, &done.unwrap().unwrap())
        };
        let first = w.start(&job, Range::new(0, 1));
        world::eventually("the first one begins", || Path::new(&begun).exists());
        w.exec.lower();
        std::fs::write(&go, "").unwrap();
        let lowered = pid(&w, 0, first);
        let [second, third] = [1, 2].map(|n| {
            let launch = w.start(&job, Range::new(n, n + 1));
            pid(&w, n, launch)
        });
        assert!(lowered != second && second == third, "{lowered} {second} {third}");
    }
}

fn a_worker_may_end_between_two_tasks() {
    for shell in shells() {
        let mut w = World::new();
        let once = shell.replace("done\n", "exit\ndone\n");
        let job = worker(&once).items(&w.store, &tasks(&["sleep 0.02; echo $$"; 4])).job();
        let batches = [0, 1, 2, 3].map(|n| Range::new(n, n + 1)).map(|r| (w.start(&job, r), r));
        let all = w.gather(&batches).into_values().flatten();
        let pids: BTreeSet<String> = all.map(|r| value(&w, &r.unwrap())).collect();
        assert_eq!(pids.len(), 4, "{pids:?}");
    }
}

fn the_time_limit_is_the_tasks() {
    let mut w = World::new();
    let scripts = ["echo 1", "sleep 600", "echo 3"];
    let step = worker(SHELL).items(&w.store, &tasks(&scripts)).limits(5000, 0);
    let all: Vec<Outcome> = w.run(&step.job()).into_iter().map(|r| r.unwrap()).collect();
    assert!(matches!(all[1], Outcome::Failed(Cause::TimedOut, _)), "{:?}", all[1]);
    assert!(all[0].is_success() && all[2].is_success(), "{all:?}");
}

fn the_start_of_a_worker_has_a_time_of_its_own() {
    let job = |w: &World, script: &str, ms| {
        worker(script).items(&w.store, &tasks(&["echo 1"])).limits(ms, 0).job()
    };
    let mut w = World::new();
    assert!(w.one(&job(&w, &format!("sleep 5{SHELL}"), 5000)).is_success());
    let mut w = World::with(|c| c.worker_start = Duration::from_millis(10));
    let outcome = w.one(&job(&w, "sleep 600", 10));
    assert!(matches!(outcome, Outcome::Failed(Cause::TimedOut, _)), "{outcome:?}");
    assert!(w.stderr(&outcome).contains("has not greeted"), "{outcome:?}");
}

fn an_answer_after_a_limit_in_percent_is_no_result() {
    let mut w = World::new();
    let script = format!("trap : TERM{SHELL}");
    let mut step = worker(&script).items(&w.store, &tasks(&["trap : TERM; sleep 5; echo half"]));
    (step.limits.timeout, step.limits.grace_ms) = (Some(Timeout::Percent(300)), 1000);
    w.exec.set_median((world::job(), 0), Duration::from_millis(100));
    let outcome = w.one(&step.job());
    assert!(matches!(outcome, Outcome::Failed(Cause::TimedOut, _)), "{outcome:?}");
}

fn an_idle_worker_leaves_its_gpu_and_its_licence_to_a_task() {
    let gpu = Resources { gpu_percent: 50, ..Resources::default() };
    let licence = Resources { named: [("licence".into(), 1)].into(), ..Resources::default() };
    for resources in [gpu, licence] {
        let w = World::with(|c| {
            (c.slots, c.worker_rest) = (3, Duration::from_secs(3600));
            c.named.insert("licence".into(), 2);
        });
        let mut launch = 0;
        let mut run = |slot, step: Step| {
            launch += 1;
            let (job, tasks) =
                (Step { resources: resources.clone(), ..step }.job(), Range::new(0, 1));
            let gpus = Vec::from_iter((resources.gpu_percent > 0).then_some(0));
            w.exec.start(Batch { slot, gpus, ..world::batch(launch, &job, tasks) });
            w.gather(&[(launch, tasks)]).remove(&launch).unwrap().remove(0).unwrap()
        };
        let ends = tempfile::NamedTempFile::new().unwrap();
        let script = format!("{SHELL}echo >> {}", ends.path().display());
        let pid = || worker(&script).items(&w.store, &tasks(&["echo $$"]));
        let pids = [0, 1, 0, 1].map(|slot| value(&w, &run(slot, pid())));
        assert_eq!(pids[..2], pids[2..], "there is enough for two");
        let count = format!("ls -d /proc/{} /proc/{} | wc -l", pids[0], pids[1]);
        assert_eq!(w.stdout(&run(2, world::shell(&count))), "1\n");
        assert_eq!(std::fs::read(&ends).unwrap(), b"\n", "it has ended by itself");
        assert!(run(0, pid()).is_success() && run(1, pid()).is_success());
    }
}

fn what_breaks_the_protocol_fails_with_a_reason() {
    let mut w = World::new();
    for (script, cause, why) in [
        ("exit 0", Cause::Function("the worker ended without an answer".into()), "without"),
        ("echo oops >&2; exit 3", Cause::Exit(3), "oops"),
        ("echo hello > \"$FILCH_ANSWERS\"; sleep 600", Cause::Function(String::new()), "hello"),
        (
            "head -c 2M /dev/zero > \"$FILCH_ANSWERS\"; sleep 600",
            Cause::Function(String::new()),
            "more than 1 MiB",
        ),
        ("yes > \"$FILCH_ANSWERS\"", Cause::Function(String::new()), "no answer"),
        (
            "echo '{\"worker\":9}' > \"$FILCH_ANSWERS\"; sleep 600",
            Cause::Function(String::new()),
            "version 9",
        ),
    ] {
        let outcome = w.one(&worker(script).job());
        let Outcome::Failed(got, _) = &outcome else { panic!("{script}: {outcome:?}") };
        assert_eq!(std::mem::discriminant(got), std::mem::discriminant(&cause), "{script}");
        let said = format!("{got} {}", w.stderr(&outcome));
        assert_eq!(said.matches(why).count(), 1, "{script}: {said}");
    }
    let nowhere = vec!["no-such-program".to_owned()];
    let outcome = w.one(&Step::new(Program::Worker { argv: nowhere, args: vec![] }).job());
    assert!(matches!(outcome, Outcome::Failed(Cause::Exit(127), _)), "{outcome:?}");
}

fn a_result_that_is_longer_than_its_length_fails_its_own_task() {
    for shell in shells() {
        let mut w = World::new();
        let by_characters = shell.replace("${#value}", "$(printf %s $value | tr -cd a-z | wc -c)");
        let step = worker(&by_characters).items(&w.store, &tasks(&["echo süd", "echo ost"]));
        let all: Vec<Outcome> = w.run(&step.job()).into_iter().map(|r| r.unwrap()).collect();
        let Outcome::Failed(cause, _) = &all[0] else { panic!("{all:?}") };
        assert!(cause.to_string().contains("more than `len`"), "{cause}");
        assert_eq!(value(&w, &all[1]), "ost");
    }
}

fn long_data_comes_in_a_file() {
    let mut w = World::new();
    let mut items = tasks(&["cat \"$(field file)\"; ls \"$dir\""]);
    items[0].inputs = vec![
        w.store.input(filch_types::items::DATA, b"much ", false),
        w.store.input("own", b"", false),
    ];
    let outcome = w.one(&worker(SHELL).items(&w.store, &items).job());
    assert_eq!(value(&w, &outcome), "much own");
}

fn files_are_the_tasks_own() {
    let mut w = World::new();
    let script = "cat shared \"$dir\"/own > \"$dir\"/made; cat \"$dir\"/own";
    let mut items = tasks(&[script, script]);
    for (n, item) in items.iter_mut().enumerate() {
        item.inputs = vec![w.store.input("own", n.to_string().as_bytes(), false)];
    }
    let mut step = worker(SHELL).items(&w.store, &items).outputs(&["made"]);
    step.inputs = vec![w.store.input("shared", b"for all ", false)];
    for (n, outcome) in w.run(&step.job()).into_iter().enumerate() {
        let outcome = outcome.unwrap();
        assert_eq!(value(&w, &outcome), n.to_string());
        assert_eq!(world::text_of(outcome.output(), 0, &w.store), format!("for all {n}"));
    }
}

fn an_idle_worker_ends() {
    let mut w = World::with(|c| c.worker_rest = Duration::from_millis(50));
    let outcome = w.one(&worker(SHELL).items(&w.store, &tasks(&["echo $$"])).job());
    let process = format!("/proc/{}", value(&w, &outcome));
    world::eventually("the worker ends", || !Path::new(&process).exists());
    let outcome = w.one(&worker(SHELL).items(&w.store, &tasks(&["readlink /proc/$$/cwd"])).job());
    let dir = value(&w, &outcome);
    assert!(dir.ends_with("worker/work"), "{dir}");
    world::eventually("its directory goes", || !Path::new(&dir).exists());
}

fn an_idle_worker_ends_while_its_slot_runs_commands() {
    let mut w = World::with(|c| (c.slots, c.worker_rest) = (1, Duration::from_secs(1)));
    let outcome = w.one(&worker(SHELL).items(&w.store, &tasks(&["echo $$"])).job());
    let process = format!("/proc/{}", value(&w, &outcome));
    world::eventually("the worker ends", || {
        w.one(&world::shell("true").job());
        !Path::new(&process).exists()
    });
}

fn an_idle_worker_leaves_its_memory_to_a_task() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "MemTotal: 8000000 kB\nMemAvailable: 90000 kB\n").unwrap();
    let mut w = World::with(|c| {
        (c.memory.meminfo, c.worker_rest) = (file.path().to_owned(), Duration::from_secs(3600));
    });
    let outcome = w.one(&worker(SHELL).items(&w.store, &tasks(&["echo $$"])).job());
    let process = format!("/proc/{}", value(&w, &outcome));
    assert!(Path::new(&process).exists());
    w.one(&world::shell("x=$(head -c 90000000 /dev/zero | tr '\\0' a); sleep 600").job());
    world::eventually("the worker ends", || !Path::new(&process).exists());
}

fn a_worker_that_grows_is_replaced() {
    let mut w = World::with(|c| c.worker_growth = 32 << 20);
    let hoard = "hoard=$hoard$(head -c 8388608 /dev/zero | tr '\\0' x); value=";
    let job = worker(&SHELL.replace("value=", hoard)).items(&w.store, &tasks(&["echo $$"])).job();
    let first = w.one(&job);
    let first = value(&w, &first);
    world::eventually("the worker is replaced", || {
        let next = w.one(&job);
        value(&w, &next) != first
    });
}

fn a_worker_that_ends_after_each_task_costs_no_attempt() {
    // It ends when the next task has come, without reading it.
    let once = SHELL.replace("\ndone", "\nuntil read -t 0; do sleep 0.01; done; exit\ndone");
    let argv = ["bash", "-c", &once].map(str::to_owned).to_vec();
    let mut w = World::new();
    let step = Step::new(Program::Worker { argv, args: vec![] });
    let job = step.items(&w.store, &tasks(&["echo 0", "echo 1", "echo 2"])).job();
    let all: Vec<String> = w.run(&job).iter().map(|r| value(&w, r.as_ref().unwrap())).collect();
    assert_eq!(all, ["0", "1", "2"]);
}

fn a_worker_that_stops_its_spawner_costs_one_attempt() {
    let mut w = World::new();
    let scripts = ["kill -STOP $PPID; kill $$", "echo 1"];
    let all = w.run(&worker(SHELL).items(&w.store, &tasks(&scripts)).job());
    assert!(matches!(&all[0], Ok(Outcome::Failed(Cause::Fault(_), _))), "{all:?}");
    assert_eq!(value(&w, all[1].as_ref().unwrap()), "1");
}

fn a_worker_that_traces_its_spawner_costs_one_attempt() {
    // 16 is `PTRACE_ATTACH`. Where that is forbidden, or Python is missing, a signal does it.
    let attach = "import ctypes, sys, time; ctypes.CDLL(None).ptrace(16, int(sys.argv[1]), 0, 0) and sys.exit(1); time.sleep(600)";
    let script = format!("python3 -c '{attach}' $PPID || kill -STOP $PPID; sleep 600");
    let outcome = World::new().one(&worker(&script).job());
    assert!(matches!(outcome, Outcome::Failed(Cause::Fault(_), _)), "{outcome:?}");
}

fn a_worker_does_not_outlive_its_spawner() {
    let floods = r#"yes '{"task":9}' > "$FILCH_ANSWERS""#;
    for (signal, then) in [("STOP", "sleep 600"), ("KILL", "sleep 600"), ("STOP", floods)] {
        let mut w = World::new();
        let file = w.dir.path().join("pid");
        let script = format!("echo $$ > {}; kill -{signal} $PPID; exec {then}", file.display());
        let outcome = w.one(&worker(&script).job());
        assert!(matches!(outcome, Outcome::Failed(Cause::Fault(_), _)), "{outcome:?}");
        let pid = std::fs::read_to_string(file).unwrap().trim().parse().unwrap();
        assert!(!world::alive(pid), "{signal}, {then}");
    }
}

fn a_worker_that_writes_without_end_makes_way_for_the_next() {
    let mut w = World::new();
    for last in ["yes {}", "cat /dev/zero", "true"] {
        let step = worker(&format!("{SHELL}{last} > \"$FILCH_ANSWERS\""));
        let outcome = w.one(&step.items(&w.store, &tasks(&["echo 1"])).job());
        assert_eq!(value(&w, &outcome), "1");
    }
}

fn output_that_is_opened_anew_stays_apart() {
    let mut w = World::new();
    let scripts = ["echo a >&2", "echo b > /dev/stderr", "echo cccc > /dev/stderr", "echo d >&2"];
    let all = w.run(&worker(SHELL).items(&w.store, &tasks(&scripts)).job());
    let said: Vec<String> = all.iter().map(|r| w.stderr(r.as_ref().unwrap())).collect();
    let first = said.iter().map(|text| (text.lines().next(), text.contains("erase")));
    let want = [("a", false), ("b", true), ("cccc", true), ("d", false)];
    assert!(first.eq(want.map(|(line, told)| (Some(line), told))), "{said:?}");
}

fn files_of_calls_differ_by_their_names() {
    let mut w = World::new();
    let sets = [[("call/a", "1"), ("call/b", "2")], [("call/a", "1"), ("call/c", "2")]];
    let seen = sets.map(|files| {
        let mut step = worker(SHELL).items(&w.store, &tasks(&["echo $$ $(ls $(field call))"]));
        step.inputs = files.map(|(path, text)| w.store.input(path, text.as_bytes(), false)).into();
        let outcome = w.one(&step.job());
        value(&w, &outcome)
    });
    assert!(seen[0].ends_with(" a b") && seen[1] == seen[0].replace(" b", " c"), "{seen:?}");
}

fn the_rest_of_a_batch_is_called_back_while_a_task_runs() {
    let mut w = World::new();
    let [begun, go] = ["begun", "go"].map(|name| w.dir.path().join(name).display().to_string());
    let wait = format!("touch {begun}; until test -e {go}; do sleep 0.01; done");
    let job = worker(SHELL).items(&w.store, &tasks(&[&wait, "echo 1", "echo 2"])).job();
    let launch = w.start(&job, Range::new(0, 3));
    world::eventually("the first one begins", || Path::new(&begun).exists());
    w.exec.recall(launch);
    assert!(w.gather(&[(launch, Range::new(1, 3))])[&launch].iter().all(Result::is_err));
    std::fs::write(&go, "").unwrap();
    let next = w.start(&job, Range::new(2, 3));
    let all = w.gather(&[(launch, Range::new(0, 1)), (next, Range::new(2, 3))]);
    assert!(all.into_values().flatten().all(|outcome| outcome.unwrap().is_success()));
}

fn a_task_that_was_sent_ahead_and_called_back_does_not_run() {
    let mut w = World::new();
    let [alone, go] = ["alone", "go"].map(|name| w.dir.path().join(name).display().to_string());
    // The task lasts, and sees whether another one is in the worker's input.
    let long = format!(
        "sleep 0.05; while bash -c 'read -t 0'; do sleep 0.01; done; touch {alone}; until test -e {go}; do sleep 0.01; done"
    );
    let job = worker(&shells()[1]).items(&w.store, &tasks(&["echo $$", &long, "kill -9 $$"])).job();
    let [first, long, behind] =
        [0, 1, 2].map(|n| Range::new(n, n + 1)).map(|r| (w.start(&job, r), r));
    let pid = |w: &World, batch: (u64, Range)| {
        value(w, w.gather(&[batch])[&batch.0][0].as_ref().unwrap())
    };
    let before = pid(&w, first);
    world::eventually("nothing waits in the worker's input", || Path::new(&alone).exists());
    w.exec.recall(behind.0);
    std::fs::write(&go, "").unwrap();
    w.gather(&[long, behind]);
    let again = (w.start(&job, first.1), first.1);
    assert_eq!(pid(&w, again), before);
}

fn a_task_that_a_worker_has_read_is_not_called_back() {
    let mut w = World::new();
    let [read, go] = ["read", "go"].map(|name| w.dir.path().join(name).display().to_string());
    // After its first task it reads the next one at once, if that comes: on a busy machine it may not.
    let script = format!(
        r#"say() {{ echo "{{$1}}" >"$FILCH_ANSWERS"; }}; say '"worker":1,"ahead":true'
        read; say '"task":0,"ok":true'; read; read -t 2; echo $? >{read}.new; mv {read}.new {read}
        until test -e {go}; do sleep 0.01; done; say '"task":1,"ok":true'; say '"task":2,"ok":true'; read"#
    );
    let argv = ["bash", "-c", &script].map(str::to_owned).to_vec();
    let step = Step::new(Program::Worker { argv, args: vec![] });
    let job = step.items(&w.store, &tasks(&[""; 3])).job();
    let batches = [0, 1, 2].map(|n| Range::new(n, n + 1)).map(|r| (w.start(&job, r), r));
    world::eventually("the worker has tried to read", || Path::new(&read).exists());
    w.exec.recall(batches[2].0);
    std::fs::write(&go, "").unwrap();
    let has_read = std::fs::read(&read).unwrap() == b"0\n";
    assert!(w.gather(&batches)[&batches[2].0][0].is_ok() || !has_read);
}

fn a_crash_counts_although_the_next_task_is_unread() {
    let mut w = World::new();
    let log = w.dir.path().join("log");
    let script = format!(
        r#"say() {{ echo "{{$1}}" >"$FILCH_ANSWERS"; }}; say '"worker":1,"ahead":true'
        while read -r frame; do
            [[ $frame =~ task.:([0-9]+) ]]; n=${{BASH_REMATCH[1]}}; echo $n >>{}; sleep 0.01
            ((n != 3)) || exit 1; say '"ok":true,"task":'$n
        done"#,
        log.display()
    );
    let argv = ["bash", "-c", &script].map(str::to_owned).to_vec();
    let step = Step::new(Program::Worker { argv, args: vec![] });
    let job = step.items(&w.store, &tasks(&[""; 5])).job();
    let batches = [0, 1, 2, 3, 4].map(|n| Range::new(n, n + 1)).map(|r| (w.start(&job, r), r));
    w.gather(&batches);
    assert_eq!(std::fs::read_to_string(log).unwrap(), "0\n1\n2\n3\n4\n");
}
