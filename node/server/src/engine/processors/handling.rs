//! Describes how far each processor is with one event.

use std::collections::BTreeMap;

use evener_api::internal::{Answer, PageSize};
use evener_core::{
    common::{ContextId, Position, ProcessorId},
    events::Event,
    processor::{Processor, skips::Passed},
    state::{DeliveryStatus, Routed, State},
};
use futures::future::join_all;

use super::database::{self, Confirmed};
use crate::{
    api::{Consistency, Handling, Read, ShowHandling},
    codes,
    engine::{
        events::{names::Streams, read},
        local::Engine,
    },
    error::ApiError,
    event::Stored,
};

/// One event, as each component of some processors gets it.
pub(in crate::engine) type Readers = Vec<(ProcessorId, Routed)>;

impl Answer<ShowHandling> for Engine {
    async fn answer(&self, request: &ShowHandling) -> Result<Vec<Handling>, ApiError> {
        let (context, position) = (request.context_id(), Position(request.position));
        let mut stored = self.event_at(context, position).await?;
        self.restore_names(context, &mut stored).await?;
        let readers = self.cluster().with_state(|state, _| {
            let all = state.processors.values().filter(|it| it.definition.context == context);
            route(state, &stored.event, all.map(|it| (it.id, position)))
        });
        Ok(self.handlings(&[readers]).await.remove(0))
    }
}

impl Engine {
    /// Returns an event or its stub.
    pub(super) async fn event_at(&self, context: ContextId, position: Position) -> Result<Stored, ApiError> {
        read::fresh_data(self).await?;
        let read = Read { context, from: position, limit: Some(1), consistency: Consistency::Local, ..Read::default() };
        let found = read::read(self, &read, PageSize::SMALL).await?.unpack()?.events.pop();
        found.filter(|it| it.position == position).ok_or_else(|| no_event(position))
    }

    /// Returns the states of each of these events, after one check of each database.
    pub(super) async fn handlings(&self, events: &[Readers]) -> Vec<Vec<Handling>> {
        let fences = self.cluster().with_state(|state, _| {
            let selecting = events.iter().flatten().filter(|(_, routed)| routed.is_selected);
            BTreeMap::from_iter(selecting.map(|(id, _)| (*id, database::fence(state, *id))))
        });
        let checks =
            fences.into_iter().map(|(id, fence)| async move { (id, database::confirm(self, id, fence).await) });
        let confirmed = BTreeMap::from_iter(join_all(checks).await);
        let of_event = |readers: &Readers| {
            let state = self.cluster().state();
            let describe = |(id, routed): &(ProcessorId, Routed)| {
                let processor = state.after_resets(*id)?;
                let mut shown = handling(&state, &processor, routed, confirmed.get(id).unwrap_or(&Confirmed::All));
                if routed.is_erased && state.storage.rules.conceals_any() {
                    let streams = Streams::of(self.cluster().events(), &state, Some(&processor));
                    shown.sequence = shown.sequence.map(|name| streams.or_concealed(&name));
                }
                Some(shown)
            };
            let mut all = Vec::from_iter(readers.iter().filter_map(describe));
            all.sort_by(|a, b| a.processor.cmp(&b.processor));
            all
        };
        events.iter().map(of_event).collect()
    }
}

pub(super) fn no_event(position: Position) -> ApiError {
    ApiError::new(&codes::BAD_QUERY, format!("there is no event at position {position}"))
        .hint("`evener context list` shows how many events each context has")
}

/// Returns an event for these processors, each of which has it at its own position.
pub(in crate::engine) fn route(
    state: &State,
    event: &Event,
    readers: impl IntoIterator<Item = (ProcessorId, Position)>,
) -> Readers {
    let readers = readers.into_iter().filter_map(|(id, position)| Some((state.processors.get(&id)?, position)));
    readers.flat_map(|(it, position)| Routed::all(state, it, event, position).map(|routed| (it.id, routed))).collect()
}

fn handling(state: &State, processor: &Processor, routed: &Routed, confirmed: &Confirmed) -> Handling {
    let status = state.delivery_status(processor, routed);
    let doubt = confirmed.doubt(routed.position).filter(|_| status.needs_confirmation());
    let (word, outcome) = match status {
        _ if doubt.is_some() => ("pending", None),
        DeliveryStatus::NotSelected => ("not-selected", None),
        DeliveryStatus::Pending | DeliveryStatus::Replaced => ("pending", None),
        DeliveryStatus::Stalled(_) => ("failing", None),
        DeliveryStatus::SetAside(..) => ("set-aside", None),
        DeliveryStatus::Passed(Passed::Handled) => ("passed", Some("handled")),
        DeliveryStatus::Passed(Passed::Skipped(_)) => ("passed", Some("skipped")),
        DeliveryStatus::Passed(Passed::BeforeStart) => ("passed", Some("before-start")),
        DeliveryStatus::Passed(_) => ("passed", None),
        DeliveryStatus::Unknown => ("unknown", None),
    };
    let is_untold = word == "passed" && matches!(status, DeliveryStatus::Passed(Passed::Unknown));
    let key = match status {
        DeliveryStatus::SetAside(key, _) => Some(key),
        _ => routed.sequence.as_ref().filter(|_| routed.is_selected),
    };
    Handling {
        processor: state.address(processor),
        component: processor.definition.sequencing.component_name(routed.component).map(str::to_owned),
        state: word.to_owned(),
        segment: key.and_then(|key| processor.segment_of(key.hash())).map(|(id, _)| id.0),
        sequence: key.map(|key| key.name.clone()),
        outcome: outcome.map(str::to_owned),
        cause: doubt.or_else(|| status.cause(routed)).filter(|_| !is_untold && !routed.is_erased),
    }
}
