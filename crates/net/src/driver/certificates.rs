//! Members tell each other who belongs to the cluster: when they meet, and when something new is decided.

use std::time::Instant;

use filch_types::NodeId;
use filch_types::codec::CodecError;
use libp2p::PeerId;
use libp2p::request_response::{self, OutboundFailure};

use super::Driver;
use crate::certificates::{Certificate, Certified, Rights};
use crate::frame;
use crate::handle::NetEvent;

impl Driver {
    fn certified(&self, list: Vec<Certificate>) -> Certified {
        Certified { digest: self.shared.members.digest(), list }
    }

    fn all_certificates(&self) -> Vec<Certificate> {
        self.shared.members.certificates().unwrap_or_default()
    }

    /// Asks a peer for what is new.
    pub fn compare_certificates(&mut self, peer: &PeerId) {
        let ask = self.certified(Vec::new());
        self.swarm.behaviour_mut().certificates.send_request(peer, Ok(ask));
    }

    pub fn on_certificates_event(
        &mut self,
        event: request_response::Event<Result<Certified, CodecError>, Certified>,
        now: Instant,
    ) {
        use request_response::{Event, Message};
        match event {
            Event::Message { peer, message: Message::Request { request, channel, .. }, .. } => {
                let request = match request {
                    Ok(request) => request,
                    Err(error) => return self.refused_peer(&peer, frame::bad(&error), now),
                };
                let asked = request.list.is_empty();
                let is_all = self.take_certificates(&peer, &request);
                // Who has told something gets only the hash: two that never agree stop here.
                let same = request.digest == self.shared.members.digest();
                // News after which two differ: one may not believe what the other does.
                if !asked && !is_all && !same {
                    self.compare_certificates(&peer);
                }
                let list = if asked && !same { self.all_certificates() } else { Vec::new() };
                let answer = self.certified(list);
                let _ = self.swarm.behaviour_mut().certificates.send_response(channel, answer);
            }
            Event::Message { peer, message: Message::Response { response, .. }, .. } => {
                let compared = !response.list.is_empty();
                self.take_certificates(&peer, &response);
                if compared && response.digest != self.shared.members.digest() {
                    let all = self.certified(self.all_certificates());
                    self.swarm.behaviour_mut().certificates.send_request(&peer, Ok(all));
                }
            }
            Event::OutboundFailure { peer, error: OutboundFailure::Io(error), .. } => {
                if let Some(why) = frame::broke_rules(&error) {
                    self.refused_peer(&peer, why, now);
                }
            }
            _ => {}
        }
    }

    /// Takes what a peer says. Returns whether those are all its certificates.
    fn take_certificates(&mut self, peer: &PeerId, said: &Certified) -> bool {
        let news = self.shared.members.take(said.list.clone());
        if !news.is_empty() {
            self.spread_certificates(news);
        }
        self.peers.get(peer).is_some_and(|peer| self.shared.members.note(peer.node, said.clone()))
    }

    /// Returns whether a node belongs to the cluster.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.shared.members.rights(node).is_some_and(|rights| rights.include(Rights::MEMBER))
    }

    /// Tells all peers what is new, and leaves those that were put out.
    pub fn spread_certificates(&mut self, news: Vec<Certificate>) {
        let said = self.certified(news);
        let peers: Vec<(PeerId, NodeId)> = self.peers.iter().map(|(id, p)| (*id, p.node)).collect();
        for (peer, node) in peers {
            if self.is_member(node) {
                self.swarm.behaviour_mut().certificates.send_request(&peer, Ok(said.clone()));
            } else {
                tracing::info!(%node, "removed from the cluster");
                let _ = self.swarm.disconnect_peer_id(peer);
            }
        }
        self.out.push_back(NetEvent::Certificates);
    }
}
