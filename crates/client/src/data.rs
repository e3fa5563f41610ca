//! Named data of the cluster. Each version is a job that keeps the file.

use std::cmp::Reverse;

use filch_api::{Code, JobDetail, JobList, JobSummary, NodeRef, Problem};
use filch_types::manifest::{InFile, NamedData};
use filch_types::{JobId, NodeId, limits};

use crate::{Client, ClientError};

/// Returns as many of these nodes as a job may name as sources of its files.
pub(crate) fn sources(mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    nodes.sort_unstable();
    nodes.dedup();
    nodes.truncate(limits::MAX_REPLICAS);
    nodes
}

/// A version of named data, and the job that keeps it.
pub type Version = (NamedData, JobSummary);

/// Versions of named data.
#[derive(Clone, Debug, Default)]
pub struct Versions {
    /// The versions, the newest first.
    pub all: Vec<Version>,
    /// Nodes that did not answer and may have more.
    pub away: Vec<NodeRef>,
    /// Number of versions of all names.
    pub total: usize,
}

impl Versions {
    /// Most versions of all names. One list has to hold them, also those that several nodes put at once.
    pub const MOST: usize = 9000;

    /// Returns the versions that a text names: those with the highest number if it is empty, those with this number, or the one whose job has an
    /// id that begins so. Nodes that put at the same time, or while they are apart, give their versions the same number: if one of those came after
    /// the highest, it is the newest as well.
    pub fn named(&self, version: &str) -> Vec<&Version> {
        let is_twice = |number| self.all.iter().filter(|(d, _)| d.version == number).count() > 1;
        let newest = self.all.first().filter(|_| version.is_empty());
        let is = |(data, job): &&Version| {
            newest.map(|(top, _)| top.version).or(version.parse().ok()) == Some(data.version)
                || newest.is_some_and(|(_, top)| job.created_ms > top.created_ms)
                    && is_twice(data.version)
                || version.len() >= 4 && job.job.to_string().starts_with(version)
        };
        self.all.iter().filter(is).collect()
    }

    /// Returns a version that was put after the one with the highest number, by the clocks of their nodes. A clock may be wrong, or
    /// it was put while the other one was away.
    pub fn overtaken(&self) -> Option<&NamedData> {
        let (_, top) = self.all.first()?;
        self.all.iter().find(|(_, job)| job.created_ms > top.created_ms).map(|(data, _)| data)
    }
}

impl Client {
    /// Returns the versions of a name, or of all.
    pub async fn versions(&self, name: Option<&str>) -> Result<Versions, ClientError> {
        let JobList { jobs, away, .. } = self.named_data().await?;
        let total = jobs.len();
        let all = jobs.into_iter().filter_map(|job| Some((job.data.clone()?, job)));
        let mut all: Vec<Version> =
            all.filter(|(data, _)| name.is_none_or(|n| n == data.name)).collect();
        all.sort_by_key(|(data, job)| Reverse((data.version, job.created_ms, job.job)));
        Ok(Versions { all, away, total })
    }

    /// Returns the versions of a name, and makes sure that those which `version` means are not removed. A keeper that was away at a removal
    /// lists the version for a moment after it is back.
    pub async fn versions_for(&self, name: &str, version: &str) -> Result<Versions, ClientError> {
        let (mut found, mut asked) = (self.versions(Some(name)).await?, Vec::new());
        while let Some(job) =
            found.named(version).iter().map(|(_, job)| job.job).find(|job| !asked.contains(job))
        {
            asked.push(job);
            if self.is_removed(job).await {
                found.all.retain(|(_, other)| other.job != job);
            }
        }
        Ok(found)
    }

    /// Returns true if any member knows that a version was removed.
    async fn is_removed(&self, version: JobId) -> bool {
        // For a whole id, one keeper answers. For a prefix, all members are asked.
        let mut prefix = version.to_string();
        prefix.pop();
        let answer = self.impatient().job(&prefix).await;
        matches!(answer, Err(ClientError::Problem(problem)) if problem.code == Code::JobDeleted)
    }

    /// Returns the versions of a name. If `version` is none of them and members are away, waits for these as for those that keep a job.
    pub async fn versions_with(&self, name: &str, version: &str) -> Result<Versions, ClientError> {
        self.persist(|| async {
            let found = self.versions_for(name, version).await?;
            if found.away.is_empty() || !found.named(version).is_empty() {
                return Ok(found);
            }
            let at = if version.is_empty() { "" } else { "@" };
            let problem = Problem::new(Code::Unreachable)
                .detail(format_args!("no node that answers has data `{name}{at}{version}`"))
                .hint("ask again when the others are back; `filch data ls` lists the names");
            Err(ClientError::Problem(Box::new(problem.away(found.away))))
        })
        .await
    }

    /// Returns the job of a version, or an error that names its keepers if only nodes that are away have it.
    async fn held(&self, version: &JobSummary) -> Result<JobDetail, ClientError> {
        let detail = self.impatient().job(&version.job.to_string()).await?;
        if !detail.holders.is_empty() {
            return Ok(detail);
        }
        let mut away = self.named_data().await?.away;
        away.retain(|node| detail.replicas.iter().any(|keeper| keeper.id == node.id));
        if away.is_empty() {
            // One may have come back just now.
            return self.job(&version.job.to_string()).await;
        }
        let problem = Problem::new(Code::Unreachable)
            .detail(format_args!("no node that answers has `{}`", version.name))
            .hint("try again when its machines are back");
        Err(ClientError::Problem(Box::new(problem.away(away))))
    }

    /// Returns the file of a version, and the nodes that have it. `None` if no node that answers knows it.
    pub async fn file_of(
        &self,
        version: &JobSummary,
    ) -> Result<Option<(InFile, Vec<NodeId>)>, ClientError> {
        let detail = self.persist(|| self.held(version)).await?;
        let nodes = detail.holders.iter().map(|node| node.id).collect();
        // Lists of jobs are not signed: another job could bring any files under this name.
        let spec = detail.spec.filter(|spec| spec.data == version.data);
        let step = spec.and_then(|spec| spec.steps.into_iter().next());
        Ok(step.and_then(|step| step.inputs.into_iter().next()).map(|file| (file, nodes)))
    }
}
