//! How the log keeps two decisions with one idempotency key apart.
//!
//! A decision with events tags them with its key, and has the condition that no event has that tag. A decision that
//! only changes timers has the same condition, but no event to tag, so its first [record](crate::events::timer::record)
//! gets the tag instead. The append of a decision with events therefore also has a
//! [`Guard`](crate::events::timer::Guard) on the records. Whichever of the two comes later in the log is refused.

use alloc::{format, string::String, vec, vec::Vec};

use xxhash_rust::xxh3::xxh3_128;

use crate::{
    common::{ContextId, LogIndex},
    events::{
        append::Condition,
        criteria::{Criteria, Criterion},
    },
};

/// What precedes the hash of a key in its tag.
pub const KEY_TAG: &str = "evener.key=";

/// Returns the tag of the key, if these are the conditions of a decision that has one.
#[must_use]
pub fn key_tag(conditions: &[Condition]) -> Option<&str> {
    let tags = conditions.iter().flat_map(|condition| &condition.criteria.0).flat_map(|item| &item.tags);
    tags.map(String::as_str).find(|tag| tag.starts_with(KEY_TAG))
}

/// The keys of one context among the records, which all contexts share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpace {
    /// The context.
    pub context: ContextId,
    /// The entry that has deleted the last earlier context of its name, or 0.
    pub since: LogIndex,
}

impl KeySpace {
    /// Returns the tags of a record that stand for these tags of a decision.
    pub fn record_tags<'t>(self, tags: impl IntoIterator<Item = &'t str>) -> Vec<String> {
        let hash = |tag| xxh3_128(format!("{}.{} {tag}", self.context.0, self.since.0).as_bytes());
        tags.into_iter().map(|tag| format!("\0k{:x}", hash(tag))).collect()
    }

    /// Returns the criteria of the record of a decision that has all these tags.
    pub fn criteria<'t>(self, tags: impl IntoIterator<Item = &'t str>) -> Criteria {
        Criteria(vec![Criterion { types: Vec::new(), tags: self.record_tags(tags) }])
    }
}
