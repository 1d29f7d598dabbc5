//! Uneven load: a slow key, busy keys and a slow node. They make the scheduler park sequences, and the leader split
//! segments and move them by their load.

use std::{sync::Arc, time::Duration};

use evener_core::common::ContextId;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    behaviour::{BUSY, SLOW},
    client::{RunContext, Writer},
    counts::Counts,
    fault_kind::FaultKind,
    handlers::HandlerContext,
    sim_rng::SimRng,
};

/// The number of the client that appends the events.
const CLIENT: u64 = 2_000;
/// The most events of the slow key. A serial segment has to handle them all before the run ends.
const SLOW_EVENTS_MAX: u64 = 24;
/// The events of each busy key, and of one append. They take longer than the leader waits before it reacts.
const BUSY_EVENTS: u64 = 160;
const BUSY_APPEND_EVENTS: u64 = 10;

/// Causes the uneven load of a run, and counts it.
pub(super) async fn run(
    context: RunContext,
    handlers: HandlerContext,
    effective_faults: Arc<Mutex<Counts<FaultKind>>>,
    rng: SimRng,
) {
    let (mut counts, slow_nodes) = tokio::join!(
        biased;
        append(&context, ContextId::DEFAULT, rng.derive("keys")),
        slow_down_nodes(&context, &handlers, rng.derive("nodes"))
    );
    counts.merge(slow_nodes);
    effective_faults.lock().merge(counts);
}

/// Appends the events of the slow key and the busy keys to a context of events, if the run has such keys.
pub(super) async fn append(context: &RunContext, target: ContextId, rng: SimRng) -> Counts<FaultKind> {
    let (mut counts, busy) = tokio::join!(
        biased;
        append_slow(context, target, rng.derive("slow")),
        append_busy(context, target, rng.derive("busy"))
    );
    counts.merge(busy);
    counts
}

async fn append_slow(context: &RunContext, target: ContextId, mut rng: SimRng) -> Counts<FaultKind> {
    let (mut writer, mut counts) = (Writer::new(context, CLIENT, &rng).in_context(target), Counts::default());
    let (stream, mut appended) = (format!("{SLOW}{}", rng.number()), 0);
    while appended < SLOW_EVENTS_MAX && is_due(context, FaultKind::SlowKey, &mut rng).await {
        let count = rng.between(1, 4);
        appended += count;
        counts.add(FaultKind::SlowKey, writer.append_to(&stream, count).await.into());
        // Quick events follow, some of them in the same segment.
        context.load.surge().await;
    }
    counts
}

async fn append_busy(context: &RunContext, target: ContextId, mut rng: SimRng) -> Counts<FaultKind> {
    let (mut writer, mut counts) = (Writer::new(context, CLIENT + 1, &rng).in_context(target), Counts::default());
    if is_due(context, FaultKind::BusyKey, &mut rng).await {
        let (streams, mut is_stored) = ([(); 2].map(|()| format!("{BUSY}{}", rng.number())), false);
        for _ in 0..BUSY_EVENTS / BUSY_APPEND_EVENTS {
            for stream in &streams {
                is_stored |= !context.stop.is_cancelled() && writer.append_to(stream, BUSY_APPEND_EVENTS).await;
            }
        }
        counts.add(FaultKind::BusyKey, is_stored.into());
    }
    counts
}

async fn slow_down_nodes(context: &RunContext, handlers: &HandlerContext, mut rng: SimRng) -> Counts<FaultKind> {
    let mut counts = Counts::default();
    while is_due(context, FaultKind::SlowNode, &mut rng).await {
        let Some(node) = rng.pick(&context.machines).process().map(|it| it.cluster.me()) else { continue };
        *handlers.slow.lock() = Some(node);
        counts.add(FaultKind::SlowNode, 1);
        context.load.surge().await;
        context.stop.run_until_cancelled(sleep(rng.time(Duration::from_secs(2), Duration::from_secs(10)))).await;
        *handlers.slow.lock() = None;
    }
    counts
}

/// Waits for the next fault of a kind. Returns `false` if the run has no more of them.
async fn is_due(context: &RunContext, kind: FaultKind, rng: &mut SimRng) -> bool {
    let pause = rng.time(Duration::from_millis(200), Duration::from_secs(3));
    let is_due = context.skews.contains(&kind) && context.stop.run_until_cancelled(sleep(pause)).await.is_some();
    if is_due {
        context.trace.record(format_args!("{kind:?}"));
    }
    is_due
}
