//! Command lines that people type, each as a test with the line as its name: `cargo test -p filch halt` runs
//! those with `--halt`.

mod advice;
mod everyday;
mod examples;
#[path = "../harness/mod.rs"]
mod harness;
mod same;

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use harness::{Cluster, Done, Node};
use libtest_mimic::{Arguments, Trial};

/// Number of tests that run at the same time, unless `--test-threads` says otherwise.
const AT_ONCE: usize = 8;
/// Length of a name in characters, without the options that come later in the line.
const NAME: usize = 100;

/// Clusters that tests use one after the other, because their tasks may wait for each other. A test that finds none of them free starts one.
struct Shared {
    nodes: usize,
    free: Mutex<Vec<Cluster>>,
}

impl Shared {
    const fn new(nodes: usize) -> Self {
        Self { nodes, free: Mutex::new(Vec::new()) }
    }

    fn free(&self) -> MutexGuard<'_, Vec<Cluster>> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls a function with the first node of a cluster. If it fails, no other test gets that cluster.
    fn with<T>(&self, test: impl FnOnce(&Node) -> T) -> T {
        let free = self.free().pop();
        let own = free.unwrap_or_else(|| Cluster::start(self.nodes));
        let result = test(&own.nodes[0]);
        self.free().push(own);
        result
    }

    fn end(&self) {
        self.free().drain(..).for_each(Cluster::down);
    }
}

static ONE: Shared = Shared::new(1);
static TWO: Shared = Shared::new(2);

/// Returns a test with this line as its name, with all of its options.
fn test(group: &str, line: &str, run: impl FnOnce() + Send + 'static) -> Trial {
    let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
    let (begin, rest) = line.split_at(line.floor_char_boundary(NAME));
    let options: Vec<&str> = rest.split(' ').filter(|word| word.starts_with("--")).collect();
    let rest = if rest.is_empty() { String::new() } else { format!("… {}", options.join(" ")) };
    Trial::test(format!("{group}: {begin}{rest}"), move || {
        run();
        Ok(())
    })
}

/// Runs a line of bash in a directory.
fn bash(node: &Node, dir: &Path, line: &str) -> Done {
    node.bash(line).dir(dir).run()
}

fn new_dir() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("fp").tempdir_in("/tmp").expect("a directory")
}

fn main() {
    let mut args = Arguments::from_args();
    args.test_threads = args.test_threads.or(Some(AT_ONCE));
    let mut trials = same::tests();
    trials.extend(everyday::tests());
    trials.extend(advice::tests());
    trials.push(test("examples", "scripts in examples/", examples::scripts_in_examples));
    let done = libtest_mimic::run(&args, trials);
    [&ONE, &TWO].into_iter().for_each(Shared::end);
    done.exit();
}
