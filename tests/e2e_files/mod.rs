//! Files that go along with tasks and come back: directories, patterns, other names.

mod collect;
mod damage;
mod inputs;
mod joblog;
mod old_files;
mod outputs;
mod retry;
mod steps;
mod tasks;
mod words;

use crate::harness;
use crate::harness::tree;

/// Runs lines of shell as a user would, and compares what they print.
#[track_caller]
fn transcript(node: &harness::Node, lines: &[(&str, &str)]) {
    for (line, want) in lines {
        assert_eq!(node.shell(line).run().ok().text(), *want, "{line}");
    }
}

/// Changes some bytes of the largest file that a node keeps.
pub fn damage(n: &harness::Node) {
    let files = tree(&n.data().join("blobs/files"));
    let (name, mut bytes) = files.into_iter().max_by_key(|(_, bytes)| bytes.len()).unwrap();
    let at = bytes.len() / 2;
    bytes[at..at + 4].iter_mut().for_each(|byte| *byte ^= 0xff);
    std::fs::write(n.data().join("blobs/files").join(name), bytes).unwrap();
}
