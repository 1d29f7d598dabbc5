//! Two schedules of backups share one prefix, while their requests fail or arrive late, and a disk snapshot is taken.
//! At the end, the backup and the snapshot are restored into a new archive.

mod erased_timer;
mod imported_timers;

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use evener::{
    codes,
    error::ApiError,
    internal::backup::{Restore, RestoreOptions, in_bucket, on_disks},
};
use evener_cluster::{
    Config,
    restore::NewCluster,
    sim_wire::{Settings, SimNet},
};
use evener_core::common::{ClusterId, ContextId, Incarnation};
use evener_store::{
    Disk,
    archive::{Archive, BucketFault, LateBucket, MemoryBucket},
    disk::{DiskImage, MemoryDisk},
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    backups::Backups,
    client::{RunContext, read_log},
    erasures::break_bucket,
    fault_kind::Recovery,
    handlers::HandlerContext,
    machine::Machine,
    monitor::{Monitor, last_committed_on_disk},
    plan::Plan,
    sim_cluster::SimCluster,
    sim_rng::SimRng,
};
use crate::oracle::{LogEvent, Violation, erased::check_file};

/// The bytes that a backup copies per second: few enough that backups overlap.
const RATE: u64 = 4 << 20;

/// The time within which a restored node has started.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The backups and the snapshot of a run. Clones refer to the same ones.
#[derive(Clone)]
pub(super) struct Restores {
    run: RunContext,
    cluster: SimCluster,
    servers: Backups,
    seed: u64,
    vault: Arc<LateBucket>,
    keep: Option<NonZeroUsize>,
    /// The latest entry that a complete backup has reported, and the events up to it.
    promised: Arc<Mutex<Option<(u64, u64)>>>,
    /// A node's disk, and the committed events on it.
    snapshot: Arc<Mutex<Option<(DiskImage, u64)>>>,
}

impl Restores {
    /// Returns those of a plan; one random plan in three has them.
    pub(super) fn of(plan: &Plan, run: &RunContext, cluster: &SimCluster) -> Option<Self> {
        let mut rng = SimRng::new(plan.seed).derive("restores into an archive");
        let (seed, keep) = (rng.number(), NonZeroUsize::new(rng.pick(&[0, 1, 2])));
        let (servers, (vault, promised, snapshot)) = (Backups::new(run, seed), Default::default());
        let (run, cluster) = (run.clone(), cluster.clone());
        (plan.scenario.is_none() && rng.once_in(3)).then_some(Self {
            run,
            cluster,
            servers,
            seed,
            vault,
            keep,
            promised,
            snapshot,
        })
    }

    /// Works until the run stops.
    pub(super) async fn run(self) {
        let rng = SimRng::new(self.seed);
        let work = async {
            tokio::join!(
                self.schedule(rng.derive("one")),
                self.schedule(rng.derive("two")),
                self.snap(rng.derive("snapshot"))
            )
        };
        let faults = break_bucket(self.run.clone(), self.vault.inner.clone(), rng.derive("faults"));
        tokio::join!(self.run.stop.run_until_cancelled(work), faults);
    }

    async fn schedule(&self, mut rng: SimRng) {
        loop {
            sleep(rng.time(Duration::from_millis(200), Duration::from_secs(3))).await;
            let done = Box::pin(in_bucket::backup(&self.servers, self.vault.clone(), RATE, self.keep)).await;
            // Messages may have random names.
            let end = done.as_ref().map(|it| (it.cut.entry, it.deleted)).ok();
            self.run.trace.record(format_args!("a scheduled backup ends: {end:?}"));
            match done {
                Ok(done) => {
                    let before = *self.promised.lock();
                    *self.promised.lock() = before.max(Some((done.cut.entry, done.cut.heads["default"])));
                    *self.vault.holds_after.lock() = Some(rng.between(0, 24));
                    // A late upload that is stored damaged would be bit rot in the only copy, after it was read back.
                    // S3 refuses such an upload, unless checksums are off.
                    let damages = *self.vault.inner.fault.lock() == Some(BucketFault::WrongWrites);
                    if !damages && self.vault.deliver() {
                        self.cluster.monitor.report(self.promised_backup().err().map(violation));
                    }
                }
                Err(error) if error.is(&codes::OTHER_BACKUP) => self.cluster.monitor.report([violation(error.message)]),
                Err(_) => {}
            }
        }
    }

    async fn snap(&self, mut rng: SimRng) {
        sleep(rng.time(Duration::from_secs(3), Duration::from_secs(10))).await;
        while self.snapshot.lock().is_none() {
            sleep(Duration::from_millis(100)).await;
            let machine = rng.pick(&self.run.machines);
            let Some(process) = machine.process().filter(|_| machine.data_loss().is_none()) else { continue };
            let (head, applied) = process.cluster.with_state(|state, last| (state.head(ContextId::DEFAULT).0, last));
            if head > 0 && Some(applied) <= last_committed_on_disk(&process.cluster) {
                *self.snapshot.lock() = Some((machine.disk().image(), head));
            }
        }
    }

    /// Returns the name of the latest intact backup; `None` for the only one.
    fn promised_backup(&self) -> Result<Option<String>, String> {
        let vault = without_faults(&self.vault.inner);
        let kept = |name: &String| Some(Some(name.strip_suffix("/backup.json")?.to_owned()));
        let names: Vec<_> = vault.objects.lock().keys().rev().filter_map(kept).chain([None]).collect();
        let promised = self.promised.lock().map(|(entry, _)| entry);
        // After a wrong clock, the last name is not that of the latest backup. After a late upload, `backup.json` is
        // outdated and readers take its copy. So the report says which entry a backup has.
        let entry_in = |note: &String| note.rsplit_once("up to entry ")?.1.parse::<u64>().ok();
        let is_intact = |name: &Option<String>| {
            let report = in_bucket::verify(vault.clone(), name.as_deref());
            report.is_ok_and(|it| it.ok && it.notes.iter().find_map(entry_in) >= promised)
        };
        names
            .into_iter()
            .find(is_intact)
            .ok_or_else(|| "a backup was complete, and the bucket has no intact one".into())
    }

    /// Restores the backup and the snapshot, after the cluster has settled.
    pub(super) async fn check(&self) -> Option<Violation> {
        self.restore_both().await.err().map(violation)
    }

    async fn restore_both(&self) -> Result<(), String> {
        self.vault.deliver();
        let (promised, snapshot) = (*self.promised.lock(), self.snapshot.lock().take());
        if let Some((_, events)) = promised {
            let (name, vault) = (self.promised_backup()?, without_faults(&self.vault.inner));
            self.restore("the backup", events, |target, new, options| {
                on_disks::restore_from_bucket_with(vault, name.as_deref(), target, new, options)
            })
            .await?;
        }
        let Some((image, events)) = snapshot else { return Ok(()) };
        let disk = Arc::new(MemoryDisk::with(image, Arc::new(|_| {})));
        self.restore("the snapshot", events, |target, new, options| on_disks::restore_node(disk, target, new, options))
            .await
    }

    /// Restores while one upload is late, cuts the power, starts the node without its bucket, and compares its events.
    async fn restore(
        &self,
        what: &str,
        events: u64,
        restore: impl FnOnce(&Arc<dyn Disk>, NewCluster, &RestoreOptions) -> Result<Restore, ApiError>,
    ) -> Result<(), String> {
        let (trace, mut rng) = (&self.run.trace, SimRng::new(self.seed).derive(what));
        let (data, archive, mut options) =
            (MemoryDisk::new(), Arc::new(LateBucket::default()), RestoreOptions::default());
        *archive.holds_after.lock() = Some(rng.between(0, 3));
        (options.to_archive, options.local_bytes) = (Some(archive.clone() as _), 0);
        options.archive = Archive::new(Some(without_faults(&self.cluster.monitor.bucket)), 0);
        let id = uuid::Builder::from_unix_timestamp_millis(rng.number() % (1 << 42), &[0; 10]).into_uuid();
        let new = NewCluster { cluster: ClusterId(id), incarnation: Incarnation(rng.uuid()), paused: true };
        restore(&(Arc::new(data.clone()) as _), new, &options).map_err(|error| format!("{what}: {}", error.message))?;
        archive.deliver();
        trace.record(format_args!("{what} is restored with {} objects", archive.inner.objects.lock().len()));

        let net = SimNet::new(Settings::seeded(rng.number()));
        let machine = Machine::new("restored", &[], &net, trace, &Monitor::new(trace), &rng);
        machine.restore(data.image().crash(rng.number()));
        let (mut config, handlers) = (Config::new("", ""), HandlerContext::new(&Arc::default(), trace, rng.number()));
        config.storage.grace = self.cluster.config.storage.grace.min(START_TIMEOUT / 10);
        config.storage.bucket = Some(archive.inner.clone());
        *archive.inner.fault.lock() = Some(BucketFault::Unreachable);
        let started =
            timeout(START_TIMEOUT, Box::pin(machine.start(config.clone(), &handlers))).await.unwrap_or(Ok(None))?;
        let node = started.ok_or_else(|| format!("the node of {what} does not start"))?.cluster;
        *archive.inner.fault.lock() = None;
        let restored = read_log(&node, ContextId::DEFAULT)?;
        let original = self.cluster.members()[0].1.cluster.clone();
        if rng.once_in(2) {
            // An import ends most of the restored timers, which the other checks need.
            if rng.once_in(2) {
                let import = Box::pin(imported_timers::run(&original, &machine, (&config, &handlers), rng));
                if timeout(START_TIMEOUT, import).await.map_err(|_| format!("an import into {what} does not end"))?? {
                    self.cluster.count(&machine, Recovery::ImportedTimers);
                }
            }
            let node = machine.process().ok_or("the restored node is down")?.cluster;
            Box::pin(super::timers::check_restored(&node)).await?;
        } else if let Some(id) =
            timeout(START_TIMEOUT, Box::pin(erased_timer::run(&original, &machine, (&config, &handlers), rng)))
                .await
                .map_err(|_| format!("an erasure on the node of {what} does not complete"))??
        {
            let objects = archive.inner.objects.lock().clone().into_iter().map(|(name, bytes)| (name, bytes.to_vec()));
            let mut files = objects.chain(machine.disk().image().files());
            self.cluster.monitor.report(files.find_map(|(file, bytes)| check_file(&file, &bytes, &[id].into())));
            self.cluster.count(&machine, Recovery::RestoredTimer);
        }
        machine.kill();
        let original = read_log(&original, ContextId::DEFAULT)?;
        let is_same = |(ours, theirs): &(&LogEvent, &LogEvent)| ours == theirs || theirs.event.is_erased();
        let same = restored.iter().zip(&original).take_while(is_same).count() as u64;
        if same >= events { Ok(()) } else { Err(format!("{what} restores {same} of {events} events")) }
    }
}

fn without_faults(bucket: &MemoryBucket) -> Arc<MemoryBucket> {
    Arc::new(MemoryBucket { objects: bucket.objects.lock().clone().into(), ..MemoryBucket::default() })
}

fn violation(what: String) -> Violation {
    Violation { promise: "P1", what }
}
