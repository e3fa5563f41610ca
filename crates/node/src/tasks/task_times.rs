//! Tells the executor how long tasks usually take, as long as tasks run whose time limit depends on
//! it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::tools::Tools;

/// Time between two looks.
const LOOK: Duration = Duration::from_millis(300);
/// Number of looks without such tasks after which nobody looks any more.
const IDLE: u32 = 20;

/// True while somebody looks.
#[derive(Default)]
pub struct Medians(AtomicBool);

impl Medians {
    /// Begins to look, unless somebody does.
    pub fn follow(self: &Arc<Self>, tools: &Tools) {
        if self.0.swap(true, Ordering::AcqRel) {
            return;
        }
        let (me, exec, driver) = (self.clone(), Arc::downgrade(&tools.exec), tools.driver.clone());
        tools.runtime.spawn(async move {
            let mut idle = 0;
            loop {
                tokio::time::sleep(LOOK).await;
                let Some(exec) = exec.upgrade() else { return };
                let steps = exec.timed_steps();
                idle = if steps.is_empty() { idle + 1 } else { 0 };
                for step @ (job, number) in steps {
                    let Ok(median) = driver.read(move |n| n.median_us(job, number)).await else {
                        return;
                    };
                    if let Some(us) = median {
                        exec.set_median(step, Duration::from_micros(us));
                    }
                }
                if idle > IDLE {
                    me.0.store(false, Ordering::Release);
                    // A task may have begun just now.
                    if exec.timed_steps().is_empty() || me.0.swap(true, Ordering::AcqRel) {
                        return;
                    }
                }
            }
        });
    }
}
