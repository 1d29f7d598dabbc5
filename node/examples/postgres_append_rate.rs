//! The rate of appends to an event store in PostgreSQL, beside the rate at which the same server commits single rows of
//! the same size, one after the other. Creates the tables of the store in that database.
//!
//! `cargo run --profile dist -p evener -F examples,postgres --example postgres_append_rate DATABASE_URL`

mod append_load;

use std::time::Instant;

use append_load::{LOADS, PAYLOAD_BYTES, Result, TIME, append_rate};
use evener::stores::PostgresStore;
use sqlx::PgPool;

#[tokio::main]
async fn main() -> Result {
    let url = std::env::args().nth(1).ok_or("the URL of a database is missing")?;
    let store = PostgresStore::connect(&url).await?;
    println!("single commits: {:.0}/s", commit_rate(&PgPool::connect(&url).await?).await?);
    println!("writers  events of each append  condition  appends/s  events/s");
    for load @ (writers, events, is_unique) in LOADS {
        let rate = append_rate(&store, load).await?;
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
