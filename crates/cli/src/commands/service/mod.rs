//! `filch service`: a node that systemd starts with the machine.

mod systemd;
mod unit;

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command as Program;

use clap::{Args, Parser, Subcommand};
use filch_node::{ClusterKey, Config};

use super::machines::{self, SettleArgs};
use super::up::UpArgs;
use crate::args::{Cli, Command, Global};
use crate::context::say;
use crate::error::Error;
use crate::find_node;
use systemd::{Systemd, UNIT};
pub(crate) use unit::{FOR_TASKS, places, variables};

/// Start a node with the machine, by systemd
#[derive(Debug, Args)]
pub(crate) struct ServiceArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Install(InstallArgs),
    Uninstall(UninstallArgs),
    #[command(hide = true)]
    Settle(SettleArgs),
}

/// Write a systemd unit for `filch up`, and start it now and with the machine
///
/// Without --system, the node runs as you, and your `filch` commands find it. With --system, root
/// installs it for the machine; it runs as the user who called sudo, or as --user.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch service install -- --lan --cluster-key cluster.key
  sudo filch service install --system --user ada -- --config /etc/filch.toml
  filch service install --print                       show the unit, change nothing")]
struct InstallArgs {
    /// Install it for the machine, not for this user; needs root
    #[arg(long)]
    system: bool,
    /// User that the node runs as, with --system [default: the one who called sudo]
    #[arg(long, value_name = "NAME", requires = "system")]
    user: Option<String>,
    /// Print the unit instead of installing it
    #[arg(long)]
    print: bool,
    /// Options of `filch up`
    #[arg(last = true, value_name = "OPTIONS")]
    up: Vec<String>,
}

/// Stop the node and remove its systemd unit; its data stays
#[derive(Debug, Args)]
struct UninstallArgs {
    /// The unit of the machine, not that of this user; needs root
    #[arg(long)]
    system: bool,
}

/// Returns whether systemd starts services of this user.
pub(crate) fn starts_with_user() -> bool {
    Systemd { system: false }.state().is_ok()
}

/// Returns whether systemd has started a process for another unit than the `filch.service` of this user.
pub(crate) fn is_other_service(pid: u32) -> bool {
    let is_main = |system| Systemd { system }.state().is_ok_and(|unit| unit.pid == Some(pid));
    // Since systemd 248.
    let (all, mark) = (fs::read(format!("/proc/{pid}/environ")), format!("SYSTEMD_EXEC_PID={pid}"));
    let is_marked = all.is_ok_and(|all| all.split(|b| *b == 0).any(|one| one == mark.as_bytes()));
    if is_marked { !is_main(false) } else { is_main(true) }
}

pub(crate) fn run(args: ServiceArgs, global: &Global) -> Result<u8, Error> {
    match args.action {
        Action::Install(args) => install(&args, global),
        Action::Uninstall(args) => uninstall(args.system, global),
        Action::Settle(args) => machines::settle(&args, global),
    }
}

fn install(args: &InstallArgs, global: &Global) -> Result<u8, Error> {
    let user = if args.system { Some(runs_as(args.user.as_deref())?) } else { None };
    if let Some(user) = user.as_deref().filter(|_| !args.print) {
        at_home_of(user)?;
    }
    let (places, options) = (unit::places(global), absolute(&args.up, ".".as_ref()));
    let config = check(&places, &options)?;
    let program = std::env::current_exe()?;
    let text =
        unit::text(&program, &places, &options, user.as_deref(), (&config.data_dir, config.grace));
    if args.print {
        crate::render::put(&text)?;
        return Ok(0);
    }
    let systemd = Systemd { system: args.system };
    could_start(&config, systemd.state()?.pid, &places)?;
    match &user {
        Some(user) => could_read(user, [&program].into_iter().chain(&config.cluster_key))?,
        None => filch_node::check_ours(&config.data_dir)?,
    }
    check_node(args.system, &config.data_dir)?;
    let path = path(args.system)?;
    write(&path, &text, args.system)?;
    let known = systemd.ctl(&["daemon-reload"]).and_then(|()| systemd.ctl(&["enable", UNIT]));
    if let Err(e) = known {
        fs::remove_file(&path)?;
        return Err(e);
    }
    systemd.start(&config.socket)?;
    if let Some(pid) = systemd.state()?.pid {
        super::as_root::warn(pid);
    }
    let scope = systemd.scope();
    say(format_args!("the node runs and starts with the machine: {}", path.display()));
    say(format_args!(
        "its state: systemctl{scope} status filch; its log: journalctl{scope} -u filch"
    ));
    if !args.system && !lingers() {
        say("it stops when you log out; to keep it running: loginctl enable-linger");
    }
    Ok(0)
}

/// Fails if there is a unit that filch has not written, or that was edited. It may have settings that protect the machine.
pub(crate) fn check_own(system: bool) -> Result<(), Error> {
    let path = path(system)?;
    if fs::read_to_string(&path).is_ok_and(|text| !unit::is_own(&text)) {
        return Err(Error::usage(
            format!("filch has not written {} as it is now, and leaves it alone", path.display()),
            "change it yourself, or move it away; `systemctl edit filch` adds settings to a unit of filch",
        ));
    }
    Ok(())
}

/// Fails if there is a unit that must not be replaced by one for the node of this data directory.
pub(crate) fn check_node(system: bool, data_dir: &Path) -> Result<(), Error> {
    check_own(system)?;
    let path = path(system)?;
    if fs::read_to_string(&path).is_ok_and(|text| !text.contains(&unit::node_line(data_dir))) {
        return Err(Error::usage(
            format!("{} runs another node than that of {}", path.display(), data_dir.display()),
            "there is one service for each user: `filch service uninstall` ends that node, `filch up --detach` starts a second one",
        ));
    }
    Ok(())
}

fn uninstall(system: bool, global: &Global) -> Result<u8, Error> {
    check_own(system)?;
    let path = path(system)?;
    let Ok(text) = fs::read_to_string(&path) else {
        return Err(Error::usage(
            format!("there is no {}", path.display()),
            if system {
                "without --system it is that of this user"
            } else {
                "add --system for that of the machine"
            },
        ));
    };
    if let Some(user) = text.lines().find_map(|line| line.strip_prefix("User=")) {
        at_home_of(user)?;
    }
    let systemd = Systemd { system };
    let ran = systemd.state()?.pid.is_some();
    systemd.ctl(&["disable", "--now", UNIT])?;
    fs::remove_file(&path)?;
    systemd.ctl(&["daemon-reload"])?;
    let what = if ran { "the node was shut down" } else { "the node of the service did not run" };
    say(format_args!("{what} and no longer starts with the machine; its data is still there"));
    let other = find_node::places(global).data_dir().ok().and_then(|dir| find_node::holder(&dir));
    if let Some(pid) = other {
        say(format_args!(
            "another node, which the service did not start, still runs (process {pid}); `filch down` ends it"
        ));
    }
    Ok(0)
}

/// Starts this command again with the home directory of the user that the node runs as, if it is
/// another one: the data directory and the settings of the node are there.
fn at_home_of(user: &str) -> Result<(), Error> {
    const OF_CALLER: [&str; 2] = ["XDG_DATA_HOME", "XDG_CONFIG_HOME"];
    let entry = Program::new("getent").args(["passwd", user]).output()?;
    let entry = String::from_utf8_lossy(&entry.stdout).into_owned();
    let home = entry.trim_end().split(':').nth(5).ok_or_else(|| {
        let hint = "`useradd --system --create-home NAME` makes a user";
        Error::usage(format!("there is no user `{user}` on this machine"), hint)
    })?;
    let foreign = OF_CALLER.iter().any(|name| std::env::var_os(name).is_some());
    if !foreign && std::env::var_os("HOME").is_some_and(|now| now == home) {
        return Ok(());
    }
    let mut again = Program::new(std::env::current_exe()?);
    again.args(std::env::args_os().skip(1)).env("HOME", home);
    for name in OF_CALLER {
        again.env_remove(name);
    }
    Err(again.exec().into())
}

/// Checks what would keep the node from starting. `own` is the process of the service, which a new
/// start replaces.
fn could_start(config: &Config, own: Option<u32>, places: &[String]) -> Result<(), Error> {
    config.cluster_key.as_deref().map(ClusterKey::read).transpose()?;
    let Some(pid) = find_node::holder(&config.data_dir).filter(|pid| Some(*pid) != own) else {
        return Ok(());
    };
    let down = [&["filch".to_owned()], places, &["down".to_owned()]].concat().join(" ");
    Err(Error::usage(
        format!(
            "a node that was started in another way uses {} (process {pid})",
            config.data_dir.display()
        ),
        &format!("end it with `{down}`, then install the service: its jobs go on there"),
    ))
}

/// Fails if the user of a service cannot read one of these files, as far as that can be tried.
fn could_read<'a>(user: &str, files: impl Iterator<Item = &'a PathBuf>) -> Result<(), Error> {
    for file in files {
        let mut test = Program::new("runuser");
        let done = test.args(["-u", user, "--", "test", "-r"]).arg(file).output();
        if done.is_ok_and(|done| done.status.code() == Some(1) && done.stderr.is_empty()) {
            let file = file.display();
            return Err(Error::usage(
                format!("the user {user} cannot read {file}"),
                &format!(
                    "make a copy, and use that: sudo install -o {user} -m 700 {file} ~{user}/"
                ),
            ));
        }
    }
    Ok(())
}

/// Options whose values are paths.
const PATHS: [&str; 4] = ["--data-dir", "--socket", "--cluster-key", "--config"];

/// Returns the options of `filch up` with absolute paths, for a node that starts in another directory than `dir`.
pub(crate) fn absolute(options: &[String], dir: &Path) -> Vec<String> {
    let whole = |text: &str| {
        let path = std::path::absolute(dir.join(text)).ok();
        path.and_then(|path| path.to_str().map(str::to_owned)).unwrap_or_else(|| text.to_owned())
    };
    let before = std::iter::once("").chain(options.iter().map(String::as_str));
    let one = |(before, option): (&str, &String)| match option.split_once('=') {
        _ if PATHS.contains(&before) => whole(option),
        Some((key, value)) if PATHS.contains(&key) => format!("{key}={}", whole(value)),
        _ => option.clone(),
    };
    before.zip(options).map(one).collect()
}

/// Checks the options as `filch up` would, so that a mistake shows now and not in the log.
pub(super) fn check(places: &[String], options: &[String]) -> Result<Config, Error> {
    let given = places.iter().chain(options).map(String::as_str);
    let line = ["filch", "up"].into_iter().chain(given);
    let cli = Cli::try_parse_from(line).map_err(|e| {
        let text = e.to_string();
        let text = text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned();
        Error::usage(text, "`filch up --help` lists the options")
    })?;
    match cli.command {
        Command::Up(up) if !up.detach && !up.ephemeral => UpArgs::config(&up, &cli.global),
        _ => Err(Error::usage(
            "a service runs in the foreground",
            "leave out --detach and --ephemeral",
        )),
    }
}

/// Returns the user for a unit of the machine.
fn runs_as(given: Option<&str>) -> Result<String, Error> {
    let caller = std::env::var("SUDO_USER").ok().filter(|name| !name.is_empty());
    given.map(str::to_owned).or(caller).ok_or_else(|| {
        Error::usage(
            "which user should the node run as? Its tasks can do whatever this user can",
            "name one with --user; `useradd --system --create-home filch` makes a new one",
        )
    })
}

fn path(system: bool) -> Result<PathBuf, Error> {
    if system {
        return Ok(Path::new("/etc/systemd/system").join(UNIT));
    }
    let var = |name| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    let config = var("XDG_CONFIG_HOME").or_else(|| Some(var("HOME")?.join(".config")));
    let config =
        config.ok_or_else(|| Error::usage("HOME is not set", "set it, or use --system"))?;
    Ok(config.join("systemd/user").join(UNIT))
}

fn write(path: &Path, unit: &str, system: bool) -> Result<(), Error> {
    let failed = |e: std::io::Error| {
        let hint = if system { "run it with sudo" } else { "check who owns the directory" };
        Error::usage(format!("cannot write {}: {e}", path.display()), hint)
    };
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).map_err(failed)?;
    }
    fs::write(path, unit).map_err(failed)
}

/// Returns whether the services of this user go on without a login.
pub(crate) fn lingers() -> bool {
    let user = std::env::var("USER").unwrap_or_default();
    !user.is_empty() && Path::new("/var/lib/systemd/linger").join(user).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_become_absolute() {
        let given = ["--data-dir", "rel", "--config=c.toml", "--name", "src", "--lan"];
        let here = std::env::current_dir().unwrap();
        let (dir, file) = (here.join("rel"), here.join("c.toml"));
        let config = format!("--config={}", file.display());
        let want = ["--data-dir", dir.to_str().unwrap(), &config, "--name", "src", "--lan"];
        assert_eq!(absolute(&given.map(str::to_owned), ".".as_ref()), want);
    }

    #[test]
    fn a_key_of_the_caller_is_none_for_the_user_of_a_service() {
        let key = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let read = |user| could_read(user, [key.to_path_buf()].iter()).map_err(|e| e.to_string());
        let can_try = Program::new("runuser").args(["-u", "nobody", "true"]).output();
        assert_eq!(read("nobody").is_err(), can_try.is_ok_and(|done| done.status.success()));
        assert_eq!(read("root"), Ok(()));
    }

    #[test]
    fn mistakes_are_found_before_anything_is_written() {
        let message = |options: &[&str]| {
            let options: Vec<String> = options.iter().map(|o| (*o).to_owned()).collect();
            check(&[], &options).unwrap_err().to_string()
        };
        assert!(message(&["--lann"]).contains("--lann"));
        assert!(message(&["--detach"]).contains("foreground"));
        assert!(message(&["--metrics", "here"]).contains("`metrics`"));
    }
}
