//! Everything about the protocol that a deployment or a simulation may set.

use filch_types::time::Span;
use filch_types::wire::Unfinished;
use filch_types::{MachineId, Resources, StoreId};
use serde::{Deserialize, Serialize};

/// Number of copies of a job whose submit names none, as far as there are nodes.
pub const DEFAULT_COPIES: u8 = 3;

/// Identity, abilities and time limits of a node. Times are safe defaults for a LAN; change them
/// for the whole cluster at once.
#[derive(Clone, Debug)]
pub struct Config {
    /// Store in the node's data directory.
    pub store: StoreId,
    /// Machine that the node runs on.
    pub machine: MachineId,
    /// Grows with every start on the same data directory.
    pub boot: u64,
    /// Name of the node, for people.
    pub name: String,
    /// Tasks at once. 0: keeps jobs, runs nothing.
    pub slots: u16,
    /// Kinds of programs that the node can run (`command`, `handler:NAME`), its labels, and its name.
    pub capabilities: Vec<String>,
    /// What the node has for its tasks. The number of processors is that of the slots.
    pub has: Resources,
    /// Tasks that the last process executed when it died.
    pub unfinished: Vec<Unfinished>,
    /// Copies of a result before it is visible (r), unless fewer replicas exist.
    pub result_copies: u8,
    /// Deleted jobs that the node remembers, beside those whose keepers have not all heard of it.
    pub tombstones: usize,
    /// Time limits and periods.
    pub timing: Timing,
}

/// Periods and time limits of the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timing {
    /// Between heartbeats to peers that share an active job (P8).
    pub beat: Span,
    /// Between probes of other peers.
    pub idle_beat: Span,
    /// A peer that has not answered a probe for so long is believed dead.
    pub dead_after: Span,
    /// The same after its last connection went down.
    pub down_grace: Span,
    /// How long the steward keeps a lease without a heartbeat.
    pub lease: Span,
    /// How long a worker starts tasks after the last acked heartbeat was *sent*: less than `lease`.
    pub lease_worker: Span,
    /// Limit of claims, steals and other small requests: less than `lease`.
    pub request: Span,
    /// Between resends of outbox result batches and of requests to keep a job.
    pub resend: Span,
    /// The first resend, to more members of R, of results that somebody waits for and that took no blobs along: whoever has not acked them by then may be dead.
    pub hedge: Span,
    /// Between anti-entropy rounds with a random replica (P10).
    pub anti_entropy: Span,
    /// Fewer than k live copies for so long start a repair (P12).
    pub repair: Span,
    /// A result batch is sent at the latest so long after its first result.
    pub result_batch_flush: Span,
    /// The same while somebody waits at a terminal.
    pub result_batch_flush_attended: Span,
    /// Work to keep queued ahead per node.
    pub ahead: Span,
    /// Shortest and longest pause of an idle node that found nothing.
    pub quiet_min: Span,
    /// See `quiet_min`.
    pub quiet_max: Span,
    /// The shortest one for parts of divided tasks: a neighbour that has not heard of the job yet remembers nobody.
    pub quiet_parts: Span,
    /// A running part ends itself at the latest so long after it first gave away a part: what a death undoes stays small.
    pub part_gift: Span,
    /// The same after its start.
    pub part_run: Span,
    /// Results of parts are sent at the latest so long after the first of them.
    pub part_flush: Span,
    /// Peers that an idle node asks for a part before it waits to be given one: about as many as it has neighbours, so that whoever runs
    /// something has all its idle neighbours waiting at it.
    pub lifelines: u8,
    /// Of those, so many are asked at a time: lifelines lie sooner, and what comes beyond the first part is there when that one ends.
    pub asks: u8,
    /// Between summaries of an active job.
    pub announce: Span,
    /// Work that one launch should be.
    pub batch: Span,
    /// An owner that cannot reach r replicas for so long pins with the copies there are.
    pub lonely_pin: Span,
    /// A submit whose copies have made no progress for so long is refused, and a node whose disk takes no write for so long falls silent.
    pub submit: Span,
    /// Tasks whose program or directory all nodes lack that are there wait so long for one that is away: a laptop sleeps for a night.
    pub absence: Span,
}

impl Timing {
    /// For clusters of thousands of nodes, where a steward may have as many workers (a heartbeat costs each side some 0.1 ms: every
    /// eight seconds, ten thousand of them are an eighth of a core) and every member's probes go to hundreds of others. What it costs: a
    /// machine that falls silent is missed after half a minute instead of five seconds (a process that dies, as soon as ever; a silent
    /// machine that nobody shares a job with, after some minutes), a steward's successor grants after as long, and what nodes say of
    /// other nodes' jobs is up to half a minute old.
    pub fn large() -> Self {
        Self {
            beat: Span::secs(8),
            idle_beat: Span::secs(300),
            dead_after: Span::secs(20),
            lease: Span::secs(30),
            lease_worker: Span::secs(25),
            // Thousands that find a job's last tasks taken would ask a dozen times each; new work is announced.
            quiet_min: Span::secs(1),
            quiet_max: Span::secs(60),
            announce: Span::secs(30),
            ..Self::default()
        }
    }

    /// Between questions after jobs of which nobody may ever tell this node that they were deleted: six probes or a minute, whichever is
    /// shorter, but no oftener than probes.
    pub(crate) fn seldom(&self) -> Span {
        Span(6 * self.idle_beat.0).min(self.idle_beat.max(Span::secs(60)))
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            beat: Span::secs(1),
            idle_beat: Span::secs(10),
            dead_after: Span::millis(4_500),
            down_grace: Span::millis(700),
            lease: Span::millis(5_500),
            lease_worker: Span::millis(4_500),
            request: Span::secs(3),
            hedge: Span::millis(100),
            resend: Span::secs(3),
            anti_entropy: Span::secs(5),
            repair: Span::secs(300),
            result_batch_flush: Span::secs(2),
            result_batch_flush_attended: Span::millis(100),
            ahead: Span::secs(2),
            quiet_min: Span::millis(20),
            quiet_max: Span::secs(2),
            quiet_parts: Span::millis(2),
            part_gift: Span::millis(50),
            part_run: Span::secs(2),
            part_flush: Span::millis(2),
            lifelines: 16,
            asks: 3,
            announce: Span::secs(2),
            batch: Span::millis(4),
            lonely_pin: Span::secs(8),
            submit: Span::secs(600),
            absence: Span::secs(24 * 3600),
        }
    }
}
