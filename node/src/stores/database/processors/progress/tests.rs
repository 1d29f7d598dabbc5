//! What a former owner sends after another program has taken over.

use evener_core::{
    command::{Handled, TokenMove},
    common::{ContextId, ProcessorId},
    events::{Criteria, Event},
    processor::{Definition, Handler, OnError, Sequencing, Start},
    segment::Segment,
};
use sqlx::PgPool;

use super::*;
use crate::{
    CheckpointDatabase,
    stores::{
        database::{page, processors::server::Postgres},
        postgres::{PostgresStore, database_of},
    },
};

const LEASE: Duration = Duration::from_secs(60);

fn definition() -> Definition {
    Definition {
        name: "p".into(),
        context: ContextId::DEFAULT,
        handler: Handler::Embedded,
        concurrency: 1,
        segments: 2,
        start: Start::Beginning,
        criteria: Criteria::ANY,
        sequencing: Sequencing::default(),
        on_error: OnError::default(),
        backoff: Default::default(),
    }
}

async fn sender(pool: &PgPool) -> Sender {
    let table = Arc::new(Table::open(database_of(pool.clone()), definition(), false).await.unwrap());
    let (me, _) = join(&table, LEASE).await.unwrap();
    let (messages, _) = mpsc::unbounded_channel();
    Sender { table, me, messages, sent_state: None, refused: Arc::default(), checks_each: false }
}

/// Reports that the first event of a segment is handled, and what was emitted for it.
async fn report(sender: &mut Sender, segment: SegmentId, epoch: Epoch) -> Vec<Stale> {
    let tokens = vec![TokenMove { segment, epoch, next: Position(0) }];
    let progress = Progress { processor: ProcessorId(1), scanned: None, tokens, dead_letters: Vec::new() };
    let (position, after, next) = (Position(0), Position(0), Position(1));
    let handled = Handled::InOrder { segment, epoch, position, after, next };
    let events = vec![Event { id: uuid::Uuid::new_v4(), kind: "emitted".into(), ..Event::default() }];
    sender.try_send(LogIndex(u64::MAX), progress, vec![Emission { handled, output: events.into() }]).await.unwrap()
}

async fn segments(pool: &PgPool) -> Vec<(i64, i64, i64)> {
    let segments = sqlx::query_as("SELECT next, epoch, owner FROM evener_segments ORDER BY segment");
    segments.fetch_all(pool).await.unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn p4_a_former_owner_moves_no_token_and_emits_nothing() {
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    PostgresStore::new(&pool).await.unwrap();
    let head = async || page::head(&*database_of(pool.clone()), ContextId::DEFAULT).await.unwrap();
    let (mut former, mut latter) = (sender(&pool).await, sender(&pool).await);
    let [(_, first_epoch, first), (_, epoch, _)] = segments(&pool).await[..] else { panic!("two segments") };
    assert_eq!(first, 1, "it had both, and passes one on when it is asked to");

    // Its lease expires: the other program has both segments now.
    sqlx::query("UPDATE evener_programs SET expires = 'epoch' WHERE program = 1").execute(&pool).await.unwrap();
    balance(latter.table.begin().await.unwrap()).await.unwrap();
    let now = segments(&pool).await;
    assert!(now.iter().all(|(next, newer, owner)| *next == 0 && *newer > epoch.max(first_epoch) && *owner == 2));
    report(&mut former, SegmentId(0), Epoch(first_epoch.cast_unsigned())).await;
    assert_eq!((segments(&pool).await, head().await), (now.clone(), Position(0)));

    // It joins again, and still has results under its earlier claim.
    let (again, _) = join(&former.table, LEASE).await.unwrap();
    former.me = again;
    let stale = report(&mut former, SegmentId(0), Epoch(first_epoch.cast_unsigned())).await;
    assert!(stale.iter().all(|stale| stale.reason == RefusalReason::Fenced) && stale.len() == 2, "{stale:?}");
    assert_eq!(head().await, Position(0));

    // The present owner does both in one transaction, and once.
    for _ in 0..2 {
        assert_eq!(report(&mut latter, SegmentId(0), Epoch(now[0].1.cast_unsigned())).await, []);
        assert_eq!((segments(&pool).await[0].0, head().await), (1, Position(1)));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p7_a_program_that_is_frozen_while_it_claims_a_segment_keeps_others_from_theirs_for_seconds_only() {
    let server = Postgres::start();
    let ((claims, claiming), (thaw, frozen)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel::<()>());
    let (url, frozen) = (server.url(), parking_lot::Mutex::new(frozen));
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let store = sqlx::Postgres::store(&PgPool::connect(&url).await.unwrap());
            let freeze = |_: &[_], _: &[_]| {
                claims.send(()).unwrap();
                let _ = frozen.lock().recv();
                Ok(Default::default())
            };
            store.claim("p", Segment { id: 0, mask: 1 }, &freeze).await.is_err()
        })
    });
    tokio::task::spawn_blocking(move || claiming.recv().unwrap()).await.unwrap();
    let store = sqlx::Postgres::store(&PgPool::connect(&server.url()).await.unwrap());
    let claimed = async {
        // Each attempt waits for the lock for a second.
        while store.claim("p", Segment { id: 1, mask: 1 }, &|_, _| Ok(Default::default())).await.is_err() {}
    };
    tokio::time::timeout(LEASE, claimed).await.expect("the database ends the transaction of the frozen program");
    thaw.send(()).unwrap();
    assert!(thread.join().unwrap(), "the claim of the frozen program fails");
}
