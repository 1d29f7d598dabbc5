//! Sequences with more events set aside than the log lists, as handlers notice it.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{
    command::{Change, Command, Operate},
    common::Limits,
};
use sqlx::{Sqlite, SqlitePool, sqlite::SqlitePoolOptions};
use uuid::Uuid;

use super::{Node, sequence};
use crate::{HasPool, prelude::*};

#[derive(Clone, Debug, Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1", key = account)]
struct Credited {
    account: i64,
    cents: i64,
}

/// The events of each of the two accounts.
const EVENTS: i64 = 2_000;

#[derive(Clone)]
struct Bank {
    is_repaired: Arc<AtomicBool>,
    seen: Arc<Mutex<Vec<(i64, i64)>>>,
    pool: SqlitePool,
}

impl HasPool<Sqlite> for Bank {
    fn pool(&self) -> &SqlitePool {
        &self.pool
    }
}

impl Bank {
    fn credit(&self, event: &Credited) -> Result {
        if event.account == 0 && !self.is_repaired.load(Relaxed) {
            return Err(Error::set_aside("planned"));
        }
        self.seen.lock().unwrap().push((event.account, event.cents));
        Ok(())
    }

    fn seen_of(&self, account: i64) -> Vec<i64> {
        let seen = self.seen.lock().unwrap();
        seen.iter().filter(|(of, _)| *of == account).map(|(_, cents)| *cents).collect()
    }
}

async fn credit(event: Credited, State(bank): State<Bank>) -> Result {
    bank.credit(&event)
}

async fn store(event: Credited, mut database: Checkpoint<Sqlite>, State(bank): State<Bank>) -> Result {
    let insert = sqlx::query("INSERT INTO entries VALUES ($1, $2)").bind(event.account).bind(event.cents);
    insert.execute(&mut *database).await?;
    bank.credit(&event)
}

fn account(event: &LogEvent) -> Option<String> {
    event.event.key.clone()
}

/// Appends events with their account as the stream and as the first tag, and then one of another type.
async fn append(node: &Node, events: impl Iterator<Item = Credited>) {
    let mut events = node.append("a", events).into_request().unwrap().events;
    for event in &mut events {
        event.stream = event.key.clone();
        let tags: &[&str] = if event.key.as_deref() == Some("0") { &["0"] } else { &["1", "0"] };
        event.tags = tags.iter().map(|account| format!("account={account}")).collect();
    }
    let other = crate::RawEvent { id: Uuid::new_v4(), kind: "account.viewed.v1".into(), ..events[0].clone() };
    node.append_raw(events).await.unwrap();
    node.append_raw([other]).await.unwrap();
}

async fn until_waiting(node: &Node, events: u64) {
    loop {
        let dead_letters = node.dead_letters("bank").list().await.unwrap();
        if dead_letters.iter().map(|aside| aside.count).sum::<u64>() == events {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn p6_a_sequence_of_any_length_waits_without_stalling_its_segment() {
    let processor = || Processor::new("bank").segments(1);
    let ledger = || Component::new("ledger").on(credit);
    let mails = || Component::new("mails").on_any(async |_: Raw| {});
    let processors = [
        processor().on(credit),
        processor().on(credit).sequence_by("account", account),
        processor().segments(2).component(ledger()).component(mails()),
        processor().on(store),
        processor().on(credit).sequencing(Sequencing::Stream),
        processor().on(credit).sequencing(Sequencing::Tag("account".into())),
        processor().segments(2).component(ledger().sequencing(Sequencing::Stream)).component(mails()),
    ];
    for processor in processors {
        let pool = SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await.unwrap();
        sqlx::query("CREATE TABLE entries (account BIGINT, cents BIGINT)").execute(&pool).await.unwrap();
        let bank = Bank { is_repaired: Arc::default(), seen: Arc::default(), pool };
        let node = Node::ephemeral().processor(processor.with_state(bank.clone())).start().await.unwrap();
        let limits = Limits { letters_max: 10, ..Limits::DEFAULT };
        let (operation, change) = (Uuid::from_u128(1), Change::SetLimits(limits));
        let set = Command::Operate(Operate { operation, principal: None, reason: None, change });
        node.running().unwrap().cluster.propose(set).await.unwrap();

        for cents in (0..EVENTS).step_by(500) {
            let events = (cents..cents + 500).flat_map(|cents| [0, 1].map(|account| Credited { account, cents }));
            append(&node, events).await;
        }
        super::passed(&node, "bank").await;
        until_waiting(&node, EVENTS as u64).await;
        let all: Vec<i64> = (0..EVENTS).collect();
        assert_eq!((bank.seen_of(0), bank.seen_of(1)), (vec![], all.clone()));

        bank.is_repaired.store(true, Relaxed);
        node.dead_letters("bank").retry(sequence("0")).await.unwrap();
        until_waiting(&node, 0).await;
        assert_eq!(bank.seen_of(0), all);
        let stored = sqlx::query_scalar::<_, i64>("SELECT cents FROM entries WHERE account = 0 ORDER BY rowid");
        let stored = stored.fetch_all(&bank.pool).await.unwrap();
        assert!(stored.is_empty() || stored == all);
    }
}
