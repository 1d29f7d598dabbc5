//! The formats of compacted logs.

use std::sync::Arc;

use evener_core::{command::Entry, common::Timestamp, erasure::compaction::SEALING};

use super::*;
use crate::{
    ChunkDisk, FrameKind,
    archive::{Archive, chunk_disk::pack},
    disk::{DiskImage, MemoryDisk},
    encoding::payload::{encode_entry, is_same_entry},
    format::{
        chunk::{CHUNK_BYTES_DEFAULT, encode_header},
        frame::FrameLocation,
    },
    recovery::verify::verify_chunk,
    testing::samples,
};

const FIRST: LogIndex = LogIndex(0);

/// Compares bytes with a fixture. `EVENER_GOLDEN=1` writes a missing one; a released one never changes.
#[allow(clippy::disallowed_methods, reason = "fixtures are real files")]
fn check_fixture(name: &str, bytes: &[u8]) {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/state/baseline").join(name);
    let line = |line: &[u8]| line.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}")) + "\n";
    let hex: String = bytes.chunks(48).map(line).collect();
    if std::env::var_os("EVENER_GOLDEN").is_some() && !path.exists() {
        std::fs::write(&path, &hex).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), hex, "{name} needs a new version");
}

fn disk_with(bytes: &[u8]) -> ChunkDisk {
    let (disk, file) = (MemoryDisk::with(DiskImage::default(), Arc::new(|_| {})), chunk_file(FIRST));
    let write = Op::Write { file: file.clone(), offset: 0, bytes: bytes.to_vec().into() };
    disk.perform(vec![Op::Create { file, preallocate: 0 }, write]).unwrap();
    ChunkDisk::new(Arc::new(disk), Archive::default())
}

/// Returns a chunk in which all frames but the last are compacted: plain, and packed.
fn compacted_chunk(frames: u64) -> (Vec<u8>, Vec<u8>) {
    let (mut plain, mut ends, mut apply_results) = (encode_header(FIRST, CHUNK_BYTES_DEFAULT).to_vec(), vec![], vec![]);
    for nth in 0..=frames {
        let (index, recorded) = (LogIndex(nth), Timestamp(nth + nth / 5 * 200));
        let mut frame = Frame::compacted(index, Term(1 + nth.min(1)), 200 + nth as usize % 20);
        let mut apply_result = ApplyResult {
            index,
            first: Position(nth),
            accepted: vec![0],
            events: 1,
            recorded,
            ..ApplyResult::default()
        };
        if nth == frames {
            frame = Frame { kind: FrameKind::Commands, context: SEALING, payload: "kept".into(), ..frame };
            apply_result = ApplyResult { index, context: SEALING, recorded, ..ApplyResult::default() };
        }
        frame.encode(FrameLocation { chunk: FIRST, offset: plain.len() as u64 }, &mut plain);
        ends.push(plain.len() as u32);
        apply_results.push(apply_result);
    }
    let mut hash = xxhash_rust::xxh3::Xxh3::new();
    hash.update(&plain);
    plain.extend(
        footer::encode(FIRST, &ends, &[(FIRST, Term(1)), (LogIndex(1), Term(2))], &apply_results, hash).unwrap().0,
    );
    let packed = pack(&disk_with(&plain), FIRST, CHUNK_BYTES_DEFAULT).unwrap().unwrap();
    (plain, packed.bytes.into())
}

#[test]
fn the_formats_have_their_fixtures() {
    let revisions = [((ContextId(2), Position(7)), 3)].into();
    let mut baseline =
        Baseline { at: LogIndex(9), term: Term(2), membership: vec![1], revisions, state: State::default() };
    baseline.state.safeguards.compaction = samples::compaction::state();
    let decoded = |hex: &str| {
        let digits: String = hex.split_whitespace().collect();
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        Baseline::decode(&(0..digits.len()).step_by(2).map(byte).collect::<Vec<_>>()).unwrap()
    };
    assert_eq!(decoded(include_str!("base-1.hex")), baseline);
    baseline.state.deadlines.insert(evener_core::common::ProcessorId(1), 45_000);
    assert_eq!(decoded(include_str!("base-2.hex")), baseline);
    baseline.state.timers = samples::timers();
    assert_eq!(decoded(include_str!("base-3.hex")), baseline);
    samples::programs::add_to(&mut baseline.state);
    assert_eq!(decoded(include_str!("base-4.hex")), baseline);
    samples::processes::add_to(&mut baseline.state);
    assert_eq!(decoded(include_str!("base-5.hex")), baseline);
    samples::blame::add_to(&mut baseline.state);
    assert_eq!(decoded(include_str!("base-6.hex")), baseline);
    samples::safe_defaults::add_to(&mut baseline.state);
    check_fixture("base-7.hex", &baseline.encode().unwrap());
    check_fixture("packed-2.hex", &compacted_chunk(6).1);
    assert!(Baseline::decode(b"EVNRBASE\x08\0").unwrap_err().to_string().contains("newer build"));
}

#[test]
fn compacted_frames_take_under_two_bytes_and_any_range_of_them_can_be_read() {
    let (plain, packed) = compacted_chunk(5_000);
    assert!(packed.len() < 2 * 5_000, "{} bytes", packed.len());
    let disk = disk_with(&packed);
    assert_eq!(verify_chunk(&disk, FIRST, CHUNK_BYTES_DEFAULT), []);
    for from in (0..320).chain((0..plain.len()).step_by(9_973)) {
        let to = plain.len().min(from + from % 700);
        assert_eq!(disk.read(&chunk_file(FIRST), from as u64, to - from).unwrap(), plain[from..to]);
    }
}

#[test]
fn p8_damage_of_any_byte_of_a_compacted_chunk_is_found() {
    let (_, packed) = compacted_chunk(6);
    for at in 0..packed.len() {
        let mut damaged = packed.clone();
        damaged[at] ^= 3;
        assert_ne!(verify_chunk(&disk_with(&damaged), FIRST, CHUNK_BYTES_DEFAULT), [], "byte {at}");
    }
}

#[test]
fn p11_the_quotes_of_a_baseline_can_be_blanked() {
    let commands = samples::compaction::changes().into_iter().map(StorageChange::Compaction).map(Command::Storage);
    let entry = encode_entry(&Entry { proposed: Timestamp(1), context: BASELINE_PART, commands: commands.collect() });
    let mut blanked = entry.to_vec();
    for (text, blank) in [
        (&b"secret"[..], vec![0; 6]),
        (b"\"an edited secret\"", evener_core::erasure::blank_edit(b"\"an edited secret\"")),
    ] {
        let at = blanked.windows(text.len()).position(|found| found == text).unwrap();
        blanked[at..at + text.len()].copy_from_slice(&blank);
    }
    assert!(is_same_entry(&entry, &blanked));
}

/// If this fails, the attempts in existing baselines can no longer be read.
#[test]
fn golden_bytes_of_attempts() {
    use evener_core::{
        common::{NodeId, Timestamp},
        processor::dead_letter::{Attempt, Excuse},
    };
    let plain = Attempt { number: 3, recorded: Timestamp(4), node: NodeId(5), cause: None, excuse: None, excused: 0 };
    let with_cause = Attempt { cause: Some("c".into()), ..plain.clone() };
    let excused = Attempt { excuse: Some(Excuse::Overload), excused: 2, ..with_cause.clone() };
    let all: [(_, &[u8]); 3] =
        [(plain, &[3, 4, 5, 0]), (with_cause, &[3, 4, 5, 1, 1, b'c']), (excused, &[3, 4, 5, 2, 1, 1, b'c', 1, 2, 2])];
    for (attempt, golden) in all {
        let mut bytes = Vec::new();
        crate::encoding::codec::put(&mut bytes, &attempt);
        assert_eq!((&bytes[..], crate::encoding::codec::take_body("an attempt", golden)), (golden, Ok(attempt)));
    }
}

/// If this fails, the timelines in existing baselines can no longer be read.
#[test]
fn golden_bytes_of_happenings() {
    use evener_core::{
        command::WorkerIdentity,
        common::{SegmentId, SessionId},
        processor::Reshape,
        status::timeline::{Happening, MemberChange, MoveCause, Presence, Route},
    };
    let worker = |presence| Happening::Worker(WorkerIdentity { instance: 3, ..WorkerIdentity::default() }, presence);
    let route = Route { from: None, to: "n".into(), cause: MoveCause::CutOff };
    let all: [(_, &[u8]); 9] = [
        (Happening::Member("m".into(), MemberChange::CutOff), &[0, 1, b'm', 5]),
        (Happening::Moved(route, vec![]), &[3, 0, 1, b'n', 13, 0]),
        (Happening::Reshaped(Reshape::Merge, 2, vec![SegmentId(3)]), &[9, 1, 2, 1, 3]),
        (Happening::Promoted(1, 2), &[10, 1, 2]),
        (worker(Presence::Connected(vec![SessionId(4)])), &[11, 3, 0, 0, 0, 1, 4]),
        (worker(Presence::Stopped), &[11, 3, 0, 0, 1]),
        (worker(Presence::Lost), &[11, 3, 0, 0, 2]),
        (Happening::Outage(true), &[12, 1]),
        (Happening::NoMajority(5, vec!["m".into()]), &[13, 5, 1, 1, b'm']),
    ];
    for (what, golden) in all {
        let mut bytes = Vec::new();
        crate::encoding::codec::put(&mut bytes, &what);
        assert_eq!((&bytes[..], crate::encoding::codec::take_body("a happening", golden)), (golden, Ok(what)));
    }
}
