//! Work for nodes under faults: command lines with everything that they print and leave behind.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use filch_sim::rng::Dice;

use super::faults::{Alarm, Storm};
use crate::harness::{LONG, User, check, noise, same_files, until};

/// A line of shell in a directory of its own.
pub struct Line {
    text: String,
    /// Files that are there before.
    input: BTreeMap<String, Vec<u8>>,
    code: i32,
    out: String,
    /// Files that are there afterwards, besides `input`.
    output: BTreeMap<String, Vec<u8>>,
}

impl Line {
    fn prints(text: impl Into<String>, out: impl Into<String>) -> Self {
        let none = BTreeMap::new();
        Self { text: text.into(), input: none.clone(), code: 0, out: out.into(), output: none }
    }
}

fn lines(numbers: impl Iterator<Item = u64>) -> String {
    numbers.map(|n| format!("{n}\n")).collect()
}

/// Each task makes a file from a file.
fn files(dice: &mut Dice) -> Line {
    let mut line = Line::prints(
        "filch wait $(filch submit -q --retries 50 -o 'out/{/}' 'cat {} {} > {out}' ::: in/*)",
        "",
    );
    for n in 0..dice.between(2, 12) {
        let bytes = noise(dice.bits(), dice.log_between(10, 2_000_000) as usize);
        line.output.insert(format!("out/{n}"), bytes.repeat(2));
        line.input.insert(format!("in/{n}"), bytes);
    }
    line
}

/// Lengths of the files of [`large`], in bytes.
pub const LARGE: std::ops::Range<u64> = 9_000_000..12_000_000;

/// Tasks read a file that stays where its owner has it, and that nodes pass on to each other. The owner may write to it meanwhile.
fn large(dice: &mut Dice) -> Line {
    let (last, tasks) = (dice.between(1_300_000, 1_600_000), dice.between(2, 8));
    let edit = dice.pick(&["true", "echo edited > large"]).unwrap_or_default();
    let text = format!(
        "seq {last} > large && job=$(filch submit -q --retries 50 'tail -n {{}} large | sed -n 1p' ::: $(seq {tasks})) && {edit} &&
        filch wait -k $job && rm large"
    );
    Line::prints(text, lines((0..tasks).map(|n| last - n)))
}

/// Tasks read pieces of a file, or of a pipe.
fn pieces(dice: &mut Dice) -> Line {
    let text = lines(1..=dice.log_between(1000, 300_000));
    let from =
        dice.pick(&["-a lines cat", "cat < lines", "cat < <(cat lines)"]).unwrap_or_default();
    let mut line =
        Line::prints(format!("filch map -k --retries 50 --pipe --block 100k {from}"), text.clone());
    line.input.insert("lines".into(), text.into());
    line
}

/// Tasks fail at first.
fn retries(dice: &mut Dice) -> Line {
    let tasks = dice.between(1, 20);
    let task = "test $FILCH_ATTEMPT -ge 3 || exit 3; echo {}";
    Line::prints(format!("filch map -k --retries 50 '{task}' ::: $(seq {tasks})"), lines(1..=tasks))
}

/// One of several tasks fails for good.
fn failure(dice: &mut Dice) -> Line {
    let (tasks, bad) = (dice.between(2, 20), 2);
    let text =
        format!("filch map -k --retries 3 'test {{}} != {bad} && echo {{}}' ::: $(seq {tasks})");
    Line { code: 1, ..Line::prints(text, lines((1..=tasks).filter(|n| *n != bad))) }
}

/// Tasks take seconds, so that nodes are lost with some of them again and again.
fn seconds(dice: &mut Dice) -> Line {
    let tasks = dice.between(1, 12);
    let task = format!("sleep $(({{}} * {} % 8)); echo {{}}", dice.between(1, 7));
    Line::prints(format!("filch map -k --retries 50 '{task}' ::: $(seq {tasks})"), lines(1..=tasks))
}

fn thousands(dice: &mut Dice) -> Line {
    let tasks = dice.log_between(500, 2000);
    Line::prints(format!("filch map -k --retries 50 echo ::: $(seq {tasks})"), lines(1..=tasks))
}

/// Steps of a job file get files of each other.
fn steps(dice: &mut Dice) -> Line {
    let tasks = dice.between(1, 20);
    let file = format!(
        r#"
[step.make]
array = "1-{tasks}"
retries = 50
run = "echo {{}} > {{out}}"
output = "n/{{}}"

[step.double]
over = "make"
retries = 50
run = "echo $(( 2 * $(cat {{in}}) )) > {{out}}"
output = "twice/{{}}"

[step.sum]
needs = "double"
retries = 50
run = "cat twice/* | awk '{{ s += $1 }} END {{ print s }}' > sum"
output = "sum"
"#
    );
    let mut line = Line::prints("filch wait $(filch submit -q steps.toml)", "");
    line.input.insert("steps.toml".into(), file.into());
    line.output.insert("sum".into(), format!("{}\n", tasks * (tasks + 1)).into());
    line
}

/// A task divides itself between the nodes.
fn tree(_: &mut Dice) -> Line {
    Line::prints("filch run --retries 50 --function uts -- T1", "4130071 3305118 10\n")
}

/// Another node cancels the job.
fn cancel(dice: &mut Dice) -> Line {
    let text = format!(
        "job=$(filch submit -q --array 1-{} 'sleep 600') && elsewhere cancel $job && filch wait $job",
        dice.between(1, 40)
    );
    Line { code: 3, ..Line::prints(text, "") }
}

/// The job is deleted when it has ended. Its name says that no node may have it in the end.
fn delete(dice: &mut Dice) -> Line {
    let tasks = dice.between(1, 30);
    let text = format!(
        "job=$(filch submit -q --retries 50 --name {DELETED} echo ::: $(seq {tasks})) && filch wait -k $job && filch cancel --delete $job >&2"
    );
    Line::prints(text, lines(1..=tasks))
}

pub const DELETED: &str = "deleted";

/// Another node writes the files, too.
fn fetch(dice: &mut Dice) -> Line {
    let tasks = dice.between(1, 12);
    let mut line = Line::prints(
        format!(
            "job=$(filch submit -q --retries 50 -o 'own/{{}}' 'seq {{}} 3000 > {{out}}' ::: $(seq {tasks})) && filch wait $job &&
            echo {FETCHED} $job >&2 && elsewhere fetch $job other"
        ),
        "",
    );
    for n in 1..=tasks {
        for dir in ["own", "other/own"] {
            line.output.insert(format!("{dir}/{n}"), lines(n..=3000).into());
        }
    }
    line
}

type Draw = fn(&mut Dice) -> Line;
const KINDS: [Draw; 12] = [
    files, large, pieces, retries, failure, seconds, thousands, steps, tree, cancel, delete, fetch,
];

/// Gives a command to another node, once that runs.
const ELSEWHERE: &str = r#"elsewhere() {
    until FILCH_SOCKET=$OTHER filch "$@" >&2; do [ $? = 4 ] || return 1; sleep 0.2; done
}
"#;

/// What a line says before the id of a job whose results it has got.
const FETCHED: &str = "has-fetched";

/// Returns true if a line has missed a job that it had fetched before, and that its last keeper has removed for a full disk.
fn was_removed_after_fetch(user: &User, err: &str) -> bool {
    let job = err.lines().find_map(|line| line.strip_prefix(FETCHED)?.trim().get(..10));
    job.is_some_and(|job| {
        let log = std::fs::read_to_string(user.data().join("../log")).unwrap_or_default();
        err.contains("the job was deleted")
            && log.contains(&format!("the disk is full, and no other node keeps it job={job}"))
    })
}

/// What a line has left behind.
pub struct Left {
    pub dir: PathBuf,
    pub files: BTreeMap<String, Vec<u8>>,
}

/// Runs one line after another until the storm is over. Returns what they have left behind.
pub fn work(user: &User, others: &[User], seed: u64, name: &str, storm: &Storm) -> Vec<Left> {
    let _alarm = Alarm(storm);
    let mut dice = Dice::stream(seed, name);
    let mut left = Vec::new();
    while storm.goes_on() {
        let line = dice.pick(&KINDS).expect("some kinds")(&mut dice);
        let other = dice.below(others.len() as u64) as usize;
        let dir = user.work().join(format!("{name}-{}", left.len()));
        left.push(run(user, &others[other], dir, line));
    }
    left
}

fn run(user: &User, other: &User, dir: PathBuf, line: Line) -> Left {
    let Line { text, input, code, out, output } = line;
    std::fs::create_dir(&dir).unwrap();
    for (name, bytes) in &input {
        let path = dir.join(name);
        std::fs::create_dir_all(path.parent().expect("a file has a directory")).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
    let mut files = input;
    files.extend(output);
    let begun = Instant::now();
    let command = format!("{ELSEWHERE}{text}");
    // A node whose disk is full accepts nothing, and says so.
    let done = until("the disk has room", 3 * LONG, || {
        let done = user.bash(&command).dir(&dir).env("OTHER", &other.socket);
        // A node may be killed again before it is up, for longer than the usual minute on a busy machine.
        let done = done.env("FILCH_RECONNECT", "4m").limit(3 * LONG).run();
        let full = |line: &str| line.starts_with("error: ") && line.contains("the disk is full: ");
        let refused = done.code() != code
            && (done.err.lines().any(full) || was_removed_after_fetch(user, &done.err));
        check(!refused, &done).map(|()| done)
    });
    let what = dir.display();
    println!("{:.1?} {what}: {}", begun.elapsed(), text.lines().next().unwrap_or_default());
    assert!(
        done.code() == code && done.text() == out,
        "in {what}, not {code} and {} bytes: {done:?}",
        out.len()
    );
    same_files(&dir, &files);
    Left { dir, files }
}
