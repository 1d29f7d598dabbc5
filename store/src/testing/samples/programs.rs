//! Receipts, declarations and added events.

use evener_core::{
    command::WorkerChange,
    common::{Epoch, Generation, Position, ProcessorId},
    effects::checkpoint::{Expected, Receipts, Repair, Retried},
    events::Criteria,
    processor::{
        OnError,
        declaration::{Declared, Policy},
        replay::Span,
        version::{Added, AddedPhase},
    },
    segment::{Positions, Segment},
    state::State,
};

const PART: Segment = Segment { id: 1, mask: 3 };
const POLICY: Policy = Policy {
    on_error: Some(OnError::Stop),
    first_ms: Some(1),
    max_ms: Some(2),
    attempts: Some(3),
    deadline_ms: Some(4),
};

fn at(position: u64) -> Positions {
    Positions([(PART, Position(position))].into())
}

pub(crate) fn add_to(state: &mut State) {
    let expected = Expected {
        fence: Epoch(1),
        rows: at(2),
        retried: [Retried { position: Position(3), hash: 4, epoch: Epoch(5), after: Position(2), next: Position(6) }]
            .into(),
        has_forgotten: true,
        skipped: [Span { from: Position(7), until: Position(8), part: PART }].into(),
        known_from: at(9),
        replays: at(10),
        resets: vec![(Epoch(11), Position(12))],
        is_accepted: true,
    };
    state.databases.insert(ProcessorId(1), expected);
    state
        .declared
        .insert(ProcessorId(1), Declared { policy: POLICY, types: [(["a".into()].into(), [5].into())].into() });
    let phases = [AddedPhase::Unhandled, AddedPhase::Wanted, AddedPhase::Delivered(Generation(3), at(4))];
    for (id, phase) in (1..).zip(phases) {
        state.added.insert(ProcessorId(id), Added { others: Criteria::types(["a"]), from: at(1), until: at(2), phase });
    }
}

pub(crate) fn changes() -> [WorkerChange; 4] {
    let (id, rows) = (ProcessorId(3), [((Epoch(1), PART), (Position(2), Position(3)))].into());
    let retried = [(Position(3), 4)].into();
    [
        WorkerChange::Receipts(id, Receipts { rows, records: [(Epoch(4), Position(5), 6, Position(2))].into() }),
        WorkerChange::Repair(id, Repair { fence: Epoch(1), rows: at(2), retried, tokens: at(5), forgets: true }),
        WorkerChange::Declare(id, POLICY, ["a".into()].into(), 5),
        WorkerChange::HandleAdded(id),
    ]
}
