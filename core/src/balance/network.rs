//! The workers of one processor and their connections, as a flow network: a segment reaches a worker through one of
//! the nodes that the worker is connected to.
//!
//! Segments are added one at a time, each along the cheapest path. A path may pass earlier segments of a worker on to
//! its other nodes, so the result is the best one for the number of segments so far. The costs, in order of precedence:
//! how far workers are from their shares, and then whatever the caller charges for a node.

use alloc::{
    collections::{BTreeMap, VecDeque},
    vec,
    vec::Vec,
};

/// The weight of a connection is a whole number in this unit, if its worker has up to 16 of them.
pub(super) const UNIT: u64 = 720_720;

/// Workers and nodes, both numbered from 0, and the segments that have been added.
#[derive(Clone, Debug)]
pub(super) struct Network {
    workers: Vec<Worker>,
    /// The connections of each node, in the order of its instance numbers.
    nodes: Vec<Vec<usize>>,
    connections: Vec<Connection>,
    /// The segments of each node.
    counts: Vec<u64>,
}

#[derive(Clone, Debug, Default)]
struct Worker {
    /// The mean weight of its nodes.
    weight: u64,
    connections: Vec<usize>,
    count: u64,
}

#[derive(Clone, Copy, Debug)]
struct Connection {
    worker: usize,
    node: usize,
    weight: u64,
    count: u64,
}

/// The whole numbers next to an exact share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Share {
    floor: u64,
    ceiling: u64,
}

impl Share {
    /// Divides segments by these weights.
    pub(super) fn all(count: u64, weights: &[u64]) -> Vec<Self> {
        let sum = weights.iter().map(|weight| u128::from(*weight)).sum::<u128>().max(1);
        let share = |weight: &u64| {
            let exact = u128::from(count) * u128::from(*weight);
            Self { floor: (exact / sum) as u64, ceiling: exact.div_ceil(sum) as u64 }
        };
        weights.iter().map(share).collect()
    }

    /// Returns the cost of one more segment: negative below the floor, and positive beyond the ceiling.
    pub(super) const fn cost(self, count: u64) -> i64 {
        count.saturating_add(1).saturating_sub(self.ceiling) as i64 - self.floor.saturating_sub(count) as i64
    }
}

impl Network {
    /// Takes the weight of each node and the instance numbers of its workers. Each 0 is a worker of its own.
    pub(super) fn new<'i>(nodes: impl Iterator<Item = (u64, &'i [u32])>) -> Self {
        let mut network = Self { workers: Vec::new(), nodes: Vec::new(), connections: Vec::new(), counts: Vec::new() };
        let mut known = BTreeMap::new();
        for (node, (weight, instances)) in nodes.enumerate() {
            network.counts.push(0);
            network.nodes.push(Vec::with_capacity(instances.len()));
            for instance in instances {
                let new = network.workers.len();
                let worker = if *instance == 0 { new } else { *known.entry(instance).or_insert(new) };
                network.workers.extend((worker == new).then(Worker::default));
                network.workers[worker].connections.push(network.connections.len());
                network.nodes[node].push(network.connections.len());
                network.connections.push(Connection { worker, node, weight, count: 0 });
            }
        }
        for worker in &mut network.workers {
            let weights = || worker.connections.iter().map(|it| network.connections[*it].weight);
            let used = weights().filter(|weight| *weight > 0).count().max(1) as u64;
            worker.weight = weights().sum::<u64>() * UNIT / used;
            for connection in &worker.connections {
                network.connections[*connection].weight = network.connections[*connection].weight * UNIT / used;
            }
        }
        network
    }

    /// Returns whether the workers have even shares whenever the nodes have shares by their numbers of workers. That
    /// holds if each worker has one node, or if all of them have the same nodes.
    pub(super) fn is_regular(&self) -> bool {
        let mut nodes = self.nodes.iter().filter(|connections| !connections.is_empty());
        self.connections.len() == self.workers.len() || nodes.all(|connections| connections.len() == self.workers.len())
    }

    /// Returns the weight of each node, in [`UNIT`]s: each worker is divided among its nodes.
    pub(super) fn node_weights(&self) -> Vec<u64> {
        self.nodes.iter().map(|connections| connections.iter().map(|it| self.connections[*it].weight).sum()).collect()
    }

    /// Returns the segments of each node.
    pub(super) fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// Returns the segments of each connection of a node.
    pub(super) fn counts_at(&self, node: usize) -> impl Iterator<Item = u64> {
        self.nodes[node].iter().map(|connection| self.connections[*connection].count)
    }

    /// Adds segments until there are `total`, or no node has `room` for more. `cost` takes a node and its count, and
    /// must not decrease with the count.
    pub(super) fn fill<C: Ord + Copy>(&mut self, total: u64, room: &[u64], cost: impl Fn(usize, u64) -> C) {
        let shares = self.shares(total);
        self.fill_by(total, room, cost, |worker, count| shares[worker].cost(count));
    }

    /// Fills the `room` of an empty network as evenly as [`fill`](Self::fill) does, and keeps to the `previous` count
    /// of each connection as far as that allows.
    pub(super) fn fill_near(&mut self, room: &[u64], previous: &[u64]) {
        let total: u64 = room.iter().sum();
        let had = |worker: &Worker| worker.connections.iter().map(|it| previous[*it].min(total)).sum::<u64>();
        let (shares, had): (_, Vec<u64>) = (self.shares(total), self.workers.iter().map(had).collect());
        // The workers' totals come first. Among equally even ones, a remainder stays with the worker that had it.
        let mut even = self.clone();
        even.fill_by(total, room, |_, _| (), |worker, count| (shares[worker].cost(count), count >= had[worker]));
        for (Connection { worker, node, count, .. }, previous) in self.connections.iter_mut().zip(previous) {
            let lacking = even.workers[*worker].count - self.workers[*worker].count;
            *count = lacking.min(room[*node] - self.counts[*node]).min(*previous);
            self.workers[*worker].count += *count;
            self.counts[*node] += *count;
        }
        self.fill_by(total, room, |_, _| (), |worker, count| count as i64 - even.workers[worker].count as i64);
    }

    fn shares(&self, total: u64) -> Vec<Share> {
        Share::all(total, &self.workers.iter().map(|worker| worker.weight).collect::<Vec<_>>())
    }

    /// Does what [`fill`](Self::fill) does, with the cost of a worker and its count.
    fn fill_by<C: Ord + Copy, W: Ord + Copy>(
        &mut self,
        total: u64,
        room: &[u64],
        cost: impl Fn(usize, u64) -> C,
        worker_cost: impl Fn(usize, u64) -> W,
    ) {
        // A worker that cannot reach a node with room never can again.
        let mut open: Vec<usize> = (0..self.workers.len()).collect();
        let mut left = total.saturating_sub(self.counts.iter().sum());
        while left > 0 {
            let price = |node: usize| (self.counts[node] < room[node]).then(|| cost(node, self.counts[node]));
            let prices: Vec<Option<C>> = (0..self.nodes.len()).map(price).collect();
            let price = |worker: &usize| worker_cost(*worker, self.workers[*worker].count);
            let Some(least) = open.iter().map(price).min() else { return };
            let neediest: Vec<usize> = open.iter().copied().filter(|worker| price(worker) == least).collect();
            match self.direct(neediest[0], &prices).or_else(|| self.search(&neediest, &prices)) {
                Some(path) => {
                    self.add(&path);
                    left -= 1;
                }
                None => open.retain(|worker| price(worker) != least),
            }
        }
    }

    /// Returns the least used connection from a worker to one of the cheapest nodes, as a path.
    fn direct<C: Ord + Copy>(&self, worker: usize, prices: &[Option<C>]) -> Option<Vec<usize>> {
        let least = prices.iter().flatten().min().copied()?;
        let all = self.workers[worker].connections.iter().copied();
        let cheapest = all.filter(|connection| prices[self.connections[*connection].node] == Some(least));
        cheapest.min_by_key(|connection| self.connections[*connection].count).map(|connection| vec![connection])
    }

    /// Returns a shortest path from one of these workers to the cheapest node that they can reach. It begins at that
    /// node, and its connections gain and lose a segment in turn.
    fn search<C: Ord + Copy>(&self, starts: &[usize], prices: &[Option<C>]) -> Option<Vec<usize>> {
        // The connection by which each node was reached, and by which each worker was, unless it is a start.
        let mut to_node: Vec<Option<usize>> = vec![None; self.nodes.len()];
        let mut to_worker: Vec<Option<Option<usize>>> = vec![None; self.workers.len()];
        starts.iter().for_each(|worker| to_worker[*worker] = Some(None));
        let (mut queue, mut reached) = (starts.iter().copied().collect::<VecDeque<_>>(), Vec::new());
        while let Some(worker) = queue.pop_front() {
            for &gains in &self.workers[worker].connections {
                let node = self.connections[gains].node;
                if to_node[node].is_some() {
                    continue;
                }
                to_node[node] = Some(gains);
                reached.push(node);
                for &loses in &self.nodes[node] {
                    let Connection { worker, count, .. } = self.connections[loses];
                    if count > 0 && to_worker[worker].is_none() {
                        to_worker[worker] = Some(Some(loses));
                        queue.push_back(worker);
                    }
                }
            }
        }
        let last = reached.into_iter().filter(|node| prices[*node].is_some()).min_by_key(|node| prices[*node])?;
        let mut path = vec![to_node[last]?];
        while let Some(loses) = to_worker[self.connections[*path.last()?].worker]? {
            path.extend([loses, to_node[self.connections[loses].node]?]);
        }
        Some(path)
    }

    /// Adds one segment along a path.
    fn add(&mut self, path: &[usize]) {
        for (nth, connection) in path.iter().enumerate() {
            let Connection { worker, node, count, .. } = &mut self.connections[*connection];
            for count in [count, &mut self.workers[*worker].count, &mut self.counts[*node]] {
                *count = if nth % 2 == 0 { *count + 1 } else { *count - 1 };
            }
        }
    }
}
