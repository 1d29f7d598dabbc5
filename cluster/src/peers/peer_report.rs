//! The answer to [`Kind::ENTRIES`](crate::net::message::Kind::ENTRIES): what a member knows of the asker, and its own
//! election status.
//!
//! ```text
//!  0         8        12
//!  +---------+--------+------------------------+------ - -
//!  | entries | length | the responder, a message | later versions
//!  +---------+--------+------------------------+------ - -
//!   u64 LE    u32 LE
//! ```

use bytes::{Buf, Bytes};
use evener_core::{
    common::{ClusterId, NodeId, Term},
    membership::election::{ElectionStatus, guard::Held},
};
use evener_store::encoding::codec::{decode_message, encode_message};
use serde::{Deserialize, Serialize};

/// What a member answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerReport {
    /// The most entries that the asker has reported to hold; 0 if that is not known.
    pub entries: u64,
    pub responder: Responder,
}

/// The member that answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Responder {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The latest term that the asker has reported to have voted in.
    pub askers_term: Term,
    pub election_status: ElectionStatus,
}

impl PeerReport {
    /// Returns what the asker has reported to hold.
    pub(crate) fn reported(&self) -> Held {
        Held { entries: self.entries, term: self.responder.askers_term }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let responder = encode_message(&self.responder).expect("an election status is shorter than a message");
        let length = u32::try_from(responder.len()).expect("a message has a limit");
        [&self.entries.to_le_bytes()[..], &length.to_le_bytes(), &responder].concat().into()
    }

    /// Decodes an answer; returns `None` if the bytes are malformed.
    pub(crate) fn decode(mut from: &[u8]) -> Option<Self> {
        let entries = from.try_get_u64_le().ok()?;
        let length = from.try_get_u32_le().ok()? as usize;
        Some(Self { entries, responder: decode_message(from.get(..length)?).ok()? })
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn sample() -> Self {
        use evener_core::common::LogIndex;
        let election_status = ElectionStatus {
            end: Some((Term(5), LogIndex(6))),
            committed: Some(LogIndex(7)),
            vote: (Term(8), NodeId(9)),
            quorums: vec![[NodeId(10), NodeId(11)].into()],
            has_lost_tail: false,
            may_campaign: true,
        };
        let cluster = ClusterId(uuid::Uuid::from_u128(2));
        Self { entries: 1, responder: Responder { cluster, node: NodeId(3), askers_term: Term(4), election_status } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_the_documented_layout_and_a_longer_one_can_be_decoded() {
        let (entries, cluster) = ([1, 0, 0, 0, 0, 0, 0, 0], [&[16], &2_u128.to_be_bytes()[..]].concat());
        let golden =
            [&entries[..], &[32, 0, 0, 0], &cluster, &[3, 4, 1, 5, 6, 1, 7, 8, 9, 1, 2, 10, 11, 0, 1]].concat();
        assert_eq!(PeerReport::sample().encode()[..], golden);
        assert_eq!(PeerReport::decode(&[&golden[..], &[9]].concat()), Some(PeerReport::sample()));
        assert_eq!(PeerReport::decode(&entries), None);
        assert_eq!(PeerReport::decode(&golden[..golden.len() - 1]), None);
    }
}
