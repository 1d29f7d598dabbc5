//! The circuit breaker of a node or a worker: while it is open, the place gets no events. Errors, missed deadlines and
//! exits all open it.
//!
//! ```text
//!   closed --- open ---> open --- the wait ends ---> half-open --- a success, or no event ---> closed
//!                          ^------------ open, for twice as long ------'
//! ```

use core::{ops::RangeInclusive, time::Duration};

use crate::{backoff::doubled, common::Moment, processor::blame::TRIAL_TIME};

/// Whether a place gets events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Circuit {
    /// It does.
    Closed,
    /// It is ejected until then.
    Open(Moment),
    /// It is on trial until then.
    HalfOpen(Moment),
}

/// See the [module](self). A success replaces it with the default one.
#[derive(Clone, Copy, Debug, Default)]
pub struct CircuitBreaker {
    open_until: Option<Moment>,
    /// How often it has opened since the last success.
    pub openings: u32,
}

impl CircuitBreaker {
    /// Opens it for the shortest of these waits, which doubles with each earlier opening.
    pub fn open(&mut self, now: Moment, waits: RangeInclusive<Duration>) {
        self.open_until = Some(now.after(doubled(*waits.start(), self.openings, *waits.end())));
        self.openings += 1;
    }

    /// Returns its state.
    #[must_use]
    pub fn circuit(&self, now: Moment) -> Circuit {
        match self.open_until {
            Some(until) if now < until => Circuit::Open(until),
            Some(until) if now < until.after(TRIAL_TIME) => Circuit::HalfOpen(until.after(TRIAL_TIME)),
            _ => Circuit::Closed,
        }
    }

    /// Returns until when it is open, if it is.
    #[must_use]
    pub fn open_until(&self, now: Moment) -> Option<Moment> {
        self.open_until.filter(|until| now < *until)
    }
}
