//! Starts the parts of a node in the order in which they need each other.

use std::mem::take;
use std::sync::Arc;
use std::time::Instant;

use filch_core::Node;
use filch_net::{Members, Net, NetConfig, NetEvent};
use filch_types::sign::Ed25519;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::kept::Stores;
use super::member_keys::MemberKeys;
use super::{Ready, RunningNode};
use crate::clock::Clock;
use crate::cluster_key::ClusterKey;
use crate::config::Config;
use crate::delivery::Deliveries;
use crate::driver::dispatch::{Complaints, Dispatch};
use crate::driver::network_events::Pump;
use crate::driver::{Driver, DriverHandle, Inbox};
use crate::error::UpError;
use crate::events::Events;
use crate::http::serve;
use crate::http::{self, App, SharedApp, socket::Sockets};
use crate::members::absent::{self, Missing};
use crate::members::names::Names;
use crate::members::port;
use crate::members::{self, Remembered};
use crate::metrics;
use crate::process::elapsed::{self, Passed};
use crate::process::fatal;
use crate::process::load;
use crate::process::owner::{self, Owner};
use crate::process::rlimits;
use crate::process::shutdown::Down;
use crate::process::stats::Stats;
use crate::store::data_dir::DataDir;
use crate::store::result_batches::ResultBatches;
use crate::store::retention::Keeper;
use crate::store::scrub::{self, Scrub};
use crate::store::{lent_inputs, sweep};
use crate::tasks::failures::Reasons;
use crate::tasks::live_output::Live;
use crate::tools::Tools;
use crate::transfer::facts::Facts;
use crate::transfer::jobs::Jobs;
use crate::transfer::stage::Stager;
use crate::transfer::{Fetcher, OverNetwork, Server};

/// Puts together what most parts of the node use.
fn tools(
    config: &Config,
    kept: &Stores,
    net: Net,
    inbox: Arc<Inbox>,
    stats: Arc<Stats>,
    passed: Passed,
) -> Arc<Tools> {
    let driver = DriverHandle::new(inbox.clone());
    let names = Arc::new(Names::new(driver.clone(), net.id(), &config.name));
    let runtime = tokio::runtime::Handle::current();
    let peers = OverNetwork {
        net: net.clone(),
        driver: driver.clone(),
        names: names.clone(),
        runtime: runtime.clone(),
    };
    let fetcher = Fetcher::new(kept.store.clone(), Arc::new(peers), stats.clone());
    Arc::new(Tools {
        names,
        inbox,
        driver,
        disk: kept.disk.clone(),
        reader: kept.reader.clone(),
        result_batches: Arc::new(ResultBatches::new(kept.reader.clone())),
        store: kept.store.clone(),
        host: kept.host.clone(),
        fetcher: Arc::new(fetcher),
        lists: kept.lists.clone(),
        held: kept.held.clone(),
        spare: Default::default(),
        attending: Default::default(),
        exec: kept.exec.clone(),
        net,
        events: Events::default(),
        stats,
        passed,
        runtime,
        ending: CancellationToken::new(),
    })
}

fn ready(app: &App) -> Ready {
    let config = &app.config;
    Ready {
        id: app.net.id(),
        name: config.name.clone(),
        socket: config.socket.clone(),
        data_dir: config.data_dir.clone(),
        addresses: app.net.addresses(),
        slots: config.slots,
        took: app.started.elapsed(),
    }
}

impl RunningNode {
    /// Starts a node. Returns when clients can connect. Needs a multi-threaded tokio runtime.
    pub async fn start(config: Config) -> Result<Self, UpError> {
        Self::start_with(config, |_| Ok(())).await
    }

    /// Does the same, and calls `listen` before the first task runs and before any client has an answer.
    pub(super) async fn start_with(
        config: Config,
        listen: impl FnOnce(Down) -> std::io::Result<()>,
    ) -> Result<Self, UpError> {
        let started = Instant::now();
        rlimits::raise();
        let mut dir = DataDir::open(&config.data_dir)?;
        let (key, members) = cluster(&config, &dir)?;
        let machine = config.machine.map_or_else(|| dir.machine(), Ok)?;
        let keys = MemberKeys { own: Ed25519::from_secret(&dir.secret), members: members.clone() };
        // Before anything that takes long: a second node learns at once that the socket is taken.
        let (socket, listener) = Sockets::bind(&config.socket, &dir.socket())?;
        let metrics = metrics::serve::bind(config.metrics).await?;

        let (inbox, stats) = (Arc::default(), Arc::default());
        let (mut kept, node) = Stores::open(&config, &mut dir, machine, keys, (&inbox, &stats))?;
        let remembered = Remembered::new(kept.disk.clone(), kept.reader.meta(members::KEY)?);
        let passed = Passed::new(kept.reader.meta(elapsed::KEY)?);
        passed.note(&kept.disk);
        let gone = kept.reader.meta(absent::KEY)?;
        let missing = Arc::new(Missing::new(kept.disk.clone(), passed.clone(), gone));
        let (last, paused) = (kept.reader.meta(port::KEY)?, kept.reader.meta(owner::KEY)?);
        let (net, net_events) =
            start_net(&config, (&dir, &key, members), &remembered, last.as_deref()).await?;
        port::remember(&kept.disk, last.as_deref(), &net.addresses());

        let tools = tools(&config, &kept, net, inbox, stats, passed);
        let deliveries = Deliveries::new(tools.clone())?;
        let keeper = start_keeper(&config, &kept, &tools, &deliveries)?;
        kept.tell_losses(&tools.inbox);
        // Before the core runs, so that heartbeats always know the load.
        let bound = metrics.as_ref().and_then(|m| m.local_addr().ok());
        load::watch(bound, kept.gpu_memory, tools.clone());
        let (drained, down) = (CancellationToken::new(), Down::new(config.grace));
        listen(down.clone()).map_err(UpError::thread)?;
        let core = start_core(node, &kept, &tools, &deliveries, &keeper, drained.clone())?;
        deliveries.resume(take(&mut kept.restored.notes), take(&mut kept.restored.jobs));
        start_upkeep(&config, &kept, &tools)?;
        fatal::vital_task(missing.clone().watch(tools.clone()));
        let owner = Owner::default();
        owner.restore(&tools, paused);
        tools.reader.meta(owner::REMOVED)?.iter().for_each(|_| owner.on_removal(&tools));
        if config.when_idle {
            owner.clone().watch(tools.clone());
        }

        let app = Arc::new(App {
            key,
            config,
            store_id: dir.store,
            machine,
            incoming: dir.incoming(),
            started,
            serves_since: Instant::now(),
            tools: tools.clone(),
            deliveries: deliveries.clone(),
            keeper,
            live: Live { tools: tools.clone(), reasons: Reasons::new(tools.clone()) },
            overviews: Default::default(),
            web: Default::default(),
            remembered,
            missing,
            keeping_members: Default::default(),
            removing: Default::default(),
            strangers: Default::default(),
            identities: Default::default(),
            copying: Default::default(),
            down: down.clone(),
            owner,
        });
        let server = Server::new(kept.store, tools.stats.clone(), kept.lost);
        let pump = fatal::vital_task(Pump { app: app.clone(), server }.run(net_events));
        let ready = ready(&app);
        let server = serve(app, listener, metrics);
        tracing::info!(id = %ready.id, took = ?ready.took, "ready");
        let threads = vec![core, kept.ledger_thread];
        Ok(Self { ready, down, tools, drained, pump, server, threads, dir, socket, deliveries })
    }
}

/// Starts the thread that owns the core, with the parts that carry out its outputs.
fn start_core(
    node: Node,
    kept: &Stores,
    tools: &Arc<Tools>,
    deliveries: &Arc<Deliveries>,
    keeper: &Arc<Keeper>,
    drained: CancellationToken,
) -> Result<std::thread::JoinHandle<()>, UpError> {
    let dispatch = Dispatch {
        tools: tools.clone(),
        facts: Facts::new(tools.clone()),
        jobs: Jobs::new(tools.clone()),
        damage: kept.damage.clone(),
        stager: Stager::new(tools.clone()),
        deliveries: deliveries.clone(),
        keeper: keeper.clone(),
        drained,
        complaints: Complaints::default(),
    };
    let driver = Driver::new(node, tools.inbox.clone(), Clock, dispatch);
    fatal::vital("driver", move || driver.run()).map_err(UpError::thread)
}

/// Starts the keeper, which removes finished jobs, also when the store is full and needs room.
fn start_keeper(
    config: &Config,
    kept: &Stores,
    tools: &Arc<Tools>,
    deliveries: &Arc<Deliveries>,
) -> Result<Arc<Keeper>, UpError> {
    let jobs = kept.restored.jobs.iter().map(|job| job.0);
    let keeper =
        Keeper::new(tools.clone(), deliveries.clone(), (config.keep, config.keep_jobs), jobs)?;
    let (maker, runtime) = (Arc::downgrade(&keeper), tools.runtime.clone());
    tools.store.on_full(Box::new(move |want| {
        // Short blobs are put on the threads of the runtime, too.
        let make = || maker.upgrade().is_some_and(|keeper| runtime.block_on(keeper.needs(want)));
        tokio::task::block_in_place(make)
    }));
    fatal::vital_task(keeper.clone().run());
    Ok(keeper)
}

/// Starts the scrub and the sweep, which check and clean the store while the node runs.
fn start_upkeep(config: &Config, kept: &Stores, tools: &Arc<Tools>) -> Result<(), UpError> {
    if kept.restored.has_lost_facts {
        tokio::spawn(crate::store::restore::forget_loss(tools.clone()));
    }
    if let Some(period) = config.scrub {
        let note = tools.reader.meta(scrub::KEY)?;
        fatal::vital_task(Scrub { tools: tools.clone(), period }.run(note));
    }
    let limit = std::time::Duration::from_micros(config.timing.submit.0);
    fatal::vital_task(crate::store::stall::watch(tools.clone(), config.data_dir.clone(), limit));
    fatal::vital_task(sweep::watch(tools.clone()));
    fatal::vital_task(lent_inputs::watch(tools.clone()));
    Ok(())
}

/// Returns the key of the cluster, and who belongs to it. Who has a key that somebody made by hand is a member; with a key of its own, the
/// node decides who is.
fn cluster(config: &Config, dir: &DataDir) -> Result<(ClusterKey, Arc<Members>), UpError> {
    if config.cluster_key.is_none() {
        dir.found_cluster(&config.name, Clock.wall_ms())?;
    }
    let key = dir.cluster_key(config.cluster_key.as_deref())?;
    let members = dir.members(&key)?;
    Ok((key, Arc::new(members)))
}

async fn start_net(
    config: &Config,
    (dir, key, members): (&DataDir, &ClusterKey, Arc<Members>),
    remembered: &Remembered,
    last_port: Option<&[u8]>,
) -> Result<(Net, mpsc::Receiver<NetEvent>), UpError> {
    let mut net = NetConfig::new(dir.secret, *key.as_bytes());
    net.members = members;
    net.limits.strangers = rlimits::places(8);
    net.limits.connections = rlimits::places(4) as u32;
    net.mdns = config.mdns;
    net.bootstrap = config.bootstrap.clone();
    net.remembered = remembered.all();
    if let Some(listen) = last_port.and_then(|note| port::again(&config.listen, note)) {
        net.listen = listen;
        match filch_net::start(net.clone()).await {
            Err(filch_net::NetError::Listen { why, .. }) => {
                tracing::info!(
                    why,
                    "the port of the last start is in use; the system chooses another one"
                )
            }
            result => return Ok(result?),
        }
    }
    net.listen = config.listen.clone();
    Ok(filch_net::start(net).await?)
}

fn serve(
    app: SharedApp,
    listener: Sockets,
    metrics: Option<TcpListener>,
) -> tokio::task::JoinHandle<()> {
    if let Some(listener) = metrics {
        metrics::serve::serve(app.clone(), listener);
    }
    let ending = app.ending.clone();
    let router = http::router(app);
    let brief = Some(http::brief::only(router.clone()));
    fatal::vital_task(serve::serve(listener, rlimits::places(4), router, brief, ending))
}
