//! Remembers the port that the system chose at the last start and uses it again, so that other
//! nodes still find this one.

use crate::store::ledger_thread::Disk;

/// Key of the note in the ledger.
pub const KEY: &str = "port";

/// Default address to listen on: only this machine.
const LOOPBACK: &str = "/ip4/127.0.0.1/tcp/0";

/// Returns the addresses with the port from the note in place of port 0; `None` if no address has
/// port 0.
pub fn again(listen: &[String], note: &[u8]) -> Option<Vec<String>> {
    let ports = std::str::from_utf8(note).ok()?.split(' ').map(|port| port.parse().ok());
    let ports: Vec<u16> = ports.collect::<Option<_>>()?;
    let (first, last) = (*ports.first()?, *ports.last()?);
    let port = |a: &String| if a.starts_with("/ip6/") { last } else { first };
    let loopback = [LOOPBACK.to_owned()];
    let listen = if listen.is_empty() { &loopback } else { listen };
    let put = |a: &String| a.replace("/tcp/0", &format!("/tcp/{}", port(a)));
    let any = |a: &String| a.ends_with("/tcp/0");
    listen
        .iter()
        .any(any)
        .then(|| listen.iter().map(|a| if any(a) { put(a) } else { a.clone() }).collect())
}

/// Writes the ports that the node listens on into the note, if they have changed.
pub fn remember(disk: &Disk, last: Option<&[u8]>, addresses: &[String]) {
    let note = noted(addresses);
    if !note.is_empty() && last != Some(note.as_bytes()) {
        disk.note(KEY, Some(note.into_bytes()));
    }
}

/// Returns the port for IPv4, and that for IPv6 if it is another one: the system chooses each by itself.
fn noted(addresses: &[String]) -> String {
    let port = |kind| {
        let mut all = addresses.iter().filter(|a| a.starts_with(kind));
        all.find_map(|a| a.split_once("/tcp/")?.1.split('/').next())
    };
    let mut ports = Vec::from_iter(["/ip4/", "/ip6/"].into_iter().filter_map(port));
    ports.dedup();
    ports.join(" ")
}

#[cfg(test)]
mod tests {
    use super::again;

    #[test]
    fn only_ports_that_nobody_fixed_are_chosen_again() {
        let listen = |list: &[&str]| list.iter().map(|a| (*a).to_owned()).collect::<Vec<_>>();
        assert_eq!(again(&[], b"7001"), Some(listen(&["/ip4/127.0.0.1/tcp/7001"])));
        assert_eq!(
            again(&listen(&["/ip4/0.0.0.0/tcp/0", "/ip6/::/tcp/9"]), b"7001"),
            Some(listen(&["/ip4/0.0.0.0/tcp/7001", "/ip6/::/tcp/9"]))
        );
        assert_eq!(again(&listen(&["/ip4/0.0.0.0/tcp/70"]), b"7001"), None);
        assert_eq!(again(&[], b"many"), None);
        let chosen = listen(&["/ip6/::/tcp/6", "/ip4/0.0.0.0/tcp/4"]);
        let any = listen(&["/ip6/::/tcp/0", "/ip4/0.0.0.0/tcp/0"]);
        assert_eq!(again(&any, super::noted(&chosen).as_bytes()), Some(chosen));
    }
}
