//! Finds where the search for a time begins, in a log whose time was reset.

use evener_core::common::{LogIndex, Timestamp};
use evener_store::{Disk, OpenError, recovery::verify::verify_log, state::baseline::Baseline};

use super::replay::Replay;

/// Returns the entry after the last reset to `time` or earlier. All entries before it precede that time, whatever they
/// are stamped with.
pub(super) fn search_start(source: &dyn Disk, chunk_bytes: u64, time: Timestamp) -> Result<LogIndex, OpenError> {
    let replay = Baseline::find(source, chunk_bytes, |_| false).and_then(Replay::after);
    let replay = replay.map_err(OpenError::io("read the baseline of the log"))?;
    verify_log(source, chunk_bytes, replay.replaced.clone(), &mut |_, frame| replay.apply(frame).map(Some))?;
    let resets = replay.state().time_resets().0;
    Ok(resets.iter().rfind(|reset| reset.to <= time).map_or(LogIndex(0), |reset| reset.index.next()))
}
