//! Read-only views of a steward: API, metrics, oracles.

use filch_types::manifest::Step;
use filch_types::{NodeId, Timestamp};

use super::Steward;
use crate::node::cx::Cx;
use crate::node::job::Job;
use crate::view::{Excluded, Leases};

impl Steward {
    /// Returns the number of tasks that somebody holds.
    pub fn leased(&self) -> u64 {
        self.leased.len()
    }
    /// Returns the number of tasks that execute, as heartbeats said last.
    pub fn running(&self) -> u64 {
        self.leased.running()
    }
    /// Returns the number of workers on which tasks fail, by step.
    pub fn failing(&self) -> usize {
        self.exclusions.len()
    }
    /// Returns the workers on which tasks only fail, at most `max`.
    pub fn excluded(&self, now: Timestamp, max: usize) -> Vec<Excluded> {
        let again = |until: Timestamp| (until > now).then(|| until.since(now));
        let excluded = self.exclusions.excluded().into_iter();
        excluded
            .map(|(node, f)| Excluded { node, why: f.why.clone(), again: again(f.until) })
            .take(max)
            .collect()
    }
}

impl Job {
    /// Returns the leases that this node has given as the job's steward.
    pub fn leases(&self, cx: &Cx) -> Option<Leases> {
        let s = self.stewardship.steward.as_ref()?;
        let open = s
            .coming
            .iter()
            .flat_map(|r| self.facts.fold().done().gaps(r))
            .flat_map(|r| s.leased.gaps(r));
        let held = s.leased.iter().map(|(r, (n, _))| (r, *n)).collect();
        let nothing = |n: &NodeId| {
            let (mut kept, _) = self.kept_from(*n, cx);
            self.suspects_kept_from(*n, u16::MAX, cx).into_iter().for_each(|r| kept.insert(r));
            !kept.is_empty() && s.pool.iter().all(|r| kept.gaps(r).is_empty())
        };
        let choosy = self.manifest.spec.steps.iter().any(Step::is_choosy);
        let some = choosy || !s.suspects.is_empty() || !s.faults.is_empty();
        let all = cx.peers.iter().map(|(n, _)| *n).chain([cx.me]).filter(|_| some);
        let kept_out = s.exclusions.excluded().into_keys().chain(all).filter(nothing).collect();
        let told = s.workers.iter().flat_map(|(n, w)| w.running.iter().map(move |r| (r, *n)));
        let running = told.flat_map(|(r, n)| {
            let parts = s.leased.overlapping(r).filter(move |(_, (holder, _))| *holder == n);
            parts.map(move |(part, _)| (part, n))
        });
        Some(Leases {
            running: running.collect(),
            epoch: s.epoch,
            granting: s.granting(),
            held,
            copies: s.speculation.iter().collect(),
            coming: open.map(|r| u64::from(r.len())).sum(),
            parts: self.divide.to_grant(),
            kept_out,
        })
    }
}
