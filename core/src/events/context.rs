//! The names of contexts, which are event stores of their own in one log: each has its own positions, streams and event
//! ids.
//!
//! The number of a context follows from its name. So a request that names a context needs no table of names: nodes,
//! clients and programs that were just started all use the same number.

use core::fmt;

use crate::common::{ContextId, hash, name};

/// The contexts that every cluster has from the beginning. They cannot be deleted.
pub const FIXED: [ContextId; 2] = [ContextId::DEFAULT, ContextId::SYSTEM];

/// The numbers that names have begin here; those below are fixed.
const NAMED: u32 = 1 << 31;

/// Why a text does not name a context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// It is not a valid name.
    Name(name::Error),
    /// It is a number, which stands for the context that has it.
    Number,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(error) => error.fmt(f),
            Self::Number => f.write_str("is a number: a name needs at least one non-digit"),
        }
    }
}

impl core::error::Error for Error {}

/// Returns the context that has this name or this number. It need not exist.
///
/// ```
/// # use evener_core::{common::ContextId, events::context};
/// assert_eq!(context::of("system"), ContextId::SYSTEM);
/// assert_eq!(context::of("1"), ContextId::SYSTEM);
/// assert_ne!(context::of("orders"), context::of("invoices"));
/// ```
#[must_use]
pub fn of(name_or_number: &str) -> ContextId {
    name_or_number.parse().map_or_else(|_| named(name_or_number), ContextId)
}

/// Checks that a new context can have this name.
///
/// # Errors
///
/// What is wrong with it.
pub fn check_new(name: &str) -> Result<(), Error> {
    if name.parse::<u32>().is_ok() {
        return Err(Error::Number);
    }
    name::check(name).map_err(Error::Name)
}

/// Returns the number of the context with this name.
pub(crate) fn named(name: &str) -> ContextId {
    match name {
        "default" => ContextId::DEFAULT,
        "system" => ContextId::SYSTEM,
        crate::events::timer::record::CONTEXT => ContextId::TIMERS,
        _ => ContextId(NAMED | (hash::sequence(name.as_bytes()) >> 33) as u32),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Events are stored under these numbers: they can never change.
    #[test]
    fn golden_numbers_of_names() {
        for (name, number) in [("default", 0), ("system", 1), ("a", 0xE927_6278), ("abc", 0xA25E_167A)] {
            assert_eq!(of(name), ContextId(number), "{name}");
        }
        assert_eq!(of("4294967295"), ContextId(u32::MAX));
    }

    #[test]
    fn a_name_is_a_word_and_no_number() {
        assert_eq!((check_new("orders"), check_new("2026-orders")), (Ok(()), Ok(())));
        assert_eq!(check_new("7"), Err(Error::Number));
        assert_eq!(check_new("a/b"), Err(Error::Name(name::Error::Character('/'))));
    }
}
