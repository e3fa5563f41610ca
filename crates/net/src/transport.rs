//! Connections: TCP with noise and yamux, and a proof of membership between the two.
//!
//! The proof runs inside the noise channel, before there is a muxer. A peer that does not prove
//! membership cannot negotiate any protocol.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::OptionFuture;
use futures::io::BufReader;
use futures::{AsyncRead, AsyncWrite};
use libp2p::core::UpgradeInfo;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::TransportTimeout;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, PortUse, TransportEvent};
use libp2p::core::upgrade::{
    InboundConnectionUpgrade, NegotiationError, OutboundConnectionUpgrade, Version,
};
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, PeerId, Transport, TransportError, noise, tcp};

use crate::address::{node_id, tcp_socket};
use crate::admission::{Admission, Remote};
use crate::config::{NetError, NetLimits};
use crate::counters::Counters;
use crate::membership::{HandshakeError, HandshakeState, Role};
use crate::mux::Yamux;

pub(crate) fn build(
    keypair: &Keypair,
    handshake: HandshakeState,
    limits: &NetLimits,
    counters: Arc<Counters>,
) -> Result<Boxed<(PeerId, StreamMuxerBox)>, NetError> {
    let noise = noise::Config::new(keypair).map_err(|e| NetError::Setup(e.to_string()))?;
    let tcp = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true))
        .upgrade(Version::V1Lazy)
        .authenticate(Secure { noise, handshake })
        .multiplex(Yamux(counters))
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)));
    let tcp = TransportTimeout::with_ingoing_timeout(tcp, limits.handshake);
    let inner = TransportTimeout::with_outgoing_timeout(tcp, limits.dial).boxed();
    Ok(Guarded { inner, strangers: Admission::new(limits.strangers) }.boxed())
}

/// A transport with a bounded number of incoming connections that have not proved membership yet.
///
/// It dials from a fresh port. By default libp2p dials from its listen port: two nodes that dial each
/// other at the same moment would then share one TCP connection on which both are the dialer, and
/// the handshake would fail.
struct Guarded<O> {
    inner: Boxed<O>,
    strangers: Admission,
}

impl<O: 'static> Transport for Guarded<O> {
    type Output = O;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<O> as Transport>::ListenerUpgrade;
    type Dial = <Boxed<O> as Transport>::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        opts: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        self.inner.dial(addr, DialOpts { port_use: PortUse::New, ..opts })
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        let event = ready!(Pin::new(&mut self.inner).poll(cx));
        let TransportEvent::Incoming { listener_id, upgrade, local_addr, send_back_addr } = event
        else {
            return Poll::Ready(event);
        };
        let from = tcp_socket(&send_back_addr).map(|from| Remote::Host(from.ip()));
        let place = from.and_then(|from| self.strangers.admit(from));
        let upgrade = Box::pin(async move {
            let proved = OptionFuture::from(place.as_ref().map(|place| place.run(upgrade))).await;
            proved
                .flatten()
                .unwrap_or_else(|| Err(io::Error::other("it made room for another one")))
        });
        Poll::Ready(TransportEvent::Incoming { listener_id, upgrade, local_addr, send_back_addr })
    }
}

/// The upgrade to noise and the proof of membership. Its own protocol name turns other libp2p
/// programs away after one message.
#[derive(Clone)]
struct Secure {
    noise: noise::Config,
    handshake: HandshakeState,
}

#[derive(Debug, thiserror::Error)]
enum SecureError {
    #[error("the encrypted channel could not be set up")]
    Noise(#[source] noise::Error),
    #[error("no proof of membership")]
    Member(#[source] HandshakeError),
}

type Encrypted<C> = noise::Output<BufReader<C>>;
type Secured<C> = Pin<Box<dyn Future<Output = Result<(PeerId, Encrypted<C>), SecureError>> + Send>>;

impl UpgradeInfo for Secure {
    type Info = &'static str;
    type InfoIter = std::iter::Once<Self::Info>;

    fn protocol_info(&self) -> Self::InfoIter {
        std::iter::once("/filch/1/noise")
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin + Send + 'static> InboundConnectionUpgrade<C> for Secure {
    type Output = (PeerId, Encrypted<C>);
    type Error = SecureError;
    type Future = Secured<C>;

    fn upgrade_inbound(self, socket: C, info: Self::Info) -> Self::Future {
        Box::pin(async move {
            let (peer, io) = self
                .noise
                .upgrade_inbound(buffered(socket), info)
                .await
                .map_err(SecureError::Noise)?;
            pass(&self.handshake, peer, io, Role::Listener).await
        })
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin + Send + 'static> OutboundConnectionUpgrade<C> for Secure {
    type Output = (PeerId, Encrypted<C>);
    type Error = SecureError;
    type Future = Secured<C>;

    fn upgrade_outbound(self, socket: C, info: Self::Info) -> Self::Future {
        Box::pin(async move {
            let (peer, io) = self
                .noise
                .upgrade_outbound(buffered(socket), info)
                .await
                .map_err(SecureError::Noise)?;
            pass(&self.handshake, peer, io, Role::Dialer).await
        })
    }
}

/// Reads more at a time than the 8 KiB for which noise asks: a call of the system costs more than a copy.
fn buffered<C: AsyncRead>(socket: C) -> BufReader<C> {
    BufReader::with_capacity(128 << 10, socket)
}

async fn pass<S>(
    handshake: &HandshakeState,
    peer: PeerId,
    mut io: S,
    role: Role,
) -> Result<(PeerId, S), SecureError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let node = node_id(&peer).ok_or(SecureError::Member(HandshakeError::ForeignKey))?;
    handshake.pass(&mut io, role, node).await.map_err(SecureError::Member)?;
    Ok((peer, io))
}

/// Returns the handshake error inside an error of the swarm, if there is one.
pub(crate) fn handshake_error(error: &io::Error) -> Option<&HandshakeError> {
    find(error)
}

/// Returns whether the other side is another program: there was no common protocol for the first
/// step.
pub(crate) fn speaks_otherwise(error: &io::Error) -> bool {
    matches!(find(error), Some(NegotiationError::Failed))
}

/// Returns the first error of type `E` among an error and its sources.
fn find<'e, E: Error + 'static>(error: &'e (dyn Error + 'static)) -> Option<&'e E> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<E>() {
            return Some(found);
        }
        // `io::Error::source` skips the error that it wraps.
        let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(found) = wrapped.and_then(|inner| find(inner)) {
            return Some(found);
        }
        next = error.source();
    }
    None
}
