//! Nodes in one process, on loopback.
#![allow(dead_code)]

use std::collections::VecDeque;
use std::time::Duration;

use filch_core::io::{ReqId, Token};
use filch_net::{Command, Net, NetConfig, NetEvent, OtherKey, start};
use filch_types::wire::{JobState, Message, Request, Response, Summary};
use filch_types::{Epoch, JobId, NodeId};
use tokio::sync::mpsc::Receiver;

/// A limit that only a failing test reaches.
pub const LIMIT: Duration = Duration::from_secs(300);
pub const KEY: [u8; 32] = [42; 32];

pub struct Node {
    pub net: Net,
    pub id: NodeId,
    events: Receiver<NetEvent>,
    /// Events that arrived while another one was awaited.
    earlier: VecDeque<NetEvent>,
}

pub fn secret(n: u16) -> [u8; 32] {
    let mut secret = [7; 32];
    secret[..2].copy_from_slice(&n.to_be_bytes());
    secret
}

pub fn config(n: u16) -> NetConfig {
    NetConfig::new(secret(n), KEY)
}

impl Node {
    pub async fn start(config: NetConfig) -> Self {
        let (net, events) = start(config).await.unwrap();
        Self { id: net.id(), net, events, earlier: VecDeque::new() }
    }

    pub async fn new(n: u16) -> Self {
        Self::start(config(n)).await
    }

    /// Starts a node with the addresses of others as bootstrap.
    pub async fn meeting(n: u16, others: &[&Node]) -> Self {
        let bootstrap = others.iter().map(|o| o.address()).collect();
        Self::start(NetConfig { bootstrap, ..config(n) }).await
    }

    /// Returns the address with its `/p2p/` part.
    pub fn address(&self) -> String {
        self.net.addresses().remove(0)
    }

    /// Returns the address without its `/p2p/` part.
    pub fn bare_address(&self) -> String {
        self.address().split("/p2p/").next().unwrap().to_owned()
    }

    pub fn command(&self, command: Command) {
        self.net.command(command).unwrap();
    }

    /// Returns what `pick` makes of the first event that it accepts, earlier events included.
    pub async fn wait<T>(&mut self, what: &str, pick: impl Fn(&NetEvent) -> Option<T>) -> T {
        let event = self.take(what, |e| pick(e).is_some()).await;
        pick(&event).unwrap()
    }

    /// Returns the next event that `wanted` accepts.
    pub async fn take(&mut self, what: &str, wanted: impl Fn(&NetEvent) -> bool) -> NetEvent {
        if let Some(at) = self.earlier.iter().position(&wanted) {
            return self.earlier.remove(at).unwrap();
        }
        let next = async {
            loop {
                let event = self.events.recv().await.expect("the network ended");
                if wanted(&event) {
                    return event;
                }
                self.earlier.push_back(event);
            }
        };
        match tokio::time::timeout(LIMIT, next).await {
            Ok(event) => event,
            Err(_) => panic!("no {what}; instead: {:?}", self.earlier),
        }
    }

    pub async fn events_stream(&mut self) -> NetEvent {
        self.take("Stream", |e| matches!(e, NetEvent::Stream(..))).await
    }

    /// Returns the addresses of another node, as soon as they are known.
    pub async fn reachable(&mut self, other: NodeId) -> Vec<String> {
        let pick = |e: &NetEvent| match e {
            NetEvent::Reachable(node, addrs) if *node == other => Some(addrs.clone()),
            _ => None,
        };
        self.wait("Reachable", pick).await
    }

    pub async fn up(&mut self, other: NodeId) {
        self.wait("Up", |e| matches!(e, NetEvent::Up(n) if *n == other).then_some(())).await;
    }

    pub async fn down(&mut self, other: NodeId) {
        self.wait("Down", |e| matches!(e, NetEvent::Down(n) if *n == other).then_some(())).await;
    }

    pub async fn request(&mut self) -> (NodeId, Token, Request) {
        let pick = |e: &NetEvent| match e {
            NetEvent::Request(from, token, request) => Some((*from, *token, request.clone())),
            _ => None,
        };
        self.wait("Request", pick).await
    }

    /// Returns the answer to a request, or `None` if it failed.
    pub async fn answer(&mut self, id: ReqId) -> Option<Response> {
        let pick = |e: &NetEvent| match e {
            NetEvent::Response(_, of, response) if *of == id => Some(Some(response.clone())),
            NetEvent::RequestFailed(of) if *of == id => Some(None),
            _ => None,
        };
        self.wait("Response or RequestFailed", pick).await
    }

    pub async fn message(&mut self) -> (NodeId, Message) {
        let pick = |e: &NetEvent| match e {
            NetEvent::Message(from, message) => Some((*from, message.clone())),
            _ => None,
        };
        self.wait("Message", pick).await
    }

    pub async fn refused(&mut self) -> (String, String) {
        let (who, why, _) = self.turned_away().await;
        (who, why)
    }

    pub async fn turned_away(&mut self) -> (String, String, Option<OtherKey>) {
        let pick = |e: &NetEvent| match e {
            NetEvent::Refused { who, why, other_key } => {
                Some((who.clone(), why.clone(), other_key.clone()))
            }
            _ => None,
        };
        self.wait("Refused", pick).await
    }

    /// Returns whether such an event has arrived so far, without waiting.
    pub fn came(&mut self, wanted: impl Fn(&NetEvent) -> bool) -> bool {
        while let Ok(event) = self.events.try_recv() {
            self.earlier.push_back(event);
        }
        self.earlier.iter().any(wanted)
    }

    /// Shuts the node down in an orderly way, so that its peers notice at once.
    pub async fn shutdown(mut self) {
        self.command(Command::Shutdown);
        let end = async { while self.events.recv().await.is_some() {} };
        tokio::time::timeout(LIMIT, end).await.expect("the network did not end");
    }
}

/// Starts two connected nodes.
pub async fn pair(n: u16) -> (Node, Node) {
    let mut a = Node::new(n).await;
    let mut b = Node::meeting(n + 1, &[&a]).await;
    b.up(a.id).await;
    a.up(b.id).await;
    (a, b)
}

pub fn summary(seq: u64) -> Summary {
    Summary {
        job: job(1),
        owner: NodeId([1; 32]),
        name: "n".into(),
        program: None,
        replicas: vec![],
        steward: NodeId([1; 32]),
        epoch: Epoch::FIRST,
        seq,
        priority: 0,
        needs: vec![],
        total: 1,
        succeeded: 0,
        failed: 0,
        leased: 0,
        running: 0,
        grantable: 1,
        is_data: false,
        excluded: vec![],
        state: JobState::Active,
        created_ms: 0,
    }
}

pub fn job(n: u64) -> JobId {
    JobId::of(&n.to_be_bytes())
}

pub fn fetching(n: u64) -> Message {
    Message::Fetching { job: job(n), bytes: n }
}
