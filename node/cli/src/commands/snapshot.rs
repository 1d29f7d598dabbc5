//! `evener snapshot`

use std::path::PathBuf;

use evener_core::{common::Position, events::DataKind};

use super::{
    Server,
    append::json_data,
    args::{name, number},
};
use evener::{
    engine::{SaveSnapshot, ask},
    error::ApiError,
    internal::timers::context_of,
};

/// Save a snapshot of a stream: the state that was derived from its events
///
/// `evener read --stream STREAM --snapshot NAME` begins with the snapshot that includes the most events (of equal ones,
/// the last saved), and returns only the events after it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\nevener snapshot account-7 --name account.v1 --position 41 --data '{\"cents\": 100}'")]
pub(super) struct Args {
    /// The stream
    #[arg(value_parser = name())]
    stream: String,
    /// The name of the snapshot: it includes the version of the data, such as account.v1
    #[arg(long, value_name = "NAME", value_parser = name())]
    name: String,
    /// The position of the last event of the stream that the snapshot includes
    #[arg(long, value_name = "POSITION", value_parser = number::<u64>)]
    position: u64,
    /// The derived state, as JSON
    #[arg(long, value_name = "JSON", required_unless_present = "data_file", conflicts_with = "data_file")]
    data: Option<String>,
    /// A file that holds the data, as JSON (- for stdin)
    #[arg(long, value_name = "FILE")]
    data_file: Option<PathBuf>,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    server: Server,
}

impl Args {
    /// Saves the snapshot.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let data = json_data(self.data.as_ref(), self.data_file.as_ref())?.unwrap_or_default();
        let request = ask::SaveSnapshot(SaveSnapshot {
            context: context_of(self.context.as_ref()),
            stream: self.stream,
            name: self.name,
            position: Position(self.position),
            data_kind: DataKind::Json,
            data,
            shape: String::new(),
        });
        let saved = self.server.get("failed to save a snapshot", request)?;
        self.server
            .format()
            .show_done(&saved, || format!("saved {} of {} at revision {}\n", saved.name, saved.stream, saved.revision))
    }
}
