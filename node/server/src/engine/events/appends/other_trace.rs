//! Appends that are repeated in another trace.
//!
//! The log compares whole events, so it refuses a retry whose trace context differs. The request then gets the stored
//! context, and the usual rules decide. This also happens while tracing is off: another node may have stored the
//! events.

use std::collections::BTreeMap;

use evener_cluster::{Error, SearchPhase};
use evener_core::{
    common::Position,
    events::{
        Event, EventContent,
        append::{Appended, Refusal, Request},
    },
};
use evener_store::events::{EventReader, ReadError};
use uuid::Uuid;

use crate::{engine::local::Engine, trace};

impl Engine {
    /// Returns the error of an append, unless only the trace context of its events has caused it.
    pub(super) async fn unless_other_trace(
        &self,
        request: &Request<impl EventContent + Clone>,
        error: Error,
    ) -> Result<Appended, Error> {
        self.cluster().append(&self.in_stored_trace(request, error).await?).await
    }

    /// Returns an append with the trace context of its stored events, or else its error.
    pub(in crate::engine) async fn in_stored_trace(
        &self,
        request: &Request<impl EventContent + Clone>,
        error: Error,
    ) -> Result<Request, Error> {
        let Some(Refusal::Duplicate { other, .. }) = error.refusal.as_deref() else { return Err(error) };
        let Some(last) = other.iter().map(|(_, position)| *position).max() else { return Err(error) };
        if self.cluster().events().head(request.context) <= last {
            self.cluster().barrier().await?;
        }
        let (request, positions) = (request.owned(), other.iter().copied().collect());
        let search = move |events: &EventReader| with_stored_context(events, request, &positions);
        self.cluster().search(SearchPhase::Start, search).await??.ok_or(error)
    }
}

/// Returns the request with the trace context of the events at these positions. Gives up at the first event that
/// differs in its payload or another extension, so it reads little more than the size of the request.
fn with_stored_context(
    events: &EventReader,
    mut request: Request,
    positions: &BTreeMap<Uuid, Position>,
) -> Result<Option<Request>, ReadError> {
    for event in &mut request.events {
        let Some(position) = positions.get(&event.id) else { continue };
        match events.get(request.context, *position)? {
            Some(stored) if may_repeat(event, &stored.event) => event.extensions = stored.event.extensions,
            _ => return Ok(None),
        }
    }
    Ok(Some(request))
}

fn may_repeat(event: &Event, stored: &Event) -> bool {
    let [own, others] = [event, stored].map(|event| event.extensions.iter().filter(|it| !trace::is_context(it)));
    event.extensions != stored.extensions && event.data == stored.data && own.eq(others)
}
