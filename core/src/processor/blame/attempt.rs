//! What a node knows about a call beside its verdict.

use alloc::collections::BTreeMap;

use crate::common::{Moment, Position};

/// A place, as one node knows it. The number of a worker is its instance, or a greater one if it has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlaceId(pub u64);

impl PlaceId {
    /// The node itself.
    pub const NODE: Self = Self(0);

    /// Returns the number by which all nodes know the worker, if it has one.
    #[must_use]
    pub fn instance(self) -> Option<u32> {
        u32::try_from(self.0).ok().filter(|instance| *instance != 0)
    }
}

/// What the way in which a call has failed says about its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    /// Nothing.
    Error,
    /// An endpoint has given a verdict on the event, so it works.
    Answered,
    /// An endpoint has refused the event, or is down.
    Refused(Refusal),
    /// An endpoint has too many requests.
    Overloaded,
}

/// How an endpoint has refused an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request's content is refused.
    Invalid,
    /// The route is missing, or something that the event refers to.
    NotFound,
    /// Another attempt may succeed.
    Other,
}

/// The circumstances of one run or try.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempted {
    /// Where its handlers ran; `None` if no worker took its events.
    pub place: Option<PlaceId>,
    /// When it began.
    pub began: Moment,
    /// The most events of one call.
    pub batch: usize,
    /// Whether no other suspect was in flight.
    pub is_alone: bool,
    /// Whether its process has other calls too, and a suspect can run alone there.
    pub can_isolate: bool,
    /// Whether it has missed its deadline.
    pub is_late: bool,
    /// Whether a process has ended while it had the events, perhaps because of another one.
    pub is_lost: bool,
    /// Whether that process takes rows, so that an earlier loss may have hidden the event that ends it.
    pub takes_rows: bool,
    /// What an endpoint has answered to the events that have failed.
    pub signs: BTreeMap<Position, Sign>,
}

impl Attempted {
    /// Returns whether a worker has missed the deadline. One event that blocks a worker makes its other calls late too,
    /// so that ejects no worker. A hung one gets no events anyway.
    pub(crate) fn has_hung_worker(&self) -> bool {
        self.is_late && self.place != Some(PlaceId::NODE)
    }

    pub(crate) fn sign(&self, position: Position) -> Sign {
        self.signs.get(&position).copied().unwrap_or(Sign::Error)
    }
}
