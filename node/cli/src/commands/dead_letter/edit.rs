//! `evener dead-letter edit`: gives handlers another payload for an event that is set aside.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use evener_core::{
    events::DataKind,
    processor::dead_letter::{Payload, SequenceKey},
};

use super::{component_id, listed};
use crate::commands::{
    append::json_data,
    args::{ChangeArgs, Server, name, number},
    block_on,
};
use evener::{DeadLetterEdit, Position, codes, engine::What, error::ApiError};

/// The arguments of `edit`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("payload").required(true).args(["data", "data_file", "original"])))]
pub(in crate::commands) struct Edit {
    /// Name of the processor
    #[arg(value_parser = name())]
    name: String,
    /// Name of the sequence as shown by `list`; '' for the sequence of events without a subject
    #[arg(long)]
    sequence: String,
    /// Component that set the sequence aside, if several have
    #[arg(long, value_name = "NAME")]
    component: Option<String>,
    /// Position of the event [default: the failing event of the sequence]
    #[arg(long, value_name = "POSITION", value_parser = number::<u64>)]
    position: Option<u64>,
    /// The new payload, as JSON
    #[arg(long, value_name = "JSON")]
    data: Option<String>,
    /// A file that holds the new payload, as JSON (- for stdin)
    #[arg(long, value_name = "FILE")]
    data_file: Option<PathBuf>,
    /// Undo an edit: handlers receive the original payload again
    #[arg(long)]
    original: bool,
    #[command(flatten)]
    changing: ChangeArgs,
}

impl Edit {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let Self { name, sequence, component, position, data, data_file, original: _, changing } = self;
        let data = json_data(data.as_ref(), data_file.as_ref())?;
        let action = format!("edit sequence '{sequence}' of {name}");
        if component.is_none() {
            check_is_one(&changing.server, &name, &sequence)?;
        }
        let component = component_id(&changing.server, &name, component.as_deref())?;
        let edit = DeadLetterEdit {
            sequence: SequenceKey { component, name: sequence },
            position: position.map(Position),
            payload: data.map(|data| Payload { kind: DataKind::Json, data }),
        };
        changing.change(&action, What::Edit(name, edit))
    }
}

/// Refuses a sequence that several components have set aside: an edit changes the event for one of them.
fn check_is_one(server: &Server, processor: &str, sequence: &str) -> Result<(), ApiError> {
    let client = server.client()?;
    // The edit itself reports a processor that does not exist.
    let Ok(dead_letters) = block_on(listed(&client, processor, Some(sequence))) else { return Ok(()) };
    let components: Vec<&str> =
        dead_letters.iter().filter_map(|dead_letter| Some(dead_letter.component.as_ref()?.name.as_str())).collect();
    if components.len() < 2 {
        return Ok(());
    }
    let message = format!("the components {} of {processor} have set '{sequence}' aside", components.join(" and "));
    Err(ApiError::new(&codes::INVALID_CHANGE, message).hint("name the one whose event is edited: --component NAME"))
}
