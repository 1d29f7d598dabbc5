//! A JSON tree that keeps numbers as they were written. `serde_json::Value` would round those in users' payloads.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

/// Deeper values stay text, which bounds the recursion.
const DEPTH_MAX: usize = 32;

/// A JSON value.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum ExactJson {
    Object(BTreeMap<String, Self>),
    Array(Vec<Self>),
    /// Any other value, on one line.
    Text(Box<RawValue>),
}

impl ExactJson {
    /// Converts an answer.
    pub(super) fn of(answer: &impl Serialize) -> Self {
        Self::parse(&to_raw_value(answer).expect("answers are plain values"), 0)
    }

    fn parse(json: &RawValue, depth: usize) -> Self {
        let (text, child) = (json.get(), |json| Self::parse(json, depth + 1));
        if depth < DEPTH_MAX && text.starts_with(['{', '[']) {
            if let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(text) {
                return Self::Object(fields.into_iter().map(|(name, json)| (name, child(json))).collect());
            }
            if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) {
                return Self::Array(items.into_iter().map(child).collect());
            }
        }
        Self::Text(RawValue::from_string(text.replace(['\r', '\n'], "")).expect("line breaks are only between tokens"))
    }
}
