//! The idempotency keys of decisions.
//!
//! The events of such a decision have two tags: a hash of the key, and a hash of what was decided on. Its append has
//! the condition that no event has the first. So the log stores one decision for each key, and the key lasts as long
//! as the stubs of its events, also in a copy.

use std::collections::BTreeSet;

use evener_core::{
    criteria::{Criteria, Criterion},
    process::Origin,
};
use evener_derive::HasLiteral;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Ask, Erased, Read, ReadEvents, Service, timers::context_of};
use crate::{cloudevent::derived_id, codes, error::ApiError};

/// The most bytes of a key: `idempotency_key_bytes_max`.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

/// A request for the decision with an idempotency key. Send it after each load, before deciding, and after a conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema, HasLiteral)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FindDecision {
    /// The context; by default `default`.
    pub context: Option<String>,
    /// Identifies the request within the context.
    pub key: String,
    /// What the decision is on: its stream, or else all tags of its criteria. It fails with EV0211 if the key was used
    /// for something else.
    pub on: Option<BTreeSet<String>>,
}

/// The first decision with a key, or what its append needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema, HasLiteral)]
#[non_exhaustive]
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
}

impl FoundDecision {
    /// Returns the criteria of the append's condition.
    #[must_use]
    pub fn criteria(&self) -> Criteria {
        Criteria(vec![Criterion { types: Vec::new(), tags: self.tags.iter().take(1).cloned().collect() }])
    }
}

impl FindDecision {
    /// Searches the events of a store for the decision.
    #[doc(hidden)]
    pub async fn search(&self, store: &dyn Service) -> Result<FoundDecision, ApiError> {
        if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&self.key.len()) {
            let why =
                format!("an idempotency key needs 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes (idempotency_key_bytes_max)");
            return Err(ApiError::new(&codes::BAD_QUERY, why).hint("give each request its own key, such as a UUID"));
        }
        let on = serde_json::json!(self.on).to_string();
        let tag = |name, text| format!("evener.{name}={}", derived_id(name, text).simple());
        let (tags, request_id) = (vec![tag("key", &self.key), tag("on", &on)], derived_id(&on, &self.key));
        let mut found = FoundDecision { tags, request_id, ..FoundDecision::default() };
        let mut read =
            Read { context: context_of(self.context.as_ref()), criteria: found.criteria(), ..Read::default() };
        loop {
            let page =
                ReadEvents { erased: Erased::Stubs, ..ReadEvents::read(read.clone()) }.send(store).await?.unpack()?;
            // A handler may copy the tags of its event.
            for stored in page.events.iter().filter(|it| Origin::of(&it.event).is_none()) {
                if found.decided && stored.position.0 != found.next {
                    return Ok(found);
                }
                if self.on.is_some() && !stored.event.tags.contains(&found.tags[1]) {
                    let other =
                        stored.event.stream.as_ref().map_or("other tags".into(), |it| format!("the stream {it:?}"));
                    let why = format!(
                        "this idempotency key was used for a decision on {other}, at position {}",
                        stored.position
                    );
                    return Err(ApiError::new(&codes::OTHER_DECISION, why));
                }
                found.first = if found.decided { found.first } else { stored.position.0 };
                (found.decided, found.next) = (true, stored.position.next().0);
            }
            if page.end {
                let marker = page.marker.0;
                return Ok(if found.decided { found } else { FoundDecision { first: marker, next: marker, ..found } });
            }
            (read.from, read.to) = (page.next, Some(page.to));
        }
    }
}
