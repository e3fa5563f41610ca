//! Starts the node of this user for good: as a service of systemd, or with a line in the table of cron. It keeps the options of
//! the node that ran before, and the variables that decide what its tasks find.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use super::own_node::{config, filch, filch_with, is_far, node};
use crate::args::Global;
use crate::commands::service::{self, FOR_TASKS, check, lingers, places, starts_with_user};
use crate::context::say;
use crate::error::Error;

/// Comment behind the lines of `filch add` in a table of cron.
const MARK: &str = "# filch add";
/// File in the data directory that says that this user's services run without a login because of `filch add`.
const LINGERS: &str = "lingers";
/// File in the data directory with the last [`Started`].
const STARTED: &str = "started";

/// How `filch add` has started the node. It holds for the next time if no node runs then.
#[derive(Serialize, Deserialize)]
struct Started {
    start: Start,
    /// True if it starts with the machine.
    lasts: bool,
}

impl Started {
    fn read(global: &Global) -> Option<Self> {
        serde_json::from_slice(&fs::read(config(global).ok()?.data_dir.join(STARTED)).ok()?).ok()
    }
}

/// How a node is to be started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Start {
    /// Options of `filch up`.
    options: Vec<String>,
    /// Variables that are not taken from this process; without a value, they are not set.
    variables: Vec<(String, Option<OsString>)>,
}

impl Start {
    /// Returns how to start the node so that others reach it. What the person has chosen for a running node, or else the last time, stays, except
    /// for the options that `up` names anew. Fails if it could not start so.
    pub(super) fn new(up: &[String], global: &Global) -> Result<Self, Error> {
        if starts_with_user() {
            service::check_node(false, &config(global)?.data_dir)?;
        }
        let old = node(global).map(|node| Self::of_process(node.pid));
        let old = old.or_else(|| Some(Started::read(global)?.start)).unwrap_or_default();
        // It keeps its places and its key by itself.
        let old = old.without(&["--data-dir", "--cluster-key"]);
        let old = if global.socket.is_some() { old.without(&["--socket"]) } else { old };
        let named = up.iter().filter(|word| word.starts_with('-'));
        let mut start =
            old.without(&named.filter_map(|word| word.split('=').next()).collect::<Vec<_>>());
        start.options.extend(service::absolute(up, ".".as_ref()));
        let config = check(&places(global), &start.options)?;
        let listen: Vec<String> = config.listen.iter().map(ToString::to_string).collect();
        if !up.iter().any(|word| word.starts_with("--listen"))
            && !listen.is_empty()
            && !listen.iter().any(|address| is_far(address))
        {
            return Err(Error::usage(
                format!(
                    "the node is told to listen on {}, where no other machine reaches it",
                    listen.join(" and ")
                ),
                "`filch down`, start it without --listen and without `listen` in its configuration, and give this command again",
            ));
        }
        // Such a node does not read the user's configuration, which opens it otherwise.
        if config.listen.is_empty() && start.has("--config") {
            start.options.push("--lan".into());
        }
        Ok(start)
    }

    /// Returns how a running node was started.
    fn of_process(pid: u32) -> Self {
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words = line.split_terminator('\0').skip_while(|word| *word != "up").skip(1);
        let words: Vec<String> = words.filter(|w| *w != "--background").map(Into::into).collect();
        let dir = fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
        let environment = fs::read(format!("/proc/{pid}/environ"));
        let variables =
            environment.iter().flat_map(|all| FOR_TASKS.map(|n| (n.to_owned(), value(all, n))));
        let options = service::absolute(&words, &dir);
        Self { options, variables: variables.collect() }
    }

    pub(super) fn options(&self) -> &[String] {
        &self.options
    }

    /// Returns whether it has an option.
    fn has(&self, option: &str) -> bool {
        self.options.iter().any(|word| word.split('=').next() == Some(option))
    }

    /// Returns whether the user's configuration decides if others reach the node.
    pub(super) fn needs_opening(&self) -> bool {
        !self.has("--listen") && !self.has("--config")
    }

    /// Leaves out these options, each with its value if it has one.
    pub(super) fn without(mut self, names: &[&str]) -> Self {
        let mut words = std::mem::take(&mut self.options).into_iter().peekable();
        while let Some(word) = words.next() {
            match word.split_once('=') {
                Some((name, _)) if names.contains(&name) => {}
                None if names.contains(&word.as_str()) => {
                    _ = words.next_if(|next| !next.starts_with('-'))
                }
                _ => self.options.push(word),
            }
        }
        self
    }

    /// Adds an option with this value, unless it has that.
    pub(super) fn add(&mut self, name: &str, value: &str) {
        if !self.options.iter().any(|word| word == value) {
            self.options.extend([name, value].map(str::to_owned));
        }
    }

    /// Starts the node anew. Returns whether it starts with the machine.
    pub(super) fn run(&self, global: &Global) -> Result<bool, Error> {
        let is_noted = node(global).is_none() && Started::read(global).is_some();
        match self.start(global).inspect(|lasts| self.note(*lasts, global)) {
            Err(Error::Failed { message, .. }) if is_noted => {
                let file = config(global)?.data_dir.join(STARTED);
                let hint = format!(
                    "it has the options of the last time: name others, or remove {}",
                    file.display()
                );
                Err(Error::failed(message, &hint))
            }
            started => started,
        }
    }

    /// Tries once more to let a node that runs start with the machine, if that was in vain the last time. Returns false if it does not.
    pub(super) fn make_last(&self, global: &Global) -> Result<bool, Error> {
        if Started::read(global).is_none_or(|started| started.lasts) {
            self.note(true, global);
            return Ok(true);
        }
        if starts_with_user() && lingers() {
            return self.run(global);
        }
        let lasts = cron(Some(&self.cron_line(global)?), global);
        self.note(lasts, global);
        Ok(lasts)
    }

    /// Writes down how the node was started. It runs also if there is no room for that.
    fn note(&self, lasts: bool, global: &Global) {
        let started = serde_json::to_vec(&Started { start: self.clone(), lasts });
        if let (Ok(config), Ok(started)) = (config(global), started) {
            let _ = fs::write(config.data_dir.join(STARTED), started);
        }
    }

    /// Starts the node, by systemd if that serves users here.
    fn start(&self, global: &Global) -> Result<bool, Error> {
        let options: Vec<&str> = self.options.iter().map(String::as_str).collect();
        tell_of_wait(global);
        end(global)?;
        // Otherwise the node ends when the person logs out. Where polkit is missing, only root may allow it.
        let lingered = lingers();
        if starts_with_user() && (lingered || loginctl("enable-linger")) {
            let install = [&["service", "install", "--"], &options[..]].concat();
            filch_with(global, &install, &self.variables)?;
            if !lingered {
                fs::write(config(global)?.data_dir.join(LINGERS), "")?;
            }
            cron(None, global);
            return Ok(true);
        }
        let up = [&["up", "--detach"], &options[..]].concat();
        filch_with(global, &up, &self.variables)?;
        Ok(cron(Some(&self.cron_line(global)?), global))
    }

    fn cron_line(&self, global: &Global) -> Result<String, Error> {
        let variable = |name: &str| match self.variables.iter().find(|(own, _)| *own == name) {
            Some((_, value)) => value.clone(),
            None => std::env::var_os(name),
        };
        let mut words = vec!["env".to_owned()];
        words.extend(service::variables(true, variable));
        words.push(std::env::current_exe()?.display().to_string());
        words.extend(places(global).into_iter().chain(["up", "--detach"].map(str::to_owned)));
        words.extend_from_slice(&self.options);
        let line = words.iter().map(|word| super::quoted(word)).collect::<Vec<_>>().join(" ");
        // For cron, `%` ends the command.
        Ok(format!("@reboot {}", line.replace('%', "\\%")))
    }
}

/// Returns the value of a variable in the environment of a process.
fn value(environment: &[u8], name: &str) -> Option<OsString> {
    let mut pairs = environment.split(|byte| *byte == 0);
    let value = pairs.find_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    Some(OsStr::from_bytes(value).to_owned())
}

/// Says that the node is about to start anew, if it has tasks to wait for: whoever interrupts that is left without a node.
pub(super) fn tell_of_wait(global: &Global) {
    if !global.quiet && node(global).is_some_and(|node| node.running > 0) {
        say(
            "the node waits for its tasks and starts anew; after Ctrl-C it stays down until you give this command again",
        );
    }
}

/// Ends the node and its service, if there are any.
fn end(global: &Global) -> Result<(), Error> {
    if starts_with_user() && service::check_node(false, &config(global)?.data_dir).is_ok() {
        let _ = filch(global, &["service", "uninstall"]);
    }
    if node(global).is_some() {
        filch(global, &["down"])?;
    }
    Ok(())
}

/// Ends the node, and removes what starts it.
pub(super) fn undo(global: &Global) -> Result<(), Error> {
    if let Some(e) = starts_with_user().then(|| service::check_own(false).err()).flatten() {
        say(format_args!("{e}: it may start the node again"));
    }
    end(global)?;
    cron(None, global);
    let _ = fs::remove_file(config(global)?.data_dir.join(STARTED));
    if fs::remove_file(config(global)?.data_dir.join(LINGERS)).is_ok() {
        loginctl("disable-linger");
    }
    Ok(())
}

fn loginctl(what: &str) -> bool {
    Command::new("loginctl").arg(what).output().is_ok_and(|done| done.status.success())
}

/// Replaces the line for this node in this user's table of cron. Returns whether there is one.
fn cron(line: Option<&str>, global: &Global) -> bool {
    let Ok(config) = config(global) else { return false };
    let dir = config.data_dir.canonicalize().unwrap_or(config.data_dir);
    let mark = format!("{MARK} {:.8}", blake3::hash(dir.as_os_str().as_encoded_bytes()).to_hex());
    let line = line.map(|line| format!("{line} {mark}"));
    let Ok(old) = Command::new("crontab").env("LC_ALL", "C").arg("-l").output() else {
        return false;
    };
    // A table that cannot be read must not be taken for an empty one, and replaced.
    let none = String::from_utf8_lossy(&old.stderr).contains("no crontab");
    let Some(old) = String::from_utf8(old.stdout).ok().filter(|_| old.status.success() || none)
    else {
        return false;
    };
    let kept = old.lines().filter(|known| !known.ends_with(&mark)).chain(line.as_deref());
    let text: String = kept.flat_map(|line| [line, "\n"]).collect();
    if text == old {
        return true;
    }
    let Ok(mut child) = Command::new("crontab").arg("-").stdin(Stdio::piped()).spawn() else {
        return false;
    };
    let written = child
        .stdin
        .take()
        .is_some_and(|mut stdin| std::io::Write::write_all(&mut stdin, text.as_bytes()).is_ok());
    child.wait().is_ok_and(|status| written && status.success())
}
