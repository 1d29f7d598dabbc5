//! The notes of the calls that are in flight while their events are [watched](evener_core::processor::blame::Suspects).
//! They are not synced: a crash of the process keeps them, and a power cut is no event's fault.
//!
//! ```text
//! the file `calls`, in slots of 48 bytes; a free slot has zeros, and numbers are little-endian
//!
//! version 2 | is deciding 2 | processor 4 | session 8 | segment 4 | mask 4 | first 8 | last 8 | xxh64 of all that 8
//! ```
//!
//! The file `crashes` has the same slots: the notes of earlier processes, until a call of their processor succeeds.
//!
//! The file `stopped` tells the next process that this one has not crashed, if the log could not be told. It has the
//! version (2 bytes) and the log's time (8).

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::{Buf, BufMut};
use evener_core::{
    common::{Position, ProcessorId, SessionId, Timestamp, hash::xxh64},
    processor::blame::{Call, Crash, NOTES_MAX, Precaution},
    segment::Segment,
};
use evener_store::disk::{Disk, Op};
use parking_lot::Mutex;
use tokio::{sync::RwLock, time::sleep};
use tokio_util::task::AbortOnDropHandle;

const FILE: &str = "calls";
const CRASHES_FILE: &str = "crashes";
const STOPPED_FILE: &str = "stopped";
const VERSION: u16 = 1;
const SLOT_BYTES: usize = 48;
/// How long a call keeps others from running beside it. One that hangs must not stop them.
const EXCLUSION_MAX: Duration = Duration::from_secs(10);
/// The same if one of the two is a deciding call.
const STRICT_EXCLUSION_MAX: Duration = Duration::from_secs(300);

/// See the [module](self). By default there is no disk, and nothing is noted.
#[derive(Default)]
pub(crate) struct Notes {
    /// Weak, because a handler that cannot be stopped must not keep the directory locked.
    disk: Option<Weak<dyn Disk>>,
    slots: Mutex<Slots>,
    /// Held by each noted call, and exclusively by one that runs alone.
    running: Arc<RwLock<()>>,
    /// The same for a deciding call.
    strictly: Arc<RwLock<()>>,
    /// Shared with each deciding call that waits or runs.
    deciding: Arc<()>,
    /// What the file of crashes has.
    crashes: Mutex<Vec<Decoded>>,
    /// The latest session of this process.
    pub session: Mutex<Option<SessionId>>,
}

/// A note, with whether its call is deciding.
type Decoded = ((ProcessorId, SessionId), Call, bool);

#[derive(Default)]
struct Slots {
    count: usize,
    free: Vec<usize>,
    has_warned: bool,
}

/// The note of a call. Dropping it erases the note.
pub(super) struct Note {
    notes: Arc<Notes>,
    slot: Option<usize>,
    _exclusion: AbortOnDropHandle<()>,
    _deciding: Option<Arc<()>>,
}

impl Notes {
    pub(crate) fn new(disk: &Arc<dyn Disk>) -> Self {
        Self { disk: Some(Arc::downgrade(disk)), ..Self::default() }
    }

    /// Returns the calls of each processor that the previous process has left. Damaged notes are ignored.
    pub(crate) fn left(&self) -> BTreeMap<ProcessorId, Crash> {
        let notes = self.read(FILE);
        let mut crashes = BTreeMap::new();
        for &((processor, session), call, is_deciding) in &notes {
            let new = || Crash { session, calls: Vec::new(), is_deciding: is_deciding && notes.len() == 1 };
            let crash = crashes.entry(processor).or_insert_with(new);
            crash.session = crash.session.max(session);
            crash.calls.push(call);
        }
        crashes
    }

    /// Adds the notes of the previous process to those of the crashes before it. Returns the calls of each crash, for
    /// the processors that had any in the last one. The others are forgotten.
    pub(crate) fn add_crash(&self) -> BTreeMap<ProcessorId, Vec<Vec<Call>>> {
        let (left, mut all) = (self.read(FILE), self.read(CRASHES_FILE));
        if left.is_empty() && all.is_empty() {
            return BTreeMap::new();
        }
        let has = |wanted: ProcessorId| left.iter().any(|((processor, _), ..)| *processor == wanted);
        all.retain(|note| has(note.0.0) && !left.contains(note));
        all.extend(left);
        all.drain(..all.len().saturating_sub(NOTES_MAX));
        let mut crashes = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for ((processor, session), call, _) in &all {
            crashes.entry(*processor).or_default().entry(*session).or_default().push(*call);
        }
        self.store_crashes(&all);
        *self.crashes.lock() = all;
        crashes.into_iter().map(|(processor, calls)| (processor, calls.into_values().collect())).collect()
    }

    /// Forgets the crashes of the processors that are not selected. Returns whether any are left.
    pub(crate) fn retain_crashes(&self, selects: impl Fn(ProcessorId) -> bool) -> bool {
        let mut crashes = self.crashes.lock();
        if crashes.extract_if(.., |((processor, _), ..)| !selects(*processor)).count() > 0 {
            self.store_crashes(&crashes);
        }
        !crashes.is_empty()
    }

    /// Notes that this process stops in order.
    pub(crate) fn note_stop(&self, at: Timestamp) {
        let bytes = [&VERSION.to_le_bytes()[..], &at.0.to_le_bytes()].concat().into();
        let create = Op::Create { file: STOPPED_FILE.into(), preallocate: 0 };
        // Without the note, the timeline shows a crash.
        drop(
            self.disk()
                .map(|disk| disk.perform(vec![create, Op::Write { file: STOPPED_FILE.into(), offset: 0, bytes }])),
        );
    }

    /// Returns when the previous process has noted its stop, and removes that note.
    pub(crate) fn take_stop(&self) -> Option<Timestamp> {
        let disk = self.disk()?;
        let bytes = disk.read(STOPPED_FILE, 0, usize::try_from(disk.len(STOPPED_FILE).ok()??).ok()?.min(SLOT_BYTES));
        disk.perform(vec![Op::Remove { file: STOPPED_FILE.into() }]).ok()?;
        let time = bytes.ok()?.strip_prefix(&VERSION.to_le_bytes()[..])?.try_into().ok()?;
        Some(Timestamp(u64::from_le_bytes(time)))
    }

    /// Returns whether a deciding call waits or runs.
    pub(super) fn has_deciding(&self) -> bool {
        Arc::strong_count(&self.deciding) > 1
    }

    /// Removes the notes of the previous process.
    pub(crate) fn clear(&self) {
        self.perform(Op::Remove { file: FILE.into() });
    }

    /// Waits until a call may begin, and notes it.
    pub(super) async fn note(self: Arc<Self>, of: (ProcessorId, SessionId), call: Call, how: Precaution) -> Note {
        let hold = |lock: Arc<RwLock<()>>, is_alone| async move {
            match is_alone {
                true => (Some(lock.write_owned().await), None),
                false => (None, Some(lock.read_owned().await)),
            }
        };
        let is_deciding = matches!(how, Precaution::Deciding(_));
        let _deciding = is_deciding.then(|| self.deciding.clone());
        let strict = hold(self.strictly.clone(), is_deciding).await;
        let usual = hold(self.running.clone(), how != Precaution::Noted).await;
        let _exclusion = AbortOnDropHandle::new(tokio::spawn(async move {
            sleep(EXCLUSION_MAX).await;
            drop(usual);
            sleep(STRICT_EXCLUSION_MAX.saturating_sub(EXCLUSION_MAX)).await;
            drop(strict);
        }));
        let slot = self.take_slot();
        slot.into_iter().for_each(|slot| self.write(slot, encode(of, call, is_deciding)));
        Note { notes: self, slot, _exclusion, _deciding }
    }

    fn read(&self, file: &str) -> Vec<Decoded> {
        let read = |disk: Arc<dyn Disk>| {
            let bytes = usize::try_from(disk.len(file).ok()??).ok()?.min(NOTES_MAX * SLOT_BYTES);
            disk.read(file, 0, bytes).ok()
        };
        self.disk().and_then(read).unwrap_or_default().as_chunks().0.iter().filter_map(decode).collect()
    }

    fn store_crashes(&self, notes: &[Decoded]) {
        if self.disk().is_some_and(|disk| matches!(disk.len(CRASHES_FILE), Ok(Some(_)))) {
            self.perform(Op::Remove { file: CRASHES_FILE.into() });
        }
        if !notes.is_empty() {
            let bytes: Vec<u8> = notes.iter().flat_map(|(of, call, decides)| encode(*of, *call, *decides)).collect();
            self.perform(Op::Create { file: CRASHES_FILE.into(), preallocate: 0 });
            self.perform(Op::Write { file: CRASHES_FILE.into(), offset: 0, bytes: bytes.into() });
        }
    }

    fn take_slot(&self) -> Option<usize> {
        let mut slots = self.slots.lock();
        if slots.count == 0 {
            // Under the lock, so that no other call writes to the file before it exists.
            slots.has_warned = self.try_perform(Op::Create { file: FILE.into(), preallocate: 0 }, false);
        }
        slots.free.pop().or_else(|| {
            let slot = Some(slots.count).filter(|count| *count < NOTES_MAX)?;
            slots.count += 1;
            Some(slot)
        })
    }

    fn write(&self, slot: usize, bytes: Vec<u8>) {
        self.perform(Op::Write { file: FILE.into(), offset: (slot * SLOT_BYTES) as u64, bytes: bytes.into() });
    }

    fn perform(&self, op: Op) {
        let has_warned = self.slots.lock().has_warned;
        if self.try_perform(op, has_warned) {
            self.slots.lock().has_warned = true;
        }
    }

    /// Returns whether the operation has failed. Handlers run without notes then.
    fn try_perform(&self, op: Op, has_warned: bool) -> bool {
        let Some(Err(error)) = self.disk().map(|disk| disk.perform(vec![op])) else { return false };
        if !has_warned {
            tracing::warn!(%error, "failed to note a call; an event that ends the process may not be found");
        }
        true
    }

    fn disk(&self) -> Option<Arc<dyn Disk>> {
        self.disk.as_ref()?.upgrade()
    }
}

impl Drop for Note {
    fn drop(&mut self) {
        if let Some(slot) = self.slot {
            self.notes.write(slot, vec![0; SLOT_BYTES]);
            self.notes.slots.lock().free.push(slot);
        }
    }
}

fn encode((processor, session): (ProcessorId, SessionId), call: Call, is_deciding: bool) -> Vec<u8> {
    let Call { part, first, last } = call;
    let mut bytes = Vec::with_capacity(SLOT_BYTES);
    bytes.put_u16_le(VERSION);
    bytes.put_u16_le(is_deciding.into());
    bytes.put_u32_le(processor.0);
    bytes.put_u64_le(session.0);
    [part.id, part.mask].into_iter().for_each(|number| bytes.put_u32_le(number));
    [first, last].into_iter().for_each(|position| bytes.put_u64_le(position.0));
    bytes.put_u64_le(xxh64(&bytes, 0));
    bytes
}

fn decode(slot: &[u8; SLOT_BYTES]) -> Option<Decoded> {
    let (mut bytes, checksum) = slot.split_last_chunk()?;
    if xxh64(bytes, 0) != u64::from_le_bytes(*checksum) || bytes.get_u16_le() != VERSION {
        return None;
    }
    let is_deciding = bytes.get_u16_le() != 0;
    let of = (ProcessorId(bytes.get_u32_le()), SessionId(bytes.get_u64_le()));
    let part = Segment { id: bytes.get_u32_le(), mask: bytes.get_u32_le() };
    Some((of, Call { part, first: Position(bytes.get_u64_le()), last: Position(bytes.get_u64_le()) }, is_deciding))
}

#[cfg(test)]
mod tests {
    use evener_store::disk::FileDisk;
    use futures::FutureExt;
    use tokio::time::Instant;

    use super::{
        Precaution::{Alone, Noted},
        *,
    };

    const DECIDING: Precaution = Precaution::Deciding(Duration::ZERO);
    const OF: (ProcessorId, SessionId) = (ProcessorId(2), SessionId(3));
    const CALL: Call = Call { part: Segment { id: 4, mask: 7 }, first: Position(5), last: Position(6) };

    fn notes() -> (tempfile::TempDir, Arc<dyn Disk>, Arc<Notes>) {
        let data = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(FileDisk::open(data.path()).unwrap());
        let notes = Arc::new(Notes::new(&disk));
        (data, disk, notes)
    }

    fn crash(calls: usize, is_deciding: bool) -> BTreeMap<ProcessorId, Crash> {
        [(OF.0, Crash { session: OF.1, calls: vec![CALL; calls], is_deciding })].into()
    }

    #[tokio::test]
    async fn only_the_calls_in_flight_are_left() {
        let (_data, _disk, notes) = notes();
        let (first, second) = (notes.clone().note(OF, CALL, Noted).await, notes.clone().note(OF, CALL, Noted).await);
        assert_eq!(notes.left(), crash(2, false));
        drop(first);
        assert_eq!(notes.left(), crash(1, false));
        drop(second);
        assert_eq!(notes.left(), [].into());
        let _deciding = notes.clone().note(OF, CALL, DECIDING).await;
        assert_eq!(notes.left(), crash(1, true));
    }

    #[tokio::test]
    async fn a_stored_note_of_version_1_is_read_and_a_damaged_one_is_ignored() {
        let (data, _disk, notes) = notes();
        let numbers: [u64; 5] = [1 | 1 << 16 | 2 << 32, 3, 4 | 7 << 32, 5, 6];
        let mut stored: Vec<u8> = numbers.into_iter().flat_map(u64::to_le_bytes).collect();
        stored.extend(xxh64(&stored, 0).to_le_bytes());
        let damaged = [&[9][..], &stored[1..]].concat();
        std::fs::write(data.path().join(FILE), [&damaged[..], &stored, &stored[..20]].concat()).unwrap();
        assert_eq!(notes.left(), crash(1, true));
        notes.clear();
        assert_eq!(notes.left(), [].into());
    }

    #[tokio::test]
    async fn crashes_add_up_until_a_success_or_an_end_without_a_call() {
        let (_data, disk, _) = notes();
        let crash = async |session| {
            let notes = Arc::new(Notes::new(&disk));
            std::mem::forget(notes.note((OF.0, SessionId(session)), CALL, Noted).await);
            let restarted = Notes::new(&disk);
            let counts = [(); 2].map(|()| restarted.add_crash()[&OF.0].len());
            restarted.clear();
            (restarted, counts)
        };
        assert_eq!([crash(1).await.1, crash(2).await.1], [[1, 1], [2, 2]]);
        assert!(!crash(3).await.0.retain_crashes(|_| false));
        assert_eq!(crash(4).await.1, [1, 1]);
        assert_eq!((Notes::new(&disk).add_crash().len(), crash(5).await.1), (0, [1, 1]));
    }

    #[tokio::test]
    async fn p10_calls_beyond_the_limit_run_without_a_note() {
        let (_data, _disk, notes) = notes();
        let calls = (0..=NOTES_MAX).map(|_| notes.clone().note(OF, CALL, Noted));
        let _running = futures::future::join_all(calls).await;
        assert_eq!(notes.left(), crash(NOTES_MAX, false));
    }

    #[tokio::test(start_paused = true)]
    async fn p6_a_suspect_runs_alone_unless_it_hangs() {
        let (notes, begun) = (Arc::new(Notes::default()), Instant::now());
        let _suspect = notes.clone().note(OF, CALL, Alone).await;
        assert!(notes.clone().note(OF, CALL, Noted).now_or_never().is_none());
        notes.note(OF, CALL, Noted).await;
        assert_eq!(begun.elapsed(), EXCLUSION_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn p6_a_suspect_of_two_crashes_waits_for_slow_calls_and_they_for_it() {
        for (first, second) in [(Noted, DECIDING), (DECIDING, Noted)] {
            let (notes, begun) = (Arc::new(Notes::default()), Instant::now());
            let _slow = notes.clone().note(OF, CALL, first).await;
            notes.note(OF, CALL, second).await;
            assert_eq!(begun.elapsed(), STRICT_EXCLUSION_MAX);
        }
    }
}
