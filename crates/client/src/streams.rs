//! Streams of results. However many calls of a program have no result yet, it has only a few streams
//! open, so that the node has some for everybody.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use filch_api::files::StoredBlob;
use filch_api::{Code, EventKind};
use filch_types::JobId;
use filch_types::ranges::{Range, RangeSet};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::functions::files::{FunctionFiles, HeldFile};
use crate::updates::is_deleted;
use crate::{Client, ClientError, Follow, Update, Updates};

/// Maximum number of open streams of results.
const OPEN: usize = 32;
/// Time without news after which a job leaves its stream to another one.
const IDLE: Duration = Duration::from_millis(20);
/// Number of streams that stay open without news, and time after which the others close. A web server has dozens of processes.
const KEPT: usize = 1;
const QUIET: Duration = Duration::from_millis(500);
/// Time after which a job is looked at although there was no event: a node that does not keep the job
/// can get results without one. If many jobs wait, it is longer: [`EACH`] for each of them.
const LOOK: Duration = Duration::from_secs(10);
const EACH: Duration = Duration::from_millis(10);
/// Maximum number of jobs that are asked for in each [`RETRY`] while their keepers are away.
const SOUGHT: usize = 16;
/// Time between two attempts to open a stream.
const RETRY: Duration = Duration::from_millis(250);

/// A client whose jobs share streams of results. A job without a stream waits for an event.
#[derive(Clone, Debug)]
pub struct Streams(Arc<OpenStreams>);

#[derive(Debug)]
struct OpenStreams {
    client: Client,
    free: Arc<Semaphore>,
    /// Turns of the jobs whose keepers are away.
    turns: Semaphore,
    /// Tells the jobs that have a stream and no news that another one wants it.
    wanted: Notify,
    followed: Mutex<Followed>,
    files: Mutex<FunctionFiles>,
}

#[derive(Debug, Default)]
struct Followed {
    /// Whoever follows a job hears here of events.
    jobs: HashMap<JobId, watch::Sender<()>>,
    /// Number of followers that have no stream.
    parked: u32,
    /// True if the events of the node are read.
    listening: bool,
    /// Time at which a follower last gave up waiting for the node.
    given_up: Option<Instant>,
}

impl Streams {
    /// Creates streams of the node that this client finds.
    pub fn new(client: Client) -> Self {
        let (free, wanted) = (Arc::new(Semaphore::new(OPEN)), Notify::new());
        let (turns, (followed, files)) = (Semaphore::new(SOUGHT), Default::default());
        Self(Arc::new(OpenStreams { client, free, turns, wanted, followed, files }))
    }

    /// Returns the client.
    pub fn client(&self) -> &Client {
        &self.0.client
    }

    /// Stores a file of a function by way of `client`, and keeps it for the case that the node removes it.
    pub async fn put(
        &self,
        client: &Client,
        content: Bytes,
    ) -> Result<(StoredBlob, HeldFile), ClientError> {
        let stored = client.put_blob(content.clone()).await?;
        let held = self.files().add(stored.blob, content);
        Ok((stored, held))
    }

    /// Returns the contents of those of a function's files that were kept.
    pub(crate) fn kept(&self, files: &[(String, StoredBlob)]) -> Vec<Bytes> {
        files
            .iter()
            .filter_map(|(_, file)| self.files().get(file.blob).as_deref().cloned())
            .collect()
    }

    fn files(&self) -> MutexGuard<'_, FunctionFiles> {
        self.0.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the permission to open a stream. Waits until a job gives up its own.
    pub(crate) async fn permit(&self) -> OwnedSemaphorePermit {
        loop {
            if let Ok(permit) = self.0.free.clone().try_acquire_owned() {
                return permit;
            }
            self.0.wanted.notify_one();
            if let Ok(Ok(permit)) = timeout(IDLE, self.0.free.clone().acquire_owned()).await {
                return permit;
            }
        }
    }

    /// Waits for a turn to ask for a job whose keepers are away, and then for the permission to open a stream. Anybody can name such jobs to a web
    /// server, so they hold no stream between two tries.
    pub(crate) async fn next_try(&self) -> OwnedSemaphorePermit {
        let _turn = self.0.turns.acquire().await;
        sleep(RETRY).await;
        self.permit().await
    }

    /// Waits until a job that has no news should give up its stream.
    async fn wanted(&self) {
        sleep(IDLE).await;
        while timeout(QUIET, self.0.wanted.notified()).await.is_err() {
            if OPEN - self.0.free.available_permits() > KEPT {
                return;
            }
        }
    }

    fn followed(&self) -> MutexGuard<'_, Followed> {
        self.0.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a stream of results. If other programs have all streams of the node, waits for one. Its follower has had none `since` then.
    pub(crate) async fn open(
        &self,
        job: JobId,
        how: &Follow,
        since: Instant,
    ) -> Result<(Updates, OwnedSemaphorePermit), ClientError> {
        let until = Instant::now() + self.client().patience;
        loop {
            let permit = self.permit().await;
            self.check(since).await?;
            match self.client().results(job, how).await {
                Err(ClientError::Problem(p))
                    if p.code == Code::Refused && Instant::now() < until => {}
                opened => return Ok((opened?, permit)),
            }
            drop(permit);
            sleep(RETRY).await;
        }
    }

    /// Tells all followers that the node has stayed away for too long. Else each would wait as long again, once it has a stream.
    fn give_up(&self) {
        let mut followed = self.followed();
        followed.given_up = Some(Instant::now());
        followed.jobs.values().for_each(|job| _ = job.send(()));
    }

    /// Fails if a follower has given up since this time, and the node is still away.
    async fn check(&self, since: Instant) -> Result<(), ClientError> {
        if self.followed().given_up.is_none_or(|given_up| given_up < since) {
            return Ok(());
        }
        match self.client().impatient().node().await {
            Err(e @ ClientError::NoNode { .. }) => Err(ClientError::Gone(e.to_string())),
            _ => Ok(()),
        }
    }

    /// Registers somebody who follows a job. Returns what tells of its events.
    fn enter(&self, job: JobId) -> watch::Receiver<()> {
        self.followed().jobs.entry(job).or_default().subscribe()
    }

    /// Undoes `enter`.
    fn leave(&self, job: JobId) {
        if let Entry::Occupied(entry) = self.followed().jobs.entry(job)
            && entry.get().receiver_count() <= 1
        {
            entry.remove();
        }
    }

    /// Notes a job without a stream. Returns their number, and true if nobody reads the events yet.
    fn park(&self) -> (u32, bool) {
        let mut followed = self.followed();
        followed.parked += 1;
        (followed.parked, !std::mem::replace(&mut followed.listening, true))
    }

    /// Waits until something may have happened to a job that has no stream.
    async fn wait_for_event(&self, events: &mut watch::Receiver<()>) {
        let (parked, first) = self.park();
        if first {
            tokio::spawn(self.clone().listen());
        }
        let _ = timeout(LOOK.max(EACH * parked), events.changed()).await;
        self.followed().parked -= 1;
    }

    /// Reads events of the node as long as a job has no stream.
    async fn listen(self) {
        loop {
            if let Ok(mut events) = self.client().events(None).await {
                while let Ok(Some(event)) = events.next().await {
                    let mut followed = self.followed();
                    if followed.parked == 0 {
                        followed.listening = false;
                        return;
                    }
                    match (event.event, event.job) {
                        // There may have been others before.
                        (EventKind::Hello { .. } | EventKind::Lagged { .. }, _) => {
                            followed.jobs.values().for_each(|job| {
                                let _ = job.send(());
                            });
                        }
                        (EventKind::Results { .. } | EventKind::State { .. }, Some(job)) => {
                            followed.jobs.get(&job).map(|job| job.send(()));
                        }
                        _ => {}
                    }
                }
            }
            sleep(RETRY).await;
        }
    }
}

/// The results of a job. While there are none, its stream may go to another job.
#[derive(Debug)]
pub(crate) struct Following {
    streams: Streams,
    job: JobId,
    how: Follow,
    /// The permit is missing between two tries to find a job whose keepers are away.
    open: Option<(Updates, Option<OwnedSemaphorePermit>)>,
    events: watch::Receiver<()>,
    /// Tasks whose results have come.
    seen: RangeSet,
}

impl Following {
    /// Follows a job from a stream that is open already.
    pub(crate) fn begin(
        streams: &Streams,
        how: Follow,
        (updates, permit): (Updates, OwnedSemaphorePermit),
    ) -> Self {
        let (streams, job) = (streams.clone(), updates.job());
        let events = streams.enter(job);
        Self {
            streams,
            job,
            how,
            open: Some((updates, Some(permit))),
            events,
            seen: RangeSet::default(),
        }
    }

    /// Returns the id of the job, which is another one after the job was submitted again.
    pub(crate) fn job(&self) -> JobId {
        self.job
    }

    /// Returns the next update, or `None` after the last one. Results may come twice.
    pub(crate) async fn next(&mut self) -> Result<Option<Update>, ClientError> {
        let began = Instant::now();
        let update = self.receive().await;
        let job = self.open.as_ref().map_or(self.job, |(updates, _)| updates.job());
        if job != self.job {
            self.streams.leave(self.job);
            (self.job, self.events) = (job, self.streams.enter(job));
        }
        if update.as_ref().is_err_and(ClientError::may_pass)
            && self.streams.followed().given_up.is_none_or(|at| at < began)
        {
            self.streams.give_up();
        }
        let update = update?;
        if let Some(Update::Result(r)) = &update {
            self.seen.insert(Range::new(r.task, r.task.saturating_add(r.count)));
        }
        Ok(update)
    }

    async fn receive(&mut self) -> Result<Option<Update>, ClientError> {
        loop {
            let Some((updates, permit)) = &mut self.open else {
                let since = Instant::now();
                self.streams.wait_for_event(&mut self.events).await;
                // A large job gives up its stream many times.
                let first = self.seen.iter().next().filter(|first| first.lo == 0);
                self.how.from = first.map(|first| format!("o{}", first.hi));
                self.open = match self.streams.open(self.job, &self.how, since).await {
                    Err(e) if is_deleted(&e) => return Ok(None),
                    opened => Some(opened.map(|(updates, permit)| (updates, Some(permit)))?),
                };
                continue;
            };
            if let Some(update) = updates.buffered()? {
                return Ok(Some(update));
            }
            if updates.waits_for_keepers() {
                *permit = None;
                *permit = Some(self.streams.next_try().await);
            }
            // Somebody has to wait to the end for a node that is away.
            if updates.is_away() {
                updates.reconnect().await?;
                continue;
            }
            self.events.mark_unchanged();
            tokio::select! {
                biased;
                update = updates.next() => return update,
                () = self.streams.wanted() => self.open = None,
            }
        }
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.streams.leave(self.job);
    }
}
