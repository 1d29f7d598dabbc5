//! An order service: an order expires unless it is paid in time. `../README.md` describes it.

use std::{env, process::ExitCode, time::Duration};

use evener::{DecisionError, Process, Timed, Timer, prelude::*};
use sqlx::{Sqlite, SqlitePool, sqlite::SqliteConnectOptions};

const USAGE: &str = "usage: orders place SECONDS ITEM ORDER... | pay ORDER... | work DATABASE";

#[derive(Event, Serialize, Deserialize)]
enum OrderEvent {
    #[event(name = "order.placed.v1")]
    Placed { order: String, item: String },
    #[event(name = "order.paid.v1")]
    Paid { order: String },
    #[event(name = "order.expired.v1")]
    Expired { order: String },
}

// Decisions: each reads an order, and appends to its stream unless that has changed meanwhile.

#[derive(Default)]
enum Order {
    #[default]
    Unknown,
    Open,
    Paid,
    Expired,
}

impl Aggregate for Order {
    type Event = OrderEvent;

    fn evolve(&mut self, event: OrderEvent) {
        *self = match event {
            OrderEvent::Placed { .. } => Self::Open,
            OrderEvent::Paid { .. } => Self::Paid,
            OrderEvent::Expired { .. } => Self::Expired,
        };
    }
}

impl Order {
    fn place(&self, order: &str, item: &str, wait: Duration) -> Result<Timed<OrderEvent>, &'static str> {
        let Self::Unknown = self else { return Err("it exists already") };
        let deadline = Timer::after(stream(order), wait, stream(order), OrderEvent::Expired { order: order.into() });
        let placed = OrderEvent::Placed { order: order.into(), item: item.into() };
        // It fires only if the order still has no other event.
        Ok(Timed::new([placed]).timer(deadline.expecting_stream(stream(order), Some(Revision(0)))))
    }

    fn pay(&self, order: &str) -> Result<Timed<OrderEvent>, &'static str> {
        match self {
            Self::Open => {
                Ok(Timed::new([OrderEvent::Paid { order: order.into() }]).timer(Timer::cancel(stream(order))))
            }
            Self::Unknown => Err("it does not exist"),
            Self::Paid => Err("it is paid already"),
            Self::Expired => Err("it has expired"),
        }
    }
}

/// Returns the stream of an order, which is also the key of its deadline.
fn stream(order: &str) -> String {
    format!("order-{order}")
}

// The process manager: it remembers the item of each order until it is shipped or released.

#[derive(Event, Serialize, Deserialize)]
enum StockEvent {
    #[event(name = "stock.reserved.v1")]
    Reserved { item: String },
    #[event(name = "stock.shipped.v1")]
    Shipped { item: String },
    #[event(name = "stock.released.v1")]
    Released { item: String },
}

#[derive(Default)]
struct Fulfilment {
    reserved: Option<String>,
}

impl Aggregate for Fulfilment {
    type Event = StockEvent;

    fn evolve(&mut self, event: StockEvent) {
        self.reserved = if let StockEvent::Reserved { item } = event { Some(item) } else { None };
    }
}

async fn fulfil(event: OrderEvent, mut process: Process<Fulfilment>) -> Result {
    match (event, process.reserved.clone()) {
        (OrderEvent::Placed { item, .. }, None) => process.record(StockEvent::Reserved { item }),
        (OrderEvent::Paid { .. }, Some(item)) => {
            process.record(StockEvent::Shipped { item })?;
            process.end()
        }
        (OrderEvent::Expired { .. }, Some(item)) => {
            process.record(StockEvent::Released { item })?;
            process.end()
        }
        _ => Err(Error::set_aside("the event does not fit what is reserved")),
    }
}

// The projection: its rows and its progress commit in one transaction, so it counts each event once.

const TABLE: &str = "CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, item TEXT, status TEXT, events INTEGER)";

async fn project(event: OrderEvent, mut db: Checkpoint<Sqlite>) -> Result {
    let (order, item, status) = match event {
        OrderEvent::Placed { order, item } => (order, Some(item), "open"),
        OrderEvent::Paid { order } => (order, None, "paid"),
        OrderEvent::Expired { order } => (order, None, "expired"),
    };
    let write = "INSERT INTO orders VALUES ($1, $2, $3, 1) ON CONFLICT DO UPDATE SET status = $3, events = events + 1";
    sqlx::query(write).bind(order).bind(item).bind(status).execute(&mut *db).await?;
    Ok(())
}

async fn clear(reset: Reset, mut db: Checkpoint<Sqlite>) -> Result {
    if reset.from() > 0 {
        return Err(Error::retry("cannot undo single events: reset with --to beginning"));
    }
    sqlx::query("DELETE FROM orders").execute(&mut *db).await?;
    Ok(())
}

async fn work(node: &Node, database: &str) -> Result {
    let pool = SqlitePool::connect_with(SqliteConnectOptions::new().filename(database).create_if_missing(true)).await?;
    sqlx::query(TABLE).execute(&pool).await?;
    let fulfilment: Processor = Processor::new("fulfilment").on(fulfil);
    let table = Processor::new("order-table").on(project).before_replay(clear);
    let table = table.share_transactions();
    tokio::try_join!(node.work(fulfilment), node.work(table.with_state(pool))).map(drop)
}

async fn decide(
    node: &Node,
    orders: &[&str],
    done: &str,
    decision: impl Fn(&Order, &str) -> Result<Timed<OrderEvent>, &'static str>,
) -> Result {
    for order in orders {
        match node.decide(stream(order), |state: &Order| decision(state, order)).await {
            Ok(_) => println!("{order}: {done}"),
            Err(DecisionError::Refused(why)) => println!("{order}: refused, because {why}"),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

async fn run(arguments: &[&str]) -> Result {
    let node = Node::connect(&env::var("EVENER_SERVER").unwrap_or_else(|_| "http://127.0.0.1:4750".into()))?;
    match arguments {
        ["place", seconds, item, orders @ ..] => {
            let wait = Duration::from_secs(seconds.parse().map_err(|_| Error::retry(USAGE))?);
            decide(&node, orders, "placed", |state, order| state.place(order, item, wait)).await
        }
        ["pay", orders @ ..] => decide(&node, orders, "paid", Order::pay).await,
        ["work", database] => work(&node, database).await,
        _ => Err(Error::retry(USAGE)),
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let ended = run(&Vec::from_iter(arguments.iter().map(String::as_str))).await;
    ended.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
