//! Handlers that write to a database by a checkpoint, as a program uses them.

use std::time::Duration;

use sqlx::{Sqlite, SqlitePool, sqlite::SqlitePoolOptions};

use super::{Node, NodeBuilder};
use crate::{HasPool, ResetAt, ResetRequest, prelude::*, testing::TestCluster};

#[derive(Clone, Debug, Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1", key = account)]
struct Credited {
    account: u64,
    cents: i64,
}

/// Returns a database in memory, with a table of entries.
async fn database() -> SqlitePool {
    // Each connection would have a database of its own.
    let pool = SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await.unwrap();
    sqlx::query("CREATE TABLE entries (account BIGINT, cents BIGINT)").execute(&pool).await.unwrap();
    pool
}

async fn insert(event: &Credited, database: &mut Checkpoint<Sqlite>) -> Result {
    let insert = sqlx::query("INSERT INTO entries VALUES ($1, $2)").bind(event.account.cast_signed()).bind(event.cents);
    insert.execute(&mut **database).await?;
    Ok(())
}

async fn credit(event: Credited, mut database: Checkpoint<Sqlite>) -> Result {
    insert(&event, &mut database).await
}

async fn entries(pool: &SqlitePool) -> Vec<(i64, i64)> {
    sqlx::query_as("SELECT account, cents FROM entries ORDER BY account, cents").fetch_all(pool).await.unwrap()
}

/// Starts a node with a processor, and appends an event for each account.
async fn start(processor: Processor, accounts: u64) -> Node {
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", (0..accounts).map(|account| Credited { account, cents: 5 })).await.unwrap();
    node
}

/// Returns why an event was set aside.
async fn cause(node: &Node) -> String {
    loop {
        if let Some(dead_letter) = node.dead_letters("accounts").list().await.unwrap().pop() {
            return dead_letter.cause;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn p5_all_handlers_of_an_event_take_effect_together_or_not_at_all() {
    async fn fail_once(event: Credited, Attempt(attempt): Attempt, mut database: Checkpoint<Sqlite>) -> Result {
        insert(&Credited { cents: 7, ..event }, &mut database).await?;
        if attempt == 1 && event.account == 1 { Err(Error::retry("planned")) } else { Ok(()) }
    }
    let pool = database().await;
    let processor = Processor::new("accounts").on(credit).on(fail_once).retry(10.millis(), 10.millis(), 3);
    let node = start(processor.with_state(pool.clone()), 3).await;
    node.caught_up("accounts").await.unwrap();
    while !node.dead_letters("accounts").list().await.unwrap().is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(entries(&pool).await, [(0, 5), (0, 7), (1, 5), (1, 7), (2, 5), (2, 7)]);
}

#[tokio::test]
async fn a_replay_clears_a_table_and_fills_it_again() {
    async fn clear(_: Reset, mut database: Checkpoint<Sqlite>) -> Result {
        sqlx::query("DELETE FROM entries").execute(&mut *database).await?;
        Ok(())
    }
    async fn store(batch: Batch<Credited>, mut database: Checkpoint<Sqlite>, State(_): State<SqlitePool>) -> Result {
        for credited in &*batch {
            insert(&credited.event, &mut database).await?;
        }
        Ok(())
    }
    let [one, two] = [(); 2].map(|()| Processor::new("accounts").before_replay(clear));
    let by_stream = Component::new("single").on(credit).sequencing(Sequencing::Stream);
    let two = two.component(Component::new("batches").on_batch(store)).component(by_stream);
    for (processor, components) in [(one.on_batch(store), 1), (two, 2)] {
        let pool = database().await;
        let node = start(processor.with_state(pool.clone()), 20).await;
        node.caught_up("accounts").await.unwrap();
        let all: Vec<_> = (0..20 * components).map(|nth| (nth / components, 5)).collect();
        assert_eq!(entries(&pool).await, all);
        node.processor("accounts").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
        while node.processor("accounts").status().await.unwrap().replay.is_none_or(|replay| replay.phase != "ended") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(entries(&pool).await, all);
    }
}

#[tokio::test]
async fn a_checkpoint_that_is_still_in_use_is_not_committed() {
    async fn keep(event: Credited, mut database: Checkpoint<Sqlite>) -> Result {
        insert(&event, &mut database).await?;
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(500)).await;
            drop(database);
        });
        Ok(())
    }
    let pool = database().await;
    let node = start(Processor::new("accounts").on(keep).with_state(pool.clone()), 1).await;
    let cause = cause(&node).await;
    assert!(cause.contains("its `Checkpoint` is still in use"), "{cause}");
    assert_eq!(entries(&pool).await, []);
}

/// An event that was stored as one and is two now.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.transferred.v1")]
struct Transferred {
    from: u64,
    to: u64,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.moved.v1", key = account, split_from = Transferred)]
struct Moved {
    account: u64,
    cents: i64,
}

impl From<Transferred> for Vec<Moved> {
    fn from(Transferred { from, to }: Transferred) -> Self {
        vec![Moved { account: from, cents: -5 }, Moved { account: to, cents: 5 }]
    }
}

#[tokio::test]
async fn p5_the_parts_of_an_event_take_effect_together() {
    async fn record(Moved { account, cents }: Moved, mut database: Checkpoint<Sqlite>) -> Result {
        insert(&Credited { account, cents }, &mut database).await?;
        if account == 9 { Err(Error::set_aside("frozen")) } else { Ok(()) }
    }
    let pool = database().await;
    let node = Node::ephemeral().processor(Processor::new("accounts").on(record).with_state(pool.clone()));
    let node = node.start().await.unwrap();
    node.append("a", [Transferred { from: 1, to: 9 }]).await.unwrap();
    assert_eq!(cause(&node).await, "frozen");
    node.append("b", [Transferred { from: 1, to: 2 }]).await.unwrap();
    super::passed(&node, "accounts").await;
    assert_eq!(entries(&pool).await, [(1, -5), (2, 5)]);
}

#[tokio::test]
async fn a_handler_takes_one_checkpoint() {
    async fn take_two(_: Credited, _: Checkpoint<Sqlite>, _: Checkpoint<Sqlite>) {}
    let node = start(Processor::new("accounts").on(take_two).with_state(database().await), 1).await;
    let cause = cause(&node).await;
    assert!(cause.contains("a handler can take one `Checkpoint`"), "{cause}");
}

#[tokio::test]
async fn all_handlers_of_a_processor_take_a_checkpoint_or_none_does() {
    #[derive(Clone)]
    struct App(SqlitePool);
    impl HasPool<Sqlite> for App {
        fn pool(&self) -> &SqlitePool {
            &self.0
        }
    }
    async fn count(_: Credited) {}
    let app = App(database().await);
    let error = Processor::new("accounts").on(credit).on(count).with_state(app.clone()).into_parts().err().unwrap();
    assert!(error.to_string().contains("all others and its `before_replay` hook must take one"), "{error}");
    async fn emit(_: Credited, _: Emit, _: Checkpoint<Sqlite>) {}
    let error = Processor::new("accounts").on(emit).with_state(app.clone()).into_parts().err().unwrap();
    assert!(error.to_string().contains("emit events from another processor"), "{error}");
    assert!(Processor::new("accounts").on(credit).with_state(app).into_parts().is_ok());
}

#[tokio::test]
async fn tables_that_cannot_be_created_are_named_with_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("accounts.db");
    std::fs::write(&file, "").unwrap();
    let pool = SqlitePool::connect(&format!("sqlite:{}?mode=ro", file.display())).await.unwrap();
    let node = start(Processor::new("accounts").on(credit).segments(1).with_state(pool), 1).await;
    let reason = loop {
        let segments = node.processor("accounts").status().await.unwrap().segments;
        if let Some(reason) = segments.into_iter().find_map(|segment| segment.reason) {
            break reason;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert!(reason.contains("`CheckpointDatabase::TABLES`"), "{reason}");
}

#[tokio::test]
async fn a_database_with_the_effects_of_another_log_is_reported_until_an_operator_decides() {
    let pool = database().await;
    let processor = || Processor::new("accounts").on(credit).segments(1).with_state(pool.clone());
    let first = start(processor(), 3).await;
    first.caught_up("accounts").await.unwrap();
    first.stop().await;

    // The same database with a new, empty cluster, as after its data directory was deleted.
    let node = start(processor(), 5).await;
    let accounts = node.processor("accounts");
    let reason = loop {
        let mut segments = accounts.status().await.unwrap().segments.into_iter();
        if let Some(reason) = segments.find_map(|segment| segment.reason.filter(|_| segment.state == "stalled")) {
            break reason;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert!(reason.contains("token beyond head: ") && reason.contains("reset accounts --to head"), "{reason}");
    assert_eq!(entries(&pool).await, [(0, 5), (1, 5), (2, 5)], "nothing is handled, and nothing is skipped");
    accounts.reset(ResetRequest::to(ResetAt::TokensBeyondHead)).await.unwrap();
    node.caught_up("accounts").await.unwrap();
    assert_eq!(entries(&pool).await, [(0, 5), (0, 5), (1, 5), (1, 5), (2, 5), (2, 5), (3, 5), (4, 5)]);
}

#[tokio::test]
async fn p5_a_program_that_restarts_after_its_processor_was_deleted_waits_for_a_reset() {
    async fn clear(_: Reset, mut database: Checkpoint<Sqlite>) -> Result {
        sqlx::query("DELETE FROM entries").execute(&mut *database).await?;
        Ok(())
    }
    for to in [ResetAt::Beginning, ResetAt::TokensBeyondHead] {
        let pool = database().await;
        let state = pool.clone();
        let processor = move || Processor::new("accounts").on(credit).before_replay(clear).with_state(state.clone());
        let mut cluster = TestCluster::start(1, move |node: NodeBuilder| node.processor(processor())).await.unwrap();
        let credits = |accounts: std::ops::Range<u64>| accounts.map(|account| Credited { account, cents: 5 });
        let node = cluster.node(1);
        node.append("a", credits(0..10)).await.unwrap();
        node.caught_up("accounts").await.unwrap();
        node.processor("accounts").delete().await.unwrap();
        node.append("a", credits(10..12)).await.unwrap();
        cluster.crash(1).await;
        cluster.restart(1).await.unwrap();

        let node = cluster.node(1);
        let is_stalled = |reason: &str| reason.contains("a deleted processor") && reason.contains("--to beginning");
        let accounts = node.processor("accounts");
        while !accounts.status().await.unwrap().segments.iter().any(|it| it.reason.as_deref().is_some_and(is_stalled)) {
            assert!(entries(&pool).await.len() <= 12, "events have taken effect twice");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        accounts.reset(ResetRequest::to(to)).await.unwrap();
        node.caught_up("accounts").await.unwrap();
        assert_eq!(entries(&pool).await, Vec::from_iter((0..12).map(|account| (account, 5))));
    }
}

#[tokio::test]
async fn p5_a_reset_without_a_hook_needs_cleared_tables() {
    let pool = database().await;
    let node = start(Processor::new("accounts").on(credit).with_state(pool.clone()), 10).await;
    node.caught_up("accounts").await.unwrap();
    let (accounts, request) = (node.processor("accounts"), || ResetRequest::to(ResetAt::Beginning));
    assert_eq!(accounts.reset(request()).await.unwrap_err().code, "EV0314");
    sqlx::query("DELETE FROM entries").execute(&pool).await.unwrap();
    accounts.reset_with(request(), crate::ResetOptions::default().tables_cleared()).await.unwrap();
    node.caught_up("accounts").await.unwrap();
    assert_eq!(entries(&pool).await.len(), 10);
}

#[tokio::test]
async fn p5_a_handler_without_replays_takes_effect_once_through_resets_without_a_pause() {
    let pool = database().await;
    let node = start(Processor::new("accounts").on(credit).no_replay().segments(2).with_state(pool.clone()), 1).await;
    for account in 1..=10 {
        node.append("a", (0..10).map(|cents| Credited { account, cents })).await.unwrap();
        while entries(&pool).await.last().is_none_or(|(last, _)| last.cast_unsigned() < account) {}
        node.processor("accounts").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    }
    node.caught_up("accounts").await.unwrap();
    let expected = (1..=10).flat_map(|account| (0..10).map(move |cents| (account, cents)));
    assert_eq!(entries(&pool).await[1..], expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn p6_waiting_events_share_a_transaction_and_a_failure_sets_only_its_own_sequence_aside() {
    /// Stores the committed progress, which is the same for the events of one transaction.
    async fn note(event: Credited, mut database: Checkpoint<Sqlite>) -> Result {
        let cents = sqlx::query_scalar("SELECT max(next) FROM evener_checkpoints").fetch_one(&mut *database).await?;
        insert(&Credited { cents, ..event }, &mut database).await?;
        if event.account == 10 { Err(Error::set_aside("planned")) } else { Ok(()) }
    }
    let processor = || Processor::new("accounts").segments(1).on(note);
    let (shared, ruled_out) = (processor().share_transactions(), processor().transaction_per_event());
    for (processor, expected) in [(shared, 5..100), (processor(), 299..300), (ruled_out.share_transactions(), 299..300)]
    {
        let pool = database().await;
        let node = start(processor.with_state(pool.clone()), 300).await;
        super::passed(&node, "accounts").await;
        let (accounts, mut transactions): (Vec<_>, Vec<_>) = entries(&pool).await.into_iter().unzip();
        transactions.dedup();
        assert!(
            accounts.into_iter().eq((0..10).chain(11..300)) && expected.contains(&transactions.len()),
            "{transactions:?}"
        );
        assert_eq!(node.dead_letters("accounts").list().await.unwrap().len(), 1);
    }
}

#[tokio::test]
async fn why_suggests_shared_transactions_only_if_commits_cause_the_lag() {
    async fn slow(_: Credited, _: Checkpoint<Sqlite>) {
        tokio::time::sleep(Duration::from_millis(60)).await;
    }
    async fn fast(_: Credited, _: Checkpoint<Sqlite>) {}
    async fn lag(_: Credited) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let processor = || Processor::new("accounts").segments(1);
    let all = [
        (processor().on(fast), true),
        (processor().on(slow), false),
        (processor().on(fast).transaction_per_event(), false),
    ];
    let explained = all.map(|(processor, is_suggested)| async move {
        let pool = database().await;
        let mut connection = pool.acquire().await.unwrap();
        connection.lock_handle().await.unwrap().set_commit_hook(|| {
            std::thread::sleep(Duration::from_millis(15));
            true
        });
        drop(connection);
        let other = Processor::new("other").on(lag).segments(1);
        let node = Node::ephemeral().processor(processor.with_state(pool)).processor(other).start().await.unwrap();
        let (count, mut texts) = (if is_suggested { 3_000 } else { 150 }, vec![]);
        node.append("a", (0..count).map(|account| Credited { account, cents: 5 })).await.unwrap();
        let mut explain = crate::api::Explain::default();
        explain.name = "accounts".into();
        while let [it] = &node.get(explain.clone()).await.unwrap()[..]
            && it.state != "caught-up"
            && !texts.last().is_some_and(|text: &String| text.contains("share_transactions"))
        {
            texts.push(it.waits_for.clone());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(texts.last().unwrap().contains("share_transactions"), is_suggested, "{texts:?}");
        explain.name = "other".into();
        let other = node.get(explain).await.unwrap();
        assert!(other.iter().all(|it| !it.waits_for.contains("share_transactions")), "{other:?}");
    });
    futures::future::join_all(explained).await;
}

#[tokio::test]
async fn p6_a_shared_transaction_that_becomes_slow_is_repeated_event_by_event() {
    /// The first event of each call's transaction, and its own.
    static CALLS: parking_lot::Mutex<Vec<(u64, u64)>> = parking_lot::Mutex::new(Vec::new());
    fn first_repeated() -> Option<usize> {
        CALLS.lock().iter().zip(0..).position(|((_, account), nth)| *account != nth)
    }
    // The size of a transaction depends on the time of the last one, so a second call may have no third.
    async fn slow(event: Credited, mut database: Checkpoint<Sqlite>) -> Result {
        let first = committed(&mut database).await?;
        CALLS.lock().push((first, event.account));
        if event.account == first + 1 && first_repeated().is_none() {
            tokio::time::sleep(2_100.millis()).await;
        }
        insert(&event, &mut database).await
    }
    let pool = database().await;
    let node =
        start(Processor::new("accounts").segments(1).on(slow).share_transactions().with_state(pool.clone()), 100).await;
    node.caught_up("accounts").await.unwrap();
    let (at, calls) = (first_repeated().unwrap(), CALLS.lock().clone());
    let first = calls[at].1;
    assert_eq!(calls[at - 1..at + 2], [(first, first + 1), (first, first), (first + 1, first + 1)]);
    assert_eq!(entries(&pool).await.len(), 100);
}

#[tokio::test]
async fn p5_a_handler_that_ends_a_shared_transaction_harms_no_other_event() {
    for (statement, has_foreign_keys) in [("ROLLBACK", true), ("COMMIT", true), ("COMMIT", false)] {
        let (pool, (ended, mut ends)) = (database().await, tokio::sync::mpsc::unbounded_channel());
        if !has_foreign_keys {
            sqlx::raw_sql("PRAGMA foreign_keys = OFF").execute(&pool).await.unwrap();
        }
        let end = move |event: Credited, mut database: Checkpoint<Sqlite>| {
            let ended = ended.clone();
            async move {
                if committed(&mut database).await? + 1 != event.account {
                    return insert(&event, &mut database).await;
                }
                ended.send(())?;
                sqlx::raw_sql(statement).execute(&mut *database).await?;
                Ok(())
            }
        };
        let node =
            start(Processor::new("accounts").segments(1).on(end).share_transactions().with_state(pool.clone()), 30)
                .await;
        node.caught_up("accounts").await.unwrap();
        assert_eq!(entries(&pool).await, Vec::from_iter((0..30).map(|account| (account, 5))), "{statement}");
        assert_eq!(ends.try_recv().is_ok(), has_foreign_keys);
    }
}

/// Returns the committed progress, which is the first event of the transaction.
async fn committed(database: &mut Checkpoint<Sqlite>) -> Result<u64> {
    Ok(sqlx::query_scalar("SELECT max(next) FROM evener_checkpoints").fetch_one(&mut **database).await?)
}

#[tokio::test]
async fn a_cancelled_request_keeps_a_database_in_memory() {
    use futures::FutureExt;

    use crate::CheckpointDatabase;

    let options = SqlitePoolOptions::new().before_acquire(|_, _| tokio::task::yield_now().map(|()| Ok(true)).boxed());
    let pool = options.max_connections(1).connect("sqlite::memory:").await.unwrap();
    // Only this connection has the table.
    sqlx::query("CREATE TEMP TABLE entries (account, cents)").execute(&pool).await.unwrap();
    let store = Sqlite::store(&pool);
    for request in [store.begin().map(drop).boxed(), Sqlite::create_tables(&pool).map(drop).boxed()] {
        while pool.num_idle() == 0 {
            tokio::task::yield_now().await;
        }
        assert!(request.now_or_never().is_none());
        assert_eq!(entries(&pool).await, []);
    }
}
