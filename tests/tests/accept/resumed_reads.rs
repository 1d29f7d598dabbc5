//! A read that loses its server.

use evener::{client::Line, engine::Read};
use evener_core::common::Position;
use evener_tests::test_cluster::TestCluster;

use super::EVENER;

#[tokio::test(flavor = "multi_thread")]
async fn the_marker_of_a_resumed_backwards_read_covers_what_it_returned() {
    // Together, they are larger than the buffers of a connection.
    const EVENTS: u64 = 200;
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let (file, data) = (cluster.folder().join("events"), "x".repeat(100_000));
    let lines = (0..EVENTS).map(|id| format!(r#"{{"id":"{id}","source":"/t","type":"t","data":"{data}"}}"#));
    std::fs::write(&file, lines.collect::<Vec<_>>().join("\n")).unwrap();
    cluster.run_ok(&["import", &file.display().to_string()]).await;

    let mut reading = cluster.client().read(Read { backwards: true, ..Read::default() });
    for expected in (0..EVENTS).rev() {
        assert!(matches!(reading.next().await.unwrap(), Some(Line::Event(position, _)) if position.0 == expected));
        if expected == EVENTS - 1 {
            cluster.kill("n1").await;
            cluster.start("n1").await;
            cluster.run_ok(&["append", "unseen", "--type", "t", "--data", "1"]).await;
        }
    }
    assert_eq!(reading.next().await.unwrap(), Some(Line::Progress { next: Position(0), marker: Position(EVENTS) }));
}
