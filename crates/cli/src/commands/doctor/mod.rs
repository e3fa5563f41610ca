//! `filch doctor`: what keeps this machine from working in a cluster, and how to mend it.

mod machine;
mod mdns;
mod place;

use clap::Args;
use filch_api::{Disk, MemberList, NodeInfo};
use filch_client::ClientError;
use serde::Serialize;

use super::as_root;
use super::machines::{self, DISSENT_MEND};
use crate::args::Global;
use crate::context::Context;
use crate::error::Error;
use crate::render::words::{bytes, strangers, tame, twins, unreached};

/// Check this machine and its node, and say how to mend what is wrong
///
/// Exits with 1 if something is wrong.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch doctor
  filch doctor --json | jq 'select(.state == \"wrong\")'")]
pub(crate) struct DoctorArgs {}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Health {
    Good,
    /// Cannot be found out here.
    Unknown,
    Wrong,
}

/// The result of one check.
#[derive(Debug, Serialize)]
struct Finding {
    /// Name of the check.
    check: &'static str,
    state: Health,
    /// Result of the check.
    what: String,
    /// Advice for the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    mend: Option<String>,
}

impl Finding {
    fn good(check: &'static str, what: impl Into<String>) -> Self {
        Self { check, state: Health::Good, what: what.into(), mend: None }
    }
    fn unknown(check: &'static str, what: impl Into<String>) -> Self {
        Self { check, state: Health::Unknown, what: what.into(), mend: None }
    }
    fn wrong(check: &'static str, what: impl Into<String>, mend: impl Into<String>) -> Self {
        Self { check, state: Health::Wrong, what: what.into(), mend: Some(mend.into()) }
    }
}

pub(crate) async fn run(cx: &mut Context, global: &Global) -> Result<u8, Error> {
    let node = cx.client.node().await;
    let mut findings: Vec<_> = place::settings(global, node.is_ok()).into_iter().collect();
    match node {
        Ok(node) => {
            findings.push(Finding::good("node", format!("{} runs", tame(&node.name, 80))));
            let members = cx.client.nodes().await?;
            let broken = place::lost(&node.data_dir).or_else(|| place::read_only(&node.data_dir));
            findings.push(broken.unwrap_or_else(|| disk(&node, &members)));
            findings.extend(place::noexec(&node.data_dir));
            findings.push(machine::clock());
            // The id that a node in a container has for itself means another process here.
            let process = cx.client.process().await;
            findings.extend(process.into_iter().flat_map(machine::limits));
            let is_root = process.is_some_and(as_root::is_root);
            findings.extend(network(&node, &members, is_root).await);
            let dissenters = cx.client.members().await?.dissenters;
            let wrong = |one| Finding::wrong("members", machines::dissent(one), DISSENT_MEND);
            findings.extend(dissenters.iter().map(wrong));
        }
        Err(ClientError::NoNode { .. }) => {
            let mend = "start one: filch up --detach, or with others on the LAN: filch up --detach \
                --lan --cluster-key FILE";
            findings.push(Finding::wrong("node", "no node runs here", mend));
            findings.push(machine::clock());
            findings.push(machine::firewall(None));
        }
        Err(e) => return Err(e.into()),
    }
    let wrong = findings.iter().any(|f| f.state == Health::Wrong);
    cx.print_all(&findings, |all| all.iter().map(text).collect())?;
    Ok(u8::from(wrong))
}

fn text(f: &Finding) -> String {
    let mark = match f.state {
        Health::Good => "ok",
        Health::Unknown => "?",
        Health::Wrong => "WRONG",
    };
    let mend = f.mend.as_ref().map(|m| format!("{:17}{m}\n", "")).unwrap_or_default();
    format!("{:9} {mark:6} {}\n{mend}", f.check, f.what)
}

fn disk(node: &NodeInfo, members: &MemberList) -> Finding {
    let free = format!("{} free in {}", bytes(node.disk_free), node.data_dir);
    let what = match members.nodes.iter().find(|n| n.this).map_or(Disk::Enough, |n| n.disk) {
        Disk::Enough => return Finding::good("disk", free),
        Disk::NearlyFull => format!("it is nearly full: {free}"),
        Disk::Full => format!("it is full, so the node takes no new work: {free}"),
    };
    let mend = "make room there, delete finished jobs with `filch prune`, or start the node with \
        another --data-dir";
    Finding::wrong("disk", what, mend)
}

/// Returns what there is to say about the way to other nodes.
async fn network(node: &NodeInfo, members: &MemberList, is_root: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    let (here, gone): (Vec<_>, Vec<_>) =
        members.nodes.iter().filter(|n| !n.this && !n.draining).partition(|n| n.alive);
    let names = |list: &[&filch_api::Member]| {
        list.iter().take(8).map(|n| tame(&n.name, 30)).collect::<Vec<_>>().join(", ")
    };
    let beyond = node.addresses.iter().any(|a| !a.contains("/127.0.0.1/") && !a.contains("/::1/"));
    let unreached = unreached(&members.unreached);
    if is_root {
        findings.push(match beyond || !here.is_empty() {
            true => Finding::wrong("user", as_root::WHAT, as_root::MEND),
            false => Finding::unknown("user", as_root::WHAT),
        });
    }
    findings.push(match (here.is_empty(), beyond) {
        (false, _) => Finding::good("others", format!("connected to {}", names(&here))),
        (true, _) if unreached.is_some() => Finding::wrong(
            "others",
            unreached.unwrap_or_default(),
            "compare with what `filch nodes --this` prints there; a firewall may be between them",
        ),
        (true, true) => Finding::unknown("others", "no other node found yet"),
        (true, false) => Finding::unknown(
            "others",
            "only this machine can reach the node; `filch up --lan` opens it to the local network",
        ),
    });
    if !gone.is_empty() {
        let mend = "start them again; if they run, check the network between them and this machine";
        findings.push(Finding::wrong(
            "others",
            format!("{} cannot be reached", names(&gone)),
            mend,
        ));
    }
    if let Some(text) = strangers(&members.strangers) {
        let (what, mend) = text.split_once("; ").unwrap_or((&text, "use one key file everywhere"));
        findings.push(Finding::wrong("key", what, mend));
    } else {
        findings.push(Finding::good("key", "no node with another cluster key was met"));
    }
    if let Some(text) = twins(&members.twins) {
        let (what, mend) = text.split_once("; ").unwrap_or((&text, "give each a data directory"));
        findings.push(Finding::wrong("identity", what, mend));
    }
    if beyond {
        findings.push(machine::firewall(port(&node.addresses)));
    }
    if node.mdns {
        findings.push(mdns::check().await);
    }
    findings
}

/// Returns the port on which the node listens beyond this machine.
fn port(addresses: &[String]) -> Option<u16> {
    let beyond = addresses.iter().find(|a| a.starts_with("/ip4/") && !a.contains("/127.0.0.1/"))?;
    beyond.split("/tcp/").nth(1)?.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_port_that_others_use() {
        let all = ["/ip4/127.0.0.1/tcp/1/p2p/x", "/ip4/10.0.0.1/tcp/7000/p2p/x"].map(str::to_owned);
        assert_eq!((port(&all), port(&all[..1])), (Some(7000), None));
    }
}
