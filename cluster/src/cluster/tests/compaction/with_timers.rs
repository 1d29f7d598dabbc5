//! Where timers and the lists of names meet erasures and dropped stubs.

use evener_core::{
    command::{Emit, Handled, Outcome, RefusalReason},
    common::{Epoch, ProcessorId, SegmentId, SessionId},
    events::{
        context,
        timer::{Due, NewTimer, Seen, TimerChange},
    },
};
use evener_store::index::{Listed, Listing};

use super::*;

const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// Sets a timer whose event has its key as the stream, and that does not fire after an event with this tag.
async fn set(node: &Cluster, context: ContextId, key: &str, unless: &str) -> bool {
    let id = u128::from(context::of(key).0) + 1_000_000;
    let conditions = vec![Condition { criteria: Criteria::tags([unless]), marker: node.events().head(context) }];
    let event = in_stream(id, key).events.remove(0);
    let timer = NewTimer { due: Due::After(YEAR), event, conditions, expect: Vec::new() };
    let request = Request { context, request: Uuid::from_u128(id), ..Request::default() };
    !node.append_timed(&request, &[TimerChange::new(key.into(), Some(timer))]).await.unwrap().repeated
}

async fn erase(node: &Cluster, request: Erase) {
    let id = Uuid::from_u64_pair(9, node.status().applied.0);
    node.change_storage(StorageChange::Erase(Erase { id, ..request })).await.unwrap();
}

async fn fired(cluster: &TestCluster, keys: [&str; 2]) -> [usize; 2] {
    let node = &cluster.nodes[&1];
    node.advance_timers(2 * YEAR);
    cluster.until("the timers have ended", |_| node.state().timers.count() == 0).await;
    keys.map(|key| read(node, CLICKS, Some(key), false).iter().filter(|it| it.event.kind != DROPPED_TYPE).count())
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_conditions_of_a_timer_outlast_the_events_that_are_dropped() {
    let cluster = TestCluster::dropping(31, 1, local).await;
    set(&cluster.nodes[&1], CLICKS, "holds", "never").await;
    set(&cluster.nodes[&1], CLICKS, "fails", "t=41").await;
    cluster.cycles(4).await;
    assert!(cluster.nodes[&1].events().first(CLICKS) > Position(100));
    assert_eq!(fired(&cluster, ["holds", "fails"]).await, [1, 0]);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn an_erasure_as_of_a_mark_takes_a_timer_that_was_renewed_since() {
    let cluster = TestCluster::configured(32, 1, local).await;
    let (node, selector) = (&cluster.nodes[&1], Selector::Stream("erased".into()));
    node.append(&in_stream(1, "erased")).await.unwrap();
    set(node, CLICKS, "erased", "never").await;
    set(node, CLICKS, "kept", "never").await;
    let mark = node.prepare_erasure("default", selector.clone()).await.unwrap().target.plan().unwrap().mark;
    node.append(&in_stream(2, "other")).await.unwrap();
    pass(Duration::from_secs(1)).await;
    erase(node, node.prepare_erasure("default", Selector::Before(node.log_time())).await.unwrap()).await;
    assert!(node.state().timers.contexts[&CLICKS].renewed > LogIndex(0));
    erase(node, node.prepare_erasure_as_of("default", selector, Some(mark)).await.unwrap()).await;
    assert_eq!(fired(&cluster, ["erased", "kept"]).await, [1, 1], "the first is the stub of the earlier event");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p11_a_repetition_at_a_node_that_lags_does_not_store_an_erased_timer_again() {
    let cluster = TestCluster::configured(35, 3, local).await;
    let leader = cluster.leader().unwrap();
    let (node, lagging) = (&cluster.nodes[&leader], &cluster.nodes[&(leader % 3 + 1)]);
    lagging.append(&in_stream(1, "other")).await.unwrap();
    cluster.net.block(node.name(), lagging.name());
    let (request, event) = (in_stream(2, "erased"), in_stream(3, "erased").events.remove(0));
    let timer = NewTimer { due: Due::After(YEAR), event, conditions: Vec::new(), expect: Vec::new() };
    let changes = [TimerChange::new("key".into(), Some(timer))];
    node.append_timed(&request, &changes).await.unwrap();
    erase(node, node.prepare_erasure("default", Selector::Stream("erased".into())).await.unwrap()).await;
    let heal = async {
        pass(Duration::from_millis(50)).await;
        cluster.net.heal();
    };
    let (answer, ()) = tokio::join!(lagging.append_timed(&request, &changes), heal);
    assert!(answer.as_ref().map_or_else(|error| error.class == Class::Refused, |it| it.repeated), "{answer:?}");
    node.barrier().await.unwrap();
    assert_eq!(node.events().head(ContextId::TIMERS), Position(1));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_end_of_a_process_takes_only_the_timers_that_it_has_seen_whenever_the_leader_dies() {
    for round in 0..12 {
        let mut cluster = TestCluster::configured(100 + round, 3, local).await;
        let leader = cluster.leader().unwrap();
        let node = cluster.nodes[&(leader % 3 + 1)].clone();
        for key in ["ended", "replaced"] {
            set(&node, CLICKS, key, "never").await;
        }
        node.barrier().await.unwrap();
        let seen = ["ended", "replaced"].map(|key| {
            node.with_state(|state, as_of| Seen {
                key: key.into(),
                record: state.timers.get(CLICKS, key).unwrap().record,
                as_of,
            })
        });
        let kill = async {
            pass(Duration::from_millis(round)).await;
            cluster.kill(leader).await;
        };
        drop(tokio::join!(node.end_timers(CLICKS, seen.to_vec()), kill));
        cluster.revive(leader).await;
        cluster.settle().await;
        let event = in_stream(7, "replaced").events.remove(0);
        let timer = NewTimer { due: Due::After(YEAR), event, conditions: Vec::new(), expect: Vec::new() };
        let request = Request { context: CLICKS, request: Uuid::from_u128(7), ..Request::default() };
        node.append_timed(&request, &[TimerChange::new("replaced".into(), Some(timer))]).await.unwrap();
        // A handler whose outcome is unknown is called again.
        node.end_timers(CLICKS, seen.to_vec()).await.unwrap();
        cluster.settle().await;
        let pending = ["ended", "replaced"].map(|key| node.state().timers.get(CLICKS, key).is_some());
        assert_eq!(pending, [false, true], "round {round}");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p11_a_former_owner_stores_no_timer() {
    let cluster = TestCluster::configured(36, 1, local).await;
    let (node, event) = (&cluster.nodes[&1], in_stream(1, "erased").events.remove(0));
    let timer = NewTimer { due: Due::After(YEAR), event, conditions: Vec::new(), expect: Vec::new() };
    let (position, after, next) = (Position(0), Position(0), Position(1));
    let handled = Handled::InOrder { segment: SegmentId(0), epoch: Epoch(1), position, after, next };
    let (session, processor) = (SessionId(0), ProcessorId(0));
    let emit = Emit { node: node.me(), session, processor, handled, append: Default::default() };
    let outcomes = node.emit(CLICKS, vec![(emit, vec![TimerChange::new("key".into(), Some(timer))])]).await;
    assert_eq!(outcomes.unwrap(), [Outcome::Refused(RefusalReason::Fenced)]);
    assert_eq!(node.events().head(ContextId::TIMERS), Position(0));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_context_that_is_created_again_has_no_requests_and_no_names_of_the_deleted_one() {
    let cluster = TestCluster::configured(33, 1, local).await;
    let (node, context) = (&cluster.nodes[&1], context::of("tenant"));
    for (id, stream) in [(1, "first"), (2, "second")] {
        let change = Change::CreateContext("tenant".into());
        let create = Operate { operation: Uuid::from_u128(id), principal: None, reason: None, change };
        node.propose(Command::Operate(create)).await.unwrap();
        assert!(set(node, context, "key", "never").await);
        node.append(&Request { context, ..in_stream(id, stream) }).await.unwrap();
        let listing = Listing { context, listed: Listed::Streams, prefix: String::new(), after: None, limit: 9 };
        assert_eq!(node.list_names(&listing).await.unwrap(), [(stream.into(), 0)]);
        erase(node, node.prepare_erasure("tenant", Selector::Context).await.unwrap()).await;
        pass(Duration::from_secs(45)).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn the_lists_have_what_is_not_dropped_on_old_and_new_members() {
    let mut cluster = TestCluster::dropping(34, 1, local).await;
    cluster.cycles(3).await;
    cluster.join(2).await.unwrap();
    cluster.check_contents().await;
    let kept = read(&cluster.nodes[&1], CLICKS, None, false).into_iter().filter(|it| it.event.kind != DROPPED_TYPE);
    let kept: Vec<_> = kept.collect();
    let revisions = BTreeMap::from_iter(kept.iter().filter_map(|it| Some((it.event.stream.clone()?, it.revision?.0))));
    assert!(revisions.len() >= 10 && !revisions.contains_key("u40"));
    for node in cluster.nodes.values() {
        let mut all = Listing { context: CLICKS, listed: Listed::Streams, prefix: "".into(), after: None, limit: 999 };
        assert_eq!(node.list_names(&all).await.unwrap(), Vec::from_iter(revisions.clone()));
        all.listed = Listed::Types;
        let counts = node.list_names(&all).await.unwrap().into_iter().map(|(_, count)| count);
        assert_eq!(counts.sum::<u64>(), kept.len() as u64);
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn an_erasure_as_of_a_mark_spares_a_timer_that_was_set_since() {
    let cluster = TestCluster::configured(35, 1, local).await;
    let (node, selector) = (&cluster.nodes[&1], Selector::Tag("t=1".into()));
    let tagged = async |key: &str, id| {
        let event = Event { tags: vec!["t=1".into()], ..in_stream(id, key).events.remove(0) };
        let set = Some(NewTimer { due: Due::After(YEAR), event, conditions: Vec::new(), expect: Vec::new() });
        let request = Request { request: Uuid::from_u128(id), ..Request::default() };
        node.append_timed(&request, &[TimerChange::new(key.into(), set)]).await.unwrap();
    };
    tagged("before", 1).await;
    let mark = node.prepare_erasure("default", selector.clone()).await.unwrap().target.plan().unwrap().mark;
    tagged("after", 2).await;
    erase(node, node.prepare_erasure_as_of("default", selector, Some(mark)).await.unwrap()).await;
    assert_eq!(fired(&cluster, ["before", "after"]).await, [0, 1]);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn dropped_stubs_change_no_outcome_of_an_expected_revision_or_of_an_earlier_marker() {
    let cluster = TestCluster::dropping(37, 1, local).await;
    let (node, at) = (&cluster.nodes[&1], |revision| Expected::At(Revision(revision)));
    // A stream, what is expected of it, and its events before and after all of them are dropped.
    let cases = [
        ("idle", at(0), 1, 0),
        ("reached", at(2), 2, 1),
        ("again", at(0), 1, 1),
        ("gone", Expected::NoStream, 1, 0),
        ("tagged", Expected::Any, 1, 0),
    ];
    let mut ids = 2_000_000..;
    for (stream, _, before, _) in cases {
        for id in ids.by_ref().take(before) {
            node.append(&in_stream(id, stream)).await.unwrap();
        }
    }
    pass(Duration::from_millis(10)).await;
    let (time, first, paid) = (node.log_time(), node.events().head(CLICKS), format!("t={}", ids.start - 1));
    // So the records themselves do not expire with those events.
    pass(Duration::from_millis(10)).await;
    for ((stream, at, ..), id) in cases.into_iter().zip(&mut ids) {
        let unless = (stream == "tagged").then(|| Condition { criteria: Criteria::tags([&paid]), marker: Position(0) });
        let event = Event { kind: stream.into(), ..in_stream(id, "fired").events.remove(0) };
        let (conditions, expect) = (Vec::from_iter(unless), vec![Expect { stream: stream.into(), at }]);
        let set = TimerChange::new(stream.into(), Some(NewTimer { due: Due::After(YEAR), event, conditions, expect }));
        node.append_timed(&Request { request: Uuid::from_u128(id), ..Request::default() }, &[set]).await.unwrap();
    }
    cluster.compact_before(time, first).await;
    for ((stream, ..), id) in cases.into_iter().filter(|(.., after)| *after > 0).zip(ids) {
        node.append(&in_stream(id, stream)).await.unwrap();
    }
    fired(&cluster, ["", ""]).await;
    assert_eq!(
        Vec::from_iter(read(node, CLICKS, Some("fired"), false).into_iter().map(|it| it.event.kind)),
        ["idle", "reached"]
    );
}
