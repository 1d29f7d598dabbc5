//! The processors that promise exactly once, written as users write them: `billing` emits events, and `ledger` has its
//! effects in a database, with a `Checkpoint`.

use std::{sync::Arc, time::Duration};

use evener::{
    handler::{Delivery, Emit, Error, FromDelivery, Processor, Raw, Result},
    internal::{actors::Embedded, checkpoint::Store},
};
use evener_core::{events::context, processor::Definition};
use tokio::time::sleep;

use super::{
    behaviour,
    database::{Database, Transaction},
};
use crate::oracle::{effects::Commit, emitted::emitted_for};

/// The processor that emits events.
pub const BILLING: &str = "billing";
/// The processor that writes to the database.
pub const LEDGER: &str = "ledger";
/// The contexts to which clients append. `billing` handles the first one, and so emits to it.
pub const SOURCES: [&str; 2] = ["orders", "payments"];
/// The merge of these, which `ledger` handles.
pub const MERGED: &str = "all";

/// Returns the capabilities of a node that can run both processors.
#[must_use]
pub fn capabilities() -> [(String, Vec<u32>); 2] {
    [BILLING, LEDGER].map(|name| (name.to_owned(), vec![1]))
}

/// Returns both processors. `seed` determines the behaviour of their handlers.
#[must_use]
pub fn processors(seed: u64, database: &Database) -> [Embedded; 2] {
    let billing = Processor::new(BILLING).on_any(bill).types(["opened", "changed", "closed"]);
    let ledger = Processor::new(LEDGER).on_any(post).on_any(notify).no_replay();
    let state = Shared { seed, database: database.clone() };
    [(billing, SOURCES[0], 4), (ledger, MERGED, 6)].map(|(processor, context, segments)| {
        // Short, so that failed events are handled before the run ends.
        let processor = processor.retry(Duration::from_millis(200), Duration::from_secs(1), 10);
        let processor = if seed.is_multiple_of(4) { processor } else { processor.share_transactions() };
        let (request, runner) = processor.with_state(state.clone()).into_parts().expect("the processor is complete");
        (Definition { context: context::of(context), segments, ..request.definition }, runner)
    })
}

#[derive(Clone)]
struct Shared {
    seed: u64,
    database: Database,
}

/// A call of a handler, which takes time and may fail.
struct Call {
    delivery: Delivery,
    seed: u64,
}

impl Call {
    async fn finish(self) -> Result {
        let (duration, fails) = behaviour::of(&self.delivery, self.seed);
        sleep(duration).await;
        if u64::from(self.delivery.attempt) <= fails { Err(Error::retry("it fails at first")) } else { Ok(()) }
    }
}

impl FromDelivery<Shared> for Call {
    fn from_delivery(delivery: &Delivery, shared: &Shared) -> Result<Self> {
        Ok(Self { delivery: delivery.clone(), seed: shared.seed })
    }
}

/// The `Checkpoint` of the model database.
struct Checkpoint(Transaction);

impl FromDelivery<Shared> for Checkpoint {
    fn from_delivery(delivery: &Delivery, _: &Shared) -> Result<Self> {
        Ok(Self(delivery.shared_transaction().expect("the processor has a database")))
    }

    fn store(shared: &Shared) -> Option<Arc<dyn Store>> {
        Some(Arc::new(shared.database.clone()))
    }
}

/// Emits before it may fail: the events of a failed attempt must not be stored.
async fn bill(_: Raw, call: Call, emit: Emit) -> Result {
    let stored = &call.delivery.stored;
    emit.append_raw(emitted_for(stored.position, &stored.event));
    call.finish().await
}

/// Writes before it may fail: the effect of a failed attempt must not be committed.
async fn post(_: Raw, call: Call, Checkpoint(transaction): Checkpoint) -> Result {
    let Delivery { stored, epoch, .. } = &call.delivery;
    transaction.lock().push(Commit::Effect(stored.position, stored.event.id, *epoch));
    call.finish().await
}

/// Writes an effect that no replay repeats or undoes.
async fn notify(_: Raw, call: Call, Checkpoint(transaction): Checkpoint) {
    transaction.lock().push(Commit::New(call.delivery.stored.position));
}
