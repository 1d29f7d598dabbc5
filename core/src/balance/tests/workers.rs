//! The shares of workers, against a brute force that tries every assignment.

use super::*;
use crate::balance::workers::NodeLayout;

/// Returns a view of one processor with unowned segments, and workers that are connected to these nodes.
fn connected(nodes: u64, workers: &[Vec<u64>], segments: usize) -> BalanceView {
    let processors = vec![claims_of(0, &[], vec![claim(None); segments])];
    let mut view = BalanceView { now: Timestamp(0), nodes: (1..=nodes).map(|n| node(n, 1)).collect(), processors };
    connect(&mut view.processors[0], workers);
    view
}

/// Replaces the workers of a processor. Every other worker with a single node has no instance number.
fn connect(table: &mut ProcessorClaims, workers: &[Vec<u64>]) {
    table.instances.clear();
    for (nodes, number) in workers.iter().zip(1..) {
        let instance = if nodes.len() == 1 && number % 2 == 0 { 0 } else { number };
        nodes.iter().for_each(|node| table.instances.entry(NodeId(*node)).or_default().push(instance));
    }
    table.instances.values_mut().for_each(|instances| instances.sort_unstable());
    table.capable = table.instances.keys().copied().collect();
}

fn settled(view: &BalanceView) -> BalanceView {
    let mut view = view.clone();
    // A full node gets a segment only after another one has left it.
    for _ in 0..10 {
        view = arrived(&after(&view, &plan(&view)));
    }
    assert_eq!(plan(&view), vec![]);
    view
}

fn quotas(view: &BalanceView) -> BTreeMap<NodeId, Quotas> {
    quotas_after(view, &BTreeMap::new())
}

fn quotas_after(view: &BalanceView, previous: &BTreeMap<NodeId, Quotas>) -> BTreeMap<NodeId, Quotas> {
    let (table, counts) = (&view.processors[0], counts(view, &view.processors[0]));
    let of = |c: &Candidate| {
        let (instances, segments) = (table.instances[&c.node].clone(), counts[&c.node] as u64);
        let previous = previous.get(&c.node).cloned().unwrap_or_default();
        (c.node, NodeLayout { weight: c.weight, instances, previous, segments })
    };
    let quotas = Layout(eligible(view, table).map(of).collect()).quotas();
    assert!(
        quotas.iter().all(|(node, it)| it.iter().map(|(_, quota)| i128::from(*quota)).sum::<i128>() == counts[node])
    );
    quotas
}

/// Returns the segments of each worker of the first processor, in ascending order.
fn shares(view: &BalanceView) -> Vec<u64> {
    shares_by(&quotas(view))
}

fn shares_by(quotas: &BTreeMap<NodeId, Quotas>) -> Vec<u64> {
    let (mut named, mut shares) = (BTreeMap::<u32, u64>::new(), Vec::new());
    for (instance, quota) in quotas.values().flatten().copied() {
        if instance == 0 { shares.push(quota) } else { *named.entry(instance).or_default() += quota }
    }
    shares.extend(named.into_values());
    shares.sort_unstable();
    shares
}

/// Returns the least difference between workers that any assignment achieves which keeps to pins and limits.
fn least_spread(view: &BalanceView, workers: &[Vec<u64>]) -> Option<u64> {
    let claims = &view.processors[0].claims;
    let pinned = |node| claims.values().filter(|claim| claim.pinned_to() == Some(node)).count() as u64;
    let mut reached = BTreeSet::from([(vec![0_u64; view.nodes.len()], vec![0_u64; workers.len()])]);
    for _ in claims {
        for (counts, shares) in core::mem::take(&mut reached) {
            for (worker, node) in (0..workers.len()).flat_map(|it| workers[it].iter().map(move |node| (it, *node))) {
                let (mut counts, mut shares) = (counts.clone(), shares.clone());
                counts[node as usize - 1] += 1;
                shares[worker] += 1;
                reached.insert((counts, shares));
            }
        }
    }
    let fits = |(c, count): (&Candidate, &u64)| {
        let least = if view.processors[0].capable.contains(&c.node) { pinned(c.node) } else { 0 };
        (least..=c.segments_max.map_or(u64::MAX, u64::from).max(least)).contains(count)
    };
    let valid = reached.iter().filter(|(counts, _)| view.nodes.iter().zip(counts).all(fits));
    valid.map(|(_, shares)| spread(shares)).min()
}

fn spread(shares: &[u64]) -> u64 {
    shares.iter().max().unwrap() - shares.iter().min().unwrap()
}

fn any_workers(nodes: u64, most: usize) -> impl Strategy<Value = Vec<Vec<u64>>> {
    let all: Vec<u64> = (1..=nodes).collect();
    collection::vec(prop::sample::subsequence(all, 1..=nodes as usize), 1..=most)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn p7_workers_differ_by_at_most_one_however_they_are_connected(
        workers in any_workers(5, 10),
        claims in collection::vec(any_claim(5), 1..40),
    ) {
        let mut view = connected(5, &workers, 0);
        view.processors[0].claims = (0..).map(SegmentId).zip(claims).collect();
        let planned = after(&view, &plan(&view));
        prop_assert!(spread(&shares(&planned)) <= 1, "{:?}", quotas(&planned));
        prop_assert_eq!(plan(&planned), vec![]);
        prop_assert_eq!(plan(&arrived(&planned)), vec![]);
    }

    #[test]
    fn p7_workers_are_as_even_as_pins_and_limits_allow(
        workers in any_workers(3, 4),
        pins in collection::vec(prop::option::weighted(0.3, 1..=3_u64), 1..=6),
        limits in collection::vec(prop::option::weighted(0.3, 1..=3_u32), 3),
    ) {
        let mut view = connected(3, &workers, pins.len());
        for (claim, pin) in view.processors[0].claims.values_mut().zip(pins) {
            claim.pin = pin.map(|node| Box::new(Pin { node: NodeId(node), reason: None }));
        }
        view.nodes.iter_mut().zip(limits).for_each(|(c, limit)| c.segments_max = limit);
        let Some(least) = least_spread(&view, &workers) else { return Ok(()) };
        let view = settled(&view);
        prop_assert_eq!(shares(&view).iter().sum::<u64>(), view.processors[0].claims.len() as u64);
        prop_assert!(spread(&shares(&view)) <= least.max(1), "{:?}, but {} is possible", quotas(&view), least);
    }

    #[test]
    fn a_second_plan_moves_nothing_whatever_the_workers_weights_cooldowns_and_pins(
        mut view in with_cooldowns_and_pins(4),
        workers in collection::vec(any_workers(4, 5), 1..=2),
        limits in collection::vec(prop::option::weighted(0.2, 1..=6_u32), 4),
    ) {
        view.processors.iter_mut().zip(&workers).for_each(|(table, workers)| connect(table, workers));
        prop_assert_eq!(plan(&after(&view, &plan(&view))), vec![]);
        view.nodes.iter_mut().zip(limits).for_each(|(c, limit)| c.segments_max = limit);
        settled(&view);
    }

    #[test]
    fn previous_quotas_leave_shares_as_even_and_recording_the_present_ones_changes_nothing(
        before in any_workers(4, 8),
        workers in any_workers(4, 8),
        segments in 1..40_usize,
    ) {
        let previous = quotas(&settled(&connected(4, &before, segments)));
        let view = settled(&connected(4, &workers, segments));
        let near = quotas_after(&view, &previous);
        prop_assert_eq!(shares_by(&near), shares(&view));
        prop_assert_eq!(quotas_after(&view, &near), near);
    }

    #[test]
    fn only_its_own_share_moves_when_a_worker_of_all_nodes_connects_or_disconnects(
        nodes in 1..=3_u64,
        segments in prop_oneof![Just(16_usize), 1..70_usize],
        changes in collection::vec(2..=14_u32, 1..20),
    ) {
        let mut view = settled(&connected(nodes, &[(1..=nodes).collect()], segments));
        let (mut workers, mut previous) = (BTreeSet::from([1_u32]), quotas(&view));
        for worker in (2..=7).chain(changes) {
            if !workers.remove(&worker) {
                workers.insert(worker);
            }
            view.processors[0].instances.values_mut().for_each(|it| *it = workers.iter().copied().collect());
            prop_assert_eq!(plan(&view), vec![]);
            let next = quotas_after(&view, &previous);
            let of = |quotas: &Quotas, worker: u32| quotas.iter().find(|it| it.0 == worker).map_or(0, |it| it.1);
            let (mut moved, mut share) = (0, 0);
            for (before, now) in previous.values().zip(next.values()) {
                moved += now.iter().map(|(it, quota)| quota.saturating_sub(of(before, *it))).sum::<u64>();
                share += of(before, worker) + of(now, worker);
            }
            prop_assert_eq!(moved, share, "from {:?} to {:?}", previous, next);
            prop_assert!(spread(&shares_by(&next)) <= 1, "{:?}", next);
            previous = next;
        }
    }

    #[test]
    fn a_deal_meets_the_quotas_with_the_fewest_changes(
        segments in collection::vec((prop::option::of(0..4_usize), 0..4_usize), 0..20),
    ) {
        let (previous, wanted): (Vec<_>, Vec<_>) = segments.into_iter().unzip();
        let count = |all: &[usize]| [0, 1, 2, 3].map(|worker| all.iter().filter(|it| **it == worker).count() as u64);
        let dealt = deal(&previous, &count(&wanted));
        prop_assert_eq!(count(&dealt), count(&wanted));
        let had = count(&previous.iter().flatten().copied().collect::<Vec<_>>());
        let kept = previous.iter().zip(&dealt).filter(|(before, now)| **before == Some(**now)).count() as u64;
        prop_assert_eq!(kept, had.into_iter().zip(count(&wanted)).map(|(had, quota)| had.min(quota)).sum::<u64>());
    }
}

#[test]
fn eight_workers_of_all_three_nodes_get_two_of_sixteen_segments_each_and_no_segment_changes_its_node() {
    let mut view = settled(&connected(3, &[vec![1, 2, 3]], 16));
    for count in 2..=8 {
        connect(&mut view.processors[0], &vec![vec![1, 2, 3]; count]);
        assert_eq!(plan(&view), vec![]);
    }
    assert_eq!(shares(&view), [2; 8]);
}

#[test]
fn a_new_worker_of_one_node_takes_its_share_and_nothing_else_moves() {
    let mut workers = vec![vec![1, 2]; 3];
    let mut view = settled(&connected(3, &workers, 16));
    workers.push(vec![3]);
    connect(&mut view.processors[0], &workers);
    let moves = plan(&view);
    assert_eq!((moves.len(), shares(&after(&view, &moves))), (4, vec![4; 4]));
}

#[test]
fn the_share_of_a_worker_is_scaled_by_the_mean_weight_of_its_nodes() {
    let mut view = connected(2, &[vec![1], vec![1, 2], vec![2]], 24);
    view.nodes[1].weight = 3;
    let view = settled(&view);
    assert_eq!(shares(&view), [4, 8, 12]);
    assert!(counts(&view, &view.processors[0]).into_values().eq([6, 18]));
}

#[test]
fn segments_beyond_the_quotas_keep_their_workers() {
    assert_eq!(deal(&[Some(1), Some(1), None], &[0, 0]), [1, 1, 0]);
    assert!(deal(&[None], &[]).is_empty());
}

#[test]
fn four_thousand_segments_are_shared_by_a_hundred_workers() {
    let workers: Vec<Vec<u64>> = (0..100).map(|nth| (1..=1 + nth % 9).collect()).collect();
    let view = connected(9, &workers, 4_000);
    assert_eq!(shares(&after(&view, &plan(&view))), [40; 100]);
}
