//! A worker that writes to its own database: each event takes effect there exactly once.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use evener::{HasPool, prelude::*};
use evener_tests::{
    postgres::Postgres,
    test_cluster::{TestCluster, pause},
};
use sqlx::{PgPool, Postgres as Pg, Sqlite, SqlitePool};
use tokio::sync::watch;

use super::EVENER;

const KEYS: u64 = 20;
/// A frozen node loses its segments soon, and its connections stay open for longer.
const TIMES: [&str; 6] = ["--heartbeat", "100ms", "--election", "450ms", "--lease", "2s"];

#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1", key = account)]
struct Credited {
    account: u64,
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_each_event_takes_effect_once_although_workers_and_nodes_are_killed() {
    async fn credit(_: Credited, Position(at): Position, mut database: Checkpoint<Sqlite>) -> Result {
        let insert = sqlx::query("INSERT INTO entries VALUES ($1)").bind(at.cast_signed());
        insert.execute(&mut *database).await?;
        Ok(())
    }
    async fn reach(pool: &SqlitePool, count: usize) -> Vec<i64> {
        loop {
            let positions: Vec<i64> =
                sqlx::query_scalar("SELECT position FROM entries ORDER BY position").fetch_all(pool).await.unwrap();
            if positions.len() >= count {
                return positions;
            }
            pause().await;
        }
    }
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let url = format!("sqlite:{}?mode=rwc", cluster.folder().join("accounts.db").display());
    let pool = SqlitePool::connect(&url).await.unwrap();
    sqlx::raw_sql("PRAGMA journal_mode = WAL; CREATE TABLE entries (position BIGINT)").execute(&pool).await.unwrap();
    let node = Node::connect(&cluster.all_urls()).unwrap();
    let worker = || {
        let processor = Processor::new("accounts").on(credit).segments(8).with_state(pool.clone());
        let node = node.clone();
        tokio::spawn(async move { node.work(processor).await })
    };
    let mut workers = vec![worker(), worker()];
    for round in 0..6 {
        for _ in 0..10 {
            node.append("a", (0..KEYS).map(|account| Credited { account })).await.unwrap();
        }
        reach(&pool, (200 * round + 50) as usize).await;
        workers.remove(0).abort();
        workers.push(worker());
        if round == 2 {
            cluster.kill("n2").await;
        }
        if round == 4 {
            cluster.start("n2").await;
        }
    }
    assert_eq!(reach(&pool, 1_200).await, (0..1_200).collect::<Vec<_>>());
    cluster.wait_passed("accounts").await;
    assert_eq!(reach(&pool, 0).await.len(), 1_200);
}

/// What the handlers of the frozen node's events use.
#[derive(Clone)]
struct App {
    pool: PgPool,
    calls: Arc<AtomicUsize>,
    is_released: watch::Receiver<bool>,
}

impl HasPool<Pg> for App {
    fn pool(&self) -> &PgPool {
        &self.pool
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p5_a_worker_commits_nothing_for_a_node_that_has_lost_the_segment() {
    async fn credit(event: Credited, mut database: Checkpoint<Pg>, State(app): State<App>) -> Result {
        let insert = sqlx::query("INSERT INTO entries VALUES ($1)").bind(event.account.cast_signed());
        insert.execute(&mut *database).await?;
        if event.account == 1 && app.calls.fetch_add(1, SeqCst) == 0 {
            app.is_released.clone().wait_for(|is_released| *is_released).await?;
        }
        Ok(())
    }
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    // The transaction waits for longer than a checkpoint lets it by default.
    let prepare =
        "ALTER ROLE evener SET idle_in_transaction_session_timeout = '60s'; CREATE TABLE entries (account BIGINT)";
    sqlx::raw_sql(prepare).execute(&pool).await.unwrap();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let entries = async || -> Vec<i64> {
        sqlx::query_scalar("SELECT account FROM entries ORDER BY account").fetch_all(&pool).await.unwrap()
    };
    let mut cluster = TestCluster::three_nodes(EVENER, &TIMES).await;
    let node = Node::connect(&cluster.all_urls()).unwrap();
    let (release, is_released) = watch::channel(false);
    let app = App { pool: pool.clone(), calls: Arc::default(), is_released };
    // One for each node: a worker does not run two attempts of a sequence at the same time.
    let working = ["n1", "n2", "n3"].map(|name| {
        let processor = Processor::new("accounts").on(credit).segments(1).with_state(app.clone());
        let node = Node::connect(&cluster.url(name)).unwrap();
        tokio::spawn(async move { node.work(processor).await })
    });
    node.append("a", [Credited { account: 0 }]).await.unwrap();
    // The worker creates the processor.
    while entries().await.is_empty() {
        pause().await;
    }
    let owner = cluster.wait_passed("accounts").await.segments[0].owner.clone().unwrap();
    node.append("a", [Credited { account: 1 }]).await.unwrap();
    while app.calls.load(SeqCst) == 0 {
        pause().await;
    }
    cluster.freeze(&owner).await;
    while entries().await != [0, 1] {
        pause().await;
    }
    release.send(true).unwrap();
    let open = "SELECT count(*) FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'";
    while sqlx::query_scalar::<_, i64>(open).fetch_one(&pool).await.unwrap() > 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!((entries().await, app.calls.load(SeqCst)), (vec![0, 1], 2), "the first transaction was refused");
    cluster.thaw(&owner).await;
    cluster.wait_passed("accounts").await;
    assert_eq!(entries().await, [0, 1]);
    working.iter().for_each(tokio::task::JoinHandle::abort);
}
