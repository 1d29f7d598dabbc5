//! Changes to the membership and the leader.

use evener_core::{
    command::Change as To,
    shell::quoted,
    state::{ChangeKind, Goal},
};

use super::{Done, decide, first_node, goal_of, member, perform, reached, repeated};
use crate::{
    api::Change,
    codes,
    engine::{local::Engine, votes},
    error::ApiError,
};

/// Describes how to start a node so that it joins. It must do so itself, since it has to prove its identity.
pub(super) fn how_to_join(engine: &Engine, peer: &str) -> String {
    let (there, here, cluster) = (quoted(peer), quoted(engine.cluster().peer_addr()), engine.cluster().id());
    format!(
        "the node at {peer} joins once it is started with: evener serve --peer-listen {there} --join {here} --cluster \
         {cluster}"
    )
}

/// Removes a member permanently, and warns if fewer members will vote then.
pub(super) async fn leave(engine: &Engine, name: &str, change: &Change) -> Result<Done, ApiError> {
    let (node, note) = {
        let (status, state) = (engine.cluster().status(), engine.cluster().state());
        match first_node(&state, change, ChangeKind::Leave, Some(name)) {
            Some(node) if !state.members.contains_key(&node) => (node, None),
            first => {
                let node = first.map_or_else(|| member(&state, name), Ok)?;
                (node, votes::without(&status, &state, node))
            }
        }
    };
    let done = perform(engine, To::Leave(node), change).await?;
    let why = done.why.into_iter().chain(note).reduce(|why, note| format!("{why}; {note}"));
    Ok(Done { why, ..done })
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
        return Ok(Done::complete(Some(format!("{name} is already the leader"))));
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
        decide(engine, lead, change).await?;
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
