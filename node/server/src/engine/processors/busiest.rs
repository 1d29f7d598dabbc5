//! The sequences of a processor that have the most of the latest events: more segments do not help against one of them.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use evener_cluster::SearchPhase;
use evener_core::{
    common::Position,
    processor::{Definition, Processor, dead_letter::SequenceKey},
};
use evener_store::{
    EventReader,
    events::{Query, ReadError},
};

use super::{dead_letters::unnamed, lag::unknown};
use crate::{api::BusySequence, codes, engine::local::Engine, error::ApiError};

/// The most events that are counted, the latest ones.
const EVENTS_MAX: usize = 16_384;
/// How long they are counted.
const TIME_MAX: Duration = Duration::from_millis(200);
/// The events that are read at a time, and their bytes.
const PAGE: (usize, usize) = (512, 256 << 10);
/// The most sequences that are listed.
const LISTED_MAX: usize = 20;

/// Lists them, the busiest first.
pub(in crate::engine) async fn list(engine: &Engine, name: &str) -> Result<Vec<BusySequence>, ApiError> {
    let (processor, head) = {
        let state = engine.cluster().state();
        let processor = state.processor(name).ok_or_else(|| unknown(name))?;
        (processor.without_dead_letters(), state.head(processor.definition.context))
    };
    if processor.definition.sequencing.needs_program() {
        let why = format!("the sequences of {name} are named by a function of its program, which a node cannot call");
        return Err(ApiError::new(&codes::INVALID_CHANGE, why));
    }
    let definition = processor.definition.clone();
    let (counts, all) =
        engine.search_events(SearchPhase::Start, move |events| count(events, &definition, head)).await?;
    Ok(busiest(&processor, counts, all))
}

/// Counts the latest events of each sequence, and all of them.
fn count(
    events: &EventReader,
    definition: &Definition,
    head: Position,
) -> Result<(BTreeMap<SequenceKey, u64>, u64), ReadError> {
    let (mut counts, mut looked, mut to, begun) = (BTreeMap::new(), 0, head, Instant::now());
    while to > Position(0) && looked < EVENTS_MAX && begun.elapsed() < TIME_MAX {
        let Definition { context, criteria, .. } = definition;
        let query = Query { to: Some(to), limit: PAGE.0, criteria, backwards: true, ..Query::all(*context) };
        let page = events.read_within(&query, PAGE.1)?;
        for stored in page.events.iter().filter(|it| !it.event.is_erased()) {
            for (component, policy) in definition.sequencing.components() {
                let name = policy.name(&stored.event).into_owned();
                *counts.entry(SequenceKey { component, name }).or_default() += 1;
            }
        }
        looked += page.events.len();
        to = if page.more { page.next } else { Position(0) };
    }
    Ok((counts, looked as u64))
}

fn busiest(processor: &Processor, counts: BTreeMap<SequenceKey, u64>, all: u64) -> Vec<BusySequence> {
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by(|(_, a), (_, b)| b.cmp(a));
    let sequencing = &processor.definition.sequencing;
    let shown = counts.into_iter().take(LISTED_MAX).map(|(key, events)| BusySequence {
        unnamed: key.name.is_empty().then(|| unnamed(sequencing.of_component(key.component))),
        component: sequencing.component_name(key.component).map(str::to_owned),
        segment: processor.segment_of(key.hash()).map(|(id, _)| id.0),
        sequence: key.name,
        events,
        share: events as f64 / all.max(1) as f64,
    });
    shown.collect()
}
