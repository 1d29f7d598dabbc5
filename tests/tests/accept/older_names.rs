//! Named appends that an embedded node of release e6d2784 stored, under the source `/evener/NODE`, are repetitions.

use evener::{cloudevent, error::Class, prelude::*};
use evener_tests::test_cluster::TestCluster;

use super::EVENER;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "paid")]
struct Paid {
    cents: u32,
}

const PAYMENT: [Paid; 2] = [Paid { cents: 0 }, Paid { cents: 1 }];

/// Stores what `.append(name, PAYMENT).named(name)` stored with the source of this node; returns its position.
async fn store_as(node: &Node, source: &str, name: &str) -> Position {
    let event = |n| {
        format!(
            r#"{{"id":"{name}/{n}","source":"/evener/{source}","type":"paid","subject":"{name}","data":{{"cents":{n}}}}}"#
        )
    };
    node.append_raw([0, 1].map(|n| cloudevent::from_json(&event(n)).unwrap())).await.unwrap().first
}

async fn check_repeated(node: &Node, name: &str, first: Position) {
    let append = || node.append(name, PAYMENT).named(name);
    for append in [append(), append().expecting(NoStream)] {
        let appended = append.await.unwrap();
        assert_eq!((appended.repeated, appended.first), (true, first), "{name}");
    }
    let other = node.append(name, [Paid { cents: 0 }, Paid { cents: 9 }]).named(name).await;
    assert_eq!(other.unwrap_err().class, Class::Conflict);
}

#[tokio::test(start_paused = true)]
async fn p3_an_embedded_node_recognizes_both_sources() {
    let node = Node::ephemeral().set(|settings| settings.name = "a".into()).start().await.unwrap();
    check_repeated(&node, "payment-1", store_as(&node, "a", "payment-1").await).await;

    // Release c54c571 may have stored it again, and has answered with that position since.
    let present = store_as(&node, "client", "payment-2").await;
    store_as(&node, "a", "payment-2").await;
    check_repeated(&node, "payment-2", present).await;

    store_as(&node, "stranger", "payment-3").await;
    let new = node.append("payment-3", PAYMENT).named("payment-3").await.unwrap();
    assert!(!new.repeated);
    assert_eq!(node.read(Criteria::ANY).from(new.first).await.unwrap().events[0].event.source, "/evener/client");
}

#[tokio::test(flavor = "multi_thread")]
async fn p3_the_source_of_another_member_is_recognized_even_after_it_has_left() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    cluster.add_node("n2", &[]).await;
    let node = Node::connect(&cluster.url("n1")).unwrap();
    let first = store_as(&node, "n2", "payment-1").await;
    check_repeated(&node, "payment-1", first).await;
    cluster.run_ok(&["cluster", "leave", "n2", "--yes"]).await;
    cluster.wait_exit("n2").await;
    check_repeated(&node, "payment-1", first).await;
}
