//! Describes the coordinators and segment workers of one node.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use evener_api::internal::{LongCall, Suspicion, SuspicionKind};
use evener_core::{
    claim::Motion,
    common::{NodeId, Position, SegmentId, Timestamp},
    processor::{Handler, Processor, SegmentRecord, dead_letter},
    segment_worker::EventNames,
    state::State,
    status::{Activity, Observed, SegmentState, WorkerState, health::Severity},
};
use tokio::time::Instant;

use super::ACTORS_MAX;
use crate::{
    api::{
        CoordinatorStatus, CurrentCall, FailingEvent, LastError, ListActors, NodeActors, SegmentWorker, SetAside,
        Worker,
    },
    engine::{
        cluster::usage::{self, UsageByProcessor},
        local::Engine,
        processors::lag::{Sequence, set_aside_by_segment},
    },
    metrics::activity::{Failure, Tally, quote, total},
    status::LocalStall,
};

/// What is known of a node.
pub(super) enum Source<'e> {
    /// Only the replicated state. Its workers have this state at least.
    Log(WorkerState),
    /// It is this node.
    Own(Local<'e>),
}

/// What only the owner of a segment knows.
pub(super) struct Local<'e> {
    engine: &'e Engine,
    now: Instant,
    /// The longest call of each segment, by the name of its processor.
    calls: BTreeMap<(Arc<str>, SegmentId), LongCall>,
    /// By the epoch of the claim.
    stalls: BTreeMap<u64, LocalStall>,
    /// By the name of the actor.
    queues: BTreeMap<String, u64>,
    suspicions: Vec<Suspicion>,
    remote: Vec<Worker>,
    usage: UsageByProcessor,
    has_leader: bool,
}

impl<'e> Source<'e> {
    pub(super) fn of(engine: &'e Engine) -> Self {
        let (board, monitor) = (engine.board(), engine.monitor());
        let mut calls = monitor.handlers.long_calls(Duration::ZERO);
        calls.retain(|call| !call.is_lent);
        calls.sort_by_key(|call| call.elapsed);
        Self::Own(Local {
            engine,
            now: Instant::now(),
            calls: calls.into_iter().map(|call| ((call.processor.clone(), call.segment), call)).collect(),
            stalls: board.stalls().into_iter().map(|stall| (stall.epoch, stall)).collect(),
            queues: board.list().into_iter().map(|row| (row.name, row.queue)).collect(),
            suspicions: board.suspicions(),
            remote: monitor.remote.list(""),
            usage: usage::own(engine, None),
            has_leader: engine.cluster().leadership().borrow().deciding_leader().is_some(),
        })
    }

    const fn local(&self) -> Option<&Local<'e>> {
        if let Self::Own(local) = self { Some(local) } else { None }
    }
}

/// One processor on one node.
struct ProcessorOnNode<'a> {
    state: &'a State,
    node: NodeId,
    processor: &'a Processor,
    now: Timestamp,
    source: &'a Source<'a>,
    tallies: BTreeMap<Option<SegmentId>, Arc<Tally>>,
    /// The name and the instance number of each segment's worker.
    holders: BTreeMap<SegmentId, (String, u32)>,
    /// The remote workers that are hung or ejected.
    failing: Vec<&'a Worker>,
}

/// Returns the coordinators and workers of a node. `now` is the log's time.
pub(super) fn node(
    state: &State,
    node: NodeId,
    request: &ListActors,
    now: Timestamp,
    source: &Source<'_>,
) -> NodeActors {
    let only = request.processor.as_ref().map(|name| state.id_of(name));
    let (mut coordinators, mut workers, local) = (Vec::new(), Vec::new(), source.local());
    for processor in state.processors.values().filter(|it| only.is_none_or(|id| id == Some(it.id))) {
        let name = &processor.definition.name;
        let remote = local.iter().flat_map(|local| &local.remote);
        let on_node = ProcessorOnNode {
            state,
            node,
            processor,
            now,
            source,
            tallies: local.map(|it| it.engine.metrics().activity.of(processor.id)).unwrap_or_default(),
            holders: local.map(|it| it.engine.monitor().remote.holders(name)).unwrap_or_default(),
            failing: remote.filter(|it| it.processor == *name && (it.hung || it.ejected)).collect(),
        };
        let set_aside = set_aside_by_segment(processor);
        let owned = processor.segments.iter().filter(|(_, record)| record.claim.owner == Some(node));
        let own: Vec<_> =
            owned.map(|(id, record)| on_node.worker(record, set_aside.get(id).map_or(&[], |it| it))).collect();
        if !own.is_empty() || state.can_run(node, processor) || state.is_ejected(node, processor) {
            coordinators.push(on_node.coordinator(&own));
        }
        workers.extend(own);
    }
    // Rows that are in order keep their places, so that a live view stands still.
    let urgency = |state: WorkerState| (Reverse(state.severity()), state.min(WorkerState::Handling));
    workers.sort_by(|(a, one), (b, other)| (urgency(*a), &one.processor).cmp(&(urgency(*b), &other.processor)));
    coordinators.sort_by(|(a, one), (b, other)| (b, &one.processor).cmp(&(a, &other.processor)));
    let (segments, rates) = (workers.len() as u64, total(coordinators.iter().map(|(_, it)| it.rates)));
    let workers = workers.into_iter().take(ACTORS_MAX).map(|(_, it)| it).collect();
    let coordinators = coordinators.into_iter().take(ACTORS_MAX).map(|(_, it)| it).collect();
    NodeActors { segments, rates, workers, coordinators, ..NodeActors::default() }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn last_error(text: &str, age: Option<Duration>, position: Option<Position>) -> LastError {
    LastError { text: quote(text), age_ms: age.map(millis), position: position.map(|it| it.0) }
}

fn key(name: &str) -> Option<String> {
    Some(quote(name)).filter(|key| !key.is_empty())
}

impl ProcessorOnNode<'_> {
    fn coordinator(&self, workers: &[(WorkerState, SegmentWorker)]) -> (Severity, CoordinatorStatus) {
        let (mut segments, mut set_aside) = (BTreeMap::new(), SetAside::default());
        for (_, worker) in workers {
            *segments.entry(worker.state.to_string()).or_default() += 1;
            crate::engine::processors::lag::add_set_aside(&mut set_aside, worker.set_aside);
        }
        let local = self.source.local();
        let suspicions = local.iter().flat_map(|it| &it.suspicions).filter(|it| it.processor == self.processor.id.0);
        let suspects = |kind: SuspicionKind| suspicions.clone().any(|it| it.kind == kind);
        let refutes =
            self.state.troubles.get(&self.processor.id).is_some_and(|it| it.nodes.values().any(|it| it.succeeds));
        let is_limited = suspicions.clone().any(|it| matches!(it.kind, SuspicionKind::Limited { .. }));
        let worst = workers.iter().map(|(state, _)| *state).min_by_key(|state| (Reverse(state.severity()), *state));
        let (state, severity) = match worst {
            _ if local.is_some_and(|it| !it.has_leader) => (WorkerState::Leaderless.as_str(), Severity::Critical),
            _ if self.state.is_ejected(self.node, self.processor) => ("ejected", Severity::Critical),
            _ if suspects(SuspicionKind::Place { worker: None, is_on_trial: true }) => ("on-trial", Severity::Warning),
            _ if suspects(SuspicionKind::Outage) && !refutes => ("outage", Severity::Critical),
            Some(worst) if is_limited && worst >= WorkerState::Handling => ("limited", Severity::Ok),
            Some(worst) => (worst.as_str(), worst.severity()),
            None => ("no-segments", Severity::Ok),
        };
        let severity = severity.max(if self.failing.is_empty() { Severity::Ok } else { Severity::Warning });
        let failure =
            self.tallies.values().filter_map(|it| it.failure(self.state.storage.round)).max_by_key(|it| it.at);
        // The log knows of attempts on other nodes too.
        let troubled = workers.iter().filter(|(state, _)| state.severity() > Severity::Ok);
        let of_workers = troubled.min_by_key(|(state, _)| *state).and_then(|(_, it)| it.last_error.clone());
        let usage = local.filter(|_| self.processor.definition.handler != Handler::Remote);
        let usage = usage.and_then(|it| it.usage.get(&self.processor.id.0)?.first());
        let shown = CoordinatorStatus {
            slots: usage.and_then(|it| it.slots),
            slots_used: usage.map_or(0, |it| it.running.round() as u32),
            processor: self.state.address(self.processor),
            state: state.into(),
            severity: severity.name().into(),
            segments,
            rates: total(local.iter().flat_map(|local| self.tallies.values().map(|it| it.meter.rates(local.now)))),
            set_aside,
            last_error: of_workers.or_else(|| failure.as_ref().map(Self::error_of)),
            slow: false,
            failing_workers: self.failing.iter().take(ACTORS_MAX).map(|it| quote(&it.name)).collect(),
        };
        (severity, shown)
    }

    fn error_of(failure: &Failure) -> LastError {
        last_error(&failure.text, Some(failure.at.elapsed()), Some(failure.position))
    }

    fn worker(&self, record: &SegmentRecord, sequences: &[Sequence<'_>]) -> (WorkerState, SegmentWorker) {
        let (id, name, local) = (record.segment.name(), &self.processor.definition.name, self.source.local());
        let tally = self.tallies.get(&Some(id));
        let failure = tally.and_then(|it| it.failure(self.state.storage.round));
        let rates = tally.zip(local).map(|(it, local)| it.meter.rates(local.now)).unwrap_or_default();
        let call = local.and_then(|it| it.calls.get(&(name.as_str().into(), id)));
        let stall = local.and_then(|it| it.stalls.get(&record.claim.epoch.0));
        let (holder, troubles) = (self.holders.get(&id), self.state.troubles.get(&self.processor.id));
        let dead = sequences.iter().filter(|(_, it)| it.due().is_none()).count() as u64;
        let catching_up = sequences.iter().filter(|(_, it)| it.is_catching_up()).count() as u64;
        let is_holder =
            |it: &&Worker| holder.is_some_and(|(name, instance)| (name, *instance) == (&it.name, it.instance));
        let activity = Activity {
            is_hung: troubles.is_some_and(|it| it.hung().any(|(_, call)| call.segment == id))
                || self.failing.iter().any(|it| it.hung && is_holder(it)),
            has_calls: call.is_some() || rates.handled + rates.failed > 0.0,
            dead,
            retrying: sequences.len() as u64 - dead - catching_up,
            catching_up,
        };
        let has_leader = local.is_none_or(|it| it.has_leader);
        let observed = Observed { has_leader, stall: stall.map(|it| it.state), has_lag: activity.has_calls };
        let least = if let Source::Log(state) = self.source { *state } else { WorkerState::Idle };
        let state = WorkerState::of(SegmentState::of(self.processor, record, observed), activity, least);
        let (failing, cause) = self.failing(record, sequences, failure.as_ref()).unzip();
        let of_stall = stall.filter(|_| record.stalled.is_none()).map(|stall| last_error(&stall.reason, None, None));
        let letters = sequences.iter().map(|(_, it)| it.dead_letters.len() as u64).sum();
        let shown = SegmentWorker {
            processor: self.state.address(self.processor),
            segment: id.0,
            state,
            severity: state.severity().name().into(),
            current: call.map(|call| self.current(record, call)),
            failing,
            last_error: of_stall.or(cause).or_else(|| failure.as_ref().map(Self::error_of)),
            rates,
            set_aside: SetAside { sequences: sequences.len() as u64, letters, dead },
            queue: local.and_then(|it| it.queues.get(&format!("{name}/{id}")).copied()).unwrap_or_default(),
            remote_worker: holder.map(|(name, _)| quote(name)),
            remote_instance: holder.map(|(_, instance)| *instance).filter(|instance| *instance != 0),
            moving_to: if let Motion::To(node) = record.claim.motion { Some(self.state.name_of(node)) } else { None },
        };
        (state, shown)
    }

    fn current(&self, record: &SegmentRecord, LongCall { event, attempt, elapsed, .. }: &LongCall) -> CurrentCall {
        let policy = self.processor.definition.sequencing.component_of(record.segment).1;
        let key = key(&event.sequence(policy)).filter(|_| event.stub().is_none());
        let (position, kind) = (event.position.0, quote(&event.kind()));
        CurrentCall { position, kind, key, attempt: *attempt, elapsed_ms: millis(*elapsed) }
    }

    /// Returns the event that blocks a segment, or else a dead one, or else the one with the most attempts.
    fn failing(
        &self,
        record: &SegmentRecord,
        sequences: &[Sequence<'_>],
        latest: Option<&Failure>,
    ) -> Option<(FailingEvent, LastError)> {
        let shown = |position: u64, key, attempts, recorded: Timestamp, wait_ms: Option<u32>, lent_to| {
            let backoff_ms = wait_ms.map(u64::from);
            let retry_in_ms = backoff_ms.map(|ms| ms.saturating_sub(millis(self.now.since(recorded))));
            FailingEvent { position, key, attempts, queued: 0, backoff_ms, retry_in_ms, lent_to }
        };
        if let Some(stall) = record.incident() {
            let dead_letter::Failure { attempt, wait_ms, ref cause, .. } = stall.failure;
            let key = latest.filter(|it| it.position == stall.position).and_then(|it| it.key.clone());
            let event = shown(
                stall.position.0,
                key,
                attempt,
                stall.recorded,
                (!stall.failure.is_last()).then_some(wait_ms),
                None,
            );
            return Some((event, last_error(cause, Some(self.now.since(stall.recorded)), Some(stall.position))));
        }
        let failing = sequences.iter().filter(|(_, it)| !it.is_catching_up());
        let (name, aside) = failing.min_by_key(|(_, it)| (it.due().is_some(), Reverse(it.first().attempts)))?;
        let (first, lent_to) = (aside.first(), aside.loan.map(|loan| self.state.name_of(loan.node)));
        let wait_ms = aside.due().map(|_| aside.wait_ms);
        let key = key(&name.name).filter(|_| self.state.may_show_sequence(self.processor, aside));
        let event = shown(first.position.0, key, first.attempts, aside.recorded, wait_ms, lent_to);
        let event = FailingEvent { queued: aside.dead_letters.len() as u64 - 1, ..event };
        Some((event, last_error(&aside.cause, Some(self.now.since(aside.recorded)), Some(first.position))))
    }
}
