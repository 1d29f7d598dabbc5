//! Retention that drops stubs.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn readers_and_backups_continue_after_dropped_stubs() {
    let cluster = empty_node().await;
    let node = Node::connect(&cluster.urls()).unwrap();
    run(&cluster, &format!("append {CANARY} --type clicked")).await;
    refuses(&cluster, "context retain default forever --drop-stubs", "only after a retention period").await;
    refuses(&cluster, "context retain system 1d --drop-stubs --dry-run", "cannot both drop stubs").await;
    assert!(run(&cluster, "context retain default 1s --drop-stubs --dry-run").await.contains("would be dropped"));
    run(&cluster, "context retain default 1s --drop-stubs --yes").await;
    until("it is dropped", async || node.get(ListErasures::default()).await.unwrap().retention[0].first == 1).await;
    run(&cluster, "context retain default forever").await;
    refuses(&cluster, "read --erased fail", "up to position 0 have expired").await;
    assert!(run(&cluster, "export").await.contains("evener.events-dropped.v1"));

    run(&cluster, "append later --type clicked").await;
    assert_eq!(run(&cluster, "read --erased skip").await.lines().count(), 1);
    run(&cluster, "read --erased fail --stream later").await;
    until("no file has the stub", async || files_with(&cluster.folder().join("n1"), CANARY).is_empty()).await;
    let folder = cluster.folder().display();
    run(&cluster, &format!("backup {folder}/backup")).await;
    run(&cluster, &format!("restore {folder}/backup --data {folder}/restored")).await;
    run(&cluster, "cluster verify").await;
}
