//! Short appends that are checked and proposed together keep the promises of all appends.

use evener_core::{
    command::{Change, Operate},
    common::Limits,
    events::append::{Appended, Condition, Refusal},
};
use uuid::Builder;

use super::*;
use crate::propose::short_appends::QueuedAppend;

/// Returns an append of events as a node makes them: their ids are derived from given ones.
fn short(ids: impl IntoIterator<Item = u128>) -> Request {
    let derived = |id: u128| Builder::from_sha1_bytes(id.to_be_bytes()).into_uuid();
    let event = |id| Event { id: derived(id), given_id: Some(id.to_string()), ..event(id).events.remove(0) };
    Request { events: ids.into_iter().map(event).collect(), ..Request::default() }
}

fn queue(node: &Cluster, requests: &[Request]) -> Vec<QueuedAppend> {
    requests.iter().map(|request| node.short_appends.push(request).unwrap()).collect()
}

async fn finish(node: &Cluster, queued: Vec<QueuedAppend>) -> Vec<Result<Appended, Error>> {
    let finish = async |queued: QueuedAppend| match queued.await {
        Ok(appended) => Ok(appended),
        Err(unfinished) => node.finish_append(&unfinished).await,
    };
    join_all(queued.into_iter().map(finish)).await
}

async fn append_all(node: &Cluster, requests: &[Request]) -> Vec<Result<Appended, Error>> {
    finish(node, queue(node, requests)).await
}

fn stored_at(node: &Cluster, position: Position) -> Event {
    node.events().get(ContextId::DEFAULT, position).unwrap().unwrap().event
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p2_each_append_of_a_batch_gets_its_own_positions_in_one_entry() {
    // The filter of an index file may report a new id, whose append then has an entry of its own.
    let cluster = TestCluster::configured(90, 3, |config| config.checkpoint.index_events = usize::MAX).await;
    for (nth, node) in &cluster.nodes {
        let first = 1_000 * u128::from(*nth);
        // The first batch after the limits were set is checked again, append by append.
        append_all(node, &[short([first + 999])]).await.remove(0).unwrap();
        cluster.same().await;
        let requests: Vec<_> = (0..50).map(|nth| short((0..=nth % 3).map(|id| first + 3 * nth + id))).collect();
        let before = node.status().applied;
        let answers = join_all(queue(node, &requests)).await;
        cluster.same().await;
        assert_eq!(node.status().applied, before.next());
        for (request, appended) in requests.iter().zip(answers.into_iter().map(Result::unwrap)) {
            let stored = (appended.first.0..appended.next.0).map(|at| stored_at(node, Position(at)));
            assert_eq!(stored.collect::<Vec<_>>(), request.events);
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p3_repeated_and_forged_ids_in_a_batch_are_found_however_old_they_are() {
    let cluster = TestCluster::bootstrapped(91, 3).await;
    let node = &cluster.nodes[&2];
    // Most of them are in files of the index afterwards.
    for id in 0..100 {
        append_all(node, &[short([id])]).await.remove(0).unwrap();
    }
    cluster.same().await;
    let forged = |id| Request { events: vec![Event { key_id: 1, ..short([id]).events.remove(0) }], ..short([]) };
    let requests = [
        short([0]),
        short([200]),
        short([99]),
        short([200]),
        short([201, 1, 202]),
        forged(2),
        forged(200),
        short([203]),
    ];
    let answers = append_all(node, &requests).await.into_iter().map(|answer| match answer {
        Ok(appended) => Some((appended.first.0, appended.repeated)),
        Err(error) if matches!(error.refusal.as_deref(), Some(Refusal::Duplicate { .. })) => None,
        Err(error) => panic!("{error}"),
    });
    let (new, again) = (|at| Some((at, false)), |at| Some((at, true)));
    assert_eq!(answers.collect::<Vec<_>>(), [again(0), new(100), again(99), again(100), None, None, None, new(101)]);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p3_an_event_that_was_stored_under_its_bare_id_is_found_from_a_batch() {
    for bare in [Uuid::from_u128(7), short([7]).events[0].id] {
        let cluster = TestCluster::bootstrapped(92, 1).await;
        let (node, mut request) = (&cluster.nodes[&1], short([1]));
        request.events[0].given_id = Some(bare.to_string());
        let stored = Event { id: bare, given_id: None, ..request.events[0].clone() };
        node.append(&Request { events: vec![stored], ..short([]) }).await.unwrap();
        let answers = append_all(node, &[short([2]), request, short([3])]).await.into_iter().map(Result::unwrap);
        assert!(answers.map(|appended| appended.repeated).eq([false, true, false]), "{bare}");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p3_batches_are_stored_once_if_the_leader_is_killed_at_any_moment() {
    for micros in (0..3_000).step_by(250) {
        let mut cluster = TestCluster::bootstrapped(93, 3).await;
        let leader = cluster.leader().unwrap();
        let (node, requests) = (cluster.nodes[&(1 + leader % 3)].clone(), [1, 2, 3].map(|id| short([id])));
        let queued = queue(&node, &requests);
        pass(Duration::from_micros(micros)).await;
        cluster.kill(leader).await;
        let answers = finish(&node, queued).await;
        node.barrier().await.unwrap();
        assert_eq!(node.status().head, Position(3));
        for (request, answer) in requests.iter().zip(answers) {
            assert_eq!(stored_at(&node, answer.unwrap().first), request.events[0]);
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_node_that_stops_reports_which_short_appends_may_be_stored() {
    let mut cluster = TestCluster::bootstrapped(94, 3).await;
    let leader = cluster.leader().unwrap();
    let node = cluster.nodes[&leader].clone();
    for other in [1 + leader % 3, 1 + (leader + 1) % 3] {
        cluster.kill(other).await;
    }
    let sent = queue(&node, &[short([1])]);
    pass(Duration::from_millis(1)).await;
    let waiting = queue(&node, &[short([2])]);
    node.stop.cancel();
    cluster.kill(leader).await;
    assert_eq!(finish(&node, sent).await.remove(0).unwrap_err().class, Class::Unknown);
    assert_ne!(finish(&node, waiting).await.remove(0).unwrap_err().class, Class::Unknown);
    assert!(node.short_appends.push(&short([3])).is_none());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_a_limit_applies_to_short_appends_as_soon_as_it_is_set() {
    let cluster = TestCluster::bootstrapped(95, 1).await;
    let (node, request) = (&cluster.nodes[&1], short([1, 2, 3]));
    let change = Change::SetLimits(Limits { append_events_max: 2, ..Limits::DEFAULT });
    let operate = Operate { operation: Uuid::from_u128(1), principal: None, reason: None, change };
    node.propose(Command::Operate(operate)).await.unwrap();
    let error = append_all(node, std::slice::from_ref(&request)).await.remove(0).unwrap_err();
    assert!(matches!(error.refusal.as_deref(), Some(Refusal::Limit(_))), "{error}");
    assert!(node.short_appends.push(&request).is_none(), "the queue knows the limit now");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_the_queue_of_short_appends_is_bounded_and_takes_no_others() {
    let cluster = TestCluster::bootstrapped(96, 1).await;
    let (node, mut long) = (&cluster.nodes[&1], short([1]));
    long.events[0].data = vec![0; 9 << 10];
    let guarded = Request { conditions: vec![Condition::default()], ..short([1]) };
    for other in [guarded, long, short([]), short(0..9), short([1, 1])] {
        assert!(node.short_appends.push(&other).is_none(), "{other:?}");
    }
    let taken = (0..100_000).take_while(|id| node.short_appends.push(&short([*id])).is_some()).count();
    assert_eq!(taken, 2_048);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p3_a_long_append_whose_request_was_dropped_is_finished_like_any_other() {
    let cluster = TestCluster::bootstrapped(97, 3).await;
    let node = &cluster.nodes[&2];
    let guarded = Request { conditions: vec![Condition::default()], ..short(50..70) };
    // The second and the third one pass their checks before the first one is stored.
    let requests = [short(0..20), short(0..20), short(10..30), short(30..50), guarded];
    let answers = join_all(requests.iter().map(async |request| match node.start_append(request).await {
        Ok(appended) => Some((appended.first.0, appended.repeated)),
        Err(unfinished) => {
            assert_eq!(unfinished.request, *request);
            node.finish_append(&unfinished).await.ok().map(|appended| (appended.first.0, appended.repeated))
        }
    }));
    assert_eq!(answers.await, [Some((0, false)), Some((0, true)), None, Some((20, false)), None]);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn more_large_entries_than_small_ones_are_in_flight() {
    for (bytes, entries) in [(100, 4), (140 << 10, 7)] {
        let cluster = TestCluster::bootstrapped(99, 3).await;
        pass(Duration::from_secs(1)).await;
        assert_eq!(cluster.leader(), Some(1));
        cluster.net.partition(&["n1"], &["n2", "n3"]);
        let before = cluster.nodes[&1].status().last.unwrap();
        for id in 0..12 {
            let (node, mut request) = (cluster.nodes[&1].clone(), event(id));
            request.events[0].data = vec![7; bytes];
            tokio::spawn(async move { node.append(&request).await });
            pass(Duration::from_millis(2)).await;
        }
        assert_eq!(cluster.nodes[&1].status().last.unwrap().0 - before.0, entries);
    }
}
