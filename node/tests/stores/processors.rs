//! Processors on a store in PostgreSQL.

mod changes;
mod connections;
mod failover;
mod resets;
mod set_aside;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use evener::{
    Node, SequencedBy, Sequencing,
    handler::Attempt,
    node::{caused_by, sequence},
    prelude::*,
    stores::{EventStore, PostgresStore, RunningProcessor, append::Request},
};
use sqlx::PgPool;
use tokio::time::timeout;
use uuid::Uuid;

use crate::postgres::Postgres;

const LEASE: Duration = Duration::from_millis(900);
/// Far longer than anything takes.
const LONG: Duration = Duration::from_secs(90);

#[derive(Clone, Event, Serialize, Deserialize)]
#[event(name = "counted.v1", key = key)]
struct Counted {
    key: u32,
    nth: u32,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "doubled.v1", key = key)]
struct Doubled {
    key: u32,
    nth: u32,
}

/// What one program of several has handled.
#[derive(Clone, Default)]
struct Seen {
    program: u32,
    /// The keys and numbers of events, with the program.
    events: Arc<Mutex<Vec<(u32, u32, u32)>>>,
}

async fn see(event: Counted, State(seen): State<Seen>) {
    tokio::task::yield_now().await;
    seen.events.lock().unwrap().push((event.key, event.nth, seen.program));
}

impl Seen {
    fn of(&self, program: u32) -> Self {
        Self { program, ..self.clone() }
    }

    /// Returns the numbers of the events of each key, in the order in which they were handled.
    fn by_key(&self) -> BTreeMap<u32, Vec<u32>> {
        let mut all = BTreeMap::<_, Vec<u32>>::new();
        for (key, nth, _) in &*self.events.lock().unwrap() {
            all.entry(*key).or_default().push(*nth);
        }
        all
    }
}

/// A store with a handle on its events, in a server that ends with it.
struct Database {
    server: Postgres,
    pool: PgPool,
    store: PostgresStore,
    events: Node,
}

impl Database {
    async fn start() -> Self {
        let server = Postgres::start();
        let pool = PgPool::connect(&server.url()).await.unwrap();
        let store = PostgresStore::new(&pool).await.unwrap().lease(LEASE);
        Self { server, pool, events: Node::on(store.clone()), store }
    }

    /// Starts one whose leases outlast a stall of the machine. A program that loses its lease repeats events.
    async fn with_long_lease() -> Self {
        let database = Self::start().await;
        Self { store: database.store.clone().lease(Duration::from_secs(15)), ..database }
    }

    /// Appends the `nth` event of each of these keys.
    async fn append(&self, keys: std::ops::Range<u32>, nth: u32) {
        self.events.append(format!("s{nth}"), keys.map(|key| Counted { key, nth })).await.unwrap();
    }

    /// Returns the numbers that `double` has emitted for a key.
    async fn doubled(&self, key: u32) -> Vec<i64> {
        let numbers = "SELECT (data->>'nth')::bigint FROM evener_events WHERE stream = $1 ORDER BY position";
        sqlx::query_scalar(numbers).bind(format!("doubled-{key}")).fetch_all(&self.pool).await.unwrap()
    }

    /// Waits until the segments of a processor are distributed like this, in ascending order.
    async fn wait_for_shares(&self, processor: &str, shares: &[i64]) {
        let owned =
            "SELECT count(*) FROM evener_segments WHERE processor = $1 AND owner IS NOT NULL AND moves_to IS NULL
            GROUP BY owner ORDER BY 1";
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        let reached = async {
            loop {
                looks.tick().await;
                let found: Vec<i64> = sqlx::query_scalar(owned).bind(processor).fetch_all(&self.pool).await.unwrap();
                if found == shares {
                    return;
                }
            }
        };
        timeout(LONG, reached).await.unwrap_or_else(|_| panic!("the shares never became {shares:?}"));
    }
}

async fn caught_up(processor: &RunningProcessor) {
    timeout(LONG, processor.caught_up()).await.expect("it catches up").unwrap();
}

/// Waits until a processor has passed all events, and a sequence is dead.
async fn has_dead_sequence(processor: &RunningProcessor) {
    let waited = timeout(LONG, processor.caught_up()).await.expect("it passes all events");
    assert_eq!(waited.unwrap_err().code, "EV0608");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn programs_share_the_segments_evenly_and_hand_them_over_without_repeating_an_event() {
    let database = Database::with_long_lease().await;
    let seen = Seen::default();
    let run = async |program| {
        let counter = Processor::new("counter").on(see).segments(8).with_state(seen.of(program));
        database.store.run(counter).await.unwrap()
    };
    let first = run(1).await;
    database.wait_for_shares("counter", &[8]).await;
    let (mut second, mut third) = (None, None);
    for nth in 0..60 {
        database.append(0..30, nth).await;
        match nth {
            10 => second = Some(run(2).await),
            20 => third = Some(run(3).await),
            _ => {}
        }
    }
    database.wait_for_shares("counter", &[2, 3, 3]).await;
    database.append(0..30, 60).await;
    first.stop().await;
    database.append(0..30, 61).await;
    let (second, third) = (second.unwrap(), third.unwrap());
    database.wait_for_shares("counter", &[4, 4]).await;
    caught_up(&second).await;
    let expect: BTreeMap<u32, Vec<u32>> = (0..30).map(|key| (key, (0..62).collect())).collect();
    assert!(seen.by_key() == expect, "each event is handled once, in order: {:?}", seen.by_key());
    let programs: BTreeSet<u32> = seen.events.lock().unwrap().iter().map(|seen| seen.2).collect();
    assert_eq!(programs.len(), 3);
    second.stop().await;
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_segments_of_a_lost_program_are_taken_over_after_its_lease() {
    let database = Database::start().await;
    let seen = Seen::default();
    let run = async |program| {
        database.store.run(Processor::new("counter").on(see).segments(4).with_state(seen.of(program))).await.unwrap()
    };
    let (lost, other) = (run(1).await, run(2).await);
    database.wait_for_shares("counter", &[2, 2]).await;
    database.append(0..20, 0).await;
    caught_up(&other).await;
    drop(lost);
    database.append(0..20, 1).await;
    caught_up(&other).await;
    database.wait_for_shares("counter", &[4]).await;
    for (key, mut handled) in seen.by_key() {
        handled.dedup();
        assert_eq!(handled, [0, 1], "key {key}");
    }
    other.stop().await;
}

/// Fails at some events until it is repaired.
#[derive(Clone, Default)]
struct Fragile {
    seen: Seen,
    is_repaired: Arc<Mutex<bool>>,
    attempts: Arc<Mutex<Vec<u32>>>,
}

async fn fail_at_seven(event: Counted, Attempt(attempt): Attempt, State(state): State<Fragile>) -> Result {
    if event.key == 7 && event.nth == 1 && !*state.is_repaired.lock().unwrap() {
        state.attempts.lock().unwrap().push(attempt);
        return Err(Error::retry("seven is broken\0"));
    }
    state.seen.events.lock().unwrap().push((event.key, event.nth, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_failing_sequence_is_set_aside_and_retried_while_the_others_continue() {
    let database = Database::with_long_lease().await;
    let state = Fragile::default();
    let fragile = Processor::new("fragile").on(fail_at_seven).segments(2).retry(20.millis(), 40.millis(), 4);
    let running = database.store.run(fragile.with_state(state.clone())).await.unwrap();
    for nth in 0..5 {
        database.append(0..10, nth).await;
    }
    has_dead_sequence(&running).await;
    let handled = state.seen.by_key();
    assert_eq!(handled[&7], [0], "later events of the sequence wait");
    assert!((0..10).filter(|key| *key != 7).all(|key| handled[&key] == [0, 1, 2, 3, 4]));
    let mut looks = tokio::time::interval(Duration::from_millis(20));
    let dead = timeout(LONG, async {
        loop {
            looks.tick().await;
            let dead_letters = running.dead_letters().await.unwrap();
            if dead_letters[0].state == "dead" {
                return dead_letters;
            }
        }
    });
    let dead_letters = dead.await.expect("the attempts end");
    assert_eq!((dead_letters.len(), dead_letters[0].sequence.as_str(), dead_letters[0].count), (1, "7", 4));
    assert!(dead_letters[0].cause.contains("seven is broken"), "{}", dead_letters[0].cause);
    assert_eq!(*state.attempts.lock().unwrap(), [1, 2, 3, 4]);

    // What is set aside outlives the program.
    running.stop().await;
    *state.is_repaired.lock().unwrap() = true;
    let fragile = Processor::new("fragile").on(fail_at_seven).with_state(state.clone());
    let running = database.store.run(fragile).await.unwrap();
    database.append(7..8, 5).await;
    has_dead_sequence(&running).await;
    assert_eq!(state.seen.by_key()[&7], [0]);
    assert!(running.retry(sequence("8")).await.is_err());
    assert_eq!(running.retry(caused_by("broken")).await.unwrap(), 1);
    timeout(LONG, async {
        while !running.dead_letters().await.unwrap().is_empty() {
            looks.tick().await;
        }
    })
    .await
    .expect("all are handled");
    assert_eq!(state.seen.by_key()[&7], [0, 1, 2, 3, 4, 5]);
    running.stop().await;
}

async fn double(event: Counted, emit: Emit) -> Result {
    tokio::task::yield_now().await;
    let Counted { key, nth } = event;
    emit.append(format!("doubled-{key}"), [Doubled { key, nth: 2 * nth }])
}

async fn post(event: Counted, mut database: evener::Checkpoint<sqlx::Postgres>) -> Result {
    let posted = sqlx::query("INSERT INTO posted VALUES ($1, $2)");
    posted.bind(i64::from(event.key)).bind(i64::from(event.nth)).execute(&mut *database).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p5_a_handler_that_ends_a_shared_transaction_harms_no_other_event() {
    static ENDED: Mutex<Vec<&str>> = Mutex::new(Vec::new());
    async fn end(event: Counted, mut database: evener::Checkpoint<sqlx::Postgres>) -> Result {
        if !sqlx::query_scalar("SELECT txid_current_if_assigned() IS NOT NULL").fetch_one(&mut *database).await? {
            return post(event, database).await;
        }
        let statement = ["ROLLBACK", "COMMIT"][ENDED.lock().unwrap().len() % 2];
        ENDED.lock().unwrap().push(statement);
        let _ = sqlx::raw_sql(statement).execute(&mut *database).await;
        Ok(())
    }
    let database = Database::start().await;
    sqlx::query("CREATE TABLE posted (key BIGINT, nth BIGINT)").execute(&database.pool).await.unwrap();
    database.append(0..40, 0).await;
    let posting = Processor::new("posting").on(end).share_transactions().segments(1).with_state(database.pool.clone());
    let running = database.store.run(posting).await.unwrap();
    caught_up(&running).await;
    let posted = sqlx::query_scalar::<_, i64>("SELECT key FROM posted ORDER BY key").fetch_all(&database.pool);
    assert_eq!(posted.await.unwrap(), Vec::from_iter(0..40));
    assert_eq!(ENDED.lock().unwrap()[..2], ["ROLLBACK", "COMMIT"]);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p5_the_progress_is_stored_whatever_settings_a_handler_changes() {
    async fn as_tenant(event: Counted, mut database: evener::Checkpoint<sqlx::Postgres>) -> Result {
        let settings = ["SET LOCAL search_path = tenant", "SET search_path = tenant", "SET LOCAL ROLE pg_monitor"];
        sqlx::query("INSERT INTO public.posted VALUES ($1, 0)")
            .bind(i64::from(event.key))
            .execute(&mut *database)
            .await?;
        sqlx::raw_sql(settings[event.key as usize % 3]).execute(&mut *database).await?;
        Ok(())
    }
    let database = Database::start().await;
    let create = "CREATE TABLE posted (key BIGINT, nth BIGINT); CREATE SCHEMA tenant";
    sqlx::raw_sql(create).execute(&database.pool).await.unwrap();
    database.append(0..40, 0).await;
    let pool = PgPool::connect_lazy_with((*database.pool.connect_options()).clone());
    let posting = Processor::new("posting").on(as_tenant).segments(4).retry(LEASE, LEASE, 1).with_state(pool);
    let running = database.store.run(posting).await.unwrap();
    caught_up(&running).await;
    let posted = sqlx::query_scalar::<_, i64>("SELECT key FROM posted ORDER BY key").fetch_all(&database.pool);
    assert_eq!(posted.await.unwrap(), Vec::from_iter(0..40));
    let stray = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM pg_tables WHERE schemaname = 'tenant'");
    assert_eq!(stray.fetch_one(&database.pool).await.unwrap(), 0);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn emitted_events_and_effects_in_the_database_are_exact_although_programs_are_lost() {
    let database = Database::start().await;
    sqlx::query("CREATE TABLE posted (key BIGINT, nth BIGINT)").execute(&database.pool).await.unwrap();
    let run = async || {
        let doubling = database.store.run(Processor::new("doubling").on(double).segments(4)).await.unwrap();
        let posting = Processor::new("posting").on(post).segments(4).with_state(database.pool.clone());
        (doubling, database.store.run(posting).await.unwrap())
    };
    let mut running = run().await;
    for nth in 0..40 {
        database.append(0..10, nth).await;
        if nth % 15 == 14 {
            // The former one is lost in the middle of its work.
            running = run().await;
        }
    }
    caught_up(&running.0).await;
    caught_up(&running.1).await;
    let posted: Vec<(i64, i64)> =
        sqlx::query_as("SELECT key, nth FROM posted ORDER BY key, nth").fetch_all(&database.pool).await.unwrap();
    let expect: Vec<(i64, i64)> = (0..10).flat_map(|key| (0..40).map(move |nth| (key, nth))).collect();
    assert_eq!(posted, expect);
    for key in 0..10 {
        assert_eq!(database.doubled(key).await, (0..40).map(|nth| 2 * nth).collect::<Vec<_>>(), "key {key}");
    }
    running.0.stop().await;
    running.1.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p6_an_emitted_event_that_the_database_refuses_is_a_failure_of_its_own_event() {
    let database = Database::start().await;
    // The second one is checked when a transaction commits.
    let refuse = "
        ALTER TABLE evener_events ADD CONSTRAINT no_seven CHECK (coalesce(stream, '') <> 'doubled-7');
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no three''; END';
        CREATE CONSTRAINT TRIGGER no_three AFTER INSERT ON evener_events DEFERRABLE INITIALLY DEFERRED
            FOR EACH ROW WHEN (NEW.stream = 'doubled-3') EXECUTE FUNCTION refuse();";
    sqlx::raw_sql(refuse).execute(&database.pool).await.unwrap();
    let doubling = Processor::new("doubling").on(double).segments(2).retry(20.millis(), 40.millis(), 3);
    let running = database.store.run(doubling).await.unwrap();
    for nth in 0..5 {
        database.append(0..10, nth).await;
    }
    has_dead_sequence(&running).await;
    let mut looks = tokio::time::interval(Duration::from_millis(20));
    let mut dead_letters = Vec::new();
    let ended = async {
        while dead_letters.len() != 2
            || dead_letters.iter().any(|dead_letter: &evener::engine::DeadLetter| dead_letter.state != "dead")
        {
            looks.tick().await;
            dead_letters = running.dead_letters().await.unwrap();
        }
    };
    timeout(LONG, ended).await.expect("the attempts end");
    for (dead_letter, (sequence, cause)) in dead_letters.iter().zip([("3", "no three"), ("7", "no_seven")]) {
        assert_eq!((dead_letter.sequence.as_str(), dead_letter.count), (sequence, 5));
        assert!(dead_letter.cause.contains(cause), "{}", dead_letter.cause);
    }
    let repair = "ALTER TABLE evener_events DROP CONSTRAINT no_seven; DROP TRIGGER no_three ON evener_events";
    sqlx::raw_sql(repair).execute(&database.pool).await.unwrap();
    assert_eq!(running.retry(caused_by("cannot store what the handler emitted")).await.unwrap(), 2);
    let repaired = async {
        while !running.dead_letters().await.unwrap().is_empty() {
            looks.tick().await;
        }
    };
    timeout(LONG, repaired).await.expect("all are handled");
    for key in 0..10 {
        assert_eq!(database.doubled(key).await, [0, 2, 4, 6, 8], "key {key}");
    }
    running.stop().await;
}

/// Runs the processor that posts in a thread of its own, whose runtime `freeze` stops until it returns.
fn run_frozen(url: String, freeze: impl FnOnce() + Send + 'static) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let pool = PgPool::connect(&url).await.unwrap();
            let store = PostgresStore::new(&pool).await.unwrap().lease(LEASE);
            let posting = Processor::new("posting").on(post).segments(4).with_state(pool);
            let running = store.run(posting).await.unwrap();
            for nth in 0..10 {
                Node::on(store.clone()).append("s", (0..10).map(|key| Counted { key, nth })).await.unwrap();
            }
            freeze();
            caught_up(&running).await;
            running.stop().await;
        });
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_program_that_was_frozen_repeats_no_effect() {
    let database = Database::start().await;
    sqlx::query("CREATE TABLE posted (key BIGINT, nth BIGINT)").execute(&database.pool).await.unwrap();
    let (thaw, frozen) = std::sync::mpsc::channel::<()>();
    let thread = run_frozen(database.server.url(), move || frozen.recv().unwrap());
    let posting = Processor::new("posting").on(post).segments(4).with_state(database.pool.clone());
    let running = database.store.run(posting).await.unwrap();
    timeout(LONG, async {
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        while database.events.read(Criteria::ANY).await.unwrap().events.len() < 100 {
            looks.tick().await;
        }
    })
    .await
    .unwrap();
    caught_up(&running).await;
    database.wait_for_shares("posting", &[4]).await;
    thaw.send(()).unwrap();
    database.append(0..10, 10).await;
    caught_up(&running).await;
    tokio::task::spawn_blocking(|| thread.join().unwrap()).await.unwrap();
    let posted = "SELECT key, nth FROM posted ORDER BY key, nth";
    let posted: Vec<(i64, i64)> = sqlx::query_as(posted).fetch_all(&database.pool).await.unwrap();
    let expect: Vec<(i64, i64)> = (0..10).flat_map(|key| (0..11).map(move |nth| (key, nth))).collect();
    assert_eq!(posted, expect);
    running.stop().await;
}

async fn clear(reset: Reset, State(seen): State<Seen>) -> Result {
    assert_eq!((reset.from(), reset.context::<String>()?.as_deref()), (20, Some("again")));
    seen.events.lock().unwrap().clear();
    Ok(())
}

async fn count_replays(event: Counted, Replaying(replaying): Replaying, State(seen): State<Seen>) {
    seen.events.lock().unwrap().push((event.key, event.nth, u32::from(replaying)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_reset_replays_events_after_its_hook_and_a_pause_stops_all_programs() {
    let database = Database::with_long_lease().await;
    let seen = Seen::default();
    let replays = Processor::new("replays").on(count_replays).before_replay(clear).segments(2);
    let running = database.store.run(replays.with_state(seen.clone())).await.unwrap();
    for nth in 0..4 {
        database.append(0..10, nth).await;
    }
    caught_up(&running).await;
    assert_eq!(seen.events.lock().unwrap().len(), 40);
    let request = evener::ResetRequest::to(evener::ResetAt::Position(20)).with_context("again");
    assert_eq!(running.reset(request).await.unwrap(), 20);
    caught_up(&running).await;
    database.append(0..10, 4).await;
    caught_up(&running).await;
    let expect: BTreeMap<u32, Vec<u32>> = (0..10).map(|key| (key, vec![2, 3, 4])).collect();
    assert_eq!(seen.by_key(), expect);
    assert!(seen.events.lock().unwrap().iter().all(|(_, nth, replaying)| (*nth < 4) == (*replaying == 1)));

    running.set_paused(true).await.unwrap();
    database.append(0..10, 5).await;
    assert!(timeout(Duration::from_millis(300), running.caught_up()).await.is_err());
    running.set_paused(false).await.unwrap();
    caught_up(&running).await;
    assert_eq!(seen.events.lock().unwrap().len(), 40);
    running.stop().await;
}

#[derive(Clone, Default)]
struct Batches(Arc<Mutex<Vec<usize>>>);

async fn store_batch(batch: Batch<Counted>, State(batches): State<Batches>) {
    batches.0.lock().unwrap().push(batch.len());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn batches_and_starts_at_the_head_work_as_on_a_node() {
    let database = Database::with_long_lease().await;
    database.append(0..100, 0).await;
    let batches = Batches::default();
    let all = Processor::new("all").on_batch(store_batch).segments(1).with_state(batches.clone());
    let later = Batches::default();
    let latest = Processor::new("latest").on_batch(store_batch).start(Start::Head).with_state(later.clone());
    let (all, latest) = (database.store.run(all).await.unwrap(), database.store.run(latest).await.unwrap());
    database.append(0..5, 1).await;
    caught_up(&all).await;
    caught_up(&latest).await;
    assert_eq!(batches.0.lock().unwrap().iter().sum::<usize>(), 105);
    assert!(batches.0.lock().unwrap().len() < 50);
    assert_eq!(later.0.lock().unwrap().iter().sum::<usize>(), 5);
    all.stop().await;
    latest.stop().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_processor_keeps_its_sequencing() {
    let database = Database::start().await;
    async fn ignore(_: Raw) {}
    let by = |sequencing| Processor::new("p").on_any(ignore).sequencing(sequencing);
    drop(database.store.run(by(Sequencing::Stream)).await.unwrap());
    let other = by(Sequencing::first_of([SequencedBy::Key]));
    assert!(database.store.run(other).await.unwrap_err().is(&evener::codes::EXISTS));
    let no_attempts = Processor::new("q").on_any(ignore).retry(1.secs(), 1.secs(), 0);
    assert!(database.store.run(no_attempts).await.unwrap_err().is(&evener::codes::INVALID_CHANGE));
    // What was refused left nothing behind.
    drop(database.store.run(Processor::new("q").on_any(ignore).sequencing(Sequencing::Whole)).await.unwrap());
    drop(database.store.run(by(Sequencing::Stream)).await.unwrap());
}
