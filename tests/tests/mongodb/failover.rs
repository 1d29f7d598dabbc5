//! A replica set of three members that loses its primary or its majority.

use std::{cell::Cell, sync::Arc, time::Duration};

use evener::{
    ContextId, Node, Position,
    stores::{EventStore, InContext},
};
use mongodb::bson::{Document, doc};
use tokio::time::timeout;

use crate::mongodb::{
    Mongo, conformance, event, open,
    processors::{assert_billed, billing, caught_up, order},
    request,
    server::until,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB"]
async fn the_guarantees_hold_through_elections() {
    let mut servers = Mongo::replica_set(3).await;
    the_store_conforms_while_primaries_step_down(&servers).await;
    nothing_is_answered_or_read_before_a_majority_has_it(&servers).await;
    writers_tails_and_processors_outlive_a_killed_primary(&mut servers).await;
}

async fn the_store_conforms_while_primaries_step_down(servers: &Mongo) {
    let store = Arc::new(Node::on(InContext::new(open(servers, "shop").await, "conformance")));
    let step_downs = async {
        // These are reached in the checks of repeated appends, of conditions, and of concurrent appends.
        for head in [4, 12, 22] {
            until(async || (store.head(ContextId::DEFAULT).await.unwrap().0 >= head).then_some(())).await;
            servers.step_down().await;
        }
    };
    tokio::join!(conformance::check(store.clone()), step_downs);
}

async fn nothing_is_answered_or_read_before_a_majority_has_it(servers: &Mongo) {
    let weak = servers.url("shop") + "&w=1&readConcernLevel=local";
    let connect = async || InContext::new(crate::mongodb::MongoStore::connect(&weak).await.unwrap(), "majority");
    let (one, other) = (connect().await, connect().await);
    let events = servers.database("shop").await.collection::<Document>("evener_events");
    let append = || request([event("a", "unconfirmed")]);
    servers.set_replication(false).await;
    let first = tokio::spawn(async move { one.append(append()).await });
    until(async || events.find_one(doc! { "type": "unconfirmed" }).await.unwrap()).await;
    assert_eq!(other.head(ContextId::DEFAULT).await.unwrap(), Position(0));
    let mut repeated = other.append(append());
    assert!(timeout(Duration::from_millis(500), &mut repeated).await.is_err() && !first.is_finished());
    servers.set_replication(true).await;
    assert!(repeated.await.unwrap().repeated && !first.await.unwrap().unwrap().repeated);
}

async fn writers_tails_and_processors_outlive_a_killed_primary(servers: &mut Mongo) {
    let (store, other) = (open(servers, "shop").await, open(servers, "shop").await);
    let (running, _second) = (store.run(billing()).await.unwrap(), other.run(billing()).await.unwrap());
    let (mut tail, mut followed) = (Node::on(other).tail(Position(0)), 0);
    let mut follow = async || {
        let head = Node::on(store.clone()).head(ContextId::DEFAULT).await.unwrap();
        while followed < head.0 + 60 {
            assert_eq!(until(async || Some(tail.next().await.unwrap())).await.position.0, followed);
            followed += 1;
        }
    };
    let (is_over, mut orders) = (Cell::new(false), 0);
    let faults = async {
        follow().await;
        servers.step_down().await;
        follow().await;
        servers.kill_primary().await;
        follow().await;
        is_over.set(true);
    };
    let writes = async {
        while !is_over.get() {
            order(&store, orders).await;
            orders += 1;
        }
    };
    tokio::join!(faults, writes);
    caught_up(&running).await;
    assert_billed(&store, orders).await;
}
