//! The line that an export has for each [transferred](evener_core::events::timer::transfer) timer. Users keep exports,
//! so every later version must read it.
//!
//! ```text
//! {"evener_timer_v1":{"record":ID,"as_of":ENTRY,"pending":TIMER,"matches":[ID],"ends":[[ID,REVISION]]}}
//! {"evener_timer_v1":{"record":ID,"as_of":ENTRY,"ended":KEY,"event":ID}}
//! ```
//!
//! `TIMER` is an item of `timers` in `POST /timers`.

use evener_core::{
    common::{LogIndex, Revision},
    events::timer::{
        Due, TimerChange,
        transfer::{Anchors, Status, Transferred},
    },
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::timers::TimerBody;
use crate::api::timers::{check_event, check_key};

/// The only field of such a line.
pub const FIELD: &str = "evener_timer_v1";

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Line {
    evener_timer_v1: Fields,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    record: Uuid,
    as_of: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pending: Option<TimerBody>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    matches: Vec<Option<Uuid>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ends: Vec<Option<(Uuid, Revision)>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event: Option<Uuid>,
}

/// Returns the line of a timer.
#[must_use]
pub fn write(Transferred { record, key, as_of, status }: Transferred) -> String {
    let common = Fields { record, as_of: as_of.0, ..Fields::default() };
    let fields = match status {
        Status::Pending(timer, Anchors { matches, ends }) => {
            Fields { pending: Some(TimerBody::of(&TimerChange::new(key, Some(*timer)))), matches, ends, ..common }
        }
        Status::Ended(event) => Fields { ended: Some(key), event, ..common },
    };
    serde_json::to_string(&Line { evener_timer_v1: fields }).expect("timers are plain values")
}

/// Parses the line of a timer.
///
/// # Errors
/// What is wrong with the line.
pub fn parse(line: &str) -> Result<Transferred, String> {
    let Fields { record, as_of, pending, matches, ends, ended, event } =
        serde_json::from_str::<Line>(line).map_err(|error| error.to_string())?.evener_timer_v1;
    let (key, status) = match (pending.map(|timer| timer.parse(true)).transpose()?, ended) {
        (Some(TimerChange { key, set: Some(mut timer), .. }), None) => {
            let start = if let Due::Recurring(_, start) = &timer.due { start.as_deref() } else { Some(&timer.due) };
            if !matches!(start, Some(Due::At(_))) || timer.event.given_id.is_none() || timer.event.source.is_empty() {
                return Err("a pending timer needs `at`, and an event with `id` and `source`".into());
            }
            check_event(&mut timer.event)?;
            (key, Status::Pending(timer.into(), Anchors { matches, ends }))
        }
        (None, Some(key)) => (key, Status::Ended(event)),
        _ => return Err("it needs either `pending` or `ended`".into()),
    };
    check_key(&key)?;
    Ok(Transferred { record, key, as_of: LogIndex(as_of), status })
}
