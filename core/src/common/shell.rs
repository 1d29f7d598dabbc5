//! Values in the commands that messages suggest, which users paste into a shell.

use alloc::{format, string::String};

/// Quotes a text as one word for a POSIX shell.
#[must_use]
pub fn quoted(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@,".contains(c));
    if is_plain { text.into() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
