//! Executes what filch advises: each line loses something or fails, and the command line that the
//! message ends with does what was meant.

use libtest_mimic::Trial;

use crate::harness::Node;
use crate::harness::cmd::has_python_for;
use crate::{ONE, bash, new_dir, test};

const FILES: &str = r#"
mkdir logs out bin
for i in 1 2; do seq 100 | sed "s/^/host$i /" > logs/a$i.log; done
printf '. "$(dirname "$0")/lib.sh"; hello $1\n' > run.sh
printf 'hello() { echo "hello $1"; }\n' > lib.sh
printf 'import helper\nhelper.hello()\n' > run.py
printf 'def hello(): print("hello")\n' > helper.py
echo ref > ref.fa; echo index > ref.fa.bwt
printf '#!/bin/sh\ntest -e $1.bwt || { echo "no index files" >&2; exit 1; }\n' > align
printf '#!/bin/sh\necho mine\n' > bin/mytool
chmod +x align bin/mytool
"#;

/// Each line, a part of the message, and what the advised line makes true: a line with its output.
type Case = (&'static str, &'static str, (&'static str, &'static str));

const LINES: &[Case] = &[
    (
        "filch map 'wc -l < {} > out/{/.}.n' ::: logs/*.log",
        "`out` is here, but not where the task ran",
        ("cat out/*.n", "100\n100\n"),
    ),
    (
        "filch -q map gzip ::: logs/*.log",
        ".log.gz` and removed `logs/a",
        ("ls logs", "a1.log.gz\na2.log.gz\n"),
    ),
    ("filch map rm ::: logs/a1.log", "removed `logs/a1.log`", ("ls logs", "a2.log\n")),
    ("filch map mkdir ::: d1 d2", "a task made `d", ("ls -d d?", "d1\nd2\n")),
    (
        "filch map chmod 600 ::: logs/a1.log",
        "changed the rights of `logs/a1.log`",
        ("stat -c %a logs/a1.log", "600\n"),
    ),
    ("filch map 'echo why > {}.err; exit 1' ::: 0", "a task made `0.err`", ("cat 0.err", "why\n")),
    (
        "seq 10 | filch map --pipe -N5 'cat > p{#}.txt'",
        "a task made `p",
        ("cat p1.txt p2.txt | wc -l", "10\n"),
    ),
    ("filch map bash run.sh ::: 1", "`lib.sh` is here, but was not sent along", ("", "hello 1\n")),
    ("filch map -n0 python3 run.py ::: 1", "`helper.py` is here", ("", "hello\n")),
    ("filch map ./align ref.fa ::: 1", "beside a file that was: `ref.fa.bwt`", ("", "")),
    ("PATH=$PWD/bin:$PATH filch map mytool ::: 1", "not in the PATH of tasks", ("", "mine\n")),
];

pub fn tests() -> Vec<Trial> {
    let one = |case: &'static Case| test("advice", case.0, || ONE.with(|node| works(node, case)));
    LINES.iter().filter(|case| has_python_for(case.0)).map(one).collect()
}

fn works(node: &Node, (line, message, (look, want)): &Case) {
    let dir = new_dir();
    let bash = |line: &str| bash(node, dir.path(), line);
    bash(FILES).ok();
    let told = bash(line);
    assert!(told.err.contains(message), "{line}: {told:?}");
    let (_, advised) = told.err.rsplit_once(": filch ").expect("a command line");
    let advised = advised.lines().next().unwrap();
    // What came from stdin or the environment comes from there again.
    let begin = line.split("filch ").next().unwrap();
    let done = bash(&format!("{begin}filch {advised}"));
    let found = match *look {
        "" => done.out.clone(),
        look => bash(look).ok().out,
    };
    let found = String::from_utf8_lossy(&found).into_owned();
    assert_eq!(found, *want, "{line}\nadvised: filch {advised}\n{done:?}");
}
