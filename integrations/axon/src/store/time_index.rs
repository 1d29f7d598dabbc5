//! Finds the first event whose producer's time is at or after an instant.
//!
//! These times are in no order, but their running maximum is. Searches record it as they read, so a node reads a
//! context once, and later searches begin close to their result.

use std::collections::HashMap;

use evener::{ContextId, Position, engine::Read};
use evener_core::common::Timestamp;
use futures::TryStreamExt;
use parking_lot::Mutex;
use tonic::Status;

use super::log::{Log, local};
use crate::mapping::event::timestamp;

/// The distance between marks: a billion events take 6 MB.
const MARK_EVENTS: u64 = 4_096;

#[derive(Default)]
pub(super) struct TimeIndex(Mutex<HashMap<ContextId, Vec<Mark>>>);

#[derive(Clone, Copy, PartialEq)]
struct Mark {
    position: Position,
    /// When that event was recorded, which differs in a context that was deleted and created again.
    recorded: Timestamp,
    /// The latest time up to and including that event.
    latest: i64,
}

impl TimeIndex {
    /// Returns the position of that event, or `head` if there is none before it.
    pub(super) async fn first_since(&self, log: &Log, instant: i64, head: Position) -> Result<Position, Status> {
        let mut last = self.mark_before(log, instant).await?;
        let (from, mut latest) = last.map_or((Position(0), i64::MIN), |mark| (mark.position.next(), mark.latest));
        let mut events = log.with_stubs(local(Read { from, to: Some(head), ..Read::default() })).await?;
        while let Some(stored) = events.try_next().await? {
            latest = latest.max(timestamp(&stored));
            if latest >= instant {
                return Ok(stored.position);
            }
            if stored.position.0.is_multiple_of(MARK_EVENTS) {
                let mark = Mark { position: stored.position, recorded: stored.recorded, latest };
                let mut contexts = self.0.lock();
                let marks = contexts.entry(log.0.context()).or_default();
                if marks.last() == last.replace(mark).as_ref() {
                    marks.push(mark);
                }
            }
        }
        Ok(head)
    }

    /// Returns the last mark up to which all events are earlier than the instant.
    async fn mark_before(&self, log: &Log, instant: i64) -> Result<Option<Mark>, Status> {
        let find = |marks: &Vec<Mark>| {
            let earlier = &marks[..marks.partition_point(|mark| mark.latest < instant)];
            Some((*marks.first()?, earlier.last().copied()))
        };
        let Some((first, found)) = self.0.lock().get(&log.0.context()).and_then(find) else { return Ok(None) };
        if log.at(first.position).await?.is_some_and(|stored| stored.recorded == first.recorded) {
            return Ok(found);
        }
        self.0.lock().remove(&log.0.context());
        Ok(None)
    }
}
