//! The call of one subscription query.

use std::sync::Arc;

use evener::ContextId;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, mpsc::Sender};
use tonic::{Status, Streaming};

use super::{
    admission::Opening,
    gather::{Gather, failed, no_handler, not_dispatched},
    subscriptions::{Subscriptions, name_of},
};
use crate::proto::{
    ErrorMessage,
    query::{
        QueryResponse, QueryUpdateCompleteExceptionally, SubscriptionQuery, SubscriptionQueryRequest,
        SubscriptionQueryResponse, subscription_query_request::Request, subscription_query_response::Response,
    },
};

/// See the [module](self).
pub(super) struct Subscription {
    pub all: Arc<Subscriptions>,
    pub context: ContextId,
    pub inbound: Streaming<SubscriptionQueryRequest>,
    pub outbound: Sender<Result<SubscriptionQueryResponse, Status>>,
    /// The updates that the caller is ready for.
    pub permits: u64,
    /// The request for the initial result, while it is pending.
    pub initial: FuturesUnordered<BoxFuture<'static, QueryResponse>>,
}

impl Subscription {
    /// Serves the call until the caller or a handler ends it.
    pub(super) async fn run(mut self, opening: Opening, mut memory: OwnedSemaphorePermit) {
        let query = loop {
            match read(&mut self.inbound, &mut self.permits).await {
                Some(Request::Subscribe(query)) => break query,
                Some(Request::Unsubscribe(_)) | None => return,
                Some(_) => {}
            }
        };
        let last = self.relay(&query, opening, &mut memory).await.unwrap_or_else(|error| {
            let (error_code, error_message) = (error.error_code.clone(), Some(error));
            let end = QueryUpdateCompleteExceptionally { error_code, error_message, ..Default::default() };
            Some(response(&query, Response::CompleteExceptionally(end)))
        });
        // The caller closes the call when the updates end, so the initial result goes first.
        let initial = self.initial.next().await.map(|it| response(&query, Response::InitialResult(it)));
        for message in initial.into_iter().chain(last) {
            let _ = self.outbound.send(Ok(message)).await;
        }
    }

    /// Relays the updates, and returns the message with which a handler has ended them.
    async fn relay(
        &mut self,
        query: &SubscriptionQuery,
        opening: Opening,
        memory: &mut OwnedSemaphorePermit,
    ) -> Result<Option<SubscriptionQueryResponse>, ErrorMessage> {
        let (router, context, name) = (self.all.router.clone(), self.context, name_of(query));
        *memory = router.admission.reserve(query.encoded_len()).map_err(|why| not_dispatched(name, why))?;
        let in_use = || not_dispatched(name, "a subscription with the same identifier is open");
        let registration = self.all.open(context, query).ok_or_else(in_use)?;
        drop(opening);
        let mut handlers = router.handlers.wait_for(context, name).boxed().fuse();
        let is_update = |it: &SubscriptionQueryResponse| matches!(it.response, Some(Response::Update(_)));
        loop {
            let has_permits = self.permits > 0;
            let message = tokio::select! {
                found = &mut handlers => match found.map_err(|why| not_dispatched(name, why))?.is_empty() {
                    true => return Err(no_handler(name)),
                    false => continue,
                },
                request = read(&mut self.inbound, &mut self.permits) => {
                    match request {
                        Some(Request::GetInitialResult(_)) if self.initial.is_empty() => self.ask_initial(query),
                        Some(Request::Unsubscribe(_)) | None => return Ok(None),
                        Some(_) => {}
                    }
                    continue;
                }
                Some(initial) = self.initial.next() => response(query, Response::InitialResult(initial)),
                update = registration.updates.next_if(|it| has_permits || !is_update(it)) => {
                    let update = update.map_err(|overflow| not_dispatched(name, overflow))?;
                    if !is_update(&update) {
                        return Ok(Some(update));
                    }
                    self.permits -= 1;
                    update
                }
            };
            let _ = self.outbound.send(Ok(message)).await;
        }
    }

    fn ask_initial(&self, query: &SubscriptionQuery) {
        let (router, context, mut query) = (self.all.router.clone(), self.context, query.clone());
        self.initial.push(Box::pin(async move {
            let missing = not_dispatched(name_of(&query), "its handler has sent no initial result");
            let request = query.query_request.take().unwrap_or_default();
            Gather::start(router, context, request, Some(query)).await.next().await.unwrap_or_else(|| failed(missing))
        }));
    }
}

/// Returns the caller's next request, and adds the permits that it grants.
async fn read(inbound: &mut Streaming<SubscriptionQueryRequest>, permits: &mut u64) -> Option<Request> {
    loop {
        let Some(request) = inbound.message().await.ok()??.request else { continue };
        if let Request::FlowControl(it) | Request::Subscribe(it) = &request {
            *permits = permits.saturating_add(it.number_of_permits.try_into().unwrap_or(0));
        }
        return Some(request);
    }
}

fn response(query: &SubscriptionQuery, response: Response) -> SubscriptionQueryResponse {
    SubscriptionQueryResponse {
        message_identifier: uuid::Uuid::new_v4().to_string(),
        subscription_identifier: query.subscription_identifier.clone(),
        response: Some(response),
    }
}
