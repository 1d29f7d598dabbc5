//! The next version of a processor, while another program replaces the present one by it.

use evener_api::internal::Handlers;
use evener_core::{command::Change, processor::version::Promote};
use sqlx::PgPool;

use super::*;
use crate::{
    Raw,
    handler::Processor,
    stores::{
        EventStore, PostgresStore,
        append::Request as Append,
        database::processors::{server::Postgres, *},
        postgres::database_of,
    },
};

/// Runs the driver until it has taken a block, and returns where that ends.
async fn block_end(driver: &mut Driver, inbox: &mut mpsc::UnboundedReceiver<Message>) -> Position {
    loop {
        let message = inbox.recv().await.unwrap();
        let end = if let Message::Coordinator(Input::Block { to, .. }) = &message { Some(*to) } else { None };
        driver.take(message);
        if let Some(end) = end {
            return end;
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn p5_no_new_event_is_taken_for_a_replay_while_a_version_is_promoted() {
    async fn ignore(_: Raw) {}
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    let store = PostgresStore::new(&pool).await.unwrap();
    let database = database_of(pool);
    let event = |nth: u128| crate::RawEvent { id: uuid::Uuid::from_u128(nth), kind: "t".into(), ..Default::default() };
    let source = |event| crate::RawEvent { source: "/test".into(), ..event };
    let events = (0..10).map(event).map(source).collect();
    store.append(Append { events, ..Append::default() }).await.unwrap();

    let processor = |version| Processor::new("p").on_any(ignore).segments(1).version(version).into_parts().unwrap();
    Table::open(database.clone(), processor(1).0.definition, false).await.unwrap();
    let (request, runner) = processor(2);
    let table = Table::open(database.clone(), request.definition.clone(), false).await.unwrap();
    let (me, sent) = progress::join(&table, LEASE).await.unwrap();
    let (messages, mut inbox) = mpsc::unbounded_channel();
    let program = Program {
        name: "p@2".into(),
        id: table.id,
        definition: request.definition,
        runner,
        handlers: Handlers::new(1).unwrap(),
        database,
        me,
        lease: lease::Lease::new(sent, LEASE).1,
        known: table.known(),
        messages,
        refused: Arc::default(),
        emits_dropped: Default::default(),
        wanted: Default::default(),
        evidence: Arc::default(),
        started: Instant::now(),
    };
    let mut driver = Driver::new(Arc::new(program), mpsc::unbounded_channel().0);
    let known = || Message::State(table.known().borrow().clone());
    driver.take(known());
    driver.take(Message::Head(Position(10), Some(Position(4))));
    assert_eq!(block_end(&mut driver, &mut inbox).await, Position(4), "it does not pass the present version");

    let mut change = table.begin().await.unwrap();
    change.operate(Change::Promote("p@2".into(), Promote { force: true, ..Promote::default() })).unwrap();
    change.commit().await.unwrap();
    // The head arrives before the coordinator knows of the promotion.
    driver.take(Message::Head(Position(10), None));
    while driver.tasks.try_join_next().is_some() {}
    assert!(driver.tasks.is_empty(), "nothing is read");
    driver.take(known());
    assert_eq!(block_end(&mut driver, &mut inbox).await, Position(10));

    let mut change = table.begin().await.unwrap();
    change.operate(Change::Pause("p".into(), true)).unwrap();
    change.commit().await.unwrap();
    // The same for a pause, after which no new event may be handled.
    driver.take(Message::Head(Position(11), None));
    assert_eq!(driver.head, Position(10));
    driver.take(known());
    assert_eq!(driver.head, Position(11));
}
