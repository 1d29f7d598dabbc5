//! A sealed chunk without its runs of zeros: the form of rewritten chunks, and of the objects in the archive. It is not
//! compressed, so that a search of the files shows whether a text is gone.
//!
//! ```text
//!  offset  bytes
//!       0      8  "EVNRPACK"
//!       8      4  version of the format: 1, or 2 if it has compacted frames
//!      12      4  length of the head, which is all before the blocks
//!      16      4  crc32c of the rest of the head
//!      20      4  length of the chunk's frames
//!      24         length (4) and name of its object; empty if it has none
//!                 for each block: its packed length (4), and the XXH3-64 of those bytes (8)
//!                 the chunk's header, and its footer: in version 2 as in `compacted_frames.rs`
//!                 blocks, each with 64 KiB of frames: repeatedly a count of bytes, these, and a count of zeros
//! ```
//! The counts are varints. A node keeps only the head of an archived chunk.

use std::{io, ops::Range};

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::{
    disk::{Disk, Form},
    encoding::varint,
    format::{
        chunk::CHUNK_HEADER_BYTES,
        compacted_frames::shorten,
        frame::Frame,
        small::{BodyReader, put_sized},
    },
};

const MAGIC_AND_VERSION: &[u8; 12] = b"EVNRPACK\x01\0\0\0";
const WITH_COMPACTED: &[u8; 12] = b"EVNRPACK\x02\0\0\0";
pub(crate) const FIXED_BYTES: usize = 20;

/// The bytes of frames in a block: what a read of one event has to unpack.
pub(crate) const BLOCK_BYTES: u64 = 64 << 10;

/// Runs of zeros are found in aligned words of this length.
const WORD: usize = 8;

/// A packed chunk in memory.
#[derive(Clone, Debug)]
pub struct Packed {
    /// The whole file.
    pub bytes: Bytes,
    /// The length of its head.
    pub head_bytes: usize,
}

impl Packed {
    /// Returns whether it has a head with this hash, and the blocks which that describes.
    #[must_use]
    pub fn is_intact(&self, head_hash: u128) -> bool {
        let Some((head, blocks)) = self.bytes.split_at_checked(self.head_bytes) else { return false };
        let layout = Layout::parse(head, self.bytes.len() as u64).filter(|layout| layout.hash == head_hash);
        layout.is_some_and(|layout| layout.blocks.is_empty() || layout.is_intact(&(0..layout.blocks.len()), blocks))
    }
}

/// Packs the frames of a chunk.
#[derive(Default)]
pub(crate) struct Packer {
    unpacked: Vec<u8>,
    frames_bytes: usize,
    table: Vec<u8>,
    blocks: Vec<u8>,
    /// Whether each frame is compacted.
    compacted: Vec<bool>,
}

impl Packer {
    /// Adds the next frame, which has these bytes.
    pub(crate) fn add_frame(&mut self, frame: &Frame, bytes: &[u8]) {
        self.compacted.push(frame.is_compacted());
        if frame.is_compacted() { self.add(&vec![0; bytes.len()]) } else { self.add(bytes) }
    }

    pub(crate) fn add(&mut self, mut frames: &[u8]) {
        self.frames_bytes += frames.len();
        while let Some((part, rest)) = frames.split_at_checked(BLOCK_BYTES as usize - self.unpacked.len()) {
            self.unpacked.extend_from_slice(part);
            self.pack_block();
            frames = rest;
        }
        self.unpacked.extend_from_slice(frames);
    }

    fn pack_block(&mut self) {
        let (start, mut rest) = (self.blocks.len(), &self.unpacked[..]);
        while !rest.is_empty() {
            let words = rest.as_chunks::<WORD>().0;
            let kept = words.iter().position(|word| *word == [0; WORD]).map_or(rest.len(), |words| words * WORD);
            let zeros = WORD * words[kept / WORD..].iter().take_while(|word| **word == [0; WORD]).count();
            varint::encode(kept as u64, &mut self.blocks);
            self.blocks.extend_from_slice(&rest[..kept]);
            varint::encode(zeros as u64, &mut self.blocks);
            rest = &rest[kept + zeros..];
        }
        self.table.extend(((self.blocks.len() - start) as u32).to_le_bytes());
        self.table.extend(xxh3_64(&self.blocks[start..]).to_le_bytes());
        self.unpacked.clear();
    }

    pub(crate) fn finish(mut self, header: &[u8], footer: &[u8], object: &str) -> Packed {
        if !self.unpacked.is_empty() {
            self.pack_block();
        }
        let short = self.compacted.contains(&true).then(|| {
            shorten(header, self.frames_bytes as u64, footer, &self.compacted)
                .expect("the footer is that of the frames")
        });
        let (magic, footer) = short.as_deref().map_or((MAGIC_AND_VERSION, footer), |short| (WITH_COMPACTED, short));
        let mut body = (self.frames_bytes as u32).to_le_bytes().to_vec();
        put_sized(object.as_bytes(), &mut body);
        body.extend([&self.table, header, footer].concat());
        let head_bytes = FIXED_BYTES + body.len();
        let numbers = [head_bytes as u32, crc32c::crc32c(&body)].map(u32::to_le_bytes);
        self.blocks.splice(..0, [magic, numbers.as_flattened(), &body].concat());
        Packed { bytes: self.blocks.into(), head_bytes }
    }
}

/// Where the parts of a packed chunk are.
pub(crate) struct Layout {
    pub form: Form,
    pub object: String,
    pub has_compacted: bool,
    /// The hash of the head, which identifies the content.
    pub hash: u128,
    /// The length of the unpacked chunk, and of its frames.
    pub len: u64,
    pub frames_bytes: u64,
    /// The offset of the chunk's header, which its footer follows.
    pub header_at: u64,
    /// The place and the hash of each block.
    pub blocks: Vec<(Range<u64>, u64)>,
}

/// Returns the length of the head that begins with these bytes.
pub(crate) fn head_bytes(fixed: &[u8]) -> Option<u32> {
    BodyReader(fixed.strip_prefix(MAGIC_AND_VERSION).or_else(|| fixed.strip_prefix(WITH_COMPACTED))?).u32()
}

/// Returns the name of the object in a file's head, without reading or checking the rest of the head.
pub(crate) fn object_in(disk: &dyn Disk, file: &str) -> Option<String> {
    let start = disk.read_stored(file, 0, FIXED_BYTES + 8).ok().filter(|it| head_bytes(it).is_some())?;
    let len = u16::try_from(u32::from_le_bytes(*start.last_chunk()?)).ok()?;
    String::from_utf8(disk.read_stored(file, start.len() as u64, len.into()).ok()?).ok()
}

impl Layout {
    /// Reads the head of a file of this length. Returns `None` if it has no valid one: it is a plain chunk, or is found
    /// to be a damaged one.
    pub(crate) fn read(disk: &dyn Disk, file: &str, len: u64) -> io::Result<Option<Self>> {
        let fixed = disk.read(file, 0, len.min(FIXED_BYTES as u64) as usize)?;
        let Some(head_bytes) = head_bytes(&fixed).filter(|bytes| u64::from(*bytes) <= len) else { return Ok(None) };
        Ok(Self::parse(&disk.read(file, 0, head_bytes as usize)?, len))
    }

    pub(crate) fn parse(head: &[u8], len: u64) -> Option<Self> {
        let mut body = BodyReader(head.get(FIXED_BYTES - 4..)?);
        if body.u32()? != crc32c::crc32c(body.0) {
            return None;
        }
        let (frames_bytes, object) = (u64::from(body.u32()?), str::from_utf8(body.sized()?).ok()?.to_owned());
        let (mut blocks, mut end) = (Vec::new(), head.len() as u64);
        for _ in 0..frames_bytes.div_ceil(BLOCK_BYTES) {
            let start = end;
            end += body.u32().map(u64::from).filter(|bytes| *bytes <= 2 * BLOCK_BYTES)?;
            blocks.push((start..end, body.u64()?));
        }
        let hash = xxh3_128(head);
        let form = match len {
            _ if body.0.len() <= CHUNK_HEADER_BYTES => return None,
            _ if len == end => Form::Packed(len),
            _ if len == head.len() as u64 && !object.is_empty() => Form::Archived(len, hash),
            _ => return None,
        };
        let (has_compacted, footer) = (head.starts_with(WITH_COMPACTED), &body.0[CHUNK_HEADER_BYTES..]);
        let footer_bytes = if has_compacted { BodyReader(footer).u32()? as usize } else { footer.len() };
        let (len, header_at) =
            (frames_bytes + (CHUNK_HEADER_BYTES + footer_bytes) as u64, (head.len() - body.0.len()) as u64);
        Some(Self { form, object, has_compacted, hash, len, frames_bytes, header_at, blocks })
    }

    /// Returns the place of these blocks in the file.
    pub(crate) fn place(&self, blocks: &Range<usize>) -> Range<u64> {
        self.blocks[blocks.start].0.start..self.blocks[blocks.end - 1].0.end
    }

    /// Returns each of these blocks in `bytes`, which have their length, with its expected hash.
    fn split<'b>(&self, blocks: &Range<usize>, bytes: &'b [u8]) -> impl Iterator<Item = (&'b [u8], u64)> {
        let base = self.place(blocks).start;
        let blocks = self.blocks[blocks.clone()].iter();
        blocks.map(move |(place, hash)| (&bytes[(place.start - base) as usize..(place.end - base) as usize], *hash))
    }

    /// Returns whether `bytes` are these blocks.
    pub(crate) fn is_intact(&self, blocks: &Range<usize>, bytes: &[u8]) -> bool {
        let place = self.place(blocks);
        bytes.len() as u64 == place.end - place.start
            && self.split(blocks, bytes).all(|(block, hash)| xxh3_64(block) == hash)
    }

    /// Returns the frames in these blocks. Damaged bytes give damaged frames, which their checksums reveal.
    pub(crate) fn unpack(&self, blocks: &Range<usize>, bytes: &[u8]) -> Vec<u8> {
        let end = self.frames_bytes.min(blocks.end as u64 * BLOCK_BYTES);
        let mut frames = vec![0; (end - blocks.start as u64 * BLOCK_BYTES) as usize];
        for (out, (block, _)) in frames.chunks_mut(BLOCK_BYTES as usize).zip(self.split(blocks, bytes)) {
            if unpack_block(block, out).is_none() {
                out.fill(u8::MAX);
            }
        }
        frames
    }
}

fn unpack_block(mut block: &[u8], out: &mut [u8]) -> Option<()> {
    let count = |block: &mut &[u8]| varint::decode(block).ok().filter(|count| *count <= BLOCK_BYTES);
    let mut at = 0;
    while !block.is_empty() {
        let kept = count(&mut block)? as usize;
        out.get_mut(at..at + kept)?.copy_from_slice(block.split_off(..kept)?);
        at += kept + count(&mut block)? as usize;
    }
    (at == out.len()).then_some(())
}
