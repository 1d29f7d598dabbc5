//! The second phase of a run: after the faults, the cluster must recover within a bound, and then be idle.

use std::{collections::BTreeSet, time::Duration};

use evener::engine::{Ask, ask};
use evener_core::{
    balance::CHECK_EVERY,
    common::{FeatureLevel, LogIndex, Position, ProcessorId},
    erasure::Stage,
    membership::clocks,
    processor::{Processor, version::Role},
    state::State,
};
use evener_store::{Disk, encoding::payload::decode_entry, format::chunk::CHUNK_DIR};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{
    client::{RunContext, Writer},
    fault_kind::Recovery,
    log_cursor::LogCursor,
    machine::Machine,
    operators::handled_until,
    plan::{Plan, Turnover},
    sim_cluster::{SimCluster, until},
    sim_rng::SimRng,
};
use crate::oracle::{self, Violation};

/// The time after the last event within which progress is still written to the log.
const QUIET_WAIT: Duration = Duration::from_secs(3);

/// By how much the measurements of a clock vary.
const CLOCK_NOISE_MS: i64 = 200;

/// How many times the bound a backlog may take.
const BACKLOG_ROUNDS_MAX: u32 = 3;

/// A cluster whose faults have ended.
pub struct Settling<'r> {
    /// The plan of the run.
    pub plan: &'r Plan,
    /// The cluster.
    pub cluster: &'r SimCluster,
    /// The state of the clients.
    pub context: &'r RunContext,
}

impl Settling<'_> {
    /// Waits for the tasks of the load and for the recovery of the cluster; returns what did not recover.
    pub async fn check(&self, load: Vec<JoinHandle<()>>) -> Vec<Violation> {
        let (mut found, bound) = (Vec::new(), self.plan.liveness);
        if timeout(bound, self.settle(load)).await.is_ok() && self.catches_up().await {
            self.cluster.trace.record("all is well");
            found.extend(self.check_idle().await);
            found.extend(self.stale_views().await);
        } else {
            found.push(format!("the cluster did not recover within {bound:?} after the faults"));
            found.extend(self.node_statuses());
            found.extend(self.processor_states());
        }
        found.into_iter().map(Violation::liveness).collect()
    }

    /// Waits until the cluster has recovered: clients have their answers, every node accepts an append, and all have
    /// applied the same.
    async fn settle(&self, load: Vec<JoinHandle<()>>) {
        for task in load {
            task.await.expect("no client panics");
        }
        drop(self.cluster.exclusive.lock().await);
        self.wait_until_equal().await;
        let rng = SimRng::new(self.plan.seed).derive("settle");
        for (machine, _) in self.cluster.members() {
            Writer::new(self.context, 1_000, &rng.derive(&machine.name)).append_at(&machine).await;
        }
        self.wait_until_equal().await;
        // A chunk that was applied before it was synced is sealed within a second.
        sleep(Duration::from_secs(1)).await;
    }

    /// Returns whether the processors catch up. A backlog can take longer than the bound, so they get more time as long
    /// as each one that is behind advances.
    async fn catches_up(&self) -> bool {
        for _ in 0..BACKLOG_ROUNDS_MAX {
            let before = self.backlogs();
            if timeout(self.plan.liveness, self.wait_until_caught_up()).await.is_ok() {
                return true;
            }
            if !self.backlogs().is_disjoint(&before) {
                break;
            }
        }
        false
    }

    /// Returns the processors that are behind, with their oldest unhandled events, which may be parked.
    fn backlogs(&self) -> BTreeSet<(ProcessorId, Position)> {
        let members = self.cluster.members();
        let Some((_, process)) = members.first() else { return BTreeSet::new() };
        process.cluster.with_state(|state, _| {
            let running = state.processors.iter().filter(|(_, p)| p.role != Role::Previous);
            let behind = running.filter(|(_, p)| handled_until(p) != state.head(p.definition.context));
            behind.map(|(id, p)| (*id, handled_until(p))).collect()
        })
    }

    /// Waits until all expected members are up and have applied the same index.
    async fn wait_until_equal(&self) {
        let count = self.context.machines.len() - usize::from(self.plan.turnover == Turnover::Leaves);
        until(|| {
            let members = self.cluster.members();
            let applied: BTreeSet<_> = members.iter().map(|(_, process)| process.cluster.status().applied).collect();
            members.len() == count && applied.len() == 1
        })
        .await;
    }

    /// Waits until every processor has handled all events and has as many segments as it is scaled to, no event is set
    /// aside, the segments are balanced, and no cooldown remains, since the end of a cooldown rebalances the segments.
    async fn wait_until_caught_up(&self) {
        let members = self.cluster.members();
        let Some((_, process)) = members.first() else { return };
        let splits = || self.cluster.recoveries.lock().of(&Recovery::Split);
        let mut last_split = (splits(), Instant::now());
        loop {
            // The leader halves the segments once per check, until it has as many as it has decided on.
            if splits() != last_split.0 {
                last_split = (splits(), Instant::now());
            }
            let is_splitting = last_split.0 > 0 && last_split.1.elapsed() < 2 * CHECK_EVERY;
            let slowest = members.iter().map(|(_, process)| process.cluster.log_time()).min().unwrap_or_default();
            // Segments that are placed by their load return to even shares after ten idle seconds.
            let places_by_load = members.iter().any(|(_, it)| it.cluster.places_by_load());
            let caught_up = process.cluster.with_state(|state, _| {
                let head = |p: &Processor| state.head(p.definition.context);
                let all = state.processors.values().filter(|p| p.role != Role::Previous);
                let is_scaled = |p: &Processor| {
                    p.bounds().is_none_or(|scale| (scale.min..=scale.max).contains(&(p.segments.len() as u32)))
                        && (!p.is_automatic() || p.segments.values().all(|record| record.reshape.is_none()))
                };
                let mut done = all.map(|p| p.low() == Some(head(p)) && p.set_aside.is_empty() && is_scaled(p));
                let has_cooldown = state.balance_view(slowest).next_cooldown_end().is_some();
                // An ejected node is put on trial after a wait. A node withdraws after 30 s that another place has
                // handled what a worker has failed.
                let mut troubles = state.troubles.values().flat_map(|it| it.nodes.values());
                let is_pending = has_cooldown
                    || troubles
                        .any(|it| it.is_ejected || it.failing_workers.iter().any(|(_, is_acquitted)| *is_acquitted))
                    || is_splitting
                    || places_by_load
                    || state.level < FeatureLevel::CURRENT
                    || !state.promotions.is_empty()
                    || !state.resets.is_empty()
                    || !self.is_storage_settled(state, &members[0].0);
                done.all(|done| done) && !is_pending && oracle::balanced::check(state).is_empty()
            });
            if caught_up {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Checks that an idle cluster writes nothing; returns what it wrote otherwise.
    async fn check_idle(&self) -> Option<String> {
        sleep(QUIET_WAIT).await;
        let last = || self.cluster.members().first().and_then(|(_, process)| process.cluster.status().last);
        let (before, idle) = (last(), self.plan.idle);
        let mut nodes = self.cluster.members().into_iter().map(|(_, process)| process.cluster);
        let leader = nodes.find(|node| node.status().leadership.leader == Some(node.status().node));
        let fence = || leader.as_ref().and_then(|node| node.state().safeguards.ownership.fences.last().copied());
        let earlier_fence = fence();
        sleep(idle).await;
        let (after, has_fenced) = (last(), fence() != earlier_fence);
        self.cluster.trace.record(format_args!("the log ends at {before:?}, and after {idle:?} at {after:?}"));
        // Clocks stay wrong after the faults. One near the limit may be found off late, and the new leader writes an
        // entry, and its fence if there is an archive.
        let has_handed_over = leader.map(|node| node.status()).is_some_and(|former| {
            let is_off = former.clock_ahead_ms.is_some_and(|ahead| clocks::is_off(ahead.abs() + CLOCK_NOISE_MS));
            is_off && former.leadership.leader != Some(former.node)
        });
        // Any leader sets one more fence within a minute of the last entry, which outdates snapshots of its disk.
        let is_fence_due = self.plan.local_chunks.is_some() && (has_handed_over || has_fenced);
        let written = u64::from(has_handed_over) + u64::from(is_fence_due);
        let expected = before.map(|before| LogIndex(before.0 + written));
        (expected != after).then(|| {
            format!("an idle cluster's log went from {before:?} to {after:?}: {:?}", self.entries_after(before))
        })
    }

    /// Returns whether all erasures are complete, and all sealed chunks but the first are archived if any are to be.
    fn is_storage_settled(&self, state: &State, machine: &Machine) -> bool {
        let storage = &state.storage;
        let chunks = machine.disk().list(CHUNK_DIR).map_or(0, |files| files.len());
        let archived = storage.chunks.values().filter(|(_, record)| record.object.is_some()).count();
        storage.erasures.iter().all(|erasure| matches!(erasure.stage, Stage::Complete(_)))
            && state.obsolete_objects().next().is_none()
            && state.safeguards.ownership.damaged.is_empty()
            && storage.unexamined.is_empty()
            && state.swept_by_all() >= storage.sweep_due
            && (self.plan.local_chunks.is_none() || archived + 2 >= chunks)
    }

    fn entries_after(&self, index: Option<LogIndex>) -> Option<Vec<String>> {
        let (machine, process) = self.cluster.members().into_iter().next()?;
        let (mut cursor, disk) = (LogCursor::new(process.cluster.chunk_bytes()), machine.chunks());
        let later = std::iter::from_fn(|| cursor.read(&disk)).filter(|entry| Some(entry.index) > index);
        Some(later.map(|entry| format!("{:?} in term {}", decode_entry(&entry.payload).ok(), entry.term)).collect())
    }

    fn node_statuses(&self) -> impl Iterator<Item = String> {
        self.context.machines.iter().map(|machine| match machine.process() {
            Some(process) => {
                format!("{}: {:?} {:?}", machine.name, process.cluster.status(), process.cluster.storage_status())
            }
            None => format!("{} is not up", machine.name),
        })
    }

    /// Describes the processors for which the run waits.
    fn processor_states(&self) -> Vec<String> {
        let members = self.cluster.members();
        let Some((_, process)) = members.first() else { return Vec::new() };
        process.cluster.with_state(|state, _| {
            let mut states: Vec<_> = state
                .processors
                .values()
                .map(|processor| {
                    let (name, low, dead_letters) = (&processor.definition.name, processor.low(), &processor.set_aside);
                    let head = state.head(processor.definition.context);
                    format!("{name} is at {low:?} of {head}; set aside: {dead_letters:?}; {:?}", processor.segments)
                })
                .collect();
            states.extend(oracle::balanced::check(state).iter().map(|what| format!("{what:?}")));
            let storage = &state.storage;
            let (stage, due) = (storage.erasures.last().map(|it| it.stage), storage.sweep_due);
            states.push(format!("{stage:?}; {:?} are unexamined; {:?} of {due}", storage.unexamined, storage.swept));
            states.push(format!(
                "the next cooldown ends at {:?}",
                state.balance_view(process.cluster.log_time()).next_cooldown_end()
            ));
            states
        })
    }

    /// Asks every member for the cluster status; returns those for which it shows a stale applied index.
    async fn stale_views(&self) -> Vec<String> {
        let mut stale = Vec::new();
        for (machine, process) in self.cluster.members() {
            let Ok(cluster) = ask::ClusterStatus.send(&process.engine).await else {
                stale.push(format!("{} does not return the cluster status", machine.name));
                continue;
            };
            let applied = Some(process.cluster.status().applied.0);
            let others = cluster.members.into_iter().filter(|member| member.applied != applied);
            let reports = others.map(|other| {
                format!("{} has applied {applied:?} and sees {} at {:?}", machine.name, other.name, other.applied)
            });
            stale.extend(reports);
        }
        stale
    }
}
