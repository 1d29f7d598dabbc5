//! A projection into SQLite in which each event takes effect exactly once, and its replay into a table with a new
//! column. `cargo run -p evener --example projection --features sqlite`.

use evener::{Promotion, prelude::*};
use sqlx::{Sqlite, SqlitePool};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1", key = account)]
struct Credited {
    account: String,
    cents: i64,
}

async fn project(event: Credited, mut database: Checkpoint<Sqlite>) -> Result {
    let add = "INSERT INTO balances VALUES ($1, $2) ON CONFLICT DO UPDATE SET cents = cents + $2";
    sqlx::query(add).bind(event.account).bind(event.cents).execute(&mut *database).await?;
    Ok(()) // commits the row together with the progress
}

async fn project_v2(event: Credited, mut database: Checkpoint<Sqlite>) -> Result {
    let add = "INSERT INTO balances_v2 VALUES ($1, $2, 1)
               ON CONFLICT DO UPDATE SET cents = cents + $2, credits = credits + 1";
    sqlx::query(add).bind(event.account).bind(event.cents).execute(&mut *database).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result {
    let folder = tempfile::tempdir()?;
    let pool = SqlitePool::connect(&format!("sqlite:{}/bank.db?mode=rwc", folder.path().display())).await?;
    let builder = || Node::from_args([format!("--data={}/node", folder.path().display())]);
    let first = || Processor::new("balances").on(project).share_transactions().with_state(pool.clone());
    let credited = |cents| Credited { account: "7".into(), cents };

    // The first release of the program.
    sqlx::query("CREATE TABLE balances (account TEXT PRIMARY KEY, cents BIGINT)").execute(&pool).await?;
    let node = builder()?.processor(first()).start().await?;
    node.append("account-7", [credited(100), credited(20)]).await?;
    node.caught_up("balances").await?;
    let cents: i64 = sqlx::query_scalar("SELECT cents FROM balances").fetch_one(&pool).await?;
    println!("version 1: {cents} cents");
    node.stop().await;

    // The next release also counts credits. Version 2 replays all events while version 1 keeps its table up to date.
    let create = "CREATE TABLE balances_v2 (account TEXT PRIMARY KEY, cents BIGINT, credits BIGINT)";
    sqlx::query(create).execute(&pool).await?;
    let second = Processor::new("balances").version(2).on(project_v2).with_state(pool.clone());
    let node = builder()?.processor(first()).processor(second).start().await?;
    node.caught_up("balances@2").await?;
    node.processor("balances").promote(Promotion::default()).await?; // or `evener processor promote balances`
    node.append("account-7", [credited(3)]).await?;
    node.caught_up("balances@2").await?;
    let row: (i64, i64) = sqlx::query_as("SELECT cents, credits FROM balances_v2").fetch_one(&pool).await?;
    println!("version 2: {} cents from {} credits", row.0, row.1);
    node.stop().await;
    Ok(())
}

#[cfg(test)]
mod tests;

#[test]
fn the_second_version_has_each_event_once() -> Result {
    tests::assert_prints(main, &["version 1: 120 cents", "version 2: 123 cents from 3 credits"])
}
