//! The retries of a handle's requests.

use evener_api::internal::{AnyReply, AnyRequest, Pending, Retry, Service};
use evener_core::{
    common::Limits,
    events::append::{self, Appended},
};
use tokio::time::Instant;

use super::Node;
use crate::error::ApiError;

impl Node {
    /// Repeats an attempt as long as that may help.
    pub(super) async fn retrying_since<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        begun: Instant,
        attempt: impl FnMut() -> F,
    ) -> Result<T, ApiError> {
        Retry::new(begun, self.0.retry_time).run(attempt).await
    }
}

/// Answers requests with retries, and waits for the inline processors after an append.
pub(super) struct Retrying<'n>(pub &'n Node);

impl Service for Retrying<'_> {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        let Self(node) = self;
        Box::pin(async {
            let reply = node.retrying_since(Instant::now(), || node.0.service.serve(request)).await?;
            node.0.inline.after(request, reply).await
        })
    }

    fn append<'r>(&'r self, request: &'r append::Request) -> Pending<'r, Appended> {
        Box::pin(self.0.append_prepared(request, None, Instant::now(), None))
    }

    fn check_current(&self) -> Result<(), ApiError> {
        self.0.0.service.check_current()
    }

    fn limits_in_force(&self) -> Limits {
        self.0.0.service.limits_in_force()
    }
}
