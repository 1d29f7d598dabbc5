//! What the log records about who may write to the archive, and what may be deleted there.
//!
//! A copy of a data directory has the same cluster id, and so the same prefix in the bucket. Four rules keep one log
//! from deleting what the other needs:
//!
//! - The log announces every upload before it begins, and deletes only objects that it has announced.
//! - Every new leader, and every deletion, first sets a [`Fence`]: it is recorded in the log, and then created in the
//!   bucket by a conditional write. A log that finds a fence which it has not recorded leaves an objection.
//! - A deletion waits for a grace period after its fence. Any [`Dispute`] cancels it, until an operator decides.
//! - An original that is down cannot object. So the log records the [`Site`] of each member, and a leader at another
//!   one writes nothing. A leader also renews its fence while the log grows, which outdates earlier snapshots.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use super::{ChunkCopies, ChunkRecord};
use crate::common::{ClusterId, FeatureLevel, LogIndex, NodeId, Term};

/// The most fences that the state lists.
pub const FENCES_KEPT: usize = 64;

/// The most deleted objects that the state lists, so that a delayed upload of one is recognized.
pub const DELETED_KEPT: usize = 1_024;

/// The parts of an object's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectId {
    /// The first entry of its chunk.
    pub chunk: LogIndex,
    /// The round whose rules were applied.
    pub round: LogIndex,
    /// Tells it from other uploads of the same chunk and round.
    pub upload: u64,
}

impl ObjectId {
    /// Returns its name in the archive of a cluster.
    #[must_use]
    pub fn name(self, cluster: ClusterId) -> String {
        format!("{}{}-{:016x}.chunk", self.prefix(cluster), self.round, self.upload)
    }

    /// Returns what the names of all objects of its chunk begin with.
    #[must_use]
    pub fn prefix(self, cluster: ClusterId) -> String {
        format!("{cluster}/{:020}-", self.chunk.0)
    }

    /// Returns the id that has this name.
    #[must_use]
    pub fn parse(cluster: ClusterId, name: &str) -> Option<Self> {
        let mut parts = name.rsplit('/').next()?.strip_suffix(".chunk")?.split('-');
        let (chunk, round) = (LogIndex(parts.next()?.parse().ok()?), LogIndex(parts.next()?.parse().ok()?));
        let id = Self { chunk, round, upload: u64::from_str_radix(parts.next()?, 16).ok()? };
        (id.name(cluster) == name).then_some(id)
    }
}

/// What the log knows of an object that no record names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unrecorded {
    /// It is being uploaded, and may be recorded.
    Announced,
    /// It was there before the first fence, so another log may use it. Only a later round makes it obsolete.
    Inherited,
    /// No record can name it since this entry.
    Obsolete(LogIndex),
    /// This entry has recorded its deletion.
    Deleted(LogIndex),
    /// Another log has uploaded it, and an operator knows. It is never deleted.
    Foreign,
}

/// A marker in the bucket. The one with the highest number tells which log has written last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// Its name.
    pub number: u64,
    /// Its content.
    pub nonce: u128,
}

/// Where a member has its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Site {
    /// An id of its data directory that a copy of the files does not have, but a snapshot of the disk does.
    pub directory: u64,
    /// A hash of where the node runs.
    pub place: u32,
}

impl Site {
    /// Returns what the log records at a feature level.
    #[must_use]
    pub fn id(self, level: FeatureLevel) -> u64 {
        if level < FeatureLevel::SAFE_DEFAULTS { self.directory } else { self.directory ^ u64::from(self.place) }
    }

    /// Returns whether the log has recorded this site, at any level.
    fn is(self, known: u64) -> bool {
        known == self.directory || known == self.id(FeatureLevel::SAFE_DEFAULTS)
    }
}

/// The markers in the bucket.
#[derive(Clone, Debug, Default)]
pub struct Markers {
    /// The numbers of the fences.
    pub fences: BTreeSet<u64>,
    /// The content of the last one, unless it is garbled.
    pub nonce: Option<u128>,
    /// The fences to which another log objects, and whether that log was writing when they were set.
    pub objections: Vec<(u64, bool)>,
}

/// Why a log must not delete anything in the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dispute {
    /// The node is not at the [`Site`] that the log knows.
    Copied,
    /// The node's data directory may be a copy of one of an earlier release.
    MaybeCopied,
    /// Another log has set the fence with this number.
    Superseded(u64),
    /// Another log was writing when this one set its fence.
    Occupied,
    /// The bucket has an object that this log has not announced.
    Unannounced(ObjectId),
    /// Another log, which does not write, uses the objects.
    Objected,
}

impl Dispute {
    /// Returns whether uploads continue. They harm no other log, so one that `was_writing` continues.
    #[must_use]
    pub const fn allows_uploads(self, was_writing: bool) -> bool {
        match self {
            Self::Copied | Self::MaybeCopied | Self::Occupied => false,
            Self::Superseded(_) | Self::Unannounced(_) => was_writing,
            Self::Objected => true,
        }
    }
}

/// The replicated state: which log owns the archive, and which objects it has there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The latest fences that this log has set or tried to set, oldest first.
    pub fences: Vec<Fence>,
    /// The term of the last one.
    pub term: Term,
    /// An operator has overruled the markers below this number.
    pub overruled: u64,
    /// See [`OwnershipChange::Directory`].
    pub directories: BTreeMap<NodeId, u64>,
    /// The objects that no record names.
    pub unrecorded: BTreeMap<ObjectId, Unrecorded>,
    /// The chunks whose objects are missing or have wrong bytes.
    pub damaged: BTreeSet<LogIndex>,
    /// The last round that waits for each unexamined chunk.
    pub awaited: BTreeMap<LogIndex, LogIndex>,
    /// The copies in the examined chunks.
    pub copies: BTreeMap<LogIndex, ChunkCopies>,
}

/// The result of examining a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examination {
    /// The chunk.
    pub chunk: LogIndex,
    /// The round whose rules were applied. Later ones may have begun since.
    pub round: LogIndex,
    /// Its new record; `None` if nothing in it has to change.
    pub record: Option<ChunkRecord>,
    /// The copies that are left in it; `None` if it is not sealed.
    pub copies: Option<ChunkCopies>,
}

/// A change of [`Ownership`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnershipChange {
    /// The leader of this term is about to set a fence.
    Fence(Fence, Term),
    /// A member is at the [`Site`] with this id.
    Directory(NodeId, u64),
    /// An upload begins.
    Announce(ObjectId),
    /// A chunk was examined.
    Examined(Examination),
    /// See [`Unrecorded::Inherited`].
    Inherit(Vec<ObjectId>),
    /// Obsolete objects were deleted.
    Deleted(Vec<ObjectId>),
    /// Recorded objects are missing or have wrong bytes.
    Damaged(Vec<ObjectId>),
    /// A recorded object was downloaded and verified.
    Intact(ObjectId),
    /// See [`Unrecorded::Foreign`].
    Foreign(Vec<ObjectId>),
    /// An operator gives the archive to this log, in spite of the markers below this number.
    Adopt(u64),
}

impl Ownership {
    /// Returns why a node at this site must not delete, given the markers and an object that is unknown.
    /// The state must have all entries that were committed when those were listed.
    #[must_use]
    pub fn dispute(
        &self,
        (node, site): (NodeId, Option<Site>),
        markers: &Markers,
        unannounced: Option<ObjectId>,
    ) -> Option<Dispute> {
        let is_copy = self.directories.get(&node).zip(site).is_some_and(|(known, own)| !own.is(*known));
        // If a garbled fence is that of another log, that one objects to the next.
        let has_nonce = |fence: &Fence| markers.nonce.is_none_or(|nonce| nonce == fence.nonce);
        let is_own = |number: u64| self.fences.iter().any(|fence| fence.number == number && has_nonce(fence));
        let foreign = markers.fences.last().copied().filter(|last| *last >= self.overruled && !is_own(*last));
        let objections = markers.objections.iter().filter(|(number, _)| *number >= self.overruled);
        let was_writing = objections.map(|(_, was_writing)| *was_writing).max();
        let disputes = [
            is_copy.then_some(Dispute::Copied),
            foreign.map(Dispute::Superseded),
            (was_writing == Some(true)).then_some(Dispute::Occupied),
            unannounced.map(Dispute::Unannounced),
            was_writing.map(|_| Dispute::Objected),
        ];
        disputes.into_iter().flatten().next()
    }

    /// Returns the number of the next fence.
    #[must_use]
    pub fn next_fence(&self, markers: &Markers) -> u64 {
        let seen = markers.fences.iter().chain(markers.objections.iter().map(|(number, _)| number)).max();
        let tried = self.fences.last().map_or(0, |fence| fence.number);
        seen.map_or(1, |seen| seen.saturating_add(1)).max(tried).max(self.overruled)
    }
}
