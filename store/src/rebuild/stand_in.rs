//! The chunk that takes the place of a lost one. Its footer gives the lengths and outcomes of the entries, and the
//! index the names of their events. So positions and revisions stay, also in an index that is built from it.
//!
//! The frames are marked as [lost](Frame::is_lost). One without events has only zeros. In any other, each accepted
//! command is an append of stubs, the other commands are empty, and the last stub is padded.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
};

use bytes::Bytes;
use evener_core::{
    command::Command,
    common::{ContextId, LogIndex, Position, Timestamp},
    erasure::{
        compaction::{BASELINE_END, SEALING},
        loss::{LOST, LOST_END, stub_id},
    },
    events::{DataKind, Event, append::Append},
};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    EventReader,
    encoding::payload::{EncodedCommand, EntryBuilder, Everything, KIND_APPEND, blank},
    format::{
        apply_result::ApplyResult,
        footer::{self, Footer},
        frame::{FRAME_HEADER_BYTES, Frame, FrameKind, FrameLocation},
        packed::{Packed, Packer},
    },
    index::{ALIAS_BYTES, Remains, UNKNOWN_NAME, is_alias},
};

/// A stand-in that is not written yet.
pub struct StandIn {
    /// The hash in its footer.
    pub hash: u128,
    /// Its entries.
    pub entries: Range<LogIndex>,
    /// The events that are lost, by context.
    pub lost: BTreeMap<ContextId, Lost>,
    packer: Packer,
    header: Vec<u8>,
    footer: Vec<u8>,
}

/// The lost events of one context.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// Their positions.
    pub positions: Range<Position>,
    /// When the first and the last one were recorded.
    pub recorded: (Timestamp, Timestamp),
    /// Their streams, as far as their names are known.
    pub streams: BTreeSet<String>,
    /// Their numbers by type.
    pub types: BTreeMap<String, u64>,
    /// The number of those whose stubs have no room for all tags.
    pub untagged: u64,
}

impl StandIn {
    /// Builds the stand-in for a chunk. The entries of dropped events are compacted.
    pub fn of(reader: &EventReader, chunk: LogIndex) -> io::Result<Self> {
        let (header, Footer { ends, terms, apply_results, .. }) = reader.journal.outline(chunk)?;
        let mut lost = BTreeMap::<_, Lost>::new();
        for it in apply_results.iter().filter(|it| it.events > 0 && it.first >= reader.index.first(it.context)) {
            let first = || Lost { positions: it.positions(), recorded: (it.recorded, it.recorded), ..Lost::default() };
            let known = lost.entry(it.context).or_insert_with(first);
            (known.positions.end, known.recorded.1) = (it.positions().end, it.recorded);
        }
        let remains = lost.iter().map(|(id, it)| Ok((*id, reader.index.remains(*id, &it.positions)?.into_iter())));
        let mut remains = remains.collect::<io::Result<BTreeMap<_, _>>>()?;

        let (mut hash, mut packer, mut offset) = (Xxh3::new(), Packer::default(), header.len());
        hash.update(&header);
        for (end, apply_result) in ends.iter().map(|end| *end as usize).zip(&apply_results) {
            let (_, term) = terms[terms.partition_point(|(first, _)| *first <= apply_result.index) - 1];
            let (len, mut bytes) = (end - offset - FRAME_HEADER_BYTES, Vec::new());
            let compacted = Frame::compacted(apply_result.index, term, len);
            let frame = match lost.get_mut(&apply_result.context).zip(remains.get_mut(&apply_result.context)) {
                _ if len == 0 => Frame { kind: FrameKind::Blank, context: ContextId::DEFAULT, ..compacted },
                _ if end as u32 == ends[ends.len() - 1] && matches!(apply_result.context, SEALING | BASELINE_END) => {
                    Frame { context: LOST_END, ..compacted }
                }
                _ if apply_result.events == 0 => Frame { context: LOST, ..compacted },
                Some((lost, remains)) if lost.positions.contains(&apply_result.first) => {
                    Frame { context: LOST, payload: lost.payload(apply_result, remains, len)?, ..compacted }
                }
                _ => compacted,
            };
            frame.encode(FrameLocation { chunk, offset: offset as u64 }, &mut bytes);
            assert_eq!(offset + bytes.len(), end, "a stand-in keeps the length of an entry");
            hash.update(&bytes);
            packer.add_frame(&frame, &bytes);
            offset = end;
        }
        let (footer, hash) = footer::encode(chunk, &ends, &terms, &apply_results, hash).map_err(io::Error::other)?;
        Ok(Self { hash, entries: chunk..LogIndex(chunk.0 + ends.len() as u64), lost, packer, header, footer })
    }

    /// Returns its file, as the archive's object of this name.
    #[must_use]
    pub fn pack(self, object: &str) -> Packed {
        self.packer.finish(&self.header, &self.footer, object)
    }
}

impl Lost {
    /// Counts the events of an entry, and returns a payload of `len` bytes with their stubs.
    fn payload(
        &mut self,
        apply_result: &ApplyResult,
        remains: impl Iterator<Item = Remains>,
        len: usize,
    ) -> io::Result<Bytes> {
        let (mut stubs, mut tags) = (Vec::new(), Vec::new());
        for (at, Remains { command, stream, kind, aliases }) in
            (apply_result.first.0..apply_result.positions().end.0).zip(remains)
        {
            let (id, kind) = (stub_id(apply_result.context, Position(at)), kind.unwrap_or_else(|| UNKNOWN_NAME.into()));
            *self.types.entry(kind.clone()).or_default() += 1;
            self.streams.extend(stream.clone().filter(|stream| !is_alias(stream)));
            stubs.push((command, Event { id, kind, stream, data_kind: DataKind::Binary, ..Event::default() }));
            tags.push(aliases);
        }
        let mut room = len.checked_sub(encode(apply_result, &stubs).len()).ok_or_else(|| {
            io::Error::other(format!(
                "this node lacks the names of the streams in entry {}; make another member the leader",
                apply_result.index
            ))
        })?;
        for ((_, stub), mut tags) in stubs.iter_mut().zip(tags) {
            // A count beyond 250 takes more bytes.
            let fitting = (room / (ALIAS_BYTES + 1)).min(250);
            self.untagged += u64::from(tags.len() > fitting);
            tags.truncate(fitting);
            room -= tags.len() * (ALIAS_BYTES + 1);
            stub.tags = tags;
        }
        stubs.last_mut().expect("the entry has events").1.data = vec![0; room];
        Ok(blank(&encode(apply_result, &stubs), &mut Everything)?.into())
    }
}

/// Returns an entry with these events, each in the command of its number.
fn encode(apply_result: &ApplyResult, mut events: &[(u32, Event)]) -> Bytes {
    let mut entry = EntryBuilder::default();
    for command in &apply_result.accepted {
        while entry.len() < *command as usize {
            entry.push(&EncodedCommand::from_parts(KIND_APPEND, Bytes::new()));
        }
        let (own, rest) = events.split_at(events.partition_point(|(number, _)| number <= command));
        let append = Append { events: own.iter().map(|(_, event)| event.clone()).collect(), ..Append::default() };
        entry.push_command(&Command::Append(append));
        events = rest;
    }
    entry.finish(apply_result.recorded, apply_result.context)
}
