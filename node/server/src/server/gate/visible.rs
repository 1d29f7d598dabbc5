//! Removes from a reply what its caller may not see: other contexts, and texts that may quote events.

use evener_core::{access::Role, id::ContextId, state::Scope};
use serde_json::Value;

use super::needs::Rights;
use crate::{
    api::{JsonRequest, Operation, Processor, Reply, Status},
    codes,
    engine::{gateway::context_of, roles_of},
    error::ApiError,
    model::reset::time,
    text::masking::MASK,
};

/// Replaces what a handler has reported.
const HIDDEN: &str = "the cause is shown only with the role read";
/// The roles that receive events.
const READING: &[Role] = &[Role::Read, Role::Process];

/// Filters a reply. If `may_quote` is false, no text that may quote events is left, whatever the caller's roles.
pub(super) fn filter(rights: &Rights<'_>, may_quote: bool, reply: &mut Reply) -> Result<(), ApiError> {
    let view = View { rights, may_quote, is_unlimited: rights.token.grant.contexts.is_empty() };
    match reply {
        Reply::Processors(all) => {
            all.retain(|processor| view.sees(&processor.name));
            all.iter_mut().for_each(|processor| view.processor(processor));
        }
        Reply::Processor(processor) => view.processor(processor),
        Reply::Contexts(all) => all.retain(|context| rights.has(Role::ALL, Scope::ContextName(&context.name))),
        Reply::Status(status) => view.status(status),
        Reply::Cluster(cluster) => {
            cluster.head = view.head(cluster.head);
            cluster.unowned.retain(|segment| view.sees(&segment.processor));
            cluster.members.iter_mut().for_each(|member| member.capabilities.retain(|name| view.sees(name)));
        }
        Reply::Operations(all) => all.retain_mut(|operation| view.operation(operation)),
        Reply::Operation(operation) => {
            if !view.operation(operation) {
                let message = format!("there is no operation {}", operation.operation);
                return Err(ApiError::new(&codes::UNKNOWN_OPERATION, message));
            }
        }
        Reply::Appended(_)
        | Reply::Many(_)
        | Reply::Page(_)
        | Reply::SavedSnapshot(_)
        | Reply::Tracked(_)
        | Reply::DeadLetters(_)
        | Reply::Busiest(_)
        | Reply::Backup(_) => {}
    }
    Ok(())
}

/// Filters the reply of a `json` verb, as [`filter`] does.
pub(super) fn filter_json(rights: &Rights<'_>, may_quote: bool, request: &JsonRequest, reply: &mut Value) {
    fn items(list: &mut Value) -> impl Iterator<Item = &mut Value> {
        list.as_array_mut().into_iter().flatten()
    }
    let view = View { rights, may_quote, is_unlimited: rights.token.grant.contexts.is_empty() };
    let quotes: Vec<&mut Value> = match request {
        JsonRequest::Why(why) if !view.reads(&why.name) => items(reply).map(|it| &mut it["detail"]).collect(),
        JsonRequest::Actors(_) => {
            let reads = |actor: &Value| {
                let [kind, name] = ["kind", "name"].map(|field| actor[field].as_str().unwrap_or_default());
                view.reads(processor_of(kind, name))
            };
            let actors = items(reply).flat_map(|node| items(&mut node["actors"]));
            actors.filter(|actor| !reads(actor)).map(|actor| &mut actor["last_error"]).collect()
        }
        JsonRequest::WhoAmI(_) => {
            let names = reply["processors"].as_object().into_iter().flatten().map(|(name, _)| name.clone());
            *reply = serde_json::json!(roles_of(rights.state, Some(rights.token), names));
            return;
        }
        // Another version of a processor may belong to another context.
        JsonRequest::Handling(_) => {
            let is_readable = |it: &Value| it["processor"].as_str().is_some_and(|name| view.reads(name));
            *reply = items(reply).map(Value::take).filter(is_readable).collect();
            return;
        }
        _ => return,
    };
    quotes.into_iter().filter(|text| text.is_string()).for_each(|text| *text = HIDDEN.into());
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
        processor.replay.iter_mut().for_each(|replay| replay.context = None);
        for segment in &mut processor.segments {
            let has_failed =
                segment.set_aside.sequences > 0 || segment.waits_with.is_some() || segment.attempt.is_some();
            if has_failed || !matches!(segment.state.as_str(), "unowned" | "moving" | "running" | "caught-up") {
                hide(&mut segment.reason);
            }
        }
    }

    fn status(&self, status: &mut Status) {
        status.head = self.head(status.head);
        status.segments_wanted.retain(|wanted| self.sees(&wanted.processor));
        status.standstills.retain(|standstill| self.sees(&standstill.processor));
        for standstill in status.standstills.iter_mut().filter(|standstill| !self.reads(&standstill.processor)) {
            standstill.reason = HIDDEN.into();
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
