//! The conformance suite, and what a store in MongoDB does beyond it.

use std::sync::Arc;

use evener::{
    ContextId, Criteria, Position, RawEvent, Revision, codes,
    stores::{EventStore, InContext, Read},
};
use evener_core::{common::Timestamp, events::DataKind};
use evener_mongodb::MongoStore;
use futures::future::join_all;
use mongodb::{
    Database,
    bson::{Document, doc},
};

use crate::mongodb::{Mongo, conformance, event, open, request};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB"]
async fn a_replica_set_conforms() {
    let servers = Mongo::replica_set(1).await;
    // Both create the collections.
    let (store, other) = tokio::join!(open(&servers, "shop"), open(&servers, "shop"));
    let database = servers.database("shop").await;
    let context = |name| Arc::new(InContext::new(store.clone(), name));
    conformance::check(Arc::new(store.clone())).await;
    conformance::check_snapshots(context("accounts")).await;
    let other = Arc::new(InContext::new(other, "names"));
    conformance::of_concurrent_appends_on_one_condition_one_is_stored([context("names"), other]).await;
    an_append_within_a_transaction_is_stored_if_that_commits(&store, &database).await;
    names_that_look_like_operators_are_text(&*context("text")).await;
    pages_are_bounded_by_bytes_and_by_time(&*context("large")).await;
    no_query_scans_a_long_history(&*context("long"), &database).await;
    a_validator_refuses_only_its_own_append(&store, &database).await;
}

async fn an_append_within_a_transaction_is_stored_if_that_commits(store: &MongoStore, database: &Database) {
    let head = async || store.head(ContextId::DEFAULT).await.unwrap();
    let (first, mut session) = (head().await, database.client().start_session().await.unwrap());
    let within = |kind| request([event("within", kind)]);
    assert!(store.append_within(&mut session, within("t")).await.unwrap_err().is(&codes::USAGE));
    for commits in [false, true] {
        session.start_transaction().await.unwrap();
        assert_eq!(store.append_within(&mut session, within("t")).await.unwrap().first, first);
        assert!(store.append_within(&mut session, within("u")).await.unwrap_err().is(&codes::OTHER_CONTENT));
        assert_eq!(head().await, first);
        if commits { session.commit_transaction().await } else { session.abort_transaction().await }.unwrap();
    }
    assert_eq!(head().await, first.next());

    session.start_transaction().await.unwrap();
    database.collection::<Document>("evener_store").find_one(doc! {}).session(&mut session).await.unwrap();
    store.append(request([event("meanwhile", "t")])).await.unwrap();
    assert!(store.append_within(&mut session, request([event("late", "t")])).await.unwrap_err().may_repeat());
}

async fn names_that_look_like_operators_are_text(store: &dyn EventStore) {
    for name in ["$stream", "$$NOW", "a.b", "/.*/", r#"{"$ne":1}"#] {
        let named = RawEvent { stream: Some(name.into()), tags: vec![name.into()], ..event(name, name) };
        store.append(request([named.clone()])).await.unwrap();
        let stream = named.stream.clone();
        for (stream, criteria) in
            [(stream, Criteria::ANY), (None, Criteria::tags([name])), (None, Criteria::types([name]))]
        {
            let found = store.read(Read { stream, criteria, ..Read::default() }).await.unwrap().events;
            assert_eq!((found.len(), &found[0].event, found[0].revision), (1, &named, Some(Revision(0))));
        }
    }
}

async fn pages_are_bounded_by_bytes_and_by_time(store: &dyn EventStore) {
    for nth in 0..10 {
        let large = RawEvent { data_kind: DataKind::Binary, data: vec![nth; 990_000], ..event(&nth.to_string(), "t") };
        store.append(request([large])).await.unwrap();
    }
    let page = store.read(Read::default()).await.unwrap();
    assert_eq!((page.events.len(), page.next, page.end), (9, Position(9), false));
    let since = page.events[4].recorded;
    let during = Read { since: Some(since), until: Some(Timestamp(since.0 + 1)), ..Read::default() };
    assert!(store.read(during).await.unwrap().events.iter().eq(page.events.iter().filter(|one| one.recorded == since)));
}

async fn no_query_scans_a_long_history(store: &dyn EventStore, database: &Database) {
    let of = |id: &str, kind, stream: &str| RawEvent {
        stream: Some(stream.into()),
        tags: vec!["all".into(), id.into()],
        ..event(id, kind)
    };
    let history =
        request((0..4_200).map(|nth| of(&format!("n{nth}"), "common", ["a", "b"][nth % 2])).collect::<Vec<_>>());
    for repeated in [false, true] {
        assert_eq!(store.append(history.clone()).await.unwrap().repeated, repeated);
    }
    database.run_command(doc! { "profile": 2 }).await.unwrap();
    store.append(request([of("x", "rare", "a"), of("y", "rare", "b"), of("z", "rare", "c")])).await.unwrap();
    let many_types = Criteria::types((0..250).map(|nth| format!("t{nth}")).chain(["common".into()]));
    for (stream, criteria, position, revision) in [
        (None, Criteria::types(["rare"]), 4_200, 2_100),
        (None, Criteria::tags(["all", "y"]), 4_201, 2_100),
        (Some("c".into()), Criteria::tags(["all"]), 4_202, 0),
        (None, many_types, 0, 0),
    ] {
        let found = store.read(Read { stream, criteria, limit: Some(1), ..Read::default() }).await.unwrap().events;
        assert_eq!((found[0].position.0, found[0].revision), (position, Some(Revision(revision))));
    }
    database.run_command(doc! { "profile": 0 }).await.unwrap();
    let queries = database.collection::<Document>("system.profile");
    for examined in ["keysExamined", "docsExamined"] {
        let worst = queries.find_one(doc! { "ns": "shop.evener_events" }).sort(doc! { examined: -1 }).await;
        let worst = worst.unwrap().unwrap();
        assert!(worst.get_i32(examined).unwrap() < 300, "{worst}");
    }
}

async fn a_validator_refuses_only_its_own_append(store: &MongoStore, database: &Database) {
    let validator = doc! { "collMod": "evener_events", "validator": { "type": { "$ne": "banned" } } };
    database.run_command(validator).await.unwrap();
    let answers = join_all(["one", "banned", "two"].map(|kind| store.append(request([event(kind, kind)])))).await;
    let [Ok(one), Err(banned), Ok(two)] = &answers[..] else { panic!("{answers:?}") };
    assert!(banned.is(&codes::BAD_EVENT) && one.next == two.first, "{answers:?}");
}
