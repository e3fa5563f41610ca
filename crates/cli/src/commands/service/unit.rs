//! The text of the systemd unit.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use filch_api::paths::{DATA_DIR_VAR, SOCKET_VAR};

use crate::args::Global;
use crate::commands::log::LOG_VAR;

/// Time that a node may take to end after the grace period, before systemd kills it.
const HAND_OVER: Duration = Duration::from_secs(110);
/// Variables of a node that decide which programs and GPUs its tasks find.
pub(crate) const FOR_TASKS: [&str; 4] =
    ["PATH", "CUDA_VISIBLE_DEVICES", "NVIDIA_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES"];

/// Returns the options of every command that concern a node.
pub(crate) fn places(global: &Global) -> Vec<String> {
    let one = |key: &str, path: &Option<PathBuf>| {
        let path = std::path::absolute(path.as_ref()?).ok()?;
        Some([key.to_owned(), path.display().to_string()])
    };
    let both = [one("--data-dir", &global.data_dir), one("--socket", &global.socket)];
    both.into_iter().flatten().flatten().collect()
}

/// Returns the text of the unit. Running tasks get `grace` to end.
pub(super) fn text(
    program: &Path,
    places: &[String],
    options: &[String],
    user: Option<&str>,
    (data_dir, grace): (&Path, Duration),
) -> String {
    let program = program.display().to_string();
    let words = [program, "up".to_owned()];
    let words = words.iter().chain(places).chain(options).map(|word| quoted(word));
    let command = words.collect::<Vec<_>>().join(" ");
    let (runs_as, target) = match user {
        Some(user) => (format!("User={user}\n"), "multi-user.target"),
        None => (String::new(), "default.target"),
    };
    let stop = grace.saturating_add(HAND_OVER).as_secs();
    let environment = environment(user.is_none(), |name| std::env::var_os(name));
    // Only the node gets SIGTERM: it lets its tasks end, hands over their results and ends what is
    // left. A task that the kernel kills for its memory is no reason to end the others. With
    // `Delegate`, the kernel counts what each task uses.
    let unit = format!(
        "{}[Unit]
Description=filch, a node of a compute cluster
Wants=network-online.target
After=network-online.target

[Service]
{runs_as}ExecStart={command}
{environment}Delegate=yes
Environment=FILCH_GROUP_GIVEN=1
KillMode=mixed
TimeoutStopSec={stop}
Restart=on-failure
RestartSec=5
RestartPreventExitStatus=2
OOMPolicy=continue
TasksMax=infinity

[Install]
WantedBy={target}
",
        node_line(data_dir)
    );
    mark(&unit) + &unit
}

/// Returns the line of a unit that says which node it runs.
pub(super) fn node_line(data_dir: &Path) -> String {
    let real = filch_disk::links::real(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    format!("# The node of \"{}\".\n", real.display().to_string().escape_debug())
}

/// Returns the line before a unit by which filch knows that nobody has edited it.
fn mark(unit: &str) -> String {
    format!(
        "# Written by filch ({:.12}); `systemctl edit filch` adds settings.\n",
        blake3::hash(unit.as_bytes()).to_hex()
    )
}

/// Returns true if a unit is as filch has written it.
pub(super) fn is_own(text: &str) -> bool {
    text.split_once('\n').is_some_and(|(_, unit)| text.starts_with(&mark(unit)))
}

/// Returns the lines that give the service its [`variables`].
fn environment(own: bool, var: impl Fn(&str) -> Option<OsString>) -> String {
    variables(own, var).iter().map(|pair| format!("Environment={}\n", plain(pair))).collect()
}

/// Returns what `filch up` reads from the environment, as `NAME=VALUE`: systemd and cron do
/// not know what a shell exports. `own` says that the node belongs to this user.
pub(crate) fn variables(own: bool, var: impl Fn(&str) -> Option<OsString>) -> Vec<String> {
    let places = [DATA_DIR_VAR, SOCKET_VAR].into_iter();
    let places = places.chain(["XDG_DATA_HOME", "XDG_CONFIG_HOME"].into_iter().filter(|_| own));
    let set = |name| var(name).filter(|value| !value.is_empty());
    let places = places.filter_map(|name| Some((name, std::path::absolute(set(name)?).ok()?)));
    let log = set(LOG_VAR).map(|value| (LOG_VAR, PathBuf::from(value)));
    // An empty list of GPUs means none of them.
    let tasks = FOR_TASKS.into_iter().filter(|_| own).filter_map(|n| Some((n, var(n)?.into())));
    let all = places.chain(log).chain(tasks);
    let all = all.map(|(name, value)| format!("{name}={}", value.display()));
    all.filter(|pair| !pair.contains('\n')).collect()
}

/// Returns a word of a command as systemd reads it back: without the meaning of `$`.
fn quoted(word: &str) -> String {
    plain(&word.replace('$', "$$"))
}

/// Returns a word as systemd reads it back: quoted if it has to be, without the meaning of `%`.
fn plain(word: &str) -> String {
    let text = word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%");
    let plain = |c: char| c.is_ascii_alphanumeric() || "/.,:=_-+@%$".contains(c);
    if !text.is_empty() && text.chars().all(plain) { text } else { format!("\"{text}\"") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_survive_systemd() {
        let unit = |options: &[&str], user| {
            let options: Vec<String> = options.iter().map(|o| (*o).to_owned()).collect();
            text(
                Path::new("/usr/bin/filch"),
                &[],
                &options,
                user,
                (Path::new("/d"), Duration::from_secs(600)),
            )
        };
        let text = unit(&["--name", "my 100% $HOME", "--lan"], None);
        let line = r#"ExecStart=/usr/bin/filch up --name "my 100%% $$HOME" --lan"#;
        assert!(text.contains(line) && !text.contains("User="), "{text}");
        assert!(text.contains("\nTimeoutStopSec=710\n"), "it outlasts the grace period");
        assert!(unit(&[], Some("ada")).contains("\nUser=ada\n"));
    }

    #[test]
    fn the_service_knows_what_the_shell_exports() {
        let exported = |name: &str| match name {
            DATA_DIR_VAR => Some("/srv/100% $x".into()),
            "XDG_DATA_HOME" => Some("/data".into()),
            "PATH" => Some("/opt/bin".into()),
            LOG_VAR | "CUDA_VISIBLE_DEVICES" => Some("".into()),
            _ => None,
        };
        let data = "Environment=\"FILCH_DATA_DIR=/srv/100%% $x\"\n";
        assert_eq!(environment(false, exported), data);
        let own = ["XDG_DATA_HOME=/data", "PATH=/opt/bin", "CUDA_VISIBLE_DEVICES="];
        let own = own.map(|pair| format!("Environment={pair}\n")).concat();
        assert_eq!(environment(true, exported), format!("{data}{own}"));
    }
}
