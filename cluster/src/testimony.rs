//! The answer to [`Kind::ENTRIES`](crate::message::Kind::ENTRIES): what a member knows of the asker, and its own
//! standing in an election.
//!
//! ```text
//!  0         8        12
//!  +---------+--------+------------------------+------ - -
//!  | entries | length | the witness, a message | later versions
//!  +---------+--------+------------------------+------ - -
//!   u64 LE    u32 LE
//! ```
//!
//! Older versions send and read only the first field.

use bytes::{Buf, Bytes};
use evener_core::{
    election::{Standing, guard::Held},
    id::{ClusterId, NodeId, Term},
};
use evener_store::codec::{decode_message, encode_message};
use serde::{Deserialize, Serialize};

/// What a member answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Testimony {
    /// The most entries that the asker has reported to hold; 0 if that is not known.
    pub entries: u64,
    /// `None` from an older version.
    pub witness: Option<Witness>,
}

/// The member that answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Witness {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The latest term that the asker has reported to have voted in.
    pub askers_term: Term,
    pub standing: Standing,
}

impl Testimony {
    /// Returns what the asker has reported to hold.
    pub(crate) fn reported(&self) -> Held {
        Held { entries: self.entries, term: self.witness.as_ref().map_or(Term(0), |witness| witness.askers_term) }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut to = self.entries.to_le_bytes().to_vec();
        if let Some(witness) = self.witness.as_ref().and_then(|witness| encode_message(witness).ok()) {
            to.extend(u32::try_from(witness.len()).expect("a message has a limit").to_le_bytes());
            to.extend(witness);
        }
        to.into()
    }

    /// Decodes an answer; returns `None` if the bytes are malformed.
    pub(crate) fn decode(mut from: &[u8]) -> Option<Self> {
        let entries = from.try_get_u64_le().ok()?;
        if from.is_empty() {
            return Some(Self { entries, witness: None });
        }
        let length = from.try_get_u32_le().ok()? as usize;
        Some(Self { entries, witness: Some(decode_message(from.get(..length)?).ok()?) })
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn sample() -> Self {
        use evener_core::id::LogIndex;
        let standing = Standing {
            end: Some((Term(5), LogIndex(6))),
            committed: Some(LogIndex(7)),
            vote: (Term(8), NodeId(9)),
            quorums: vec![[NodeId(10), NodeId(11)].into()],
            may_campaign: true,
        };
        let cluster = ClusterId(uuid::Uuid::from_u128(2));
        Self { entries: 1, witness: Some(Witness { cluster, node: NodeId(3), askers_term: Term(4), standing }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_testimony_has_the_documented_layout_and_shorter_and_longer_ones_can_be_decoded() {
        let (entries, cluster) = ([1, 0, 0, 0, 0, 0, 0, 0], [&[16], &2_u128.to_be_bytes()[..]].concat());
        let golden = [&entries[..], &[31, 0, 0, 0], &cluster, &[3, 4, 1, 5, 6, 1, 7, 8, 9, 1, 2, 10, 11, 1]].concat();
        assert_eq!(Testimony::sample().encode()[..], golden);
        assert_eq!(Testimony::decode(&[&golden[..], &[9]].concat()), Some(Testimony::sample()));
        assert_eq!(Testimony::decode(&entries), Some(Testimony { entries: 1, witness: None }));
        assert_eq!(Testimony::decode(&golden[..golden.len() - 1]), None);
    }
}
