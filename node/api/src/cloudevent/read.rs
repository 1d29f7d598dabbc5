//! Parses an event, attribute by attribute.

use std::borrow::Cow;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener_core::events::{DataKind, Event};
use serde::{
    Deserializer,
    de::{self, Deserialize, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{ATTRIBUTES_MAX, DATA_ERASED, ERASED, Error, derived_id, one_line, quoted, split_tags, strings::EMPTY};

/// The attributes that are not extensions.
pub const NAMES: [&str; 16] = [
    "specversion",
    "id",
    "source",
    "type",
    "subject",
    "stream",
    "key",
    "time",
    "datacontenttype",
    "dataschema",
    "tags",
    "data",
    "data_base64",
    "position",
    "revision",
    "recorded",
];

/// How similar the name of an extension is to that of another attribute if that was probably meant.
const MISSPELT: f64 = 0.9;

/// Returns the attribute that the name of an extension probably means.
#[must_use]
pub fn misspelt(extension: &str) -> Option<&'static str> {
    NAMES.into_iter().find(|name| strsim::jaro_winkler(extension, name) >= MISSPELT)
}

/// The attributes that only the log assigns.
#[derive(Default)]
pub(super) struct LogAttributes<'a> {
    pub(super) position: Option<&'a RawValue>,
    pub(super) revision: Option<&'a RawValue>,
    pub(super) recorded: Option<&'a RawValue>,
}

impl LogAttributes<'_> {
    /// Checks that the attributes are those of an event that was read from a log. Otherwise they are a producer's own,
    /// and would be lost.
    pub(super) fn check(&self) -> Result<(), Error> {
        let all = [("position", self.position), ("revision", self.revision), ("recorded", self.recorded)];
        let [position, revision, recorded] =
            all.map(|(name, raw)| Some((name, raw.filter(|raw| raw.get() != "null")?)));
        let is_complete = position.is_some() && recorded.is_some();
        for (name, raw) in [position, revision, recorded].into_iter().flatten() {
            let is_valid = if name == "recorded" { is_log_time(raw) } else { number(raw).is_some() };
            if !is_complete || !is_valid {
                return Err(Error::wrong(name, "is assigned by the log: give this attribute another name"));
            }
        }
        Ok(())
    }
}

/// Parses a position or a revision. A webhook delivers one beyond 32 bits as a string, and so does binary mode any.
pub(super) fn number(raw: &RawValue) -> Option<u64> {
    raw.get().trim_matches('"').parse().ok()
}

/// Returns whether a time is written exactly as a log writes it.
fn is_log_time(raw: &RawValue) -> bool {
    let text = raw.get().trim_matches('"');
    text.len() == "2026-01-01T00:00:00.000Z".len()
        && text.ends_with('Z')
        && evener_core::common::rfc3339::check(text).is_ok()
}

/// Whether an event must have an `id` and a `source`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Identity {
    Needed,
    Optional,
}

pub(super) fn read(json: &str, identity: Identity) -> Result<(Event, LogAttributes<'_>), Error> {
    let Attributes(attributes) = serde_json::from_str(json)?;
    let (mut event, mut log_attributes, mut is_stub) = (Event::default(), LogAttributes::default(), false);
    let (mut id, mut source, mut kind, mut stream) = (None, None, None, None);
    if let Some(name) = given_twice(&attributes) {
        return Err(Error::Twice(name.to_owned()));
    }
    for (name, raw) in &attributes {
        match name.as_str() {
            "specversion" => spec_version(raw)?,
            "id" => id = text("id", raw)?,
            "source" => source = text("source", raw)?,
            "type" => kind = text("type", raw)?,
            "subject" => event.stream = text("subject", raw)?,
            "stream" => stream = text("stream", raw)?,
            "key" => event.key = text("key", raw)?,
            "time" => event.time = text("time", raw)?,
            "datacontenttype" => event.content_type = text("datacontenttype", raw)?,
            "dataschema" => event.schema = text("dataschema", raw)?,
            "tags" => event.tags = tags(raw)?,
            "data" => payload(&mut event, DataKind::Json, one_line(raw.get()).into_owned().into_bytes())?,
            "data_base64" => {
                if let Some(bytes) = base64(raw)? {
                    payload(&mut event, DataKind::Binary, bytes)?;
                }
            }
            DATA_ERASED if raw.get() == "true" => is_stub = true,
            "position" => log_attributes.position = Some(raw),
            "revision" => log_attributes.revision = Some(raw),
            "recorded" => log_attributes.recorded = Some(raw),
            _ => event.extensions.extend(extension(name, raw)?),
        }
    }
    if identity == Identity::Optional {
        (source, id) = (source.or_else(|| Some(String::new())), id.or_else(|| Some(String::new())));
    }
    event.source = source.ok_or(Error::Missing("source"))?;
    event.kind = kind.ok_or(Error::Missing("type"))?;
    let id = id.ok_or(Error::Missing("id"))?;
    (event.id, event.given_id) = (derived_id(&event.source, &id), Some(id));
    if let Some(stream) = stream {
        match &event.stream {
            Some(subject) if *subject != stream => {
                return Err(Error::wrong("stream", "differs from `subject`, which is the name of the stream: omit it"));
            }
            _ => event.stream = Some(stream),
        }
    }
    event.extensions.sort();
    if is_stub && (event.data_kind != DataKind::None || event.extensions.iter().any(|(name, _)| name != ERASED)) {
        return Err(Error::wrong(DATA_ERASED, "is set, but a stub has no data and no extensions"));
    }
    Ok((if is_stub { event.into_stub() } else { event }, log_attributes))
}

/// Returns the name of an attribute that occurs more than once.
fn given_twice<'a>(attributes: &'a [(String, &RawValue)]) -> Option<&'a str> {
    let mut names: Vec<&str> = attributes.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    names.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0])
}

/// The attributes of a JSON object in their original order, with unparsed values.
struct Attributes<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Attributes<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Read;
        impl<'de> Visitor<'de> for Read {
            type Value = Attributes<'de>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an event as a CloudEvents JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut attributes = Vec::with_capacity(16);
                while let Some(name) = map.next_key::<String>()? {
                    if attributes.len() == ATTRIBUTES_MAX {
                        return Err(de::Error::custom(format_args!("more than {ATTRIBUTES_MAX} attributes")));
                    }
                    attributes.push((name, map.next_value()?));
                }
                Ok(Attributes(attributes))
            }
        }
        deserializer.deserialize_map(Read)
    }
}

/// Parses a string attribute; `None` if it is `null`.
pub(super) fn text(name: &str, raw: &RawValue) -> Result<Option<String>, Error> {
    let text: Option<String> = serde_json::from_str(raw.get())
        .map_err(|_| Error::wrong(name, format!("must be a string, not {}", shape(raw.get()))))?;
    given(name, text)
}

/// Checks a text attribute.
pub fn given(name: &str, text: Option<String>) -> Result<Option<String>, Error> {
    match text.as_deref() {
        Some("") => Err(Error::wrong(name, EMPTY)),
        Some(text) if !super::strings::is_plain(text) && text.bytes().any(|byte| byte.is_ascii_control()) => {
            Err(Error::wrong(name, "contains a control character, which CloudEvents forbids"))
        }
        _ => Ok(text),
    }
}

fn shape(json: &str) -> &'static str {
    match json.as_bytes().first() {
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b't' | b'f') => "true or false",
        Some(b'"') => "this one (it has invalid escapes)",
        _ => "a number",
    }
}

fn spec_version(raw: &RawValue) -> Result<(), Error> {
    match text("specversion", raw)?.as_deref() {
        None | Some("1.0") => Ok(()),
        Some(other) => Err(Error::wrong("specversion", format!("is {other:?}; only \"1.0\" is supported"))),
    }
}

fn tags(raw: &RawValue) -> Result<Vec<String>, Error> {
    let joined: Option<Cow<'_, str>> = serde_json::from_str(raw.get())
        .map_err(|_| Error::wrong("tags", format!("must be a string like \"k=v,k=v\", not {}", shape(raw.get()))))?;
    split_tags(joined.as_deref().unwrap_or_default())
}

fn base64(raw: &RawValue) -> Result<Option<Vec<u8>>, Error> {
    let encoded: Option<Cow<'_, str>> = serde_json::from_str(raw.get())
        .map_err(|_| Error::wrong("data_base64", format!("must be a string, not {}", shape(raw.get()))))?;
    let decode = |encoded: Cow<'_, str>| BASE64_STANDARD.decode(encoded.as_bytes());
    encoded.map(decode).transpose().map_err(|error| Error::wrong("data_base64", format!("is not base64: {error}")))
}

fn payload(event: &mut Event, kind: DataKind, data: Vec<u8>) -> Result<(), Error> {
    if event.data_kind != DataKind::None {
        return Err(Error::wrong("data_base64", "and `data` are both present, but an event has one payload"));
    }
    (event.data_kind, event.data) = (kind, data);
    Ok(())
}

/// Parses an extension. Strings are encoded again, so that equal strings have equal JSON.
pub fn extension(name: &str, raw: &RawValue) -> Result<Option<(String, String)>, Error> {
    if NAMES.contains(&name) {
        return Err(Error::wrong(name, "is reserved and cannot be an extension"));
    }
    if name.is_empty() || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit()) {
        let why = "is not a valid CloudEvents attribute name: only lower-case letters and digits are allowed";
        return Err(Error::wrong(name, why));
    }
    let value = match raw.get() {
        "null" => return Ok(None),
        empty @ "\"\"" => empty.to_owned(),
        json if json.starts_with('"') => quoted(&text(name, raw)?.expect("it starts with a quote")),
        json => one_line(json).into_owned(),
    };
    Ok(Some((name.to_owned(), value)))
}
