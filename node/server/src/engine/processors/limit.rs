//! Collects the facts from which [`bottleneck`](evener_core::status::bottleneck) finds what limits a processor.

use std::{collections::BTreeSet, time::Duration};

use evener_api::internal::{Blocker, SuspicionKind, worker_label};
use evener_core::{
    processor::{self, Handler, blame::Limiter, capacity::EXACT_SEGMENTS_MAX},
    state::State,
    status::{
        SegmentState,
        bottleneck::{Facts, Usage},
    },
};

use crate::{
    api::{Processor, Segment},
    engine::local::{OfProcessors, pace::Pace},
};

/// Adds the limit of a processor to its status, and the number of workers that it wants.
pub(super) fn show(
    shown: &mut Processor,
    (state, known): (&State, &processor::Processor),
    reported: &OfProcessors,
    pace: Option<Pace>,
) {
    let (handler, segments) = (&known.definition.handler, &shown.segments);
    let moving = || segments.iter().filter(|it| it.state.makes_progress() && it.lag_events > 0);
    let is_blocked_by = |blocker| moving().any(|it| reported.blockers.get(&it.epoch) == Some(&blocker));
    let is_held = matches!(shown.state, SegmentState::Paused | SegmentState::Replaced);
    let has_retries = shown.set_aside.sequences > shown.set_aside.dead;
    let waits = |it: &Segment| it.lag_events > 0 || matches!(it.state, SegmentState::Preparing | SegmentState::Stalled);
    // The events that wait have arrived since the oldest of them did. A burst has ended if the log grows no more.
    let arriving: f64 = moving().map(|it| it.lag_events as f64 / it.lag_seconds.max(1.0)).sum();
    let places = places(known, reported);
    let facts = Facts {
        name: shown.name.clone(),
        is_remote: *handler == Handler::Remote,
        has_no_program: !matches!(handler, Handler::Remote | Handler::Embedded),
        is_automatic: known.is_automatic(),
        has_all_transactions: known.is_automatic()
            && state.databases.contains_key(&known.id)
            && segments.len() == EXACT_SEGMENTS_MAX as usize,
        segments: segments.len() as u32,
        nodes: BTreeSet::from_iter(segments.iter().filter_map(|it| it.owner.as_ref())).len() as u32,
        lag_events: moving().map(|it| it.lag_events).sum(),
        lag: Duration::try_from_secs_f64(moving().map(|it| it.lag_seconds).fold(0.0, f64::max))
            .unwrap_or(Duration::MAX),
        has_work: !is_held && (has_retries || segments.iter().any(waits)),
        arriving: pace.map_or(0.0, |pace| arriving.min(pace.appended)),
        throttle: known.rate,
        limiter: limiter(known, reported),
        is_commit_bound: is_blocked_by(Blocker::Commits),
        is_lock_bound: is_blocked_by(Blocker::Locks),
        places: places.clone().unwrap_or_default(),
    };
    shown.limit = facts.bottleneck().map(Into::into);
    let is_known = places.is_some() || state.workers(known.id).next().is_none();
    shown.workers_wanted = (facts.is_remote && is_known).then(|| facts.workers_wanted());
}

/// Returns what paces the calls of a processor on any node.
pub(in crate::engine) fn limiter(processor: &processor::Processor, reported: &OfProcessors) -> Option<Limiter> {
    let own = reported.suspicions.iter().filter(|(_, it)| it.processor == processor.id.0);
    let limiters = own.filter_map(|(_, it)| match it.kind {
        SuspicionKind::Limited { is_declared } => Some(if is_declared { Limiter::Program } else { Limiter::Service }),
        _ => None,
    });
    limiters.min()
}

/// Returns the nodes or the workers of a processor. The parts of a worker on several nodes are added up. Returns
/// `None` unless all owners have reported, because a part of the rate would mislead.
pub(in crate::engine) fn places(processor: &processor::Processor, reported: &OfProcessors) -> Option<Vec<Usage>> {
    let owners = BTreeSet::from_iter(processor.segments.values().filter_map(|record| record.claim.owner));
    let mut places = Vec::<Usage>::new();
    for part in reported.usage.get(&processor.id.0).filter(|nodes| nodes.len() >= owners.len())?.iter().flatten() {
        match places.iter_mut().find(|it| (it.instance, &it.name) == (part.instance, &part.name)) {
            Some(place) => place.add(part.clone()),
            None => places.push(part.clone()),
        }
    }
    let all: Vec<_> = places.iter().map(|it| (it.name.clone(), it.instance)).collect();
    for place in &mut places {
        place.name = worker_label(&place.name, place.instance, all.iter().map(|(name, instance)| (&**name, *instance)));
    }
    Some(places)
}
