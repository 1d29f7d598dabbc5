//! The checkpoint: an image of the replicated state at one index of the log, so that a start replays only later
//! entries. The previous checkpoint is kept: if the newer one cannot be read, more entries are replayed.

#[cfg(test)]
mod golden;

use std::io;

use bytes::Bytes;
use evener_core::{
    common::{ContextId, LogIndex, Position, Term, Timestamp},
    erasure::Safeguards,
    state::State,
};

use crate::{
    disk::{Disk, Op},
    encoding::varint,
    format::{
        apply_result::{ACCEPTED_MAX, ApplyResult, decode_accepted, encode_accepted},
        frame::PAYLOAD_BYTES_MAX,
        small::{BodyReader, SmallFile, put_sized},
    },
};

/// The largest checkpoint, including the image.
pub const CHECKPOINT_BYTES_MAX: usize = 1 << 30;

/// The version of the file and of the image in it. It is raised whenever the layout of the replicated state changes. A
/// checkpoint of another version is not converted: the log is replayed instead, so that every node computes the same
/// state from the same entries, whatever build wrote the checkpoint. In version 1, reasons in the state were texts;
/// version 2 had no replays, version 3 no splits and merges, version 4 no dead letters of a replay, version 5 no edited
/// dead letters and no contexts beside the fixed ones, version 6 no edited processors, no versions of them and no
/// recorded positions of sources, version 7 no restores, version 8 no limited rates, version 9 no numbers of segments
/// between which processors are scaled, version 11 had the type of each dead letter as a text, version 13 listed all
/// dead letters, in version 14 commands and webhooks handled one event of a segment at a time, in version 15 the latest
/// events always had digests, version 16 had no pending resets, version 17 no access tokens, and version 18 no
/// erasures.
pub const VERSION: u16 = 26;

/// The older versions that are converted, because replaying their log may mean downloading the whole archive.
const CONVERTED: [SmallFile; 7] = [
    SmallFile { version: 19, ..FILE },
    SmallFile { version: 20, ..FILE },
    SmallFile { version: 21, ..FILE },
    SmallFile { version: 22, ..FILE },
    SmallFile { version: 23, ..FILE },
    SmallFile { version: 24, ..FILE },
    SmallFile { version: 25, ..FILE },
];

/// Appends the fields that the state has gained at its end since an image of this version.
pub(crate) fn extend_image(image: &mut Vec<u8>, version: u16) {
    if version < 20 {
        crate::encoding::codec::put(image, &Safeguards::default());
    }
    if version < 21 {
        crate::encoding::codec::put(image, &State::default().deadlines);
    }
    if version < 22 {
        crate::encoding::codec::put(image, &State::default().timers);
    }
    if version < 23 {
        let State { databases, declared, added, .. } = State::default();
        crate::encoding::codec::put(image, &(databases, declared, added));
    }
    if version < 24 {
        let State { trusted_time, processes, losses, emit_targets, skips, .. } = State::default();
        crate::encoding::codec::put(image, &(trusted_time, processes, losses, emit_targets, skips));
    }
    if version < 25 {
        let State { drained, instances, troubles, past, timeline, .. } = State::default();
        crate::encoding::codec::put(image, &(drained, instances, troubles, past, timeline));
    }
    if version < 26 {
        let State { timer_owners, renames, quotas, .. } = State::default();
        crate::encoding::codec::put(image, &(timer_owners, renames, quotas));
    }
}

const FILE: SmallFile =
    SmallFile { file: "checkpoint", magic: b"EVNRSTAT", version: VERSION, body_bytes_max: CHECKPOINT_BYTES_MAX };
const PREVIOUS: &str = "checkpoint.previous";

/// An image of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The index of the last applied frame.
    pub index: LogIndex,
    /// The term of that frame.
    pub term: Term,
    /// The last membership in the log up to that frame. Opaque to this crate.
    pub membership: Bytes,
    /// The state. Opaque to this crate.
    pub image: Bytes,
}

/// A checkpoint, and the apply results up to it of frames in chunks that are not sealed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SavedCheckpoint {
    pub checkpoint: Checkpoint,
    /// The apply results of consecutive frames; the last has the checkpoint's index.
    pub open: Vec<ApplyResult>,
}

impl SavedCheckpoint {
    /// The files of checkpoints, the newest first.
    pub(crate) const FILES: [&str; 2] = [FILE.file, PREVIOUS];

    /// Reads the checkpoint in one of [`SavedCheckpoint::FILES`]; returns `None` if the file does not exist.
    pub(crate) fn read_from(disk: &dyn Disk, file: &str) -> io::Result<Option<Self>> {
        let (body, version) = match FILE.read_as(disk, file) {
            Ok(body) => (body, VERSION),
            Err(error) => {
                CONVERTED.iter().find_map(|it| Some((it.read_as(disk, file).ok()?, it.version))).ok_or(error)?
            }
        };
        let Some(body) = body else { return Ok(None) };
        let contradicts = || io::Error::other(format!("the content of {file} is inconsistent"));
        let mut saved = Self::decode(&body).ok_or_else(contradicts)?;
        if version < VERSION {
            let mut image = saved.checkpoint.image.to_vec();
            extend_image(&mut image, version);
            saved.checkpoint.image = image.into();
        }
        Ok(Some(saved))
    }

    /// Returns whether the file is valid, but has another version than this build reads.
    pub(crate) fn has_other_version(disk: &dyn Disk, file: &str) -> bool {
        let read = || disk.read(file, 0, disk.len(file).ok()??.min(CHECKPOINT_BYTES_MAX as u64 + 64) as usize).ok();
        read().is_some_and(|bytes| CONVERTED.iter().chain([&FILE]).all(|known| known.has_other_version(&bytes)))
    }

    /// Returns the readable checkpoints, the newest first, and the errors of the others.
    pub(crate) fn read(disk: &dyn Disk) -> (Vec<Self>, Vec<io::Error>) {
        let (mut saved, mut failed) = (Vec::new(), Vec::new());
        for file in Self::FILES {
            match Self::read_from(disk, file) {
                Ok(read) => saved.extend(read),
                Err(error) => failed.push(error),
            }
        }
        (saved, failed)
    }

    /// Returns the upper bound of the bytes of its body.
    pub(crate) fn bytes(&self) -> usize {
        64 + self.checkpoint.membership.len() + self.checkpoint.image.len() + 32 * self.open.len()
    }

    /// Returns the operations that write it to a file of its own, which has no effect before [`Self::replace`]. It may
    /// be large, so the log does not wait for these.
    pub(crate) fn write(&self) -> Vec<Op> {
        FILE.write_new(&self.encode())
    }

    /// Returns the operation that removes what [`Self::write`] wrote.
    pub(crate) fn remove_written() -> Op {
        FILE.remove_new()
    }

    /// Returns the operations that replace the last checkpoint with the one that was written; if `previous`, there is
    /// one, and it is kept.
    pub(crate) fn replace(previous: bool) -> Vec<Op> {
        let keep = previous.then(|| Op::Rename { from: FILE.file.into(), to: PREVIOUS.into() });
        keep.into_iter().chain(FILE.rename_new()).collect()
    }

    /// Returns whether there is a checkpoint to keep as the previous one.
    pub(crate) fn exists(disk: &dyn Disk) -> io::Result<bool> {
        Ok(disk.len(FILE.file)?.is_some())
    }

    fn encode(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(self.bytes());
        body.extend_from_slice(&self.checkpoint.index.0.to_le_bytes());
        body.extend_from_slice(&self.checkpoint.term.0.to_le_bytes());
        put_sized(&self.checkpoint.membership, &mut body);
        put_sized(&self.checkpoint.image, &mut body);
        body.extend_from_slice(&(self.open.len() as u64).to_le_bytes());
        for apply_result in &self.open {
            varint::encode(u64::from(apply_result.context.0), &mut body);
            varint::encode(apply_result.first.0, &mut body);
            varint::encode(u64::from(apply_result.events), &mut body);
            varint::encode(apply_result.recorded.0, &mut body);
            encode_accepted(&apply_result.accepted, &mut body);
        }
        body
    }

    fn decode(body: &[u8]) -> Option<Self> {
        let mut body = BodyReader(body);
        let checkpoint = Checkpoint {
            index: LogIndex(body.u64()?),
            term: Term(body.u64()?),
            membership: Bytes::copy_from_slice(body.sized()?),
            image: Bytes::copy_from_slice(body.sized()?),
        };
        let count = body.u64()?;
        let first = checkpoint.index.0.checked_add(1)?.checked_sub(count)?;
        let mut rest = body.0;
        // A row has at least five bytes.
        if count > (rest.len() / 5) as u64 {
            return None;
        }
        let mut open = Vec::with_capacity(count as usize);
        let mut left = ACCEPTED_MAX;
        for index in first..=checkpoint.index.0 {
            if open.len() as u64 == count {
                break;
            }
            let context = ContextId(u32::try_from(varint::decode(&mut rest).ok()?).ok()?);
            let first = Position(varint::decode(&mut rest).ok()?);
            let events = u32::try_from(varint::decode(&mut rest).ok()?).ok()?;
            let recorded = Timestamp(varint::decode(&mut rest).ok()?);
            let accepted = decode_accepted(&mut rest, left.min(PAYLOAD_BYTES_MAX)).ok()?;
            left -= accepted.len();
            open.push(ApplyResult { index: LogIndex(index), context, first, accepted, events, recorded });
        }
        rest.is_empty().then_some(Self { checkpoint, open })
    }
}

/// Returns the file of a checkpoint with its image replaced and otherwise valid, for tests.
#[cfg(any(test, feature = "testing"))]
#[must_use]
pub fn with_image(file: &[u8], image: impl FnOnce(&Bytes) -> Bytes) -> Bytes {
    let body = FILE.decode(file).expect("the file of a checkpoint");
    let mut saved = SavedCheckpoint::decode(&body).expect("a checkpoint");
    saved.checkpoint.image = image(&saved.checkpoint.image);
    FILE.encode(&saved.encode())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_of_another_version_is_skipped() {
        let empty = Bytes::new;
        let checkpoint = Checkpoint { index: LogIndex(9), term: Term(1), membership: empty(), image: empty() };
        for version in [1, VERSION + 1] {
            let disk = crate::disk::MemoryDisk::new();
            disk.perform(SmallFile { version, ..FILE }.replace(b"another layout")).unwrap();
            let (saved, failed) = SavedCheckpoint::read(&disk);
            assert!(saved.is_empty() && failed.len() == 1, "{version}");
            let next = SavedCheckpoint { checkpoint: checkpoint.clone(), open: vec![] };
            disk.perform([next.write(), SavedCheckpoint::replace(true)].concat()).unwrap();
            assert_eq!(SavedCheckpoint::read(&disk).0, [next], "the next one is written beside it, and read");
        }
    }

    #[test]
    fn a_checkpoint_round_trips() {
        let checkpoint = Checkpoint {
            index: LogIndex(9),
            term: Term(2),
            membership: Bytes::from_static(b"abc"),
            image: Bytes::from_static(b"state"),
        };
        let apply_result = |index| ApplyResult {
            index: LogIndex(index),
            context: ContextId(1),
            first: Position(70),
            accepted: vec![0, 3],
            events: 4,
            recorded: Timestamp(5),
        };
        for open in [vec![], vec![apply_result(8), apply_result(9)]] {
            let saved = SavedCheckpoint { checkpoint: checkpoint.clone(), open };
            let body = saved.encode();
            assert_eq!(SavedCheckpoint::decode(&body), Some(saved));
            for short in 0..body.len() {
                assert_eq!(SavedCheckpoint::decode(&body[..short]), None);
            }
        }
    }
}
