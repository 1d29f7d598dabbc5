//! An event of a file, and the rule for when another event with its id is the same one.
//!
//! The log compares bytes. A file that a tool has written again has other bytes for the same values, so the import
//! compares the values.

use evener_core::events::{DataKind, Event, EventContent};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    order::ImportOrigin,
    record::{Record, items, quoted},
    row::plain,
};
use evener::{cloudevent::DATA_DEPTH_MAX, trace};

/// An event of a file.
pub(super) struct Entry {
    pub line: u64,
    pub event: Event,
    /// Whether it is from a table, whose line ends and padding depend on how it was saved.
    pub is_row: bool,
    /// The data of the row's plain form, which version 0.2.0 stored, if that differs.
    pub plain_data: Option<Vec<u8>>,
    /// Whether it is from a row with escapes, which version 0.4.0 stored as they are.
    pub is_unescaped: bool,
    pub origin: Option<ImportOrigin>,
    /// If its id was derived, the event whose id was derived before it.
    pub previous: Option<Link>,
}

/// An event whose id was derived.
#[derive(Clone)]
pub(super) struct Link {
    pub source: String,
    pub id: Uuid,
}

impl Entry {
    pub(super) const fn of_object(line: u64, event: Event, origin: Option<ImportOrigin>) -> Self {
        Self { line, event, is_row: false, plain_data: None, is_unescaped: false, origin, previous: None }
    }
}

/// The digests of an event's values, apart from its id.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fingerprint {
    stub: u64,
    whole: u64,
}

impl Fingerprint {
    /// Computes it for an event of a file, or for a stored event that is compared with one.
    pub(super) fn of(event: &Event, is_row: bool) -> Self {
        let mut event = Event { id: Uuid::nil(), given_id: None, ..event.clone() };
        event.tags.sort();
        event.time = event.time.map(|text| text.parse::<Timestamp>().map_or(text, |time| time.to_string()));
        // A node that traces adds these.
        event.extensions.retain(|extension| !trace::is_context(extension));
        event.extensions.sort();
        for (_, json) in &mut event.extensions {
            *json = canonical(json, false, 0);
        }
        if event.data_kind == DataKind::Json {
            event.data = canonical(&String::from_utf8_lossy(&event.data), is_row, 0).into_bytes();
        }
        let (whole, mut stub) = (event.digest(), event.into_concealed());
        stub.tags.sort();
        Self { stub: stub.stub_digest(), whole }
    }

    /// Returns whether both are of the same event. A stub stands for any payload.
    pub(super) const fn matches(self, other: Self) -> bool {
        self.stub == other.stub && (self.whole == other.whole || self.is_stub() || other.is_stub())
    }

    pub(super) const fn is_stub(self) -> bool {
        self.whole == Event::ERASED_DIGEST
    }
}

/// Returns a text that is the same for all ways to write a JSON value. What cannot be parsed stays as it is.
fn canonical(json: &str, is_row: bool, depth: usize) -> String {
    let json = json.trim();
    let inner = |json: &str| canonical(json, is_row, depth + 1);
    let text = match json.as_bytes().first() {
        _ if depth > DATA_DEPTH_MAX => None,
        Some(b'{') => Record::parse(json).map(|Record(mut fields)| {
            // The sort is stable, because the order of fields with the same name matters.
            fields.sort_by_cached_key(|(name, _)| name.clone());
            Record(fields.into_iter().map(|(name, json)| (name, inner(&json))).collect()).to_json()
        }),
        Some(b'[') => items(json).map(|all| format!("[{}]", all.into_iter().map(inner).collect::<Vec<_>>().join(","))),
        Some(b'"') => {
            let text = serde_json::from_str::<String>(json).ok();
            text.map(|text| quoted(if is_row { plain(&text) } else { text }))
        }
        Some(b'-' | b'0'..=b'9') => number(json),
        _ => None,
    };
    text.unwrap_or_else(|| json.to_owned())
}

/// Returns a JSON number as its significant digits and an exponent. A float would make different numbers equal.
fn number(json: &str) -> Option<String> {
    let (sign, unsigned) = json.strip_prefix('-').map_or(("", json), |rest| ("-", rest));
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let zeros = digits.len() - digits.trim_end_matches('0').len();
    let exponent = i64::from(exponent.parse::<i32>().ok()?) + zeros as i64 - fraction.len() as i64;
    Some(match digits.trim_matches('0') {
        "" => "0".to_owned(),
        significant => format!("{sign}{significant}e{exponent}"),
    })
}
