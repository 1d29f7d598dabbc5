//! The service `ContextAdminService`, with which the multitenancy extension finds its tenants.

use std::{collections::BTreeSet, time::Duration};

use evener::{ContextId, engine::What, integration::ask};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;
use tonic::{Code, Request, Response, Status};

use crate::{
    error::{coded, status},
    proto::admin::{
        ContextOverview, ContextUpdate, ContextUpdateType, CreateContextRequest, DeleteContextRequest,
        GetContextRequest, ReplicationGroupOverview, context_admin_service_server::ContextAdminService,
    },
    service::{Answer, Items},
    session::Session,
};

/// How often a subscription looks for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The name under which the cluster appears as a replication group.
const GROUP: &str = "default";

pub(crate) struct Service;

#[tonic::async_trait]
impl ContextAdminService for Service {
    type CreateContextStream = Items<()>;
    type DeleteContextStream = Items<()>;
    type GetContextsStream = Items<ContextOverview>;
    type SubscribeContextUpdatesStream = Items<ContextUpdate>;

    async fn create_context(&self, request: Request<CreateContextRequest>) -> Answer<Items<()>> {
        let (session, request) = (Session::unchecked(&request), request.into_inner());
        session.change(What::CreateContext(request.name).into()).await.map_err(|error| status(&error))?;
        if !request.meta_data.is_empty() {
            session.record_refusal("ContextAdminService/CreateContext", "the context was created without its metadata");
        }
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn delete_context(&self, request: Request<DeleteContextRequest>) -> Answer<Items<()>> {
        let (session, request) = (Session::unchecked(&request), request.into_inner());
        session.change(What::DeleteContext(request.name).into()).await.map_err(|error| status(&error))?;
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn get_context(&self, request: Request<GetContextRequest>) -> Answer<ContextOverview> {
        let (session, name) = (Session::unchecked(&request), request.into_inner().name);
        let unknown = || coded(Code::NotFound, "AXONIQ-1302", format_args!("Unknown Context: {name}"));
        // This waits for a context that another node has just created.
        let _ = session.caller().find_context(evener_core::events::context::of(&name)).await;
        names(&session).await?.take(&name).map(overview).map(Response::new).ok_or_else(unknown)
    }

    async fn get_contexts(&self, request: Request<()>) -> Answer<Items<ContextOverview>> {
        let names = names(&Session::unchecked(&request)).await?;
        Ok(Response::new(stream::iter(names).map(overview).map(Ok).boxed()))
    }

    async fn subscribe_context_updates(&self, request: Request<()>) -> Answer<Items<ContextUpdate>> {
        let session = Session::unchecked(&request);
        let updates = stream::try_unfold((names(&session).await?, session), async |(before, session)| {
            let polled = tokio::select! {
                status = session.ended() => return Err(status),
                () = sleep(POLL_INTERVAL) => names(&session).await,
            };
            // Clients do not subscribe again, so the subscription outlasts an outage.
            let now = polled.unwrap_or_else(|_| before.clone());
            let update = |kind: ContextUpdateType| {
                move |name: &String| ContextUpdate { context: name.clone(), r#type: kind.into() }
            };
            let deleted = before.difference(&now).map(update(ContextUpdateType::Deleted));
            let all: Vec<_> = deleted.chain(now.difference(&before).map(update(ContextUpdateType::Created))).collect();
            Ok(Some((stream::iter(all).map(Ok), (now, session))))
        });
        Ok(Response::new(updates.try_flatten().boxed()))
    }
}

/// Returns the contexts that the caller sees, and that an application can append to.
async fn names(session: &Session) -> Result<BTreeSet<String>, Status> {
    let all = session.caller().get(ask::Contexts).await.map_err(|error| status(&error))?;
    let own = all.into_iter().filter(|it| it.merges.is_empty()).map(|it| it.name);
    Ok(own.filter(|name| evener_core::events::context::of(name) != ContextId::SYSTEM).collect())
}

fn overview(name: String) -> ContextOverview {
    let replication_group = Some(ReplicationGroupOverview { name: GROUP.into(), ..Default::default() });
    ContextOverview { name, replication_group, ..ContextOverview::default() }
}
