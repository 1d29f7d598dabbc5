//! The idempotency keys of decisions.
//!
//! The events of such a decision have tags with hashes of the key, of what was decided on, and of the request's
//! fingerprint. Its append has the condition that no event has the first. So the log stores one decision for each key,
//! and the key lasts as long as the stubs of its events, also in a copy. Stored decisions may lack a fingerprint, and
//! then match any.
//!
//! A decision that only changes timers is found by its request id. It first cancels a timer whose key consists of those
//! tags, so that the record of that cancellation keeps them. See also [`evener_core::events::idempotency`].

use std::collections::BTreeSet;

use evener_core::{
    effects::process::EmitOrigin,
    erasure::compaction::DROPPED_TYPE,
    events::{Criteria, Criterion, idempotency::KEY_TAG},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Ask, Read, ReadEvents, Service, timers::context_of};
use crate::{cloudevent::derived_id, codes, error::ApiError};

/// The most bytes of a key: `idempotency_key_bytes_max`.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

const FINGERPRINT_TAG: &str = "evener.fingerprint=";

/// A request for the decision with an idempotency key. Send it after each load, before deciding, and after a conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FindDecision {
    /// The context; by default `default`.
    pub context: Option<String>,
    /// Identifies the request within the context.
    pub key: String,
    /// What the decision is on: its stream, or else all tags of its criteria. It fails with EV0211 if the key was used
    /// for something else.
    pub on: Option<BTreeSet<String>>,
    /// Any text that stands for the request's content. It fails with EV0211 if the key was used with another one.
    /// Without it, a stored decision can be looked up, but a new key fails with EV0114.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

/// The first decision with a key, or what its append needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct FoundDecision {
    /// Whether it is stored.
    pub decided: bool,
    /// The position of its first event.
    pub first: u64,
    /// The position after its last event. If it is not stored, the append needs the condition that no event from this
    /// marker on has the first of the tags.
    pub next: u64,
    /// The tags to add to each event of the append.
    pub tags: Vec<String>,
    /// The id of an append with timers.
    pub request_id: Uuid,
    /// Present if the request has a fingerprint. An append with timers but no events must cancel the timer with this
    /// key as its first change, which records the fingerprint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint_timer: Option<String>,
}

impl FoundDecision {
    /// Returns the criteria of the append's condition.
    #[must_use]
    pub fn criteria(&self) -> Criteria {
        Criteria(vec![Criterion { types: Vec::new(), tags: self.tags.iter().take(1).cloned().collect() }])
    }
}

impl FindDecision {
    /// Refuses a request that differs from the stored decision with these tags. `on` and `which` describe that one.
    fn compare(&self, tags: &[String], on: &str, which: &str) -> Result<(), ApiError> {
        let has_fingerprint = tags.iter().any(|tag| tag.starts_with(FINGERPRINT_TAG));
        let other = if self.on.is_some() && !tags.contains(&self.on_tag()) {
            format!("a decision on {on}")
        } else if has_fingerprint && self.fingerprint_tag().is_some_and(|own| !tags.contains(&own)) {
            "a request with another fingerprint".to_owned()
        } else if has_fingerprint && self.fingerprint.is_none() && self.on.is_some() {
            return Err(needs_fingerprint());
        } else {
            return Ok(());
        };
        Err(ApiError::new(&codes::OTHER_DECISION, format!("this idempotency key was used for {other}, {which}")))
    }

    /// Returns the answer if the decision is not stored, without its marker.
    fn undecided(&self) -> Result<FoundDecision, ApiError> {
        if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&self.key.len()) {
            let why =
                format!("an idempotency key needs 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes (idempotency_key_bytes_max)");
            return Err(ApiError::new(&codes::BAD_QUERY, why).hint("give each request its own key, such as a UUID"));
        }
        let tags = Vec::from_iter([self.key_tag(), self.on_tag()].into_iter().chain(self.fingerprint_tag()));
        let fingerprint_timer = self.fingerprint.as_ref().map(|_| tags.join(" "));
        let request_id = decision_request_ids(self)[usize::from(self.fingerprint.is_some())];
        Ok(FoundDecision { tags, request_id, fingerprint_timer, ..FoundDecision::default() })
    }

    fn key_tag(&self) -> String {
        format!("{KEY_TAG}{}", derived_id("key", &self.key).simple())
    }

    fn on_tag(&self) -> String {
        format!("evener.on={}", derived_id("on", &self.on_text()).simple())
    }

    /// The tag outlasts an erasure. With the key in its hash, it does not show which requests were equal.
    fn fingerprint_tag(&self) -> Option<String> {
        let salt = derived_id("fingerprint", &self.key).to_string();
        self.fingerprint.as_ref().map(|it| format!("{FINGERPRINT_TAG}{}", derived_id(&salt, it).simple()))
    }

    fn on_text(&self) -> String {
        serde_json::json!(self.on).to_string()
    }
}

/// Searches the events of a store for the decision. `has_tag` tells whether any context has an event with this id
/// and this tag.
///
/// A handler may copy the tags of its event to those that it emits, also to another context. Callers choose their
/// ids freely, so an event counts as such a copy only if the cause in its id exists and has the key.
pub async fn search_decision<F: Future<Output = Result<bool, ApiError>>>(
    request: &FindDecision,
    store: &dyn Service,
    has_tag: impl Fn(Uuid, String) -> F,
) -> Result<FoundDecision, ApiError> {
    let (mut found, mut seen) = (request.undecided()?, BTreeSet::new());
    let (context, key) = (context_of(request.context.as_ref()), found.tags[0].clone());
    let mut read = Read { context, criteria: found.criteria(), ..Read::default() };
    loop {
        let page = ReadEvents::read(read.clone()).with_stubs().send(store).await?.unpack()?;
        // Every read returns the stub that stands for dropped events, whatever its criteria.
        for stored in page.events.iter().filter(|it| it.event.kind != DROPPED_TYPE || it.event.tags.contains(&key)) {
            let (event, position) = (&stored.event, stored.position);
            if found.decided && position.0 != found.next {
                return Ok(found);
            }
            let is_copy = match EmitOrigin::of(event).map(|origin| origin.cause) {
                Some(cause) => seen.contains(&cause) || has_tag(cause, key.clone()).await?,
                None => false,
            };
            seen.insert(event.id);
            if is_copy {
                continue;
            }
            if !found.decided {
                let on = event.stream.as_ref().map_or("other tags".into(), |it| format!("the stream {it:?}"));
                if event.tags.contains(&key) {
                    request.compare(&event.tags, &on, &format!("at position {position}"))?;
                } else {
                    let only = Read { from: position, to: Some(position.next()), ..read.clone() };
                    let tags = matching(store, only, &found.tags).await?;
                    compare_with_stub(request, tags, &on, &format!("at position {position}"))?;
                }
                (found.decided, found.first) = (true, position.0);
            }
            found.next = position.next().0;
        }
        if page.end {
            let marker = page.marker.0;
            return Ok(if found.decided { found } else { FoundDecision { first: marker, next: marker, ..found } });
        }
        (read.from, read.to) = (page.next, Some(page.to));
    }
}

/// Returns the request ids that the decision may have: without a fingerprint, and with any.
#[must_use]
pub fn decision_request_ids(request: &FindDecision) -> [Uuid; 2] {
    [derived_id(&request.on_text(), &request.key), derived_id("request", &request.key)]
}

/// Compares the request with a stored decision that only changes timers, given the key of its first timer.
pub fn compare_with_timer(request: &FindDecision, key: &str) -> Result<(), ApiError> {
    let tags = Vec::from_iter(key.split(' ').map(String::from));
    if tags.first() != Some(&request.key_tag()) {
        return Ok(());
    }
    request.compare(&tags, "another stream or other tags", "which only changed timers")
}

/// Compares the request with a stored decision whose stub shows no tags, given those of the request that the index
/// has for it. The index cannot tell that a decision had no fingerprint, so only an equal one matches.
pub fn compare_with_stub(request: &FindDecision, mut tags: Vec<String>, on: &str, which: &str) -> Result<(), ApiError> {
    tags.push(FINGERPRINT_TAG.into());
    request.compare(&tags, on, which)
}

/// Returns the error of a key that is used without a fingerprint.
#[must_use]
pub fn needs_fingerprint() -> ApiError {
    ApiError::new(&codes::NO_FINGERPRINT, "a decision with an idempotency key needs a `fingerprint` of its request")
}

/// Returns those of the tags by which a read of one position finds an event.
async fn matching(store: &dyn Service, read: Read, tags: &[String]) -> Result<Vec<String>, ApiError> {
    let mut matching = Vec::new();
    for tag in tags {
        let criteria = Criteria(vec![Criterion { types: Vec::new(), tags: vec![tag.clone()] }]);
        let page = ReadEvents::read(Read { criteria, ..read.clone() }).with_stubs().send(store).await?.unpack()?;
        matching.extend(page.events.iter().any(|it| it.position == read.from).then(|| tag.clone()));
    }
    Ok(matching)
}
