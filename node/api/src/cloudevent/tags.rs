//! Tags as a single string, since a CloudEvents extension cannot be a list.

use std::{borrow::Cow, collections::HashSet};

use super::Error;

/// The most tags that an event may be given: those that `event_tags_max` allows at most.
const TAGS_MAX: usize = 1_024;
/// The number of tags up to which comparing them is faster than hashing them.
const COMPARED_MAX: usize = 16;

/// Joins tags with commas. In each tag, `%`, commas, control characters, and leading and trailing spaces are
/// percent-encoded first.
#[must_use]
pub fn join_tags(tags: &[String]) -> String {
    let mut out = String::new();
    for (i, tag) in tags.iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        let inner = tag.trim_matches(' ');
        let lead = tag.len() - tag.trim_start_matches(' ').len();
        for (at, c) in tag.char_indices() {
            let edge = c == ' ' && (at < lead || at >= lead + inner.len());
            if c == '%' || c == ',' || c.is_ascii_control() || edge {
                out.push_str(&format!("%{:02X}", u32::from(c)));
            } else {
                out.push(c);
            }
        }
    }
    out
}

/// Splits joined tags. Spaces around a tag are not part of it, `%2C` is a comma, a `%` that is not followed by two hex
/// digits is literal, and duplicate tags count once.
///
/// # Errors
/// If a tag is empty or not UTF-8.
pub fn split_tags(joined: &str) -> Result<Vec<String>, Error> {
    if joined.trim_matches(' ').is_empty() {
        return Ok(Vec::new());
    }
    let tags = joined.split(',').enumerate().map(|(nth, tag)| {
        let tag = percent_encoding::percent_decode_str(tag.trim_matches(' ')).decode_utf8();
        tag.map_err(|_| Error::wrong("tags", format!("has a tag that is not UTF-8, number {}", nth + 1)))
    });
    unique_tags(tags)
}

/// Collects the tags of an event. Those that are given twice count once.
///
/// # Errors
/// If one of them is an error or empty, or if there are more than an event ever has.
pub fn unique_tags<'t>(given: impl Iterator<Item = Result<Cow<'t, str>, Error>>) -> Result<Vec<String>, Error> {
    let (mut tags, mut known) = (Vec::<String>::with_capacity(given.size_hint().0.min(TAGS_MAX)), HashSet::new());
    for (nth, tag) in given.enumerate() {
        let tag = tag?;
        if nth == TAGS_MAX {
            return Err(Error::wrong("tags", format!("has more than {TAGS_MAX} tags")));
        }
        if tag.is_empty() {
            return Err(Error::wrong("tags", format!("has an empty tag, number {}", nth + 1)));
        }
        if tags.len() == COMPARED_MAX && known.is_empty() {
            known.extend(tags.iter().cloned());
        }
        let is_new =
            if known.is_empty() { !tags.iter().any(|known| *known == tag) } else { known.insert(tag.to_string()) };
        if is_new {
            tags.push(tag.into_owned());
        }
    }
    Ok(tags)
}
