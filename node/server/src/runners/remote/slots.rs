//! This node's slots of the workers: its parts of them, and the leader's [shifts](Shifts).

use std::{collections::BTreeMap, sync::Arc};

use evener_core::{
    balance::{SHIFT_TIME, Shifts, SlotUse},
    processor::capacity::SlotShare,
};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{RemoteWorker, RemoteWorkers};

/// What decides the slots of a processor's workers on this node.
#[derive(Default)]
pub(super) struct Division {
    /// This node's part of each worker that has an instance number and limits its slots.
    parts: BTreeMap<u32, u32>,
    shifts: Shifts,
    /// Ends the shifts.
    expiry: Option<AbortOnDropHandle<()>>,
}

impl Division {
    /// Sets the slots of the workers, given this node's shares of them.
    pub(super) fn apply(
        &mut self,
        workers: &[Arc<RemoteWorker>],
        shares: &BTreeMap<u32, SlotShare>,
        is_automatic: bool,
    ) {
        self.parts.clear();
        for worker in workers {
            let instance = worker.abilities.instance;
            let (share, all) = (shares.get(&instance).copied(), worker.abilities.capacity.slots(is_automatic));
            let part = all.map(|all| share.unwrap_or_default().of(all));
            self.parts.extend(share.and(part).map(|part| (instance, part)));
            let shift = self.shifts.get(&instance).copied().unwrap_or_default();
            let slots = part.zip(all).map_or(u32::MAX, |(part, all)| part.saturating_add_signed(shift).min(all).max(1));
            worker.slots.set_limit(slots.min(worker.credits_max));
        }
    }
}

impl RemoteWorkers {
    /// Returns what this node does with its slots of a processor's workers.
    pub(crate) fn slot_uses(&self, processor: &str) -> BTreeMap<u32, SlotUse> {
        let Some(pool) = self.pools.lock().get(processor).cloned() else { return BTreeMap::new() };
        let of = |worker: Arc<RemoteWorker>| {
            let (instance, (running, waiting)) = (worker.abilities.instance, worker.slots.calls());
            let part = *pool.division.lock().parts.get(&instance)?;
            Some((instance, SlotUse { part, credits: worker.credits_max, running, waiting }))
        };
        let mut uses: Vec<_> = pool.usable().into_iter().filter_map(of).collect();
        // Of several connections of one worker, the busiest counts.
        uses.sort_by_key(|(_, used)| (used.waiting, used.running));
        uses.into_iter().collect()
    }

    /// Replaces the shifts of a processor, for [`SHIFT_TIME`].
    pub(crate) fn shift_slots(&self, processor: &str, shifts: Shifts) {
        let (pool, workers, name) = (self.pool(processor), self.clone(), processor.to_owned());
        let expire = async move {
            sleep(SHIFT_TIME).await;
            workers.shift_slots(&name, Shifts::new());
        };
        let mut division = pool.division.lock();
        division.expiry = (!shifts.is_empty()).then(|| AbortOnDropHandle::new(tokio::spawn(expire)));
        if division.shifts != shifts {
            division.shifts = shifts;
            drop(division);
            pool.update();
        }
    }
}
