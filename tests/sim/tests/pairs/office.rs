//! The application's plain processors. One publishes visits to another context, and from its second version on also books
//! orders, outside the log. The other one publishes the events of a tenant, who may be replaced.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

use evener::{
    Emit, Event, Meta, Processor, Result,
    handler::{Error, Raw},
};
use serde::{Deserialize, Serialize};

use super::shop::{Door, OrderEvent};

pub(super) const PUBLISHER: &str = "publisher";
pub(super) const TENANTS: &str = "tenants";
/// The context to which both emit.
pub(super) const PUBLIC: &str = "public";
/// The context of the tenant, and the stream of what is published about it.
pub(super) const TENANT: &str = "tenant";
/// The customer whose events are set aside while [`IS_BROKEN`] holds, and have no effect otherwise.
pub(super) const TROUBLEMAKER: &str = "troublemaker";

// A run has one thread.
thread_local! {
    pub(super) static IS_BROKEN: Cell<bool> = const { Cell::new(false) };
    /// The positions of the booked events, and those that were booked again.
    pub(super) static BOOKED: RefCell<[BTreeSet<u64>; 2]> = RefCell::default();
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "published")]
pub(super) struct Published {
    pub(super) customer: String,
    pub(super) at: u64,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "announced")]
struct Announced;

pub(super) fn trouble() -> Result {
    if IS_BROKEN.get() { Err(Error::set_aside("it is broken")) } else { Ok(()) }
}

pub(super) fn publisher(version: u32) -> Processor {
    let first = Processor::new(PUBLISHER).segments(1).version(version).emit_to(PUBLIC).on(publish);
    if version == 1 { first } else { first.on(book).no_replay() }
}

pub(super) fn tenants() -> Processor {
    async fn announce(_: Raw, emit: Emit) -> Result {
        emit.append(TENANT, [Announced])
    }
    Processor::new(TENANTS).segments(1).context(TENANT).emit_to(PUBLIC).on_any(announce)
}

async fn publish(event: Door, meta: Meta, emit: Emit) -> Result {
    match (event, meta.stream().unwrap()) {
        (Door::Visited { at, .. }, customer) if customer != TROUBLEMAKER => {
            emit.append(customer, [Published { customer: customer.into(), at }])
        }
        _ => Ok(()),
    }
}

async fn book(_: OrderEvent, meta: Meta) {
    BOOKED.with_borrow_mut(|[once, again]| again.extend(once.replace(meta.position().0)));
}
