//! The Rust worker of the conformance suite. `tests/workers/README.md` has its contract.

use std::{env, fs::OpenOptions, io::Write, path::Path, thread, time::Duration};

use evener::{Deadline, handler::Delivery, prelude::*};
use evener_tests::test_cluster::now_us;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, PgPool, Postgres, QueryBuilder, Sqlite, SqlitePool};
use tokio::{task::block_in_place, time::sleep};

#[derive(Clone, Default, Event, Serialize, Deserialize)]
#[event(name = "step")]
#[serde(default)]
struct Step {
    n: i64,
    extend_ms: u64,
    sleep_ms: u64,
    block_ms: u64,
    fail: u32,
    retry_after_ms: Option<u64>,
    emit_bytes: usize,
    crash: bool,
}

/// The events of the second release, which adds a type with the same data.
#[derive(Event, Serialize, Deserialize)]
enum StepOrLeap {
    #[event(name = "step")]
    Step(Step),
    #[event(name = "leap")]
    Leap(Step),
}

/// The events that a release handles.
trait Handled: Event {
    fn step(&self) -> &Step;
}

impl Handled for Step {
    fn step(&self) -> &Step {
        self
    }
}

impl Handled for StepOrLeap {
    fn step(&self) -> &Step {
        let (Self::Step(step) | Self::Leap(step)) = self;
        step
    }
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "big")]
#[serde(transparent)]
struct Big(String);

fn table() -> String {
    env::var("WORKER_TABLE").unwrap_or_else(|_| "steps".into())
}

fn name() -> String {
    env::var("EVENER_WORKER").unwrap_or_else(|_| std::process::id().to_string())
}

/// The journal's lines about the events of one call. If the call is dropped, they say that it was cancelled.
struct Call {
    lines: Vec<Value>,
    deadline: Deadline,
}

impl<S> FromDelivery<S> for Call {
    fn from_delivery(delivery: &Delivery, state: &S) -> Result<Self> {
        let (meta, claim) = (Meta::of(delivery), Claim::from_delivery(delivery, state)?);
        let line = line(delivery.stored.position, &meta, &claim, Some(delivery.attempt), delivery.replaying);
        Ok(Self { lines: vec![line], deadline: Deadline::from_delivery(delivery, state)? })
    }
}

fn line(position: Position, meta: &Meta, claim: &Claim, attempt: Option<u32>, replaying: bool) -> Value {
    json!({"worker": name(), "position": position.0, "key": meta.stream(), "segment": claim.segment.0,
        "mask": claim.mask, "epoch": claim.epoch.0, "attempt": attempt, "replaying": replaying})
}

impl Call {
    fn write(&mut self, what: &str) {
        let Ok(path) = env::var("WORKER_JOURNAL") else { return };
        let (at_us, deadline_ms) = (now_us(), self.deadline.remaining().map(|time| time.as_millis() as u64));
        let mut text = String::new();
        for line in &mut self.lines {
            (line["what"], line["at_us"], line["deadline_ms"]) = (json!(what), json!(at_us), json!(deadline_ms));
            text += &format!("{line}\n");
        }
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).expect("the journal can be written");
    }

    /// Begins, and waits: first without an `.await`, at which a cancellation would drop the handler.
    async fn begin(&mut self, block_ms: u64, sleep_ms: u64) {
        self.write("begin");
        let hangs = || env::var("WORKER_HANG").is_ok_and(|path| Path::new(&path).exists());
        if block_ms > 0 || hangs() {
            block_in_place(|| {
                thread::sleep(block_ms.millis());
                while hangs() {
                    thread::sleep(20.millis());
                }
            });
        }
        if sleep_ms > 0 {
            sleep(sleep_ms.millis()).await;
        }
    }

    async fn begin_step(&mut self, step: &Step, attempt: u32) {
        self.deadline.extend(step.extend_ms.millis());
        let (block_ms, sleep_ms) = if attempt == 1 { (step.block_ms, step.sleep_ms) } else { (0, 0) };
        self.begin(block_ms, sleep_ms).await;
        if step.crash {
            std::process::exit(1);
        }
    }

    async fn begin_batch<E: Handled>(batch: &Batch<E>) -> Self {
        let of = |it: &evener::handler::Delivered<E>| line(it.position, &it.meta, batch.claim(), None, it.replaying);
        let lines = if env::var_os("WORKER_JOURNAL").is_some() { batch.iter().map(of).collect() } else { Vec::new() };
        let mut call = Self { lines, deadline: batch.deadline().clone() };
        call.begin(0, batch.iter().map(|it| it.event.step().sleep_ms).sum()).await;
        call
    }

    fn end(mut self, result: Result) -> Result {
        self.write(if result.is_ok() { "end" } else { "failed" });
        self.lines.clear();
        result
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.lines.is_empty() {
            self.write("cancelled");
        }
    }
}

impl Step {
    fn result(&self, attempt: u32) -> Result {
        match self.retry_after_ms {
            _ if attempt > self.fail => Ok(()),
            Some(ms) => Err(Error::after(ms.millis(), "planned")),
            None => Err(Error::retry("planned")),
        }
    }
}

async fn plain<E: Handled>(event: E, Attempt(attempt): Attempt, mut call: Call, emit: Emit) -> Result {
    let step = event.step();
    call.begin_step(step, attempt).await;
    if step.emit_bytes > 0 {
        emit.append("big", [Big("x".repeat(step.emit_bytes))])?;
    }
    call.end(step.result(attempt))
}

async fn plain_batch<E: Handled>(batch: Batch<E>) -> Result {
    Call::begin_batch(&batch).await.end(Ok(()))
}

/// Makes the handlers for one database: the statements are the same for both.
macro_rules! projection {
    ($name:ident, $database:ty) => {
        fn $name<E: Handled>(processor: &str, pool: sqlx::Pool<$database>, has_batches: bool) -> Processor {
            async fn insert(database: &mut Checkpoint<$database>, rows: Vec<(Position, &Meta, i64)>) -> Result {
                let into = format!("INSERT INTO {} (position, key, n, worker) ", table());
                let (mut insert, worker) = (QueryBuilder::<$database>::new(into), name());
                insert.push_values(rows, |mut row, (position, meta, n)| {
                    row.push_bind(position.0.cast_signed()).push_bind(meta.stream().map(str::to_owned));
                    row.push_bind(n).push_bind(worker.clone());
                });
                insert.build().execute(&mut **database).await?;
                Ok(())
            }

            async fn one<E: Handled>(
                event: E,
                position: Position,
                meta: Meta,
                Attempt(attempt): Attempt,
                mut call: Call,
                mut database: Checkpoint<$database>,
            ) -> Result {
                let step = event.step();
                call.begin_step(step, attempt).await;
                let inserted = insert(&mut database, vec![(position, &meta, step.n)]).await;
                call.end(inserted.and_then(|()| step.result(attempt)))
            }

            async fn all<E: Handled>(batch: Batch<E>, mut database: Checkpoint<$database>) -> Result {
                let call = Call::begin_batch(&batch).await;
                let rows = batch.iter().map(|it| (it.position, &it.meta, it.event.step().n)).collect();
                call.end(insert(&mut database, rows).await)
            }

            async fn clear(reset: Reset, mut database: Checkpoint<$database>) -> Result {
                let delete = AssertSqlSafe(format!("DELETE FROM {} WHERE position >= $1", table()));
                sqlx::query(delete).bind(reset.from().cast_signed()).execute(&mut *database).await?;
                Ok(())
            }

            let mut processor = Processor::new(processor);
            if env::var_os("WORKER_NO_SHARING").is_none() {
                processor = processor.share_transactions();
            }
            if env::var_os("WORKER_NO_HOOK").is_none() {
                processor = processor.before_replay(clear);
            }
            if has_batches { processor.on_batch(all::<E>) } else { processor.on(one::<E>) }.with_state(pool)
        }
    };
}
projection!(in_postgres, Postgres);
projection!(in_sqlite, Sqlite);

fn number(variable: &str) -> usize {
    env::var(variable).ok().and_then(|number| number.parse().ok()).unwrap_or(1)
}

pub(crate) fn declared(mut processor: Processor, create: &Value) -> Processor {
    let number = |value: &Value| value.as_u64().map(|number| number as u32);
    let time = |value: &Value| value.as_str()?.strip_suffix("ms")?.parse().ok().map(Duration::from_millis);
    if let Some(segments) = number(&create["segments"]) {
        processor = processor.segments(segments);
    }
    if let Some(deadline) = time(&create["deadline"]) {
        processor = processor.deadline(deadline);
    }
    if create["deadline"] == "none" {
        processor = processor.no_deadline();
    }
    if let Ok(on_error) = OnError::deserialize(&create["on_error"]) {
        processor = processor.on_error(on_error);
    }
    if create["start"] == "head" {
        processor = processor.start(Start::Head);
    }
    let [first, max, attempts] = ["first", "max", "attempts"].map(|part| &create["retry"][part]);
    let (first, max) = (time(first).unwrap_or(1.secs()), time(max).unwrap_or(60.secs()));
    processor.version(number(&create["version"]).unwrap_or(1)).retry(first, max, number(attempts).unwrap_or(10))
}

async fn handlers<E: Handled>() -> Result<Processor> {
    let (name, has_batches) = (env::var("WORKER_PROCESSOR")?, number("WORKER_BATCH") > 1);
    Ok(match env::var("WORKER_DATABASE") {
        Ok(url) if url.starts_with("sqlite:") => in_sqlite::<E>(&name, SqlitePool::connect(&url).await?, has_batches),
        Ok(url) => in_postgres::<E>(&name, PgPool::connect(&url).await?, has_batches),
        Err(_) if has_batches => Processor::new(name).on_batch(plain_batch::<E>),
        Err(_) => Processor::new(name).on(plain::<E>),
    })
}

#[tokio::main]
pub(crate) async fn main() -> Result {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let create: Value = serde_json::from_str(&env::var("WORKER_CREATE").unwrap_or_else(|_| "{}".into()))?;
    let has_leaps = create["types"] == json!(StepOrLeap::NAMES);
    let processor = if has_leaps { handlers::<StepOrLeap>().await? } else { handlers::<Step>().await? };
    let mut processor = declared(processor, &create);
    if let Ok(concurrency) = env::var("WORKER_CONCURRENCY") {
        processor = processor.concurrency(concurrency.parse()?);
    }
    Node::connect(&env::var("EVENER_SERVER")?)?.work(processor).await
}
