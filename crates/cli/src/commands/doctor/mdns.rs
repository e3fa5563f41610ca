//! Check of multicast DNS: whether the answer of this machine's own node can be heard.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::net::UdpSocket;

use super::Finding;

const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const PORT: u16 = 5353;
/// Time for an answer. The node answers within milliseconds.
const PATIENCE: Duration = Duration::from_secs(2);

/// A question for all records of the service by which nodes find each other: a header with one
/// question, the name, type PTR, class IN.
const QUESTION: &[u8] = b"\0\0\0\0\0\x01\0\0\0\0\0\0\x04_p2p\x04_udp\x05local\0\0\x0c\0\x01";

/// Asks the local network for nodes. The one on this machine must answer.
pub(super) async fn check() -> Finding {
    match tokio::time::timeout(PATIENCE, answered()).await {
        Ok(Ok(())) => Finding::good("mdns", "nodes on the local network can be found"),
        Ok(Err(e)) if e.kind() == std::io::ErrorKind::AddrInUse => Finding::wrong(
            "mdns",
            "another program has udp port 5353 for itself, so nodes do not find each other",
            "`ss -ulpn sport 5353` names it; end it, or give --bootstrap with the address of one node",
        ),
        Ok(Err(e)) => Finding::unknown("mdns", format!("cannot be tried: {e}")),
        Err(_) => Finding::wrong(
            "mdns",
            "multicast does not arrive, so nodes do not find each other by themselves",
            "allow udp port 5353 in the firewall; networks that block it (guest wifi, clouds) need \
             --bootstrap with the address of one node",
        ),
    }
}

async fn answered() -> std::io::Result<()> {
    let socket = filch_node::mdns_socket()?;
    socket.set_nonblocking(true)?;
    let socket = UdpSocket::from_std(socket)?;
    socket.join_multicast_v4(GROUP, Ipv4Addr::UNSPECIFIED)?;
    socket.set_multicast_loop_v4(true)?;
    socket.send_to(QUESTION, SocketAddr::from((GROUP, PORT))).await?;
    let mut packet = [0; 9000];
    loop {
        let (len, _) = socket.recv_from(&mut packet).await?;
        let heard = packet.get(..len).unwrap_or_default();
        // The highest bit of the third byte tells an answer from a question.
        let answer = heard.get(2).is_some_and(|flags| flags & 0x80 != 0);
        if answer && heard.windows(4).any(|name| name == b"_p2p") {
            return Ok(());
        }
    }
}
