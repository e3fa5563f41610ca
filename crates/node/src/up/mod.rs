//! Runs a whole node, from its configuration to its orderly end.

mod kept;
mod member_keys;
mod start;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filch_core::Input;
use filch_exec::EndSignal;
use filch_net::Command;
use filch_types::NodeId;
use tokio::io::AsyncReadExt;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::delivery::Deliveries;
use crate::error::UpError;
use crate::events::Happening;
use crate::http::socket::SocketFiles;
use crate::process::fatal;
use crate::process::shutdown::Down;
use crate::store::data_dir::DataDir;
use crate::store::lent_inputs;
use crate::tools::Tools;

/// Time limit for killed tasks to be handed back after the grace period.
const HAND_BACK: Duration = Duration::from_secs(5);
/// Time limit for killed tasks and their slots to end.
const EXECUTOR: Duration = Duration::from_secs(15);
/// Time limit for other nodes to take note that this one ends.
const FAREWELL: Duration = Duration::from_secs(1);
/// Time that connections of clients get to end by themselves.
const CLIENTS: Duration = Duration::from_millis(500);
/// Time after which a thread for blocking work ends if it has none.
const IDLE_THREAD: Duration = Duration::from_secs(5);
/// Time limit for inputs to be copied whose files were removed.
const RESCUE: Duration = Duration::from_secs(15);

/// Description of a node that is ready.
#[derive(Clone, Debug)]
pub struct Ready {
    /// Public key of the node.
    pub id: NodeId,
    /// Name of the node, for display.
    pub name: String,
    /// Path of the socket of the local API.
    pub socket: PathBuf,
    /// Path of the data directory.
    pub data_dir: PathBuf,
    /// Addresses that other nodes can give to `--bootstrap`.
    pub addresses: Vec<String>,
    /// Number of tasks that run at the same time.
    pub slots: u16,
    /// Duration of the start.
    pub took: Duration,
}

impl std::fmt::Display for Ready {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (id, socket) = (self.id.short(), self.socket.display());
        write!(f, "{} ({id}) is up: {} slots, {socket}", self.name, self.slots)
    }
}

/// Runs a node until it is told to shut down by an [`EndSignal`] or `POST /v1/down`. A
/// signal during the shutdown ends running tasks at once. Blocks. Calls `ready` once, when clients can connect.
/// The process is to end when it returns.
pub fn up(config: Config, ready: impl FnOnce(&Ready)) -> Result<(), UpError> {
    crate::process::huge_pages::small();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .max_blocking_threads(64)
        .thread_keep_alive(IDLE_THREAD)
        .thread_name("filch")
        .enable_all()
        .build()
        .map_err(UpError::thread)?;
    let result = runtime.block_on(async {
        tokio::spawn(keep_a_thread());
        let node = RunningNode::start_with(config, signals).await?;
        tokio::spawn(fatal::without(node.dir.lock_file()));
        ready(&node.ready);
        node.run().await;
        Ok(())
    });
    // tokio ends a thread that still waits for one of its timers with a panic. Such work is of no use any more.
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| match info.payload_as_str() {
        Some(text) if text.contains("it is being shutdown") => tracing::debug!("{info}"),
        _ => usual(info),
    }));
    runtime.shutdown_timeout(Duration::from_millis(200));
    result
}

/// Keeps a thread for blocking work alive. While tasks use up the limit of processes, such work then waits; without one, tokio panics.
async fn keep_a_thread() {
    loop {
        // In a task of its own, so that this loop outlasts such a panic.
        tokio::spawn(async { drop(tokio::task::spawn_blocking(|| ())) });
        tokio::time::sleep(IDLE_THREAD / 3).await;
    }
}

/// Shuts the node down at each [`EndSignal`] that none of its tasks has sent. SIGHUP comes when the terminal closes.
fn signals(down: Down) -> std::io::Result<()> {
    let mut caught = tokio::net::UnixStream::from_std(EndSignal::catch()?)?;
    let mut warned: Option<Instant> = None;
    tokio::spawn(async move {
        while let Some(signal) = caught.read_u8().await.ok().and_then(EndSignal::from_byte) {
            if !signal.of_task {
                // Before the log line: its reader may be gone.
                down.ask(down.asked().then_some(Duration::ZERO));
                tracing::info!(signal = signal.name, "shutting down");
            } else if warned.is_none_or(|at| at.elapsed().as_secs() > 0) {
                warned = Some(Instant::now());
                tracing::warn!(
                    "a task sent {} to this node, which goes on; `filch down` ends a node",
                    signal.name
                );
            }
        }
    });
    Ok(())
}

/// Node that runs in this process.
pub struct RunningNode {
    /// Description of the node.
    pub ready: Ready,
    down: Down,
    tools: Arc<Tools>,
    drained: CancellationToken,
    pump: tokio::task::JoinHandle<()>,
    server: tokio::task::JoinHandle<()>,
    threads: Vec<std::thread::JoinHandle<()>>,
    dir: DataDir,
    socket: SocketFiles,
    deliveries: Arc<Deliveries>,
}

impl RunningNode {
    /// Returns the handle that asks the node to end.
    pub fn down(&self) -> Down {
        self.down.clone()
    }

    /// Runs the node until it is told to end, then ends it in an orderly way.
    pub async fn run(self) {
        self.down.wait().await;
        self.tools.events.tell(Happening::Node(None, filch_api::EventKind::Draining));
        self.tools.inbox.push(Input::Drain);
        tokio::select! {
            () = self.drained.cancelled() => {}
            () = self.down.grace_ends() => tracing::info!("the grace period is over"),
        }
        self.end().await;
    }

    async fn end(self) {
        // End the tasks that still run and hand their results back to the stewards.
        let exec = self.tools.exec.clone();
        within(EXECUTOR, "the executor", move || exec.shutdown(Duration::from_secs(1))).await;
        if tokio::time::timeout(HAND_BACK, self.drained.cancelled()).await.is_err() {
            tracing::warn!(
                "not all tasks could be handed over; this will happen after the next start"
            );
        }
        if tokio::time::timeout(RESCUE, lent_inputs::own_removed(&self.tools)).await.is_err() {
            tracing::warn!("inputs whose files were removed are now only on other nodes");
        }
        // Who does not hear that this node goes on purpose reports it as missing.
        let told = async {
            while matches!(self.tools.driver.read(filch_core::Node::is_introducing).await, Ok(true))
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let _ = tokio::time::timeout(FAREWELL, told).await;
        self.tools.ending.cancel();
        if tokio::time::timeout(CLIENTS, self.server).await.is_err() {
            tracing::debug!("clients were cut off");
        }
        let _ = self.tools.net.command(Command::Shutdown);
        if tokio::time::timeout(HAND_BACK, self.pump).await.is_err() {
            tracing::warn!("the network did not end in time");
        }
        // What is delivered but not noted would be delivered again after the next start.
        let _ = tokio::time::timeout(HAND_BACK, self.deliveries.end()).await;
        self.tools.inbox.stop();
        self.tools.disk.stop();
        within(HAND_BACK, "a thread", move || {
            self.threads.into_iter().for_each(|t| drop(t.join()))
        })
        .await;
        // Release the locks before the socket: when the socket is gone, the next start must succeed.
        drop((self.deliveries, self.tools, self.dir));
        drop(self.socket);
    }
}

/// Runs work that blocks, and waits for it at most `limit`, so that a node that was told to end
/// does end.
async fn within(limit: Duration, what: &str, work: impl FnOnce() + Send + 'static) {
    if tokio::time::timeout(limit, tokio::task::spawn_blocking(work)).await.is_err() {
        tracing::warn!("{what} did not end within {limit:?}; it ends with the process");
    }
}
