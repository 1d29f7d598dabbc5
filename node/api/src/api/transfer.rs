//! The requests and replies with which an export or a copy carries timers and erasures.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A request for the timers that belong to exported events: the pending ones, and those that have ended without firing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExportTimers {
    /// The name or the number of their context; by default `default`.
    pub context: Option<String>,
    /// Only those whose events have this stream.
    pub stream: Option<String>,
    /// Only those whose events match these criteria, as in a read.
    #[schemars(with = "Option<Vec<serde_json::Value>>")]
    pub criteria: Option<evener_core::events::Criteria>,
    /// The position before which the events were exported; by default the head.
    pub head: Option<u64>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// A page of exported timers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ExportedTimers {
    /// The timers, each as its line in an export.
    pub lines: Vec<String>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
}

/// A request to set and cancel timers as another cluster has done. A repetition changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportTimers {
    /// The name or the number of their context; by default `default`.
    pub context: Option<String>,
    /// At most 1,000 lines of an export, in their order. Its events must be stored already.
    pub lines: Vec<String>,
}

/// What an import of timers has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ImportedTimers {
    /// The number of timers that were set.
    pub set: u64,
    /// The number of timers that were cancelled.
    pub cancelled: u64,
    /// The keys of the timers that were not set, because other timers have them.
    pub conflicts: Vec<String>,
}

/// A request for the events that operators have erased, so that a copy can erase them too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListErased {
    /// The name or the number of their context; by default `default`.
    pub context: Option<String>,
    /// 0, or the `through` of an earlier answer. Without it, the answer has only the current `through`.
    pub since: Option<u64>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// A page of erased events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ErasedPage {
    /// The events.
    pub events: Vec<ErasedEvent>,
    /// The `after` of the next page, if there is one.
    pub next: Option<String>,
    /// On the last page: the `since` of the next request. If it has changed, there may be more events already.
    pub through: u64,
    /// The id of the cluster. `through` has no meaning in any other.
    pub cluster: Uuid,
}

/// The identity of an erased event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ErasedEvent {
    /// Its id.
    pub id: String,
    /// Its source.
    pub source: String,
    /// Its type.
    pub event_type: String,
    /// Its stream.
    pub stream: Option<String>,
}
