//! Runs tasks: programs of the host and functions of the node, one at a time per slot.
//!
//! [`Exec`] has one long-lived thread per slot. A batch of consecutive tasks runs there one after another, and comes back
//! as grouped [`Report`]s. What can run is a registry of [`Executor`]s, so that slots and
//! batches stay as they are for a new kind of task.
//!
//! # What a command task gets
//! - A private, empty directory (mode 0700) as its working directory, its declared inputs in it, and the directories that
//!   its declared outputs go to. A second private directory for temporary files. Both are gone after the attempt.
//! - Its program without a shell, stdin from `/dev/null`, stdout and stderr into pipes that are copied to files, signals at their defaults, umask
//!   022, a session without a terminal.
//! - This environment and nothing else: `PATH` (of the node), `HOME` and `FILCH_DIR` (its directory), `PWD`, `TMPDIR`,
//!   `LC_CTYPE=C.UTF-8` (unless the job sets `LANG`), `TZ=UTC`, the node's own list of GPUs if it has one, `PYTHONDONTWRITEBYTECODE=1` if all its changes are outputs; over that, what the job sets; over that:
//!   - `FILCH_JOB`: the job's id in hex
//!   - `FILCH_TASK`: the task's index in the job, from 0
//!   - `FILCH_INDEX`: in an array, the task's *value* (`--array 1-1000` gives 1 to 1000); otherwise its number among
//!     the tasks of its command or step, from 0
//!   - `FILCH_ATTEMPT`: unique for each attempt at the task
//!   - `FILCH_NODE`: the name of the node; `FILCH_SLOT`: the slot on it, from 0; `FILCH_CPUS`: processors for the task
//!   - `PARALLEL_SEQ` and `PARALLEL_JOBSLOT`: the placeholders `{#}` and `{%}`, for scripts written for GNU parallel
//!
//! # How it ends
//! When the program has ended well, processes that it left behind are waited for as long as one of them has a declared output, or the
//! task's stdout or stderr, open for writing; then they are killed, wherever they hid, daemons at once. Only after the last one is dead
//! are the declared outputs collected, and only if the program ended with 0: plain files reached without any symbolic link, whatever
//! their rights. At its time limit, or when it is stopped, the whole tree gets TERM and after the grace period KILL. The exit code is
//! the program's; 127 if there is no such program, also in a pipe of a line of shell; 126 if it cannot be executed. All that was
//! printed is kept in every case.
//!
//! A task that this node cannot run, or whose output it cannot keep (a full disk, no processes left), fails with `Cause::Fault`; one that
//! is stopped, or whose input is not here, comes back as [`Report::Bounced`].

mod batch;
mod changed;
mod collect;
mod command;
mod config;
mod control;
mod declared;
mod dirs;
mod divisible;
mod executor;
mod executor_pool;
mod function;
mod groups;
mod handle;
mod host;
mod journal;
mod live;
mod lock;
mod memory;
mod mounts;
mod orphans;
mod output_capture;
mod outputs;
mod pattern;
mod procs;
mod report_thread;
mod result_buffer;
mod scarce;
mod shortage;
mod signals;
mod slot;
mod slot_history;
mod spawner;
mod stage_inputs;
mod stop;
mod stopped;
mod task;
mod times;
pub mod tree;
mod worker;

pub use batch::{Batch, Fed, LiveStream, Report, Running};
pub use config::{ExecConfig, ExecError, Gpus, tasks_path};
pub use declared::{CheckError, Checker, Declared, FAILED, UNDECLARED, is_hidden};
pub use dirs::{OWN_MARK, remove_tree};
pub use executor::{Attempt, Executor, Fault, Runner, SlotInfo, Verdict};
pub use executor_pool::Exec;
pub use filch_functions::{Divisible, DivisibleKind, Kinds, Progress, Reduce, Uts};
pub use function::{Function, FunctionCx, Functions};
pub use host::{Host, HostError};
pub use live::LivePiece;
pub use memory::{Memory, MemorySource};
pub use pattern::like_output;
pub use procs::{memory_of_children, terminals_of_children, ticks_of_family};
pub use signals::EndSignal;
pub use spawner::{boot_id, spawner_main};
pub use times::StepKey;
