//! The processors whose handler is a hidden subcommand of this program.

use evener::{ContextId, Criteria, OnError, Sequencing};
use evener_core::{
    backoff::Backoff,
    processor::{Definition, Handler, Start},
};

/// Returns the definition of a processor for which each node runs `command`.
pub(crate) fn exec_definition(name: &str, command: String, segments: u32, criteria: Criteria) -> Definition {
    Definition {
        name: name.into(),
        context: ContextId::DEFAULT,
        handler: Handler::Exec(command),
        segments,
        start: Start::Beginning,
        criteria,
        sequencing: Sequencing::KeyElseStream,
        on_error: OnError::SetAside,
        backoff: Backoff::default(),
        concurrency: 1,
    }
}
