//! Workers as the places of [`evener_core::blame`]: which ones are connected, and which of them are ejected.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use evener_core::blame::PlaceId;

use super::RemotePrograms;

/// Returns the place of a worker that connects. One without an instance number is a new place each time.
pub(super) fn of_instance(instance: u32) -> PlaceId {
    static NEXT: AtomicU64 = AtomicU64::new(1 << u32::BITS);
    PlaceId(if instance == 0 { NEXT.fetch_add(1, Relaxed) } else { instance.into() })
}

impl RemotePrograms {
    /// Returns the workers of a processor that are connected, each with its name.
    pub(crate) fn places(&self, processor: &str) -> BTreeMap<PlaceId, String> {
        let Some(pool) = self.pools.lock().get(processor).cloned() else { return BTreeMap::new() };
        pool.connected.lock().iter().map(|(program, _)| (program.place, program.name.clone())).collect()
    }

    /// Sets the workers of a processor that get events only if no node has another one.
    pub(crate) fn eject(&self, processor: &str, places: BTreeSet<PlaceId>) {
        let Some(pool) = self.pools.lock().get(processor).cloned() else { return };
        if *pool.ejected.lock() != places {
            *pool.ejected.lock() = places;
            pool.update();
        }
    }
}
