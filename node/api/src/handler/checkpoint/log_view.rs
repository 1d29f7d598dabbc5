//! A copy of what the log says about a processor. It is taken before the tables are read, so that they must have all
//! that it expects, and so that no entry is applied late because many dead letters are compared.

use evener_core::{
    common::{ClusterId, Epoch, Position, ProcessorId},
    effects::checkpoint::{Expected, Receipts, Restored, SourceLog},
    processor::{Processor, replay::ResetTo},
    state::State,
};

/// See the module.
pub struct LogView {
    /// The processor's state in the log.
    pub processor: Processor,
    /// What the log expects the database to hold.
    pub expected: Option<Expected>,
    /// Whether a reset may be changing the tables.
    pub is_resetting: bool,
    /// Whether a pending reset delivers all events again.
    pub(super) is_rebuilding: bool,
    /// The next epoch that the log issues.
    pub next_epoch: Epoch,
    cluster: ClusterId,
    restores: Vec<Restored>,
    head: Position,
}

impl LogView {
    /// Returns the view with the receipts that the log may lack; `None` if the processor was deleted.
    #[must_use]
    pub fn of(state: &State, id: ProcessorId, unsent: &Receipts) -> Option<Self> {
        let (processor, mut expected) = (state.processors.get(&id)?.clone(), state.databases.get(&id).cloned());
        // The state of a store in PostgreSQL or MongoDB takes none.
        if state.takes_receipts() && !unsent.is_empty() {
            expected.get_or_insert_default().add(&processor, unsent);
        }
        let reset = state.resets.get(&id).and_then(|pending| pending.resets.last());
        Some(Self {
            is_rebuilding: reset.is_some_and(|reset| matches!(reset.to, ResetTo::Beginning | ResetTo::At(Position(0)))),
            is_resetting: processor.is_preparing() || state.resets.contains_key(&id),
            head: state.head(processor.definition.context),
            processor,
            expected,
            next_epoch: state.issued.epoch.next(),
            cluster: state.cluster,
            restores: state.restores.clone(),
        })
    }

    /// Returns the log with which rows are compared.
    #[must_use]
    pub fn source_log(&self) -> SourceLog<'_> {
        SourceLog { cluster: self.cluster, restores: &self.restores, expected: self.expected.as_ref(), head: self.head }
    }
}
