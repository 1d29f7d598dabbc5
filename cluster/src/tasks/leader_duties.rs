//! The duties of the leader, and what a voter does when the leader's process has exited. The leader counts the leases,
//! keeps the Raft group in step with the members, and raises the feature level.

use std::{collections::BTreeMap, time::Duration};

use evener_core::{
    command::Command,
    common::{NodeId, SessionId, Term},
    state::upgrade,
};
use tokio::time::{Instant, sleep};

use super::succession;
use crate::{
    cluster::Cluster,
    liveness::membership::{self, MembershipStep},
};

/// Waits for the next tick of this period, or until this node is no longer the leader in this term.
async fn pause(node: &Cluster, term: Term, period: Duration) {
    let mut leadership = node.leadership();
    let lost = leadership.wait_for(|now| !now.is_led_by(node.me(), term));
    let _ = tokio::time::timeout_at(node.next_tick(period), lost).await;
}

/// Counts leases while this node is the leader, until the node stops.
pub(crate) async fn count_leases(node: Cluster) {
    loop {
        let term = until_leading(&node).await;
        node.leases.lock().begin_term(term);
        tracing::info!(%term, "this node is the leader");
        while node.leads_in(term) {
            for (member, session, why) in expired(&node) {
                tracing::warn!(%session, "{why}; reassigning its segments");
                // The command is validated at its place in the log. After a failure, the next round retries.
                if let Err(error) = node.expire(member, session).await {
                    tracing::debug!(%error, "failed to expire a session");
                }
            }
            pause(&node, term, node.config.lease / 40).await;
        }
        node.leases.lock().end_term();
    }
}

/// Returns the sessions whose leases are over or whose nodes are isolated, each with the reason. Without a majority no
/// session can be ended and the leader renews none, not even its own; when there is a majority again, every session
/// gets a full lease.
fn expired(node: &Cluster) -> Vec<(NodeId, SessionId, String)> {
    if node.cannot_decide() {
        return Vec::new();
    }
    let (quorums, lease, now) = (node.consensus.status().quorums, node.config.lease, Instant::now());
    let isolated = node.isolation.lock().isolated(&quorums, now);
    let state = node.state();
    let unrenewed = node.leases.lock().expired(&state.sessions, lease, now);
    let ended = state.sessions.values().filter_map(|live| {
        let promised =
            isolated.iter().find(|(member, promise)| (*member, promise.session) == (live.node, live.session));
        let (missing, time) = match promised {
            Some((_, promise)) => ("heartbeat", promise.timeout),
            None => unrenewed.contains(&(live.node, live.session)).then_some(("renewal", lease))?,
        };
        Some((live.node, live.session, format!("no {missing} from {} for {time:.1?}", state.name_of(live.node))))
    });
    ended.collect()
}

/// Waits until this node is the leader and has applied an entry of its own term, and thus knows every session.
async fn until_leading(node: &Cluster) -> Term {
    let mut leadership = node.leadership();
    loop {
        let led = leadership.wait_for(|now| now.leader == Some(node.me())).await.map(|now| now.term);
        // The channel closes when the node stops, and with it this task.
        let Ok(term) = led else { std::future::pending().await };
        let mut applied = node.applied();
        tokio::select! {
            _ = applied.wait_for(|applied| applied.term >= term) => return term,
            _ = leadership.wait_for(|now| !now.is_led_by(node.me(), term)) => {}
        }
    }
}

/// Changes the Raft group to match the members while this node is the leader, until the node stops.
pub(crate) async fn reconcile(node: Cluster) {
    loop {
        let term = until_leading(&node).await;
        let (mut changes, mut down_since) = (node.changes(), BTreeMap::new());
        while node.leads_in(term) {
            changes.mark_unchanged();
            match step(&node, term, &dead(&node, &mut down_since)).await {
                Ok(true) => {}
                // Nothing to do until an entry changes the state or a learner catches up.
                Ok(false) => {
                    let _ = tokio::time::timeout(node.config.raft.heartbeat * 2, changes.changed()).await;
                }
                Err(error) => {
                    tracing::debug!(node = %node.me(), error, "failed to change the membership; trying again");
                    sleep(node.config.raft.heartbeat).await;
                }
            }
        }
    }
}

/// Returns the members that this leader has seen without a session for so long that they may lose their votes.
fn dead(node: &Cluster, down_since: &mut BTreeMap<NodeId, Instant>) -> Vec<NodeId> {
    let (state, now, wait) = (node.state(), Instant::now(), node.config.replace_voter_after);
    let down = state.members.keys().filter(|member| !state.sessions.contains_key(member) && !wait.is_zero());
    *down_since = down.map(|member| (*member, down_since.get(member).copied().unwrap_or(now))).collect();
    down_since.iter().filter(|(_, since)| now - **since >= wait).map(|(member, _)| *member).collect()
}

/// Performs the next step, if there is one; returns whether there was.
async fn step(node: &Cluster, term: Term, dead: &[NodeId]) -> Result<bool, String> {
    // Before the cluster is created there are no members, and without a majority no step can succeed.
    if !node.is_bootstrapped() || node.cannot_decide() {
        return Ok(false);
    }
    if node.state().misses_election(node.me(), term) {
        node.propose(Command::Elected(node.me(), term)).await.map_err(|error| error.to_string())?;
    }
    let raft_status = node.consensus.status();
    let (step, replaced, next_level, level) = {
        let state = node.state();
        let step = membership::plan(node.me(), &raft_status, &state, dead, node.config.voters_max);
        let replaced = membership::replaced(&raft_status, &state);
        (step, replaced, upgrade::next_level(&state, node.config.level, &raft_status.quorums), state.level)
    };
    if let Some(next) = next_level {
        node.propose(Command::RaiseLevel(next)).await.map_err(|error| error.to_string())?;
        tracing::info!("raised the feature level from {level} to {next}: builds with a lower one refuse this log");
        return Ok(true);
    }
    if let Some(step) = step {
        tracing::info!("{}", step.describe(&raft_status));
        match step {
            MembershipStep::SetMembers(raft_members) => node.consensus.set_members(raft_members).await?,
            MembershipStep::SetVoters(voters) => node.consensus.set_voters(voters).await?,
            MembershipStep::RemoveMembers(nodes) => {
                // They learn that their removal is committed only while the log is replicated to them.
                sleep(node.config.raft.heartbeat / 25).await;
                node.consensus.remove_members(nodes).await?;
            }
        }
        return Ok(true);
    }
    if let Some(replaced) = replaced {
        tracing::info!("removing {}, which a new node has replaced", node.name_of(replaced));
        node.propose(Command::Remove(replaced)).await.map_err(|error| error.to_string())?;
        return Ok(true);
    }
    Ok(false)
}

/// Handles the exit of a member's process, after its socket closed and could not be opened again. Asks for votes if the
/// member was the leader, and ends its session if this node is the leader, or becomes it now.
///
/// `session` is the session that it had before the check: a process that has started since has another one.
pub(crate) async fn on_peer_exit(node: Cluster, member: NodeId, session: Option<SessionId>) {
    if !node.leads() {
        tracing::debug!("the process of {} has exited", node.name_of(member));
        succession::replace_leader(&node, member).await;
        // Otherwise the segments of an exited leader would wait for the next check.
        let mut leadership = node.leadership();
        let succeeded = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != member));
        let _ = tokio::time::timeout(node.config.raft.heartbeat, succeeded).await;
    }
    let Some(session) = session else { return };
    let is_live = || node.state().sessions.get(&member).is_some_and(|live| live.session == session);
    if node.leads() && is_live() {
        tracing::info!(%session, "the process of {} has exited; reassigning its segments", node.name_of(member));
    }
    // The check is repeated, and the session is ended once there is a majority.
    while node.leads() && !node.cannot_decide() && is_live() {
        // A new leader refuses proposals until Raft has completed its election.
        let Err(error) = node.expire(member, session).await else { return };
        tracing::debug!(%error, "failed to end the session of an exited process");
        sleep(node.config.raft.heartbeat / 50).await;
    }
}
