//! Combines what the nodes suspect about a processor into the conclusions that the verdict reports.

use std::{collections::BTreeMap, time::Duration};

use evener_api::internal::{Suspicion, SuspicionKind};
use evener_core::{processor::Processor, state::State, status::health::Conclusion};

/// The most hung calls and crashing events of one processor that are reported.
const EVENTS_MAX: usize = 16;

/// Returns the conclusions about a processor, each with a text that may quote an event. `suspicions` are those of all
/// processors, each with the name of its node.
pub(in crate::engine) fn of(
    state: &State,
    processor: &Processor,
    suspicions: &[(String, Suspicion)],
) -> Vec<(Conclusion, Option<String>)> {
    let own = || suspicions.iter().filter(|(_, it)| it.processor == processor.id.0 && !processor.role.is_released());
    let mut all = Vec::new();
    let outages = || own().filter(|(_, it)| it.kind == SuspicionKind::Outage);
    if outages().next().is_some() && own().all(|(_, it)| it.kind != SuspicionKind::NoOutage) {
        all.push((Conclusion::Outage, outages().find_map(|(_, it)| it.detail.clone())));
    }
    // Each node that a worker is connected to reports it.
    let (mut places, mut hung) = (BTreeMap::new(), Vec::new());
    for (node, Suspicion { kind, detail, .. }) in own() {
        match *kind {
            SuspicionKind::Place { ref worker, is_on_trial } => {
                let place = worker.as_ref().map_or_else(|| format!("node {node}"), |name| format!("worker {name}"));
                let (is_all_on_trial, error) = places.entry(place).or_insert((true, None));
                (*is_all_on_trial, *error) = (*is_all_on_trial && is_on_trial, error.take().or(detail.clone()));
            }
            SuspicionKind::Hung { segment, position, is_batch, seconds } => {
                let (node, time) = (node.clone(), Duration::from_secs(seconds));
                hung.push((Conclusion::Hung { node, segment, position, is_batch, time }, detail.clone()));
            }
            SuspicionKind::Outage | SuspicionKind::NoOutage | SuspicionKind::Limited { .. } | SuspicionKind::Other => {}
        }
    }
    let place = |(place, (is_on_trial, error))| (Conclusion::Place { place, is_on_trial }, error);
    all.extend(places.into_iter().map(place).chain(hung.into_iter().take(EVENTS_MAX)));
    let refused = state.troubles.get(&processor.id).map(|it| it.suspects.refused(processor)).unwrap_or_default();
    all.extend(refused.into_iter().take(EVENTS_MAX).map(|(position, count)| {
        let mut stalls = processor.segments.iter().filter_map(|(id, record)| Some((id.0, record.stalled.as_ref()?)));
        let segment = stalls.find(|(_, stall)| stall.position == position).map(|(id, _)| id);
        let sequence = processor.set_aside.iter().find(|(_, it)| it.first().position == position);
        let sequence = sequence.filter(|(_, it)| state.may_show_sequence(processor, it));
        let detail =
            sequence.map(|(key, it)| format!("Its type is {}, and its key is {:?}.", it.first().kind, key.name));
        (Conclusion::Crashes { segment, position: position.0, count: count as u64 }, detail)
    }));
    all
}
