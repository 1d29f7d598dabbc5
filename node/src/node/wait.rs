//! Waiting for a processor.

use std::time::Duration;

use evener_core::{common::Position, events::append::Appended};
use tokio::time::Instant;

use super::{ContextHandle, DEFAULT, Node};
use crate::{
    api::{AdvanceTime, AwaitCaughtUp, AwaitHandled},
    codes,
    error::ApiError,
};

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
    let mut request = AwaitCaughtUp::default();
    (request.name, request.position) = (processor.into(), to.map(|position| position.0));
    loop {
        let reply = node.get(request.clone()).await?;
        if reply.is_done()? {
            return Ok(());
        }
        request.position = Some(reply.position);
    }
}
