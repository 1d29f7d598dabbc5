//! Copies, filters and sequences of stores.

use evener::{
    Criteria, Node, Position, RawEvent, Revision, codes,
    stores::{
        EventStore, FilteringStore, InContext, PostgresStore, Read, SequenceStore, Source, append::Condition,
        append::Request, copy, follow, follow_all,
    },
};
use sqlx::PgPool;

use crate::{event, postgres::Postgres, request};

async fn ephemeral() -> Node {
    Node::ephemeral().start().await.unwrap()
}

/// Waits until a context has this number of events.
async fn wait_for(node: &Node, context: &str, count: usize) {
    let mut tail = node.tail(Position(0)).context(context);
    for _ in 0..count {
        tail.next().await.unwrap();
    }
}

fn events(range: std::ops::Range<usize>) -> Vec<RawEvent> {
    let of = |nth| RawEvent { stream: Some(format!("s{}", nth % 3)), ..event(&format!("e{nth}"), "copied") };
    range.map(of).collect()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn events_are_copied_between_a_node_and_a_database_and_a_repetition_is_harmless() {
    let server = Postgres::start();
    let database = PostgresStore::new(&PgPool::connect(&server.url()).await.unwrap()).await.unwrap();
    let (node, back) = (ephemeral().await, ephemeral().await);
    EventStore::append(&node, request(events(0..900))).await.unwrap();
    // Some of them are there already.
    EventStore::append(&database, request(events(300..305))).await.unwrap();
    let copied = copy(&node, Read::default(), &database).await.unwrap();
    assert_eq!((copied.events, copied.new, copied.next), (900, 895, Position(900)));
    assert_eq!(copy(&node, Read::default(), &database).await.unwrap().new, 0);
    EventStore::append(&node, request(events(900..902))).await.unwrap();
    let rest = copy(&node, Read { from: copied.next, ..Read::default() }, &database).await.unwrap();
    assert_eq!((rest.events, rest.new), (2, 2));

    assert_eq!(copy(&database, Read::default(), &back).await.unwrap().new, 902);
    let [there, here] = [&Node::on(database), &back].map(|store| store.read(Criteria::ANY));
    let (there, here) = (there.await.unwrap().events, here.await.unwrap().events);
    assert!(there.iter().zip(&here).all(|(one, other)| one.event == other.event && one.revision == other.revision));
    let changed = request([RawEvent { kind: "changed".into(), ..event("e1", "") }]);
    let other = ephemeral().await;
    EventStore::append(&other, changed).await.unwrap();
    assert!(copy(&node, Read::default(), &other).await.unwrap_err().is(&codes::OTHER_CONTENT));
}

#[tokio::test]
async fn a_filter_keeps_events_out_and_checks_the_conditions_of_an_append_that_is_empty_then() {
    let inner = ephemeral().await;
    let store = FilteringStore::new(inner.clone(), |event| event.kind != "noise");
    let mixed = request([event("1", "noise"), event("2", "signal"), event("3", "noise")]);
    for repeated in [false, true] {
        let appended = EventStore::append(&store, mixed.clone()).await.unwrap();
        assert_eq!((appended.first, appended.next, appended.repeated), (Position(0), Position(1), repeated));
    }
    let noise = |marker| Request {
        conditions: vec![Condition { criteria: Criteria::ANY, marker: Position(marker) }],
        ..request([event("4", "noise")])
    };
    assert!(store.append(noise(0)).await.unwrap_err().is(&codes::CONDITION));
    assert_eq!(store.append(noise(1)).await.unwrap().next, Position(1));
    assert_eq!(inner.read(Criteria::ANY).await.unwrap().events.len(), 1);
}

#[tokio::test]
async fn a_sequence_of_stores_continues_the_old_one() {
    let (old, new) = (ephemeral().await, ephemeral().await);
    EventStore::append(&old, request(events(0..6))).await.unwrap();
    let both = SequenceStore::new(old.clone(), new.clone());
    // Ids hold over both.
    let repeated = both.append(request(events(2..4))).await.unwrap();
    assert_eq!((repeated.first, repeated.repeated), (Position(2), true));
    assert!(both.append(request(events(5..7))).await.unwrap_err().is(&codes::PARTLY_STORED));
    // So do conditions, ...
    let unless = |marker| Request {
        conditions: vec![Condition { criteria: Criteria::ANY, marker: Position(marker) }],
        ..request(events(6..8))
    };
    let error = both.append(unless(5)).await.unwrap_err();
    assert_eq!(error.conflict.unwrap().position, Some(5));
    assert_eq!(both.append(unless(6)).await.unwrap().first, Position(6));
    let error = both.append(Request { events: events(8..9), ..unless(6) }).await.unwrap_err();
    assert_eq!(error.conflict.unwrap().position, Some(7));
    // ... revisions, ...
    let handle = Node::on(both);
    let stream = handle.read(Criteria::ANY).stream("s0").await.unwrap();
    let places: Vec<_> = stream.events.iter().map(|stored| (stored.position.0, stored.revision.unwrap().0)).collect();
    assert_eq!(places, [(0, 0), (3, 1), (6, 2)]);
    let stale = handle.append_raw(events(9..10)).expecting_stream("s0", Revision(1)).await.unwrap_err();
    assert_eq!(stale.conflict.unwrap().revision, Some(2));
    handle.append_raw(events(9..10)).expecting_stream("s0", Revision(2)).await.unwrap();
    // ... and pages in both directions.
    for backwards in [false, true] {
        let reading = handle.read(Criteria::ANY).from(Position(4)).to(Position(8));
        let reading = if backwards { reading.backwards() } else { reading };
        let mut positions: Vec<u64> = reading.await.unwrap().events.iter().map(|stored| stored.position.0).collect();
        positions.sort_unstable();
        assert_eq!(positions, [4, 5, 6, 7]);
    }
    assert_eq!(new.read(Criteria::ANY).await.unwrap().events.len(), 3, "only new events are appended there");
    assert_eq!(old.read(Criteria::ANY).await.unwrap().events.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_store_is_followed_into_a_context_and_continued_where_that_ended() {
    let (there, here) = (ephemeral().await, ephemeral().await);
    here.context("berlin").create().await.unwrap();
    let berlin = InContext::new(here.clone(), "berlin");
    let copied = |count| wait_for(&here, "berlin", count);
    let mut added = 0;
    for until in [3, 5, 9] {
        EventStore::append(&there, request(events(added..until - 1))).await.unwrap();
        tokio::select! {
            ended = follow(&there, Read::default(), &berlin, "berlin") => panic!("{ended:?}"),
            () = async {
                copied(until - 1).await;
                EventStore::append(&there, request(events(until - 1..until))).await.unwrap();
                copied(until).await;
            } => {}
        }
        added = until;
        let recorded = berlin.tracked(Default::default(), "berlin".into()).await.unwrap();
        assert_eq!(recorded, Some(until as u64));
    }
    assert_eq!(here.read(Criteria::ANY).await.unwrap().events.len(), 0);
    assert_eq!(here.context("berlin").read(Criteria::ANY).await.unwrap().events.len(), 9);
    // Two at a time copy each event once.
    EventStore::append(&there, request(events(9..700))).await.unwrap();
    tokio::select! {
        ended = follow(&there, Read::default(), &berlin, "berlin") => panic!("{ended:?}"),
        ended = follow(&there, Read::default(), &berlin, "berlin") => panic!("{ended:?}"),
        () = copied(700) => {}
    }
    // An event that cannot be stored ends it.
    let changed = request([RawEvent { kind: "changed".into(), ..event("e700", "") }]);
    berlin.append(changed).await.unwrap();
    EventStore::append(&there, request(events(700..701))).await.unwrap();
    assert!(follow(&there, Read::default(), &berlin, "berlin").await.unwrap_err().is(&codes::OTHER_CONTENT));
    // A name that another store uses is not taken for this one's.
    let error = follow(&ephemeral().await, Read::default(), &berlin, "berlin").await.unwrap_err();
    assert!(error.message.contains("position 700") && error.message.contains("only 0 events"), "{error}");
    // Nor if that store has more events than were copied from this one.
    let other = ephemeral().await;
    let others = (0..800).map(|nth| event(&format!("other{nth}"), "copied")).collect::<Vec<_>>();
    EventStore::append(&other, request(others)).await.unwrap();
    let error = follow(&other, Read::default(), &berlin, "berlin").await.unwrap_err();
    assert!(error.message.contains("position 700") && error.message.contains("not in the other one"), "{error}");
    assert_eq!(here.context("berlin").read(Criteria::ANY).await.unwrap().events.len(), 701);
}

#[tokio::test(start_paused = true)]
async fn another_selection_under_the_same_name_omits_nothing() {
    let (there, here) = (ephemeral().await, ephemeral().await);
    let kinds = ["a", "b", "a", "c", "b", "a"];
    let events: Vec<_> = kinds.iter().enumerate().map(|(nth, kind)| event(&format!("e{nth}"), kind)).collect();
    EventStore::append(&there, request(events)).await.unwrap();
    for (kinds, count) in [(vec!["a"], 3), (vec!["a", "b"], 5), (vec!["b"], 5), (vec![], 6), (vec!["a"], 6)] {
        let criteria = if kinds.is_empty() { Criteria::ANY } else { Criteria::types(kinds) };
        let read = Read { criteria, ..Read::default() };
        tokio::select! {
            ended = follow(&there, read, &here, "there") => panic!("{ended:?}"),
            () = async {
                wait_for(&here, "default", count).await;
                tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            } => {}
        }
        assert_eq!(here.read(Criteria::ANY).await.unwrap().events.len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sequence_knows_the_positions_of_sources_in_an_old_store_without_events() {
    let (old, new) = (ephemeral().await, ephemeral().await);
    let at = |position| Some(evener_core::events::tracking::Tracking { source: "queue".into(), position });
    EventStore::append(&old, Request { tracking: at(10), ..Request::default() }).await.unwrap();
    new.context("new").create().await.unwrap();
    let both = SequenceStore::new(old, new);
    assert!(both.append(Request { tracking: at(5), ..request(events(0..1)) }).await.unwrap_err().is(&codes::TRACKED));
    InContext::new(both, "new").append(Request { tracking: at(5), ..Request::default() }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_copy_into_a_filter_continues_after_an_event_that_was_left_out() {
    let (there, here) = (ephemeral().await, ephemeral().await);
    let filtered = FilteringStore::new(here.clone(), |event| event.kind == "kept");
    for count in 1..=3 {
        let events = ["kept", "left out"].map(|kind| event(&format!("{kind} {count}"), kind));
        EventStore::append(&there, request(events)).await.unwrap();
        tokio::select! {
            ended = follow(&there, Read::default(), &filtered, "there") => panic!("{ended:?}"),
            () = wait_for(&here, "default", count) => {}
        }
    }
    let other = ephemeral().await;
    let events = (0..7).map(|nth| event(&format!("other {nth}"), if nth == 0 { "kept" } else { "left out" }));
    EventStore::append(&other, request(events.collect::<Vec<_>>())).await.unwrap();
    let error = follow(&other, Read::default(), &filtered, "there").await.unwrap_err();
    assert!(error.message.contains("is not in the other one"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn several_stores_are_followed_in_an_order_of_their_events() {
    let (berlin, paris, here) = (ephemeral().await, ephemeral().await, ephemeral().await);
    // The key of an event is its place in the order.
    let placed = |places: &[u32]| {
        let event =
            |place: &u32| RawEvent { key: Some(format!("{place:04}")), ..event(&format!("e{place}"), "placed") };
        request(places.iter().map(event).collect::<Vec<_>>())
    };
    EventStore::append(&berlin, placed(&[1, 4, 5, 9, 20])).await.unwrap();
    EventStore::append(&paris, placed(&[2, 3, 8, 10])).await.unwrap();
    let patience = std::time::Duration::from_secs(5);
    let copied = async |sources: &[(&str, &dyn EventStore)], count: usize| {
        let source = |&(name, store)| Source { name: String::from(name), store, read: Read::default() };
        let sources: Vec<Source<'_>> = sources.iter().map(source).collect();
        let begun = tokio::time::Instant::now();
        tokio::select! {
            ended = follow_all(&sources, &here, patience, |a, b| a.event.key.cmp(&b.event.key)) => panic!("{ended:?}"),
            () = wait_for(&here, "default", count) => {}
        }
        let events = here.read(Criteria::ANY).await.unwrap().events.into_iter();
        let places: Vec<u32> = events.map(|stored| stored.event.key.unwrap().parse().unwrap()).collect();
        (places, begun.elapsed())
    };
    let both: [(&str, &dyn EventStore); 2] = [("berlin", &berlin), ("paris", &paris)];
    let (places, time) = copied(&both, 8).await;
    assert!(places == [1, 2, 3, 4, 5, 8, 9, 10] && time < patience, "{places:?} after {time:?}");
    // 20 waits for a smaller one of the other store, but not for ever.
    let (places, time) = copied(&both, 9).await;
    assert!(places.ends_with(&[10, 20]) && time >= patience, "{places:?} after {time:?}");
    let source = || Source { name: "berlin".into(), store: &berlin, read: Read::default() };
    let twice = follow_all(&[source(), source()], &here, patience, |_, _| std::cmp::Ordering::Equal).await;
    assert!(twice.unwrap_err().message.contains("two sources are named"));
    // A backlog does not wait page by page for a source without events.
    let backlog = ephemeral().await;
    EventStore::append(&backlog, request(events(0..3_000))).await.unwrap();
    let into = ephemeral().await;
    let sources = [("quiet", &into), ("backlog", &backlog)].map(|(name, store)| Source {
        name: name.into(),
        store,
        read: Read { to: Some(Position(3_000)), ..Read::default() },
    });
    let begun = tokio::time::Instant::now();
    let elsewhere = ephemeral().await;
    tokio::select! {
        ended = follow_all(&sources, &elsewhere, patience, |_, _| std::cmp::Ordering::Equal) => panic!("{ended:?}"),
        () = wait_for(&elsewhere, "default", 3_000) => {}
    }
    assert!(begun.elapsed() < 2 * patience, "{:?}", begun.elapsed());
    // A source that cannot be reached holds up no event for longer.
    let lost = Node::connect("http://127.0.0.1:1").unwrap();
    EventStore::append(&berlin, placed(&[50])).await.unwrap();
    let (places, time) = copied(&[("lost", &lost), ("berlin", &berlin)], 10).await;
    assert!(places.ends_with(&[20, 50]) && time < 2 * patience, "{places:?} after {time:?}");
    // A source that is added begins with its first event; the others continue.
    let rome = ephemeral().await;
    EventStore::append(&rome, placed(&[7, 30])).await.unwrap();
    EventStore::append(&paris, placed(&[25, 40])).await.unwrap();
    let (places, _) = copied(&[("paris", &paris), ("rome", &rome)], 14).await;
    assert!(places.ends_with(&[50, 7, 25, 30, 40]), "{places:?}");
}
