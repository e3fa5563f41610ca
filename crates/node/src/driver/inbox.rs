//! The inbox of the driver. What happens when it is full depends on the source of an entry:
//!
//! - disk, executor, blobs, connections that open and close: always accepted. These are answers to
//!   the core's own requests, whose number the core limits;
//! - messages of peers: beyond `NET_ENTRIES` or `NET_BYTES` the task that moves them from the
//!   network to the inbox waits. The bounded queue of the network fills up behind it, and the
//!   connections slow the peers down;
//! - clients: refused beyond `CLIENT_ENTRIES`.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use filch_core::io::Reply;
use filch_core::{ClientId, Input, Node};
use filch_types::wire::{Message, Response};
use parking_lot::{Condvar, Mutex, MutexGuard};

/// Maximum number of waiting messages of peers.
pub const NET_ENTRIES: usize = 16 * 1024;
/// Maximum size of waiting messages of peers, approximately.
pub const NET_BYTES: usize = 64 * 1024 * 1024;
/// Maximum number of waiting calls of clients.
pub const CLIENT_ENTRIES: usize = 4096;

/// Function that reads the core between two inputs.
pub type ReadFn = Box<dyn FnOnce(&Node) + Send>;

/// Entry of the inbox.
pub enum DriverWork {
    /// An input of the core.
    Input(Input),
    /// An input of the core that comes from a peer, with its size in bytes.
    Net(Input, usize),
    /// A read of the core.
    Read(ReadFn),
    /// A call of the core; the replies go to the sender.
    Call(ClientId, Input, tokio::sync::mpsc::UnboundedSender<Reply>),
    /// A client that does not wait for its replies any more.
    Hangup(ClientId),
    /// The end of the driver.
    Stop,
}

/// Error: the inbox is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node is busy: too much is waiting for it")]
pub struct Full;

#[derive(Default)]
struct InputQueue {
    work: VecDeque<DriverWork>,
    net: usize,
    net_bytes: usize,
    clients: usize,
    asleep: bool,
    /// True while the task that brings messages of peers waits for room.
    pressed: bool,
    closed: bool,
}

/// Queue of everything that the driver has to do.
#[derive(Default)]
pub struct Inbox {
    queue: Mutex<InputQueue>,
    wake: Condvar,
    room: tokio::sync::Notify,
    /// The core, which others may read while the driver has nothing to do.
    core: OnceLock<Weak<Mutex<Node>>>,
    clients: AtomicU64,
}

impl Inbox {
    fn put(&self, mut q: MutexGuard<'_, InputQueue>, work: DriverWork) {
        q.work.push_back(work);
        let asleep = std::mem::replace(&mut q.asleep, false);
        drop(q);
        if asleep {
            self.wake.notify_one();
        }
    }
    /// Adds an input from disk, executor or blobs, or about a connection.
    pub fn push(&self, input: Input) {
        self.put(self.queue.lock(), DriverWork::Input(input));
    }
    /// Adds an input from a peer. Returns it if there is no room.
    pub fn try_push_net(&self, input: Input) -> Option<Input> {
        let bytes = weight(&input);
        let mut q = self.queue.lock();
        if q.closed {
            return None;
        }
        if q.net >= NET_ENTRIES || q.net_bytes.saturating_add(bytes) > NET_BYTES {
            q.pressed = true;
            return Some(input);
        }
        q.net += 1;
        q.net_bytes += bytes;
        self.put(q, DriverWork::Net(input, bytes));
        None
    }
    /// Adds an input from a peer; waits for room. Only one caller at a time.
    pub async fn push_net(&self, mut input: Input) {
        loop {
            match self.try_push_net(input) {
                None => return,
                Some(back) => input = back,
            }
            // The permit is kept if room was made since the last try.
            self.room.notified().await;
        }
    }
    /// Names the core that gets the entries.
    pub(super) fn feeds(&self, core: &Arc<Mutex<Node>>) {
        let _ = self.core.set(Arc::downgrade(core));
    }

    /// Returns the core if it has handled every entry.
    pub(super) fn idle_core(&self) -> Option<Arc<Mutex<Node>>> {
        let is_idle = self.queue.lock().asleep;
        self.core.get().filter(|_| is_idle)?.upgrade()
    }

    /// Returns an id that no other call has.
    pub(super) fn new_client(&self) -> ClientId {
        ClientId(self.clients.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Adds work of a client.
    pub fn push_client(&self, work: DriverWork) -> Result<(), Full> {
        let mut q = self.queue.lock();
        if q.clients >= CLIENT_ENTRIES || q.closed {
            return Err(Full);
        }
        q.clients += 1;
        self.put(q, work);
        Ok(())
    }
    /// Ends the driver after everything that is queued. Refuses clients from now on.
    pub fn stop(&self) {
        let mut q = self.queue.lock();
        q.closed = true;
        self.put(q, DriverWork::Stop);
    }
    /// Moves up to `max` entries to `into`. Sleeps until there is one, for at most `patience`
    /// (without limit if `None`).
    pub fn take(&self, into: &mut Vec<DriverWork>, max: usize, patience: Option<Duration>) {
        let mut q = self.queue.lock();
        if q.work.is_empty() {
            q.asleep = true;
            match patience {
                Some(d) => _ = self.wake.wait_for(&mut q, d),
                None => self.wake.wait(&mut q),
            }
            q.asleep = false;
        }
        let n = q.work.len().min(max);
        let InputQueue { work, net, net_bytes, clients, .. } = &mut *q;
        for work in work.drain(..n) {
            match &work {
                DriverWork::Net(_, bytes) => {
                    *net -= 1;
                    *net_bytes -= bytes;
                }
                DriverWork::Read(_) | DriverWork::Call(..) => *clients -= 1,
                DriverWork::Input(_) | DriverWork::Hangup(_) | DriverWork::Stop => {}
            }
            into.push(work);
        }
        let relieved = q.pressed && q.net < NET_ENTRIES / 2 && q.net_bytes < NET_BYTES / 2;
        q.pressed &= !relieved;
        drop(q);
        if relieved {
            self.room.notify_one();
        }
    }
    /// Closes the inbox when nobody reads it any more. Drops what waits, so that callers learn that
    /// no reply will come.
    pub fn close(&self) {
        let mut q = self.queue.lock();
        q.closed = true;
        q.work.clear();
        drop(q);
        self.room.notify_one();
    }
    /// Returns the number of waiting entries.
    pub fn waiting(&self) -> usize {
        self.queue.lock().work.len()
    }
    /// Reports that a client does not wait for replies any more.
    pub fn hangup(&self, client: ClientId) {
        self.put(self.queue.lock(), DriverWork::Hangup(client));
    }
}

/// Returns the approximate size of an input from a peer. Counts only what can be large.
fn weight(input: &Input) -> usize {
    let facts =
        |list: &[filch_types::SignedFact]| list.iter().map(|f| f.bytes.len() + 64).sum::<usize>();
    256 + match input {
        Input::Message(_, Message::Facts(list)) | Input::Response(_, Response::Facts(list)) => {
            facts(list)
        }
        Input::Message(_, Message::Untold(list)) => {
            list.iter().map(|(fact, keepers)| fact.bytes.len() + 96 + 32 * keepers.len()).sum()
        }
        Input::Response(_, Response::FactIds { facts, .. }) => 32 * facts.len(),
        Input::Response(_, Response::Manifest(m)) => m.bytes.len(),
        Input::Request(_, _, filch_types::wire::Request::Replicate(m)) => m.bytes.len(),
        _ => 256,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::{JobId, NodeId};

    fn facts(len: usize) -> Input {
        let fact =
            filch_types::SignedFact { bytes: vec![0; len], sig: filch_types::sign::Sig([0; 64]) };
        Input::Message(NodeId::default(), Message::Facts(vec![fact]))
    }

    #[tokio::test]
    async fn peers_wait_for_room_and_the_disk_never_does() {
        let inbox = std::sync::Arc::new(Inbox::default());
        let mut taken = 0;
        while inbox.try_push_net(facts(1024 * 1024)).is_none() {
            taken += 1;
        }
        assert!((32..=64).contains(&taken), "{taken}");
        inbox.push(Input::ClosureHeld(JobId::default()));
        assert!(inbox.push_client(DriverWork::Read(Box::new(|_| ()))).is_ok());
        let pump = tokio::spawn({
            let inbox = inbox.clone();
            async move { inbox.push_net(facts(1024 * 1024)).await }
        });
        tokio::task::yield_now().await;
        assert!(!pump.is_finished());
        let mut out = Vec::new();
        inbox.take(&mut out, 1000, None);
        assert_eq!(out.len(), taken + 2);
        pump.await.unwrap();
        assert_eq!(inbox.waiting(), 1);
    }

    #[test]
    fn order_is_kept_and_batches_are_bounded() {
        let inbox = Inbox::default();
        for n in 0..5u8 {
            inbox.push(Input::ClosureHeld(JobId([n; 32])));
        }
        let mut out = Vec::new();
        inbox.take(&mut out, 3, None);
        inbox.take(&mut out, 3, None);
        let order: Vec<u8> = out
            .iter()
            .filter_map(|w| {
                if let DriverWork::Input(Input::ClosureHeld(j)) = w { Some(j.0[0]) } else { None }
            })
            .collect();
        assert_eq!(order, [0, 1, 2, 3, 4]);
    }

    #[test]
    fn a_stopped_inbox_refuses_clients() {
        let inbox = Inbox::default();
        inbox.stop();
        assert_eq!(inbox.push_client(DriverWork::Read(Box::new(|_| ()))), Err(Full));
    }
}
