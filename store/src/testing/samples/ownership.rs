//! Samples of the ownership of the archive.

use evener_core::{
    common::{ContextId, LogIndex, NodeId, Term},
    erasure::{
        ChunkCopies,
        ownership::{Examination, Fence, ObjectId, Ownership, OwnershipChange, Unrecorded},
    },
};

use super::chunk_record;

pub(super) const ID: ObjectId = ObjectId { chunk: LogIndex(1), round: LogIndex(2), upload: 3 };
const FENCE: Fence = Fence { number: 4, nonce: 5 };

fn copies() -> ChunkCopies {
    ChunkCopies { refused: [ContextId(6)].into(), ..ChunkCopies::from(&chunk_record()) }
}

pub(crate) fn state() -> Ownership {
    use Unrecorded::{Announced, Deleted, Foreign, Inherited, Obsolete};
    let all = [Announced, Inherited, Obsolete(LogIndex(7)), Deleted(LogIndex(8)), Foreign];
    Ownership {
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

pub(crate) fn changes() -> Vec<OwnershipChange> {
    let found = Examination { chunk: ID.chunk, round: ID.round, record: Some(chunk_record()), copies: Some(copies()) };
    vec![
        OwnershipChange::Fence(FENCE, Term(9)),
        OwnershipChange::Directory(NodeId(1), 11),
        OwnershipChange::Announce(ID),
        OwnershipChange::Examined(found),
        OwnershipChange::Inherit(vec![ID]),
        OwnershipChange::Deleted(vec![ID]),
        OwnershipChange::Damaged(vec![ID]),
        OwnershipChange::Intact(ID),
        OwnershipChange::Foreign(vec![ID]),
        OwnershipChange::Adopt(10),
    ]
}
