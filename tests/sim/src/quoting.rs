//! A processor that quotes payloads in its causes of failure, and so copies them into the log and the state.

use std::{collections::BTreeSet, sync::Arc};

use evener::{
    handler::{Delivery, Runner, Verdict},
    internal::actors::Embedded,
};
use evener_core::{
    events::context,
    processor::{Definition, capacity::Capacity},
};
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use uuid::Uuid;

use super::handlers;

/// The name of the processor, and of the merged context that it reads.
pub(super) const NAME: &str = "quoting";

/// A text in each of its causes.
pub(super) const COMPLAINT: &str = "cannot handle";

/// The ids of the events that it has handled.
#[derive(Clone, Default)]
pub(super) struct Quoting(pub Arc<Mutex<BTreeSet<Uuid>>>);

impl Quoting {
    pub(super) fn embedded(&self) -> Embedded {
        (Definition { context: context::of(NAME), ..handlers::definition(NAME) }, Arc::new(self.clone()))
    }
}

impl Runner for Quoting {
    fn capacity(&self) -> Capacity {
        Capacity::default()
    }

    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let event = &delivery.stored.event;
        if delivery.stored.stub().is_some() {
            return Box::pin(ready(Verdict::Handled));
        }
        if delivery.attempt <= 3 && event.id.as_u128().is_multiple_of(4) {
            let cause = format!("{COMPLAINT} {}", String::from_utf8_lossy(&event.data));
            return Box::pin(ready(Verdict::Retry { cause, after: None }));
        }
        self.0.lock().insert(event.id);
        Box::pin(ready(Verdict::Handled))
    }
}
