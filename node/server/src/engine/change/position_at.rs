//! Finds the position that corresponds to a time.

use evener_cluster::SearchPhase;
use evener_core::common::{ContextId, Position, Timestamp};

use crate::{
    codes,
    engine::{events::read::first_at, local::Engine},
    error::ApiError,
    text::describe::time_text,
};

/// Returns the position of the first event that was recorded at `time` or later; the head if all were recorded before.
///
/// # Errors
///
/// The time lies in the future, or the log cannot be read.
pub(super) async fn position_at(engine: &Engine, context: ContextId, time: Timestamp) -> Result<Position, ApiError> {
    // The log's time may be ahead of the wall clock, and the time of each of its events is past.
    if time > engine.cluster().log_time() {
        let message = format!("{} is a time in the future", time_text(time));
        let hint = "`head` is the position of the next event";
        return Err(ApiError::new(&codes::INVALID_CHANGE, message).hint(hint));
    }
    // A node that lags behind would find an earlier position.
    engine.cluster().barrier().await.map_err(|error| engine.api_error(error))?;
    let resets = engine.cluster().time_resets();
    engine.search_events(SearchPhase::Start, move |events| first_at(events, &resets, context, time)).await
}
