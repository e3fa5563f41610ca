//! Reads the umask of this process.

use filch_types::Mode;

/// Returns the umask of this process, for [`SubmitRequest::umask`](filch_api::job::SubmitRequest).
/// Returns 0022 if the system does not tell it.
pub fn umask() -> Mode {
    // The system call would also change the umask, for all threads.
    let status = std::fs::read("/proc/self/status").unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let line = status.lines().find_map(|l| l.strip_prefix("Umask:"));
    line.and_then(|digits| digits.trim().parse().ok()).unwrap_or(Mode::from(0o022))
}
