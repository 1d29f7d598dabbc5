//! Merged contexts: the events of several contexts in one order, which is that of the log. Processors handle them as if
//! they were one context.
//!
//! A merged context stores nothing. Its positions count the events of its sources, so they follow from the log alone.
//! Sources may be added and removed: the positions of earlier events stay as they are.

use serde::{Deserialize, Serialize};

use crate::common::{ContextId, Position};

/// A range of a context whose events a merged context has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The context.
    pub context: ContextId,
    /// The first position.
    pub from: Position,
    /// The end, if the source was removed; later events do not belong to the merged context.
    pub to: Option<Position>,
}

impl Source {
    /// Returns the end of the range in a context with this head.
    #[must_use]
    pub fn end(&self, head: Position) -> Position {
        self.to.map_or(head, |to| to.min(head)).max(self.from)
    }
}

/// Returns the head of a merged context: the number of events in its sources, whose heads `head_of` returns.
#[must_use]
pub fn head(sources: &[Source], head_of: impl Fn(ContextId) -> Position) -> Position {
    Position(sources.iter().map(|source| source.end(head_of(source.context)).0 - source.from.0).sum())
}
