//! The requests and replies of timers.

use evener_core::{
    common::{ContextId, Position},
    events::{
        Event,
        append::{self, Appended},
        context,
        timer::{Due, TIMER_KEY_BYTES_MAX, TimerChange},
    },
};
use serde::{Deserialize, Deserializer, Serialize, de::Error};
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::{cloudevent, codes, error::ApiError};

/// The timers in a page, unless the request sets a limit.
pub const TIMERS_PAGE: u64 = 100;

/// The most timers in a page: `timers_page_max`.
pub const TIMERS_PAGE_MAX: u64 = 1_000;

/// The source of a timer's event that names none.
const SOURCE: &str = "/evener/timers";

/// An append, which may have no events, together with changes of timers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimedAppend {
    /// The events and their conditions.
    pub append: append::Request,
    /// The timers to set or cancel.
    pub timers: Vec<TimerChange>,
}

impl TimedAppend {
    /// Checks it, and gives it and its events the ids that they lack. After that, it can be repeated.
    ///
    /// # Errors
    /// If a key or an event is invalid.
    pub fn prepared(mut self) -> Result<Self, ApiError> {
        let (Self { append, timers }, invalid) = (&mut self, |why| ApiError::new(&codes::INVALID_APPEND, why));
        if timers.is_empty() {
            return Err(invalid("the request changes no timer: add one, or send a plain append".to_owned()));
        }
        if !append.events.is_empty() {
            cloudevent::check_append(append)?;
            cloudevent::identify_append(append);
        } else if append.tracking.is_some() {
            return Err(invalid("the position of a source cannot be recorded with timers alone".to_owned()));
        } else if append.request.is_nil() {
            append.request = Uuid::new_v4();
        }
        // A request with events is identified by those, so a caller may use its own id again.
        let request = if append.events.is_empty() { append.request } else { cloudevent::request_id(&append.events) };
        for (nth, TimerChange { key, set, .. }) in timers.iter_mut().enumerate() {
            check_key(key).map_err(|why| invalid(format!("timer {nth}: {why}")).hint("choose another key"))?;
            let Some(timer) = set else { continue };
            let event = &mut timer.event;
            match timer.due {
                Due::AfterEvent(..) => {
                    let why = format!("timer {key:?}: only a handler can count a delay from its event");
                    return Err(invalid(why).hint("give a plain delay or a time"));
                }
                // So no occurrence is appended again after the timer is set again.
                Due::Recurring(..) => {
                    (event.id, event.given_id) = (Uuid::nil(), None);
                    identify(event, || key.clone());
                }
                Due::At(_) | Due::After(_) => identify(event, || format!("{request}/{nth}")),
            }
            let wrong = |error| ApiError::new(&codes::BAD_EVENT, format!("the event of timer {key:?}: {error}"));
            check_event(event).map_err(wrong)?;
        }
        Ok(self)
    }
}

/// Checks the key of a timer.
pub fn check_key(key: &str) -> Result<(), &'static str> {
    match key {
        "" => Err("the key is empty"),
        "." | ".." => Err("the key is `.` or `..`, which URL paths cannot contain"),
        _ if key.len() > TIMER_KEY_BYTES_MAX => Err("the key is longer than 256 bytes (timer_key_bytes_max)"),
        _ if key.contains(char::is_control) => Err("the key contains a control character"),
        _ => Ok(()),
    }
}

/// Checks the event of a timer.
pub fn check_event(event: &mut Event) -> Result<(), String> {
    cloudevent::without_empty(event);
    if event.is_erased() {
        return Err("it is the stub of an erased event".to_owned());
    }
    cloudevent::check(event).map_err(|error| error.to_string())
}

fn identify(event: &mut Event, new_id: impl FnOnce() -> String) {
    if event.source.is_empty() {
        event.source = SOURCE.into();
    }
    if event.given_id.as_ref().map_or(event.id.is_nil(), String::is_empty) {
        event.given_id = Some(new_id());
    }
    match &event.given_id {
        Some(given) => event.id = cloudevent::derived_id(&event.source, given),
        None => cloudevent::identify(event),
    }
}

/// The answer to an append with timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TimersChanged {
    /// The position of the first event; the head if the request has none.
    pub first: u64,
    /// The position after the last event.
    pub next: u64,
    /// Whether an earlier request with the same ids has taken effect, and this one has not.
    #[serde(default)]
    pub repeated: bool,
}

impl From<Appended> for TimersChanged {
    fn from(Appended { first, next, repeated }: Appended) -> Self {
        Self { first: first.0, next: next.0, repeated }
    }
}

impl From<TimersChanged> for Appended {
    fn from(TimersChanged { first, next, repeated }: TimersChanged) -> Self {
        Self { first: Position(first), next: Position(next), repeated }
    }
}

/// A request to cancel a timer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CancelTimer {
    /// Its key.
    pub key: String,
    /// The name or the number of its context; by default `default`.
    pub context: Option<String>,
    /// A repetition with the same id has no effect, so it cannot cancel a timer that was set again meanwhile.
    pub request_id: Option<Uuid>,
}

impl CancelTimer {
    /// Creates a request with a new id.
    pub fn new(key: impl Into<String>) -> Self {
        Self { key: key.into(), context: None, request_id: Some(Uuid::new_v4()) }
    }
}

/// The answer to a cancellation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct CancelledTimer {
    /// The key.
    pub key: String,
    /// Whether this request has cancelled a timer, which will not fire. If not, the key had none: its timer may have
    /// fired, or ended in another way. A repetition gets the same answer.
    pub was_pending: bool,
}

/// A request to list pending timers, in the order of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ListTimers {
    /// The name or the number of their context; by default `default`.
    pub context: Option<String>,
    /// Only those whose keys begin with this.
    pub prefix: Option<String>,
    /// Only those after this key: the `next` of the previous page.
    pub after: Option<String>,
    /// The most to return: by default 100, and at most 1,000.
    #[serde(default, deserialize_with = "number_in_query")]
    pub limit: Option<u64>,
}

pub(super) fn number_in_query<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    named_number("limit", from)
}

pub(super) fn named_number<'de, D: Deserializer<'de>>(name: &str, from: D) -> Result<Option<u64>, D::Error> {
    let wrong = |text: &str| D::Error::custom(format!("`{name}` is '{text}': it must be a non-negative integer"));
    match Deserialize::deserialize(from)? {
        serde_json::Value::Null => Ok(None),
        serde_json::Value::String(text) => text.parse().map(Some).map_err(|_| wrong(&text)),
        other => other.as_u64().map(Some).ok_or_else(|| wrong(&other.to_string())),
    }
}

/// Returns the context that a request about timers names.
#[must_use]
pub fn context_of(name: Option<&String>) -> ContextId {
    name.map_or(ContextId::DEFAULT, |name| context::of(name))
}

/// A page of pending timers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TimerPage {
    /// The timers.
    pub timers: Vec<PendingTimer>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
    /// The number of all pending timers of the context.
    pub pending: u64,
    /// Whether no timer of the cluster fires.
    pub paused: bool,
    /// Whether timers wait because the time has made an implausible step. Resuming them confirms it.
    #[serde(default)]
    pub held: bool,
    /// The time that a test node has skipped, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_ms: Option<u64>,
}

/// A timer that has not fired.
#[derive(Clone, Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
pub struct PendingTimer {
    /// Its key.
    pub key: String,
    /// When it is due, in RFC 3339.
    pub due: String,
    /// Its event as a CloudEvent.
    #[schemars(with = "Option<crate::model::schema::CloudEvent>")]
    pub event: Option<Box<RawValue>>,
    /// The conditions that are checked when it fires, as in an append.
    pub conditions: Vec<serde_json::Value>,
    /// The revisions that are expected then, as in an append.
    pub expect: Vec<serde_json::Value>,
    /// The interval at which it recurs, in milliseconds.
    pub every_ms: Option<u64>,
    /// The cron expression by which it recurs.
    pub cron: Option<String>,
    /// The time zone of that expression.
    pub time_zone: Option<String>,
}

/// A request to list the timers that have ended without their events, the latest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ListDroppedTimers {
    /// The name or the number of their context; by default `default`.
    pub context: Option<String>,
    /// Only those with this key.
    pub key: Option<String>,
    /// The `next` of the previous page.
    pub before: Option<String>,
    /// The most to return: by default 100, and at most 1,000.
    #[serde(default, deserialize_with = "number_in_query")]
    pub limit: Option<u64>,
}

/// A page of dropped timers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct DroppedTimerPage {
    /// The timers.
    pub timers: Vec<DroppedTimer>,
    /// The `before` of the next page, if there is one.
    pub next: Option<String>,
}

/// A timer that has ended without its event, although nobody has cancelled or replaced it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct DroppedTimer {
    /// Its key.
    pub key: String,
    /// When it was due, in RFC 3339.
    pub due: String,
    /// When it was dropped, in RFC 3339.
    pub dropped: String,
    /// `condition`, `revision`, `id-exists`, `erased` or `refused`.
    pub reason: String,
    /// The reason in words.
    pub detail: String,
}

macro_rules! switch {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields)]
        #[non_exhaustive]
        pub struct $name {
            /// The reason, for the audit event.
            pub reason: Option<String>,
            /// Whether to count the timers without changing anything.
            #[serde(default)]
            pub dry_run: bool,
        }
    };
}

switch! {
    /// A request to keep all timers of the cluster from firing.
    PauseTimers
}

switch! {
    /// A request to let timers fire again.
    ResumeTimers
}

/// The timers of all contexts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TimerSummary {
    /// The number of pending timers.
    pub pending: u64,
    /// For how long the first one has been due; 0 if none is.
    pub overdue_seconds: f64,
    /// Whether none fires.
    pub paused: bool,
    /// Whether they wait because the time has made an implausible step. Resuming them confirms it.
    #[serde(default)]
    pub held: bool,
}
