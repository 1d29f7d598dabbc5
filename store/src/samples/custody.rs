//! Samples of the custody of the archive.

use evener_core::{
    erasure::{
        ChunkCopies,
        custody::{Custody, CustodyChange, Examination, Fence, ObjectId, Unrecorded},
    },
    id::{ContextId, LogIndex, NodeId, Term},
};

use super::chunk_record;

pub(super) const ID: ObjectId = ObjectId { chunk: LogIndex(1), round: LogIndex(2), upload: 3 };
const FENCE: Fence = Fence { number: 4, nonce: 5 };

fn copies() -> ChunkCopies {
    ChunkCopies { refused: [ContextId(6)].into(), ..ChunkCopies::from(&chunk_record()) }
}

pub(crate) fn state() -> Custody {
    use Unrecorded::{Announced, Deleted, Foreign, Inherited, Obsolete};
    let all = [Announced, Inherited, Obsolete(LogIndex(7)), Deleted(LogIndex(8)), Foreign];
    Custody {
        fences: vec![FENCE],
        term: Term(9),
        overruled: 10,
        directories: [(NodeId(1), 11)].into(),
        unrecorded: (1..).map(|upload| ObjectId { upload, ..ID }).zip(all).collect(),
        damaged: [ID.chunk].into(),
        awaited: [(ID.chunk, ID.round)].into(),
        copies: [(ID.chunk, copies())].into(),
    }
}

pub(crate) fn changes() -> Vec<CustodyChange> {
    let found = Examination { chunk: ID.chunk, round: ID.round, record: Some(chunk_record()), copies: Some(copies()) };
    vec![
        CustodyChange::Fence(FENCE, Term(9)),
        CustodyChange::Directory(NodeId(1), 11),
        CustodyChange::Announce(ID),
        CustodyChange::Examined(found),
        CustodyChange::Inherit(vec![ID]),
        CustodyChange::Deleted(vec![ID]),
        CustodyChange::Damaged(vec![ID]),
        CustodyChange::Intact(ID),
        CustodyChange::Foreign(vec![ID]),
        CustodyChange::Adopt(10),
    ]
}
