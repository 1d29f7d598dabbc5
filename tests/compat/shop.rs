//! The program of the fixtures. Built against a release, it writes them; built against this library, it continues them.
//! It uses only the API of release c54c571.
//!
//! | variable | meaning |
//! |---|---|
//! | `SHOP_CREDITS` | appends credits of 0, 1, 2, … cents, this many; those that are stored already are repetitions |
//! | `SHOP_SQLITE`, `SHOP_POSTGRES` | runs a node, with a `Checkpoint` processor for each of these database URLs |
//! | `SHOP_STORE` | uses the PostgreSQL store at this URL instead, prints its contents, and exits |
//! | `SHOP_REPAIRED` | handles the credit of 7 cents, which is set aside otherwise |

use std::env;

use evener::{Promotion, ResetAt, ResetRequest, cloudevent, node::caused_by, prelude::*, stores::PostgresStore};
use serde_json::{Value, json};
use sqlx::{PgPool, Postgres, Sqlite, SqlitePool};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "credited", key = account, tags(account))]
struct Credited {
    account: String,
    cents: i64,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "receipt")]
struct Receipt {
    cents: i64,
}

const CREATE: &str = "CREATE TABLE IF NOT EXISTS entries (cents BIGINT NOT NULL)";
const INSERT: &str = "INSERT INTO entries (cents) VALUES ($1)";

/// An event with all optional attributes and a binary payload.
const SCAN: &str = r#"{"id":"scan-1","source":"/scanner","type":"scanned","subject":"scans","key":"k","tags":"a=1,b=2",
    "time":"2026-01-31T08:00:00Z","datacontenttype":"image/png","dataschema":"urn:scan","dpi":300,"data_base64":"AAH/"}"#;

fn is_repaired() -> bool {
    env::var_os("SHOP_REPAIRED").is_some()
}

async fn check(event: Credited) -> Result {
    if event.cents == 7 && !is_repaired() { Err(Error::set_aside("unlucky")) } else { Ok(()) }
}

async fn book_in_sqlite(event: Credited, mut database: Checkpoint<Sqlite>) -> Result {
    sqlx::query(INSERT).bind(event.cents).execute(&mut *database).await?;
    check(event).await
}

async fn book_in_postgres(event: Credited, mut database: Checkpoint<Postgres>) -> Result {
    sqlx::query(INSERT).bind(event.cents).execute(&mut *database).await?;
    check(event).await
}

async fn send_receipt(event: Credited, emit: Emit) -> Result {
    emit.append("receipts", [Receipt { cents: event.cents }])
}

/// Returns a processor that does not retry by itself, so that its dead letters stay as they are.
fn processor<S: Clone + Send + Sync + 'static>(name: &str) -> Processor<S> {
    Processor::new(name).segments(2).retry(1.secs(), 1.secs(), 1)
}

async fn postgres_ledger(url: &str) -> Result<Processor> {
    let pool = PgPool::connect(url).await?;
    // `IF NOT EXISTS` needs the privilege to create tables even if the table exists.
    if sqlx::query("SELECT 1 FROM entries").execute(&pool).await.is_err() {
        sqlx::query(CREATE).execute(&pool).await?;
    }
    Ok(processor("postgres").on(book_in_postgres).with_state(pool))
}

async fn append(node: &Node) -> Result {
    node.append_raw([cloudevent::from_json(SCAN)?]).tracking("scanner", 41).await?;
    for cents in 0..env::var("SHOP_CREDITS")?.parse::<i64>()? {
        let account = (cents % 5).to_string();
        node.append(format!("account-{account}"), [Credited { account, cents }]).named(&format!("c{cents}")).await?;
    }
    Ok(())
}

async fn run_node() -> Result {
    let by_type = Component::new("by-type").on(check).sequence_by("type", |event| Some(event.kind().to_owned()));
    let audit: Processor = processor("audit").component(Component::new("by-key").on(check)).component(by_type);
    let receipts: Processor = processor("receipts").on(send_receipt);
    let mut builder = Node::from_env()?.log_to_stderr()?.processor(audit).processor(receipts);
    if let Ok(url) = env::var("SHOP_SQLITE") {
        let pool = SqlitePool::connect(&url).await?;
        sqlx::query(CREATE).execute(&pool).await?;
        builder = builder.processor(processor("sqlite").on(book_in_sqlite).with_state(pool));
    }
    if let Ok(url) = env::var("SHOP_POSTGRES") {
        builder = builder.processor(postgres_ledger(&url).await?);
    }
    let node = builder.start().await?;
    append(&node).await?;
    println!("{}", node.ready_line().unwrap_or_default());
    node.run().await
}

async fn run_store(url: &str) -> Result {
    let store = PostgresStore::connect(url).await?;
    let node = Node::on(store.clone());
    let is_new = node.tracked("scanner").await?.is_none();
    append(&node).await?;
    let ledger = store.run(postgres_ledger(url).await?).await?;
    let version = |version| -> Processor { processor("receipts").version(version).on(send_receipt) };
    if is_new {
        let first = store.run(version(1)).await?;
        first.caught_up().await?;
        first.reset(ResetRequest::to(ResetAt::Beginning).with_context("audit")).await?;
        first.caught_up().await?;
        let second = store.run(version(2)).await?;
        second.caught_up().await?;
        second.promote(Promotion { force: true, ..Promotion::of(2) }).await?;
        first.stop().await;
        second.stop().await;
        ledger.split(None).await?;
    }
    let receipts = store.run(version(2)).await?;
    receipts.caught_up().await?;
    // It may have a dead sequence, at which only later releases fail.
    ledger.caught_up().await.or_else(|error| if error.code == "EV0608" { Ok(()) } else { Err(error) })?;
    if is_repaired() {
        ledger.retry(caused_by("unlucky")).await?;
        let mut polls = tokio::time::interval(50.millis());
        while !ledger.dead_letters().await?.is_empty() {
            polls.tick().await;
        }
    }
    let events = node.read(Criteria::ANY).await?.events;
    let events = events.iter().map(|event| serde_json::from_str(&cloudevent::stored_to_json(event)));
    let events = events.collect::<Result<Vec<Value>, _>>()?;
    let (dead_letters, tracked) = (ledger.dead_letters().await?, node.tracked("scanner").await?);
    println!("{}", json!({"events": events, "letters": dead_letters, "tracked": tracked}));
    receipts.stop().await;
    ledger.stop().await;
    Ok(())
}

#[tokio::main]
pub(crate) async fn main() -> Result {
    match env::var("SHOP_STORE") {
        Ok(url) => run_store(&url).await,
        Err(_) => run_node().await,
    }
}
