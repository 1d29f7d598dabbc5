//! Timers, as programs set and cancel them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evener_core::{
    common::{Position, Revision, Timestamp},
    events::{
        Criteria, Event as RawEvent,
        append::{Condition, Expect, Expected},
        timer::{Due, NewTimer, Recurrence, TimerChange},
    },
};
use uuid::Uuid;

use super::{Event, encode};

/// An event to append later, exactly once; or the cancellation of one. Pass it to an append, return it from a decision
/// with [`Timed`](crate::aggregate::Timed), or give it to [`Emit::timer`](super::Emit::timer).
///
/// Its key identifies it within its context. Setting a key again replaces its timer. A recurring one keeps its schedule
/// if that is unchanged, so a program can set it at every start.
///
/// ```
/// use evener::{Timer, prelude::*};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "order.placed.v1", key = order)]
/// struct Placed { order: u64 }
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "order.expired.v1", key = order)]
/// struct Expired { order: u64 }
///
/// async fn await_payment(Placed { order }: Placed, emit: Emit) -> Result {
///     let paid = Criterion { types: vec!["order.paid.v1".into()], tags: vec![format!("order={order}")] };
///     let timer = Timer::after(format!("expire-{order}"), 30.mins(), format!("order-{order}"), Expired { order });
///     emit.timer(timer.unless(Criteria(vec![paid]), Position(0)))
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a timer takes effect only with an append, a decision or `Emit`"]
pub struct Timer {
    key: String,
    /// The error is why it cannot be set.
    set: Option<Result<NewTimer, String>>,
}

impl Timer {
    /// Creates a timer that appends an event to a stream, this long after a node has received it.
    pub fn after(key: impl Into<String>, wait: Duration, stream: impl AsRef<str>, event: impl Event) -> Self {
        Self::new(key.into(), Due::After(wait), encoded(stream.as_ref(), &event))
    }

    /// Creates a timer that appends an event to a stream at a time; at once if that has passed.
    pub fn at(key: impl Into<String>, time: SystemTime, stream: impl AsRef<str>, event: impl Event) -> Self {
        Self::new(key.into(), due_at(time), encoded(stream.as_ref(), &event))
    }

    /// Creates a timer that is due this long after the handled event was recorded, however late the handler runs. Only
    /// a handler can set it.
    pub fn after_event(key: impl Into<String>, wait: Duration, stream: impl AsRef<str>, event: impl Event) -> Self {
        Self::new(key.into(), Due::AfterEvent(wait, Timestamp(0)), encoded(stream.as_ref(), &event))
    }

    /// Creates a timer that fires at an interval of at least a second, first after one interval. Of the occurrences
    /// that it misses, only the latest is appended.
    pub fn every(key: impl Into<String>, interval: Duration, stream: impl AsRef<str>, event: impl Event) -> Self {
        Self::new(key.into(), Due::Recurring(Recurrence::Every(interval), None), encoded(stream.as_ref(), &event))
    }

    /// Creates a timer that fires by a cron expression, such as `0 9 * * MON`, in a zone such as `Europe/Berlin`.
    pub fn cron(
        key: impl Into<String>,
        expression: impl Into<String>,
        time_zone: impl Into<String>,
        stream: impl AsRef<str>,
        event: impl Event,
    ) -> Self {
        let recurrence = Recurrence::cron(expression.into(), time_zone.into());
        Self::new(key.into(), Due::Recurring(recurrence, None), encoded(stream.as_ref(), &event))
    }

    /// Sets when it first fires; with a cron expression, the time from which that applies.
    pub fn starting_at(self, time: SystemTime) -> Self {
        self.with(|timer| match &mut timer.due {
            Due::Recurring(_, start) => *start = Some(due_at(time).into()),
            once => *once = due_at(time),
        })
    }

    /// Keeps the due time of a pending timer with the same key and interval, which is the default.
    pub fn keep_schedule(self) -> Self {
        self.keeping_schedule(true)
    }

    /// Restarts the interval, even if a pending timer with this key has the same one.
    pub fn restart_schedule(self) -> Self {
        self.keeping_schedule(false)
    }

    fn keeping_schedule(self, keeps: bool) -> Self {
        self.with(|timer| {
            if let Due::Recurring(recurrence, _) = &mut timer.due {
                *recurrence = recurrence.clone().keeping_schedule(keeps);
            }
        })
    }

    /// Does what [`after`](Self::after) does, for an event with attributes of its own. Its id and source may be empty.
    pub fn raw_after(key: impl Into<String>, wait: Duration, event: RawEvent) -> Self {
        Self::new(key.into(), Due::After(wait), Ok(event))
    }

    /// Does what [`at`](Self::at) does, for an event with attributes of its own.
    pub fn raw_at(key: impl Into<String>, time: SystemTime, event: RawEvent) -> Self {
        Self::new(key.into(), due_at(time), Ok(event))
    }

    /// Creates the cancellation of a timer. It has no effect if the key has none.
    pub fn cancel(key: impl Into<String>) -> Self {
        Self { key: key.into(), set: None }
    }

    fn new(key: String, due: Due, event: Result<RawEvent, String>) -> Self {
        Self { key, set: Some(event.map(|event| NewTimer { due, event, conditions: Vec::new(), expect: Vec::new() })) }
    }

    /// Drops the timer when it is due if a matching event exists at or after `marker`.
    pub fn unless(self, criteria: Criteria, marker: Position) -> Self {
        self.with(|timer| timer.conditions.push(Condition { criteria, marker }))
    }

    /// Drops the timer when it is due unless a stream is at this revision then; `None` means that it has no event.
    pub fn expecting_stream(self, stream: impl Into<String>, revision: Option<Revision>) -> Self {
        let (stream, at) = (stream.into(), revision.map_or(Expected::NoStream, Expected::At));
        self.with(|timer| timer.expect.push(Expect { stream, at }))
    }

    /// Adds tags to its event.
    pub fn tagged<T: Into<String>>(self, tags: impl IntoIterator<Item = T>) -> Self {
        self.with(|timer| timer.event.tags.extend(tags.into_iter().map(Into::into)))
    }

    fn with(mut self, change: impl FnOnce(&mut NewTimer)) -> Self {
        match &mut self.set {
            Some(Ok(timer)) => change(timer),
            Some(Err(_)) => {}
            None => self.set = Some(Err("a cancellation has no event and no conditions".to_owned())),
        }
        self
    }

    /// Returns its key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the change that it requests.
    ///
    /// # Errors
    /// If its event cannot be written, or if it is a cancellation with conditions.
    #[doc(hidden)]
    pub fn into_change(self) -> Result<TimerChange, String> {
        let set = self.set.transpose().map_err(|why| format!("the timer {:?} is invalid: {why}", self.key))?;
        Ok(TimerChange::new(self.key, set))
    }
}

fn due_at(time: SystemTime) -> Due {
    Due::At(Timestamp(0).after(time.duration_since(UNIX_EPOCH).unwrap_or_default()))
}

fn encoded(stream: &str, event: &impl Event) -> Result<RawEvent, String> {
    encode(event, Uuid::nil(), "", Some(stream)).map_err(|error| format!("failed to write a {}: {error}", event.name()))
}
