//! Processors, each program with a store of its own. `node/tests/stores` tests the shared driver in depth.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use evener::{
    Promotion, ResetAt, ResetRequest, codes,
    node::caused_by,
    prelude::*,
    stores::{EventStore, RunningProcessor},
};
use futures::TryStreamExt;
use mongodb::{
    Database,
    bson::{Document, doc},
};
use parking_lot::Mutex;

use crate::mongodb::{Mongo, MongoStore, open, server::until};

const KEYS: u32 = 10;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "ordered.v1", key = key)]
pub(crate) struct Ordered {
    pub key: u32,
    nth: u32,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "billed.v1", key = key)]
struct Billed {
    key: u32,
    nth: u32,
}

pub(crate) async fn bill(Ordered { key, nth }: Ordered, emit: Emit) -> Result {
    emit.append(format!("bills-{key}"), [Billed { key, nth }])
}

pub(crate) fn billing() -> Processor {
    Processor::new("billing").on(bill).segments(4).retry(20.millis(), 40.millis(), 2)
}

/// Appends the `nth` order of each key, however long an election takes.
pub(crate) async fn order(store: &MongoStore, nth: u32) {
    let orders = (0..KEYS).map(|key| Ordered { key, nth });
    let request = Node::on(store.clone()).append("orders", orders).into_request().unwrap();
    until(async || {
        store.append(request.clone()).await.inspect_err(|error| assert!(error.may_repeat(), "{error}")).ok()
    })
    .await;
}

pub(crate) async fn caught_up(processor: &RunningProcessor) {
    until(async || processor.caught_up().await.ok()).await;
}

/// Waits until a processor has passed all events, and a sequence is dead.
pub(crate) async fn has_dead_sequence(processor: &RunningProcessor) {
    until(async || processor.caught_up().await.err().filter(|error| error.is(&codes::NOT_ALL_HANDLED))).await;
}

/// Checks that positions have no gaps, and that each order has one bill, in order.
pub(crate) async fn assert_billed(store: &MongoStore, orders: u32) {
    let events = Node::on(store.clone()).read(Criteria::ANY).await.unwrap().events;
    for key in 0..KEYS {
        let bills = events.iter().filter(|stored| stored.event.stream == Some(format!("bills-{key}")));
        let bills = bills.map(|stored| serde_json::from_slice::<Billed>(&stored.event.data).unwrap().nth);
        assert_eq!(Vec::from_iter(bills), Vec::from_iter(0..orders), "key {key}");
    }
    assert!(events.iter().map(|stored| stored.position.0).eq(0..u64::from(2 * KEYS * orders)));
}

/// Waits until the programs own these numbers of segments, in ascending order.
async fn wait_for_shares(database: &Database, expected: &[i32]) {
    let segments = database.collection::<Document>("evener_segments");
    let pipeline = [doc! { "$match": { "owner": { "$ne": null } } }, doc! { "$sortByCount": "$owner" }];
    until(async || {
        let shares: Vec<_> = segments.aggregate(pipeline.clone()).await.unwrap().try_collect().await.unwrap();
        shares.iter().rev().map(|share| share.get_i32("count").unwrap()).eq(expected.iter().copied()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB"]
async fn processors_work_as_on_a_node() {
    let servers = Mongo::replica_set(1).await;
    programs_share_split_merge_and_replay_segments(&servers).await;
    a_frozen_owner_is_replaced_and_fenced(&servers).await;
    a_refused_emission_is_set_aside_and_a_version_is_promoted(&servers).await;
}

async fn programs_share_split_merge_and_replay_segments(servers: &Mongo) {
    type Seen = Arc<Mutex<Vec<(u32, u32, bool)>>>;
    async fn see(event: Ordered, Replaying(replaying): Replaying, State(seen): State<Seen>) {
        seen.lock().push((event.key, event.nth, replaying));
    }
    let (seen, store, database) = (Seen::default(), open(servers, "shares").await, servers.database("shares").await);
    let seeing = || Processor::new("seeing").on(see).segments(4).with_state(seen.clone());
    // With this lease, only the change stream tells a program of the other one.
    let run = async || open(servers, "shares").await.lease(Duration::from_secs(3_600)).run(seeing()).await.unwrap();
    let (one, two) = (run().await, run().await);
    order(&store, 0).await;
    wait_for_shares(&database, &[2, 2]).await;
    assert_eq!(one.split(None).await.unwrap(), 1);
    order(&store, 1).await;
    wait_for_shares(&database, &[2, 3]).await;
    assert_eq!(two.merge(None).await.unwrap(), 1);
    order(&store, 2).await;
    wait_for_shares(&database, &[2, 2]).await;
    one.stop().await;
    for replaying in [false, true] {
        caught_up(&two).await;
        let mut handled = std::mem::take(&mut *seen.lock());
        handled.sort_by_key(|(key, ..)| *key);
        assert_eq!(handled, Vec::from_iter((0..KEYS).flat_map(|key| (0..3).map(move |nth| (key, nth, replaying)))));
        two.reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    }
    assert!(store.run(seeing().sequencing(Sequencing::Whole)).await.unwrap_err().is(&codes::EXISTS));
}

async fn a_frozen_owner_is_replaced_and_fenced(servers: &Mongo) {
    let (store, database) = (open(servers, "frozen").await, servers.database("frozen").await);
    let (url, (thaw, thawed)) = (servers.url("frozen"), mpsc::channel());
    let ((freeze, frozen), (end, ended)) = (tokio::sync::oneshot::channel(), tokio::sync::oneshot::channel());
    let owner = std::thread::spawn(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let store = MongoStore::connect(&url).await.unwrap().lease(2.secs());
            let (began, mut has_begun) = tokio::sync::watch::channel(());
            let signal = async |event: Ordered, emit: Emit, State(began): State<tokio::sync::watch::Sender<()>>| {
                began.send_replace(());
                bill(event, emit).await
            };
            let running = store.run(Processor::new("billing").on(signal).segments(4).with_state(began)).await.unwrap();
            // Its runtime stops with results that it has not reported.
            has_begun.changed().await.unwrap();
            freeze.send(()).unwrap();
            thawed.recv().unwrap();
            ended.await.unwrap();
            running.stop().await;
        });
    });
    order(&store, 0).await;
    frozen.await.unwrap();
    let successor = store.run(billing()).await.unwrap();
    order(&store, 1).await;
    caught_up(&successor).await;
    thaw.send(()).unwrap();
    wait_for_shares(&database, &[2, 2]).await;
    order(&store, 2).await;
    caught_up(&successor).await;
    end.send(()).unwrap();
    tokio::task::block_in_place(|| owner.join().unwrap());
    assert_billed(&store, 3).await;
}

async fn a_refused_emission_is_set_aside_and_a_version_is_promoted(servers: &Mongo) {
    let (store, database) = (open(servers, "letters").await, servers.database("letters").await);
    let validate = |rule: Document| database.run_command(doc! { "collMod": "evener_events", "validator": rule });
    validate(doc! { "stream": { "$ne": "bills-7" } }).await.unwrap();
    let first = store.run(billing()).await.unwrap();
    order(&store, 0).await;
    order(&store, 1).await;
    has_dead_sequence(&first).await;
    let dead_letter = until(async || first.dead_letters().await.unwrap().pop().filter(|one| one.state == "dead")).await;
    assert_eq!((&*dead_letter.sequence, dead_letter.count), ("7", 2));
    first.stop().await;

    validate(doc! {}).await.unwrap();
    let second = store.run(billing()).await.unwrap();
    assert_eq!(second.retry(caused_by("failed validation")).await.unwrap(), 1);
    until(async || second.dead_letters().await.unwrap().is_empty().then_some(())).await;
    let next = store.run(billing().version(2)).await.unwrap();
    caught_up(&next).await;
    second.stop().await;
    assert_eq!(next.promote(Promotion::default()).await.unwrap(), 1);
    order(&store, 2).await;
    caught_up(&next).await;
    assert_billed(&store, 3).await;
}
