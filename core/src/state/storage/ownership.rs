//! Applies the changes of [`Ownership`], and decides which objects may be deleted.

use alloc::{collections::BTreeMap, vec::Vec};
use core::mem;

use super::OUTDATED;
use crate::{
    command::Outcome,
    common::{FeatureLevel, LogIndex, Timestamp},
    erasure::{
        ChunkCopies,
        ownership::{DELETED_KEPT, Examination, FENCES_KEPT, ObjectId, Ownership, OwnershipChange, Unrecorded},
    },
    state::State,
};

impl State {
    pub(super) fn change_ownership(&mut self, index: LogIndex, change: &OwnershipChange) -> Outcome {
        let (storage, ownership) = (&self.storage, &mut self.safeguards.ownership);
        let is_recorded = |id: &&ObjectId| storage.object(id.chunk).is_some_and(|(recorded, _)| recorded == **id);
        match change {
            OwnershipChange::Fence(_, term) if *term < ownership.term => return OUTDATED,
            OwnershipChange::Fence(fence, term) => {
                if ownership.fences.len() >= FENCES_KEPT {
                    // However many attempts fail, the fence before them is still the last one in the bucket.
                    let is_needless = |number: u64| number.saturating_add(1) != fence.number;
                    ownership.fences.remove(ownership.fences.iter().position(|it| is_needless(it.number)).unwrap_or(0));
                }
                ownership.fences.push(*fence);
                ownership.term = *term;
            }
            OwnershipChange::Directory(node, id) => {
                ownership.directories.insert(*node, *id);
                ownership.directories.retain(|node, _| self.members.contains_key(node));
            }
            OwnershipChange::Announce(id) => {
                let is_late = is_recorded(&id) || storage.record(id.chunk).is_some_and(|known| known.round > id.round);
                if is_late || *ownership.unrecorded.entry(*id).or_insert(Unrecorded::Announced) != Unrecorded::Announced
                {
                    return OUTDATED;
                }
            }
            OwnershipChange::Examined(found) => {
                if !self.may_record(found) {
                    return OUTDATED;
                }
                self.record(index, found);
            }
            OwnershipChange::Inherit(ids) => {
                for id in ids.iter().filter(|id| !is_recorded(id)) {
                    let later = storage.chunks.get(&id.chunk).filter(|(_, known)| known.round > id.round);
                    let status = later.map_or(Unrecorded::Inherited, |(since, _)| Unrecorded::Obsolete(*since));
                    ownership.unrecorded.entry(*id).or_insert(status);
                }
            }
            OwnershipChange::Foreign(ids) => {
                for id in ids.iter().filter(|id| !is_recorded(id)) {
                    ownership.unrecorded.entry(*id).or_insert(Unrecorded::Foreign);
                }
            }
            OwnershipChange::Deleted(ids) => mark_deleted(&mut ownership.unrecorded, index, ids),
            OwnershipChange::Damaged(ids) => {
                ownership.damaged.extend(ids.iter().filter(is_recorded).map(|id| id.chunk))
            }
            OwnershipChange::Intact(id) => {
                if is_recorded(&id) && ownership.damaged.remove(&id.chunk) {
                    self.storage.sweep_due = index;
                }
            }
            OwnershipChange::Adopt(number) => {
                ownership.overruled = ownership.overruled.max(*number);
                ownership.directories.clear();
            }
        }
        self.forget_repaired();
        self.changed = index;
        Outcome::Done
    }

    /// Returns whether a result may replace the record of its chunk. An archived chunk stays archived, and only an
    /// upload that is not obsolete can become its object.
    pub(super) fn may_record(&self, Examination { chunk, round, record, .. }: &Examination) -> bool {
        let is_late = self.storage.record(*chunk).is_some_and(|known| known.round > *round);
        let is_valid = record.as_ref().is_none_or(|record| match record.object_of(*chunk) {
            _ if record.round != *round => false,
            Some((id, _)) => self.safeguards.ownership.unrecorded.get(&id) == Some(&Unrecorded::Announced),
            None => self.storage.object(*chunk).is_none(),
        });
        is_valid && !is_late && *round <= self.storage.round
    }

    pub(super) fn record(&mut self, index: LogIndex, found: &Examination) {
        let (storage, ownership) = (&mut self.storage, &mut self.safeguards.ownership);
        let Examination { chunk, round, record, copies } = found.clone();
        if let Some(mut copies) = copies {
            // A round that has begun meanwhile may not have known this chunk.
            copies.is_due |= round < storage.round && storage.record(chunk).is_none() && copies.quotes.ends().is_some();
            ownership.copies.insert(chunk, copies);
        }
        if let Some(record) = record {
            let new = record.object_of(chunk).map(|(id, _)| id);
            ownership.unrecorded.retain(|id, _| Some(*id) != new);
            for (id, status) in ownership.unrecorded.iter_mut().filter(|(id, _)| id.chunk == chunk) {
                let is_obsolete = match status {
                    Unrecorded::Announced => new.is_some() || id.round < round,
                    Unrecorded::Inherited => id.round < round,
                    _ => false,
                };
                *status = if is_obsolete { Unrecorded::Obsolete(index) } else { *status };
            }
            ownership.unrecorded.extend(storage.object(chunk).map(|(old, _)| (old, Unrecorded::Obsolete(index))));
            ownership.damaged.remove(&chunk);
            storage.chunks.insert(chunk, (index, record));
        }
        match storage.unexamined.get_mut(&chunk) {
            Some(first) if *first > round || ownership.awaited.get(&chunk) > Some(&round) => {
                *first = round.next().max(*first);
            }
            _ => drop((storage.unexamined.remove(&chunk), ownership.awaited.remove(&chunk))),
        }
        self.end_examinations(index);
    }

    /// Makes the current round wait for a chunk.
    pub(super) fn await_examination(&mut self, chunk: LogIndex) {
        self.storage.unexamined.entry(chunk).or_insert(self.storage.round);
        if self.level >= FeatureLevel::SAFEGUARDS {
            self.safeguards.ownership.awaited.insert(chunk, self.storage.round);
        }
    }

    /// Forgets all that concerns one prefix of a bucket.
    pub(super) fn leave_archive(&mut self) {
        let Ownership { awaited, copies, .. } = mem::take(&mut self.safeguards.ownership);
        self.safeguards.ownership = Ownership { awaited, copies, ..Ownership::default() };
        self.forget_repaired();
    }

    /// Returns the copies in all examined chunks.
    #[must_use]
    pub fn chunk_copies(&self) -> BTreeMap<LogIndex, ChunkCopies> {
        let (known, records) = (&self.safeguards.ownership.copies, self.storage.chunks.iter());
        records.map(|(chunk, (_, it))| (*chunk, known.get(chunk).cloned().unwrap_or_else(|| it.into()))).collect()
    }

    /// Returns whether a data directory that was `created` then may be a copy of one of an earlier release, whose
    /// original cannot object: it is newer than the last upload of its log, which has never set a fence. `recorded`
    /// returns the time of an entry.
    #[must_use]
    pub fn may_be_older_copy(&self, created: Timestamp, recorded: impl FnOnce(LogIndex) -> Option<Timestamp>) -> bool {
        let ownership = &self.safeguards.ownership;
        if !ownership.fences.is_empty() || ownership.overruled > 0 {
            return false;
        }
        let uploads = self.storage.chunks.values().filter(|(_, record)| record.object.is_some());
        uploads.map(|(index, _)| *index).max().is_some_and(|last| recorded(last) < Some(created))
    }

    /// Returns whether the log knows an object.
    #[must_use]
    pub fn knows_object(&self, id: ObjectId) -> bool {
        self.safeguards.ownership.unrecorded.contains_key(&id)
            || self.storage.object(id.chunk).is_some_and(|(recorded, _)| recorded == id)
    }

    /// Returns whether the log allows the deletion of an object: it is obsolete, no member refers to it, and its chunk
    /// has another one, in which no damage is known.
    #[must_use]
    pub fn may_delete(&self, id: ObjectId) -> bool {
        let ownership = &self.safeguards.ownership;
        let is_unused = match ownership.unrecorded.get(&id) {
            Some(Unrecorded::Obsolete(since)) => *since <= self.swept_by_all(),
            status => matches!(status, Some(Unrecorded::Deleted(_))),
        };
        let is_replaced = self.storage.object(id.chunk).is_some_and(|(recorded, _)| recorded != id);
        is_unused && is_replaced && !ownership.damaged.contains(&id.chunk)
    }

    /// Returns the objects that wait for their deletion, each with the entry that made it obsolete.
    pub fn obsolete_objects(&self) -> impl Iterator<Item = (ObjectId, LogIndex)> {
        self.safeguards.ownership.unrecorded.iter().filter_map(|(id, status)| match status {
            Unrecorded::Obsolete(since) => Some((*id, *since)),
            _ => None,
        })
    }
}

fn mark_deleted(objects: &mut BTreeMap<ObjectId, Unrecorded>, index: LogIndex, ids: &[ObjectId]) {
    for id in ids {
        if let Some(status @ Unrecorded::Obsolete(_)) = objects.get_mut(id) {
            *status = Unrecorded::Deleted(index);
        }
    }
    let deleted = |(id, status): (&ObjectId, &Unrecorded)| match status {
        Unrecorded::Deleted(at) => Some((*at, *id)),
        _ => None,
    };
    let mut deleted: Vec<_> = objects.iter().filter_map(deleted).collect();
    deleted.sort_unstable();
    for (_, id) in deleted.iter().rev().skip(DELETED_KEPT) {
        objects.remove(id);
    }
}
