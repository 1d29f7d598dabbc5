//! Applies and records what workers [declare](evener_core::processor::declaration).

use evener_core::{
    command::{Command, WorkerChange},
    processor::{
        DefinitionEdit,
        declaration::{Policy, Types},
    },
};

use super::propose;
use crate::{codes, engine::local::Engine, error::ApiError};

/// What a declared policy means for a processor.
pub(crate) struct PolicyChange {
    pub edit: DefinitionEdit,
    pub deadline_ms: Option<u32>,
    /// The declared settings that an operator's edit overrides.
    pub overridden: Policy,
}

/// The declarations in the log of an engine.
pub(crate) struct Declarations<'e>(pub &'e Engine);

impl Declarations<'_> {
    /// Checks the context to which a worker wants to emit, and that the processor can have its process manager.
    pub(crate) fn check_emit_to(&self, name: &str, emit_to: Option<&str>, has_manager: bool) -> Result<(), ApiError> {
        let state = self.0.cluster().state();
        match state.processor(name) {
            Some(it) if has_manager && !state.can_have_manager(it.id) => {
                Err(ApiError::new(&codes::INVALID_CHANGE, crate::model::emit_to::MANAGER_EMITS_ELSEWHERE)
                    .hint("delete this processor, and start the worker without `emit_to`"))
            }
            Some(it) if emit_to.is_some() => super::emit_to::check(&state, &it.definition, emit_to),
            _ => Ok(()),
        }
    }

    /// Returns what to change for a declared policy.
    pub(crate) async fn policy_change(&self, name: &str, policy: Policy) -> Result<PolicyChange, ApiError> {
        self.0.cluster().barrier().await.map_err(|error| self.0.api_error(error))?;
        let state = self.0.cluster().state();
        let processor = state
            .processor(name)
            .ok_or_else(|| ApiError::new(&codes::UNKNOWN_PROCESSOR, format!("there is no processor {name}")))?;
        let new = state.newly_declared(processor.id, policy);
        let overridden = policy.except(new).except(state.policy(processor.id));
        Ok(PolicyChange { edit: new.edit(processor.definition.backoff), deadline_ms: new.deadline_ms, overridden })
    }

    /// Records a declaration that was applied, unless the log has it.
    pub(crate) async fn declare(&self, name: &str, policy: Policy, types: Types) -> Result<(), ApiError> {
        let id = self.0.cluster().with_state(|state, _| {
            let id = state.id_of(name)?;
            let known = state.declared.get(&id).cloned().unwrap_or_default();
            let mut wanted = known.clone();
            wanted.add(policy, &types, 0);
            (wanted != known).then_some(id)
        });
        let Some(id) = id else { return Ok(()) };
        propose(self.0, Command::Workers(WorkerChange::Declare(id, policy, types, 0))).await.map(drop)
    }
}
