//! How long handlers take and how often they fail. That depends on the event alone, not on the node.

use std::time::Duration;

use evener::handler::Delivery;
use evener_core::common::hash::xxh64;

/// One in this many events fails, one to three times. That is too rare to count as a flood of failures.
const FAILS_ONE_IN: u64 = 75;

/// One in this many events takes longer than a session's lease, and longer than a hand-over waits.
const LONG_ONE_IN: u64 = 750;

/// The prefix of the streams whose calls take long enough to be parked.
pub const SLOW: &str = "slow-";
/// The prefix of the streams that get a backlog.
pub const BUSY: &str = "busy-";

/// Returns the time that an event takes because of its stream. It is well within the deadline of a worker.
#[must_use]
pub fn of_stream(delivery: &Delivery) -> Duration {
    Duration::from_millis(match delivery.stored.event.stream.as_deref() {
        Some(stream) if stream.starts_with(SLOW) => 300 * (1 + delivery.stored.position.0 % 4),
        Some(stream) if stream.starts_with(BUSY) => 40,
        _ => 0,
    })
}

/// Returns how long an attempt takes, and how many attempts fail.
#[must_use]
pub fn of(delivery: &Delivery, seed: u64) -> (Duration, u64) {
    let random = xxh64(&delivery.stored.position.0.to_le_bytes(), seed);
    let slow = match random {
        _ if (random >> 24).is_multiple_of(LONG_ONE_IN) => 9_000,
        _ if random.is_multiple_of(50) => 100,
        _ => 2,
    };
    let fails = if (random >> 16).is_multiple_of(FAILS_ONE_IN) { 1 + (random >> 40) % 3 } else { 0 };
    (Duration::from_millis((random >> 8) % slow).max(of_stream(delivery)), fails)
}
