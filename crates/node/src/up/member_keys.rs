//! The key of a node, together with what it knows of the keys of others.

use std::sync::Arc;

use filch_net::Members;
use filch_types::NodeId;
use filch_types::sign::{Ed25519, Keyring, Sig};

/// See the module.
pub(super) struct MemberKeys {
    pub own: Ed25519,
    pub members: Arc<Members>,
}

impl Keyring for MemberKeys {
    fn id(&self) -> NodeId {
        self.own.id()
    }
    fn sign(&self, bytes: &[u8]) -> Sig {
        self.own.sign(bytes)
    }
    fn verify(&self, by: NodeId, bytes: &[u8], sig: &Sig) -> bool {
        self.own.verify(by, bytes, sig)
    }
    fn was_member(&self, node: NodeId) -> bool {
        node == self.id() || self.members.rights(node).is_some()
    }
}
