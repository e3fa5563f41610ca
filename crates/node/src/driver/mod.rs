//! The driver: a thread that owns the core. It takes a batch of inputs, hands them to the core one
//! by one, carries out the outputs after each, and sleeps until the next deadline of the core. It
//! is a plain thread because many of its inputs come from plain threads (slots, disk), and waking a
//! sleeping thread takes one system call. While it sleeps, others read the core themselves.

pub(crate) mod dispatch;
mod handle;
mod inbox;
pub(crate) mod network_events;

use std::collections::HashMap;
use std::sync::Arc;

use filch_core::io::{ClientError, Reply};
use filch_core::{ClientId, Input, Node, Output};
use filch_types::wire::Refusal;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::UnboundedSender;

use crate::clock::Clock;
pub use handle::{Call, DriverError, DriverHandle};
pub use inbox::{DriverWork, Full, Inbox};

/// Maximum number of inputs between two looks at the deadlines.
const BATCH: usize = 256;

/// Receiver of the core's outputs, except replies to clients.
pub trait Outlet: Send {
    /// Carries out an output or passes it on. Must not block; results go into the inbox.
    fn dispatch(&mut self, output: Output);
}

/// Thread that owns the core.
pub struct Driver<O> {
    core: Arc<Mutex<Node>>,
    inbox: Arc<Inbox>,
    clock: Clock,
    outlet: O,
    clients: HashMap<ClientId, UnboundedSender<Reply>>,
}

impl<O: Outlet> Driver<O> {
    /// Makes a driver for a restored node.
    pub fn new(node: Node, inbox: Arc<Inbox>, clock: Clock, outlet: O) -> Self {
        let core = Arc::new(Mutex::new(node));
        inbox.feeds(&core);
        Self { core, inbox, clock, outlet, clients: HashMap::new() }
    }

    /// Runs until `Inbox::stop`.
    pub fn run(mut self) {
        // Close the inbox however the thread ends, so that no caller waits forever.
        struct Close(Arc<Inbox>);
        impl Drop for Close {
            fn drop(&mut self) {
                self.0.close();
            }
        }
        let _close = Close(self.inbox.clone());
        let mut batch = Vec::with_capacity(BATCH);
        let core = self.core.clone();
        let mut node = core.lock();
        self.drain(&mut node);
        loop {
            self.fire(&mut node);
            let patience = node.poll_timeout().map(|d| self.clock.until(d.at));
            MutexGuard::unlocked(&mut node, || self.inbox.take(&mut batch, BATCH, patience));
            for work in batch.drain(..) {
                match work {
                    DriverWork::Input(input) | DriverWork::Net(input, _) => {
                        self.handle(&mut node, input);
                    }
                    DriverWork::Read(read) => read(&node),
                    DriverWork::Call(id, input, replies) => {
                        self.clients.insert(id, replies);
                        self.handle(&mut node, input);
                    }
                    DriverWork::Hangup(id) => {
                        self.clients.remove(&id);
                    }
                    DriverWork::Stop => return self.refuse_clients(),
                }
            }
        }
    }

    fn handle(&mut self, node: &mut Node, input: Input) {
        node.handle_input(self.clock.now(), input);
        self.drain(node);
    }

    fn fire(&mut self, node: &mut Node) {
        let now = self.clock.now();
        if node.poll_timeout().is_some_and(|d| d.at <= now) {
            node.handle_timeout(now);
            self.drain(node);
        }
    }

    fn drain(&mut self, node: &mut Node) {
        while let Some(output) = node.poll_output() {
            match output {
                Output::Reply(client, reply) => self.reply(client, reply),
                other => self.outlet.dispatch(other),
            }
        }
    }

    fn reply(&mut self, client: ClientId, reply: Reply) {
        let last = !matches!(reply, Reply::Submitted(_));
        if last {
            if let Some(to) = self.clients.remove(&client) {
                let _ = to.send(reply);
            }
        } else if let Some(to) = self.clients.get(&client) {
            let _ = to.send(reply);
        }
    }

    fn refuse_clients(&mut self) {
        for (_, to) in self.clients.drain() {
            let _ = to.send(Reply::Refused(ClientError::Refused(Refusal::Draining)));
        }
    }
}

#[cfg(test)]
mod tests;
