//! A program with an embedded node, for the tests: its processor `ledger` adds up the amounts of accounts in the
//! database `LEDGER_DATABASE`, a URL of PostgreSQL or SQLite.
//!
//! An event is an amount for the account that is its stream. Some events fail once or more after they were written, and
//! each takes the time of `LEDGER_DELAY`, in microseconds. With `LEDGER_BATCHES=yes`, events are written in batches.
//! With a database `LEDGER_DATABASE_2`, the processor has a second version that writes there, and a processor
//! `billing`, also in two versions, emits an invoice for each order. It records its successful deliveries in the file
//! `LEDGER_DELIVERIES`. A handler without replays writes a notice for each event that is not in a batch.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::OpenOptions,
    io::Write,
    sync::Mutex,
    time::Duration,
};

use evener::{FromDelivery, handler::Delivery, prelude::*};
use evener_tests::test_cluster::now_us;
use sqlx::{PgPool, Postgres, QueryBuilder, Sqlite, sqlite::SqlitePoolOptions};

/// An event that is written in batches.
#[derive(Clone, Copy, Event, Serialize, Deserialize)]
#[event(name = "t")]
#[serde(transparent)]
struct Amount(i64);

/// An order with its number.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "order")]
#[serde(transparent)]
struct Order(u64);

/// The invoice for the order with this number.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "invoice")]
#[serde(transparent)]
struct Invoice(u64);

/// Returns whether a batch with this event has to fail: the first time in this process, if at all.
fn fails_first(position: u64) -> bool {
    static FAILED: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());
    position % 997 == 7 && FAILED.lock().is_ok_and(|mut failed| failed.insert(position))
}

/// The tables of this program. Entries that a replay replaces are kept as `cleared`. `node` is a process id, and
/// handlers of batches do not know their `attempt`.
const TABLES: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS notices (amount BIGINT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, total BIGINT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS entries (position BIGINT NOT NULL, account TEXT NOT NULL, amount BIGINT NOT NULL,
        epoch BIGINT NOT NULL, node BIGINT NOT NULL, lent BOOLEAN NOT NULL, replaying BOOLEAN NOT NULL, attempt BIGINT,
        cleared BOOLEAN NOT NULL DEFAULT FALSE)",
];

/// The start of the statement that adds entries.
const INSERT: &str = "INSERT INTO entries (position, account, amount, epoch, node, lent, replaying, attempt) ";

/// Returns how often the event at this position fails before it succeeds.
const fn failures(position: u64) -> u32 {
    match position {
        _ if position % 97 == 13 => 4, // the last attempts are those of another node
        _ if position % 31 == 7 => 1,
        _ => 0,
    }
}

fn delay() -> Duration {
    let delay = std::env::var("LEDGER_DELAY").ok().and_then(|delay| delay.parse().ok());
    Duration::from_micros(delay.unwrap_or_default())
}

/// Makes the processor for one database: the statements are the same for both.
macro_rules! ledger {
    ($name:ident, $database:ty) => {
        fn $name(pool: sqlx::Pool<$database>, version: u32) -> Processor {
            async fn add(
                event: Raw,
                Position(position): Position,
                Attempt(attempt): Attempt,
                Replaying(replaying): Replaying,
                claim: Claim,
                mut database: Checkpoint<$database>,
            ) -> Result {
                let account = event.event.stream.clone().unwrap_or_default();
                let amount: i64 = serde_json::from_slice(&event.event.data)?;
                sqlx::query(
                    "INSERT INTO accounts (name, total) VALUES ($1, $2)
                        ON CONFLICT (name) DO UPDATE SET total = accounts.total + excluded.total",
                )
                .bind(&account)
                .bind(amount)
                .execute(&mut *database)
                .await?;
                tokio::time::sleep(delay()).await;
                QueryBuilder::<$database>::new(INSERT)
                    .push_values([account], |mut row, account| {
                        row.push_bind(position.cast_signed()).push_bind(account).push_bind(amount);
                        row.push_bind(claim.epoch.0.cast_signed()).push(std::process::id()).push(claim.lent);
                        row.push_bind(replaying).push_bind(i64::from(attempt));
                    })
                    .build()
                    .execute(&mut *database)
                    .await?;
                if attempt <= failures(position) { Err(Error::retry("planned")) } else { Ok(()) }
            }

            async fn notify(event: Raw, mut database: Checkpoint<$database>) -> Result {
                let amount: i64 = serde_json::from_slice(&event.event.data)?;
                sqlx::query("INSERT INTO notices (amount) VALUES ($1)").bind(amount).execute(&mut *database).await?;
                Ok(())
            }

            async fn add_all(batch: Batch<Amount>, mut database: Checkpoint<$database>) -> Result {
                let account = |meta: &Meta| meta.stream().unwrap_or_default().to_owned();
                let mut totals = BTreeMap::new();
                for added in batch.iter() {
                    *totals.entry(account(&added.meta)).or_default() += added.event.0;
                }
                QueryBuilder::<$database>::new("INSERT INTO accounts (name, total) ")
                    .push_values(totals, |mut row, (name, total): (String, i64)| {
                        row.push_bind(name).push_bind(total);
                    })
                    .push(" ON CONFLICT (name) DO UPDATE SET total = accounts.total + excluded.total")
                    .build()
                    .execute(&mut *database)
                    .await?;
                let (claim, node) = (batch.claim(), std::process::id());
                QueryBuilder::<$database>::new(INSERT)
                    .push_values(batch.iter(), |mut row, added| {
                        row.push_bind(added.position.0.cast_signed()).push_bind(account(&added.meta));
                        row.push_bind(added.event.0).push_bind(claim.epoch.0.cast_signed());
                        row.push(node).push(claim.lent).push_bind(added.replaying).push("NULL");
                    })
                    .build()
                    .execute(&mut *database)
                    .await?;
                let fails = batch.iter().any(|added| fails_first(added.position.0));
                if fails { Err(Error::retry("planned")) } else { Ok(()) }
            }

            async fn clear(reset: Reset, mut database: Checkpoint<$database>) -> Result {
                let from = reset.from().cast_signed();
                let entries = "UPDATE entries SET cleared = TRUE WHERE position >= $1 AND NOT cleared";
                sqlx::query(entries).bind(from).execute(&mut *database).await?;
                sqlx::query("DELETE FROM accounts").execute(&mut *database).await?;
                let totals = "INSERT INTO accounts (name, total)
                    SELECT account, CAST(SUM(amount) AS BIGINT) FROM entries WHERE NOT cleared GROUP BY account";
                sqlx::query(totals).execute(&mut *database).await?;
                Ok(())
            }

            let retry = |processor: Processor<_>| processor.retry(50.millis(), 100.millis(), 10);
            let ledger = retry(Processor::new("ledger").version(version)).before_replay(clear);
            let ledger = match std::env::var_os("LEDGER_BATCHES") {
                Some(_) => ledger.on_batch(add_all),
                None => ledger.on_any(add).on_any(notify).no_replay().types(["t"]).share_transactions(),
            };
            ledger.with_state(pool)
        }
    };
}
ledger!(in_postgres, Postgres);
ledger!(in_sqlite, Sqlite);

/// Makes a version of the processor, with its tables in the database at `url`.
async fn ledger(url: &str, version: u32) -> Result<Processor> {
    if !url.starts_with("sqlite:") {
        let pool = PgPool::connect(url).await?;
        for table in TABLES {
            sqlx::query(table).execute(&pool).await?;
        }
        return Ok(in_postgres(pool, version));
    }
    let pool = SqlitePoolOptions::new().max_connections(4).connect(url).await?;
    sqlx::query("PRAGMA journal_mode = WAL").execute(&pool).await?;
    for table in TABLES {
        sqlx::query(table).execute(&pool).await?;
    }
    Ok(in_sqlite(pool, version))
}

/// The replay to which a delivery belongs, named after its version and generation; `None` if the event is new.
struct Pass(Option<String>);

impl<S> FromDelivery<S> for Pass {
    fn from_delivery(delivery: &Delivery, _: &S) -> Result<Self> {
        Ok(Self(delivery.replaying.then(|| format!("{}/{}", delivery.processor, delivery.generation))))
    }
}

/// Makes a version of the processor that emits. New orders of the stream `poison` always fail.
fn billing(version: u32) -> Processor {
    async fn bill(Order(number): Order, meta: Meta, Attempt(attempt): Attempt, Pass(pass): Pass, emit: Emit) -> Result {
        if meta.stream() == Some("poison") {
            // After the third failure it stays lent.
            let wait = if attempt < 3 { 10.millis() } else { 3_600.secs() };
            return pass.map(drop).ok_or_else(|| Error::after(wait, "poison"));
        }
        emit.append(format!("invoices-{}", meta.stream().unwrap_or_default()), [Invoice(number)])?;
        if attempt <= failures(number) {
            return Err(Error::retry("planned"));
        }
        let line = format!("{} {number} {}\n", now_us(), pass.as_deref().unwrap_or("new"));
        let path = std::env::var("LEDGER_DELIVERIES")?;
        OpenOptions::new().create(true).append(true).open(path)?.write_all(line.as_bytes())?;
        // Orders take long enough that changes happen while they are handled.
        tokio::time::sleep(if pass.is_none() && number % 16 == 0 { 400.millis() } else { 10.millis() }).await;
        Ok(())
    }
    Processor::new("billing").version(version).retry(50.millis(), 100.millis(), 10).on(bill)
}

#[tokio::main]
pub(crate) async fn main() -> Result {
    let mut node = Node::from_env()?.processor(ledger(&std::env::var("LEDGER_DATABASE")?, 1).await?);
    if let Ok(second) = std::env::var("LEDGER_DATABASE_2") {
        node = node.processor(ledger(&second, 2).await?).processor(billing(1)).processor(billing(2));
    }
    let node = node.start().await?;
    println!("{}", node.ready_line().unwrap_or_default());
    node.run().await
}
