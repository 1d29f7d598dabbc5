//! The end of retention periods.

use std::{io, time::Duration};

use evener_core::id::{ContextId, LogIndex, Position};

use super::Cluster;
use crate::blocking;

/// How far the retention period of a context has been enforced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// All events before this position are erased.
    pub erased: Position,
    /// The period of the events before this position has ended.
    pub expired: Position,
    /// Those before this position, which are in the entries before this one, can be erased now.
    pub erasable: (Position, LogIndex),
    /// The processors that still need expired events.
    pub waits_for: Vec<String>,
}

impl Cluster {
    /// Returns how far a context is erased, and how far it could be with this retention period.
    ///
    /// # Errors
    ///
    /// The index cannot be read.
    pub async fn expiry(&self, context: ContextId, period: Duration) -> io::Result<Expiry> {
        let (erased, mut needed, last) = self.with_state(|state, last| {
            let needed = state.needed_by_processors(context);
            let needed = needed.map(|(it, first)| (it.definition.name.clone(), it.definition.context, first));
            (state.storage.rules.all_before(context), needed.collect::<Vec<_>>(), last)
        });
        if let Some(others) = self.storage.other_readers.get() {
            needed.extend(others().await.into_iter().filter(|(_, own, _)| *own == context));
        }
        // The index follows the state.
        self.applied_state.view.wait_applied(last).await;
        // A clock that was far ahead for a moment leaves the log's time there.
        let (index, now) = (self.applied_state.index.clone(), self.log_time().min(self.wall_time()));
        blocking::run(move || {
            let before = |entry| index.partition(context, |event| event.index < entry);
            let erased = before(erased)?;
            let expired = index.partition(context, |it| it.index <= last && now.since(it.recorded) > period)?;
            let (mut end, mut waits_for) = (expired, Vec::new());
            for (name, own, first) in needed {
                let Some(first) = index.location(own, first)? else { continue };
                let first = before(first.index)?.max(erased);
                waits_for.extend((first < expired).then_some(name));
                end = end.min(first);
            }
            // Up to the next event, so that the snapshots and repetitions that follow the last one expire with it.
            let entry = index.location(context, end)?.map_or(last.next(), |next| next.index.min(last.next()));
            Ok(Expiry { erased, expired, erasable: (end, entry), waits_for })
        })
        .await
    }
}
