//! What a function that decides returns, and why no events may be appended.

use std::{convert::Infallible, error::Error, fmt};

use crate::{
    error::ApiError,
    handler::{Event, Timer},
};

/// The result of a decision: events to append (an array, a `Vec`, or an `Option`), or a `Result` of these. An error
/// refuses the command. An empty result means that there is nothing to do.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a decision",
    label = "neither events nor a `Result` with events",
    note = "return events as an array, a `Vec` or an `Option`, or a `Result` of these: `[event]` for a single one"
)]
pub trait Decision {
    /// The events to append.
    type Event: Event;
    /// The reason for a refusal.
    type Refusal;

    /// Returns the events.
    ///
    /// # Errors
    /// If the command is refused.
    fn into_events(self) -> Result<Vec<Self::Event>, Self::Refusal>;

    /// Returns the events, and the timers that are set and cancelled with them.
    ///
    /// # Errors
    /// If the command is refused.
    fn into_timed(self) -> Result<Timed<Self::Event>, Self::Refusal>
    where
        Self: Sized,
    {
        self.into_events().map(Timed::new)
    }
}

/// A decision that also sets or cancels timers, atomically with its events, of which there may be none.
///
/// ```
/// use evener::{Timed, Timer, prelude::*};
///
/// #[derive(Event, Serialize, Deserialize)]
/// enum Order {
///     #[event(name = "order.placed.v1")]
///     Placed,
///     #[event(name = "order.expired.v1")]
///     Expired,
/// }
///
/// fn place(stream: &str) -> Timed<Order> {
///     let expiry = Timer::after(format!("expire-{stream}"), 30.mins(), stream, Order::Expired);
///     Timed::new([Order::Placed]).timer(expiry.expecting_stream(stream, Some(Revision(0))))
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timed<E> {
    /// The events.
    pub events: Vec<E>,
    /// The timers.
    pub timers: Vec<Timer>,
}

impl<E> Timed<E> {
    /// Creates a decision with these events, and no timers yet.
    pub fn new(events: impl IntoIterator<Item = E>) -> Self {
        Self { events: events.into_iter().collect(), timers: Vec::new() }
    }

    /// Adds a timer, or the cancellation of one.
    #[must_use]
    pub fn timer(mut self, timer: Timer) -> Self {
        self.timers.push(timer);
        self
    }
}

#[diagnostic::do_not_recommend]
impl<E: Event> Decision for Timed<E> {
    type Event = E;
    type Refusal = Infallible;

    fn into_events(self) -> Result<Vec<E>, Infallible> {
        Ok(self.events)
    }

    fn into_timed(self) -> Result<Self, Infallible> {
        Ok(self)
    }
}

macro_rules! events {
    ($($events:ty $(, $size:ident)?;)*) => {$(
        #[diagnostic::do_not_recommend]
        impl<E: Event $(, const $size: usize)?> Decision for $events {
            type Event = E;
            type Refusal = Infallible;

            fn into_events(self) -> Result<Vec<E>, Infallible> {
                Ok(self.into_iter().collect())
            }
        }
    )*};
}
events! {
    [E; N], N;
    Vec<E>;
    Option<E>;
}

#[diagnostic::do_not_recommend]
impl<D: Decision<Refusal = Infallible>, R> Decision for Result<D, R> {
    type Event = D::Event;
    type Refusal = R;

    fn into_events(self) -> Result<Vec<D::Event>, R> {
        self.into_timed().map(|timed| timed.events)
    }

    fn into_timed(self) -> Result<Timed<D::Event>, R> {
        self.map(|decision| match decision.into_timed() {
            Ok(timed) => timed,
            Err(never) => match never {},
        })
    }
}

/// Why a command has appended no events.
#[derive(Debug)]
pub enum DecisionError<R> {
    /// The decision refuses the command.
    Refused(R),
    /// The events could not be read or appended.
    Failed(ApiError),
}

impl<R: fmt::Display> fmt::Display for DecisionError<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl<R: fmt::Debug + fmt::Display> Error for DecisionError<R> {}

impl<R> From<ApiError> for DecisionError<R> {
    fn from(error: ApiError) -> Self {
        Self::Failed(error)
    }
}
