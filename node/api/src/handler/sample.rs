//! A delivery for tests.

use std::sync::Arc;

use evener_core::{
    common::{Epoch, Position, SegmentId, Timestamp},
    events::Event,
};

use super::Delivery;
use crate::event::{LogEvent, Stored};

/// Returns the first attempt at an empty event.
#[must_use]
pub fn delivery(segment: u32, position: u64) -> Delivery {
    let stored =
        Stored { position: Position(position), revision: None, recorded: Timestamp(0), event: Event::default() };
    Delivery {
        processor: "p".into(),
        segment: SegmentId(segment),
        mask: 3,
        epoch: Epoch(8),
        lent: false,
        attempt: 1,
        is_set_aside: false,
        is_parked: false,
        replaying: false,
        generation: Default::default(),
        replay_context: None,
        emitted: Default::default(),
        checkpoint: Default::default(),
        transaction: Default::default(),
        guard: Default::default(),
        timing: Default::default(),
        stored: Arc::new(LogEvent::from(stored)),
    }
}
