//! Settings as a configuration file or the command line has them. All are optional.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use filch_api::paths::{Surroundings, at_home, config_file, read_config};
use serde::Deserialize;

use super::TimingSettings;
use crate::error::UpError;

macro_rules! settings {
    ($($(#[doc = $doc:literal])* $field:ident: $type:ty,)*) => {
        /// Settings of one source: the configuration file or the command line.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct Settings { $($(#[doc = $doc])* pub $field: Option<$type>,)* }

        impl Settings {
            /// All keys with their types and descriptions. `docs/configuration.md` is generated
            /// from this.
            pub const KEYS: &[(&str, &str, &str)] =
                &[$((stringify!($field), stringify!($type), concat!($($doc),*))),*];

            /// Returns these settings, with those of `below` where one is not set.
            pub fn over(self, below: Settings) -> Settings {
                Settings { $($field: self.$field.or(below.$field),)* }
            }
        }
    };
}

settings! {
    /// Directory for everything that the node keeps.
    data_dir: PathBuf,
    /// Unix socket of the local API; `filch.sock` in the data directory by default.
    socket: PathBuf,
    /// Name of the node for people; the name of the host by default.
    name: String,
    /// Number of tasks that run at the same time; the number of CPUs by default.
    slots: u16,
    /// Words by which jobs can choose the node with `--on`, such as `ssd`. It has its name, its system, its
    /// architecture, and `gpu` or `battery` by itself.
    labels: Vec<String>,
    /// Things of which tasks can take some with `--resource`, with their numbers: `resources = { licence = 2 }`.
    resources: BTreeMap<String, u32>,
    /// Take tasks only while nobody uses the machine: no key, no mouse and no work of others for five
    /// minutes, and not on battery.
    when_idle: bool,
    /// Addresses to listen on, as multiaddresses; none by default.
    listen: Vec<String>,
    /// Listen on all interfaces and look for others by mDNS.
    lan: bool,
    /// Port for `lan`, without which it is refused; chosen by the system by default.
    port: u16,
    /// Look for others by mDNS; as `lan` by default.
    mdns: bool,
    /// Members to dial at the start.
    bootstrap: Vec<String>,
    /// Path of the cluster key, which the node keeps for later starts without this line; its own by
    /// default, `cluster.key` in the data directory.
    cluster_key: PathBuf,
    /// Functions that tasks may name; all that the program has by default.
    functions: Vec<String>,
    /// Name of the machine: 32 hex digits or any word.
    machine: String,
    /// Copies of a result before it is visible, 1 to 8; 2 by default. Never more than there are
    /// nodes that keep the job.
    result_copies: u8,
    /// Address and port at which Prometheus finds metrics, such as `0.0.0.0:7001`; none by default.
    metrics: String,
    /// Most that jobs and their files may take on the disk, such as `200GB`; all but a small reserve by default. When it is
    /// used up, finished jobs go whose results were fetched.
    disk: String,
    /// How long running tasks may go on after `filch down`, such as `10s`.
    grace: String,
    /// How long a finished job is kept after its end, such as `30d`, the default; three times as
    /// long if nobody has fetched its results. `off` for ever.
    keep: String,
    /// Number of jobs above which the oldest finished ones go earlier, 10 to 80000, the default.
    keep_jobs: usize,
    /// Time in which everything that the node keeps is read once to find damage, such as `7d`, the
    /// default; `off` for never.
    scrub: String,
    /// Periods and time limits of the protocol.
    timing: TimingSettings,
}

/// Returns false if the user has no configuration. Behind a broken link or in a closed directory of filch there may be one.
fn may_be_there(file: &Path) -> bool {
    let dir = file.parent().unwrap_or(file);
    match file.symlink_metadata() {
        Ok(_) => true,
        Err(e) if e.kind() == std::io::ErrorKind::PermissionDenied => dir.exists(),
        Err(e) if filch_disk::is_fault(&e) => true,
        Err(_) => dir.ancestors().any(|dir| dir.is_symlink() && !dir.exists()),
    }
}

impl Settings {
    /// Reads the user's own file, if there is one: see [`config_file`]. The data directory and the socket are those that clients find.
    pub fn of_user(over: &Self) -> Result<Self, UpError> {
        let settings = match config_file() {
            Some(path) if may_be_there(&path) => Self::read(&path)?,
            _ => return Ok(Self::default()),
        };
        let Surroundings { data_dir, socket, .. } =
            Surroundings::of_user(over.data_dir.as_deref(), over.socket.as_deref());
        Ok(Self { data_dir, socket, ..settings })
    }

    /// Reads a configuration file. An error names the file, the line and the key.
    pub fn read(path: &Path) -> Result<Self, UpError> {
        let failed = |e: std::io::Error| {
            let message = format!("cannot read the configuration {}: {e}", path.display());
            UpError::usage(message, "check the path, where its links lead, and who may read it")
        };
        let text = read_config(path).map_err(failed)?;
        let mut settings = Self::parse(path, &text)?;
        // Relative paths in a file start at the directory of the file, not where the node was
        // started.
        if let Some(dir) = path.parent() {
            for (key, path) in [
                ("data_dir", &mut settings.data_dir),
                ("socket", &mut settings.socket),
                ("cluster_key", &mut settings.cluster_key),
            ] {
                if let Some(path) = path {
                    let wrong = |what| super::value(key, &path.to_string_lossy(), what);
                    *path = dir.join(at_home(path).map_err(wrong)?);
                }
            }
        }
        Ok(settings)
    }

    /// Parses the text of a configuration file; `path` is for error messages.
    pub fn parse(path: &Path, text: &str) -> Result<Self, UpError> {
        toml::from_str(text).map_err(|e| {
            let at = e.span().map_or(0, |s| s.start);
            let line = text.get(..at).unwrap_or(text).matches('\n').count() + 1;
            let mut what = e.message().trim().to_owned();
            if let Some(key) = key_at(text, line)
                && !what.contains(&format!("`{key}`"))
            {
                what = format!("`{key}`: {what}");
            }
            let hint = "correct that line; `filch up --help` lists the settings";
            UpError::usage(format!("{}:{line}: {what}", path.display()), hint)
        })
    }
}

/// Returns the key that a line sets, if there is one.
fn key_at(text: &str, line: usize) -> Option<&str> {
    let (key, _) = text.lines().nth(line.checked_sub(1)?)?.split_once('=')?;
    Some(key.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        Settings::parse(Path::new("c.toml"), text).unwrap_err().to_string()
    }

    #[test]
    fn errors_name_file_line_and_key() {
        let e = error("name = \"a\"\n\nsolts = 3\n");
        assert!(e.starts_with("c.toml:3: ") && e.contains("solts") && e.contains("slots"), "{e}");
        let e = error("name = \"a\"\nslots = \"many\"\n");
        assert!(e.starts_with("c.toml:2: ") && e.contains("`slots`"), "{e}");
        let e = error("[timing]\nbeat = \"1s\"\nlaese = \"2s\"\n");
        assert!(e.starts_with("c.toml:3: ") && e.contains("laese") && e.contains("lease"), "{e}");
        assert!(error("slots = [").starts_with("c.toml:1: "));
    }

    #[test]
    fn paths_begin_at_home_or_at_the_file() {
        let tmp = tempfile::tempdir().unwrap();
        let read = |dir: &str| {
            let file = tmp.path().join("c.toml");
            std::fs::write(&file, format!("data_dir = \"{dir}\"\n")).unwrap();
            Settings::read(&file).map(|s| s.data_dir.unwrap())
        };
        let home = std::env::home_dir().unwrap();
        assert_eq!(read("~/dd").unwrap(), home.join("dd"));
        assert_eq!(read("~").unwrap(), home);
        assert_eq!(read("dd").unwrap(), tmp.path().join("dd"));
        assert_eq!(read("/dd").unwrap(), Path::new("/dd"));
        assert!(read("~bob/dd").unwrap_err().to_string().contains("`data_dir` is `~bob/dd`"));
    }

    #[test]
    fn the_upper_source_wins_setting_by_setting() {
        let file = Settings { name: Some("file".into()), slots: Some(3), ..Settings::default() };
        let line = Settings { name: Some("line".into()), ..Settings::default() };
        let both = line.over(file);
        assert_eq!((both.name.as_deref(), both.slots), (Some("line"), Some(3)));
    }
}
