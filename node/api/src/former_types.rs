//! The attribute with which a writer says that the type of an event has [other
//! names](evener_core::events::timer::renames). It is a string or an array of strings. A node records the names for its
//! timers, and no store keeps the attribute.

use evener_core::events::{Event, EventContent, timer::renames::Rename};
use serde::Deserialize;

/// The name of the attribute.
pub const NAME: &str = "formertypes";

#[derive(Deserialize)]
#[serde(untagged)]
enum Value {
    One(String),
    Several(Vec<String>),
}

/// Returns the names in a value of the attribute; `None` if it is invalid.
#[must_use]
pub fn parse(json: &str) -> Option<Vec<String>> {
    let names = match serde_json::from_str(json).ok()? {
        Value::One(name) => vec![name],
        Value::Several(names) => names,
    };
    names.iter().all(|name| !name.is_empty()).then_some(names)
}

/// Returns whether an event has the attribute.
pub fn is_in(event: &impl EventContent) -> bool {
    event.extensions().any(|(name, _)| name == NAME)
}

/// Returns the extensions of an event whose type has these other names.
#[must_use]
pub fn extensions(names: &[&str]) -> Vec<(String, String)> {
    Vec::from_iter((!names.is_empty()).then(|| (NAME.into(), serde_json::json!(names).to_string())))
}

/// Removes the attribute from checked events, and returns what it has declared.
pub fn take<'e>(events: impl IntoIterator<Item = &'e mut Event>) -> Vec<Rename> {
    let mut renames = Vec::new();
    for Event { kind, extensions, .. } in events {
        let values = extensions.extract_if(.., |(name, _)| name == NAME);
        let names = values.filter_map(|(_, json)| parse(&json)).flatten().filter(|former| former != kind);
        renames.extend(names.map(|former| Rename { former, current: kind.clone() }));
    }
    renames
}
