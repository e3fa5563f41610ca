//! Free TCP ports for nodes. They lie below the range that the system uses for outgoing
//! connections, so that a node finds its port free again after a restart.

use std::net::TcpListener;
use std::ops::Range;
use std::sync::Mutex;

const PORTS: Range<u16> = 20_000..32_000;
/// Number of ports that a process reserves at once. It listens on the first of them until it ends, so other runs of the tests stay out.
const BLOCK: u16 = 100;

/// The first port of each reserved block, and what is left of the last one.
static RESERVED: Mutex<(Vec<TcpListener>, Range<u16>)> = Mutex::new((Vec::new(), 0..0));

/// Returns a port of the loopback interface on which nobody listens now, and which no other test gets.
pub fn free_port() -> u16 {
    let listen = |port| TcpListener::bind(("127.0.0.1", port)).ok();
    let (firsts, left) = &mut *RESERVED.lock().unwrap();
    loop {
        if let Some(port) = left.find(|port| listen(*port).is_some()) {
            return port;
        }
        let free = PORTS.step_by(BLOCK.into()).find_map(|port| Some((port, listen(port)?)));
        let (first, listener) = free.expect("a free block of ports");
        firsts.push(listener);
        *left = first + 1..first + BLOCK;
    }
}
