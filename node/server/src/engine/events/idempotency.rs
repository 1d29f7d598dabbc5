//! Answers the request for the decision with an idempotency key.

use evener_api::internal::{
    Answer, compare_with_stub, compare_with_timer, decision_request_ids, needs_fingerprint, search_decision,
    timers::context_of,
};
use evener_cluster::SearchPhase;
use evener_core::common::ContextId;
use evener_store::events::Query;
use uuid::Uuid;

use crate::{
    api::{FindDecision, FoundDecision},
    engine::local::Engine,
    error::ApiError,
};

impl Answer<FindDecision> for Engine {
    async fn answer(&self, request: &FindDecision) -> Result<FoundDecision, ApiError> {
        let mut found = search_decision(request, self, |id, tag| self.has_tagged_event(id, tag)).await?;
        if !found.decided && self.cluster().events().head(ContextId::TIMERS).0 > 0 {
            found.decided = self.has_changed_timers(request, found.tags.clone()).await?;
        }
        if !found.decided && request.fingerprint.is_none() {
            return Err(needs_fingerprint());
        }
        Ok(found)
    }
}

impl Engine {
    /// Returns whether the key has a decision that only changes timers, which has no event for these tags.
    async fn has_changed_timers(&self, request: &FindDecision, tags: Vec<String>) -> Result<bool, ApiError> {
        let context = context_of(request.context.as_ref());
        let ids = decision_request_ids(request).map(|id| self.cluster().own_record_id(context, id, 0));
        let keys = self.cluster().key_space(context);
        let search = self.search_events(SearchPhase::Continue, move |events| {
            let by_id = || ids.into_iter().find_map(|id| events.with_id(ContextId::TIMERS, id).transpose()).transpose();
            // The stub of a lost record has another id, but the index knows its tags.
            let mut matching = Vec::new();
            for tag in &tags {
                let criteria = &keys.criteria([tags[0].as_str(), tag.as_str()]);
                match events.locate(&Query { criteria, ..Query::all(ContextId::TIMERS) })? {
                    Some(_) => matching.push(tag.clone()),
                    None if matching.is_empty() => break,
                    None => {}
                }
            }
            Ok((by_id()?, matching))
        });
        match search.await? {
            (Some(record), _) => compare_with_timer(request, &record.event.source)?,
            (None, tags) if tags.is_empty() => return Ok(false),
            (None, tags) => {
                compare_with_stub(request, tags, "another stream or other tags", "which only changed timers")?
            }
        }
        Ok(true)
    }

    /// Returns whether any context has an event with this id and this tag.
    async fn has_tagged_event(&self, id: Uuid, tag: String) -> Result<bool, ApiError> {
        let contexts: Vec<ContextId> = self
            .cluster()
            .with_state(|state, _| state.contexts.keys().copied().filter(|it| !state.is_merged(*it)).collect());
        let search = self.search_events(SearchPhase::Continue, move |events| {
            for context in contexts {
                if events.with_id(context, id)?.is_some_and(|stored| stored.event.tags.contains(&tag)) {
                    return Ok(true);
                }
            }
            Ok(false)
        });
        search.await
    }
}
