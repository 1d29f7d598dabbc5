//! Waiting for a processor.

use std::{sync::Arc, time::Duration};

use evener_core::id::{ContextId, Position};
use tokio::{sync::Notify, time::timeout};

use super::Node;
use crate::{
    api::{Read, ReadEvents},
    error::ApiError,
};

/// The delay between requests to remote servers.
const POLL_DELAY: Duration = Duration::from_millis(50);
/// The delay between requests to the node in this process. Each renews the notice that a client waits for progress.
const NOTICE_DELAY: Duration = Duration::from_millis(500);

/// Waits until `processor` has passed every event before `to`, or that is acknowledged now.
pub(super) async fn caught_up(node: &Node, processor: &str, to: Option<Position>) -> Result<(), ApiError> {
    let head = match to {
        Some(to) => to,
        None => head(node, node.processor(processor).status().await?.context()).await?,
    };
    loop {
        // It watches before the request, so that no later change is missed.
        let waker = Arc::new(Notify::new());
        let watcher = node.0.running.as_ref().and_then(|it| it.watch_progress(processor, head, waker.clone()));
        let seen = node.processor(processor).status().await?;
        if seen.segments.iter().all(|segment| segment.token >= head.0) {
            return Ok(());
        }
        let _ = timeout(if watcher.is_some() { NOTICE_DELAY } else { POLL_DELAY }, waker.notified()).await;
    }
}

/// Returns the head of a context: the position after every acknowledged event.
pub(super) async fn head(node: &Node, context: ContextId) -> Result<Position, ApiError> {
    // A page beyond the head has it as its marker, and needs no event, which may be archived.
    let read = Read { context, from: Position(u64::MAX >> 1), limit: Some(0), ..Read::default() };
    Ok(node.with_stubs(ReadEvents::read(read)).await?.marker)
}
