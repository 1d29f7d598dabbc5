//! The workers that are connected to the nodes. The segments of a remote processor follow them.

use super::{State, not_found};
use crate::{
    command::{Outcome, RefusalReason},
    id::{LogIndex, NodeId, ProcessorId, SessionId},
    reason::NotFound,
};

impl State {
    /// Returns the nodes that have workers of a processor, each with their number.
    pub fn workers(&self, processor: ProcessorId) -> impl Iterator<Item = (NodeId, u32)> {
        let counts = self.sessions.values().map(move |session| (session.node, session.workers(processor)));
        counts.filter(|(_, workers)| *workers > 0)
    }

    /// Records how many workers of a processor a node has.
    pub(super) fn announce(
        &mut self,
        index: LogIndex,
        (node, session): (NodeId, SessionId),
        id: ProcessorId,
        workers: u16,
    ) -> Outcome {
        let is_first = self.workers(id).next().is_none();
        let Some(live) = self.sessions.get_mut(&node).filter(|live| live.session == session) else {
            return Outcome::Refused(RefusalReason::Fenced);
        };
        let Some(processor) = self.processors.get_mut(&id) else { return not_found(NotFound::ProcessorNumber(id)) };
        if u32::from(workers) > live.workers(id) {
            for share in processor.segments.values_mut() {
                share.claim.admit_again(node);
                // The back-off has grown for lack of a worker, and the next owner has one.
                share.stalled.iter_mut().filter(|_| is_first).for_each(|stall| stall.failure.wait_ms = 0);
            }
        }
        live.set_workers(id, workers.into(), |other| self.processors.contains_key(&other));
        self.mark_changed(index);
        Outcome::Done
    }
}
