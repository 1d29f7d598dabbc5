//! The cost of an append to PostgreSQL does not grow with the store, however outdated the planner's statistics are.

use evener::{
    RawEvent,
    stores::{EventStore, PostgresStore},
};
use evener_core::events::append::Request;
use evener_tests::postgres::Postgres;
use sqlx::{Executor, PgPool, postgres::PgPoolOptions};
use uuid::Uuid;

fn request(events: usize) -> Request {
    let event = |id: Uuid| {
        let (source, kind) = ("/test".into(), "t".into());
        RawEvent { id, source, kind, stream: Some(id.to_string()), ..RawEvent::default() }
    };
    Request { events: std::iter::repeat_with(Uuid::new_v4).take(events).map(event).collect(), ..Request::default() }
}

async fn rows_read(pool: &PgPool) -> i64 {
    pool.execute("SELECT pg_stat_force_next_flush()").await.unwrap();
    let query = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'evener_events'";
    sqlx::query_scalar(query).fetch_one(pool).await.unwrap()
}

/// Runs `statistics` once the store has `before` events, lets the store grow, and checks what two appends read.
async fn check(before: usize, statistics: &'static str) {
    let server = Postgres::start();
    let pool = PgPoolOptions::new().max_connections(1).connect(&server.url()).await.unwrap();
    let store = PostgresStore::new(&pool).await.unwrap();
    pool.execute("ALTER TABLE evener_events SET (autovacuum_enabled = false)").await.unwrap();
    store.append(request(before)).await.unwrap();
    pool.execute(statistics).await.unwrap();
    let append_both_ways = async |events| {
        store.append(request(events)).await.unwrap();
        let mut transaction = pool.begin().await.unwrap();
        store.append_within(&mut transaction, request(events)).await.unwrap();
        let mode = sqlx::query_scalar::<_, String>("SHOW plan_cache_mode").fetch_one(&mut *transaction).await;
        assert_eq!(mode.unwrap(), "auto", "the program's own statements are not affected");
        transaction.commit().await.unwrap();
    };
    // PostgreSQL settles on a plan after five executions.
    for events in [1, 1, 1, 1, 1, 1, 500, 500] {
        append_both_ways(events).await;
    }
    let earlier = rows_read(&pool).await;
    append_both_ways(10).await;
    assert_eq!(rows_read(&pool).await - earlier, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_append_scans_nothing_without_statistics() {
    check(1, "SELECT").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_append_scans_nothing_with_statistics_of_a_tiny_store() {
    check(3, "ANALYZE").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_append_scans_nothing_with_statistics_of_another_context() {
    check(1_000, "UPDATE evener_events SET context = 7; CLUSTER evener_events USING evener_events_pkey; ANALYZE").await;
}
