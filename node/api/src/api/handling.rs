//! The request and the reply for how far each processor is with one event.

use evener_core::{context, id::ContextId};
use evener_derive::HasLiteral;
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema, HasLiteral)]
#[non_exhaustive]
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
}

/// Reads a position, which is a string if it comes from a path.
fn position<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let value = Value::deserialize(from)?;
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    number.ok_or_else(|| Error::custom(format!("the position must be a whole number from 0, not {value}")))
}
