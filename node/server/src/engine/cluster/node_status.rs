//! The status of this node, and of the cluster as seen from it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evener_cluster::Role;
use evener_core::{
    claim::{Cooldown, CooldownCause},
    common::{ContextId, LogIndex, NodeId},
    membership::{session::Session, voters},
    processor::{Handler, Processor, SegmentRecord, version},
    state::State,
};

use super::{votes, worker_shares};
use crate::{
    api::{Cluster, Context, Disk, Member, NodeActors, NodeStorage, StateHash, Status, Unowned, Vitals, Worker},
    engine::local::{
        Engine, leader,
        peers::{Details, Report},
    },
    process::usage,
    status::{SegmentsWanted, StatusBoard},
    text::describe::time_text,
};

/// Why a segment has no owner, if nothing prevents it from having one.
const BEING_ASSIGNED: &str = "the balancer will assign it with its next plan";

/// Returns where this node's log is stored.
pub(in crate::engine) fn storage(engine: &Engine) -> NodeStorage {
    let (status, monitor) = (engine.cluster().storage_status(), engine.monitor());
    NodeStorage {
        log_bytes: status.log_bytes,
        local_bytes: status.local_bytes,
        index_bytes: if monitor.is_real { engine.cluster().index_bytes() } else { 0 },
        archived_bytes: status.archived_bytes,
        archive: monitor.settings.archive.clone(),
        archive_failure: status.archive_failure,
        erasure_failure: status.erasure_failure,
        archive_dispute: status.archive_dispute,
        damaged_objects: status.damaged_objects,
        archive_backlog_seconds: status.archive_backlog.map(|time| time.as_secs()),
    }
}

/// Returns what this node tells the others.
pub(in crate::engine) fn report(engine: &Engine) -> Report {
    let (mut status, monitor) = (status(engine), engine.monitor());
    let mut actors = std::mem::take(&mut status.actors);
    actors.sort_by_key(|actor| (actor.kind == "worker", actor.last_error.is_none(), Reverse(actor.queue)));
    let omitted = actors.drain(actors.len().min(super::actor_rows::ACTORS_MAX)..).len() as u64;
    actors.sort_by(|a, b| a.name.cmp(&b.name));
    let storage = storage(engine);
    let vitals = Vitals {
        days_left: monitor.days_left(status.disk.free_bytes.saturating_sub(status.disk.reserve_bytes), &storage),
        storage: Some(storage),
        fsync_ms: engine.cluster().sync_time().map(|time| time.as_micros() as f64 / 1_000.0),
        cpu_seconds: monitor.is_real.then(usage::cpu_seconds),
        memory_bytes: monitor.is_real.then(usage::memory_bytes).flatten(),
        restarts: monitor.recent_restarts(engine.board().restarts()),
        security: engine.security(),
        version: status.version.clone(),
        uptime_s: status.uptime_s,
        disk: status.disk.clone(),
    };
    let mut workers = monitor.remote.list(&status.node);
    engine.cluster().with_state(|state, _| {
        workers.retain_mut(|worker| {
            state.defined(&worker.processor).map(|of| worker.processor = state.address(of)).is_some()
        });
    });
    let details = Details {
        vitals,
        is_full: engine.cluster().status().disk.low,
        would_bootstrap: monitor.is_real && engine.cluster().would_bootstrap(),
        data: monitor.data.clone(),
        directory: engine.cluster().directory_id(),
        last_backup: monitor.last_backup.time(),
        workers,
        shares: worker_shares::own(engine),
        bridges: monitor.bridges.heard(),
        gateway: engine.gateway().report(),
        actors: NodeActors { node: status.node.clone(), actors: Some(actors), omitted, ..NodeActors::default() },
        rates: super::actor_rows::rates(engine),
        usage: Vec::from_iter(super::usage::own(engine, None)),
        blockers: engine.board().blockers(),
        suspicions: engine.board().suspicions(),
        settings: monitor.values.clone(),
    };
    Report { status, details }
}

/// Returns the reports of this node and of all members that answer.
pub(in crate::engine) async fn reports(engine: &Engine) -> BTreeMap<NodeId, Arc<Report>> {
    // A member without a session is likely to be frozen. Without a leader, however, none can begin a session.
    let is_led = engine.cluster().leadership().borrow().deciding_leader().is_some();
    let mut reports = engine.status_of(|state, node| !is_led || state.sessions.contains_key(&node)).await;
    reports.insert(engine.cluster().me(), Arc::new(report(engine)));
    reports
}

/// Returns the status of this node, without its security.
pub(in crate::engine) fn status(engine: &Engine) -> Status {
    let (status, (index, chain)) =
        (engine.cluster().status(), engine.cluster().with_state(|state, index| (index, state.chain)));
    let trouble = leader::explain(engine.cluster(), &status.leadership);
    let (state, leader) = (engine.cluster().state(), status.leadership.deciding_leader());
    Status {
        trouble,
        clock_ahead_ms: status.clock_ahead_ms,
        log_ahead_ms: u64::try_from(status.log_ahead.as_millis()).unwrap_or(u64::MAX),
        node: status.name,
        version: crate::VERSION.to_owned(),
        uptime_s: engine.uptime().as_secs(),
        role: role_word(status.role, leader.is_some()).to_owned(),
        term: status.leadership.term.0,
        leader: leader.map(|leader| state.name_of(leader)),
        head: status.head.0,
        applied: status.applied.0,
        durable: status.durable.map_or(0, |index| index.0),
        disk: Disk {
            free_bytes: status.disk.free,
            total_bytes: status.disk.total,
            reserve_bytes: status.disk.reserve,
            log_bytes: status.disk.log,
            damaged_chunks: status.damaged_chunks,
            appends_refused: status.append_refusal,
        },
        security: None,
        state_hash: StateHash { index: index.0, hash: format!("{chain:016x}") },
        actors: super::actor_rows::rows(engine, &state),
        standstills: engine.board().stalls(),
        segments_wanted: segments_wanted(&state, engine.board()),
    }
}

/// Returns the processors for which this node's program requests another number of segments than they have.
pub(crate) fn segments_wanted(state: &State, board: &StatusBoard) -> Vec<SegmentsWanted> {
    let differs = |(processor, wanted): (String, u32)| {
        let known = state.defined(&processor)?;
        // A program that states no segments requests the default number.
        let is_left_open = known.is_automatic() && wanted == evener_core::processor::capacity::SEGMENTS;
        let stored = known.definition.segments;
        (stored != wanted && !is_left_open).then_some(SegmentsWanted { processor, stored, wanted })
    };
    board.segments_wanted().into_iter().filter_map(differs).collect()
}

/// Returns the displayed role. A leader without a majority is shown as a follower.
fn role_word(role: Role, led: bool) -> &'static str {
    match role {
        Role::Leader if led => "leader",
        Role::Leader | Role::Follower | Role::Candidate => "follower",
        Role::Learner => "learner",
        Role::Stopped => "stopped",
    }
}

/// Returns the status of the cluster from the [`reports`] of its members, without the bridges.
pub(in crate::engine) fn cluster_of(engine: &Engine, reported: &BTreeMap<NodeId, Arc<Report>>) -> Cluster {
    let status = engine.cluster().status();
    let voters = status.voters.len();
    let leader = status.leadership.deciding_leader();
    let trouble = leader::explain(engine.cluster(), &status.leadership);
    let state = engine.cluster().state();
    // Without a leader the sessions of failed nodes do not end: then only the nodes that answer are alive.
    let answers = |node| reported.contains_key(&node);
    let silent = |node| status.leadership.no_decision.as_ref().is_some_and(|lack| lack.unresponsive.contains(&node));
    let alive =
        |node: &NodeId| state.sessions.contains_key(node) && !silent(*node) && (leader.is_some() || answers(*node));
    let live = status.voters.iter().filter(|voter| alive(voter)).count();
    let mut owned: BTreeMap<NodeId, u64> = BTreeMap::new();
    let records = || state.processors.values().flat_map(|processor| processor.segments.values());
    for owner in records().filter_map(|record| record.claim.owner) {
        *owned.entry(owner).or_default() += 1;
    }
    let members = state.members.values().map(|member| {
        let node = member.node;
        let session = state.sessions.get(&node);
        let role = match () {
            () if leader == Some(node) => "leader",
            () if status.voters.contains(&node) => "follower",
            () => "learner",
        };
        let here = (node == status.node).then_some(status.applied);
        let there = reported.get(&node).map(|report| LogIndex(report.status.applied));
        Member {
            name: member.name.clone(),
            id: node.0,
            role: role.to_owned(),
            why: status.non_voters.get(&node).map(|reason| votes::why(*reason).to_owned()),
            peer: member.peer.clone(),
            http: member.http.clone(),
            alive: alive(&node),
            applied: here.or(there).or(status.matched.get(&node).copied().flatten()).map(|index| index.0),
            capabilities: session.map(|session| session.embedded().cloned().collect()).unwrap_or_default(),
            segments: owned.get(&node).copied().unwrap_or(0),
            segments_max: session.and_then(Session::segments_max),
        }
    });
    let versions = reported.values().map(|it| (it.status.node.clone(), it.status.version.clone())).collect();
    let zones =
        state.members.values().filter_map(|it| Some((it.name.clone(), state.zone_of(it.node)?.into()))).collect();
    let workers = workers(reported);
    let directory = |it: &Arc<Report>| Some((it.status.node.clone(), format!("{:x}", it.details.directory?)));
    let (directories, site) = (reported.values().filter_map(directory).collect(), engine.monitor().site.clone());
    let disallowed = state.sessions.iter().map(|(node, it)| (state.name_of(*node), disallowed(&state, it))).collect();
    let drained = state.drained.iter().map(|node| state.name_of(*node)).collect();
    Cluster {
        cluster: status.cluster.to_string(),
        leader: leader.map(|leader| state.name_of(leader)),
        head: state.head(ContextId::DEFAULT).0,
        trouble,
        voters: voters as u64,
        may_lose: leader.map_or(0, |_| voters::may_lose(voters as u64, live as u64)),
        members: members.collect(),
        unowned: unowned(&state),
        limits: state.limits,
        versions,
        zones,
        disallowed,
        drained,
        workers,
        workers_balanced: BTreeMap::new(),
        bridges: Vec::new(),
        directories,
        site,
    }
}

/// Returns the connections of workers to all nodes that have reported.
pub(in crate::engine) fn workers(reported: &BTreeMap<NodeId, Arc<Report>>) -> Vec<Worker> {
    let mut workers: Vec<_> = reported.values().flat_map(|it| it.details.workers.clone()).collect();
    evener_api::internal::tell_apart(&mut workers);
    workers
}

/// Returns the kinds of handlers that a node's settings do not allow.
fn disallowed(state: &State, session: &Session) -> Vec<String> {
    let kinds = [("exec", state.allows_programs(session)), ("webhook", state.allows_webhooks(session))];
    kinds.into_iter().filter(|(_, is_allowed)| !is_allowed).map(|(kind, _)| kind.into()).collect()
}

/// Lists the contexts by name.
pub(in crate::engine) fn contexts(state: &State) -> Vec<Context> {
    let mut contexts: Vec<_> = state.listed_contexts().collect();
    contexts.sort_unstable_by_key(|(_, context)| &context.name);
    let contexts = contexts.into_iter().map(|(id, context)| {
        let processors = state.processors.values().filter(|processor| processor.definition.context == *id);
        Context {
            name: context.name.clone(),
            head: state.head(*id).0,
            merges: context
                .merges
                .iter()
                .filter(|source| source.to.is_none())
                .map(|source| state.context_name(source.context))
                .collect(),
            processors: processors.map(|processor| state.address(processor)).collect(),
        }
    });
    contexts.collect()
}

/// Lists the segments without an owner.
pub(in crate::engine) fn unowned(state: &State) -> Vec<Unowned> {
    let (mut list, full) = (Vec::new(), state.full_nodes());
    for processor in state.processors.values().filter(|processor| !processor.role.is_released()) {
        for (id, record) in processor.segments.iter().filter(|(_, record)| record.claim.owner.is_none()) {
            let (name, reason) = (state.address(processor), why_unowned(state, processor, record, &full));
            list.push(Unowned { processor: name, segment: id.0, reason });
        }
    }
    list
}

/// Returns why a segment has no owner. `full` are the nodes that own as many segments as they take.
pub(in crate::engine) fn why_unowned(
    state: &State,
    processor: &Processor,
    record: &SegmentRecord,
    full: &BTreeSet<NodeId>,
) -> String {
    why_unassignable(state, processor, record, full).unwrap_or_else(|| BEING_ASSIGNED.to_owned())
}

/// Returns why no node can take a segment, if none can.
pub(in crate::engine) fn why_unassignable(
    state: &State,
    processor: &Processor,
    record: &SegmentRecord,
    full: &BTreeSet<NodeId>,
) -> Option<String> {
    let able: Vec<NodeId> = state.sessions.keys().copied().filter(|node| state.can_run(*node, processor)).collect();
    if able.is_empty() {
        let drained = state.sessions.values().filter(|it| !it.draining && state.drained.contains(&it.node));
        let drained: Vec<_> =
            drained.filter(|it| state.capable(it, processor)).map(|it| state.name_of(it.node)).collect();
        if let Some(first) = drained.first() {
            return Some(format!(
                "the nodes that can run it are drained ({}): run `evener cluster undrain {first}`, or start \
                 another node",
                drained.join(", ")
            ));
        }
        let is_any_active = state.sessions.values().any(|session| !session.draining);
        return Some(match processor.definition.handler {
            Handler::Embedded => without_program(state, processor),
            Handler::Exec(_) if is_any_active => {
                "no active node runs handler programs: start nodes with --allow-exec".to_owned()
            }
            Handler::Webhook(_) | Handler::WebhookBatch(..) if is_any_active => {
                "no active node sends webhooks: start nodes with --webhook-hosts".to_owned()
            }
            _ => "no active node (all are down or draining)".to_owned(),
        });
    }
    let now = state.recorded;
    let cooldown_of =
        |node: &NodeId| record.claim.cooldowns.iter().find(|cooldown| cooldown.node == *node && now < cooldown.until);
    let cooldowns: Vec<&Cooldown> = able.iter().filter_map(cooldown_of).collect();
    if cooldowns.len() == able.len() {
        return Some(why_in_cooldown(state, &cooldowns));
    }
    if able.iter().all(|node| full.contains(node) || cooldown_of(node).is_some()) {
        let full: Vec<String> =
            able.iter().filter(|node| full.contains(node)).map(|node| state.name_of(*node)).collect();
        return Some(format!(
            "the nodes that can run it own as many segments as `processing.segments_max` allows ({}): raise it, or \
             start another node",
            full.join(", ")
        ));
    }
    None
}

/// Describes what to do about a processor whose handlers no program has.
fn without_program(state: &State, processor: &Processor) -> String {
    let (name, version) = version::split(&processor.definition.name);
    let is_run = |other: &&Processor| {
        let (other_name, _) = version::split(&other.definition.name);
        other_name == name && state.sessions.values().any(|session| !session.draining && state.capable(session, other))
    };
    match state.processors.values().find(is_run).map(|other| version::split(&other.definition.name).1) {
        Some(other) => format!(
            "version {version} is in place, and the programs of the active nodes have version {other}: deploy version \
             {version}, or run `evener processor promote {name} --version {other}`"
        ),
        None => format!(
            "no active node has a program with its handlers: start one, or run `evener processor delete {name}` if it \
             is no longer needed"
        ),
    }
}

/// Describes why none of the nodes that can run a segment may claim it now.
fn why_in_cooldown(state: &State, cooldowns: &[&Cooldown]) -> String {
    let mut causes = BTreeMap::<CooldownCause, Vec<String>>::new();
    for cooldown in cooldowns {
        causes.entry(cooldown.cause).or_default().push(state.name_of(cooldown.node));
    }
    let why = causes.into_iter().map(|(cause, nodes)| {
        let nodes = nodes.join(", ");
        match cause {
            CooldownCause::Released => format!("it was released from {nodes}"),
            CooldownCause::Failed => format!("the event that blocks it failed on {nodes}"),
            CooldownCause::Unable => format!("its handler could not be called on {nodes}"),
        }
    });
    let why: Vec<String> = why.collect();
    let until = cooldowns.iter().map(|cooldown| cooldown.until).min().map_or_else(String::new, time_text);
    format!("{}; it may return after {until}", why.join("; "))
}

#[cfg(test)]
mod tests {
    use evener_core::common::Timestamp;

    use super::*;

    #[test]
    fn a_cooldown_is_described_with_its_cause() {
        let cooldown = |node, cause, until| Cooldown { node: NodeId(node), until: Timestamp(until), cause };
        let why = |cooldowns: &[Cooldown]| why_in_cooldown(&State::default(), &cooldowns.iter().collect::<Vec<_>>());
        let (first, later) = (1_000, 2_000);
        let unable = why(&[cooldown(1, CooldownCause::Unable, later), cooldown(2, CooldownCause::Unable, first)]);
        let until = time_text(Timestamp(first));
        let nodes = [1, 2].map(|node| State::default().name_of(NodeId(node))).join(", ");
        assert_eq!(unable, format!("its handler could not be called on {nodes}; it may return after {until}"));
        let both = why(&[cooldown(1, CooldownCause::Unable, first), cooldown(2, CooldownCause::Released, later)]);
        assert!(both.starts_with("it was released from ") && both.contains("; its handler could not be called on "));
        assert!(!unable.contains("released"), "{unable}");
        assert!(why(&[cooldown(1, CooldownCause::Failed, first)]).starts_with("the event that blocks it failed on "));
    }
}
