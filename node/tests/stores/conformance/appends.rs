//! Checks of appends without conditions.

use evener::{
    ContextId, Position, RawEvent, Revision, codes,
    stores::{EventStore, Read, append::Request},
};
use evener_core::events::{DataKind, tracking::Tracking};

use super::{event, request};
use super::{head, read_all};

pub(super) async fn an_append_is_stored_completely_and_read_as_it_was_given(store: &dyn EventStore) {
    let first = head(store).await;
    let full = RawEvent {
        stream: Some("Konto 'ä' \\ \"7\"".into()),
        key: Some("k".into()),
        tags: vec!["tenant=a,b".into(), "{x}".into(), "NULL".into()],
        time: Some("2026-01-31T08:00:00+01:00".into()),
        content_type: Some("application/json".into()),
        schema: Some("urn:x".into()),
        extensions: vec![("level".into(), "3".into()), ("trace".into(), "\"a b\"".into())],
        data_kind: DataKind::Json,
        data: br#"{"b":1.50, "a":"\u0000\\ \ud83d\ude00", "a":[]}"#.to_vec(),
        ..event("full", "a.full")
    };
    let binary = RawEvent { data_kind: DataKind::Binary, data: vec![0, 255, 10, 0], ..event("binary", "a.binary") };
    let again = RawEvent { stream: full.stream.clone(), ..event("again", "a.again") };
    let events = vec![full, binary, again];
    let appended = store.append(request(events.clone())).await.unwrap();
    assert_eq!((appended.first, appended.next.0, appended.repeated), (first, first.0 + 3, false));
    assert_eq!(head(store).await, appended.next);

    let read = read_all(store, Read { from: first, ..Read::default() }).await;
    assert_eq!((read.next, read.marker, read.to), (appended.next, appended.next, appended.next));
    let places: Vec<_> = read.events.iter().map(|stored| (stored.position.0 - first.0, stored.revision)).collect();
    assert_eq!(places, [(0, Some(Revision(0))), (1, None), (2, Some(Revision(1)))]);
    assert!(read.events.iter().all(|stored| stored.recorded == read.events[0].recorded && stored.recorded.0 > 0));
    let found: Vec<_> = read.events.into_iter().map(|stored| stored.event).collect();
    assert_eq!(found, events);
}

pub(super) async fn a_repeated_append_gets_the_first_answer(store: &dyn EventStore) {
    let events = [event("repeated-1", "r"), event("repeated-2", "r")];
    // A condition that holds the first time, and never again.
    let never = evener::stores::append::Condition {
        criteria: evener::Criteria(vec![evener::Criterion { types: vec!["r".into()], tags: Vec::new() }]),
        marker: Position(0),
    };
    let conditional = Request { conditions: vec![never], ..request(events.clone()) };
    let first = store.append(conditional.clone()).await.unwrap();
    store.append(request([event("in-between", "x")])).await.unwrap();
    let before = head(store).await;
    for repetition in [conditional, request(events.clone())] {
        let again = store.append(repetition).await.unwrap();
        assert_eq!((again.first, again.next, again.repeated), (first.first, first.next, true));
    }
    assert_eq!(head(store).await, before);
}

pub(super) async fn an_id_belongs_to_one_event(store: &dyn EventStore) {
    let known = store.append(request([event("known", "i")])).await.unwrap().first;
    let before = head(store).await;
    let partly = store.append(request([event("known", "i"), event("unknown", "i")])).await.unwrap_err();
    assert!(partly.is(&codes::PARTLY_STORED), "{partly}");
    let stored = &partly.conflict.as_ref().unwrap().stored;
    assert_eq!((stored.len(), stored[0].position, stored[0].is(&event("known", "i"))), (1, known.0, true));
    let other = store.append(request([event("known", "other")])).await.unwrap_err();
    assert!(other.is(&codes::OTHER_CONTENT), "{other}");
    assert_eq!(other.conflict.as_ref().unwrap().other[0].position, known.0);
    let twice = store.append(request([event("twice", "i"), event("twice", "i")])).await.unwrap_err();
    assert!(twice.is(&codes::INVALID_APPEND), "{twice}");
    // The same id of another producer is another event.
    let elsewhere = RawEvent { source: "/other".into(), ..event("known", "i") };
    let elsewhere = RawEvent { id: evener::cloudevent::derived_id("/other", "known"), ..elsewhere };
    assert_eq!(store.append(request([elsewhere])).await.unwrap().first, before);
}

pub(super) async fn an_append_must_be_valid(store: &dyn EventStore) {
    let before = head(store).await;
    let empty = store.append(request([])).await.unwrap();
    assert_eq!((empty.first, empty.next, empty.repeated), (before, before, false));
    let condition = evener::stores::append::Condition { criteria: evener::Criteria::ANY, marker: before };
    let guarded = Request { conditions: vec![condition], ..request([]) };
    assert!(store.append(guarded).await.unwrap_err().is(&codes::INVALID_APPEND));
    assert!(!store.append(request([event("no type", "")])).await.unwrap_err().may_repeat());
    let long = RawEvent { tags: vec!["x".repeat(10_000)], ..event("long", "t") };
    assert!(store.append(request([long])).await.unwrap_err().is(&codes::LIMIT));
    assert_eq!(head(store).await, before);
}

pub(super) async fn the_position_of_a_source_only_grows(store: &dyn EventStore) {
    let recorded = || store.tracked(ContextId::DEFAULT, "queue".into());
    let at = |position, id: &str| {
        let tracking = Some(Tracking { source: "queue".into(), position });
        Request { tracking, ..request([event(id, "q")]) }
    };
    assert_eq!(recorded().await.unwrap(), None);
    store.append(at(5, "q5")).await.unwrap();
    let before = head(store).await;
    assert!(store.append(at(5, "q5 again")).await.unwrap_err().is(&codes::TRACKED));
    assert!(store.append(at(5, "q5")).await.unwrap().repeated);
    assert_eq!((head(store).await, recorded().await.unwrap()), (before, Some(5)));
    store.append(at(9, "q9")).await.unwrap();
    assert_eq!(recorded().await.unwrap(), Some(9));
    // The source's event has resulted in none.
    let (alone, before) = (Request { events: Vec::new(), ..at(12, "none") }, head(store).await);
    assert_eq!(store.append(alone.clone()).await.unwrap().next, before);
    assert!(store.append(alone).await.unwrap_err().is(&codes::TRACKED));
    assert_eq!((head(store).await, recorded().await.unwrap()), (before, Some(12)));
}
