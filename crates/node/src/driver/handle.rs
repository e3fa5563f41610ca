//! Access to the core for the rest of the node: reads and calls that are answered over channels.

use std::sync::Arc;

use filch_core::io::Reply;
use filch_core::{ClientId, Input, Node};
use tokio::sync::{mpsc, oneshot};

use super::inbox::{DriverWork, Full, Inbox};

/// Reason why the core could not be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    /// The inbox of the core is full.
    #[error(transparent)]
    Busy(#[from] Full),
    /// The node is shutting down.
    #[error("the node is shutting down")]
    Gone,
}

/// Handle to the thread that owns the core.
#[derive(Clone)]
pub struct DriverHandle {
    inbox: Arc<Inbox>,
}

/// Call of a client that is in progress. To drop it ends only the interest in the replies; the core
/// goes on.
pub struct Call {
    id: ClientId,
    replies: mpsc::UnboundedReceiver<Reply>,
    inbox: Arc<Inbox>,
}

impl DriverHandle {
    /// Makes a handle to the driver that reads this inbox.
    pub fn new(inbox: Arc<Inbox>) -> Self {
        Self { inbox }
    }
    /// Returns the inbox, for inputs of the core.
    pub fn inbox(&self) -> &Arc<Inbox> {
        &self.inbox
    }
    /// Runs `f` on the core between two inputs. Keep it short: the core does nothing else during
    /// that time.
    pub async fn read<R: Send + 'static>(
        &self,
        f: impl FnOnce(&Node) -> R + Send + 'static,
    ) -> Result<R, DriverError> {
        // To wake the driver, and to be woken by it, takes ten times as long as most reads.
        if let Some(core) = self.inbox.idle_core()
            && let Some(node) = core.try_lock()
        {
            return Ok(f(&node));
        }
        let (tx, rx) = oneshot::channel();
        let read = Box::new(move |node: &Node| {
            let _ = tx.send(f(node));
        });
        self.inbox.push_client(DriverWork::Read(read))?;
        rx.await.map_err(|_| DriverError::Gone)
    }
    /// Hands in a call of a client. The core sends at most two replies: `Submitted`, then the last
    /// one.
    pub fn call(&self, make: impl FnOnce(ClientId) -> Input) -> Result<Call, DriverError> {
        let (id, (tx, replies)) = (self.inbox.new_client(), mpsc::unbounded_channel());
        self.inbox.push_client(DriverWork::Call(id, make(id), tx))?;
        Ok(Call { id, replies, inbox: self.inbox.clone() })
    }
}

impl Call {
    /// Waits for the next reply.
    pub async fn next(&mut self) -> Result<Reply, DriverError> {
        self.replies.recv().await.ok_or(DriverError::Gone)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.replies.is_closed() {
            self.inbox.hangup(self.id);
        }
    }
}
