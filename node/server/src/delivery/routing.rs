//! Which events of the log a processor wants, and which segments hold them: the hash of an event's sequence decides.

use std::sync::Arc;

use evener_api::internal::{MissingComponent, sequence_of};
use evener_core::{
    common::Position,
    events::Matcher,
    processor::{Definition, Sequencing},
    segment::SegmentSet,
    segment_worker::Work,
};
use evener_store::events::{BLOCK_BYTES_MAX, BLOCK_EVENTS_MAX, Block};

use super::{NodeServices, services::error_chain};
use crate::{event::LogEvent, handler::Runner};

/// Why the events of a block are given to no segment.
pub(crate) enum Unrouted {
    /// They cannot be read.
    Unreadable(String),
    /// Nothing here can name the sequences of the events from this one on, for this reason.
    Unnamed(Position, String),
}

impl From<String> for Unrouted {
    fn from(why: String) -> Self {
        Self::Unreadable(why)
    }
}

/// A read takes no further block once a segment has so many events, because a busy one may have no room for more.
const SEGMENT_EVENTS_ENOUGH: usize = 128;

/// Routes the first block of a read. If the read is for more events than a block has, it also routes the next ones,
/// until one fails: the following read meets that failure. Returns the end of the last block too.
pub(crate) async fn route_on(
    services: &NodeServices,
    definition: &Definition,
    runner: &dyn Runner,
    segments: &SegmentSet,
    (from, events_max): (Position, usize),
    first: Block,
) -> Result<(Position, Vec<Work<Arc<LogEvent>>>), Unrouted> {
    let (mut to, mut works) = (first.next(), route(services, definition, runner, segments, from, &first).await?);
    let (mut counts, mut counted, mut most) = (Vec::new(), 0, 0);
    for _ in 1..events_max.div_ceil(BLOCK_EVENTS_MAX) {
        for segment in works[counted..].iter().filter_map(|work| segments.find(work.hash)) {
            counts.resize(counts.len().max(segment + 1), 0);
            counts[segment] += 1;
            most = counts[segment].max(most);
        }
        counted = works.len();
        let left = events_max.saturating_sub(usize::try_from(to.0 - from.0).unwrap_or(usize::MAX));
        if left == 0 || most >= SEGMENT_EVENTS_ENOUGH {
            break;
        }
        tokio::task::yield_now().await;
        let Ok(block) = services.cluster().events().block(definition.context, to, left, BLOCK_BYTES_MAX) else { break };
        let Ok(more) = route(services, definition, runner, segments, to, &block).await else { break };
        works.extend(more);
        to = block.next();
    }
    Ok((to, works))
}

/// Returns the events of a block from `from` on that a processor wants and that these segments hold. An event is there
/// once for each component that handles it.
pub(super) async fn route(
    services: &NodeServices,
    definition: &Definition,
    runner: &dyn Runner,
    segments: &SegmentSet,
    from: Position,
    block: &Block,
) -> Result<Vec<Work<Arc<LogEvent>>>, Unrouted> {
    let criteria = Matcher::new(&definition.criteria);
    let has_tags = definition.criteria.0.iter().any(|item| !item.tags.is_empty());
    let with_runner = |(id, policy)| match definition.sequencing.component_name(id) {
        None => Ok((id, policy, None)),
        Some(name) => Ok((id, policy, Some(runner.component(name).ok_or(MissingComponent::CAUSE)?))),
    };
    let components = definition.sequencing.components().map(with_runner).collect::<Result<Vec<_>, String>>()?;
    let stubs_from = services.look(|state, _| {
        let readers = &state.storage.stub_readers;
        let wants = !readers.is_empty() && state.defined(&definition.name).is_some_and(|it| readers.contains(&it.id));
        // Earlier stubs are those of a deleted context.
        if wants { state.start(definition.context) } else { Position(u64::MAX) }
    });
    let mut works = Vec::new();
    // The places in `works` of events whose sequences a function names, for each component.
    let mut unnamed = vec![Vec::new(); components.len()];
    for (nth, event) in block.iter().enumerate() {
        let position = Position(from.0 + nth as u64);
        let broken = |source| error_chain(&event.unreadable(position, source));
        let event_at = |nth| block.event(nth).map_err(|error| error_chain(&error));
        let (kind, stream, key) = event.names().map_err(broken)?;
        let tags = if has_tags { event.tags().map_err(broken)? } else { Vec::new() };
        if !criteria.matches(kind, &tags) || (position < stubs_from && event.is_erased()) {
            continue;
        }
        for ((component, policy, own_runner), unnamed) in components.iter().zip(&mut unnamed) {
            if own_runner.as_ref().is_some_and(|runner| !runner.handles(kind)) {
                continue;
            }
            if matches!(policy, Sequencing::Function(_)) {
                unnamed.push(works.len());
                works.push(Work { position, hash: 0, replaying: false, event: event_at(nth)? });
                continue;
            }
            let hash = match policy.name_by(key, stream) {
                Some(name) => component.hash(name),
                None => component.hash(&policy.name_of(&event.content().map_err(broken)?)),
            };
            if segments.find(hash).is_some() {
                works.push(Work { position, hash, replaying: false, event: event_at(nth)? });
            }
        }
    }
    for ((component, policy, own_runner), places) in components.iter().zip(unnamed) {
        let (Sequencing::Function(function), Some(first)) = (policy, places.first()) else { continue };
        let runner = own_runner.as_deref().unwrap_or(runner);
        let events: Vec<_> = places.iter().map(|place| works[*place].event.clone()).collect();
        let names = match runner.ask_sequences(function, &events) {
            Some(names) => names.await.map_err(|why| Unrouted::Unnamed(works[*first].position, why))?,
            None => events.iter().map(|event| sequence_of(runner, event)).collect(),
        };
        for (place, name) in places.iter().zip(&names) {
            let hash = component.hash(name);
            works[*place].hash = hash;
            if segments.find(hash).is_some() {
                works[*place].event = Arc::new(works[*place].event.in_sequence(name));
            }
        }
    }
    if definition.sequencing.needs_program() {
        works.retain(|work| segments.find(work.hash).is_some());
    }
    let added = services.look(|state, _| {
        let processor = state.defined(&definition.name)?;
        let (added, passed) = state.replayed_added(processor)?;
        let is_running = passed.0.values().any(|passed| from < *passed);
        is_running.then(|| (added.clone(), passed.clone(), state.formerly_selected(processor)))
    });
    if let Some((added, passed, former)) = added {
        works.retain(|Work { hash, position, event, .. }| {
            let is_former = || former.iter().any(|it| it.contains(*hash, *position, &event.event));
            *position >= passed.of(*hash) || (added.contains(*hash, *position, &event.event) && !is_former())
        });
    }
    Ok(works)
}
