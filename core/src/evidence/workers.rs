//! Workers that come and go. One that exits at every call is a new place after each restart, so the next worker that
//! connects from its address takes over the evidence against it.

use alloc::{collections::BTreeMap, vec::Vec};
use core::net::IpAddr;

use super::{Ejection, Evidence, GONE, LOSS_REMEMBERED, STREAK_MAX, place::Place};
use crate::{blame::PlaceId, time::Moment};

/// The most workers that wait for a successor.
pub(super) const EXITED_MAX: usize = 64;

/// The workers that are connected, each with its address.
pub type Workers = BTreeMap<PlaceId, Option<IpAddr>>;

/// The evidence against a worker that has exited, until another one connects from its address.
#[derive(Clone, Debug)]
pub(super) struct Exited {
    address: Option<IpAddr>,
    since: Moment,
    place: Place,
}

impl Evidence {
    /// Takes the workers that are connected. The others are forgotten, except for their exits, and for their failures
    /// since the node's last success.
    pub fn set_workers(&mut self, now: Moment, workers: &Workers) {
        let before = core::mem::replace(&mut self.workers, workers.clone());
        let gone: Vec<_> =
            self.places.extract_if(.., |id, _| *id != PlaceId::NODE && !workers.contains_key(id)).collect();
        let mut streak = BTreeMap::new();
        for (id, mut place) in gone {
            let entries = place.streak.iter().filter(|(_, it)| it.successes == self.successes);
            streak.extend(entries.filter(|_| place.ejection.is_none()).map(|(hash, it)| (*hash, it.clone())));
            if let Some(address) = before.get(&id).filter(|_| place.count_exit()) {
                self.exited.push(Exited { address: *address, since: now, place });
            }
        }
        self.exited.retain(|it| now.since(it.since) < LOSS_REMEMBERED);
        self.exited.drain(..self.exited.len().saturating_sub(EXITED_MAX));
        for (id, address) in workers.iter().filter(|(id, _)| !before.contains_key(id)) {
            let Some(nth) = self.exited.iter().rposition(|it| it.address == *address) else { continue };
            let (inherited, place) = (self.exited.remove(nth).place, self.places.entry(*id).or_default());
            if place.success.is_none() {
                streak.retain(|hash, _| !inherited.streak.contains_key(hash));
                *place = inherited;
            }
        }
        if !streak.is_empty() {
            let streak = streak.into_iter().take(STREAK_MAX).collect();
            self.places.insert(GONE, Place { streak, ..Place::default() });
        }
    }

    /// Returns whether the next worker that connects may be ejected at once, so that it should wait for a review.
    #[must_use]
    pub fn suspects_next_worker(&self) -> bool {
        self.exited.iter().any(|it| it.place.keeps_exiting() || matches!(it.place.ejection, Some(Ejection::Until(_))))
    }

    /// Returns how many predecessors of a worker have exited during calls with new events, without a success.
    #[must_use]
    pub fn exits(&self, id: PlaceId) -> u32 {
        self.places.get(&id).map_or(0, |place| place.exits)
    }
}
