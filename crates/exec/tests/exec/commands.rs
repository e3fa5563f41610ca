//! Tests of the environment of a command and of its end.

use std::collections::BTreeMap;

use filch_exec::{Batch, Gpus};
use filch_types::ranges::Range;
use filch_types::template::Template;
use filch_types::{Cause, Outcome};

use crate::world::{With, World, batch, command, job, shell};

tests![
    environment_is_exact,
    gpus_are_named,
    memory_does_not_run_out,
    a_limit_on_memory_holds,
    not_executable,
    missing_in_a_pipe,
    impossible_commands_fail_without_running,
    stdin_is_empty_and_there_is_no_terminal,
    no_descriptor_leaks,
    signals_are_at_their_defaults,
];

fn environment_is_exact() {
    let mut w = World::new();
    let mut g = command(&["env"]).array(10, 5, 3);
    g.env = vec![
        ("MINE".into(), Template::literal("a b")),
        ("TZ".into(), Template::literal("Asia/Tokyo")),
        ("FILCH_JOB".into(), Template::literal("no")),
    ];
    g.resources.cpus = 4;
    let all = w.run(&g.job());
    let out = w.stdout(all[2].as_ref().unwrap());
    let mut env: BTreeMap<_, _> = out.lines().map(|l| l.split_once('=').unwrap()).collect();
    let home = env.remove("HOME").unwrap();
    let temp = env.remove("TMPDIR").unwrap();
    let work = w.dir.path().canonicalize().unwrap().join("work");
    assert!(
        home.starts_with(work.to_str().unwrap())
            && temp.starts_with(work.to_str().unwrap())
            && home != temp
    );
    assert_eq!((env.remove("FILCH_DIR"), env.remove("PWD")), (Some(home), Some(home)));
    let id = job().to_string();
    let want = BTreeMap::from([
        ("PATH", "/usr/local/bin:/usr/bin:/bin"),
        ("LC_CTYPE", "C.UTF-8"),
        ("TZ", "Asia/Tokyo"),
        ("MINE", "a b"),
        ("FILCH_JOB", id.as_str()),
        ("FILCH_TASK", "2"),
        ("FILCH_INDEX", "20"),
        ("FILCH_ATTEMPT", "5"),
        ("FILCH_NODE", "testnode"),
        ("FILCH_SLOT", "0"),
        ("FILCH_CPUS", "4"),
        ("PARALLEL_SEQ", "3"),
        ("PARALLEL_JOBSLOT", "1"),
    ]);
    // Libraries start no more threads than the task has processors.
    let threads =
        ["MKL", "NUMEXPR", "OMP", "OPENBLAS", "RAYON"].map(|l| format!("{l}_NUM_THREADS"));
    assert!(threads.iter().all(|name| env.remove(name.as_str()) == Some("4")), "{env:?}");
    assert_eq!(env, want);
}

/// A task with GPUs sees those that it was given, by the names that their driver has for them.
fn gpus_are_named() {
    let gpus = Gpus {
        variables: &["CUDA_VISIBLE_DEVICES"],
        names: vec!["0".into(), "4".into()],
        inherited: Vec::new(),
    };
    let w = World::with(|config| config.gpus = gpus);
    let mut step = shell("echo $CUDA_VISIBLE_DEVICES");
    // That of the submitter's shell.
    step.env.push(("CUDA_VISIBLE_DEVICES".into(), Template::literal("0")));
    let (manifest, all) = (step.job(), Range::new(0, 1));
    w.exec.start(Batch { gpus: vec![1], ..batch(1, &manifest, all) });
    let outcome = w.gather(&[(1, all)]).remove(&1).unwrap().remove(0).unwrap();
    assert_eq!(w.stdout(&outcome), "4\n");
}

/// A large task ends while there is still some memory, and its node is to blame.
fn memory_does_not_run_out() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "MemTotal: 8000000 kB\nMemAvailable: 90000 kB\n").unwrap();
    let mut w = World::with(|config| config.memory.meminfo = file.path().to_owned());
    let outcome = w.one(&shell("x=$(head -c 90000000 /dev/zero | tr '\\0' a); sleep 600").job());
    let Cause::Fault(why) = cause(&outcome) else { panic!("{outcome:?}") };
    assert!(why.contains("no memory left"), "{why}");
    assert!(w.one(&shell("sleep 0.5").job()).is_success(), "what is small does not matter");
}

/// A task that takes more than it said ends.
fn a_limit_on_memory_holds() {
    let mut w = World::new();
    let mut g = command(&["sh", "-c", "x=$(head -c 90000000 /dev/zero | tr '\\0' a); sleep 600"]);
    g.resources.memory = 60 << 20;
    let outcome = w.one(&g.job());
    assert_eq!(cause(&outcome), &Cause::Signal(9));
    assert!(w.stderr(&outcome).contains("its limit is 60 MB (--mem)"), "{outcome:?}");
    // Also if the program has ended well, and another process is still to write the result.
    let mut g = shell("(sleep 0.2; x=$(head -c 90000000 /dev/zero | tr '\\0' a); sleep 600) &");
    g.resources.memory = 60 << 20;
    assert_eq!(cause(&w.one(&g.job())), &Cause::Signal(9));
}

fn cause(outcome: &Outcome) -> &Cause {
    match outcome {
        Outcome::Failed(cause, _) => cause,
        Outcome::Success(_) => panic!("succeeded"),
    }
}

/// Only the last program of a pipe counts, unless the node lacks one.
fn missing_in_a_pipe() {
    let mut w = World::new();
    for (line, code) in [
        ("no-such-program | sort", 127),
        ("(no-such-program || echo a) | sort", 0),
        ("no-such-program 2>/dev/null | wc -l", 0),
        ("no-such-program; true", 0),
        ("/no/such/program | sort", 127),
        ("echo : > s; ./s | sort", 127),
        ("echo '#!/usr/bin/env no-such-program' > s; chmod +x s; ./s | sort", 127),
        ("echo '#!/no/such/program' > s; chmod +x s; ./s | sort", 127),
        ("echo : > s; for i in 1; do ./s | sort; done", 127),
        (
            "echo '#!/usr/bin/env no-such-program' > s; chmod +x s; PATH=.:/bin:/usr/bin; s | sort",
            127,
        ),
        ("echo '#!/no/such/program' > s; chmod +x s; PATH=.:/bin:/usr/bin; s | sort", 127),
        ("env LC_ALL=C no-such-program | sort", 127),
        ("no-such-program | awk 'NF == 1 || NF == 2'", 127),
        ("no-such-program | awk '/no-such-programs/ || NF == 2'", 127),
        ("date > no/date; date > /no/date; echo a | sort", 0),
        ("bash -ec 'no-such-program || echo a' | sort", 0),
        ("eval 'env no-such-program || echo a' | sort", 0),
        ("echo 'no-such-program || echo a' | sh", 0),
        ("no-such-program; echo 'a||b'", 0),
        ("echo : > s; PATH=$PWD:/bin:/usr/bin; s | sort", 127),
        ("x=no-such; $x-program | sort", 127),
        ("hash no-such-program; echo a | sort", 0),
        // The line has another name than the one that is missing.
        ("echo NO-SUCH-PROGRAM | tr A-Z a-z | sh | sort", 0),
        ("echo NO-SUCH-PROGRAM | tr A-Z a-z | sh | awk '{print $2}' > $TMPDIR/out", 0),
        ("cd /no/such/directory; . ./none; /bin/echo a | sort", 0),
        ("> no/log echo a; echo a | sort", 0),
        ("< no/input cat | sort", 0),
        ("echo : > s; < /dev/null ./s | sort", 127),
        ("false | cat # the end", 0),
        ("echo a | grep b", 1),
        ("set -eu; cat <<'E' | (exit 3)\na\nE", 3),
    ] {
        let outcome = w.one(&command(&["bash", "-c", line]).job());
        let got = match &outcome {
            Outcome::Success(_) => 0,
            Outcome::Failed(Cause::Exit(code), _) => *code,
            other => panic!("{line}: {other:?}"),
        };
        assert_eq!(got, code, "{line}");
    }
    let sh = command(&["nice", "sh", "-c", "no-such-program | sort"]);
    assert_eq!(cause(&w.one(&sh.job())), &Cause::Exit(127));
    let mut named = command(&["sh", "-c", "eval \"$TOOL\" | sort"]);
    named.env = vec![("TOOL".into(), Template::literal("no-such-program -x"))];
    assert_eq!(cause(&w.one(&named.job())), &Cause::Exit(127));
}

fn not_executable() {
    let mut w = World::new();
    let mut g = command(&["./tool"]);
    g.inputs = vec![w.store.input("tool", b"echo hi\n", true)];
    assert_eq!(cause(&w.one(&g.job())), &Cause::Exit(126));
    let mut g = command(&["bin/tool", "x"]);
    g.inputs = vec![w.store.input("bin/tool", b"#!/bin/sh\necho \"$0 $1\"\n", true)];
    let out = w.one(&g.job());
    assert_eq!(w.stdout(&out), "bin/tool x\n");
    let mut g = command(&["./tool"]);
    g.inputs = vec![w.store.input("tool", b"#!/no/such/interpreter\n", true)];
    assert_eq!(cause(&w.one(&g.job())), &Cause::Exit(127));
    assert_eq!(cause(&w.one(&command(&["/usr"]).job())), &Cause::Exit(126));
}

fn impossible_commands_fail_without_running() {
    let mut w = World::new();
    let long = "x".repeat(60_000);
    let many: Vec<&str> = std::iter::once("echo").chain((0..100).map(|_| long.as_str())).collect();
    assert_eq!(cause(&w.one(&command(&many).job())), &Cause::Exit(126));
    let fewer: Vec<&str> = many[..55].to_vec();
    assert_eq!(cause(&w.one(&command(&fewer).job())), &Cause::Exit(126));
    let mut g = command(&["echo"]);
    g.env = vec![("A=B".into(), Template::literal(""))];
    assert_eq!(cause(&w.one(&g.job())), &Cause::Exit(126));
    let nul = w.one(&shell("a\0b").job());
    assert_eq!(cause(&nul), &Cause::Exit(126));
    assert!(w.stderr(&nul).contains("NUL"));
    assert!(w.one(&command(&["true"]).job()).is_success(), "the slot goes on");
}

fn stdin_is_empty_and_there_is_no_terminal() {
    let mut w = World::new();
    let out = w.one(&shell("cat; (: </dev/tty) 2>/dev/null || echo none").job());
    assert_eq!(w.stdout(&out), "none\n");
}

fn no_descriptor_leaks() {
    let mut w = World::new();
    let out = w.one(&command(&["ls", "/proc/self/fd"]).job());
    // The last descriptor is that of the listing itself.
    assert_eq!(w.stdout(&out), "0\n1\n2\n3\n");
}

fn signals_are_at_their_defaults() {
    // SAFETY: the set is a local one, and the signal means nothing to this thread and those that it starts.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigaddset(&mut set, libc::SIGWINCH);
        libc::pthread_sigmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
    }
    let mut w = World::new();
    let out = w.one(&command(&["grep", "-E", "^(SigBlk|SigIgn)", "/proc/self/status"]).job());
    for line in w.stdout(&out).lines() {
        let set = u64::from_str_radix(line.split_whitespace().last().unwrap(), 16).unwrap();
        // Signals 32 and 33 belong to the C library and cannot be changed by anybody else.
        assert_eq!(set & !(3 << 31), 0, "{line}");
    }
}
