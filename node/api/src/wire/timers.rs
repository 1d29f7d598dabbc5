//! Changes of timers in JSON.

use std::time::Duration;

use evener_core::{
    common::Timestamp,
    events::{
        append::Condition,
        timer::{Due, NewTimer, Recurrence, TimerChange},
    },
};
use schemars::{Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::{
    Call,
    append::{self, Expectation},
    encoding::Encoding,
    fields::wrong,
};
use crate::{
    api::{TimedAppend, Verb},
    cloudevent,
    error::ApiError,
    model::reset::time,
    text::describe::time_text,
};

/// An append that also sets and cancels timers.
#[derive(Deserialize, schemars::JsonSchema)]
#[schemars(rename = "TimedAppend")]
#[serde(deny_unknown_fields)]
struct Body<'a> {
    /// Identifies a request without events: a repetition with the same id has no effect.
    request_id: Option<Uuid>,
    context: Option<String>,
    #[serde(borrow, default)]
    #[schemars(with = "Vec<crate::model::schema::CloudEvent>")]
    events: Vec<&'a RawValue>,
    #[serde(default)]
    #[schemars(with = "Vec<crate::model::schema::Condition>")]
    conditions: Vec<Condition>,
    #[serde(default)]
    expect: Vec<Expectation>,
    #[schemars(with = "Option<crate::model::schema::Tracking>")]
    tracking: Option<evener_core::events::tracking::Tracking>,
    /// Stores the attributes of all events that would be refused as likely mistakes as extensions.
    #[serde(default)]
    verbatim: bool,
    timers: Vec<TimerBody>,
}

/// A timer to set, with `event` and a delay, a time or a recurrence; or one to cancel.
#[derive(Default, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(rename = "TimerChange")]
#[serde(deny_unknown_fields)]
pub struct TimerBody {
    /// Identifies the timer within its context.
    key: String,
    #[serde(default)]
    cancel: bool,
    /// It is due this many milliseconds after it is set.
    in_ms: Option<u64>,
    /// It is due at this time, in RFC 3339.
    at: Option<String>,
    /// In the answer of a handler: it is due this many milliseconds after the handled event was recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    after_event_ms: Option<u64>,
    /// It recurs at this interval, in milliseconds. `in_ms` or `at` may set the first occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    every_ms: Option<u64>,
    /// With `every_ms`: whether a pending timer with the same interval keeps its due time; by default true.
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_schedule: Option<bool>,
    /// It recurs by this expression of five fields, but not before any `in_ms` or `at`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cron: Option<String>,
    /// The IANA time zone of `cron`; by default UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
    /// A CloudEvent, which needs neither `id` nor `source`.
    #[schemars(with = "Option<serde_json::Map<String, serde_json::Value>>")]
    event: Option<Box<RawValue>>,
    /// Checked when it is due.
    #[serde(default)]
    #[schemars(with = "Vec<crate::model::schema::Condition>")]
    conditions: Vec<Condition>,
    /// Checked when it is due.
    #[serde(default)]
    expect: Vec<Expectation>,
}

impl TimerBody {
    /// Returns the change, or what is wrong with it.
    pub fn into_change(self) -> Result<TimerChange, String> {
        self.parse(false)
    }

    pub(super) fn parse(self, verbatim: bool) -> Result<TimerChange, String> {
        let Self {
            key, cancel, in_ms, at, after_event_ms, every_ms, cron, time_zone, event, conditions, expect, ..
        } = self;
        let keeps = self.keep_schedule;
        let wrong = |why: &dyn std::fmt::Display| format!("timer {key:?}: {why}");
        let start = match (in_ms, at) {
            (None, None) => None,
            (Some(ms), None) => Some(Due::After(Duration::from_millis(ms))),
            (None, Some(at)) => Some(Due::At(time(&at).map_err(|error| wrong(&error.message))?)),
            _ => return Err(wrong(&"it needs either `in_ms` or `at`")),
        };
        let recurrence = match (every_ms, cron, time_zone) {
            (ms, None, None) => ms.map(|ms| Recurrence::Every(Duration::from_millis(ms))),
            (None, Some(expression), zone) => Some(Recurrence::cron(expression, zone.unwrap_or_default())),
            _ => return Err(wrong(&"it recurs either by `every_ms`, or by `cron` with an optional `time_zone`")),
        };
        let due = match (after_event_ms, recurrence, start) {
            (_, None, _) if keeps == Some(true) => return Err(wrong(&"`keep_schedule` needs `every_ms`")),
            (None, None, due) => due,
            (None, Some(recurrence), start) => {
                Some(Due::Recurring(recurrence.keeping_schedule(keeps.unwrap_or(true)), start.map(Box::new)))
            }
            (Some(ms), None, None) => Some(Due::AfterEvent(Duration::from_millis(ms), Timestamp(0))),
            _ => return Err(wrong(&"`after_event_ms` allows no other time")),
        };
        let (due, event) = match (cancel, due, event) {
            (true, None, None) if conditions.is_empty() && expect.is_empty() => {
                return Ok(TimerChange::new(key, None));
            }
            (true, ..) => return Err(wrong(&"with `cancel`, only `key` is allowed")),
            (_, _, None) => return Err(wrong(&"it needs an `event`, or `\"cancel\": true`")),
            (_, None, _) => return Err(wrong(&"it needs either `in_ms` or `at`, or `every_ms` or `cron`")),
            (_, Some(due), Some(event)) => (due, event),
        };
        let read = if verbatim { cloudevent::emitted_verbatim } else { cloudevent::emitted_from_json };
        let event = read(event.get()).map_err(|error| wrong(&error))?;
        let expect = expect.into_iter().map(Into::into).collect();
        Ok(TimerChange::new(key, Some(NewTimer { due, event, conditions, expect })))
    }

    pub(super) fn of(change: &TimerChange) -> Self {
        let key = change.key.clone();
        let Some(NewTimer { due, event, conditions, expect }) = &change.set else {
            return Self { key, cancel: true, ..Self::default() };
        };
        let (event, expect) = (Some(event_json(event)), expect.iter().map(Into::into).collect());
        Self { key, event, conditions: conditions.clone(), expect, ..Self::due(due) }
    }

    fn due(due: &Due) -> Self {
        let ms = |wait: &Duration| Some(Timestamp(0).after(*wait).0);
        match due {
            Due::After(wait) => Self { in_ms: ms(wait), ..Self::default() },
            Due::At(time) => Self { at: Some(time_text(*time)), ..Self::default() },
            Due::AfterEvent(wait, _) => Self { after_event_ms: ms(wait), ..Self::default() },
            Due::Recurring(recurrence, start) => {
                let (every_ms, cron, time_zone) = recurrence.clone().into_parts();
                let keep_schedule = every_ms.map(|_| !matches!(recurrence, Recurrence::Restarted(_)));
                Self { every_ms, keep_schedule, cron, time_zone, ..start.as_deref().map(Self::due).unwrap_or_default() }
            }
        }
    }
}

/// Returns an event as a CloudEvent.
#[must_use]
pub fn event_json(event: &evener_core::events::Event) -> Box<RawValue> {
    RawValue::from_string(cloudevent::to_json(event)).expect("a checked event is written as valid JSON")
}

/// Returns an expected revision as an append has it.
#[must_use]
pub fn expect_json(expect: &evener_core::events::append::Expect) -> serde_json::Value {
    super::fields::plain(&Expectation::from(expect))
}

impl Encoding for TimedAppend {
    fn parse(_: Verb, call: &Call) -> Result<Self, ApiError> {
        let Body { request_id, context, events, conditions, expect, tracking, verbatim, timers } =
            super::json(&call.body)?;
        // Without events, no id can be derived.
        let request_id = request_id.or_else(|| events.is_empty().then(Uuid::nil));
        let body = append::Body { request_id, context, events, conditions, expect, tracking, verbatim };
        let timers = timers.into_iter().map(|timer| timer.parse(verbatim)).collect::<Result<_, _>>();
        Ok(Self {
            append: body.into_request(append::context_of(&call.query)?)?,
            timers: timers.map_err(|why| wrong(&why))?,
        })
    }

    fn write(&self, _: Verb) -> Call {
        let timers = serde_json::to_string(&Vec::from_iter(self.timers.iter().map(TimerBody::of)));
        let mut body =
            append::write_beside(&self.append, self.timers.iter().flat_map(|it| &it.set).map(|it| &it.event));
        body.insert_str(body.len() - 1, &format!(",\"timers\":{}", timers.expect("timers are plain values")));
        Call { body: body.into_bytes(), ..Call::default() }
    }

    fn schema(all: &mut SchemaGenerator) -> Schema {
        all.subschema_for::<Body<'_>>()
    }
}
