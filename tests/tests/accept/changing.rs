//! The steps of `docs/build/changing.md`, on the order service under load. `changing/follow.py` runs and checks them.

use std::process::Stdio;

use evener_tests::{manual::root, test_cluster::TestCluster};
use tokio::process::Command;

use super::{EVENER, LONG_LEASE, client_packages::python};

#[tokio::test]
#[ignore = "needs Python and sqlite3"]
async fn the_table_equals_the_log_after_each_change_to_a_running_application() {
    let mut follow = Command::new(python());
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &LONG_LEASE).await;
    follow.arg("-B").arg(root().join("tests/tests/accept/changing/follow.py")).arg(root()).arg(EVENER);
    follow.env("EVENER_SERVER", cluster.url("n1")).current_dir(cluster.new_folder("service")).stdin(Stdio::null());
    let output = follow.output().await.unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{stdout}{stderr}");
}
