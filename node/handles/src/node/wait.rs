//! Waiting for a processor.

use std::time::Duration;

use evener_core::id::{ContextId, Position};

use super::Node;
use crate::{
    api::{Read, Request},
    error::ApiError,
};

/// The delay between requests to remote servers.
const POLL_DELAY: Duration = Duration::from_millis(50);

/// Waits until `processor` has passed every event before `to`, or that is acknowledged now.
pub(super) async fn caught_up(node: &Node, processor: &str, to: Option<Position>) -> Result<(), ApiError> {
    let head = match to {
        Some(to) => to,
        None => head(node, node.processor(processor).status().await?.context()).await?,
    };
    let mut applied = node.0.running.as_ref().map(|running| running.applied());
    loop {
        // Marked before the request, so that no later change is missed.
        if let Some(applied) = &mut applied {
            applied.mark_unchanged();
        }
        let seen = node.processor(processor).status().await?;
        if seen.segments.iter().all(|segment| segment.token >= head.0) {
            return Ok(());
        }
        // Tokens move only when entries are applied, so there is no need to poll in between.
        let moved = match &mut applied {
            Some(applied) => applied.changed().await.is_ok(),
            None => false,
        };
        if !moved {
            tokio::time::sleep(POLL_DELAY).await;
        }
    }
}

/// Returns the head of a context: the position after every acknowledged event.
pub(super) async fn head(node: &Node, context: ContextId) -> Result<Position, ApiError> {
    // A page beyond the head has it as its marker, and needs no event, which may be archived.
    let read = Read { context, from: Position(u64::MAX >> 1), limit: Some(0), ..Read::default() };
    Ok(node.with_stubs(Request::Read(read)).await?.marker)
}
