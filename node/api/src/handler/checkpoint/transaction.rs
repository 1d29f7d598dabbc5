//! The open transaction of a delivery, on its way to the handlers and back.

use std::{any::Any, fmt, sync::Arc};

use parking_lot::Mutex;

/// A transaction of some database.
pub type AnyTransaction = Box<dyn Any + Send>;

/// The place of an open transaction. Each handler takes it from there, and returns it at its end.
#[derive(Clone, Default)]
pub struct OpenTransaction(Option<Arc<Mutex<Option<AnyTransaction>>>>);

impl OpenTransaction {
    pub(super) fn new(transaction: AnyTransaction) -> Self {
        Self(Some(Arc::new(Mutex::new(Some(transaction)))))
    }

    /// Takes the transaction; returns `None` if there is none, or another handler still has it.
    pub(super) fn take(&self) -> Option<AnyTransaction> {
        self.0.as_ref()?.lock().take()
    }

    /// Returns a clone of the transaction, which stays in its place, if it has this type.
    #[cfg(feature = "testing")]
    pub(in super::super) fn shared<T: Any + Clone>(&self) -> Option<T> {
        self.0.as_ref()?.lock().as_ref()?.downcast_ref().cloned()
    }

    /// Returns the transaction to its place.
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    pub(super) fn put(&self, transaction: AnyTransaction) {
        if let Some(place) = &self.0 {
            *place.lock() = Some(transaction);
        }
    }
}

impl fmt::Debug for OpenTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenTransaction").finish_non_exhaustive()
    }
}
