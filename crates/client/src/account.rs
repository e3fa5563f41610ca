//! Whoever pays for a job with a share of the cluster.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

/// Returns the account of jobs that this process submits: its user. The calls of a program have their own, so that nobody waits behind a
/// program that makes many.
pub fn account(calls: bool) -> String {
    let named = ["USER", "LOGNAME"].into_iter().filter_map(|name| std::env::var(name).ok());
    let user = named.into_iter().find(|name| !name.is_empty()).unwrap_or_default();
    let user = user.get(..user.floor_char_boundary(100)).unwrap_or_default();
    // Programs in containers have the same numbers, and a forked process has the random one of its parent.
    static RANDOM: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(()));
    if calls { format!("{user} {} {:x}", std::process::id(), *RANDOM) } else { user.to_owned() }
}
