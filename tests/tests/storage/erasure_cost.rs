//! An erasure downloads only the chunks that hold its events, or copies of them.

use std::sync::atomic::Ordering::Relaxed;

use evener::{Node, engine::Processor};
use futures::future::join_all;
use serde_json::json;

use crate::storage::{
    events::{ERASE, event, has_canary, until_archived, with_canary},
    last_copy::impatient,
    s3_server::{ARCHIVE, ARCHIVING, S3Server},
};

#[tokio::test]
#[ignore = "needs minio"]
async fn p11_failures_and_refused_appends_elsewhere_cause_no_download() {
    let s3 = S3Server::start().await;
    let mut cluster = impatient(&s3);
    cluster.add_node("n1", &ARCHIVING).await;
    cluster.run_ok(&["context", "create", "other"]).await;
    // The log keeps this text, so it must not contain the canary.
    let quoting = r#"while read -r line; do
        case $line in *canary*) cause=canary-"5e1f07";; *) cause=other;; esac
        n=${line#*'"delivery":'}
        printf '{"delivery":%s,"error":"%s","verdict":"set-aside"}\n' "${n%%[,\}]*}" "$cause"
    done"#;
    cluster
        .run_ok(&[
            "processor",
            "create",
            "p",
            "--segments",
            "1",
            "--retry-first",
            "1h",
            "--retry-max",
            "1h",
            "--exec",
            quoting,
        ])
        .await;
    let node = Node::connect(&cluster.urls()).unwrap();
    // So many failures pause the segment for 30 s, which is just when the node closes an idle connection.
    let http = evener_tests::http::builder().pool_max_idle_per_host(0).build().unwrap();
    for round in 0..40 {
        let stream = Some(if round == 20 { "secret".into() } else { format!("s{round}") });
        let events =
            (0..16).map(|nth| evener::RawEvent { stream: stream.clone(), ..event(16 * round + nth, round == 20) });
        node.append_raw(events).await.unwrap();
        // Appends that race with one id reach the log, which refuses all but the first.
        let body = json!({"events": [{"id": round.to_string(), "source": "/test", "type": "raced"}]});
        let url = cluster.url("n1") + "/events?context=other";
        for answer in join_all((0..4).map(|_| http.post(&url).json(&body).send())).await {
            answer.unwrap().error_for_status().unwrap();
        }
        cluster.wait_for("p", "set aside", |it: &Processor| it.set_aside.sequences > round).await;
    }
    let archived = until_archived(&cluster).await[0]["archived_bytes"].as_u64().unwrap() as usize;
    assert!(has_canary(cluster.run_ok(&["read", "--context", "system"]).await.as_bytes()));
    cluster.stop("n1").await;
    cluster.start("n1").await;

    // Three chunks have the events, their cause and its system event. Each is read once, and its replacement is
    // verified twice: after the upload, and before the old object is deleted. A chunk has at most two rounds.
    let needed = 3 * 3 * (2 * archived / 40);
    s3.downloaded.store(0, Relaxed);
    cluster.run_ok(&[&ERASE[..], &["--wait"]].concat()).await;
    assert!(s3.downloaded.load(Relaxed) < needed, "{:?} of {archived} bytes", s3.downloaded);
    assert!(!s3.objects(ARCHIVE).await.values().any(|bytes| has_canary(bytes)));
    assert_eq!(with_canary(cluster.folder().join("n1")), Vec::<std::path::PathBuf>::new());
}
