//! Answers the request for the decision with an idempotency key.

use evener_api::internal::{Answer, timers::context_of};
use evener_cluster::SearchPhase;
use evener_core::id::ContextId;
use evener_store::events::ReadError;
use uuid::Uuid;

use super::{local::Engine, read};
use crate::{
    api::{FindDecision, FoundDecision},
    error::ApiError,
};

impl Answer<FindDecision> for Engine {
    async fn answer(&self, request: &FindDecision) -> Result<FoundDecision, ApiError> {
        let mut found = request.search(self, |id, tag| self.has_tagged_event(id, tag)).await?;
        if !found.decided && self.cluster().events().head(ContextId::TIMERS).0 > 0 {
            // A decision that only changes timers has no event to tag.
            let context = context_of(request.context.as_ref());
            let ids = request.request_ids().map(|id| self.cluster().own_record_id(context, id, 0));
            let search = self.cluster().search(SearchPhase::Continue, move |events| {
                ids.into_iter().find_map(|id| events.with_id(ContextId::TIMERS, id).transpose()).transpose()
            });
            if let Some(record) = search.await.map_err(|error| self.api_error(error))?.map_err(read::unread)? {
                request.compare_timer(&record.event.source)?;
                found.decided = true;
            }
        }
        Ok(found)
    }
}

impl Engine {
    /// Returns whether any context has an event with this id and this tag.
    async fn has_tagged_event(&self, id: Uuid, tag: String) -> Result<bool, ApiError> {
        let contexts: Vec<ContextId> = self
            .cluster()
            .with_state(|state, _| state.contexts.keys().copied().filter(|it| !state.is_merged(*it)).collect());
        let search = self.cluster().search(SearchPhase::Continue, move |events| -> Result<_, ReadError> {
            for context in contexts {
                if events.with_id(context, id)?.is_some_and(|stored| stored.event.tags.contains(&tag)) {
                    return Ok(true);
                }
            }
            Ok(false)
        });
        search.await.map_err(|error| self.api_error(error))?.map_err(read::unread)
    }
}
