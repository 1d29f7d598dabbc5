//! A node under a service manager such as systemd.

use std::{os::unix::net::UnixDatagram, path::Path, process::Stdio};

use evener_tests::test_cluster::{TIMEOUT, signal};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use super::EVENER;

/// Returns a socket whose queue is full, so that the next sender waits until it is read.
fn full_socket(path: &Path) -> tokio::net::UnixDatagram {
    let socket = tokio::net::UnixDatagram::bind(path).unwrap();
    // One sender could fill its own buffer first.
    loop {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        if sender.send_to(b"\n", path).is_err() {
            return socket;
        }
    }
}

#[tokio::test]
async fn a_node_that_is_stopped_right_after_its_ready_line_stops_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let supervisor = full_socket(&path);
    let mut node = Command::new(EVENER)
        .args(["serve", "--bootstrap", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"])
        .current_dir(folder.path())
        .env("NOTIFY_SOCKET", &path)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(node.stdout.take().unwrap()).lines();
    timeout(TIMEOUT, lines.next_line()).await.unwrap().unwrap().expect("the node prints its ready line");
    // The full socket holds the node at the step after that line.
    signal(&node, "-TERM").await;

    let (mut told, mut message) = (String::new(), [0; 4_096]);
    while !told.contains("STOPPING=1") {
        let Ok(length) = timeout(TIMEOUT, supervisor.recv(&mut message)).await else {
            panic!("the node has not announced its stop: {:?}", node.try_wait());
        };
        told += str::from_utf8(&message[..length.unwrap()]).unwrap();
    }
    assert!(told.trim_start().starts_with("READY=1"), "{told}");
    assert!(timeout(TIMEOUT, node.wait()).await.unwrap().unwrap().success());
}
