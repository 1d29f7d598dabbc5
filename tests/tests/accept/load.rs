//! A node whose handlers are slower than those of the others.

use std::{fmt::Write, path::Path};

use evener_tests::test_cluster::{TIMEOUT, TestCluster, balanced_over, pause, shares};
use tokio::time::Instant;

use super::EVENER;

/// Answers each event after the time that its node was started with.
const HANDLER: &str = r#"n=0
while read -r event; do
  n=$((n + 1))
  [ "$ANSWERS_AFTER" = 0 ] || sleep "$ANSWERS_AFTER"
  echo "{\"delivery\":$n,\"ok\":true}"
done"#;
const SEGMENTS: usize = 24;
const STREAMS: u32 = 100;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long run: takes more than a minute"]
async fn p7_a_node_that_falls_behind_the_others_gets_fewer_segments() {
    let mut cluster = TestCluster::new(EVENER);
    for (name, time) in [("n1", "0"), ("n2", "0"), ("n3", "2")] {
        cluster.add_node_with(name, Path::new(EVENER), &[], &[("ANSWERS_AFTER", time)]).await;
    }
    let segments = SEGMENTS.to_string();
    cluster.run_ok(&["processor", "create", "slow", "--exec", HANDLER, "--segments", &segments]).await;
    cluster.wait_for("slow", "shared", |processor| balanced_over(processor, &cluster.running())).await;
    let (path, begun) = (cluster.folder().join("events.ndjson"), Instant::now());
    for round in 0.. {
        let mut text = String::new();
        for stream in 0..STREAMS {
            writeln!(text, r#"{{"id":"{round}-{stream}","source":"/t","type":"t","subject":"s{stream}"}}"#).unwrap();
        }
        std::fs::write(&path, text).unwrap();
        cluster.run_ok(&["import", &path.display().to_string()]).await;
        if let Some(shares) = shares(&cluster.processor("slow").await)
            && shares.get("n3").is_none_or(|share| *share < SEGMENTS / 3)
        {
            // The balancer may take all of them, but so would the end of the node's session.
            let log = std::fs::read_to_string(cluster.log(&cluster.leader().await)).unwrap();
            assert!(!log.contains("no renewal from"), "{log}");
            break;
        }
        assert!(begun.elapsed() < 3 * TIMEOUT, "the slow node has its full share");
        for _ in 0..10 {
            pause().await;
        }
    }
}
