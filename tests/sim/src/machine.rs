//! A machine: a host on the simulated network, a disk that outlives its processes, and at most one process at a time.

use std::{
    io,
    sync::Arc,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use evener::{
    internal::{
        Engine, Handlers, Permissions, Service,
        actors::{Actors, Embedded},
        delivery::{NodeServices, Settings},
        measure_paces,
        metrics::Metrics,
    },
    settings::OperatingSettings,
    status::StatusBoard,
};
use evener_cluster::{
    Cluster, Config,
    sim_wire::{SimClock, SimHost, SimNet},
    transport::{BoxFuture, BoxedStream, Listener, Transport},
};
use evener_core::common::{FeatureLevel, NodeId, Timestamp};
use evener_store::{
    Identity,
    disk::{Disk, DiskImage, FaultyDisk, GarbledSector, Op},
};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{
    disk_speed::DiskSpeed, freezer::Freezer, handlers::HandlerContext, monitor::Monitor, sim_rng::SimRng, trace::Trace,
    verdicts,
};

/// The power cuts among which one is sought that garbles synced bytes.
const GARBLE_TRIES: u64 = 16;
/// The port that peers use.
const PEER_PORT: u16 = 4751;

/// The wall clock at the start of every run.
pub const EPOCH: Timestamp = Timestamp(1_800_000_000_000);
/// The time that a leaving process waits for its handlers.
const DRAIN_WAIT: Duration = Duration::from_secs(7);
/// The maximum error of a wall clock. No safety decision may depend on it (P9).
pub const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(5);

/// A machine.
pub struct Machine {
    /// The name of its host.
    pub name: String,
    /// The speed of its disk.
    pub disk_speed: DiskSpeed,
    /// Freezes its process.
    pub freezer: Freezer,
    /// The names of all hosts.
    others: Vec<String>,
    net: SimNet,
    trace: Trace,
    monitor: Monitor,
    clock: SimClock,
    /// The error of its clock while no fault changes it.
    clock_offset_ms: i64,
    has_had_wrong_clock: AtomicBool,
    inner: Mutex<Inner>,
}

struct Inner {
    disk: FaultyDisk,
    rng: SimRng,
    slot: Slot,
    level: FeatureLevel,
    starts: u64,
    exits: u64,
    /// The members whose directories were wiped or replaced.
    lost_members: Vec<NodeId>,
    data_loss: Option<DataLoss>,
    /// The power was cut, so that its peers still hold their connections to it.
    powered_off: bool,
    /// The node is being removed from the cluster: its process may fail to start.
    leaving: bool,
}

/// How a node has lost data. Its process may exit until it has recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataLoss {
    /// Its directory was replaced by an older copy.
    OlderCopy,
    /// Bytes in its files have changed.
    Damage,
}

/// The state of its process.
#[derive(Clone)]
enum Slot {
    Empty,
    Starting(CancellationToken),
    Up(Process),
}

/// A process that has started.
#[derive(Clone)]
pub struct Process {
    /// The node of the process.
    pub cluster: Cluster,
    /// The engine that answers requests.
    pub engine: Engine,
    actors: Actors,
    /// Where its process managers read.
    _reader: Arc<dyn Service>,
    /// The configuration of the actors, through which workers connect.
    pub settings: Settings,
    /// Cancelled when the process is killed. Its clients notice that, as they would notice a closed socket.
    pub killed: CancellationToken,
}

/// The transport of one process. Once the process is killed it can no longer connect, even if its successor on the same
/// host can.
struct KillableTransport {
    host: SimHost,
    freezer: Freezer,
    killed: CancellationToken,
}

impl Transport for KillableTransport {
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move {
            let connected = self.killed.run_until_cancelled(self.host.connect(addr)).await;
            connected.unwrap_or(Err(io::ErrorKind::ConnectionAborted.into())).map(|stream| self.freezer.gate(stream))
        })
    }

    fn bind<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { Ok(Box::new(GatedListener(self.host.bind(addr).await?, self.freezer.clone())) as _) })
    }
}

/// A listener whose connections freeze with its process.
struct GatedListener(Box<dyn Listener>, Freezer);

impl Listener for GatedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedStream, String)>> {
        Box::pin(async move { self.0.accept().await.map(|(stream, from)| (self.1.gate(stream), from)) })
    }

    fn local_addr(&self) -> io::Result<String> {
        self.0.local_addr()
    }
}

impl Machine {
    /// Creates a machine with an empty disk, one of `hosts`.
    pub fn new(
        name: &str,
        hosts: &[String],
        net: &SimNet,
        trace: &Trace,
        monitor: &Monitor,
        rng: &SimRng,
    ) -> Arc<Self> {
        let mut rng = rng.derive(name);
        let disk_speed = DiskSpeed::default();
        let disk = disk_speed.empty_disk(rng.derive("disk"));
        let clock = SimClock::new(EPOCH);
        let most = i64::try_from(CLOCK_OFFSET_MAX.as_millis()).expect("a small number");
        let clock_offset_ms = i64::try_from(rng.between(0, 10_000)).expect("a small number") - most;
        clock.set_offset(clock_offset_ms);
        let inner = Inner {
            disk,
            rng,
            slot: Slot::Empty,
            level: FeatureLevel::CURRENT,
            starts: 0,
            exits: 0,
            lost_members: Vec::new(),
            data_loss: None,
            powered_off: false,
            leaving: false,
        };
        Arc::new(Self {
            name: name.into(),
            disk_speed,
            freezer: Freezer::default(),
            others: hosts.to_vec(),
            net: net.clone(),
            trace: trace.clone(),
            monitor: monitor.clone(),
            clock,
            clock_offset_ms,
            has_had_wrong_clock: AtomicBool::new(false),
            inner: Mutex::new(inner),
        })
    }

    /// Returns the peer address.
    #[must_use]
    pub fn peer(&self) -> String {
        format!("{}:{PEER_PORT}", self.name)
    }

    /// Returns the process, once it is a member of its cluster.
    #[must_use]
    pub fn process(&self) -> Option<Process> {
        match &self.inner.lock().slot {
            Slot::Up(process) => Some(process.clone()),
            Slot::Empty | Slot::Starting(_) => None,
        }
    }

    /// Returns whether a process is starting.
    pub fn is_starting(&self) -> bool {
        matches!(self.inner.lock().slot, Slot::Starting(_))
    }

    /// Returns the disk. The handle is valid until the process ends.
    pub fn disk(&self) -> FaultyDisk {
        self.inner.lock().disk.clone()
    }

    /// Returns the disk, with all chunks as plain ones.
    pub fn chunks(&self) -> evener_store::ChunkDisk {
        self.monitor.chunks(&self.disk())
    }

    /// Returns whether the disk holds a member.
    pub fn has_identity(&self) -> bool {
        Identity::read(&self.disk()).is_ok_and(|identity| identity.is_some())
    }

    /// Returns whether the process has put a copy in the place of a chunk.
    pub fn has_copied_chunks(&self) -> bool {
        self.disk().recorded().iter().any(|op| matches!(op, Op::Rename { to, .. } if to.ends_with(".chunk")))
    }

    /// Records how the node has lost data, or that it has recovered.
    pub fn set_data_loss(&self, data_loss: Option<DataLoss>) {
        self.inner.lock().data_loss = data_loss;
    }

    /// Returns how the node has lost data, until it has recovered.
    pub fn data_loss(&self) -> Option<DataLoss> {
        self.inner.lock().data_loss
    }

    /// Records that a process has exited by itself.
    pub fn count_exit(&self) {
        self.inner.lock().exits += 1;
    }

    /// Returns how many processes have exited by themselves.
    pub fn exits(&self) -> u64 {
        self.inner.lock().exits
    }

    /// Sets the wall clock ahead of, or behind, its normal offset.
    pub fn jump_clock(&self, by_ms: i64) {
        self.clock.set_offset(self.clock_offset_ms + by_ms);
        self.has_had_wrong_clock.fetch_or(by_ms != 0, Relaxed);
    }

    /// Returns whether a fault has ever changed its clock.
    pub fn has_had_wrong_clock(&self) -> bool {
        self.has_had_wrong_clock.load(Relaxed)
    }

    /// Installs a build with this feature level, for the next process.
    pub fn set_level(&self, level: FeatureLevel) {
        self.inner.lock().level = level;
    }

    /// Returns the feature level of the installed build.
    pub fn level(&self) -> FeatureLevel {
        self.inner.lock().level
    }

    /// Sets whether the node is being removed, so that its process may fail to start.
    pub fn set_leaving(&self, leaving: bool) {
        self.inner.lock().leaving = leaving;
    }

    /// Returns whether the node is being removed.
    pub fn is_leaving(&self) -> bool {
        self.inner.lock().leaving
    }

    /// Kills the process and replaces the content of the disk.
    pub fn restore(&self, image: DiskImage) {
        let member = Identity::read(&self.disk()).ok().flatten().map(|identity| identity.node);
        self.inner.lock().lost_members.extend(member);
        self.end_process("is killed, and its directory is replaced", |disk| disk.restore(image));
        self.net.kill(&self.name);
    }

    /// Returns whether this member's directory was wiped or replaced here.
    pub fn has_lost(&self, member: NodeId) -> bool {
        self.inner.lock().lost_members.contains(&member)
    }

    /// Kills the process and empties the disk. The new installation has the current build.
    pub fn wipe(&self) {
        self.set_level(FeatureLevel::CURRENT);
        self.restore(DiskImage::default());
    }

    /// Drains the process and removes its node from the cluster; returns whether that succeeded.
    pub async fn leave(&self) -> bool {
        let Some(process) = self.process() else { return false };
        let leaving = async {
            process.actors.drain(DRAIN_WAIT).await;
            process.cluster.leave().await
        };
        let left = process.killed.run_until_cancelled(leaving).await;
        self.trace.record(format_args!("{} leaves: {left:?}", self.name));
        matches!(left, Some(Ok(())))
    }

    /// Starts a process, unless there is one. Fills in the name, address and seed of `config`. Returns the process
    /// once it is a member, or `None` if there is another one or it was killed; the error says why it did not start.
    pub async fn start(&self, mut config: Config, handler_context: &HandlerContext) -> Result<Option<Process>, String> {
        let killed = CancellationToken::new();
        let (disk, start, powered_off, seed) = {
            let mut inner = self.inner.lock();
            if !matches!(inner.slot, Slot::Empty) {
                return Ok(None);
            }
            inner.slot = Slot::Starting(killed.clone());
            inner.starts += 1;
            config.level = inner.level;
            config.seed = inner.rng.number();
            config.random_id = inner.rng.uuid();
            (inner.disk.clone(), inner.starts, std::mem::take(&mut inner.powered_off), inner.rng.number())
        };
        if powered_off {
            // The restarted machine does not know the connections that its peers still hold.
            self.net.kill(&self.name);
            self.isolate(false);
        }
        config.name.clone_from(&self.name);
        config.listen = self.peer();
        self.trace.record(format_args!("{} starts, life {start}", self.name));
        let transport = KillableTransport {
            host: self.net.host(&self.name),
            freezer: self.freezer.clone(),
            killed: killed.clone(),
        };
        disk.record();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let starting = Cluster::start(config, shared.clone(), Arc::new(transport), Arc::new(self.clock.clone()));
        let mut settings = Settings::default();
        settings.programs.answer_wait = handler_context.answer_wait;
        let starting = async {
            let cluster = starting.await.map_err(|error| error.to_string())?;
            let embedded = handler_context.embedded(cluster.me(), &killed);
            let (engine, actors) = self.actors((&cluster, &shared), &settings, seed, embedded.clone()).await?;
            let reader: Arc<dyn Service> = Arc::new(engine.clone());
            embedded.iter().for_each(|(_, runner)| runner.read_from(&reader));
            Ok::<_, String>((cluster, engine, actors, reader))
        };
        let started = tokio::select! {
            biased;
            () = killed.cancelled() => return Ok(None),
            started = starting => started,
        };
        match started {
            Ok((cluster, engine, actors, _reader)) => {
                self.trace.record(format_args!("{} is up as node {}", self.name, cluster.me()));
                let watch = self.monitor.clone().watch(cluster.clone(), disk);
                tokio::spawn(killed.clone().run_until_cancelled_owned(watch));
                tokio::spawn(killed.clone().run_until_cancelled_owned(measure_paces(engine.clone())));
                let process = Process { cluster, engine, actors, _reader, settings, killed };
                self.inner.lock().slot = Slot::Up(process.clone());
                Ok(Some(process))
            }
            Err(error) => {
                self.inner.lock().slot = Slot::Empty;
                Err(format!("failed to start: {error}"))
            }
        }
    }

    async fn actors(
        &self,
        (cluster, disk): (&Cluster, &Arc<dyn Disk>),
        settings: &Settings,
        seed: u64,
        embedded: Vec<Embedded>,
    ) -> Result<(Engine, Actors), String> {
        let clock = Arc::new(self.clock.clone());
        let (board, metrics) = (StatusBoard::default(), Metrics::default());
        let engine = Engine::new(cluster.clone(), board.clone(), metrics.clone(), Permissions::default());
        let mut operating = OperatingSettings::default();
        operating.lag_max = verdicts::LAG_MAX;
        let handlers = Handlers::current();
        engine.set_operating(&operating, settings.remote.clone(), handlers.watch().clone());
        engine.answer_members(Handle::current());
        let services = NodeServices::new(cluster.clone(), clock, handlers, board, metrics, seed).with_disk(disk);
        Ok((engine, Actors::start(services, embedded, settings.clone()).await?))
    }

    /// Kills the process, if there is one; returns whether one had started.
    pub fn kill(&self) -> bool {
        let killed = self.end_process("is killed", FaultyDisk::kill);
        self.net.kill(&self.name);
        killed
    }

    /// Cuts the power: unsynced writes may be lost. Returns whether a process had started.
    pub fn cut_power(&self) -> bool {
        self.power_off(FaultyDisk::crash)
    }

    /// Cuts the power, which also garbles sectors of writes in flight, if possible some with synced bytes. Returns
    /// these sectors.
    pub fn cut_power_garbling(&self) -> Vec<GarbledSector> {
        let mut garbled = Vec::new();
        self.power_off(|disk, seed| {
            let image = disk.image();
            let hits = |seed: &u64| image.crash_garbling(*seed).1.iter().any(|sector| sector.had_synced_bytes);
            let (disk, sectors) = disk.crash_garbling((seed..seed + GARBLE_TRIES).find(hits).unwrap_or(seed));
            garbled = sectors;
            disk
        });
        garbled
    }

    /// Cuts the power, and lets `crash` choose what the disk keeps.
    pub fn power_off(&self, crash: impl FnOnce(&FaultyDisk, u64) -> FaultyDisk) -> bool {
        let seed = self.inner.lock().rng.between(0, u64::from(u32::MAX));
        self.isolate(true);
        self.inner.lock().powered_off = true;
        self.end_process("loses its power", |disk| crash(disk, seed))
    }

    /// Blocks, or unblocks, all messages to and from the machine.
    fn isolate(&self, isolated: bool) {
        for other in self.others.iter().filter(|other| **other != self.name) {
            for (from, to) in [(&self.name, other), (other, &self.name)] {
                match isolated {
                    true => self.net.block(from, to),
                    false => self.net.unblock(from, to),
                }
            }
        }
    }

    fn end_process(&self, how: &str, disk: impl FnOnce(&FaultyDisk) -> FaultyDisk) -> bool {
        if let Some(process) = self.process() {
            self.monitor.check_new(&process.cluster, &self.disk());
        }
        let slot = {
            let mut inner = self.inner.lock();
            inner.disk = disk(&inner.disk);
            std::mem::replace(&mut inner.slot, Slot::Empty)
        };
        match slot {
            Slot::Empty => return false,
            Slot::Starting(killed) => {
                self.trace.record(format_args!("{} {how} while it starts", self.name));
                killed.cancel();
                return false;
            }
            Slot::Up(process) => {
                self.trace.record(format_args!("{} {how}", self.name));
                process.killed.cancel();
                // Its tasks have no disk and no network any more; this ends them.
                tokio::spawn(async move {
                    tokio::join!(process.actors.kill(), process.cluster.kill());
                    process.cluster.shutdown().await;
                });
            }
        }
        true
    }
}
