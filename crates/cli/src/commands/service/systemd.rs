//! Requests of `filch service` to systemd.

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant, SystemTime};

use filch_client::Client;

use crate::commands::log;
use crate::error::Error;

/// Name of the unit.
pub(super) const UNIT: &str = "filch.service";
/// Time limit for the node of the service to answer.
const PATIENCE: Duration = Duration::from_secs(15);
/// Time limit for the last message of a node to be in the journal.
const JOURNAL: Duration = Duration::from_secs(1);
/// Time between two checks.
const LOOK: Duration = Duration::from_millis(50);

/// The systemd of the machine, or that of this user.
pub(super) struct Systemd {
    pub system: bool,
}

/// State of the service according to systemd.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct UnitState {
    /// The process of the service, if it runs.
    pub pid: Option<u32>,
    /// True if the process has ended, also if systemd starts it again later.
    over: bool,
}

impl UnitState {
    /// Reads the output of `systemctl show`.
    fn of(text: &str) -> Self {
        let get = |key: &str| text.lines().find_map(|l| l.strip_prefix(key)?.strip_prefix('='));
        let pid = get("MainPID").and_then(|pid| pid.parse().ok()).filter(|pid| *pid != 0);
        let ended = matches!(get("ActiveState"), Some("failed" | "inactive"));
        let later = get("SubState").is_some_and(|sub| sub.starts_with("auto-restart"));
        Self { pid, over: ended || later }
    }
}

impl Systemd {
    /// Returns the option that a person adds to `systemctl`, with a space in front.
    pub fn scope(&self) -> &'static str {
        if self.system { "" } else { " --user" }
    }

    /// Runs `systemctl`.
    pub fn ctl(&self, args: &[&str]) -> Result<(), Error> {
        self.ask(args).map(drop)
    }

    /// Returns the state of the service. One that does not exist is over.
    pub fn state(&self) -> Result<UnitState, Error> {
        let wanted = ["show", "--property=MainPID,ActiveState,SubState", UNIT];
        self.ask(&wanted).map(|text| UnitState::of(&text))
    }

    fn ask(&self, args: &[&str]) -> Result<String, Error> {
        let scope = self.scope().split_whitespace();
        let why = match Command::new("systemctl").args(scope).args(args).output() {
            Ok(Output { status, stdout, .. }) if status.success() => {
                return Ok(String::from_utf8_lossy(&stdout).into_owned());
            }
            Ok(done) => String::from_utf8_lossy(&done.stderr).trim().to_owned(),
            Err(e) => e.to_string(),
        };
        Err(Error::failed(
            format!("`systemctl{} {}` failed: {why}", self.scope(), args.join(" ")),
            "this needs a machine that systemd has started; elsewhere use `filch up --detach`",
        ))
    }

    /// Starts the service anew and waits until its node answers.
    ///
    /// # Errors
    /// The node ended, with what it said, or it does not answer in time.
    pub fn start(&self, socket: &Path) -> Result<(), Error> {
        let client = Client::new(socket);
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
        let (begin, until) = (SystemTime::now(), Instant::now() + PATIENCE);
        self.ctl(&["restart", UNIT])?;
        loop {
            let state = self.state()?;
            let node = runtime.block_on(client.node()).ok();
            if node.is_some_and(|node| Some(node.pid) == state.pid) {
                return Ok(());
            }
            if state.over {
                return Err(self.failure(begin));
            }
            if Instant::now() > until {
                return Err(Error::failed(
                    "the service is installed, but its node does not answer yet",
                    &format!(
                        "see `journalctl{} -u filch`; `filch nodes` works as soon as it answers",
                        self.scope()
                    ),
                ));
            }
            std::thread::sleep(LOOK);
        }
    }

    /// Returns the error for a node that ended since `begin`.
    fn failure(&self, begin: SystemTime) -> Error {
        let scope = self.scope();
        let again = "install the service again, or remove it with `filch service uninstall`";
        let until = Instant::now() + JOURNAL;
        loop {
            if let Some((why, hint)) = log::last_error(&self.journal(begin)) {
                let hint = hint.map_or(again.to_owned(), |hint| format!("{hint}; then {again}"));
                let message =
                    format!("the service is installed, but its node does not start: {why}");
                return Error::failed(message, &hint);
            }
            if Instant::now() > until {
                let hint = format!("`systemctl{scope} status filch` says more; then {again}");
                return Error::failed("the service is installed, but its node has ended", &hint);
            }
            std::thread::sleep(LOOK);
        }
    }

    /// Returns what the service wrote since `begin`; nothing if this user cannot read it.
    fn journal(&self, begin: SystemTime) -> String {
        let since = begin.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let done = Command::new("journalctl")
            .args(self.scope().split_whitespace())
            .args(["--unit", UNIT, "--output=cat", "--no-pager", "--lines=100"])
            .arg(format!("--since=@{since}"))
            .output();
        done.map(|done| String::from_utf8_lossy(&done.stdout).into_owned()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_waits_for_its_next_start_does_not_run() {
        let state = |pid, active, sub| {
            UnitState::of(&format!("MainPID={pid}\nActiveState={active}\nSubState={sub}\n"))
        };
        assert_eq!(state(7, "active", "running"), UnitState { pid: Some(7), over: false });
        assert_eq!(state(0, "activating", "auto-restart"), UnitState { pid: None, over: true });
        assert_eq!(state(0, "failed", "failed"), UnitState { pid: None, over: true });
    }
}
