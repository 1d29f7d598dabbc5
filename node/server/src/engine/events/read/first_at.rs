//! Finds the position that corresponds to a time.

use evener_core::{
    common::{ContextId, Position, Timestamp},
    erasure::retention::TimeResets,
};
use evener_store::{
    EventReader,
    events::{Query, ReadError},
};

/// Finds the first event at `time` or later by binary search.
pub(in crate::engine) fn first_at(
    events: &EventReader,
    resets: &TimeResets,
    context: ContextId,
    time: Timestamp,
) -> Result<Position, ReadError> {
    let (mut low, mut high) = (Position(0), events.head(context));
    while low < high {
        let middle = Position(low.0 + (high.0 - low.0) / 2);
        let page = events.read(&Query { from: middle, to: Some(middle.next()), ..Query::all(context) })?;
        let dropped = events.dropped(context, middle);
        if page
            .events
            .first()
            .or(dropped.as_ref())
            .is_none_or(|stored| resets.ordered(context, middle, stored.recorded) < time)
        {
            low = middle.next();
        } else {
            high = middle;
        }
    }
    Ok(low)
}
