//! Requests that go on after the node, or those that have the answer, went away and came back.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use filch_api::Code;
use filch_api::paths::boot_mark;
use tokio::time::{Instant, sleep};

use crate::{Client, ClientError};

/// Time between two attempts to reach a node that has gone away.
const RETRY: Duration = Duration::from_millis(250);
/// Maximum time to wait for members that may know which job a shortened id means. It may be mistyped.
const SHORTENED: Duration = Duration::from_secs(5);
/// Number of digits of an id as filch prints it. One that has as many was hardly typed.
const PRINTED: usize = 10;

type Tell = dyn Fn(Option<(&ClientError, Duration)>) + Send + Sync;

/// Function that hears why and how long a client waits, and nothing when there is an answer again.
#[derive(Clone)]
pub(crate) struct Listener(Arc<Tell>);

impl Default for Listener {
    fn default() -> Self {
        Self(Arc::new(|_| ()))
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Listener")
    }
}

/// Absence of the node that interrupts some work.
#[derive(Debug, Default)]
pub(crate) struct Absence {
    /// Time at which to give up.
    until: Option<Instant>,
}

impl Absence {
    /// Waits a moment if the error means that the node has gone away and may soon be back. Returns the
    /// error if not.
    pub(crate) async fn outlast(
        &mut self,
        client: &Client,
        e: ClientError,
    ) -> Result<(), ClientError> {
        if !client.is_patient() || !client.has_left(&e) {
            self.end(client);
            return Err(e);
        }
        client.absences.fetch_add(u64::from(e.away().is_empty()), Relaxed);
        if self.begin(client, &e) <= Instant::now() {
            client.expected.store(false, Relaxed);
            let met = client.answered.load(Relaxed) && e.away().is_empty();
            return Err(if met { ClientError::Gone(e.to_string()) } else { e });
        }
        sleep(RETRY).await;
        Ok(())
    }

    /// Says once why the work waits. Returns the time at which to give up.
    pub(crate) fn begin(&mut self, client: &Client, why: &ClientError) -> Instant {
        *self.until.get_or_insert_with(|| {
            let limit = client.limit(why);
            (client.listener.0)(Some((why, limit)));
            Instant::now() + limit
        })
    }

    /// Notes that the work goes on.
    pub(crate) fn end(&mut self, client: &Client) {
        if self.until.take().is_some() {
            (client.listener.0)(None);
        }
    }
}

impl Client {
    /// Returns the same client with a limit for the absence of its node. A request is then sent again if
    /// the node ends meanwhile and comes back, or was killed shortly before. Without it, that is an error
    /// at once.
    pub fn patient(self, limit: Duration) -> Self {
        self.expected.store(!limit.is_zero() && was_there(&self.socket), Relaxed);
        Self { patience: limit, ..self }
    }

    /// Calls a function with the reason and the time limit when a request begins to wait for an answer, and
    /// without them when there is one.
    pub fn on_absence(
        self,
        tell: impl Fn(Option<(&ClientError, Duration)>) + Send + Sync + 'static,
    ) -> Self {
        Self { listener: Listener(Arc::new(tell)), ..self }
    }

    /// Returns the same client without patience.
    pub fn impatient(&self) -> Self {
        Self { patience: Duration::ZERO, ..self.clone() }
    }

    /// Returns the same client with patience only for its own node. That other members are away is an error at once.
    pub fn without_waiting_for_members(&self) -> Self {
        Self { waits_for_members: false, ..self.clone() }
    }

    /// Returns the same client for a request with this id, which may be shortened.
    pub(crate) fn looking_for(&self, id: &str) -> Self {
        Self { shortened: id.len() < PRINTED, ..self.clone() }
    }

    /// Returns how long to wait after an error.
    fn limit(&self, e: &ClientError) -> Duration {
        match e {
            _ if !self.waits_for_members && !e.away().is_empty() => Duration::ZERO,
            ClientError::Problem(p) if self.shortened && p.code == Code::NoSuchJob => {
                self.patience.min(SHORTENED)
            }
            _ => self.patience,
        }
    }

    /// Returns true if requests wait for a node that has gone away.
    pub fn is_patient(&self) -> bool {
        !self.patience.is_zero()
    }

    /// Does work, and again if the node goes away meanwhile and comes back in time.
    pub async fn persist<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        mut work: impl FnMut() -> F,
    ) -> Result<T, ClientError> {
        let mut absence = Absence::default();
        loop {
            match work().await {
                Err(e) => absence.outlast(self, e).await?,
                done => {
                    absence.end(self);
                    return done;
                }
            }
        }
    }

    /// Returns true if the error means that the node has gone away, which was there before, or that only
    /// members that are away may have an answer.
    pub(crate) fn has_left(&self, e: &ClientError) -> bool {
        match e {
            ClientError::Lost(_) => true,
            ClientError::NoNode { .. } => {
                self.answered.load(Relaxed) || self.expected.load(Relaxed)
            }
            ClientError::Problem(p) => p.code == Code::Draining || !p.away.is_empty(),
            _ => false,
        }
    }
}

/// Returns true if a node has listened here since the machine started. One that was killed leaves its socket.
fn was_there(socket: &Path) -> bool {
    let mark = std::fs::metadata(socket).and_then(|meta| meta.modified()).ok();
    mark.is_some() && mark == boot_mark()
}
