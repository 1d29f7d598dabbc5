//! Refuses a reset that would apply events twice to the tables of an exact projection. Only the nodes to which its
//! programs are connected know whether a hook clears the tables, so they are asked.

use bytes::Bytes;
use evener_api::internal::reset_needs_hook;
use evener_core::{
    common::NodeId,
    processor::{Handler, replay::ResetTo},
};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::confirmation::is_known;
use crate::{
    api::Change,
    engine::local::{ANSWER_WAIT, Engine},
    error::ApiError,
    model::reset::not_cleared,
};

/// Asks a member whether its programs of a processor clear their tables. The answer is that of [`clears_here`].
#[derive(Serialize, Deserialize)]
struct Question {
    clears_tables: String,
}

/// Checks that a reset delivers no event to tables that still have its rows.
pub(super) async fn check_cleared(engine: &Engine, name: &str, to: ResetTo, change: &Change) -> Result<(), ApiError> {
    let asked = engine.cluster().with_state(|state, _| {
        let processor = state.processor(name).filter(|_| !is_known(state, change.operation));
        let processor = processor.filter(|it| reset_needs_hook(change.reset, state, it.id, to))?;
        let handler = &processor.definition.handler;
        let able = state.sessions.values().filter(|session| match handler {
            Handler::Remote => session.workers(processor.id) > 0,
            Handler::Embedded => session.capabilities.contains_key(&processor.definition.name),
            Handler::Exec(_) | Handler::Webhook(_) | Handler::WebhookBatch(..) => false,
        });
        let others: Vec<NodeId> = able.map(|it| it.node).filter(|node| *node != engine.cluster().me()).collect();
        let has_tables =
            matches!(handler, Handler::Remote | Handler::Embedded) && state.databases.contains_key(&processor.id);
        Some((Question { clears_tables: processor.definition.name.clone() }, others, has_tables))
    });
    let Some((question, others, has_tables)) = asked else { return Ok(()) };
    let answers = join_all(others.into_iter().map(|member| ask(engine, member, &question))).await;
    let clears = answers.iter().flatten().copied().chain([clears_here(engine, &question)]).flatten().min();
    let why = match (clears, answers.iter().find_map(|answer| answer.err())) {
        (Some(false), _) => "its program has no hook that clears them before the replay".to_owned(),
        (None, _) if !has_tables => return Ok(()),
        (_, Some(member)) => {
            let member = engine.cluster().state().name_of(member);
            format!("node {member} has not said whether its programs have a hook that clears them")
        }
        (None, None) => "its program is not running, so no hook is known to clear them".to_owned(),
        (Some(true), None) => return Ok(()),
    };
    Err(not_cleared(name, &why))
}

/// Answers the question of another member; `None` if it is about something else.
pub(in crate::engine) fn answer_member(engine: &Engine, question: &[u8]) -> Option<Bytes> {
    let question = serde_json::from_slice(question).ok()?;
    serde_json::to_vec(&clears_here(engine, &question)).ok().map(Bytes::from)
}

/// Returns whether all of this node's programs with a database have the hook; `None` if it has no such program.
fn clears_here(engine: &Engine, Question { clears_tables: processor }: &Question) -> Option<bool> {
    engine.board().clears_tables(processor).or_else(|| engine.monitor().remote.clears_tables(processor))
}

async fn ask(engine: &Engine, member: NodeId, question: &Question) -> Result<Option<bool>, NodeId> {
    let question = serde_json::to_vec(question).expect("a question is plain values");
    let answer = engine.cluster().ask_member(member, question.into(), ANSWER_WAIT).await;
    answer.ok().and_then(|answer| serde_json::from_slice(&answer).ok()).ok_or(member)
}
