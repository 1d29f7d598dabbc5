//! A sequencing policy names the sequence of an event: events of one sequence are handled one after the other.

pub mod component;

use alloc::{borrow::Cow, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

pub use self::component::Component;
use crate::{
    common::{hash::Hasher, json_pointer},
    events::{DataKind, Event, EventContent},
    processor::dead_letter::truncate,
};

/// Bytes of a value of the payload that name a sequence. Events whose values differ only after them form one sequence.
pub const PAYLOAD_NAME_BYTES_MAX: u32 = 512;

/// Which events form one sequence.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sequencing {
    /// By the event's key, else by its stream; events with neither form one sequence together.
    #[default]
    KeyElseStream,
    /// By the stream alone.
    Stream,
    /// By the tag `NAME=…`: its value.
    Tag(String),
    /// By the value of an extension attribute: a JSON string's text, anything else as it is written.
    Extension(String),
    /// The whole processor is one sequence.
    Whole,
    /// Every event is a sequence of its own.
    None,
    /// By the first of these that the event has: see [`Sequencing::first_of`].
    FirstOf(Vec<SequencedBy>),
    /// By the function with this name in the program that handles the events: only that program can apply it.
    Function(String),
    /// By the policies of its components, each of which handles every event: see [`component`]. Programs give these to
    /// the components themselves.
    Components(Vec<Component>),
}

/// What may name the sequence of an event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SequencedBy {
    /// Its key.
    Key,
    /// Its stream.
    Stream,
    /// Its tag `NAME=…`: the value.
    Tag(String),
    /// An extension attribute: a JSON string's text, anything else as it is written.
    Extension(String),
    /// The value at this JSON pointer (RFC 6901) of its payload: a string's text, a number or a boolean as it is
    /// written. Objects, arrays and null name nothing.
    Payload(String),
}

impl SequencedBy {
    fn name<'e>(&self, event: &'e impl EventContent) -> Option<Cow<'e, str>> {
        let borrowed = match self {
            Self::Key => event.key(),
            Self::Stream => event.stream(),
            Self::Tag(name) => tag(event, name),
            Self::Extension(name) => extension(event, name),
            Self::Payload(pointer) => return payload(event, pointer),
        };
        borrowed.map(Cow::Borrowed)
    }

    /// Returns its kind and what it is called by, for the fingerprint.
    fn parts(&self) -> (&'static [u8], Option<&String>) {
        match self {
            Self::Key => (b"key", None),
            Self::Stream => (b"stream", None),
            Self::Tag(name) => (b"tag", Some(name)),
            Self::Extension(name) => (b"extension", Some(name)),
            Self::Payload(pointer) => (b"payload", Some(pointer)),
        }
    }
}

fn tag<'e>(event: &'e impl EventContent, name: &str) -> Option<&'e str> {
    event.tags().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='))
}

fn extension<'e>(event: &'e impl EventContent, name: &str) -> Option<&'e str> {
    event.extensions().find(|(known, _)| *known == name).map(|(_, value)| text(value))
}

/// Returns the name of a sequence that the payload of an event holds at `pointer`.
fn payload<'e>(event: &'e impl EventContent, pointer: &str) -> Option<Cow<'e, str>> {
    let (kind, data) = event.data();
    let json = core::str::from_utf8(data).ok().filter(|_| kind == DataKind::Json)?;
    let value = json_pointer::find(json, pointer)?;
    let name = match value.as_bytes().first()? {
        b'"' => json_pointer::text(value)?,
        b'{' | b'[' | b'n' => return None,
        _ => Cow::Borrowed(value),
    };
    let fits = name.len() <= PAYLOAD_NAME_BYTES_MAX as usize;
    Some(if fits { name } else { Cow::Owned(truncate(&name, PAYLOAD_NAME_BYTES_MAX)) })
}

impl Sequencing {
    /// Returns the policy that names a sequence by the first of these that an event has. Events that have none of them
    /// form one sequence together.
    ///
    /// ```
    /// # use evener_core::processor::{SequencedBy, Sequencing};
    /// let by_customer = Sequencing::first_of([SequencedBy::Payload("/customer/id".into()), SequencedBy::Stream]);
    /// // What another policy says as well is that policy, so that it has the same fingerprint.
    /// assert_eq!(Sequencing::first_of([SequencedBy::Stream]), Sequencing::Stream);
    /// ```
    #[must_use]
    pub fn first_of(by: impl IntoIterator<Item = SequencedBy>) -> Self {
        let by: Vec<SequencedBy> = by.into_iter().collect();
        match by.as_slice() {
            [SequencedBy::Key, SequencedBy::Stream] => Self::KeyElseStream,
            [SequencedBy::Stream] => Self::Stream,
            [SequencedBy::Tag(name)] => Self::Tag(name.clone()),
            [SequencedBy::Extension(name)] => Self::Extension(name.clone()),
            _ => Self::FirstOf(by),
        }
    }

    /// Returns the name of the sequence to which `event` belongs. Events for which the policy finds no name form one
    /// sequence together, with the empty name. To every event, [`Sequencing::Function`] gives the empty name here, and
    /// so does [`Sequencing::Components`]: an event has a name in each component.
    #[must_use]
    pub fn name<'e>(&self, event: &'e Event) -> Cow<'e, str> {
        self.name_of(event)
    }

    /// Does what [`name`](Self::name) does, also for an event that is still encoded.
    #[must_use]
    pub fn name_of<'e>(&self, event: &'e impl EventContent) -> Cow<'e, str> {
        if let Some(name) = self.name_by(event.key(), event.stream()) {
            return Cow::Borrowed(name);
        }
        let found = match self {
            Self::KeyElseStream | Self::Stream | Self::Whole | Self::Function(_) | Self::Components(_) => None,
            Self::Tag(name) => tag(event, name),
            Self::Extension(name) => extension(event, name),
            Self::None => return Cow::Owned(alloc::format!("{}", event.id())),
            Self::FirstOf(by) => return by.iter().find_map(|by| by.name(event)).unwrap_or_default(),
        };
        Cow::Borrowed(found.unwrap_or_default())
    }

    /// Returns the name of the sequence of an event with this key and this stream, if the policy depends on nothing
    /// else.
    #[must_use]
    pub fn name_by<'e>(&self, key: Option<&'e str>, stream: Option<&'e str>) -> Option<&'e str> {
        match self {
            Self::KeyElseStream => Some(key.or(stream).unwrap_or_default()),
            Self::Stream => Some(stream.unwrap_or_default()),
            Self::Whole => Some(""),
            _ => None,
        }
    }

    /// Writes the policy for the fingerprint.
    pub fn write_to(&self, hasher: &mut Hasher) {
        let (kind, name): (&[u8], Option<&String>) = match self {
            Self::KeyElseStream => (b"key-else-stream", None),
            Self::Stream => (b"stream", None),
            Self::Tag(name) => (b"tag", Some(name)),
            Self::Extension(name) => (b"extension", Some(name)),
            Self::Whole => (b"whole", None),
            Self::None => (b"none", None),
            Self::Function(name) => (b"function", Some(name)),
            Self::FirstOf(by) => {
                hasher.part(Some(b"first-of"));
                hasher.part(Some(&(by.len() as u64).to_le_bytes()));
                for (kind, name) in by.iter().map(SequencedBy::parts) {
                    hasher.part(Some(kind));
                    hasher.part(name.map(String::as_bytes));
                }
                return;
            }
            Self::Components(all) => {
                hasher.part(Some(b"components"));
                hasher.part(Some(&(all.len() as u64).to_le_bytes()));
                for Component { name, sequencing } in all {
                    hasher.part(Some(name.as_bytes()));
                    sequencing.write_to(hasher);
                }
                return;
            }
        };
        hasher.part(Some(kind));
        hasher.part(name.map(String::as_bytes));
    }
}

/// Returns the text of a JSON string without escapes, and other values as they are written.
fn text(json: &str) -> &str {
    let inner = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.filter(|inner| !inner.contains('\\')).unwrap_or(json)
}

#[cfg(test)]
mod tests {
    use alloc::{string::ToString, vec};

    use super::*;

    fn check(policy: &Sequencing, event: &Event, expect: &str) {
        assert_eq!(policy.name(event), expect, "{policy:?}");
    }

    #[test]
    fn each_policy_names_the_sequence() {
        let event = Event {
            id: uuid::Uuid::from_u128(7),
            stream: Some("account-7".to_string()),
            key: Some("7".to_string()),
            tags: vec!["tenantry=no".to_string(), "tenant=acme=1".to_string()],
            extensions: vec![("region".to_string(), "\"eu\"".to_string()), ("shard".to_string(), "3".to_string())],
            ..Event::default()
        };
        check(&Sequencing::KeyElseStream, &event, "7");
        check(&Sequencing::KeyElseStream, &Event { key: None, ..event.clone() }, "account-7");
        check(&Sequencing::KeyElseStream, &Event::default(), "");
        check(&Sequencing::Stream, &event, "account-7");
        check(&Sequencing::Tag("tenant".to_string()), &event, "acme=1");
        check(&Sequencing::Tag("ten".to_string()), &event, "");
        check(&Sequencing::Extension("region".to_string()), &event, "eu");
        check(&Sequencing::Extension("shard".to_string()), &event, "3");
        check(&Sequencing::Whole, &event, "");
        check(&Sequencing::None, &event, "00000000-0000-0000-0000-000000000007");
    }

    #[test]
    fn a_value_of_the_payload_names_the_sequence_and_the_first_of_several_counts() {
        let payload = |pointer: &str| SequencedBy::Payload(pointer.to_string());
        let event = |data: &str| Event {
            stream: Some("s".to_string()),
            data_kind: DataKind::Json,
            data: data.as_bytes().to_vec(),
            ..Event::default()
        };
        let by_customer = Sequencing::first_of([payload("/customer"), payload("/id"), SequencedBy::Stream]);
        check(&by_customer, &event(r#"{"id":7,"customer":"\u0041 b"}"#), "A b");
        check(&by_customer, &event(r#"{"id":7.50,"customer":null}"#), "7.50");
        check(&by_customer, &event(r#"{"id":[7],"customer":{}}"#), "s");
        check(&by_customer, &Event { data_kind: DataKind::Binary, ..event(r#"{"id":7}"#) }, "s");
        check(&Sequencing::first_of([payload("/id")]), &event("{}"), "");
        let long = "ü".repeat(300);
        check(&Sequencing::first_of([payload("")]), &event(&std::format!("\"{long}\"")), &long[..512]);
    }

    #[test]
    fn policies_differ_in_their_fingerprint() {
        let component = |name: &str, sequencing| Component { name: name.to_string(), sequencing };
        let all = [
            Sequencing::KeyElseStream,
            Sequencing::Stream,
            Sequencing::Tag("a".to_string()),
            Sequencing::Tag("b".to_string()),
            Sequencing::Extension("a".to_string()),
            Sequencing::Whole,
            Sequencing::None,
            Sequencing::first_of([SequencedBy::Key]),
            Sequencing::first_of([SequencedBy::Payload("a".to_string())]),
            Sequencing::first_of([SequencedBy::Tag("a".to_string()), SequencedBy::Stream]),
            Sequencing::first_of([SequencedBy::Stream, SequencedBy::Tag("a".to_string())]),
            Sequencing::first_of([]),
            Sequencing::Function("a".to_string()),
            Sequencing::Function("b".to_string()),
            Sequencing::Components(vec![component("a", Sequencing::Stream)]),
            Sequencing::Components(vec![component("b", Sequencing::Stream)]),
            Sequencing::Components(vec![component("a", Sequencing::Whole)]),
            Sequencing::Components(vec![component("a", Sequencing::Stream), component("b", Sequencing::Stream)]),
        ];
        let prints = all.iter().map(|policy| {
            let mut hasher = Hasher::new();
            policy.write_to(&mut hasher);
            hasher.finish()
        });
        assert_eq!(prints.collect::<alloc::collections::BTreeSet<_>>().len(), all.len());
    }
}
