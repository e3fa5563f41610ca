//! Room for tasks on this node: processors, memory, GPUs and other resources. Nothing is promised twice.

use std::collections::BTreeMap;

use filch_types::{JobId, Resources};

/// Hundredths of a whole GPU.
const WHOLE: u32 = 100;

/// What a launch has besides its slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Extra {
    /// Further slots, one for each further processor.
    pub slots: Vec<usize>,
    /// Numbers of its GPUs.
    pub gpus: Vec<u16>,
    /// What each of its tasks needs.
    pub needs: Resources,
}

impl Extra {
    /// Returns whether this has GPUs or named resources, which a worker keeps between its tasks.
    pub fn is_scarce(&self) -> bool {
        !self.gpus.is_empty() || !self.needs.named.is_empty()
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Room {
    has: Resources,
    free: Resources,
    /// Free hundredths of each GPU.
    gpus: Vec<u32>,
    /// Workers with GPUs or named resources that may still be there, by their slots, each with its last job. To give these to another process
    /// ends the worker, whose start may take minutes.
    warm: BTreeMap<usize, (JobId, Extra)>,
}

impl Room {
    /// Creates the room of a node that has these resources.
    pub fn new(has: Resources) -> Self {
        let gpus = vec![WHOLE; (has.gpu_percent / WHOLE) as usize];
        Self { free: has.clone(), has, gpus, warm: BTreeMap::new() }
    }

    /// Returns everything that the node has.
    pub fn has(&self) -> &Resources {
        &self.has
    }
    /// Returns whether a task with these needs fits if nothing else runs.
    pub fn could_hold(&self, needs: &Resources, others_use: u64) -> bool {
        let most = self.has.memory.saturating_sub(others_use);
        needs.memory <= most && needs.short_of(&self.has).is_none()
    }

    /// Returns what a task with these needs gets if it can start now. `others` are the slots without work besides its own, `others_use` are the
    /// bytes of memory that other programs have, and `kept` what must stay free for a task that waits.
    pub fn find(
        &self,
        needs: &Resources,
        others: &[usize],
        others_use: u64,
        kept: Option<&Resources>,
    ) -> Option<Extra> {
        let mut free = self.free.clone();
        free.cpus = u16::try_from(others.len() + 1).unwrap_or(u16::MAX);
        free.memory = free.memory.saturating_sub(others_use);
        if needs.short_of(&free).is_some() {
            return None;
        }
        if let Some(kept) = kept {
            free.take(needs);
            let takes = |short: &str| match short {
                "cpus" => true,
                "memory" => needs.memory > 0,
                "gpu_percent" => needs.gpu_percent > 0,
                name => needs.named.contains_key(name),
            };
            if kept.all_short_of(&free).any(|short| takes(&short.resource)) {
                return None;
            }
        }
        let slots = others.get(..usize::from(needs.cpus.max(1)) - 1)?.to_vec();
        Some(Extra { slots, gpus: self.find_gpus(needs.gpu_percent)?, needs: needs.clone() })
    }

    /// Returns GPUs of which so many hundredths are free: for a part of one the fullest that has room. Among equals, those without a
    /// worker come first.
    fn find_gpus(&self, percent: u32) -> Option<Vec<u16>> {
        if percent == 0 {
            return Some(Vec::new());
        }
        let mut free: Vec<_> = (0..).zip(self.gpus.iter().copied()).collect();
        free.sort_by_key(|(n, _)| self.warm.values().any(|(_, warm)| warm.gpus.contains(n)));
        let free = free.into_iter();
        match percent {
            1..WHOLE => free
                .filter(|(_, free)| *free >= percent)
                .min_by_key(|(_, free)| *free)
                .map(|(n, _)| vec![n]),
            _ => {
                let wanted = percent.div_ceil(WHOLE) as usize;
                let whole = free.filter(|(_, free)| *free == WHOLE).map(|(n, _)| n).take(wanted);
                Some(whole.collect::<Vec<_>>()).filter(|gpus| gpus.len() == wanted)
            }
        }
    }

    /// Returns one of the `idle` slots whose worker has had the same needs, if possible for this job, with its GPUs, if those are free.
    pub fn warm(&self, job: JobId, needs: &Resources, idle: &[usize]) -> Option<(usize, &[u16])> {
        let part = needs.gpu_percent.min(WHOLE);
        let fits = |slot: &usize, warm: &Extra| {
            let is_free =
                |n: &u16| self.gpus.get(usize::from(*n)).is_some_and(|free| *free >= part);
            idle.contains(slot) && warm.needs == *needs && warm.gpus.iter().all(is_free)
        };
        let all = self.warm.iter().filter(|(slot, (_, warm))| fits(slot, warm));
        let (slot, (_, warm)) = all.min_by_key(|(_, (last, _))| *last != job)?;
        Some((*slot, &warm.gpus))
    }

    /// Notes a launch in a slot, with its job if that needs a worker.
    pub fn note_worker(&mut self, slot: usize, job: Option<JobId>, extra: Option<&Extra>) {
        let whole = extra.filter(|extra| extra.needs.gpu_percent >= WHOLE);
        if let Some(taken) = whole {
            self.warm.retain(|_, (_, warm)| !warm.gpus.iter().any(|n| taken.gpus.contains(n)));
        }
        let Some(job) = job else { return };
        match extra.filter(|extra| extra.is_scarce()) {
            Some(extra) => self.warm.insert(slot, (job, extra.clone())),
            None => self.warm.remove(&slot),
        };
    }

    /// Takes what a launch gets.
    pub fn take(&mut self, extra: &Extra) {
        self.free.take(&extra.needs);
        let part = extra.needs.gpu_percent.min(WHOLE);
        extra.gpus.iter().for_each(|n| self.gpus[usize::from(*n)] -= part);
    }

    /// Gives back what a launch had.
    pub fn give_back(&mut self, extra: &Extra) {
        self.free.give_back(&extra.needs);
        let part = extra.needs.gpu_percent.min(WHOLE);
        extra.gpus.iter().for_each(|n| self.gpus[usize::from(*n)] += part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_keeps_its_slot_and_its_gpu_while_others_are_free() {
        let (mut room, job) = (Room::new(gpus(200)), JobId([1; 32]));
        let first = room.find(&gpus(100), &[], 0, None).unwrap();
        room.note_worker(2, Some(job), Some(&first));
        assert_eq!(room.find(&gpus(100), &[], 0, None).unwrap().gpus, [1]);
        assert_eq!(room.warm(JobId([2; 32]), &gpus(100), &[0, 2]), Some((2, &[0][..])));
        assert_eq!(room.warm(job, &gpus(100), &[0, 1]), None, "its slot is busy");
        room.note_worker(0, None, Some(&first));
        assert_eq!(room.warm(job, &gpus(100), &[2]), None, "a command has had its GPU");
    }

    fn gpus(gpu_percent: u32) -> Resources {
        Resources { gpu_percent, ..Resources::default() }
    }

    #[test]
    fn halves_share_a_gpu_and_whole_ones_do_not() {
        let mut room = Room::new(Resources { cpus: 8, ..gpus(200) });
        let mut start = |percent| {
            let found = room.find(&gpus(percent), &[1, 2, 3], 0, None);
            found.inspect(|extra| room.take(extra))
        };
        let first = start(50).unwrap();
        assert_eq!((first.gpus.clone(), start(50).unwrap().gpus), (vec![0], vec![0]));
        assert_eq!(start(100).unwrap().gpus, [1]);
        assert_eq!((start(100), start(1)), (None, None));
        room.give_back(&first);
        assert_eq!(room.find(&gpus(100), &[], 0, None), None, "only a half is free");
        assert_eq!(room.find(&gpus(50), &[], 0, None).unwrap().gpus, [0]);
    }

    #[test]
    fn memory_of_other_programs_is_not_free() {
        let mut room = Room::new(Resources { cpus: 8, memory: 16, ..Resources::default() });
        let needs = Resources { memory: 6, ..Resources::default() };
        let extra = room.find(&needs, &[], 0, None).unwrap();
        assert_eq!(room.find(&needs, &[], 11, None), None);
        room.take(&extra);
        assert!(room.find(&needs, &[], 4, None).is_some());
        assert_eq!(room.find(&needs, &[], 5, None), None);
    }

    #[test]
    fn small_tasks_leave_what_a_large_one_waits_for() {
        let mut room = Room::new(Resources { cpus: 4, ..gpus(100) });
        let gpu = room.find(&gpus(100), &[1, 2, 3], 0, None).unwrap();
        room.take(&gpu);
        let (plain, waits) = (Resources::default(), Resources { cpus: 2, ..gpus(100) });
        let small = room.find(&plain, &[2, 3], 0, Some(&waits)).expect("two are left for it");
        room.take(&small);
        assert_eq!(room.find(&plain, &[3], 0, Some(&waits)), None);
        assert!(room.find(&plain, &[3], 0, None).is_some());
    }
}
