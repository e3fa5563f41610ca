//! The frames between a slot and its worker: a line of JSON, followed by as many bytes as its `len`
//! says. `docs/workers.md` describes the protocol.

use std::io;

use serde::{Deserialize, Serialize};

/// Version of the protocol that this node uses.
pub(super) const VERSION: u32 = 1;
/// Maximum length of a line in bytes.
const MAX_LINE: usize = 1024 * 1024;
/// Maximum number of bytes after an answer. Longer results belong into a file.
const MAX_VALUE: usize = 64 * 1024 * 1024;

/// Task for a worker. `len` bytes follow it.
#[derive(Serialize)]
pub(super) struct TaskFrame<'a> {
    pub task: u32,
    pub attempt: u64,
    pub job: String,
    pub args: &'a [String],
    pub dir: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<&'a str>,
    /// File with the task's data, if that is long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<&'a str>,
    pub len: usize,
}

impl TaskFrame<'_> {
    /// Returns the whole frame in one piece, so that the worker wakes up only once.
    pub(super) fn encode(&self, data: &[u8]) -> io::Result<Vec<u8>> {
        let mut frame = serde_json::to_vec(self)?;
        frame.reserve_exact(data.len() + 1);
        frame.push(b'\n');
        frame.extend_from_slice(data);
        Ok(frame)
    }
}

/// Frame of a worker: its greeting or an answer.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Answer {
    /// Version of the protocol that the worker uses. Only in the greeting.
    pub worker: Option<u32>,
    /// True if the worker can have the next task before it has answered one. Only in the greeting.
    pub ahead: bool,
    pub task: Option<u32>,
    pub ok: bool,
    pub error: Option<String>,
    /// True if the task has not begun, because something that it needs is away.
    pub later: bool,
    /// Lengths of stdout and stderr at the end of the task.
    pub printed: Option<[u64; 2]>,
    /// Name of a file in the task's directory that holds the result.
    pub file: Option<String>,
    /// Number of bytes of the result that follow.
    pub len: usize,
}

/// Received bytes, which are cut into answers.
#[derive(Default)]
pub(super) struct Incoming {
    bytes: Vec<u8>,
    /// Answer whose bytes are not complete yet.
    begun: Option<Answer>,
    /// Number of bytes that were already searched for the end of a line.
    searched: usize,
    /// True once the worker has broken the protocol. Nothing that follows has a meaning.
    is_broken: bool,
}

impl Incoming {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        if !self.is_broken {
            self.bytes.extend_from_slice(bytes);
        }
    }

    /// Returns the next answer with its bytes when it is complete. An error means that the worker
    /// broke the protocol; it comes once, and nothing after it.
    pub(super) fn next(&mut self) -> Result<Option<(Answer, Vec<u8>)>, String> {
        let answer = match self.begun.take() {
            Some(answer) => Ok(Some(answer)),
            None => self.line(),
        };
        if answer.is_err() {
            *self = Self { is_broken: true, ..Self::default() };
        }
        let Some(answer) = answer? else { return Ok(None) };
        if self.bytes.len() < answer.len {
            self.begun = Some(answer);
            return Ok(None);
        }
        let rest = self.bytes.split_off(answer.len);
        let value = std::mem::replace(&mut self.bytes, rest);
        Ok(Some((answer, value)))
    }

    /// Returns what has come after the last answer.
    pub(super) fn rest(&self) -> &[u8] {
        &self.bytes
    }

    fn line(&mut self) -> Result<Option<Answer>, String> {
        let new = self.bytes.get(self.searched..).unwrap_or_default();
        let end = new.iter().position(|b| *b == b'\n').map(|at| at + self.searched);
        self.searched = end.unwrap_or(self.bytes.len());
        if self.searched > MAX_LINE {
            let max = MAX_LINE / 1024 / 1024;
            return Err(format!(
                "sent a line of more than {max} MiB: a result belongs behind it (`len`), a long error on stderr"
            ));
        }
        let Some(end) = end else { return Ok(None) };
        self.searched = 0;
        let line: Vec<u8> = self.bytes.drain(..=end).collect();
        let answer: Answer = serde_json::from_slice(&line).map_err(|e| {
            let text = String::from_utf8_lossy(&line);
            let text: String = text.trim_end().chars().take(60).collect();
            format!("sent `{text}`, which is no answer: {e}")
        })?;
        if answer.len > MAX_VALUE {
            let max = MAX_VALUE / 1024 / 1024;
            let why = "returned more than a frame may hold";
            return Err(format!("{why} ({} bytes, at most {max} MiB): use `file`", answer.len));
        }
        Ok(Some(answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_task_is_a_line_and_its_bytes() {
        let args = ["a b".to_owned()];
        let job = "9f".to_owned();
        let task = TaskFrame {
            task: 7,
            attempt: 1,
            job,
            args: &args,
            dir: "/d",
            call: None,
            file: None,
            len: 3,
        };
        let want = "{\"task\":7,\"attempt\":1,\"job\":\"9f\",\"args\":[\"a b\"],\"dir\":\"/d\",\"len\":3}\n\n\0x";
        assert_eq!(String::from_utf8(task.encode(b"\n\0x").unwrap()).unwrap(), want);
    }

    #[test]
    fn answers_come_whole_however_they_are_cut() {
        let text = b"{\"worker\":1}\n{\"task\":7,\"ok\":true,\"new\":1,\"len\":2}\nhi{\"task\":8,\"error\":\"no\"}\n";
        for size in 1..text.len() {
            let mut incoming = Incoming::default();
            let mut got = Vec::new();
            for piece in text.chunks(size) {
                incoming.push(piece);
                while let Some(answer) = incoming.next().unwrap() {
                    got.push(answer);
                }
            }
            assert_eq!(got.len(), 3);
            assert_eq!(got[0].0.worker, Some(1));
            let seven = Answer { task: Some(7), ok: true, len: 2, ..Answer::default() };
            assert_eq!(got[1], (seven, b"hi".to_vec()));
            assert_eq!(got[2].0.error.as_deref(), Some("no"));
        }
    }

    proptest! {
        #[test]
        fn nonsense_is_refused_without_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let mut incoming = Incoming::default();
            incoming.push(&bytes);
            while let Ok(Some(_)) = incoming.next() {}
        }
    }
}
