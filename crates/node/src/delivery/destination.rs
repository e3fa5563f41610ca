//! The directory that a submitter has named for output files, as the ledger keeps it.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use filch_types::Mode;
use serde::{Deserialize, Serialize};

use super::DeliverError;
use super::target::DIR;
use crate::process::elapsed::Passed;

/// Directory for output files, and the umask for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// Path of the directory. Symbolic links in it were resolved when it was named.
    pub dir: PathBuf,
    pub umask: Mode,
    /// Time at which the job read its input files, in milliseconds since 1970. What changed here
    /// later stays, unless an earlier job has written it.
    pub read_ms: u64,
    /// True if the inputs are from another directory: what has their names here is neither removed nor replaced for them.
    pub only_adds: bool,
    /// Setting of the clock that `read_ms` is from ([`Passed::setting`]). The note has it behind all else.
    #[serde(skip)]
    pub clock: Option<i64>,
    /// What [`Destination::owners`] returned when the directory was named, unless that is unknown. The note has it behind the clock.
    #[serde(skip)]
    pub owners: Vec<u32>,
    /// True if the directory had nothing in it when it was named, or the names are the user's own. A restart forgets that.
    #[serde(skip)]
    pub takes_hidden: bool,
    /// True if the job has another directory than this one, and so no claim on what is here.
    #[serde(skip)]
    pub is_other: bool,
}

impl Destination {
    /// The `read_ms` of `--force`: all that is there counts as older than the job, and is replaced.
    pub const FORCE: u64 = u64::MAX;

    /// Returns true for a hidden name that somebody on another machine has chosen, unless the directory was empty. Programs run or
    /// trust such files, as in a home or a repository.
    pub fn distrusts(&self, path: &str) -> bool {
        let mut names = path.split('/').filter(|name| *name != ".").peekable();
        names.next_if_eq(&filch_exec::FAILED);
        self.read_ms == 0 && !self.takes_hidden && names.any(|name| name.starts_with('.'))
    }

    /// Returns the users who own the directory and all on the way to it. If it is removed below `/tmp`, anybody can put another one there, or a link.
    pub fn owners(&self) -> io::Result<Vec<u32>> {
        let real = self.dir.canonicalize()?;
        let all = self
            .dir
            .ancestors()
            .chain(real.ancestors())
            .map(|dir| dir.symlink_metadata().map(|meta| meta.uid()));
        Ok(all.collect::<io::Result<BTreeSet<u32>>>()?.into_iter().collect())
    }

    /// Fails if the directory cannot be [opened](Self::open) any more.
    pub async fn check(&self) -> Result<(), DeliverError> {
        let to = self.clone();
        let opened = tokio::task::spawn_blocking(move || to.open().map(drop)).await;
        opened.map_err(|e| DeliverError::Failed(e.to_string()))?
    }

    /// Opens the [real](filch_disk::links::real) directory. Fails if a user has come to own a part of the way since, other than root and this node's. Blocks.
    pub fn open(&self) -> Result<OwnedFd, DeliverError> {
        let failed = |why: String| DeliverError::Failed(format!("{}: {why}", self.dir.display()));
        let dir = filch_disk::links::open(&self.dir, DIR).map_err(|e| failed(e.to_string()))?;
        if self.owners.is_empty() {
            return Ok(dir);
        }
        let me = rustix::process::geteuid().as_raw();
        let is_new = |user: &u32| ![0, me].contains(user) && !self.owners.contains(user);
        let now = self.owners().map_err(|e| failed(e.to_string()))?;
        now.into_iter().find(is_new).map_or(Ok(dir), |user| {
            Err(failed(format!(
                "another user ({user}) has come to own this directory or one above it; fetch the files into another one"
            )))
        })
    }

    /// Returns `read_ms` by the clock as it is now, if that was set back since.
    pub fn read_by_now_ms(&self, passed: &Passed) -> u64 {
        match self.clock {
            Some(clock) if self.read_ms != Self::FORCE => {
                self.read_ms.saturating_sub(passed.set_back_ms(clock))
            }
            _ => self.read_ms,
        }
    }
}
