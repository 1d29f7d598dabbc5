//! The option of a retention period that drops the stubs of expired events.

use evener_core::{
    command::Outcome,
    common::ContextId,
    erasure::{StorageChange, compaction::CompactionChange},
};

use crate::{api::Retain, codes, engine::local::Engine, error::ApiError};

impl Engine {
    pub(super) fn drops_stubs(&self, context: ContextId) -> bool {
        self.cluster().state().safeguards.compaction.contexts.contains(&context)
    }

    /// Checks the option of a request, and sets it unless that is a dry run. Returns whether stubs are dropped then.
    pub(super) async fn set_drop_stubs(&self, context: ContextId, request: &Retain) -> Result<bool, ApiError> {
        let drops = request.drop_stubs && !request.keep_stubs;
        if drops {
            self.check_can_drop(context, request)?;
        } else if !request.keep_stubs && request.period != Retain::FOREVER {
            return Ok(self.drops_stubs(context));
        }
        if !request.dry_run && drops != self.drops_stubs(context) {
            let change = StorageChange::Compaction(CompactionChange::DropStubs(context, drops));
            self.cluster().change_storage(change).await.map_err(|error| self.api_error(error))?;
        }
        Ok(drops)
    }

    fn check_can_drop(&self, context: ContextId, request: &Retain) -> Result<(), ApiError> {
        let state = self.cluster().state();
        if request.period == Retain::FOREVER {
            let error = ApiError::new(&codes::INVALID_CHANGE, "stubs are dropped only after a retention period");
            Err(error.hint("give a period such as 90d, or leave out --drop-stubs"))
        } else if let Some(Outcome::Refused(why)) = state.drop_refusal(context) {
            let merged = state.contexts.values().find(|it| it.merges.iter().any(|source| source.context == context));
            let or_delete = merged.map(|it| format!(", or delete the merged context {} first", it.name));
            Err(ApiError::from(why).hint(format!("leave out --drop-stubs{}", or_delete.unwrap_or_default())))
        } else {
            Ok(())
        }
    }
}
