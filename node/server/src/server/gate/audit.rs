//! What the audit trail records: each change before and after it is made, and a summary of denied requests.

use std::{collections::BTreeMap, mem, net::IpAddr, time::Duration};

use evener_api::internal::Verb;
use evener_core::{access::RateLimiter, events::conceal::concealed};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use serde_json::{Map, Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    error::{ApiError, Class},
    text::masking::MASK,
};

/// The shortest time between two summaries of one node.
pub(super) const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);
/// The most sources that a summary names.
const SUMMARY_SOURCES_MAX: usize = 16;
/// The most denied changes per token and hour that get an event of their own. The summary counts the others.
const DENIED_CHANGES_PER_HOUR: u32 = 100;
/// The longest argument that an event repeats.
const ARGUMENT_CHARS_MAX: usize = 1_024;
/// The beginnings of the names of arguments that may hold secrets or payloads.
const HIDDEN: [&str; 5] = ["exec", "webhook", "headers", "data", "sha256"];
/// The arguments that may be the tag or the key of an event, which an erasure must not leave behind.
const CONCEALED: [&str; 3] = ["tag", "key", "sequence"];

/// Returns the data of the events for one change, from the fields of its request.
pub(super) fn record(verb: Verb, mut arguments: Map<String, Value>, who: Option<&str>, from: Option<IpAddr>) -> Value {
    arguments.retain(|name, value| !value.is_null() && name != "dry_run");
    for (name, value) in &mut arguments {
        let text = value.to_string();
        if HIDDEN.iter().any(|hidden| name.starts_with(hidden)) || (verb == Verb::Reset && name == "context") {
            *value = MASK.into();
        } else if let Some(plain) = value.as_str().filter(|_| CONCEALED.contains(&name.as_str())) {
            *value = concealed(plain).into_owned().into();
        } else if text.len() > ARGUMENT_CHARS_MAX {
            *value = format!("{text:.ARGUMENT_CHARS_MAX$}…").into();
        }
    }
    let operation = arguments.remove("operation").unwrap_or_else(|| Uuid::new_v4().to_string().into());
    let (verb, reason) = (verb.entry().words, arguments.remove("reason"));
    json!({
        "operation": operation, "principal": who, "address": from, "verb": verb, "arguments": arguments,
        "reason": reason,
    })
}

/// Adds the outcome to a record. The message of an error is left out, since it may quote hidden arguments.
pub(super) fn with_outcome(mut record: Value, error: Option<&ApiError>) -> Value {
    let outcome = error.map_or("done", |error| match error.class {
        Class::Unauthorized => "denied",
        Class::Unknown => "unknown",
        _ => "refused",
    });
    record["outcome"] = outcome.into();
    record["code"] = error.map(|error| &*error.code).into();
    record
}

/// The address, the principal and the error code of a denied request.
type Source = (Option<IpAddr>, Option<String>, String);

/// The denied requests since the last summary.
pub(super) struct Denials {
    metric: Counter,
    /// Their number, and that of each of the first sources.
    counts: Mutex<(u64, BTreeMap<Source, u64>)>,
    begun: Instant,
    events: Mutex<BTreeMap<Option<String>, RateLimiter>>,
}

impl Denials {
    pub(super) fn new(metric: Counter) -> Self {
        Self { metric, counts: Mutex::default(), begun: Instant::now(), events: Mutex::default() }
    }

    /// Counts an error if it is a denial, and returns it.
    pub(super) fn count(&self, address: Option<IpAddr>, principal: Option<&str>, error: ApiError) -> ApiError {
        if error.class == Class::Unauthorized {
            self.metric.inc();
            let (all, sources) = &mut *self.counts.lock();
            *all += 1;
            let source = (address, principal.map(str::to_owned), error.code.to_string());
            if sources.len() < SUMMARY_SOURCES_MAX || sources.contains_key(&source) {
                *sources.entry(source).or_default() += 1;
            }
        }
        error
    }

    /// Returns whether a denied change may have an event of its own.
    pub(super) fn has_room(&self, principal: Option<&str>) -> bool {
        // A second of the limiter stands for an hour.
        let now = self.begun.elapsed() / 3_600;
        self.events
            .lock()
            .entry(principal.map(str::to_owned))
            .or_default()
            .admit(now, DENIED_CHANGES_PER_HOUR, 1)
            .is_ok()
    }

    /// Returns the summary, if any request was denied, and begins the next one.
    pub(super) fn take_summary(&self) -> Option<Value> {
        let (count, sources) = mem::take(&mut *self.counts.lock());
        let sources = sources.into_iter().map(|((address, principal, code), count)| {
            json!({"address": address, "principal": principal, "code": code, "count": count})
        });
        (count > 0).then(|| json!({"count": count, "sources": Vec::from_iter(sources)}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes;

    #[tokio::test(start_paused = true)]
    async fn denied_requests_take_bounded_room_in_the_log() {
        let denials = Denials::new(Counter::default());
        for n in 0..200 {
            denials.count(Some([127, 0, 0, n].into()), None, ApiError::new(&codes::UNAUTHORIZED, "no token"));
        }
        let summary = denials.take_summary().unwrap();
        assert_eq!(summary["count"], 200);
        assert_eq!(summary["sources"].as_array().unwrap().len(), SUMMARY_SOURCES_MAX);
        assert_eq!(denials.take_summary(), None);
        assert_eq!((0..1_000).filter(|_| denials.has_room(Some("a"))).count(), DENIED_CHANGES_PER_HOUR as usize);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!([Some("a"), Some("b")].map(|principal| denials.has_room(principal)), [false, true]);
        let long = Map::from_iter([("reason".into(), "x".repeat(100_000).into())]);
        assert!(record(Verb::Pause, long, None, None).to_string().len() < 2 * ARGUMENT_CHARS_MAX);
    }
}
