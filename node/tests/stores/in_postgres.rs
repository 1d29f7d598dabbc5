//! What a store in PostgreSQL does beyond the interface.

use std::time::Duration;

use evener::{
    Node,
    prelude::*,
    stores::{EventStore, PostgresStore, Read},
};
use sqlx::PgPool;
use tokio::time::timeout;

use crate::{event, postgres::Postgres, request};

#[derive(Default)]
struct Balance(i64);

#[derive(Event, Serialize, Deserialize)]
#[event(name = "balance.changed.v1", key = account)]
struct Changed {
    account: String,
    cents: i64,
}

impl evener::Aggregate for Balance {
    type Event = Changed;
    fn evolve(&mut self, event: Changed) {
        self.0 += event.cents;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_append_within_a_transaction_is_stored_if_that_commits() {
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let store = PostgresStore::new(&pool).await.unwrap();
    // A second program finds the tables.
    let other = PostgresStore::new(&pool).await.unwrap();
    sqlx::query("CREATE TABLE mine (id TEXT)").execute(&pool).await.unwrap();
    let without = store.append_within(&mut pool.acquire().await.unwrap(), request([event("a", "t")])).await;
    assert!(without.unwrap_err().is(&evener::codes::USAGE), "nothing would hold its lock");
    for commits in [false, true] {
        let mut transaction = pool.begin().await.unwrap();
        sqlx::query("INSERT INTO mine VALUES ('a')").execute(&mut *transaction).await.unwrap();
        let appended = store.append_within(&mut transaction, request([event("a", "t")])).await.unwrap();
        assert_eq!((appended.first, appended.repeated), (Position(0), false));
        let refused = store.append_within(&mut transaction, request([event("a", "other")])).await;
        assert!(refused.unwrap_err().is(&evener::codes::OTHER_CONTENT), "it sees its own events");
        assert_eq!(other.head(evener::ContextId::DEFAULT).await.unwrap(), Position(0));
        if commits {
            transaction.commit().await.unwrap();
        } else {
            transaction.rollback().await.unwrap();
        }
    }
    assert_eq!(other.head(evener::ContextId::DEFAULT).await.unwrap(), Position(1));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn aggregates_decide_on_events_in_a_database() {
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let node = Node::on(PostgresStore::new(&pool).await.unwrap());
    let changed = |cents| [Changed { account: "7".into(), cents }];
    node.append("account-7", changed(100)).await.unwrap();
    let debit = |balance: &Balance| if balance.0 < 30 { Err("too little") } else { Ok(changed(-30)) };
    let decisions = (0..6).map(|_| node.decide("account-7", debit));
    let decided = futures::future::join_all(decisions).await;
    assert_eq!(decided.iter().filter(|decided| decided.is_ok()).count(), 3);
    assert_eq!(node.load::<Balance>("account-7").await.unwrap().state.0, 10);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_tail_continues_after_the_server_was_restarted() {
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let node = Node::on(PostgresStore::new(&pool).await.unwrap());
    let mut tail = node.tail(Position(0));
    EventStore::append(&node, request([event("1", "t")])).await.unwrap();
    assert_eq!(tail.next().await.unwrap().position, Position(0));
    server.crash();
    EventStore::append(&node, request([event("2", "t")])).await.unwrap();
    let next = timeout(Duration::from_secs(90), tail.next()).await.unwrap();
    assert_eq!(next.unwrap().position, Position(1));
    assert_eq!(EventStore::read(&node, Read::default()).await.unwrap().events.len(), 2);
}
