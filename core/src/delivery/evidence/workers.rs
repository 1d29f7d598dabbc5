//! Places that exit. A worker that does so at every call is a new place after each restart, so the next worker that
//! connects from its address takes over the evidence against it. A node has that evidence on its disk.

use alloc::collections::BTreeMap;
use core::{net::IpAddr, time::Duration};

use super::{Evidence, place::PlaceEvidence};
use crate::{
    common::Moment,
    delivery::circuit_breaker::Circuit,
    processor::blame::{EXITS_MIN, PlaceId},
};

/// The most workers that wait for a successor, and for how long.
pub(super) const EXITED_MAX: usize = 64;
pub(super) const SUCCESSOR_WAIT: Duration = Duration::from_secs(600);
/// For how long after its end the failures of a worker's last calls may still arrive.
const RESULTS_WAIT: Duration = Duration::from_secs(5);

/// The workers that are connected, each with its address.
pub type Workers = BTreeMap<PlaceId, Option<IpAddr>>;

/// The evidence against a worker that has exited, until another one connects from its address.
#[derive(Clone, Debug)]
pub(super) struct Exited {
    pub id: PlaceId,
    address: Option<IpAddr>,
    since: Moment,
    pub place: PlaceEvidence,
}

impl Exited {
    /// Returns whether the evidence passes to its successor: not if the worker was ejected and had no call, because
    /// then an operator has restarted it.
    fn passes_on(&self) -> bool {
        let is_idle = matches!(self.place.circuit(self.since), Circuit::Open(_));
        self.place.all_exits() > 0 && (self.place.loss.is_some() || !is_idle)
    }
}

impl Evidence {
    /// Takes the workers that are connected. The others are forgotten, except for their exits.
    pub fn set_workers(&mut self, now: Moment, workers: &Workers) {
        let before = core::mem::replace(&mut self.workers, workers.clone());
        let mut gone: BTreeMap<_, _> =
            self.places.extract_if(.., |id, _| *id != PlaceId::NODE && !workers.contains_key(id)).collect();
        for (&id, &address) in before.iter().filter(|(id, _)| !workers.contains_key(id)) {
            self.exited.push(Exited { id, address, since: now, place: gone.remove(&id).unwrap_or_default() });
        }
        self.exited.retain(|it| now.since(it.since) < if it.passes_on() { SUCCESSOR_WAIT } else { RESULTS_WAIT });
        self.exited.drain(..self.exited.len().saturating_sub(EXITED_MAX));
        for (id, address) in workers.iter().filter(|(id, _)| !before.contains_key(id)) {
            let Some(nth) = self.exited.iter().rposition(|it| it.address == *address && it.passes_on()) else {
                continue;
            };
            let (Exited { id: former, place: mut inherited, .. }, place) =
                (self.exited.remove(nth), self.places.entry(*id).or_default());
            if place.success.is_none() {
                (inherited.exits, inherited.loss, inherited.lost) = (inherited.all_exits(), None, None);
                *place = inherited;
                let entries = self.outage.entries.values_mut().filter(|entry| entry.place == Some(former));
                entries.for_each(|entry| entry.place = Some(*id));
            }
        }
        self.exited.retain(|it| !workers.contains_key(&it.id));
    }

    /// Takes a worker back until the next [`set_workers`](Self::set_workers), if its end was known before a result.
    pub(super) fn recall(&mut self, id: PlaceId) {
        if let Some(Exited { address, place, .. }) = self.exited.extract_if(.., |it| it.id == id).next() {
            self.workers.insert(id, address);
            self.places.insert(id, place);
        }
    }

    /// Returns whether the next worker that connects may be ejected at once, so that it should wait for a review.
    #[must_use]
    pub fn suspects_next_worker(&self, now: Moment) -> bool {
        self.exited.iter().any(|it| it.passes_on() && (it.place.all_exits() >= EXITS_MIN || it.place.is_ejected(now)))
    }

    /// Ejects this node, whose process has ended at so many [different](crate::processor::blame::is_crashing_place)
    /// calls.
    pub fn crashed(&mut self, now: Moment, exits: u32) {
        let place = self.places.entry(PlaceId::NODE).or_default();
        (place.exits, place.breaker.openings) = (exits, exits.saturating_sub(EXITS_MIN));
        place.eject(now);
    }

    /// Returns whether this node is ejected because its calls end its process.
    #[must_use]
    pub fn is_ejected_for_crashes(&self, now: Moment) -> bool {
        self.places.get(&PlaceId::NODE).is_some_and(|it| it.exits > 0 && it.breaker.open_until(now).is_some())
    }

    /// Returns whether the predecessor of a place has exited during a call, and nothing has succeeded there since.
    #[must_use]
    pub fn follows_exit(&self, id: PlaceId) -> bool {
        self.places.get(&id).is_some_and(|place| place.exits > 0)
    }
}
