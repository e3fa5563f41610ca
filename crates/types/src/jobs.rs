//! Questions about jobs between nodes: for one job by a prefix of its id, or for a list of jobs.

use serde::{Deserialize, Serialize};

use crate::ids::{JobId, NodeId, StoreId};
use crate::manifest::NamedData;
use crate::usage::Usage;
use crate::wire::{JobState, Summary};

/// Maximum number of jobs in one answer. So many jobs of the largest size fit a frame.
pub const MAX_LISTED: usize = 128;
/// Maximum number of tombstones in one answer.
pub const MAX_TOMBSTONES: usize = 32;
/// Minimum number of hex digits that may stand for a job's id.
pub const MIN_DIGITS: usize = 4;

/// Number of a job's tasks by state. `waiting + queued + leased + succeeded + failed + cancelled =
/// total`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// All tasks.
    pub total: u64,
    /// Tasks that wait for another step or another job.
    pub blocked: u64,
    /// Tasks that can be granted.
    pub queued: u64,
    /// Tasks granted to a node: queued or executing there, or with a result on its way.
    pub leased: u64,
    /// Leased tasks that execute, as reported by the nodes' last heartbeats.
    pub running: u64,
    /// Tasks that succeeded.
    pub succeeded: u64,
    /// Tasks that failed for good.
    pub failed: u64,
    /// Tasks that will never run.
    pub cancelled: u64,
    /// Tasks whose result the owner has pinned.
    pub finals: u64,
}

impl Counts {
    /// Returns false for numbers that only a liar tells. Sums of others do not overflow.
    pub fn can_be(&self) -> bool {
        let Self { total, blocked, queued, leased, running, succeeded, failed, cancelled, finals } =
            *self;
        [total, blocked, queued, leased, running, succeeded, failed, cancelled, finals]
            .iter()
            .all(|n| *n < 1 << 44)
    }

    /// Adds the tasks of another job.
    pub fn add(&mut self, other: &Counts) {
        self.total += other.total;
        self.blocked += other.blocked;
        self.queued += other.queued;
        self.leased += other.leased;
        self.running += other.running;
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.cancelled += other.cancelled;
        self.finals += other.finals;
    }
}

/// Position of a job in a list that begins with the newest: time of submission and id.
pub type Place = (u64, JobId);

/// Selects the newest jobs whose ids lie in a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// The lowest id.
    pub first: JobId,
    /// The highest id.
    pub last: JobId,
    /// Only jobs in this state.
    pub state: Option<JobState>,
    /// Only jobs that come after this position in a list.
    pub after: Option<Place>,
    /// Whether all calls of a program count as one job, with the id and the place of the newest. Members that keep only older ones may name the
    /// program again on the next page.
    pub by_program: bool,
    /// Whether versions of named data are wanted, and no other jobs.
    pub data: bool,
    /// Number of jobs wanted.
    pub most: u16,
}

impl Wanted {
    /// Selects one job.
    pub fn one(job: JobId) -> Self {
        Self { first: job, last: job, most: 1, ..Self::list(None, None, 1) }
    }

    /// Selects jobs whose ids begin with these hex digits. Returns `None` for text that is not 4 to
    /// 64 hex digits.
    pub fn beginning(digits: &str) -> Option<Self> {
        if !(MIN_DIGITS..=64).contains(&digits.len()) {
            return None;
        }
        let (first, last) = (format!("{digits:0<64}"), format!("{digits:f<64}"));
        let (first, last) = (first.parse().ok()?, last.parse().ok()?);
        Some(Self { first, last, ..Self::list(None, None, MAX_LISTED as u16) })
    }

    /// Selects the newest of all jobs.
    pub fn list(state: Option<JobState>, after: Option<Place>, most: u16) -> Self {
        let (first, last) = (JobId([0; 32]), JobId([0xff; 32]));
        Self { first, last, state, after, by_program: false, data: false, most }
    }

    /// Returns whether named data are wanted, or other jobs. A search for one job finds it whatever it is.
    pub fn takes(&self, is_data: bool) -> bool {
        self.is_narrow() || is_data == self.data
    }
    /// Returns whether all selected ids share a prefix: the question is about one job, not a list.
    pub fn is_narrow(&self) -> bool {
        self.first.0[..MIN_DIGITS / 2] == self.last.0[..MIN_DIGITS / 2]
    }

    /// Returns whether exactly one id is selected.
    pub fn is_one(&self) -> bool {
        self.first == self.last
    }

    /// Returns whether a job with this position and state is selected.
    pub fn fits(&self, place: Place, state: JobState) -> bool {
        (self.first..=self.last).contains(&place.1)
            && self.state.is_none_or(|s| s == state)
            && self.after.is_none_or(|after| place < after)
    }
}

/// Description of a job by one of the nodes that keep it, or of all calls of a program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// The same summary as in gossip.
    pub summary: Summary,
    /// Tasks by state.
    pub counts: Counts,
    /// Number of copies that the job should have.
    pub k: u8,
    /// Stores known to hold a copy.
    pub holders: Vec<(NodeId, StoreId)>,
    /// Usage of all attempts whose results are known.
    pub used: Usage,
    /// Number of jobs that this describes.
    pub jobs: u32,
    /// Time of the first submit, as [`Summary::created_ms`].
    pub since_ms: u64,
    /// Present if the job only keeps data under a name.
    pub data: Option<NamedData>,
}

impl Kept {
    /// Returns its position in a list.
    pub fn place(&self) -> Place {
        (self.summary.created_ms, self.summary.job)
    }

    /// Adds another job of the same program. The program is active as long as one of its jobs is, and has failed if one has.
    pub fn join(&mut self, other: Kept) {
        let rank = |state| match state {
            JobState::Active => 0,
            JobState::Failed => 1,
            JobState::Succeeded => 2,
            JobState::Cancelled | JobState::Deleted => 3,
        };
        let state = [self.summary.state, other.summary.state].into_iter().min_by_key(|s| rank(*s));
        self.counts.add(&other.counts);
        self.used.add(&other.used);
        self.jobs = self.jobs.saturating_add(other.jobs);
        self.since_ms = self.since_ms.min(other.since_ms);
        if other.place() > self.place() {
            (self.summary, self.k, self.holders) = (other.summary, other.k, other.holders);
        }
        self.summary.state = state.unwrap_or(self.summary.state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_beginning_is_a_range_of_ids() {
        let job = |first: [u8; 3]| {
            let mut id = [7; 32];
            id[..3].copy_from_slice(&first);
            JobId(id)
        };
        let wanted = Wanted::beginning("1a2b3").unwrap();
        let fits = |first| wanted.fits((0, job(first)), JobState::Active);
        assert!(fits([0x1a, 0x2b, 0x30]) && fits([0x1a, 0x2b, 0x3f]));
        assert!(!fits([0x1a, 0x2b, 0x40]) && !fits([0x1a, 0x2b, 0x2f]));
        assert!(wanted.is_narrow() && !wanted.is_one());
        let one = job([1, 2, 3]);
        assert_eq!(
            Wanted::beginning(&one.to_string()).map(|w| (w.first, w.last)),
            Some((one, one))
        );
        for bad in ["", "1a2", "1a2g", "ä1b2", &"0".repeat(65)] {
            assert_eq!(Wanted::beginning(bad), None, "{bad}");
        }
        assert!(!Wanted::list(None, None, 9).is_narrow());
    }

    #[test]
    fn a_list_goes_on_behind_its_last_job() {
        let all = Wanted::list(Some(JobState::Failed), Some((5, JobId([5; 32]))), 9);
        assert!(all.fits((4, JobId([9; 32])), JobState::Failed));
        assert!(all.fits((5, JobId([4; 32])), JobState::Failed));
        assert!(!all.fits((5, JobId([5; 32])), JobState::Failed), "it was in the last page");
        assert!(!all.fits((4, JobId([9; 32])), JobState::Active));
    }
}
