//! The reason why a segment has no owner, which P7 requires to be stated.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    balance::{BalanceView, ProcessorClaims, plan},
    common::{NodeId, ProcessorId, SegmentId, Timestamp},
};

/// A segment without an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnownedSegment {
    /// The processor.
    pub processor: ProcessorId,
    /// The segment.
    pub segment: SegmentId,
    /// The reason.
    pub reason: UnownedReason,
}

/// The reason why a segment has no owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnownedReason {
    /// The plan gives it to this node; the entry is in flight.
    GivenTo(NodeId),
    /// No active node can run the processor.
    NoCapableNode,
    /// All nodes that can run it are leaving or drained.
    AllLeaving,
    /// All nodes that could have it are in a cooldown; the first cooldown ends then.
    CooldownUntil(Timestamp),
    /// All nodes that can run it have the weight 0.
    NoWeight,
    /// All nodes that could have it own as many segments as they take.
    AllFull,
}

/// Returns the reason for each segment that has no owner.
#[must_use]
pub(super) fn unowned_segments(view: &BalanceView) -> Vec<UnownedSegment> {
    let claims = |table: &ProcessorClaims| table.claims.values().any(|claim| claim.owner.is_none());
    if !view.processors.iter().any(claims) {
        return Vec::new();
    }
    let given: BTreeMap<_, _> = plan(view).into_iter().map(|m| ((m.processor, m.segment), m.to)).collect();
    let mut reasons = Vec::new();
    for table in &view.processors {
        for (segment, claim) in table.claims.iter().filter(|(_, claim)| claim.owner.is_none()) {
            let why = match given.get(&(table.processor, *segment)) {
                Some(node) => UnownedReason::GivenTo(*node),
                None => why_no_node(view, table, claim),
            };
            reasons.push(UnownedSegment { processor: table.processor, segment: *segment, reason: why });
        }
    }
    reasons
}

/// Returns why the plan has no node for a claim.
fn why_no_node(view: &BalanceView, table: &ProcessorClaims, claim: &crate::claim::Claim) -> UnownedReason {
    let can: Vec<_> = view.nodes.iter().filter(|c| table.capable.contains(&c.node)).collect();
    if can.is_empty() {
        return UnownedReason::NoCapableNode;
    }
    if can.iter().all(|c| c.draining) {
        return UnownedReason::AllLeaving;
    }
    let stay = |node: NodeId| can.iter().any(|c| c.node == node && !c.draining && c.weight > 0);
    if can.iter().any(|c| stay(c.node) && !claim.is_in_cooldown(c.node, view.now)) {
        return UnownedReason::AllFull;
    }
    let cooldowns = claim.cooldowns.iter().filter(|cooldown| view.now < cooldown.until && stay(cooldown.node));
    cooldowns.map(|cooldown| cooldown.until).min().map_or(UnownedReason::NoWeight, UnownedReason::CooldownUntil)
}
