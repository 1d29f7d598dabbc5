//! Verification finds all damage of a log at rest, and names the events that it affects.

use std::sync::Arc;

use crate::common::{ManualScheduler, apply_result, frames};
use evener_core::common::{LogIndex, Position};
use evener_store::{
    Journal, JournalSettings,
    disk::{Disk, DiskImage, FaultyDisk, Op},
    recovery::verify::{LogReport, chunk_bytes, verify_log},
};

const SMALL_CHUNKS: JournalSettings = JournalSettings { chunk_bytes: 4096, recent_bytes_max: 0 };
const FRAMES: u64 = 130;

/// Returns a log with sealed chunks and an open one.
fn log() -> DiskImage {
    let scheduler = ManualScheduler::default();
    let disk = FaultyDisk::new(DiskImage::default(), scheduler.handle());
    let (journal, _) = Journal::open(Arc::new(disk.clone()), SMALL_CHUNKS).unwrap();
    journal.append(frames(0..FRAMES), Box::new(Result::unwrap)).unwrap();
    scheduler.run();
    journal.applied((0..FRAMES).map(apply_result).collect());
    scheduler.run();
    disk.image()
}

fn disk(image: &DiskImage) -> FaultyDisk {
    FaultyDisk::new(image.clone(), ManualScheduler::default().handle())
}

fn verify(image: &DiskImage) -> LogReport {
    verify_log(&disk(image), SMALL_CHUNKS.chunk_bytes, None, &mut |_, frame| Ok(Some(apply_result(frame.index.0))))
        .unwrap()
}

fn chunks(image: &DiskImage) -> Vec<(String, Vec<u8>)> {
    image.files().into_iter().filter(|(file, _)| file.starts_with("chunks/")).collect()
}

#[test]
fn an_undamaged_log_is_read_and_applied_whole() {
    let image = log();
    let report = verify(&image);
    assert_eq!((report.damage.len(), &report.tail), (0, &None));
    assert_eq!((report.frames, report.applied), (FRAMES, Some(LogIndex(FRAMES - 1))));
    assert_eq!(report.files, chunks(&image).len() as u64);
    assert_eq!(chunk_bytes(&disk(&image)), Some(4096));
}

#[test]
fn p8_a_flipped_bit_of_any_byte_is_found_and_its_events_are_named() {
    let whole = log();
    let end = |at: u64| apply_result(at).first.0 + u64::from(apply_result(at).events);
    let chunks = chunks(&whole);
    for (number, (file, bytes)) in chunks.iter().enumerate() {
        let is_last = number + 1 == chunks.len();
        // The rest of the last file is preallocated.
        let written = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        for at in 0..written {
            let mut image = whole.clone();
            image.flip(file, at as u64, (at % 8) as u8);
            let report = verify(&image);
            let found: Vec<_> = report.damage.iter().chain(&report.tail).collect();
            let [damaged] = found[..] else { panic!("byte {at} of {file}: {found:?}") };
            assert_eq!(&damaged.damage.file, file, "byte {at}");
            let (Some(frame), false) = (damaged.damage.frame, is_last) else { continue };
            let expected = (Some(apply_result(frame.0).first), Some(Position(end(frame.0))));
            assert_eq!((damaged.from, damaged.to), expected, "byte {at} of {file}");
            assert_eq!(report.frames, FRAMES - 1, "the other frames are read");
        }
    }
}

#[test]
fn all_damage_is_found_and_not_only_the_first() {
    let mut image = log();
    let files: Vec<String> = chunks(&image).into_iter().map(|(file, _)| file).collect();
    image.flip(&files[0], 100, 0);
    image.flip(&files[0], 2000, 0);
    image.perform(Op::Remove { file: files[1].clone() }).unwrap();
    let report = verify(&image);
    let found: Vec<_> = report.damage.iter().map(|found| (&found.damage.file, found.from, found.to)).collect();
    let first = |file: &String| {
        let digits = file.trim_start_matches("chunks/").trim_end_matches(".chunk");
        apply_result(digits.parse().unwrap()).first
    };
    assert_eq!(found.len(), 3, "{report:?}");
    assert_eq!(found[2], (&files[2], Some(first(&files[1])), Some(first(&files[2]))), "the missing chunk");
}

#[test]
fn another_result_of_applying_a_sealed_frame_is_found() {
    let image = log();
    let mut apply = |_, frame: &evener_store::Frame| {
        let mut apply_result = apply_result(frame.index.0);
        apply_result.events += u32::from(frame.index == LogIndex(7));
        Ok(Some(apply_result))
    };
    let report = verify_log(&disk(&image), SMALL_CHUNKS.chunk_bytes, None, &mut apply).unwrap();
    let [damaged] = &report.damage[..] else { panic!("{report:?}") };
    assert_eq!((damaged.damage.frame, report.applied), (Some(LogIndex(7)), Some(LogIndex(6))));
    assert!(disk(&image).list("chunks").unwrap().len() > 2);
}
