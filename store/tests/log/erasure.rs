//! Rewritten, packed and archived chunks.

use std::{
    ops::Range,
    sync::{Arc, mpsc},
    thread,
};

use bytes::Bytes;
use evener_core::{
    command::{Command, Entry},
    common::{ContextId, LogIndex, Position, Term, Timestamp},
    erasure::{Key, Storage},
    events::{DataKind, Event, append::Append},
};
use evener_store::{
    ApplyResult, ChunkDisk, Damage, Disk, EventReader, Frame, FrameKind, Journal, JournalSettings,
    archive::{self, Archive, Bucket, BucketFault, DOWNLOADS_MAX, MemoryBucket, Reply, Unavailable},
    disk::{DiskImage, FaultyDisk, MemoryDisk, Op},
    encoding::payload::{decode_entry, encode_entry},
    eraser::Eraser,
    format::chunk::chunk_file,
    index::Index,
    journal::Rewritten,
    recovery::{repair::write_copy, verify::verify_chunk},
};
use parking_lot::Mutex;
use uuid::Uuid;

const FIRST: LogIndex = LogIndex(0);
const SMALL: u64 = 4 << 10;

/// Returns an event, of which four fill a chunk.
fn event(nth: u64, chunk_bytes: u64) -> Event {
    let secret = format!("secret-{nth}");
    let (id, data) = (Uuid::from_u128(nth.into()), secret.repeat(chunk_bytes as usize / 32).into());
    let extensions = vec![("x".into(), secret)];
    Event { id, kind: "t".into(), extensions, data_kind: DataKind::Binary, data, ..Event::default() }
}

fn open(disk: Arc<dyn Disk>, archive: Archive, chunk_bytes: u64) -> (Arc<ChunkDisk>, Journal) {
    let disk = Arc::new(ChunkDisk::new(disk, archive));
    (disk.clone(), Journal::open(disk, JournalSettings { chunk_bytes, recent_bytes_max: 0 }).unwrap().0)
}

/// Returns a log of five events, whose first chunk is sealed.
fn log(chunk_bytes: u64) -> DiskImage {
    let (disk, context) = (MemoryDisk::new(), ContextId::DEFAULT);
    let (_, journal) = open(Arc::new(disk.clone()), Archive::default(), chunk_bytes);
    for nth in 0..5 {
        let commands = vec![Command::Append(Append { events: vec![event(nth, chunk_bytes)], ..Append::default() })];
        let (index, payload) = (LogIndex(nth), encode_entry(&Entry { proposed: Timestamp(1), context, commands }));
        let frame = Frame { index, term: Term(1), kind: FrameKind::Commands, context, count: 1, payload };
        let (done, synced) = mpsc::channel();
        journal.append(vec![frame], Box::new(move |result| done.send(result).unwrap())).unwrap();
        synced.recv().unwrap().unwrap();
        journal.applied(vec![ApplyResult {
            index,
            first: Position(nth),
            accepted: vec![0],
            events: 1,
            ..ApplyResult::default()
        }]);
    }
    disk.image()
}

fn at_rest(image: DiskImage) -> Arc<FaultyDisk> {
    Arc::new(FaultyDisk::new(image, Arc::new(|_| {})))
}

fn eraser(journal: &Journal, erased: &[u128]) -> Eraser {
    let mut storage = Storage::default();
    for id in erased {
        storage.rules.add_key(ContextId::DEFAULT, Key::event(Uuid::from_u128(*id)), LogIndex(9));
    }
    Eraser::new(EventReader::new(journal.clone(), Index::default()), &storage)
}

/// Returns which events are stubs, after checking that the others are unchanged.
fn stubs(journal: &Journal) -> Vec<u64> {
    let is_stub = |nth: &u64| {
        let entry = decode_entry(&journal.get(LogIndex(*nth)).unwrap().unwrap().payload).unwrap();
        let (found, original) = (&entry.commands[0].append().unwrap().events[0], event(*nth, journal.chunk_bytes()));
        assert!(*found == if found.is_erased() { original.into_stub() } else { original });
        found.is_erased()
    };
    (0..5).filter(is_stub).collect()
}

fn place(disk: &dyn Disk, journal: &Journal, version: Rewritten) -> std::io::Result<()> {
    write_copy(disk, FIRST, 0, version.packed.bytes)?;
    journal.place_version(FIRST, version.hash)
}

#[test]
fn p1_p11_a_crash_at_any_step_of_a_rewrite_leaves_one_whole_version() {
    for steps in 0.. {
        let device = at_rest(log(SMALL));
        let (disk, journal) = open(device.clone(), Archive::default(), SMALL);
        let version = eraser(&journal, &[1, 2]).rewrite(FIRST, "").unwrap();
        device.fail_after(steps);
        let is_placed = place(&*disk, &journal, version).is_ok();
        for seed in 0..16 {
            let (_, journal) = open(at_rest(device.image().crash(seed)), Archive::default(), SMALL);
            journal.verify().unwrap();
            assert!(stubs(&journal) == [1, 2] || (!is_placed && stubs(&journal).is_empty()));
        }
        if is_placed {
            let all: Vec<u8> = device.image().files().into_iter().flat_map(|(_, bytes)| bytes).collect();
            let has = |nth| String::from_utf8_lossy(&all).contains(&format!("secret-{nth}"));
            assert_eq!([0, 1, 2, 3].map(has), [true, false, false, true]);
            assert!(device.image().len(&chunk_file(FIRST)).unwrap() < SMALL * 3 / 4);
            return;
        }
    }
}

#[test]
fn p8_the_golden_packed_chunk_is_read_and_damage_of_any_byte_is_found() {
    let (device, file) = (at_rest(log(SMALL)), chunk_file(FIRST));
    let (disk, journal) = open(device.clone(), Archive::default(), SMALL);
    let version = eraser(&journal, &[0, 1, 3]).rewrite(FIRST, "object").unwrap();
    let (golden, bytes) = (concat!(env!("CARGO_MANIFEST_DIR"), "/tests/packed-1.chunk"), version.packed.bytes.clone());
    if std::env::var_os("EVENER_GOLDEN").is_some() && !std::fs::exists(golden).unwrap() {
        std::fs::write(golden, &bytes).unwrap();
    }
    assert!(std::fs::read(golden).unwrap() == bytes, "the packed format changed: raise its version");
    place(&*disk, &journal, version).unwrap();
    assert_eq!(stubs(&journal), [0, 1, 3]);
    for offset in 0..bytes.len() as u64 {
        let flip = || device.corrupt(|image| image.flip(&file, offset, offset as u8 % 8));
        flip();
        assert!(journal.verify_chunk(FIRST).is_err_and(|error| Damage::of(&error).is_some()), "at {offset}");
        assert_ne!(verify_chunk(&*disk, FIRST, SMALL), [], "at {offset}");
        flip();
    }
    journal.verify_chunk(FIRST).unwrap();
}

#[test]
fn p8_p11_a_repair_from_an_older_version_brings_nothing_back() {
    let (device, file) = (at_rest(log(SMALL)), chunk_file(FIRST));
    let (disk, journal) = open(device.clone(), Archive::default(), SMALL);
    let mut older = disk.read(&file, 0, disk.len(&file).unwrap().unwrap() as usize).unwrap();
    place(&*disk, &journal, eraser(&journal, &[1]).rewrite(FIRST, "").unwrap()).unwrap();
    let chunks = journal.chunks();
    // Each is damaged in another frame.
    older[4_000] ^= 1;
    disk.perform(vec![Op::Write { file, offset: 700, bytes: "?".into() }]).unwrap();
    assert!(eraser(&journal, &[1]).rewrite(FIRST, "").is_err());
    write_copy(&*disk, FIRST, 0, older.into()).unwrap();
    place(&*disk, &journal, eraser(&journal, &[1]).mend(FIRST).unwrap()).unwrap();
    assert_eq!((stubs(&journal), journal.chunks(), journal.damaged_chunks().len()), (vec![1], chunks, 0));
}

/// Returns a journal whose first chunk has several parts, and is archived in `objects`.
fn archived(objects: &MemoryBucket, archive: &Archive) -> Journal {
    let (disk, journal) = open(at_rest(log(3 << 20)), archive.clone(), 3 << 20);
    let mut version = eraser(&journal, &[2]).rewrite(FIRST, "object").unwrap();
    objects.objects.lock().insert("object".into(), version.packed.bytes.clone());
    version.packed.bytes.truncate(version.packed.head_bytes);
    place(&*disk, &journal, version).unwrap();
    journal
}

#[test]
fn p8_faults_of_the_bucket_are_reported_and_are_no_damage() {
    let bucket = Arc::new(MemoryBucket::default());
    let archive = Archive::new(Some(bucket.clone()), 0);
    let journal = archived(&bucket, &archive);
    for (fault, text) in [(BucketFault::Unreachable, "failed to download"), (BucketFault::WrongReads, "wrong bytes")] {
        *bucket.fault.lock() = Some(fault);
        assert!(Unavailable::of(&journal.get(FIRST).unwrap_err()).unwrap().0.contains(text));
        assert!(archive.failure().unwrap().contains(text) && journal.damaged_chunks().is_empty());
        journal.verify_chunk(FIRST).unwrap();
    }
    *bucket.fault.lock() = None;
    archive.retry(|_| true);
    assert_eq!((archive.failure(), stubs(&journal)), (None, vec![2]));
}

/// A bucket that only collects its reads.
#[derive(Default)]
struct Silent(Mutex<Vec<(Range<u64>, Reply<Bytes>)>>);

impl Bucket for Silent {
    fn location(&self) -> String {
        String::new()
    }
    fn get(&self, _: &str, range: Range<u64>, reply: Reply<Bytes>) {
        self.0.lock().push((range, reply));
    }
    fn put(&self, _: &str, _: Bytes, _: Reply<()>) {}
    fn list(&self, _: &str, _: Reply<Vec<(String, u64)>>) {}
    fn delete(&self, _: &str, _: Reply<()>) {}
}

#[test]
fn p10_only_a_bounded_number_of_threads_wait_for_a_slow_bucket_and_they_hold_nothing() {
    let (objects, silent) = (MemoryBucket::default(), Arc::new(Silent::default()));
    let journal = &archived(&objects, &Archive::new(Some(silent.clone()), 0));
    assert!(journal.get(FIRST).unwrap_err().to_string().contains("is being downloaded"));
    let ((held, released), (done, results)) = (mpsc::channel::<()>(), mpsc::channel());
    thread::scope(|scope| {
        for (held, done) in vec![(held, done); DOWNLOADS_MAX + 1] {
            scope.spawn(move || done.send(archive::waiting(held, || journal.get(FIRST).map(drop))));
        }
        assert!(released.recv().is_err());
        assert!(results.recv().unwrap().unwrap_err().to_string().contains("reads are waiting"));
        let (range, reply) = silent.0.lock().pop().unwrap();
        objects.get("object", range, reply);
    });
    assert_eq!((results.iter().flatten().count(), silent.0.lock().len()), (DOWNLOADS_MAX, 0));
    assert!(journal.get(LogIndex(1)).is_err());
    assert_eq!(silent.0.lock().len(), 3, "the blocks after the wanted ones are downloaded too");
}
