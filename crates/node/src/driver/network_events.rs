//! Passes events of the network to the driver, in order. If the driver falls behind, this task
//! waits, and so does the network.

use std::collections::HashMap;
use std::ops::Range;

use filch_api::EventKind;
use filch_core::Input;
use filch_net::NetEvent;
use filch_types::wire::{Message, Request, Response};
use filch_types::{JobId, NodeId};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::events::Happening;
use crate::http::{self, SharedApp, relay};
use crate::transfer::Server;

/// Jobs whose copies are being made while a client watches, with the number of bytes that each copy
/// has.
#[derive(Default)]
pub struct Copying(Mutex<HashMap<JobId, HashMap<NodeId, Range<u64>>>>);

impl Copying {
    /// Begins to keep the progress of a job.
    pub fn begin(&self, job: JobId) {
        self.0.lock().entry(job).or_default();
    }
    /// Stops keeping the progress of a job.
    pub fn end(&self, job: JobId) {
        self.0.lock().remove(&job);
    }
    /// Returns the first and the last number of bytes that each replica reported. The first includes what it had before.
    pub fn bytes(&self, job: JobId) -> HashMap<NodeId, Range<u64>> {
        self.0.lock().get(&job).cloned().unwrap_or_default()
    }
    fn heard(&self, job: JobId, from: NodeId, bytes: u64) {
        if let Some(nodes) = self.0.lock().get_mut(&job)
            && (nodes.len() < filch_types::limits::MAX_REPLICAS || nodes.contains_key(&from))
        {
            nodes.entry(from).or_insert(bytes..bytes).end = bytes;
        }
    }
}

/// Receivers of the network's events.
pub struct Pump {
    pub app: SharedApp,
    /// Answers streams of peers that ask for blobs.
    pub server: Server,
}

impl Pump {
    /// Runs until the network ends.
    pub async fn run(self, mut events: mpsc::Receiver<NetEvent>) {
        http::members::tell_core(&self.app);
        while let Some(event) = events.recv().await {
            self.take(event).await;
        }
        // Certificates that could not be written get their last try now.
        drop(self.app.keeping_members.lock().await);
    }

    async fn take(&self, event: NetEvent) {
        match event {
            NetEvent::Up(peer) => {
                self.app.strangers.joined(peer);
                self.app.owner.on_link(&self.app, peer, true);
                self.app.inbox.push(Input::PeerUp(peer));
            }
            NetEvent::Down(peer) => {
                self.app.owner.on_link(&self.app, peer, false);
                self.app.inbox.push(Input::PeerDown(peer));
            }
            NetEvent::Message(from, message) => {
                if let Message::Fetching { job, bytes } = message {
                    self.app.copying.heard(job, from, bytes);
                }
                self.app.inbox.push_net(Input::Message(from, message)).await;
            }
            NetEvent::Request(from, token, request) => {
                if let Request::Hello(hello) = &request {
                    self.app.identities.heard(from, hello, self.app.passed.now_ms());
                }
                self.app.inbox.push_net(Input::Request(from, token, request)).await;
            }
            NetEvent::Response(from, id, response) => {
                if let Response::Hello(hello) = &response {
                    self.app.identities.heard(from, hello, self.app.passed.now_ms());
                }
                self.app.inbox.push_net(Input::Response(id, response)).await
            }
            NetEvent::RequestFailed(id) => self.app.inbox.push(Input::RequestFailed(id)),
            NetEvent::Gossip(summary) => self.app.inbox.push_net(Input::Gossip(summary)).await,
            NetEvent::Stream(from, stream) => {
                let server = self.server.clone();
                tokio::spawn(async move {
                    if let Err(e) = server.serve(from, stream).await {
                        tracing::debug!(peer = ?from, %e, "a stream of a peer ended");
                    }
                });
            }
            NetEvent::Output(from, stream) => {
                let app = self.app.clone();
                tokio::spawn(async move {
                    match app.live.serve(stream).await {
                        Ok(Some(stream)) => relay::answer(app, stream).await,
                        Ok(None) => {}
                        Err(e) => {
                            tracing::debug!(peer = ?from, %e, "a peer that watched a task is gone");
                        }
                    }
                });
            }
            NetEvent::Listening(address) => {
                tracing::info!(address, "listening");
                self.app.events.tell(Happening::Node(None, EventKind::Listening { address }));
            }
            NetEvent::Reachable(peer, addresses) => self.app.remembered.learn(peer, addresses),
            NetEvent::Certificates => {
                http::members::tell_core(&self.app);
                tokio::spawn(http::members::keep_at_last(self.app.clone()));
            }
            NetEvent::Refused { who, why, other_key } => self.refused(who, why, other_key),
        }
    }

    /// Takes note of a node that this one has refused, or that has refused this one.
    fn refused(&self, who: String, why: String, other_key: Option<filch_net::OtherKey>) {
        let address = other_key.as_ref().map(|k| k.address.as_str());
        tracing::warn!(who, address, why, "refused");
        if let Some(stranger) = other_key {
            if stranger.removed {
                self.app.owner.on_removal(&self.app);
            }
            self.app.strangers.met(stranger, self.app.passed.now_ms());
        }
        self.app.events.tell(Happening::Node(None, EventKind::NodeRefused { who, why }));
    }
}
