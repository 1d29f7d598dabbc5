//! What all clients have in common: one scenario during which nodes fail, and the interface that nodes describe.

mod rust;

use std::{fs, path::PathBuf, process::Stdio};

use evener_tests::{
    manual,
    test_cluster::{TIMEOUT, TestCluster},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
    time::timeout,
};

use super::{
    EVENER,
    client_packages::{npm_project, python},
    import::one_node,
};

fn data(file: &str) -> PathBuf {
    manual::root().join("tests/data").join(file)
}

/// Runs the scenario. `ask` returns a client's answer to a command.
async fn check(mut cluster: TestCluster, mut ask: impl AsyncFnMut(&str, Value) -> Value) {
    let scenario = fs::read_to_string(data("conformance/scenario.txt")).unwrap();
    for line in scenario.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.split(" | ").collect::<Vec<_>>()[..] {
            ["kill", node] => _ = cluster.kill(node).await,
            ["stop", node] => _ = cluster.stop(node).await,
            ["start", node] => cluster.start(node).await,
            ["freeze", node] => cluster.freeze(node).await,
            [command, args, expected] => {
                let answer = timeout(TIMEOUT, ask(command, args.parse().unwrap())).await;
                let is_expected = expected.split(" or else ").any(|one| answer == Ok(one.parse::<Value>().unwrap()));
                assert!(is_expected, "{line}: {answer:?}");
            }
            _ => panic!("{line} is not a command"),
        }
    }
}

/// Runs the scenario with a program that answers each line of its input with a line.
async fn check_program(program: &mut Command) {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    program.env("EVENER_SERVER", cluster.urls()).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut running = program.spawn().unwrap();
    let (mut input, mut lines) =
        (running.stdin.take().unwrap(), BufReader::new(running.stdout.take().unwrap()).lines());
    check(cluster, async |command, args| {
        input.write_all(format!("{}\n", json!([command, args])).as_bytes()).await.unwrap();
        lines.next_line().await.unwrap().expect("the program answers").parse().unwrap()
    })
    .await;
}

/// Returns the command that runs a JavaScript file beside the installed client.
fn javascript(file: &str) -> Command {
    let (mut node, copy) = (Command::new("node"), npm_project().join(file.replace('/', "-")));
    fs::copy(data(file), &copy).unwrap();
    node.arg(copy);
    node
}

/// Runs a program that must succeed, and returns its stdout.
async fn run(program: &mut Command, cluster: &TestCluster) -> String {
    let output = program.env("EVENER_SERVER", cluster.urls()).kill_on_drop(true).output();
    let output = timeout(TIMEOUT, output).await.unwrap().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_conforms() {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let mut client = rust::Client::new(&cluster.urls());
    check(cluster, async |command, args| client.run(command, &args).await.unwrap_or_else(|error| json!(error.code)))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn both_python_clients_conform() {
    let check = async |mode| check_program(Command::new(python()).arg(data("conformance/client.py")).arg(mode)).await;
    tokio::join!(check("blocking"), check("async"));
    run(Command::new(python()).arg(data("python_api.py")), &one_node().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Node.js"]
async fn the_typescript_client_conforms() {
    check_program(&mut javascript("conformance/client.mjs")).await;
    run(&mut javascript("typescript_api.mjs"), &one_node().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn the_operator_verbs_are_generated_from_the_openapi_document() {
    let cluster = one_node().await;
    let document = cluster.folder().join("openapi.json");
    fs::write(&document, cluster.get("n1", "/openapi.json").await).unwrap();
    let mut generate = Command::new("python3");
    generate.arg(manual::root().join("clients/generate.py")).stdin(fs::File::open(document).unwrap());
    run(generate.args(std::env::var_os("EVENER_GENERATE").is_none().then_some("--check")), &cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs grpcurl"]
async fn grpcurl_needs_no_files() {
    let cluster = one_node().await;
    let address = cluster.url("n1").replace("http://", "");
    let grpcurl = async |args: &[&str]| run(Command::new("grpcurl").arg("-plaintext").args(args), &cluster).await;
    let services = grpcurl(&[&address, "list"]).await;
    assert!(["evener.v1.Processing", "grpc.health.v1.Health", "umadb.v1.DCB"].iter().all(|it| services.contains(it)));
    let append = r#"{"events":[{"id":"1","source":"/s","type":"reflected"}]}"#;
    grpcurl(&["-d", append, &address, "evener.v1.Events/Append"]).await;
    assert!(grpcurl(&[&address, "evener.v1.Events/Read"]).await.contains("reflected"));
}
