//! The service of the query bus.

use std::sync::Arc;

use evener::{ContextId, engine::Role};
use futures::{Stream, StreamExt, stream};
use prost::Message;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use super::{
    admission::Admission,
    gather::{Gather, QueryHandler, Router, failed, initial_id, not_dispatched, to_handler},
    handlers::Handlers,
    subscription::Subscription,
    subscriptions::Subscriptions,
};
use crate::{
    ack::ack,
    hosting::{Hosting, moved},
    proto::query::{
        QueryProviderInbound, QueryProviderOutbound, QueryRequest, QueryResponse, SubscriptionQueryRequest,
        SubscriptionQueryResponse, query_provider_inbound::Request as ToHandler,
        query_provider_outbound::Request as FromHandler, query_service_server::QueryService,
        subscription_query_response::Response::InitialResult,
    },
    service::{Answer, Items},
    session::Session,
};

/// See the [module](self).
#[derive(Clone)]
pub(crate) struct QueryBus(Arc<Subscriptions>);

#[async_trait::async_trait]
impl QueryService for QueryBus {
    type OpenStreamStream = Items<QueryProviderInbound>;
    type QueryStream = Items<QueryResponse>;
    type SubscriptionStream = Items<SubscriptionQueryResponse>;

    async fn open_stream(&self, request: Request<Streaming<QueryProviderOutbound>>) -> Answer<Self::OpenStreamStream> {
        let (bus, handlers) = (self.clone(), self.0.router.handlers.clone());
        let leaves = |it: &QueryProviderOutbound| matches!(it.request, Some(FromHandler::Unsubscribe(_)));
        let serving =
            handlers.serve(request, leaves, move |context, handler, message| bus.receive(context, handler, message));
        serving.await.map(Response::new)
    }

    async fn query(&self, request: Request<QueryRequest>) -> Answer<Self::QueryStream> {
        let session = Session::of(&request).await?;
        session.check(Role::Read)?;
        let (query, router) = (request.into_inner(), self.0.router.clone());
        let admitted = match router.admission.admit(query.encoded_len()).await {
            Ok(admitted) => admitted,
            Err(why) => {
                let refusal = failed(not_dispatched(&query.query, why));
                let refusal = QueryResponse { request_identifier: query.message_identifier, ..refusal };
                return Ok(checked(session, stream::iter([Ok(refusal)])));
            }
        };
        let call = (Gather::start(router, session.context(), query, None).await, admitted);
        Ok(checked(session, stream::unfold(call, |mut call| async { Some((Ok(call.0.next().await?), call)) })))
    }

    async fn subscription(
        &self,
        request: Request<Streaming<SubscriptionQueryRequest>>,
    ) -> Answer<Self::SubscriptionStream> {
        let (opening, hosting) = (self.0.router.admission.begin_subscription(), self.0.router.handlers.hosting.clone());
        let session = Session::of(&request).await?;
        session.check(Role::Read)?;
        hosting.require().await?;
        let memory = self.0.router.admission.reserve(0).map_err(Status::resource_exhausted)?;
        let ((outbound, mut responses), caller) = (mpsc::channel(1), session.clone());
        let subscription = Subscription {
            all: self.0.clone(),
            context: session.context(),
            inbound: request.into_inner(),
            outbound: outbound.clone(),
            permits: 0,
            initial: Default::default(),
        };
        tokio::spawn(async move {
            let status = tokio::select! {
                // Handlers that move to another node may complete their updates first, which is no normal end.
                biased;
                () = hosting.ended() => moved(),
                status = caller.ended() => status,
                () = outbound.closed() => return,
                () = subscription.run(opening, memory) => return,
            };
            let _ = outbound.send(Err(status)).await;
        });
        Ok(checked(session, stream::poll_fn(move |context| responses.poll_recv(context))))
    }
}

impl QueryBus {
    pub(crate) fn new(hosting: Arc<Hosting>, admission: Arc<Admission>) -> Self {
        let router = Router { handlers: Handlers::new(hosting), admission, recent: Default::default() };
        Self(Arc::new(Subscriptions::new(router)))
    }

    fn receive(&self, context: ContextId, handler: &QueryHandler, message: QueryProviderOutbound) {
        let ack = ack(message.instruction_id, message.request.is_some());
        match message.request {
            Some(FromHandler::Subscribe(it)) => self.0.add_handler(context, handler, it),
            Some(FromHandler::Unsubscribe(it)) => self.0.remove_handler(context, handler, &it.query),
            Some(FromHandler::FlowControl(it)) => {
                handler.leave_room(it.permits);
                handler.grant(it.permits);
            }
            Some(FromHandler::QueryResponse(it)) => handler.respond(&it.request_identifier.clone(), it),
            Some(FromHandler::QueryComplete(it)) => handler.complete(&it.request_id),
            Some(FromHandler::SubscriptionQueryResponse(it)) => match it.response {
                Some(InitialResult(result)) => {
                    let id = initial_id(&it.subscription_identifier);
                    handler.respond(&id, result);
                    handler.complete(&id);
                }
                Some(_) => self.0.relay(context, handler, it),
                None => {}
            },
            Some(FromHandler::Ack(_)) | None => {}
        }
        ack.into_iter().for_each(|ack| handler.notify(to_handler(ToHandler::Ack(ack))));
    }
}

/// Checks the caller's token again before each response.
fn checked<T>(session: Session, all: impl Stream<Item = Result<T, Status>> + Send + 'static) -> Response<Items<T>> {
    Response::new(all.map(move |response| session.check(Role::Read).and(response)).boxed())
}
