//! The Rust handler of the failure matrix, in a worker if `EVENER_SERVER` is set, and otherwise in an embedded node.
//! `tests/failures/README.md` has its contract.

use std::{
    env,
    fs::{self, OpenOptions},
    io::{self, Write},
    path::PathBuf,
    process, thread,
    time::{Duration, Instant},
};

use evener::prelude::*;
use serde_json::{Value, json};
use tokio::{io::AsyncReadExt, net::TcpStream, time::sleep};

use super::worker::declared;

/// How often a waiting handler looks for a repair.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_else(|_| panic!("{name} is not set"))
}

fn path(name: &str) -> PathBuf {
    PathBuf::from(variable("FAILURES_FOLDER")).join(name)
}

fn rules() -> Value {
    let text = fs::read(path("control.json")).expect("the control file can be read");
    serde_json::from_slice(&text).expect("the control file is JSON")
}

async fn is_above_limit() -> io::Result<bool> {
    let Some(port) = rules()["limit"].as_u64() else { return Ok(false) };
    Ok(TcpStream::connect(format!("127.0.0.1:{port}")).await?.read_u8().await? != b'y')
}

/// One call of the handler. If it is dropped before its end, the journal says that it was cancelled.
struct Call {
    place: String,
    key: String,
    position: u64,
    segment: u32,
    has_ended: bool,
}

impl Call {
    fn journal(&self, what: &str) {
        let Self { place, key, position, segment, .. } = self;
        let line = json!({"what": what, "place": place, "key": key, "position": position, "segment": segment});
        let file = OpenOptions::new().append(true).open(path("journal.ndjson"));
        file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes())).expect("the journal can be written");
    }

    /// Returns the action and the time that the control file has for this call.
    fn rule(&self) -> (String, Duration) {
        let rules = rules();
        let rule = [&self.key, &self.place, "*"].into_iter().find_map(|name| rules.get(name));
        let (action, ms) = rule.and_then(|rule| Deserialize::deserialize(rule).ok()).unwrap_or(("ok".to_owned(), 0));
        (action, Duration::from_millis(ms))
    }

    async fn act(&self) -> Result {
        let (rule, began) = (self.rule(), Instant::now());
        while began.elapsed() < rule.1 && self.rule() == rule {
            if rule.0 == "block" {
                thread::sleep(POLL_INTERVAL);
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
        let action = match rule.0.strip_suffix("-above-limit") {
            Some(action) if is_above_limit().await? => action,
            Some(_) => "ok",
            None => &rule.0,
        };
        match action {
            "ok" => Ok(()),
            "panic" => panic!("planned failure"),
            "crash" => process::abort(),
            "unavailable" => Err(Error::unavailable(1.secs(), "planned failure")),
            _ => Err(io::Error::other("planned failure").into()),
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.has_ended && !thread::panicking() {
            self.journal("cancelled");
        }
    }
}

async fn handle(event: Raw, Position(position): Position, claim: Claim) -> Result {
    let (place, key) = (variable("FAILURES_PLACE"), event.event.stream.as_deref().unwrap_or("").to_owned());
    let mut call = Call { place, key, position, segment: claim.segment.0, has_ended: false };
    call.journal("begin");
    let result = call.act().await;
    call.has_ended = true;
    if result.is_ok() {
        call.journal("end");
    }
    result
}

#[tokio::main]
pub(crate) async fn main() -> Result {
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    let create: Value = serde_json::from_str(&variable("FAILURES_CREATE"))?;
    let mut processor = declared(Processor::new("steps").on_any(handle), &create);
    if let Ok(concurrency) = std::env::var("FAILURES_CONCURRENCY") {
        processor = processor.concurrency(concurrency.parse()?);
    }
    if let Ok(rate) = env::var("FAILURES_RATE_LIMIT") {
        processor = processor.rate_limit(rate.parse()?);
    }
    if let Ok(servers) = env::var("EVENER_SERVER") {
        return Node::connect(&servers)?.work(processor).await;
    }
    let node = Node::from_env()?.processor(processor).start().await?;
    println!("{}", node.ready_line().unwrap_or_default());
    node.run().await
}
