//! Snapshots of streams on real logs: in memory, restarted, damaged, restored.

use std::sync::Arc;

use evener_cluster::{sim_wire, transport::PausableClock};
use evener_server::internal::backup::{RestoreOptions, restore_with_options};
use evener_store::{
    Disk, JournalSettings,
    disk::{FileDisk, MemoryDisk, Op},
};

use super::{Environment, Node};
use crate::{RawEvent, api::Page, codes, prelude::*};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1")]
struct Credited {
    cents: i64,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "text.written.v1")]
struct Text(String);

/// Starts a node with its data directory on this disk.
async fn node_on(disk: impl Disk) -> Node {
    let environment = Environment {
        disk: Arc::new(disk),
        transport: Arc::new(sim_wire::SimNet::new(sim_wire::Settings::seeded(7)).host("127.0.0.1")),
        clock: Arc::new(PausableClock::start()),
        seed: rand::random(),
    };
    Node::ephemeral().with_environment(environment).start().await.unwrap()
}

async fn credit(node: &Node, stream: &str, events: i64) {
    node.append(stream, (0..events).map(|cents| Credited { cents })).await.unwrap();
}

/// Returns the revision and data of the snapshot in a page, and the number of the events after it.
fn found(page: &Page) -> (Option<(u64, String)>, usize) {
    let text = |data: &[u8]| String::from_utf8(data.to_vec()).unwrap();
    (page.snapshot.as_ref().map(|snapshot| (snapshot.revision.0, text(&snapshot.data))), page.events.len())
}

fn at(revision: u64, data: &str) -> Option<(u64, String)> {
    Some((revision, data.to_owned()))
}

#[tokio::test(start_paused = true)]
async fn a_read_begins_with_the_newest_snapshot_and_has_only_the_events_after_it() {
    let node = Node::ephemeral().start().await.unwrap();
    credit(&node, "b", 3).await;
    credit(&node, "a", 1_500).await;
    let account = node.snapshot("a");
    let read = async || found(&account.read("sum.v1").await.unwrap());
    assert_eq!(read().await, (None, 1_500), "there is none yet");

    let saved = account.save("sum.v1", Position(502), &124_750).await.unwrap();
    assert_eq!((saved.stream.as_str(), saved.name.as_str(), saved.position, saved.revision), ("a", "sum.v1", 502, 499));
    assert_eq!(read().await, (at(499, "124750"), 1_000), "the events are on several pages");
    account.save("sum.v1", Position(1_502), &1_124_250).await.unwrap();
    assert_eq!(read().await, (at(1_499, "1124250"), 0));
    credit(&node, "b", 1).await;
    credit(&node, "a", 2).await;
    assert_eq!(read().await, (at(1_499, "1124250"), 2));
    assert_eq!(node.read(Criteria::ANY).await.unwrap().events.len(), 1_506, "snapshots are in another context");

    assert_eq!(found(&account.read("sum.v2").await.unwrap()), (None, 1_502), "another version has its own");
    assert_eq!(found(&node.snapshot("b").read("sum.v1").await.unwrap()), (None, 4));
    let earlier = account.read("sum.v1").to(Position(1_000)).await.unwrap();
    assert_eq!(found(&earlier), (at(499, "124750"), 497), "the newest includes later events than are asked for");
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_another_context_has_its_own_snapshots() {
    let node = Node::ephemeral().start().await.unwrap();
    let orders = node.context("orders");
    orders.create().await.unwrap();
    credit(&node, "a", 2).await;
    orders.append("a", [Credited { cents: 7 }]).await.unwrap();
    node.snapshot("a").save("sum.v1", Position(1), &1).await.unwrap();
    assert_eq!(found(&orders.snapshot("a").read("sum.v1").await.unwrap()), (None, 1));
    orders.snapshot("a").save("sum.v1", Position(0), &7).await.unwrap();
    assert_eq!(found(&orders.snapshot("a").read("sum.v1").await.unwrap()), (at(0, "7"), 0));
    assert_eq!(found(&node.snapshot("a").read("sum.v1").await.unwrap()), (at(1, "1"), 0));
}

#[tokio::test(start_paused = true)]
async fn the_same_snapshot_is_stored_once() {
    let node = Node::ephemeral().start().await.unwrap();
    credit(&node, "a", 2).await;
    let (account, snapshots) = (node.snapshot("a"), node.context("snapshots"));
    let save = async |data: i64| account.save("sum.v1", Position(1), &data).await;
    let saved = futures::future::join_all([1, 1, 1].map(save)).await;
    assert!(saved.iter().all(Result::is_ok), "{saved:?}");
    assert_eq!(snapshots.read(Criteria::ANY).await.unwrap().events.len(), 1);
    save(2).await.unwrap();
    assert_eq!(found(&account.read("sum.v1").await.unwrap()), (at(1, "2"), 0), "a corrected one replaces it");
}

#[tokio::test(start_paused = true)]
async fn the_snapshot_with_the_most_events_wins_and_of_equal_ones_the_last_saved() {
    let node = Node::ephemeral().start().await.unwrap();
    credit(&node, "a", 4).await;
    let account = node.snapshot("a");
    for (position, data, read) in [(2, 3, "3"), (2, 999, "999"), (2, 3, "3"), (1, 1, "3"), (2, 999, "999")] {
        tokio::time::advance(10.millis()).await;
        account.save("sum.v1", Position(position), &data).await.unwrap();
        assert_eq!(found(&account.read("sum.v1").await.unwrap()), (at(2, read), 1), "after {data} at {position}");
    }
}

#[tokio::test(start_paused = true)]
async fn p10_a_read_examines_a_bounded_number_of_snapshots_and_bytes() {
    let node = Node::ephemeral().start().await.unwrap();
    credit(&node, "a", 2).await;
    let account = node.snapshot("a");
    for (name, bytes, hiding) in [("small", 1, 256), ("large", 999_000, 17)] {
        account.save(name, Position(1), &0).await.unwrap();
        let events_read = async || account.read(name).await.unwrap().events.len();
        for nth in 1..hiding {
            account.save(name, Position(0), &(nth, "x".repeat(bytes))).await.unwrap();
        }
        assert_eq!(events_read().await, 0);
        account.save(name, Position(0), &"x".repeat(bytes)).await.unwrap();
        assert_eq!(events_read().await, 1);
    }
}

/// Returns what a read of the stream `a` finds in a new node, after these events were imported in this order.
async fn after_import(parts: [(&str, &[RawEvent]); 2]) -> Option<(u64, String)> {
    let node = Node::ephemeral().start().await.unwrap();
    node.context("snapshots").create().await.unwrap();
    for (context, events) in parts {
        tokio::time::advance(10.millis()).await;
        node.append_raw(events.to_vec()).context(context).await.unwrap();
    }
    found(&node.snapshot("a").read("sum.v1").await.unwrap()).0
}

#[tokio::test(start_paused = true)]
async fn a_copied_snapshot_is_used_only_if_it_matches_its_stream() {
    let node = Node::ephemeral().start().await.unwrap();
    credit(&node, "a", 3).await;
    credit(&node, "b", 2).await;
    for position in [1, 0] {
        node.snapshot("a").save("sum.v1", Position(position), &position).await.unwrap();
    }
    let export = async |context: &str| -> Vec<RawEvent> {
        let read = node.context(context).read(Criteria::ANY).await.unwrap();
        read.events.into_iter().map(|stored| stored.event).collect()
    };
    let (events, snapshots) = (export("default").await, export("snapshots").await);
    // As c54c571 stores them.
    let mut older = snapshots.clone();
    older.iter_mut().for_each(|snapshot| snapshot.extensions.truncate(2));
    let import = async |order: [usize; 3], snapshots: &[RawEvent]| {
        after_import([("default", &order.map(|nth| events[nth].clone())), ("snapshots", snapshots)]).await
    };
    for snapshots in [&snapshots, &older] {
        assert_eq!(import([3, 0, 1], snapshots).await, None, "another revision is at its position");
        assert_eq!(import([3, 4, 0], snapshots).await, None, "another stream is at its position");
        assert_eq!(import([0, 3, 1], snapshots).await, at(0, "0"));
        assert_eq!(import([0, 1, 2], snapshots).await, at(1, "1"));
    }
    assert_eq!(import([1, 2, 3], &snapshots).await, None, "another event has its position and revision");
    assert_eq!(after_import([("snapshots", &snapshots), ("default", &events)]).await, at(1, "1"));
    assert_eq!(after_import([("snapshots", &older), ("default", &events[1..])]).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_does_not_match_its_stream_is_refused() {
    let node = Node::ephemeral().start().await.unwrap();
    credit(&node, "a", 2).await;
    credit(&node, "b", 1).await;
    let refused = async |stream: &str, name: &str, position: u64, data: &str| {
        let error = node.snapshot(stream).save(name, Position(position), &data).await.unwrap_err();
        assert!(error.is(&codes::BAD_SNAPSHOT), "{error}");
        error.message
    };
    let message = refused("a", "sum.v1", 2, "").await;
    assert_eq!(message, "the event at position 2 belongs to the stream \"b\", not to \"a\"");
    let message = refused("a", "sum.v1", 3, "").await;
    assert_eq!(message, "there is no event at position 3: the next event gets position 3");
    assert!(refused("a", "", 1, "").await.contains("has no name"));
    assert!(refused("", "sum.v1", 1, "").await.contains("has no stream"));
    let message = refused("a", "sum\n", 1, "").await;
    assert!(message.contains("U+000A"), "{message}");
    let error = node.snapshot("a").save("sum.v1", Position(1), &()).await.unwrap_err();
    assert!(error.message.contains("has no data"), "{error}");
    let error = node.context("none").snapshot("a").save("sum.v1", Position(1), &1).await.unwrap_err();
    assert!(error.is(&codes::UNKNOWN_CONTEXT), "{error}");

    let error = node.read(Criteria::ANY).snapshot("sum.v1").await.unwrap_err();
    assert!(error.is(&codes::BAD_QUERY) && error.message.contains("needs its stream"), "{error}");
    let error = node.snapshot("a").read("sum.v1").backwards().await.unwrap_err();
    assert!(error.message.contains("cannot be backwards"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn p10_a_snapshot_is_at_most_as_large_as_an_event() {
    let node = Node::ephemeral().start().await.unwrap();
    credit(&node, "a", 1).await;
    let account = node.snapshot("a");
    account.save("text.v1", Position(0), &"x".repeat(4_189_000)).await.unwrap();
    let error = account.save("text.v1", Position(0), &"x".repeat(4_190_000)).await.unwrap_err();
    assert!(error.is(&codes::LIMIT) && error.message.contains("event_bytes_max"), "{error}");
    let page = account.read("text.v1").await.unwrap();
    assert_eq!(page.snapshot.unwrap().json::<String>().unwrap().len(), 4_189_000);
}

#[tokio::test]
async fn snapshots_survive_a_restart_and_are_in_backups() {
    let disk = MemoryDisk::new();
    let node = node_on(disk.clone()).await;
    credit(&node, "a", 10).await;
    node.snapshot("a").save("sum.v1", Position(7), &28).await.unwrap();
    node.stop().await;
    let node = node_on(disk.clone()).await;
    assert_eq!(found(&node.snapshot("a").read("sum.v1").await.unwrap()), (at(7, "28"), 2));

    let home = tempfile::tempdir().unwrap();
    let [backup, data] = ["backup", "data"].map(|name| home.path().join(name));
    node.backup(&backup).await.unwrap();
    let mut options = RestoreOptions::default();
    options.paused = false;
    let restored = restore_with_options(&backup, &data, &options).unwrap().restore;
    assert_eq!((restored.cut.heads["default"], restored.cut.heads["snapshots"]), (10, 1));
    let node = node_on(FileDisk::open(&data).unwrap()).await;
    assert_eq!(found(&node.snapshot("a").read("sum.v1").await.unwrap()), (at(7, "28"), 2));
}

#[tokio::test]
async fn p8_a_corrupt_snapshot_is_not_used_and_all_events_are_read() {
    let disk = MemoryDisk::new();
    let node = node_on(disk.clone()).await;
    credit(&node, "a", 10).await;
    let account = node.snapshot("a");
    account.save("text.v1", Position(7), &"the text of the snapshot").await.unwrap();
    assert_eq!(account.read("text.v1").await.unwrap().events.len(), 2);
    // Recent entries are read from memory.
    for _ in 0..=JournalSettings::RECENT_BYTES_MAX / 900_000 {
        node.append("other", [Text("x".repeat(900_000))]).await.unwrap();
    }
    account.save("other.v1", Position(8), &"another one").await.unwrap();
    corrupt(&disk, b"the text of the snapshot");
    assert_eq!(account.read("text.v1").await.unwrap().events.len(), 2, "the cache has an intact copy");
    node.running().unwrap().cluster.events().cache().clear();
    assert_eq!(found(&account.read("text.v1").await.unwrap()), (None, 10));
    assert_eq!(account.read("other.v1").await.unwrap().events.len(), 1, "an intact one is used");
}

/// Changes one bit of the frame that has this text.
fn corrupt(disk: &MemoryDisk, text: &[u8]) {
    let files = disk.image().files();
    let find = |(file, bytes): &(String, Vec<u8>)| {
        let at = bytes.windows(text.len()).position(|window| window == text)?;
        Some(Op::Write { file: file.clone(), offset: at as u64, bytes: vec![bytes[at] ^ 1].into() })
    };
    disk.perform(vec![files.iter().find_map(find).expect("it is stored")]).unwrap();
}
