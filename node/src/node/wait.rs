//! Waiting for a processor.

use std::{sync::Arc, time::Duration};

use evener_api::internal::{RETRIES_POLL, retried};
use evener_core::{common::Position, events::append::Appended};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{ContextHandle, DEFAULT, Node, event_store::EventStore};
use crate::{
    api::{AdvanceTime, AwaitHandled, ask},
    codes,
    error::ApiError,
};

/// The delay between requests to remote servers.
const POLL_DELAY: Duration = Duration::from_millis(50);
/// The delay between requests to the node in this process. Each renews the notice that a client waits for progress.
const NOTICE_DELAY: Duration = Duration::from_millis(500);

/// How long [`Node::handled`] waits: `handled_timeout`.
const HANDLED_TIMEOUT: Duration = Duration::from_secs(10);
/// How long [`Node::advance`] waits: `settle_timeout`.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

impl Node {
    /// Waits until a processor has handled the events of one append, so that a request can read its own write. It does
    /// not wait for other sequences, unless their events come first in the same segment.
    ///
    /// # Errors
    /// `EV0312` with the cause if an event is set aside or skipped, and `EV0606` after 10 seconds.
    pub async fn handled(&self, processor: &str, appended: Appended) -> Result<(), ApiError> {
        self.context(DEFAULT).handled(processor, appended).await
    }

    /// Skips time on a test node: an ephemeral one, or `evener serve --test-node`. Timers fire in their order, and it
    /// returns once all processors are idle. With zero, it only waits for that.
    ///
    /// # Errors
    /// `EV0404` on any other node, `EV0312` if a handler keeps failing, and `EV0606` after a minute.
    pub async fn advance(&self, time: Duration) -> Result<(), ApiError> {
        let (begun, mut request) = (Instant::now(), AdvanceTime::default());
        let skipped_ms = self.get(request.clone()).await?.skipped_ms;
        request.skipped_ms = skipped_ms.saturating_add(time.as_millis().try_into().unwrap_or(u64::MAX));
        while let Some(why) = self.get(request.clone()).await?.waits_for {
            if begun.elapsed() >= SETTLE_TIMEOUT {
                let error =
                    ApiError::new(&codes::WAITED, format!("the node has not settled in {SETTLE_TIMEOUT:?}: {why}"));
                return Err(error.hint("run a worker for each processor, or pause it"));
            }
        }
        Ok(())
    }
}

impl ContextHandle {
    /// Waits for an append to this context as [`Node::handled`] does.
    ///
    /// # Errors
    /// The same as [`Node::handled`].
    pub async fn handled(&self, processor: &str, Appended { first, next, .. }: Appended) -> Result<(), ApiError> {
        let (begun, name, context) = (Instant::now(), processor.to_owned(), Some(self.name.clone()));
        let request = AwaitHandled { name, context, first: first.0, next: next.0, wait_ms: None };
        while let Some(why) = self.node.get(request.clone()).await?.waits_for {
            if begun.elapsed() >= HANDLED_TIMEOUT {
                let why = format!("processor {processor} has not handled the append in {HANDLED_TIMEOUT:?}: {why}");
                return Err(
                    ApiError::new(&codes::WAITED, why).hint("its events are stored: wait again, or see `evener why`")
                );
            }
        }
        Ok(())
    }
}

/// Waits until `processor` has handled or skipped every event before `to`, or that is acknowledged now.
pub(super) async fn caught_up(node: &Node, processor: &str, to: Option<Position>) -> Result<(), ApiError> {
    let head = match to {
        Some(to) => to,
        None => node.head(node.processor(processor).status().await?.context()).await?,
    };
    loop {
        // It watches before the request, so that no later change is missed.
        let waker = Arc::new(Notify::new());
        let watcher = node.0.running.as_ref().and_then(|it| it.watch_progress(processor, head, waker.clone()));
        let seen = node.processor(processor).status().await?;
        // The token of a segment that runs soon passes the events that it does not select, and callers may expect that.
        let stands =
            |state: &str| matches!(state, "paused" | "replaced" | "stalled" | "unowned") && seen.head >= head.0;
        if seen.behind(head.0).next().is_none()
            && seen.segments.iter().all(|it| it.token >= head.0 || stands(&it.state))
        {
            if seen.set_aside.sequences == 0 {
                return Ok(());
            }
            let sequences = node.get(ask::DeadLetters(processor.into(), None)).await?;
            if retried(&seen.name, seen.state == "replaced", &sequences, head)? == 0 {
                return Ok(());
            }
            sleep(RETRIES_POLL).await;
            continue;
        }
        let _ = timeout(if watcher.is_some() { NOTICE_DELAY } else { POLL_DELAY }, waker.notified()).await;
    }
}
