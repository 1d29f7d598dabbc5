//! The places at which an operator has set the log's time back.

use alloc::{collections::BTreeMap, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::common::{ContextId, LogIndex, Position, Timestamp};

/// All resets, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeResets(pub Vec<TimeReset>);

/// A reset of the log's time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeReset {
    /// Its entry.
    pub index: LogIndex,
    /// The new time.
    pub to: Timestamp,
    /// The positions of the next events.
    pub heads: BTreeMap<ContextId, Position>,
}

impl TimeResets {
    /// Returns the time by which an event is searched and compared: no later than any reset that follows it. Unlike
    /// recorded times, these never fall from one event to the next.
    #[must_use]
    pub fn ordered(&self, context: ContextId, position: Position, recorded: Timestamp) -> Timestamp {
        let later = self.0.iter().filter(|reset| reset.heads.get(&context).is_some_and(|head| position < *head));
        later.map(|reset| reset.to).fold(recorded, Timestamp::min)
    }

    /// Returns the entry of the last reset.
    #[must_use]
    pub fn last(&self) -> Option<LogIndex> {
        self.0.last().map(|reset| reset.index)
    }
}
