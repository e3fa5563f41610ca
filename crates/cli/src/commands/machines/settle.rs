//! Makes the node of a machine one that others reach and that runs for good. `filch add` does so here, and with this program on
//! other machines.

use std::ffi::OsString;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use data_encoding::HEXLOWER;
use filch_api::{Admissions, AdmitAnswer, NodeInfo};
use filch_client::Client;
use filch_node::{ClusterKey, Config, Settings, Successor};
use filch_types::{BlobId, NodeId};
use serde::{Deserialize, Serialize};

use super::start::{self, Start};
use crate::args::Global;
use crate::commands::as_root;
use crate::commands::service::{check, is_other_service, places};
use crate::context::say;
use crate::error::Error;
use crate::find_node;
use crate::render::words;

/// Line that opens a node to others, in the user's configuration.
const OPEN: &str = "lan = true";
/// Longest welcome in bytes.
pub(super) const LONGEST: u64 = 8 * 1024 * 1024;

/// Make the node of this machine a member for good; `filch add` runs this on other machines
#[derive(Debug, Args)]
pub(crate) struct SettleArgs {
    /// Only print which node this is
    #[arg(long)]
    who: bool,
    /// With --who, fail unless it can join the cluster with this fingerprint. Without one, it is to be removed
    #[arg(long, value_name = "FINGERPRINT", requires = "who")]
    cluster: Option<String>,
    /// End the node and remove the key, the opposite
    #[arg(long, conflicts_with = "who")]
    undo: bool,
    /// Options of `filch up`
    #[arg(last = true, value_name = "OPTIONS")]
    up: Vec<String>,
}

/// What a machine gets that joins a cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Welcome {
    /// Key of the cluster.
    pub(super) key: String,
    /// Addresses of members.
    pub(super) bootstrap: Vec<String>,
    /// Who belongs to it, the new machine included.
    pub(super) admitted: Option<AdmitAnswer>,
    /// The node that it has to become, because its present one was removed or is of another cluster.
    #[serde(default)]
    pub(super) successor: Option<Successor>,
    /// Why it may not join. All else is empty then.
    #[serde(default)]
    pub(super) refused: Option<String>,
}

/// A node that may not run yet.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Guest {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// The node that it would become if this one was removed, or comes from another cluster.
    #[serde(default)]
    pub(super) successor: Option<Successor>,
    /// Where it has been.
    #[serde(default)]
    pub(super) past: Past,
}

/// The clusters that a machine has been in.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Past {
    /// As [`filch_node::clusters_of`] returns them.
    clusters: Vec<(String, Vec<NodeId>)>,
    /// True if it has the key of the one that it joins.
    has_key: bool,
}

impl Past {
    /// Returns true if the machine has jobs, data and deletes of another cluster than that with this key.
    pub(super) fn is_elsewhere(&self, key: &str) -> bool {
        !self.has_key && self.clusters.iter().any(|(name, _)| !is_of(name, key))
    }
    /// Returns through whom it has come into the cluster with this key before.
    pub(super) fn hosts(&self, key: &str) -> Vec<NodeId> {
        let own = self.clusters.iter().find(|(name, _)| is_of(name, key));
        own.map(|(_, hosts)| hosts.clone()).unwrap_or_default()
    }
}

fn is_of(members_file: &str, key: &str) -> bool {
    let own = ClusterKey::parse(key).map(|key| filch_node::members_file("".as_ref(), &key));
    own.as_deref() == Some(members_file.as_ref())
}

/// A node that is to be removed.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Leaving {
    pub(super) id: NodeId,
    pub(super) name: String,
    /// Fingerprint of its key, if it has one. Earlier programs do not tell.
    #[serde(default)]
    pub(super) cluster: Option<String>,
}

/// Returns which node this user has, for its removal.
fn leaving(global: &Global) -> Result<Leaving, Error> {
    let cluster = fs::read_to_string(key_file(global)?).ok().map(|key| fingerprint(&key));
    let Config { name, data_dir, .. } = config(global)?;
    let (id, name) = match node(global) {
        Some(node) if is_contained(&node) => return Err(in_container(&node)),
        Some(node) => (node.id, node.name),
        None => (filch_node::identity(&data_dir)?, name),
    };
    Ok(Leaving { id, name, cluster })
}

/// A node that others reach.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Settled {
    pub(super) node: NodeInfo,
    /// True if nobody could reach it before.
    pub(super) opened: bool,
    /// True if it starts with the machine.
    pub(super) lasts: bool,
    /// True if all that members run is root there.
    pub(super) root: bool,
    /// Directory with the data of the node whose place it has taken.
    #[serde(default)]
    pub(super) aside: Option<PathBuf>,
}

/// Returns what a person is told of a machine that has become another node.
pub(super) fn came_back(aside: &Path) -> String {
    let aside = words::tame(&aside.display().to_string(), 300);
    format!(
        "it was out of the cluster or in another one, so it is a new node and starts empty; its old data are in {aside}"
    )
}

pub(crate) fn run(args: &SettleArgs, global: &Global) -> Result<u8, Error> {
    if args.undo {
        return undo(global);
    }
    if let Some(cluster) = &args.cluster {
        crate::render::object(&may_join(guest(&args.up, global)?, cluster, global)?)?;
        return Ok(0);
    }
    if args.who {
        crate::render::object(&leaving(global)?)?;
        return Ok(0);
    }
    let mut welcome = String::new();
    std::io::stdin().take(LONGEST).read_to_string(&mut welcome)?;
    let welcome: Welcome = serde_json::from_str(&welcome)
        .map_err(|e| Error::usage(format!("standard input: {e}"), "`filch add` runs this"))?;
    // `filch add` takes the last line of stderr for the reason of a failure.
    let global = &Global { quiet: true, ..global.clone() };
    crate::render::object(&settle(Some(&welcome), &args.up, global)?)?;
    Ok(0)
}

/// Returns the configuration of this user's node. Fails if the node that answers has another data directory.
pub(super) fn config(global: &Global) -> Result<Config, Error> {
    let over = Settings {
        data_dir: global.data_dir.clone(),
        socket: global.socket.clone(),
        ..Settings::default()
    };
    let config = Config::load(None, over)?;
    as_root::check_owner(&config.data_dir)?;
    filch_api::paths::config_file().iter().try_for_each(|file| as_root::check_owner(file))?;
    // Otherwise an empty node, with another key, would take the place of the one that runs.
    match node(global) {
        Some(NodeInfo { pid, data_dir: dir, .. })
            if config.data_dir != Path::new(&dir)
                && find_node::locked_by(&config.data_dir) != Some(pid) =>
        {
            Err(Error::usage(
                format!(
                    "the node that runs has its data in {dir}, not in {}",
                    config.data_dir.display()
                ),
                &format!("give this command `--data-dir {}`", super::quoted(&dir)),
            ))
        }
        _ => Ok(config),
    }
}

/// Returns the file with the key of this user's node. Fails if the node that runs has another key.
fn key_file(global: &Global) -> Result<PathBuf, Error> {
    let config = config(global)?;
    // A node keeps a copy of the key with which it was started.
    let used = config.data_dir.join("cluster.key");
    let Some(named) = config.cluster_key else { return Ok(used) };
    if node(global).is_some() && !is_same_key(&named, &used) {
        return Err(Error::usage(
            format!(
                "the node runs with another key than {}, which your configuration names",
                named.display()
            ),
            "name the key of the node as `cluster_key` there, or remove that line",
        ));
    }
    Ok(named)
}

fn is_same_key(one: &Path, other: &Path) -> bool {
    let read = |file| Some(*ClusterKey::parse(&fs::read_to_string(file).ok()?)?.as_bytes());
    read(one) == read(other)
}

/// Returns which node this user has or will have. Fails if it could not start with the options `up`: such a machine must not become a member.
pub(super) fn guest(up: &[String], global: &Global) -> Result<Guest, Error> {
    let is_place =
        |word: &&String| matches!(word.split('=').next(), Some("--data-dir" | "--socket"));
    if let Some(option) = up.iter().find(is_place) {
        let hint = "set `data_dir` or `socket` in ~/.config/filch/config.toml on that machine";
        return Err(Error::usage(format!("with {option}, commands would not find the node"), hint));
    }
    if up.iter().any(|word| word.split('=').next() == Some("--cluster-key")) {
        let hint = "leave it out: the machine gets the key of the cluster that it joins";
        return Err(Error::usage("with --cluster-key, the node would be in another cluster", hint));
    }
    let Config { name, .. } = check(&places(global), up)?;
    let data_dir = config(global)?.data_dir;
    key_file(global)?;
    let (id, name) = match node(global) {
        Some(node) if is_contained(&node) => return Err(in_container(&node)),
        Some(node) => {
            if !up.is_empty() || !runs_this(node.pid) || is_closed(&node) {
                may_restart(&node, global)?;
            }
            (node.id, node.name)
        }
        None => (filch_node::identity(&data_dir)?, name),
    };
    if Start::new(up, global)?.needs_opening() {
        closed_config()?;
    }
    Ok(Guest { id, name, successor: Some(Successor::of(&data_dir)?), past: Past::default() })
}

/// Returns the key of this user's cluster.
pub(super) fn key(global: &Global) -> Result<String, Error> {
    let path = key_file(global)?;
    let text = fs::read_to_string(&path).map_err(|e| {
        Error::failed(
            format!("cannot read the cluster key {}: {e}", path.display()),
            "the node makes it when it starts",
        )
    })?;
    Ok(text.trim().to_owned())
}

/// Runs this program with the places of this user's node.
pub(super) fn filch(global: &Global, args: &[&str]) -> Result<String, Error> {
    filch_with(global, args, &[])
}

/// Does the same with these variables, or without those that have no value.
pub(super) fn filch_with(
    global: &Global,
    args: &[&str],
    variables: &[(String, Option<OsString>)],
) -> Result<String, Error> {
    let mut program = Command::new(std::env::current_exe()?);
    for (name, value) in variables {
        match value {
            Some(value) => program.env(name, value),
            None => program.env_remove(name),
        };
    }
    let done = program.args(places(global)).args(args).stdin(Stdio::null()).output()?;
    if done.status.success() {
        return Ok(String::from_utf8_lossy(&done.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&done.stderr);
    let find =
        |start: &str| said.lines().find_map(|line| line.strip_prefix(start)).map(str::to_owned);
    Err(Error::Failed {
        message: find("error: ").unwrap_or_else(|| words::tame(&said, 300)),
        hint: find("hint: "),
    })
}

/// Returns the answer of this user's node, if it runs.
fn ask<T>(global: &Global, what: impl AsyncFnOnce(Client) -> Option<T>) -> Option<T> {
    let socket = find_node::places(global).socket().ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(what(Client::new(socket)))
}

/// Returns the node of this user, if it runs.
pub(super) fn node(global: &Global) -> Option<NodeInfo> {
    ask(global, async |client| {
        let node = client.node().await.ok()?;
        // The id that a node in a container has for itself means another process here.
        Some(NodeInfo { pid: client.process().await.unwrap_or(node.pid), ..node })
    })
}

/// Returns true if no other machine can reach a node.
fn is_closed(node: &NodeInfo) -> bool {
    !node.addresses.iter().any(|a| is_far(a))
}

/// Returns true if a node has other processes, networks or files around it than this command, or is a service that this command does not
/// start. Started anew from here, it would be out of what confines it.
fn is_contained(node: &NodeInfo) -> bool {
    let id = |path: String| fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    ["ns/pid", "ns/net", "root"].iter().any(|what| {
        let theirs = id(format!("/proc/{}/{what}", node.pid));
        theirs.is_some() && theirs != id(format!("/proc/self/{what}"))
    }) || is_other_service(node.pid)
}

fn in_container(node: &NodeInfo) -> Error {
    if is_other_service(node.pid) {
        return Error::usage(
            format!(
                "the node {} is a service that this shell cannot start, such as one of the machine, and would have to start anew without the settings of its unit",
                node.name
            ),
            "to let others in, start that service with `--lan`; to add or remove this machine, stop the service first",
        );
    }
    Error::usage(
        format!(
            "the node {} or this command runs in a container, and the node would have to start anew on the other side of it",
            node.name
        ),
        "start the node with `--lan` and the key of the cluster, or give this command where the node runs",
    )
}

/// Fails if a task has run on a node for longer than it would get to end.
fn may_restart(node: &NodeInfo, global: &Global) -> Result<(), Error> {
    if node.running == 0 {
        return Ok(());
    }
    let longest = ask(global, async |client| {
        let now = client.overview(false).await.ok()?.next().await.ok()??;
        let tasks = &now.lanes.iter().find(|lane| lane.node == node.id)?.running;
        tasks.iter().map(|task| (now.at_ms.saturating_sub(task.from), task.job)).max()
    });
    let grace = config(global)?.grace;
    match longest.filter(|(ms, _)| u128::from(*ms) >= grace.as_millis()) {
        None => Ok(()),
        Some((ms, job)) => Err(Error::usage(
            format!(
                "the node has to start anew {}, and a task of job {} would begin again that has run for {}",
                if is_closed(node) {
                    "to be reached by others"
                } else {
                    "for another program or other options"
                },
                job.short(),
                words::span(ms)
            ),
            "give this command again when it has ended: until `filch resume`, `filch pause` starts no others; `filch down` ends it now",
        )),
    }
}

/// Makes this user's node a member that others reach, and starts it for good. `welcome` is from the cluster that it is to join.
pub(super) fn settle(
    welcome: Option<&Welcome>,
    up: &[String],
    global: &Global,
) -> Result<Settled, Error> {
    if let Some(node) = node(global).filter(is_contained) {
        if welcome.is_some() || is_closed(&node) {
            return Err(in_container(&node));
        }
        let root = as_root::is_root(node.pid);
        return Ok(Settled { node, opened: false, lasts: true, root, aside: None });
    }
    // A guest was asked before it became a member.
    if welcome.is_none() {
        node(global).filter(is_closed).iter().try_for_each(|node| may_restart(node, global))?;
    }
    let file = key_file(global)?;
    let own = fs::read_to_string(&file).ok();
    let moves = welcome.filter(|w| own.as_deref().map(str::trim) != Some(&w.key));
    // Before the node ends, for whatever reason.
    let start = Start::new(up, global);
    if moves.is_some() && own.is_some() {
        may_leave(&file, global)?;
        start::tell_of_wait(global);
        filch(global, &["down"])?;
    }
    let successor = welcome.and_then(|welcome| welcome.successor);
    let aside = successor.map(|successor| take_over(&successor, global)).transpose()?;
    welcome.iter().try_for_each(|welcome| keep_members(welcome, global))?;
    if let Some(welcome) = moves {
        write_key(&file, &welcome.key)?;
    }
    if start.as_ref().is_ok_and(Start::needs_opening) {
        open(global)?;
    }
    let before = node(global);
    // A program that was replaced goes on until its end. The machine that lets others in keeps it for its long tasks.
    let may_end = |node| welcome.is_some() || may_restart(node, global).is_ok();
    let old = before.as_ref().is_some_and(|node| !runs_this(node.pid) && may_end(node));
    let closed = before.as_ref().is_none_or(is_closed);
    if let Some(node) = before.filter(|_| !old && !closed && moves.is_none() && up.is_empty()) {
        let root = as_root::is_root(node.pid);
        let lasts = start.map_or(Ok(true), |start| start.make_last(global))?;
        let node = self::node(global).unwrap_or(node);
        return Ok(Settled { node, opened: false, lasts, root, aside });
    }
    let mut start = start?;
    if moves.is_some() && !up.iter().any(|word| word.starts_with("--bootstrap")) {
        start = start.without(&["--bootstrap"]);
    }
    // A file that `--config` names may have the key of an earlier cluster.
    let named = check(&places(global), start.options())?.cluster_key;
    if named.is_some_and(|named| file.exists() && !is_same_key(&named, &file)) {
        start.add("--cluster-key", &file.display().to_string());
    }
    for address in welcome.iter().flat_map(|welcome| &welcome.bootstrap) {
        start.add("--bootstrap", address);
    }
    let lasts = start.run(global)?;
    let node = node(global).ok_or_else(|| {
        Error::failed("the node does not answer", "its log says why: `filch doctor`")
    })?;
    let root = as_root::is_root(node.pid);
    Ok(Settled { node, opened: closed, lasts, root, aside })
}

/// Ends this user's node and puts another one in its place. Returns where its data are now.
fn take_over(successor: &Successor, global: &Global) -> Result<PathBuf, Error> {
    let data_dir = config(global)?.data_dir;
    if node(global).is_some() {
        filch(global, &["down"])?;
    }
    let aside = successor.take_over(&data_dir)?;
    // At once, for the node may fail to start.
    say(came_back(&aside));
    Ok(aside)
}

/// Writes who belongs to the cluster, unless this machine knows it already. That must come before the key, which alone opens the node to
/// everybody who has it.
fn keep_members(welcome: &Welcome, global: &Global) -> Result<(), Error> {
    let Some(admitted) = &welcome.admitted else { return Ok(()) };
    let Some(certificates) = &admitted.certificates else { return Ok(()) };
    let data_dir = config(global)?.data_dir;
    let key = ClusterKey::parse(&welcome.key).ok_or_else(|| unreadable("the key is malformed"))?;
    if !admitted.new && filch_node::members_file(&data_dir, &key).exists() {
        return Ok(());
    }
    if node(global).is_some() {
        filch(global, &["down"])?;
    }
    let certificates = HEXLOWER.decode(certificates.as_bytes()).map_err(unreadable)?;
    Ok(filch_node::join_members(&data_dir, &key, &certificates)?)
}

fn unreadable(e: impl std::fmt::Display) -> Error {
    Error::failed(format!("the certificates cannot be read: {e}"), "run `filch add` again")
}

/// Returns whether an address leads here from other machines.
pub(super) fn is_far(address: &str) -> bool {
    let near = ["/ip4/127.", "/ip6/::1/", "/ip6/fe80:"];
    !near.iter().any(|start| address.starts_with(start))
}

/// Returns whether a process runs the program file of this one.
fn runs_this(pid: u32) -> bool {
    let own = std::env::current_exe().ok();
    fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|exe| Some(exe) == own)
}

/// Returns a text by which a machine recognises a key that it has. The key cannot be made from it.
pub(super) fn fingerprint(key: &str) -> String {
    BlobId::of(format!("fingerprint of {}", key.trim()).as_bytes()).to_string()
}

/// Fails if this machine belongs to another cluster than that with this fingerprint, and adds those that it has been in. Both must be known
/// before it becomes a member.
pub(super) fn may_join(guest: Guest, cluster: &str, global: &Global) -> Result<Guest, Error> {
    let file = key_file(global)?;
    let has_key = fs::read_to_string(&file).ok().map(|own| fingerprint(&own) == cluster);
    if has_key == Some(false) {
        may_leave(&file, global)?;
    }
    let clusters = filch_node::clusters_of(&config(global)?.data_dir, guest.id);
    Ok(Guest { past: Past { clusters, has_key: has_key == Some(true) }, ..guest })
}

/// Fails unless the node is alone in its cluster. Starts it to find out.
fn may_leave(file: &Path, global: &Global) -> Result<(), Error> {
    if node(global).is_none() {
        filch(global, &["up", "--detach"])?;
    }
    // Not its nodes: those that were shut down are not among them after a restart.
    let all: Admissions =
        serde_json::from_str(&filch(global, &["members", "--json"])?).map_err(unreadable)?;
    let this = node(global).map(|node| node.id);
    let others =
        Vec::from_iter(all.members.into_iter().filter(|m| Some(m.id) != this).map(|m| m.name));
    let others = match all.open {
        true => "everybody who has its key".to_owned(),
        false if others.is_empty() => return Ok(()),
        false => others.join(", "),
    };
    let data = if all.open { "it brings its jobs and data along" } else { "it starts empty here" };
    Err(Error::usage(
        format!("it is in another cluster, with {}", words::tame(&others, 200)),
        &format!("to move it: `filch down && rm {}` there; {data}", file.display()),
    ))
}

fn write_key(file: &Path, key: &str) -> Result<(), Error> {
    let dir = file.parent().unwrap_or(Path::new("/"));
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    filch_node::forget_checksum(file)?;
    let _ = fs::remove_file(file);
    crate::commands::keygen::write(file, &format!("{key}\n"))
}

/// Returns the path and text of the user's configuration, unless that opens the node to others. Fails if it forbids that.
fn closed_config() -> Result<Option<(PathBuf, String)>, Error> {
    let Some(path) = filch_api::paths::config_file() else { return Ok(None) };
    let text = match fs::read_to_string(&path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => String::new(),
        text => text?,
    };
    let settings = if text.is_empty() { Settings::default() } else { Settings::read(&path)? };
    match settings.lan {
        Some(true) => Ok(None),
        _ if settings.listen.is_some() => Ok(None),
        Some(false) => Err(Error::usage(
            format!("{} says `lan = false`", path.display()),
            "remove that line: others must reach the node",
        )),
        None => Ok(Some((path, text))),
    }
}

/// Writes into the user's configuration that the node is open to others.
fn open(global: &Global) -> Result<(), Error> {
    let Some((path, text)) = closed_config()? else { return Ok(()) };
    // A mark of the encoding is allowed only at the beginning.
    replace(&path, &format!("{OPEN}\n{}", text.trim_start_matches('\u{feff}')))?;
    if !global.quiet {
        say(format_args!("{} says `{OPEN}` now, also for a later `filch up`", path.display()));
    }
    Ok(())
}

/// Gives a file of the user another text, or leaves it as it is. A link to it stays one.
fn replace(path: &Path, text: &str) -> Result<(), Error> {
    let write = |path: PathBuf| -> std::io::Result<()> {
        let dir = path.parent().unwrap_or(Path::new("/"));
        fs::create_dir_all(dir)?;
        let mut new = tempfile::NamedTempFile::new_in(dir)?;
        new.write_all(text.as_bytes())?;
        if let Ok(old) = fs::metadata(&path) {
            new.as_file().set_permissions(old.permissions())?;
        }
        new.as_file().sync_all()?;
        new.persist(path).map(drop).map_err(|e| e.error)
    };
    write(fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())).map_err(|e| {
        Error::failed(
            format!("cannot write {}: {e}", path.display()),
            "it is as it was; mend that, and give this command again",
        )
    })
}

/// Ends the node, and removes its key and what starts it.
fn undo(global: &Global) -> Result<u8, Error> {
    let keys = [key_file(global)?, config(global)?.data_dir.join("cluster.key")];
    start::undo(global)?;
    if let Some(path) = filch_api::paths::config_file()
        && let Ok(text) = fs::read_to_string(&path)
        && let Some(rest) = text.strip_prefix(&format!("{OPEN}\n"))
    {
        if rest.is_empty() { fs::remove_file(&path)? } else { replace(&path, rest)? }
    }
    for key in keys {
        filch_node::forget_checksum(&key)?;
        if let Err(e) = fs::remove_file(key)
            && e.kind() != std::io::ErrorKind::NotFound
        {
            return Err(e.into());
        }
    }
    Ok(0)
}
