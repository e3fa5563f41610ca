//! The proof of membership: the first exchange on every connection, before any other protocol.
//!
//! The exchange runs over a noise channel, on which each side already knows the other's id. Both
//! sides send a hello with a nonce, then a proof, then their verdict. A proof covers the role, both
//! ids and both nonces, so it is worthless on another connection, for another node and in the other
//! direction. Those who have the key then show their certificates, and say what they think of the other's.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use filch_types::{NodeId, codec};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::certificates::{self, Members, Rights};
use crate::frame;

const MAGIC: [u8; 7] = *b"filch/m";
const VERSION: u8 = 4;
const ACCEPTED: u8 = 1;
const REFUSED: u8 = 0;
/// The verdict on a node that was put out.
const OUT: u8 = 2;

/// The side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Dialer,
    Listener,
}

impl Role {
    fn other(self) -> Self {
        match self {
            Self::Dialer => Self::Listener,
            Self::Listener => Self::Dialer,
        }
    }
}

/// The key of the cluster, as far as proofs of membership need it.
#[derive(Clone)]
pub(crate) struct ClusterKey([u8; 32]);

impl ClusterKey {
    pub fn new(key: &[u8; 32]) -> Self {
        Self(blake3::derive_key("filch 2026 cluster membership proof v1", key))
    }

    /// Returns the proof of membership of a node as `role`. `binding` has the ids of dialer and
    /// listener, and their nonces.
    fn proof(&self, role: Role, binding: &[u8]) -> blake3::Hash {
        let role = match role {
            Role::Dialer => 1,
            Role::Listener => 2,
        };
        blake3::Hasher::new_keyed(&self.0).update(&[role]).update(binding).finalize()
    }
}

/// The reason why a handshake failed. The messages continue a sentence about the peer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(
        "it does not hold this cluster's key; if it should be a member, start both nodes with the same cluster key (--cluster-key FILE)"
    )]
    NotAMember { peer: NodeId },
    #[error(
        "it refused this node because their cluster keys differ; start both nodes with the same cluster key"
    )]
    RefusedByPeer { peer: NodeId },
    #[error(
        "it has this cluster's key, but no certificate; let it in with `filch add` or `filch invite`"
    )]
    NoCertificate { peer: NodeId },
    #[error(
        "it refused this node, which has no certificate of that cluster; let it in there with `filch add` or `filch invite`"
    )]
    Uncertified { peer: NodeId },
    #[error("it was removed from the cluster")]
    Out { peer: NodeId },
    #[error(
        "it refused this node, which was removed from the cluster; `filch add` on a member lets it in again"
    )]
    Removed { peer: NodeId },
    #[error("it is not a filch node")]
    Stranger { peer: NodeId },
    #[error(
        "it speaks version {got} of the membership proof, this node version {VERSION}; upgrade the older one"
    )]
    Version { peer: NodeId, got: u8 },
    #[error("it did not prove membership within {limit:?}")]
    TimedOut { peer: NodeId, limit: Duration },
    #[error("its key is not an ed25519 key, so it is not a filch node")]
    ForeignKey,
    #[error("the connection broke during the proof of membership: {0}")]
    Io(#[from] io::Error),
}

impl HandshakeError {
    /// Returns the id of the other side, as far as it is known.
    pub fn peer(&self) -> Option<NodeId> {
        match self {
            Self::NotAMember { peer }
            | Self::RefusedByPeer { peer }
            | Self::NoCertificate { peer }
            | Self::Uncertified { peer }
            | Self::Out { peer }
            | Self::Removed { peer }
            | Self::Stranger { peer }
            | Self::Version { peer, .. }
            | Self::TimedOut { peer, .. } => Some(*peer),
            Self::ForeignKey | Self::Io(_) => None,
        }
    }

    /// Returns the id of the other side if it is a node that only has another cluster key, or in whose cluster this node is no member.
    pub fn other_key(&self) -> Option<NodeId> {
        match self {
            Self::NotAMember { peer } | Self::RefusedByPeer { peer } => Some(*peer),
            Self::Uncertified { peer } | Self::Removed { peer } => Some(*peer),
            _ => None,
        }
    }
    /// Returns whether this node has the right key and is no member.
    pub fn is_outside(&self) -> bool {
        matches!(self, Self::Uncertified { .. } | Self::Removed { .. })
    }

    /// Returns whether another attempt soon is pointless.
    pub fn is_refusal(&self) -> bool {
        !matches!(self, Self::Io(_) | Self::TimedOut { .. })
    }
}

/// The state that a handshake needs.
#[derive(Clone)]
pub(crate) struct HandshakeState {
    pub own: NodeId,
    pub key: ClusterKey,
    pub members: Arc<Members>,
    pub limit: Duration,
}

impl HandshakeState {
    /// Proves this node's membership and verifies the peer's, within the time limit.
    pub async fn pass<S>(&self, io: &mut S, role: Role, peer: NodeId) -> Result<(), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        match tokio::time::timeout(self.limit, self.exchange(io, role, peer)).await {
            Ok(result) => result,
            Err(_) => Err(HandshakeError::TimedOut { peer, limit: self.limit }),
        }
    }

    async fn exchange<S>(&self, io: &mut S, role: Role, peer: NodeId) -> Result<(), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut nonce = [0; 32];
        getrandom::fill(&mut nonce).map_err(io::Error::other)?;
        let mut hello = MAGIC.to_vec();
        hello.push(VERSION);
        hello.extend_from_slice(&nonce);
        io.write_all(&hello).await?;
        io.flush().await?;

        let theirs = read_hello(io, peer).await?;
        let [mut dialer, mut listener] = [(self.own, nonce), (peer, theirs)];
        if role == Role::Listener {
            std::mem::swap(&mut dialer, &mut listener);
        }
        let binding = [dialer.0.0, listener.0.0, dialer.1, listener.1].concat();
        io.write_all(self.key.proof(role, &binding).as_bytes()).await?;
        io.flush().await?;

        let mut proof = [0; 32];
        io.read_exact(&mut proof).await?;
        // `blake3::Hash` compares in constant time.
        let good = self.key.proof(role.other(), &binding) == proof;
        io.write_all(&[if good { ACCEPTED } else { REFUSED }]).await?;
        io.flush().await?;
        let mut verdict = [REFUSED];
        let read = io.read_exact(&mut verdict).await;
        if !good {
            return Err(HandshakeError::NotAMember { peer });
        }
        read?;
        if verdict != [ACCEPTED] {
            return Err(HandshakeError::RefusedByPeer { peer });
        }
        self.show(io, peer).await
    }

    /// Shows this node's certificate, and checks that of the peer.
    async fn show<S>(&self, io: &mut S, peer: NodeId) -> Result<(), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let own = codec::encode(&self.members.shown(), certificates::MAX_SHOWN);
        frame::write(io, &own.map_err(io::Error::other)?).await?;
        io.flush().await?;
        let shown = frame::read(io, certificates::MAX_SHOWN).await?;
        let shown = codec::decode(&shown, certificates::MAX_SHOWN).map_err(frame::invalid)?;
        self.members.look_at(shown);
        let verdict = match self.members.rights(peer) {
            Some(rights) if rights.include(Rights::MEMBER) => ACCEPTED,
            Some(_) => OUT,
            None => REFUSED,
        };
        io.write_all(&[verdict]).await?;
        io.flush().await?;
        let mut theirs = [REFUSED];
        let read = io.read_exact(&mut theirs).await;
        match verdict {
            ACCEPTED => read?,
            OUT => return Err(HandshakeError::Out { peer }),
            _ => return Err(HandshakeError::NoCertificate { peer }),
        }
        match theirs {
            [ACCEPTED] => Ok(()),
            [OUT] => Err(HandshakeError::Removed { peer }),
            _ => Err(HandshakeError::Uncertified { peer }),
        }
    }
}

async fn read_hello<S: AsyncRead + Unpin>(
    io: &mut S,
    peer: NodeId,
) -> Result<[u8; 32], HandshakeError> {
    let mut magic = [0; MAGIC.len()];
    io.read_exact(&mut magic).await?;
    if magic != MAGIC {
        return Err(HandshakeError::Stranger { peer });
    }
    let mut version = [0];
    io.read_exact(&mut version).await?;
    if version != [VERSION] {
        return Err(HandshakeError::Version { peer, got: version[0] });
    }
    let mut nonce = [0; 32];
    io.read_exact(&mut nonce).await?;
    Ok(nonce)
}

#[cfg(test)]
mod tests {
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    const A: NodeId = NodeId([1; 32]);
    const B: NodeId = NodeId([2; 32]);

    fn handshake(own: NodeId, key: u8) -> HandshakeState {
        let members = Arc::new(Members::open(&[0; 32]));
        HandshakeState {
            own,
            key: ClusterKey::new(&[key; 32]),
            members,
            limit: Duration::from_secs(5),
        }
    }

    #[tokio::test]
    async fn the_key_alone_is_not_enough_where_there_are_certificates() {
        let (mut a, b) = (handshake(A, 1), handshake(B, 1));
        a.members = Arc::new(Members::open(&[1; 32]));
        a.members.found("a", 0);
        let (at_a, at_b) = meet(a.clone(), b.clone(), B).await;
        assert!(matches!(at_a, Err(HandshakeError::NoCertificate { peer: B })));
        assert!(matches!(at_b, Err(HandshakeError::Uncertified { peer: A })));
        for (rights, good) in [(Rights::MEMBER, true), (Rights::NONE, false)] {
            a.members.decide(B, "b", rights, 0).unwrap();
            let (at_a, at_b) = meet(a.clone(), b.clone(), B).await;
            assert_eq!((at_a.is_ok(), at_b.is_ok()), (good, good));
            assert!(good || matches!(at_b, Err(HandshakeError::Removed { peer: A })));
        }
    }

    async fn meet(
        a: HandshakeState,
        b: HandshakeState,
        b_as_seen: NodeId,
    ) -> (Result<(), HandshakeError>, Result<(), HandshakeError>) {
        let (x, y) = tokio::io::duplex(8192);
        let (mut x, mut y) = (x.compat(), y.compat());
        tokio::join!(a.pass(&mut x, Role::Dialer, b_as_seen), b.pass(&mut y, Role::Listener, A))
    }

    #[tokio::test]
    async fn members_meet() {
        let (a, b) = meet(handshake(A, 1), handshake(B, 1), B).await;
        a.unwrap();
        b.unwrap();
    }

    #[tokio::test]
    async fn another_key_is_refused_on_both_sides() {
        let (a, b) = meet(handshake(A, 1), handshake(B, 2), B).await;
        assert!(matches!(a, Err(HandshakeError::NotAMember { peer: B })));
        assert!(matches!(b, Err(HandshakeError::NotAMember { peer: A })));
    }

    #[tokio::test]
    async fn a_relayed_proof_is_worthless() {
        // The two sides disagree about who A talks to, as with a man in the middle.
        let (a, b) = meet(handshake(A, 1), handshake(B, 1), NodeId([3; 32])).await;
        assert!(a.is_err() && b.is_err());
    }

    #[tokio::test]
    async fn a_reflected_proof_is_worthless() {
        let (x, y) = tokio::io::duplex(8192);
        let (mut x, mut y) = (x.compat(), y.compat());
        let echo = async {
            let mut buffer = [0; 256];
            while let Ok(n) = y.read(&mut buffer).await {
                if n == 0 || y.write_all(&buffer[..n]).await.is_err() {
                    break;
                }
            }
        };
        let handshake = handshake(A, 1);
        let result = tokio::select! {
            result = handshake.pass(&mut x, Role::Dialer, A) => result,
            () = echo => panic!("the echo ended first"),
        };
        assert!(matches!(result, Err(HandshakeError::NotAMember { .. })));
    }

    #[tokio::test]
    async fn strangers_and_other_versions_are_told_apart() {
        for (sent, stranger) in
            [(*b"\x13/multistream/1.0.0\n", true), (*b"filch/m\x09____________", false)]
        {
            let (x, y) = tokio::io::duplex(8192);
            let (mut x, mut y) = (x.compat(), y.compat());
            y.write_all(&sent).await.unwrap();
            match handshake(A, 1).pass(&mut x, Role::Listener, B).await {
                Err(HandshakeError::Stranger { peer: B }) => assert!(stranger),
                Err(HandshakeError::Version { peer: B, got: 9 }) => assert!(!stranger),
                other => panic!("{other:?}"),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silence_has_a_limit() {
        let (x, _y) = tokio::io::duplex(8192);
        let result = handshake(A, 1).pass(&mut x.compat(), Role::Listener, B).await;
        assert!(matches!(result, Err(HandshakeError::TimedOut { peer: B, .. })));
    }
}
