//! `filch up`: the node itself, in the foreground or in the background.

use std::path::PathBuf;

use clap::Args;
use filch_node::{Config, Settings};

use super::detach;
use super::ephemeral::{Home, is_in_task};
use super::json_log::{self, LogFormat};
use super::log;
use crate::args::Global;
use crate::error::Error;

/// Start a node on this machine
///
/// A single node is a cluster of its own, and other machines cannot reach it. With --lan, it finds
/// nodes with the same cluster key on the local network. For other networks use --listen and
/// --bootstrap.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch up                                            in the foreground; Ctrl-C ends it
  filch up --detach                                   in the background; `filch down` ends it
  filch up --lan --cluster-key cluster.key            with others on the LAN (`filch keygen cluster.key`)
  filch up --listen /ip4/0.0.0.0/tcp/7000 --bootstrap /ip4/10.0.0.7/tcp/7000/p2p/12D3...

Settings can also be in a file (--config, or ~/.config/filch/config.toml):
  name = \"attic\"
  slots = 4
  lan = true
  cluster_key = \"/etc/filch/cluster.key\"
also: data_dir socket listen bootstrap port mdns functions machine metrics result_copies grace scrub [timing]")]
pub(crate) struct UpArgs {
    /// Run in the background; returns when the node answers
    #[arg(long)]
    pub(super) detach: bool,
    /// Serve the program that starts the node: print the socket, shut down when standard input
    /// closes, and leave no files. Of the user's settings it takes only name, slots, labels and resources
    #[arg(long, conflicts_with = "detach")]
    pub(super) ephemeral: bool,
    /// Listen on all interfaces, and find other nodes by mDNS
    #[arg(long)]
    lan: bool,
    /// Listen on this address, e.g. /ip4/0.0.0.0/tcp/7000 [repeatable]
    #[arg(long, value_name = "ADDR")]
    listen: Vec<String>,
    /// Join the cluster through this node, whose `filch nodes --this` prints the address, or through
    /// all nodes behind a host name: dns:NAME:PORT [repeatable]
    #[arg(long, value_name = "ADDR")]
    bootstrap: Vec<String>,
    /// File with the cluster key, which the node keeps for its next starts [default: the kept one]
    #[arg(long, value_name = "FILE", value_parser = crate::usage::path)]
    pub(super) cluster_key: Option<PathBuf>,
    /// Number of tasks that run at the same time [default: the number of CPUs; with 0 the node only
    /// keeps jobs]
    #[arg(long, value_name = "N")]
    slots: Option<u16>,
    /// Take tasks only while nobody uses this machine, and not on battery
    #[arg(long)]
    when_idle: bool,
    /// Let jobs choose this node by this word with --on, e.g. ssd [repeatable]
    #[arg(long, value_name = "LABEL")]
    label: Vec<String>,
    /// Name of the node for display [default: name of the host]
    #[arg(long)]
    name: Option<String>,
    /// Serve metrics for Prometheus at this address and port, e.g. 0.0.0.0:7001
    #[arg(long, value_name = "ADDR")]
    metrics: Option<String>,
    /// Form of the log: text, or one JSON object a line [default: text, json with --json]
    #[arg(long, value_enum, value_name = "FORM")]
    log_format: Option<LogFormat>,
    /// Read settings from this file
    #[arg(long, value_name = "FILE", value_parser = crate::usage::path)]
    pub(super) config: Option<PathBuf>,
    /// Marks the process in the background
    #[arg(long, hide = true)]
    pub(super) background: bool,
}

impl UpArgs {
    pub(super) fn config(&self, global: &Global) -> Result<Config, Error> {
        let given = |list: &[String]| (!list.is_empty()).then(|| list.to_vec());
        let over = Settings {
            data_dir: global.data_dir.clone(),
            socket: global.socket.clone(),
            name: self.name.clone(),
            slots: self.slots,
            when_idle: self.when_idle.then_some(true),
            labels: given(&self.label),
            listen: given(&self.listen),
            lan: self.lan.then_some(true),
            bootstrap: given(&self.bootstrap),
            cluster_key: self.cluster_key.clone(),
            metrics: self.metrics.clone(),
            ..Settings::default()
        };
        if self.ephemeral && self.config.is_none() {
            // The user's file is that of a member. Such a node must not join the cluster, take its ports, or wait for an idle machine.
            let Settings { name, slots, labels, resources, .. } = Settings::of_user(&over)?;
            let slots = slots.filter(|slots| *slots > 0);
            let machine = Settings { name, slots, labels, resources, ..Settings::default() };
            return Ok(Config::resolve(over.over(machine))?);
        }
        Ok(Config::load(self.config.as_deref(), over)?)
    }
}

pub(crate) fn run(args: UpArgs, global: Global) -> Result<u8, Error> {
    if !args.detach && !args.ephemeral {
        super::memcpy::restart_with_quick_copies();
    }
    let usual = if global.json { LogFormat::Json } else { LogFormat::Text };
    let format = args.log_format.unwrap_or(usual);
    // With --json, errors are objects anyway.
    let plain = args.detach || global.json || format == LogFormat::Text;
    match start(&args, global, format) {
        Err(error) if !plain => Ok(json_log::end(&error)),
        result => result,
    }
}

fn start(args: &UpArgs, mut global: Global, format: LogFormat) -> Result<u8, Error> {
    let home = args.ephemeral.then(|| Home::make(&mut global)).transpose()?;
    let mut config = args.config(&global)?;
    // The volume of a container often belongs to the person who has started it.
    if super::as_root::is_root(std::process::id()) {
        let file = filch_api::paths::config_file().filter(|file| file.exists());
        file.iter()
            .chain([&config.data_dir])
            .try_for_each(|path| super::as_root::check_owner(path))?;
    }
    config.is_private = args.ephemeral && !config.has_members();
    config.serves_task = config.is_private && is_in_task();
    if args.detach {
        return detach::up(&config, &global);
    }
    detach::close_inherited();
    if args.background {
        detach::leave();
    }
    let file = args.background.then(|| log::path(&config.data_dir));
    log::start(format, &config.name, file);
    let told = !global.quiet && !global.json && format == LogFormat::Text;
    super::node::up(config, told, home.as_ref())
}

/// Runs the hidden subcommand that starts tasks. Never returns.
pub(crate) fn spawner() -> ! {
    super::node::spawner()
}
