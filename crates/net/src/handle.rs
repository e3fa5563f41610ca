//! The handle of the running network, with its commands and events.

use std::collections::HashSet;
use std::sync::{Arc, PoisonError, RwLock};

use filch_core::io::{ReqId, Token};
use filch_types::NodeId;
use filch_types::wire::{Message, Request, Response, Summary};
use libp2p::StreamProtocol;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio_util::sync::CancellationToken;

use crate::address;
use crate::behaviour::{BLOBS, OUTPUT};
use crate::certificates::{Certificate, Members};
use crate::counters::{Counters, NetCounters};
use crate::streams::{BlobStream, Opener, StreamError};

/// A command to the network. Failures are reported as events, if at all.
#[derive(Clone, Debug)]
pub enum Command {
    /// Sends a one-way message: best effort, in order while the connection lasts. Messages without
    /// a connection, or the oldest beyond the queue's limit, are dropped and counted.
    Send(NodeId, Message),
    /// Sends a request. `NetEvent::Response` or `NetEvent::RequestFailed` follows within
    /// `NetLimits::request`.
    Request(NodeId, ReqId, Request),
    /// Answers a `NetEvent::Request`. Ignored after the request's time limit.
    Respond(Token, Response),
    /// Publishes a summary to the cluster by gossip.
    Publish(Summary),
    /// Dials an address in the form that `address::check` takes, again and again until a node
    /// answers.
    Dial(String),
    /// Tells the members of new certificates. Who was put out is disconnected.
    Certified(Vec<Certificate>),
    /// Closes all connections, so that peers notice at once, and ends the network and its event
    /// channel.
    Shutdown,
}

/// An event of the network.
#[derive(Debug)]
pub enum NetEvent {
    /// The first connection to a member is up; both sides have proved membership.
    Up(NodeId),
    /// The last connection to a member is closed.
    Down(NodeId),
    /// A one-way message arrived.
    Message(NodeId, Message),
    /// A request arrived. Answer it with `Command::Respond`.
    Request(NodeId, Token, Request),
    Response(NodeId, ReqId, Response),
    /// A request of this node failed: no connection, no answer in time, or a malformed answer.
    RequestFailed(ReqId),
    /// A summary arrived by gossip. It is well-formed, but otherwise untrusted.
    Gossip(Summary),
    /// A peer opened a stream for blobs.
    Stream(NodeId, BlobStream),
    /// A peer opened a stream to ask for the output so far of tasks that run here
    /// (`filch_types::look`).
    Output(NodeId, BlobStream),
    /// The node listens at this address, which ends in `/p2p/…`.
    Listening(String),
    /// All known addresses of a member, to be remembered for the next start.
    Reachable(NodeId, Vec<String>),
    /// There are new certificates, to be kept for the next start.
    Certificates,
    /// A peer was refused, broke a rule of the protocol, or could not be reached at an address that
    /// a person gave.
    Refused {
        /// The id of the node, or its address.
        who: String,
        /// The reason as a clause that begins with "it": "it does not hold this cluster's key; …".
        why: String,
        /// Set if the peer is a filch node that only has another cluster key, which a person can
        /// change.
        other_key: Option<OtherKey>,
    },
}

/// A node with another cluster key, or with other members. Neither side accepts the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherKey {
    /// The node's id, which it has proved.
    pub node: NodeId,
    /// The node's address without `/p2p/…`. If the node dialled this one, nobody listens on the
    /// port.
    pub address: String,
    /// True if the node dialled this one; otherwise this node dialled it.
    pub came: bool,
    /// True if the keys are the same, but this node is no member of the other one's cluster.
    pub outside: bool,
    /// True if the other node is a member and says that this one was put out.
    pub removed: bool,
}

/// An address that a person gave, at which this node is connected to nobody.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreached {
    /// The address, as `HOST:PORT`.
    pub address: String,
    /// The reason of the last failure.
    pub why: String,
}

/// The error for a command that was not taken: `NetLimits::commands` others are waiting, or the
/// network has ended.
#[derive(Debug)]
pub struct Overflow;

/// State that the driver task shares with the handles.
pub(crate) struct Shared {
    pub own: NodeId,
    pub listening: RwLock<Vec<String>>,
    pub up: RwLock<HashSet<NodeId>>,
    pub unreached: RwLock<Vec<Unreached>>,
    pub members: Arc<Members>,
    pub counters: Arc<Counters>,
    pub stop: CancellationToken,
}

/// A handle of the running network, which ends with `Command::Shutdown` or when the last handle is
/// dropped.
#[derive(Clone)]
pub struct Net {
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) opener: Opener,
    pub(crate) shared: Arc<Shared>,
}

impl Net {
    /// Queues a command without blocking. Commands that find the queue full are counted. `Shutdown`
    /// is always taken.
    pub fn command(&self, command: Command) -> Result<(), Overflow> {
        if matches!(command, Command::Shutdown) {
            self.shared.stop.cancel();
            return Ok(());
        }
        self.commands.try_send(command).map_err(|error| {
            if matches!(error, TrySendError::Full(_)) {
                self.shared.counters.one(&self.shared.counters.overflows);
            }
            Overflow
        })
    }

    /// Opens a blob stream to a connected member. Returns once the member has accepted it, or fails
    /// after at most 10 s.
    pub async fn open_stream(&self, to: NodeId) -> Result<BlobStream, StreamError> {
        self.open(to, BLOBS).await
    }

    /// Opens a stream to ask a member for the output so far of its running tasks. Older nodes do
    /// not accept it.
    pub async fn open_output(&self, to: NodeId) -> Result<BlobStream, StreamError> {
        self.open(to, OUTPUT).await
    }

    async fn open(&self, to: NodeId, protocol: StreamProtocol) -> Result<BlobStream, StreamError> {
        let up = self.shared.up.read().unwrap_or_else(PoisonError::into_inner).contains(&to);
        let peer = address::peer_id(&to).filter(|_| up).ok_or(StreamError::NotConnected(to))?;
        let stream = self.opener.open(peer, to, protocol).await?;
        self.shared.counters.one(&self.shared.counters.streams_out);
        Ok(BlobStream::new(stream, None))
    }

    /// Returns the id of this node, which is its public key.
    pub fn id(&self) -> NodeId {
        self.shared.own
    }

    /// Returns the addresses on which this node listens, with `/p2p/…`.
    pub fn addresses(&self) -> Vec<String> {
        self.shared.listening.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the addresses from the configuration, or from `Command::Dial`, at which nobody was
    /// reached.
    pub fn unreached(&self) -> Vec<Unreached> {
        self.shared.unreached.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns who belongs to the cluster. [`Command::Certified`] passes on what is decided there.
    pub fn members(&self) -> &Members {
        &self.shared.members
    }

    pub fn counters(&self) -> NetCounters {
        self.shared.counters.snapshot()
    }
}
