//! The receipts that must be in the log before a transaction begins.

use std::{future::ready, sync::Arc};

use evener_core::{
    common::{Epoch, Position, ProcessorId},
    effects::checkpoint::{Expected, Receipts},
    segment::Segment,
    state::State,
};
use futures::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;

use super::{Cause, ClaimRule, SegmentCheckpoint, Tables, segment::NO_RECEIPT};
use crate::{
    handler::{Verdict, sample::delivery},
    status::SharedDatabase,
};

const EPOCH: Epoch = Epoch(8);

struct Unreachable;

impl Tables for Unreachable {
    fn claim<'a>(&'a self, _: &'a str, _: Segment, _: ClaimRule<'a>) -> BoxFuture<'a, Result<(), Cause>> {
        ready(Err("it is down".into())).boxed()
    }
}

/// Delivers an event of the sequence with the hash 0, after a retried event of `hash`. Returns whether the delivery was
/// held back, and the numbers of the receipts that were proposed and that are left.
async fn deliver_after_retry(hash: u32, is_stored: bool, fence: Epoch) -> (bool, usize, usize) {
    let (database, proposed) = (Arc::<SharedDatabase>::default(), Arc::new(Mutex::new(0)));
    database.receipts.lock().records.insert((EPOCH, Position(3), hash, Position(3)));
    let (mut state, count) = (State::default(), Arc::clone(&proposed));
    state.databases.insert(ProcessorId(1), Expected { fence, ..Expected::default() });
    let look = move |look: &mut dyn FnMut(&State, ProcessorId)| look(&state, ProcessorId(1));
    let store = move |receipts: Receipts| {
        *count.lock() += receipts.records.len();
        ready(is_stored).boxed()
    };
    let checkpoint = SegmentCheckpoint::new("p".into(), Arc::new(look), Segment::ROOT, EPOCH);
    let checkpoint = checkpoint.sharing(Arc::clone(&database), Box::new(store));
    let verdict =
        checkpoint.handle_by(&Unreachable, vec![delivery(0, 4)], |_, _| unreachable!("it has no claim")).await;
    let is_held = matches!(verdict, Verdict::Unable { cause, .. } if cause == NO_RECEIPT);
    (is_held, *proposed.lock(), database.receipts.lock().records.len())
}

#[tokio::test(start_paused = true)]
async fn p5_a_sequence_goes_on_after_a_retry_only_once_the_log_has_its_receipt() {
    assert_eq!(deliver_after_retry(0, true, Epoch(7)).await, (false, 1, 0));
    assert_eq!(deliver_after_retry(0, false, Epoch(7)).await, (true, 1, 1));
    assert_eq!(deliver_after_retry(0, true, EPOCH).await, (true, 1, 0), "a repair has outdated the receipt");
    assert_eq!(deliver_after_retry(1, false, Epoch(7)).await, (false, 0, 1), "another sequence does not wait");
}
