//! What the index knows about events whose chunk is lost: their places and the keys of their names. The catalogs have
//! the texts of streams and types.

use std::{collections::BTreeMap, io, ops::Range};

use evener_core::common::{ContextId, Position};

use super::{
    Index,
    file::{FileContext, FileRange, catalog},
    name::{NameKey, NameKind},
    part::Part,
    tables::postings::ordinal,
};

/// A lost event. An alias stands for each name whose text is unknown.
#[derive(Default)]
pub(crate) struct Remains {
    /// The number of its command in its entry.
    pub command: u32,
    pub stream: Option<String>,
    pub kind: Option<String>,
    /// Its tags, and its type if that is unknown.
    pub aliases: Vec<String>,
}

impl Index {
    /// Returns what the files have of the events at these positions.
    pub(crate) fn remains(&self, context: ContextId, range: &Range<Position>) -> io::Result<Vec<Remains>> {
        let mut all = Vec::new();
        for file in self.written() {
            let Some(part) = file.context(context) else { continue };
            let within = |at: Position| ordinal(at.clamp(part.first(), part.head()).0 - part.first().0);
            let own = within(range.start)..within(range.end);
            if !own.is_empty() {
                all.extend(self.remains_in(&file.contents, part, own)?);
            }
        }
        if all.len() as u64 != range.end.0 - range.start.0 {
            return Err(io::Error::other("this node's index files lack events of the chunk"));
        }
        Ok(all)
    }

    fn remains_in(&self, file: &FileRange, part: &FileContext, own: Range<u32>) -> io::Result<Vec<Remains>> {
        let locations = part.locations(&mut own.clone())?;
        let mut events =
            Vec::from_iter(locations.iter().map(|it| Remains { command: it.command, ..Remains::default() }));
        let mut names = names_of(part, &own)?;
        for kind in [NameKind::Stream, NameKind::Type] {
            let prefix = catalog::key(part.contents.context, kind, &[]);
            let catalog = match self.0.files.as_ref().map(|files| files.catalog(file, &prefix)).transpose() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                opened => opened?,
            };
            for entry in catalog.into_iter().flatten() {
                let (key, _) = entry?;
                let Some(text) = key.strip_prefix(&prefix[..]) else { break };
                for nth in names.remove(&NameKey::of(kind, text)).unwrap_or_default().1 {
                    let name = if kind == NameKind::Stream { &mut events[nth].stream } else { &mut events[nth].kind };
                    *name = Some(String::from_utf8(text.to_vec()).map_err(io::Error::other)?);
                }
            }
        }
        for (key, (is_stream, numbers)) in names {
            for nth in numbers {
                match is_stream {
                    true => events[nth].stream = Some(key.alias()),
                    false => events[nth].aliases.push(key.alias()),
                }
            }
        }
        Ok(events)
    }
}

/// Returns the names of some events: whether each is a stream, and the numbers of its events among those.
fn names_of(part: &FileContext, own: &Range<u32>) -> io::Result<BTreeMap<NameKey, (bool, Vec<usize>)>> {
    let (mut names, mut postings, mut found) = (part.names.records(), part.postings.records(), BTreeMap::new());
    while let Some(&name) = names.take(1)?.first() {
        for _ in name.start..names.peek()?.map_or(part.postings.len(), |next| next.start) {
            let at = postings.take(1)?.first().ok_or_else(|| io::Error::other("an index file lacks postings"))?;
            if own.contains(at) {
                found.entry(name.key).or_insert((name.stream_events > 0, Vec::new())).1.push((at - own.start) as usize);
            }
        }
    }
    Ok(found)
}
