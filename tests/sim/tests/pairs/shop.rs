//! The application. Orders expire unless they are paid, and a process manager keeps a tab for each customer, which it
//! closes if they leave or stay away. Times are seconds since the start of the run.

use std::time::{Duration, UNIX_EPOCH};

use evener::{
    Aggregate, Criteria, Criterion, DecisionError, Emit, Erased, Event, Node, Position, Process, Processor, RawEvent,
    Result, Revision, Snapshots, Timed, Timer, cloudevent, event::Stored, handler::encode, stores::EventStore,
};
use evener_core::common::ContextId;
use evener_sim::machine::EPOCH;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    Fallible,
    leftovers::canary,
    office::{Published, TROUBLEMAKER, trouble},
};

pub(super) const MANAGER: &str = "tabs";
/// The key of the recurring timer, and its interval.
pub(super) const STOCKTAKING: &str = "stocktaking";
pub(super) const STOCKTAKING_INTERVAL: u64 = 5;

/// The customer who waits for the result of each visit.
pub(super) const WAITER: &str = "frequent";
/// The customer who leaves just after a backup, and the one whose timer a client cancels.
pub(super) const PAYER: &str = "payer";
pub(super) const FORGIVEN: &str = "forgiven";

/// What a client does.
#[derive(Clone, Debug)]
pub(super) enum Action {
    Place {
        order: String,
        guard: Guard,
        term: u64,
    },
    /// Replaces the timer of an order.
    Extend {
        order: String,
        guard: Guard,
        term: u64,
    },
    /// Decides on a payment.
    Pay {
        order: String,
        guard: Guard,
    },
    /// Appends a payment without reading the order, which may be past the retention period.
    Transfer {
        order: String,
        guard: Guard,
    },
    Visit {
        customer: String,
        term: Option<u64>,
    },
    Leave {
        customer: String,
    },
    /// Cancels the timer of a customer's process, with an append.
    Forgive {
        customer: String,
    },
    StartStocktaking,
    StopStocktaking,
}

/// What keeps a paid order from expiring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guard {
    Tag,
    Revision,
    /// The timer expects that the order has no receipt, which has its own stream.
    NoStream,
    Cancellation,
}

/// A business result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    Placed(String),
    Paid(String),
    Refused(String),
    Expired(String),
    Served(Bill),
    /// The third visit on a tab.
    Rewarded(Bill),
    Closed(Bill),
    /// The timer of a customer's process has fired, although it had ended. No script expects that.
    FalseAlarm(String),
    /// A visit is known in the public context, with its customer and time.
    Published(String, u64),
    /// An occurrence of the recurring timer, with its scheduled time.
    Stocktaking(u64),
    /// The key of a timer that is pending at the end.
    Pending(String),
}

/// The number of visits on a tab, and the time of the last one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Bill {
    pub(super) customer: String,
    pub(super) at: u64,
    pub(super) visits: u32,
}

impl Action {
    /// Performs the action, and returns the refusal of a decision. Customers' events go to the context `door`. With
    /// `waits`, a customer waits until the manager has handled their visit.
    pub(super) async fn perform(&self, node: &Node, door: &str, at: u64, waits: bool) -> Fallible<Option<Fact>> {
        let note = canary(&format!("action-{at}"));
        match self {
            Self::Place { order, guard, term } => {
                let timer = expiry(node, order, *guard, *term).await?;
                let place = |_: &Order| Timed::new([OrderEvent::Placed { note: note.clone() }]).timer(timer.clone());
                node.idempotent(format!("place-{order}")).fingerprint(order).decide(order, place).await?
            }
            Self::Extend { order, guard, term } => node.timer(expiry(node, order, *guard, *term).await?).await?,
            Self::Pay { order, guard } => {
                let pay = |state: &Order| if state.is_open { Ok(payment(order, *guard)) } else { Err("not open") };
                match node.decide(order, pay).await {
                    Err(DecisionError::Refused(_)) => return Ok(Some(Fact::Refused(order.clone()))),
                    decided => decided.map_err(|error| error.to_string())?,
                }
            }
            Self::Transfer { order, guard } => {
                let Timed { events, timers, .. } = payment(order, *guard);
                timers.into_iter().fold(node.append(order, events), evener::node::Append::timer).await?
            }
            Self::Visit { customer, term } => {
                let event = encode(&Door::Visited { at, term: *term, note }, Uuid::nil(), "/door", Some(customer))?;
                // The id has the form of that of a timer which the manager has set.
                let cause = Uuid::new_v5(&Uuid::nil(), format!("{customer}-{at}").as_bytes());
                let given_id = Some(format!("{MANAGER}/1/0/{cause}/timer-0"));
                let id = cloudevent::derived_id(&event.source, given_id.as_deref().unwrap());
                let appended = node.context(door).append_raw([RawEvent { id, given_id, ..event }]).await?;
                if waits && customer == WAITER {
                    node.context(door).handled(MANAGER, appended).await?;
                    let served = node.read(Criteria::types(["served"])).stream(till_of(customer)).erased(Erased::Skip);
                    let last = served.await?.events.last().and_then(Fact::of);
                    if !matches!(&last, Some(Fact::Served(bill)) if bill.at == at) {
                        return Err(format!("the visit is handled, but the last result is {last:?}").into());
                    }
                }
                appended
            }
            Self::Forgive { customer } => {
                node.append("pardons", [Till::Receipt { note }]).timer(Timer::cancel(tab_of(customer))).await?
            }
            Self::Leave { customer } => node.context(door).append(customer, [Door::Left { note }]).await?,
            Self::StartStocktaking => {
                let first = UNIX_EPOCH + Duration::from_millis(EPOCH.0) + delay(at);
                let (interval, event) = (Duration::from_secs(STOCKTAKING_INTERVAL), Stocktaking { note });
                node.timer(Timer::every(STOCKTAKING, interval, "stock", event).starting_at(first)).await?
            }
            Self::StopStocktaking => node.timer(Timer::cancel(STOCKTAKING)).await?,
        };
        if let Self::Pay { order, guard: Guard::NoStream } | Self::Transfer { order, guard: Guard::NoStream } = self {
            node.append(format!("receipt-{order}"), [Till::Receipt { note: canary(order) }]).await?;
        }
        Ok(None)
    }
}

impl Fact {
    /// Returns the result that an event stands for.
    pub(super) fn of(Stored { event, .. }: &Stored) -> Option<Self> {
        let bill = || {
            let data: serde_json::Value = serde_json::from_slice(&event.data).unwrap();
            Bill::deserialize(&data["bill"]).unwrap()
        };
        match event.kind.as_str() {
            "placed" => event.stream.clone().map(Self::Placed),
            "stayed-away" => event.stream.clone().filter(|it| [PAYER, FORGIVEN].contains(&&**it)).map(Self::FalseAlarm),
            "published" => {
                let Published { customer, at } = serde_json::from_slice(&event.data).unwrap();
                Some(Self::Published(customer, at))
            }
            "paid" => event.stream.clone().map(Self::Paid),
            "expired" => event.stream.clone().map(Self::Expired),
            "served" => Some(Self::Served(bill())),
            "rewarded" => Some(Self::Rewarded(bill())),
            "closed" => Some(Self::Closed(bill())),
            "stocktaking" => {
                let scheduled: jiff::Timestamp = event.time.as_ref()?.parse().unwrap();
                Some(Self::Stocktaking(scheduled.as_second().unsigned_abs() - EPOCH.0 / 1_000))
            }
            _ => None,
        }
    }
}

/// Returns a delay that ends between two seconds, so that no timer races with a client.
fn delay(seconds: u64) -> Duration {
    Duration::from_millis(seconds * 1_000 + 600)
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "stocktaking")]
struct Stocktaking {
    note: String,
}

#[derive(Event, Serialize, Deserialize)]
pub(super) enum OrderEvent {
    #[event(name = "placed")]
    Placed { note: String },
    #[event(name = "paid", tags(order))]
    Paid { order: String, note: String },
    #[event(name = "expired")]
    Expired { note: String },
}

#[derive(Default)]
struct Order {
    is_open: bool,
}

impl Aggregate for Order {
    type Event = OrderEvent;

    fn evolve(&mut self, event: OrderEvent) {
        self.is_open = matches!(event, OrderEvent::Placed { .. });
    }
}

/// Returns the timer of an order, whose key is the order's stream.
async fn expiry(node: &Node, order: &str, guard: Guard, term: u64) -> Fallible<Timer> {
    let note = canary(&format!("timer-{order}-{term}"));
    let timer = Timer::after(order, delay(term), order, OrderEvent::Expired { note });
    let paid = Criterion { types: vec!["paid".into()], tags: vec![format!("order={order}")] };
    let marker = if term.is_multiple_of(2) { Position(0) } else { node.head(ContextId::DEFAULT).await? };
    Ok(match guard {
        Guard::Tag => timer.unless(Criteria(vec![paid]), marker),
        Guard::Revision => timer.expecting_stream(order, Some(Revision(0))),
        Guard::NoStream => timer.expecting_stream(format!("receipt-{order}"), None),
        Guard::Cancellation => timer,
    })
}

fn payment(order: &str, guard: Guard) -> Timed<OrderEvent> {
    let paid = Timed::new([OrderEvent::Paid { order: order.into(), note: canary(order) }]);
    if guard == Guard::Cancellation { paid.timer(Timer::cancel(order)) } else { paid }
}

#[derive(Event, Serialize, Deserialize)]
pub(super) enum Door {
    /// Without a term, the tab stays open.
    #[event(name = "visited")]
    Visited { at: u64, term: Option<u64>, note: String },
    #[event(name = "left")]
    Left { note: String },
    #[event(name = "stayed-away")]
    StayedAway { note: String },
}

#[derive(Event, Serialize, Deserialize)]
enum Till {
    #[event(name = "receipt")]
    Receipt { note: String },
    #[event(name = "rewarded")]
    Rewarded { bill: Bill, note: String },
    #[event(name = "served")]
    Served { bill: Bill, note: String },
    #[event(name = "closed")]
    Closed { bill: Bill, note: String },
}

#[derive(Event, Serialize, Deserialize)]
enum TabEvent {
    #[event(name = "tab.counted")]
    Counted { at: u64, term: Option<u64>, note: String },
    #[event(name = "tab.cleared")]
    Cleared,
}

#[derive(Default, Serialize, Deserialize)]
struct Tab {
    visits: u32,
    at: u64,
    term: Option<u64>,
    /// The canary in all records and snapshots of this process.
    note: Option<String>,
}

impl Aggregate for Tab {
    type Event = TabEvent;
    const SNAPSHOTS: Snapshots<Self> = Snapshots::named("tab").after_events(3);

    fn evolve(&mut self, event: TabEvent) {
        match event {
            TabEvent::Counted { at, term, note } => {
                *self = Self { visits: self.visits + 1, at, term, note: Some(note) };
            }
            TabEvent::Cleared => self.visits = 0,
        }
    }
}

/// Returns a version of the process manager.
pub(super) fn manager(version: u32) -> Processor {
    Processor::new(MANAGER).on(keep_tab).segments(1).version(version)
}

/// Returns the stream of a customer's process, which is also the key of its timer.
pub(super) fn tab_of(customer: &str) -> String {
    format!("{MANAGER}/{customer}")
}

/// Returns the business stream of a customer, whose name looks like that of a process.
pub(super) fn till_of(customer: &str) -> String {
    format!("{MANAGER}/till-{customer}")
}

async fn keep_tab(event: Door, meta: evener::Meta, mut tab: Process<Tab>, emit: Emit) -> Result {
    let customer = meta.stream().unwrap();
    if customer == TROUBLEMAKER {
        return trouble();
    }
    let (till, note) = (till_of(customer), |what: &str| canary(&format!("{what}-{customer}")));
    let bill = |tab: &Tab| Bill { customer: customer.into(), at: tab.at, visits: tab.visits };
    let close = |tab: &Tab| emit.append(&till, [Till::Closed { bill: bill(tab), note: note("closed") }]);
    let Door::Visited { at, term, .. } = event else {
        close(&tab)?;
        return tab.end();
    };
    // Under lag, the timer's event can follow a later visit.
    if tab.term.is_some_and(|term| at > tab.at + term) {
        close(&tab)?;
        tab.record(TabEvent::Cleared)?;
    }
    let of_process = tab.note.clone().unwrap_or_else(|| note(&format!("record-{at}")));
    tab.record(TabEvent::Counted { at, term, note: of_process })?;
    emit.append(&till, [Till::Served { bill: bill(&tab), note: note("served") }])?;
    if tab.visits == 3 {
        emit.append(&till, [Till::Rewarded { bill: bill(&tab), note: note("rewarded") }])?;
    }
    emit.timer(match term {
        Some(term) => Timer::after_event(tab.stream(), delay(term), customer, Door::StayedAway { note: note("timer") }),
        None => Timer::cancel(tab.stream()),
    })
}
