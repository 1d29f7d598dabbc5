//! Functions that surround all handlers of a processor.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;

use super::{Delivery, Emit, Error, FromDelivery, Result};

pub(super) type Wrapper = Arc<dyn Fn(Next) -> BoxFuture<'static, Result> + Send + Sync>;

/// The handlers that a [wrapper](super::Processor::wrap) has to run.
#[must_use = "the handlers are called by `run`"]
pub struct Next {
    deliveries: Arc<[Delivery]>,
    handling: BoxFuture<'static, Result>,
}

impl Next {
    /// Returns the delivery of the event, or that of the first one of a batch.
    #[must_use]
    pub fn delivery(&self) -> &Delivery {
        &self.deliveries[0]
    }

    /// Returns the deliveries of all events.
    #[must_use]
    pub fn deliveries(&self) -> &[Delivery] {
        &self.deliveries
    }

    /// Runs the handlers.
    ///
    /// # Errors
    /// That of a handler, or its panic.
    pub async fn run(self) -> Result {
        self.handling.await
    }
}

/// Runs handlers inside a wrapper.
pub(super) fn around<F: Future<Output = Result> + Send + 'static>(
    wrapper: &Wrapper,
    deliveries: &[Delivery],
    handle: impl FnOnce(Arc<[Delivery]>) -> F,
) -> BoxFuture<'static, Result> {
    // Only from now on do the copies of a delivery share what is emitted.
    drop(Emit::from_delivery(&deliveries[0], &()));
    let (deliveries, failure) = (Arc::<[Delivery]>::from(deliveries), Arc::new(OnceLock::new()));
    let (handling, seen) = (handle(deliveries.clone()), failure.clone());
    let handling = Box::pin(async move {
        let result = handling.await;
        seen.get_or_init(|| result.as_ref().err().map(ToString::to_string));
        result
    });
    let wrapping = wrapper(Next { deliveries, handling });
    Box::pin(async move {
        wrapping.await?;
        match failure.get() {
            Some(None) => Ok(()),
            Some(Some(why)) => Err(Error::retry(why.clone())),
            None => Err(Error::retry("a wrapper has returned without awaiting `next.run()`")),
        }
    })
}
