//! Backups that are taken during the faults, each continuing the one before, and restored at the end of the run.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener::{
    codes,
    engine::Cut,
    error::ApiError,
    internal::{AnyReply, AnyRequest, Pending, Service, backup::on_disks},
};
use evener_cluster::{
    Cluster, Config,
    restore::NewCluster,
    sim_wire::{Settings, SimNet},
};
use evener_core::{
    command::Change,
    common::{ClusterId, ContextId, Incarnation, Position},
    events::context,
};
use evener_store::{
    Disk,
    disk::{DiskImage, MemoryDisk},
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    client::{RunContext, read_log},
    exactly_once::{self, BILLING, SOURCES},
    handlers::HandlerContext,
    machine::Machine,
    monitor::Monitor,
    operators,
    sim_rng::SimRng,
};
use crate::oracle::{self, LogEvent, Violation, restored::BackedUp};

/// The bytes that a backup copies per second: few enough that faults happen while it runs.
const RATE: u64 = 512 << 10;
/// The random nodes that are tried for one request. They may all have left, so each node is tried after them.
const RANDOM_ATTEMPTS: usize = 4;
/// The time for which a node's answer is awaited.
const ANSWER_WAIT: Duration = Duration::from_secs(4);
/// The time within which a restored cluster has started and caught up.
const RESTORED_TIMEOUT: Duration = Duration::from_secs(120);

/// The end of the acknowledged appends in each context.
pub type Acknowledged = BTreeMap<ContextId, Position>;
/// The events of each context.
type Logs = BTreeMap<ContextId, Vec<LogEvent>>;

/// The backups of a run, all into one directory. Clones refer to the same ones.
#[derive(Clone)]
pub struct Backups {
    run: RunContext,
    seed: u64,
    directory: MemoryDisk,
    rng: Arc<Mutex<SimRng>>,
    taken: Arc<Mutex<Vec<Taken>>>,
    violations: Arc<Mutex<Vec<Violation>>>,
}

/// A complete backup.
#[derive(Clone)]
struct Taken {
    /// What was acknowledged before it began.
    acknowledged: Acknowledged,
    cut: Cut,
    /// The directory after it, and after all backups that failed before the next complete one.
    image: DiskImage,
}

impl Backups {
    /// Creates an empty directory for backups.
    #[must_use]
    pub fn new(run: &RunContext, seed: u64) -> Self {
        let rng = Arc::new(Mutex::new(SimRng::new(seed).derive("servers of backups")));
        let directory = disk_of(DiskImage::default());
        Self { run: run.clone(), seed, directory, rng, taken: Arc::default(), violations: Arc::default() }
    }

    /// Takes a backup; returns whether it is complete. `acknowledged` is what clients know now.
    pub async fn take(&self, acknowledged: Acknowledged) -> bool {
        let result = on_disks::backup(self, &self.directory, RATE).await;
        self.run.trace.record(format_args!("a backup ends: {:?}", result.as_ref().map(|backup| &backup.cut)));
        let (mut taken, image) = (self.taken.lock(), self.directory.image());
        match &result {
            Ok(backup) => taken.push(Taken { acknowledged, cut: backup.cut.clone(), image }),
            Err(error) if error.is(&codes::OTHER_BACKUP) => self.violations.lock().push(violation(&error.message)),
            // An interrupted backup leaves the previous one intact.
            Err(_) => taken.last_mut().into_iter().for_each(|previous| previous.image = image.clone()),
        }
        result.is_ok()
    }

    /// Takes a last backup, and restores it. Returns its files and the restored node.
    pub(super) async fn last(&self) -> Result<(DiskImage, Arc<Machine>, Cluster), String> {
        let last = self.take(Acknowledged::new()).await.then(|| self.taken.lock().last().cloned()).flatten();
        if let Some(violation) = self.violations.lock().first() {
            return Err(violation.what.clone());
        }
        let last = last.ok_or("a backup failed after the faults")?;
        let (machine, node) = self.restore(&last, &mut SimRng::new(self.seed)).await?;
        Ok((last.image, machine, node))
    }

    /// Takes a last backup of the settled cluster, whose events are `logs`. Restores it, and one of the earlier ones.
    pub async fn check(&self, acknowledged: Acknowledged, logs: &Logs) -> Vec<Violation> {
        let mut rng = SimRng::new(self.seed).derive("restores");
        let earlier = Some(self.taken.lock().clone()).filter(|taken| !taken.is_empty()).map(|taken| rng.pick(&taken));
        let last = self.take(acknowledged).await.then(|| self.taken.lock().last().cloned()).flatten();
        let mut violations = self.violations.lock().clone();
        if last.is_none() {
            violations.push(Violation { promise: "liveness", what: "a backup failed after the faults".into() });
        }
        for backup in earlier.into_iter().chain(last) {
            let checked =
                timeout(RESTORED_TIMEOUT, self.check_restored(&backup, logs, SimRng::new(rng.number()))).await;
            let checked = checked.unwrap_or_else(|_| Err("the restored cluster did not catch up".into()));
            let found = checked.unwrap_or_else(|why| vec![violation(&why)]).into_iter();
            let entry = backup.cut.entry;
            violations.extend(found.map(|v| Violation { what: format!("backup of entry {entry}: {}", v.what), ..v }));
        }
        violations
    }

    /// Restores a backup with paused processors and compares its events. Then `billing` continues, and must emit for
    /// exactly those events for which the backup has nothing emitted.
    async fn check_restored(&self, backup: &Taken, logs: &Logs, mut rng: SimRng) -> Result<Vec<Violation>, String> {
        let (machine, node) = self.restore(backup, &mut rng).await?;
        let mut violations = Vec::new();
        for (id, log) in logs {
            let head = backup.cut.heads.iter().find(|(name, _)| context::of(name) == *id).map_or(0, |(_, head)| *head);
            let acknowledged = backup.acknowledged.get(id).copied().unwrap_or_default();
            let backed_up = BackedUp { acknowledged, head: Position(head) };
            violations.extend(oracle::restored::check(backed_up, &read_log(&node, *id)?, log));
        }
        let run = RunContext { machines: vec![machine.clone()], ..self.run.clone() };
        for change in [Change::Throttle(BILLING.into(), None), Change::Pause(BILLING.into(), false)] {
            operators::propose(&run, &mut rng, change, u64::MAX).await;
        }
        let orders = context::of(SOURCES[0]);
        let has_caught_up = || {
            let state = node.state();
            state.processor(BILLING).is_some_and(|billing| operators::handled_until(billing) == state.head(orders))
        };
        while !has_caught_up() {
            sleep(Duration::from_millis(100)).await;
        }
        violations.extend(oracle::emitted::check(&read_log(&node, orders)?));
        machine.kill();
        Ok(violations)
    }

    /// Restores a backup onto a machine in a network of its own, and starts its node.
    async fn restore(&self, backup: &Taken, rng: &mut SimRng) -> Result<(Arc<Machine>, Cluster), String> {
        // A restore waits for its disk, which therefore needs a thread. Nothing else runs meanwhile.
        let data = MemoryDisk::new();
        let (source, target): (Arc<dyn Disk>, Arc<dyn Disk>) =
            (Arc::new(disk_of(backup.image.clone())), Arc::new(data.clone()));
        let id = uuid::Builder::from_unix_timestamp_millis(rng.number() % (1 << 42), &[0; 10]).into_uuid();
        let new = NewCluster { cluster: ClusterId(id), incarnation: Incarnation(rng.uuid()), paused: true };
        on_disks::restore(&source, &target, new).map_err(|error| error.message)?;

        let (trace, net) = (&self.run.trace, SimNet::new(Settings::seeded(rng.number())));
        // Its log continues differently from the original, so it has a monitor of its own.
        let machine = Machine::new("restored", &[], &net, trace, &Monitor::new(trace), rng);
        machine.restore(data.image());
        let mut config = Config::new("", "");
        config.capabilities = exactly_once::capabilities().into();
        let handlers = HandlerContext::new(&Arc::default(), trace, rng.number());
        let node = Box::pin(machine.start(config, &handlers)).await?.ok_or("the restored node is not up")?.cluster;
        while node.barrier().await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
        Ok((machine, node))
    }
}

/// Each request of a backup goes to a random node: any of them has the same files.
impl Service for Backups {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async move {
            let mut last = ApiError::new(&codes::NO_SERVER, "no node answered");
            let machines = &self.run.machines;
            for attempt in 0..RANDOM_ATTEMPTS + machines.len() {
                let machine = match attempt.checked_sub(RANDOM_ATTEMPTS) {
                    Some(nth) => machines[nth].clone(),
                    None => self.rng.lock().pick(machines),
                };
                if let Some(process) = machine.process() {
                    let answer = timeout(ANSWER_WAIT, process.engine.serve(request));
                    match process.killed.run_until_cancelled(answer).await {
                        Some(Ok(Err(error))) if error.may_repeat() => last = error,
                        Some(Ok(answer)) => return answer,
                        Some(Err(_)) | None => {}
                    }
                }
                sleep(Duration::from_millis(50)).await;
            }
            Err(last)
        })
    }
}

/// Returns a disk for backups, which perform their operations at once.
pub(super) fn disk_of(image: DiskImage) -> MemoryDisk {
    MemoryDisk::with(image, Arc::new(|_| {}))
}

fn violation(what: &str) -> Violation {
    Violation { promise: "P1", what: what.into() }
}
