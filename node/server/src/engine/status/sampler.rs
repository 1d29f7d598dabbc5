//! Measures the append rate, the work of handlers, the lag and the size of the log at regular intervals.

use evener_core::{common::ContextId, processor::Processor, state::State};
use tokio::time::{Instant, sleep};

use crate::{
    api::Sample,
    engine::{
        applications,
        cluster::node_status::storage,
        local::{Engine, monitor::Reading},
    },
};

/// Takes measurements until the node stops.
pub(crate) async fn take_samples(engine: Engine) {
    let (cluster, monitor) = (engine.cluster(), engine.monitor());
    loop {
        let (begun, is_catching_up) = (Instant::now(), cluster.entries_behind() > 0);
        let (before, totals) = (events(&cluster.state()), engine.metrics().activity.totals());
        sleep(monitor.interval()).await;
        // What a node copies from the others was not appended just now.
        if is_catching_up {
            continue;
        }
        let append_rate = events(&cluster.state()).saturating_sub(before) as f64 / begun.elapsed().as_secs_f64();
        let grown = engine.metrics().activity.totals().into_iter();
        let grown = grown.map(|(id, now)| (id, now - totals.get(&id).copied().unwrap_or_default()));
        let activity = (begun.elapsed(), grown.filter(|(_, counts)| *counts != Default::default()).collect());
        let sample = Sample { time: cluster.wall_time().0, append_rate, ..lag(&engine).await };
        let (storage, restarts) = (storage(&engine), engine.board().restarts());
        monitor.record(Reading { at: Instant::now(), sample, storage, restarts, activity });
    }
}

/// Returns the contexts that applications append to.
pub(in crate::engine) fn own_contexts(state: &State) -> impl Iterator<Item = ContextId> {
    state.listed_contexts().filter(|(id, it)| **id != ContextId::SYSTEM && it.merges.is_empty()).map(|(id, _)| *id)
}

fn events(state: &State) -> u64 {
    own_contexts(state).map(|context| state.head(context).0).sum()
}

async fn lag(engine: &Engine) -> Sample {
    let behind: Vec<_> = engine.cluster().with_state(|state, _| {
        let head = |processor: &Processor| state.head(processor.definition.context);
        let behind = state.processors.values().filter(|processor| processor.low() < Some(head(processor)));
        behind.map(|processor| (processor.without_dead_letters(), head(processor))).collect()
    });
    let (mut sample, now) = (Sample::default(), engine.cluster().log_time());
    engine.cluster().with_state(|state, _| {
        for processor in state.processors.values().filter(|it| !it.role.is_released()) {
            let failed = processor.failed_events();
            sample.set_aside_events += failed;
            sample.lag_events += processor.dead_letters - failed;
        }
    });
    for (processor, head) in behind {
        let lags = engine.lag_counter().count(engine.cluster(), &processor, head).await;
        for lag in processor.segments.values().map(|record| lags.of(record)) {
            sample.lag_events += lag.events;
            sample.lag_seconds = sample.lag_seconds.max(now.since(lag.oldest.unwrap_or(now)).as_secs_f64());
        }
    }
    // A cluster without gateways need not exchange its status for this.
    if engine.gateway().own.get().is_some() {
        for segment in applications::processors(engine).await.into_iter().flat_map(|(_, shown)| shown.segments) {
            sample.lag_events += segment.lag_events;
            sample.lag_seconds = sample.lag_seconds.max(segment.lag_seconds);
        }
    }
    sample
}
