//! Settings that change the periods and time limits of the protocol, written as `1s` or `250ms`.

use std::time::Duration;

use filch_core::Timing;
use filch_types::time::Span;
use serde::Deserialize;

use super::value;
use crate::error::UpError;

macro_rules! timing {
    ($($(#[doc = $doc:literal])* $field:ident,)*) => {
        /// Changes to `filch_core::Timing`. All nodes of a cluster must have the same.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct TimingSettings { $($(#[doc = $doc])* pub $field: Option<String>,)* }

        impl TimingSettings {
            /// Returns all keys with their defaults and descriptions. `docs/configuration.md` is
            /// generated from this.
            pub fn keys() -> Vec<(&'static str, Duration, &'static str)> {
                let t = Timing::default();
                vec![$((stringify!($field), Duration::from_micros(t.$field.0), concat!($($doc),*))),*]
            }

            /// Sets the given values in `t` and checks that all of them fit together.
            pub(super) fn apply(&self, t: &mut Timing) -> Result<(), UpError> {
                $(if let Some(text) = &self.$field {
                    t.$field = span(stringify!($field), text)?;
                })*
                check(t)
            }
        }
    };
}

timing!(
    /// Between heartbeats to nodes that share an active job.
    beat,
    /// Between probes of other nodes.
    idle_beat,
    /// A node that has not answered a probe for this long is taken for dead.
    dead_after,
    /// How long tasks stay with a node that sends no heartbeat.
    lease,
    /// How long a node starts tasks after the last heartbeat that was answered. Shorter than `lease`.
    lease_worker,
    /// Time limit of a request between nodes. Shorter than `lease`.
    request,
    /// Too few copies of a job for this long make another node keep it.
    repair,
    /// Results become final with fewer copies when the other nodes have been gone for this long.
    lonely_pin,
    /// Tasks whose program or directory is missing on all nodes that are there wait this long for one that is away. So do failures on a node that was away and has met no other keeper since, and many in a row on one whose fellow keepers have all fallen silent. After damage to its database, a node waits this long for the keepers of its jobs before it makes results final.
    absence,
    /// A submit whose copies make no progress for this time ends with an error. Its job runs all the same. A node whose disk takes no write for this time leaves its tasks to others.
    submit,
);

fn span(key: &'static str, text: &str) -> Result<Span, UpError> {
    let d = duration(key, text)?;
    u64::try_from(d.as_micros()).map(Span).map_err(|_| value(key, text, "too long"))
}

/// Reads a duration such as `1s` or `250ms`.
pub(super) fn duration(key: &'static str, text: &str) -> Result<Duration, UpError> {
    let d = humantime::parse_duration(text)
        .map_err(|e| value(key, text, format!("{e}; write it as 250ms or 2s")))?;
    if d > Duration::from_secs(7 * 86_400) {
        return Err(value(key, text, "longer than a week"));
    }
    Ok(d)
}

/// Checks that the periods are in the order that the protocol needs (P8): otherwise leases would
/// overlap.
fn check(t: &Timing) -> Result<(), UpError> {
    let text = |s: Span| format!("{}ms", s.as_millis());
    for (key, span) in [("beat", t.beat), ("lease", t.lease), ("request", t.request)] {
        if span.0 == 0 {
            return Err(value(key, "0s", "must be longer than 0"));
        }
    }
    for (key, span, longer, than) in [
        ("lease_worker", t.lease_worker, "lease", t.lease),
        ("request", t.request, "lease", t.lease),
        ("beat", t.beat, "lease_worker", t.lease_worker),
    ] {
        if span >= than {
            let what = format!("must be shorter than `{longer}`, {}", text(than));
            return Err(value(key, &text(span), what));
        }
    }
    Ok(())
}
