//! Imported history is recorded all at once, so reads and resets select it by its producers' times.

use std::time::{Duration, UNIX_EPOCH};

use evener::{Criteria, Node, cloudevent};
use serde_json::{Value, json};

use super::{import, one_node};

/// Returns several pages of events, of which four are from 1970 or later. The last one has no time.
fn history() -> impl Iterator<Item = String> {
    (0..2_500).map(|position| {
        let time = match position {
            600 => json!("1970-01-01T01:00:00+01:00"),
            601 => json!("1970-01-01T00:00:00.123456789012Z"),
            2_300 => json!("1980-01-01t00:00:00z"),
            2_499 => Value::Null,
            _ => json!("1969-12-31T23:59:59Z"),
        };
        json!({"id": position.to_string(), "source": "/s", "type": "t", "time": time}).to_string() + "\n"
    })
}

fn positions(lines: &str) -> Vec<u64> {
    lines.lines().filter_map(|line| line.parse::<Value>().unwrap()["position"].as_u64()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_resets_select_by_the_time_of_events() {
    let cluster = one_node().await;
    import(history().collect::<String>(), &format!("--server {}", cluster.urls())).unwrap();
    let run = async |command: &str| cluster.run_ok(&command.split(' ').collect::<Vec<_>>()).await;
    let [early, late] = ["1970-01-01T00:00:00Z", "1980-01-01T00:00:00Z"];
    assert_eq!(positions(&run(&format!("export --time-since {early} --time-until {late}")).await), [600, 601]);
    assert_eq!(positions(&run(&format!("read --time-since {early} --backwards --limit 3")).await), [2_499, 2_300, 601]);
    let first = cluster.get("n1", &format!("/events?time_since={early}&limit=1")).await;
    assert!(positions(&first) == [600] && first.contains(r#"{"next":601,"marker":601}"#), "{first}");
    assert!(cluster.get("n1", &format!("/events/tail?time_since={early}")).await.contains("EV0101"));

    run("processor create p --remote --start head").await;
    run(&format!("processor reset p --to {late} --producer-time --yes")).await;
    cluster.wait_for("p", "reset", |processor| processor.segments.iter().all(|it| it.token == 2_300)).await;
    let beyond = ["processor", "reset", "p", "--to", "2999-01-01T00:00:00Z", "--producer-time", "--yes"];
    assert!(cluster.run_err(&beyond).await.1.contains("no event"));
}

#[tokio::test]
async fn an_embedded_node_selects_by_the_time_of_events() {
    let node = Node::ephemeral().start().await.unwrap();
    node.append_raw(history().map(|json| cloudevent::from_json(&json).unwrap())).await.unwrap();
    let page = node.read(Criteria::ANY).time_since(UNIX_EPOCH + Duration::from_millis(1)).limit(2).await.unwrap();
    assert_eq!(page.events.iter().map(|stored| stored.position.0).collect::<Vec<_>>(), [601, 2_300]);
}
