//! The requests and replies for erasures.

use evener_core::{common::Position, erasure::requests::Mark};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Retention;
use crate::model::reset::time;

/// A request to erase existing events, which exactly one field selects.
///
/// Once it is answered, no active node shows their payloads, extensions, tags or keys. The payloads and extensions
/// leave the files later: see [`Erasure::stage`].
///
/// ```no_run
/// use evener::{engine::Erase, prelude::*};
///
/// # async fn example(node: Node) -> Result {
/// let erasure = node.get(Erase::stream("customer-7").because("request 1138")).await?;
/// println!("{} events are erased", erasure.events);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[must_use]
pub struct Erase {
    /// The id. A repetition with the same id erases nothing more, and returns the current stage.
    pub operation: Option<Uuid>,
    /// The context; `default` if absent.
    pub context: Option<String>,
    /// Selects the events of this stream.
    pub stream: Option<String>,
    /// With `stream`: selects only the events that its snapshot of this name includes, and keeps that snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_snapshot: Option<String>,
    /// Selects the events with this tag.
    pub tag: Option<String>,
    /// Selects the event at this position.
    pub position: Option<u64>,
    /// With `position`: the `event` of the erasure that this one repeats. No other event is erased.
    pub event: Option<Uuid>,
    /// Selects the events that were recorded before this time, in RFC 3339.
    pub before: Option<String>,
    /// Selects no events, but the snapshots of each stream and name other than the one that reads begin with.
    #[serde(default)]
    pub superseded_snapshots: bool,
    /// Selects all events, and deletes the context.
    #[serde(default)]
    pub delete_context: bool,
    /// The `as_of` of a dry run, or of the erasure that this one repeats. Events that did not exist then are spared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
    /// The reason, which is kept. Only a dry run needs none.
    pub reason: Option<String>,
    /// Whether to count the events without erasing them.
    #[serde(default)]
    pub dry_run: bool,
    /// The requester, as the gate has established it.
    #[serde(skip)]
    #[doc(hidden)]
    pub principal: Option<String>,
}

impl Erase {
    /// Selects the events of a stream.
    pub fn stream(stream: impl Into<String>) -> Self {
        Self { stream: Some(stream.into()), ..Self::with_id() }
    }

    /// Closes the books of a stream: selects the events that its snapshot of this name includes, and keeps that.
    pub fn before_snapshot(stream: impl Into<String>, name: impl Into<String>) -> Self {
        Self { keep_snapshot: Some(name.into()), ..Self::stream(stream) }
    }

    /// Selects the events with a tag.
    pub fn tag(tag: impl Into<String>) -> Self {
        Self { tag: Some(tag.into()), ..Self::with_id() }
    }

    /// Selects one event.
    pub fn position(position: Position) -> Self {
        Self { position: Some(position.0), ..Self::with_id() }
    }

    /// Selects the events that were recorded before a time in RFC 3339.
    pub fn before(time: impl Into<String>) -> Self {
        Self { before: Some(time.into()), ..Self::with_id() }
    }

    /// Selects the snapshots that reads no longer begin with.
    pub fn superseded_snapshots() -> Self {
        Self { superseded_snapshots: true, ..Self::with_id() }
    }

    /// Selects all events of a context, and deletes it.
    pub fn delete_context(name: impl Into<String>) -> Self {
        Self { delete_context: true, ..Self::with_id() }.in_context(name)
    }

    /// Sets the context of the events.
    pub fn in_context(self, name: impl Into<String>) -> Self {
        Self { context: Some(name.into()), ..self }
    }

    /// Sets the reason.
    pub fn because(self, reason: impl Into<String>) -> Self {
        Self { reason: Some(reason.into()), ..self }
    }

    /// Only counts the events.
    pub fn dry_run(self) -> Self {
        Self { dry_run: true, ..self }
    }

    fn with_id() -> Self {
        Self { operation: Some(Uuid::new_v4()), ..Self::default() }
    }
}

/// An erasure and its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Erasure {
    /// Its id.
    pub operation: Uuid,
    /// The context.
    pub context: String,
    /// What has selected the events: `stream`, `tag`, `position`, `before`, `before-snapshot`,
    /// `superseded-snapshots`, `context` or `retention`.
    pub target: String,
    /// The stream, the position, the time, or the hash of the tag. Reads and erasures accept that hash as a tag.
    pub value: Option<String>,
    /// The internal id of the event at that position.
    pub event: Option<Uuid>,
    /// The number of selected events, including those that were erased before.
    pub events: u64,
    /// The name of the snapshot that is kept.
    pub keep_snapshot: Option<String>,
    /// What existed when it was requested. A request with this value erases nothing that came later.
    pub as_of: Option<String>,
    /// The number of matching events that were left alone, because they came after `as_of` or the kept snapshot.
    #[serde(default)]
    pub spared: u64,
    /// Whether a context to delete stays, because it was created or has got events after `as_of`.
    #[serde(default)]
    pub context_kept: bool,
    /// In a dry run, what else would be lost or missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<String>,
    /// The reason.
    pub reason: String,
    /// The name of the requester's token.
    pub principal: Option<String>,
    /// When it was recorded, in RFC 3339.
    pub recorded: Option<String>,
    /// `hiding`; `examining` once nothing shows the events; `rewriting`; `complete` once no member has their payloads;
    /// or `dry-run`.
    pub stage: String,
    /// The members that this stage waits for.
    #[serde(default)]
    pub waits_for: Vec<String>,
    /// The chunks of the log that are left to examine.
    #[serde(default)]
    pub chunks_left: u64,
    /// When it was complete, in RFC 3339.
    pub completed: Option<String>,
}

impl Erasure {
    /// Returns whether the payloads and extensions have left the files of all members, and the archive.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.stage == "complete"
    }

    /// Returns the request that repeats it, as after a restore, for the events that existed when it was requested.
    /// Returns `None` if no request selects its target, or if it has neither `as_of` nor `recorded`.
    #[must_use]
    pub fn request(&self) -> Option<Erase> {
        let request = match (self.target.as_str(), &self.value) {
            ("stream", Some(stream)) => Erase::stream(stream),
            ("before-snapshot", Some(stream)) => Erase::before_snapshot(stream, self.keep_snapshot.as_ref()?),
            ("tag", Some(tag)) => Erase::tag(tag),
            ("position", Some(position)) => Erase::position(Position(position.parse().ok()?)),
            ("before", Some(time)) => Erase::before(time),
            ("superseded-snapshots", _) => Erase::superseded_snapshots(),
            ("context", _) => Erase::delete_context(&self.context),
            _ => return None,
        };
        let request = request.in_context(&self.context).because(&self.reason);
        let as_of = match &self.as_of {
            // The id identifies the event, even if it was imported again.
            _ if self.event.is_some() => None,
            Some(as_of) => Some(as_of.clone()),
            None => {
                Some(Mark { time: time(self.recorded.as_ref()?).ok()?, events: self.events, origin: None }.to_string())
            }
        };
        Some(Erase { operation: Some(self.operation), event: self.event, as_of, ..request })
    }
}

/// A request to list the erasures and the retention periods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ListErasures {}

/// The erasures and the retention periods of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Erasures {
    /// The unfinished erasures and the latest 1,024 complete ones, oldest first.
    pub erasures: Vec<Erasure>,
    /// The contexts that have a retention period.
    pub retention: Vec<Retention>,
    /// The erasure before which the list may lack others. Their audit events have them.
    pub missing_before: Option<Uuid>,
}
