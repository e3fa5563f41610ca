//! Makes room among the jobs. A node keeps a limited number of them, and each call that a program makes by itself is one.
//!
//! When there are too many, the oldest finished jobs of whoever has the most go, and everybody keeps the newest ones: so a busy program takes nothing
//! from others, also while its node is away. Only if that is not enough, copies of other nodes' jobs go, and results that a program still holds.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use filch_core::view::{JobView, Role};
use filch_types::{JobId, NodeId};
use futures::StreamExt;
use tokio::time::Instant;

use super::{Finished, Keeper, caller, living_peers};

/// Part of the allowed number of jobs that goes at a time, and by which submits may exceed it meanwhile.
const PART: usize = 8;
/// Part of the allowed number that each source keeps in an emergency. Otherwise it keeps a [`PART`].
const LEAST: usize = 80;
/// Number of jobs that are given up at the same time, so that they share writes to the disk.
const AT_ONCE: usize = 64;
/// Time for which the result of a call stays although nobody has fetched it.
const UNREAD: Duration = Duration::from_secs(24 * 3600);
/// Factor by which the pause behind a search that has found too few jobs is longer than the search.
const PAUSE: u32 = 20;

/// A finished job that is here.
struct Counted {
    job: JobId,
    /// The node that it was submitted to, and the program if it has calls.
    source: (NodeId, Option<String>),
    /// When the copy here can go without the job.
    copy: Turn,
}

/// When a job may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// At once, for nothing is lost.
    Always,
    /// If it is not among the newest of its source.
    Old,
    /// The same, if the node would else refuse jobs soon.
    Emergency,
    Never,
}

impl Turn {
    /// Returns true if a job goes that has this rank among those of its source, from 1 for the newest.
    fn has_come(self, rank: usize, count: usize, allowed: usize) -> bool {
        let is_urgent = count >= allowed + allowed / PART;
        match self {
            Turn::Always => true,
            Turn::Old if rank > allowed / PART => true,
            Turn::Old | Turn::Emergency => is_urgent && rank > allowed / LEAST,
            Turn::Never => false,
        }
    }
}

impl Finished {
    /// Returns when the job may be removed everywhere.
    fn turn(&self, has_calls: bool) -> Turn {
        if self.is_needed {
            Turn::Never
        } else if self.is_held && self.is_wanted {
            Turn::Emergency
        } else if self.job.fetched || self.is_wanted || has_calls && self.age >= UNREAD {
            Turn::Old
        } else {
            Turn::Never
        }
    }
}

impl Keeper {
    /// Lets a submit wait if jobs come faster than they go.
    pub async fn room_among_jobs(&self) {
        let most = self.keep_jobs + self.keep_jobs / PART;
        if self.thinning.try_lock().is_err() && self.job_count().await >= most {
            drop(self.thinning.lock().await);
        }
    }

    async fn job_count(&self) -> usize {
        self.tools.driver.read(filch_core::Node::job_count).await.unwrap_or(0)
    }

    /// Gives up finished jobs if there are too many.
    pub(super) async fn thin(&self) {
        let (mut not_before, began) = (self.thinning.lock().await, Instant::now());
        let count = self.job_count().await;
        if count <= self.keep_jobs || began < *not_before {
            return;
        }
        let excess = count - (self.keep_jobs - self.keep_jobs / PART);
        let may_go = |f: &Finished| self.keep.is_some() && (f.own || f.is_orphan);
        let own = self.all_finished().await.into_iter().filter(may_go);
        let mut own: HashMap<JobId, Finished> = own.map(|f| (f.job.job, f)).collect();
        let choose = |(rank, one): (usize, Counted)| {
            let own = own.remove(&one.job);
            let turn = own.as_ref().map_or(one.copy, |f| f.turn(one.source.1.is_some()));
            let ended = self.ended.lock();
            let is_read = ended.is_in_use(one.job) || ended.has_readers(one.job);
            (!is_read && turn.has_come(rank, count, self.keep_jobs)).then_some((turn, one.job, own))
        };
        let ranked = by_rank(self.counted().await, |one| one.source.clone());
        let mut chosen = Vec::from_iter(ranked.filter_map(choose));
        chosen.sort_by_key(|(turn, ..)| *turn == Turn::Emergency);
        chosen.truncate(excess);
        let searched = began.elapsed();
        let give_up = async |(_, job, own): (Turn, JobId, Option<Finished>)| match own {
            Some(own) => self.remove(&own.job).await,
            None => self.leave(job).await,
        };
        let all = futures::stream::iter(Vec::from_iter(chosen.into_iter().map(give_up)));
        let gone = all.buffer_unordered(AT_ONCE).filter(|gone| std::future::ready(*gone));
        let gone = gone.count().await;
        if gone > 0 {
            tracing::info!(
                gone,
                count,
                "old jobs are no longer kept: there are too many (`keep_jobs`)"
            );
        }
        if gone < excess {
            *not_before = Instant::now() + searched * PAUSE;
        }
    }

    /// Returns the finished jobs, the oldest first.
    async fn counted(&self) -> Vec<Counted> {
        let me = self.tools.net.id();
        let read = move |n: &filch_core::Node| {
            let there = living_peers(n);
            let counts =
                |j: &JobView| j.manifest.is_some() && j.state.is_over() && j.data.is_none();
            let counted = |j: JobView| Counted {
                job: j.job,
                source: (j.owner, caller(&j).map(|(_, program)| program)),
                copy: match j.role {
                    _ if j.owner == me => Turn::Never,
                    Role::Observer => Turn::Always,
                    _ if there.contains(&j.owner) || j.passed_on => Turn::Emergency,
                    _ => Turn::Never,
                },
            };
            n.jobs().into_iter().filter(counts).map(counted).collect()
        };
        self.tools.driver.read(read).await.unwrap_or_default()
    }
}

/// Orders things by the number of later ones from the same source, the highest first, and returns each with its rank from 1. They are given with the oldest first.
fn by_rank<T, S: Hash + Eq>(
    all: Vec<T>,
    source: impl Fn(&T) -> S,
) -> impl Iterator<Item = (usize, T)> {
    let mut later: HashMap<S, usize> = HashMap::new();
    let rank = |one: T| {
        let rank = later.entry(source(&one)).or_default();
        *rank += 1;
        (Reverse(*rank), one)
    };
    let mut ranked = Vec::from_iter(all.into_iter().rev().map(rank));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(Reverse(rank), one)| (rank, one))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_oldest_jobs_of_whoever_has_the_most_go_first() {
        let all = vec!["a1", "b1", "b2", "a2", "b3", "b4", "c1"];
        let ranked = Vec::from_iter(super::by_rank(all, |name| name.chars().next()));
        assert_eq!(ranked[..4], [(4, "b1"), (3, "b2"), (2, "b3"), (2, "a1")]);
    }

    #[test]
    fn a_quiet_program_keeps_its_jobs_and_copies_go_only_in_an_emergency() {
        use super::Turn::{Emergency, Old};
        let goes = |turn: super::Turn, rank, count| turn.has_come(rank, count, 80_000);
        assert!(goes(Old, 10_001, 80_001) && !goes(Old, 10_000, 89_999));
        assert!(goes(Emergency, 1001, 90_000) && !goes(Emergency, 70_000, 89_999));
        assert!(!goes(Old, 1000, 100_000));
    }
}
