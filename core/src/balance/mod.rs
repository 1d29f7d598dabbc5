//! The balance plan: which node should own which segment (P7).
//!
//! [`plan`] starts from the current owners and moves the least: it counts segments where they are going, leaves
//! those that may stay, and when planned again it moves nothing. Its goals:
//!
//! ```text
//!   per processor   |segments of a node - its weighted share| < 1, among nodes that can run it and take work
//!   over all        the same for the totals: the remainders of the processors are distributed evenly
//!   workers         get equal shares, each scaled by the mean weight of its nodes; a node's share is the sum of its
//!                   parts of them, see [`Layout`]
//!   pins            take precedence over both, while the pinned node is active
//!   load            while a processor is behind, [`Relief`] places its segments, which then count as pinned
//!   limits          a node is given no more segments than it takes, and the others share the rest; only pins, and
//!                   segments that no other node can have, exceed that
//!   cooldowns       are kept, even if a segment has no owner until they end
//! ```

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{
    claim::{Claim, Pin},
    command::Move,
    common::{NodeId, ProcessorId, SegmentId, Timestamp},
    membership::session::Session,
    processor::Processor,
    state::State,
};

mod autoscaler;
mod control;
mod division;
mod limits;
mod load;
mod network;
mod place;
mod settling;
mod targets;
#[cfg(test)]
mod tests;
mod workers;

pub use control::{Check, LoadControl, LoadReport, Shifts};
pub use division::{SHIFT_TIME, SlotUse};
pub use load::{CHECK_EVERY, Load, Placed, Relief, Seen, SeenSegment};
pub use settling::Settling;
pub use workers::{Layout, deal, slot_shares};

pub use crate::command::Quotas;

/// Everything from which a plan is made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalanceView {
    /// The time, to which the ends of cooldowns are compared.
    pub now: Timestamp,
    /// Nodes with a session.
    pub nodes: Vec<Candidate>,
    /// The processors whose segments are distributed.
    pub processors: Vec<ProcessorClaims>,
}

/// A node that can be given segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// Its share, relative to other nodes.
    pub weight: u32,
    /// Whether the node is leaving or drained: all its segments are moved away.
    pub draining: bool,
    /// The most segments of the view that it takes, over all processors; `None` if it has no limit.
    pub segments_max: Option<u32>,
}

/// The claims of one processor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessorClaims {
    /// The processor.
    pub processor: ProcessorId,
    /// Nodes that can run it.
    pub capable: BTreeSet<NodeId>,
    /// The instance numbers of its workers on each node that has any; 0 for each that has none.
    pub instances: BTreeMap<NodeId, Vec<u32>>,
    /// The claims of its segments.
    pub claims: BTreeMap<SegmentId, Claim>,
}

impl State {
    /// Returns the view from which a plan is made. `now` is the planner's own clock, since the log's clock does not
    /// move while nothing happens: a cooldown that has ended must not wait for the next entry.
    #[must_use]
    pub fn balance_view(&self, now: Timestamp) -> BalanceView {
        let segments = || self.processors.values().flat_map(|of| of.segments.values().map(move |record| (of, record)));
        // They are not in the view, and still take room.
        let leaving =
            limits::used(segments().filter(|(of, record)| of.must_leave(record)).map(|(_, record)| &record.claim));
        let rest = |node, max: u32| max.saturating_sub(leaving.get(&node).copied().unwrap_or(0));
        let candidate = |(node, session): (&NodeId, &Session)| Candidate {
            node: *node,
            weight: session.weight,
            draining: !self.takes_work(session),
            segments_max: self.segments_max(session).map(|max| rest(*node, max)),
        };
        let capable = |processor: &Processor| -> BTreeSet<NodeId> {
            let able = self.sessions.iter().filter(|(_, session)| self.capable(session, processor));
            able.map(|(node, _)| *node).filter(|node| !self.is_ejected(*node, processor)).collect()
        };
        let table = |processor: &Processor| ProcessorClaims {
            processor: processor.id,
            capable: capable(processor),
            instances: self.instances_of(processor.id),
            claims: {
                // Segments that are handed over to be split or merged are left alone until that is done.
                let whole = processor.segments.iter().filter(|(_, record)| !processor.must_leave(record));
                whole.map(|(id, record)| (*id, record.claim.clone())).collect()
            },
        };
        BalanceView {
            now: now.max(self.recorded),
            nodes: self.sessions.iter().map(candidate).collect(),
            processors: self.processors.values().map(table).collect(),
        }
    }
}

impl BalanceView {
    /// Pins the segments that are placed by their load, unless an operator has pinned them. None is added
    /// to a node with a limit, which a pin would override.
    pub fn place(&mut self, placed: &BTreeMap<ProcessorId, Placed<NodeId>>) {
        for table in &mut self.processors {
            for (segment, &node) in placed.get(&table.processor).into_iter().flatten() {
                let is_limited = self.nodes.iter().any(|it| it.node == node && it.segments_max.is_some());
                if let Some(claim) = table.claims.get_mut(segment).filter(|it| !is_limited || it.going() == Some(node))
                {
                    claim.pin.get_or_insert_with(|| Box::new(Pin { node, reason: None }));
                }
            }
        }
    }

    /// Returns when the next cooldown ends, because a plan made then may differ; `None` if there are no cooldowns.
    #[must_use]
    pub fn next_cooldown_end(&self) -> Option<Timestamp> {
        let cooldowns =
            self.processors.iter().flat_map(|table| table.claims.values()).flat_map(|claim| &claim.cooldowns);
        cooldowns.map(|cooldown| cooldown.until).filter(|until| *until > self.now).min()
    }
}

/// The most moves in one entry, which is limited in its bytes: the next plan continues after them.
pub const MOVES_MAX: usize = 16_384;

/// Returns the moves that distribute all segments evenly, as few as possible.
#[must_use]
pub fn plan(view: &BalanceView) -> Vec<Move> {
    let nodes: Vec<Candidate> = {
        let mut nodes: Vec<_> = view.nodes.iter().filter(|c| !c.draining && c.weight > 0).copied().collect();
        nodes.sort_unstable_by_key(|candidate| candidate.node);
        nodes
    };
    let mut boards: Vec<place::Board> =
        view.processors.iter().map(|table| place::Board::new(table, &nodes, view.now)).collect();
    let limits: Vec<u64> = nodes.iter().map(|c| c.segments_max.map_or(u64::MAX, u64::from)).collect();
    let networks: Vec<_> = view.processors.iter().map(|table| workers::irregular(table, &nodes)).collect();
    // Cooldowns can make a target unreachable, and then other targets may cost less. A few rounds settle that, so that
    // a plan made after this one is empty.
    for _ in 0..ROUNDS_MAX {
        let mut demands: Vec<_> = boards.iter().map(place::Board::demand).collect();
        workers::fix_targets(&mut demands, &networks, &limits);
        let targets = targets::targets(&demands, &limits);
        let mut moved = false;
        for (board, target) in boards.iter_mut().zip(&targets) {
            moved |= board.reach(target);
        }
        if !moved {
            break;
        }
    }
    limits::moves(view, &nodes, &limits, &boards)
}

/// One round reaches the targets if no cooldown prevents it.
const ROUNDS_MAX: usize = 8;
