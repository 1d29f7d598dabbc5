//! A node as the first process of a container.

use std::{fs, path::Path};

use evener_cli::ReservedPort;
use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use tokio::{process::Command, time::timeout};

use super::EVENER;

/// Defines `n1` in a process namespace of its own.
fn container(args: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::new(EVENER);
    cluster.define_node("n1", args);
    cluster.set_program("n1", Path::new("unshare"), &[]);
    cluster.args("n1").splice(..0, ["--map-root-user", "--pid", "--kill-child", EVENER].map(String::from));
    cluster
}

/// Stops it as a container runtime does, and returns its exit status.
async fn stop(cluster: &mut TestCluster) -> Option<i32> {
    let parent = format!("\nPPid:\t{}\n", cluster.process_id("n1"));
    let is_first =
        |it: &fs::DirEntry| fs::read_to_string(it.path().join("status")).is_ok_and(|it| it.contains(&parent));
    let first = fs::read_dir("/proc").unwrap().flatten().find(is_first).unwrap().file_name();
    assert!(Command::new("sh").args(["-c", "kill $0"]).arg(first).status().await.unwrap().success());
    cluster.wait_exit("n1").await
}

#[tokio::test]
#[ignore = "needs unshare and user namespaces"]
async fn it_can_be_stopped_while_it_waits_for_other_nodes() {
    let absent = ReservedPort::new().unwrap();
    let mut cluster = container(&["--join", &absent.address()]);
    cluster.launch("n1");
    cluster.wait_logged("n1", "waiting for these nodes").await;
    assert_eq!(stop(&mut cluster).await, Some(143));
    assert_eq!(container(&["--lease", "wrong"]).run_to_exit("n1").await.0, 2);
}

#[tokio::test]
#[ignore = "needs unshare and user namespaces"]
async fn it_reaps_the_orphans_of_handler_programs_and_stops_in_order() {
    let mut cluster = container(&[]);
    cluster.start("n1").await;
    let reaped = cluster.folder().join("reaped");
    // A zombie still accepts signals.
    let program = format!(
        "orphan=$(sleep 0.2 & echo $!); while kill -0 $orphan; do sleep 0.1; done; touch '{}'",
        reaped.display()
    );
    cluster.run_ok(&["processor", "create", "p", "--segments", "1", "--exec", &program]).await;
    cluster.run_ok(&["append", "--type", "noted"]).await;
    let waiting = async {
        while !reaped.exists() {
            pause().await;
        }
    };
    timeout(TIMEOUT, waiting).await.expect("the orphan is reaped");
    assert_eq!(stop(&mut cluster).await, Some(0));
}
