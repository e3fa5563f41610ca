//! Other nodes as providers of blobs: how they are reached, how near they are, and what they are called.

use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use filch_net::Net;
use filch_types::NodeId;
use futures::future::BoxFuture;

use super::Duplex;
use crate::driver::DriverHandle;
use crate::members::names::Names;
use crate::process::stats::Stats;

/// Part of a round trip that says nothing about distance: queues of a busy link are longer.
const JITTER: Duration = Duration::from_millis(20);

/// Other nodes: over the network, or over pipes in a test.
pub trait Peers: Send + Sync {
    /// Opens a stream to a node.
    fn open(&self, to: NodeId) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>>;
    /// Returns the round trips that are known.
    fn round_trips(&self) -> BoxFuture<'static, HashMap<NodeId, Duration>>;
    /// Says in the log that a node has not sent what it began to send.
    fn report(&self, node: NodeId, why: String);
}

pub type SharedPeers = Arc<dyn Peers>;

impl dyn Peers {
    /// Counts and reports a provider that has failed.
    pub fn blame(&self, node: NodeId, stats: &Stats, why: &dyn Display) {
        stats.fetch_errors.add(1);
        self.report(node, why.to_string());
    }
}

/// The members of the cluster, as this node reaches them.
pub struct OverNetwork {
    pub net: Net,
    pub driver: DriverHandle,
    pub names: Arc<Names>,
    pub runtime: tokio::runtime::Handle,
}

impl Peers for OverNetwork {
    fn open(&self, to: NodeId) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let net = self.net.clone();
        Box::pin(async move {
            let stream = net.open_stream(to).await.map_err(io::Error::other)?;
            Ok(Box::new(stream) as Box<dyn Duplex>)
        })
    }

    fn round_trips(&self) -> BoxFuture<'static, HashMap<NodeId, Duration>> {
        let driver = self.driver.clone();
        Box::pin(async move {
            let peers = driver.read(filch_core::Node::peers).await.unwrap_or_default();
            let known = peers.into_iter().filter(|peer| peer.rtt_us > 0);
            known.map(|peer| (peer.id, Duration::from_micros(peer.rtt_us))).collect()
        })
    }

    fn report(&self, node: NodeId, why: String) {
        let names = self.names.clone();
        self.runtime.spawn(async move {
            let name = names.one(node).await.name;
            tracing::warn!(node = name, id = node.short(), why, "a node has failed to send a file");
        });
    }
}

/// Providers in the order in which they are asked.
pub struct Providers {
    nodes: Vec<NodeId>,
    /// Number of the first ones, which are about as near as the nearest.
    near: usize,
}

impl Providers {
    /// Moves those nodes to the end whose round trip is more than twice the shortest.
    pub fn new(from: &[NodeId], round_trips: &HashMap<NodeId, Duration>) -> Self {
        let shortest = from.iter().filter_map(|node| round_trips.get(node)).min();
        let limit = shortest.map_or(Duration::MAX, |shortest| *shortest * 2 + JITTER);
        let far = |node: &NodeId| round_trips.get(node).filter(|time| **time > limit);
        let mut nodes = from.to_vec();
        nodes.sort_by_key(far);
        Self { near: nodes.partition_point(|node| far(node).is_none()), nodes }
    }

    /// Returns the nodes that are about as near as the nearest.
    pub fn near(&self) -> &[NodeId] {
        self.nodes.get(..self.near).unwrap_or_default()
    }

    /// Returns all nodes, for the request with this number. Neighbouring requests begin with different near ones.
    pub fn in_turn(&self, number: usize) -> Vec<NodeId> {
        let mut nodes = self.nodes.clone();
        if let Some(near) = nodes.get_mut(..self.near).filter(|near| !near.is_empty()) {
            near.rotate_left(number % self.near);
        }
        nodes
    }
}
