//! The operations that only histories have. Each fails unless it takes effect.

use std::time::Duration;

use evener::{
    Criteria, RawEvent, cloudevent,
    engine::{Erase, OperationState, PauseTimers, ResumeTimers},
    node,
};
use evener_core::{
    common::{ComponentId, SegmentId},
    events::DataKind,
    processor::{
        DefinitionEdit,
        dead_letter::{DeadLetterEdit, Payload, SequenceKey},
    },
};
use tokio::time::sleep;

use super::{
    Fallible,
    disturbance::ensure,
    office::{IS_BROKEN, PUBLIC, PUBLISHER, TENANT, TENANTS, TROUBLEMAKER},
    run::Run,
    shop::{Action, MANAGER},
};

/// The time in which a processor handles an event and reports that.
const MOMENT: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Restart,
    /// Pauses the manager and the timers for a moment.
    Blink,
    /// Promotes the version that was last replaced.
    RollBack,
    DeleteReplaced,
    /// Deletes the manager and the publisher, whose program creates them again.
    Recreate,
    Edit,
    Throttle,
    Scale,
    Merge,
    /// Pins a segment in both ways, and unpins it.
    Pin,
    Release,
    /// Sets an event aside, and ends that in one way.
    DeadLetter(Remedy),
    /// Deletes a context and its processor.
    EvictTenant,
    /// Creates both again. The new tenant's ids are those of the old one.
    AdmitTenant,
    /// Creates, merges and deletes contexts that have no events.
    SpareContexts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    Retry,
    Edit,
    Skip,
    Drop,
}

impl Run<'_> {
    pub(super) async fn step(&mut self, step: Step) -> Fallible {
        let (node, first) = (self.site.node.clone(), SegmentId(0));
        let manager = node.processor(MANAGER);
        let operation = match step {
            Step::Restart => return self.restart().await,
            Step::Blink => {
                node.get(PauseTimers::default()).await?;
                manager.pause().await?;
                sleep(MOMENT).await;
                node.get(ResumeTimers::default()).await?;
                manager.resume().await?
            }
            Step::RollBack => {
                let Some(version) = self.replaced.last().copied() else { return Ok(()) };
                return self.switch_to(version).await;
            }
            Step::DeleteReplaced => return self.delete_replaced().await,
            Step::Recreate => {
                self.delete_replaced().await?;
                manager.delete().await?;
                node.processor(PUBLISHER).delete().await?;
                return self.restart().await;
            }
            Step::Edit => manager.edit(DefinitionEdit { attempts: Some(7), ..DefinitionEdit::default() }).await?,
            Step::Throttle => manager.throttle(Some(1_000)).await?,
            Step::Scale => manager.scale(Some(2), Some(4)).await?,
            Step::Merge => {
                manager.split(None).await?;
                manager.merge(None).await?
            }
            Step::Pin => {
                manager.move_segment(first, "shop".into()).await?;
                manager.claim(first, None).await?;
                manager.unpin(first).await?
            }
            Step::Release => {
                manager.release(first).await?;
                // The only node would otherwise have a cooldown of two leases for the segment.
                manager.claim(first, None).await?;
                manager.unpin(first).await?
            }
            Step::DeadLetter(remedy) => return self.remedy(remedy).await,
            Step::EvictTenant => return self.evict_tenant().await,
            Step::AdmitTenant => return self.admit_tenant().await,
            Step::SpareContexts => {
                node.context("spare").create().await?;
                node.context("spares").merge(["spare"]).await?;
                node.context("spares").delete().await?;
                node.context("spare").delete().await?
            }
        };
        ensure(operation.state == OperationState::Done, &format!("{operation:?}"))
    }

    async fn delete_replaced(&mut self) -> Fallible {
        for version in std::mem::take(&mut self.replaced) {
            for name in [MANAGER, PUBLISHER] {
                self.site.node.processor(format!("{name}@{version}")).delete().await?;
            }
        }
        Ok(())
    }

    async fn remedy(&self, remedy: Remedy) -> Fallible {
        let dead_letters = self.site.node.dead_letters(MANAGER);
        IS_BROKEN.set(true);
        let visit = Action::Visit { customer: TROUBLEMAKER.into(), term: None };
        visit.perform(&self.site.node, self.door(), self.started.elapsed().as_secs(), false).await?;
        sleep(MOMENT).await;
        ensure(!dead_letters.list().await?.is_empty(), "no event is set aside")?;
        IS_BROKEN.set(false);
        let selection = node::sequence(TROUBLEMAKER);
        match remedy {
            Remedy::Retry => dead_letters.retry(selection).await?,
            Remedy::Skip => dead_letters.skip(selection).await?,
            Remedy::Drop => dead_letters.drop(selection).await?,
            Remedy::Edit => {
                let sequence = SequenceKey { component: ComponentId(0), name: TROUBLEMAKER.into() };
                let payload = Some(Payload { kind: DataKind::Json, data: br#"{"at":0,"note":""}"#.to_vec() });
                dead_letters.edit(DeadLetterEdit { sequence, position: None, payload }).await?
            }
        };
        sleep(MOMENT).await;
        ensure(dead_letters.list().await?.is_empty(), "the event is still set aside")
    }

    async fn evict_tenant(&mut self) -> Fallible {
        let (announced, node) = (self.announce().await?, self.site.node.clone());
        node.processor(TENANTS).delete().await?;
        // It may wait for an expiry to complete, while the clients go on.
        self.eviction = Some(tokio::spawn(async move {
            node.get(Erase::delete_context(TENANT).because("left")).await.unwrap();
            announced
        }));
        Ok(())
    }

    async fn admit_tenant(&mut self) -> Fallible {
        let announced = self.eviction.take().unwrap().await?;
        self.restart().await?;
        ensure(self.announce().await? == announced + 1, "the new tenant's event has no effect")
    }

    /// Appends the first event of the tenant unless it is stored, and returns how many were announced in all.
    async fn announce(&self) -> Fallible<usize> {
        let (node, id) = (&self.site.node, cloudevent::derived_id("/tenant", "1"));
        let event = RawEvent {
            id,
            given_id: Some("1".into()),
            kind: "t".into(),
            source: "/tenant".into(),
            ..RawEvent::default()
        };
        node.context(TENANT).append_raw([event]).await?;
        sleep(MOMENT).await;
        Ok(node.context(PUBLIC).read(Criteria::ANY).stream(TENANT).await?.events.len())
    }
}
