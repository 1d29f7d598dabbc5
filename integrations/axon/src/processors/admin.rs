//! The calls with which applications manage processors, for example to pause all instances before a reset.

use std::sync::Arc;

use evener::{
    engine::{Change, OperationState, Role, What},
    integration::gateway::{ReportedProcessor, ReportedSegment},
};
use futures::stream::{self, Iter};
use tonic::{Request, Response, Status};

use super::{
    group::{Group, Member},
    instruct::reported,
    registry::{Key, Processors},
};
use crate::{
    error::status,
    proto::{
        Component,
        admin::{
            self, AdminActionResult, EventProcessor, EventProcessorIdentifier, EventProcessorInstance,
            EventProcessorSegment, LoadBalanceRequest, LoadBalancingStrategy, MoveSegment,
            event_processor_admin_service_server::EventProcessorAdminService,
        },
    },
    service::Answer,
    session::Session,
};

const EVEN: &str = "threadNumber";
const DISABLED: &str = "disabled";

type List<T> = Iter<std::vec::IntoIter<Result<T, Status>>>;

/// See the [module](self).
pub(crate) struct Admin(pub Arc<Processors>);

#[async_trait::async_trait]
impl EventProcessorAdminService for Admin {
    type GetAllEventProcessorsStream = List<EventProcessor>;
    type GetEventProcessorsByComponentStream = List<EventProcessor>;
    type LoadBalanceProcessorStream = List<()>;
    type SetAutoLoadBalanceStrategyStream = List<()>;
    type GetBalancingStrategiesStream = List<LoadBalancingStrategy>;

    async fn pause_event_processor(&self, request: Request<EventProcessorIdentifier>) -> Answer<AdminActionResult> {
        self.change(request, What::Pause).await
    }

    async fn start_event_processor(&self, request: Request<EventProcessorIdentifier>) -> Answer<AdminActionResult> {
        self.change(request, What::Resume).await
    }

    async fn split_event_processor(&self, request: Request<EventProcessorIdentifier>) -> Answer<AdminActionResult> {
        self.change(request, |name| What::Split(name, None)).await
    }

    async fn merge_event_processor(&self, request: Request<EventProcessorIdentifier>) -> Answer<AdminActionResult> {
        self.change(request, |name| What::Merge(name, None)).await
    }

    async fn move_event_processor_segment(&self, _: Request<MoveSegment>) -> Answer<AdminActionResult> {
        Err(Status::unimplemented("Evener balances segments automatically; see also `evener processor release`"))
    }

    async fn get_all_event_processors(&self, request: Request<()>) -> Answer<List<EventProcessor>> {
        Ok(self.describe(&self.admit(&request, Role::Observe).await?, None))
    }

    async fn get_event_processors_by_component(&self, request: Request<Component>) -> Answer<List<EventProcessor>> {
        Ok(self.describe(&self.admit(&request, Role::Observe).await?, Some(&request.get_ref().component)))
    }

    /// Has nothing to do, because balancing is continuous.
    async fn load_balance_processor(&self, request: Request<LoadBalanceRequest>) -> Answer<List<()>> {
        self.admit(&request, Role::Process).await.map(|_| list([]))
    }

    async fn set_auto_load_balance_strategy(&self, request: Request<LoadBalanceRequest>) -> Answer<List<()>> {
        let session = self.admit(&request, Role::Process).await?;
        let LoadBalanceRequest { processor, strategy } = request.into_inner();
        let (key, _) = self.find(&session, &processor.unwrap_or_default()).await?;
        self.0.groups.lock().entry(key).and_modify(|group| group.balances = strategy != DISABLED);
        Ok(list([]))
    }

    async fn get_balancing_strategies(&self, request: Request<()>) -> Answer<List<LoadBalancingStrategy>> {
        self.admit(&request, Role::Observe).await?;
        let all = [(EVEN, "Equal numbers of segments"), (DISABLED, "No balancing")];
        Ok(list(all.map(|(strategy, label)| LoadBalancingStrategy { strategy: strategy.into(), label: label.into() })))
    }
}

impl Admin {
    async fn admit<T>(&self, request: &Request<T>, role: Role) -> Result<Session, Status> {
        let session = Session::of(request).await?;
        session.check(role)?;
        self.0.hosting.require().await.map(|()| session)
    }

    /// Makes a change as the command line does, so that it is checked and audited in the same way.
    async fn change(
        &self,
        request: Request<EventProcessorIdentifier>,
        what: fn(String) -> What,
    ) -> Answer<AdminActionResult> {
        let session = self.admit(&request, Role::Operate).await?;
        let (_, processor) = self.find(&session, request.get_ref()).await?;
        let report = session.caller().get(Change::new(what(processor.name))).await.map_err(|error| status(&error))?;
        let result =
            if report.outcome.state == OperationState::Done { admin::Result::Success } else { admin::Result::Accepted };
        Ok(Response::new(AdminActionResult { result: result.into() }))
    }

    /// Finds a processor of the caller's context. An application that is starting may not have reported it yet.
    async fn find(&self, session: &Session, id: &EventProcessorIdentifier) -> Result<(Key, ReportedProcessor), Status> {
        let (context, name) = (session.context_name(), &id.processor_name);
        if !["", context].contains(&id.context_name.as_str()) {
            return Err(Status::invalid_argument("connect to the context of the processor to manage it"));
        }
        let is_meant = |key: &Key| {
            (&*key.context, &key.processor, &key.token_store) == (context, name, &id.token_store_identifier)
        };
        let found = reported(|| self.0.named().into_iter().find(|(key, _)| is_meant(key))).await;
        found.ok_or_else(|| Status::not_found("no application reports a processor with this name and token store"))
    }

    fn describe(&self, session: &Session, application: Option<&str>) -> Response<List<EventProcessor>> {
        let mut all = self.0.named();
        all.retain(|(key, it)| {
            key.context == session.context_name() && application.is_none_or(|name| name == it.application)
        });
        let head = self.0.hosting.node.head(session.context()).unwrap_or(0);
        // An error may quote events.
        let errors = all.iter_mut().flat_map(|(_, it)| &mut it.segments).flat_map(|it| &mut it.error);
        errors.filter(|_| session.check(Role::Read).is_err()).for_each(String::clear);
        let groups = self.0.groups.lock();
        list(all.into_iter().filter_map(|(key, it)| Some(described(groups.get(&key)?, key, &it.segments, head))))
    }
}

fn described(group: &Group, key: Key, segments: &[ReportedSegment], head: u64) -> EventProcessor {
    let segment = |it: &ReportedSegment| EventProcessorSegment {
        id: it.id.cast_signed(),
        one_part_of: it.mask.cast_signed() + 1,
        claimed_by: it.owner.clone().unwrap_or_default(),
        is_caught_up: it.token >= head,
        is_replaying: it.is_replaying,
        token_position: it.token.wrapping_sub(1).cast_signed(),
        is_in_error: it.error.is_some(),
        error: it.error.clone().unwrap_or_default(),
    };
    let instance = |Member { client, is_running, spare, .. }: &Member| {
        let claimed_segment: Vec<_> =
            segments.iter().filter(|it| it.owner.as_ref() == Some(client)).map(segment).collect();
        let max_capacity = (claimed_segment.len() + spare).try_into().unwrap_or(i32::MAX);
        EventProcessorInstance { client_id: client.clone(), is_running: *is_running, max_capacity, claimed_segment }
    };
    let Key { context: context_name, processor: processor_name, token_store: token_store_identifier, .. } = key;
    EventProcessor {
        identifier: Some(EventProcessorIdentifier { processor_name, token_store_identifier, context_name }),
        mode: group.mode.clone(),
        is_streaming: true,
        client_instance: group.members.values().map(instance).collect(),
        load_balancing_strategy_name: if group.balances { EVEN } else { DISABLED }.into(),
    }
}

fn list<T>(items: impl IntoIterator<Item = T>) -> Response<List<T>> {
    Response::new(stream::iter(items.into_iter().map(Ok).collect::<Vec<_>>()))
}
