//! Changes to the membership and the leader.

use evener_cluster::Status;
use evener_core::{
    command::{Change as To, Preview},
    common::{NodeId, shell::quoted},
    state::{ChangeKind, Goal, State},
};

use super::{Done, decide, first_node, goal_of, member, perform, reached, repeated};
use crate::{
    api::Change,
    codes,
    engine::{cluster::votes, local::Engine},
    error::ApiError,
};

/// Describes how to start a node so that it joins. It must do so itself, since it has to prove its identity.
pub(super) fn how_to_join(engine: &Engine, peer: &str) -> String {
    let (there, here, cluster) = (quoted(peer), quoted(engine.cluster().peer_addr()), engine.cluster().id());
    let is_embedded = engine.cluster().with_state(|state, _| state.members.keys().any(|it| state.embeds_handlers(*it)));
    let program = evener_core::status::health::node_program(is_embedded);
    format!(
        "the node at {peer} joins once it is started with: {program} --peer-listen {there} --join {here} --cluster \
         {cluster}"
    )
}

/// Removes a member permanently, and warns if fewer members will vote then.
pub(super) async fn leave(engine: &Engine, name: &str, preview: Preview, change: &Change) -> Result<Done, ApiError> {
    let (node, note) = {
        let (status, state) = (engine.cluster().status(), engine.cluster().state());
        match first_node(&state, change, ChangeKind::Leave, Some(name)) {
            Some(node) if !state.members.contains_key(&node) => (node, None),
            first => {
                let node = first.map_or_else(|| member(&state, name), Ok)?;
                if first.is_none() {
                    check_successor(&status, &state, node)?;
                }
                (node, votes::without(&status, &state, node))
            }
        }
    };
    let done = match repeated(engine, &To::Leave(node), change) {
        // The member that leaves may be this node, which can no longer propose.
        Some(first) => {
            let first = first?;
            reached(engine, change.operation).await.map_or(first, Done::waiting)
        }
        None => perform(engine, To::Leave(node), None, preview, change).await?,
    };
    Ok(done.noting(note.as_deref()))
}

/// Refuses to remove the only voter while all members that could take its vote are down.
fn check_successor(status: &Status, state: &State, node: NodeId) -> Result<(), ApiError> {
    let others: Vec<_> = state.members.values().filter(|other| other.node != node && !other.leaving).collect();
    let are_down = others.iter().all(|other| !state.sessions.contains_key(&other.node));
    let Some(other) = others.first().filter(|_| are_down && status.voters == [node]) else { return Ok(()) };
    let message = format!("{} is the only voter, and no member that could take its vote is up", state.name_of(node));
    Err(ApiError::new(&codes::REFUSED_BY_CLUSTER, message).hint(format!("start {} first", other.name)))
}

/// Describes what the removal of a member is waiting for; `None` once its machine is not needed.
pub(super) fn leave_waits_for(engine: &Engine, state: &State, node: NodeId) -> Option<String> {
    if !state.reached(&Goal::Left(node)) {
        return Some(format!("{} hands over its segments, then leaves and exits", state.name_of(node)));
    }
    engine.cluster().needs_removed(node).then(|| {
        let name = state.removals.get(&node).map_or_else(|| state.name_of(node), |removal| removal.name.clone());
        format!("{name} was removed, but the change of the voters is not committed yet, so it may still be needed")
    })
}

/// Transfers leadership to another member.
pub(super) async fn transfer(engine: &Engine, name: Option<&str>, change: &Change) -> Result<Done, ApiError> {
    let status = engine.cluster().status();
    let first = first_node(&engine.cluster().state(), change, ChangeKind::Lead, name);
    let to = match (first, name) {
        (Some(first), _) => first,
        (None, Some(name)) => member(&engine.cluster().state(), name)?,
        (None, None) => engine.cluster().successor(|_| true).ok_or_else(|| {
            ApiError::new(&codes::REFUSED_BY_CLUSTER, "no other voter is alive that could become the leader")
        })?,
    };
    let name = engine.cluster().state().name_of(to);
    if status.leadership.leader == Some(to) {
        let already = if first.is_some() { "" } else { " already" };
        return Ok(Done::complete(Some(format!("{name} is{already} the leader"))));
    }
    if first.is_none() && !status.voters.contains(&to) {
        let message = format!("{name} is not a voter, so it cannot become the leader");
        return Err(ApiError::new(&codes::REFUSED_BY_CLUSTER, message));
    }
    let lead = To::Lead(to, engine.cluster().leadership().borrow().term);
    if change.dry_run {
        let Some(first) = repeated(engine, &lead, change) else {
            return Ok(Done::complete(Some(format!("{name} would become the leader; nothing was changed"))));
        };
        first?;
    } else {
        decide(engine, lead, None, Preview::default(), change).await?;
    }
    let decided = first_node(&engine.cluster().state(), change, ChangeKind::Lead, None).unwrap_or(to);
    let name = engine.cluster().state().name_of(decided);
    // If this is a repetition, another node may have become the leader in the meantime.
    if let Some(Goal::Leads(to, _)) = goal_of(engine, change.operation).filter(|_| !change.dry_run) {
        engine.cluster().transfer(to).await.map_err(|error| engine.api_error(error))?;
    }
    Ok(reached(engine, change.operation)
        .await
        .map_or_else(|| Done::complete(Some(format!("{name} is the leader"))), Done::waiting))
}
