//! Limits of segments per node, against a naive statement of what they promise.

use std::{collections::BTreeMap, vec, vec::Vec};

use proptest::collection;

use super::*;

fn limited(node: u64, max: u32) -> Candidate {
    Candidate { segments_max: Some(max), ..super::node(node, 1) }
}

/// Returns the number of segments that each node owns.
fn owned(view: &BalanceView) -> BTreeMap<NodeId, u32> {
    let mut owned = BTreeMap::new();
    let claims = view.processors.iter().flat_map(|table| table.claims.values());
    claims.filter_map(|claim| claim.owner).for_each(|node| *owned.entry(node).or_default() += 1);
    owned
}

/// Returns whether a node owns fewer segments than it takes.
fn has_room(view: &BalanceView, c: &Candidate) -> bool {
    c.segments_max.is_none_or(|max| owned(view).get(&c.node).copied().unwrap_or(0) < max)
}

/// Returns the number of segments that each node owns or is promised.
fn promised(view: &BalanceView) -> BTreeMap<NodeId, u32> {
    let mut promised = owned(view);
    for claim in view.processors.iter().flat_map(|table| table.claims.values()) {
        if let Motion::To(node) = claim.motion {
            *promised.entry(node).or_default() += 1;
        }
    }
    promised
}

/// Plans until nothing moves any more, while one segment arrives at a time. Checks that no node ever gets more than it
/// takes, and returns the final view and the number of moves.
fn settled(mut view: BalanceView) -> (BalanceView, usize) {
    let mut moves = 0;
    for _ in 0..200 {
        let (before, planned) = (promised(&view), plan(&view));
        assert!(planned.len() <= view.processors.iter().map(|table| table.claims.len()).sum());
        moves += planned.len();
        view = after(&view, &planned);
        let mut claims = view.processors.iter_mut().flat_map(|table| table.claims.values_mut());
        let arrives = claims.find(|claim| claim.motion != Motion::Stay);
        let is_settled = arrives.is_none() && planned.is_empty();
        if let Some(claim) = arrives {
            (claim.owner, claim.motion) = (claim.going(), Motion::Stay);
        }
        for (node, count) in promised(&view) {
            let max = view.nodes.iter().find(|c| c.node == node).and_then(|c| c.segments_max).unwrap_or(u32::MAX);
            let had = before.get(&node).copied().unwrap_or(0);
            assert!(count <= max.max(had), "node {node} takes {max}, had {had} and has {count}");
        }
        if is_settled {
            return (view, moves);
        }
    }
    panic!("segments still move: {view:?}");
}

/// Returns how many segments can have an owner at the same time.
fn ownable(view: &BalanceView) -> usize {
    let rows =
        view.processors.iter().flat_map(|table| vec![eligible(view, table).collect::<Vec<_>>(); table.claims.len()]);
    let rows: Vec<Vec<&Candidate>> = rows.collect();
    let mut held: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    (0..rows.len()).filter(|row| place(&rows, *row, &mut held, &mut BTreeSet::new())).count()
}

/// Gives a row one of its nodes; if all are full, one of their rows has to go elsewhere.
fn place(
    rows: &[Vec<&Candidate>],
    row: usize,
    held: &mut BTreeMap<NodeId, Vec<usize>>,
    tried: &mut BTreeSet<NodeId>,
) -> bool {
    for c in &rows[row] {
        if !tried.insert(c.node) {
            continue;
        }
        let on = held.entry(c.node).or_default().clone();
        if on.len() < c.segments_max.map_or(usize::MAX, |max| max as usize) {
            held.entry(c.node).or_default().push(row);
            return true;
        }
        for other in on {
            if place(rows, other, held, tried) {
                let on = held.entry(c.node).or_default();
                on.retain(|known| *known != other);
                on.push(row);
                return true;
            }
        }
    }
    false
}

fn with_limits(view: impl Strategy<Value = BalanceView>) -> impl Strategy<Value = BalanceView> {
    (view, collection::vec(prop::option::weighted(0.7, 0_u32..=5), 4)).prop_map(|(mut view, limits)| {
        view.nodes.iter_mut().zip(limits).for_each(|(c, max)| c.segments_max = max);
        view
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn no_node_gets_more_than_it_takes_and_as_many_segments_as_possible_have_an_owner(
        view in with_limits(any_view(4, 3, 4)),
    ) {
        let (settled, _) = settled(view);
        let owned: u32 = owned(&settled).values().sum();
        prop_assert!(owned as usize >= ownable(&settled), "{owned} of {}: {settled:?}", ownable(&settled));
        for unowned in unowned_segments(&settled) {
            let expected = [UnownedReason::AllFull, UnownedReason::NoCapableNode, UnownedReason::AllLeaving];
            prop_assert!(expected.contains(&unowned.reason), "{unowned:?}");
        }
    }

    #[test]
    fn with_cooldowns_and_pins_a_second_plan_moves_nothing_either(view in with_limits(with_cooldowns_and_pins(4))) {
        let mut view = view;
        let settled = (0..20).any(|_| {
            let next = arrived(&after(&view, &plan(&view)));
            core::mem::replace(&mut view, next.clone()) == next
        });
        prop_assert!(settled, "{view:?}");
        for unowned in unowned_segments(&view) {
            let table = view.processors.iter().find(|table| table.processor == unowned.processor).unwrap();
            let may_have = |c: &&Candidate| !table.claims[&unowned.segment].is_in_cooldown(c.node, view.now);
            prop_assert_eq!(eligible(&view, table).filter(may_have).find(|c| has_room(&view, c)), None, "{:?}", unowned);
        }
    }

    #[test]
    fn what_full_nodes_leave_is_shared_evenly(
        limits in collection::vec(prop::option::weighted(0.6, 0_u32..=20), 2..=5),
        segments in collection::vec(1_usize..=24, 1..=4),
        joined in 1_u64..=5,
    ) {
        let candidate = |(max, id): (&Option<u32>, u64)| Candidate { segments_max: *max, ..node(id, 1) };
        let nodes: Vec<Candidate> = limits.iter().zip(1..).map(candidate).collect();
        let all: Vec<u64> = nodes.iter().map(|c| c.node.0).collect();
        let tables = segments.iter().zip(0..).map(|(count, id)| claims_of(id, &all, vec![claim(None); *count]));
        let view = BalanceView { now: Timestamp(0), nodes: nodes.clone(), processors: tables.collect() };
        // Some nodes come later.
        let first = BalanceView { nodes: nodes.iter().filter(|c| c.node.0 <= joined).copied().collect(), ..view };
        let (first, _) = settled(first);
        let (settled, moves) = settled(BalanceView { nodes: nodes.clone(), ..first.clone() });
        let gained = |(before, after): (&ProcessorClaims, &ProcessorClaims)| -> i128 {
            let (before, after) = (counts(&settled, before), counts(&settled, after));
            after.iter().map(|(node, count)| (count - before[node]).max(0)).sum()
        };
        let fewest: i128 = first.processors.iter().zip(&settled.processors).map(gained).sum();
        let all_had_owners = unowned_segments(&first).is_empty();
        prop_assert!(!all_had_owners || moves as i128 == fewest, "{moves} moves, {fewest} would do");
        let free: Vec<NodeId> = nodes.iter().filter(|c| has_room(&settled, c)).map(|c| c.node).collect();
        let spread = |counts: Vec<i128>| counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0);
        for table in &settled.processors {
            let counts = counts(&settled, table);
            prop_assert!(spread(free.iter().map(|node| counts[node]).collect()) <= 1, "{counts:?} {limits:?}");
        }
        let owned = owned(&settled);
        let totals = free.iter().map(|node| owned.get(node).copied().unwrap_or(0).into());
        prop_assert!(spread(totals.collect()) <= 1, "{owned:?} {limits:?}");
    }
}

#[test]
fn a_node_that_joins_gets_as_many_as_it_takes_and_nothing_else_moves() {
    let claims = (0..48).map(|id| claim(Some(id % 2 + 1))).collect();
    let nodes = vec![node(1, 1), node(2, 1), limited(3, 4)];
    let view = BalanceView { now: Timestamp(0), nodes, processors: vec![claims_of(0, &[1, 2, 3], claims)] };
    let (settled, moves) = settled(view);
    assert_eq!((moves, owned(&settled)), (4, [(NodeId(1), 22), (NodeId(2), 22), (NodeId(3), 4)].into()));
}

#[test]
fn a_full_cluster_keeps_what_runs_and_says_why_the_rest_does_not() {
    let running = claims_of(0, &[1, 2], (0..8).map(|id| claim(Some(id % 2 + 1))).collect());
    let new = claims_of(1, &[1, 2], vec![claim(None); 3]);
    let view = |max| BalanceView {
        now: Timestamp(0),
        nodes: vec![limited(1, 4), limited(2, max)],
        processors: vec![running.clone(), new.clone()],
    };
    assert_eq!(plan(&view(4)), []);
    let unowned = unowned_segments(&view(4));
    assert_eq!(unowned.iter().map(|unowned| unowned.reason).collect::<Vec<_>>(), [UnownedReason::AllFull; 3]);
    assert_eq!(plan(&view(5)).len(), 1, "one more has room");
}

#[test]
fn a_surplus_moves_away_if_others_can_take_it() {
    let claims = vec![claim(Some(1)); 6];
    let view = |other| BalanceView {
        now: Timestamp(0),
        nodes: vec![limited(1, 2), limited(2, other)],
        processors: vec![claims_of(0, &[1, 2], claims.clone())],
    };
    assert_eq!(owned(&settled(view(10)).0), [(NodeId(1), 2), (NodeId(2), 4)].into());
    assert_eq!(owned(&settled(view(1)).0), [(NodeId(1), 5), (NodeId(2), 1)].into());
}

#[test]
fn pinned_segments_count_and_go_to_their_node_in_any_case() {
    let mut claims = vec![claim(Some(1)), claim(Some(1)), claim(Some(2)), claim(Some(2))];
    let pin = |claim: &mut Claim| claim.pin = Some(Box::new(Pin { node: NodeId(1), reason: None }));
    pin(&mut claims[2]);
    let view = |claims: Vec<Claim>| BalanceView {
        now: Timestamp(0),
        nodes: vec![limited(1, 2), node(2, 1)],
        processors: vec![claims_of(0, &[1, 2], claims)],
    };
    let to_pinned = Move { processor: ProcessorId(0), segment: SegmentId(2), to: NodeId(1) };
    let moves = plan(&view(claims.clone()));
    assert!(moves.contains(&to_pinned) && moves.len() == 2, "one of its others leaves: {moves:?}");
    claims[..3].iter_mut().for_each(pin);
    assert_eq!(plan(&view(claims)), [to_pinned]);
}

#[test]
fn p7_workers_of_one_processor_do_not_use_up_the_limit_of_their_node() {
    let remote = ProcessorClaims {
        instances: [(NodeId(1), vec![0; 10])].into(),
        ..claims_of(1, &[1], vec![Claim::default(); 4])
    };
    let processors = vec![remote, claims_of(2, &[1, 2, 3], vec![Claim::default(); 30])];
    let node = |id| Candidate { node: NodeId(id), weight: 1, draining: false, segments_max: (id == 1).then_some(20) };
    let moves = plan(&BalanceView { nodes: (1..=3).map(node).collect(), processors, ..BalanceView::default() });
    assert_eq!(moves.iter().filter(|it| it.to == NodeId(1)).count(), 14);
}

#[test]
fn a_move_by_load_does_not_override_the_limit_of_a_node() {
    let claims = (0..4).map(|segment| (SegmentId(segment), claim(Some(1)))).collect();
    let table = ProcessorClaims { capable: [NodeId(1), NodeId(2)].into(), claims, ..ProcessorClaims::default() };
    let placed = [(table.processor, (0..4).map(|segment| (SegmentId(segment), NodeId(2))).collect())].into();
    let mut view = BalanceView { now: Timestamp(0), nodes: vec![node(1, 1), limited(2, 1)], processors: vec![table] };
    view.place(&placed);
    assert_eq!(plan(&view).len(), 1);
}
