//! The deadline of a processor, for webhooks, handler programs and workers. `workers` has the suite for clients.

use std::{fs, path::Path, sync::Arc, time::Duration};

use axum::{
    Router,
    http::{HeaderMap, StatusCode},
};
use evener_tests::test_cluster::{TestCluster, pause};
use parking_lot::Mutex;
use tokio::process::Command;

use super::{
    WORKER,
    findings::{appears, clears},
    webhook_receiver::{events, node_with},
};

async fn wait_handled(cluster: &TestCluster, name: &str) {
    cluster.wait_for(name, "done", |it| it.segments[0].token == it.head && it.set_aside.sequences == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_a_request_that_a_receiver_may_still_handle_is_repeated_under_a_higher_epoch() {
    let cluster = node_with(&events(1)).await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let requests = seen.clone();
    let router = Router::new().fallback(async move |headers: HeaderMap| {
        let number = |name| headers[name].to_str().unwrap().parse::<u64>().unwrap();
        requests.lock().push((number("evener-epoch"), number("evener-deadline-ms")));
        let nth = requests.lock().len();
        match nth {
            1 => std::future::pending().await,
            2 => StatusCode::GATEWAY_TIMEOUT,
            3 => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::OK,
        }
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    let flags = ["--segments", "1", "--retry-first", "50ms", "--deadline", "3s"];
    cluster.run_ok(&[&["processor", "create", "p", "--webhook", &url], &flags[..]].concat()).await;
    wait_handled(&cluster, "p").await;
    let seen = seen.lock().clone();
    let [(hung, 3_000), (proxied, _), (failed, _), (handled, _)] = seen[..] else { panic!("{seen:?}") };
    assert!(hung < proxied && proxied < failed && failed == handled, "{seen:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_has_the_deadline_of_its_processor_and_can_extend_it() {
    let cluster = node_with(&events(1)).await;
    let answer = r#"sleep 4; echo '{"delivery":1,"ok":true}'"#;
    let extends = format!(r#"read -r line; echo '{{"delivery":1,"extend_ms":60000}}'; {answer}"#);
    // A node that stands still past the deadline would accept an answer that has arrived meanwhile.
    let edited = cluster.folder().join("edited");
    let slow = format!("read -r line; [ -e {} ] || sleep 600; {answer}", edited.display());
    for (name, exec) in [("extends", extends), ("slow", slow)] {
        let flags = ["--segments", "1", "--retry-attempts", "1", "--deadline", "2s"];
        cluster.run_ok(&[&["processor", "create", name, "--exec", &exec], &flags[..]].concat()).await;
    }
    wait_handled(&cluster, "extends").await;
    cluster.wait_for("slow", "failed", |it| it.set_aside.dead == 1).await;
    let cause = cluster.dead_letters("slow").await.remove(0).cause;
    assert!(cause.contains("within 2s, its deadline"), "{cause}");

    let edit = ["processor", "edit", "slow", "--deadline", "1m"];
    assert!(cluster.run_ok(&[&edit[..], &["--dry-run"]].concat()).await.contains("nothing was changed"));
    assert!(cluster.run_ok(&edit).await.contains("deadline changes to"));
    assert!(!cluster.run_ok(&["operations", "--processor", "slow"]).await.contains("no change"));
    assert!(cluster.run_ok(&edit).await.contains("no change"));
    fs::write(edited, "").unwrap();
    cluster.run_ok(&["dead-letter", "retry", "slow", "--all"]).await;
    wait_handled(&cluster, "slow").await;
    assert_eq!(cluster.processor("extends").await.definition["deadline"], "2s");
    assert!(cluster.run_err(&["processor", "edit", "slow", "--deadline", "5"]).await.1.contains("such as 45s"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_worker_is_reported_by_its_name_until_it_answers() {
    let mut cluster = TestCluster::new(super::EVENER);
    cluster.add_node("n1", &[]).await;
    let hang = cluster.folder().join("hang");
    fs::write(&hang, "").unwrap();
    let mut worker = Command::new(Path::new(WORKER));
    worker.env("EVENER_SERVER", cluster.urls()).env("EVENER_WORKER", "billing-7").env("WORKER_HANG", &hang);
    worker.env("WORKER_PROCESSOR", "p").env("WORKER_CREATE", r#"{"segments":1,"deadline":"1000ms"}"#);
    let _worker = worker.kill_on_drop(true).spawn().unwrap();
    cluster.run_ok(&["append", "s", "--type", "step", "--data", "{}"]).await;
    let finding = appears(&cluster, "worker-hung").await;
    let status = cluster.run_ok(&finding.remedy.split(' ').skip(1).collect::<Vec<_>>()).await;
    assert!(status.lines().any(|line| line.contains("billing-7") && line.contains("hung")), "{status}");
    while cluster.dead_letters("p").await.is_empty() {
        pause().await;
    }
    // The retries find no worker that can take them.
    tokio::time::sleep(Duration::from_secs(7)).await;
    let dead_letter = cluster.dead_letters("p").await.remove(0);
    assert!(
        dead_letter.cause.starts_with("worker billing-7 did not answer within") && dead_letter.attempts.len() == 1,
        "{dead_letter:?}"
    );
    fs::remove_file(hang).unwrap();
    clears(&cluster, "worker-hung").await;
    wait_handled(&cluster, "p").await;
}
