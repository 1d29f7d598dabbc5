//! Converts the reports of nodes and the status of processors to the facts that the verdict is made from.

use std::time::Duration;

use evener_api::internal::{Blocker, security_risks};
use evener_core::{
    claim::CooldownCause,
    common::{Position, SegmentId, Timestamp},
    effects::checkpoint::ClaimError,
    processor::{
        self, Handler, OnError, SegmentRecord,
        blame::{Blame, Limiter},
        dead_letter::SetAside,
        version::Role,
    },
    status::SegmentState::{
        CaughtUp, Flooded, Leaderless, Moving, Paused, Preparing, Replaced, Replaying, Running, Stalled, Unowned,
    },
    status::health::{FAILING_TIME_MIN, NodeFacts, ProcessorFacts, SegmentFacts, Wait},
};

use super::conclusions;
use crate::{
    api::{Processor, Security, Segment},
    engine::{
        cluster::node_status::why_unassignable,
        local::{Engine, OfProcessors, peers::Report, stall_timer::Front},
        processors::limit,
    },
    model::reset::time,
};

pub(super) fn of_node(Report { status, details }: &Report, now: Timestamp) -> NodeFacts {
    let (disk, vitals) = (&status.disk, &details.vitals);
    let until = |expires: fn(&Security) -> &Option<String>| {
        Some(time(expires(vitals.security.as_ref()?).as_ref()?).ok()?.since(now))
    };
    let risks = vitals.security.iter().flat_map(security_risks);
    NodeFacts {
        version: status.version.clone(),
        data: details.data.clone(),
        applied: status.applied,
        archive_failure: vitals.storage.as_ref().and_then(|storage| storage.archive_failure.clone()),
        erasure_failure: vitals.storage.as_ref().and_then(|storage| storage.erasure_failure.clone()),
        free_bytes: disk.free_bytes,
        reserve_bytes: disk.reserve_bytes,
        is_full: details.is_full,
        disk_time: vitals.days_left.map(|days| seconds(days * 86_400.0)),
        fsync: vitals.fsync_ms.map(|ms| seconds(ms / 1_000.0)),
        clock_ahead_ms: status.clock_ahead_ms,
        damaged_chunks: disk.damaged_chunks as u64,
        restarts: vitals.restarts,
        certificate_time: until(|security| &security.certificate_expires),
        ca_time: until(|security| &security.ca_expires),
        would_bootstrap: details.would_bootstrap,
        risks: risks.filter_map(|(name, applies, effect)| applies.then_some((name, effect))).collect(),
    }
}

pub(in crate::engine) fn of_processor(engine: &Engine, shown: &Processor, reported: &OfProcessors) -> ProcessorFacts {
    let (now, monitor) = (engine.cluster().log_time(), engine.monitor());
    let state = &engine.cluster().state();
    let facts = ProcessorFacts { name: shown.name.clone(), dead: shown.set_aside.dead, ..ProcessorFacts::default() };
    let Some(known) = state.processor(&shown.name) else { return facts };
    let lacks_worker = known.definition.handler == Handler::Remote && state.workers(known.id).next().is_none();
    let facts = ProcessorFacts { conclusions: conclusions::of(state, known, &reported.suspicions), ..facts };
    // A stall uses no attempt if the handler could not be called, and skipping its event would be bad advice.
    let has_failed = |record: &SegmentRecord| {
        known.definition.on_error == OnError::Stop
            && record.stalled.as_ref().is_some_and(|stall| stall.failure.attempt > 0)
            && record.claim.cooldowns.iter().all(|cooldown| cooldown.cause != CooldownCause::Unable)
    };
    let stalls = known.segments.values().filter(|record| record.incident().is_some()).count();
    let blames_events = Blame::of_stalls(stalls, known.segments.len(), facts.is_outage()) == Blame::Event;
    let blames_event = |id| blames_events && known.segments.get(&SegmentId(id)).is_some_and(has_failed);
    let is_replay_stuck = shown.replay.as_ref().is_some_and(|replay| replay.events_per_second == Some(0.0));
    // An event has not waited for this processor since before it was created or reset.
    let running = now.since(known.replay.as_ref().map_or(known.created, |replay| replay.started));
    let time_at = |front, position| monitor.stall_timer.time_at((known.id, known.generation, front, position));
    // A segment is shown as it will be after a pending reset.
    let stood = |segment: &Segment| {
        let present =
            known.segments.get(&SegmentId(segment.id)).map(|record| time_at(Front::Token, record.token.low()));
        time_at(Front::Token, Position(segment.token)).max(present.unwrap_or_default())
    };
    let is_resetting = state.resets.contains_key(&known.id);
    let full = state.full_nodes();
    let unassignable = |id| why_unassignable(state, known, known.segments.get(&SegmentId(id))?, &full);
    let wait = |segment: &Segment| {
        let blocker = reported.blockers.get(&segment.epoch);
        let stall = known.segments.get(&SegmentId(segment.id)).and_then(|record| record.stalled.as_ref());
        let is_tagged = stall.is_some_and(|stall| ClaimError::is_beyond_head(&stall.failure.cause));
        match (segment.state, segment.waits_with) {
            (CaughtUp, _) if is_resetting && stood(segment) > monitor.settings.lag_max => Wait::Handler,
            (CaughtUp, _) => Wait::Events,
            (Paused, _) => Wait::Resume,
            (Replaced, _) => Wait::Replaced,
            (Leaderless, _) => Wait::Leader,
            (Unowned, _) => unassignable(segment.id).map_or(Wait::Move, Wait::Owner),
            (Moving, _) => Wait::Move,
            (Flooded, _) => Wait::Flood,
            (Stalled | Preparing, _) if blocker == Some(&Blocker::DatabaseBehind) => Wait::Database,
            (Stalled | Preparing, _) if lacks_worker => Wait::Worker,
            (Stalled, _) if is_tagged || blocker == Some(&Blocker::TokenBeyondHead) => Wait::Reset,
            (Running | Replaying, _) if blocker == Some(&Blocker::Locks) && known.rate.is_none() => Wait::Locks,
            (Stalled, None) if blocker == Some(&Blocker::Limit) => Wait::Room,
            (Stalled, Some(position)) if blames_event(segment.id) => Wait::Event(position),
            (Stalled, _) => Wait::Callable,
            (Running, _) if known.role == Role::Present => Wait::Handler,
            (Preparing, _) => Wait::Hook,
            (Replaying, _) if is_replay_stuck => Wait::Handler,
            _ if stood(segment) > monitor.settings.lag_max => Wait::Handler,
            _ => Wait::Replay,
        }
    };
    let segment = |it: &Segment| SegmentFacts {
        id: it.id,
        wait: wait(it),
        lag_events: it.lag_events,
        lag: seconds(it.lag_seconds).min(running).max(stood(it)),
    };
    let dead = if known.role.is_released() { 0 } else { facts.dead };
    let retried =
        || known.failed().map(|(_, aside)| aside).filter(|aside| aside.due().is_some() && !known.role.is_released());
    let has_kept_failing =
        |it: &&SetAside| it.attempts.first().is_some_and(|it| now.since(it.recorded) >= FAILING_TIME_MIN);
    let persistent = || retried().filter(has_kept_failing);
    ProcessorFacts {
        retrying: (retried().count() as u64, retried().map(|aside| aside.dead_letters.len() as u64).sum()),
        retrying_time: retried().map(|aside| failing_time(engine, known, aside, now)).max().unwrap_or_default(),
        segments: shown.segments.iter().map(segment).collect(),
        persistent: (persistent().count() as u64, persistent().map(|aside| aside.dead_letters.len() as u64).sum()),
        handled: limit::places(known, reported).iter().flatten().map(|place| place.handled).sum(),
        is_overloaded: limit::limiter(known, reported) == Some(Limiter::Service),
        bottleneck: shown.limit.clone().map(|limit| (limit.kind, limit.text, limit.remedy)),
        has_hung_worker: state.sessions.values().any(|session| !session.announced(known.id).overdue.is_empty()),
        dead,
        ..facts
    }
}

/// Returns for how long a sequence has been set aside.
pub(super) fn failing_time(engine: &Engine, of: &processor::Processor, aside: &SetAside, now: Timestamp) -> Duration {
    // The attempts cover the time before this node has started.
    let since_attempt = aside.attempts.first().map(|attempt| now.since(attempt.recorded));
    let stood = engine.monitor().stall_timer.time_at((of.id, of.generation, Front::DeadLetter, aside.first().position));
    stood.max(since_attempt.unwrap_or_default())
}

pub(super) fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
}
