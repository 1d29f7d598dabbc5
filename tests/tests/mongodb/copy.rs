//! `evener copy` from and to MongoDB.

use evener::{Criteria, Node, RawEvent, settings::Settings};
use evener_mongodb::MongoStore;
use tokio::process::Command;

use super::server::{Mongo, until};

fn copy(from: &str, to: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_evener-under-test"));
    command.args(["copy", from, to]).env_clear().kill_on_drop(true);
    command
}

async fn events_of(node: &Node) -> Vec<RawEvent> {
    node.read(Criteria::ANY).await.unwrap().events.into_iter().map(|stored| stored.event).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB"]
async fn events_are_copied_once_and_followed_in_both_directions() {
    let (servers, folder) = (Mongo::replica_set(1).await, tempfile::tempdir().unwrap());
    let (data, any) = (folder.path().join("data"), || "127.0.0.1:0".parse().unwrap());
    let settings = Settings { data, listen: any(), peer_listen: any(), bootstrap: true, ..Settings::default() };
    let node = Node::with(settings).start().await.unwrap();
    let (cluster, database) = (node.url().unwrap().to_owned(), servers.url("shop"));
    let event =
        |_| RawEvent { id: uuid::Uuid::new_v4(), source: "/test".into(), kind: "t".into(), ..RawEvent::default() };
    node.append_raw((0..600).map(event)).await.unwrap();
    for report in ["600 new, 0 already present", "0 new, 600 already present"] {
        let output = copy(&cluster, &database).output().await.unwrap();
        assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(report), "{output:?}");
    }
    let mistyped = copy(&servers.url("shpo"), &cluster).output().await.unwrap();
    assert!(String::from_utf8_lossy(&mistyped.stderr).contains("has no event store"), "{mistyped:?}");

    let store = Node::on(MongoStore::connect(&database).await.unwrap());
    let _following = copy(&database, &cluster).args(["--follow", "shop"]).spawn().unwrap();
    for count in [601, 602] {
        store.append_raw([event(0)]).await.unwrap();
        until(async || (events_of(&node).await.len() == count).then_some(())).await;
    }
    assert_eq!(events_of(&node).await, events_of(&store).await);
    node.stop().await;
}
