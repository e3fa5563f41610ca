//! `filch invite` and `filch join`: a machine joins without ssh. The invitation holds a secret that both sides prove to each other
//! (Noise, `NNpsk0`) before anything else is said; the key of the cluster then travels encrypted. Whoever listens, answers in place of the
//! machine, or sends an old message again has nothing from it.

use std::collections::BTreeMap;
use std::io::{BufRead, ErrorKind, IsTerminal, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use clap::Args;
use filch_node::{Admission, ConnectionSlot, Remote};
use filch_types::NodeId;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use snow::{Builder, TransportState};

use super::line::Line;
use super::own_node::{is_far, key};
use super::settle::{self, guest, settle};
use super::welcome::{Guest, Settled, Welcome};
use super::{Door, Row, as_words};
use crate::args::Global;
use crate::commands::as_root;
use crate::context::say;
use crate::error::Error;
use crate::render::words;

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s";
/// Longest message.
const LONGEST: usize = 48 * 1024;
/// Longest part of something longer.
const PART: usize = LONGEST - 1024;
/// Time that the other side may take for a message, and for what waits for its disk: to let a machine in, or to start a node.
const ANSWER: Duration = Duration::from_secs(5);
const START: Duration = Duration::from_secs(60);
/// Places for connections that have not proved the secret yet. Each takes two open files; with a limit below 1,024 there are fewer.
const STRANGERS: usize = 400;

/// Let a machine join the cluster that you do not reach with ssh
///
/// Prints a line for `filch join` there, and waits until it was used. It no longer holds when a member is removed meanwhile.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch invite
  filch invite --uses 20 --for 1h       a classroom")]
pub(crate) struct InviteArgs {
    /// Number of machines that may join with this line
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
    /// How long it holds
    #[arg(long = "for", value_name = "TIME", default_value = "15m", value_parser = crate::usage::time)]
    time: Duration,
    /// They may not invite others, or remove them
    #[arg(long)]
    no_invite: bool,
}

/// Join a cluster by a line that `filch invite` has printed on a member
///
/// Starts a node on this machine, which comes back with it.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The line, which begins with fl1-. Without it, or with `-`, it is read from stdin: other
    /// users of a machine can see the arguments of programs
    #[arg(value_name = "LINE")]
    line: Option<String>,
    /// Options of `filch up`
    #[arg(last = true, value_name = "OPTIONS")]
    up: Vec<String>,
}

/// A connection on which both sides have proved the secret.
struct Channel {
    stream: TcpStream,
    noise: TransportState,
    /// What the other side has sent with its proof: the inviting one, the fingerprint of its cluster.
    greeting: String,
}

fn broken(e: impl std::fmt::Display) -> Error {
    Error::failed(format!("the connection to the other machine broke: {e}"), "run the line again")
}

/// Starts this program again with the line on its stdin. Every user of a machine can read the arguments of programs.
fn hide(line: &str) -> Result<u8, Error> {
    let (stdin, mut writer) = std::io::pipe()?;
    writer.write_all(line.as_bytes())?;
    drop(writer);
    let words = std::env::args_os().skip(1);
    let words = words.map(|word| if word == line { "-".into() } else { word });
    Err(Command::new(std::env::current_exe()?).args(words).stdin(stdin).exec().into())
}

fn send(stream: &mut TcpStream, bytes: &[u8]) -> std::io::Result<()> {
    let len = u16::try_from(bytes.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&len.to_be_bytes()[..], bytes].concat())
}

fn receive(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut len = [0; 2];
    stream.read_exact(&mut len).map_err(|e| match e.kind() {
        ErrorKind::UnexpectedEof => std::io::Error::other("it has given up, and says why there"),
        ErrorKind::WouldBlock => {
            std::io::Error::other("the other machine has not answered in time")
        }
        _ => e,
    })?;
    let mut bytes = vec![0; usize::from(u16::from_be_bytes(len)).min(LONGEST)];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}

impl Channel {
    /// Proves the secret to each other. Fails if the other side does not know it. Who invites names its `cluster`.
    fn open(mut stream: TcpStream, line: &Line, cluster: Option<&str>) -> Result<Self, Error> {
        let (invites, mut greeting) = (cluster.is_some(), String::new());
        stream.set_read_timeout(Some(ANSWER))?;
        stream.set_write_timeout(Some(ANSWER))?;
        let (key, mut bytes) = (line.key(), vec![0; LONGEST]);
        let pattern = PATTERN.parse().map_err(broken)?;
        let builder = Builder::new(pattern).psk(0, &key).map_err(broken)?;
        let mut noise = if invites { builder.build_responder() } else { builder.build_initiator() }
            .map_err(broken)?;
        for turn in 0..2 {
            if (turn == 0) == invites {
                let proof = receive(&mut stream)?;
                let Ok(len) = noise.read_message(&proof, &mut bytes) else {
                    // A connection that only ends may have made room for others.
                    let _ = send(&mut stream, &[]);
                    return Err(unknown());
                };
                greeting = String::from_utf8_lossy(bytes.get(..len).unwrap_or_default()).into();
            } else {
                let said = cluster.unwrap_or_default().as_bytes();
                let len = noise.write_message(said, &mut bytes).map_err(broken)?;
                send(&mut stream, bytes.get(..len).unwrap_or_default())?;
            }
        }
        Ok(Self { stream, noise: noise.into_transport_mode().map_err(broken)?, greeting })
    }

    /// Sends something in as many messages as it needs. The last one is shorter than the others.
    fn say<T: Serialize>(&mut self, what: &T) -> Result<(), Error> {
        let (text, mut bytes) = (serde_json::to_vec(what).map_err(broken)?, vec![0; LONGEST]);
        let end = text.len().is_multiple_of(PART).then_some(&[][..]);
        let parts = text.chunks(PART).chain(end);
        for part in parts {
            let len = self.noise.write_message(part, &mut bytes).map_err(broken)?;
            send(&mut self.stream, bytes.get(..len).unwrap_or_default())?;
        }
        Ok(())
    }

    fn hear<T: for<'a> Deserialize<'a>>(&mut self, limit: Duration) -> Result<T, Error> {
        self.stream.set_read_timeout(Some(limit))?;
        let (mut text, mut bytes) = (Vec::new(), vec![0; LONGEST]);
        loop {
            let part = receive(&mut self.stream)?;
            let len = self.noise.read_message(&part, &mut bytes).map_err(broken)?;
            text.extend_from_slice(bytes.get(..len).unwrap_or_default());
            if len < PART || text.len() as u64 > super::welcome::LONGEST {
                return serde_json::from_slice(&text).map_err(broken);
            }
        }
    }
}

fn refusal(why: &str) -> Error {
    Error::usage(why, "`filch invite` makes another one")
}

fn unknown() -> Error {
    Error::usage(
        "who answers there does not know this invitation",
        "it is another machine, or the line belongs to another invitation: ask for a new one",
    )
}

/// Returns which member refuses this machine, if one does.
fn why_outside(door: &Door) -> Result<Option<String>, Error> {
    let mut refusing = door.runtime.block_on(door.client.nodes())?.strangers;
    refusing.retain(|member| member.outside);
    Ok(words::strangers(&refusing))
}

pub(crate) fn invite(args: &InviteArgs, global: &Global) -> Result<u8, Error> {
    let Settled { node, opened, .. } = settle(None, &[], global)?;
    if opened && !global.quiet {
        say("the node of this machine is open to the network now, for members of its cluster");
    }
    as_root::warn(node.pid);
    let (key, door) = (key(global)?, Door::new(!args.no_invite, global)?);
    let members = door.members()?;
    if !members.open && !members.members.iter().any(|member| member.id == node.id && member.invites)
    {
        let hint = "run `filch invite` on one that `filch members` lists without that";
        return Err(Error::usage("this machine may not let others in", hint));
    }
    let refused = why_outside(&door)?;
    if let Some(refusal) = &refused {
        say(format_args!("whom this machine lets in may be no member: {refusal}"));
    }
    let listener = TcpListener::bind("[::]:0").or_else(|_| TcpListener::bind("0.0.0.0:0"))?;
    let port = listener.local_addr()?.port();
    let bootstrap: Vec<String> =
        node.addresses.iter().filter(|address| is_far(address)).cloned().collect();
    let ip = |address: &String| address.split('/').nth(2)?.parse::<IpAddr>().ok();
    let mut addresses: Vec<SocketAddr> =
        bootstrap.iter().filter_map(ip).map(|ip| SocketAddr::new(ip, port)).collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    addresses.dedup();
    if addresses.is_empty() {
        return Err(Error::usage("this machine is on no network", "connect it, then invite again"));
    }
    let mut secret = [0; 10];
    secret.copy_from_slice(
        filch_node::ClusterKey::generate()?.as_bytes().first_chunk::<10>().unwrap_or(&[0; 10]),
    );
    let minutes = u32::try_from(args.time.as_secs().div_ceil(60)).unwrap_or(u32::MAX);
    let line = Line::new(secret, minutes, addresses);
    let text = line.to_text();
    if global.json {
        crate::render::object(&serde_json::json!({ "line": text, "words": line.words() }))?;
    } else {
        crate::render::put(&format!(
            "On the other machine run `filch join`, and give it this line:\n  {text}\nBoth show: {}\n",
            line.words()
        ))?;
    }
    // The guest shows these errors, and they are not about its own machine.
    let here = |e: Error| refusal(&format!("on the machine that invites: {e}"));
    let welcome = |guest: &Guest| {
        if guest.id == node.id {
            return Err(refusal(
                "this is the machine that invites, or has a copy of its data directory: the line is for another one",
            ));
        }
        if self::key(global).map_err(here)? != key {
            return Err(refusal("the machine that invites has got another cluster key meanwhile"));
        }
        // Who was removed may know the line.
        if door.members().map_err(here)?.removals != members.removals {
            return Err(refusal("a member was removed since this invitation was made"));
        }
        if refused.is_none() && why_outside(&door).map_err(here)?.is_some() {
            return Err(refusal("the machine that invites was removed from its cluster meanwhile"));
        }
        door.admit(guest, &key, bootstrap.clone()).map_err(here)
    };
    serve(&listener, (&line, &settle::fingerprint(&key)), &welcome, args, global)
}

/// Answers until the line was used as often as it may be, or its time is over.
fn serve(
    listener: &TcpListener,
    (line, cluster): (&Line, &str),
    welcome: &Host<'_>,
    args: &InviteArgs,
    global: &Global,
) -> Result<u8, Error> {
    const LOOK: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
    let (until, mut number) = (Instant::now() + args.time, 0);
    let files = getrlimit(Resource::Nofile).current.and_then(|n| usize::try_from(n).ok());
    let places = Admission::new(files.map_or(STRANGERS, |n| STRANGERS.min(n / 5 * 2)));
    let strangers = Strangers { places, open: Mutex::default() };
    let guests = Guests { uses: args.uses as usize, came: Mutex::default() };
    listener.set_nonblocking(true)?;
    std::thread::scope(|scope| {
        let _closed = Closes(&strangers);
        while !guests.are_all_in() {
            // The first clock stands still while the machine sleeps.
            if Instant::now() > until || line.over_since().is_some() {
                let came = guests.came.lock().unwrap_or_else(PoisonError::into_inner).len();
                let came = if came == 0 {
                    "nobody".to_owned()
                } else {
                    format!("{came} of {}", args.uses)
                };
                return Err(Error::failed(
                    format!("the invitation has ended, and {came} came"),
                    "`filch invite` makes another one",
                ));
            }
            let (stream, from) = match listener.accept() {
                Ok(accepted) => accepted,
                Err(e) => {
                    // After another error, such as too many open files, the port is ready all the time.
                    let is_idle = e.kind() == ErrorKind::WouldBlock;
                    let port = is_idle.then(|| PollFd::new(listener, PollFlags::IN));
                    let _ = poll(&mut Vec::from_iter(port), Some(&LOOK));
                    continue;
                }
            };
            let (guests, strangers) = (&guests, &strangers);
            number += 1;
            let Some(()) = strangers.add(number, &stream, from.ip()) else { continue };
            let answer = move || {
                let opened = Channel::open(stream, line, Some(cluster));
                // Whoever has listened can send the first message again, so only the second one is a proof.
                let proved = opened.map(|mut channel| (channel.hear(START), channel));
                let is_in_time = strangers.remove(number);
                let Ok((Ok(guest), channel)) = proved else { return };
                if !is_in_time {
                    return;
                }
                match receive_guest(channel, guest, welcome, guests) {
                    Ok(row) if global.json => drop(crate::render::object(&row)),
                    Ok(row) => say(format_args!(
                        "{}  {}  {}  joined",
                        row.host,
                        row.arch,
                        words::count(row.slots.into(), "slot")
                    )),
                    Err(why) => say(format_args!("{} {why}", from.ip().to_canonical())),
                }
            };
            if std::thread::Builder::new().spawn_scoped(scope, answer).is_err() {
                strangers.remove(number);
            }
        }
        Ok(0)
    })
}

/// Connections that have not proved the secret yet.
struct Strangers {
    places: Admission,
    /// Those that are open, by number.
    open: Mutex<BTreeMap<u64, Stranger>>,
}

struct Stranger {
    place: ConnectionSlot,
    stream: TcpStream,
}

impl Strangers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Stranger>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
    /// Adds a connection, and closes the one that has to make room for it. `None` if it gets no place.
    fn add(&self, number: u64, stream: &TcpStream, from: IpAddr) -> Option<()> {
        stream.set_nonblocking(false).ok()?;
        let (stream, place) = (stream.try_clone().ok()?, self.places.admit(Remote::Host(from))?);
        self.close(|old| old.place.is_replaced());
        self.lock().insert(number, Stranger { place, stream });
        Some(())
    }
    /// Takes a connection out. Returns false if it was closed.
    fn remove(&self, number: u64) -> bool {
        self.lock().remove(&number).is_some()
    }
    fn close(&self, which: impl Fn(&Stranger) -> bool) {
        for (_, old) in self.lock().extract_if(.., |_, one| which(one)) {
            let _ = old.stream.shutdown(Shutdown::Both);
        }
    }
}

/// Closes the connections of strangers when the invitation is over, so that nobody waits for them.
struct Closes<'a>(&'a Strangers);

impl Drop for Closes<'_> {
    fn drop(&mut self) {
        self.0.close(|_| true);
    }
}

/// Lets a machine in that has proved the secret.
type Host<'a> = dyn Fn(&Guest) -> Result<Welcome, Error> + Sync + 'a;

/// Machines that were let in with a line, and whether they have said that their node runs.
struct Guests {
    uses: usize,
    came: Mutex<BTreeMap<NodeId, bool>>,
}

impl Guests {
    /// Lets a machine in, one at a time, if it was let in already or there is a place left. The place is that of the node which it becomes.
    fn take(&self, guest: Guest, welcome: &Host<'_>) -> Result<(NodeId, Welcome), Error> {
        let mut came = self.came.lock().unwrap_or_else(PoisonError::into_inner);
        let named = guest.id;
        let welcome = match (came.len() < self.uses, came.contains_key(&named)) {
            (true, _) => welcome(&guest)?,
            // Anybody can name that id, so no other one is let in for it.
            (false, true) => welcome(&Guest { successor: None, ..guest })?,
            (false, false) => return Err(refusal("the invitation was used already")),
        };
        let id = welcome.successor.map_or(named, |new| new.id);
        came.entry(id).or_insert(false);
        Ok((id, welcome))
    }
    fn is_in(&self, guest: NodeId) {
        self.came.lock().unwrap_or_else(PoisonError::into_inner).insert(guest, true);
    }
    fn are_all_in(&self) -> bool {
        let came = self.came.lock().unwrap_or_else(PoisonError::into_inner);
        came.values().filter(|is_in| **is_in).count() >= self.uses
    }
}

/// Lets a machine in that has proved the secret. One whose node does not start may come again. The error says how far it has come.
fn receive_guest(
    mut channel: Channel,
    guest: Guest,
    welcome: &Host<'_>,
    guests: &Guests,
) -> Result<Row, String> {
    let (id, welcome) = guests.take(guest, welcome).map_err(|e| {
        let _ = channel.say(&Welcome { refused: Some(e.to_string()), ..Welcome::default() });
        format!("has not joined: {e}")
    })?;
    let row = channel.say(&welcome).and_then(|()| channel.hear(START)).map_err(|e| {
        let id = id.short();
        format!(
            "is a member now, but has not said that its node runs: {e}. `filch remove {id}` ends that"
        )
    })?;
    guests.is_in(id);
    Ok(row)
}

pub(crate) fn join(args: &JoinArgs, global: &Global) -> Result<u8, Error> {
    if let Some(line) = args.line.as_ref().filter(|line| *line != "-") {
        return hide(line);
    }
    let (mut text, stdin) = (String::new(), std::io::stdin());
    if stdin.is_terminal() {
        say("the line that `filch invite` shows:");
    }
    stdin.lock().take(LONGEST as u64).read_line(&mut text)?;
    let line = Line::parse(text.trim())?;
    if let Some(minutes) = line.over_since() {
        let ago = words::span(u64::from(minutes) * 60_000);
        return Err(Error::usage(
            format!("the invitation ended {ago} ago, by the clock of this machine"),
            "ask for another one: `filch invite`; if this one is new, set the clock",
        ));
    }
    let guest = guest(&args.up, global)?;
    let mut channel = reach(&line)?;
    if !global.quiet {
        say(format_args!("the other machine shows: {}", line.words()));
    }
    channel.say(&settle::may_join(guest, &channel.greeting, global)?)?;
    let welcome: Welcome = channel.hear(START)?;
    if let Some(why) = &welcome.refused {
        return Err(refusal(why));
    }
    let Settled { node, lasts, .. } = settle(Some(&welcome), &args.up, global)?;
    let arch = std::env::consts::ARCH.to_owned();
    channel.say(&Row {
        host: node.name.clone(),
        arch,
        slots: node.slots,
        state: "joined".to_owned(),
    })?;
    let lasts = if lasts {
        ", and comes back with the machine".to_owned()
    } else {
        format!("; `filch up --detach{}` starts it after a restart", as_words(&args.up))
    };
    say(format_args!("{} has joined{lasts}", node.name));
    as_root::warn(node.pid);
    Ok(0)
}

/// Connects to the inviting machine.
fn reach(line: &Line) -> Result<Channel, Error> {
    let mut last = None;
    for address in &line.addresses {
        match TcpStream::connect_timeout(address, ANSWER) {
            Ok(stream) => match Channel::open(stream, line, None) {
                Ok(channel) => return Ok(channel),
                Err(Error::Io(e)) => {
                    tracing::debug!(%address, %e, "no answer to the proof");
                    last.get_or_insert(Error::failed(
                        format!("who is at {address} has given no answer to this invitation"),
                        "run the line again; if that repeats, ask for a new one, or for `filch add`",
                    ));
                }
                Err(e) => last = Some(e),
            },
            Err(e) => tracing::debug!(%address, %e, "the inviting machine is not there"),
        }
    }
    Err(last.unwrap_or_else(|| {
        let tried: Vec<String> = line.addresses.iter().map(ToString::to_string).collect();
        Error::failed(
            format!("nobody answers at {}", tried.join(" or ")),
            "the invitation was used or taken back, or a firewall keeps the machines apart; `filch invite` makes another one",
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(secret: u8, port: u16) -> Line {
        Line::new([secret; 10], 15, vec![SocketAddr::new([127, 0, 0, 1].into(), port)])
    }

    fn come(line: &Line, id: u8, stays: bool) -> Result<String, Error> {
        let mut channel = reach(line)?;
        channel.say(&Guest {
            id: NodeId([id; 32]),
            name: "guest".into(),
            successor: None,
            past: Default::default(),
        })?;
        let Welcome { key, refused, .. } = channel.hear(ANSWER)?;
        if let Some(why) = refused {
            return Err(refusal(&why));
        }
        if !stays {
            return Ok(key);
        }
        channel.say(&Row { host: "guest".into(), ..Row::default() })?;
        Ok(key)
    }

    #[test]
    fn copies_of_a_removed_node_need_a_place_each() {
        let dir = tempfile::tempdir().unwrap();
        let id = filch_node::identity(dir.path()).unwrap();
        let guests = Guests { uses: 1, came: Mutex::default() };
        let welcome =
            |guest: &Guest| Ok(Welcome { successor: guest.successor, ..Welcome::default() });
        let come = |id| {
            let successor = filch_node::Successor::of(dir.path()).ok();
            guests
                .take(
                    Guest { id, name: "copy".into(), successor, past: Default::default() },
                    &welcome,
                )
                .map(|(id, _)| id)
        };
        let new = come(id).unwrap();
        assert!(new != id && come(id).is_err());
        assert_eq!(come(new).unwrap(), new, "who names the id of a guest gets no further one");
    }

    #[test]
    fn a_stranger_with_many_addresses_does_not_take_the_place_of_a_guest() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let strangers = Strangers { places: Admission::new(STRANGERS), open: Mutex::default() };
        strangers.add(0, &stream, [10, 0, 0, 0].into()).unwrap();
        for (number, host) in (1..2000).zip((1..=250).cycle()) {
            strangers.add(number, &stream, [10, 0, 0, host].into()).unwrap();
        }
        assert!(strangers.lock().len() <= STRANGERS && !strangers.remove(1) && strangers.remove(0));
    }

    #[test]
    fn only_who_knows_the_secret_gets_the_key_and_as_often_as_it_holds() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let key = "the key".repeat(10_000);
        let welcome = |guest: &Guest| match guest.id.0 {
            [9, ..] => Err(refusal("not this one")),
            _ => Ok(Welcome { key: key.clone(), ..Welcome::default() }),
        };
        let args = InviteArgs { uses: 2, time: Duration::from_secs(600), no_invite: false };
        let cli = <crate::args::Cli as clap::Parser>::parse_from(["filch", "-q", "invite"]);
        std::thread::scope(|scope| {
            let served = scope
                .spawn(|| serve(&listener, (&line(1, port), ""), &welcome, &args, &cli.global));
            // Silent strangers and those who guess keep nobody away.
            let silent: Vec<_> =
                (0..32).map(|_| TcpStream::connect(("127.0.0.1", port)).unwrap()).collect();
            // Nor do those who stop after the first message, and they get nothing when it is over.
            let mut late = reach(&line(1, port)).unwrap();
            let refused = come(&line(2, port), 1, true).unwrap_err().to_string();
            assert!(refused.contains("does not know this invitation"), "{refused}");
            assert!(come(&line(1, port), 9, true).is_err(), "who is refused uses no place");
            // One whose node does not start has used its place, and may come again.
            for (id, stays) in [(1, false), (2, true), (1, false)] {
                assert_eq!(come(&line(1, port), id, stays).unwrap(), key);
            }
            assert!(come(&line(1, port), 3, true).is_err());
            come(&line(1, port), 1, true).unwrap();
            drop(silent);
            assert_eq!(served.join().unwrap().unwrap(), 0);
            let _ = late.say(&Guest {
                id: NodeId([1; 32]),
                name: "late".into(),
                successor: None,
                past: Default::default(),
            });
            assert!(late.hear::<Welcome>(ANSWER).is_err());
        });
        drop(listener);
        assert!(come(&line(1, port), 1, true).is_err(), "it was used");
    }
}
