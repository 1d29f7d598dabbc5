//! Finds events by the ids that their producers gave them.
//!
//! The index knows an id only together with its source. Most logs have few sources, so a sample of events names them.

use std::collections::BTreeSet;

use evener_api::internal::{Answer, PageSize, timers::context_of};
use evener_cluster::SearchPhase;
use evener_core::{
    common::{ContextId, Position},
    events::Criteria,
};
use evener_store::{
    EventReader, Stored,
    events::{PAGE_EVENTS_MAX, Query, ReadError},
    index::{Listed, Listing},
};

use super::read;
use crate::{
    api::{FindEvent, FoundEvents, Read},
    cloudevent::derived_id,
    delivery::shown_id,
    engine::local::Engine,
    error::ApiError,
};

/// The recent events whose sources are tried.
const SAMPLE_EVENTS: usize = 32;
/// The types whose latest sources are tried.
const SAMPLE_TYPES: usize = 256;

impl Answer<FindEvent> for Engine {
    async fn answer(&self, request: &FindEvent) -> Result<FoundEvents, ApiError> {
        let (context, FindEvent { id, source, before, .. }) = (context_of(request.context.as_ref()), request.clone());
        // This catches up, and refuses an unknown context.
        read::read(self, &Read { context, limit: Some(0), ..Read::default() }, PageSize::SMALL).await?;
        let stores = Vec::from_iter(self.cluster().state().sources_of(context).filter(|_| before.is_none()));
        let types = if source.is_none() && stores == [context] { self.some_types(context).await } else { Vec::new() };
        let search = self.search_events(SearchPhase::Start, move |events| {
            let (mut positions, mut rest) = (Vec::new(), None);
            for own in stores {
                let found = match &source {
                    Some(source) => with_sources(events, own, &id, [source.clone()].into())?,
                    None => with_likely_source(events, Query::all(own), &types, &id)?,
                };
                for stored in found.iter().filter(|it| source.as_ref().is_none_or(|source| *source == it.event.source))
                {
                    positions.extend(events.position_in(context, own, stored.position)?.map(|it| it.0));
                }
            }
            if positions.is_empty() && source.is_none() {
                let (to, limit) = (before.map(Position), PAGE_EVENTS_MAX);
                let page = events.read(&Query { to, limit, backwards: true, ..Query::all(context) })?;
                positions.extend(page.events.iter().filter(|it| shown_id(&it.event) == id).map(|it| it.position.0));
                rest = (page.more && positions.is_empty()).then_some(page.next.0);
            }
            positions.sort_unstable();
            positions.dedup();
            Ok(FoundEvents { positions, before: rest })
        });
        search.await
    }
}

impl Engine {
    /// Returns types of a context; none while their list is being built.
    pub(in crate::engine) async fn some_types(&self, context: ContextId) -> Vec<String> {
        let listing =
            Listing { context, listed: Listed::Types, prefix: String::new(), after: None, limit: SAMPLE_TYPES };
        self.cluster().list_names(&listing).await.unwrap_or_default().into_iter().map(|(name, _)| name).collect()
    }
}

/// Returns the events with an id that have the source of a recent event of `near`, of its context, or of a type.
pub(in crate::engine) fn with_likely_source(
    events: &EventReader,
    near: Query<'_>,
    types: &[String],
    id: &str,
) -> Result<Vec<Stored>, ReadError> {
    let near = Query { limit: SAMPLE_EVENTS, backwards: true, ..near };
    let sources_of = |query: Query<'_>| -> Result<Vec<String>, ReadError> {
        events.walk(query).take(query.limit).map(|it| Ok(it?.event.source)).collect()
    };
    let mut sources = BTreeSet::from_iter(sources_of(Query { stream: None, ..near })?);
    sources.extend(if near.stream.is_some() { sources_of(near)? } else { Vec::new() });
    sources.extend(id.split_once('/').map(|(processor, _)| format!("/evener/processors/{processor}")));
    let found = with_sources(events, near.context, id, sources)?;
    if !found.is_empty() {
        return Ok(found);
    }
    // These events may be in the archive.
    let mut sources = BTreeSet::new();
    for kind in types {
        sources.extend(sources_of(Query { criteria: &Criteria::types([kind]), stream: None, limit: 1, ..near })?);
    }
    with_sources(events, near.context, id, sources)
}

/// Returns the events with an id that have one of these sources, or that are stored under the id itself.
fn with_sources(
    events: &EventReader,
    context: ContextId,
    id: &str,
    sources: BTreeSet<String>,
) -> Result<Vec<Stored>, ReadError> {
    let ids = sources.into_iter().map(|source| derived_id(&source, id)).chain(id.parse().ok());
    ids.filter_map(|id| events.with_id(context, id).transpose()).collect()
}
