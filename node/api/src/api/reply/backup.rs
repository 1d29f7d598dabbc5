//! The answer to a request for a part of the log.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A part of a chunk of the log, for a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct BackupPart {
    /// The id of the cluster.
    pub cluster: Uuid,
    /// The size of its chunks.
    pub chunk_bytes: u64,
    /// The point in time that the backup captures; only in its first part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<Cut>,
    /// The first entry of the chunk.
    pub chunk: u64,
    /// The offset of the first byte in the chunk's file.
    pub offset: u64,
    /// The end of the chunk's bytes that belong to the backup.
    pub end: u64,
    /// Whether the chunk is sealed at `end`: it never changes again.
    pub sealed: bool,
    /// The next chunk that belongs to the backup; `None` after the last one.
    pub next: Option<u64>,
    /// The result of the chunk's verification, if it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<VerifiedChunk>,
    /// The result of verifying the other files, if that was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub others: Option<VerifiedFiles>,
    /// The bytes; none at the end of the chunk.
    #[serde(skip)]
    pub bytes: Bytes,
}

/// The result of verifying a chunk of a running node's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct VerifiedChunk {
    /// The XXH3-128 of its bytes up to `end`: the same on every node.
    pub hash: String,
    /// What is damaged, if anything is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

/// The result of verifying some of a running node's files that are not chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct VerifiedFiles {
    /// The names of those that were damaged, and have been written again.
    pub repaired: Vec<String>,
    /// The offset of the next request; `None` if all are verified.
    pub next: Option<u64>,
}

/// A moment of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Cut {
    /// The last entry of the log.
    pub entry: u64,
    /// When the log recorded it, in RFC 3339.
    pub recorded: String,
    /// The position of the next event of each context, by its name.
    pub heads: BTreeMap<String, u64>,
    /// The feature level that a build must understand to apply the log.
    pub level: u16,
}

/// What the erasures up to the last entry of a backup have rewritten.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrites {
    /// Whether the files of the node may still have bytes that they erase.
    pub is_pending: bool,
    /// Whether its chunks may differ from those of others because of a compaction.
    #[serde(default)]
    pub is_compacting: bool,
    /// The chunks with blanks or padding, each with the hashes in the footers of its current versions.
    pub chunks: BTreeMap<u64, Vec<String>>,
}
