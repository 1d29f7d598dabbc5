//! The log in memory: its chunks and terms, the location of each frame in unsealed chunks, the recent frames, and which
//! frames are hidden. It changes at once; the disk follows. Nothing in it grows with the frames of sealed chunks.

pub(crate) mod offsets;
pub(crate) mod settings;
pub(crate) mod writer;

use std::collections::VecDeque;

use evener_core::common::{LogIndex, Term};

use crate::format::{
    chunk::{CHUNK_HEADER_BYTES, is_full},
    frame::{Frame, FrameLocation},
    sealed::SealedChunk,
};

/// A chunk of the log.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    /// The index of its first frame.
    pub first: LogIndex,
    /// The end offset of each frame until it is sealed; from then on only its footer has them.
    pub ends: Vec<u32>,
    /// Its phase.
    pub phase: Phase,
    /// Whether it accepts no more frames.
    pub is_full: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It accepts frames, or waits until all of them are applied and synced.
    Open,
    /// Its footer is being written.
    Sealing,
    /// It never changes again.
    Sealed(SealedChunk),
}

impl Chunk {
    pub(crate) fn new(first: LogIndex) -> Self {
        Self { first, ends: Vec::new(), phase: Phase::Open, is_full: false }
    }

    pub(crate) fn end(&self) -> u64 {
        match self.phase {
            Phase::Sealed(sealed) => sealed.end,
            Phase::Open | Phase::Sealing => self.ends.last().map_or(CHUNK_HEADER_BYTES as u64, |end| u64::from(*end)),
        }
    }

    /// Returns the index after its last frame.
    pub(crate) fn next(&self) -> LogIndex {
        self.sealed().map_or(LogIndex(self.first.0 + self.ends.len() as u64), |sealed| sealed.next)
    }

    /// Returns the start offset of frame `index`, which must be in the chunk or its next frame. Fails with the sealed
    /// chunk if only its footer has the offset.
    pub(crate) fn start_of(&self, index: LogIndex) -> Result<u64, SealedChunk> {
        assert!((self.first..=self.next()).contains(&index), "frame {index} is in chunk {} or next", self.first);
        match self.phase {
            Phase::Sealed(sealed) if index == sealed.next => Ok(sealed.end),
            Phase::Sealed(_) if index == self.first => Ok(CHUNK_HEADER_BYTES as u64),
            Phase::Sealed(sealed) => Err(sealed),
            Phase::Open | Phase::Sealing => Ok(FrameOffsets::of_chunk(self.first, &self.ends).start_of(index)),
        }
    }

    /// Records that its footer is on the disk, and frees the offsets of its frames.
    pub(crate) fn seal(&mut self, hash: u128, bytes: u64) {
        assert!(self.phase == Phase::Sealing && bytes > self.end(), "a chunk is sealed once, by a footer");
        self.phase = Phase::Sealed(SealedChunk { first: self.first, next: self.next(), end: self.end(), bytes, hash });
        self.ends = Vec::new();
    }

    /// Returns the location after its last frame.
    pub(crate) fn end_location(&self) -> FrameLocation {
        FrameLocation { chunk: self.first, offset: self.end() }
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.sealed().is_some()
    }

    pub(crate) fn sealed(&self) -> Option<SealedChunk> {
        if let Phase::Sealed(sealed) = self.phase { Some(sealed) } else { None }
    }
}

/// The offsets of consecutive frames of a chunk.
pub(crate) struct FrameOffsets<'a> {
    /// The index of the first frame.
    pub first: LogIndex,
    /// The start offset of the first frame.
    pub start: u64,
    /// The end offset of each frame.
    pub ends: &'a [u32],
}

impl<'a> FrameOffsets<'a> {
    pub(crate) fn of_chunk(first: LogIndex, ends: &'a [u32]) -> Self {
        Self { first, start: CHUNK_HEADER_BYTES as u64, ends }
    }

    /// Returns the index after the last frame.
    pub(crate) fn next(&self) -> LogIndex {
        LogIndex(self.first.0 + self.ends.len() as u64)
    }

    /// Returns the start offset of one of the frames, or of the next one.
    pub(crate) fn start_of(&self, index: LogIndex) -> u64 {
        match (index.0 - self.first.0) as usize {
            0 => self.start,
            number => u64::from(self.ends[number - 1]),
        }
    }

    /// Returns the first frames of `[from, to)` among these: at least one, then as many as `bytes_max` allows.
    pub(crate) fn extent(&self, chunk: LogIndex, from: LogIndex, to: LogIndex, bytes_max: usize) -> Extent {
        assert!(self.first <= from && from < to.min(self.next()), "the first frame to read is among these");
        let start = self.start_of(from);
        let ends = &self.ends[(from.0 - self.first.0) as usize..(to.min(self.next()).0 - self.first.0) as usize];
        let taken = ends.partition_point(|end| u64::from(*end) - start <= bytes_max as u64).max(1);
        let len = (u64::from(ends[taken - 1]) - start) as usize;
        Extent { location: FrameLocation { chunk, offset: start }, len, first: from }
    }
}

/// The bytes of adjacent frames in a chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub location: FrameLocation,
    pub len: usize,
    /// The index of the first frame.
    pub first: LogIndex,
}

/// The log in memory.
#[derive(Debug)]
pub(crate) struct Log {
    chunk_bytes: u64,
    recent_bytes_max: usize,
    /// The chunks in order, none empty.
    pub chunks: Vec<Chunk>,
    /// The first index of each term.
    terms: Vec<(LogIndex, Term)>,
    /// The newest frames without gaps: all unsynced ones, and as many more as fit.
    recent: VecDeque<Frame>,
    recent_bytes: usize,
    /// The last hidden frame.
    pub hidden: Option<(LogIndex, Term)>,
    /// The last synced frame.
    pub durable: Option<LogIndex>,
    /// The number of truncations: a failed read from the disk is repeated if it has changed.
    pub truncations: u64,
}

/// The effect of a truncation on the disk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Truncation {
    /// The removed chunks, the last one first.
    pub removed: Vec<LogIndex>,
    /// The new end of the last remaining chunk, if it was shortened.
    pub shortened: Option<FrameLocation>,
}

/// The source of frames to read.
#[derive(Debug)]
pub(crate) enum FrameSource {
    /// The frames, from memory.
    Memory(Vec<Frame>),
    /// Adjacent frames in an unsealed chunk.
    Unsealed(Extent),
    /// The frames `[from, to)` of a sealed chunk, whose offsets have to be looked up.
    Sealed { chunk: SealedChunk, from: LogIndex, to: LogIndex },
    /// No frames.
    Empty,
}

impl Log {
    pub(crate) fn new(chunk_bytes: u64, recent_bytes_max: usize) -> Self {
        Self {
            chunk_bytes,
            recent_bytes_max,
            chunks: Vec::new(),
            terms: Vec::new(),
            recent: VecDeque::new(),
            recent_bytes: 0,
            hidden: None,
            durable: None,
            truncations: 0,
        }
    }

    /// Returns the index of the next frame, or `None` if the log is empty and accepts any index.
    pub(crate) fn next(&self) -> Option<LogIndex> {
        self.chunks.last().map(Chunk::next).or_else(|| self.hidden.map(|(index, _)| index.next()))
    }

    /// Returns the first index, hidden or not.
    pub(crate) fn base(&self) -> Option<LogIndex> {
        self.chunks.first().map(|chunk| chunk.first)
    }

    /// Returns the first visible frame.
    pub(crate) fn first(&self) -> Option<(LogIndex, Term)> {
        let first = self.base()?.max(self.hidden.map_or(LogIndex(0), |(index, _)| index.next()));
        Some((first, self.term_at(first)?))
    }

    /// Returns the last frame; if there is none, the last hidden frame.
    pub(crate) fn last(&self) -> Option<(LogIndex, Term)> {
        let Some(next) = self.chunks.last().map(Chunk::next) else { return self.hidden };
        let (_, term) = self.terms.last().expect("a frame has a term");
        Some((LogIndex(next.0 - 1), *term))
    }

    /// Returns the term of a frame; also of the last hidden frame.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        match self.hidden {
            Some((hidden, term)) if index == hidden => return Some(term),
            Some((hidden, _)) if index < hidden => return None,
            _ => {}
        }
        if self.base().is_none_or(|base| index < base) || self.next().is_none_or(|next| index >= next) {
            return None;
        }
        let after = self.terms.partition_point(|(first, _)| *first <= index);
        Some(self.terms[after - 1].1)
    }

    /// Returns the first index of each term within `[from, to)`, starting with the term of `from`.
    pub(crate) fn terms_in(&self, from: LogIndex, to: LogIndex) -> Vec<(LogIndex, Term)> {
        let after = self.terms.partition_point(|(first, _)| *first <= from);
        let mut terms = vec![(from, self.terms[after - 1].1)];
        terms.extend(self.terms[after..].iter().take_while(|(first, _)| *first < to));
        terms
    }

    /// Adds a sealed chunk.
    pub(crate) fn restore(&mut self, chunk: SealedChunk, terms: &[(LogIndex, Term)]) {
        assert!(self.chunks.last().is_none_or(|last| last.next() == chunk.first), "chunks have no gaps");
        for (index, term) in terms {
            self.record_term(*index, *term);
        }
        // The recent frames have no gaps, and the frames of this chunk are not among them.
        (self.recent, self.recent_bytes) = (VecDeque::new(), 0);
        self.chunks.push(Chunk { phase: Phase::Sealed(chunk), is_full: true, ..Chunk::new(chunk.first) });
    }

    /// Appends a frame; returns its location.
    pub(crate) fn push(&mut self, frame: Frame) -> FrameLocation {
        debug_assert!(self.next().is_none_or(|next| next == frame.index));
        if self.chunks.last().is_none_or(|chunk| chunk.is_full) {
            self.chunks.push(Chunk::new(frame.index));
        }
        let chunk = self.chunks.last_mut().expect("one was pushed if there was none");
        assert_eq!(chunk.phase, Phase::Open, "only a full chunk is sealed");
        let location = chunk.end_location();
        let end = location.offset + frame.bytes() as u64;
        chunk.ends.push(u32::try_from(end).expect("a chunk is at most 1 GiB and a frame"));
        chunk.is_full = is_full(end, self.chunk_bytes) || frame.ends_chunk();
        self.record_term(frame.index, frame.term);
        debug_assert!(
            self.recent.back().is_none_or(|last| last.index.next() == frame.index),
            "recent frames have no gaps"
        );
        self.recent_bytes += frame.bytes();
        self.recent.push_back(frame);
        location
    }

    /// Records that frames up to `last` are synced, and evicts old frames.
    pub(crate) fn synced(&mut self, last: LogIndex) {
        debug_assert!(self.next().is_some_and(|next| last < next));
        self.durable = self.durable.max(Some(last));
        self.evict();
    }

    /// Records the hash of a sealed chunk that was rewritten, and forgets its former frames.
    pub(crate) fn rewritten(&mut self, chunk: SealedChunk) {
        let known = self.chunk_mut(chunk.first).expect("a sealed chunk stays");
        assert!(known.is_sealed(), "only a sealed chunk is rewritten");
        debug_assert_eq!((known.next(), known.end()), (chunk.next, chunk.end), "a rewrite moves no frame");
        known.phase = Phase::Sealed(chunk);
        while let Some(oldest) = self.recent.pop_front_if(|oldest| oldest.index < chunk.next) {
            self.recent_bytes -= oldest.bytes();
        }
    }

    fn evict(&mut self) {
        while self.recent_bytes > self.recent_bytes_max
            && let Some(oldest) = self.recent.pop_front_if(|oldest| Some(oldest.index) <= self.durable)
        {
            self.recent_bytes -= oldest.bytes();
        }
    }

    /// Removes all frames after `last`.
    pub(crate) fn truncate(&mut self, last: Option<LogIndex>) -> Truncation {
        let next = last.map_or(LogIndex(0), LogIndex::next);
        let mut truncation = Truncation { removed: Vec::new(), shortened: None };
        while let Some(chunk) = self.chunks.last_mut().filter(|chunk| chunk.next() > next) {
            assert!(!chunk.is_sealed(), "applied frames are not removed");
            if chunk.first >= next {
                truncation.removed.push(chunk.first);
                self.chunks.pop();
            } else {
                chunk.ends.truncate((next.0 - chunk.first.0) as usize);
                chunk.is_full = false;
                truncation.shortened = Some(chunk.end_location());
            }
        }
        while self.terms.last().is_some_and(|(first, _)| *first >= next) {
            self.terms.pop();
        }
        while let Some(newest) = self.recent.pop_back_if(|newest| newest.index >= next) {
            self.recent_bytes -= newest.bytes();
        }
        self.durable = if self.chunks.is_empty() { None } else { self.durable.min(last) };
        self.truncations += 1;
        assert_eq!(self.terms.is_empty(), self.chunks.is_empty(), "every frame has a term");
        debug_assert_eq!(self.recent_bytes, self.recent.iter().map(Frame::bytes).sum::<usize>());
        truncation
    }

    /// Returns the source of the first frames of `[from, to)`: at least one, then as many as `bytes_max` allows.
    pub(crate) fn source(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> FrameSource {
        let Some((first, _)) = self.first() else { return FrameSource::Empty };
        let (from, to) = (from.max(first), to.min(self.next().unwrap_or_default()));
        if from >= to {
            return FrameSource::Empty;
        }
        if let Some(oldest) = self.recent.front().filter(|oldest| from >= oldest.index) {
            let skip = (from.0 - oldest.index.0) as usize;
            let mut left = bytes_max;
            let fits = |(number, frame): &(usize, &Frame)| {
                let fits = *number == 0 || frame.bytes() <= left;
                left = left.saturating_sub(frame.bytes());
                fits
            };
            let frames = self.recent.iter().skip(skip).take((to.0 - from.0) as usize).enumerate();
            return FrameSource::Memory(frames.take_while(fits).map(|(_, frame)| frame.clone()).collect());
        }
        let chunk = self.chunk_of(from).expect("a frame between the first and the last is in a chunk");
        // Recent frames may not be on the disk yet, where a truncated frame may still be in their place.
        let to = to.min(chunk.next()).min(self.recent.front().map_or(to, |oldest| oldest.index));
        match chunk.sealed() {
            Some(chunk) => FrameSource::Sealed { chunk, from, to },
            None => {
                let offsets = FrameOffsets::of_chunk(chunk.first, &chunk.ends);
                FrameSource::Unsealed(offsets.extent(chunk.first, from, to, bytes_max))
            }
        }
    }

    /// Returns the chunk of a frame.
    pub(crate) fn chunk_of(&self, index: LogIndex) -> Option<&Chunk> {
        let after = self.chunks.partition_point(|chunk| chunk.first <= index);
        self.chunks[..after].last().filter(|chunk| index < chunk.next())
    }

    pub(crate) fn chunk_mut(&mut self, first: LogIndex) -> Option<&mut Chunk> {
        let at = self.chunks.binary_search_by_key(&first, |chunk| chunk.first).ok()?;
        Some(&mut self.chunks[at])
    }

    fn record_term(&mut self, index: LogIndex, term: Term) {
        if self.terms.last().is_none_or(|(_, last)| *last != term) {
            self.terms.push((index, term));
        }
    }
}
