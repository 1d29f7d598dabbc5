//! How a packed chunk stores compacted frames. Their bytes, headers included, are packed as zeros, and are restored
//! from the footer. That would take most of the remaining space, so its rows are replaced by their numbers in a
//! dictionary.
//!
//! ```text
//! length of the footer (4)
//! length (4) and bytes of the footer before the rows of frames; the same for those after the rows
//! number of shapes (4), each: whether it is compacted (4), bytes of the frame (4), length (4) and rest of the row
//! for each frame, as varints: 4 x its shape + min(milliseconds, 3); the milliseconds if they are at least 3
//! ```

use std::{cmp::Reverse, collections::BTreeMap};

use evener_core::common::{LogIndex, Term};

use crate::{
    encoding::varint,
    format::{
        chunk::CHUNK_HEADER_BYTES,
        footer::{summarize, take_frame_bytes},
        frame::{FRAME_BYTES_MAX, FRAME_HEADER_BYTES, Frame, FrameLocation},
        small::{BodyReader, put_sized},
    },
};

/// The least time between two frames that needs a number of its own.
const LONG_MS: u64 = 3;

/// A row of a footer without its time: whether the frame is compacted, its length, and the rest of the row.
type Shape<'f> = (bool, u32, &'f [u8]);

/// Returns the short form of the footer of a chunk, given which frames are compacted; `None` if the footer is invalid.
pub(crate) fn shorten(header: &[u8], frames_bytes: u64, footer: &[u8], compacted: &[bool]) -> Option<Vec<u8>> {
    let place = summarize(first_of(header)?, CHUNK_HEADER_BYTES as u64 + frames_bytes, footer).ok()?.rows;
    let (mut rest, mut rows, mut counts) = (&footer[place.clone()], Vec::new(), BTreeMap::<Shape<'_>, u64>::new());
    for is_compacted in compacted {
        let (mut row, bytes) = (rest, take_frame_bytes(&mut rest)?);
        let ms = varint::decode(&mut row).and_then(|_| varint::decode(&mut row)).ok()?;
        let shape = (*is_compacted, bytes, &row[..row.len() - rest.len()]);
        *counts.entry(shape).or_default() += 1;
        rows.push((shape, ms));
    }
    let mut shapes: Vec<_> = counts.into_iter().collect();
    shapes.sort_by_key(|(_, count)| Reverse(*count));
    let mut out = (footer.len() as u32).to_le_bytes().to_vec();
    put_sized(&footer[..place.start], &mut out);
    put_sized(&footer[place.end..], &mut out);
    out.extend((shapes.len() as u32).to_le_bytes());
    for ((is_compacted, bytes, row), _) in &shapes {
        out.extend([u32::from(*is_compacted), *bytes].map(u32::to_le_bytes).as_flattened());
        put_sized(row, &mut out);
    }
    let numbers: BTreeMap<_, u64> = shapes.into_iter().map(|(shape, _)| shape).zip(0..).collect();
    for (shape, ms) in rows {
        varint::encode(numbers[&shape] * (LONG_MS + 1) + ms.min(LONG_MS), &mut out);
        if ms >= LONG_MS {
            varint::encode(ms, &mut out);
        }
    }
    rest.is_empty().then_some(out)
}

fn first_of(header: &[u8]) -> Option<LogIndex> {
    Some(LogIndex(u64::from_le_bytes(*header.last_chunk()?)))
}

/// What follows from the short form of a footer.
pub(crate) struct Restored {
    pub footer: Vec<u8>,
    first: LogIndex,
    terms: Vec<(LogIndex, Term)>,
    /// The offset, the length and the number of each compacted frame.
    compacted: Vec<[u32; 3]>,
}

impl Restored {
    /// Decodes the header of a chunk and the short form of its footer.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (header, short) = bytes.split_at_checked(CHUNK_HEADER_BYTES)?;
        let (first, mut body) = (first_of(header)?, BodyReader(short));
        let (len, mut footer, end) = (body.u32()? as usize, body.sized()?.to_vec(), body.sized()?);
        let shapes = (0..body.u32()?).map(|_| Some((body.u32()? == 1, body.u32()?, body.sized()?)));
        let shapes: Vec<Shape<'_>> = shapes.collect::<Option<_>>()?;
        let (mut codes, mut compacted, mut offset, mut number) = (body.0, Vec::new(), CHUNK_HEADER_BYTES as u32, 0);
        while !codes.is_empty() && footer.len() < len {
            let code = varint::decode(&mut codes).ok()?;
            let (is_compacted, bytes, row) = *shapes.get((code / (LONG_MS + 1)) as usize)?;
            (FRAME_HEADER_BYTES..=FRAME_BYTES_MAX).contains(&(bytes as usize)).then_some(())?;
            let ms = code % (LONG_MS + 1);
            varint::encode(bytes.into(), &mut footer);
            varint::encode(if ms == LONG_MS { varint::decode(&mut codes).ok()? } else { ms }, &mut footer);
            footer.extend_from_slice(row);
            compacted.extend(is_compacted.then_some([offset, bytes, number]));
            (offset, number) = (offset.checked_add(bytes)?, number + 1);
        }
        footer.extend_from_slice(end);
        let summary = summarize(first, offset.into(), &footer).ok()?;
        let is_whole = footer.len() == len && summary.next.0 - first.0 == u64::from(number);
        is_whole.then_some(Self { footer, first, terms: summary.terms, compacted })
    }

    /// Writes the headers of compacted frames into the bytes of the chunk that begin at `offset`.
    pub(crate) fn put_headers(&self, offset: u64, bytes: &mut [u8]) {
        let (from, to, mut header) = (offset as usize, offset as usize + bytes.len(), Vec::new());
        let before = self.compacted.partition_point(|[start, ..]| *start as usize + FRAME_HEADER_BYTES <= from);
        let frames = self.compacted[before..].iter().map(|frame| frame.map(|number| number as usize));
        for [start, len, number] in frames.take_while(|[start, ..]| *start < to) {
            let index = LogIndex(self.first.0 + number as u64);
            let (_, term) = self.terms[self.terms.partition_point(|(first, _)| *first <= index) - 1];
            let location = FrameLocation { chunk: self.first, offset: start as u64 };
            header.clear();
            Frame::compacted(index, term, len - FRAME_HEADER_BYTES).encode_header(location, &mut header);
            let (low, high) = (start.max(from), to.min(start + FRAME_HEADER_BYTES));
            bytes[low - from..high - from].copy_from_slice(&header[low - start..high - start]);
        }
    }
}
