//! Keeps the machine from running out of memory: before that happens, the large task that began last ends, and runs again where there is
//! room. Otherwise the machine would swap until nobody can use it, or the kernel would choose a process of somebody else.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use filch_types::Load;

use crate::memory::{Memory, MemorySource};
use crate::slot::Slot;

/// Time between two looks while tasks run, while none does, and after a task was ended.
const PAUSES: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_secs(1), Duration::from_millis(500)];
/// Bytes from which on a task is worth ending.
const LARGE: u64 = 50 << 20;

/// Looks after the memory until the other end of the channel is gone.
pub(crate) fn watch(slots: &[Arc<Slot>], memory: &MemorySource, closed: &Receiver<()>) {
    let [busy, idle, after] = PAUSES;
    let mut pause = idle;
    while closed.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        pause = match slots.iter().any(|slot| slot.running().is_some()) {
            false => idle,
            true if memory.look().into_iter().any(is_short) && end_one(slots) => after,
            true => busy,
        };
    }
}

/// Returns a size for people, like `5.1 GB` or `60 MB`: in powers of 1024, as memory is sold.
pub(crate) fn size(bytes: u64) -> String {
    match bytes >> 20 {
        mb if mb < 1000 => format!("{mb} MB"),
        _ => format!("{:.1} GB", bytes as f64 / f64::from(1 << 30)),
    }
}

/// Returns whether less memory is free than should be.
fn is_short(Memory { all, free }: Memory) -> bool {
    free < Load::memory_kept_free(all)
}

/// Ends the task that began last among those with much memory, and idle workers: they may keep a model. Returns false if none has much.
fn end_one(slots: &[Arc<Slot>]) -> bool {
    let all: Vec<_> = slots.iter().filter_map(|slot| Some((slot, slot.weigh()?))).collect();
    let most = all.iter().map(|(_, (_, bytes))| *bytes).max().unwrap_or(0);
    let large = all.into_iter().filter(|(_, (_, bytes))| *bytes >= (most / 2).max(LARGE));
    let Some((last, (_, bytes))) = large.max_by_key(|(_, (began, _))| *began) else { return false };
    slots.iter().for_each(|slot| slot.shed());
    last.outgrows(bytes);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_short_before_it_runs_out() {
        let short = |all: u64, free: u64| is_short(Memory { all: all << 30, free: free << 20 });
        assert!(short(16, 900) && !short(16, 1100), "a sixteenth of 16 GiB");
        assert!(short(1, 150) && !short(1, 250) && !short(256, 3000));
    }
}
