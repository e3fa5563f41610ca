//! The node of this user: where it is, whether it runs, and whether this command may start it anew.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use filch_api::NodeInfo;
use filch_client::Client;
use filch_node::{ClusterKey, Config, Settings};

use crate::args::Global;
use crate::commands::as_root;
use crate::commands::service::{is_other_service, places};
use crate::error::Error;
use crate::find_node;
use crate::render::words;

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
pub(super) fn key_file(global: &Global) -> Result<PathBuf, Error> {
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

pub(super) fn is_same_key(one: &Path, other: &Path) -> bool {
    let read = |file| Some(*ClusterKey::parse(&fs::read_to_string(file).ok()?)?.as_bytes());
    read(one) == read(other)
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
pub(super) fn is_closed(node: &NodeInfo) -> bool {
    !node.addresses.iter().any(|a| is_far(a))
}

/// Returns true if a node has other processes, networks or files around it than this command, or is a service that this command does not
/// start. Started anew from here, it would be out of what confines it.
pub(super) fn is_contained(node: &NodeInfo) -> bool {
    let id = |path: String| fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    ["ns/pid", "ns/net", "root"].iter().any(|what| {
        let theirs = id(format!("/proc/{}/{what}", node.pid));
        theirs.is_some() && theirs != id(format!("/proc/self/{what}"))
    }) || is_other_service(node.pid)
}

pub(super) fn in_container(node: &NodeInfo) -> Error {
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
pub(super) fn may_restart(node: &NodeInfo, global: &Global) -> Result<(), Error> {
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

/// Returns whether an address leads here from other machines.
pub(super) fn is_far(address: &str) -> bool {
    let near = ["/ip4/127.", "/ip6/::1/", "/ip6/fe80:"];
    !near.iter().any(|start| address.starts_with(start))
}

/// Returns whether a process runs the program file of this one.
pub(super) fn runs_this(pid: u32) -> bool {
    let own = std::env::current_exe().ok();
    fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|exe| Some(exe) == own)
}
