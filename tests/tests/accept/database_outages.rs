//! Errors of a database that say nothing about the event use no attempt, in a node and in a Rust worker.

use std::sync::{Arc, Mutex};

use evener::{HasPool, prelude::*};
use evener_tests::{
    postgres::Postgres,
    test_cluster::{TIMEOUT, TestCluster, pause},
};
use sqlx::{PgPool, Pool, Postgres as Pg, Sqlite, SqlitePool, raw_sql};

use super::EVENER;

/// Linux answers each write to this device with `ENOSPC`.
const FULL_DISK: &str = "COPY (SELECT 1) TO '/dev/full'";
const TERMINATE: &str = "SELECT pg_terminate_backend(pg_backend_pid())";
const TABLE: &str = "CREATE TABLE entries (n BIGINT)";
const INSERT: &str = "INSERT INTO entries VALUES (1)";
const FUNCTIONS: &str = "
    CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN COPY (SELECT 1) TO '/dev/full'; END $$;
    CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql AS
        $$ BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); END $$";
/// Faults of the save, of the commit, and of the handler's own statements. Only the first attempt updates the row of
/// its segment: later ones are recorded as dead letters.
const FAULTS: [&str; 6] = [
    "CREATE TRIGGER fail AFTER UPDATE ON evener_checkpoints FOR EACH ROW EXECUTE FUNCTION fill()",
    "CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON entries INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fill()",
    "CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON entries INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION lose()",
    FULL_DISK,
    TERMINATE,
    "SET transaction_read_only = on",
];

#[derive(Event, Serialize, Deserialize)]
#[event(name = "noted.v1", key = number)]
struct Noted {
    number: usize,
}

/// A pool, and the statements with which the next calls of the handler begin.
struct App<DB: sqlx::Database> {
    pool: Pool<DB>,
    faults: Arc<Mutex<Vec<&'static str>>>,
}

impl<DB: sqlx::Database> App<DB> {
    fn new(pool: &Pool<DB>, faults: &[&'static str]) -> Self {
        Self { pool: pool.clone(), faults: Arc::new(Mutex::new(faults.iter().rev().copied().collect())) }
    }

    fn next_fault(&self) -> &'static str {
        self.faults.lock().unwrap().pop().unwrap_or("SELECT 1")
    }
}

impl<DB: sqlx::Database> Clone for App<DB> {
    fn clone(&self) -> Self {
        Self { pool: self.pool.clone(), faults: self.faults.clone() }
    }
}

impl<DB: sqlx::Database> HasPool<DB> for App<DB> {
    fn pool(&self) -> &Pool<DB> {
        &self.pool
    }
}

/// An error of a program that hides the one of sqlx from a downcast, as `anyhow` does too.
#[derive(Debug)]
struct Transparent(sqlx::Error);

impl std::fmt::Display for Transparent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Transparent {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source()
    }
}

async fn project(_: Noted, mut database: Checkpoint<Pg>, State(app): State<App<Pg>>) -> Result {
    raw_sql(app.next_fault()).execute(&mut *database).await?;
    raw_sql(INSERT).execute(&mut *database).await?;
    Ok(())
}

/// Makes a sequence dead once its event has used an attempt.
fn strict(processor: Processor) -> Processor {
    processor.segments(1).retry(10.millis(), 10.millis(), 1)
}

async fn postgres() -> (Postgres, PgPool) {
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    for statements in [TABLE, FUNCTIONS] {
        raw_sql(statements).execute(&pool).await.unwrap();
    }
    (server, pool)
}

/// Appends events of different sequences, and returns the causes of those that are set aside.
async fn handle(node: &Node, count: usize) -> Vec<String> {
    node.append("a", (0..count).map(|number| Noted { number })).await.unwrap();
    let waited = tokio::time::timeout(TIMEOUT, node.caught_up("p")).await.expect("no segment stays blocked");
    assert!(waited.as_ref().err().is_none_or(|error| error.code == "EV0608"), "{waited:?}");
    node.dead_letters("p").list().await.unwrap().into_iter().map(|dead_letter| dead_letter.cause).collect()
}

async fn embedded(processor: Processor) -> Node {
    Node::ephemeral().processor(strict(processor)).start().await.unwrap()
}

async fn count(pool: &PgPool) -> i64 {
    sqlx::query_scalar("SELECT count(*) FROM entries").fetch_one(pool).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_outage_uses_no_attempt_in_a_node() {
    let (_server, pool) = postgres().await;
    let app = App::new(&pool, &FAULTS);
    let node = embedded(Processor::new("p").on(project).with_state(app.clone())).await;
    assert_eq!(handle(&node, 1).await, [""; 0]);
    assert_eq!((count(&pool).await, app.next_fault()), (1, "SELECT 1"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_outage_uses_no_attempt_in_a_worker() {
    let (_server, pool) = postgres().await;
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let (node, app) = (Node::connect(&cluster.url("n1")).unwrap(), App::new(&pool, &FAULTS));
    let (worker, processor) = (node.clone(), strict(Processor::new("p").on(project).with_state(app.clone())));
    let working = tokio::spawn(async move { worker.work(processor).await });
    while node.caught_up("p").await.is_err() {
        assert!(!working.is_finished(), "{:?}", working.await);
        pause().await;
    }
    assert_eq!(handle(&node, 1).await, [""; 0]);
    assert_eq!((count(&pool).await, app.next_fault()), (1, "SELECT 1"));
    working.abort();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_wrapped_outage_uses_no_attempt() {
    async fn insert(_: Noted, _: Checkpoint<Pg>, State(app): State<App<Pg>>) -> Result<(), Transparent> {
        match app.next_fault() {
            "no server" => {
                let folder = tempfile::tempdir().unwrap();
                let options = sqlx::postgres::PgConnectOptions::new().socket(folder.path());
                sqlx::ConnectOptions::connect(&options).await.map(drop).map_err(Transparent)?;
            }
            fault => raw_sql(fault).execute(&app.pool).await.map(drop).map_err(Transparent)?,
        }
        raw_sql(INSERT).execute(&app.pool).await.map(drop).map_err(Transparent)
    }
    let (_server, pool) = postgres().await;
    let app = App::new(&pool, &[FULL_DISK, TERMINATE, "no server"]);
    let node = embedded(Processor::new("p").on(insert).with_state(app)).await;
    assert_eq!(handle(&node, 1).await, [""; 0]);
    assert_eq!(count(&pool).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn connections_that_have_stayed_read_only_are_replaced() {
    let (_server, pool) = postgres().await;
    let node = embedded(Processor::new("p").on(project).with_state(App::new(&pool, &[]))).await;
    assert_eq!(handle(&node, 1).await, [""; 0]);
    let mut all = Vec::new();
    while all.len() < pool.size() as usize {
        all.push(pool.acquire().await.unwrap());
    }
    for mut connection in all {
        raw_sql("SET default_transaction_read_only = on").execute(&mut *connection).await.unwrap();
    }
    assert_eq!(handle(&node, 1).await, [""; 0]);
    assert_eq!(count(&pool).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn what_one_event_can_cause_stays_its_failure() {
    let failures = [
        "SELECT 1 / 0",
        "nonsense",
        "SET LOCAL statement_timeout = 1; SELECT pg_sleep(10)",
        "SELECT repeat('x', 2000000000)",
        "SELECT count(pg_advisory_xact_lock(n)) FROM generate_series(1, 100000) AS n",
        "CREATE TABLE once (n INT UNIQUE INITIALLY DEFERRED); INSERT INTO once VALUES (1), (1)",
    ];
    let (_server, pool) = postgres().await;
    // Without successes between them, these failures would look like an outage.
    let mixed = failures.map(|failure| [failure, "SELECT 1"]).concat();
    let processor = Processor::new("p").on(project).transaction_per_event().with_state(App::new(&pool, &mixed));
    assert_eq!(handle(&embedded(processor).await, mixed.len()).await.len(), failures.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_or_read_only_file_uses_no_attempt() {
    async fn insert(_: Noted, mut database: Checkpoint<Sqlite>, State(app): State<App<Sqlite>>) -> Result {
        raw_sql(app.next_fault()).execute(&mut *database).await?;
        raw_sql(INSERT).execute(&mut *database).await?;
        Ok(())
    }
    let folder = tempfile::tempdir().unwrap();
    let pool = SqlitePool::connect(&format!("sqlite:{}/a.db?mode=rwc", folder.path().display())).await.unwrap();
    raw_sql(TABLE).execute(&pool).await.unwrap();
    // The second setting lasts as long as its connection.
    let faults =
        ["PRAGMA max_page_count = 20; CREATE TABLE large AS SELECT zeroblob(1000000)", "PRAGMA query_only = 1"];
    let node = embedded(Processor::new("p").on(insert).with_state(App::new(&pool, &faults))).await;
    assert_eq!(handle(&node, 1).await, [""; 0]);
    assert_eq!(raw_sql("SELECT * FROM entries").fetch_all(&pool).await.unwrap().len(), 1);
}
