//! Checks of the stores that have snapshots.

use std::sync::Arc;

use evener::{Node, Position, RawEvent, codes, stores::EventStore};

use super::{event, request};

/// Runs the checks on an empty store.
pub(crate) async fn check(store: Arc<dyn EventStore>) {
    let of = |nth: usize| RawEvent { stream: Some(["a", "b"][nth / 5].into()), ..event(&nth.to_string(), "t") };
    store.append(request((0..6).map(of).collect::<Vec<_>>())).await.unwrap();
    let node = Node::on(store);
    let read = async |stream: &str, name: &str, to| {
        let page = node.snapshot(stream).read(name).to(Position(to)).await.unwrap();
        (page.snapshot.map(|snapshot| snapshot.json::<u32>().unwrap()), page.events.len())
    };
    for (position, data) in [(3, 30), (3, 31), (3, 31), (1, 10)] {
        node.snapshot("a").save("sum.v1", Position(position), &data).await.unwrap();
    }
    assert_eq!(read("a", "sum.v1", 6).await, (Some(31), 1), "the most events win, and then the last saved");
    assert_eq!(read("a", "sum.v1", 3).await, (Some(10), 1));
    assert_eq!([read("a", "sum.v2", 6).await, read("b", "sum.v1", 6).await], [(None, 5), (None, 1)]);
    for position in [5, 6, u64::MAX] {
        let error = node.snapshot("a").save("sum.v1", Position(position), &0).await.unwrap_err();
        assert!(error.is(&codes::BAD_SNAPSHOT), "{error}");
    }
    assert!(node.snapshot("a").read("sum.v1").backwards().await.unwrap_err().is(&codes::BAD_QUERY));
}
