//! The limits of segments per node. [`fit`] makes the targets keep to them; [`moves`] guarantees them, also while
//! segments are on their way: a full node is given a segment only after another one has left it.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use super::{BalanceView, Candidate, place::Board, targets::Demand};
use crate::{
    claim::{Claim, Motion},
    command::Move,
    common::{FeatureLevel, NodeId, ProcessorId, SegmentId},
    membership::session::Session,
    processor::Processor,
    state::State,
};

/// The factor by which weights are multiplied, so that they can be reduced in small steps.
const STEPS: u64 = 1 << 16;
/// Nodes that are full leave more to the others, which may then be full, too. A few rounds settle that unless there are
/// more segments than all nodes take: then no weights fit, and [`moves`] decides.
const ROUNDS_MAX: usize = 16;

impl State {
    /// Returns the most segments that a process takes. Older logs replay without limits, which decide on loans.
    pub(super) fn segments_max(&self, session: &Session) -> Option<u32> {
        session.segments_max().filter(|_| self.level >= FeatureLevel::BOUNDS)
    }

    /// Returns into how many equal segments a processor can be split so that all have an owner, even after the loss of
    /// a node; `None` if one of its nodes has no limit.
    #[must_use]
    pub fn room_to_split(&self, processor: &Processor) -> Option<u32> {
        let capable = self.sessions.values().filter(|session| self.can_run(session.node, processor));
        let limits: Vec<u64> = capable.map(|it| self.segments_max(it).map(u64::from)).collect::<Option<_>>()?;
        let spare = limits.iter().copied().max().filter(|_| limits.len() > 1).unwrap_or(0);
        let others = self.processors.values().filter(|it| it.id != processor.id).map(|it| it.segments.len() as u64);
        let room = (limits.iter().sum::<u64>() - spare).saturating_sub(others.sum());
        Some(1 << room.clamp(1, u32::MAX.into()).ilog2())
    }

    /// Returns the nodes that have as many segments as they take, or more.
    #[must_use]
    pub fn full_nodes(&self) -> BTreeSet<NodeId> {
        let limits = self.sessions.values().filter_map(|session| Some((session.node, self.segments_max(session)?)));
        let limits: Vec<_> = limits.collect();
        if limits.is_empty() {
            return BTreeSet::new();
        }
        let records = self.processors.values().flat_map(|processor| processor.segments.values());
        let used = used(records.map(|record| &record.claim));
        let is_full = |(node, max): &(NodeId, u32)| used.get(node).copied().unwrap_or(0) >= *max;
        limits.into_iter().filter(is_full).map(|(node, _)| node).collect()
    }
}

/// The segments of one processor as one node sees them.
struct Part {
    count: u128,
    pinned: u128,
    /// The weight of the node for this processor.
    own: u128,
    /// The weights of the other nodes.
    others: u128,
}

/// Reduces the weight of each node whose share exceeds its limit until its share is the limit, so that the others share
/// the rest by their weights.
pub(super) fn fit(demands: &mut [Demand], limits: &[u64]) {
    let limited = || limits.iter().copied().enumerate().filter(|(_, limit)| *limit < u64::MAX);
    if !limited().any(|(node, limit)| exceeds(&parts(demands, node), weight(demands, node), limit)) {
        return;
    }
    demands.iter_mut().flat_map(|demand| &mut demand.weights).for_each(|weight| *weight *= STEPS);
    for _ in 0..ROUNDS_MAX {
        let mut fits = true;
        for (node, limit) in limited() {
            let (parts, most) = (parts(demands, node), weight(demands, node));
            // The greatest weight that does not exceed the limit, and then one more: a share below the limit would be
            // rounded down.
            let (mut low, mut high) = (0, most);
            while low < high {
                let middle = (low + high).div_ceil(2);
                if exceeds(&parts, middle, limit) { high = middle - 1 } else { low = middle }
            }
            let reduced = (low + 1).min(most);
            if reduced < most {
                fits = false;
                let weights = demands.iter_mut().map(|demand| &mut demand.weights[node]);
                let scaled = |weight: u64| (u128::from(weight) * u128::from(reduced)).div_ceil(most.into()) as u64;
                weights.for_each(|weight| *weight = scaled(*weight));
            }
        }
        if fits {
            return;
        }
    }
}

/// Returns the greatest weight that a node has for any processor.
fn weight(demands: &[Demand], node: usize) -> u64 {
    demands.iter().map(|demand| demand.weights[node]).max().unwrap_or(0)
}

fn parts(demands: &[Demand], node: usize) -> Vec<Part> {
    let able = demands.iter().filter(|demand| demand.weights[node] > 0);
    let part = |demand: &Demand| Part {
        count: demand.count.into(),
        pinned: demand.pinned[node].into(),
        own: demand.weights[node].into(),
        others: (demand.weights.iter().sum::<u64>() - demand.weights[node]).into(),
    };
    able.map(part).collect()
}

/// Returns whether the share of a node whose greatest weight is this one exceeds a limit.
fn exceeds(parts: &[Part], weight: u64, limit: u64) -> bool {
    const ONE: u128 = 1 << 32;
    let most = parts.iter().map(|part| part.own).max().unwrap_or(1);
    let share = |part: &Part| match (part.own * u128::from(weight)).div_ceil(most) {
        0 if part.others == 0 => 0,
        own => (part.count * own * ONE / (part.others + own)).max(part.pinned * ONE),
    };
    parts.iter().map(share).sum::<u128>() > u128::from(limit) * ONE
}

/// Counts the segments of each node: those that it owns, and those that are on their way to it.
pub(super) fn used<'c>(claims: impl Iterator<Item = &'c Claim>) -> BTreeMap<NodeId, u32> {
    let mut used = BTreeMap::new();
    for claim in claims {
        let coming = if let Motion::To(node) = claim.motion { Some(node) } else { None };
        claim.owner.into_iter().chain(coming).for_each(|node| *used.entry(node).or_default() += 1);
    }
    used
}

/// A segment that the plan moves.
struct Wanted<'v> {
    processor: ProcessorId,
    segment: SegmentId,
    claim: &'v Claim,
    board: &'v Board,
    slot: usize,
    place: usize,
}

/// Returns the moves to the places on the boards, as far as there is room. A segment that has to leave its node, or has
/// none, goes to any other node that has room.
pub(super) fn moves(view: &BalanceView, nodes: &[Candidate], limits: &[u64], boards: &[Board]) -> Vec<Move> {
    let used = used(view.processors.iter().flat_map(|table| table.claims.values()));
    let mut used: Vec<u64> = nodes.iter().map(|c| used.get(&c.node).copied().unwrap_or(0).into()).collect();
    let mut wanted = Vec::new();
    for (table, board) in view.processors.iter().zip(boards) {
        for (slot, ((segment, claim), place)) in table.claims.iter().zip(board.places()).enumerate() {
            if let Some(place) = place.filter(|place| claim.going() != Some(nodes[*place].node)) {
                wanted.push(Wanted { processor: table.processor, segment: *segment, claim, board, slot, place });
            }
        }
    }
    // Segments without an owner take the room that there is before others move to even places.
    wanted.sort_by_key(|wanted| wanted.claim.owner.is_some());
    let mut moves = Vec::with_capacity(wanted.len());
    loop {
        let before = wanted.len();
        wanted.retain(|wanted| {
            let Some(to) = wanted.choose(nodes, limits, &used) else { return true };
            let left = nodes.iter().position(|c| wanted.claim.motion == Motion::To(c.node));
            left.into_iter().for_each(|node| used[node] -= 1);
            used[to] += u64::from(wanted.claim.owner != Some(nodes[to].node));
            moves.push(Move { processor: wanted.processor, segment: wanted.segment, to: nodes[to].node });
            false
        });
        // A segment that goes elsewhere now leaves its room to another.
        if wanted.len() == before {
            return moves;
        }
    }
}

impl Wanted<'_> {
    /// Returns the node that it can be given to now.
    fn choose(&self, nodes: &[Candidate], limits: &[u64], used: &[u64]) -> Option<usize> {
        let has_room = |node: &usize| self.claim.owner == Some(nodes[*node].node) || used[*node] < limits[*node];
        if has_room(&self.place) || self.claim.pinned_to() == Some(nodes[self.place].node) {
            return Some(self.place);
        }
        let may_have = |node: &usize| self.board.may_have(self.slot, *node);
        let stays = (0..nodes.len()).any(|node| self.claim.going() == Some(nodes[node].node) && may_have(&node));
        let others = (0..nodes.len()).filter(|_| !stays).filter(may_have).filter(has_room);
        others.min_by_key(|node| used[*node])
    }
}
