//! Batches of undecoded events, for the bridges.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::Processor;
use crate::handler::{Claim, Deadline, FromDelivery, Raw, Result, batch::BatchCall, function_runner::BoundBatch};

impl<S: Clone + Send + Sync + 'static> Processor<S> {
    /// Sets a batch handler for events of every type, each with the hash of its sequence.
    #[doc(hidden)]
    pub fn on_raw_batch(
        mut self,
        handler: impl Fn(Vec<(u64, Raw)>, Claim, Deadline) -> BoxFuture<'static, Result> + Send + Sync + 'static,
    ) -> Self {
        let call: BatchCall<S> = Arc::new(move |deliveries, _| {
            let events = deliveries.iter().map(|it| (it.guard.sequence(), Raw::new(it.stored.clone()))).collect();
            match Claim::from_delivery(&deliveries[0], &()) {
                Ok(claim) => handler(events, claim, deliveries[0].timing.deadline.clone()),
                Err(error) => Box::pin(std::future::ready(Err(error))),
            }
        });
        self.options.has_other_batch |= self.batch.is_some();
        self.batch = Some(BoundBatch { names: None, call, no_replay: false });
        self
    }
}
