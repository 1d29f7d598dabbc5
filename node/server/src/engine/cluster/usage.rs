//! What this node and its workers do for each processor: the evidence for [what limits
//! it](evener_core::status::bottleneck).

use std::{collections::BTreeMap, time::Duration};

use evener_core::{
    common::SegmentId,
    processor::{Handler, Processor, SegmentRecord},
    segment_worker::EventNames,
    state::State,
    status::bottleneck::{Busiest, Usage},
};
use tokio::time::Instant;

use crate::{
    engine::local::Engine,
    metrics::activity::{Tally, quote},
};

/// The places of each processor that has segments on this node, by its number.
pub(in crate::engine) type UsageByProcessor = BTreeMap<u32, Vec<Usage>>;

/// Returns the usage of one processor, or of all.
pub(in crate::engine) fn own(engine: &Engine, only: Option<&str>) -> UsageByProcessor {
    let mut calls = BTreeMap::<_, u32>::new();
    for call in engine.monitor().handlers.long_calls(Duration::ZERO) {
        *calls.entry(call.processor).or_default() += 1;
    }
    let state = &engine.cluster().state();
    let only = only.map(|name| state.id_of(name));
    let of = |processor: &Processor| {
        let calls = calls.get(processor.definition.name.as_str()).copied().unwrap_or_default();
        Some((processor.id.0, places(engine, state, processor, calls))).filter(|(_, places)| !places.is_empty())
    };
    state.processors.values().filter(|it| only.is_none_or(|id| id == Some(it.id))).filter_map(of).collect()
}

/// Returns the workers of a processor on this node, or else the node itself, which makes so many calls now.
fn places(engine: &Engine, state: &State, processor: &Processor, calls: u32) -> Vec<Usage> {
    let (me, now, tallies) = (engine.cluster().me(), Instant::now(), engine.metrics().activity.of(processor.id));
    let owned = processor.segments.iter().filter(|(_, record)| record.claim.owner == Some(me));
    let owned: Vec<_> = owned.filter_map(|(id, record)| Some((*id, record, &**tallies.get(&Some(*id))?))).collect();
    let mut parked = BTreeMap::<SegmentId, Vec<(u64, Option<&str>)>>::new();
    for (key, aside) in processor.parked() {
        let name = state.may_show_sequence(processor, aside).then_some(key.name.as_str());
        let hash = key.hash();
        let segment = owned.iter().find(|(_, record, _)| record.segment.holds(hash)).map(|(id, ..)| *id);
        segment.into_iter().for_each(|id| parked.entry(id).or_default().push((aside.dead_letters.len() as u64, name)));
    }
    let demand = |(id, record, tally): &(SegmentId, &SegmentRecord, &Tally)| {
        demand(processor, record, tally, parked.get(id).map_or(&[], |all| all))
    };
    let cpu = engine.monitor().cpu_share();
    if processor.definition.handler == Handler::Remote {
        let workers = engine.monitor().remote.usage(&processor.definition.name, now).into_iter();
        let with_demand = |(mut usage, held): (Usage, Vec<SegmentId>)| {
            owned.iter().filter(|(id, ..)| held.binary_search(id).is_ok()).for_each(|it| usage.add(demand(it)));
            Usage { cpu, ..usage }
        };
        return workers.map(with_demand).collect();
    }
    if owned.is_empty() {
        return Vec::new();
    }
    let slots = owned.iter().filter_map(|(.., tally)| tally.capacity().slots(processor.is_automatic())).max();
    let mut usage = Usage { name: engine.cluster().name().into(), slots, cpu, ..Usage::default() };
    tallies.values().for_each(|tally| usage.add(tally.meter.usage(now)));
    owned.iter().for_each(|it| usage.add(demand(it)));
    // The mean has only the calls that have ended.
    usage.running = usage.running.max(calls.into());
    vec![usage]
}

/// Returns the backlog of a segment, given the events and the name of each of its parked sequences.
fn demand(processor: &Processor, record: &SegmentRecord, tally: &Tally, parked: &[(u64, Option<&str>)]) -> Usage {
    let (window, policy) = (tally.demand(), processor.definition.sequencing.component_of(record.segment).1);
    let in_window = window.as_ref().map(|it| {
        let (count, event) = &it.busiest;
        (*count as u64, event.stub().is_none().then(|| quote(&event.sequence(policy))))
    });
    let of_parked = parked.iter().max().map(|(count, name)| (*count, name.map(quote)));
    let Some((queued, key)) = in_window.into_iter().chain(of_parked).max_by_key(|(count, _)| *count) else {
        return Usage::default();
    };
    let (parked_events, (sampled, sequences)) =
        (parked.iter().map(|(count, _)| count).sum::<u64>(), window.as_ref().map_or((0, 0), |it| it.sampled));
    let backlog = window.map_or(0, |it| it.events as u64 + tally.unread()) + parked_events;
    let (sequences, overlap) = ((sequences + parked.len()) as u32, tally.capacity().overlap(processor.is_automatic()));
    let (has_few_sequences, has_busy_sequence) = (sequences <= overlap, 2 * queued > sampled as u64 + parked_events);
    let key = key.filter(|key| !key.is_empty());
    let busiest = Busiest { segment: record.segment.id, backlog, has_few_sequences, has_busy_sequence, queued, key };
    Usage { backlog, sequences, parallel: sequences.min(overlap), busiest: Some(busiest), ..Usage::default() }
}
