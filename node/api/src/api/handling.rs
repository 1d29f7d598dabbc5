//! The requests and replies for how far processors are with given events.

use std::time::Duration;

use evener_core::{common::ContextId, events::context};
use serde::{Deserialize, Deserializer, Serialize, de::Error};
use serde_json::Value;

/// A request for the state of an event in each processor of its context.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ShowHandling {
    /// The position of the event.
    #[serde(deserialize_with = "position")]
    pub position: u64,
    /// Its context; `default` if absent.
    pub context: Option<String>,
}

impl ShowHandling {
    /// Returns the context of the event.
    #[doc(hidden)]
    pub fn context_id(&self) -> ContextId {
        self.context.as_deref().map_or(ContextId::DEFAULT, context::of)
    }
}

/// The state of an event in one processor, or in one of its components, as far as the answering node knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Handling {
    /// The name of the processor.
    pub processor: String,
    /// The component, if the processor has components.
    pub component: Option<String>,
    /// `passed` if the event was handled or skipped, or precedes the processor's start; `pending`; `failing` if it
    /// blocks its segment; `set-aside`; `not-selected` by the processor's criteria; or `unknown` if the state depends
    /// on a sequence that only the processor's program can name.
    pub state: String,
    /// The event's sequence, if known.
    pub sequence: Option<String>,
    /// The segment of that sequence.
    pub segment: Option<u32>,
    /// How it was passed, if that is known: `handled`, `skipped` or `before-start`.
    #[serde(default)]
    pub outcome: Option<String>,
    /// Why it is failing, set aside or skipped.
    #[serde(default)]
    pub cause: Option<String>,
}

/// The longest time for which a node holds a request for handled events: `handled_wait_max`.
pub const HANDLED_WAIT_MAX: Duration = Duration::from_secs(2);

/// A request to wait until a processor has handled the events of an append. It fails with EV0312 if one of them is set
/// aside, is skipped, or blocks its segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AwaitHandled {
    /// The name of the processor.
    pub name: String,
    /// The context of the append: the processor's, or one that it merges. By default `default`.
    pub context: Option<String>,
    /// The position of the first event.
    #[serde(deserialize_with = "position")]
    pub first: u64,
    /// The position after the last event.
    #[serde(deserialize_with = "position")]
    pub next: u64,
    /// How long the node waits: by default and at most 2,000. To wait longer, repeat the request.
    #[serde(default, deserialize_with = "optional_number")]
    pub wait_ms: Option<u64>,
}

/// Whether a processor has handled the events of an append.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct HandledState {
    /// Whether it has handled all that it selects.
    pub handled: bool,
    /// What they still wait for.
    pub waits_for: Option<String>,
}

/// Reads a number, which is a string if it comes from a query.
pub(super) fn optional_number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let number =
        |value: Value| position(&value).map_err(|_| Error::custom(format!("{value} is not a whole number from 0")));
    Option::deserialize(from)?.map(number).transpose()
}

/// Reads a position, which is a string if it comes from a path.
pub(super) fn position<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let value = Value::deserialize(from)?;
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    number.ok_or_else(|| Error::custom(format!("the position must be a whole number from 0, not {value}")))
}
