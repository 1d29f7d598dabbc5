//! The rate of appends to an event store in PostgreSQL, beside the rate at which the same server commits single rows of
//! the same size, one after the other. Creates the tables of the store in that database.
//!
//! `cargo run --profile dist -p evener --features postgres --example postgres_append_rate DATABASE_URL`

use std::time::{Duration, Instant};

use evener::{
    RawEvent,
    stores::{
        EventStore as _, PostgresStore,
        append::{Condition, Request},
    },
};
use evener_core::{
    criteria::{Criteria, Criterion},
    event::DataKind,
    id::Position,
};
use futures::future::try_join_all;
use sqlx::PgPool;
use uuid::Uuid;

/// How long each line is measured.
const TIME: Duration = Duration::from_secs(5);
const PAYLOAD_BYTES: usize = 200;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[tokio::main]
async fn main() -> Result {
    let url = std::env::args().nth(1).ok_or("the URL of a database is missing")?;
    let store = PostgresStore::connect(&url).await?;
    println!("single commits: {:.0}/s", commit_rate(&PgPool::connect(&url).await?).await?);
    println!("writers  events of each append  condition  appends/s  events/s");
    for (writers, events, is_unique) in
        [(1, 1, false), (16, 1, false), (64, 1, false), (1, 100, false), (16, 100, false), (1, 1, true), (64, 1, true)]
    {
        let until = Instant::now() + TIME;
        let appends = try_join_all((0..writers).map(|_| {
            let store = store.clone();
            async move { tokio::spawn(write(store, events, is_unique, until)).await? }
        }));
        let rate = appends.await?.iter().sum::<usize>() as f64 / TIME.as_secs_f64();
        println!("{writers:>7}  {events:>21}  {is_unique:>9}  {rate:>9.0}  {:>8.0}", rate * events as f64);
    }
    Ok(())
}

/// Returns how many rows one connection inserts per second, each in a transaction of its own.
async fn commit_rate(pool: &PgPool) -> Result<f64> {
    sqlx::query("CREATE TABLE IF NOT EXISTS single_commits (row BYTEA)").execute(pool).await?;
    let (mut connection, begun, mut rows) = (pool.acquire().await?, Instant::now(), 0);
    while begun.elapsed() < TIME {
        let insert = sqlx::query("INSERT INTO single_commits VALUES ($1)").bind(vec![7_u8; PAYLOAD_BYTES]);
        insert.execute(&mut *connection).await?;
        rows += 1;
    }
    sqlx::query("DROP TABLE single_commits").execute(&mut *connection).await?;
    Ok(f64::from(rows) / TIME.as_secs_f64())
}

/// Appends until then, one append after the other, and returns their number. With `is_unique`, each has the condition
/// that no event has its tag.
async fn write(store: PostgresStore, events: usize, is_unique: bool, until: Instant) -> Result<usize> {
    let (writer, mut appends) = (Uuid::new_v4(), 0);
    while Instant::now() < until {
        let tag = format!("name={}", Uuid::new_v4());
        let event = || RawEvent {
            id: Uuid::new_v4(),
            source: "/rate".into(),
            kind: "rate.measured.v1".into(),
            stream: Some(format!("writer-{writer}")),
            tags: vec![tag.clone()],
            data_kind: DataKind::Binary,
            data: vec![7; PAYLOAD_BYTES],
            ..RawEvent::default()
        };
        let criteria = Criteria(vec![Criterion { types: Vec::new(), tags: vec![tag.clone()] }]);
        let conditions = is_unique.then_some(Condition { criteria, marker: Position(0) });
        let events = (0..events).map(|_| event()).collect();
        store.append(Request { events, conditions: conditions.into_iter().collect(), ..Request::default() }).await?;
        appends += 1;
    }
    Ok(appends)
}
