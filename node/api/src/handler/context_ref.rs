//! The argument that selects a context.

use std::ops::Deref;

use evener_core::{context, id::ContextId};

/// The name of a context: a `&str`, or a reference that coerces to one, such as `&String`.
///
/// A [`ContextId`] is accepted too, but deprecated: write `"system"` instead of `ContextId::SYSTEM`.
#[diagnostic::on_unimplemented(message = "`{Self}` is not the name of a context", note = "pass a `&str`")]
pub trait ContextRef {
    /// Returns the id of the context, and its name if that was given.
    #[doc(hidden)]
    fn id_and_name(&self) -> (ContextId, Option<&str>);
}

impl ContextRef for ContextId {
    fn id_and_name(&self) -> (ContextId, Option<&str>) {
        (*self, None)
    }
}

impl<T: DerefStr + ?Sized> ContextRef for &T {
    fn id_and_name(&self) -> (ContextId, Option<&str>) {
        (context::of(self.deref_str()), Some(self.deref_str()))
    }
}

impl<T: DerefStr + ?Sized> ContextRef for &mut T {
    fn id_and_name(&self) -> (ContextId, Option<&str>) {
        (context::of(self.deref_str()), Some(self.deref_str()))
    }
}

/// A type that dereferences to `str` in any number of steps. Generic arguments are not coerced, and `AsRef<str>` would
/// leave out types such as `Arc<String>`.
pub trait DerefStr {
    fn deref_str(&self) -> &str;
}

impl DerefStr for str {
    fn deref_str(&self) -> &str {
        self
    }
}

impl<T: Deref<Target: DerefStr>> DerefStr for T {
    fn deref_str(&self) -> &str {
        (**self).deref_str()
    }
}
