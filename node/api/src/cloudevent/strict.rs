//! The form of an event that webhooks deliver: one that the official CloudEvents SDKs accept.
//!
//! The log takes more than CloudEvents allows, and reads return it as it was given. Here, a value that has no
//! CloudEvents type becomes a string with its JSON text. An attribute that an SDK would reject is repaired or left out,
//! and its value moves to the extension `original<name>`. The payload never changes.

use std::{mem::take, net::Ipv6Addr};

use evener_core::{
    common::rfc3339,
    events::{DataKind, Event},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::{quoted, read::NAMES, write};
use crate::event::Stored;

/// The characters that are percent-encoded to make a relative URI of any text.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Attributes of CloudEvents 0.3, and a method that an extension would replace in the JavaScript SDK.
const SDK_NAMES: [&str; 3] = ["schemaurl", "datacontentencoding", "validate"];
/// The media types with which all SDKs accept `data` that is not a string.
const JSON_TYPES: [&str; 3] = ["application/json", "text/json", super::MEDIA_TYPE];

/// Encodes an event with its place in the log, as a webhook delivers it.
#[must_use]
pub fn to_strict_json(stored: &Stored) -> String {
    let mut event = stored.event.clone();
    if event.is_erased() {
        // The usual form of a stub has a name that CloudEvents does not allow.
        event.extensions.push((super::ERASED.into(), "true".into()));
    }
    let is_name = |name: &str| {
        !name.is_empty()
            && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
            && !NAMES.contains(&name)
            && !SDK_NAMES.contains(&name)
    };
    let extensions = take(&mut event.extensions).into_iter().map(|(name, json)| (name, typed(json)));
    let (kept, mut originals): (Vec<_>, Vec<_>) = extensions.partition(|(name, _)| is_name(name));
    event.extensions = kept;
    repair(&mut event, |name, text| originals.push((name.into(), quoted(&text))));
    for (mut name, json) in originals {
        name.retain(|c| c.is_ascii_alphanumeric());
        name = format!("original{}", name.to_ascii_lowercase());
        while event.extensions.iter().any(|(taken, _)| *taken == name) {
            name.push('0');
        }
        event.extensions.push((name, json));
    }
    let mut out = String::with_capacity(event.size() + 384);
    write(&mut out, &event, Some(stored), typed);
    out
}

/// Returns JSON that is a string, a boolean or a 32-bit integer.
fn typed(json: String) -> String {
    match serde_json::from_str(&json) {
        Ok(serde_json::Value::String(_) | serde_json::Value::Bool(_)) => json,
        Ok(_) if json.parse::<i32>().is_ok() => json,
        _ => quoted(&json),
    }
}

/// Repairs the attributes that CloudEvents defines, and passes on the former value of each that it changes.
fn repair(event: &mut Event, mut original: impl FnMut(&str, String)) {
    let mut encode = |name, text: &mut String| {
        let encoded = utf8_percent_encode(text, ENCODED).to_string();
        original(name, std::mem::replace(text, encoded));
    };
    if !is_uri_reference(&event.source) {
        encode("source", &mut event.source);
    }
    let texts = [("id", event.given_id.as_mut()), ("type", Some(&mut event.kind)), ("subject", event.stream.as_mut())];
    for (name, text) in texts {
        if let Some(blank) = text.filter(|text| text.trim().is_empty()) {
            encode(name, blank);
        }
    }
    if let Some(schema) = event.schema.take_if(|schema| scheme(schema).is_none() || !is_uri_reference(schema)) {
        original("dataschema", schema);
    }
    if let Some(time) = event.time.take_if(|time| !is_common_time(time)) {
        let parsed = time.parse::<jiff::Timestamp>().ok();
        event.time = parsed.map(|time| time.to_string()).filter(|time| is_common_time(time));
        original("time", time);
    }
    let needs_json = event.data_kind == DataKind::Json && !event.data.trim_ascii_start().starts_with(b"\"");
    let is_json = |kind: &str| JSON_TYPES.contains(&kind.split(';').next().unwrap_or_default());
    if let Some(kind) = event.content_type.take_if(|kind| !is_media_type(kind) || needs_json && !is_json(kind)) {
        event.content_type = needs_json.then(|| JSON_TYPES[0].to_owned());
        original("datacontenttype", kind);
    }
}

/// Returns what precedes a colon in the first segment of a URI.
fn scheme(uri: &str) -> Option<&str> {
    uri.split(['/', '?', '#']).next()?.split_once(':').map(|(scheme, _)| scheme)
}

/// Returns whether a text is a URI reference of RFC 3986, with something after its scheme.
fn is_uri_reference(text: &str) -> bool {
    let (mut rest, fragment) = text.split_once('#').unwrap_or((text, ""));
    if let Some(scheme) = scheme(rest) {
        rest = &rest[scheme.len() + 1..];
        let has_path = !rest.is_empty() && !rest.starts_with('?');
        if !(has_path && scheme.starts_with(|c: char| c.is_ascii_alphabetic()) && consists_of(scheme, "+-.")) {
            return false;
        }
    }
    if let Some(after) = rest.strip_prefix("//") {
        let (authority, path) = after.split_at(after.find(['/', '?']).unwrap_or(after.len()));
        if after.is_empty() || !is_authority(authority) {
            return false;
        }
        rest = path;
    }
    let is_escape = |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    [rest, fragment].iter().all(|part| consists_of(part, "-._~!$&'()*+,;=:@/?%"))
        && text.split('%').skip(1).all(is_escape)
}

fn is_authority(authority: &str) -> bool {
    let (user, host) = authority.split_once('@').unwrap_or(("", authority));
    let host = host.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix(':').unwrap_or(host);
    let literal = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    consists_of(user, "-._~!$&'()*+,;=:%")
        && literal.map_or_else(|| consists_of(host, "-._~!$&'()*+,;="), |address| address.parse::<Ipv6Addr>().is_ok())
}

fn is_media_type(text: &str) -> bool {
    let is_token = |text: &str| !text.is_empty() && consists_of(text, "!#$%&'*+-.^_`|~");
    let is_value = |text: &str| {
        let inner = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
        inner.map_or_else(|| is_token(text), |inner| !inner.contains(['"', '\\']))
    };
    let mut parts = text.split(';').map(str::trim);
    parts.next().and_then(|kind| kind.split_once('/')).is_some_and(|(kind, sub)| is_token(kind) && is_token(sub))
        && parts.all(|part| part.split_once('=').is_some_and(|(name, value)| is_token(name) && is_value(value)))
}

/// Returns whether a text has only ASCII letters, digits and these characters.
fn consists_of(text: &str, others: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// Returns whether a time is RFC 3339 without the parts that some languages lack: lower case, the year 0, leap seconds,
/// more than nanoseconds, and offsets from 18 hours on.
fn is_common_time(time: &str) -> bool {
    if rfc3339::check(time).is_err() || time.contains(['t', 'z']) || time.starts_with("0000") {
        return false;
    }
    let rest = &time["2026-01-01T00:00:".len()..];
    let (seconds, offset) = rest.split_once(['Z', '+', '-']).unwrap_or_default();
    seconds < "60" && seconds.len() <= "00.123456789".len() && offset < "18"
}
