//! Snapshots that are saved out of order, and then superseded or kept in place of their events.

use evener_cluster::Selector;
use evener_core::{
    common::{Position, Revision},
    erasure::{requests::TakenAt, snapshot_tag},
    events::context,
};

use super::{Erasures, SNAPSHOTS, personal};
use crate::sim_rng::SimRng;

/// The context of their streams.
pub(super) const LEDGER: &str = "ledger";

/// The events of a stream, which share an entry.
const EVENTS: u64 = 5;

impl Erasures {
    /// Writes a new stream with snapshots, and erases all of those but the one in use.
    pub(super) async fn close_books(&self, rng: &mut SimRng) {
        let stream = format!("b{}", rng.number());
        let events: Vec<_> = (0..EVENTS).map(|_| personal(rng, stream.clone(), "t=0".into())).collect();
        let first = self.append_new(rng, LEDGER, events.clone()).await;
        let (mut saved, offset) = (Vec::new(), rng.between(0, EVENTS));
        for revision in [0, 3, 1].map(|step| (offset + step) % EVENTS) {
            let mut snapshot = personal(rng, stream.clone(), snapshot_tag(context::of(LEDGER)));
            let last = &events[revision as usize];
            snapshot.extensions.extend(TakenAt::extensions(Position(first + revision), Revision(revision), last));
            saved.push((revision, self.append_new(rng, SNAPSHOTS, vec![snapshot]).await));
        }
        saved.sort_unstable();
        let ((last, _), closes) = (saved.pop().expect("three were saved"), rng.once_in(2));
        let selector = if closes {
            Selector::BeforeSnapshot(stream, events[0].kind.clone())
        } else {
            Selector::SupersededSnapshots
        };
        let request = self.prepare(rng, LEDGER, &selector).await;
        self.submit(rng, &request).await;
        let events = (first..=first + last).filter(|_| closes).map(|position| (LEDGER, position));
        for (name, position) in events.chain(saved.into_iter().map(|(_, position)| (SNAPSHOTS, position))) {
            self.logs.lock().entry(name).or_default()[position as usize].is_erased = true;
        }
        self.check_now(rng, LEDGER).await;
    }
}
