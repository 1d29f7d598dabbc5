use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use evener_core::common::{ContextId, Term};

use super::*;
use crate::{
    ApplyResult, Damage, Frame, FrameKind, Journal, JournalSettings,
    disk::{DiskImage, Done, FaultyDisk, Op, Space},
    recovery::repair,
};

/// Chunks of three pages, and no recent frames.
const SETTINGS: JournalSettings = JournalSettings { chunk_bytes: 64 << 10, recent_bytes_max: 0 };
const FRAMES: u64 = 12_000;

type Job = Box<dyn FnOnce() + Send>;

/// A disk that counts the bytes that are read, and runs its jobs on demand.
struct CountingDisk {
    disk: FaultyDisk,
    jobs: Arc<Mutex<Vec<Job>>>,
    read_bytes: AtomicUsize,
}

impl CountingDisk {
    fn new(image: DiskImage) -> Arc<Self> {
        let jobs = Arc::<Mutex<Vec<Job>>>::default();
        let queue = jobs.clone();
        let disk = FaultyDisk::new(image, Arc::new(move |job| queue.lock().push(job)));
        Arc::new(Self { disk, jobs, read_bytes: AtomicUsize::new(0) })
    }

    fn run(&self) {
        std::iter::from_fn(|| self.jobs.lock().pop()).for_each(|job| job());
    }

    /// Returns the bytes that were read since the last call.
    fn take_read_bytes(&self) -> usize {
        self.read_bytes.swap(0, Relaxed)
    }
}

impl Disk for CountingDisk {
    fn submit(&self, ops: Vec<Op>, done: Done) {
        self.disk.submit(ops, done);
    }

    fn perform(&self, ops: Vec<Op>) -> io::Result<()> {
        self.disk.perform(ops)
    }

    fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.read_bytes.fetch_add(len, Relaxed);
        self.disk.read(file, offset, len)
    }

    fn len(&self, file: &str) -> io::Result<Option<u64>> {
        self.disk.len(file)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.space()
    }

    fn name(&self) -> String {
        self.disk.name()
    }
}

fn frame(index: u64) -> Frame {
    let (term, payload) = (Term(1 + index / 1_000), vec![index as u8; index as usize % 23].into());
    Frame { index: LogIndex(index), term, kind: FrameKind::Commands, context: ContextId(0), count: 1, payload }
}

/// Returns a journal that has written [`FRAMES`] frames and sealed its full chunks.
fn written() -> (Arc<CountingDisk>, Journal) {
    let disk = CountingDisk::new(DiskImage::default());
    let (journal, _) = Journal::open(disk.clone(), SETTINGS).unwrap();
    journal.append((0..FRAMES).map(frame).collect(), Box::new(Result::unwrap)).unwrap();
    disk.run();
    let apply_result =
        |index| ApplyResult { index: LogIndex(index), accepted: vec![0; index as usize % 2], ..ApplyResult::default() };
    journal.applied((0..FRAMES).map(apply_result).collect());
    disk.run();
    (disk, journal)
}

fn sealed_chunks(disk: &dyn Disk, journal: &Journal) -> Vec<SealedChunk> {
    let sealed = journal.chunks().into_iter().filter(|chunk| chunk.hash.is_some());
    let find = |first, len| SealedChunk::find(disk, first, len, SETTINGS.chunk_bytes).unwrap().unwrap().0;
    let chunks: Vec<_> = sealed.map(|chunk| find(chunk.first, chunk.bytes)).collect();
    assert!(chunks.len() >= 7 && chunks.iter().all(|chunk| chunk.next.0 - chunk.first.0 > 2 * PAGE_FRAMES));
    chunks
}

#[test]
fn p10_only_unsealed_chunks_have_their_offsets_in_memory_after_sealing_and_after_a_start() {
    let (disk, running) = written();
    let unsealed = (FRAMES - sealed_chunks(&*disk, &running).last().unwrap().next.0) as usize;
    let (started, _) = Journal::open(CountingDisk::new(disk.disk.image()), SETTINGS).unwrap();
    for journal in [running, started] {
        assert!(journal.offsets_in_log() <= 2 * unsealed, "{} offsets", journal.offsets_in_log());
        assert!((0..FRAMES).all(|index| journal.get(LogIndex(index)).unwrap() == Some(frame(index))));
        let all = journal.read(LogIndex(0), LogIndex(FRAMES), usize::MAX).unwrap();
        assert!(all.into_iter().eq((0..FRAMES).map(frame)));
    }
}

#[test]
fn terms_are_known_without_a_read() {
    let disk = CountingDisk::new(written().0.disk.image());
    let (journal, _) = Journal::open(disk.clone(), SETTINGS).unwrap();
    disk.take_read_bytes();
    assert!((0..FRAMES).all(|index| journal.term_at(LogIndex(index)) == Some(frame(index).term)));
    assert_eq!(journal.last_of_terms(LogIndex(0), LogIndex(FRAMES - 1)).len(), 12);
    assert_eq!(journal.read_recent(LogIndex(0), LogIndex(1), 0), None);
    assert_eq!(disk.take_read_bytes(), 0);
}

#[test]
fn a_lookup_reads_the_footer_once_and_then_at_most_one_page() {
    let (disk, journal) = written();
    let (chunk, offsets) = (sealed_chunks(&*disk, &journal)[1], SealedOffsets::default());
    let read_for = |number| {
        disk.take_read_bytes();
        offsets.page(&*disk, &chunk, LogIndex(chunk.first.0 + number)).unwrap();
        disk.take_read_bytes()
    };
    // Every other row has five bytes, the others seven.
    let (footer, page) = ((chunk.bytes - chunk.end) as usize, PAGE_FRAMES as usize * 6);
    assert_eq!([0, PAGE_FRAMES - 1, PAGE_FRAMES, 0].map(read_for), [footer + page, 0, page, 0]);
}

#[test]
fn p10_offsets_equal_those_of_the_footer_and_take_bounded_memory() {
    let (disk, journal) = written();
    let (chunks, offsets) = (sealed_chunks(&*disk, &journal), SealedOffsets::with_bounds(400, 9_000));
    for chunk in chunks.iter().chain(&chunks) {
        for (index, end) in (chunk.first.0..).map(LogIndex).zip(chunk.read_footer(&*disk).unwrap().0.ends) {
            assert_eq!(offsets.page(&*disk, chunk, index).unwrap().offsets().start_of(index.next()), u64::from(end));
        }
        assert!(offsets.directories.lock().bytes() <= 400 && offsets.pages.lock().bytes() <= 9_000);
    }
}

#[test]
fn the_directory_of_the_largest_chunk_fits_into_the_cache() {
    let frames = crate::format::chunk::CHUNK_BYTES_MAX / crate::format::frame::FRAME_HEADER_BYTES as u64;
    assert!((frames / PAGE_FRAMES) as usize * size_of::<PagePlace>() < DIRECTORIES_BYTES_MAX / 4);
}

#[test]
fn p8_a_footer_that_rots_after_the_start_is_noted_as_damage_and_repaired() {
    for has_directory in [false, true] {
        let (disk, journal) = written();
        let chunk = sealed_chunks(&*disk, &journal)[1];
        let (file, last) = (chunk_file(chunk.first), LogIndex(chunk.next.0 - 1));
        let intact = disk.read(&file, 0, chunk.bytes as usize).unwrap();
        if has_directory {
            journal.get(chunk.first).unwrap();
        }
        // In the last page of rows.
        disk.disk.corrupt(|image| image.flip(&file, chunk.bytes - 30, 0));
        let error = journal.get(last).unwrap_err();
        let damage = Damage::of(&error).unwrap();
        assert_eq!((&damage.file, damage.offset), (&file, chunk.end));
        assert_eq!(journal.damaged_chunks(), [chunk.first].into());
        assert_eq!(Damage::of(&journal.verify_chunk(chunk.first).unwrap_err()), Some(damage), "as a scrub finds it");

        repair::write_copy(&*disk, chunk.first, 0, intact.into()).unwrap();
        journal.replace_chunk(chunk.first).unwrap();
        assert_eq!((journal.get(last).unwrap(), journal.damaged_chunks().len()), (Some(frame(last.0)), 0));
    }
}

#[test]
fn p8_a_damaged_frame_is_found_and_patched_although_the_footer_is_damaged_too() {
    let (disk, journal) = written();
    let chunk = sealed_chunks(&*disk, &journal)[1];
    let file = chunk_file(chunk.first);
    let intact = disk.read(&file, 0, chunk.bytes as usize).unwrap();
    disk.disk.corrupt(|image| [chunk.end - 1, chunk.end + 100].map(|offset| image.flip(&file, offset, 0)));
    let first_damage = || Damage::of(&journal.verify_chunk(chunk.first).unwrap_err()).unwrap().clone();
    assert_eq!(first_damage().frame, Some(LogIndex(chunk.next.0 - 1)));

    repair::write_copy(&*disk, chunk.first, 0, intact.into()).unwrap();
    journal.patch_chunk(chunk.first, Box::new(Result::unwrap));
    disk.run();
    assert_eq!(first_damage().offset, chunk.end);
}

#[test]
fn a_copy_of_the_log_ends_with_its_last_frame_within_a_sealed_chunk() {
    let (disk, journal) = written();
    let chunk = sealed_chunks(&*disk, &journal)[1];
    for last in [0, PAGE_FRAMES - 1, PAGE_FRAMES].map(|number| chunk.first.0 + number) {
        let part = journal.read_chunk(chunk.first, 0, LogIndex(last), usize::MAX).unwrap().unwrap();
        let end = CHUNK_HEADER_BYTES + (chunk.first.0..=last).map(|index| frame(index).bytes()).sum::<usize>();
        assert_eq!((part.end, part.bytes.len(), part.sealed, part.next), (end as u64, end, false, None));
    }
}
