//! Clients that support only the curves that Envoy does by default.

use std::{fs, os::unix::fs::PermissionsExt, process::Stdio};

use evener_tests::test_cluster::TestCluster;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};
use tokio::process::Command;

use super::EVENER;

async fn check_handshake(cluster: &TestCluster) {
    let (url, mut client) = (cluster.url("n1"), Command::new("openssl"));
    client.args(["s_client", "-tls1_2", "-curves", "X25519:P-256", "-verify_return_error"]);
    client.args(["-connect", url.split_once("://").unwrap().1, "-CAfile"]).arg(cluster.folder().join("n1/tls/ca.pem"));
    let output = client.stdin(Stdio::null()).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_new_node_has_p256_keys() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--secure"]).await;
    check_handshake(&cluster).await;
    for file in ["n1/tls/node.key", "n1/tls/ca.key"] {
        let key = KeyPair::from_pem(&fs::read_to_string(cluster.folder().join(file)).unwrap()).unwrap();
        assert!(key.is_compatible(&PKCS_ECDSA_P256_SHA256), "{file}");
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn a_node_keeps_its_p384_key_and_serves_such_clients_too() {
    let mut cluster = TestCluster::new(EVENER);
    let file = cluster.new_folder("n1/tls").join("node.key");
    let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap().serialize_pem();
    fs::write(&file, &key).and_then(|()| fs::set_permissions(&file, fs::Permissions::from_mode(0o600))).unwrap();
    cluster.add_node("n1", &["--secure"]).await;
    check_handshake(&cluster).await;
    assert_eq!(fs::read_to_string(file).unwrap(), key);
}
