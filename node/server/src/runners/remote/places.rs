//! Workers as the places of [`evener_core::processor::blame`]: which ones are connected, and which of them are ejected.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use evener_core::{balance::Placed, delivery::evidence::Workers, processor::blame::PlaceId};

use super::RemoteWorkers;

/// Returns the place of a worker that connects. One without an instance number is a new place each time.
pub(super) fn of_instance(instance: u32) -> PlaceId {
    static NEXT: AtomicU64 = AtomicU64::new(1 << u32::BITS);
    PlaceId(if instance == 0 { NEXT.fetch_add(1, Relaxed) } else { instance.into() })
}

/// The workers of a processor that get events only if no node has another one.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Ejected {
    pub places: BTreeSet<PlaceId>,
    /// Those that get events again, for the status.
    pub on_trial: BTreeSet<PlaceId>,
    /// If there is a list, all workers that are not on it too: they may be the successors of an ejected one.
    pub reviewed: Option<BTreeSet<PlaceId>>,
}

impl Ejected {
    pub(super) fn contains(&self, place: PlaceId) -> bool {
        self.places.contains(&place) || self.reviewed.as_ref().is_some_and(|it| !it.contains(&place))
    }
}

impl RemoteWorkers {
    /// Returns the workers of a processor that are connected, and their names.
    pub(crate) fn places(&self, processor: &str) -> (Workers, BTreeMap<PlaceId, String>) {
        let Some(pool) = self.pools.lock().get(processor).cloned() else { return Default::default() };
        let connected = pool.connected.lock();
        connected.iter().map(|(it, _)| ((it.place, it.abilities.address), (it.place, it.name.clone()))).unzip()
    }

    /// Returns the workers among which segments may move by their load, and the worker of each segment. A client of
    /// another protocol sees its segments, so they stay.
    pub(crate) fn movable(&self, processor: &str) -> (Vec<PlaceId>, Placed<PlaceId>) {
        let pool = self.pool(processor);
        let places = pool.usable().iter().filter(|it| !it.abilities.hides_failures).map(|it| it.place).collect();
        let holders = pool.holders.lock().iter().map(|(segment, worker)| (*segment, worker.place)).collect();
        (places, holders)
    }

    /// Sets the segments of a processor that are placed by their load.
    pub(crate) fn place_by_load(&self, processor: &str, placed: &Placed<PlaceId>) {
        let pool = self.pool(processor);
        if *pool.placed.lock() != *placed {
            pool.placed.lock().clone_from(placed);
            pool.update();
        }
    }

    /// Sets the ejected workers of a processor.
    pub(crate) fn eject(&self, processor: &str, places: Ejected) {
        let Some(pool) = self.pools.lock().get(processor).cloned() else { return };
        if *pool.ejected.lock() != places {
            *pool.ejected.lock() = places;
            pool.update();
        }
    }
}
