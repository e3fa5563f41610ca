//! Limits that concern two nodes or a user, in one place.

/// Maximum number of tasks in a job.
pub const MAX_TASKS: u32 = 10_000_000;
/// Maximum number of steps in a job.
pub const MAX_STEPS: usize = 256;
/// Maximum number of dependencies of a step.
pub const MAX_EDGES: usize = 64;
/// Maximum number of other jobs that a job waits for.
pub const MAX_AFTER: usize = 1024;
/// Maximum length of an encoded manifest.
pub const MAX_MANIFEST: usize = 128 * 1024;
/// Maximum length of an encoded fact.
pub const MAX_FACT: usize = 160 * 1024;
/// Maximum length of a frame on the wire.
pub const MAX_FRAME: usize = 256 * 1024;
/// Bytes of content that a sender puts into a frame. The rest is room for framing.
pub const FRAME_BUDGET: usize = 224 * 1024;
/// Maximum length of a job summary in gossip.
pub const MAX_SUMMARY: usize = 1024;
/// Maximum number of replicas of a job, those added by repair included (P12).
pub const MAX_REPLICAS: usize = 8;
/// Maximum length of an output that is part of the result. Longer ones become blobs.
pub const INLINE_OUTPUT: usize = 4096;
/// Maximum total length of such outputs in one result. Further ones become blobs, however short.
pub const INLINE_RESULT: usize = 16 * 1024;
/// Maximum number of runs in a result batch.
pub const MAX_RESULT_BATCH_RUNS: usize = 256;
/// Encoded length at which a result batch is closed.
pub const RESULT_BATCH_BYTES: usize = 96 * 1024;
/// Maximum number of runs in a pin.
pub const MAX_PIN_RUNS: usize = 1024;
/// Maximum number of arguments of a command.
pub const MAX_ARGV: usize = 4096;
/// Maximum length of a value or path.
pub const MAX_TEXT: usize = 64 * 1024;
/// Maximum length of a path inside a task's directory.
pub const MAX_PATH: usize = 4096;
/// Maximum number of input files, and of output files, of a task.
pub const MAX_FILES: usize = 4096;
/// Maximum number of files, directories and links in a packed directory.
pub const MAX_TREE: usize = 100_000;
/// Depth of directories in a packed directory.
pub const MAX_TREE_DEPTH: usize = 100;
/// Retries that a job may ask for.
pub const MAX_RETRIES: u16 = 200;
/// Number of tasks that a node says it executed when its last process died.
pub const MAX_UNFINISHED: usize = 1024;
/// Times that a task may crash its node before the task counts as failed (P14).
pub const CRASH_BUDGET: u32 = 4;
/// Number of attempts at a task that can fail because of their node. After that the task counts as
/// failed.
pub const FAULT_BUDGET: usize = 5;
/// Number of times that a task may move between queues.
pub const MAX_HOPS: u8 = 12;
/// Tasks of one job that may execute twice at a time because the first attempt is slow.
pub const MAX_COPIES: u64 = 256;
/// Ranges of one job for which one steward may ever start second attempts.
pub const MAX_COPIES_EVER: usize = 4096;
/// Maximum number of failures of one job that a worker keeps until it is clear that they are not
/// its own fault.
pub const MAX_OPEN_FAILURES: usize = 512;
/// Bytes of the reason that a worker gives for its failures.
pub const MAX_REASON: usize = 200;
/// Nodes that a summary names as excluded from its job.
pub const MAX_EXCLUDED_TOLD: usize = 2;
/// Bytes of the reason that a summary gives for each excluded node.
pub const MAX_REASON_TOLD: usize = 80;
/// Maximum number of ranges that a node holds of all jobs. At this limit it claims no more.
pub const MAX_HELD_RUNS: usize = 3000;
/// Maximum number of ranges of free tasks that a steward tells the next one.
pub const MAX_HANDED_RUNS: usize = 4096;
/// Maximum number of ranges in a grant or steal.
pub const MAX_GRANT_RUNS: usize = 64;
/// Number of times that the tasks of a step change from one large input to another.
pub const MAX_SHARED_RUNS: usize = 2000;
/// Peers that a node remembers.
pub const MAX_PEERS: usize = 16_384;
/// Jobs that a node remembers, without tombstones.
pub const MAX_JOBS: usize = 100_000;
/// Maximum number of jobs in a heartbeat.
pub const MAX_BEAT_JOBS: usize = 128;
/// Maximum length of the name of a job, step or node.
pub const MAX_NAME: usize = 200;
/// Addresses that a peer may report of itself.
pub const MAX_ADDRS: usize = 16;
/// Maximum number of components of a divisible task's tally.
pub const MAX_TALLY: usize = 16;
/// Bytes of the remaining work of a divisible task or of a part of it.
pub const MAX_PART: usize = 1024 * 1024;
/// Parts that one result of a divisible task names. A task that gave away so many ends itself.
pub const MAX_CHILDREN: usize = 64;
/// Approximate number of bytes of parts inside one result of a divisible task. Beyond it the task
/// ends itself.
pub const CHILDREN_BYTES: usize = 64 * 1024;
/// Maximum number of results of divisible tasks in a fact.
pub const MAX_PART_RESULTS: usize = 64;
/// Parts of divisible tasks that one node holds of all jobs. Beyond it gifts are dropped, and their
/// steward grants them to other nodes.
pub const MAX_HELD_PARTS: usize = 256;
/// Parts of divisible tasks in one grant or gift.
pub const MAX_GRANT_PARTS: usize = 16;
/// Maximum number of peers that may wait at a node for work.
pub const MAX_LIFELINES: usize = 256;
/// Maximum number of lost attempts in a fact.
pub const MAX_LOST: usize = 4096;

/// Minimum number of bits of a fact id that select its bucket when fact sets are compared.
pub const MIN_BUCKET_BITS: u32 = 8;
/// Maximum number of these bits, for 40 KiB of buckets in a request.
pub const MAX_BUCKET_BITS: u32 = 12;
/// Longest time that a person can mean, about a million years. A clock can add it without an overflow.
pub const MAX_TIME: std::time::Duration = std::time::Duration::from_secs(1 << 45);
