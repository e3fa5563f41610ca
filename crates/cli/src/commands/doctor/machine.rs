//! Checks of the machine: clock, limits and firewall.

use std::path::Path;
use std::process::Command;

use super::Finding;
use crate::render::words::bytes;

/// Returns the output of a program; `None` if it is missing or fails.
fn ask(program: &str, args: &[&str]) -> Option<String> {
    let done = Command::new(program).args(args).output().ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).into_owned())
}

/// Returns whether something keeps the clock right. Work does not depend on it: nodes compare only
/// durations.
pub(super) fn clock() -> Finding {
    let chrony = || ask("chronyc", &["-n", "tracking"]).map(|text| text.contains("Normal"));
    let systemd = || {
        let text = ask("timedatectl", &["show", "--property=NTPSynchronized", "--value"])?;
        Some(text.trim() == "yes")
    };
    match systemd().or_else(chrony) {
        Some(true) => Finding::good("clock", "it is synchronised"),
        Some(false) => Finding::wrong(
            "clock",
            "nothing synchronises it: ages and waiting times of jobs may be wrong, nothing else",
            "sudo timedatectl set-ntp true",
        ),
        None => Finding::unknown("clock", "neither timedatectl nor chronyc can say"),
    }
}

/// Returns the limits of the system that a node cannot raise, and that its work may reach.
pub(super) fn limits(pid: u32) -> Vec<Finding> {
    let table = std::fs::read_to_string(format!("/proc/{pid}/limits")).unwrap_or_default();
    let hard = |name: &str| -> Option<u64> {
        let row = table.lines().find_map(|line| line.strip_prefix(name))?;
        row.split_whitespace().nth(1)?.parse().ok()
    };
    let ends = |most: String, what| format!("the node ends if it needs more than {most} of {what}");
    let found = [
        hard("Max file size")
            .map(|n| format!("the node refuses files of more than {} (ulimit -f)", bytes(n))),
        hard("Max cpu time").map(|n| ends(format!("{n} s"), "processor time (ulimit -t)")),
        hard("Max address space").map(|n| ends(bytes(n), "addresses (ulimit -v)")),
        hard("Max data size").map(|n| ends(bytes(n), "memory (ulimit -d)")),
    ];
    let mend = "start the node where `ulimit -Ha` does not show this limit";
    found.into_iter().flatten().map(|what| Finding::wrong("limits", what, mend)).collect()
}

/// Returns whether a known firewall is on, and how to open it for the node.
pub(super) fn firewall(port: Option<u16>) -> Finding {
    let opened = port.unwrap_or(7000);
    let fixed =
        format!("give the node a fixed port with `port = {opened}` in its configuration, then: ");
    let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
    if ufw.lines().any(|line| line.trim() == "ENABLED=yes") {
        let mend =
            format!("{fixed}sudo ufw allow {opened}/tcp; for mDNS also: sudo ufw allow 5353/udp");
        return Finding::wrong("firewall", "ufw is on and may keep other nodes out", mend);
    }
    if Path::new("/run/firewalld").exists() || ask("firewall-cmd", &["--state"]).is_some() {
        let mend = format!(
            "{fixed}sudo firewall-cmd --permanent --add-port={opened}/tcp --add-service=mdns && \
             sudo firewall-cmd --reload"
        );
        return Finding::wrong("firewall", "firewalld is on and may keep other nodes out", mend);
    }
    match ask("nft", &["list", "ruleset"]) {
        Some(rules) if drops(&rules) => {
            let mend = format!("{fixed}accept tcp port {opened} and udp port 5353 in that chain");
            Finding::wrong("firewall", "nftables drops what it does not know", mend)
        }
        Some(_) => Finding::good("firewall", "none is on"),
        None => Finding::unknown(
            "firewall",
            "no ufw or firewalld; only root sees other rules, with `nft`",
        ),
    }
}

/// Returns whether a chain for incoming packets drops by default.
fn drops(rules: &str) -> bool {
    rules.lines().any(|line| line.contains("hook input") && line.contains("policy drop"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_incoming_packets_matter() {
        assert!(drops("\t\ttype filter hook input priority filter; policy drop;"));
        assert!(!drops("type filter hook forward priority 0; policy drop;"));
        assert!(!drops("type filter hook input priority 0; policy accept;"));
    }
}
