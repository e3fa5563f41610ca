//! `filch add` and `filch remove`: other machines that this one reaches with ssh.

mod door;
mod invite;
mod line;
mod members;
mod own_node;
mod settle;
mod ssh;
mod start;
mod user_config;
mod welcome;

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use clap::Args;
use filch_api::{Admissions, Admitted, NodeInfo};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::as_root;
use crate::args::Global;
use crate::context::say;
use crate::error::Error;
use crate::render::words;
use door::Door;
pub(crate) use invite::{InviteArgs, JoinArgs, invite, join};
pub(crate) use members::{DISSENT_MEND, MembersArgs, dissent, run as members};
use own_node::{is_far, key};
pub(crate) use settle::{SettleArgs, run as settle};
use ssh::{Ssh, quoted};
use welcome::{Guest, Leaving, Settled};

/// Place of the program below the home directory.
const PROGRAM: &str = ".local/bin/filch";
/// Time that a new node gets to meet this one.
const MEETING: Duration = Duration::from_secs(15);
/// Time between two checks.
const LOOK: Duration = Duration::from_millis(50);

/// Add machines to the cluster, by ssh
///
/// Copies this program to each machine, gives it the key of this cluster, and starts a node that runs from now on, also
/// after a restart. Needs no root there. Can be repeated: it replaces an older program.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch add desktop ada@attic
  filch add attic -- --slots 4 --when-idle            options of `filch up` for its node
  filch add --ssh 'ssh -p 2222' pi")]
pub(crate) struct AddArgs {
    /// Machines, as ssh knows them
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,
    #[command(flatten)]
    by: By,
    /// They may not add others, or remove them
    #[arg(long)]
    no_invite: bool,
    /// Print what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Options of `filch up`
    #[arg(last = true, value_name = "OPTIONS")]
    up: Vec<String>,
}

/// Put machines out of the cluster
///
/// No member talks to them from now on, also not to copies of their data. Members that are away do so once they hear of it.
/// Their jobs are cancelled, and their nodes pause. This is for good: a machine that is added again is a new node, without its old jobs and files.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch remove --force laptop-of-eve    a name of `filch members`; needs nothing from that machine
  filch remove --uninstall attic        also end the node there and remove the program, by ssh")]
pub(crate) struct RemoveArgs {
    /// Members; with --uninstall, machines as ssh knows them
    #[arg(required = true, value_name = "NAME")]
    hosts: Vec<String>,
    /// Also end the node there and remove the program and the key, by ssh. Its data stays
    #[arg(long)]
    uninstall: bool,
    /// Also if it has the last copy of named data or of a job that has ended, or is of another cluster
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    by: By,
}

#[derive(Debug, Args)]
struct By {
    /// Program that reaches them, with its options
    #[arg(long, value_name = "COMMAND", default_value = "ssh")]
    ssh: String,
}

/// What became of a machine.
#[derive(Default, Serialize, Deserialize)]
struct Row {
    host: String,
    arch: String,
    slots: u16,
    state: String,
}

/// What is known of a machine before anything is changed there.
struct MachineFacts {
    arch: String,
    /// Address from which this machine came.
    caller: Option<IpAddr>,
    /// Free bytes in the home directory.
    free: u64,
    /// Checksum of the program there.
    checksum: String,
}

pub(crate) fn add(args: &AddArgs, global: &Global) -> Result<u8, Error> {
    let ssh = Ssh::new(&args.by.ssh)?;
    let mut added = Vec::new();
    if args.dry_run {
        return each(&args.hosts, global, |host| plan(&ssh, host));
    }
    let Settled { node, opened, .. } = settle::settle(None, &[], global)?;
    if opened && !global.quiet {
        say("the node of this machine is open to the network now, for members of its cluster");
    }
    as_root::warn(node.pid);
    let (key, door) = (key(global)?, Door::new(!args.no_invite, global)?);
    for host in &args.hosts {
        let here = Here { ssh: &ssh, node: &node, key: &key, up: &args.up, door: &door };
        added.push((host, here.add(host).and_then(|new| here.meet(host, &new))));
    }
    let mut rows = added.into_iter();
    each(&args.hosts, global, |_| rows.next().map_or_else(|| Err(unknown("")), |(_, row)| row))
}

pub(crate) fn remove(args: &RemoveArgs, global: &Global) -> Result<u8, Error> {
    let (ssh, door) = (Ssh::new(&args.by.ssh)?, Door::new(true, global)?);
    each(&args.hosts, global, |host| {
        if !args.uninstall {
            let out = door.expel(host, args.force)?;
            if out.nodes.is_empty() {
                return Err(Error::usage("no such member", "`filch members` lists them"));
            }
            return Ok(Row { host: host.to_owned(), state: "out".to_owned(), ..Row::default() });
        }
        let arch = look(&ssh, host)?.arch;
        // The program there may be an earlier one.
        let guest: Leaving = who(&ssh, host, "")?;
        if let Some(cluster) = guest.cluster.as_ref().filter(|_| !args.force)
            && *cluster != settle::fingerprint(&key(global)?)
        {
            let hint = "--force ends its node and deletes its key all the same";
            return Err(Error::usage("it is not of this cluster: nothing was removed", hint));
        }
        let members = door.members()?;
        let state = match member(&members, host, &guest)? {
            Some(member) => {
                door.expel(&member.id.to_string(), args.force)?;
                format!("member {} is out", words::tame(&member.name, 200))
            }
            None if members.open => {
                say(format_args!(
                    "{host}: only the node's own copy of the key is deleted; who has another one there is still a member"
                ));
                "removed".to_owned()
            }
            None => "removed; it was no member".to_owned(),
        };
        ssh.run(
            host,
            &format!("~/{PROGRAM} service settle --undo && rm ~/{PROGRAM}"),
            Stdio::null(),
        )?;
        Ok(Row { host: host.to_owned(), arch, slots: 0, state: format!("{state}; its data stays") })
    })
}

/// Returns the member that a machine says it is. Fails if another member has the name of that machine.
fn member<'m>(
    all: &'m Admissions,
    host: &str,
    says: &Leaving,
) -> Result<Option<&'m Admitted>, Error> {
    let claimed = all.members.iter().find(|member| member.id == says.id);
    let names = [host.rsplit('@').next().unwrap_or(host), &says.name];
    let mut others = all.members.iter().filter(|m| claimed.is_none_or(|own| own.name != m.name));
    let Some(other) = others.find(|m| names.contains(&m.name.as_str())) else { return Ok(claimed) };
    let (name, id) = (words::tame(&other.name, 200), other.id.short());
    Err(Error::usage(
        format!(
            "the machine says that it is node {}, but member {name} is {id}: nothing was removed",
            says.id.short()
        ),
        &format!("`filch remove {id}` puts {name} out without asking the machine"),
    ))
}

/// Returns which node a machine has, if it passes the checks that `options` ask for.
fn who<T: DeserializeOwned>(ssh: &Ssh, host: &str, options: &str) -> Result<T, Error> {
    let script = format!("~/{PROGRAM} service settle --who {options}");
    let said = ssh.run(host, &script, Stdio::null())?;
    serde_json::from_str(&said).map_err(|_| unknown(&said))
}

/// Returns options as words of a shell, each after a space.
fn as_words(options: &[String]) -> String {
    options.iter().map(|option| format!(" {}", quoted(option))).collect()
}

/// Does something with each machine and prints what became of it. One that fails costs a line.
fn each(
    hosts: &[String],
    global: &Global,
    mut act: impl FnMut(&str) -> Result<Row, Error>,
) -> Result<u8, Error> {
    let width = hosts.iter().map(String::len).max().unwrap_or(0);
    let mut code = 0;
    for host in hosts {
        match act(host) {
            Ok(row) if global.json => crate::render::object(&row)?,
            Ok(Row { host, arch, slots, state }) => {
                let slots =
                    if slots > 0 { words::count(u64::from(slots), "slot") } else { String::new() };
                let rest =
                    if arch.is_empty() { state } else { format!("{arch:8} {slots:9} {state}") };
                crate::render::put(&format!("{host:width$}  {rest}\n"))?;
            }
            Err(e) => {
                code = e.exit();
                let hint = e.hint().map(|hint| format!("; {hint}")).unwrap_or_default();
                say(format_args!("{host:width$}  {e}{hint}"));
            }
        }
    }
    Ok(code)
}

fn unknown(said: impl std::fmt::Display) -> Error {
    let said = words::tame(&said.to_string(), 200);
    Error::failed(
        format!("the machine answers something else than expected: {said}"),
        "its shell must be like `sh`",
    )
}

/// Returns what is known of a machine.
fn look(ssh: &Ssh, host: &str) -> Result<MachineFacts, Error> {
    let script = format!(
        "uname -m; echo \"caller ${{SSH_CONNECTION%% *}}\"; df -Pk ~ | tail -n 1; cksum < ~/{PROGRAM} 2> /dev/null || echo none"
    );
    let said = ssh.run(host, &script, Stdio::null())?;
    let lines: Vec<&str> = said.lines().collect();
    let [arch, caller, disk, checksum] = lines[..] else { return Err(unknown(&said)) };
    Ok(MachineFacts {
        arch: arch.to_owned(),
        caller: caller.strip_prefix("caller ").and_then(|ip| ip.parse().ok()),
        free: disk
            .split_whitespace()
            .nth(3)
            .and_then(|kib| kib.parse::<u64>().ok())
            .ok_or_else(|| unknown(disk))?
            * 1024,
        checksum: checksum.to_owned(),
    })
}

/// Returns the program for a machine: this one, or the one beside it for another architecture.
fn program(arch: &str) -> Result<PathBuf, Error> {
    // The other machine has chosen the word, and gets the file.
    if !arch.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
        return Err(unknown(arch));
    }
    let own = std::env::current_exe()?;
    let other = own.with_file_name(format!("filch-{arch}"));
    if other.exists() {
        return Ok(other);
    }
    if arch == std::env::consts::ARCH {
        return Ok(own);
    }
    Err(Error::usage(
        format!("its processor is {arch}, and this program is for {}", std::env::consts::ARCH),
        &format!("put the program for it beside this one, as {}", other.display()),
    ))
}

fn checksum(path: &Path) -> Result<String, Error> {
    let sum = std::process::Command::new("cksum").stdin(File::open(path)?).output()?;
    Ok(String::from_utf8_lossy(&sum.stdout).trim().to_owned())
}

/// Says what `filch add` would do.
fn plan(ssh: &Ssh, host: &str) -> Result<Row, Error> {
    let found = look(ssh, host)?;
    let program = program(&found.arch)?;
    let copies = if checksum(&program)? == found.checksum {
        "has the program".to_owned()
    } else {
        let size = megabytes(fs::metadata(&program)?.len());
        format!("would get the program ({size}, to ~/{PROGRAM})")
    };
    let state =
        format!("{copies}, the key of this cluster, and a node that starts with the machine");
    Ok(Row { host: host.to_owned(), arch: found.arch, slots: 0, state })
}

fn megabytes(bytes: u64) -> String {
    format!("{} MB", bytes.div_ceil(1_000_000))
}

/// This machine, as the new ones see it.
struct Here<'a> {
    ssh: &'a Ssh,
    node: &'a NodeInfo,
    key: &'a str,
    up: &'a [String],
    door: &'a Door,
}

impl Here<'_> {
    /// Makes a machine a member. Returns its node and its architecture.
    fn add(&self, host: &str) -> Result<(NodeInfo, String), Error> {
        let found = look(self.ssh, host)?;
        self.copy(host, &found)?;
        let checks = format!("--cluster {} --{}", settle::fingerprint(self.key), as_words(self.up));
        let guest: Guest = who(self.ssh, host, &checks)?;
        let welcome = self.door.admit(&guest, self.key, self.addresses(found.caller))?;
        let script = format!("~/{PROGRAM} service settle --{}", as_words(self.up));
        let said =
            self.ssh.write(host, &script, &serde_json::to_vec(&welcome).map_err(unknown)?)?;
        let settled: Settled = serde_json::from_str(&said).map_err(|_| unknown(&said))?;
        if !settled.lasts {
            say(format_args!(
                "{host}: the node there does not start with the machine: neither systemd nor cron does that for this user"
            ));
        }
        if let Some(aside) = &settled.aside {
            say(format_args!("{host}: {}", welcome::came_back(aside)));
        }
        if settled.root {
            say(format_args!("{host}: {}", as_root::WHAT));
        }
        Ok((settled.node, found.arch))
    }

    /// Copies the program, unless it is there.
    fn copy(&self, host: &str, found: &MachineFacts) -> Result<(), Error> {
        let program = program(&found.arch)?;
        if checksum(&program)? == found.checksum {
            return Ok(());
        }
        let size = fs::metadata(&program)?.len();
        if found.free < 2 * size {
            let free = megabytes(found.free);
            return Err(Error::failed(
                format!("its home directory has only {free} free"),
                &format!("the program alone needs {}", megabytes(size)),
            ));
        }
        let script = format!(
            "mkdir -p ~/.local/bin && cat > ~/{PROGRAM}.new && chmod 755 ~/{PROGRAM}.new && ~/{PROGRAM}.new --version && mv ~/{PROGRAM}.new ~/{PROGRAM} || {{ rm -f ~/{PROGRAM}.new; exit 1; }}"
        );
        self.ssh.run(host, &script, File::open(program)?.into()).map(drop).map_err(|e| {
            match e.to_string() {
                said if said.contains("GLIBC") || said.contains("not found") => Error::failed(
                    format!("this program does not run there: {said}"),
                    "use the static one of a release, which runs on every Linux",
                ),
                _ => e,
            }
        })
    }

    /// Returns addresses at which another machine may reach this node: its own ones, and the one from which ssh came.
    fn addresses(&self, caller: Option<IpAddr>) -> Vec<String> {
        let mut all: Vec<String> =
            self.node.addresses.iter().filter(|address| is_far(address)).cloned().collect();
        if let (Some(ip), Some(first)) = (caller, self.node.addresses.first())
            && let Some((_, rest)) = first.split_once("/tcp/")
        {
            let kind = if ip.is_ipv4() { "ip4" } else { "ip6" };
            all.push(format!("/{kind}/{ip}/tcp/{rest}"));
        }
        all.sort();
        all.dedup();
        all
    }

    /// Waits until a new node has met this one.
    fn meet(&self, host: &str, (new, arch): &(NodeInfo, String)) -> Result<Row, Error> {
        let until = Instant::now() + MEETING;
        while Instant::now() <= until {
            let nodes = self.door.runtime.block_on(self.door.client.nodes());
            if nodes.is_ok_and(|list| list.nodes.iter().any(|n| n.id == new.id && n.alive)) {
                let (host, state) = (host.to_owned(), "joined".to_owned());
                return Ok(Row { host, arch: arch.clone(), slots: new.slots, state });
            }
            std::thread::sleep(LOOK);
        }
        Err(Error::failed(
            "it is a member and its node runs, but has not met this one",
            "a firewall may keep them apart; `filch doctor` on both finds out",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_machine_names_no_file() {
        let said = program("0.1.0/../../.ssh/id").unwrap_err().to_string();
        assert!(said.contains("something else than expected"), "{said}");
        assert!(program(std::env::consts::ARCH).is_ok());
    }
}
