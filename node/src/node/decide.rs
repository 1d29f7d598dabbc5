//! Decisions: the node reads the events that a decision is based on into a model, calls the function that decides, and
//! appends the resulting events on the condition that no others were added to that model. If some were, it reads them
//! and decides again.
//!
//! If the function is pure, the first read does not ask the quorum, because the append confirms it. Any other outcome
//! is confirmed by a read.

mod idempotent;
mod of_stream;
mod of_tags;
mod turns;

use std::{
    future::{Future, IntoFuture},
    panic::{AssertUnwindSafe, catch_unwind},
};

use evener_api::internal::{inline, needs_fingerprint};
use evener_core::{
    common::Position,
    events::{ReadVersion, append::Appended},
};
use futures::future::join;

use super::{Append, ContextHandle, Node, read::Confirmed};
use crate::{
    aggregate::{Decision, DecisionError, Timed},
    api::{FindDecision, FoundDecision},
    codes::{self, Class},
    error::ApiError,
    handler::Event,
};

pub use idempotent::Idempotent;
pub use of_stream::Loaded;
pub(super) use of_stream::OfStream;
pub(super) use of_tags::OfTags;
pub(super) use turns::Turns;

/// The maximum number of attempts if others append first. After the first conflict, the decisions of one process are
/// retried one at a time, so that a retry competes only with new decisions and with other processes: the last attempt
/// is practically never needed.
pub const DECISION_ATTEMPTS_MAX: u32 = 32;

/// The result of reading new events.
pub(super) struct Update {
    has_changed: bool,
    unconfirmed: Option<ReadVersion>,
}

/// What a decision is based on, as far as it is read.
pub(super) trait DecisionModel: Send {
    /// Reads the events that were appended since the last call.
    fn update(&mut self, node: &Node, confirmed: Confirmed) -> impl Future<Output = Result<Update, ApiError>> + Send;

    /// Forgets all that was read.
    fn clear(&mut self);

    /// Returns the position up to which everything is read.
    fn marker(&self) -> Position;

    /// Returns the append of these events, on the condition that the model has not changed.
    fn append<E: Event>(&self, node: &Node, events: Vec<E>) -> Result<Append, ApiError>;

    /// Saves a snapshot, if one is due.
    fn save_snapshot(&mut self, node: &Node) -> impl Future<Output = ()> + Send;

    /// Returns the stream or tag that the conflict is about: decisions that conflict on the same one are queued.
    fn contended(&self, conflict: &ApiError) -> &str;
}

/// Decides and appends, and repeats that if the model has changed in the meantime.
pub(super) async fn decide_on<M: DecisionModel, D: Decision>(
    ContextHandle { node, is_pure, .. }: &ContextHandle,
    mut model: M,
    key: Option<&FindDecision>,
    decide: impl Fn(&M) -> D,
) -> Result<Appended, DecisionError<D::Refusal>> {
    if key.is_some_and(|key| key.fingerprint.is_none()) {
        let hint = "call `.fingerprint(…)` after `idempotent(key)`, with the request's content or a hash of it";
        return Err(needs_fingerprint().hint(hint).into());
    }
    let (mut attempts, mut turn) = (0, None);
    let mut unconfirmed = match load(node, &mut model, *is_pure).await {
        // Its events may have been erased since the first decision.
        Err(error) if !error.may_repeat() => return result_of(look_up(node, key).await?.as_ref()).ok_or(error.into()),
        loaded => loaded?,
    };
    loop {
        // After the load, so that a state that includes the first decision is never decided on.
        let found = look_up(node, key).await?;
        if let Some(first) = result_of(found.as_ref()) {
            return Ok(first);
        }
        // A refusal need not be `Send`, so it cannot wait for the confirmation. It is made again after that.
        let decided = match unconfirmed {
            None => Some(decide(&model).into_timed().map_err(DecisionError::Refused)?),
            Some(_) => catch_unwind(AssertUnwindSafe(|| decide(&model).into_timed().ok())).ok().flatten(),
        };
        let confirms = decided.as_ref().is_some_and(|it| !it.events.is_empty() && it.timers.is_empty());
        let has_changed = unconfirmed.is_some() && !confirms && catch_up(node, &mut model, unconfirmed.take()).await?;
        let Some(Timed { events, timers, .. }) = decided.filter(|_| !has_changed) else { continue };
        if events.is_empty() && timers.is_empty() {
            let marker = model.marker();
            return Ok(Appended { first: marker, next: marker, repeated: false });
        }
        let appended = match model.append(node, events).map(|append| found.iter().fold(append, Append::keyed)) {
            Ok(append) => store(node, &mut model, unconfirmed, timers.into_iter().fold(append, Append::timer)).await,
            Err(error) => Err(error),
        };
        if appended.as_ref().is_err_and(|error| error.class == Class::Conflict)
            && let Some(first) = result_of(look_up(node, key).await?.as_ref())
        {
            return Ok(first);
        }
        attempts += 1;
        match appended {
            Err(conflict) if is_conflict(&conflict) && attempts < DECISION_ATTEMPTS_MAX => {
                // The holder of the turn may wait for this handler.
                if turn.is_none() && !inline::runs() {
                    turn = Some(node.0.turns.wait(model.contended(&conflict)).await);
                }
                catch_up(node, &mut model, unconfirmed.take()).await?;
            }
            Err(conflict) if is_conflict(&conflict) => {
                let tried = format!("decided {attempts} times, and others appended first each time");
                return Err(conflict.doing(tried).into());
            }
            // Only an outdated state may have led to events that cannot be stored.
            Err(error) if unconfirmed.is_some() && is_about_events(&error) => {
                if !catch_up(node, &mut model, unconfirmed.take()).await? {
                    return Err(error.into());
                }
            }
            appended => return Ok(appended?),
        }
    }
}

async fn look_up(node: &Node, key: Option<&FindDecision>) -> Result<Option<FoundDecision>, ApiError> {
    let Some(key) = key else { return Ok(None) };
    Box::pin(node.get(key.clone())).await.map(Some)
}

/// Returns the result of an earlier decision with the same key.
fn result_of(found: Option<&FoundDecision>) -> Option<Appended> {
    found.filter(|it| it.decided).map(|it| Appended {
        first: Position(it.first),
        next: Position(it.next),
        repeated: true,
    })
}

/// Reads all events, if possible without the quorum.
async fn load(node: &Node, model: &mut impl DecisionModel, is_pure: bool) -> Result<Option<ReadVersion>, ApiError> {
    // A panic about an outdated state could not be taken back.
    if !is_pure || cfg!(panic = "abort") {
        return model.update(node, Confirmed::Now(None)).await.map(|_| None);
    }
    match model.update(node, Confirmed::Later).await {
        // The node may only be behind, and lack the context or a snapshot.
        Err(error) if !error.may_repeat() && (node.is_client() || node.is_embedded()) => {
            reload(node, model).await.map(|()| None)
        }
        loaded => Ok(loaded?.unconfirmed),
    }
}

/// Reads the new events and confirms the earlier ones. Returns whether the state may have changed.
async fn catch_up(
    node: &Node,
    model: &mut impl DecisionModel,
    unconfirmed: Option<ReadVersion>,
) -> Result<bool, ApiError> {
    match model.update(node, Confirmed::Now(unconfirmed)).await {
        Err(error) if unconfirmed.is_some() && !error.may_repeat() => reload(node, model).await.map(|()| true),
        updated => Ok(updated?.has_changed),
    }
}

async fn reload(node: &Node, model: &mut impl DecisionModel) -> Result<(), ApiError> {
    model.clear();
    model.update(node, Confirmed::Now(None)).await.map(drop)
}

/// Appends, and saves a snapshot if one is due.
async fn store(
    node: &Node,
    model: &mut impl DecisionModel,
    unconfirmed: Option<ReadVersion>,
    mut append: Append,
) -> Result<Appended, ApiError> {
    append.read_version = unconfirmed;
    if unconfirmed.is_none() {
        return join(append.into_future(), model.save_snapshot(node)).await.0;
    }
    // Until it is confirmed, the state may be derived from erased events.
    let appended = append.await?;
    model.save_snapshot(node).await;
    Ok(appended)
}

/// Returns whether no attempt can have stored the events of an append.
fn is_about_events(error: &ApiError) -> bool {
    [&codes::BAD_EVENT, &codes::INVALID_APPEND, &codes::LIMIT, &codes::BODY_TOO_LARGE]
        .into_iter()
        .any(|code| error.is(code))
}

/// Returns whether the model of a decision is out of date.
fn is_conflict(error: &ApiError) -> bool {
    error.is(&codes::REVISION) || error.is(&codes::CONDITION) || error.is(&codes::OUTDATED_READ_VERSION)
}
