//! `evener processor handling`

use evener::{
    engine::{Handling, ShowHandling},
    error::ApiError,
};

use crate::commands::{Server, output::table};

/// Show whether each processor has handled an event
///
/// `passed` means that the event was handled or skipped, or precedes the processor's start.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Args {
    /// Position of the event
    position: u64,
    /// Context of the event and the processors [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    server: Server,
}

impl Args {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let mut request = ShowHandling::default();
        (request.position, request.context) = (self.position, self.context);
        let all = self.server.get("failed to look up the event", request)?;
        let row = |it: Handling| {
            let component = it.component.map(|name| format!(" ({name})")).unwrap_or_default();
            let segment = it.segment.map(|id| id.to_string()).unwrap_or_default();
            [
                it.processor + &component,
                it.state,
                segment,
                it.sequence.unwrap_or_default(),
                it.cause.or(it.outcome).unwrap_or_default(),
            ]
        };
        let columns = ["processor", "state", "segment", "sequence", "detail"];
        self.server.format().show(&all, || table(columns, all.iter().cloned().map(row)))
    }
}
