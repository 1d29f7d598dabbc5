//! Measures the start of a journal with many small entries, its memory, and scattered reads.
//!
//! `cargo run --profile dist -p evener-store -F examples --example journal_start -- DIRECTORY [ENTRIES]`
//! writes the log if the directory is empty, and measures otherwise. Linux only.

use std::{error::Error, fs, sync::Arc, sync::mpsc::channel, time::Instant};

use evener_core::common::{ContextId, LogIndex, Position, Term, Timestamp};
use evener_store::{ApplyResult, FileDisk, Frame, FrameKind, Journal, JournalSettings};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const BATCH_ENTRIES: u64 = 10_000;
const READS: u32 = 20_000;

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let disk = Arc::new(FileDisk::open(args.next().ok_or("the first argument is a directory")?)?);
    let entries = args.next().map_or(Ok(4_000_000), |entries| entries.parse())?;
    let (before, begun) = (resident_kib()?, Instant::now());
    let (journal, _) = Journal::open(disk, JournalSettings::default())?;
    let Some((last, _)) = journal.last() else { return write(&journal, entries) };
    let (chunks, time) = (journal.chunks().len(), begun.elapsed());
    println!("start with {} entries in {chunks} chunks: {time:.1?}, {} KiB", last.next(), resident_kib()? - before);
    for round in ["first", "second"] {
        let begun = Instant::now();
        for nth in 0..u64::from(READS) {
            let index = LogIndex((nth.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8) % last.next().0);
            journal.get(index)?.ok_or("an entry is missing")?;
        }
        println!(
            "{round} round of scattered reads: {:.1?} each, {} KiB",
            begun.elapsed() / READS,
            resident_kib()? - before
        );
    }
    Ok(())
}

/// Appends and applies entries of one event each.
fn write(journal: &Journal, entries: u64) -> Result<()> {
    let (context, payload) = (ContextId::DEFAULT, bytes::Bytes::from_static(&[7; 100]));
    for first in (0..entries).step_by(BATCH_ENTRIES as usize) {
        let batch = (first..entries.min(first + BATCH_ENTRIES)).map(LogIndex);
        let kind = FrameKind::Commands;
        let frame = |index| Frame { index, term: Term(1), kind, context, count: 1, payload: payload.clone() };
        append(journal, batch.clone().map(frame).collect())?;
        let apply_result = |index: LogIndex| ApplyResult {
            index,
            context,
            first: Position(index.0),
            accepted: vec![0],
            events: 1,
            recorded: Timestamp(index.0),
        };
        journal.applied(batch.map(apply_result).collect());
    }
    // It completes after the last footer is written.
    append(journal, Vec::new())
}

fn append(journal: &Journal, frames: Vec<Frame>) -> Result<()> {
    let (sender, done) = channel();
    journal.append(frames, Box::new(move |result| drop(sender.send(result))))?;
    Ok(done.recv()??)
}

fn resident_kib() -> Result<i64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).ok_or("the kernel reports no RssAnon")?;
    Ok(line.trim_end_matches("kB").trim().parse()?)
}
