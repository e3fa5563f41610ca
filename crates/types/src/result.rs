//! Results of attempts.

use serde::{Deserialize, Serialize};

use crate::change::Unclaimed;
use crate::ids::BlobRef;
use crate::limits;
use crate::mode::Mode;
use crate::ranges::Range;
use crate::usage::Usage;

/// Bytes, either inline or as the id of a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// The bytes themselves, at most `limits::INLINE_OUTPUT`.
    Inline(#[serde(with = "bytes")] Vec<u8>),
    /// The blob that holds them.
    Blob(BlobRef),
}

impl From<BlobRef> for Content {
    fn from(blob: BlobRef) -> Self {
        Content::Blob(blob)
    }
}

impl Default for Content {
    fn default() -> Self {
        Content::Inline(Vec::new())
    }
}

impl Content {
    /// Returns the length in bytes.
    pub fn len(&self) -> u64 {
        match self {
            Content::Inline(b) => b.len() as u64,
            Content::Blob(blob) => blob.len,
        }
    }
    /// Returns the blob that holds the bytes, if they are not inline.
    pub fn blob(&self) -> Option<BlobRef> {
        match self {
            Content::Inline(_) => None,
            Content::Blob(blob) => Some(*blob),
        }
    }
    /// Returns whether there are no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Serialises `Vec<u8>` as one string of bytes with its length.
pub mod bytes {
    use serde::{Deserializer, Serializer};

    struct V;
    impl<'de> serde::de::Visitor<'de> for V {
        type Value = Vec<u8>;
        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("bytes")
        }
        fn visit_bytes<E>(self, v: &[u8]) -> Result<Vec<u8>, E> {
            Ok(v.to_vec())
        }
        fn visit_byte_buf<E>(self, v: Vec<u8>) -> Result<Vec<u8>, E> {
            Ok(v)
        }
        fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut a: A) -> Result<Vec<u8>, A::Error> {
            let mut out = Vec::new();
            while let Some(b) = a.next_element()? {
                out.push(b);
            }
            Ok(out)
        }
    }
    /// Serialises bytes as such, not as a sequence of numbers.
    pub fn serialize<S: Serializer>(v: &[u8], s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(v)
    }
    /// Deserialises bytes.
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        d.deserialize_byte_buf(V)
    }
}

/// The complete output of a task on stdout or stderr.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// The bytes that the task wrote.
    pub kept: Content,
    /// Returns the length in bytes.
    pub total: u64,
}

/// A declared output file of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutFile {
    /// Normalised path relative to the task's directory, and later to the submitter's. With a `/`
    /// at its end it names a directory, and the content is packed (`paths::place`).
    pub path: String,
    /// Permission bits of the file.
    pub mode: Mode,
    /// Content of the file.
    pub content: Content,
}

/// Everything that an attempt left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskOutput {
    /// Standard output, or the return value of a function.
    pub stdout: Stream,
    /// Standard error, or the error text of a function.
    pub stderr: Stream,
    /// The value that a worker returned, also with a failure.
    pub value: Content,
    /// Output files in the order of their declaration. A failed attempt has only those that it
    /// changed without a declaration.
    pub files: Vec<OutFile>,
    /// Examples of changes by a command that has no outputs, for people who expect to see them: at
    /// most one of each kind.
    pub unclaimed: Vec<Unclaimed>,
}

impl TaskOutput {
    /// Returns the blobs that the output names, with their lengths: its closure (P4).
    pub fn blobs(&self) -> impl Iterator<Item = BlobRef> + '_ {
        [&self.stdout.kept, &self.stderr.kept, &self.value]
            .into_iter()
            .chain(self.files.iter().map(|f| &f.content))
            .filter_map(Content::blob)
    }
    /// Returns the number of inline bytes.
    pub fn inline_len(&self) -> usize {
        let of = |c: &Content| match c {
            Content::Inline(b) => b.len(),
            Content::Blob(..) => 0,
        };
        of(&self.stdout.kept)
            + of(&self.stderr.kept)
            + of(&self.value)
            + self.files.iter().map(|f| of(&f.content) + f.path.len()).sum::<usize>()
            + self.unclaimed.iter().map(|u| u.path.len() + 2).sum::<usize>()
    }
    fn empty(&self) -> bool {
        self.stdout.total == 0
            && self.stderr.total == 0
            && self.value.is_empty()
            && self.files.is_empty()
            && self.unclaimed.is_empty()
    }
}

/// The reason why an attempt failed. Failures of the task itself use up its retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The program ended with this code. As in a shell, 127 means not found and 126 not executable.
    Exit(i32),
    /// A signal ended the program.
    Signal(i32),
    /// The time limit passed.
    TimedOut,
    /// The program succeeded, but this declared output was missing or not a plain file inside the
    /// task's directory.
    OutputMissing(String),
    /// The function returned this error.
    #[serde(alias = "handler")] // Older nodes say this.
    Function(String),
    /// Nodes were lost while the task ran: `limits::CRASH_BUDGET` times, or two that did not come back (P14).
    NodeLost,
    /// The node could not run the task or keep its output, for this reason. Uses up no retries.
    /// After `limits::FAULT_BUDGET` such attempts the task counts as failed.
    Fault(String),
    /// The program succeeded, but a declared output cannot be taken: the path and the reason, as in
    /// `` `out` is a link to nothing ``.
    OutputUnusable(String),
    /// Somebody cancelled this task, but not its job.
    Cancelled,
}

impl Cause {
    /// Beginning of the reason of a fault for want of memory. Stewards look for it.
    pub const NO_MEMORY: &str = "the machine had no memory left";

    /// Returns the exit code of `filch run`: the task's own code, 128+n for a signal, 124 for a
    /// time limit, 1 for a function's error or a missing output, 125 for all others. It is never 0.
    pub fn exit_code(&self) -> u8 {
        let low = |code: i32| u8::try_from(code & 255).ok().filter(|low| *low != 0).unwrap_or(125);
        match self {
            Cause::Exit(code) => low(*code),
            Cause::Signal(n) => low(128i32.saturating_add(*n)),
            Cause::TimedOut => 124,
            // Failures of the task itself, but without an exit code of its own.
            Cause::Function(_) | Cause::OutputMissing(_) | Cause::OutputUnusable(_) => 1,
            Cause::NodeLost | Cause::Fault(_) | Cause::Cancelled => 125,
        }
    }
}

impl std::fmt::Display for Cause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Cause::Exit(127) => f.write_str("exit 127 (program not found)"),
            Cause::Exit(126) => f.write_str("exit 126 (program not executable)"),
            Cause::Exit(code) => write!(f, "exit {code}"),
            Cause::Signal(n) => write!(f, "signal {n}"),
            Cause::TimedOut => f.write_str("time limit passed"),
            Cause::OutputMissing(path) => {
                write!(f, "declared output `{path}` is missing or not a regular file")
            }
            Cause::Function(error) | Cause::Fault(error) => f.write_str(error),
            Cause::OutputUnusable(why) => write!(f, "declared output {why}"),
            Cause::NodeLost => {
                f.write_str("nodes were lost while it ran (`filch nodes` shows which), and it may be the reason; so it was given up")
            }
            Cause::Cancelled => f.write_str("cancelled"),
        }
    }
}

/// The way in which an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The attempt succeeded.
    Success(TaskOutput),
    /// The attempt failed. Its output is kept.
    Failed(Cause, TaskOutput),
}

impl Outcome {
    /// Returns whether the attempt succeeded.
    pub fn is_success(&self) -> bool {
        matches!(self, Outcome::Success(_))
    }
    /// Returns the output of the attempt.
    pub fn output(&self) -> &TaskOutput {
        match self {
            Outcome::Success(o) | Outcome::Failed(_, o) => o,
        }
    }
}

/// The same outcome for consecutive tasks at the same attempt. More than one task only if there is
/// no output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultRun {
    /// First task.
    pub lo: u32,
    /// Number of tasks.
    pub count: u32,
    /// Number of the attempt (P13).
    pub attempt: u64,
    /// Usage of all tasks together.
    pub used: Usage,
    /// The way in which the attempts ended.
    pub outcome: Outcome,
}

impl ResultRun {
    /// Creates the result of one task.
    pub fn one(index: u32, attempt: u64, wall_us: u64, outcome: Outcome) -> Self {
        Self { lo: index, count: 1, attempt, used: Usage::time(wall_us), outcome }
    }
    /// Returns the tasks as a range.
    pub fn range(&self) -> Range {
        Range::new(self.lo, self.lo.saturating_add(self.count))
    }
    /// Returns the part of the run that lies in `tasks`, with its share of what was used.
    pub fn part(&self, tasks: Range) -> Option<Self> {
        let cut = self.range().intersect(tasks);
        let used = self.used.share(cut.len(), self.count);
        (!cut.is_empty()).then(|| Self { lo: cut.lo, count: cut.len(), used, ..self.clone() })
    }
    /// Adds a run that continues this one.
    pub fn join(&mut self, next: &ResultRun) {
        self.count += next.count;
        self.used.add(&next.used);
    }
    /// Returns whether `next` continues this run, so that both fit one.
    pub fn continues(&self, next: &ResultRun) -> bool {
        self.lo.checked_add(self.count) == Some(next.lo)
            && self.attempt == next.attempt
            && self.is_silent_success()
            && next.is_silent_success()
            && self.used.is_like(self.count, &next.used, next.count)
    }
    /// Returns whether the tasks succeeded and left nothing. Looks at lengths only: comparing empty
    /// vectors costs a task 100 ns, because `memcmp` with AVX-512 stumbles over their pointers.
    fn is_silent_success(&self) -> bool {
        matches!(&self.outcome, Outcome::Success(output) if output.empty())
    }
    /// Returns the same attempts as a fault of their node, without what they left.
    pub fn into_fault(self, why: impl Into<String>) -> Self {
        Self { outcome: Outcome::Failed(Cause::Fault(why.into()), TaskOutput::default()), ..self }
    }
    /// Returns whether the result obeys the rules that its type does not express.
    pub fn is_valid(&self) -> bool {
        let out = self.outcome.output();
        self.count > 0
            && self.lo.checked_add(self.count).is_some_and(|hi| hi <= limits::MAX_TASKS)
            && (self.count == 1 || out.empty())
            && out.files.len() <= limits::MAX_FILES
            && out.inline_len() <= 2 * limits::INLINE_RESULT
            && out.files.iter().all(|f| crate::paths::is_place(&f.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_those_of_a_shell() {
        for (cause, code) in [
            (Cause::Exit(3), 3),
            (Cause::Exit(127), 127),
            (Cause::Exit(0), 125),
            (Cause::Exit(256), 125),
            (Cause::Signal(9), 137),
            (Cause::TimedOut, 124),
            (Cause::Function("no".into()), 1),
            (Cause::NodeLost, 125),
            (Cause::Fault("the disk is full".into()), 125),
        ] {
            assert_eq!(cause.exit_code(), code, "{cause:?}");
        }
    }
}
