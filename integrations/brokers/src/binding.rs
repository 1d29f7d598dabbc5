//! Converts between events and messages. The CloudEvents bindings of Kafka, AMQP and HTTP differ only in the names and
//! the escaping of headers, so a message is decoded by the rules of `POST /events`.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener::{RawEvent, event::Stored, integration::cloudevent};
use hyper::http::{HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json, value::RawValue};

pub(crate) const KAFKA_PREFIX: &str = "ce_";
pub(crate) const AMQP_PREFIX: &str = "cloudEvents_";
/// The prefixes of attributes that are read. Libraries for AMQP 0-9-1 disagree, since the binding is for AMQP 1.0.
const PREFIXES: [&str; 4] = [KAFKA_PREFIX, AMQP_PREFIX, "cloudEvents:", "ce-"];
/// The headers of a plain message that become extensions of the same name.
const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];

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
#[derive(Clone, Debug, Default)]
pub(crate) struct Message {
    /// The id, type and time of its event, unless the message is a CloudEvent and has its own.
    pub id: String,
    pub kind: String,
    pub time: Option<jiff::Timestamp>,
    pub key: Option<Vec<u8>>,
    pub content_type: Option<String>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    pub body: Option<Vec<u8>>,
}

impl Message {
    pub(crate) fn of(stored: &Stored, mode: Mode, prefix: &str) -> serde_json::Result<Self> {
        let (event, json) = (&stored.event, cloudevent::to_strict_json(stored));
        let key = event.key.as_ref().or(event.stream.as_ref()).map(|key| key.as_bytes().to_vec());
        let mut message = Self { id: event.id.to_string(), kind: event.kind.clone(), key, ..Self::default() };
        if mode == Mode::Structured {
            return Ok(Self { content_type: Some(cloudevent::MEDIA_TYPE.into()), body: Some(json.into()), ..message });
        }
        let mut attributes: BTreeMap<String, &RawValue> = serde_json::from_str(&json)?;
        message.content_type = attributes.remove("datacontenttype").map(unquoted);
        message.body = attributes.remove("data_base64").map(|_| event.data.clone());
        if let Some(data) = attributes.remove("data") {
            let kind = essence(message.content_type.get_or_insert_with(|| "application/json".into()));
            let is_json = kind.ends_with("/json") || kind.ends_with("+json");
            message.body = Some(if is_json { data.get().into() } else { unquoted(data).into() });
        }
        if mode == Mode::Binary {
            let header = |(name, value)| (format!("{prefix}{name}"), Some(unquoted(value).into()));
            message.headers = attributes.into_iter().map(header).collect();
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

    /// Returns the event, or why there is none. `source` and `kind` apply to a plain message.
    pub(crate) fn event(&self, source: &str, kind: Option<&str>) -> Result<RawEvent, String> {
        let key = self.key.as_deref().filter(|key| !key.is_empty()).map(key_text);
        let mut event = match self.mode() {
            Mode::Structured => self.decode([])?,
            Mode::Binary => self.decode(self.attributes())?,
            Mode::Plain => {
                let identity = [("id", &*self.id), ("source", source), ("type", kind.unwrap_or(&self.kind))];
                let event = self.decode(identity.map(|(name, text)| (name, text.as_bytes())))?;
                let time = self.time.map(|time| time.to_string());
                return Ok(RawEvent { stream: key, time, extensions: self.extensions(), ..event });
            }
        };
        if event.key.is_none() && event.stream.is_none() {
            event.key = key;
        }
        Ok(event)
    }

    /// Returns the whole message as JSON.
    pub(crate) fn to_json(&self) -> Value {
        let headers: Vec<_> = self.headers.iter().map(header_json).collect();
        let (key, body) = (bytes_json(self.key.as_deref()), bytes_json(self.body.as_deref()));
        let time = self.time.map(|time| time.to_string());
        json!({
            "id": self.id, "type": self.kind, "time": time, "key": key,
            "content_type": self.content_type, "headers": headers, "body": body,
        })
    }

    fn attributes(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.headers.iter().filter_map(|(name, value)| {
            Some((PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))?, value.as_deref()?))
        })
    }

    fn extensions(&self) -> Vec<(String, String)> {
        let (traces, others): (Vec<_>, Vec<_>) =
            self.headers.iter().partition(|(name, value)| value.is_some() && TRACE_HEADERS.contains(&name.as_str()));
        let mut all: BTreeMap<_, _> =
            traces.into_iter().map(|(name, value)| (name.clone(), bytes_json(value.as_deref()))).collect();
        if !others.is_empty() {
            all.insert("headers".into(), others.into_iter().map(header_json).collect());
        }
        all.into_iter().map(|(name, json)| (name, json.to_string())).collect()
    }

    fn decode<'a>(&self, attributes: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Result<RawEvent, String> {
        let mut headers = HeaderMap::new();
        let mut content_type = self.content_type.as_deref().map(str::as_bytes);
        for (name, value) in attributes {
            // Some libraries send the content type like any other attribute.
            if name == "datacontenttype" {
                content_type = content_type.or(Some(value));
                continue;
            }
            let header = HeaderName::try_from(format!("ce-{name}")).map_err(|_| format!("{name:?} is no attribute"))?;
            let value = HeaderValue::try_from(percent_encode(value, NON_ALPHANUMERIC).to_string());
            headers.try_append(header, value.expect("it is percent-encoded")).map_err(|_| "too many headers")?;
        }
        if let Some(kind) = content_type.filter(|kind| !kind.is_empty()) {
            let kind = HeaderValue::from_bytes(kind).map_err(|_| "the content type has control characters")?;
            headers.try_insert(CONTENT_TYPE, kind).map_err(|_| "too many headers")?;
        }
        let append = cloudevent::append_of_message(&headers, self.body.clone().unwrap_or_default());
        let append = append.map_err(|error| error.message)?;
        let fields: Option<BTreeMap<&str, [&RawValue; 1]>> = serde_json::from_slice(&append).ok();
        let [event] = fields.and_then(|mut fields| fields.remove("events")).ok_or("the body is not one event")?;
        cloudevent::from_json(event.get()).map_err(|error| error.to_string())
    }
}

fn essence(content_type: &str) -> String {
    content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

fn unquoted(json: &RawValue) -> String {
    serde_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned())
}

/// Returns a key as text: in hexadecimal if it is binary, such as a serialized number.
fn key_text(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.into(),
        _ => key.iter().fold("0x".to_owned(), |text, byte| text + &format!("{byte:02x}")),
    }
}

fn header_json((name, value): &(String, Option<Vec<u8>>)) -> Value {
    json!([name, bytes_json(value.as_deref())])
}

fn bytes_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    str::from_utf8(bytes).map_or_else(|_| json!({"base64": BASE64_STANDARD.encode(bytes)}), Value::from)
}
