//! What the coordinators and segment workers of all nodes are doing. Each node describes its own on request, so that
//! the answer is current. Those of a node that does not answer are described from the replicated state alone.

mod describe;
mod workers;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use evener_api::internal::Answer;
use evener_cluster::status::STATUS_BYTES_MAX;
use evener_core::{
    common::NodeId,
    state::State,
    status::{WorkerState, is_slow},
};
use futures::future::{join, join_all};
use serde::{Deserialize, Serialize};

use self::describe::Source;
use crate::{
    api::{ListActors, NodeActors, SegmentWorker, Worker},
    engine::{
        cluster::{
            actor_rows::ACTORS_MAX,
            node_status::{self, reports},
        },
        local::{
            Engine,
            quotes::{self, hide_quotes},
        },
        processors::lag,
    },
    error::ApiError,
};

/// The longest wait for the answer of a member.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// What a member is asked.
#[derive(Serialize, Deserialize)]
struct Question {
    actors: ListActors,
}

/// What it answers.
#[derive(Serialize, Deserialize)]
struct Told {
    /// The latest round of erasures that it knew.
    round: u64,
    actors: NodeActors,
}

impl Answer<ListActors> for Engine {
    async fn answer(&self, request: &ListActors) -> Result<Vec<NodeActors>, ApiError> {
        request.processor.iter().try_for_each(|name| lag::find(self, name))?;
        let (leader, me) = (self.cluster().leadership().borrow().deciding_leader(), self.cluster().me());
        // Without a leader, no session begins or ends.
        let members = self.cluster().with_state(|state, _| {
            Vec::from_iter(state.members.keys().map(|it| (*it, leader.is_none() || state.sessions.contains_key(it))))
        });
        let asked = members.into_iter().map(|(node, may_answer)| async move {
            let told = match () {
                () if node == me => Some(own(self, request)),
                () if may_answer => ask(self, node, request).await,
                () => None,
            };
            (node, told)
        });
        let (told, reports) = join(join_all(asked), reports(self)).await;
        let (now, state) = (self.cluster().log_time(), self.cluster().state());
        let (mut all, mut connections) = (Vec::new(), node_status::workers(&reports));
        let only = request.processor.as_ref().map(|name| state.id_of(name));
        connections.retain(|it| only.is_none_or(|id| id == state.id_of(&it.processor)));
        for (node, told) in told.into_iter().filter(|(node, _)| state.members.contains_key(node)) {
            let report = reports.get(&node);
            let answers = told.is_some() || report.is_some();
            let mut shown = if let Some(Told { round, mut actors }) = told {
                if round < state.storage.round.0 {
                    hide_quotes(&mut actors, |_| true, quotes::LAGGING);
                }
                actors
            } else {
                let instead = if answers { WorkerState::Unknown } else { WorkerState::Unreachable };
                describe::node(&state, node, request, now, &Source::Log(instead))
            };
            if let Some(details) = report.map(|report| &report.details) {
                (shown.actors, shown.omitted) = (details.actors.actors.clone(), details.actors.omitted);
            }
            (shown.node, shown.leader) = (state.name_of(node), leader == Some(node));
            shown.state = node_state(&state, node, answers, leader.is_some()).into();
            name_holders(&mut shown, &connections);
            if node == me {
                (shown.unowned, shown.remote_workers) = (unowned(&state, request), workers::summaries(&connections));
            }
            all.push(shown);
        }
        mark_slow(&mut all);
        Ok(all)
    }
}

/// Gives the workers of a node's segments the names that tell them apart.
fn name_holders(node: &mut NodeActors, connections: &[Worker]) {
    let names: BTreeMap<_, _> = connections.iter().map(|it| ((&it.processor, it.instance), &it.name)).collect();
    for SegmentWorker { processor, remote_instance, remote_worker, .. } in &mut node.workers {
        if let Some(name) = remote_instance.and_then(|instance| names.get(&(&*processor, instance))) {
            *remote_worker = Some(String::clone(name));
        }
    }
}

/// Returns the numbers of segments that wait for an owner, by processor.
fn unowned(state: &State, request: &ListActors) -> BTreeMap<String, u64> {
    let only = request.processor.as_ref().map(|name| state.id_of(name));
    let wanted =
        state.processors.values().filter(|it| !it.role.is_released() && only.is_none_or(|id| id == Some(it.id)));
    let counts =
        wanted.map(|it| (it, it.segments.values().filter(|record| record.claim.owner.is_none()).count() as u64));
    counts.filter(|(_, count)| *count > 0).take(ACTORS_MAX).map(|(it, count)| (state.address(it), count)).collect()
}

/// Marks the coordinators whose calls take much longer than those on another node, and lists them before healthy ones.
fn mark_slow(nodes: &mut [NodeActors]) {
    let mut fastest = BTreeMap::<String, f64>::new();
    for it in nodes.iter().flat_map(|node| &node.coordinators).filter(|it| it.rates.handled > 0.0) {
        let least = fastest.entry(it.processor.clone()).or_insert(f64::MAX);
        *least = least.min(it.rates.duration_ms.unwrap_or(f64::MAX));
    }
    for NodeActors { coordinators, .. } in nodes {
        for it in &mut *coordinators {
            it.slow =
                it.rates.duration_ms.zip(fastest.get(&it.processor)).is_some_and(|(own, least)| is_slow(own, *least));
        }
        coordinators.sort_by_key(|it| (it.severity != "critical", it.severity == "ok", !it.slow));
    }
}

fn node_state(state: &State, node: NodeId, answers: bool, has_leader: bool) -> &'static str {
    match state.sessions.get(&node) {
        _ if answers && !has_leader => WorkerState::Leaderless.as_str(),
        None => "down",
        Some(_) if !answers => "unreachable",
        Some(session) if session.draining => "stopping",
        Some(_) if state.drained.contains(&node) => "drained",
        Some(_) => "up",
    }
}

async fn ask(engine: &Engine, node: NodeId, request: &ListActors) -> Option<Told> {
    let question = serde_json::to_vec(&Question { actors: request.clone() }).ok()?;
    serde_json::from_slice(&engine.cluster().ask_member(node, question.into(), ANSWER_WAIT).await.ok()?).ok()
}

/// Answers a member, if this is its question.
pub(in crate::engine) fn answer_member(engine: &Engine, question: &[u8]) -> Option<Bytes> {
    let mut told = own(engine, &serde_json::from_slice::<Question>(question).ok()?.actors);
    loop {
        let (json, NodeActors { workers, coordinators, .. }) = (serde_json::to_vec(&told).ok()?, &mut told.actors);
        if json.len() <= STATUS_BYTES_MAX || workers.len() + coordinators.len() == 0 {
            return Some(json.into());
        }
        workers.truncate(workers.len() / 2);
        coordinators.truncate(coordinators.len() / 2);
    }
}

fn own(engine: &Engine, request: &ListActors) -> Told {
    let (source, now) = (Source::of(engine), engine.cluster().log_time());
    let state = engine.cluster().state();
    let mut actors = describe::node(&state, engine.cluster().me(), request, now, &source);
    let only = request.processor.as_ref().map(|name| state.id_of(name).unwrap_or_default());
    actors.samples = engine.monitor().activity(only, request.samples.unwrap_or_default());
    Told { round: state.storage.round.0, actors }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::CoordinatorStatus;

    #[test]
    fn a_coordinator_is_slow_beside_a_much_faster_one_of_its_processor() {
        let node = |durations: [(&str, f64); 3]| {
            let mut node = NodeActors::default();
            for (processor, ms) in durations {
                let mut it = CoordinatorStatus::default();
                (it.processor, it.severity) = (processor.into(), "ok".into());
                (it.rates.handled, it.rates.duration_ms) = (1.0, Some(ms));
                node.coordinators.push(it);
            }
            node
        };
        let mut nodes = [node([("a", 1.0), ("b", 50.0), ("c", 10.0)]), node([("a", 99.0), ("b", 499.0), ("c", 100.0)])];
        mark_slow(&mut nodes);
        let marks = nodes.map(|node| Vec::from_iter(node.coordinators.into_iter().map(|it| (it.processor, it.slow))));
        let expected = json!([[["a", false], ["b", false], ["c", false]], [["c", true], ["a", false], ["b", false]]]);
        assert_eq!(json!(marks), expected);
    }
}
