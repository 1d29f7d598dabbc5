//! An operator's decision that a stopped node votes with the log that it has, although a crash has destroyed entries
//! that it may have acknowledged.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use evener_core::common::{LogIndex, Position};
use evener_store::{
    Disk, Frame, Identity, Journal, JournalSettings, OpenError,
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file},
        frame::FrameLocation,
    },
    metadata::lost_tail::LostTail,
    recovery::{self, garbled_tail::GarbledTail, patch::last_committed, repair, verify::verify_checkpoints},
};

use super::replay::Replay;
use crate::{applied::recovery::state_of, raft::check_membership};

/// What a node has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The last entry that the node knew to be committed.
    pub committed: Option<LogIndex>,
    /// The last entry up to which its log is intact. All later ones are given up.
    pub last: Option<LogIndex>,
}

/// Returns what the node with this identity has lost, without changing anything; `None` if it has lost nothing.
///
/// # Errors
///
/// The disk fails, or the log has damage that no power cut explains.
pub fn find(disk: &dyn Disk, identity: &Identity) -> Result<Option<Loss>, OpenError> {
    let marked = LostTail::read(disk)?;
    let (committed, cut) = match examine(disk, identity)? {
        Tail::Garbled(tail) => (tail.committed, tail.has_frames().then_some(tail.next)),
        Tail::Torn => (marked.and_then(|mark| mark.committed).max(last_committed(disk)), None),
        Tail::Whole if marked.is_none() => return Ok(None),
        Tail::Whole => (marked.and_then(|mark| mark.committed), None),
    };
    let end = repair::end_of_frames(disk, repair::chunk_at(disk, LogIndex(u64::MAX))?);
    let next = cut.map_or(end, Ok).map_err(OpenError::io(format!("read the log in {}", disk.name())))?;
    Ok(Some(Loss { committed, last: next.0.checked_sub(1).map(LogIndex) }))
}

/// Returns the first position of each context that the log lacks if it ends with entry `last`; `None` if the entries
/// since the checkpoint before that one cannot be read.
#[must_use]
pub fn heads_at(disk: &dyn Disk, identity: &Identity, last: LogIndex) -> Option<BTreeMap<String, Position>> {
    let mut checkpoints = verify_checkpoints(disk).0.into_iter().filter(|(_, checkpoint)| checkpoint.index <= last);
    let recovered = checkpoints.find_map(|(_, checkpoint)| {
        Some((Replay::from(state_of(identity.cluster, &checkpoint, check_membership).ok()?), checkpoint.index.next()))
    });
    let (replay, mut next) = recovered.unwrap_or_default();
    while next <= last {
        let (chunk, before) = (repair::chunk_at(disk, next).ok()?, next);
        let (file, mut offset) = (chunk_file(chunk), CHUNK_HEADER_BYTES);
        let bytes = Bytes::from(disk.read(&file, 0, disk.len(&file).ok()?? as usize).ok()?);
        while next <= last
            && offset < bytes.len()
            && let Ok(frame) = Frame::decode(FrameLocation { chunk, offset: offset as u64 }, &bytes.slice(offset..))
        {
            offset += frame.bytes();
            if frame.index == next {
                next = replay.apply(&frame).ok()?.index.next();
            }
        }
        if next == before {
            return None;
        }
    }
    Some(replay.state().heads())
}

/// Cuts off what is destroyed, and removes the mark that restricts the node's votes.
///
/// # Errors
///
/// Those of [`find`].
pub fn accept(disk: &Arc<dyn Disk>, identity: &Identity) -> Result<(), OpenError> {
    if let Tail::Garbled(tail) = examine(&**disk, identity)? {
        tail.cut(&**disk)?;
    }
    // This cuts off a torn write, and forgets that lost entries were committed.
    Journal::open_with(disk.clone(), settings(identity), &mut |checkpoint| {
        state_of(identity.cluster, checkpoint, check_membership).map(drop)
    })?;
    LostTail::remove(&**disk)
}

enum Tail {
    Whole,
    Torn,
    Garbled(GarbledTail),
}

fn examine(disk: &dyn Disk, identity: &Identity) -> Result<Tail, OpenError> {
    let examined = recovery::examine(disk, settings(identity), &mut |checkpoint| {
        state_of(identity.cluster, checkpoint, check_membership).map(drop)
    });
    match examined {
        Ok(recovered) => Ok(if recovered.is_some_and(|found| found.torn.is_some()) { Tail::Torn } else { Tail::Whole }),
        Err(OpenError::Damaged(damage)) => {
            GarbledTail::find(disk, identity.chunk_bytes, &damage)?.map(Tail::Garbled).ok_or_else(|| damage.into())
        }
        Err(error) => Err(error),
    }
}

fn settings(identity: &Identity) -> JournalSettings {
    JournalSettings { chunk_bytes: identity.chunk_bytes, ..JournalSettings::default() }
}
