//! Equal shares for workers, however they are connected. A worker's weight is the mean weight of its nodes.
//!
//! The leader gives the nodes numbers of segments that allow equal shares ([`fix_targets`]). Each node then derives
//! from the log how many of its segments each of its workers gets ([`Layout::quotas`]), and deals them out ([`deal`]).
//!
//! A node that announces a change of its workers also records the quotas until then, and the next ones stay near those.
//! So a worker that connects takes only its own share, and one that disconnects leaves only its own. Quotas are never
//! recorded because they have changed, so there is no feedback.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec,
    vec::Vec,
};

use super::{
    Candidate, ProcessorClaims, limits,
    network::{Network, Share, UNIT},
    plan,
    targets::{Demand, targets},
};
use crate::{
    command::Quotas,
    common::{NodeId, ProcessorId, Timestamp},
    processor::{Processor, capacity::SlotShare},
    state::State,
};

/// The precision of a node's weight while limits are fitted, which multiplies weights further.
const FITTED_UNIT: u64 = 840;

/// The workers of a processor and the segments of their nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout(pub(super) BTreeMap<NodeId, NodeLayout>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeLayout {
    /// 0 if the node may not be given segments.
    pub(super) weight: u32,
    pub(super) instances: Vec<u32>,
    /// The quotas before the latest announcement.
    pub(super) previous: Quotas,
    /// The segments that it has once all moves are complete.
    pub(super) segments: u64,
}

impl State {
    /// Returns the instance numbers of a processor's workers on each node that has any. Workers count as distinct
    /// until their node has announced their numbers.
    pub(super) fn instances_of(&self, processor: ProcessorId) -> BTreeMap<NodeId, Vec<u32>> {
        let instances = |(node, workers): (NodeId, u32)| match self.instances_at(node, processor) {
            [] => (node, vec![0; workers as usize]),
            announced => (node, announced.into()),
        };
        self.workers(processor).map(instances).collect()
    }

    /// Returns the layout of a processor's workers; `None` if it has none.
    #[must_use]
    pub fn layout(&self, processor: &Processor) -> Option<Layout> {
        let of = |(node, instances)| {
            let weight = self.sessions.get(&node).filter(|_| self.can_run(node, processor)).map_or(0, |it| it.weight);
            let previous = self.quotas.get(&processor.id).and_then(|all| all.get(&node)).cloned().unwrap_or_default();
            (node, NodeLayout { weight, instances, previous, segments: 0 })
        };
        let mut nodes: BTreeMap<_, _> = self.instances_of(processor.id).into_iter().map(of).collect();
        for node in processor.segments.values().filter_map(|record| record.claim.going().or(record.claim.owner)) {
            nodes.entry(node).and_modify(|it| it.segments += 1);
        }
        (!nodes.is_empty()).then_some(Layout(nodes))
    }

    /// Returns the processors with a [layout](Self::layout), each with whether its segments are on the nodes where they
    /// will stay, even after its cooldowns have ended.
    #[must_use]
    pub fn settled_layouts(&self, now: Timestamp) -> Vec<(ProcessorId, Layout, bool)> {
        let layouts = self.processors.values().filter_map(|it| Some((it.id, self.layout(it)?)));
        let layouts: BTreeMap<_, _> = layouts.collect();
        if layouts.is_empty() {
            return Vec::new();
        }
        let mut view = self.balance_view(now);
        let tables = view.processors.iter_mut().filter(|table| layouts.contains_key(&table.processor));
        tables.flat_map(|table| table.claims.values_mut()).for_each(|claim| claim.cooldowns.clear());
        let moves = plan(&view);
        layouts.into_iter().map(|(id, layout)| (id, layout, moves.iter().all(|it| it.processor != id))).collect()
    }
}

impl NodeLayout {
    /// Returns the previous quota of each worker. Workers without an instance number take theirs in order.
    fn previous_quotas(&self) -> impl Iterator<Item = u64> {
        self.instances.iter().enumerate().map(|(nth, instance)| {
            let before = self.instances[..nth].iter().filter(|it| *it == instance).count();
            self.previous.iter().filter(|(known, _)| known == instance).nth(before).map_or(0, |(_, quota)| *quota)
        })
    }
}

impl Layout {
    /// Returns the number of workers.
    #[must_use]
    pub fn workers(&self) -> usize {
        let all = || self.0.values().flat_map(|node| &node.instances);
        BTreeSet::from_iter(all().filter(|it| **it != 0)).len() + all().filter(|it| **it == 0).count()
    }

    /// Returns whether every worker is connected to every node that has any.
    #[must_use]
    pub fn shares_all_workers(&self) -> bool {
        let workers = self.workers();
        self.0.values().all(|node| node.instances.len() == workers)
    }

    /// Returns the quotas of each node that give the workers the most even shares, near the previous ones. All
    /// nodes compute the same.
    #[must_use]
    pub fn quotas(&self) -> BTreeMap<NodeId, Quotas> {
        let mut network = Network::new(self.0.values().map(|it| (it.weight.into(), &it.instances[..])));
        let room: Vec<u64> = self.0.values().map(|it| it.segments).collect();
        if self.0.values().all(|it| it.previous.is_empty()) {
            // Nodes of the previous release compute this, too.
            network.fill(room.iter().sum(), &room, |_, _| ());
        } else {
            network.fill_near(&room, &self.0.values().flat_map(NodeLayout::previous_quotas).collect::<Vec<_>>());
        }
        let quotas = |(nth, (node, layout)): (usize, (&NodeId, &NodeLayout))| {
            (*node, layout.instances.iter().copied().zip(network.counts_at(nth)).collect())
        };
        self.0.iter().enumerate().map(quotas).collect()
    }
}

/// Returns a node's part of the segments of each worker that has an instance number, given the quotas of all nodes.
#[must_use]
pub fn slot_shares(quotas: &BTreeMap<NodeId, Quotas>, me: NodeId) -> BTreeMap<u32, SlotShare> {
    let mut shares = BTreeMap::<_, SlotShare>::new();
    for (node, quotas) in quotas {
        for (instance, segments) in quotas.iter().filter(|(instance, _)| *instance != 0) {
            let share = shares.entry(*instance).or_default();
            share.before += if *node < me { *segments } else { 0 };
            share.own += if *node == me { *segments } else { 0 };
            share.total += segments;
        }
    }
    shares
}

/// Returns the worker of each segment of a node, given its previous one and the quota of each worker. A segment changes
/// its worker only for one that is below its quota, and a worker keeps its first segments. Returns nothing if there are
/// no workers.
#[must_use]
pub fn deal(previous: &[Option<usize>], quotas: &[u64]) -> Vec<usize> {
    let mut lacking: Vec<i64> = quotas.iter().map(|quota| *quota as i64).collect();
    let mut keeps = |worker: &usize| {
        let has_room = lacking[*worker] > 0;
        lacking[*worker] -= i64::from(has_room);
        has_room
    };
    let mut dealt: Vec<Option<usize>> = previous.iter().map(|worker| worker.filter(&mut keeps)).collect();
    // Segments without a worker go first, so that fewer of the others have to change theirs.
    for has_previous in [false, true] {
        for (worker, previous) in dealt.iter_mut().zip(previous).filter(|(_, it)| it.is_some() == has_previous) {
            if worker.is_none() {
                let Some(neediest) = (0..quotas.len()).min_by_key(|it| -lacking[*it]) else { return Vec::new() };
                let chosen = previous.filter(|_| lacking[neediest] <= 0).unwrap_or(neediest);
                lacking[chosen] -= 1;
                *worker = Some(chosen);
            }
        }
    }
    dealt.into_iter().flatten().collect()
}

/// Returns the network of a processor's workers, unless shares by the nodes' numbers of workers are even for them too.
pub(super) fn irregular(table: &ProcessorClaims, nodes: &[Candidate]) -> Option<Network> {
    let instances = |c: &Candidate| table.instances.get(&c.node).filter(|_| table.capable.contains(&c.node));
    let network = Network::new(nodes.iter().map(|c| (c.weight.into(), instances(c).map_or(&[][..], |it| it))));
    (!network.is_regular()).then_some(network)
}

/// Fits the demands to the limits, and replaces those of processors with an irregular network by exact numbers.
///
/// These numbers keep to pins and limits. Within those, the workers' shares take precedence, then the nodes' shares,
/// then the fewest moves, and then the nodes' totals.
pub(super) fn fix_targets(demands: &mut [Demand], networks: &[Option<Network>], limits: &[u64]) {
    let irregular = || networks.iter().enumerate().filter_map(|(row, network)| Some((row, network.as_ref()?)));
    for (row, network) in irregular() {
        demands[row].weights = network.node_weights().iter().map(|it| it.div_ceil(UNIT / FITTED_UNIT)).collect();
    }
    limits::fit(demands, limits);
    if irregular().next().is_none() {
        return;
    }
    // How processors divide a node's limit must not depend on the present owners, or a plan could undo the last one.
    let unowned = |demand: &Demand| Demand { held: vec![0; limits.len()], ..demand.clone() };
    let mut rows = targets(&demands.iter().map(unowned).collect::<Vec<_>>(), limits);
    for (row, network) in irregular() {
        let (mut network, demand, own) = (network.clone(), &mut demands[row], &rows[row]);
        let free = |node: usize| limits[node].saturating_sub(rows.iter().map(|row| row[node]).sum());
        let room: Vec<u64> = (0..limits.len()).map(|node| own[node] + free(node)).collect();
        let shares = Share::all(demand.count, &network.node_weights());
        let cost = |node: usize, count| (shares[node].cost(count), count >= demand.held[node], count >= own[node]);
        network.fill(demand.count, &demand.pinned, cost);
        network.fill(demand.count, &room, cost);
        rows[row] = network.counts().into();
        (demand.count, demand.weights) = (rows[row].iter().sum(), rows[row].clone());
    }
}
