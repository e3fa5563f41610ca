//! The niceness of the spawner's session. Most kernels share processors equally between sessions, and the niceness of a process counts only
//! within its own (`sched(7)`, "The autogroup feature"). Without this, each slot would get as much as all programs in a person's terminal.

use std::io::{ErrorKind, Write};
use std::time::Duration;

use rustix::process::getpriority_process;

/// What the kernel has been told.
#[derive(Default)]
pub(super) struct SessionNice {
    told: Option<i32>,
}

/// Gives the session of a spawner the lowest priority, until that [forgets](SessionNice::forget) what it has told. Does not block.
pub(crate) fn lower_session(spawner: u32) {
    // The kernel takes ten such changes a second.
    const TRIES: u32 = 600;
    let Ok(mut file) =
        std::fs::File::options().write(true).open(format!("/proc/{spawner}/autogroup"))
    else {
        return;
    };
    let mut is_early = move || file.write(b"19").is_err_and(|e| e.kind() == ErrorKind::WouldBlock);
    if is_early() {
        let again = move || {
            (0..TRIES).all(|_| {
                std::thread::sleep(Duration::from_millis(100));
                is_early()
            })
        };
        let _ = std::thread::Builder::new().name("lower".into()).spawn(again);
    }
}

impl SessionNice {
    /// Notes that the node may have set another niceness.
    pub(super) fn forget(&mut self) {
        self.told = None;
    }

    /// Sets the niceness to that of this process and `more`. Call it again later: the kernel takes ten such changes a second from all who are not root.
    pub(super) fn set(&mut self, more: i32) {
        let nice = (getpriority_process(None).unwrap_or(0) + more).clamp(0, 19);
        if self.told == Some(nice) {
            return;
        }
        let written = std::fs::write("/proc/self/autogroup", nice.to_string());
        // Other errors stay, such as that of a kernel without this.
        if !written.is_err_and(|e| e.kind() == ErrorKind::WouldBlock) {
            self.told = Some(nice);
        }
    }
}
