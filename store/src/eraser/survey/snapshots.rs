//! Which snapshots are in use, and which ones an erasure takes.
//!
//! Blanking must not depend on content that may be blanked, such as the position of a snapshot. So its rule is simply
//! that a later snapshot supersedes an earlier one, and the survey records the exceptions as keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use evener_core::{
    common::{ContextId, LogIndex, Position, Timestamp},
    erasure::{
        Key, Rules,
        requests::{ErasurePlan, Selector, TakenAt},
        snapshot_context,
    },
    events::{Criteria, EventContent},
};
use uuid::Uuid;

use super::{Selection, io_error};
use crate::{encoding::codec::borrow_event, events::EventReader, format::frame::STEP_BYTES, index::EventLocation};

/// The snapshots of a context.
pub struct Snapshots<'r> {
    /// The log.
    pub reader: &'r EventReader,
    /// What is erased already.
    pub rules: &'r Rules,
    /// The context.
    pub of: ContextId,
}

/// A snapshot that is not erased.
struct Saved {
    id: Uuid,
    location: EventLocation,
    taken_at: Option<TakenAt>,
    /// Whether a later entry has a snapshot of the same stream and name.
    has_later: bool,
}

/// Snapshots by their streams and names, in the order of the log.
type Groups = BTreeMap<(String, String), Vec<Saved>>;

impl Snapshots<'_> {
    /// Returns the number of snapshots of each name that a plan would erase, and the number of streams that would
    /// lose the only record of their erased events.
    pub fn taken_by(&self, plan: &ErasurePlan) -> io::Result<BTreeMap<String, (u64, u64)>> {
        let (index, mut counts) = (&self.reader.index, BTreeMap::<_, (u64, u64)>::new());
        let events = Selection::planned(self.of, plan, index.head(self.of));
        for ((stream, name), group) in self.groups_of(plan)? {
            let count = match plan.selector {
                Selector::SupersededSnapshots => group.len() - 1,
                Selector::BeforeSnapshot(..) => group.iter().filter(|saved| saved.precedes(plan)).count(),
                _ if plan.deletes => group.len(),
                _ => match events.of_stream(&stream).first(index)? {
                    Some(first) => {
                        group.len() - usize::from(self.only_record(&stream, &group, first.position)?.is_some())
                    }
                    None => group.iter().filter(|saved| saved.location.index < plan.before).count(),
                },
            };
            let is_last = count == group.len() && self.only_record(&stream, &group, Position(u64::MAX))?.is_some();
            let (snapshots, records) = counts.entry(name).or_default();
            *snapshots += count as u64;
            *records += u64::from(is_last);
        }
        counts.retain(|_, (count, _)| *count > 0);
        Ok(counts)
    }

    /// Adds the keys of a plan that keeps some snapshots of a stream to those of its round. Returns the snapshots to
    /// examine; `None` for any other plan.
    pub(super) fn add_keys(
        &self,
        plan: &ErasurePlan,
        keys: &mut Vec<(ContextId, Key)>,
    ) -> io::Result<Option<Selection>> {
        let erase = |saved: &Saved| (snapshot_context(), Key::event(saved.id));
        let keep = |saved: &Saved| (snapshot_context(), Key::kept(saved.id));
        match &plan.selector {
            Selector::BeforeSnapshot(stream, _) => {
                keys.extend(self.groups_of(plan)?.values().flatten().filter(|saved| saved.precedes(plan)).map(erase));
                Ok(Some(self.all().of_stream(stream)))
            }
            Selector::SupersededSnapshots => {
                let earlier: BTreeSet<_> = keys.iter().copied().collect();
                let stays = |it: &&Saved| !it.has_later || self.rules.keeps(it.id) || earlier.contains(&keep(it));
                for ((stream, _), group) in self.groups_of(plan)? {
                    let used = if group.len() > 1 { self.in_use(&stream, &group, Position(u64::MAX))? } else { None };
                    let used = used.map(|(saved, _)| saved).or(group.last()).expect("no group is empty");
                    keys.extend((!stays(&used)).then(|| keep(used)));
                    keys.extend(group.iter().filter(|saved| saved.id != used.id).filter(stays).map(erase));
                }
                Ok(Some(self.all()))
            }
            _ => Ok(None),
        }
    }

    /// Returns the keys of the snapshots that are erased with events of a stream, of which `first` is the first.
    pub(super) fn keys_of_stream(&self, stream: &str, first: Position) -> io::Result<Vec<(ContextId, Key)>> {
        let (mut keys, mut spares) = (Vec::new(), false);
        if self.first_before(stream, first)?.is_some() {
            for group in self.groups(&self.all().of_stream(stream))?.values() {
                let spared = self.only_record(stream, group, first)?;
                keys.extend(
                    group.iter().filter(|it| Some(it.id) != spared).map(|it| (snapshot_context(), Key::event(it.id))),
                );
                spares |= spared.is_some();
            }
        }
        Ok(if spares { keys } else { vec![(self.of, Key::snapshots(stream))] })
    }

    /// Returns the snapshot that includes no event from `end` on, and is all that remains of a stream's beginning.
    fn only_record(&self, stream: &str, group: &[Saved], end: Position) -> io::Result<Option<Uuid>> {
        let Some(first) = self.first_before(stream, end)? else { return Ok(None) };
        let Some((used, _)) = self.in_use(stream, group, end)? else { return Ok(None) };
        let first = self.reader.get(self.of, first.position).map_err(io_error)?;
        Ok(first.filter(|first| first.event.is_erased()).map(|_| used.id))
    }

    /// Returns the first event of a stream, if it is before a position.
    fn first_before(&self, stream: &str, end: Position) -> io::Result<Option<EventLocation>> {
        let (index, all) = (&self.reader.index, Selection::all(self.of, Criteria::default()));
        Selection { range: index.start(self.of)..end, ..all.of_stream(stream) }.first(index)
    }

    /// Returns the last event of the snapshot with which a read up to `end` begins, if it would outlast that event.
    pub(super) fn last_included(&self, stream: &str, name: &str, end: Position) -> io::Result<Option<Position>> {
        let group =
            self.groups(&self.all().of_stream(stream))?.remove(&(stream.into(), name.into())).unwrap_or_default();
        let Some((used, position)) = self.in_use(stream, &group, end)? else { return Ok(None) };
        let last = self.reader.index.location(self.of, position)?;
        let is_earlier = |last: &EventLocation| {
            last.index < used.location.index && !self.is_after(last.position, last.recorded, used)
        };
        Ok(last.filter(is_earlier).map(|_| position))
    }

    /// Returns the usable snapshot that includes the most events before `end`, and its position. Of equal ones, the
    /// last saved wins.
    fn in_use<'g>(&self, stream: &str, group: &'g [Saved], end: Position) -> io::Result<Option<(&'g Saved, Position)>> {
        let mut candidates: Vec<_> = group.iter().filter_map(|saved| Some((saved, saved.taken_at.as_ref()?))).collect();
        candidates.sort_by_key(|(_, taken_at)| taken_at.position);
        for (saved, taken_at) in candidates.into_iter().rev().filter(|(_, taken_at)| taken_at.position < end) {
            if let Some(last) = self.reader.get(self.of, taken_at.position).map_err(io_error)?
                && last.event.stream.as_deref() == Some(stream)
                && taken_at.is(&last.event, last.revision, self.is_after(last.position, last.recorded, saved))
            {
                return Ok(Some((saved, last.position)));
            }
        }
        Ok(None)
    }

    /// Returns whether an event was recorded after a snapshot, as reads decide that.
    fn is_after(&self, position: Position, recorded: Timestamp, Saved { location, .. }: &Saved) -> bool {
        let index = &self.reader.index;
        index.time_of(self.of, position, recorded)
            > index.time_of(snapshot_context(), location.position, location.recorded)
    }

    fn all(&self) -> Selection {
        Selection::snapshots(self.of)
    }

    /// Returns the snapshots that a plan may concern.
    fn groups_of(&self, plan: &ErasurePlan) -> io::Result<Groups> {
        let (all, index, mut groups) = (self.all(), &self.reader.index, Groups::new());
        match &plan.selector {
            _ if all.first(index)?.is_none() => Ok(groups),
            Selector::Stream(stream) | Selector::BeforeSnapshot(stream, _) => self.groups(&all.of_stream(stream)),
            Selector::Before(_) | Selector::Context => self.groups(&all),
            Selector::SupersededSnapshots => self.groups(&all.in_entries(index, LogIndex(0)..plan.before)?),
            Selector::Tag(_) | Selector::Position(_) => {
                let events = Selection::planned(self.of, plan, index.head(self.of));
                for stream in events.collect(self.reader, |_, event| event.stream().map(String::from))? {
                    groups.extend(self.groups(&all.of_stream(&stream))?);
                }
                Ok(groups)
            }
        }
    }

    fn groups(&self, snapshots: &Selection) -> io::Result<Groups> {
        let mut groups = Groups::new();
        for found in snapshots.matches(&self.reader.index) {
            let read = self.reader.fetch_stored(&found?, STEP_BYTES, |location, context, event| {
                let (event, location) = (borrow_event(event)?, *location);
                let Some(stream) = event.stream() else { return Ok(false) };
                let group = groups.entry((stream.into(), event.kind().into())).or_default();
                let is_earlier = |saved: &Saved| saved.location.index < location.index;
                if location.index < self.rules.superseded_before(context, &event) {
                    group.retain(|saved| !is_earlier(saved) || self.rules.keeps(saved.id));
                }
                for saved in group.iter_mut().rev().take_while(|saved| !saved.has_later) {
                    saved.has_later = is_earlier(saved);
                }
                if !event.is_erased() && !self.rules.erases(context, location.index, &event) {
                    group.push(Saved { id: event.id(), location, taken_at: TakenAt::of(&event), has_later: false });
                }
                Ok(false)
            });
            read.map_err(io_error)?;
        }
        groups.retain(|_, group| !group.is_empty());
        Ok(groups)
    }
}

impl Saved {
    /// Returns whether a read that begins with it would need events of a plan.
    fn precedes(&self, plan: &ErasurePlan) -> bool {
        let includes_all = |taken_at: &TakenAt| taken_at.position.0.saturating_add(1) >= plan.range.end.0;
        self.location.index < plan.before || !self.taken_at.as_ref().is_some_and(includes_all)
    }
}
