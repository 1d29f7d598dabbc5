//! Finds where the search for a time begins, in a log whose time was reset.

use evener_core::{id::LogIndex, time::Timestamp};
use evener_store::{Disk, OpenError, verify::verify_log};

use super::replay::Replay;

/// Returns the entry after the last reset to `time` or earlier. All entries before it precede that time, whatever they
/// are stamped with.
pub(super) fn search_start(source: &dyn Disk, chunk_bytes: u64, time: Timestamp) -> Result<LogIndex, OpenError> {
    let replay = Replay::default();
    verify_log(source, chunk_bytes, &mut |_, frame| replay.apply(frame).map(Some))?;
    let resets = replay.state().time_resets().0;
    Ok(resets.iter().rfind(|reset| reset.to <= time).map_or(LogIndex(0), |reset| reset.index.next()))
}
