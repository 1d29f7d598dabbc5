//! Counts in messages.

use alloc::{format, string::String};

/// Formats a count with its noun: `1 event`, `2 events`.
#[must_use]
pub fn some(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
