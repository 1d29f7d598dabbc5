//! The oracle of the verdict: a processor whose oldest unhandled event has not changed for long is never `ok`.
//!
//! An observer asks the nodes during the faults. Few of those last long enough, so at the end of a run the handlers also
//! get stuck in one of several ways.

use std::{collections::BTreeMap, time::Duration};

use evener::{
    engine::{Ask, GetOverview},
    handler::{Delivery, Verdict},
};
use evener_cluster::Cluster;
use evener_core::{
    backoff::Backoff,
    command::{Change, Operate},
    common::{Epoch, Generation, NodeId, Position, ProcessorId},
    processor::Definition,
    state::State,
};
use evener_store::events::Stored;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    handlers::{self, NEXT_VERSION, TEMPORARY},
    operators,
    sim_cluster::SimCluster,
    sim_rng::SimRng,
};
use crate::oracle::Violation;

/// The nodes' `health.lag_max`.
pub(super) const LAG_MAX: Duration = Duration::from_secs(2);
/// An event may wait for that long in its segment and then as a dead letter, and a node measures every two seconds.
const STALL_MAX: Duration = Duration::from_secs(2 * LAG_MAX.as_secs() + 5);
const INTERVAL: Duration = Duration::from_secs(1);

/// How the handlers of the temporary processor treat a few events at the end of a run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stuck {
    Fails,
    Hangs,
    Unable,
    FailsAndThenIsUnable,
    /// An automatic processor parks the event before it fails.
    IsSlowAndThenFails,
}

impl Stuck {
    /// Returns the verdict on a delivery, if it is affected.
    pub(super) async fn verdict(self, delivery: &Delivery) -> Option<Verdict> {
        let (cause, after) = ("it is stuck".to_owned(), None);
        Some(match self {
            _ if !delivery.processor.starts_with(TEMPORARY) || delivery.stored.position.0 % 64 != 7 => return None,
            Self::Hangs => std::future::pending().await,
            Self::Unable => Verdict::Unable { cause, after },
            Self::FailsAndThenIsUnable if delivery.is_set_aside => Verdict::Unable { cause, after },
            Self::IsSlowAndThenFails if delivery.attempt == 1 => {
                sleep(STALL_MAX + 2 * INTERVAL).await;
                Verdict::Retry { cause, after }
            }
            Self::Fails | Self::FailsAndThenIsUnable | Self::IsSlowAndThenFails => Verdict::Retry { cause, after },
        })
    }
}

/// The oldest unhandled event of a processor, as a node sees it, and whether it is set aside: the age of a dead letter
/// counts from then. The generations are the present one and that after the pending resets: the verdict counts from
/// when a reset is accepted, and again from when it takes effect. The repair of a database discards dead letters, so
/// one at the same position is new if the fence has changed.
type Front = (NodeId, ProcessorId, [Generation; 2], Position, bool, Option<Epoch>);

/// Checks the verdicts of all nodes, until it is dropped.
pub(super) async fn observe(cluster: SimCluster) {
    let mut since = BTreeMap::<Front, (Instant, CancellationToken, Position)>::new();
    loop {
        sleep(INTERVAL).await;
        // A process knows only what it has seen itself.
        since.retain(|_, (_, killed, _)| !killed.is_cancelled());
        let mut seen = BTreeMap::new();
        for (machine, process) in cluster.members() {
            let fronts = || fronts(process.cluster.me(), &process.cluster.state());
            let new = |front: &Front| (Instant::now(), process.killed.clone(), head(&process.cluster, front.1));
            let known = |front| (front, since.get(&front).cloned().unwrap_or_else(|| new(&front)));
            seen.extend(fronts().into_keys().map(known));
            let is_overdue = |front: &Front| {
                let old = since.get(front).filter(|(at, ..)| at.elapsed() > STALL_MAX);
                old.is_some_and(|(.., head)| has_event(&process.cluster, front, *head))
            };
            let overdue: Vec<_> = fronts().into_keys().filter(is_overdue).collect();
            if overdue.is_empty() {
                continue;
            }
            let asking = GetOverview::default().send(&process.engine);
            let Some(Ok(overview)) = process.killed.run_until_cancelled(asking).await else { continue };
            // Meanwhile the segment with the waiting event may have moved on, and left an idle one at the same front.
            for (front, name) in fronts().into_iter().filter(|(front, _)| overdue.contains(front) && is_overdue(front))
            {
                let Some(shown) = overview.processors.iter().find(|shown| shown.name == name) else { continue };
                cluster.trace.record(format_args!("{name} stands still; {} says {}", machine.name, shown.verdict));
                if shown.verdict == "ok" {
                    let what = format!("{} says that {name} is ok, though it stands at {}", machine.name, front.3);
                    cluster.monitor.report([Violation { promise: "verdict", what }]);
                }
            }
        }
        since = seen;
    }
}

/// Returns the fronts of the processors that have to handle every event, with their names.
fn fronts(node: NodeId, state: &State) -> BTreeMap<Front, String> {
    let running = state.processors.values().filter(|it| !it.role.is_released() && it.definition.criteria.is_any());
    let fronts = running.filter_map(|it| {
        let unread = it.low().filter(|low| *low < state.readable_until(it));
        let dead_letters = it.set_aside.values().map(|aside| (aside.first().position, true));
        let (oldest, is_dead_letter) = dead_letters.chain(unread.map(|low| (low, false))).min_by_key(|(at, _)| *at)?;
        let generations = [it.generation, state.after_resets(it.id)?.generation];
        let fence = state.databases.get(&it.id).filter(|_| is_dead_letter).map(|expected| expected.fence);
        Some(((node, it.id, generations, oldest, is_dead_letter, fence), state.address(it)))
    });
    fronts.collect()
}

fn head(node: &Cluster, processor: ProcessorId) -> Position {
    let state = node.state();
    state.processors.get(&processor).map_or(Position(0), |it| state.readable_until(it))
}

/// Returns whether an event before `head` waits at this front. While nothing can be committed, the tokens of segments
/// without events stand still too.
fn has_event(node: &Cluster, &(_, id, _, oldest, is_dead_letter, _): &Front, head: Position) -> bool {
    let Some(processor) = node.state().processors.get(&id).cloned() else { return false };
    let Definition { context, sequencing, .. } = &processor.definition;
    let waits = |stored: Stored| {
        let mut records = processor.segments.values().filter(|record| record.token.low() == oldest);
        records.any(|record| {
            let (component, policy) = sequencing.component_of(record.segment);
            let hash = component.hash(&policy.name(&stored.event));
            !stored.event.is_erased() && record.segment.holds(hash) && record.token.wants(hash, stored.position)
        })
    };
    // Only the program knows the sequences that it names, so any event counts.
    sequencing.needs_program()
        || is_dead_letter
        || (oldest.0..head.0).filter_map(|at| node.events().get(*context, Position(at)).ok()?).any(waits)
}

/// Lets a processor and its next version get stuck for longer than the observer tolerates.
pub(super) async fn get_stuck(cluster: &SimCluster, is_automatic: bool, mut rng: SimRng) {
    let stuck =
        rng.pick(&[Stuck::Fails, Stuck::Hangs, Stuck::Unable, Stuck::FailsAndThenIsUnable, Stuck::IsSlowAndThenFails]);
    cluster.trace.record(format_args!("the handlers get stuck: {stuck:?}"));
    *cluster.handler_context.stuck.lock() = Some(stuck);
    let Some((_, process)) = cluster.members().pop() else { return };
    let backoff = Backoff { first_ms: 50, max_ms: 100, attempts: 1_000 };
    let create = |name| Change::Create(Box::new(Definition { backoff, ..handlers::definition(name) }));
    let delete = |name: &str| Change::Delete(name.into());
    for change in [delete(NEXT_VERSION), delete(TEMPORARY), create(TEMPORARY), create(NEXT_VERSION)] {
        let operate = Operate { operation: rng.uuid(), principal: None, reason: None, change };
        let outcome = operators::submit(&process.cluster, operate, is_automatic).await;
        cluster.trace.record(format_args!("a processor is changed for that: {outcome:?}"));
    }
    sleep(STALL_MAX + 4 * INTERVAL).await;
}
