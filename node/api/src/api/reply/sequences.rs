//! Sequences of a processor: those that are set aside, and the busiest ones.

use serde::{Deserialize, Serialize};

use crate::text::json_text::JsonText;

/// A sequence that has many of the latest events of a processor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct BusySequence {
    /// Its name; empty for events to which the sequencing policy gives no name, which form one sequence.
    pub sequence: String,
    /// Its display name if its name is empty, such as `(no subject)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unnamed: Option<String>,
    /// Its component, if the processor has components.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
    /// The segment that it belongs to.
    pub segment: Option<u32>,
    /// The number of its events among those counted, which are at most the latest 16,384.
    pub events: u64,
    /// Its fraction of them.
    pub share: f64,
}

/// A sequence set aside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct DeadLetter {
    /// Its name; empty for events to which the sequencing policy gives no name, which form one sequence.
    pub sequence: String,
    /// Its display name if its name is empty, such as `(no subject)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unnamed: Option<String>,
    /// The component that set it aside, if its processor has components.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<ComponentName>,
    /// `waiting` for its next attempt, or `dead` if it waits for an operator.
    pub state: String,
    /// How many events it has.
    #[serde(default)]
    pub count: u64,
    /// Its first events, at most a thousand, and fewer if many sequences are set aside. The first one is the one that
    /// fails.
    pub letters: Vec<Letter>,
    /// Why the latest attempt at the first event failed.
    pub cause: String,
    /// The latest attempts at the first event, at most eight, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
    /// The time of the next attempt.
    pub retry_at: Option<String>,
    /// The node that makes the next attempt, if it is lent to one.
    pub lent_to: Option<String>,
    /// The segment that it belongs to.
    pub segment: Option<u32>,
}

/// A failed attempt to handle an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Attempt {
    /// Its number, from 1. After a retry by an operator, numbers begin with 1 again.
    pub number: u32,
    /// When it failed.
    pub failed_at: String,
    /// The node that made it.
    pub node: String,
    /// Why it failed.
    pub cause: String,
    /// Why it does not count against the event, if it does not: `outage`, `place`, `overload`, `lost` or `probe`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excuse: Option<String>,
}

/// A component of a processor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ComponentName {
    /// Its name.
    pub name: String,
    /// Its number, by which requests select its sequences.
    pub number: u16,
}

/// An event set aside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Letter {
    /// Its position.
    pub position: u64,
    /// Its type. Empty if the log has to be read for it first, from `position` on: see `letters_max`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The number of attempts.
    pub attempts: u32,
    /// The payload that handlers receive in place of the event's own, if an operator has edited it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub edited: Option<EditedPayload>,
}

/// A payload as CloudEvents carries it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct EditedPayload {
    /// JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub data: Option<JsonText>,
    /// Bytes, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_base64: Option<String>,
}
