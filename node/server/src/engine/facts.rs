//! Converts the reports of nodes and the status of processors to the facts that the verdict is made from.

use std::time::Duration;

use evener_core::{
    claim::BarCause,
    health::{NodeFacts, ProcessorFacts, SegmentFacts, Wait},
    id::{FeatureLevel, SegmentId},
    processor::{Handler, OnError},
    state::State,
    time::Timestamp,
    version::Role,
};

use super::{
    local::OfProcessors,
    node_status::why_unassignable,
    peers::{BEYOND_HEAD_TAG, Report},
};
use crate::{
    api::{Processor, Security, Segment},
    model::reset::time,
    status::Blocker,
};

pub(super) fn of_node(Report { status, details }: &Report, now: Timestamp) -> NodeFacts {
    let (disk, vitals) = (&status.disk, details.as_ref().map(|details| details.vitals.clone()).unwrap_or_default());
    let expires = vitals.security.as_ref().and_then(|security| time(security.certificate_expires.as_ref()?).ok());
    let risks = vitals.security.iter().flat_map(Security::risks);
    NodeFacts {
        version: status.version.clone(),
        data: details.as_ref().map_or("", |details| &details.data).into(),
        applied: status.applied,
        archive_failure: vitals.storage.as_ref().and_then(|storage| storage.archive_failure.clone()),
        erasure_failure: vitals.storage.as_ref().and_then(|storage| storage.erasure_failure.clone()),
        free_bytes: disk.free_bytes,
        reserve_bytes: disk.reserve_bytes,
        is_full: details.as_ref().map_or(disk.free_bytes < disk.reserve_bytes, |details| details.is_full),
        disk_time: vitals.days_left.map(|days| seconds(days * 86_400.0)),
        fsync: vitals.fsync_ms.map(|ms| seconds(ms / 1_000.0)),
        clock_ahead_ms: status.clock_ahead_ms,
        damaged_chunks: disk.damaged_chunks as u64,
        restarts: vitals.restarts,
        certificate_time: expires.map(|expires| expires.since(now)),
        risks: risks.filter_map(|(name, applies, effect)| applies.then_some((name, effect))).collect(),
    }
}

pub(super) fn of_processor(
    state: &State,
    shown: &Processor,
    reported: &OfProcessors,
    now: Timestamp,
) -> ProcessorFacts {
    let facts = ProcessorFacts { name: shown.name.clone(), dead: shown.set_aside.dead, ..ProcessorFacts::default() };
    let Some(known) = state.processor(&shown.name) else { return facts };
    let lacks_worker = known.definition.handler == Handler::Remote
        && state.level >= FeatureLevel::WORKERS
        && state.workers(known.id).next().is_none();
    // The log does not say whether an event or its handler is at fault, and skipping is bad advice in an outage.
    let stalls: Vec<_> = known.segments.values().filter(|share| share.stalled.is_some()).collect();
    let blames_event = known.definition.on_error == OnError::Stop
        && matches!(stalls[..], [only] if only.claim.bars.iter().all(|bar| bar.cause != BarCause::Unable));
    let is_replay_stuck = shown.replay.as_ref().is_some_and(|replay| replay.events_per_second == Some(0.0));
    // An event has not waited for this processor since before it was created or reset.
    let running = now.since(known.replay.as_ref().map_or(known.created, |replay| replay.started));
    let full = state.full_nodes();
    let unassignable = |id| why_unassignable(state, known, known.segments.get(&SegmentId(id))?, &full);
    let wait = |segment: &Segment| {
        let blocker = reported.blockers.get(&segment.epoch);
        let stall = known.segments.get(&SegmentId(segment.id)).and_then(|share| share.stalled.as_ref());
        let is_tagged = stall.is_some_and(|stall| stall.failure.cause.starts_with(BEYOND_HEAD_TAG));
        match (segment.state.as_str(), segment.waits_with) {
            ("caught-up", _) => Wait::Events,
            ("paused", _) => Wait::Resume,
            ("replaced", _) => Wait::Replaced,
            ("leaderless", _) => Wait::Leader,
            ("unowned", _) => unassignable(segment.id).map_or(Wait::Move, Wait::Owner),
            ("moving", _) => Wait::Move,
            ("flooded", _) => Wait::Flood,
            ("stalled" | "preparing", _) if lacks_worker => Wait::Worker,
            ("stalled", _) if is_tagged || blocker == Some(&Blocker::TokenBeyondHead) => Wait::Reset,
            ("stalled", None) if blocker == Some(&Blocker::Limit) => Wait::Room,
            ("stalled", Some(position)) if blames_event => Wait::Event(position),
            ("stalled", _) => Wait::Callable,
            ("running", _) if known.role == Role::Present => Wait::Handler,
            ("preparing", _) => Wait::Hook,
            ("replaying", _) if is_replay_stuck => Wait::Handler,
            _ => Wait::Replay,
        }
    };
    let segment = |it: &Segment| SegmentFacts {
        id: it.id,
        wait: wait(it),
        lag_events: it.lag_events,
        lag: seconds(it.lag_seconds).min(running),
    };
    let dead = if known.role.is_released() { 0 } else { facts.dead };
    ProcessorFacts {
        segments: shown.segments.iter().map(segment).collect(),
        is_throttled: known.rate.is_some(),
        dead,
        ..facts
    }
}

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
}
