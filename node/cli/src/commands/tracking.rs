//! `evener tracking`

use super::Server;
use evener::{engine::ask, error::ApiError, internal::timers::context_of};

/// Show how far a source has been processed, as recorded by appends
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The name of the source
    source: String,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    server: Server,
}

impl Args {
    /// Shows the recorded position.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let Self { source, context, server } = self;
        let request = ask::Tracked(context_of(context.as_ref()), source);
        let tracked = server.get("failed to read the position of a source", request)?;
        server.format().show(&tracked, || match tracked.position {
            Some(position) => format!("{position}\n"),
            None => "no position is recorded in this context; name another one with --context\n".to_owned(),
        })
    }
}
