//! `evener tracking`

use super::Server;
use evener::{
    engine::{Reply, Request},
    error::ApiError,
};
use evener_core::{context, id::ContextId};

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
        let context = context.as_deref().map_or(ContextId::DEFAULT, context::of);
        let request = Request::Tracked(context, source);
        let Reply::Tracked(tracked) = server.ask("failed to read the position of a source", request)? else {
            unreachable!("this request is answered with a position");
        };
        server.format().show(&tracked, || match tracked.position {
            Some(position) => format!("{position}\n"),
            None => "no position is recorded in this context; name another one with --context\n".to_owned(),
        })
    }
}
