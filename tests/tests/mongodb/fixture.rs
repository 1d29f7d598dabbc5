//! Stored documents stay readable. A fixture has the documents of each collection, and never changes.

use std::{env, fs};

use evener::{
    ContextId, RawEvent,
    node::sequence,
    prelude::*,
    stores::{EventStore, InContext, Read, append::Request},
};
use evener_core::events::{DataKind, tracking::Tracking};
use futures::TryStreamExt;
use mongodb::bson::{Document, doc};

use crate::mongodb::{
    Mongo, event, open,
    processors::{Ordered, assert_billed, bill, billing, caught_up, order},
    request,
    server::until,
};

fn full_append() -> Request {
    let [stream, key, time, content_type, schema] =
        ["s", "k", "2026-01-31T08:00:00Z", "image/png", "urn:x"].map(|text| Some(text.to_owned()));
    let (tags, extensions) = (vec!["a=b".into()], vec![("level".into(), "3".into())]);
    let full = RawEvent { stream, key, time, content_type, schema, tags, extensions, ..event("full", "t") };
    let tracking = Some(Tracking { source: "queue".into(), position: u64::MAX });
    Request { tracking, ..request([RawEvent { data_kind: DataKind::Binary, data: vec![0, 255], ..full }]) }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB"]
async fn a_store_of_version_1_continues() {
    let servers = Mongo::replica_set(1).await;
    if let Some(file) = env::var_os("EVENER_WRITE_FIXTURE") {
        fs::write(file, new_fixture(&servers).await.to_vec().unwrap()).unwrap();
    }
    // This creates the indexes.
    open(&servers, "old").await;
    let fixture = fs::File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/data/mongodb-1.bson")).unwrap();
    let database = servers.database("old").await;
    for (name, documents) in Document::from_reader(fixture).unwrap() {
        let collection = database.collection::<Document>(&name);
        collection.delete_many(doc! {}).await.unwrap();
        collection.insert_many(documents.as_array().unwrap().iter().flat_map(|one| one.as_document())).await.unwrap();
    }

    let store = open(&servers, "old").await;
    let other = InContext::new(store.clone(), "other");
    assert_eq!(other.read(Read::default()).await.unwrap().events[0].event, full_append().events[0]);
    assert!(other.append(full_append()).await.unwrap().repeated);
    assert_eq!(other.tracked(ContextId::DEFAULT, "queue".into()).await.unwrap(), Some(u64::MAX));
    let read = Node::on(store.clone()).snapshot("orders").read("count.v1").await.unwrap();
    assert_eq!((read.snapshot.unwrap().data, read.events.len()), (b"9".to_vec(), 1));
    let running = store.run(billing()).await.unwrap();
    assert_eq!(running.retry(sequence("7")).await.unwrap(), 1);
    until(async || running.dead_letters().await.unwrap().is_empty().then_some(())).await;
    order(&store, 1).await;
    caught_up(&running).await;
    assert_billed(&store, 2).await;
}

async fn new_fixture(servers: &Mongo) -> Document {
    async fn fragile(event: Ordered, emit: Emit) -> Result {
        if event.key == 7 { Err(Error::set_aside("no address")) } else { bill(event, emit).await }
    }
    let (store, database) = (open(servers, "new").await, servers.database("new").await);
    InContext::new(store.clone(), "other").append(full_append()).await.unwrap();
    order(&store, 0).await;
    Node::on(store.clone()).snapshot("orders").save("count.v1", Position(8), &9).await.unwrap();
    super::processors::has_dead_sequence(
        &store.lease(3.secs()).run(Processor::new("billing").on(fragile).segments(4)).await.unwrap(),
    )
    .await;
    let mut fixture = doc! {};
    for name in database.list_collection_names().await.unwrap() {
        let documents = database.collection::<Document>(&name).find(doc! {}).await.unwrap();
        fixture.insert(name, documents.try_collect::<Vec<_>>().await.unwrap());
    }
    fixture
}
