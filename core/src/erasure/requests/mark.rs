//! What existed when an erasure was requested, in a form that outlasts the log.
//!
//! After a restore or a rollback, later events get the entries and positions of lost ones, and a wrong clock can give
//! them earlier times. So none of these alone bounds a repetition, and a mark has all of them.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::common::{ClusterId, LogIndex, Position, Timestamp};

/// The events that existed when an erasure was requested. Operators store its text, so that cannot change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The last of them was not recorded later.
    pub time: Timestamp,
    /// The number of those that were selected.
    pub events: u64,
    /// Their place in the log. Erasures below level 17 have not recorded it.
    pub origin: Option<MarkOrigin>,
}

/// Where an erasure was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkOrigin {
    /// The cluster.
    pub cluster: ClusterId,
    /// The events were in the entries before this one.
    pub entry: LogIndex,
    /// They were before this position.
    pub end: Position,
    /// See [`Selector::digest`](super::Selector::digest).
    pub selector: u32,
    /// The number of the latest selected events that are recognized if they are lost and then imported again.
    pub latest: u32,
    /// The digest of their stubs.
    pub digest: u64,
}

/// How much of a context a log shares with the one in which an erasure was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shared {
    /// The events before this position.
    Exactly(Position),
    /// Those before this position that the mark [may include](Mark::may_include).
    AtMost(Position),
}

impl Mark {
    /// Returns what a cluster has of the marked events. `restores` has the clusters that it was restored from, oldest
    /// first, each with the head of the context then.
    #[must_use]
    pub fn shared(&self, cluster: ClusterId, restores: &[(ClusterId, Position)]) -> Shared {
        let end = self.origin.map_or(Position(u64::MAX), |origin| origin.end);
        let is_origin = |cluster| self.origin.is_some_and(|origin| origin.cluster == cluster);
        let restored = |(_, head): &(ClusterId, Position)| end.min(*head);
        match restores.iter().find(|(from, _)| is_origin(*from)) {
            // Its disks may have been rolled back.
            _ if is_origin(cluster) => Shared::AtMost(end),
            Some(restore) => Shared::Exactly(restored(restore)),
            // No other cluster has had the events that were appended to this one.
            None => Shared::AtMost(restores.last().map_or(end, restored)),
        }
    }

    /// Returns whether an event of this entry and time may have existed.
    #[must_use]
    pub fn may_include(&self, entry: LogIndex, recorded: Timestamp) -> bool {
        recorded <= self.time && self.origin.is_none_or(|origin| entry < origin.entry)
    }

    /// Parses its text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let parts = text.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        let mark = match parts.collect::<Option<Vec<_>>>()?[..] {
            [time, events] => Self { time: Timestamp(time), events, origin: None },
            [time, events, high, low, entry, end, selector, latest, digest] => {
                let (cluster, entry, end) = (ClusterId(Uuid::from_u64_pair(high, low)), LogIndex(entry), Position(end));
                let (selector, latest) = (selector.try_into().ok()?, latest.try_into().ok()?);
                let origin = MarkOrigin { cluster, entry, end, selector, latest, digest };
                Self { time: Timestamp(time), events, origin: Some(origin) }
            }
            _ => return None,
        };
        // This refuses a text that has lost its last digits.
        (alloc::format!("{mark}") == text).then_some(mark)
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}", self.time.0, self.events)?;
        let Some(MarkOrigin { cluster, entry, end, selector, latest, digest }) = self.origin else { return Ok(()) };
        let (high, low) = cluster.0.as_u64_pair();
        write!(f, "-{high:x}-{low:x}-{:x}-{:x}-{selector:x}-{latest:x}-{digest:016x}", entry.0, end.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        common::ContextId,
        erasure::requests::Selector,
        events::{Event, EventContent},
    };

    const GOLDEN: &str = "a-2-0-1-14-9-5-2-0000000000000007";

    fn cluster(number: u128) -> ClusterId {
        ClusterId(Uuid::from_u128(number))
    }

    #[test]
    fn golden_text_and_digests_of_a_mark() {
        let (cluster, entry, end) = (cluster(1), LogIndex(20), Position(9));
        let origin = Some(MarkOrigin { cluster, entry, end, selector: 5, latest: 2, digest: 7 });
        assert_eq!(Mark::parse(GOLDEN), Some(Mark { time: Timestamp(10), events: 2, origin }));
        assert_eq!(Mark::parse("a-2"), Some(Mark { time: Timestamp(10), events: 2, origin: None }));
        for text in ["", "a", "a-2-0", "2026-01-31", "2026-01", &GOLDEN[..GOLDEN.len() - 1]] {
            assert_eq!(Mark::parse(text), None, "{text}");
        }
        let selector = Selector::Stream("s".into()).digest(ContextId::DEFAULT);
        assert_eq!((selector, Event::default().stub_digest()), (33_348_117, 14_559_133_474_921_809_920));
    }

    #[test]
    fn p9_no_clock_extends_a_mark_beyond_a_restore() {
        let restored = |from, head| (cluster(from), Position(head));
        let shared = |text, own, restores: &[_]| Mark::parse(text).unwrap().shared(cluster(own), restores);
        assert_eq!(shared(GOLDEN, 1, &[restored(7, 3)]), Shared::AtMost(Position(9)));
        assert_eq!(shared(GOLDEN, 3, &[restored(1, 4), restored(2, 8)]), Shared::Exactly(Position(4)));
        assert_eq!(shared(GOLDEN, 2, &[restored(1, 30)]), Shared::Exactly(Position(9)));
        assert_eq!(shared(GOLDEN, 2, &[restored(7, 3)]), Shared::AtMost(Position(3)));
        assert_eq!(shared("ffffffffffff-2", 2, &[restored(1, 4)]), Shared::AtMost(Position(4)));
    }
}
