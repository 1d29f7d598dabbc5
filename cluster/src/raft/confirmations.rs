//! Which of a leader's requests its followers have answered, so that a read waits for answers to requests that were
//! sent after it began.
//!
//! openraft matches answers to requests by their entries, and so takes an answer also for one to a later request
//! without entries. A leader that was frozen with unread answers would take these for a confirmation that it still
//! leads, and miss what its successor has acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use evener_core::id::{NodeId, Term};
use parking_lot::Mutex;

/// A moment in the order of all requests and reads of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(u64);

/// For each follower the latest request by whose answer it has accepted this node as its leader.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    moments: AtomicU64,
    latest: Mutex<BTreeMap<NodeId, (Term, Moment)>>,
}

impl Confirmations {
    /// Returns a moment after all earlier ones.
    pub(super) fn now(&self) -> Moment {
        Moment(self.moments.fetch_add(1, SeqCst))
    }

    /// Records that a follower has accepted a request that was sent in this term, at this moment or later.
    pub(super) fn record(&self, follower: NodeId, term: Term, sent: Moment) {
        let mut latest = self.latest.lock();
        let known = latest.entry(follower).or_insert((term, sent));
        *known = (term, sent).max(*known);
    }

    /// Returns whether more than half of each set of voters have accepted `leader` in this term after a moment.
    pub(super) fn has_quorum(&self, leader: NodeId, voters: &[BTreeSet<u64>], term: Term, after: Moment) -> bool {
        let latest = self.latest.lock();
        let confirms = |node| node == leader || latest.get(&node).is_some_and(|it| it.0 == term && it.1 > after);
        voters.iter().all(|voters| 2 * voters.iter().filter(|node| confirms(NodeId(**node))).count() > voters.len())
    }
}
