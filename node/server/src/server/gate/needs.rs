//! What each request needs: the role from the table of verbs, in the scope that its arguments name.

use evener_api::internal::{AnyRequest, timers};
use evener_core::{
    access::{AccessToken, Role},
    common::ContextId,
    events::{
        append::{self, Expected},
        timer::NewTimer,
    },
    processor::{DefinitionEdit, Handler},
    state::{Scope, State},
};

use crate::{
    api::{
        Change, ExportTimers, FindDecision, FindEvent, ListDroppedTimers, ListErased, ListStreams, ListTimers,
        ListTypes, ShowTree, What, ask,
    },
    codes,
    engine::gateway::{context_of, permits},
    error::ApiError,
};

/// A token's view of the applied state.
pub(super) struct Rights<'a> {
    pub state: &'a State,
    pub token: &'a AccessToken,
}

impl Rights<'_> {
    /// Returns whether the token has one of these roles in the scope.
    pub(super) fn has(&self, roles: &[Role], scope: Scope<'_>) -> bool {
        roles.iter().any(|role| permits(self.state, &self.token.grant, *role, scope))
    }

    /// Checks that the token has one of these roles. The error says only what the caller knows already.
    pub(super) fn need(&self, roles: &[Role], scope: Scope<'_>) -> Result<(), ApiError> {
        if self.has(roles, scope) {
            return Ok(());
        }
        let place = match scope {
            _ if !self.has(roles, Scope::Anything) => "",
            Scope::Anything | Scope::Cluster => " for the whole cluster",
            Scope::Context(_) | Scope::ContextName(_) => " in this context",
            Scope::Processor(_) => " for this processor",
        };
        let message = format!("token {} lacks the role {}{place}", self.token.name, roles[0].name());
        Err(ApiError::new(&codes::FORBIDDEN, message))
    }

    /// Checks a request.
    pub(super) fn request(&self, request: &AnyRequest) -> Result<(), ApiError> {
        let role = request.verb().role();
        match request {
            AnyRequest::Append(append) => self.append(&append.0),
            AnyRequest::AppendMany(appends) => appends.0.iter().try_for_each(|append| self.append(append)),
            AnyRequest::ChangeTimers(it) => {
                self.append(&it.append)?;
                let mut timers = it.timers.iter().flat_map(|change| &change.set);
                timers.try_for_each(|NewTimer { conditions, expect, .. }| {
                    let (conditions, expect) = (conditions.clone(), expect.clone());
                    self.append(&append::Request {
                        context: it.append.context,
                        conditions,
                        expect,
                        ..Default::default()
                    })
                })
            }
            AnyRequest::CancelTimer(it) => self.need(&[role], Scope::Context(timers::context_of(it.context.as_ref()))),
            // Timers have conditions, and the answer has the keys of other timers.
            AnyRequest::ImportTimers(it) => [role, Role::Read]
                .into_iter()
                .try_for_each(|role| self.need(&[role], Scope::Context(timers::context_of(it.context.as_ref())))),
            AnyRequest::Timers(ListTimers { context, .. })
            | AnyRequest::ExportTimers(ExportTimers { context, .. })
            | AnyRequest::ErasedEvents(ListErased { context, .. })
            | AnyRequest::DroppedTimers(ListDroppedTimers { context, .. })
            | AnyRequest::FindEvent(FindEvent { context, .. })
            | AnyRequest::Tree(ShowTree { context, .. })
            | AnyRequest::FindDecision(FindDecision { context, .. })
            | AnyRequest::Streams(ListStreams { context, .. })
            | AnyRequest::Types(ListTypes { context, .. }) => {
                self.need(&[role], Scope::Context(timers::context_of(context.as_ref())))
            }
            AnyRequest::Read(it) => self.need(&[role], Scope::Context(it.read.context)),
            AnyRequest::Tracked(ask::Tracked(context, _)) => self.need(&[role], Scope::Context(*context)),
            // Its answer tells which events the stream has.
            AnyRequest::SaveSnapshot(save) => {
                [role, Role::Read].into_iter().try_for_each(|role| self.need(&[role], Scope::Context(save.0.context)))
            }
            // Readers wait for a processor to catch up, and its workers compare their definitions with it.
            AnyRequest::Processor(ask::Processor(name)) => self.processor(&[role, Role::Read, Role::Process], name),
            AnyRequest::AwaitCaughtUp(it) => self.processor(&[role, Role::Read, Role::Process], &it.name),
            AnyRequest::DeadLetters(ask::DeadLetters(name, _)) | AnyRequest::Busiest(ask::Busiest(name)) => {
                self.processor(&[role], name)
            }
            AnyRequest::Contexts(_) => self.need(&[role, Role::Read], Scope::Anything),
            AnyRequest::ClusterStatus(_) => self.need(&[role, Role::Backup], Scope::Anything),
            AnyRequest::Processors(_) | AnyRequest::Status(_) | AnyRequest::Operation(_) => {
                self.need(&[role], Scope::Anything)
            }
            // A filtered page would look like the last one.
            AnyRequest::Operations(filter) => match &filter.0.processor {
                Some(name) if !self.has(&[role], Scope::Cluster) => self.processor(&[role], name),
                _ => self.need(&[role], Scope::Cluster),
            },
            AnyRequest::Change(it) if self.has_deleted(it) => self.need(&[role], Scope::Anything),
            AnyRequest::Change(it) => {
                self.change(role, &it.what)?;
                it.emit_to.iter().try_for_each(|name| self.emit_to(evener_core::events::context::of(name)))
            }
            AnyRequest::AwaitHandled(it) => self.processor(&[role], &it.name),
            // Its answers quote handlers.
            AnyRequest::AdvanceTime(_) => {
                [role, Role::Read].into_iter().try_for_each(|role| self.need(&[role], Scope::Cluster))
            }
            AnyRequest::WhoAmI(_) => self.need(Role::ALL, Scope::Anything),
            AnyRequest::Handling(event) => self.need(&[role], Scope::Context(event.context_id())),
            AnyRequest::ReportBridge(it) if it.outbound => self.processor(&[Role::Process], &it.name),
            AnyRequest::ReportBridge(it) => self.need(&[role], Scope::Context(it.context_id())),
            AnyRequest::ForgetBridge(it) => {
                self.need(&[role], Scope::ContextName(it.context.as_deref().unwrap_or("default")))
            }
            AnyRequest::Why(why) => self.processor(&[role], &why.name),
            _ => self.need(&[role], Scope::Cluster),
        }
    }

    /// Checks an append. Whether a condition holds is information about the events, so it needs `read` too.
    pub(super) fn append<E>(&self, append: &append::Request<E>) -> Result<(), ApiError> {
        let scope = Scope::Context(append.context);
        self.need(&[Role::Append], scope)?;
        let expects = append.expect.iter().any(|expect| expect.at != Expected::Any);
        if expects || !append.conditions.is_empty() || append.tracking.is_some() {
            return self.need(&[Role::Read], scope).map_err(|error| error.doing("a conditional append also reads"));
        }
        Ok(())
    }

    /// Checks that a worker may emit events. Those of a merged context go to `default`, unless it names another.
    pub(super) fn emit(&self, processor: &str) -> Result<(), ApiError> {
        self.need(&[Role::Process], Scope::Processor(processor))?;
        self.state.defined(processor).into_iter().try_for_each(|it| match self.state.emit_targets.get(&it.id) {
            Some(target) => self.emit_to(*target),
            None if self.state.is_merged(it.definition.context) => self
                .need(&[Role::Process], Scope::ContextName("default"))
                .map_err(|error| error.doing("failed to emit to default")),
            None => Ok(()),
        })
    }

    fn emit_to(&self, context: ContextId) -> Result<(), ApiError> {
        self.need(&[Role::Append], Scope::Context(context))
            .map_err(|error| error.doing("`emit_to` appends to its context"))
    }

    /// Checks a request about an existing processor. One of another context looks like one that does not exist.
    pub(super) fn processor(&self, roles: &[Role], name: &str) -> Result<(), ApiError> {
        self.need(roles, Scope::Anything)?;
        let sees_all = self.has(&[Role::Observe], Scope::Cluster);
        if sees_all || self.sees(Role::ALL, name) {
            return self.need(roles, Scope::Processor(name));
        }
        let message = format!("there is no processor {name} that token {} may use", self.token.name);
        Err(ApiError::new(&codes::UNKNOWN_PROCESSOR, message))
    }

    /// Returns whether a processor exists, and the token has one of these roles for it.
    pub(super) fn sees(&self, roles: &[Role], name: &str) -> bool {
        let may_exist = self.state.all_versions(name).next().is_some() || context_of(self.state, name).is_some();
        may_exist && self.has(roles, Scope::Processor(name))
    }

    /// Returns whether a change repeats this token's deletion of a processor, which is no longer in any context.
    fn has_deleted(&self, change: &Change) -> bool {
        let What::Delete(name) = &change.what else { return false };
        let first = self.state.operations.iter().find(|known| known.operation == change.operation);
        let is_own = first.and_then(|first| first.principal.as_ref()).is_some_and(|it| it.0 == self.token.name);
        is_own && self.state.processor(name).is_none()
    }

    fn change(&self, role: Role, what: &What) -> Result<(), ApiError> {
        match what {
            What::Create(request) => {
                let definition = &request.definition;
                let roles = self.may_define(&definition.name, Some(&definition.handler), !request.promote);
                self.need(roles, Scope::Processor(&definition.name))?;
                self.need(roles, Scope::Context(definition.context))
            }
            What::EditProcessor(name, edit) => {
                self.processor(&[role, Role::Process], name)?;
                let is_policy = matches!(edit, DefinitionEdit { handler: None, concurrency: None, criteria: None, .. });
                self.need(self.may_define(name, edit.handler.as_ref(), is_policy), Scope::Processor(name))
            }
            // Choosing the payload that a handler receives amounts to an append.
            What::Edit(name, _) => {
                self.processor(&[role], name).and_then(|()| self.need(&[Role::Append], Scope::Processor(name)))
            }
            What::Delete(name)
            | What::Pause(name)
            | What::Resume(name)
            | What::Throttle(name, _)
            | What::Scale(name, ..)
            | What::Reset(name, _)
            | What::Split(name, _)
            | What::Merge(name, _)
            | What::Move(name, ..)
            | What::Unpin(name, _)
            | What::Release(name, _)
            | What::Claim(name, ..)
            | What::SkipEvent(name, ..)
            | What::Promote(name, _)
            | What::Retry(name, _)
            | What::Skip(name, _)
            | What::Drop(name, _) => self.processor(&[role], name),
            What::CreateContext(name) | What::DeleteContext(name) => self.need(&[role], Scope::ContextName(name)),
            What::MergeContexts(name, sources, _) => {
                sources.iter().chain([name]).try_for_each(|name| self.need(&[role], Scope::ContextName(name)))
            }
            What::Join(_) | What::Leave(_) | What::Transfer(_) | What::SetLimit(..) => {
                self.need(&[role], Scope::Cluster)
            }
        }
    }

    /// Returns the roles that may create or edit a processor. Programs and webhooks act with a node's own rights. A
    /// client that handles events defines its processor, and sets its failure policy, when it starts.
    fn may_define(&self, name: &str, handler: Option<&Handler>, is_for_clients: bool) -> &'static [Role] {
        let handlers = || self.state.all_versions(name).map(|version| &version.definition.handler).chain(handler);
        if !handlers().all(|handler| matches!(handler, Handler::Remote | Handler::Embedded)) {
            &[Role::Admin]
        } else if is_for_clients && handlers().all(|handler| *handler == Handler::Remote) {
            &[Role::Operate, Role::Process]
        } else {
            &[Role::Operate]
        }
    }
}
