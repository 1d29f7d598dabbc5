//! The state and the changes of retention, with every field and variant.

use evener_core::{
    common::{ContextId, LogIndex, Position, Timestamp},
    erasure::retention::{Ages, Confirmation, Mark, Reader, Retention, RetentionChange, TimeReset, TimeResets},
};

const CONTEXT: ContextId = ContextId(3);
const MARK: Mark = Mark { before: LogIndex(4), age_ms: 5 };
const CONFIRMATION: Confirmation = Confirmation { before: LogIndex(6), time: Timestamp(7) };

fn reader() -> Reader {
    Reader { application: "shop".into(), context: CONTEXT, token: Position(8) }
}

pub(crate) fn state() -> Retention {
    let mut ages = Ages::default();
    ages.advance(0, [MARK]);
    let reset = TimeReset { index: LogIndex(9), to: Timestamp(10), heads: [(CONTEXT, Position(11))].into() };
    Retention {
        measured: LogIndex(12),
        ages,
        confirmed: [(CONTEXT, CONFIRMATION)].into(),
        held: [CONTEXT].into(),
        readers: [("axon:a+1".into(), reader())].into(),
        resetting: Some(Timestamp(13)),
        resets: TimeResets(vec![reset]),
    }
}

pub(crate) fn changes() -> Vec<RetentionChange> {
    vec![
        RetentionChange::Measure { since: LogIndex(1), passed_ms: 2, marks: vec![MARK] },
        RetentionChange::Confirm(vec![CONTEXT], CONFIRMATION),
        RetentionChange::Hold,
        RetentionChange::Readers(vec![("axon:a+1".into(), Some(reader())), ("axon:b+2".into(), None)]),
        RetentionChange::BeginTimeReset(Timestamp(3)),
        RetentionChange::EndTimeReset,
    ]
}
