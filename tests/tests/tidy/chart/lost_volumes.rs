//! Runs what the deployment files say about creating and joining a cluster, as plain processes that lose their data.

use std::{collections::BTreeSet, fs};

use evener_store::{FileDisk, Identity};
use evener_tests::{
    manual::{self, read},
    test_cluster::{TIMEOUT, TestCluster, copy_folder, pause},
};
use tokio::time::Instant;

use super::{nodes, start_with};

/// A node as a deployment file describes it.
struct Member {
    name: String,
    peer: String,
    join: String,
    bootstraps: bool,
}

impl Member {
    fn of_command(command: &str) -> Self {
        let flag = |flag| command.split_whitespace().skip_while(|word| *word != flag).nth(1).map(String::from);
        Self {
            name: flag("--name").unwrap(),
            peer: flag("--peer-advertise").or_else(|| flag("--peer-listen")).unwrap(),
            join: flag("--join").unwrap(),
            bootstraps: command.contains("--bootstrap"),
        }
    }
}

fn pods(replicas: usize) -> Vec<Member> {
    let (set, script) =
        (nodes(&format!("replicas: {replicas}")), r#"echo "$* ${EVENER_CLUSTER__BOOTSTRAP:+--bootstrap}""#);
    let pod = |nth| Member::of_command(&start_with(&set, script, &[("metadata.name", &format!("log-{nth}"))]));
    (0..replicas).map(pod).collect()
}

/// Starts a new cluster of these members, with local ports in place of their addresses, and stops it.
async fn install(members: &[Member]) -> TestCluster {
    let mut cluster = TestCluster::new(env!("CARGO_BIN_EXE_evener-under-test"));
    for member in members {
        cluster.define_node(&member.name, &[]);
    }
    for Member { name, join, bootstraps, .. } in members {
        let local = |peer: &str| cluster.peer(&members.iter().find(|it| it.peer == peer).unwrap().name);
        let join = join.split(',').map(local).collect::<Vec<_>>().join(",");
        let args = cluster.args(name);
        args.truncate(args.iter().position(|arg| arg == "--bootstrap" || arg == "--join").unwrap());
        args.extend(["--chunk-bytes", "64KiB", "--join", &join].map(String::from));
        args.extend(bootstraps.then(|| "--bootstrap".into()));
        cluster.launch(name);
    }
    cluster.run_ok(&["wait", "voters", &members.len().to_string()]).await;
    cluster.run_ok(&["append", "kept", "--type", "noted"]).await;
    for member in members {
        wait_for_event(&cluster, &member.name).await;
    }
    kill_all(&mut cluster).await;
    cluster
}

async fn wait_for_event(cluster: &TestCluster, name: &str) {
    cluster.run_ok(&["wait", "ready", "--server", &cluster.url(name)]).await;
    assert!(cluster.run_ok(&["read", "--server", &cluster.url(name)]).await.contains("kept"), "{name}");
}

/// Kills all nodes, and returns the clusters that their directories belong to.
async fn kill_all(cluster: &mut TestCluster) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    for name in cluster.running() {
        cluster.kill(&name).await;
        let disk = FileDisk::open_read_only(cluster.folder().join(name)).unwrap();
        ids.extend(Identity::read(&disk).unwrap().map(|identity| identity.cluster.to_string()));
    }
    ids
}

/// Waits until a node has become a member, or has logged one of these texts.
async fn wait_for_decision(cluster: &TestCluster, name: &str, texts: &[&str]) {
    let begun = Instant::now();
    while !cluster.folder().join(name).join("identity").exists() {
        let log = fs::read_to_string(cluster.log(name)).unwrap();
        if texts.iter().any(|text| log.contains(text)) {
            return;
        }
        assert!(begun.elapsed() < TIMEOUT, "{name}: {log}");
        pause().await;
    }
}

/// Loses each set of volumes in turn. The empty nodes start first, while the others are unreachable.
async fn check_every_loss(members: &[Member]) {
    let mut cluster = install(members).await;
    let (folder, saved) = (cluster.folder().to_owned(), cluster.new_folder("saved"));
    let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
    for name in &names {
        copy_folder(&folder.join(name), &saved.join(name));
    }
    for set in 1..1_u32 << names.len() {
        let lost: Vec<_> = (0..names.len()).filter(|nth| set >> nth & 1 == 1).map(|nth| names[nth]).collect();
        for name in &names {
            fs::remove_dir_all(folder.join(name)).and_then(|()| fs::remove_file(cluster.log(name))).unwrap();
        }
        for name in lost.iter().rev() {
            cluster.launch(name);
            wait_for_decision(&cluster, name, &["waiting for these nodes", "failed to join"]).await;
        }
        for name in names.iter().filter(|name| !lost.contains(name)) {
            copy_folder(&saved.join(name), &folder.join(name));
            cluster.launch(name);
        }
        for name in &lost {
            wait_for_decision(&cluster, name, &["failed to join"]).await;
            if 2 * lost.len() < names.len() {
                wait_for_event(&cluster, name).await;
            }
        }
        assert_eq!(kill_all(&mut cluster).await.len(), 1, "without the volumes of {lost:?}");
    }
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn p1_no_loss_of_volumes_splits_a_release() {
    for replicas in [1, 3, 5] {
        check_every_loss(&pods(replicas)).await;
    }
}

#[tokio::test]
async fn p1_no_loss_of_volumes_splits_the_nodes_of_the_compose_file() {
    let compose: serde_yaml_ng::Value = serde_yaml_ng::from_str(&read("deploy/compose.yaml")).unwrap();
    let member = |service: &serde_yaml_ng::Value| {
        let variable = |name: &str| service["environment"][name].as_str().map(String::from);
        Some(Member {
            name: variable("EVENER_NODE__NAME")?,
            peer: variable("EVENER_NODE__PEER_ADVERTISE").unwrap(),
            join: variable("EVENER_CLUSTER__JOIN").unwrap(),
            bootstraps: variable("EVENER_CLUSTER__BOOTSTRAP").is_some(),
        })
    };
    check_every_loss(&Vec::from_iter(compose["services"].as_mapping().unwrap().values().filter_map(member))).await;
}

#[tokio::test]
async fn p1_no_loss_of_volumes_splits_the_nodes_of_the_tutorial() {
    let block =
        manual::blocks("docs/learn/tutorial.md").into_iter().find(|it| it.text.contains("--bootstrap")).unwrap();
    check_every_loss(&Vec::from_iter(block.text.split("evener serve").skip(1).map(Member::of_command))).await;
}
