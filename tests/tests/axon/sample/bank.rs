//! An instance of the sample.

use std::{path::Path, process::Command, time::Instant};

use evener_cli::ReservedPort;
use evener_tests::test_cluster::{TIMEOUT, pause};
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};

use super::process::Process;

const JAR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../integrations/axon/sample/target/bank.jar");

/// It is killed when this is dropped.
pub(super) struct Bank {
    pub(super) url: String,
    pub(super) http: Client,
    _process: Process,
    _port: ReservedPort,
}

impl Bank {
    pub(super) async fn start(id: &str, properties: &[String]) -> Self {
        assert!(Path::new(JAR).exists(), "{JAR} is missing; run .ci/install");
        let port = ReservedPort::new().unwrap();
        let mut command = Command::new("java");
        command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-jar", JAR]).args(properties);
        command.arg(format!("--server.port={}", port.address().rsplit_once(':').unwrap().1));
        command.arg(format!("--axon.axonserver.client-id={id}"));
        let process = Process::new(command);
        process.logs("Started Bank").await;
        let http = evener_tests::http::builder().no_proxy().timeout(TIMEOUT * 2).build().unwrap();
        Self { url: format!("http://{}", port.address()), http, _process: process, _port: port }
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, String> {
        answer(self.http.get(format!("{}/{path}", self.url))).await
    }

    pub(super) async fn post(&self, path: &str) -> Result<Value, String> {
        answer(self.http.post(format!("{}/{path}", self.url))).await
    }

    /// Waits until a query has this result.
    pub(super) async fn shows(&self, path: &str, expected: &Value) {
        let begun = Instant::now();
        loop {
            let shown = self.get(path).await;
            if shown.as_ref() == Ok(expected) {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT * 2, "{path}: expected {expected}, got {shown:?}");
            pause().await;
        }
    }
}

/// Returns a row of the projection that no replay has written.
pub(super) fn row(account: &str, cents: usize) -> Value {
    json!({"account": account, "cents": cents, "replayed": 0})
}

pub(super) async fn answer(request: RequestBuilder) -> Result<Value, String> {
    let answer = request.send().await.map_err(|error| error.to_string())?;
    let (status, text) = (answer.status(), answer.text().await.map_err(|error| error.to_string())?);
    if status.is_success() { Ok(serde_json::from_str(&text).unwrap_or_else(|_| text.into())) } else { Err(text) }
}
