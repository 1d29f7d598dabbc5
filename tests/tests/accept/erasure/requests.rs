//! An erasure takes what was meant, and an acknowledgement means stored.

use evener::{History, Position, engine::Erasure, prelude::Criteria};
use evener_core::{
    erasure::COMPLETED_KEPT,
    events::append::{Condition, Expect, Expected, Request},
};
use futures::{StreamExt, stream};

use super::*;

async fn says(cluster: &TestCluster, line: &str, parts: &[&str]) {
    let said = run(cluster, line).await;
    assert!(parts.iter().all(|part| said.contains(part)), "{line}: {said}");
}

/// Returns the command that imports events with these ids into the stream `s`, in one entry.
fn importing(cluster: &TestCluster, ids: std::ops::Range<u64>, context: &str) -> String {
    let line = |id: u64| {
        let data = format!("{CANARY}-{context}-{id}-");
        format!(
            "{}\n",
            json!({"id": id.to_string(), "source": "/s", "type": "t", "subject": "s", "tags": "a=1", "data": data})
        )
    };
    format!("import {} --context {context}", file(cluster, "events", &String::from_iter(ids.map(line))))
}

async fn fill(cluster: &TestCluster, ids: std::ops::Range<u64>, context: &str) {
    run(cluster, &importing(cluster, ids, context)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_that_meets_a_stub_is_not_acknowledged() {
    let (cluster, source) = tokio::join!(empty_node(), empty_node());
    tokio::join!(fill(&cluster, 0..2, "default"), fill(&source, 0..4, "default"));
    let node = Node::connect(&cluster.urls()).unwrap();
    let event = node.read(Criteria::ANY).await.unwrap().events.remove(1).event;
    erase(&cluster, "--position 1").await;

    let other = evener::RawEvent { kind: "other".into(), ..event.clone() };
    assert!(node.append_raw([other]).await.unwrap_err().is(&codes::OTHER_CONTENT));
    let error = node.append_raw([event]).await.unwrap_err();
    assert!(error.is(&codes::ONLY_STUBS) && error.message.contains("\"1\" at position 1"), "{error}");
    says(&cluster, &importing(&cluster, 0..3, "default"), &["2 events are stored: 1 new", "1 event is not stored"])
        .await;
    let copied =
        evener::stores::copy(&Node::connect(&source.urls()).unwrap(), Default::default(), &node).await.unwrap();
    assert_eq!((copied.events, copied.new), (3, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_after_a_restore_spares_what_came_after_the_request() {
    let cluster = empty_node().await;
    for context in ["tagged", "timed", "tenant", "left"] {
        run(&cluster, &format!("context create {context}")).await;
        fill(&cluster, 0..1, context).await;
    }
    fill(&cluster, 0..1, "default").await;
    let backup = cluster.folder().join("backup").display().to_string();
    run(&cluster, &format!("backup {backup}")).await;
    fill(&cluster, 1..2, "default").await;
    fill(&cluster, 1..2, "timed").await;
    run(&cluster, "context create young").await;
    let delete = async |name| run(&cluster, &format!("context delete {name} --erase-events --reason r --yes")).await;
    let erasing = ["--stream s", "--tag a=1 --context tagged", "--before 2999-01-01T00:00:00Z --context timed"];
    let erasing = futures::future::join_all(erasing.map(|flags| erase(&cluster, flags)));
    tokio::join!(erasing, delete("tenant"), delete("left"), delete("young"));
    let list: Value = serde_json::from_str(&run(&cluster, "erasures -o json").await).unwrap();
    // Audit events of level 16, from a log whose time was far ahead.
    let older = list["erasures"].as_array().unwrap().iter().cloned().map(|mut data| {
        (data["as_of"], data["recorded"]) = (Value::Null, Value::Null);
        json!({"time": "2999-01-01T00:00:00Z", "data": data}).to_string()
    });

    let check = async |list: String, recognized: &[u64]| {
        let mut restored = TestCluster::new(EVENER);
        run(&restored, &format!("restore {backup} --data {}/n1", restored.folder().display())).await;
        restored.add_node("n1", &[]).await;
        run(&restored, "context create young").await;
        let wanted = [("default", recognized), ("timed", recognized), ("tagged", &[0]), ("tenant", &[0])];
        for (context, _) in wanted {
            fill(&restored, 1..21, context).await;
        }
        let output = restored.run(&["erase", "--repeat", &file(&restored, "list", &list), "--yes", "--wait"]).await;
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let all = async || restored.client().get(ListErasures::default()).await.unwrap().erasures;
        until("all are complete", async || all().await.iter().all(Erasure::is_complete)).await;
        for (context, erased) in wanted {
            assert_eq!(stubs(&restored, &format!("--context {context}")).await, erased, "{context}: {said}");
            erased.iter().for_each(|id| assert_in_no_file(&restored, "n1", &format!("{CANARY}-{context}-{id}-")));
        }
        assert_eq!(
            (output.status.success(), said.contains("EV0116")),
            (recognized != [0], recognized == [0]),
            "{said}"
        );
        assert!(said.contains("spared: 20 matching events") && said.contains("the context is not deleted"), "{said}");
        let contexts = run(&restored, "context list").await;
        assert!(contexts.contains("young") && !contexts.contains("left"), "{contexts}");
    };
    tokio::join!(check(list.to_string(), &[0, 1]), check(older.collect(), &[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_all_losses_and_bounds_the_erasure() {
    let cluster = empty_node().await;
    run(&cluster, "context create other").await;
    fill(&cluster, 0..3, "default").await;
    fill(&cluster, 0..2, "other").await;
    run(&cluster, "snapshot s --name sum --position 2 --data 1").await;
    run(&cluster, "context merge all default").await;
    says(&cluster, "erase --before 2999-01-01T00:00:00Z --dry-run", &["in the future", "1 snapshot"]).await;
    run(&cluster, "processor create p --remote --segments 1 --start 1").await;
    for (line, parts) in [
        (
            "erase --tag a=1",
            &["3 events", "1 snapshot named sum", "p would miss up to 2 events", "merged context all"][..],
        ),
        ("processor delete p", &["its progress would be discarded, and up to 2 events"]),
        ("processor create q --remote --start 2", &["miss the events before position 2"]),
        ("context merge all other --remove", &["later events of default", "2 earlier events of other"]),
        ("context delete all", &["its positions would be lost"]),
    ] {
        says(&cluster, &format!("{line} --dry-run"), parts).await;
    }
    let as_of = cluster.client().get(Erase::stream("s").dry_run()).await.unwrap().as_of.unwrap();
    fill(&cluster, 3..5, "default").await;
    refuses(&cluster, &format!("erase --tag a=1 --as-of {as_of} --dry-run"), "other events").await;
    refuses(&cluster, "erase --stream s --as-of 2026-01-31 --dry-run", "unchanged value").await;
    erase(&cluster, &format!("--stream s --as-of {as_of}")).await;
    assert_eq!(stubs(&cluster, "").await, [0, 1, 2]);

    let audit = "read --context system --type evener.events-erased.v1 -o json";
    until("it is audited", async || run(&cluster, audit).await.contains("as_of")).await;
    let audited = file(&cluster, "audit.json", &run(&cluster, audit).await);
    says(&cluster, &format!("erase --repeat {audited} --dry-run"), &["already erased 3 events"]).await;

    run(&cluster, "processor create late --remote --segments 1 --start 5").await;
    says(&cluster, "processor reset late --to 1 --dry-run", &["4 events again", "payload of 2 erased events"]).await;
    says(&cluster, "processor create q --remote --start beginning --dry-run", &["any erased events"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_erasure_of_a_burst_is_audited_and_made_once() {
    let (cluster, count) = (empty_node().await, COMPLETED_KEPT + 200);
    let (client, requests) = (&cluster.client(), Vec::from_iter((0..count).map(|_| Erase::stream("s").because("r"))));
    let send = |request: Erase| async move { client.get(request).await.unwrap() };
    let audit = "read --context system --type evener.events-erased.v1";
    // No audit event can be stored until the erasures are complete.
    run(&cluster, "cluster set-limit event_tags_max 1").await;
    stream::iter(requests.clone()).map(send).buffer_unordered(256).count().await;
    let list = async || client.get(ListErasures::default()).await.unwrap().erasures;
    until("all are complete", async || list().await.iter().all(Erasure::is_complete)).await;
    run(&cluster, "cluster set-limit event_tags_max 8").await;
    until("the list is cut", async || list().await.len() == COMPLETED_KEPT).await;
    assert_eq!(run(&cluster, audit).await.lines().count(), count);
    fill(&cluster, 0..1, "default").await;
    stream::iter(requests).take(256).map(send).buffer_unordered(32).count().await;
    assert!(stubs(&cluster, "").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_in_use_outlasts_the_others_and_its_events() {
    let cluster = empty_node().await;
    fill(&cluster, 0..13, "default").await;
    let save =
        async |at: u64| run(&cluster, &format!("snapshot s --name sum --position {at} --data \"sum-{at}-\"")).await;
    let load = "read --stream s --snapshot sum --erased fail";
    for position in [2, 9, 4] {
        save(position).await;
    }
    erase(&cluster, "--superseded-snapshots --wait").await;
    assert_eq!(stubs(&cluster, "--context snapshots").await, [0, 2]);
    says(&cluster, load, &["sum-9-"]).await;
    save(10).await;
    says(&cluster, "erase --superseded-snapshots --dry-run", &["1 snapshot named sum"]).await;
    erase(&cluster, "--superseded-snapshots").await;
    assert_eq!(stubs(&cluster, "--context snapshots").await, [0, 1, 2]);

    run(&cluster, "snapshot s --name other --position 3 --data 1").await;
    refuses(&cluster, "erase --stream s --keep-snapshot none --dry-run", "has no snapshot none").await;
    says(&cluster, "erase --stream s --keep-snapshot sum --dry-run", &["11 events", "1 snapshot named other"]).await;
    erase(&cluster, "--stream s --keep-snapshot sum").await;
    assert_eq!(stubs(&cluster, "").await, Vec::from_iter(0..=10));
    save(12).await;
    erase(&cluster, "--position 12 --wait").await;
    says(&cluster, &format!("{load} --to 12"), &["sum-10-", "default-11-"]).await;
    for gone in ["default-10-", "sum-2-", "sum-4-", "sum-9-", "sum-12-"] {
        assert_in_no_file(&cluster, "n1", gone);
    }
    says(&cluster, "erase --position 1 --dry-run", &["only record of the erased events of 1 stream"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_runs_say_that_retention_erases_what_a_processor_gives_up() {
    let cluster = empty_node().await;
    fill(&cluster, 0..2, "default").await;
    run(&cluster, "processor create slow --remote --segments 1 --start beginning").await;
    let lines = ["processor delete slow --dry-run", "processor reset slow --to head --dry-run"];
    for (period, warns) in [("1d", true), ("forever", false)] {
        run(&cluster, &format!("context retain default {period} --yes")).await;
        for line in lines {
            assert_eq!(run(&cluster, line).await.contains("erase those that have expired"), warns, "{line}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_finds_the_kept_snapshot_behind_many_erased_ones() {
    let cluster = empty_node().await;
    fill(&cluster, 0..2, "default").await;
    let node = Node::connect(&cluster.urls()).unwrap();
    node.snapshot("s").save("sum", Position(0), &"kept").await.unwrap();
    erase(&cluster, "--stream s --keep-snapshot sum").await;
    for nth in 0..256 {
        node.snapshot("s").save("sum", Position(1), &nth).await.unwrap();
    }
    erase(&cluster, "--position 1").await;
    says(&cluster, "read --stream s --snapshot sum --erased skip", &["kept"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_context_of_a_name_inherits_nothing() {
    let mut cluster = secure_peers::one_node(&SMALL_CHUNKS).await;
    run(&cluster, "context create tenant").await;
    fill(&cluster, 0..4, "tenant").await;
    run(&cluster, "snapshot s --name sum --position 3 --data 1 --context tenant").await;
    let connect = async |flags: &str| {
        let token = run(&cluster, &format!("token create {flags} --role read,append")).await;
        let credentials = Credentials::new().ca_file(cluster.folder().join("n1/tls/ca.pem")).token(token.trim());
        Node::connect_with(&cluster.urls(), credentials).unwrap()
    };
    let own = connect("own --context tenant").await;
    let (both, any) = (connect("both --context tenant --context default").await, connect("any").await);
    let read = |node: &Node, history| node.read(Criteria::ANY).context("tenant").in_history(history);
    let mut former = read(&any, History::EMPTY);
    former.next_page().await.unwrap();
    let trial = run(&cluster, "context delete tenant --erase-events --dry-run").await;
    run(&cluster, "context delete tenant --erase-events --reason r --yes").await;
    run(&cluster, "context create tenant").await;

    assert!(read(&own, History::EMPTY).await.unwrap_err().is(&codes::UNAUTHORIZED));
    assert!(read(&both, History::EMPTY).await.unwrap_err().is(&codes::FORBIDDEN));
    both.read(Criteria::ANY).await.unwrap();
    assert!(trial.contains("own would be revoked") && trial.contains("both would lose its access"), "{trial}");
    assert!(read(&any, History::EMPTY).await.unwrap().events.is_empty());
    assert!(read(&any, former.history()).await.unwrap_err().is(&codes::HISTORY_CHANGED));
    let event = evener::cloudevent::from_json(r#"{"id":"3","source":"/s","type":"new","subject":"s"}"#).unwrap();
    let request = Request {
        context: evener_core::events::context::of("tenant"),
        conditions: vec![Condition { criteria: Criteria::tags(["a=1"]), marker: Position(0) }],
        expect: vec![Expect { stream: "s".into(), at: Expected::NoStream }],
        events: vec![event],
        ..Request::default()
    };
    cluster.client().append(&request).await.unwrap();
    says(&cluster, &importing(&cluster, 0..3, "tenant"), &["3 new"]).await;
    assert_eq!(any.tail(Position(0)).context("tenant").next().await.unwrap().position, Position(4));
    run(&cluster, "context merge all tenant").await;
    assert_eq!(run(&cluster, "read --context all --erased fail").await.lines().count(), 4);
    replay(&mut cluster, "n1").await;
    let events = lines(&run(&cluster, "read --context tenant --stream s --snapshot sum").await);
    assert_eq!(Vec::from_iter(events.iter().map(|event| event["revision"].clone())), [0, 1, 2, 3]);
}
