//! Timers: events that are appended later, exactly once, unless they are cancelled or their conditions fail.
//!
//! A timer's event and conditions are stored as a [record], which is an ordinary event of a context of its own. So it
//! is indexed, archived, copied and erased as any other, and the [state](Timers) has only its key, its due time and the
//! place of that record.
//!
//! ```text
//!                          context of the records         context of the timer
//!   set, without events    [records + Change]
//!   set, with events       [records]              then    [events + Change]
//!   fire                                                  [the timer's event + Fire]
//!   fire, and stay                                        [an occurrence + Recur]
//!   end without an event   [the reason + Drop]
//!   renew                  [a copy + Renew]
//! ```
//!
//! Each bracket is one append with an [`Effect`], which takes place only if the append does. A repeated request is
//! therefore recognized by the ids of its events or records, and cannot revive a timer.

pub mod clock;
pub mod dropped;
pub mod record;
mod recurrence;
pub mod renames;
pub mod revisions;
mod schedule;
pub mod transfer;

use alloc::{boxed::Box, string::String, vec, vec::Vec};
use core::time::Duration;

pub use self::{
    recurrence::{CRON_BYTES_MAX, INTERVAL_MIN, Recurrence, occurrence_id},
    schedule::{FiringRank, Pending, Schedule, Timers},
};
pub use crate::events::append::effect::{Effect, Guard, Record, Seen};
use crate::{
    common::{ContextId, LimitExceeded, LimitName, Limits, Measured, Position, Timestamp},
    events::{
        append::{self, Condition, Expect, Refusal, Request},
        event::Event,
    },
};

/// The pending timers that any one context may use up. Every node has them in memory, and every checkpoint has them.
pub const TIMERS_MAX: u32 = 2_000_000;

/// The timers beyond [`TIMERS_MAX`] for the other contexts: see [`Timers::has_room`].
pub const TIMERS_RESERVE: u32 = 500_000;

/// The most bytes of a key. With the most timers, a checkpoint stays below its limit.
pub const TIMER_KEY_BYTES_MAX: usize = 256;

/// The latest due time: the end of the year 9998, so that RFC 3339 can express it. Later ones become this.
pub const DUE_MAX: Timestamp = Timestamp(253_370_764_799_000);

/// More than the bytes of a change in the log, beside its texts and data.
const CHANGE_BYTES: usize = 192;

/// More than the bytes of a text in a condition, beside its own.
const TEXT_BYTES: usize = 16;

/// A change of one timer, as a client or a handler requests it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerChange {
    /// Identifies the timer within its context.
    pub key: String,
    /// What replaces any timer with that key; `None` cancels it.
    pub set: Option<NewTimer>,
    /// The process that makes the change, if any.
    pub setter: Option<Setter>,
    /// The due time of the pending timer whose schedule it continues, which the node fills in.
    pub continues: Option<Timestamp>,
}

/// A [process](crate::effects::process) that sets or cancels a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setter {
    /// The hash of its stream.
    pub process: u128,
    /// The position of the event that it handles.
    pub cause: Position,
    /// The number of the change among those for that event.
    pub number: usize,
}

/// A timer to set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTimer {
    /// When it fires.
    pub due: Due,
    /// What it appends.
    pub event: Event,
    /// The conditions of that append.
    pub conditions: Vec<Condition>,
    /// The expected revisions of that append.
    pub expect: Vec<Expect>,
}

/// When a timer fires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Due {
    /// At this time.
    At(Timestamp),
    /// This long after the request to set it.
    After(Duration),
    /// This long after the handled event, whose time the node fills in.
    AfterEvent(Duration, Timestamp),
    /// Repeatedly, with an optional start, which is one of the first two cases.
    Recurring(Recurrence, Option<Box<Self>>),
}

impl Due {
    /// Returns the due time of a timer that is set now; with a cron expression, the time from which that applies.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Timestamp {
        let due = match self {
            Self::At(time) => *time,
            Self::After(wait) | Self::Recurring(Recurrence::Every(wait) | Recurrence::Restarted(wait), None) => {
                now.after(*wait)
            }
            // The log's time may be ahead.
            Self::AfterEvent(wait, recorded) => now.min(*recorded).after(*wait),
            Self::Recurring(_, start) => start.as_ref().map_or(now, |start| start.at(now)),
        };
        due.min(DUE_MAX)
    }

    /// Returns whether its occurrences may be those of a pending timer. Any other one counts from when it is set.
    #[must_use]
    pub const fn has_schedule(&self) -> bool {
        matches!(self, Self::Recurring(Recurrence::Every(_) | Recurrence::Cron { .. }, _))
    }

    /// Returns the delay before the first occurrence of a recurring timer, in milliseconds, if it has one.
    #[must_use]
    pub fn start_delay_ms(&self) -> Option<u64> {
        let Self::Recurring(_, Some(start)) = self else { return None };
        if let Self::After(delay) = **start { Some(Timestamp(0).after(delay).0) } else { None }
    }

    /// Returns whether a timer with the same recurrence, which is due at `pending`, is on this schedule already. `next`
    /// is the first occurrence that a new timer would have after now: only a wrong clock puts a timer beyond that.
    #[must_use]
    pub fn continues(&self, pending: Timestamp, next: Timestamp) -> bool {
        let Self::Recurring(recurrence, start) = self else { return false };
        let is_in_step = match (recurrence, start.as_deref()) {
            (Recurrence::Cron { .. }, Some(Self::At(start))) => pending >= *start,
            (Recurrence::Every(interval), Some(Self::At(start))) => {
                pending.0.checked_sub(start.0).is_some_and(|ms| ms.is_multiple_of(Timestamp(0).after(*interval).0))
            }
            _ => true,
        };
        self.has_schedule() && is_in_step && pending <= next
    }
}

impl NewTimer {
    /// Returns the append that it makes.
    #[must_use]
    pub fn append(&self, context: ContextId) -> Request {
        let (conditions, expect, events) = (self.conditions.clone(), self.expect.clone(), vec![self.event.clone()]);
        Request { context, conditions, expect, events, ..Request::default() }
    }
}

impl TimerChange {
    /// Creates a change that no process makes.
    #[must_use]
    pub const fn new(key: String, set: Option<NewTimer>) -> Self {
        Self { key, set, setter: None, continues: None }
    }

    /// Returns whether it needs a record even if it is part of an append.
    #[must_use]
    pub const fn has_record(&self) -> bool {
        self.set.is_some() || self.setter.is_some()
    }

    /// Returns the event of the timer, unless it is cancelled.
    pub fn event_mut(&mut self) -> Option<&mut Event> {
        self.set.as_mut().map(|timer| &mut timer.event)
    }

    /// Returns the rule of the timer, if it recurs.
    #[must_use]
    pub fn recurrence(&self) -> Option<&Recurrence> {
        if let Due::Recurring(recurrence, _) = &self.set.as_ref()?.due { Some(recurrence) } else { None }
    }

    /// Returns an upper bound of the bytes of its record and its step.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let of_timer = self.set.iter().map(|NewTimer { event, conditions, expect, .. }| {
            let items = conditions.iter().flat_map(|condition| &condition.criteria.0);
            let texts = items.flat_map(|item| item.types.iter().chain(&item.tags));
            // A record repeats the stream and the tags of its event.
            let texts = texts.chain(expect.iter().map(|it| &it.stream)).chain(&event.stream).chain(&event.tags);
            event.size() + TEXT_BYTES * event.extensions.len() + texts.map(|it| TEXT_BYTES + it.len()).sum::<usize>()
        });
        let optional = self.setter.map_or(0, |_| CHANGE_BYTES) + self.recurrence().map_or(0, |_| 2 * CRON_BYTES_MAX);
        CHANGE_BYTES + optional + 2 * self.key.len() + of_timer.sum::<usize>()
    }
}

/// Checks that changes of timers keep the limits of an append, together with its events.
///
/// # Errors
///
/// The first limit that is exceeded, or what would refuse a timer's event.
pub fn within(limits: &Limits, events: &[Event], changes: &[TimerChange]) -> Result<(), Refusal> {
    let count = events.len() + changes.len();
    LimitExceeded::check(LimitName::AppendEvents, limits.append_events_max, count, || Measured::AppendEvents)?;
    for (nth, change) in (0..).zip(changes) {
        LimitExceeded::check(LimitName::NameBytes, limits.name_bytes_max, change.key.len(), || Measured::TimerKey)?;
        change.set.iter().try_for_each(|timer| append::within(limits, &timer.append(ContextId::DEFAULT)))?;
        LimitExceeded::check(LimitName::EventBytes, limits.event_bytes_max, change.bytes(), || Measured::Timer(nth))?;
    }
    let bytes = events.iter().map(Event::size).chain(changes.iter().map(TimerChange::bytes)).sum();
    Ok(LimitExceeded::check(LimitName::AppendBytes, limits.append_bytes_max, bytes, || Measured::AppendBytes)?)
}
