//! Converts between events and messages. The CloudEvents bindings of Kafka, AMQP and HTTP differ only in the names and
//! the escaping of headers, so the attributes of a message are decoded by the rules of `POST /events`.

#[cfg(test)]
mod tests;

use std::{borrow::Cow, collections::BTreeMap, io::Read};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener::{
    RawEvent,
    event::Stored,
    integration::cloudevent::{self, DataKind},
};
use flate2::read::MultiGzDecoder;
use hyper::http::{HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json, value::RawValue};
use uuid::Uuid;

use crate::{
    extensions,
    payload::{self, essence},
};

pub(crate) const KAFKA_PREFIX: &str = "ce_";
pub(crate) const AMQP_PREFIX: &str = "cloudEvents_";
/// The prefixes of attributes that are read. Libraries for AMQP 0-9-1 disagree, since the binding is for AMQP 1.0.
const PREFIXES: [&str; 4] = [KAFKA_PREFIX, AMQP_PREFIX, "cloudEvents:", "ce-"];
/// The headers that are extensions of the same name.
const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];
pub(crate) const CONTENT_ENCODING: &str = "content-encoding";
/// The extension with the key of a message, if the event's stream or key is not exactly that.
const EXACT_KEY: &str = "messagekey";
const PARTITION_KEY: &str = "partitionkey";
/// The default of `name_bytes_max`, and the part of a longer key that is kept before its hash.
const KEY_BYTES_MAX: usize = 512;
const KEY_PREFIX_BYTES: usize = 200;
/// The size of a compressed CloudEvent after decompression: more than the largest event takes in JSON.
const INFLATED_BYTES_MAX: usize = 8 << 20;

/// How a message carries an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// The body is the whole CloudEvent in JSON.
    #[default]
    Structured,
    /// The body is the data, and the attributes are headers.
    Binary,
    /// The body is the data, and the attributes are left out.
    Plain,
}

/// A message of either protocol.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Message {
    /// The id, type and time of its event, unless the message is a CloudEvent and has its own.
    pub id: String,
    pub kind: String,
    pub time: Option<jiff::Timestamp>,
    pub key: Option<Vec<u8>>,
    pub content_type: Option<String>,
    pub headers: Vec<Header>,
    pub body: Option<Vec<u8>>,
    /// Why these fields are not all of the message, and its original bytes, as far as they are known.
    pub flaw: Option<(&'static str, Vec<u8>)>,
}

pub(crate) type Header = (String, Option<Vec<u8>>);

/// The source and the type of plain messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Defaults {
    pub source: String,
    pub kind: Option<String>,
}

/// How an event is made to fit the default limits. A cluster with higher limits needs neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fit {
    pub shortens_key: bool,
    pub splits_extensions: bool,
}

impl Message {
    pub(crate) fn of(stored: &Stored, mode: Mode, prefix: &str) -> serde_json::Result<Self> {
        let (event, json) = (&stored.event, cloudevent::to_strict_json(stored));
        let exact = extensions::text(event, EXACT_KEY).and_then(|key| BASE64_STANDARD.decode(key).ok());
        let named = extensions::text(event, PARTITION_KEY).or(event.key.clone()).or(event.stream.clone());
        let trace = TRACE_HEADERS.iter().filter_map(|name| Some((*name, extensions::text(event, name)?)));
        let mut message = Self {
            id: event.id.to_string(),
            kind: event.kind.clone(),
            key: exact.or(named.map(Vec::from)),
            headers: trace.map(|(name, value)| (name.into(), Some(value.into()))).collect(),
            ..Self::default()
        };
        if mode == Mode::Structured {
            return Ok(Self { content_type: Some(cloudevent::MEDIA_TYPE.into()), body: Some(json.into()), ..message });
        }
        let mut attributes: BTreeMap<String, &RawValue> = serde_json::from_str(&json)?;
        let is_json = event.data_kind == DataKind::Json;
        // CloudEvents SDKs accept fewer content types than messages have.
        let own = event.content_type.clone().filter(|kind| {
            mode == Mode::Plain && (!is_json || payload::is_json(kind) || event.data.starts_with(b"\""))
        });
        let strict = attributes.remove("datacontenttype").map(unquoted);
        message.content_type = own.or(strict).or(is_json.then(|| "application/json".into()));
        message.body = payload::body(event, message.content_type.as_deref());
        message.headers.extend(content_encoding(event).map(|name| (CONTENT_ENCODING.into(), Some(name.into()))));
        if mode == Mode::Binary {
            attributes.retain(|name, _| !name.starts_with("data_") && name != "data");
            attributes.retain(|name, _| !extensions::is_part(name, payload::SPACING));
            let header = |(name, value)| (format!("{prefix}{name}"), Some(unquoted(value).into()));
            message.headers.extend(attributes.into_iter().map(header));
        }
        Ok(message)
    }

    pub(crate) fn size(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
        headers + length(&self.key) + length(&self.body)
    }

    pub(crate) fn mode(&self) -> Mode {
        if self.content_type.as_deref().is_some_and(|kind| essence(kind).starts_with("application/cloudevents")) {
            Mode::Structured
        } else if self.attributes().next().is_some() {
            Mode::Binary
        } else {
            Mode::Plain
        }
    }

    /// Returns the event, or why there is none.
    pub(crate) fn event(&self, defaults: &Defaults, fit: Fit) -> Result<RawEvent, String> {
        if let Some((why, _)) = self.flaw {
            return Err(why.into());
        }
        let mode = self.mode();
        let mut event = match mode {
            Mode::Structured => self.structured()?,
            Mode::Binary => self.with_data(self.attributes())?,
            Mode::Plain => {
                let kind = defaults.kind.as_ref().unwrap_or(&self.kind);
                let identity = [("id", &self.id), ("source", &defaults.source), ("type", kind)];
                let event = self.with_data(identity.map(|(name, text)| (name, text.as_bytes())))?;
                RawEvent { time: self.time.map(|time| time.to_string()), ..event }
            }
        };
        self.add_headers(&mut event, mode);
        if event.key.is_none() {
            let named = extensions::text(&event, PARTITION_KEY).filter(|key| !key.is_empty());
            event.key = named.map(|key| key_text(key.as_bytes(), fit));
        }
        if let Some(key) = self.key.as_deref().filter(|_| event.key.is_none() && event.stream.is_none()) {
            let text = Some(key_text(key, fit)).filter(|text| !text.is_empty());
            if text.as_ref().is_none_or(|text| text.as_bytes() != key) {
                extensions::set(&mut event, EXACT_KEY, &BASE64_STANDARD.encode(key).into());
            }
            *(if mode == Mode::Plain { &mut event.stream } else { &mut event.key }) = text;
        }
        if fit.splits_extensions {
            extensions::split_long(&mut event);
        }
        Ok(event)
    }

    fn attributes(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.headers.iter().filter_map(|(name, value)| {
            Some((PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))?, value.as_deref()?))
        })
    }

    /// Keeps the trace context, and the other headers of a plain message. Those of a CloudEvent may differ between its
    /// repetitions, which must be equal, so it keeps only what its data needs.
    fn add_headers(&self, event: &mut RawEvent, mode: Mode) {
        let mut others = Vec::new();
        for header @ (name, value) in &self.headers {
            let is_trace = TRACE_HEADERS.contains(&&**name) && event.extensions.iter().all(|(known, _)| known != name);
            match value.as_deref().and_then(plain_text).filter(|_| is_trace) {
                Some(text) => extensions::set(event, name, &text.into()),
                None if mode == Mode::Plain => others.push(header_json(header)),
                None if mode == Mode::Binary && is_compression(header) => others.push(header_json(header)),
                None => {}
            }
        }
        let is_free = mode == Mode::Plain || event.extensions.iter().all(|(name, _)| name != "headers");
        if !others.is_empty() && is_free {
            extensions::set(event, "headers", &others.into());
        }
    }

    fn structured(&self) -> Result<RawEvent, String> {
        let mut body = Cow::from(self.body.as_deref().unwrap_or_default());
        if body.starts_with(&[0x1f, 0x8b]) {
            let mut inflated = Vec::new();
            let read = MultiGzDecoder::new(&*body).take(INFLATED_BYTES_MAX as u64 + 1).read_to_end(&mut inflated);
            if read.map_err(|error| format!("the body is not valid gzip: {error}"))? > INFLATED_BYTES_MAX {
                return Err(format!("the body has more than {INFLATED_BYTES_MAX} bytes after decompression"));
            }
            body = inflated.into();
        }
        let mut headers = HeaderMap::new();
        let kind = HeaderValue::try_from(self.content_type.as_deref().unwrap_or_default());
        headers.insert(CONTENT_TYPE, kind.map_err(|_| "the content type has control characters")?);
        decode(&headers, body.into_owned())
    }

    fn with_data<'a>(&self, attributes: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Result<RawEvent, String> {
        let (mut headers, mut content_type) = (HeaderMap::new(), self.content_type.clone());
        for (name, value) in attributes {
            // Some libraries send the content type like any other attribute.
            if name == "datacontenttype" {
                content_type.get_or_insert_with(|| String::from_utf8_lossy(value).into());
                continue;
            }
            let header = HeaderName::try_from(format!("ce-{name}")).map_err(|_| format!("{name:?} is no attribute"))?;
            let value = HeaderValue::try_from(percent_encode(value, NON_ALPHANUMERIC).to_string());
            headers.try_append(header, value.expect("it is percent-encoded")).map_err(|_| "too many headers")?;
        }
        let content_type = content_type.filter(|kind| !kind.is_empty());
        let mut event = RawEvent { content_type, ..decode(&headers, Vec::new())? };
        if let Some(body) = &self.body {
            payload::set_data(&mut event, body);
        }
        Ok(event)
    }
}

/// Decodes a CloudEvent in HTTP's binding.
fn decode(headers: &HeaderMap, body: Vec<u8>) -> Result<RawEvent, String> {
    let append = cloudevent::append_of_message(headers, body).map_err(|error| error.message)?;
    let fields: Option<BTreeMap<&str, [&RawValue; 1]>> = serde_json::from_slice(&append).ok();
    let [event] = fields.and_then(|mut fields| fields.remove("events")).ok_or("the body is not one event")?;
    let parsed = cloudevent::from_json(event.get());
    let parsed = parsed.or_else(|error| of_version_0_3(event).map_or(Err(error), |json| cloudevent::from_json(&json)));
    parsed.map_err(|error| error.to_string())
}

/// Converts an event of CloudEvents 0.3 to 1.0.
fn of_version_0_3(event: &RawValue) -> Option<String> {
    let mut attributes: BTreeMap<String, &RawValue> = serde_json::from_str(event.get()).ok()?;
    attributes.remove("specversion").filter(|version| version.get() == "\"0.3\"")?;
    let encoding = attributes.get("datacontentencoding").map(|name| unquoted(name));
    let mut renamed = vec![("schemaurl", "dataschema")];
    if encoding.is_some_and(|name| name.eq_ignore_ascii_case("base64")) && attributes.contains_key("data") {
        attributes.remove("datacontentencoding");
        renamed.push(("data", "data_base64"));
    }
    for (old, new) in renamed {
        let value = attributes.remove(old);
        attributes.extend(value.map(|value| (new.into(), value)));
    }
    serde_json::to_string(&attributes).ok()
}

fn is_compression((name, value): &Header) -> bool {
    let known = ["gzip", "deflate", "zstd", "br", "lz4", "snappy"];
    let is_known = |value: &[u8]| known.iter().any(|name| value.to_ascii_lowercase().starts_with(name.as_bytes()));
    name.eq_ignore_ascii_case(CONTENT_ENCODING) && value.as_deref().is_some_and(is_known)
}

/// Returns the compression of a stored body, without which no consumer could read it.
fn content_encoding(event: &RawEvent) -> Option<String> {
    let headers: Vec<(String, Value)> = serde_json::from_str(&extensions::json(event, "headers")).ok()?;
    let (_, value) = headers.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(CONTENT_ENCODING))?;
    value.as_str().filter(|_| event.data_kind == DataKind::Binary).map(Into::into)
}

fn unquoted(json: &RawValue) -> String {
    serde_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned())
}

/// Returns bytes as text, if an attribute may have it.
pub(crate) fn plain_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains(cloudevent::is_forbidden))
}

/// Returns a key as text: in hexadecimal if it is binary, such as a serialized number.
fn key_text(key: &[u8], fit: Fit) -> String {
    let hex = || key.iter().fold("0x".to_owned(), |text, byte| text + &format!("{byte:02x}"));
    let text = plain_text(key).map_or_else(hex, Into::into);
    if !fit.shortens_key || text.len() <= KEY_BYTES_MAX {
        return text;
    }
    format!("{}~{}", &text[..text.floor_char_boundary(KEY_PREFIX_BYTES)], Uuid::new_v5(&cloudevent::NAMESPACE, key))
}

pub(crate) fn header_json((name, value): &Header) -> Value {
    json!([name, bytes_json(value.as_deref())])
}

pub(crate) fn bytes_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    str::from_utf8(bytes).map_or_else(|_| json!({"base64": BASE64_STANDARD.encode(bytes)}), Value::from)
}
