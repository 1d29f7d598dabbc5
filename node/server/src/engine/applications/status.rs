//! Applications' processors in the form of all other processors.

use std::collections::{BTreeMap, BTreeSet};

use evener_cluster::SearchPhase;
use evener_core::{
    common::{ContextId, NodeId, Position, Timestamp},
    events::context,
};
use serde_json::json;
use tokio::time::timeout;

use super::readers::{absent, lowest};
use crate::{
    api::{Processor, Segment, SegmentState},
    engine::{
        gateway::{GatewayReport, ReportedProcessor, ReportedSegment, context_of},
        local::{ANSWER_WAIT, Engine},
        processors::lag,
    },
    error::ApiError,
};

/// The erased events after a token that do not count as lag.
const PASSED_STUBS_MAX: usize = 4_096;

const NOTE: &str = "it runs in an Axon application, whose instances own the segments and store the tokens";

/// Returns what this node and the members that answer report, the host first.
pub(super) async fn reports(engine: &Engine) -> Vec<(NodeId, GatewayReport)> {
    let mut sessions: BTreeMap<_, _> =
        engine.cluster().state().sessions.values().map(|it| (it.node, it.session)).collect();
    sessions.retain(|node, session| engine.gateway().without.lock().get(node) != Some(&*session));
    let others = engine.status_of(|_, node| sessions.contains_key(&node)).await;
    for (node, report) in &others {
        // A gateway opens late, so only the settings tell that there will be none.
        let listen = report.details.settings.get("axon.listen");
        if listen.is_none_or(|address| !address.contains(':')) {
            engine.gateway().without.lock().insert(*node, sessions[node]);
        }
    }
    let others = others.iter().map(|(node, report)| (*node, report.details.gateway.clone()));
    let mut all: Vec<_> = others.chain([(engine.cluster().me(), engine.gateway().report())]).collect();
    all.sort_by_cached_key(|(node, report)| {
        engine.cluster().state().sessions.get(node).map(|it| (it.draining, report.claim.is_none(), it.session))
    });
    all
}

/// Returns the processors by name, each with its host. For those that only the log knows, that is this node.
pub(in crate::engine) async fn reported(engine: &Engine) -> BTreeMap<String, (NodeId, ReportedProcessor)> {
    let mut all = BTreeMap::new();
    for (node, report) in reports(engine).await.into_iter().rev() {
        all.extend(report.processors.into_iter().map(|it| (it.name.clone(), (node, it))));
    }
    let absent = absent(&engine.cluster().state(), &Vec::from_iter(all.values().map(|(_, it)| it)));
    all.extend(absent.into_iter().map(|it| (it.name.clone(), (engine.cluster().me(), it))));
    all.retain(|name, _| context_of(&engine.cluster().state(), name).is_some());
    all
}

/// Returns the host of a processor and its latest report.
pub(super) async fn find(engine: &Engine, name: &str) -> Result<(NodeId, ReportedProcessor), ApiError> {
    let found = reported(engine).await.into_values().find(|(_, it)| it.name == name || it.id == name);
    let (host, cached) = found.ok_or_else(|| lag::unknown(name))?;
    if host == engine.cluster().me() {
        return Ok((host, cached));
    }
    let latest = engine.fresh_status(host).await;
    let latest = latest.and_then(|report| report.details.gateway.processors.iter().find(|it| it.name == name).cloned());
    Ok((host, latest.unwrap_or(cached)))
}

/// Returns all processors of applications, as reported and as shown.
pub(in crate::engine) async fn processors(engine: &Engine) -> Vec<(ReportedProcessor, Processor)> {
    let mut all = Vec::new();
    for (host, reported) in reported(engine).await.into_values() {
        let shown = shown(engine, host, &reported).await;
        all.push((reported, shown));
    }
    all
}

/// Returns an application's processor, as reported and as shown, if one has this name.
pub(in crate::engine) async fn processor(engine: &Engine, name: &str) -> Option<(ReportedProcessor, Processor)> {
    context_of(&engine.cluster().state(), name)?;
    let (host, reported) = find(engine, name).await.ok()?;
    let shown = shown(engine, host, &reported).await;
    Some((reported, shown))
}

async fn shown(engine: &Engine, host: NodeId, reported: &ReportedProcessor) -> Processor {
    let ReportedProcessor { name, application, mode, instances, .. } = reported;
    let context = context_of(&engine.cluster().state(), name).unwrap_or_default();
    let (id, host) = (context::of(&context), engine.cluster().state().name_of(host));
    let reported = &past_stubs(engine, id, reported).await.unwrap_or_else(|| reported.clone());
    let head = engine.cluster().events().head(id).0;
    let waiting = reported.segments.iter().map(|it| it.token).filter(|token| *token < head).collect();
    let (times, now) = (recorded(engine, id, waiting).await.unwrap_or_default(), engine.cluster().log_time());
    let segment = |it: &ReportedSegment| {
        let (state, reason) = state(reported, it, head);
        Segment {
            id: it.id,
            mask: it.mask,
            owner: it.owner.clone(),
            token: it.token,
            lag_events: share_before(it, head).saturating_sub(share_before(it, it.token)),
            lag_seconds: times.get(&it.token).map_or(0.0, |time| now.since(*time).as_secs_f64()),
            state,
            display_state: state.to_string(),
            reason,
            ..Segment::default()
        }
    };
    let mut segments: Vec<_> = reported.segments.iter().map(segment).collect();
    // Clients wait until the lag is zero, which it must not be while any token is behind.
    if let Some(last) = segments.iter_mut().filter(|it| it.token < head).min_by_key(|it| (it.token, it.lag_events == 0))
    {
        last.lag_events = last.lag_events.max(1);
    }
    let state = SegmentState::overall(segments.iter().map(|it| it.state), is_paused(reported));
    Processor {
        name: name.clone(),
        version: 1,
        state,
        display_state: state.to_string(),
        head,
        definition: json!({
            "name": name, "context": context, "application": application, "mode": mode, "instances": instances,
            "host": host, "balanced": !reported.is_unbalanced,
        }),
        note: Some(NOTE.into()),
        lag_is_estimated: segments.iter().any(|it| it.lag_events > 0),
        segments,
        ..Processor::default()
    }
}

/// Estimates a segment's events before a position. Only the application knows their hashes, so they are dealt in turn.
fn share_before(segment: &ReportedSegment, position: u64) -> u64 {
    position.saturating_sub(segment.id.into()).div_ceil(u64::from(segment.mask) + 1)
}

const fn is_paused(processor: &ReportedProcessor) -> bool {
    processor.running == 0 && !processor.has_failed && !processor.instances.is_empty()
}

/// Returns the state of a segment, and the reason for it.
fn state(of: &ReportedProcessor, segment: &ReportedSegment, head: u64) -> (SegmentState, Option<String>) {
    let (state, reason) = match (&segment.owner, &segment.error) {
        _ if is_paused(of) => (SegmentState::Paused, None),
        _ if of.beyond_head.is_some() => {
            (SegmentState::Stalled, Some("a token was beyond the head: see `evener doctor`"))
        }
        (None, _) if of.is_absent => (SegmentState::Unowned, Some("no instance has connected to this host")),
        (None, _) if segment.is_abandoned && of.instances.is_empty() => {
            (SegmentState::Unowned, Some("no instance is connected"))
        }
        (_, Some(error)) => (SegmentState::Stalled, Some(error.as_str())),
        (None, _) if of.has_failed => {
            (SegmentState::Stalled, Some("the processor has failed: see the application's log"))
        }
        (None, _) if segment.is_abandoned => (SegmentState::Unowned, Some("no instance has claimed it")),
        (None, _) => (SegmentState::Moving, Some("it waits for an instance to claim it")),
        _ if segment.token >= head => (SegmentState::CaughtUp, None),
        _ if segment.is_replaying => (SegmentState::Replaying, None),
        _ => (SegmentState::Running, None),
    };
    (state, reason.map(str::to_owned))
}

/// Returns when the events at these positions were stored.
async fn recorded(engine: &Engine, context: ContextId, positions: BTreeSet<u64>) -> Option<BTreeMap<u64, Timestamp>> {
    positions.first()?;
    let search = engine.cluster().search(SearchPhase::Start, move |events| {
        positions.into_iter().filter_map(|at| Some((at, events.get(context, Position(at)).ok()??.recorded))).collect()
    });
    timeout(ANSWER_WAIT / 4, search).await.ok()?.ok()
}

/// Returns a processor with its tokens moved over the erased events that follow them. The application is not sent
/// these, so its own tokens move only with the next event.
async fn past_stubs(engine: &Engine, context: ContextId, reported: &ReportedProcessor) -> Option<ReportedProcessor> {
    let mut moved = (!engine.cluster().state().storage.erasures.is_empty()).then(|| reported.clone())?;
    let search = engine.cluster().search(SearchPhase::Start, move |events| {
        let is_stub =
            |at: &u64| events.get(context, Position(*at)).ok().flatten().is_some_and(|it| it.event.is_erased());
        let mut stubs = BTreeMap::new();
        for ReportedSegment { token, .. } in &mut moved.segments {
            *token += *stubs
                .entry(*token)
                .or_insert_with(|| (*token..).take(PASSED_STUBS_MAX).take_while(is_stub).count() as u64);
        }
        moved
    });
    timeout(ANSWER_WAIT / 4, search).await.ok()?.ok()
}

/// Returns the name, the context and the lowest token of each processor.
pub(in crate::engine) async fn readers(engine: &Engine) -> Vec<(String, ContextId, Position)> {
    let reader = |(reported, shown): (ReportedProcessor, Processor)| {
        let context = context::of(&context_of(&engine.cluster().state(), &reported.name)?);
        let token = lowest(&engine.cluster().state(), &reported, shown.segments.iter().map(|segment| segment.token));
        Some((reported.name, context, token))
    };
    processors(engine).await.into_iter().filter_map(reader).collect()
}
