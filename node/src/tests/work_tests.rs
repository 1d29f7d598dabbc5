//! Handlers in a worker, which is connected to a node over a wire that can be cut.

mod batch_tests;
mod proxy;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::Mutex;
use sqlx::{Sqlite, SqlitePool, sqlite::SqlitePoolOptions};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::watch,
    task::{JoinHandle, block_in_place},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use evener_server::internal::runners::remote::CONNECT_WAIT;

use self::proxy::{EVENT_BYTES, Proxy, Wire, carry};
use super::{Node, sequence};
use crate::{
    HasPool, ResetAt, ResetRequest,
    client::worker::{Work, handle_events},
    error::ApiError,
    prelude::*,
    settings::Settings,
};

/// How often a test looks again for what it waits for.
const PAUSE: Duration = Duration::from_millis(10);

/// A node with a port, and one connection of a worker after the other to it.
struct Served {
    node: Node,
    folder: TempDir,
}

impl Served {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut settings = Settings { data: folder.path().join("node"), bootstrap: true, ..Settings::default() };
        settings.listen = "127.0.0.1:0".parse().unwrap();
        settings.peer_listen = "127.0.0.1:0".parse().unwrap();
        Self { node: Node::with(settings).start().await.unwrap(), folder }
    }

    /// Returns a database in a file, with this many connections and a table of entries.
    async fn database(&self, connections: u32) -> SqlitePool {
        let url = format!("sqlite:{}?mode=rwc", self.folder.path().join("accounts.db").display());
        let pool = SqlitePoolOptions::new().max_connections(connections).connect(&url).await.unwrap();
        let create = "PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS entries (account BIGINT)";
        sqlx::raw_sql(create).execute(&pool).await.unwrap();
        pool
    }

    async fn proxy(&self) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let proxy = Proxy { url, wires: Arc::default(), passed: Arc::default() };
        let (wires, passed) = (proxy.wires.clone(), proxy.passed.clone());
        let to = self.node.url().unwrap().trim_start_matches("http://").to_owned();
        tokio::spawn(async move {
            while let Ok((worker, _)) = listener.accept().await {
                let (wire, state) = watch::channel(Wire::Open);
                wires.lock().push(wire);
                let Ok(node) = TcpStream::connect(&to).await else { return };
                tokio::spawn(carry(worker, node, state, passed.clone()));
            }
        });
        proxy
    }

    async fn append(&self, accounts: std::ops::Range<u64>) {
        self.node.append("a", accounts.map(|account| Credited { account })).await.unwrap();
    }

    /// Waits until a worker has created the processor.
    async fn created(&self, processor: &str) {
        while self.node.processor(processor).status().await.is_err() {
            sleep(PAUSE).await;
        }
    }

    /// Waits until every event is handled and nothing is set aside.
    async fn settled(&self, processor: &str) {
        loop {
            self.node.caught_up(processor).await.unwrap();
            if self.node.dead_letters(processor).list().await.unwrap().is_empty() {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}

#[derive(Clone, Debug, Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1", key = account)]
struct Credited {
    account: u64,
}

/// The state of a worker.
#[derive(Clone)]
struct App {
    pool: SqlitePool,
    calls: Arc<AtomicUsize>,
    /// Called with each event.
    on_call: Arc<dyn Fn(u64) + Send + Sync>,
}

impl HasPool<Sqlite> for App {
    fn pool(&self) -> &SqlitePool {
        &self.pool
    }
}

impl App {
    fn new(pool: &SqlitePool, on_call: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self { pool: pool.clone(), calls: Arc::default(), on_call: Arc::new(on_call) }
    }

    fn processor(&self) -> Processor {
        let processor = Processor::new("accounts").on(credit).segments(1).retry(10.millis(), 10.millis(), 9);
        processor.with_state(self.clone())
    }
}

async fn credit(event: Credited, mut database: Checkpoint<Sqlite>, State(app): State<App>) -> Result {
    app.calls.fetch_add(1, SeqCst);
    (app.on_call)(event.account);
    let insert = sqlx::query("INSERT INTO entries VALUES ($1)").bind(event.account.cast_signed());
    insert.execute(&mut *database).await?;
    Ok(())
}

async fn entries(pool: &SqlitePool) -> Vec<i64> {
    sqlx::query_scalar("SELECT account FROM entries ORDER BY account").fetch_all(pool).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_an_event_whose_answer_is_lost_after_the_commit_is_not_handled_again() {
    let served = Served::start().await;
    let (pool, proxy) = (served.database(3).await, Arc::new(served.proxy().await));
    let wire = proxy.clone();
    let app = App::new(&pool, move |account| {
        if account == 3 {
            wire.set(Wire::Held);
        }
    });
    let (working, stop) = proxy.work(app.processor());
    served.created("accounts").await;
    served.append(0..8).await;
    while !entries(&pool).await.contains(&3) {
        sleep(PAUSE).await;
    }
    proxy.set(Wire::Closed);
    served.settled("accounts").await;
    assert_eq!((entries(&pool).await, app.calls.load(SeqCst)), ((0..8).collect(), 8));
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_a_worker_that_was_cut_off_commits_nothing_once_another_one_handles_its_event() {
    let served = Served::start().await;
    let (pool, narrow) = (served.database(3).await, served.database(1).await);
    let (first, second) = (served.proxy().await, served.proxy().await);
    let slow = App::new(&narrow, |_| {});
    let (frozen, _) = first.work(slow.processor());
    served.created("accounts").await;
    served.append(0..1).await;
    served.settled("accounts").await;
    // The next transaction of this worker cannot begin until the connection is returned.
    let (connection, passed) = (narrow.acquire().await.unwrap(), first.passed.load(SeqCst));
    served.append(1..2).await;
    while first.passed.load(SeqCst) < passed + EVENT_BYTES {
        sleep(PAUSE).await;
    }
    first.set(Wire::Severed);
    let app = App::new(&pool, |_| {});
    let (working, stop) = second.work(app.processor());
    served.settled("accounts").await;
    assert_eq!(entries(&pool).await, [0, 1]);
    drop(connection);
    while slow.calls.load(SeqCst) < 2 {
        sleep(PAUSE).await;
    }
    // A transaction that needs the only connection begins after that of the handler has ended.
    assert_eq!(entries(&narrow).await, [0, 1], "it was refused");
    frozen.abort();
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_is_lost_in_a_transaction_is_not_reported_as_a_failure_of_its_database() {
    let served = Served::start().await;
    let (pool, narrow) = (served.database(3).await, served.database(1).await);
    let (first, second) = (served.proxy().await, served.proxy().await);
    let tried_once = |app: App| app.processor().retry(10.millis(), 10.millis(), 1);
    let (lost, _) = first.work(tried_once(App::new(&narrow, |_| {})));
    served.created("accounts").await;
    served.append(0..1).await;
    served.settled("accounts").await;
    let (_connection, passed) = (narrow.acquire().await.unwrap(), first.passed.load(SeqCst));
    served.append(1..2).await;
    while first.passed.load(SeqCst) < passed + EVENT_BYTES {
        sleep(PAUSE).await;
    }
    first.set(Wire::Severed);
    // The event may be a bystander, so it gets another attempt, whose success removes the dead letter.
    let is_read = CancellationToken::new();
    let until = is_read.clone();
    let held = App::new(&pool, move |_| block_in_place(|| Handle::current().block_on(until.cancelled())));
    let (working, stop) = second.work(tried_once(held));
    let cause = loop {
        match served.node.dead_letters("accounts").list().await.unwrap().pop() {
            Some(dead_letter) => break dead_letter.cause,
            None => sleep(PAUSE).await,
        }
    };
    is_read.cancel();
    assert!(cause.contains("disconnected") && !cause.contains("database"), "{cause}");
    served.settled("accounts").await;
    assert_eq!(entries(&pool).await, [0, 1]);
    lost.abort();
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hooks_of_a_replay_run_in_a_worker_with_its_context() {
    type Seen = Arc<Mutex<Vec<String>>>;
    #[derive(Clone)]
    struct Log(SqlitePool, Seen);
    impl HasPool<Sqlite> for Log {
        fn pool(&self) -> &SqlitePool {
            &self.0
        }
    }
    async fn clear(reset: Reset, mut database: Checkpoint<Sqlite>, State(log): State<Log>) -> Result {
        log.1.lock().push(format!("before {} {:?}", reset.generation(), reset.context::<String>()?));
        sqlx::query("DELETE FROM entries").execute(&mut *database).await?;
        Ok(())
    }
    async fn note(reset: Reset, State(log): State<Log>) {
        log.1.lock().push(format!("after {}", reset.generation()));
    }
    async fn record(event: Credited, mut database: Checkpoint<Sqlite>, State(log): State<Log>) -> Result {
        log.1.lock().push(event.account.to_string());
        let insert = sqlx::query("INSERT INTO entries VALUES ($1)").bind(event.account.cast_signed());
        insert.execute(&mut *database).await?;
        Ok(())
    }
    let served = Served::start().await;
    let (pool, proxy, seen) = (served.database(3).await, served.proxy().await, Seen::default());
    let work = || {
        let processor = Processor::new("accounts").on(record).segments(1).before_replay(clear).after_replay(note);
        proxy.work(processor.with_state(Log(pool.clone(), seen.clone())))
    };
    let (working, stop) = work();
    served.created("accounts").await;
    served.append(0..3).await;
    served.settled("accounts").await;
    stop.cancel();
    working.await.unwrap().unwrap();
    let accounts = served.node.processor("accounts");
    let reset = ResetRequest { context: Some("why".into()), ..ResetRequest::to(ResetAt::Beginning) };
    // Only a connected worker tells the node of its hook.
    accounts.reset_with(reset, crate::ResetOptions::default().tables_cleared()).await.unwrap();
    // The node has stopped waiting for a worker. The hook runs when one connects.
    sleep(CONNECT_WAIT + Duration::from_secs(1)).await;
    let (working, stop) = work();
    while accounts.status().await.unwrap().replay.is_none_or(|replay| replay.phase != "ended") {
        sleep(PAUSE).await;
    }
    let expected = ["0", "1", "2", "before 1 Some(\"why\")", "0", "1", "2", "after 1"];
    assert_eq!(seen.lock()[..], expected.map(str::to_owned));
    assert_eq!(entries(&pool).await, [0, 1, 2]);
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_components_of_a_worker_handle_each_event_and_one_without_replays_resumes_with_the_first_new_one() {
    type Seen = Arc<Mutex<Vec<(&'static str, u64)>>>;
    async fn mail(event: Credited, State(seen): State<Seen>) {
        seen.lock().push(("mail", event.account));
    }
    async fn bill(event: Credited, Attempt(attempt): Attempt, State(seen): State<Seen>) -> Result {
        if attempt == 1 && event.account == 1 {
            return Err(Error::retry("planned"));
        }
        seen.lock().push(("bill", event.account));
        Ok(())
    }
    let served = Served::start().await;
    let (proxy, seen) = (served.proxy().await, Seen::default());
    let mails = Component::new("mails").on(mail).sequencing(Sequencing::Whole).no_replay();
    let processor = Processor::new("accounts").segments(2).retry(10.millis(), 10.millis(), 9).component(mails);
    let processor = processor.component(Component::new("bills").on(bill));
    let (working, stop) = proxy.work(processor.with_state(seen.clone()));
    served.created("accounts").await;
    served.append(0..3).await;
    served.settled("accounts").await;
    let of = |name| {
        let mut all: Vec<_> = seen.lock().iter().filter(|(known, _)| *known == name).map(|(_, nth)| *nth).collect();
        if name == "bill" {
            all.sort_unstable();
        }
        all
    };
    assert_eq!((of("mail"), of("bill")), (vec![0, 1, 2], vec![0, 1, 2]));
    served.node.processor("accounts").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    served.append(3..5).await;
    served.settled("accounts").await;
    assert_eq!((of("mail"), of("bill")), (vec![0, 1, 2, 3, 4], vec![0, 0, 1, 1, 2, 2, 3, 4]));
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_handles_several_events_of_a_segment_at_the_same_time_in_order_within_each_sequence() {
    /// The calls that are running, the most there were at a time, and the accounts whose events ended.
    type Seen = Arc<Mutex<(usize, usize, Vec<u64>)>>;
    async fn credit(event: Credited, Position(at): Position, State(seen): State<Seen>) {
        {
            let (running, most, _) = &mut *seen.lock();
            *running += 1;
            *most = running.max(most).to_owned();
        }
        // Later events would end first.
        sleep(Duration::from_millis(50_u64.saturating_sub(at))).await;
        let (running, _, ended) = &mut *seen.lock();
        *running -= 1;
        ended.push(event.account * 100 + at);
    }
    let served = Served::start().await;
    let (proxy, seen) = (served.proxy().await, Seen::default());
    let processor = Processor::new("accounts").on(credit).segments(1).concurrency(4);
    let (working, stop) = proxy.work(processor.with_state(seen.clone()));
    served.created("accounts").await;
    for _ in 0..4 {
        served.append(0..5).await;
    }
    served.settled("accounts").await;
    {
        let (_, most, ended) = &*seen.lock();
        assert_eq!(*most, 4);
        for account in 0..5 {
            let of: Vec<u64> = ended.iter().filter(|ended| **ended / 100 == account).map(|ended| ended % 100).collect();
            assert_eq!(of, [0, 5, 10, 15].map(|at| at + account));
        }
    }
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_events_behind_one_that_fails_wait_for_it_in_a_worker_that_gets_many_at_once() {
    /// The positions of the events that were handled.
    type Seen = Arc<Mutex<Vec<u64>>>;
    async fn credit(
        _: Credited,
        Position(at): Position,
        Attempt(attempt): Attempt,
        State(seen): State<Seen>,
    ) -> Result {
        if at % 7 == 3 && attempt == 1 {
            return Err(Error::retry("not yet"));
        }
        seen.lock().push(at);
        Ok(())
    }
    let served = Served::start().await;
    let (proxy, seen) = (served.proxy().await, Seen::default());
    for _ in 0..40 {
        served.append(0..5).await;
    }
    let processor = Processor::new("accounts").on(credit).segments(1).retry(50.millis(), 50.millis(), 3);
    let (working, stop) = proxy.work(processor.with_state(seen.clone()));
    served.created("accounts").await;
    served.settled("accounts").await;
    for account in 0..5 {
        let of: Vec<u64> = seen.lock().iter().filter(|at| **at % 5 == account).copied().collect();
        assert_eq!(of, (0..40).map(|nth| nth * 5 + account).collect::<Vec<_>>());
    }
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_events_wait_for_one_whose_emitted_events_the_node_refuses() {
    type Seen = Arc<Mutex<Vec<u64>>>;
    async fn credit(
        _: Credited,
        Position(at): Position,
        Attempt(attempt): Attempt,
        State(seen): State<Seen>,
        emit: Emit,
    ) -> Result {
        if at % 7 == 3 && attempt == 1 {
            // It has no type, which only the node checks.
            emit.append_raw([crate::RawEvent::default()]);
            return Ok(());
        }
        seen.lock().push(at);
        Ok(())
    }
    let served = Served::start().await;
    let (proxy, seen) = (served.proxy().await, Seen::default());
    for _ in 0..20 {
        served.append(0..1).await;
    }
    let processor = Processor::new("accounts").on(credit).segments(1).retry(50.millis(), 50.millis(), 3);
    let (working, stop) = proxy.work(processor.with_state(seen.clone()));
    served.created("accounts").await;
    served.settled("accounts").await;
    assert_eq!(*seen.lock(), (0..20).collect::<Vec<_>>());
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_of_workers_names_sequences_and_events_wait_while_none_is_connected() {
    /// Whether the event of account 1 can be handled, and the accounts whose events were.
    type Seen = Arc<(AtomicBool, Mutex<Vec<u64>>)>;
    async fn credit(event: Credited, State(seen): State<Seen>) -> Result {
        if event.account == 1 && !seen.0.load(SeqCst) {
            return Err(Error::set_aside("planned"));
        }
        seen.1.lock().push(event.account);
        Ok(())
    }
    let parity = |event: &LogEvent| event.key()?.parse().ok().map(|key: u64| ["even", "odd"][key as usize % 2].into());
    let served = Served::start().await;
    let (proxy, seen) = (served.proxy().await, Seen::default());
    let processor = || {
        let processor = Processor::new("accounts").on(credit).segments(4).sequence_by("parity", parity);
        processor.with_state(seen.clone())
    };
    let (working, stop) = proxy.work(processor());
    served.created("accounts").await;
    served.append(0..6).await;
    super::passed(&served.node, "accounts").await;
    assert_eq!(*seen.1.lock(), [0, 2, 4]);
    let set_aside = served.node.dead_letters("accounts").list().await.unwrap();
    assert_eq!((set_aside.len(), &*set_aside[0].sequence, set_aside[0].count), (1, "odd", 3));
    stop.cancel();
    working.await.unwrap().unwrap();

    // A worker of an earlier version offers no functions.
    let (url, (request, runner)) = (served.node.url().unwrap().to_owned(), processor().into_parts().unwrap());
    let (functions, batches) = Default::default();
    let identity = crate::client::worker::Identity::new(&request, None, None).into();
    let earlier = Work { processor: "accounts".into(), runner, functions, batches, emits: false, identity };
    let client = crate::client::Client::connect(&url).unwrap();
    let earlier = tokio::spawn(async move { handle_events(&client, &url, earlier, CancellationToken::new()).await });
    served.append(6..8).await;
    let waits = async || {
        let segments = served.node.processor("accounts").status().await.unwrap().segments;
        let why = "no worker that has the function parity for accounts is connected to node";
        segments.iter().all(|segment| segment.reason.as_ref().is_some_and(|reason| reason.contains(why)))
    };
    while !waits().await {
        sleep(PAUSE).await;
    }
    assert_eq!(*seen.1.lock(), [0, 2, 4]);

    let (working, stop) = proxy.work(processor());
    seen.0.store(true, SeqCst);
    served.node.dead_letters("accounts").retry(sequence("odd")).await.unwrap();
    served.settled("accounts").await;
    let mut handled = seen.1.lock().clone();
    handled.sort_by_key(|account| account % 2);
    assert_eq!(handled, [0, 2, 4, 6, 1, 3, 5, 7], "each once, in order");
    earlier.abort();
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_applies_its_failure_policy_to_an_existing_processor() {
    async fn fail(_: Credited, State(calls): State<Arc<AtomicUsize>>) -> Result {
        calls.fetch_add(1, SeqCst);
        Err(Error::retry("planned"))
    }
    let served = Served::start().await;
    let (proxy, calls) = (served.proxy().await, Arc::<AtomicUsize>::default());
    let processor = || Processor::new("accounts").on(fail).segments(1).with_state(calls.clone());
    let (working, stop) = proxy.work(processor());
    served.created("accounts").await;
    stop.cancel();
    working.await.unwrap().unwrap();

    let (working, stop) = proxy.work(processor().on_error(OnError::Skip).retry(10.millis(), 20.millis(), 1));
    let accounts = served.node.processor("accounts");
    while accounts.status().await.unwrap().definition["on_error"] != "skip" {
        sleep(PAUSE).await;
    }
    served.append(0..1).await;
    served.settled("accounts").await;
    let status = accounts.status().await.unwrap();
    assert_eq!(status.definition["retry"], serde_json::json!({"first": "10ms", "max": "20ms", "attempts": 1}));
    assert_eq!((status.skipped, calls.load(SeqCst)), (1, 1));
    stop.cancel();
    working.await.unwrap().unwrap();
}
