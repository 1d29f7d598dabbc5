//! The disturbances: what an operator does for each, and the evidence that it took effect.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use evener::{
    ContextId, Criteria, Erased, Position, Processor, Promotion, RawEvent, ResetAt, ResetOptions, ResetRequest,
    engine::{ConfirmExpiry, Erase, OperationState, PauseTimers, Read, ResumeTimers, Retain},
    internal::backup::on_disks,
    stores::{self, EventStore},
};
use evener_cluster::restore::NewCluster;
use evener_core::{
    common::{ClusterId, Incarnation},
    events::context,
};
use evener_store::disk::{DiskImage, MemoryDisk};
use futures::future::{try_join, try_join_all};
use tokio::time::sleep;

use super::{
    Fallible,
    office::{PUBLIC, PUBLISHER, TENANTS},
    run::{OBSERVED, Run, contexts, processors},
    script::PERIOD,
    shop::{Action, MANAGER, till_of},
    site::{CHUNK_BYTES, Site},
    steps::Step,
};

/// The customer whose streams are erased.
pub(super) const GUEST: &str = "guest";
/// The context whose events fill chunks for the archive.
const FILLER: &str = "filler";
/// The time in which a paused manager stores what it has handled.
const DRAIN_TIME: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Disturbance {
    /// The manager stands still for longer than the retention period.
    Lag,
    Retention,
    /// Retention that drops stubs.
    Stubs,
    /// Another customer is erased, who has a live process and a timer.
    Erasure,
    Archive,
    /// A backup is restored, and the newer events are imported.
    Restore,
    /// The application moves to a new cluster with a copy of its events.
    Copy,
    /// The manager is reset to the beginning: for a replay, and later as new.
    Reset,
    Promotion,
    Split,
    /// Customers' events have their own context, which the manager reads merged with `default`.
    Merged,
}

impl Disturbance {
    pub(super) const ALL: [Self; 11] = [
        Self::Lag,
        Self::Retention,
        Self::Stubs,
        Self::Erasure,
        Self::Archive,
        Self::Restore,
        Self::Copy,
        Self::Reset,
        Self::Promotion,
        Self::Split,
        Self::Merged,
    ];
}

/// A step of a disturbance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Pause,
    Resume,
    AdmitGuest,
    EraseGuest,
    BackUp,
    Restore,
    Copy,
    Replay,
    ResetAsNew,
    Deploy,
    Promote,
    Split,
    /// One that only histories have.
    Other(Step),
}

impl Operation {
    /// Returns whether handlers may get events again as new.
    pub(super) const fn redelivers(self) -> bool {
        matches!(self, Self::Restore | Self::Copy | Self::ResetAsNew | Self::Other(Step::Recreate))
    }

    pub(super) const fn disturbance(self) -> Option<Disturbance> {
        Some(match self {
            Self::Other(_) => return None,
            Self::Pause | Self::Resume => Disturbance::Lag,
            Self::AdmitGuest | Self::EraseGuest => Disturbance::Erasure,
            Self::BackUp | Self::Restore => Disturbance::Restore,
            Self::Copy => Disturbance::Copy,
            Self::Replay | Self::ResetAsNew => Disturbance::Reset,
            Self::Deploy | Self::Promote => Disturbance::Promotion,
            Self::Split => Disturbance::Split,
        })
    }
}

impl Run<'_> {
    /// Sets up a new cluster.
    pub(super) async fn configure(&mut self) -> Fallible {
        let node = &self.site.node;
        node.context(FILLER).create().await?;
        for name in if self.has_retention() { contexts(self.case) } else { &[] } {
            let mut retain = Retain::new(*name, Some(Duration::from_secs(PERIOD)));
            node.get(retain.clone()).await?;
            retain.drop_stubs = true;
            if self.has(Disturbance::Stubs)
                && let Err(refusal) = node.get(retain).await
            {
                self.outcome.reports.refusal = Some(refusal.message);
                self.effective.insert(Disturbance::Stubs);
            }
        }
        Ok(())
    }

    /// Fills chunks for the archive, and looks for the effects of the disturbances that have no steps.
    pub(super) async fn keep_disturbing(&mut self) -> Fallible {
        let node = &self.site.node;
        if self.has(Disturbance::Archive) {
            let data = vec![b'1'; usize::try_from(CHUNK_BYTES / 8)?];
            let (id, kind, source) = (self.rng.uuid(), FILLER.into(), FILLER.into());
            let event = RawEvent {
                id,
                kind,
                source,
                data,
                data_kind: evener_core::events::DataKind::Json,
                ..RawEvent::default()
            };
            node.context(FILLER).append_raw([event]).await?;
        }
        let oldest = async || node.read(Criteria::ANY).erased(Erased::Stubs).limit(1).await.map(|page| page.events);
        for disturbance in self.case {
            let is_effective = match disturbance {
                _ if self.effective.contains(disturbance) => continue,
                Disturbance::Retention => oldest().await?.iter().any(|it| it.event.is_erased()),
                Disturbance::Stubs => oldest().await?.iter().any(|it| it.event.kind == "evener.events-dropped.v1"),
                Disturbance::Archive => super::leftovers::has_payload_only_in_bucket(&self.site),
                Disturbance::Merged => {
                    node.processor(MANAGER).status().await?.head > node.head(ContextId::DEFAULT).await?.0
                }
                _ => false,
            };
            self.effective.extend(is_effective.then_some(*disturbance));
        }
        Ok(())
    }

    /// Performs a step, and fails unless it takes effect.
    pub(super) async fn operate(&mut self, operation: Operation) -> Fallible {
        self.await_erasure().await?;
        match operation {
            Operation::Pause => {
                self.paused_since = Some(self.started.elapsed());
                self.set_paused(true).await?;
            }
            Operation::Resume => self.resume().await?,
            Operation::AdmitGuest => {
                let visit = Action::Visit { customer: GUEST.into(), term: Some(3_600) };
                visit.perform(&self.site.node, self.door(), 0, false).await?;
            }
            Operation::EraseGuest => self.erase_guest(),
            Operation::BackUp => {
                let engine = self.site.node.running().unwrap().engine.clone();
                // It may wait for an expiry to complete, while the clients go on.
                self.backup = Some(tokio::spawn(async move {
                    let directory = MemoryDisk::with(DiskImage::default(), Arc::new(|_| {}));
                    on_disks::backup(&engine, &directory, 1 << 30).await.unwrap();
                    directory.image()
                }));
            }
            Operation::Restore => self.restore().await?,
            Operation::Copy => self.move_to(None).await?,
            Operation::Replay => self.reset(ResetOptions::default()).await?,
            Operation::ResetAsNew => self.reset(ResetOptions::default().as_new()).await?,
            Operation::Deploy => self.deploy().await?,
            Operation::Promote => self.promote().await?,
            Operation::Split => self.split().await?,
            Operation::Other(step) => self.step(step).await?,
        }
        self.effective.extend(operation.disturbance());
        Ok(())
    }

    /// Pauses or resumes the active version. A next version keeps running, so that it can be promoted.
    pub(super) async fn set_paused(&self, is_paused: bool) -> Fallible {
        let manager = self.site.node.processor(MANAGER);
        if is_paused {
            manager.pause().await?
        } else {
            manager.resume().await?
        };
        Ok(())
    }

    async fn resume(&mut self) -> Fallible {
        self.report_lag().await?;
        ensure(self.outcome.reports.lag.is_some(), "the status has shown no lag")?;
        self.paused_since = None;
        self.set_paused(false).await
    }

    async fn report_lag(&mut self) -> Fallible {
        let status = self.site.node.processor(MANAGER).status().await?;
        let lags = self.outcome.reports.lag.is_some() || status.segments.iter().any(|it| it.token < status.head);
        if let Some(since) = self.paused_since.filter(|_| lags) {
            self.outcome.reports.lag = Some(since..self.started.elapsed());
        }
        Ok(())
    }

    /// Erases the guest's visits and bills. The tab has to go with the visits.
    fn erase_guest(&mut self) {
        let own = [GUEST.into(), till_of(GUEST)].map(|stream| ("default", stream));
        let streams = BTreeSet::from_iter(own.into_iter().chain([(self.door(), GUEST.into())]));
        let node = self.site.node.clone();
        // It may wait for the round of an expiry, while the clients go on.
        self.erasure = Some(tokio::spawn(async move {
            let erase = |(context, stream)| node.get(Erase::stream(stream).in_context(context).because("asked"));
            try_join_all(streams.into_iter().map(erase)).await.unwrap().iter().map(|it| it.events).sum()
        }));
    }

    pub(super) async fn await_erasure(&mut self) -> Fallible {
        let Some(erasure) = self.erasure.take() else { return Ok(()) };
        ensure(erasure.await? > 0, "no event was erased")
    }

    async fn restore(&mut self) -> Fallible {
        let backup = MemoryDisk::with(self.backup.take().unwrap().await?, Arc::new(|_| {}));
        // A restore waits for its disk, which therefore needs a thread.
        let data = MemoryDisk::new();
        let id = uuid::Builder::from_unix_timestamp_millis(self.rng.number() % (1 << 42), &[0; 10]).into_uuid();
        let new = NewCluster { cluster: ClusterId(id), incarnation: Incarnation(self.rng.uuid()), paused: true };
        on_disks::restore(&(Arc::new(backup) as _), &(Arc::new(data.clone()) as _), new)?;
        self.move_to(Some(data.image())).await
    }

    /// Continues in a restored or an empty cluster, after copying the events that it lacks.
    async fn move_to(&mut self, restored: Option<DiskImage>) -> Fallible {
        self.hold().await?;
        self.observe().await?;
        let is_restored = restored.is_some();
        self.replaced.retain(|_| is_restored);
        let (bucket, managers) = (self.has(Disturbance::Archive).then(Arc::default), self.deployed());
        let new = Site::start(restored.unwrap_or_default(), bucket, managers, &self.clock, self.rng.number()).await?;
        let old = mem::replace(&mut self.site, new).node;
        if !is_restored {
            self.hold().await?;
            self.configure().await?;
        }
        let (node, mut copied) = (&self.site.node, 0);
        for context in contexts(self.case).iter().chain(&[PUBLIC]).map(|name| context::of(name)) {
            let from: Position = node.head(context).await?;
            copied += stores::copy(&old, Read { context, from, ..Read::default() }, node).await?.new;
        }
        old.kill().await;
        for (observed, name) in self.observed.iter_mut().zip(OBSERVED) {
            *observed = node.head(context::of(name)).await?;
        }
        self.outcome.reports.moves.push(self.started.elapsed());
        if is_restored && self.has_retention() {
            node.get(ConfirmExpiry::default()).await?;
        }
        self.release().await?;
        ensure(copied > 0, "no event was copied")
    }

    /// Returns the exact names of the running versions of a processor.
    fn running(&self, name: &'static str) -> impl Iterator<Item = String> {
        self.versions.iter().map(move |version| format!("{name}@{version}"))
    }

    /// Pauses the timers, and all versions of the manager and the publisher.
    async fn hold(&self) -> Fallible {
        self.site.node.get(PauseTimers::default()).await?;
        for name in self.running(MANAGER).chain(self.running(PUBLISHER)) {
            self.site.node.processor(name).pause().await?;
        }
        sleep(DRAIN_TIME).await;
        Ok(())
    }

    async fn release(&self) -> Fallible {
        // The timers do not resume before the manager has come to the imported events.
        for name in self.running(MANAGER).chain(self.running(PUBLISHER)).chain([TENANTS.into()]) {
            self.site.node.processor(name).resume().await?;
        }
        self.site.node.get(ResumeTimers::default()).await?;
        for name in self.running(MANAGER).filter(|_| self.paused_since.is_some()) {
            self.site.node.processor(name).pause().await?;
        }
        Ok(())
    }

    async fn reset(&self, options: ResetOptions) -> Fallible {
        let manager = self.site.node.processor(MANAGER);
        // The pause keeps the tokens where the reset has put them.
        self.set_paused(true).await?;
        let reset = manager.reset_with(ResetRequest::to(ResetAt::Beginning), options).await?;
        let first = self.site.node.running().unwrap().cluster.events().first(ContextId::DEFAULT);
        let is_back = manager.status().await?.segments.iter().all(|segment| segment.token <= first.0);
        ensure(reset.state == OperationState::Done && is_back, "the manager is not at the beginning")?;
        self.set_paused(self.paused_since.is_some()).await?;
        self.site.node.processor(PUBLISHER).reset_with(ResetRequest::to(ResetAt::Beginning), options).await?;
        Ok(())
    }

    fn deployed(&self) -> Vec<Processor> {
        processors(self.case, self.versions.iter().chain(&self.replaced))
    }

    /// Restarts the node, which creates the processors and contexts that it lacks.
    pub(super) async fn restart(&mut self) -> Fallible {
        self.site.node.clone().stop().await;
        let (image, bucket) = (self.site.disk.image(), self.site.bucket.clone());
        self.site = Site::start(image, bucket, self.deployed(), &self.clock, self.rng.number()).await?;
        Ok(())
    }

    async fn deploy(&mut self) -> Fallible {
        self.latest_version += 1;
        self.versions.push(self.latest_version);
        self.restart().await
    }

    async fn promote(&mut self) -> Fallible {
        self.report_lag().await?;
        self.switch_to(self.latest_version).await
    }

    /// Makes a version of the manager and the publisher the active one.
    pub(super) async fn switch_to(&mut self, version: u32) -> Fallible {
        let [manager, publisher] = [MANAGER, PUBLISHER].map(|name| self.site.node.processor(name));
        let promotion = Promotion::of(version);
        try_join(manager.promote(promotion), publisher.promote_and_handle_added(promotion)).await?;
        self.replaced.retain(|replaced| *replaced != version);
        self.replaced.push(mem::replace(&mut self.versions, vec![version])[0]);
        for processor in [&manager, &publisher] {
            ensure(processor.status().await?.version == version, "the version is not active")?;
        }
        publisher.resume().await?;
        self.set_paused(self.paused_since.is_some()).await
    }

    async fn split(&self) -> Fallible {
        let manager = self.site.node.processor(MANAGER);
        let before = manager.status().await?.segments.len();
        manager.split(None).await?;
        ensure(manager.status().await?.segments.len() > before, "no segment was split")
    }
}

pub(super) fn ensure(holds: bool, otherwise: &str) -> Fallible {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}
