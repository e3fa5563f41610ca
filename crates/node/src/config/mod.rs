//! Configuration of a node: defaults, overridden by a TOML file, overridden by the command line.

mod file;
mod timing;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use filch_api::paths::{PathsError, Surroundings};
use filch_core::Timing;
use filch_exec::Functions;
use filch_types::{MachineId, limits};

use crate::error::UpError;
pub use file::Settings;
pub use timing::TimingSettings;

/// Default number of copies of a result: with two, a visible result survives the loss of one node.
const DEFAULT_RESULT_COPIES: u8 = 2;

/// A week: two copies are seldom damaged within the same pass, and the load is small.
const SCRUB: std::time::Duration = std::time::Duration::from_secs(7 * 86_400);

/// 30 days, so that results are still there after a holiday.
const KEEP: std::time::Duration = std::time::Duration::from_secs(30 * 86_400);

/// Least value of `disk` in bytes.
const LEAST_DISK: u64 = 100_000_000;

/// Shortest value of `keep` and `scrub`.
const SHORTEST: std::time::Duration = std::time::Duration::from_secs(1);

/// A complete configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// Directory of everything that the node keeps; mode 0700.
    pub data_dir: PathBuf,
    /// Path of the socket of the local API.
    pub socket: PathBuf,
    /// Name of the node, for display.
    pub name: String,
    /// Number of tasks that run at the same time. With 0 the node keeps jobs and runs nothing.
    pub slots: u16,
    /// Labels besides those that the node finds by itself.
    pub labels: Vec<String>,
    /// Resources besides processors, memory and GPUs.
    pub resources: BTreeMap<String, u32>,
    /// True if the node takes tasks only while nobody uses the machine.
    pub when_idle: bool,
    /// True if the node serves only the program that has started it, and meets no other node. It refuses jobs that it cannot run.
    pub is_private: bool,
    /// True if that program is a task of another node. This one has no GPUs but those of that task.
    pub serves_task: bool,
    /// Addresses to listen on, as multiaddresses. If empty, the node listens only on this machine.
    pub listen: Vec<String>,
    /// True if the node looks for other members on the LAN.
    pub mdns: bool,
    /// Addresses of members to dial at the start.
    pub bootstrap: Vec<String>,
    /// Path of the cluster key; if absent, the one of the last start.
    pub cluster_key: Option<PathBuf>,
    /// Functions of this program: the built-in ones, and those that a program that embeds the node
    /// adds.
    pub registry: Functions,
    /// Names of the functions in `registry` that tasks may name; all if absent.
    pub functions: Option<Vec<String>>,
    /// Id of the machine; from `/etc/machine-id` if absent.
    pub machine: Option<MachineId>,
    /// Number of copies that a result needs before it is visible, unless fewer nodes keep the job.
    pub result_copies: u8,
    /// Program and arguments of the process that starts command tasks: one that ends in
    /// [`crate::spawner_main`]. If absent, this program with the argument `__spawner`. If empty,
    /// the node runs no command tasks.
    pub spawner: Option<Vec<std::ffi::OsString>>,
    /// Most bytes that blobs may take on the disk.
    pub disk: Option<u64>,
    /// Time that running tasks still get after the node was told to end.
    pub grace: std::time::Duration,
    /// Address at which metrics are served.
    pub metrics: Option<std::net::SocketAddr>,
    /// Time that a finished job stays after its end, three times as long if nobody has fetched its
    /// results; for ever if absent.
    pub keep: Option<std::time::Duration>,
    /// Number of jobs above which finished ones go earlier.
    pub keep_jobs: usize,
    /// Period in which everything that the node keeps is read once, to find damage; never if
    /// absent.
    pub scrub: Option<std::time::Duration>,
    /// Periods and time limits of the protocol.
    pub timing: Timing,
}

impl Config {
    /// Returns whether nodes of others can be in the same cluster.
    pub fn has_members(&self) -> bool {
        self.mdns || !self.listen.is_empty() || !self.bootstrap.is_empty()
    }

    /// Reads the file, if any. Settings in `over` have precedence.
    pub fn load(file: Option<&Path>, over: Settings) -> Result<Self, UpError> {
        let below = match file {
            Some(path) => Settings::read(path)?,
            None => Settings::of_user(&over)?,
        };
        Self::resolve(over.over(below))
    }

    /// Fills in the defaults and checks the values.
    pub fn resolve(s: Settings) -> Result<Self, UpError> {
        // Clients use the same rule, so both find the same socket.
        let places = Surroundings::of_process(s.data_dir.as_deref(), s.socket.as_deref());
        let nowhere = |e: PathsError| {
            UpError::usage(e.to_string(), "set HOME, or give --data-dir DIR and --socket PATH")
        };
        let data_dir = absolute(places.data_dir().map_err(nowhere)?);
        let socket = absolute(places.socket().map_err(nowhere)?);
        let name = s.name.unwrap_or_else(host_name);
        if name.is_empty() || name.len() > limits::MAX_NAME || name.chars().any(char::is_control) {
            return Err(value(
                "name",
                &name,
                "a name has 1 to 200 bytes and no control characters",
            ));
        }
        let lan = s.lan.unwrap_or(false);
        if let Some(port) = s.port.filter(|_| !lan) {
            let what = "it only counts together with `lan = true` or --lan; without them, give \
                `listen` an address with a port";
            return Err(value("port", &port.to_string(), what));
        }
        let mut listen = s.listen.unwrap_or_default();
        if lan && listen.is_empty() {
            listen = lan_addresses(s.port.unwrap_or(0));
        }
        for a in &listen {
            if !a.starts_with('/') {
                return Err(value(
                    "listen",
                    a,
                    "expected a multiaddress such as /ip4/192.168.1.5/tcp/7000",
                ));
            }
        }
        let bootstrap = s.bootstrap.unwrap_or_default();
        for a in &bootstrap {
            filch_net::address::check(a).map_err(|_| {
                let what = "expected an address as `filch nodes --this` prints it, \
                    /ip4/…/tcp/…/p2p/…, or dns:NAME:PORT";
                value("bootstrap", a, what)
            })?;
        }
        let mut timing = Timing::default();
        s.timing.unwrap_or_default().apply(&mut timing)?;
        Ok(Self {
            data_dir,
            socket,
            name,
            slots: s.slots.unwrap_or_else(cpus),
            when_idle: s.when_idle.unwrap_or(false),
            is_private: false,
            serves_task: false,
            labels: labels(s.labels.unwrap_or_default())?,
            resources: s.resources.unwrap_or_default(),
            listen,
            mdns: s.mdns.unwrap_or(lan),
            bootstrap,
            cluster_key: s.cluster_key.map(absolute),
            registry: Functions::builtin(),
            functions: s.functions,
            machine: s.machine.as_deref().map(machine_id).transpose()?,
            result_copies: result_copies(s.result_copies)?,
            spawner: None,
            disk: s.disk.as_deref().map(disk).transpose()?,
            grace: timing::duration("grace", s.grace.as_deref().unwrap_or("10s"))?,
            metrics: s.metrics.as_deref().map(metrics_address).transpose()?,
            keep: period("keep", s.keep.as_deref(), KEEP)?,
            keep_jobs: keep_jobs(s.keep_jobs)?,
            scrub: period("scrub", s.scrub.as_deref(), SCRUB)?,
            timing,
        })
    }
}

fn labels(given: Vec<String>) -> Result<Vec<String>, UpError> {
    let odd = |l: &&String| {
        l.is_empty()
            || l.len() > 100
            || l.contains([',', ':', '='])
            || l.contains(char::is_whitespace)
    };
    match given.iter().find(odd) {
        Some(odd) => {
            Err(value("labels", odd, "a label is a word without spaces, `,`, `:` and `=`"))
        }
        None => Ok(given),
    }
}

fn result_copies(given: Option<u8>) -> Result<u8, UpError> {
    let copies = given.unwrap_or(DEFAULT_RESULT_COPIES);
    if copies == 0 || usize::from(copies) > limits::MAX_REPLICAS {
        let what = format!("expected 1 to {}", limits::MAX_REPLICAS);
        return Err(value("result_copies", &copies.to_string(), what));
    }
    Ok(copies)
}

fn keep_jobs(given: Option<usize>) -> Result<usize, UpError> {
    // The rest is for jobs that come while old ones go.
    let most = limits::MAX_JOBS / 5 * 4;
    match given.unwrap_or(most) {
        jobs if (10..=most).contains(&jobs) => Ok(jobs),
        jobs => Err(value("keep_jobs", &jobs.to_string(), format!("expected 10 to {most}"))),
    }
}

fn disk(text: &str) -> Result<u64, UpError> {
    let size = text.parse::<bytesize::ByteSize>().ok().map(|size| size.0);
    size.filter(|bytes| *bytes >= LEAST_DISK)
        .ok_or_else(|| value("disk", text, "expected a size of 100MB or more, such as 200GB"))
}

fn metrics_address(text: &str) -> Result<std::net::SocketAddr, UpError> {
    let what = "expected an IP address of this machine and a port: 127.0.0.1:7001, or 0.0.0.0:7001 \
        for all networks";
    text.parse().map_err(|_| value("metrics", text, what))
}

/// Returns a long period, or `None` for `off`.
fn period(
    key: &'static str,
    text: Option<&str>,
    default: std::time::Duration,
) -> Result<Option<std::time::Duration>, UpError> {
    match text {
        None => Ok(Some(default)),
        Some("off") => Ok(None),
        Some(text) => {
            let period = humantime::parse_duration(text)
                .map_err(|e| value(key, text, format!("{e}; write it as 7d or 12h, or off")))?;
            // With `keep`, results would be deleted before anybody can fetch them.
            if period < SHORTEST {
                return Err(value(key, text, "shorter than 1s; to switch it off, write `off`"));
            }
            Ok(Some(period.min(filch_types::limits::MAX_TIME)))
        }
    }
}

/// Returns the error for a value that is not allowed.
fn value(key: &str, value: &str, what: impl std::fmt::Display) -> UpError {
    let hint = format!("change `{key}` in the configuration or on the command line");
    UpError::usage(format!("the setting `{key}` is `{value}`: {what}"), hint)
}

/// Returns the addresses that listen on all interfaces, for IPv4, and for IPv6 unless the machine has that switched off.
fn lan_addresses(port: u16) -> Vec<String> {
    let has_ipv6 = std::net::UdpSocket::bind((std::net::Ipv6Addr::LOCALHOST, 0)).is_ok();
    let ipv6 = has_ipv6.then(|| format!("/ip6/::/tcp/{port}"));
    [format!("/ip4/0.0.0.0/tcp/{port}")].into_iter().chain(ipv6).collect()
}

/// Returns the id that `text` stands for: 32 hex digits, or any name, which is hashed. Tests use
/// names to run several "machines" on one.
fn machine_id(text: &str) -> Result<MachineId, UpError> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    if text.is_empty() || text.len() > limits::MAX_NAME {
        return Err(value("machine", text, "expected 32 hex digits or a name of 1 to 200 bytes"));
    }
    Ok(crate::store::data_dir::machine_from(text.as_bytes()))
}

fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

/// Returns the number of processors that this process may use: its affinity and the quota of its control group count.
pub(crate) fn cpus() -> u16 {
    std::thread::available_parallelism().map_or(1, |n| u16::try_from(n.get()).unwrap_or(u16::MAX))
}

fn host_name() -> String {
    let uname = rustix::system::uname();
    let name = uname.nodename().to_string_lossy();
    let name: String =
        name.split('.').next().unwrap_or_default().chars().filter(|c| !c.is_control()).collect();
    if name.is_empty() { "node".into() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_would_harm_or_do_nothing_are_refused() {
        let error = |text: &str| {
            let settings = Settings::parse(Path::new("c.toml"), text).unwrap();
            Config::resolve(settings).unwrap_err().to_string()
        };
        assert!(error("keep = \"0s\"").contains("write `off`"));
        assert!(error("result_copies = 0").contains("1 to 8"));
        assert!(error("result_copies = 9").contains("1 to 8"));
        assert!(error("port = 7000").contains("`lan = true`"));
    }
}
