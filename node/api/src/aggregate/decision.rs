//! What a function that decides returns, and why no events may be appended.

use std::{convert::Infallible, error::Error, fmt};

use crate::{error::ApiError, handler::Event};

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
        self.map(|events| match events.into_events() {
            Ok(events) => events,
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
