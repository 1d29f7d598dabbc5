//! Answers the request for the decision with an idempotency key.

use evener_api::internal::{Answer, timers::context_of};
use evener_cluster::SearchPhase;
use evener_core::id::ContextId;

use super::{local::Engine, read};
use crate::{
    api::{FindDecision, FoundDecision},
    error::ApiError,
};

impl Answer<FindDecision> for Engine {
    async fn answer(&self, request: &FindDecision) -> Result<FoundDecision, ApiError> {
        let mut found = request.search(self).await?;
        if !found.decided && self.cluster().events().head(ContextId::TIMERS).0 > 0 {
            // A decision that only changes timers has no event to tag.
            let id = self.cluster().own_record_id(context_of(request.context.as_ref()), found.request_id, 0);
            let search =
                self.cluster().search(SearchPhase::Continue, move |events| events.with_id(ContextId::TIMERS, id));
            found.decided = search.await.map_err(|error| self.api_error(error))?.map_err(read::unread)?.is_some();
        }
        Ok(found)
    }
}
