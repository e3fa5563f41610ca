//! The driver: a thread that owns the core. It takes a batch of inputs, hands them to the core one
//! by one, carries out the outputs after each, and sleeps until the next deadline of the core. It
//! is a plain thread because many of its inputs come from plain threads (slots, disk), and waking a
//! sleeping thread takes one system call.

pub(crate) mod dispatch;
mod handle;
mod inbox;
pub(crate) mod network_events;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use filch_core::io::{ClientError, Reply};
use filch_core::{ClientId, Node, Output};
use filch_types::wire::Refusal;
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
    node: Node,
    inbox: Arc<Inbox>,
    clock: Clock,
    outlet: O,
    clients: HashMap<ClientId, UnboundedSender<Reply>>,
    next_client: u64,
}

impl<O: Outlet> Driver<O> {
    /// Makes a driver for a restored node.
    pub fn new(node: Node, inbox: Arc<Inbox>, clock: Clock, outlet: O) -> Self {
        Self { node, inbox, clock, outlet, clients: HashMap::new(), next_client: 0 }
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
        self.drain();
        loop {
            self.fire();
            self.inbox.take(&mut batch, BATCH, self.patience());
            for work in batch.drain(..) {
                match work {
                    DriverWork::Input(input) | DriverWork::Net(input, _) => {
                        self.node.handle_input(self.clock.now(), input);
                        self.drain();
                    }
                    DriverWork::Read(read) => read(&self.node),
                    DriverWork::Call(make, replies) => {
                        self.next_client += 1;
                        let id = ClientId(self.next_client);
                        self.clients.insert(id, replies);
                        self.node.handle_input(self.clock.now(), make(id));
                        self.drain();
                    }
                    DriverWork::Hangup(id) => {
                        self.clients.remove(&id);
                    }
                    DriverWork::Stop => return self.refuse_clients(),
                }
            }
        }
    }

    fn patience(&self) -> Option<Duration> {
        self.node.poll_timeout().map(|d| self.clock.until(d.at))
    }

    fn fire(&mut self) {
        let now = self.clock.now();
        if self.node.poll_timeout().is_some_and(|d| d.at <= now) {
            self.node.handle_timeout(now);
            self.drain();
        }
    }

    fn drain(&mut self) {
        while let Some(output) = self.node.poll_output() {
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
