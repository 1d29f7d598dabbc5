//! Functions that decide on several aggregates, each of which is derived from the events with one tag.

use evener_core::events::Criterion;

use super::{Aggregate, Decision};
use crate::{
    codes,
    error::ApiError,
    event::Stored,
    handler::{Event, event::Encoded},
};

/// A function of the states of `N` aggregates, one to four, that returns a [`Decision`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not decide on {N} aggregates",
    label = "not a decision on {N} aggregates",
    note = "it takes a reference to an aggregate for each tag, such as `|course: &Course, student: &Student| …`"
)]
pub trait Decide<Shape, const N: usize> {
    /// The states of the aggregates.
    type States: States<N>;
    /// What the function returns.
    type Decision: Decision;

    /// Calls the function.
    fn decide(&self, states: &Self::States) -> Self::Decision;
}

/// The states of `N` aggregates.
pub trait States<const N: usize>: Default + Send + Sync {
    /// Returns the criteria of the events of each aggregate: its types with its tag.
    fn criteria(tags: [String; N]) -> [Criterion; N];

    /// Returns the names of the tags that the events of each aggregate declare, if they are known.
    #[doc(hidden)]
    fn declared_tag_names() -> [Option<Vec<&'static str>>; N] {
        [const { None }; N]
    }

    /// Applies an event to the aggregates whose criteria it matches.
    ///
    /// # Errors
    /// If the payload cannot be decoded.
    fn apply(&mut self, criteria: &[Criterion; N], stored: &Stored) -> Result<(), ApiError>;
}

macro_rules! several {
    ($count:literal: $($state:ident $nth:tt)*) => {
        impl<$($state: Aggregate),*> States<$count> for ($($state,)*) {
            fn criteria(tags: [String; $count]) -> [Criterion; $count] {
                let names = [$($state::Event::READS),*];
                let mut names = names.into_iter().map(|names| names.iter().map(|&name| name.to_owned()).collect());
                tags.map(|tag| Criterion { types: names.next().unwrap_or_default(), tags: vec![tag] })
            }

            fn declared_tag_names() -> [Option<Vec<&'static str>>; $count] {
                [$($state::Event::declared_tag_names()),*]
            }

            fn apply(&mut self, criteria: &[Criterion; $count], stored: &Stored) -> Result<(), ApiError> {
                $(if criteria[$nth].matches(&stored.event.kind, &stored.event.tags) {
                    apply(&mut self.$nth, stored)?;
                })*
                Ok(())
            }
        }

        impl<F, R, $($state),*> Decide<($($state,)*), $count> for F
        where
            F: Fn($(&$state),*) -> R,
            R: Decision,
            $($state: Aggregate,)*
        {
            type States = ($($state,)*);
            type Decision = R;

            fn decide(&self, states: &Self::States) -> R {
                self($(&states.$nth),*)
            }
        }
    };
}
several!(1: A 0);
several!(2: A 0 B 1);
several!(3: A 0 B 1 C 2);
several!(4: A 0 B 1 C 2 D 3);

/// Applies a stored event to an aggregate, if the event is one of its types.
pub fn apply<A: Aggregate>(aggregate: &mut A, stored: &Stored) -> Result<(), ApiError> {
    if A::Event::READS.contains(&stored.event.kind.as_str()) {
        let decoded = Encoded::from(stored).decode();
        let events = decoded.map_err(|error| ApiError::new(&codes::UNDECODABLE, error.to_string()))?;
        events.for_each(|event| aggregate.evolve(event));
    }
    Ok(())
}
