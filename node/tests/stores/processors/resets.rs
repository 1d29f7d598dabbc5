//! Resets of a processor that is not paused.

use evener::{ResetAt, ResetRequest};

use super::*;

const BEGINNING: ResetRequest = ResetRequest::to(ResetAt::Beginning);

impl Database {
    /// Runs a processor that posts each event, except in a replay.
    async fn run_posting(&self) -> RunningProcessor {
        sqlx::query("CREATE TABLE IF NOT EXISTS posted (key BIGINT, nth BIGINT)").execute(&self.pool).await.unwrap();
        let posting = Processor::new("posting").on(post).no_replay().segments(2);
        self.store.run(posting.with_state(self.pool.clone())).await.unwrap()
    }

    /// Waits until this many events are posted; returns the number of rows and of distinct ones.
    async fn posted(&self, least: u32) -> (i64, i64) {
        let count = "SELECT count(*), count(DISTINCT (key, nth)) FROM posted HAVING count(*) >= $1";
        let reached = async {
            loop {
                let found = sqlx::query_as(count).bind(i64::from(least)).fetch_optional(&self.pool).await.unwrap();
                if let Some(found) = found {
                    return found;
                }
            }
        };
        timeout(LONG, reached).await.expect("the events are posted")
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p5_a_handler_without_replays_takes_effect_once_through_resets() {
    let database = Database::start().await;
    let (first, _second) = (database.run_posting().await, database.run_posting().await);
    for nth in 0..10 {
        database.append(0..10, nth).await;
        database.posted(nth * 10 + 1).await;
        first.reset(BEGINNING).await.unwrap();
    }
    caught_up(&first).await;
    assert_eq!(database.posted(0).await, (100, 100));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p5_what_a_dead_owner_committed_without_reporting_it_is_a_replay() {
    let database = Database::start().await;
    let owner = database.run_posting().await;
    database.append(0..10, 0).await;
    caught_up(&owner).await;
    // From now on it cannot record progress.
    let refuse = "ALTER TABLE evener_segments ADD CONSTRAINT stuck CHECK (next <= 10)";
    sqlx::query(refuse).execute(&database.pool).await.unwrap();
    database.append(0..10, 1).await;
    database.posted(20).await;
    owner.reset(BEGINNING).await.unwrap();
    drop(owner);
    sqlx::query("ALTER TABLE evener_segments DROP CONSTRAINT stuck").execute(&database.pool).await.unwrap();
    database.append(0..10, 2).await;
    caught_up(&database.run_posting().await).await;
    assert_eq!(database.posted(0).await, (30, 30));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn emits_of_a_replay_are_counted_and_a_reset_as_new_stores_them_once() {
    let database = Database::start().await;
    database.append(0..3, 1).await;
    let copy = async |Counted { key, nth }, emit: Emit| emit.append(format!("doubled-{key}"), [Doubled { key, nth }]);
    let store = database.store.clone().lease(LONG);
    let running = store.run(Processor::new("copying").on(copy).segments(1).start(Start::Head)).await.unwrap();
    running.reset(BEGINNING).await.unwrap();
    caught_up(&running).await;
    assert_eq!((running.emits_dropped(), database.doubled(0).await), (3, vec![]));
    let as_new = evener::ResetOptions::default().as_new();
    for _ in 0..2 {
        running.reset_with(BEGINNING, as_new).await.unwrap();
        caught_up(&running).await;
        assert_eq!((running.emits_dropped(), database.doubled(0).await), (3, vec![1]));
    }
}
