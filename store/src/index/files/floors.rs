//! The index of contexts that drop their stubs.
//!
//! Queries ignore the events below the floors, so their results do not depend on which files a node has trimmed. A part
//! ends wherever the floors rise. Its revisions continue those of earlier events only if these were above its floor.

use std::{io, mem, sync::Arc};

use evener_core::{
    common::{ClusterId, ContextId, LogIndex, Position},
    erasure::compaction::{Compaction, Floor, first_position},
    state::State,
};

use super::{SIZES, Sizes, stream_events, trimmed::KeptNames};
use crate::{
    disk::{Disk, Op},
    index::{ApplyError, CompletePart, DIRECTORY, Index, Parts, memory::MemoryPart, part::Part},
    journal::Journal,
    state::baseline::Revisions,
};

impl Index {
    /// Does what [`open`](Self::open) does for a log that may be compacted, and whose applied entries give this state.
    /// Its filters take at most `filter_bytes_max` of memory.
    pub fn open_for(
        disk: &Arc<dyn Disk>,
        cluster: ClusterId,
        journal: &Journal,
        state: &State,
        filter_bytes_max: u64,
    ) -> io::Result<Self> {
        let compaction = &state.safeguards.compaction;
        let open = || Self::open_with(disk.clone(), cluster, journal, Sizes { filter_bytes_max, ..SIZES }, compaction);
        let opened = open();
        let lacks_events = match &opened {
            Ok(index) => state.contexts.iter().any(|(id, context)| index.head(*id) < context.tail.head()),
            Err(error) => matches!(error.get_ref().and_then(|it| it.downcast_ref()), Some(ApplyError::Gap { .. })),
        };
        if !lacks_events {
            return opened;
        }
        tracing::warn!("the index was trimmed after the checkpoint was written; building it again from the log");
        drop(opened);
        let files = disk.list(DIRECTORY)?.into_iter().map(|name| format!("{DIRECTORY}/{name}"));
        disk.perform(files.map(|file| Op::Remove { file }).collect())?;
        open()
    }

    /// Sets which events are dropped. Call it before later events are added.
    pub fn set_compaction(&self, compaction: Compaction) {
        let mut parts = self.0.parts.write();
        if compaction.dropped_at > parts.compaction.dropped_at {
            parts.end_part(compaction.dropped_at.next());
        }
        parts.compaction = compaction;
    }

    /// Returns the first position of a context that is not dropped.
    #[must_use]
    pub fn first(&self, context: ContextId) -> Position {
        self.0.parts.read().first(context)
    }

    pub(crate) fn floor(&self, context: ContextId) -> Option<Floor> {
        self.0.parts.read().compaction.floors.get(&context).copied()
    }

    /// Completes the newest part, even without events, if it begins before `next`. All earlier entries must be indexed.
    pub fn end_part(&self, next: LogIndex) {
        self.0.parts.write().end_part(next);
    }

    /// Returns the revisions for a baseline with the present floors. The parts from before their rise must be in files.
    pub fn revisions_at_floors(&self) -> io::Result<Revisions> {
        let Compaction { floors, dropped_at, .. } = self.0.parts.read().compaction.clone();
        if self.written_next() <= dropped_at {
            return Err(io::Error::other("the index of the dropped events is not written yet"));
        }
        self.repairing(|| {
            let (complete, mut revisions) = (self.0.parts.read().complete.clone(), Revisions::new());
            for nth in 0..complete.partition_point(|part| part.first() <= dropped_at) {
                for (context, floor) in &floors {
                    add_revisions(&complete[..nth], &complete[nth], *context, floor.position, &mut revisions)?;
                }
            }
            Ok(revisions)
        })
    }
}

/// Adds the revisions of the streams whose first event above the floor is in `part`.
fn add_revisions(
    earlier: &[CompletePart],
    part: &CompletePart,
    context: ContextId,
    floor: Position,
    revisions: &mut Revisions,
) -> io::Result<()> {
    let Some(file) = part.file_context(context).filter(|file| file.head() > floor) else { return Ok(()) };
    let (mut names, mut keys, mut continued) = (KeptNames::new(file, floor), Vec::new(), Vec::new());
    while let Some((name, first, events)) = names.next_name()? {
        if name.stream_events > events {
            keys.push(name.key);
            continued.push(((context, first), name.stream_events - events));
        }
    }
    let above_floor = stream_events(earlier, context, floor, &keys)?;
    revisions.extend(continued.into_iter().zip(above_floor).filter(|(_, events)| *events == 0).map(|(first, _)| first));
    Ok(())
}

impl Parts {
    pub(in crate::index) fn first(&self, context: ContextId) -> Position {
        first_position(&self.compaction.floors, context)
    }

    /// Returns the floor for the revisions in an entry. If it was lower in truth, the baseline has the difference.
    pub(in crate::index) fn floor_at(&self, context: ContextId, entry: LogIndex) -> Position {
        let Compaction { floors, dropped_at, compacted, .. } = &self.compaction;
        first_position(if entry > *dropped_at { floors } else { &compacted.floors }, context)
    }

    /// Sets the heads of the contexts whose last events are dropped, and so may be in no part.
    pub(super) fn raise_heads(&mut self) {
        for (context, floor) in &self.compaction.floors {
            let head = self.heads.entry(*context).or_default();
            *head = floor.position.max(*head);
        }
    }

    fn end_part(&mut self, next: LogIndex) {
        if self.recent.first < next {
            let next = next.max(self.recent.next);
            let part = mem::replace(&mut self.recent, MemoryPart::starting_at(next));
            self.push(CompletePart::Memory(Arc::new(MemoryPart { next, ..part })));
        }
    }
}
