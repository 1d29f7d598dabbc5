//! Removes from a reply what its caller may not see: other contexts, and texts that may quote events.

use evener_api::internal::{AnyReply, AnyRequest};
use evener_core::{access::Role, common::ContextId, state::Scope};

use super::needs::Rights;
use crate::{
    api::{
        CaughtUpState, EventTree, Health, Operation, Overview, Processor,
        SegmentState::{CaughtUp, Moving, Replaced, Running, Unowned},
        Status,
    },
    codes,
    engine::{gateway::context_of, hide_quotes, roles_of},
    error::ApiError,
    model::reset::time,
    text::masking::MASK,
};

/// Replaces what a handler has reported.
const HIDDEN: &str = "the cause is shown only with the role read";
/// The roles that receive events.
const READING: &[Role] = &[Role::Read, Role::Process];

/// Filters a reply. If `may_quote` is false, no text that may quote events is left, whatever the caller's roles.
pub(super) fn filter(
    rights: &Rights<'_>,
    may_quote: bool,
    request: &AnyRequest,
    reply: &mut AnyReply,
) -> Result<(), ApiError> {
    let view = View { rights, may_quote, is_unlimited: rights.token.grant.contexts.is_empty() };
    match reply {
        AnyReply::Processors(all) => {
            all.retain(|processor| view.sees(&processor.name));
            all.iter_mut().for_each(|processor| view.processor(processor));
        }
        AnyReply::Processor(processor) => view.processor(processor),
        AnyReply::AwaitCaughtUp(reply) => view.caught_up(reply),
        AnyReply::Contexts(all) => all.retain(|context| rights.has(Role::ALL, Scope::ContextName(&context.name))),
        AnyReply::Status(status) => view.status(status),
        AnyReply::ClusterStatus(cluster) => {
            cluster.workers.retain(|worker| rights.processor(&[Role::Observe], &worker.processor).is_ok());
            cluster.workers_balanced.retain(|processor, _| rights.processor(&[Role::Observe], processor).is_ok());
            cluster.bridges.retain(|bridge| rights.has(&[Role::Observe], Scope::ContextName(&bridge.context)));
            cluster.head = view.head(cluster.head);
            cluster.unowned.retain(|segment| view.sees(&segment.processor));
            cluster.members.iter_mut().for_each(|member| member.capabilities.retain(|name| view.sees(name)));
        }
        AnyReply::Operations(all) => all.retain_mut(|operation| view.operation(operation)),
        AnyReply::Operation(operation) => {
            if !view.operation(operation) {
                let message = format!("there is no operation {}", operation.operation);
                return Err(ApiError::new(&codes::UNKNOWN_OPERATION, message));
            }
        }
        AnyReply::Why(all) => {
            if !matches!(request, AnyRequest::Why(why) if view.reads(&why.name)) {
                all.iter_mut().for_each(|explanation| hide(&mut explanation.detail));
            }
        }
        AnyReply::Actors(nodes) => {
            nodes.iter_mut().for_each(|node| hide_quotes(node, |processor| !view.reads(processor), HIDDEN));
            let actors = nodes.iter_mut().flat_map(|node| &mut node.actors).flatten();
            actors.filter(|it| !view.reads(processor_of(&it.kind, &it.name))).for_each(|it| hide(&mut it.last_error));
        }
        AnyReply::WhoAmI(roles) => {
            *roles = roles_of(rights.state, Some(rights.token), roles.processors.keys().cloned())
        }
        // Another version of a processor may belong to another context.
        AnyReply::Handling(all) => all.retain(|it| view.reads(&it.processor)),
        AnyReply::Tree(tree) => view.tree(tree),
        AnyReply::Health(health) => view.health(health),
        AnyReply::Overview(overview) => view.overview(overview),
        // The role that these need allows everything in them.
        AnyReply::Append(_)
        | AnyReply::AppendMany(_)
        | AnyReply::Read(_)
        | AnyReply::SaveSnapshot(_)
        | AnyReply::Tracked(_)
        | AnyReply::DeadLetters(_)
        | AnyReply::Busiest(_)
        | AnyReply::Backup(_)
        | AnyReply::Change(_)
        | AnyReply::AdoptArchive(_)
        | AnyReply::RepairArchive(_)
        | AnyReply::AbandonObject(_)
        | AnyReply::Erase(_)
        | AnyReply::Erasures(_)
        | AnyReply::Retain(_)
        | AnyReply::ConfirmExpiry(_)
        | AnyReply::ResetTime(_)
        | AnyReply::DrainNode(_)
        | AnyReply::UndrainNode(_)
        | AnyReply::Timeline(_)
        | AnyReply::Settings(_)
        | AnyReply::Tokens(_)
        | AnyReply::CreateToken(_)
        | AnyReply::RevokeToken(_)
        | AnyReply::RotateCa(_)
        | AnyReply::Bridges(_)
        | AnyReply::ReportBridge(_)
        | AnyReply::ForgetBridge(_)
        | AnyReply::ChangeTimers(_)
        | AnyReply::CancelTimer(_)
        | AnyReply::Timers(_)
        | AnyReply::DroppedTimers(_)
        | AnyReply::ExportTimers(_)
        | AnyReply::ImportTimers(_)
        | AnyReply::ErasedEvents(_)
        | AnyReply::FindEvent(_)
        | AnyReply::AwaitHandled(_)
        | AnyReply::FindDecision(_)
        | AnyReply::AdvanceTime(_)
        | AnyReply::Streams(_)
        | AnyReply::Types(_)
        | AnyReply::PauseTimers(_)
        | AnyReply::ResumeTimers(_)
        | AnyReply::Invite(_) => {}
    }
    Ok(())
}

/// Returns the processor that an actor belongs to; empty if there is none.
fn processor_of<'n>(kind: &str, name: &'n str) -> &'n str {
    name.split('/').next().filter(|_| matches!(kind, "coordinator" | "worker")).unwrap_or_default()
}

struct View<'a> {
    rights: &'a Rights<'a>,
    may_quote: bool,
    is_unlimited: bool,
}

impl View<'_> {
    /// Cuts a tree at the events of contexts that the caller may not read.
    fn tree(&self, tree: &mut EventTree) {
        let reads = |context: &str| self.rights.has(&[Role::Read], Scope::ContextName(context));
        let selected = tree.events.iter().position(|event| event.selected).unwrap_or_default();
        if let Some(last) = tree.events[..selected].iter().rposition(|event| !reads(&event.context)) {
            tree.events.drain(..=last);
            tree.missing_cause = Some("the cause is in a context that this token may not read".into());
        }
        let (top, mut hidden) = (tree.events.first().map_or(0, |first| first.depth), None);
        tree.events.retain_mut(|event| {
            event.depth -= top;
            event.handling.retain(|it| self.reads(&it.processor));
            event.timers.retain(|timer| reads(&timer.context));
            hidden = hidden.filter(|depth| event.depth > *depth).or((!reads(&event.context)).then_some(event.depth));
            hidden.is_none()
        });
    }

    fn health(&self, health: &mut Health) {
        let reads = |subject: &str| subject.strip_prefix("processor/").is_some_and(|processor| self.reads(processor));
        health.findings.iter_mut().filter(|it| !reads(&it.subject)).for_each(|it| hide(&mut it.detail));
    }

    fn overview(&self, overview: &mut Overview) {
        self.health(&mut overview.health);
        let hidden = overview.processors.iter_mut().filter(|it| !self.reads(&it.name));
        hidden.flat_map(|it| &mut it.limit).for_each(|limit| limit.key = None);
    }

    fn caught_up(&self, reply: &mut CaughtUpState) {
        self.processor(&mut reply.processor);
        if !self.reads(&reply.processor.name) {
            hide(&mut reply.cause);
        }
    }

    fn sees(&self, processor: &str) -> bool {
        self.is_unlimited || self.rights.sees(Role::ALL, processor)
    }

    fn reads(&self, processor: &str) -> bool {
        self.may_quote && (self.rights.token.grant.has(Role::Admin) || self.rights.sees(READING, processor))
    }

    /// Returns the head of the default context, or 0 if that context is not the caller's.
    fn head(&self, head: u64) -> u64 {
        if self.rights.has(Role::ALL, Scope::Context(ContextId::DEFAULT)) { head } else { 0 }
    }

    fn processor(&self, processor: &mut Processor) {
        processor.history.retain_mut(|operation| self.operation(operation));
        // A command line may contain passwords.
        if !self.rights.token.grant.has(Role::Admin)
            && let Some(command) = processor.definition.get_mut("exec")
        {
            *command = MASK.into();
        }
        if self.reads(&processor.name) {
            return;
        }
        processor.limit.iter_mut().for_each(|limit| limit.key = None);
        processor.replay.iter_mut().for_each(|replay| replay.context = None);
        for segment in &mut processor.segments {
            let has_failed =
                segment.set_aside.sequences > 0 || segment.waits_with.is_some() || segment.attempt.is_some();
            if has_failed || !matches!(segment.state, Unowned | Moving | Running | CaughtUp | Replaced) {
                hide(&mut segment.reason);
            }
        }
    }

    fn status(&self, status: &mut Status) {
        status.head = self.head(status.head);
        status.segments_wanted.retain(|wanted| self.sees(&wanted.processor));
        status.standstills.retain(|stall| self.sees(&stall.processor));
        for stall in status.standstills.iter_mut().filter(|stall| !self.reads(&stall.processor)) {
            stall.reason = HIDDEN.into();
        }
        status.actors.retain_mut(|actor| {
            let processor = processor_of(&actor.kind, &actor.name);
            if !self.reads(processor) {
                hide(&mut actor.last_error);
            }
            self.sees(processor)
        });
    }

    /// Returns whether the caller may see an operation. One without a note answers the caller's own change.
    fn operation(&self, operation: &mut Operation) -> bool {
        let Some(note) = &mut operation.note else { return true };
        let processor = note.subject.processor.as_deref().unwrap_or_default();
        // The name of a sequence comes from its events.
        if note.subject.sequence.is_some() && !self.reads(processor) {
            (note.subject.sequence, operation.why) = (Some(MASK.into()), None);
        }
        let context = note.subject.context.as_deref();
        // The name may have belonged to a processor of another context before.
        let mut versions = self.rights.state.all_versions(processor);
        let is_of_present = time(&note.recorded).is_ok_and(|at| versions.any(|version| version.created <= at))
            || context_of(self.rights.state, processor).is_some();
        self.is_unlimited
            || (is_of_present && self.sees(processor))
            || context.is_some_and(|name| self.rights.has(Role::ALL, Scope::ContextName(name)))
    }
}

fn hide(text: &mut Option<String>) {
    text.iter_mut().for_each(|text| *text = HIDDEN.into());
}
