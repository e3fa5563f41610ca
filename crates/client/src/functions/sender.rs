//! Makes jobs of the calls of one function, and submits them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use filch_api::{CallsRequest, Code, SubmitRequest, routes};
use filch_types::items::{Item, Writer};
use filch_types::manifest::{Generator, InFile, Program, Step, TaskLimits, Timeout};
use filch_types::template::Template;
use filch_types::{BlobId, BlobRef, JobSpec, Mode, limits};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::time::{Instant, timeout_at};

use super::follow::{follow, how, why_lost};
use super::{Call, Ending, Function, Leaves, News};
use crate::streams::{Following, Streams};
use crate::submit::{StoredInput, Submit};
use crate::{ClientError, Follow, JobError, Updates};

/// Maximum number of calls in one job. The first results should not wait until a long queue is
/// packed.
const MAX_BATCH: usize = 20_000;
/// Number of calls in a row that are worth a job of their own.
const ROW: usize = 1000;
/// Maximum size of the arguments in one job, without files.
const MAX_BATCH_BYTES: usize = 16 * 1024 * 1024;
/// Shortest time that a call takes when there are many. As long as a node has enough of them, further calls are gathered, up to `MAX_GATHERING`:
/// each job costs the node some milliseconds, however few calls it has.
const EACH: Duration = Duration::from_micros(20);
const MAX_GATHERING: Duration = Duration::from_millis(100);
/// Longest time for which a call waits for those that follow it.
const FOLLOWING: Duration = Duration::from_millis(10);
/// Time for which a submit is sent again to a node that has not answered it: about as long as a call that runs waits for such a node.
const SILENCE: Duration = Duration::from_secs(120);

/// Calls in their order. Each is moved several times on its way, so it has a box.
type Queue = VecDeque<Box<Call>>;

/// A job with calls that is to be submitted.
struct Request {
    calls: CallsRequest,
    how: Follow,
    /// Files of its function, for a node that has removed them.
    files: Vec<Bytes>,
}

#[derive(Clone)]
pub(super) struct Sender {
    pub streams: Streams,
    pub function: Arc<Function>,
    pub news: mpsc::Sender<News>,
    pub leaves: Leaves,
    /// Number of calls in jobs that have not ended.
    pub open_calls: Arc<AtomicU32>,
}

impl Sender {
    pub async fn run(
        self,
        mut calls: mpsc::Receiver<Box<Call>>,
        mut hurried: watch::Receiver<Instant>,
    ) {
        let (mut batch, mut left) = (Vec::new(), Queue::new());
        loop {
            if left.is_empty() {
                if calls.recv_many(&mut batch, MAX_BATCH).await == 0 {
                    return;
                }
                let until = Instant::now() + FOLLOWING;
                while batch.last().is_some_and(|call| call.has_more)
                    && let Ok(1..) = timeout_at(until, calls.recv_many(&mut batch, MAX_BATCH)).await
                {
                }
                let enough = EACH.saturating_mul(self.open_calls.load(Ordering::Relaxed));
                if enough.as_millis() > 0 && batch.len() < MAX_BATCH {
                    let hurry = hurried.wait_for(|until| *until > Instant::now());
                    let _ = tokio::time::timeout(enough.min(MAX_GATHERING), hurry).await;
                }
            }
            let permit = self.streams.permit().await;
            left.extend(batch.drain(..));
            while left.len() < MAX_BATCH
                && let Ok(call) = calls.try_recv()
            {
                left.push_back(call);
            }
            let now = take(&mut left);
            let ids: Vec<u64> = now.iter().map(|c| c.id).collect();
            match self.prepare(now).await {
                Ok(request) => self.begin(request, ids, permit).await,
                Err(e) => self.lost(ids, why_lost(&e)).await,
            }
        }
    }

    /// Submits a job. If members are away that may know a job which it waits for, or the node stands still, that is tried again beside later
    /// ones.
    async fn begin(&self, request: Request, ids: Vec<u64>, permit: OwnedSemaphorePermit) {
        let sent = self.submit(&request).await;
        let Some(patience) = self.patience_after(&sent) else {
            return self.report(sent, request.how, ids, permit).await;
        };
        let (this, since) = (self.clone(), Instant::now());
        tokio::spawn(async move {
            loop {
                let permit = this.streams.next_try().await;
                let sent = this.submit(&request).await;
                if this.patience_after(&sent).is_none_or(|p| since.elapsed() >= p.max(patience)) {
                    return this.report(sent, request.how, ids, permit).await;
                }
            }
        });
    }

    /// Returns how long a submit is tried again after this answer, if at all.
    fn patience_after(&self, sent: &Result<Updates, ClientError>) -> Option<Duration> {
        match sent.as_ref().err()? {
            ClientError::Silent(_) => Some(SILENCE),
            e => (!e.away().is_empty()).then_some(self.streams.client().patience),
        }
    }

    /// Reports that calls were sent, and from then on their results.
    async fn report(
        &self,
        sent: Result<Updates, ClientError>,
        how: Follow,
        ids: Vec<u64>,
        permit: OwnedSemaphorePermit,
    ) {
        let updates = match sent {
            Ok(updates) => updates,
            Err(e @ ClientError::Silent(_)) => {
                return self.lost(ids, format!("{e}; the call may still run")).await;
            }
            Err(e) => return self.lost(ids, why_lost(&e)).await,
        };
        let (job, calls) = (updates.job(), (0..).zip(ids.iter().copied()).collect());
        let _ = self.news.send(News::Sent { job, calls }).await;
        let (this, count) = (self.clone(), u32::try_from(ids.len()).unwrap_or(u32::MAX));
        this.open_calls.fetch_add(count, Ordering::Relaxed);
        tokio::spawn(async move {
            let Self { streams, function, news, leaves, open_calls } = this;
            let updates = Following::begin(&streams, how, (updates, permit));
            let (open, wishes) = ((0..).zip(ids).collect(), (function.printed, &*leaves));
            follow(streams.client(), Ok(updates), open, wishes, &news).await;
            open_calls.fetch_sub(count, Ordering::Relaxed);
        });
    }

    async fn lost(&self, ids: Vec<u64>, why: String) {
        for id in ids {
            let _ = self.news.send(News::Done { id, ending: Ending::Lost(why.clone()) }).await;
        }
    }

    /// Makes one job of calls.
    async fn prepare(&self, mut calls: Queue) -> Result<Request, ClientError> {
        let mut list = Writer::default();
        let mut closure = (0u64, 0u32);
        let name = self.name(calls.make_contiguous());
        let after = calls.front().map(|call| call.after.clone()).unwrap_or_default();
        let sources = crate::data::sources(calls.iter().flat_map(|c| c.sources.to_vec()).collect());
        for call in calls {
            closure.0 += call.files.iter().map(|f| f.len).sum::<u64>();
            closure.1 += u32::try_from(call.files.len()).unwrap_or(u32::MAX);
            let values = Some(call.made).filter(|made| !made.is_empty()).into_iter().collect();
            let item = Item { values, inputs: call.files, data: call.data, ..Item::default() };
            list.push(&item).map_err(JobError::from)?;
        }
        let count = list.count();
        let list = Bytes::from(list.finish());
        let short = list.len() <= routes::MAX_CALLS_LIST;
        let id = match short {
            true => BlobId::of(&list),
            false => self.streams.client().put_blob(list.clone()).await?.blob,
        };
        let spec = self.spec(BlobRef { id, len: list.len() as u64 }, count, closure);
        let spec = JobSpec { name, after, after_any: true, sources, ..spec };
        // No files are delivered, so the umask does not matter, and to find it takes time.
        let (nonce, umask) = (crate::nonce()?, Mode::from(0o022));
        let (deliver_to, read_ms, copies) = (None, None, self.function.copies);
        let job =
            SubmitRequest { nonce, spec, deliver_to, umask, read_ms, elsewhere: false, copies };
        let request = CallsRequest::new(job, short.then_some(&list));
        let files = self.streams.kept(&self.function.files);
        let given = files.iter().cloned().chain([list]).map(StoredInput::Bytes).collect();
        let submit = Submit { given, ..request.job.clone().into() };
        let how = Follow { submit: Some(Arc::new(submit)), ..how() };
        Ok(Request { calls: request, how, files })
    }

    /// Submits a job. The nonce stays the same, so that another attempt after a lost connection gives the same job.
    async fn submit(
        &self,
        Request { calls, how, files }: &Request,
    ) -> Result<Updates, ClientError> {
        let client = self.streams.client().without_waiting_for_members();
        match client.submit_calls(calls, how).await {
            Err(ClientError::Problem(p)) if p.code == Code::NoSuchBlob => {
                for file in files {
                    client.put_blob(file.clone()).await?;
                }
                client.submit_calls(calls, how).await
            }
            sent => sent,
        }
    }

    /// Returns the name of the job for these calls, such as `train(0.1, seed=5) in sweep.py`.
    fn name(&self, calls: &[Box<Call>]) -> String {
        let f = &*self.function;
        let what = match calls {
            [one] if !one.made.is_empty() => &one.made,
            _ => &f.name,
        };
        let place = if f.program.is_empty() { String::new() } else { format!(" in {}", f.program) };
        let room = limits::MAX_NAME.saturating_sub(place.len());
        let what = what.get(..what.floor_char_boundary(room)).unwrap_or_default();
        format!(
            "{what}{}",
            place.get(..place.floor_char_boundary(limits::MAX_NAME)).unwrap_or_default()
        )
    }

    fn spec(&self, list: BlobRef, count: u32, (bytes, blobs): (u64, u32)) -> JobSpec {
        let f = &*self.function;
        let len = list.len;
        let inputs = f.files.iter().map(|(path, blob)| InFile {
            path: path.clone(),
            blob: blob.blob,
            len: blob.len,
            mode: Default::default(),
            moved: false,
        });
        let step = Step {
            tasks: Generator::Items { list: list.id, len, count },
            env: f.env.iter().map(|(k, v)| (k.clone(), Template::literal(v))).collect(),
            inputs: inputs.collect(),
            // Callers use a result before it is final, so there must be no second one.
            limits: TaskLimits {
                timeout: f.timeout.map(Timeout::from),
                speculate: false,
                ..TaskLimits::default()
            },
            retries: f.retries,
            resources: f.needs.resources.clone(),
            nodes: f.needs.nodes.clone(),
            ..Step::new(Program::Worker { argv: f.argv.clone(), args: Vec::new() })
        };
        let own = f.files.iter().map(|(_, b)| b.len).sum::<u64>();
        JobSpec {
            account: crate::account(!f.detached),
            program: f.program.clone(),
            priority: f.priority,
            attended: true,
            steps: vec![step],
            closure_bytes: bytes + own + len,
            closure_blobs: blobs + 1 + u32::try_from(f.files.len()).unwrap_or(u32::MAX),
            ..JobSpec::default()
        }
    }
}

/// Takes the next calls that fit into one job: the first one, and others that wait for the same jobs. The rest stays in its order.
fn take(left: &mut Queue) -> Queue {
    let mut bytes = 0usize;
    let after = left.front().map(|c| c.after.clone()).unwrap_or_default();
    let mut now = Queue::with_capacity(left.len().min(MAX_BATCH));
    let all = left.len();
    for seen in 0..all {
        // Of a large graph, calls that wait for the same jobs come in rows: nothing needs to move for them.
        if seen == now.len()
            && seen >= ROW
            && (seen >= MAX_BATCH || left.front().is_some_and(|call| call.after != after))
        {
            break;
        }
        let Some(call) = left.pop_front() else { break };
        if call.after == after {
            bytes = bytes.saturating_add(call.made.len() + call.data.len() + 16);
        }
        if now.is_empty()
            || call.after == after && now.len() < MAX_BATCH && bytes <= MAX_BATCH_BYTES
        {
            now.push_back(call);
        } else {
            left.push_back(call);
        }
    }
    now
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::JobId;

    #[test]
    fn calls_that_wait_for_the_same_jobs_become_one_job() {
        let call = |id: u64| Call { id, after: vec![JobId([id as u8 % 2; 32])], ..Call::default() };
        let mut left: Queue = (0..5).map(call).map(Box::new).collect();
        let mut next = || take(&mut left).iter().map(|call| call.id).collect::<Vec<_>>();
        assert_eq!([next(), next(), next()], [vec![0, 2, 4], vec![1, 3], vec![]]);
    }
}
