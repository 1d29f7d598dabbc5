//! A kill must not count as a power cut, or the node would wait for all voters. A power cut must not count as a kill,
//! or the node would vote without entries that it has acknowledged (P1).

use std::sync::Arc;

use crate::common::ManualScheduler;
use evener_core::common::LogIndex;
use evener_store::{
    Frame, Journal, JournalSettings,
    disk::{Disk, DiskImage, FaultyDisk, Op},
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file},
        frame::FRAME_HEADER_BYTES,
    },
    metadata::lost_tail::LostTail,
};

const SETTINGS: JournalSettings = JournalSettings { chunk_bytes: 16 << 10, recent_bytes_max: 3000 };
const PAGE_BYTES: u64 = 4096;

/// The bytes of each frame. The first ends with a sector. The next pages begin in the length of a frame, in the rest of
/// a header and in a payload. Then a frame exceeds its chunk, and another chunk begins.
const FRAMES: [usize; 7] = [512 - CHUNK_HEADER_BYTES, 3583, 4087, 100, 9000, 5000, 4000];

fn disk(image: DiskImage) -> FaultyDisk {
    FaultyDisk::new(image, ManualScheduler::default().handle())
}

/// Returns what a kill leaves after each operation of a run, and after each page of a write.
fn killed() -> Vec<DiskImage> {
    let scheduler = ManualScheduler::default();
    let disk = FaultyDisk::new(DiskImage::default(), scheduler.handle());
    disk.record();
    let (journal, _) = Journal::open(Arc::new(disk.clone()), SETTINGS).unwrap();
    for (index, bytes) in (0..).zip(FRAMES) {
        let frame = Frame { payload: vec![7; bytes - FRAME_HEADER_BYTES].into(), ..crate::common::frame_of(index, 1) };
        journal.append(vec![frame], Box::new(Result::unwrap)).unwrap();
        scheduler.run();
    }
    let (mut image, mut images) = (DiskImage::default(), Vec::new());
    for op in disk.recorded() {
        if let Op::Append { file, offset, parts } = &op {
            let all = parts.concat();
            for len in (1..all.len()).filter(|len| (offset + *len as u64).is_multiple_of(PAGE_BYTES)) {
                let (mut partial, bytes) = (image.clone(), all[..len].to_vec().into());
                partial.perform(Op::Write { file: file.clone(), offset: *offset, bytes }).unwrap();
                images.push(partial);
            }
        }
        image.perform(op).unwrap();
        images.push(image.clone());
    }
    images
}

/// Starts a journal, and returns whether its directory then has the mark of a lost tail.
fn is_marked(disk: impl Disk) -> bool {
    let disk = Arc::new(disk);
    Journal::open(disk.clone(), SETTINGS).unwrap();
    LostTail::read(&*disk).unwrap().is_some()
}

/// Returns the images that a power cut could also have left, after it had turned acknowledged frames into zeros.
fn ambiguous() -> Vec<DiskImage> {
    let images: Vec<_> = killed().into_iter().filter(|image| is_marked(disk(image.crash(1)))).collect();
    assert_eq!(images.len(), 2 + 3 + 6, "empty chunks, unconfirmed ends of a sector, and partial frames");
    images
}

fn begin_chunk(disk: &dyn Disk) {
    disk.perform(vec![Op::Create { file: chunk_file(LogIndex(0)), preallocate: SETTINGS.chunk_bytes }]).unwrap();
}

#[test]
fn a_kill_at_any_point_loses_no_tail() {
    let marked = killed().into_iter().enumerate().filter(|(_, image)| is_marked(disk(image.clone())));
    assert_eq!(marked.map(|(nth, _)| nth).collect::<Vec<_>>(), [0; 0]);
}

#[test]
fn p1_a_power_cut_is_remembered_if_the_next_start_is_killed() {
    for image in ambiguous() {
        let mut image = image.crash(1);
        let starting = disk(image.clone());
        starting.record();
        Journal::open(Arc::new(starting.clone()), SETTINGS).unwrap();
        for op in starting.recorded() {
            image.perform(op.clone()).unwrap();
            assert!(is_marked(disk(image.clone())), "killed after {op:?}");
        }
    }
}

#[test]
fn p1_a_directory_without_a_valid_boot_may_have_lost_power() {
    for mut image in ambiguous() {
        image.flip("boot", 25, 0);
        assert!(is_marked(disk(image.clone())));
        image.perform(Op::Remove { file: "boot".into() }).unwrap();
        assert!(is_marked(disk(image)));
    }
}

#[test]
fn p1_bytes_that_no_kill_leaves_are_a_lost_tail_without_a_reboot() {
    // The last frame is acknowledged, and the watermark does not cover it yet.
    let image = killed().into_iter().nth_back(1).unwrap();
    let (file, start) = (chunk_file(LogIndex(5)), (CHUNK_HEADER_BYTES + FRAMES[5]) as u64);
    let overwrite =
        |byte| Op::Write { file: file.clone(), offset: start + FRAMES[6] as u64 - 8, bytes: vec![byte; 8].into() };
    for op in [overwrite(0), overwrite(0xa5), Op::Truncate { file: file.clone(), len: 2 * PAGE_BYTES }] {
        let disk = disk(image.clone());
        disk.perform(vec![op.clone()]).unwrap();
        assert!(is_marked(disk), "{op:?}");
    }
    for bit in 0..8 * FRAME_HEADER_BYTES as u64 {
        let mut image = image.clone();
        image.flip(&file, start + bit / 8, (bit % 8) as u8);
        assert!(is_marked(disk(image)), "bit {bit}");
    }
}

#[test]
fn a_kill_after_a_reboot_loses_no_tail_unless_the_disk_was_full() {
    for is_full in [false, true] {
        let first = disk(DiskImage::default());
        assert!(!is_marked(first.clone()));
        let rebooted = first.crash(0);
        rebooted.set_capacity(is_full.then(|| rebooted.image().used()));
        assert!(!is_marked(rebooted.clone()));
        assert_eq!(rebooted.len("boot").unwrap().is_none(), is_full);
        rebooted.set_capacity(None);
        begin_chunk(&rebooted);
        assert_eq!(is_marked(rebooted.kill()), is_full);
    }
}

#[test]
fn the_real_disk_knows_the_boot_on_linux() {
    let folder = tempfile::tempdir().unwrap();
    let open = || evener_store::disk::FileDisk::open(folder.path()).unwrap();
    assert!(!is_marked(open()));
    begin_chunk(&open());
    assert_eq!(is_marked(open()), cfg!(any(not(target_os = "linux"), feature = "portable")));
}
