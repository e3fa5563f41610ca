//! A member signs with a key that it has made up.

use filch_core::{Event, Input, Node, Output};
use filch_types::sign::{Keyring, Sig, Simulated};
use filch_types::wire::{Message, Request};
use filch_types::{FactBody, NodeId};

use crate::common::alone::{Alone, facts, fetch};
use crate::common::*;

const MADE_UP: u8 = 66;

/// The keys of a node in a cluster with certificates.
struct Certified(Simulated);

impl Keyring for Certified {
    fn id(&self) -> NodeId {
        self.0.id()
    }
    fn sign(&self, bytes: &[u8]) -> Sig {
        self.0.sign(bytes)
    }
    fn verify(&self, by: NodeId, bytes: &[u8], sig: &Sig) -> bool {
        self.0.verify(by, bytes, sig)
    }
    fn was_member(&self, node: NodeId) -> bool {
        node != id(MADE_UP)
    }
}

/// Returns node 2, which has met the nodes 1 and 3.
fn second(has_certificates: bool) -> Alone {
    let mut a = Alone::new(2);
    if has_certificates {
        a.node = Node::new(config(2, 2), Box::new(Certified(Simulated(id(2)))), [7; 32], a.now);
    }
    a.peer(1);
    a.peer(3);
    a
}

fn named(out: &[Output]) -> Vec<NodeId> {
    let named = out.iter().filter_map(|o| match o {
        Output::Event(Event::Rejected(node, _)) => Some(*node),
        _ => None,
    });
    named.collect()
}

#[test]
fn its_results_are_taken_only_from_the_owner_of_the_job() {
    let mut a = second(true);
    let (job, _) = a.keep(1, kept_by(&[1, 2, 3], 2, spec(1)));
    let forged = result(job, id(MADE_UP), ok());
    let out = a.tell(3, vec![forged.clone()]);
    assert_eq!((facts(&out).len(), named(&out)), (0, vec![id(3)]));
    assert_eq!(facts(&a.tell(1, vec![forged])).len(), 1, "the job may be from another cluster");
}

#[test]
fn results_from_another_cluster_reach_those_who_keep_or_read_the_job_later() {
    for owner in [1, MADE_UP] {
        let mut a = second(true);
        let (job, _) = a.keep(3, kept_by(&[owner, 3], 2, spec(1)));
        let mut out = a.tell(3, vec![sign(job, id(3), FactBody::AddReplica(id(2)))]);
        while !out.is_empty() {
            out = a.commit_all(&out);
        }
        let out = a.tell(3, vec![result(job, id(MADE_UP), ok())]);
        assert_eq!((facts(&out).len(), named(&out)), (1, vec![]));
    }
}

#[test]
fn who_sends_its_refused_results_is_named_also_in_an_open_cluster() {
    for (author, liar) in [(MADE_UP, 3), (1, 1)] {
        let mut a = second(false);
        let (job, _) = a.keep(1, kept_by(&[1, 2, 3], 2, spec(1)));
        let result = result(job, id(author), left_a_file());
        let refused = vec![(result.id(), "left `x`".to_owned())];
        let fetch = fetch(&a.tell(3, vec![result])).unwrap();
        assert_eq!(named(&a.give(Input::Refused(fetch, refused))), [id(liar)]);
    }
}

#[test]
fn no_task_of_its_jobs_runs() {
    for (owner, runs) in [(1, true), (MADE_UP, false)] {
        let mut a = second(true);
        let (job, mut out) = a.keep(3, kept_by(&[owner, 3, 2], 2, spec(9)));
        let heard = summary(job, &[3, 2], filch_types::Epoch::FIRST);
        out.extend(a.give(Input::Message(id(3), Message::Announce(vec![heard]))));
        out.extend(a.pass(2_000));
        let claims = |o: &Output| matches!(o, Output::Request(_, _, Request::Claim { .. }));
        assert_eq!(out.iter().any(claims), runs);
        assert_eq!(a.node.job(job).unwrap().blocked_by.is_none(), runs, "the reason is said");
    }
}
