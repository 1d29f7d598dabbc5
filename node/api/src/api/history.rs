//! The history that a position belongs to.
//!
//! After a restore or a rollback, new events get the positions of the lost ones. A reader that resumed by position
//! alone would skip them. So it also keeps a fingerprint of the last event that existed when it read, and compares that
//! when it resumes. Unlike a cluster id, this works for databases and rolled-back disks, and lets a reader continue
//! after a restore that lost nothing.

use std::{fmt, str::FromStr};

use evener_core::{
    common::{ContextId, Position, hash::xxh64},
    erasure::compaction::DROPPED_TYPE,
};

use super::{Consistency, Page, Read};
use crate::{codes, error::ApiError};

/// A fingerprint of the events that a context had when it was read.
///
/// Store its text next to a position, and pass it to `Tail::in_history` or
/// `Reading::in_history` when you resume. They fail with
/// [`HISTORY_CHANGED`](codes::HISTORY_CHANGED) if the store has lost any of those events.
///
/// ```no_run
/// use evener::{History, prelude::*};
///
/// # async fn example(node: Node, saved: &mut (Position, String)) -> Result {
/// let mut tail = node.tail(saved.0).in_history(saved.1.parse::<History>()?); // "0" on the first run
/// let event = tail.next().await?;
/// *saved = (tail.position(), tail.history().to_string());
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    end: Position,
    /// The hash of the event before `end`, if it is known.
    last: Option<u64>,
}

impl History {
    /// The history of a reader that has seen nothing. Every store continues it. Its text is `0`.
    pub const EMPTY: Self = history_of_length(Position(0));

    /// Reads the history up to a position that the store is known to have reached.
    async fn up_to<F>(end: Position, context: ContextId, read: impl Fn(Read) -> F) -> Result<Self, ApiError>
    where
        F: Future<Output = Result<Page, ApiError>>,
    {
        let Some(from) = end.0.checked_sub(1).map(Position) else { return Ok(Self::EMPTY) };
        let last = Read { context, from, to: Some(end), continues: true, ..Read::default() };
        // A node that lacks the event may only be behind.
        for consistency in [Consistency::Local, Consistency::Linearizable] {
            let page = match read(Read { consistency, ..last.clone() }).await {
                Err(error) if error.is(&codes::UNKNOWN_CONTEXT) => continue,
                page => page?,
            };
            if let Some(stored) = page.events.first() {
                if stored.event.is_erased() && stored.event.kind == DROPPED_TYPE {
                    return Err(ApiError::new(&codes::ERASED, format!("the event at position {from} is dropped")));
                }
                // A producer may append a lost event again, with the same id and at the same position, but later.
                return Ok(Self { end, last: Some(xxh64(stored.event.id.as_bytes(), stored.recorded.0)) });
            }
            // The context was deleted, and its successor begins later.
            if page.to.min(page.marker) >= end {
                return Ok(history_of_length(end));
            }
        }
        Err(changed(end, "no longer exists"))
    }
}

/// Returns a history of which only the number of events is known.
#[must_use]
pub const fn history_of_length(end: Position) -> History {
    History { end, last: None }
}

/// Returns whether a history says more than a position does.
#[must_use]
pub const fn history_has_hash(history: History) -> bool {
    history.last.is_some()
}

/// Checks that the store behind `read` continues a history.
pub async fn check_history<F>(history: History, context: ContextId, read: impl Fn(Read) -> F) -> Result<(), ApiError>
where
    F: Future<Output = Result<Page, ApiError>>,
{
    let found = match History::up_to(history.end, context, read).await {
        // A store that returns no stubs can only tell that the event exists.
        Err(error) if error.is(&codes::ERASED) => return Ok(()),
        found => found?,
    };
    if history_has_hash(history) && found != history {
        Err(changed(history.end, "was replaced by another one"))
    } else {
        Ok(())
    }
}

/// Returns the history up to `end`, or the given one if it is longer.
pub async fn extend_history<F>(
    history: History,
    end: Position,
    context: ContextId,
    read: impl Fn(Read) -> F,
) -> Result<History, ApiError>
where
    F: Future<Output = Result<Page, ApiError>>,
{
    if end < history.end || (end == history.end && history_has_hash(history)) {
        return Ok(history);
    }
    match History::up_to(end, context, read).await {
        // A last event that is damaged, archived or erased must not fail the reads of other events.
        Err(error) if error.is(&codes::UNREADABLE) || error.is(&codes::BUCKET) || error.is(&codes::ERASED) => {
            Ok(history)
        }
        found => found,
    }
}

/// Extends the history after a request to a store that may be replaced at any time. The check comes last, so that
/// it covers both that request and the extension.
pub async fn continue_history<F>(
    history: History,
    end: Position,
    context: ContextId,
    read: impl Fn(Read) -> F + Copy,
) -> Result<History, ApiError>
where
    F: Future<Output = Result<Page, ApiError>>,
{
    let extended = extend_history(history, end, context, read).await?;
    check_history(history, context, read).await.map(|()| extended)
}

fn changed(end: Position, how: &str) -> ApiError {
    let position = end.0.saturating_sub(1);
    ApiError::new(&codes::HISTORY_CHANGED, format!("the history has changed: the event at position {position} {how}"))
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.end)?;
        self.last.map_or(Ok(()), |hash| write!(f, "-{hash:016x}"))
    }
}

impl FromStr for History {
    type Err = ApiError;

    fn from_str(text: &str) -> Result<Self, ApiError> {
        let parse = || match text.split_once('-') {
            None => Some(history_of_length(Position(text.parse().ok()?))),
            Some((end, hash)) => {
                let end = Position(end.parse().ok().filter(|end| *end > 0 && hash.len() == 16)?);
                Some(Self { end, last: Some(u64::from_str_radix(hash, 16).ok()?) })
            }
        };
        parse().ok_or_else(|| {
            ApiError::new(&codes::BAD_QUERY, "`history` must be 0, or the history that an earlier read returned")
                .hint("pass 0 on the first read, and then the value from each answer, unchanged")
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use evener_core::{common::Timestamp, events::Event};

    use super::*;
    use crate::event::Stored;

    /// Readers store this text, so neither its format nor its hash may change.
    const GOLDEN: &str = "8-771c633c47d0d71a";

    fn page(recorded: Option<u64>) -> Result<Page, ApiError> {
        let event = Event { id: uuid::Uuid::from_u128(7), ..Event::default() };
        let stored = |ms| Stored { position: Position(7), revision: None, recorded: Timestamp(ms), event };
        Ok(Page { events: recorded.map(stored).into_iter().collect(), ..Page::default() })
    }

    #[tokio::test]
    async fn a_node_that_is_behind_has_the_same_history_and_one_with_a_repeated_event_has_not() {
        let context = ContextId::DEFAULT;
        let seen = extend_history(History::EMPTY, Position(8), context, |_| ready(page(Some(5)))).await.unwrap();
        assert_eq!((seen.to_string().as_str(), GOLDEN.parse()), (GOLDEN, Ok(seen)));
        let behind = |read: Read| ready(page((read.consistency == Consistency::Linearizable).then_some(5)));
        check_history(seen, context, behind).await.unwrap();
        for recorded in [None, Some(6)] {
            assert!(
                check_history(seen, context, |_| ready(page(recorded))).await.unwrap_err().is(&codes::HISTORY_CHANGED)
            );
        }
        let damaged = |_| ready(Err(ApiError::new(&codes::UNREADABLE, "a frame is damaged")));
        assert_eq!(extend_history(seen, Position(9), context, damaged).await, Ok(seen));
    }

    #[test]
    fn a_truncated_or_foreign_text_is_refused() {
        for text in ["", "-1", "x", "8-", &GOLDEN[..17], "0-0123456789abcdef", "8-0123456789abcdeg"] {
            assert!(text.parse::<History>().unwrap_err().is(&codes::BAD_QUERY), "{text}");
        }
    }
}
