//! Drains a member of its segments, and undrains it.

use evener_api::internal::{Answer, Verb};
use evener_core::{
    access::principal::Principal,
    command::{Change, Command, Operate, Outcome},
    common::NodeId,
    state::State,
};
use uuid::Uuid;

use super::{Done, decided, member, propose, reached};
use crate::{
    api::{DrainNode, Operation, OperationState, UndrainNode},
    engine::local::Engine,
    error::ApiError,
};

impl Answer<DrainNode> for Engine {
    async fn answer(&self, request: &DrainNode) -> Result<Operation, ApiError> {
        let DrainNode { node, operation, reason, dry_run, principal, .. } = request.clone();
        let operation = operation.unwrap_or_else(Uuid::new_v4);
        Request { name: node, is_drained: true, operation, reason, dry_run, principal }.answer(self).await
    }
}

impl Answer<UndrainNode> for Engine {
    async fn answer(&self, request: &UndrainNode) -> Result<Operation, ApiError> {
        let UndrainNode { node, operation, reason, dry_run, principal, .. } = request.clone();
        let operation = operation.unwrap_or_else(Uuid::new_v4);
        Request { name: node, is_drained: false, operation, reason, dry_run, principal }.answer(self).await
    }
}

/// Describes what a drained node still has.
pub(super) fn waits_for(state: &State, node: NodeId) -> String {
    let (name, (segments, loans)) = (state.name_of(node), state.work_of(node));
    format!("{name} first finishes the events that it is handling (segments left: {segments}, loans left: {loans})")
}

/// Either of the requests.
struct Request {
    name: String,
    is_drained: bool,
    operation: Uuid,
    reason: Option<String>,
    dry_run: bool,
    principal: Option<String>,
}

impl Request {
    async fn answer(self, engine: &Engine) -> Result<Operation, ApiError> {
        let Self { operation, dry_run, .. } = self;
        let done = self.make(engine).await.map_err(|error| error.operation(operation))?;
        let changed = done.changed;
        // A repeated drain waits like the first one.
        let Done { state, why, .. } = reached(engine, operation).await.map_or(done, Done::waiting);
        if !dry_run && changed != Some(0) {
            let verb = if self.is_drained { Verb::DrainNode } else { Verb::UndrainNode }.entry().words;
            let (subject, reason) = (self.name.as_str(), self.reason.as_deref());
            let waits_for = why.as_deref().filter(|_| state == OperationState::Waiting);
            tracing::info!(verb, subject, changed, reason, waits_for, %operation, "a change was made");
        }
        Ok(Operation { operation, state, why, changed, events: None, dry_run, note: None })
    }

    async fn make(&self, engine: &Engine) -> Result<Done, ApiError> {
        let change = Change::Drain(self.node(&engine.cluster().state())?, self.is_drained);
        let said = |suffix| match self.is_drained {
            true => format!("{} {suffix} no segments until `evener cluster undrain {0}`", self.name),
            false => format!("{} {suffix} its share of the segments again", self.name),
        };
        if self.dry_run {
            return decided(
                self.trial(&engine.cluster().state(), &change),
                Some(said("would get") + "; nothing was changed"),
            );
        }
        let (principal, reason) = (self.principal.clone().map(Principal), self.reason.clone());
        let operate = Operate { operation: self.operation, principal, reason, change };
        decided(propose(engine, Command::Operate(operate)).await?, Some(said("gets")))
    }

    /// Returns the member. If this is a repetition, the first one may have left since.
    fn node(&self, state: &State) -> Result<NodeId, ApiError> {
        let first = state.operations.iter().find(|known| known.operation == self.operation).map(|known| &known.subject);
        let first = first.filter(|subject| subject.member.as_ref() == Some(&self.name));
        first.and_then(|subject| subject.node).map_or_else(|| member(state, &self.name), Ok)
    }

    fn trial(&self, state: &State, change: &Change) -> Outcome {
        state.repeated(self.operation, change).unwrap_or_else(|| state.try_change(change))
    }
}
