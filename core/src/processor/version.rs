//! Versions of a processor. Each is a processor of its own, with its own progress and dead letters, and is named
//! `NAME@VERSION`; version 1 has the plain name. Promotion decides which of them `NAME` means:
//!
//! ```text
//!   create version 2                  promote it
//!   --------------------------------- ----------------------------------------------------------------
//!   1  Present   handles new events   1  Leaving   its owners finish, and release its segments  Previous
//!   2  Next      follows, replaying   2  Next      follows                                      Present
//! ```
//!
//! The next version never passes the present one, so whatever it handles before its promotion was handled already: to
//! its handlers these events are replays, and the events that they emit are dropped. From the promotion on it continues
//! exactly where the present version ended. So nothing is emitted twice and nothing is left out, and the same holds
//! when the previous version is promoted again.

use alloc::{format, string::String};
use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{
    common::{Generation, Position, Timestamp},
    events::{Criteria, Event},
    segment::Positions,
};

/// The role of a processor among the versions of its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// The plain name means it.
    #[default]
    Present,
    /// The plain name still means it, but another version is about to replace it: its owners release its segments.
    Leaving,
    /// It was never promoted: it follows the present version.
    Next,
    /// It was replaced. It has no owners, and keeps its progress and its dead letters.
    Previous,
}

/// A promotion that waits until the version has caught up, and until the present one is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// The position that the version has to pass first, ...
    pub needed: Position,
    /// ... which the present version had passed at this time.
    pub since: Timestamp,
    /// Whether the present version may keep events that it sets aside. If not, the promotion waits for them too.
    #[serde(default)]
    pub leave_letters: bool,
}

/// An operator's request to promote a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promote {
    /// The version; `None` for the latest.
    pub version: Option<u32>,
    /// Whether it replaces the present version at once, without waiting for events that either still handles.
    pub force: bool,
    /// Whether the present version may keep events that it has set aside.
    pub leave_letters: bool,
}

/// The events that a version selects, and that the version which it replaced had passed without selecting them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Added {
    /// The events that the replaced version selects.
    pub others: Criteria,
    /// Where this version was when it was created, or last replaced.
    pub from: Positions,
    /// Where the replaced version was at the promotion.
    pub until: Positions,
    /// What is being done about them.
    pub phase: AddedPhase,
}

/// What is being done about the events that a version adds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddedPhase {
    /// Nothing.
    #[default]
    Unhandled,
    /// They are delivered as new once the version is in place, and has neither replays nor dead letters.
    Wanted,
    /// The replay of this generation delivers them, and no other event before these positions.
    Delivered(Generation, Positions),
}

impl Added {
    /// Returns the part of the log that has them.
    #[must_use]
    pub fn range(&self) -> Range<Position> {
        self.from.0.values().min().copied().unwrap_or_default()
            ..self.until.0.values().max().copied().unwrap_or_default()
    }

    /// Returns whether it has an event that the version selects.
    #[must_use]
    pub fn contains(&self, hash: u64, position: Position, event: &Event) -> bool {
        (self.from.of(hash)..self.until.of(hash)).contains(&position) && !self.others.matches_event(event)
    }
}

impl Role {
    /// Returns whether the plain name means this version.
    #[must_use]
    pub const fn is_in_place(self) -> bool {
        matches!(self, Self::Present | Self::Leaving)
    }

    /// Returns whether no node may own segments of this version.
    #[must_use]
    pub const fn is_released(self) -> bool {
        matches!(self, Self::Leaving | Self::Previous)
    }
}

/// Returns the name of a version.
///
/// ```
/// # use evener_core::processor::version::full_name;
/// assert_eq!([full_name("totals", 1), full_name("totals", 2)], ["totals", "totals@2"]);
/// ```
#[must_use]
pub fn full_name(name: &str, version: u32) -> String {
    if version == 1 { name.into() } else { format!("{name}@{version}") }
}

/// Splits the name of a version into the processor's name and the version.
///
/// ```
/// # use evener_core::processor::version::split;
/// assert_eq!([split("totals"), split("totals@2"), split("a@b")], [("totals", 1), ("totals", 2), ("a@b", 1)]);
/// ```
#[must_use]
pub fn split(name: &str) -> (&str, u32) {
    let version = name.rsplit_once('@').and_then(|(base, digits)| {
        let canonical = !base.is_empty() && digits.starts_with(|digit: char| matches!(digit, '1'..='9'));
        Some((base, digits.parse().ok().filter(|_| canonical)?))
    });
    version.unwrap_or((name, 1))
}
