//! Samples of [`Compaction`], with every field and every change.

use evener_core::{
    common::{ContextId, LogIndex, NodeId, Position, ProcessorId, Timestamp},
    erasure::compaction::{
        BaselineLocation, Compacted, Compaction, CompactionChange, Floor, Floors, Quote, Quoted, Step,
    },
    events::DataKind,
    processor::dead_letter::Payload,
};

fn floors(position: u64) -> Floors {
    let (first_entry, last_entry) = (LogIndex(3), LogIndex(4));
    [(ContextId(2), Floor { position: Position(position), first_entry, last_entry, recorded: Timestamp(5) })].into()
}

pub(crate) fn state() -> Compaction {
    let baseline = |at| BaselineLocation { at: LogIndex(at), end: LogIndex(at + 2) };
    Compaction {
        contexts: [ContextId(2)].into(),
        floors: floors(7),
        dropped_at: LogIndex(20),
        step: Step::Written(baseline(21), 8),
        compacted: Compacted { from: LogIndex(3), baseline: baseline(10), floors: floors(6) },
        ready: [(NodeId(1), LogIndex(10))].into(),
    }
}

pub(crate) fn changes() -> Vec<CompactionChange> {
    let (at, quote) = (LogIndex(9), |content| Quote { processor: ProcessorId(1), position: Position(2), content });
    let edit = Payload { kind: DataKind::Json, data: b"\"an edited secret\"".into() };
    vec![
        CompactionChange::Seal,
        CompactionChange::DropStubs(ContextId(2), true),
        CompactionChange::Drop(floors(6)),
        CompactionChange::Quotes(at, vec![quote(Quoted::Cause("secret".into())), quote(Quoted::Edit(edit))]),
        CompactionChange::Part(at, vec![1, 2]),
        CompactionChange::Written(at, 3),
        CompactionChange::Ready(NodeId(1), at),
        CompactionChange::Compact(at, vec![LogIndex(4)]),
    ]
}
