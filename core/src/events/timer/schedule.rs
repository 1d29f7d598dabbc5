//! The pending timers, by key and by due time.

use alloc::{collections::BTreeMap, sync::Arc};
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::common::{ContextId, LogIndex, Position, Timestamp, shared_map::SharedMap};

/// The replicated state of timers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timers {
    /// The timers of each context that has ever had one.
    pub contexts: BTreeMap<ContextId, Schedule>,
    /// Whether none fires.
    pub is_paused: bool,
}

/// The pending timers of one context. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredSchedule")]
pub struct Schedule {
    by_key: SharedMap<Arc<str>, Pending>,
    /// The last entry that has renewed a record.
    pub renewed: LogIndex,
    #[serde(skip)]
    by_rank: SharedMap<FiringRank, Arc<str>>,
}

#[derive(Deserialize)]
struct StoredSchedule {
    by_key: SharedMap<Arc<str>, Pending>,
    renewed: LogIndex,
}

/// A timer that has not fired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// When it is due.
    pub due: Timestamp,
    /// The position of its record.
    pub record: Position,
    /// The entry of its record.
    pub entry: LogIndex,
}

/// The rank of a timer in the order of firing: its due time, and the position of its record.
pub type FiringRank = (Timestamp, Position);

impl Timers {
    /// Returns the number of pending timers.
    #[must_use]
    pub fn count(&self) -> usize {
        self.contexts.values().map(Schedule::count).sum()
    }

    /// Returns a pending timer.
    #[must_use]
    pub fn get(&self, context: ContextId, key: &str) -> Option<Pending> {
        self.contexts.get(&context)?.get(key)
    }

    /// Returns the earliest due time.
    #[must_use]
    pub fn first_due(&self) -> Option<Timestamp> {
        self.contexts.values().filter_map(Schedule::first_due).min()
    }

    /// Returns whether these timers can be set. Beyond `max`, a context may have only as many as remain of the reserve,
    /// so that none can take the last room from the others. Replacing a timer is always possible.
    pub fn has_room<'k>(
        &self,
        context: ContextId,
        keys: impl Iterator<Item = &'k str> + Clone,
        (max, reserve): (u32, u32),
    ) -> bool {
        let (all, own) = (self.count(), self.contexts.get(&context).map_or(0, Schedule::count));
        let room = (max as usize).saturating_sub(all).max(((max + reserve) as usize).saturating_sub(all + own) / 2);
        keys.clone().count() <= room || keys.filter(|key| self.get(context, key).is_none()).count() <= room
    }
}

impl Pending {
    /// Returns its rank in the order of firing.
    #[must_use]
    pub const fn rank(&self) -> FiringRank {
        (self.due, self.record)
    }
}

impl Schedule {
    /// Returns the timer of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Pending> {
        self.by_key.get(&key.into()).copied()
    }

    /// Returns the number of its timers.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.by_key.len()
    }

    /// Returns the earliest due time.
    #[must_use]
    pub fn first_due(&self) -> Option<Timestamp> {
        self.by_rank.keys().next().map(|(due, _)| *due)
    }

    /// Returns the timers from a key on, in the order of their keys.
    pub fn by_key(&self, from: Bound<&Arc<str>>) -> impl Iterator<Item = (&Arc<str>, Pending)> {
        self.by_key.iter_from(from).map(|(key, timer)| (key, *timer))
    }

    /// Returns the timers after a rank, in the order of firing.
    pub fn by_rank(&self, after: Option<&FiringRank>) -> impl Iterator<Item = (&Arc<str>, Pending)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_rank.iter_from(from).map(|(_, key)| (key, self.by_key[key]))
    }

    /// Replaces the timer of a key, or removes it.
    pub fn set(&mut self, key: &str, timer: Option<Pending>) {
        let key: Arc<str> = key.into();
        if let Some(old) = self.by_key.remove(&key) {
            self.by_rank.remove(&old.rank());
        }
        if let Some(timer) = timer {
            self.by_rank.insert(timer.rank(), key.clone());
            self.by_key.insert(key, timer);
        }
        debug_assert_eq!(self.by_key.len(), self.by_rank.len(), "each timer has a record of its own");
    }
}

impl From<StoredSchedule> for Schedule {
    fn from(StoredSchedule { by_key, renewed }: StoredSchedule) -> Self {
        let sorted: BTreeMap<_, _> = by_key.iter().map(|(key, timer)| (timer.rank(), key.clone())).collect();
        Self { by_key, renewed, by_rank: sorted.into_iter().collect() }
    }
}
