//! Changes of timers in protobuf.

use std::time::Duration;

use evener_core::{
    common::{Revision, Timestamp},
    events::{
        append::{Expect, Expected},
        timer::{Due, NewTimer, Recurrence, TimerChange},
    },
};
use uuid::Uuid;

use super::{
    generated::evener::{
        self, expectation,
        recurrence::{Rule, Start},
        timer_change::Due as TheirDue,
    },
    values,
};
use crate::{api::TimedAppend, codes, error::ApiError};

/// Returns the append that is requested.
pub fn timed_append(request: evener::AppendWithTimersRequest) -> Result<TimedAppend, ApiError> {
    let wrong = |why| ApiError::new(&codes::BAD_BODY, why);
    if request.append.as_ref().is_some_and(|append| append.basis.is_some()) {
        return Err(wrong("an append with timers takes no `basis`: confirm that with a read first".into()));
    }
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
            return Ok(TimerChange::new(key, None));
        }
        (true, ..) => return Err(wrong(&"with `cancel`, only `key` is allowed")),
        (_, Some(TheirDue::InMs(ms)), Some(event)) => (Due::After(Duration::from_millis(ms)), event),
        (_, Some(TheirDue::AtMs(ms)), Some(event)) => (Due::At(Timestamp(ms)), event),
        (_, Some(TheirDue::AfterEventMs(ms)), Some(event)) => {
            (Due::AfterEvent(Duration::from_millis(ms), Timestamp(0)), event)
        }
        (_, Some(TheirDue::Recurring(message)), Some(event)) => (recurring(message).map_err(|why| wrong(&why))?, event),
        _ => return Err(wrong(&"it needs an `event` and a case of `due`, or `cancel`")),
    };
    let event = values::of_timer(event).map_err(|error| wrong(&error))?;
    let expect = expectations.iter().map(values::expect).collect::<Result<_, _>>().map_err(|it| wrong(&it.message))?;
    let conditions = conditions.iter().map(values::condition).collect();
    Ok(TimerChange::new(key, Some(NewTimer { due, event, conditions, expect })))
}

fn recurring(message: evener::Recurrence) -> Result<Due, &'static str> {
    let evener::Recurrence { rule, time_zone, start, keep_schedule } = message;
    let recurrence = match rule {
        Some(Rule::EveryMs(ms)) if time_zone.is_empty() => Recurrence::Every(Duration::from_millis(ms)),
        Some(Rule::Cron(expression)) => Recurrence::cron(expression, time_zone),
        _ => return Err("it recurs either by `every_ms`, or by `cron` with an optional `time_zone`"),
    };
    let start = start.map(|start| match start {
        Start::InMs(ms) => Due::After(Duration::from_millis(ms)),
        Start::AtMs(ms) => Due::At(Timestamp(ms)),
    });
    Ok(Due::Recurring(recurrence.keeping_schedule(keep_schedule.unwrap_or(true)), start.map(Box::new)))
}

/// Returns the message of a change that a handler has made. The node assigns the id of its event.
pub(crate) fn emitted(TimerChange { key, set, .. }: TimerChange) -> evener::TimerChange {
    let Some(NewTimer { due, event, conditions, expect }) = set else {
        return evener::TimerChange { key, cancel: true, ..Default::default() };
    };
    let due = match due {
        Due::After(wait) => TheirDue::InMs(Timestamp(0).after(wait).0),
        Due::At(time) => TheirDue::AtMs(time.0),
        Due::AfterEvent(wait, _) => TheirDue::AfterEventMs(Timestamp(0).after(wait).0),
        Due::Recurring(recurrence, start) => {
            let keep_schedule = matches!(recurrence, Recurrence::Restarted(_)).then_some(false);
            let (every_ms, cron, zone) = recurrence.into_parts();
            let start = start.map(|start| match *start {
                Due::At(time) => Start::AtMs(time.0),
                delay => Start::InMs(delay.at(Timestamp(0)).0),
            });
            let rule = every_ms.map(Rule::EveryMs).or(cron.map(Rule::Cron));
            TheirDue::Recurring(evener::Recurrence { rule, time_zone: zone.unwrap_or_default(), start, keep_schedule })
        }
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
