//! Output of the tasks of a job while they run: for `filch run`, `--line-buffer` and `--ungroup`.
//!
//! A search names the tasks that run, and two readers follow the output of each. Whatever was not
//! shown when a task ends comes with its result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use filch_api::{TaskResult, TaskState};
use filch_client::Client;
use filch_types::JobId;
use filch_types::ranges::{Range, RangeSet};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// Time between two searches for running tasks. The output of shorter tasks comes with their result.
const LOOK: Duration = Duration::from_millis(200);
/// Maximum number of tasks whose output is followed at the same time.
const MOST: usize = 64;
/// Number of pieces that wait to be printed. Then the readers wait, too.
const WAITING: usize = 64;
/// Maximum length of a line that is held back until it is complete.
const LONGEST: usize = 1024 * 1024;

/// The way in which output appears while tasks run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    /// Whole lines.
    Lines,
    /// Whatever a task has written.
    Bytes,
}

/// Output to be printed.
pub(crate) struct Shown {
    pub(crate) task: u32,
    pub(crate) stderr: bool,
    pub(crate) bytes: Vec<u8>,
    /// True if an earlier attempt was shown before.
    pub(crate) again: bool,
}

enum News {
    Run(Vec<u32>),
    Piece {
        task: u32,
        attempt: u64,
        stderr: bool,
        /// Place of the bytes in the output of the attempt.
        at: u64,
        bytes: Bytes,
    },
    /// The reader of a stream has ended.
    Over {
        task: u32,
        stderr: bool,
    },
}

#[derive(Default)]
struct ShownStream {
    came: u64,
    /// The last ones of them, which wait for the end of their line.
    held: Vec<u8>,
}

impl ShownStream {
    /// Takes bytes that may have come before. Returns what is to be printed.
    fn take(&mut self, at: u64, bytes: &[u8], flow: Flow) -> Vec<u8> {
        let known = usize::try_from(self.came.saturating_sub(at)).unwrap_or(usize::MAX);
        let new = bytes.get(known..).unwrap_or_default();
        self.came += new.len() as u64;
        self.held.extend_from_slice(new);
        let whole = match flow {
            Flow::Lines if self.held.len() <= LONGEST => {
                memchr::memrchr(b'\n', &self.held).map_or(0, |at| at + 1)
            }
            _ => self.held.len(),
        };
        let rest = self.held.split_off(whole);
        std::mem::replace(&mut self.held, rest)
    }

    fn shown(&self) -> u64 {
        self.came.saturating_sub(self.held.len() as u64)
    }
}

/// Task whose output is followed.
#[derive(Default)]
struct Followed {
    attempt: u64,
    /// True if an earlier attempt was shown, and nothing of this one yet.
    again: bool,
    /// Stdout and stderr.
    streams: [ShownStream; 2],
    /// Their readers, as long as these are at work. One may have asked just before the task began, and the other one after.
    readers: [Option<JoinHandle<()>>; 2],
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.readers.iter().flatten().for_each(JoinHandle::abort);
    }
}

/// Follows the tasks of a job that run.
pub(crate) struct Running {
    client: Client,
    job: JobId,
    flow: Flow,
    /// Streams that are wanted: stdout, stderr.
    wanted: [bool; 2],
    /// True if only the first task without a result may write.
    ordered: bool,
    news: Receiver<News>,
    to: Sender<News>,
    search: JoinHandle<()>,
    tasks: BTreeMap<u32, Followed>,
    ended: RangeSet,
    /// First task without a result.
    first: Arc<AtomicU32>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.search.abort();
    }
}

impl Running {
    /// Begins to follow a job. With `ordered`, the output of a task appears once all before it have
    /// ended.
    pub(crate) fn new(client: &Client, job: JobId, flow: Flow, ordered: bool) -> Self {
        let (to, news) = channel(WAITING);
        let first = Arc::new(AtomicU32::new(0));
        let search = tokio::spawn(search(client.clone(), job, first.clone(), to.clone()));
        let (client, (tasks, ended), wanted) = (client.clone(), Default::default(), [true; 2]);
        Self { client, job, flow, wanted, ordered, news, to, search, tasks, ended, first }
    }

    /// Goes on with another job, of which no task has started.
    pub(super) fn rename(&mut self, job: JobId) {
        *self = Self::new(&self.client, job, self.flow, self.ordered);
    }

    /// Begins to follow the only task of a job. `wanted` is for stdout and stderr, in this order.
    pub(crate) fn alone(client: &Client, job: JobId, wanted: [bool; 2]) -> Self {
        let mut running = Self::new(client, job, Flow::Bytes, false);
        running.search.abort();
        // No search: the node that has the task knows sooner than others that it runs.
        let to = running.to.clone();
        running.search = tokio::spawn(async move {
            sleep(LOOK).await;
            while to.send(News::Run(vec![0])).await.is_ok() {
                sleep(LOOK).await;
            }
        });
        running.wanted = wanted;
        running
    }

    pub(crate) fn stop(&mut self) {
        self.search.abort();
        self.tasks.clear();
    }

    /// Returns the next output to print. Can be dropped at any time.
    pub(crate) async fn next(&mut self) -> Shown {
        loop {
            let Some(news) = self.news.recv().await else { return std::future::pending().await };
            if let Some(shown) = self.take(news) {
                return shown;
            }
        }
    }

    fn take(&mut self, news: News) -> Option<Shown> {
        match news {
            News::Run(tasks) => {
                tasks.into_iter().for_each(|task| self.begin(task));
                None
            }
            News::Over { task, stderr } => {
                self.tasks.get_mut(&task)?.readers[usize::from(stderr)] = None;
                None
            }
            News::Piece { task, attempt, stderr, at, bytes } => {
                let followed = self.tasks.get_mut(&task).filter(|f| f.attempt <= attempt)?;
                if followed.attempt != attempt {
                    followed.again |= followed.attempt > 0;
                    (followed.attempt, followed.streams) = (attempt, Default::default());
                }
                let stream = &mut followed.streams[usize::from(stderr)];
                let bytes = stream.take(at, &bytes, self.flow);
                let again = !bytes.is_empty() && std::mem::take(&mut followed.again);
                (!bytes.is_empty()).then_some(Shown { task, stderr, bytes, again })
            }
        }
    }

    /// Reads the output of a task from now on, unless that is under way.
    fn begin(&mut self, task: u32) {
        let waits = self.ordered && task != self.first.load(Ordering::Relaxed);
        let read_now = self.tasks.iter().filter(|(_, f)| f.readers.iter().any(Option::is_some));
        let busy = read_now.filter(|(other, _)| **other != task).count() >= MOST;
        if waits || busy || self.ended.contains(task) {
            return;
        }
        let followed = self.tasks.entry(task).or_default();
        let read = |stderr| read(self.client.clone(), (self.job, task, stderr), self.to.clone());
        for stderr in [false, true].into_iter().filter(|stderr| self.wanted[usize::from(*stderr)]) {
            followed.readers[usize::from(stderr)].get_or_insert_with(|| tokio::spawn(read(stderr)));
        }
    }

    /// Returns true if a result repeats what another attempt has shown, and no [`Shown`] has said so.
    pub(crate) fn repeats(&self, r: &TaskResult) -> bool {
        let is_other =
            |f: &Followed| f.attempt != r.attempt && f.streams.iter().any(|s| s.shown() > 0);
        r.state != TaskState::Cancelled
            && self.tasks.get(&r.task).is_some_and(|f| f.again || is_other(f))
    }

    /// Notes the result of a task. Returns how many bytes of its stdout and of its stderr were
    /// shown.
    pub(crate) fn end(&mut self, r: &TaskResult) -> [u64; 2] {
        let range = Range::new(r.task, r.task.saturating_add(r.count));
        self.ended.insert(range);
        let open = self.ended.gaps(Range::new(0, u32::MAX));
        self.first.store(open.first().map_or(u32::MAX, |gap| gap.lo), Ordering::Relaxed);
        let over: Vec<u32> = self.tasks.range(range.lo..range.hi).map(|(task, _)| *task).collect();
        let over = over.into_iter().filter_map(|task| self.tasks.remove(&task));
        // Results that came together say nothing of single tasks: they have no output.
        over.filter(|f| f.attempt == r.attempt && r.count == 1)
            .map(|f| [f.streams[0].shown(), f.streams[1].shown()])
            .next()
            .unwrap_or_default()
    }
}

/// Looks for running tasks again and again.
async fn search(client: Client, job: JobId, first: Arc<AtomicU32>, to: Sender<News>) {
    let mut pause = LOOK;
    loop {
        sleep(pause).await;
        let (begun, from) = (Instant::now(), first.load(Ordering::Relaxed));
        let page = client.tasks(job, Some(TaskState::Running), from, Some(MOST as u32)).await;
        let rows = page.map(|page| page.tasks).unwrap_or_default();
        let tasks = rows.iter().flat_map(|row| row.task..row.task.saturating_add(row.count));
        if to.send(News::Run(tasks.take(MOST).collect())).await.is_err() {
            return;
        }
        // It takes a while to look through a large job.
        pause = LOOK.max(begun.elapsed() * 10);
    }
}

/// Reads one stream of a running attempt to its end.
async fn read(client: Client, (job, task, stderr): (JobId, u32, bool), to: Sender<News>) {
    if let Ok(mut chunks) = client.logs(job, task, stderr, true).await
        && let Some(attempt) = chunks.attempt()
    {
        let mut at = 0;
        while let Ok(Some(bytes)) = chunks.next().await {
            let len = bytes.len() as u64;
            if to.send(News::Piece { task, attempt, stderr, at, bytes }).await.is_err() {
                return;
            }
            at += len;
        }
    }
    let _ = to.send(News::Over { task, stderr }).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stream_is_asked_for_again_while_the_other_one_is_read() {
        let mut running = Running::alone(&Client::new("nowhere"), JobId([1; 32]), [true; 2]);
        let at_work = |running: &Running| running.tasks[&0].readers.each_ref().map(Option::is_some);
        running.take(News::Run(vec![0]));
        running.take(News::Over { task: 0, stderr: false });
        assert_eq!(at_work(&running), [false, true]);
        running.take(News::Run(vec![0]));
        assert_eq!(at_work(&running), [true, true]);
    }

    #[test]
    fn lines_are_shown_once_and_whole() {
        let mut stream = ShownStream::default();
        assert_eq!(stream.take(0, b"one\ntw", Flow::Lines), b"one\n");
        assert_eq!(stream.shown(), 4);
        // Another reader begins at the start.
        assert_eq!(stream.take(0, b"one\n", Flow::Lines), b"");
        assert_eq!(stream.take(4, b"two\nx", Flow::Lines), b"two\n");
        assert_eq!(stream.take(8, b"xy", Flow::Bytes), b"xy");
        assert_eq!(stream.shown(), 10);
    }
}
