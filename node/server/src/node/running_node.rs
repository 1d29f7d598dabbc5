//! A running node in this process: its parts, its start, and its shutdown.

use std::{sync::Arc, time::Duration};

use evener_api::internal::{Handlers, security_risks};
use evener_cluster::{Cluster, Config, StartError, error::StartRefusal};
use futures::future::BoxFuture;
use tokio::{task::JoinHandle, time::timeout};

use super::{
    client_listener::ClientListener,
    definitions::Definitions,
    environment::{self, Environment, config, not_opened, set_storage},
    layout::Layout,
};
use crate::{
    actors::Actors,
    api::Security,
    codes,
    delivery::NodeServices,
    engine::{
        Engine, EngineCell, Monitor, Permissions, audit_erasures, log_moves, measure_paces, report_system_events,
        segments_wanted, take_samples, watch_unowned,
    },
    error::ApiError,
    handler::Runner,
    metrics::Metrics,
    model::start::CreateRequest,
    object_storage::Bucket,
    process::{open_files, thread_progress::ThreadProgress, threads::Threads},
    runners::remote::RemoteWorkers,
    security::{Duties, Setup},
    settings::{OperatingSettings, SecuritySettings, Settings, Size, Value},
    status::StatusBoard,
    text::describe::time_text,
};

/// How long a starting node waits for its promotion to a voter, if one is due.
const PROMOTION_WAIT: Duration = Duration::from_secs(30);
/// How long a node that starts with TLS for the first time waits until its key and an admin token are in the log.
const REGISTRATION_WAIT: Duration = Duration::from_secs(10);
/// The time that actors need to stop, in addition to waiting for handlers.
const DRAIN_MARGIN: Duration = Duration::from_secs(2);

/// A running node. If it has its own threads, dropping it is equivalent to killing its process.
pub struct RunningNode {
    /// Its member of the cluster.
    pub cluster: Cluster,
    /// The engine that answers requests.
    pub engine: Engine,
    /// Its name.
    pub name: String,
    /// The listener for clients, if any.
    pub listener: Option<ClientListener>,
    /// Its actors.
    pub actors: Actors,
    /// The tasks that watch for blocked handlers and for segments without an owner, and that inform applications.
    watching: Vec<JoinHandle<()>>,
    /// None if everything runs on one runtime, whose time may be simulated.
    progress: Option<JoinHandle<()>>,
    drain_wait: Duration,
    /// The last field, so that the other fields are dropped first.
    _threads: [Threads; 3],
}

/// Assembles a node and starts it. The future is boxed so that the node is compiled here, not in the calling crate.
#[inline(never)]
pub fn start(
    settings: (Settings, SecuritySettings, OperatingSettings),
    standalone: bool,
    environment: Option<Environment>,
    bucket: Option<Arc<dyn Bucket>>,
    contexts: Vec<(String, Vec<String>)>,
    embedded: Vec<(CreateRequest, Arc<dyn Runner>)>,
) -> BoxFuture<'static, Result<RunningNode, ApiError>> {
    Box::pin(assemble(settings, standalone, environment, bucket, contexts, embedded))
}

async fn assemble(
    (settings, security, operating): (Settings, SecuritySettings, OperatingSettings),
    standalone: bool,
    environment: Option<Environment>,
    bucket: Option<Arc<dyn Bucket>>,
    contexts: Vec<(String, Vec<String>)>,
    embedded: Vec<(CreateRequest, Arc<dyn Runner>)>,
) -> Result<RunningNode, ApiError> {
    let owns_threads = environment.is_none();
    if owns_threads && let Some(few) = open_files::raise() {
        tracing::warn!(node = settings.name, "{few}");
    }
    let (threads, handlers) = threads(Layout::of(&settings, &operating), owns_threads)
        .map_err(|error| ApiError::new(&codes::START, format!("failed to start the node's threads: {error}")))?;
    let [cluster_threads, node_threads, request_threads] = &threads;
    let (cell, metrics, remote) = (EngineCell::default(), Metrics::default(), RemoteWorkers::default());
    let progress = owns_threads.then(|| ThreadProgress::of(node_threads));
    let setup = Setup::of(&settings, &security).filter(|_| owns_threads);
    let listener = match &progress {
        Some(progress) => {
            let tls = setup.as_ref().map(Setup::client_port);
            let health = progress.clone().add_check_to(cell.health());
            let (cell, metrics, remote) = (cell.clone(), metrics.clone(), remote.clone());
            Some(ClientListener::open(&settings, &security, request_threads, cell, health, metrics, remote, tls).await?)
        }
        None => None,
    };
    let environment = match environment {
        Some(environment) => environment,
        None => Environment::of_machine(&settings, standalone, node_threads).await?,
    };
    let http = listener.as_ref().map(|listener| listener.url().to_owned()).unwrap_or_default();
    let (version, data, peer) = (crate::VERSION, settings.data.display(), &settings.peer_listen);
    tracing::info!(version, node = settings.name, %data, http, %peer, secure = setup.is_some(), "starting");
    owns_threads.then(|| Layout::of(&settings, &operating).log());
    let programs = embedded.iter().map(|(it, _)| (it.definition.name.clone(), it.definition.criteria.program()));
    let mut config = config(&settings, &operating, standalone, http, environment.seed, programs);
    set_storage(&mut config, bucket, owns_threads.then_some(&settings.data));
    config.searches.is_inline = !owns_threads;
    let random_id = config.random_id;

    let (cluster, duties) = start_cluster(config, &environment, setup, cluster_threads).await?;
    if let Some(notice) = settings.chunk_bytes.and_then(|asked| chunk_size_notice(asked, cluster.chunk_bytes())) {
        tracing::warn!(node = settings.name, "{notice}");
    }
    let board = StatusBoard::default();
    let permissions = Permissions { exec: settings.allow_exec, webhook_hosts: settings.webhook_hosts.clone() };
    let engine = Engine::new(cluster.clone(), board.clone(), metrics.clone(), permissions);
    let monitor = Monitor::new((&settings, &security, &operating), owns_threads, remote.clone());
    engine.set_monitor(monitor.watching(handlers.watch().clone()));
    engine.answer_members(node_threads.handle());
    let securing = start_security(&engine, duties, &settings, &security, node_threads).await?;
    cell.set(engine.clone());
    let watch = handlers.watch().clone().watch(board.clone(), environment.clock.clone());
    let mut watching = vec![
        node_threads.spawn(watch),
        node_threads.spawn(watch_unowned(engine.clone())),
        node_threads.spawn(report_system_events(engine.clone())),
        node_threads.spawn(audit_erasures(engine.clone())),
        node_threads.spawn(measure_paces(engine.clone())),
        node_threads.spawn(log_moves(engine.clone())),
    ];
    watching.extend(securing.into_iter().chain([node_threads.spawn(take_samples(engine.clone()))]));
    let progress = progress.map(|progress| cluster_threads.spawn(progress.watch(cluster.clone())));

    // Embedded processors must exist in the log before the actors read it.
    let requests: Vec<_> = embedded.iter().map(|(request, runner)| (request.clone(), runner.emit_to())).collect();
    let definitions = Definitions { engine: engine.clone(), cluster: cluster.clone(), requests, random_id };
    definitions.create(&settings.name, contexts).await?;
    for (CreateRequest { definition, .. }, runner) in &embedded {
        board.set_segments_wanted(&definition.name, definition.segments);
        runner.clears_tables().into_iter().for_each(|clears| board.set_clears_tables(&definition.name, clears));
    }
    watching.push(node_threads.spawn(definitions.keep_criteria()));
    warn_of_segments(&settings.name, &cluster, &board);
    let services = NodeServices::new(cluster.clone(), environment.clock, handlers, board, metrics, environment.seed)
        .with_disk(&environment.disk)
        .with_default_deadline(settings.answer_wait)
        .with_progress_wait(operating.progress_wait);
    let embedded = embedded.into_iter().map(|(request, runner)| (request.definition, runner)).collect();
    let starting = Actors::start(services, embedded, environment::actors(&settings, remote));
    let actors = node_threads.spawn(starting).await.map_err(start_panicked)?;
    let actors = actors.map_err(|why| ApiError::new(&codes::START, why))?;
    let running = RunningNode {
        cluster,
        engine,
        name: settings.name,
        listener,
        actors,
        watching,
        drain_wait: settings.hand_over_wait + DRAIN_MARGIN,
        progress,
        _threads: threads,
    };
    running.wait_and_warn().await;
    Ok(running)
}

/// Logs each processor for which the program requests another number of segments than it has.
fn warn_of_segments(node: &str, cluster: &Cluster, board: &StatusBoard) {
    let differing = segments_wanted(&cluster.state(), board);
    for differs in differing {
        tracing::warn!(node, processor = differs.processor, "{}", differs.text());
    }
}

/// Makes the node a member of its cluster. A secure one gets its certificate first.
async fn start_cluster(
    mut config: Config,
    environment: &Environment,
    setup: Option<Setup>,
    threads: &Threads,
) -> Result<(Cluster, Option<Duties>), ApiError> {
    let Environment { disk, transport, clock, .. } = environment;
    let mut duties = None;
    if let Some(setup) = setup {
        let incarnation = evener_cluster::incarnation(&config, &**disk).map_err(not_started)?;
        let finishing = threads.spawn(setup.finish(disk.clone(), transport.clone(), incarnation));
        config.authenticator = Some(duties.insert(finishing.await.map_err(start_panicked)??).authenticator());
    }
    let starting = Cluster::start(config, disk.clone(), transport.clone(), clock.clone());
    Ok((threads.spawn(starting).await.map_err(start_panicked)?.map_err(not_started)?, duties))
}

/// Adds security to the status, and starts the task of a secure node.
async fn start_security(
    engine: &Engine,
    duties: Option<Duties>,
    settings: &Settings,
    security: &SecuritySettings,
    threads: &Threads,
) -> Result<Option<JoinHandle<()>>, ApiError> {
    let is_loopback = settings.listen.is_loopback() && settings.peer_listen.is_loopback();
    let (tls, insecure_clients) = (duties.as_ref().map(Duties::status), duties.is_some() && security.insecure_clients);
    engine.report_security(move || {
        let (is_secure, expires) = tls.as_ref().map(|status| status()).unzip();
        let mode = match is_secure {
            Some(true) => "secure",
            Some(false) => "migrating",
            None if is_loopback => "loopback",
            None => "insecure-listen",
        };
        let [certificate_expires, ca_expires] = expires.unwrap_or_default().map(|time| time.map(time_text));
        Security { mode: mode.into(), insecure_clients, certificate_expires, ca_expires }
    });
    let Some(duties) = duties else { return Ok(None) };
    if let Some(ca) = duties.own_ca.clone() {
        engine.set_own_ca(ca);
    }
    let cluster = engine.cluster();
    let registered = duties.registered(cluster.clone());
    let task = threads.spawn(duties.run(cluster.clone(), engine.clone()));
    let _ = timeout(REGISTRATION_WAIT, registered).await;
    let stopped = cluster.stopped().borrow().clone();
    stopped.map_or(Ok(Some(task)), |why| Err(ApiError::new(&codes::START, why)))
}

/// Returns a notice if the configured chunk size differs from the cluster's. This does not prevent the start: the
/// cluster's size applies.
fn chunk_size_notice(asked: Size, chunk_bytes: u64) -> Option<String> {
    (asked.0 != chunk_bytes).then(|| {
        let (asked, there) = (asked.show(), Size(chunk_bytes).show());
        format!(
            "the configured chunk size is {asked}, but the cluster was created with {there}, which is \
             used; omit --chunk-bytes"
        )
    })
}

fn threads(layout: Layout, owns_threads: bool) -> std::io::Result<([Threads; 3], Handlers)> {
    if !owns_threads {
        return Ok(([Threads::current(), Threads::current(), Threads::current()], Handlers::current()));
    }
    let Layout { cluster, actors, requests, handlers, .. } = layout;
    let threads =
        [Threads::new("cluster", cluster)?, Threads::new("node", actors)?, Threads::new("requests", requests)?];
    Ok((threads, Handlers::new(handlers)?))
}

impl RunningNode {
    /// Waits until it is ready, and logs what an operator should know about it.
    async fn wait_and_warn(&self) {
        // Bounded, since the promotion may take long and the process supervisor is waiting.
        if timeout(PROMOTION_WAIT, self.ready()).await.is_err() {
            let why = self.not_ready_reason().unwrap_or_default();
            tracing::warn!(node = self.name, "not ready after {PROMOTION_WAIT:?}, but serving requests: {why}");
        }
        if let Some(note) = self.engine.note() {
            tracing::warn!(node = self.name, "{note}");
        }
        for (reason, _, warning) in self.engine.security().iter().flat_map(security_risks).filter(|risk| risk.1) {
            tracing::warn!(node = self.name, reason, "{warning}");
        }
    }

    /// Waits until it is ready, or has failed.
    pub async fn ready(&self) {
        let stopped = self.cluster.stopped();
        self.cluster.until(|| self.not_ready_reason().is_none() || stopped.borrow().is_some()).await;
    }

    /// Returns why the node is not ready. A voter is always ready: the voters form the majority, and each must have
    /// started before there is one.
    pub fn not_ready_reason(&self) -> Option<String> {
        let status = self.cluster.status();
        let learns = !status.voters.contains(&status.node);
        learns.then(|| self.engine.trouble()).flatten()
    }

    /// Hands over its segments, waits for handlers, transfers leadership, and stores a checkpoint.
    pub async fn stop(&self) {
        self.actors.drain(self.drain_wait).await;
        self.engine.drain_applications().await;
        self.actors.stop().await;
        self.cluster.shutdown().await;
        futures::join!(self.actors.closed(), self.close());
    }

    /// Ends all tasks at once.
    #[cfg(any(test, feature = "testing"))]
    pub async fn kill(&self) {
        self.actors.kill().await;
        self.cluster.kill().await;
        self.close().await;
    }

    /// Stops as [`Self::stop`] does, and leaves the cluster.
    pub async fn leave(&self) -> Result<(), ApiError> {
        self.actors.drain(self.drain_wait).await;
        self.engine.drain_applications().await;
        self.actors.stop().await;
        let left = self.cluster.leave().await;
        futures::join!(self.actors.closed(), self.close());
        left.map_err(|error| ApiError::from(error).doing("failed to leave the cluster"))
    }

    fn end_watches(&self) {
        self.watching.iter().chain(&self.progress).for_each(JoinHandle::abort);
    }

    async fn close(&self) {
        self.end_watches();
        if let Some(listener) = &self.listener {
            listener.close().await;
        }
    }
}

impl Drop for RunningNode {
    /// Aborts the watch tasks, which hold references to the node and would keep it alive.
    fn drop(&mut self) {
        self.end_watches();
    }
}

fn start_panicked(error: tokio::task::JoinError) -> ApiError {
    ApiError::new(&codes::BUG, format!("the node failed while starting: {error}"))
}

/// The hint if the directory belongs to another node.
const NAMED_HINT: &str = "check --name and --data: one of them belongs to another node; a new node needs an empty \
                          --data directory and a --name that no member has";

/// Converts the error of starting a node.
fn not_started(error: StartError) -> ApiError {
    match error {
        StartError::Open(error) => not_opened(error),
        StartError::Network(why) => ApiError::new(&codes::PORT_IN_USE, why),
        StartError::Refused { reason: refusal, message: why } => {
            let code = match refusal {
                StartRefusal::OtherName => return ApiError::new(&codes::OTHER_CLUSTER, why).hint(NAMED_HINT),
                StartRefusal::OtherCluster => &codes::OTHER_CLUSTER,
                StartRefusal::EmptiedDirectory => &codes::EMPTIED,
                StartRefusal::ClusterAnswers => &codes::CLUSTER_ANSWERS,
                StartRefusal::NoCluster => &codes::NOTHING_TO_START,
                StartRefusal::Removed => &codes::REMOVED,
                StartRefusal::InvalidConfig => &codes::START,
            };
            ApiError::new(code, why)
        }
        StartError::Removed(why) => ApiError::new(&codes::REMOVED, why),
        StartError::Failed(why) => ApiError::new(&codes::START, why),
    }
}
