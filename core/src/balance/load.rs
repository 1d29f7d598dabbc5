//! Balancing by load: a node that falls behind while others keep up with the same processor gets fewer segments, and
//! its full share again once it has kept up for long. The segments that are behind leave it first, see [`Leaves`].
//!
//! Lag says whether a node is behind, and rates say what follows: it keeps its share if it will catch up soon, and
//! otherwise loses a part that is in proportion to its deficit.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{
    BalanceView,
    pace::{Checks, Pace, Passed},
};
use crate::{
    backoff::doubled,
    claim::Motion,
    common::{Moment, NodeId, Position, ProcessorId, SegmentId},
    processor::{Processor, SegmentRecord},
    state::State,
};

/// How often the leader compares the nodes.
pub const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long a node must be behind, and others not, before its share is reduced.
const REDUCE_AFTER: Duration = Duration::from_secs(30);
/// How long a node must keep up before it gets a part back. Doubled, up to [`RESTORE_AFTER_MAX`], whenever that part
/// is taken again.
const RESTORE_AFTER: Duration = Duration::from_secs(600);
const RESTORE_AFTER_MAX: Duration = Duration::from_secs(86_400);
/// The parts of a full share.
pub const PARTS: u32 = 8;
/// The parts that a node keeps in any case.
const PARTS_MIN: u32 = 2;

/// What the leader remembers of the nodes' loads. A new leader starts without it: every node has its full share.
#[derive(Clone, Debug, Default)]
pub struct Loads {
    checks: BTreeMap<ProcessorId, Checks>,
    /// The segments that were behind in the last minutes.
    late: BTreeMap<(ProcessorId, SegmentId), Late>,
    leaves: BTreeMap<ProcessorId, BTreeMap<SegmentId, Leaves>>,
    nodes: BTreeMap<NodeId, Load>,
}

/// Whether a segment leaves its node before others, if the node has to give some up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leaves {
    /// After the others.
    Last,
    /// In no particular order.
    #[default]
    Between,
    /// Before the others.
    First,
}

/// A segment that is behind, or was so in the last minutes.
#[derive(Clone, Copy, Debug)]
struct Late {
    /// When it was last behind.
    at: Moment,
    owner: NodeId,
    /// Whether it was behind on another node, too.
    has_moved: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    /// The parts that were taken from its share.
    taken: u32,
    /// How often a part was taken again after it was given back.
    taken_again: u32,
    has_got_back: bool,
    behind_since: Option<Moment>,
    keeps_up_since: Option<Moment>,
}

impl State {
    /// Returns how far the nodes have come with each processor whose segments are free to progress.
    #[must_use]
    pub fn passed_by_nodes(&self) -> Vec<Passed> {
        let progresses = |record: &SegmentRecord| record.stalled.is_none() && record.claim.motion == Motion::Stay;
        let passed = |processor: &Processor| {
            let records = processor.segments.iter().filter(|(_, record)| progresses(record));
            let segments = records.filter_map(|(id, record)| Some((*id, (record.claim.owner?, record.token.low()))));
            Passed { processor: processor.id, head: self.readable_until(processor), segments: segments.collect() }
        };
        let is_free =
            |processor: &&Processor| !processor.paused && processor.rate.is_none() && !processor.is_preparing();
        self.processors.values().filter(is_free).map(passed).collect()
    }
}

impl Loads {
    /// Takes what the leader sees, every [`CHECK_EVERY`], and the nodes that have a session. Returns the nodes whose
    /// shares change, with their parts of [`PARTS`].
    pub fn step(&mut self, now: Moment, seen: &[Passed], live: &BTreeSet<NodeId>) -> Vec<(NodeId, u32)> {
        self.checks.retain(|id, _| seen.iter().any(|passed| passed.processor == *id));
        self.leaves.clear();
        self.late.retain(|_, late| now.since(late.at) < RESTORE_AFTER);
        // The worst pace of each node with any processor.
        let mut paces: BTreeMap<NodeId, Pace> = BTreeMap::new();
        for (node, pace) in seen.iter().flat_map(|passed| self.check(now, passed)) {
            let worst = paces.entry(node).or_default();
            *worst = pace.max(*worst);
        }
        // A node without a segment that can progress is neither behind nor not.
        self.nodes.retain(|node, _| live.contains(node));
        let changed = paces.into_iter().filter_map(|(node, pace)| {
            let load = self.nodes.entry(node).or_default();
            load.step(now, pace).then_some((node, PARTS - load.taken))
        });
        changed.collect()
    }

    /// Returns the pace of each node with a processor. If all of them are behind, that counts against none.
    fn check(&mut self, now: Moment, passed: &Passed) -> Vec<(NodeId, Pace)> {
        self.checks.entry(passed.processor).or_default().push(now, passed);
        let mut nodes: BTreeMap<NodeId, Vec<SegmentId>> = BTreeMap::new();
        for (segment, (node, _)) in &passed.segments {
            nodes.entry(*node).or_default().push(*segment);
        }
        let mut paces = Vec::new();
        for (node, segments) in nodes {
            let checks = &self.checks[&passed.processor];
            paces.push((node, checks.pace(&segments)));
            let late: Vec<_> = segments.iter().filter_map(|id| Some((checks.behind_at(*id)?, *id))).collect();
            self.order(now, passed.processor, node, &late);
        }
        if paces.iter().all(|(_, pace)| *pace != Pace::KeepsUp) {
            paces.iter_mut().for_each(|(_, pace)| *pace = Pace::KeepsUp);
        }
        paces
    }

    /// Decides in which order segments leave a node, on which some of them are behind. These leave first, since idle
    /// ones would not relieve it. The one that is furthest behind stays: no node may be able to handle its events, and
    /// here the others make room for it. If it is the only one, the node may be slow, so another one is tried once.
    fn order(&mut self, now: Moment, processor: ProcessorId, node: NodeId, late: &[(Position, SegmentId)]) {
        let leaves = self.leaves.entry(processor).or_default();
        for (_, segment) in late {
            let new = Late { at: now, owner: node, has_moved: false };
            let known = self.late.entry((processor, *segment)).or_insert(new);
            *known = Late { has_moved: known.has_moved || known.owner != node, ..new };
            leaves.insert(*segment, Leaves::First);
        }
        if let Some((_, furthest)) = late.iter().min()
            && (late.len() > 1 || self.late[&(processor, *furthest)].has_moved)
        {
            leaves.insert(*furthest, Leaves::Last);
        }
    }

    /// Returns whether some nodes have less than their full share.
    #[must_use]
    pub fn has_reduced(&self) -> bool {
        self.nodes.values().any(|load| load.taken > 0)
    }

    /// Gives the nodes their shares in a plan, and orders their segments.
    pub fn weigh(&self, view: &mut BalanceView) {
        for table in &mut view.processors {
            table.leaves = self.leaves.get(&table.processor).cloned().unwrap_or_default();
        }
        if !self.has_reduced() {
            return;
        }
        for candidate in &mut view.nodes {
            let taken = self.nodes.get(&candidate.node).map_or(0, |load| load.taken);
            candidate.weight = candidate.weight.saturating_mul(PARTS - taken);
        }
    }
}

impl Load {
    /// Returns whether its share changes.
    fn step(&mut self, now: Moment, pace: Pace) -> bool {
        let behind = pace != Pace::KeepsUp;
        let since = |holds: bool, since: Option<Moment>| holds.then(|| since.unwrap_or(now));
        self.behind_since = since(behind, self.behind_since);
        self.keeps_up_since = since(!behind, self.keeps_up_since);
        let has_lasted = |since: Option<Moment>, wait| since.is_some_and(|since| now.since(since) >= wait);
        if let Pace::Lags { deficit_percent } = pace
            && self.taken < PARTS - PARTS_MIN
            && has_lasted(self.behind_since, REDUCE_AFTER)
        {
            self.reduce(deficit_percent);
            return true;
        }
        let restore_after = doubled(RESTORE_AFTER, self.taken_again, RESTORE_AFTER_MAX);
        if self.taken > 0 && has_lasted(self.keeps_up_since, restore_after) {
            (self.keeps_up_since, self.has_got_back) = (None, true);
            self.taken -= 1;
            return true;
        }
        false
    }

    /// Takes at least one part, and at most half of them: a node may only have stood still for a while, and parts come
    /// back slowly.
    fn reduce(&mut self, deficit_percent: u32) {
        let parts = PARTS - self.taken;
        self.taken += ((parts * deficit_percent + 50) / 100).clamp(1, parts / 2);
        self.taken_again += u32::from(core::mem::take(&mut self.has_got_back));
        self.behind_since = None;
    }
}

#[cfg(test)]
mod tests {
    use std::vec;

    use proptest::prelude::*;

    use super::*;
    use crate::balance::{Candidate, ProcessorClaims, plan};

    const MINUTE: Duration = Duration::from_secs(60);

    /// Three nodes that share one processor. A node handles up to `speed` events per second, the same number in each of
    /// its segments unless fewer wait there.
    struct Cluster {
        loads: Loads,
        now: Moment,
        speeds: [f64; 3],
        view: BalanceView,
        /// The events that each segment gets per second.
        rates: Vec<f64>,
        /// The events that each segment has still to handle.
        waiting: Vec<f64>,
        /// How often each segment has moved.
        moves: Vec<usize>,
    }

    const SEGMENTS: u32 = 48;

    impl Cluster {
        fn new(speeds: [f64; 3]) -> Self {
            let node = |node| Candidate { node: NodeId(node), weight: 1, draining: false, segments_max: None };
            let nodes = (0..3).map(node).collect();
            let table = ProcessorClaims {
                processor: ProcessorId(1),
                capable: (0..3).map(NodeId).collect(),
                claims: (0..SEGMENTS).map(|id| (SegmentId(id), crate::claim::Claim::default())).collect(),
                workers: BTreeMap::new(),
                instances: BTreeMap::new(),
                leaves: BTreeMap::new(),
            };
            let view = BalanceView { nodes, processors: vec![table], ..BalanceView::default() };
            let waiting = vec![0.0; SEGMENTS as usize];
            let rates = vec![1.0; SEGMENTS as usize];
            let moves = vec![0; SEGMENTS as usize];
            let mut cluster = Self { loads: Loads::default(), now: Moment(0), speeds, view, rates, waiting, moves };
            cluster.run(CHECK_EVERY);
            assert_eq!(cluster.counts(), [16, 16, 16]);
            cluster.moves.fill(0);
            cluster
        }

        /// Returns a cluster whose events are nearly all in a few segments, which node 0 owns, and these segments.
        fn with_busy(speeds: [f64; 3], rates: &[f64]) -> (Self, Vec<usize>) {
            let mut cluster = Self::new(speeds);
            let owners = cluster.owners();
            let busy: Vec<usize> =
                (0..owners.len()).filter(|segment| owners[*segment] == 0).take(rates.len()).collect();
            cluster.rates.fill(0.1);
            busy.iter().zip(rates).for_each(|(segment, rate)| cluster.rates[*segment] = *rate);
            (cluster, busy)
        }

        /// Returns the owner of each segment.
        fn owners(&self) -> Vec<usize> {
            self.view.processors[0].claims.values().map(|claim| claim.owner.unwrap().0 as usize).collect()
        }

        fn counts(&self) -> [usize; 3] {
            let owners = self.owners();
            [0, 1, 2].map(|node| owners.iter().filter(|owner| **owner == node).count())
        }

        /// Lets this time pass, and returns the age of the oldest waiting event at its end, in seconds.
        fn run(&mut self, time: Duration) -> f64 {
            let until = self.now.after(time);
            while self.now < until {
                let mut view = self.view.clone();
                self.loads.weigh(&mut view);
                for wanted in plan(&view) {
                    self.moves[wanted.segment.0 as usize] += 1;
                    self.view.processors[0].claims.get_mut(&wanted.segment).unwrap().owner = Some(wanted.to);
                }
                self.handle(CHECK_EVERY.as_secs_f64());
                self.now = self.now.after(CHECK_EVERY);
                let (head, owners) = (Position(self.now.0), self.owners());
                let ages = self.waiting.iter().zip(&self.rates).map(|(waiting, rate)| waiting / rate);
                let passed = owners.iter().zip(ages).map(|(owner, age)| {
                    (NodeId(*owner as u64), Position(head.0.saturating_sub((age * 1000.0) as u64)))
                });
                let segments = (0..).map(SegmentId).zip(passed).collect();
                // For a moment the processor is paused.
                let is_paused = self.now.0.is_multiple_of(1_000_000);
                let seen = (!is_paused).then_some(Passed { processor: ProcessorId(1), head, segments });
                self.loads.step(self.now, &Vec::from_iter(seen), &(0..3).map(NodeId).collect());
            }
            self.waiting.iter().zip(&self.rates).fold(0.0, |most: f64, (waiting, rate)| most.max(waiting / rate))
        }

        /// Lets each node handle events for some seconds.
        fn handle(&mut self, seconds: f64) {
            let owners = self.owners();
            self.waiting.iter_mut().zip(&self.rates).for_each(|(waiting, rate)| *waiting += rate * seconds);
            for (node, speed) in self.speeds.iter().enumerate() {
                let mut own: Vec<usize> = (0..owners.len()).filter(|segment| owners[*segment] == node).collect();
                own.sort_by(|a, b| self.waiting[*a].total_cmp(&self.waiting[*b]));
                let (mut left, count) = (speed * seconds, own.len());
                for (nth, segment) in own.into_iter().enumerate() {
                    let handled = self.waiting[segment].min(left / (count - nth) as f64);
                    self.waiting[segment] -= handled;
                    left -= handled;
                }
            }
        }
    }

    #[test]
    fn a_slow_node_gets_fewer_segments_and_all_of_them_keep_up() {
        let mut cluster = Cluster::new([10.0, 40.0, 40.0]);
        assert!(cluster.run(20 * MINUTE) < 10.0, "{:?}", cluster.waiting);
        assert!(cluster.counts()[0] <= 10, "{:?}", cluster.counts());
        // Once it is as fast as the others, it gets its full share back.
        cluster.speeds[0] = 40.0;
        cluster.run(200 * MINUTE);
        assert_eq!(cluster.counts(), [16, 16, 16]);
    }

    #[test]
    fn a_node_that_is_behind_keeps_its_share_only_if_it_will_catch_up_soon() {
        for (speed, keeps) in [(32.0, true), (17.0, false)] {
            let mut cluster = Cluster::new([speed, 40.0, 40.0]);
            cluster.run(5 * MINUTE);
            cluster.waiting = cluster.owners().iter().map(|owner| if *owner == 0 { 100.0 } else { 0.0 }).collect();
            assert!(cluster.run(5 * MINUTE) < 10.0, "{speed}: {:?}", cluster.waiting);
            assert_eq!(cluster.moves.iter().all(|moves| *moves == 0), keeps, "{speed}");
        }
    }

    #[test]
    fn a_node_loses_parts_in_proportion_to_its_deficit_and_at_most_half_at_once() {
        let first_taken = |speed| {
            let mut cluster = Cluster::new([speed, 40.0, 40.0]);
            (0..200).find_map(|_| {
                cluster.run(CHECK_EVERY);
                cluster.loads.has_reduced().then(|| cluster.loads.nodes[&NodeId(0)].taken)
            })
        };
        assert_eq!([15.5, 12.0, 10.0, 8.0, 0.0].map(first_taken), [1, 2, 3, 4, 4].map(Some));
    }

    #[test]
    fn busy_segments_leave_a_node_that_has_several_and_all_of_them_keep_up() {
        for (rates, most) in [(vec![10.0; 5], 2), (vec![8.0; 8], 6), (vec![30.0; 2], 3), (vec![20.0, 20.0, 9.0], 2)] {
            let (mut cluster, busy) = Cluster::with_busy([40.0; 3], &rates);
            assert!(cluster.run(5 * MINUTE) < 10.0, "{rates:?}: {:?}", cluster.waiting);
            let moves: usize = cluster.moves.iter().sum();
            assert!(moves <= most, "{moves} moves, {rates:?}");
            cluster.moves.fill(0);
            assert!(cluster.run(16 * 60 * MINUTE) < 10.0);
            assert!(busy.iter().all(|segment| cluster.moves[*segment] == 0), "{:?}", cluster.moves);
        }
    }

    #[test]
    fn a_segment_that_is_too_busy_for_its_node_tries_one_other() {
        let (mut slow, busy) = Cluster::with_busy([5.0, 40.0, 40.0], &[20.0]);
        assert!(slow.run(5 * MINUTE) < 10.0, "another node is faster");
        assert_eq!((slow.moves[busy[0]], slow.moves.iter().sum()), (1, 1));
        let (mut cluster, busy) = Cluster::with_busy([40.0; 3], &[50.0]);
        cluster.run(16 * 60 * MINUTE);
        assert_eq!(cluster.moves[busy[0]], 1, "no node is fast enough");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// Whatever the speeds and rates, nothing moves back and forth.
        #[test]
        fn p7_shares_move_rarely(
            speeds in prop::array::uniform3(1.0..60.0f64),
            busy in prop::option::of(prop::collection::vec(1.0..60.0f64, 1..=8)),
        ) {
            let mut cluster = match &busy {
                Some(rates) => Cluster::with_busy(speeds, rates).0,
                None => Cluster::new(speeds),
            };
            cluster.run(60 * MINUTE);
            cluster.moves.fill(0);
            cluster.run(8 * 60 * MINUTE);
            let moved: usize = cluster.moves.iter().sum();
            prop_assert!(moved < 3 * SEGMENTS as usize, "{moved} moves in eight hours, {speeds:?} {busy:?}");
        }
    }

    #[test]
    fn if_all_nodes_are_behind_or_none_is_nothing_changes() {
        for speed in [8.0, 20.0] {
            let mut cluster = Cluster::new([speed; 3]);
            cluster.run(60 * MINUTE);
            assert_eq!((cluster.counts(), cluster.moves.iter().sum()), ([16, 16, 16], 0));
        }
    }
}
