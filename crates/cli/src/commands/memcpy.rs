//! Avoids slow copies of memory. Before version 2.40, glibc copies with `rep movsb` on processors of AMD from Zen 3 on, where that is several
//! times as slow between addresses that differ by a few bytes within their pages (glibc's bug 30994). Each header on the way to another node
//! causes such a difference: a large file took a fifth longer.

use std::io::Read;
use std::os::unix::process::CommandExt;

/// Settings of glibc, which it reads only when a program starts.
const TUNABLES: (&str, &str) = ("GLIBC_TUNABLES", "glibc.cpu.x86_rep_movsb_threshold=0x40000000");
/// Marks the second start. glibc removes its own variable from programs with special rights.
const MARK: &str = "FILCH_RESTARTED";

/// Starts this program again in the same process with a setting against that, if the machine needs it and nobody has given one.
/// Call it before the program has read or started anything. Returns if it is not needed or not possible. Tasks do not get the setting.
pub(super) fn restart_with_quick_copies() {
    let is_set = [TUNABLES.0, MARK].iter().any(|name| std::env::var_os(name).is_some());
    if is_set || !cfg!(all(target_env = "gnu", target_arch = "x86_64")) || !is_amd() {
        return;
    }
    let mut args = std::env::args_os();
    if let (Ok(program), Some(name)) = (std::env::current_exe(), args.next()) {
        let mut again = std::process::Command::new(program);
        let _ = again.arg0(name).args(args).envs([TUNABLES, (MARK, "1")]).exec();
        // That has ended Rust's way with closed pipes, even though it failed.
        // SAFETY: this installs no handler.
        unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
    }
}

fn is_amd() -> bool {
    let mut start = String::new();
    let read =
        std::fs::File::open("/proc/cpuinfo").and_then(|f| f.take(64).read_to_string(&mut start));
    read.is_ok() && start.contains("AuthenticAMD")
}
