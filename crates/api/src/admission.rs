//! Types about who belongs to the cluster.

use filch_types::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::NodeRef;

/// The answer to `GET /v1/members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Admissions {
    /// True if everybody who has the cluster's key is a member. There are no certificates then.
    pub open: bool,
    /// Grows each time a member is put out.
    #[serde(default)]
    pub removals: u64,
    /// Who was let in and not put out since, oldest first.
    pub members: Vec<Admitted>,
    /// Members that have other members than these, because one side believes a machine that is out for the other. At most 16.
    #[serde(default)]
    pub dissenters: Vec<NodeRef>,
}

/// A member with a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Admitted {
    /// Public key of the node.
    pub id: NodeId,
    /// Name of the machine.
    pub name: String,
    /// Time of its certificate in milliseconds since 1970.
    pub since_ms: u64,
    /// The member that let it in.
    pub by: NodeRef,
    /// True if it may let others in and put them out.
    pub invites: bool,
    /// Time in milliseconds since 1970 at which it was last there, if that is known here.
    pub seen_ms: Option<u64>,
}

/// The body of `POST /v1/members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AdmitRequest {
    /// Public key of the new node.
    pub id: NodeId,
    /// Name of its machine.
    pub name: String,
    /// True if it may let others in and put them out.
    pub invites: bool,
    /// Public key that the machine takes instead if `id` was removed, as such a node never comes back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anew: Option<NodeId>,
    /// Who has let the node in before, who that one, and so on. If the first that is known here was removed, so counts the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<NodeId>,
}

/// The body of `POST /v1/members/remove`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpelRequest {
    /// Name of a member, or the first 4 or more digits of its id.
    pub node: String,
    /// True if it may have the last copy of named data, or of a job that has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The answer to `POST /v1/members/remove`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Expelled {
    /// Who was put out.
    pub nodes: Vec<NodeRef>,
    /// Members that these, or their guests, have let in. They stay.
    pub let_in: Vec<NodeRef>,
    /// True if they have not said in time what they keep, so that last copies may have gone with them.
    #[serde(default)]
    pub unasked: bool,
}

/// The answer to `POST /v1/members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdmitAnswer {
    /// What the new node keeps in its data directory, in hex. Nothing in an open cluster.
    pub certificates: Option<String>,
    /// False if it was a member already.
    pub new: bool,
    /// True if the key `anew` was let in.
    #[serde(default)]
    pub anew: bool,
}
