//! `evener timeline`

use evener::{
    engine::{ShowTimeline, TimelineEntry},
    error::ApiError,
};

use super::{
    Server,
    args::{name, number_from_1},
    output::{ago, wrapped},
};
use crate::activity::words::happened;

/// List what has happened to the members and the segments, newest first
///
/// It has joins, crashes, elections, moves of segments with their reasons, trials of failing nodes and workers, splits,
/// merges, and operators' changes. The cluster stores the latest 1,024 entries (`timeline_max`).
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Only the entries of this processor, and those of the members
    #[arg(value_name = "PROCESSOR", value_parser = name())]
    processor: Option<String>,
    /// Maximum number of entries [default: 100]
    #[arg(long, value_name = "N", value_parser = number_from_1::<u64>)]
    limit: Option<u64>,
    #[command(flatten)]
    server: Server,
}

impl Args {
    /// Shows the timeline.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let mut request = ShowTimeline::default();
        (request.processor, request.limit) = (self.processor, self.limit);
        let entries = self.server.get("failed to read the timeline", request)?;
        self.server.format().show(&entries, || text(&entries))
    }
}

fn text(entries: &[TimelineEntry]) -> String {
    if entries.is_empty() {
        return "the timeline is empty\n".into();
    }
    let line = |it: &TimelineEntry| {
        let processor = it.processor.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
        format!("{:<11} {processor}{}\n", ago(&it.time), happened(it))
    };
    wrapped(&entries.iter().map(line).collect::<String>())
}
