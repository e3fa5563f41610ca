//! Makes the node of a machine one that others reach and that runs for good. `filch add` does so here, and with this program on
//! other machines.

use std::fs;
use std::io::Read;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::HEXLOWER;
use filch_api::Admissions;
use filch_node::{ClusterKey, Config, Successor};
use filch_types::BlobId;

use super::own_node::{
    config, filch, in_container, is_closed, is_contained, is_same_key, key_file, may_restart, node,
    runs_this,
};
use super::start::{self, Start};
use super::user_config::{self, closed_config, open};
use super::welcome::{Guest, LONGEST, Leaving, Past, Settled, Welcome, came_back};
use crate::args::Global;
use crate::commands::as_root;
use crate::commands::service::{check, places};
use crate::context::say;
use crate::error::Error;
use crate::render::words;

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
        Some(node) if node.draining => return Err(shutting_down()),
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

/// Returns the text of this machine's cluster key, if it has one.
fn own_key(file: &Path) -> Result<Option<String>, Error> {
    match fs::read_to_string(file) {
        Err(e) if filch_disk::is_fault(&e) => {
            Err(Error::failed(format!("{}: {e}", file.display()), "check its disk, and try again"))
        }
        read => Ok(read.ok()),
    }
}

fn shutting_down() -> Error {
    let hint = "give this command again when it has ended; `filch down` waits for that";
    Error::usage("the node of this user is shutting down", hint)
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
    if node(global).is_some_and(|node| node.draining) {
        return Err(shutting_down());
    }
    // A guest was asked before it became a member.
    if welcome.is_none() {
        node(global).filter(is_closed).iter().try_for_each(|node| may_restart(node, global))?;
    }
    let file = key_file(global)?;
    let own = own_key(&file)?;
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

/// Returns a text by which a machine recognises a key that it has. The key cannot be made from it.
pub(super) fn fingerprint(key: &str) -> String {
    BlobId::of(format!("fingerprint of {}", key.trim()).as_bytes()).to_string()
}

/// Fails if this machine belongs to another cluster than that with this fingerprint, and adds those that it has been in. Both must be known
/// before it becomes a member.
pub(super) fn may_join(guest: Guest, cluster: &str, global: &Global) -> Result<Guest, Error> {
    let file = key_file(global)?;
    let has_key = own_key(&file)?.map(|own| fingerprint(&own) == cluster);
    if has_key == Some(false) {
        may_leave(&file, global)?;
    }
    let clusters =
        filch_node::clusters_of(&config(global)?.data_dir, guest.id).map_err(unreadable)?;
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

/// Ends the node, and removes its key and what starts it.
fn undo(global: &Global) -> Result<u8, Error> {
    let keys = [key_file(global)?, config(global)?.data_dir.join("cluster.key")];
    start::undo(global)?;
    user_config::close()?;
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
