//! Embedded projections whose database loses transactions.

use std::time::Duration;

use evener_api::internal::text::describe::time_text;
use evener_core::{command::Selection, common::ComponentId};
use sqlx::{AssertSqlSafe, Sqlite, SqlitePool, sqlite::SqlitePoolOptions};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::Node;
use crate::{RawEvent, ResetAt, ResetRequest, engine::Erase, prelude::*};

const TABLES: [&str; 3] = ["entries", "evener_checkpoints", "evener_letters"];
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Event, Serialize, Deserialize)]
#[event(name = "entered", key = account)]
struct Entered {
    account: i64,
    number: i64,
}

async fn enter(Entered { number, .. }: Entered, mut database: Checkpoint<Sqlite>) -> Result {
    let insert = sqlx::query("INSERT INTO entries SELECT $1 WHERE $1 NOT IN refused").bind(number);
    if insert.execute(&mut *database).await?.rows_affected() == 0 { Err(Error::set_aside("refused")) } else { Ok(()) }
}

struct Projection {
    node: Node,
    pool: SqlitePool,
}

impl Projection {
    /// Starts a projection that has handled the event 0.
    async fn start() -> Self {
        let pool = SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await.unwrap();
        sqlx::raw_sql("CREATE TABLE entries (number); CREATE TABLE refused (number)").execute(&pool).await.unwrap();
        let processor = Processor::new("p").on(enter).segments(1).with_state(pool.clone());
        let this = Self { node: Node::ephemeral().processor(processor).start().await.unwrap(), pool };
        this.append(&[0]).await;
        assert_eq!(this.entries().await, [0]);
        this
    }

    /// Appends events, whose last digit is their account.
    async fn append(&self, numbers: &[i64]) {
        self.node.append("a", numbers.iter().map(|&number| Entered { account: number % 10, number })).await.unwrap();
    }

    async fn execute(&self, sql: &str) {
        sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&self.pool).await.unwrap();
    }

    async fn back_up(&self) {
        super::passed(&self.node, "p").await;
        self.execute(&TABLES.map(|it| format!("CREATE TABLE {it}_copy AS SELECT * FROM {it};")).concat()).await;
    }

    async fn restore(&self) {
        self.execute(&TABLES.map(|it| format!("DELETE FROM {it}; INSERT INTO {it} SELECT * FROM {it}_copy;")).concat())
            .await;
    }

    /// Returns the table, in the order of its rows, as soon as the processor has caught up.
    async fn entries(&self) -> Vec<i64> {
        let waited = timeout(PATIENCE, self.node.caught_up("p")).await;
        assert!(matches!(waited, Ok(Ok(()))), "{:?}", self.node.processor("p").status().await);
        self.rows().await
    }

    async fn rows(&self) -> Vec<i64> {
        sqlx::query_scalar("SELECT number FROM entries ORDER BY rowid").fetch_all(&self.pool).await.unwrap()
    }

    async fn reset(&self, to: ResetAt) -> String {
        let options = crate::ResetOptions::default().tables_cleared();
        self.node.processor("p").reset_with(ResetRequest::to(to), options).await.unwrap().why.unwrap_or_default()
    }

    async fn assert_stalls(&self, why: &str) {
        let begun = Instant::now();
        let segment = loop {
            let segment = self.node.processor("p").status().await.unwrap().segments.remove(0);
            if segment.state != "running" || begun.elapsed() > PATIENCE {
                break segment;
            }
        };
        let reason = segment.reason.unwrap_or_default();
        assert!(segment.lag_events > 0 && reason.contains(why) && reason.contains("--accept-database"), "{reason}");
    }
}

#[tokio::test]
async fn p5_missing_events_take_effect_again_except_for_those_that_were_skipped() {
    let it = Projection::start().await;
    let (processor, dead_letters) = (it.node.processor("p"), it.node.dead_letters("p"));
    it.execute("INSERT INTO refused VALUES (1), (2), (4)").await;
    it.append(&[1, 2, 11, 3]).await;
    it.back_up().await;
    it.append(&[4, 5]).await;
    super::passed(&it.node, "p").await;
    assert_eq!(it.rows().await, [0, 3, 5]);
    it.execute("DELETE FROM refused").await;
    for account in ["2", "4"] {
        dead_letters.skip(Selection::Sequence(ComponentId(0), account.into())).await.unwrap();
    }
    dead_letters.retry(Selection::All).await.unwrap();
    it.node.caught_up("p").await.unwrap();
    processor.pause().await.unwrap();
    it.reset(ResetAt::Head).await;
    it.append(&[6]).await;
    it.reset(ResetAt::Head).await;
    processor.resume().await.unwrap();
    it.append(&[21]).await;
    assert_eq!(it.entries().await, [0, 3, 5, 1, 11, 21]);
    it.restore().await;
    assert_eq!(it.entries().await, [0, 3, 1, 11, 5, 21]);
}

#[tokio::test]
async fn p5_a_database_without_rows_waits_until_it_is_rebuilt_or_accepted() {
    for (clear, to) in [("DELETE FROM entries", ResetAt::Beginning), ("", ResetAt::TokensBeyondHead)] {
        let it = Projection::start().await;
        it.execute(&format!("DROP TABLE evener_checkpoints; {clear}")).await;
        it.assert_stalls("has no rows").await;
        it.append(&[1]).await;
        it.reset(to).await;
        assert_eq!(it.entries().await, [0, 1]);
        let mut first = crate::engine::AwaitHandled::default();
        (first.name, first.next) = ("p".into(), 1);
        assert_eq!(it.node.get(first).await.is_ok(), !clear.is_empty(), "an accepted table may lack the event");
    }
}

#[tokio::test]
async fn p5_a_copy_from_before_a_reset_waits_for_that_reset() {
    let it = Projection::start().await;
    it.back_up().await;
    assert!(it.reset(ResetAt::Beginning).await.contains("only a replay hook clears"));
    assert_eq!(it.entries().await, [0, 0]);
    it.restore().await;
    it.assert_stalls("reset to position 0").await;
    it.reset(ResetAt::Beginning).await;
    assert_eq!(it.entries().await, [0, 0]);
}

#[tokio::test]
async fn p5_missing_events_that_have_expired_are_named_by_the_status_and_by_a_reset() {
    let it = Projection::start().await;
    it.back_up().await;
    it.append(&[1]).await;
    assert_eq!(it.entries().await, [0, 1]);
    let recorded = async || it.node.read(crate::Criteria::ANY).await.unwrap().events.pop().unwrap().recorded;
    let old = recorded().await;
    while recorded().await == old {
        it.node
            .append_raw([RawEvent {
                id: Uuid::new_v4(),
                kind: "tick".into(),
                source: "/".into(),
                ..RawEvent::default()
            }])
            .await
            .unwrap();
    }
    it.append(&[2]).await;
    assert_eq!(it.entries().await, [0, 1, 2]);
    it.node.get(Erase::before(time_text(old.after(Duration::from_millis(1)))).because("old")).await.unwrap();
    it.restore().await;
    it.assert_stalls("from position 1 on, and some of them have expired").await;
    it.reset(ResetAt::TokensBeyondHead).await;
    assert_eq!(it.entries().await, [0, 2]);
    assert!(it.reset(ResetAt::Beginning).await.contains("misses the payload of 2 erased or expired events"));
}

#[tokio::test]
async fn a_wait_forgets_a_success_that_the_database_has_lost() {
    let it = Projection::start().await;
    it.back_up().await;
    let lost = it.node.append("a", [Entered { account: 1, number: 1 }]).await.unwrap();
    it.node.handled("p", lost).await.unwrap();
    assert_eq!(it.entries().await, [0, 1]);
    it.execute("INSERT INTO refused VALUES (1)").await;
    it.restore().await;
    assert_eq!(it.node.caught_up("p").await.unwrap_err().code, "EV0608");
    assert_eq!(it.rows().await, [0]);
    assert!(it.node.handled("p", lost).await.unwrap_err().message.contains("refused"));
}

#[tokio::test]
async fn a_wrapper_writes_in_the_transaction_of_its_handlers() {
    let pool = SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await.unwrap();
    sqlx::raw_sql("CREATE TABLE entries (number); CREATE TABLE refused AS SELECT 2").execute(&pool).await.unwrap();
    async fn mark(next: crate::Next) -> Result {
        sqlx::query("INSERT INTO entries VALUES (-1)").execute(&mut *next.checkpoint::<Sqlite>()?).await?;
        next.run().await
    }
    let processor = Processor::new("p").on(enter).wrap(mark).segments(1).with_state(pool.clone());
    let it = Projection { node: Node::ephemeral().processor(processor).start().await.unwrap(), pool };
    it.append(&[1, 2, 3]).await;
    assert_eq!(it.node.caught_up("p").await.unwrap_err().code, "EV0608");
    assert_eq!(it.rows().await, [-1, 1, -1, 3]);
}

#[tokio::test]
async fn all_answers_agree_on_an_event_that_the_database_lacks() {
    let it = Projection::start().await;
    it.back_up().await;
    let appended = it.node.append("a", [Entered { account: 1, number: 1 }]).await.unwrap();
    assert_eq!(it.entries().await, [0, 1]);
    it.restore().await;
    it.node.handled("p", appended).await.unwrap();
    let rows: i64 = sqlx::query_scalar("SELECT count(*) FROM entries").fetch_one(&it.pool).await.unwrap();
    assert_eq!(rows, 2, "the wait includes the repair");

    assert_eq!(it.entries().await, [0, 1]);
    it.execute(&TABLES.map(|it| format!("DELETE FROM {it};")).concat()).await;
    super::wait_tests::check(&it.node, "p", appended, "pending").await;
}
