//! Decisions: the node reads the events that a decision is based on, calls the function that decides, and appends the
//! resulting events on the condition that no others were added to the basis. If some were, it reads them and decides
//! again.

mod of_stream;
mod of_tags;
mod turns;

use std::future::{Future, IntoFuture};

use evener_core::{append::Appended, id::Position};
use futures::future::join;

use super::{Append, Node};
use crate::{
    aggregate::{Decision, DecisionError, Timed},
    codes,
    error::ApiError,
    handler::{Event, inline},
};

pub use of_stream::Loaded;
pub(super) use of_stream::OfStream;
pub(super) use of_tags::OfTags;
pub(super) use turns::Turns;

/// The maximum number of attempts if others append first. After the first conflict, the decisions of one process are
/// retried one at a time, so that a retry competes only with new decisions and with other processes: the last attempt
/// is practically never needed.
pub const DECISION_ATTEMPTS_MAX: u32 = 32;

/// What a decision is based on, as far as it is read.
pub(super) trait Basis: Send {
    /// Reads the events that were appended since the last call.
    fn update(&mut self, node: &Node) -> impl Future<Output = Result<(), ApiError>> + Send;

    /// Returns the position up to which everything is read.
    fn marker(&self) -> Position;

    /// Returns the append of these events, on the condition that the basis has not changed.
    fn append<E: Event>(&self, node: &Node, events: Vec<E>) -> Result<Append, ApiError>;

    /// Saves a snapshot, if one is due.
    fn save_snapshot(&mut self, node: &Node) -> impl Future<Output = ()> + Send;

    /// Returns the stream or tag that the conflict is about: decisions that conflict on the same one are queued.
    fn contended(&self, conflict: &ApiError) -> &str;
}

/// Decides and appends, and repeats that if the basis has changed in the meantime.
pub(super) async fn decide_on<B: Basis, D: Decision>(
    node: &Node,
    mut basis: B,
    decide: impl Fn(&B) -> D,
) -> Result<Appended, DecisionError<D::Refusal>> {
    let (mut attempts, mut turn) = (0, None);
    loop {
        basis.update(node).await?;
        let Timed { events, timers, .. } = decide(&basis).into_timed().map_err(DecisionError::Refused)?;
        if events.is_empty() && timers.is_empty() {
            let marker = basis.marker();
            return Ok(Appended { first: marker, next: marker, repeated: false });
        }
        let append = timers.into_iter().fold(basis.append(node, events)?, Append::timer);
        let (appended, ()) = join(append.into_future(), basis.save_snapshot(node)).await;
        attempts += 1;
        match appended {
            Err(conflict) if is_conflict(&conflict) && attempts < DECISION_ATTEMPTS_MAX => {
                // The holder of the turn may wait for this handler.
                if turn.is_none() && !inline::runs() {
                    turn = Some(node.0.turns.wait(basis.contended(&conflict)).await);
                }
            }
            Err(conflict) if is_conflict(&conflict) => {
                let tried = format!("decided {attempts} times, and others appended first each time");
                return Err(conflict.doing(tried).into());
            }
            appended => return Ok(appended?),
        }
    }
}

/// Returns whether the basis of a decision has changed.
fn is_conflict(error: &ApiError) -> bool {
    error.is(&codes::REVISION) || error.is(&codes::CONDITION)
}
