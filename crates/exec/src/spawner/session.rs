//! The niceness of the spawner's session. Most kernels share processors equally between sessions, and the niceness of a process counts only
//! within its own (`sched(7)`, "The autogroup feature"). Without this, each slot would get as much as all programs in a person's terminal.

use std::io::ErrorKind;

use rustix::process::getpriority_process;

/// What the kernel has been told.
#[derive(Default)]
pub(super) struct SessionNice {
    told: Option<i32>,
}

impl SessionNice {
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
