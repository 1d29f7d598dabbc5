//! Writes index files: from a part in memory, or from smaller files.

use std::{
    io,
    sync::{Arc, atomic::AtomicBool},
};

use evener_core::common::ContextId;

use super::source::Source;
use crate::{
    disk::{Disk, Op},
    encoding::codec,
    index::{
        file::{
            Contents, ContextContents, FilePart, FileRange, IdRecord, MAGIC, NameRecord, VERSION, file_name,
            filters_names,
        },
        tables::{
            checksums::BlockChecksum,
            filter::FilterWriter,
            id_key::filtered,
            locations::AppendLocation,
            pages::{PageWriter, UNFINISHED},
            postings::Ordinal,
            records::{Merge, Records},
            table::{Record, TableExtent, TableWriter},
        },
    },
};

/// The bits of a filter for each id, by the level of its file; the last number is for all further levels. Every new id
/// is looked up in all files, and each one that a filter reports wrongly costs a read. Large files have most of the
/// ids, and so take most of the memory.
const ID_BITS: [u64; 4] = [16, 12, 10, 8];
/// The bits of a filter for each name.
const NAME_BITS: u64 = 8;

/// Parts of the index that follow each other.
pub(in crate::index) struct Sources<'s> {
    /// Each context with the parts in which it has events.
    pub contexts: Vec<(ContextId, Vec<&'s dyn Source>)>,
    /// The checksums of each part.
    pub checksums: Vec<Records<'s, BlockChecksum>>,
}

/// Writes an index file, and opens it without its filters.
pub(super) fn write_file(
    disk: &Arc<dyn Disk>,
    stopped: &AtomicBool,
    range: FileRange,
    sources: Sources<'_>,
) -> io::Result<FilePart> {
    let (first, next) = (range.first, range.next);
    if let Err(error) = write_contents(disk, stopped, range, sources) {
        // The disk may be full: the log needs the space.
        let _ = disk.perform(vec![Op::Remove { file: file_name(first, next) + UNFINISHED }]);
        return Err(error);
    }
    FilePart::open(disk.clone(), first, next)
}

fn write_contents(disk: &Arc<dyn Disk>, stopped: &AtomicBool, range: FileRange, of: Sources<'_>) -> io::Result<()> {
    let FileRange { cluster, first, next, term, level } = range;
    let mut out = PageWriter::create(&**disk, stopped, file_name(first, next))?;
    let contexts = of.contexts.iter().map(|(context, sources)| write_context(&mut out, *context, sources, level));
    let contexts = contexts.collect::<io::Result<_>>()?;
    let checksums = put_joined(&mut out, of.checksums.into_iter(), |_, checksum| checksum)?;
    let (offset, mut bytes) = (out.offset(), Vec::new());
    codec::put(&mut bytes, &Contents { cluster, first, next, term, level, contexts, checksums });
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
    let first = sources[0].start();
    let shifts: Vec<Ordinal> = sources.iter().map(|source| (source.start().0 - first.0) as Ordinal).collect();
    let events: u64 = sources.iter().map(|source| source.part().head().0 - source.start().0).sum();
    let moved =
        |source: usize, append: AppendLocation| AppendLocation { first: append.first + shifts[source], ..append };
    let appends = put_joined(out, sources.iter().map(|source| source.appends()), moved)?;
    let revisions = put_joined(out, sources.iter().map(|source| source.revisions()), |_, revision| revision)?;
    let mut id_filter = FilterWriter::new(out, events, ID_BITS[usize::from(level).min(ID_BITS.len() - 1)])?;
    let ids = put_ids(out, sources, &shifts, &mut id_filter)?;
    let id_filter = id_filter.finish(out)?;
    let (postings, distinct) = put_postings(out, sources, &shifts)?;
    let filters_names = filters_names(level);
    let filtered_names = if filters_names { distinct.names } else { distinct.streams };
    let mut name_filter = FilterWriter::new(out, filtered_names, NAME_BITS)?;
    let names = put_names(out, sources, |name| {
        if filters_names || name.stream_events > 0 { name_filter.insert(name.key.0) } else { Ok(()) }
    })?;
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
        id_filter,
        name_filter: name_filter.finish(out)?,
    })
}

/// Writes lists one after the other as a table. `change` gets each record with the number of its list.
fn put_joined<'s, R: Record>(
    out: &mut PageWriter<'_>,
    lists: impl Iterator<Item = Records<'s, R>>,
    change: impl Fn(usize, R) -> R,
) -> io::Result<TableExtent> {
    let mut table = TableWriter::new(out);
    for (nth, list) in lists.enumerate() {
        list.try_for_each(|record| table.push(change(nth, record)))?;
    }
    table.finish()
}

fn put_ids(
    out: &mut PageWriter<'_>,
    sources: &[&dyn Source],
    shifts: &[Ordinal],
    filter: &mut FilterWriter<'_>,
) -> io::Result<TableExtent> {
    let (mut table, mut ids) = (TableWriter::new(out), Merge::new(sources.iter().map(|source| source.ids()))?);
    while let Some((source, id)) = ids.next()? {
        filter.insert(filtered(id.key))?;
        table.push(IdRecord { at: id.at + shifts[source], ..id })?;
    }
    table.finish()
}

/// The number of different names of several sources, and of the streams among them.
#[derive(Default)]
struct Distinct {
    names: u64,
    streams: u64,
}

/// Writes the postings of all names, in the order of the names.
fn put_postings(
    out: &mut PageWriter<'_>,
    sources: &[&dyn Source],
    shifts: &[Ordinal],
) -> io::Result<(TableExtent, Distinct)> {
    let mut postings: Vec<_> = sources.iter().map(|source| source.postings()).collect();
    let (mut table, mut distinct, mut last) = (TableWriter::new(out), Distinct::default(), None);
    for_each_name(sources, |source, name, mut left| {
        if last.replace(name.key) != Some(name.key) {
            distinct.names += 1;
            distinct.streams += u64::from(name.stream_events > 0);
        }
        while left > 0 {
            let some = postings[source].take(usize::try_from(left).unwrap_or(usize::MAX))?;
            if some.is_empty() {
                return Err(io::Error::other("an index file has fewer postings than its names refer to"));
            }
            some.iter().try_for_each(|at| table.push(at + shifts[source]))?;
            left -= some.len() as u64;
        }
        Ok(())
    })?;
    Ok((table.finish()?, distinct))
}

/// Writes the names of all sources, each once, and passes each to `written`.
fn put_names(
    out: &mut PageWriter<'_>,
    sources: &[&dyn Source],
    mut written: impl FnMut(&NameRecord) -> io::Result<()>,
) -> io::Result<TableExtent> {
    let (mut table, mut last, mut start) = (TableWriter::new(out), None::<NameRecord>, 0);
    let mut put = |name: NameRecord| {
        written(&name)?;
        table.push(name)
    };
    for_each_name(sources, |_, name, postings| {
        match &mut last {
            // The last source counts the events of all.
            Some(same) if same.key == name.key => same.stream_events = name.stream_events,
            last => last.replace(NameRecord { start, ..name }).map_or(Ok(()), &mut put)?,
        }
        start += postings;
        Ok(())
    })?;
    last.map_or(Ok(()), put)?;
    table.finish()
}

/// Passes the names of all sources to `take` in order, each with the number of its source and of its postings there.
fn for_each_name(
    sources: &[&dyn Source],
    mut take: impl FnMut(usize, NameRecord, u64) -> io::Result<()>,
) -> io::Result<()> {
    let mut names = Merge::new(sources.iter().map(|source| source.names()))?;
    while let Some((source, name)) = names.next()? {
        let end = names.peek(source).map_or_else(|| sources[source].postings_len(), |next| next.start);
        take(source, name, end - name.start)?;
    }
    Ok(())
}
