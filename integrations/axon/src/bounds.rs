//! Bounds on what the host keeps for its clients' streams.

use tonic::Status;

/// The part of a reported text that is kept.
pub(crate) const TEXT_CHARS_MAX: usize = 256;
/// The most control streams, and the most handlers on each bus: two for each connection.
const CLIENT_STREAMS_MAX: usize = 2_048;

pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

/// Checks that another stream may be opened beside so many of its kind.
pub(crate) fn check_streams(open: usize) -> Result<(), Status> {
    if open < CLIENT_STREAMS_MAX {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!("{CLIENT_STREAMS_MAX} clients are connected (client_streams_max)")))
}
