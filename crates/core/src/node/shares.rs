//! The order in which jobs get the slots of this node. Those with a higher priority come first. Jobs of one priority share the slots, whoever
//! came first: equally between the accounts that started them, and the part of an account equally between its jobs. The next slot is for who has
//! fewest, of equals for who had least time, and then for who came first.

use std::collections::{BTreeMap, BTreeSet};

use filch_types::JobId;

/// Microseconds of slots that somebody gets back who had nothing to run when it was their turn. Tasks may be on their way for a moment; a job
/// whose steward is away for longer does not take the slots from others afterwards.
const OWED: u64 = 1_000_000;

/// What somebody has of the slots. The least one is next in line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Has {
    /// Weight of the launches that have not ended.
    slots: u32,
    /// Microseconds of slots, since the first job came.
    time: u64,
    /// Number of jobs that came before.
    place: u64,
}

impl Has {
    /// Adds a launch of this weight. `clock` is the time that somebody else had who got a slot.
    fn begins(&mut self, weight: u32, clock: u64) {
        if self.slots == 0 {
            self.time = self.time.max(clock.saturating_sub(OWED));
        }
        self.slots += weight;
    }
}

/// A job or an account in line.
type Contender<K> = BTreeSet<(Has, K)>;

/// Whoever pays for a job, with the negative priority of the job.
type Account = (i32, u64);

#[derive(Clone, Debug, Default)]
struct Jobs {
    has: Has,
    line: Contender<JobId>,
    /// Time that the job had which got the last slot. Who comes now starts there: an absence gives no claim.
    clock: u64,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    jobs: BTreeMap<JobId, (Account, Has)>,
    accounts: BTreeMap<Account, Jobs>,
    line: BTreeSet<(i32, Has, u64)>,
    clock: u64,
    /// Number of jobs that came so far.
    came: u64,
}

impl Shares {
    /// Returns whether a job is in line.
    pub fn contains(&self, job: &JobId) -> bool {
        self.jobs.contains_key(job)
    }

    /// Adds a job whose launches have so much weight. `account` is a number for whoever started it.
    pub fn add(&mut self, job: JobId, priority: i16, account: u64, slots: u32) {
        self.take_out(&job);
        let key = (-i32::from(priority), account);
        let (clock, place) = (self.clock, self.came);
        self.came += 1;
        let all = self.accounts.entry(key).or_insert_with(|| Jobs {
            has: Has { slots: 0, time: clock, place },
            ..Jobs::default()
        });
        let has = Has { slots, time: all.clock, place };
        all.line.insert((has, job));
        self.jobs.insert(job, (key, has));
        self.line.insert((key.0, all.has, account));
        self.change(key, |has| has.slots += slots);
    }

    /// Removes a job. Who comes next starts with the time that it has had: else a stream of small jobs would be first for ever.
    pub fn remove(&mut self, job: &JobId) {
        if let Some((key, has)) = self.jobs.get(job)
            && let Some(all) = self.accounts.get_mut(key)
        {
            all.clock = all.clock.max(has.time);
            if all.line.len() == 1 {
                self.clock = self.clock.max(all.has.time);
            }
        }
        self.take_out(job);
    }

    fn take_out(&mut self, job: &JobId) {
        let Some((key, has)) = self.jobs.remove(job) else { return };
        self.change(key, |account| account.slots = account.slots.saturating_sub(has.slots));
        let Some(all) = self.accounts.get_mut(&key) else { return };
        all.line.remove(&(has, *job));
        if all.line.is_empty() {
            self.line.remove(&(key.0, all.has, key.1));
            self.accounts.remove(&key);
        }
    }

    /// Notes that a launch of this weight begins.
    pub fn begins(&mut self, job: &JobId, weight: u32) {
        let Some((key, has)) = self.jobs.get(job).copied() else { return };
        let Some(all) = self.accounts.get_mut(&key) else { return };
        all.clock = all.clock.max(has.time);
        self.clock = self.clock.max(all.has.time);
        let (clock, whole) = (all.clock, self.clock);
        self.charge(job, |has| has.begins(weight, clock), |has| has.begins(weight, whole));
    }

    /// Notes that a launch of this weight has ended, which had slots for `us` microseconds in all.
    pub fn ended(&mut self, job: &JobId, weight: u32, us: u64) {
        let ends = |has: &mut Has| {
            has.slots = has.slots.saturating_sub(weight);
            has.time = has.time.saturating_add(us);
        };
        self.charge(job, ends, ends);
    }

    /// Changes what a job has, and what its account has.
    fn charge(&mut self, job: &JobId, own: impl Fn(&mut Has), account: impl Fn(&mut Has)) {
        let Some((key, has)) = self.jobs.get_mut(job) else { return };
        let (key, before) = (*key, *has);
        own(has);
        if let Some(all) = self.accounts.get_mut(&key) {
            all.line.remove(&(before, *job));
            all.line.insert((*has, *job));
        }
        self.change(key, account);
    }

    fn change(&mut self, key: Account, how: impl Fn(&mut Has)) {
        let Some(all) = self.accounts.get_mut(&key) else { return };
        self.line.remove(&(key.0, all.has, key.1));
        how(&mut all.has);
        self.line.insert((key.0, all.has, key.1));
    }

    /// Returns the first `most` jobs in line that want a turn: of those with the same priority the first one of each account, then the second ones.
    pub fn first(&self, most: usize, mut wants: impl FnMut(&JobId) -> bool) -> Vec<JobId> {
        let mut out = Vec::new();
        let mut accounts = self.line.iter().peekable();
        while let Some(&&(level, ..)) = accounts.peek().filter(|_| out.len() < most) {
            let same = std::iter::from_fn(|| accounts.next_if(|(l, ..)| *l == level)).take(most);
            let jobs = same.filter_map(|(_, _, account)| self.accounts.get(&(level, *account)));
            let mut lines: Vec<_> = jobs.map(|all| all.line.iter()).collect();
            while !lines.is_empty() && out.len() < most {
                lines.retain_mut(|line| {
                    line.find(|(_, job)| wants(job)).map(|(_, job)| out.push(*job)).is_some()
                });
            }
        }
        out.truncate(most);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(n: u8) -> JobId {
        JobId([n; 32])
    }

    /// Gives one slot after another to whoever is first, for as long as its tasks take. Returns the time that each job had.
    fn run(shares: &mut Shares, tasks: &[(JobId, u64)], until: u64) -> BTreeMap<JobId, u64> {
        let (mut had, mut now) = (BTreeMap::new(), 0);
        while now < until {
            let next = shares.first(1, |_| true)[0];
            let us = tasks.iter().find(|(id, _)| *id == next).unwrap().1;
            shares.begins(&next, 1);
            shares.ended(&next, 1, us);
            *had.entry(next).or_default() += us;
            now += us;
        }
        had
    }

    #[test]
    fn accounts_share_equally_and_so_do_the_jobs_of_each() {
        let mut shares = Shares::default();
        shares.add(job(1), 0, 7, 0);
        shares.add(job(2), 0, 8, 0);
        shares.add(job(3), 0, 8, 0);
        let had = run(&mut shares, &[(job(1), 50), (job(2), 10), (job(3), 300)], 100_000);
        let near = |id, want: u64| had[&id].abs_diff(want) <= 600;
        assert!(near(job(1), 50_000) && near(job(2), 25_000) && near(job(3), 25_000), "{had:?}");
    }

    #[test]
    fn who_comes_later_neither_waits_nor_takes_everything() {
        let mut shares = Shares::default();
        shares.add(job(1), 0, 7, 0);
        run(&mut shares, &[(job(1), 50)], 100_000);
        shares.add(job(2), 0, 8, 0);
        let had = run(&mut shares, &[(job(1), 50), (job(2), 50)], 10_000);
        assert!(had[&job(1)].abs_diff(had[&job(2)]) <= 100, "{had:?}");
    }

    #[test]
    fn who_had_nothing_to_run_does_not_take_the_slots_from_others_afterwards() {
        let mut shares = Shares::default();
        shares.add(job(1), 0, 7, 0);
        shares.add(job(2), 0, 7, 0);
        // The second one is first in line all the time.
        for _ in 0..100 {
            shares.begins(&job(1), 1);
            shares.ended(&job(1), 1, OWED);
        }
        let had = run(&mut shares, &[(job(1), OWED / 10), (job(2), OWED / 10)], 20 * OWED);
        assert!(had[&job(2)].abs_diff(had[&job(1)]) <= 2 * OWED, "{had:?}");
    }

    #[test]
    fn a_stream_of_new_jobs_keeps_nobody_waiting_for_ever() {
        // They are of the same account as the old job, or each of a new one.
        for account in [|_| 7, |n| 100 + u64::from(n)] {
            let mut shares = Shares::default();
            shares.add(job(0), 0, 7, 0);
            run(&mut shares, &[(job(0), 300)], 1);
            let is_served = (1..=20).any(|n: u8| {
                shares.add(job(n), 0, account(n), 0);
                let had = run(&mut shares, &[(job(0), 300), (job(n), 20)], 1);
                shares.remove(&job(n));
                had.contains_key(&job(0))
            });
            assert!(is_served);
        }
    }

    #[test]
    fn who_came_first_begins_first() {
        let mut shares = Shares::default();
        let jobs = [5, 2, 9, 1, 7].map(job);
        jobs.iter().for_each(|id| shares.add(*id, 0, 7, 0));
        assert_eq!(shares.first(9, |_| true), jobs);
    }

    #[test]
    fn the_next_slot_is_for_who_has_fewest_and_priority_comes_first() {
        let mut shares = Shares::default();
        shares.add(job(1), 0, 7, 3);
        shares.add(job(2), 0, 8, 0);
        shares.add(job(3), 0, 8, 0);
        shares.add(job(4), -1, 9, 0);
        assert_eq!(shares.first(9, |_| true), [job(2), job(1), job(3), job(4)]);
        (0..4).for_each(|_| shares.begins(&job(2), 1));
        assert_eq!(shares.first(9, |_| true), [job(1), job(3), job(2), job(4)]);
        shares.add(job(4), 1, 9, 0);
        assert_eq!(shares.first(2, |_| true), [job(4), job(1)]);
        (1..5).for_each(|n| shares.remove(&job(n)));
        assert!(
            shares.first(9, |_| true).is_empty()
                && shares.accounts.is_empty()
                && shares.line.is_empty()
        );
    }
}
