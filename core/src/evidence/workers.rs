//! Workers that come and go. One that exits at every call is a new place after each restart, so the next worker that
//! connects from its address takes over the evidence against it.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{net::IpAddr, time::Duration};

use super::{Evidence, GONE, LOSS_REMEMBERED, STREAK_MAX, place::Place};
use crate::{blame::PlaceId, time::Moment};

/// The most workers that wait for a successor.
pub(super) const EXITED_MAX: usize = 64;
/// For how long after its end the failures of a worker's last calls may still arrive.
const RESULTS_WAIT: Duration = Duration::from_secs(5);

/// The workers that are connected, each with its address.
pub type Workers = BTreeMap<PlaceId, Option<IpAddr>>;

/// The evidence against a worker that has exited, until another one connects from its address.
#[derive(Clone, Debug)]
pub(super) struct Exited {
    id: PlaceId,
    address: Option<IpAddr>,
    since: Moment,
    place: Place,
}

impl Evidence {
    /// Takes the workers that are connected. The others are forgotten, except for their exits, and for their failures
    /// since the node's last success.
    pub fn set_workers(&mut self, now: Moment, workers: &Workers) {
        let before = core::mem::replace(&mut self.workers, workers.clone());
        let mut gone: BTreeMap<_, _> =
            self.places.extract_if(.., |id, _| *id != PlaceId::NODE && !workers.contains_key(id)).collect();
        let entries = gone.values().filter(|place| place.ejection.is_none()).flat_map(|place| &place.streak);
        let mut streak: BTreeMap<_, _> =
            entries.filter(|(_, it)| it.successes == self.successes).map(|(hash, it)| (*hash, it.clone())).collect();
        for (&id, &address) in before.iter().filter(|(id, _)| !workers.contains_key(id)) {
            self.exited.push(Exited { id, address, since: now, place: gone.remove(&id).unwrap_or_default() });
        }
        self.exited
            .retain(|it| now.since(it.since) < if it.place.passes_on() { LOSS_REMEMBERED } else { RESULTS_WAIT });
        self.exited.drain(..self.exited.len().saturating_sub(EXITED_MAX));
        for (id, address) in workers.iter().filter(|(id, _)| !before.contains_key(id)) {
            let is_predecessor = |it: &Exited| it.address == *address && it.place.passes_on();
            let Some(nth) = self.exited.iter().rposition(is_predecessor) else { continue };
            let (inherited, place) = (self.exited.remove(nth).place, self.places.entry(*id).or_default());
            if place.success.is_none() {
                streak.retain(|hash, _| !inherited.streak.contains_key(hash));
                *place = Place { exits: inherited.all_exits(), loss: None, ..inherited };
            }
        }
        self.exited.retain(|it| !workers.contains_key(&it.id));
        if !streak.is_empty() {
            let streak = streak.into_iter().take(STREAK_MAX).collect();
            self.places.insert(GONE, Place { streak, ..Place::default() });
        }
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
    pub fn suspects_next_worker(&self) -> bool {
        self.exited.iter().any(|it| it.place.passes_on() && it.place.may_keep_exiting())
    }

    /// Returns how many predecessors of a worker have exited during calls with new events, without a success.
    #[must_use]
    pub fn exits(&self, id: PlaceId) -> u32 {
        self.places.get(&id).map_or(0, |place| place.exits)
    }
}
