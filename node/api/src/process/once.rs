//! Keeps a warning about a mistake in a program from being logged for every event.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// The subjects that this process has warned about. They must be bounded, as types and processors are.
#[derive(Default)]
pub struct OnceEach<T>(Mutex<BTreeSet<T>>);

impl<T: Ord> OnceEach<T> {
    /// Creates an empty set.
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeSet::new()))
    }

    /// Returns whether this is the first call for the subject.
    pub fn is_first(&self, subject: T) -> bool {
        self.0.lock().insert(subject)
    }
}
