//! Erasures on real nodes: what they remove, who may request them, and retention periods.

mod clients;
mod compaction;
mod handlers;
mod minority;
mod names;
mod processes;
mod readers;
mod repeats;
mod requests;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use evener::{
    Credentials, Node, codes,
    engine::{Erase, ListErasures, Retain},
};
use evener_tests::test_cluster::{TIMEOUT, TestCluster, copy_folder, pause};
use serde_json::{Value, json};

use super::{EVENER, findings, older_data::lines, secure_peers};

const CANARY: &str = "c4nary";
const SMALL_CHUNKS: [&str; 2] = ["--chunk-bytes", "64KiB"];

/// A handler program that quotes the canary when it fails, which it does for events that have one.
const QUOTING: &str = r#"while read -r line; do
    n=${line#*\"delivery\":}; n=${n%%,*}
    case $line in
        *c4nar?-*) rest=${line##*c4nar}; echo "{\"delivery\":$n,\"error\":\"bad c4nar${rest%%\"*}\"}" ;;
        *) echo "{\"delivery\":$n,\"ok\":true}" ;;
    esac
done"#;

async fn run(cluster: &TestCluster, line: &str) -> String {
    cluster.run_ok(&Vec::from_iter(line.split(' '))).await
}

async fn refuses(cluster: &TestCluster, line: &str, why: &str) {
    let (_, stderr) = cluster.run_err(&Vec::from_iter(line.split(' '))).await;
    assert!(stderr.contains(why), "{line}: {stderr}");
}

async fn erase(cluster: &TestCluster, flags: &str) -> String {
    run(cluster, &format!("erase {flags} --reason test --yes")).await
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < TIMEOUT, "timed out waiting until {what}");
        pause().await;
    }
}

/// Writes a file for a command, and returns its path.
fn file(cluster: &TestCluster, name: &str, text: &str) -> String {
    let path = cluster.folder().join(name);
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

async fn empty_node() -> TestCluster {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[&SMALL_CHUNKS[..], &["--webhook-hosts", "127.0.0.1"]].concat()).await;
    cluster
}

/// Imports five events. Those at positions 1 and 3 are of the stream `gone`, and have the canary.
async fn import(cluster: &TestCluster) {
    let line = |n: usize| {
        let (stream, text) = [("kept", "plain"), ("gone", CANARY)][n % 2];
        let event = json!({
            "id": n.to_string(), "source": "/s", "type": "noted", "subject": stream, "tags": format!("of={stream}"),
            "note": format!("{text}-extension"), "data": format!("{text}-{n}"),
        });
        format!("{event}\n")
    };
    run(cluster, &format!("import {}", file(cluster, "five.ndjson", &String::from_iter((0..5).map(line))))).await;
}

async fn node_with_events() -> TestCluster {
    let cluster = empty_node().await;
    import(&cluster).await;
    cluster
}

/// Returns the positions of the stubs that a read with these flags shows.
async fn stubs(cluster: &TestCluster, flags: &str) -> Vec<u64> {
    let events = lines(&run(cluster, format!("read {flags}").trim()).await);
    events.iter().filter(|event| event["erased"] == true).map(|event| event["position"].as_u64().unwrap()).collect()
}

fn files_with(path: &Path, text: &str) -> Vec<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| files_with(&entry.path(), text)).collect();
    }
    let has_text = String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text);
    Vec::from_iter(has_text.then(|| path.to_owned()))
}

#[track_caller]
fn assert_in_no_file(cluster: &TestCluster, node: &str, text: &str) {
    assert_eq!(files_with(&cluster.folder().join(node), text), [] as [PathBuf; 0]);
}

/// Restarts a node so that it applies and indexes its whole log.
async fn replay(cluster: &mut TestCluster, node: &str) {
    assert_eq!(cluster.stop(node).await, Some(0));
    let data = cluster.folder().join(node);
    fs::remove_file(data.join("checkpoint")).unwrap();
    let _ = (fs::remove_file(data.join("checkpoint.previous")), fs::remove_dir_all(data.join("index")));
    cluster.start(node).await;
}

/// What shows events or their copies.
const VIEWS: [&str; 8] = [
    "/actors",
    "/processors/aside/dead-letters",
    "/processors/stalled",
    "/processors/stalled/why",
    "/events?erased=stubs&consistency=local",
    "/events?erased=stubs&consistency=local&context=system",
    "/events?erased=stubs&consistency=local&context=snapshots",
    "/events?erased=stubs&consistency=local&stream=gone&snapshot=sum",
];

async fn assert_in_no_view(cluster: &TestCluster) {
    for path in VIEWS.into_iter().chain(["/status", "/overview", "/healthz?verbose", "/operations"]) {
        for node in cluster.running() {
            let shown = cluster.get(&node, path).await;
            assert!(!shown.contains(CANARY), "{node} {path}: {shown}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_and_its_copies_leave_every_view_and_then_every_file() {
    let mut cluster = TestCluster::three_nodes(EVENER, &SMALL_CHUNKS).await;
    run(&cluster, "wait voters 3").await;
    import(&cluster).await;
    run(&cluster, "snapshot gone --name sum --position 3 --data \"c4nary-snapshot\"").await;
    let create = ["processor", "create", "--exec", QUOTING, "--segments", "1", "--retry-first", "1h"];
    cluster.run_ok(&[&create[..], &["aside", "--retry-attempts", "1"]].concat()).await;
    cluster.run_ok(&[&create[..], &["stalled", "--on-error", "stop"]].concat()).await;
    cluster.wait_for("aside", "set aside", |it| it.set_aside.dead == 1 && it.set_aside.letters == 2).await;
    run(&cluster, "dead-letter edit aside --sequence gone --position 3 --data \"an-edited-c4nary-letter\"").await;
    for path in VIEWS {
        until(path, async || cluster.get("n1", path).await.contains(CANARY)).await;
    }
    let kept = run(&cluster, "read --stream kept").await;
    cluster.kill("n3").await;

    assert!(erase(&cluster, "--tag of=gone").await.starts_with("erased 2 events"));
    assert_in_no_view(&cluster).await;
    cluster.wait_passed("stalled").await;
    cluster.wait_for("aside", "free of dead letters", |processor| processor.set_aside.letters == 0).await;
    assert_eq!(findings::appears(&cluster, "erasure-delayed").await.subject, "node/n3");
    until("it waits", async || run(&cluster, "erasures").await.contains("rewriting, waiting for n3")).await;
    assert!(!files_with(&cluster.folder().join("n3"), CANARY).is_empty());

    cluster.start("n3").await;
    until("it is complete", async || run(&cluster, "erasures").await.contains("complete")).await;
    import(&cluster).await;
    for node in ["n1", "n2", "n3"] {
        assert_in_no_file(&cluster, node, CANARY);
        replay(&mut cluster, node).await;
        assert_in_no_file(&cluster, node, CANARY);
        assert_eq!(run(&cluster, &format!("read --stream kept --server {}", cluster.url(node))).await, kept);
    }
    assert_in_no_view(&cluster).await;
    assert_eq!(stubs(&cluster, "").await, [1, 3]);
    run(&cluster, "cluster verify").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_is_confirmed_recorded_and_made_once() {
    let cluster = node_with_events().await;
    assert!(run(&cluster, "erase --stream gone --dry-run").await.starts_with("would erase 2 events"));
    for (flags, why) in [
        ("--stream gone --yes", "--reason"),
        ("--stream gone --reason r", "erases 2 events of context default (stream gone); there is no terminal"),
        ("--stream gone --tag t --dry-run", "cannot be used with"),
        ("--position 5 --dry-run", "no event at position 5"),
        ("--before yesterday --dry-run", "yesterday"),
        ("--stream gone --context other --dry-run", "there is no context other"),
    ] {
        refuses(&cluster, &format!("erase {flags}"), why).await;
    }
    for request in [Erase::default().because("r"), Erase::stream("gone"), Erase::stream("").because("r")] {
        assert!(cluster.client().get(request).await.unwrap_err().is(&codes::INVALID_CHANGE));
    }
    assert!(stubs(&cluster, "").await.is_empty());

    let id = uuid::Uuid::new_v4();
    erase(&cluster, &format!("--stream gone --operation {id}")).await;
    run(&cluster, "append gone --type noted --data 5").await;
    assert!(erase(&cluster, &format!("--stream gone --operation {id} --wait")).await.contains("no member has"));
    refuses(&cluster, &format!("erase --stream kept --reason r --yes --operation {id}"), "EV0310").await;
    assert_eq!(stubs(&cluster, "").await, [1, 3]);
    until("it is audited", async || !run(&cluster, "read --context system --tag audit").await.is_empty()).await;
    let audit = lines(&run(&cluster, "read --context system --tag audit").await);
    assert_eq!(
        (audit.len(), &audit[0]["data"]["value"], &audit[0]["data"]["reason"]),
        (1, &json!("gone"), &json!("test"))
    );

    let last = lines(&run(&cluster, "read --from 5").await).remove(0);
    erase(&cluster, &format!("--before {}", last["recorded"].as_str().unwrap())).await;
    assert_eq!(stubs(&cluster, "").await, [0, 1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_erases_and_the_audit_trail_names_the_token() {
    let cluster = secure_peers::one_node(&SMALL_CHUNKS).await;
    import(&cluster).await;
    let token = run(&cluster, "token create most --role operate,read,append,process,backup").await;
    let credentials = Credentials::new().ca_file(cluster.folder().join("n1/tls/ca.pem")).token(token.trim());
    let node = Node::connect_with(&cluster.urls(), credentials).unwrap();
    assert!(node.get(Erase::stream("gone").because("r")).await.unwrap_err().is(&codes::FORBIDDEN));
    assert!(node.get(Retain::new("default", None)).await.unwrap_err().is(&codes::FORBIDDEN));
    assert!(node.get(ListErasures::default()).await.unwrap_err().is(&codes::FORBIDDEN));
    let erasure = cluster.client().get(Erase::stream("gone").because("r")).await.unwrap();
    until("it is audited", async || {
        let audit = lines(&run(&cluster, "read --context system --tag audit").await);
        let is_own = |data: &Value| data["operation"] == json!(erasure.operation) && data["principal"] == "admin";
        audit.iter().filter(|event| is_own(&event["data"])).count() == 3
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn erasures_are_repeated_after_a_restore_and_spare_other_events() {
    let (cluster, mut restored) = (node_with_events().await, TestCluster::new(EVENER));
    let backup = cluster.folder().join("backup").display().to_string();
    run(&cluster, &format!("backup {backup}")).await;
    run(&cluster, "append later --type noted --data 5").await;
    tokio::join!(erase(&cluster, "--stream gone"), erase(&cluster, "--position 0"), erase(&cluster, "--position 5"));
    run(&restored, &format!("restore {backup} --data {}/n1", restored.folder().display())).await;
    restored.add_node("n1", &[]).await;
    run(&restored, "append another --type noted --data 5").await;
    for list in ["erasures -o json", "read --context system --type evener.events-erased.v1"] {
        let list = file(&cluster, "list", &format!("\u{feff}{}", run(&cluster, list).await.replace('\n', "\r\n")));
        assert_eq!(run(&restored, &format!("erase --repeat {list} --yes --wait")).await.lines().count(), 2);
        assert_eq!(stubs(&restored, "").await, [0, 1, 3]);
    }
    refuses(&restored, &format!("erase --repeat {} --yes", file(&cluster, "list", "")), "is empty").await;
    assert_in_no_file(&restored, "n1", CANARY);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_waits_for_processors_and_says_so() {
    let cluster = node_with_events().await;
    run(&cluster, "processor create absent --remote --segments 1").await;
    for period in ["999ms", "36501d", "never"] {
        refuses(&cluster, &format!("context retain default {period} --yes"), "from 1s to 36500d").await;
    }
    refuses(&cluster, "context retain default 1s", "no terminal").await;
    run(&cluster, "context retain default 1s --yes --reason brief").await;
    assert_eq!(findings::appears(&cluster, "retention-delayed").await.subject, "processor/absent");
    let list = async || cluster.client().get(ListErasures::default()).await.unwrap();
    assert_eq!(list().await.retention[0].waits_for, ["absent"]);
    assert!(stubs(&cluster, "").await.is_empty());

    run(&cluster, "processor delete absent --yes").await;
    until("all have expired", async || list().await.retention[0].erased_before == 5).await;
    until("it is complete", async || list().await.erasures.iter().all(|erasure| erasure.is_complete())).await;
    assert_in_no_file(&cluster, "n1", CANARY);
    findings::clears(&cluster, "retention-delayed").await;
    run(&cluster, "context retain default forever").await;
    assert!(list().await.retention.is_empty());
    assert!(run(&cluster, "read --context system --tag audit").await.contains("brief"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_with_events_and_superseded_snapshots_are_erased() {
    let cluster = empty_node().await;
    run(&cluster, "context create tenant").await;
    run(&cluster, "append s --type t --data \"c4nary\" --context tenant").await;
    refuses(&cluster, "context delete tenant", "add --erase-events").await;
    run(&cluster, "context delete tenant --erase-events --reason left --yes").await;
    assert!(!run(&cluster, "context list").await.contains("tenant"));
    for (position, data) in [CANARY, "latest"].into_iter().enumerate() {
        run(&cluster, "append s --type t").await;
        run(&cluster, &format!("snapshot s --name sum --position {position} --data {data:?}")).await;
    }
    erase(&cluster, "--superseded-snapshots --wait").await;
    assert_in_no_file(&cluster, "n1", CANARY);
    assert!(run(&cluster, "read --stream s --snapshot sum").await.contains("latest"));
    assert!(!run(&cluster, "read --stream s --snapshot sum --to 1").await.contains("snapshot"));
    run(&cluster, "context create tenant").await;
    assert_eq!(run(&cluster, "read --context tenant").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_earlier_releases_is_erased() {
    let check = async |release: &str| {
        let mut cluster = TestCluster::new(EVENER);
        let data = cluster.folder().join("n1");
        copy_folder(&Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(release).join("n1"), &data);
        cluster.add_node("n1", &SMALL_CHUNKS).await;
        let text = run(&cluster, "read --from 1").await;
        let payload = text.lines().next().unwrap().split_once("\"data\":").unwrap().1.strip_suffix('}').unwrap();
        assert!(!files_with(&data, payload).is_empty());
        let before = lines(&text);
        erase(&cluster, &format!("--stream {} --wait", before[0]["stream"].as_str().unwrap())).await;
        replay(&mut cluster, "n1").await;
        assert_in_no_file(&cluster, "n1", payload);
        let after = lines(&run(&cluster, "read --from 1").await);
        assert_eq!(after.len(), before.len());
        for (now, was) in after.iter().zip(&before) {
            let is_stub = now["erased"] == true && now["id"] == was["id"] && now["revision"] == was["revision"];
            assert!(if was["stream"] == before[0]["stream"] { is_stub } else { now == was }, "{now}");
        }
        run(&cluster, "cluster verify").await;
    };
    tokio::join!(check("version-1"), check("c54c571"));
}
