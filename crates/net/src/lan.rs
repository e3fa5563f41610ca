//! Control of mDNS. A search starts once there is an address to announce, and is replaced whenever its addresses or its interval change:
//! the interval is fixed, and the behaviour stops asking after the first answer.
//!
//! Anybody on the network can fill the queues of the behaviour, which have no bound: one packet can become 9,000 entries. So each search
//! has a thread of its own and a budget of processor time, and all that it has queued ends with it.

use std::future::{pending, poll_fn};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::task::Poll;
use std::time::{Duration, Instant};

use libp2p::core::transport::ListenerId;
use libp2p::swarm::behaviour::{FromSwarm, NewListenAddr};
use libp2p::swarm::{NetworkBehaviour, ToSwarm};
use libp2p::{Multiaddr, PeerId, mdns};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::mpsc;

use crate::address;
use crate::pace::Pace;

/// UDP port of mDNS, which all programs on a machine share.
const PORT: u16 = 5353;
/// Shortest time from the start of a search that ends by itself to that of the next one.
const RETRY: Duration = Duration::from_secs(30);
/// Processor time after which a search ends. Among a handful of nodes it lasts for hours.
const BUDGET: Duration = Duration::from_millis(500);
/// Interval of checks of the budget while nothing is found.
const LOOK: Duration = Duration::from_secs(1);
/// Addresses that wait for the driver at most. Further ones are dropped.
const MAX_FOUND: usize = 2048;
/// Time for which others may use the addresses that this node announces.
const TTL: Duration = Duration::from_secs(360);

type Listening = Vec<(ListenerId, Multiaddr)>;
type Found = (PeerId, Multiaddr);

pub(crate) struct Lan {
    own: PeerId,
    pace: Option<Pace>,
    every: Duration,
    search: Option<Search>,
    /// Time at which the next search starts, if the last one has ended by itself.
    retry: Option<Instant>,
}

/// A thread that asks for members and answers others. It ends when this is dropped.
struct Search {
    since: Instant,
    listening: Listening,
    found: mpsc::Receiver<Found>,
}

impl Lan {
    pub fn new(own: PeerId) -> Self {
        Self { own, pace: None, every: Pace::initial(), search: None, retry: None }
    }

    /// Starts a search, or replaces it, if that is due.
    pub fn update(&mut self, listening: &Listening, peers: usize, now: Instant) {
        if listening.iter().all(|(_, addr)| address::is_loopback(addr)) {
            *self = Self::new(self.own);
            return;
        }
        let every = self.pace.get_or_insert_with(|| Pace::new(now)).update(peers, now);
        self.every = every.unwrap_or(self.every);
        self.retry.take_if(|at| *at <= now);
        self.search.take_if(|search| every.is_some() || search.listening != *listening);
        if self.search.is_none() && self.retry.is_none() {
            tracing::debug!(every = ?self.every, "asking the LAN for members");
            let found = spawn(self.own, self.every, listening.clone());
            self.search = Some(Search { since: now, listening: listening.clone(), found });
        }
    }

    /// Returns the next address that was announced, or `None` when a search has ended. Safe to cancel.
    pub async fn next(lan: &mut Option<Self>) -> Option<Found> {
        let Some(Self { search: slot @ Some(_), retry, .. }) = lan else { return pending().await };
        let found = slot.as_mut()?.found.recv().await;
        if found.is_none() {
            *retry = Some(slot.take()?.since + RETRY);
        }
        found
    }

    /// Returns when `update` has something to do although nothing happens.
    pub fn deadline(&self, peers: usize) -> Option<Instant> {
        self.retry.or_else(|| self.pace.as_ref().and_then(|p| p.deadline(peers)))
    }
}

/// Starts the thread of a search. The channel closes when that has ended, or could not start.
fn spawn(own: PeerId, every: Duration, listening: Listening) -> mpsc::Receiver<Found> {
    let (to, found) = mpsc::channel(MAX_FOUND);
    let failed = |error: io::Error| {
        tracing::warn!(%error, "mDNS could not be started; trying again in {RETRY:?}");
    };
    let span = tracing::Span::current();
    let run = move || {
        let _span = span.enter();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().event_interval(1).build();
        runtime
            .and_then(|r| r.block_on(search(own, every, &listening, &to)))
            .unwrap_or_else(failed);
    };
    std::thread::Builder::new().name("mdns".into()).spawn(run).map_or_else(failed, drop);
    found
}

/// Passes on what is announced, until nobody wants it or the budget of this thread is spent.
async fn search(
    own: PeerId,
    query_interval: Duration,
    listening: &Listening,
    to: &mpsc::Sender<Found>,
) -> io::Result<()> {
    // The behaviour would only log that the port is taken, and stay deaf.
    mdns_socket().map_err(|e| io::Error::other(format!("udp port {PORT}: {e}")))?;
    let config = mdns::Config { ttl: TTL, query_interval, enable_ipv6: false };
    let (mut mdns, since) = (mdns::tokio::Behaviour::new(config, own)?, Instant::now());
    for &(listener_id, ref addr) in listening {
        mdns.on_swarm_event(FromSwarm::NewListenAddr(NewListenAddr { listener_id, addr }));
    }
    let mut look = tokio::time::interval(LOOK);
    let pass_on = poll_fn(|cx| {
        while look.poll_tick(cx).is_ready() {}
        while !is_spent() {
            if let ToSwarm::GenerateEvent(mdns::Event::Discovered(all)) =
                std::task::ready!(mdns.poll(cx))
            {
                all.into_iter().for_each(|found| _ = to.try_send(found));
            }
        }
        Poll::Ready(())
    });
    tokio::select! {
        () = to.closed() => {}
        () = pass_on => if since.elapsed() < RETRY {
            tracing::warn!(
                "somebody floods this network with mDNS; new members are looked for again within {RETRY:?}"
            );
        }
    }
    Ok(())
}

/// Returns a socket on the port of mDNS, shared with other programs. Fails with `AddrInUse` if one has the port for itself.
pub fn mdns_socket() -> io::Result<UdpSocket> {
    let socket = rustix::net::socket_with(
        AddressFamily::INET,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, true)?;
    rustix::net::bind(&socket, &SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)))?;
    Ok(socket.into())
}

/// Returns whether this thread has used up its budget.
fn is_spent() -> bool {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).is_ok_and(|used| used > BUDGET)
}
