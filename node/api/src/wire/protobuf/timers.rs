//! Changes of timers in protobuf.

use std::time::Duration;

use evener_core::{
    append::{Expect, Expected},
    id::Revision,
    time::Timestamp,
    timer::{Due, NewTimer, TimerChange},
};
use uuid::Uuid;

use super::{
    generated::evener::{self, expectation, timer_change::Due as TheirDue},
    values,
};
use crate::{api::TimedAppend, codes, error::ApiError};

/// Returns the append that is requested.
pub fn timed_append(request: evener::AppendWithTimersRequest) -> Result<TimedAppend, ApiError> {
    let wrong = |why| ApiError::new(&codes::BAD_BODY, why);
    let mut append = values::append(&request.append.unwrap_or_default())?;
    if !request.request_id.is_empty() {
        let not_uuid = |_| wrong(format!("`request_id` is {:?}: it must be a UUID", request.request_id));
        append.request = request.request_id.parse().map_err(not_uuid)?;
    } else if append.events.is_empty() {
        append.request = Uuid::nil();
    }
    Ok(TimedAppend { append, timers: request.timers.into_iter().map(change).collect::<Result<_, _>>().map_err(wrong)? })
}

/// Returns the change that is requested, or what is wrong with it.
pub fn change(message: evener::TimerChange) -> Result<TimerChange, String> {
    let evener::TimerChange { key, cancel, due, event, conditions, expectations } = message;
    let wrong = |why: &dyn std::fmt::Display| format!("timer {key:?}: {why}");
    let (due, event) = match (cancel, due, event) {
        (true, None, None) if conditions.is_empty() && expectations.is_empty() => {
            return Ok(TimerChange { key, set: None });
        }
        (true, ..) => return Err(wrong(&"with `cancel`, only `key` is allowed")),
        (_, Some(TheirDue::InMs(ms)), Some(event)) => (Due::After(Duration::from_millis(ms)), event),
        (_, Some(TheirDue::AtMs(ms)), Some(event)) => (Due::At(Timestamp(ms)), event),
        _ => return Err(wrong(&"it needs an `event` and either `in_ms` or `at_ms`, or `cancel`")),
    };
    let event = values::of_timer(event).map_err(|error| wrong(&error))?;
    let expect = expectations.iter().map(values::expect).collect::<Result<_, _>>().map_err(|it| wrong(&it.message))?;
    let conditions = conditions.iter().map(values::condition).collect();
    Ok(TimerChange { key, set: Some(NewTimer { due, event, conditions, expect }) })
}

/// Returns the message of a change that a handler has made. The node assigns the id of its event.
pub(crate) fn emitted(TimerChange { key, set }: TimerChange) -> evener::TimerChange {
    let Some(NewTimer { due, event, conditions, expect }) = set else {
        return evener::TimerChange { key, cancel: true, ..Default::default() };
    };
    let due = match due {
        Due::After(wait) => TheirDue::InMs(Timestamp(0).after(wait).0),
        Due::At(time) => TheirDue::AtMs(time.0),
    };
    let conditions = conditions.into_iter().map(|it| {
        let criteria = it.criteria.0.into_iter().map(|item| evener::Criterion { types: item.types, tags: item.tags });
        evener::Condition { criteria: criteria.collect(), marker: it.marker.0 }
    });
    let expectations = expect.into_iter().map(|Expect { stream, at }| {
        let expected = match at {
            Expected::Any => None,
            Expected::NoStream => Some(expectation::Expected::NoStream(true)),
            Expected::At(Revision(revision)) => Some(expectation::Expected::Revision(revision)),
        };
        evener::Expectation { stream, expected }
    });
    let (event, due) = (Some(evener::Event { id: String::new(), ..event.into() }), Some(due));
    let (conditions, expectations) = (conditions.collect(), expectations.collect());
    evener::TimerChange { key, cancel: false, due, event, conditions, expectations }
}
