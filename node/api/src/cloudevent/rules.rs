//! The rules that an event must satisfy before it is stored, whatever its source.

use std::collections::BTreeSet;

use evener_core::{
    common::{ContextId, rfc3339},
    events::{DataKind, EventContent},
};

use super::{DATA_DEPTH_MAX, Error, read::NAMES, strings};
use crate::former_types;

/// Checks an event before it is stored. Stored events are not checked when they are read, since they may have been
/// stored under other rules.
///
/// # Errors
///
/// Names the first attribute that cannot be stored, and why.
pub fn check(event: &impl EventContent) -> Result<(), Error> {
    strings::check(event)?;
    if let [Some(time), ..] = event.descriptions() {
        let wrong = |error| Error::wrong("time", format!("is {time:?}, which {error} (RFC 3339)"));
        rfc3339::check(time).map_err(wrong)?;
    }
    if let (DataKind::Json, data) = event.data() {
        shallow("data", data)?;
    }
    // Readers keep only one of two attributes with the same name.
    let mut names = BTreeSet::new();
    event.extensions().try_for_each(|(name, json)| {
        if NAMES.contains(&name) {
            return Err(Error::wrong(name, "is reserved and cannot be an extension"));
        }
        if name == former_types::NAME && former_types::parse(json).is_none() {
            return Err(Error::wrong(name, "must be the name of a type, or an array of such names"));
        }
        if !names.insert(name) {
            return Err(Error::Twice(name.to_owned()));
        }
        shallow(name, json.as_bytes())
    })
}

/// Checks an event that a processor of this context emits.
pub fn check_emitted(event: &impl EventContent, context: ContextId) -> Result<(), Error> {
    if context == ContextId::SYSTEM && event.kind().starts_with("evener.") {
        return Err(Error::wrong("type", "begins with `evener.`, which only Evener uses in `system`: choose another"));
    }
    check(event)
}

/// Checks that the JSON is not nested too deeply for common parsers.
fn shallow(name: &str, json: &[u8]) -> Result<(), Error> {
    // Most have fewer brackets than that, and counting them is several times as fast.
    if memchr::memchr2_iter(b'[', b'{', json).nth(DATA_DEPTH_MAX).is_none() {
        return Ok(());
    }
    match depth(json) {
        deep if deep > DATA_DEPTH_MAX => {
            let why = format!(
                "is nested {deep} levels deep, but data_depth_max is {DATA_DEPTH_MAX}: many parsers reject more"
            );
            Err(Error::wrong(name, why))
        }
        _ => Ok(()),
    }
}

/// Returns the nesting depth of arrays and objects. The JSON must be valid.
pub(super) fn depth(json: &[u8]) -> usize {
    let (mut now, mut most, mut quoted, mut escaped) = (0_usize, 0, false, false);
    for &byte in json {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = quoted,
            b'"' => quoted = !quoted,
            b'[' | b'{' if !quoted => {
                now += 1;
                most = most.max(now);
            }
            b']' | b'}' if !quoted => now = now.saturating_sub(1),
            _ => {}
        }
    }
    most
}
