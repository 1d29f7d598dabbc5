//! Named appends that release e6d2784 stored.
//!
//! An event's id is derived from its source. That release gave the events of an embedded node's named append the source
//! `/evener/NODE`; later ones use `/evener/client`. If the log has the name under the source of a node, the request
//! gets that source, and the usual rules decide whether it is a repetition or a conflict.
//!
//! A named append pays one index lookup for each node name. Other appends pay one string comparison.

use evener_api::internal::NAMED_SOURCE;
use evener_cluster::{Error, SearchPhase};
use evener_core::{
    common::{ContextId, FeatureLevel},
    events::{
        EventContent, GivenId,
        append::{History, Request},
    },
};
use evener_store::events::{EventReader, ReadError, history::HistorySearch};

use crate::{cloudevent::derived_id, engine::local::Engine};

/// The number of removed members whose names are tried, the oldest first. It bounds the lookups of an append.
const REMOVED_MAX: usize = 16;

impl Engine {
    /// Returns whether this is a named append that may be stored under the source of a node.
    pub(crate) fn may_have_former_source(&self, request: &Request<impl EventContent>) -> bool {
        let Some(given) = first_named(request) else { return false };
        let events = self.cluster().quick_events();
        !self.has_applied_upgrade()
            || !matches!(former_source(events, request.context, given, self.node_sources()), Ok(None))
    }

    /// Returns a named append with the source under which the log has it; unchanged if the log does not have it.
    pub(super) async fn with_stored_source(&self, mut request: Request) -> Result<Request, Error> {
        if !self.has_applied_upgrade() {
            self.cluster().barrier().await?;
        }
        let sources = self.node_sources();
        let search = move |events: &EventReader| -> Result<Request, ReadError> {
            let Some(given) = first_named(&request) else { return Ok(request) };
            let Some(source) = former_source(events, request.context, given, sources)? else { return Ok(request) };
            for event in request.events.iter_mut().filter(|event| event.source == NAMED_SOURCE) {
                if let Some(given) = &event.given_id {
                    (event.id, event.source) = (derived_id(&source, given), source.clone());
                }
            }
            Ok(request)
        };
        Ok(self.cluster().search(SearchPhase::Start, search).await??)
    }

    /// Returns whether this node has applied all entries of that release, which never reached this level.
    fn has_applied_upgrade(&self) -> bool {
        self.cluster().state().level >= FeatureLevel::SOURCE_IDS
    }

    /// Returns the sources of this node, the other members, and removed members, in this order.
    fn node_sources(&self) -> Vec<String> {
        let (own, state) = (self.cluster().name(), self.cluster().state());
        let members = state.members.values().map(|member| member.name.as_str());
        let removed = state.removals.values().take(REMOVED_MAX).map(|removal| removal.name.as_str());
        let others = members.chain(removed).filter(|name| *name != own);
        [own].into_iter().chain(others).map(|name| ["/evener/", name].concat()).collect()
    }
}

/// Returns the given id, `NAME/0`, of the first event of a named append; `None` for any other append.
fn first_named(request: &Request<impl EventContent>) -> Option<&str> {
    match request.events.first().filter(|event| event.source() == NAMED_SOURCE)?.given_id()? {
        GivenId::Text(given) if given.ends_with("/0") => Some(given),
        _ => None,
    }
}

/// Returns the first of `sources` under which the log has this given id, unless it has it under the present source too.
fn former_source(
    events: &EventReader,
    context: ContextId,
    given: &str,
    sources: Vec<String>,
) -> Result<Option<String>, ReadError> {
    let history = HistorySearch::new(events, 0);
    let is_stored = |source: &str| history.event_id(context, derived_id(source, given)).is_some();
    let found = sources.into_iter().find(|source| is_stored(source));
    history.checked(found.filter(|_| !is_stored(NAMED_SOURCE)))
}
