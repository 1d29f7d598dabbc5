//! Writes index files: from a part in memory, or from smaller files.

use std::{
    io, iter,
    sync::{Arc, atomic::AtomicBool},
};

use evener_core::id::ContextId;

use super::{
    file::{
        Contents, ContextContents, EventRevision, FileContext, FilePart, FileRange, IdRecord, MAGIC, NameRecord,
        VERSION, file_name, filters_names,
    },
    filter::{BLOCK_BYTES, Filter},
    id_key::{filtered, key_of},
    locations::AppendLocation,
    memory::MemoryContext,
    name::{NameKey, NameKind},
    pages::{PageWriter, UNFINISHED},
    part::Part,
    postings::Ordinal,
    table::put_table,
};
use crate::{
    codec,
    disk::{Disk, Op},
};

type Records<'s, R> = Box<dyn Iterator<Item = io::Result<R>> + 's>;

/// The records of one context in a part, in the order of an index file.
pub(super) trait Source {
    fn part(&self) -> &dyn Part;
    /// Returns the number of its names.
    fn names_len(&self) -> u64;
    /// Returns the number of its streams.
    fn streams_len(&self) -> u64;
    fn appends(&self) -> Records<'_, AppendLocation>;
    fn revisions(&self) -> Records<'_, EventRevision>;
    fn ids(&self) -> Records<'_, IdRecord>;
    /// Returns its names.
    fn names(&self) -> Records<'_, SourceName>;
    /// Returns the postings of its names.
    fn postings(&self) -> Records<'_, Ordinal>;
}

/// A name of a source.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceName {
    key: NameKey,
    /// The number of its postings.
    postings: u64,
    /// As in [`NameRecord`].
    stream_events: u64,
}

/// A part in memory, sorted.
pub(super) struct SortedContext<'p> {
    part: &'p MemoryContext,
    revisions: Vec<EventRevision>,
    ids: Vec<IdRecord>,
    names: Vec<SortedName<'p>>,
}

struct SortedName<'p> {
    key: NameKey,
    kind: NameKind,
    postings: &'p [Ordinal],
    stream_events: u64,
}

impl<'p> SortedContext<'p> {
    /// Sorts a part. `earlier` returns the number of events of each of these streams before this part; their keys are
    /// in ascending order.
    pub(super) fn new(
        part: &'p MemoryContext,
        earlier: impl FnOnce(&[NameKey]) -> io::Result<Vec<u64>>,
    ) -> io::Result<Self> {
        let names = [NameKind::Stream, NameKind::Tag, NameKind::Type].into_iter().flat_map(|kind| {
            let name =
                move |(text, postings)| SortedName { key: NameKey::of(kind, text), kind, postings, stream_events: 0 };
            part.names(kind).map(name)
        });
        let mut names: Vec<_> = names.collect();
        names.sort_unstable_by_key(|name| name.key.number());
        let mut revisions = vec![EventRevision(0); (part.head().0 - part.first().0) as usize];
        let streams = || names.iter().filter(|name| name.kind == NameKind::Stream);
        let earlier = earlier(&streams().map(|name| name.key).collect::<Vec<_>>())?;
        for (stream, earlier) in names.iter_mut().filter(|name| name.kind == NameKind::Stream).zip(earlier) {
            for (nth, at) in (earlier..).zip(stream.postings) {
                revisions[*at as usize] = EventRevision(nth);
            }
            stream.stream_events = earlier + stream.postings.len() as u64;
        }
        let mut ids: Vec<_> = part.ids().map(|(id, at)| IdRecord { key: key_of(id), at }).collect();
        ids.sort_unstable_by_key(|id| u128::from(id.key) << 32 | u128::from(id.at));
        Ok(Self { part, revisions, ids, names })
    }
}

impl Source for SortedContext<'_> {
    fn part(&self) -> &dyn Part {
        self.part
    }

    fn names_len(&self) -> u64 {
        self.names.len() as u64
    }

    fn streams_len(&self) -> u64 {
        self.names.iter().filter(|name| name.kind == NameKind::Stream).count() as u64
    }

    fn appends(&self) -> Records<'_, AppendLocation> {
        Box::new(self.part.event_locations().appends().map(Ok))
    }

    fn revisions(&self) -> Records<'_, EventRevision> {
        Box::new(self.revisions.iter().copied().map(Ok))
    }

    fn ids(&self) -> Records<'_, IdRecord> {
        Box::new(self.ids.iter().copied().map(Ok))
    }

    fn names(&self) -> Records<'_, SourceName> {
        Box::new(self.names.iter().map(|name| {
            let SortedName { key, stream_events, postings, .. } = *name;
            Ok(SourceName { key, postings: postings.len() as u64, stream_events })
        }))
    }

    fn postings(&self) -> Records<'_, Ordinal> {
        Box::new(self.names.iter().flat_map(|name| name.postings.iter().copied().map(Ok)))
    }
}

impl Source for FileContext {
    fn part(&self) -> &dyn Part {
        self
    }

    fn names_len(&self) -> u64 {
        self.names.len()
    }

    fn streams_len(&self) -> u64 {
        self.contents.streams
    }

    fn appends(&self) -> Records<'_, AppendLocation> {
        Box::new(self.appends.iter())
    }

    fn revisions(&self) -> Records<'_, EventRevision> {
        Box::new(self.revisions.iter())
    }

    fn ids(&self) -> Records<'_, IdRecord> {
        Box::new(self.ids.iter())
    }

    fn names(&self) -> Records<'_, SourceName> {
        let (mut names, postings) = (self.names.iter().peekable(), self.postings.len());
        Box::new(iter::from_fn(move || {
            let name = match names.next()? {
                Ok(name) => name,
                Err(error) => return Some(Err(error)),
            };
            // An error is returned by the next call.
            let end = names.peek().and_then(|next| next.as_ref().ok()).map_or(postings, |next| next.start);
            let NameRecord { key, start, stream_events } = name;
            Some(Ok(SourceName { key, postings: end - start, stream_events }))
        }))
    }

    fn postings(&self) -> Records<'_, Ordinal> {
        Box::new(self.postings.iter())
    }
}

/// Merges sorted records. Equal keys come in the order of their sources, whose number is returned with each record.
fn merge<'s, R: Copy + 's>(
    sources: impl Iterator<Item = Records<'s, R>>,
    key: impl Fn(&R) -> u128 + 's,
) -> impl Iterator<Item = io::Result<(usize, R)>> + 's {
    let mut sources: Vec<_> = sources.collect();
    // The next record of each source, and its key of 96 bits with the source's number. The least of such numbers is
    // found without branches, which the processor could not predict.
    let (mut heads, mut ranks) = (vec![None; sources.len()], vec![u128::MAX; sources.len()]);
    let mut unread = 0..sources.len();
    iter::from_fn(move || {
        for nth in unread.by_ref() {
            heads[nth] = match sources[nth].next().transpose() {
                Ok(record) => record,
                Err(error) => return Some(Err(error)),
            };
            ranks[nth] = heads[nth].as_ref().map_or(u128::MAX, |record| key(record) << u32::BITS | nth as u128);
        }
        let nth = ranks.iter().fold(u128::MAX, |least, rank| least.min(*rank)) as u32 as usize;
        let record = (*heads.get(nth)?)?;
        unread = nth..nth + 1;
        Some(Ok((nth, record)))
    })
}

/// Writes an index file of parts that follow each other, and opens it. Each context has the parts in which it has
/// events.
pub(super) fn write_file(
    disk: &Arc<dyn Disk>,
    stopped: &AtomicBool,
    range: FileRange,
    contexts: &[(ContextId, Vec<&dyn Source>)],
) -> io::Result<FilePart> {
    let (first, next) = (range.first, range.next);
    if let Err(error) = write_contents(disk, stopped, range, contexts) {
        // The disk may be full: the log needs the space.
        let _ = disk.perform(vec![Op::Remove { file: file_name(first, next) + UNFINISHED }]);
        return Err(error);
    }
    FilePart::open(disk.clone(), first, next)
}

fn write_contents(
    disk: &Arc<dyn Disk>,
    stopped: &AtomicBool,
    range: FileRange,
    contexts: &[(ContextId, Vec<&dyn Source>)],
) -> io::Result<()> {
    let FileRange { cluster, first, next, term, level } = range;
    let mut out = PageWriter::create(&**disk, stopped, file_name(first, next))?;
    let contexts = contexts.iter().map(|(context, sources)| write_context(&mut out, *context, sources, level));
    let contents = Contents { cluster, first, next, term, level, contexts: contexts.collect::<io::Result<_>>()? };
    let (offset, mut bytes) = (out.offset(), Vec::new());
    codec::put(&mut bytes, &contents);
    out.put(&bytes)?;
    out.pad()?;
    out.put(MAGIC)?;
    out.put(&VERSION.to_le_bytes())?;
    out.put(&offset.to_le_bytes())?;
    out.put(&(bytes.len() as u64).to_le_bytes())?;
    out.finish()
}

fn write_context(
    out: &mut PageWriter<'_>,
    context: ContextId,
    sources: &[&dyn Source],
    level: u8,
) -> io::Result<ContextContents> {
    let first = sources[0].part().first();
    let shifts: Vec<Ordinal> = sources.iter().map(|source| (source.part().first().0 - first.0) as Ordinal).collect();
    let events: u64 = sources.iter().map(|source| source.part().head().0 - source.part().first().0).sum();
    let filters_names = filters_names(level);
    let count = |source: &&dyn Source| if filters_names { source.names_len() } else { source.streams_len() };
    let (keys, bits_per_key) = (events + sources.iter().map(count).sum::<u64>(), if filters_names { 10 } else { 6 });
    let (mut filter, mut streams) = (Filter::new(keys, bits_per_key), 0);

    let appends = sources.iter().zip(&shifts).flat_map(|(source, shift)| {
        let moved = move |append: AppendLocation| AppendLocation { first: append.first + shift, ..append };
        source.appends().map(move |append| append.map(moved))
    });
    let appends = put_table(out, appends)?;
    let revisions = put_table(out, sources.iter().flat_map(|source| source.revisions()))?;
    let ids = merge(sources.iter().map(|source| source.ids()), |id| id.key.into()).map(|id| {
        let (source, id) = id?;
        filter.insert(filtered(id.key));
        Ok(IdRecord { at: id.at + shifts[source], ..id })
    });
    let ids = put_table(out, ids)?;
    let postings = put_table(out, postings_of(sources, &shifts))?;
    let names = put_table(
        out,
        names_of(sources).inspect(|name| {
            let Ok(name) = name else { return };
            let is_stream = name.stream_events > 0;
            streams += u64::from(is_stream);
            if filters_names || is_stream {
                filter.insert(name.key.0);
            }
        }),
    )?;
    let filter_at = out.offset();
    let mut blocks = 0;
    for block in filter.bytes() {
        out.put(&block)?;
        blocks += 1;
    }
    Ok(ContextContents {
        context,
        first,
        events,
        has_underived_ids: sources.iter().any(|source| source.part().has_underived_ids()),
        appends,
        revisions,
        ids,
        postings,
        names,
        streams,
        filter: (filter_at, blocks * BLOCK_BYTES as u64),
    })
}

/// Returns the postings of all names, in the order of the names.
fn postings_of<'s>(
    sources: &'s [&dyn Source],
    shifts: &'s [Ordinal],
) -> impl Iterator<Item = io::Result<Ordinal>> + 's {
    let mut postings: Vec<_> = sources.iter().map(|source| source.postings()).collect();
    let mut names = merge(sources.iter().map(|source| source.names()), |name| name.key.number());
    let (mut source, mut left) = (0, 0);
    iter::from_fn(move || {
        while left == 0 {
            match names.next()? {
                Ok((of, name)) => (source, left) = (of, name.postings),
                Err(error) => return Some(Err(error)),
            }
        }
        left -= 1;
        postings[source].next().map(|at| at.map(|at| at + shifts[source]))
    })
}

/// Returns the names of all sources, each once, with the number of its first posting.
fn names_of<'s>(sources: &'s [&dyn Source]) -> impl Iterator<Item = io::Result<NameRecord>> + 's {
    let (mut names, mut next) =
        (merge(sources.iter().map(|source| source.names()), |name| name.key.number()).peekable(), 0);
    iter::from_fn(move || {
        let (key, start) = match names.peek()? {
            Ok((_, name)) => (name.key, next),
            Err(_) => return names.next().map(|failed| failed.map(|_| unreachable!("it is an error"))),
        };
        let mut stream_events = 0;
        while let Some(Ok((_, same))) = names.next_if(|name| name.as_ref().is_ok_and(|(_, name)| name.key == key)) {
            next += same.postings;
            // The last source counts the events of all.
            stream_events = same.stream_events;
        }
        Some(Ok(NameRecord { key, start, stream_events }))
    })
}
