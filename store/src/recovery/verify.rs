//! Verification of a log at rest: reads every byte of every chunk, compares frames with footers and with the result of
//! applying them, and finds all damage, not only the first. Changes nothing.
//!
//! Invalid bytes at the end of the last chunk may be a torn write, which only the node's watermark can tell: see
//! [`LogReport::tail`] and [`recovery::examine`](crate::recovery::examine).

use std::io;

use evener_core::{
    common::{ContextId, LogIndex, Position, Term},
    erasure::compaction::Compacted,
};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    archive::Unavailable,
    disk::Disk,
    error::{Damage, OpenError},
    format::{
        apply_result::ApplyResult,
        chunk::{CHUNK_HEADER_BYTES, chunk_file, chunk_file_bytes_max, damaged_frame, decode_header},
        footer::{self, Footer},
        frame::{Frame, FrameLocation},
        scan::{Scan, ScanStep},
    },
    recovery::{chunk_files, read_footer},
    state::checkpoint::{Checkpoint, SavedCheckpoint},
};

/// Applies the frame at a location and returns the result; `None` if no more frames are to be applied. An error is why
/// this build cannot apply the frame.
pub type Apply<'a> = dyn FnMut(FrameLocation, &Frame) -> Result<Option<ApplyResult>, String> + 'a;

/// The result of reading a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogReport {
    /// The number of its files.
    pub files: u64,
    /// The number of their bytes.
    pub bytes: u64,
    /// The number of valid frames.
    pub frames: u64,
    /// The last frame that was applied. Frames after damage are checked, but not applied.
    pub applied: Option<LogIndex>,
    /// All damage, in the order of the log.
    pub damage: Vec<Damaged>,
    /// Invalid bytes at the end of the last chunk: damage, or a torn write.
    pub tail: Option<Damaged>,
    /// The entries of `damage` that only mean that the archive could not be read.
    pub unavailable: Vec<Damage>,
    /// The entry of `damage` that is a compacted frame which could not be applied.
    pub compacted: Option<Damage>,
}

/// Damage, and the events that it affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damaged {
    /// The damage.
    pub damage: Damage,
    /// The first position of the default context that cannot be read; `None` if no event is affected.
    pub from: Option<Position>,
    /// The first position after it that can be read again; `None` if that is not known.
    pub to: Option<Position>,
}

impl From<Damage> for Damaged {
    /// Returns damage that affects no event.
    fn from(damage: Damage) -> Self {
        Self { damage, from: None, to: None }
    }
}

/// Reads and checks the log on `disk`. Each frame is passed to `apply`, in order, until one is damaged. A frame up to
/// a baseline is passed on only if it is compacted although the baseline has not `replaced` it.
///
/// # Errors
///
/// The chunks cannot be listed. Chunks that cannot be read are reported as damage.
pub fn verify_log(
    disk: &dyn Disk,
    chunk_bytes: u64,
    replaced: Option<Compacted>,
    apply: &mut Apply<'_>,
) -> Result<LogReport, OpenError> {
    let firsts = chunk_files(disk)?;
    let mut verification = Verification { replaced, ..Verification::new(disk, chunk_bytes, apply) };
    for (number, first) in firsts.iter().enumerate() {
        if let Err(error) = verification.chunk(*first, number + 1 == firsts.len()) {
            verification.unreadable(*first, &error);
        }
    }
    Ok(verification.report)
}

/// Returns the size of chunks by the first valid header of a chunk.
#[must_use]
pub fn chunk_bytes(disk: &dyn Disk) -> Option<u64> {
    chunk_files(disk).ok()?.into_iter().find_map(|first| {
        let header = disk.read(&chunk_file(first), 0, CHUNK_HEADER_BYTES).ok()?;
        decode_header(first, &header).ok()
    })
}

/// Reads and checks one chunk, which is the last one of its log, and returns its damage. Nothing is applied.
#[must_use]
pub fn verify_chunk(disk: &dyn Disk, first: LogIndex, chunk_bytes: u64) -> Vec<Damage> {
    verify_chunk_in(disk, chunk_file(first), first, chunk_bytes)
}

/// Reads and checks a chunk that is in another file than its own.
pub(crate) fn verify_chunk_in(disk: &dyn Disk, file: String, first: LogIndex, chunk_bytes: u64) -> Vec<Damage> {
    verify_file(disk, file, first, chunk_bytes).0
}

/// Does what [`verify_chunk`] does, but does not take an outage of the archive for damage.
///
/// # Errors
///
/// The chunk is archived, and the archive is [`Unavailable`].
pub fn verify_available_chunk(disk: &dyn Disk, first: LogIndex, chunk_bytes: u64) -> io::Result<Vec<Damage>> {
    match verify_file(disk, chunk_file(first), first, chunk_bytes) {
        (_, Err(error)) if Unavailable::of(&error).is_some() => Err(error),
        (damage, _) => Ok(damage),
    }
}

fn verify_file(disk: &dyn Disk, file: String, first: LogIndex, chunk_bytes: u64) -> (Vec<Damage>, io::Result<()>) {
    let mut apply = |_, _: &Frame| Ok(None);
    let mut verification = Verification { file: Some(file), ..Verification::new(disk, chunk_bytes, &mut apply) };
    let read = verification.chunk(first, true).inspect_err(|error| verification.unreadable(first, error));
    let LogReport { damage, tail, .. } = verification.report;
    (damage.into_iter().chain(tail).map(|damaged| damaged.damage).collect(), read)
}

/// Returns the XXH3-128 of `bytes`.
#[must_use]
pub fn hash(bytes: &[u8]) -> u128 {
    xxhash_rust::xxh3::xxh3_128(bytes)
}

/// Returns the XXH3-128 of the first `len` bytes of a file.
pub fn hash_file(disk: &dyn Disk, file: &str, len: u64) -> io::Result<u128> {
    const STEP: u64 = 1 << 20;
    let mut hash = Xxh3::new();
    for offset in (0..len).step_by(STEP as usize) {
        hash.update(&disk.read(file, offset, STEP.min(len - offset) as usize)?);
    }
    Ok(hash.digest128())
}

/// Reads the files of checkpoints, and returns the readable ones and the damaged ones. A file of another version is
/// neither: the log replaces it.
#[must_use]
pub fn verify_checkpoints(disk: &dyn Disk) -> (Vec<(&'static str, Checkpoint)>, Vec<Damage>) {
    let (mut read, mut damaged) = (Vec::new(), Vec::new());
    for file in SavedCheckpoint::FILES {
        match SavedCheckpoint::read_from(disk, file) {
            Ok(saved) => read.extend(saved.map(|saved| (file, saved.checkpoint))),
            Err(_) if SavedCheckpoint::has_other_version(disk, file) => {}
            Err(error) => damaged.push(Damage::of_read(file, error)),
        }
    }
    (read, damaged)
}

struct Verification<'a, 'b> {
    disk: &'a dyn Disk,
    /// The file of the only chunk to verify; `None` if each is in its own.
    file: Option<String>,
    chunk_bytes: u64,
    apply: &'a mut Apply<'b>,
    replaced: Option<Compacted>,
    /// Whether all frames so far were applied.
    applies: bool,
    /// The next frame, if it is known.
    next: Option<LogIndex>,
    /// The position of the next event of the default context.
    head: Position,
    /// The last damage, if it is not known yet which positions it affects.
    gap: Option<usize>,
    report: LogReport,
}

impl<'a, 'b> Verification<'a, 'b> {
    fn new(disk: &'a dyn Disk, chunk_bytes: u64, apply: &'a mut Apply<'b>) -> Self {
        let report = LogReport::default();
        Self {
            disk,
            file: None,
            chunk_bytes,
            apply,
            replaced: None,
            applies: true,
            next: None,
            head: Position(0),
            gap: None,
            report,
        }
    }

    fn file_of(&self, chunk: LogIndex) -> String {
        self.file.clone().unwrap_or_else(|| chunk_file(chunk))
    }

    fn unreadable(&mut self, chunk: LogIndex, error: &io::Error) {
        let damage = Damage::new(chunk_file(chunk), 0, format!("the file cannot be read: {error}"));
        self.report.unavailable.extend(Unavailable::of(error).map(|_| damage.clone()));
        self.lost(damage);
    }

    fn chunk(&mut self, first: LogIndex, is_last: bool) -> io::Result<()> {
        let file = self.file_of(first);
        if let Some(next) = self.next.filter(|next| *next != first) {
            let found = format!("the chunk of frame {next}, which precedes this one, is missing");
            self.lost(Damage::new(&file, 0, found).with_frame(next));
        }
        self.next = None;
        let len = self.disk.len(&file)?.unwrap_or(0);
        (self.report.files, self.report.bytes) = (self.report.files + 1, self.report.bytes + len);
        if len > chunk_file_bytes_max(self.chunk_bytes) {
            self.lost(Damage::new(&file, 0, format!("the file has {len} bytes, more than a chunk can have")));
            return Ok(());
        }
        let header = self.disk.read(&file, 0, CHUNK_HEADER_BYTES.min(len as usize))?;
        let damage = match decode_header(first, &header) {
            Ok(chunk_bytes) if chunk_bytes == self.chunk_bytes => None,
            Ok(other) => Some(Damage::new(&file, 0, format!("it is a chunk of a log with chunks of {other} bytes"))),
            Err(damage) => Some(damage),
        };
        match (read_footer(self.disk, &file, first, len, self.chunk_bytes)?, damage) {
            (Some((footer, bytes)), damage) => {
                let intact = damage.is_none();
                self.report.damage.extend(damage.map(Damaged::from));
                self.sealed(first, &header, footer, &bytes, intact)
            }
            (None, Some(damage)) => {
                self.end(damage, is_last);
                Ok(())
            }
            (None, None) => self.unsealed(first, len, is_last),
        }
    }

    /// Reads a chunk whose footer locates each frame, so that damage affects no frame after it.
    fn sealed(
        &mut self,
        first: LogIndex,
        header: &[u8],
        footer: Footer,
        bytes: &[u8],
        mut intact: bool,
    ) -> io::Result<()> {
        let Footer { ends, apply_results, .. } = footer;
        let end = u64::from(*ends.last().expect("a full chunk has a frame"));
        let (mut hash, mut terms) = (Xxh3::new(), Vec::<(LogIndex, Term)>::new());
        hash.update(header);
        let mut scan = Scan::of_file(self.disk, self.file_of(first), first, end).yielding();
        for (frame_end, apply_result) in ends.iter().zip(&apply_results) {
            let (offset, frame_end) = (scan.location.offset, u64::from(*frame_end));
            let damage = match scan.step()? {
                ScanStep::Frame(frame, bytes) if scan.location.offset == frame_end => {
                    hash.update(&bytes);
                    if terms.last().is_none_or(|(_, term)| *term != frame.term) {
                        terms.push((frame.index, frame.term));
                    }
                    self.frame(first, offset, &frame, Some(apply_result));
                    continue;
                }
                ScanStep::Frame(..) => Damage::new(self.file_of(first), offset, "its footer records another length"),
                ScanStep::WrongIndex(other) => {
                    Damage::new(self.file_of(first), offset, format!("found a frame with index {other} here"))
                }
                ScanStep::Invalid(error) => damaged_frame(first, offset, apply_result.index, &error),
            };
            self.damaged(damage.with_frame(apply_result.index), apply_result);
            scan.skip_to(frame_end, apply_result.index.next());
            intact = false;
        }
        self.next = Some(LogIndex(first.0 + ends.len() as u64));
        let made = footer::encode(first, &ends, &terms, &apply_results, hash);
        if intact && made.is_ok_and(|(made, _)| made != bytes) {
            self.report
                .damage
                .push(Damage::new(self.file_of(first), end, "its footer does not match its frames").into());
        }
        Ok(())
    }

    /// Reads a chunk without a footer: nothing after the first invalid frame can be located.
    fn unsealed(&mut self, first: LogIndex, len: u64, is_last: bool) -> io::Result<()> {
        let mut scan = Scan::of_file(self.disk, self.file_of(first), first, len).yielding();
        while !scan.is_full(self.chunk_bytes) {
            let (offset, index) = (scan.location.offset, scan.next);
            let damage = match scan.step()? {
                ScanStep::Frame(frame, _) => {
                    self.frame(first, offset, &frame, None);
                    continue;
                }
                ScanStep::WrongIndex(other) => {
                    Damage::new(self.file_of(first), offset, format!("found a frame with index {other} here"))
                        .with_frame(index)
                }
                ScanStep::Invalid(error) => damaged_frame(first, offset, index, &error),
            };
            if !is_last || scan.last_written()?.is_some() {
                self.end(damage, is_last);
            }
            return Ok(());
        }
        self.next = Some(scan.next);
        let end = scan.location.offset;
        let bytes = self.disk.read(&self.file_of(first), end, len.saturating_sub(end) as usize)?;
        if let Err(found) = footer::decode(first, end, &bytes)
            && footer::is_fully_written(end, &bytes)
        {
            self.report.damage.push(Damage::new(self.file_of(first), end, found).into());
        }
        Ok(())
    }

    /// Applies a valid frame, and compares the result with its chunk's footer.
    fn frame(&mut self, chunk: LogIndex, offset: u64, frame: &Frame, sealed: Option<&ApplyResult>) {
        self.report.frames += 1;
        let location = FrameLocation { chunk, offset };
        let is_skipped = self.replaced.as_ref().zip(sealed).is_some_and(|(replaced, apply_result)| {
            frame.index <= replaced.baseline.at
                && (!frame.is_compacted()
                    || replaced.covers(frame.index, apply_result.context, apply_result.positions()))
        });
        match (self.applies && !is_skipped).then(|| (self.apply)(location, frame)) {
            None => {}
            Some(Ok(None)) => self.applies = false,
            Some(Ok(Some(apply_result))) if sealed.is_none_or(|sealed| sealed.agrees_with(&apply_result)) => {
                self.report.applied = Some(frame.index);
                return self.located(&apply_result);
            }
            Some(Ok(_)) => {
                let found = "its footer records another result of applying the frame";
                self.report.damage.push(Damage::new(self.file_of(chunk), offset, found).with_frame(frame.index).into());
                self.applies = false;
            }
            Some(Err(why)) => {
                let damage = Damage::new(self.file_of(chunk), offset, why).with_frame(frame.index);
                self.report.compacted = frame.needs_baseline().then(|| damage.clone());
                self.report.damage.push(damage.into());
                self.applies = false;
            }
        }
        if let Some(apply_result) = sealed {
            self.located(apply_result);
        }
    }

    /// Updates the position of the head from an apply result.
    fn located(&mut self, apply_result: &ApplyResult) {
        if apply_result.context != ContextId::DEFAULT {
            return;
        }
        if let Some(gap) = self.gap.take() {
            let damaged = &mut self.report.damage[gap];
            damaged.to = Some(apply_result.first);
            if damaged.from == damaged.to {
                (damaged.from, damaged.to) = (None, None);
            }
        }
        self.head = Position(apply_result.first.0 + u64::from(apply_result.events));
    }

    /// Records damage of one frame, whose events are known.
    fn damaged(&mut self, damage: Damage, apply_result: &ApplyResult) {
        self.applies = false;
        self.located(apply_result);
        let affected = apply_result.context == ContextId::DEFAULT && apply_result.events > 0;
        let (from, to) = (affected.then_some(apply_result.first), affected.then_some(self.head));
        self.report.damage.push(Damaged { damage, from, to });
    }

    /// Records damage after which the next frames cannot be located.
    fn lost(&mut self, damage: Damage) {
        self.applies = false;
        // Until a later apply result shows where the events continue, the earlier gap covers this one.
        let from = self.gap.is_none().then_some(self.head);
        self.gap.get_or_insert(self.report.damage.len());
        self.report.damage.push(Damaged { damage, from, to: None });
    }

    /// Records invalid bytes with which the frames of a chunk end.
    fn end(&mut self, damage: Damage, is_last: bool) {
        if is_last {
            self.report.tail = Some(Damaged { damage, from: Some(self.head), to: None });
        } else {
            self.lost(damage);
        }
    }
}
