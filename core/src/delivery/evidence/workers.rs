//! Places that exit. A worker that does so at every call is a new place after each restart, so the next worker that
//! connects from its address takes over the evidence against it. A node has that evidence on its disk.

use alloc::collections::BTreeMap;
use core::{net::IpAddr, time::Duration};

use super::{Ejection, Evidence, GONE, LOSS_REMEMBERED, STREAK_MAX, place::PlaceEvidence};
use crate::{
    common::Moment,
    processor::blame::{EXITS_MIN, PlaceId},
};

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
    place: PlaceEvidence,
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
                *place = PlaceEvidence { exits: inherited.all_exits(), loss: None, ..inherited };
            }
        }
        self.exited.retain(|it| !workers.contains_key(&it.id));
        if !streak.is_empty() {
            let streak = streak.into_iter().take(STREAK_MAX).collect();
            self.places.insert(GONE, PlaceEvidence { streak, ..PlaceEvidence::default() });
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

    /// Ejects this node, whose process has ended at so many [different](crate::processor::blame::is_crashing_place)
    /// calls.
    pub fn crashed(&mut self, now: Moment, exits: u32) {
        let place = self.places.entry(PlaceId::NODE).or_default();
        (place.exits, place.ejections) = (exits, exits.saturating_sub(EXITS_MIN));
        place.eject(now);
    }

    /// Returns whether this node is ejected because its calls end its process.
    #[must_use]
    pub fn is_ejected_for_crashes(&self) -> bool {
        self.places
            .get(&PlaceId::NODE)
            .is_some_and(|it| it.exits > 0 && matches!(it.ejection, Some(Ejection::Until(_))))
    }

    /// Returns whether a call has succeeded since this node has started.
    #[must_use]
    pub const fn has_succeeded(&self) -> bool {
        self.successes > 0
    }

    /// Returns whether the predecessor of a place has exited during a call, and nothing has succeeded there since.
    #[must_use]
    pub fn follows_exit(&self, id: PlaceId) -> bool {
        self.places.get(&id).is_some_and(|place| place.exits > 0)
    }
}
