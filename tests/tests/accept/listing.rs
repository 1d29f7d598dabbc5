//! The lists of streams and types, over the command line and HTTP.

use std::{fs, time::Instant};

use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use serde_json::{Value, json};

use super::EVENER;

/// Returns a page of names. A node that needs more than a few seconds to build its catalogs asks to try again.
async fn get_page(cluster: &TestCluster, path: &str) -> Value {
    let begun = Instant::now();
    loop {
        let page: Value = serde_json::from_str(&cluster.get("n1", path).await).unwrap();
        if page["code"] != "EV0402" || begun.elapsed() >= TIMEOUT {
            return page;
        }
        pause().await;
    }
}

#[tokio::test]
async fn streams_and_types_are_listed_from_memory_from_catalogs_and_without_them() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    // More names than a part of the index has, each with events in two parts.
    let line = |nth: u32| {
        let (stream, tags) =
            (format!("order/é-{:05}", nth % 10_000), Vec::from_iter((0..15).map(|it| format!("{nth}-{it}"))));
        let kind = if nth < 10_000 { "placed" } else { "paid" };
        format!(
            "{}\n",
            json!({"specversion": "1.0", "id": nth.to_string(), "source": "/t", "type": kind, "subject": stream, "tags": tags})
        )
    };
    let file = cluster.folder().join("events.jsonl");
    fs::write(&file, String::from_iter((0..19_999).map(line))).unwrap();
    cluster.run_ok(&["import", file.to_str().unwrap()]).await;
    let index = cluster.folder().join("n1/index");
    for has_catalogs in [true, false] {
        let page = get_page(&cluster, "/streams?prefix=order%2F%C3%A9-0999&after=order%2F%C3%A9-09997&limit=1").await;
        let expected = json!({"streams": [{"stream": "order/é-09998", "revision": 1}], "next": "order/é-09998"});
        assert_eq!(page, expected);
        let listed = cluster.run_ok(&["streams", "--limit", "20000"]).await;
        assert_eq!(listed.lines().count(), 10_001);
        assert!(listed.lines().last().unwrap().split_whitespace().eq(["order/é-09999", "0"]));
        assert!(cluster.run_ok(&["types"]).await.split_whitespace().skip(2).eq(["paid", "9999", "placed", "10000"]));
        if has_catalogs {
            let catalogs = || {
                let files = fs::read_dir(&index).unwrap().map(|entry| entry.unwrap().path());
                Vec::from_iter(files.filter(|file| file.extension().unwrap() == "names"))
            };
            let begun = Instant::now();
            while catalogs().is_empty() {
                assert!(begun.elapsed() < TIMEOUT);
                pause().await;
            }
            // The directory is then as an earlier release has left it.
            cluster.stop("n1").await;
            catalogs().into_iter().for_each(|file| fs::remove_file(file).unwrap());
            cluster.start("n1").await;
        }
    }
    for stream in ["$a'1", "$a'2"] {
        cluster.run_ok(&["append", stream, "--type", "t"]).await;
    }
    assert!(cluster.run_ok(&["streams", "--limit", "1"]).await.ends_with("--after '$a'\\''1' continues\n"));
    assert_eq!(cluster.run_ok(&["streams", "--prefix", "x"]).await, "no stream matches\n");
    assert!(cluster.run_err(&["types", "--context", "x"]).await.1.contains("context"));
}
