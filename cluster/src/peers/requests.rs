//! The requests between nodes other than Raft's, and their answers, encoded by the store's codec. A change to any of
//! these is a change of the protocol's version.

use evener_core::{
    command::Admit,
    common::{ClusterId, LogIndex, NodeId},
    membership::member::Member,
};
use serde::{Deserialize, Serialize};

use crate::error::StartRefusal;

/// The identity of the answering node, also for unidentified peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeInfo {
    /// Its cluster; `None` before it has created or joined one.
    pub cluster: Option<ClusterId>,
    /// Its number.
    pub node: Option<NodeId>,
    /// Its name.
    pub name: String,
    /// The leader, as far as it knows.
    pub leader: Option<NodeId>,
    /// All members. Before there is a cluster: the node itself, if it will create one.
    pub members: Vec<Member>,
}

/// A request to become a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Join {
    /// The joining node.
    pub admit: Admit,
    /// The only cluster that it wants to join.
    pub cluster: Option<ClusterId>,
}

/// The answer to [`Join`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Joined {
    /// The node is a member now.
    Admitted {
        /// The cluster.
        cluster: ClusterId,
        /// Its number.
        node: NodeId,
        /// The cluster's constant: bytes of a chunk.
        chunk_bytes: u64,
        /// All members.
        members: Vec<Member>,
    },
    /// Not now; the node may try again.
    Retry(String),
    /// Refused.
    Refused {
        /// The reason.
        reason: StartRefusal,
        /// A description for users, with the remedy.
        message: String,
    },
}

/// The index up to which a node must have applied the log for a linearizable read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadAt {
    /// Up to this index.
    Index(LogIndex),
    /// Another node is the leader, or there is none yet, or the index could not be determined.
    NotLeader,
}

/// A request to the leader to transfer leadership to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransferLeadership {
    /// The next leader.
    pub to: NodeId,
}

/// A request for a part of the log, as files. The answer is a [`LogPart`](crate::catch_up::log_copy::LogPart).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReadLog {
    /// The chunk.
    pub chunk: LogIndex,
    /// The offset in its file.
    pub offset: u64,
    /// The last entry of the log to copy, as in an earlier answer; `None` for everything that is committed now.
    pub last: Option<LogIndex>,
}

/// A request for a part of a file that is [derived](evener_store::rebuild::derived) from the log. The answer is its
/// bytes: none at the end of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReadDerived {
    /// Its name in the data directory.
    pub file: String,
    /// The offset in it.
    pub offset: u64,
}

#[cfg(test)]
mod tests {
    use std::io;

    use crate::{
        fuzz::{message_samples, read_and_written},
        net::handshake::PROTOCOL_VERSION,
    };

    /// Nodes of one protocol version read each other's messages: what was once sent is still read and written alike.
    #[test]
    fn golden_messages_of_this_protocol_version() {
        const GOLDEN: &[(u16, &str)] = &[(2, include_str!("requests/golden-2.txt"))];
        let changed = "a message between nodes has changed: raise PROTOCOL_VERSION in net/handshake.rs, and \
                       add cluster/src/peers/requests/golden-VERSION.txt, which EVENER_GOLDEN=1 writes";
        let added = "a message between nodes is new: raise PROTOCOL_VERSION as for a changed one; or, if no older node \
                     receives it because of a feature level, add it to the file with EVENER_GOLDEN=1";
        let hex = |message: &Vec<u8>| message.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"));
        let samples = message_samples();
        for message in &samples {
            assert_eq!(read_and_written(message), *message);
        }
        let golden = GOLDEN.iter().find(|(version, _)| *version == PROTOCOL_VERSION).map_or("", |(_, golden)| golden);
        let new: String = samples.iter().map(hex).filter(|line| !golden.lines().any(|known| known == line)).fold(
            String::new(),
            |mut lines, line| {
                lines += &line;
                lines.push('\n');
                lines
            },
        );
        if std::env::var_os("EVENER_GOLDEN").is_some() {
            let path = format!("{}/src/peers/requests/golden-{PROTOCOL_VERSION}.txt", env!("CARGO_MANIFEST_DIR"));
            let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
            file.and_then(|mut file| io::Write::write_all(&mut file, new.as_bytes())).unwrap();
        }
        assert!(!golden.is_empty(), "{changed}");
        for line in golden.lines() {
            let byte = |at: usize| u8::from_str_radix(&line[at..at + 2], 16).unwrap();
            let message: Vec<u8> = (0..line.len()).step_by(2).map(byte).collect();
            assert_eq!(hex(&read_and_written(&message)), line, "{changed}");
        }
        assert!(new.is_empty(), "{added}:\n{new}");
    }
}
