//! Axon's sequencing policies. Those that Evener does not have are functions, whose name is the policy's name and
//! parameters as a JSON array. That name is stored in the processor's definition, so its meaning must not change.

use evener::{Sequencing, event::Stored};
use evener_core::common::json_pointer;

use crate::{
    mapping::{event::from_stored, metadata},
    proto::{event::Event, streams::SequencingPolicy},
};

const PER_AGGREGATE: &str = "SequentialPerAggregatePolicy";
const SEQUENTIAL: &str = "SequentialPolicy";
const CONCURRENT: &str = "FullConcurrencyPolicy";
const METADATA: &str = "MetaDataSequencingPolicy";
const PROPERTY: &str = "PropertySequencingPolicy";

#[derive(Debug)]
pub(super) enum Policy {
    PerAggregate,
    Sequential,
    Concurrent,
    Metadata(Vec<String>),
    /// The value at a JSON pointer for the events of one type, and another policy for the rest.
    Property {
        kind: String,
        pointer: String,
        fallback: Box<Self>,
    },
}

impl Policy {
    /// Reads a name and its parameters, or returns why they cannot be used.
    pub(super) fn parse(words: &[String]) -> Result<Self, String> {
        match (words.first().map_or("", String::as_str), words.get(1..).unwrap_or_default()) {
            ("" | PER_AGGREGATE, _) => Ok(Self::PerAggregate),
            (SEQUENTIAL, _) => Ok(Self::Sequential),
            (CONCURRENT, _) => Ok(Self::Concurrent),
            (METADATA, []) => Err(format!("{METADATA} needs the keys of the metadata as parameters")),
            (METADATA, keys) => Ok(Self::Metadata(keys.into())),
            (PROPERTY, [format, kind, path, fallback @ ..]) if !fallback.is_empty() => {
                let pointer = pointer(path).filter(|_| format.eq_ignore_ascii_case("JSON")).ok_or_else(|| {
                    format!("{PROPERTY} supports JSON with a path such as $.order.id, but not {format} with {path}")
                })?;
                Ok(Self::Property { kind: kind.clone(), pointer, fallback: Box::new(Self::parse(fallback)?) })
            }
            (PROPERTY, _) => Err(format!("{PROPERTY} needs JSON, a payload type, a path and a fallback as parameters")),
            (other, _) => Err(format!("there is no sequencing policy {other}")),
        }
    }

    /// Returns the name of an event's sequence. Events that lack the value form one sequence.
    pub(super) fn name(&self, stored: Stored) -> String {
        self.name_of(from_stored(stored))
    }

    fn name_of(&self, mut event: Event) -> String {
        match self {
            Self::PerAggregate => event.aggregate_identifier,
            Self::Sequential => String::new(),
            Self::Concurrent => event.message_identifier,
            Self::Metadata(keys) => {
                let value = |key| event.meta_data.remove(key).and_then(metadata::to_text).unwrap_or_default();
                Vec::from_iter(keys.iter().map(value)).join(",")
            }
            Self::Property { kind, pointer, fallback } => {
                match event.payload.as_ref().filter(|it| it.r#type == *kind) {
                    Some(payload) => {
                        let value =
                            str::from_utf8(&payload.data).ok().and_then(|json| json_pointer::find(json, pointer));
                        value.map(|value| json_pointer::text(value).unwrap_or(value.into()).into()).unwrap_or_default()
                    }
                    None => fallback.name_of(event),
                }
            }
        }
    }
}

/// Returns the sequencing of a processor for a policy, or why there is none.
pub(super) fn to_sequencing(policy: SequencingPolicy) -> Result<Sequencing, String> {
    let words: Vec<_> = [policy.policy_name].into_iter().chain(policy.parameter).collect();
    let function = serde_json::Value::from(&words[..]).to_string();
    // This also bounds the depth of fallbacks.
    if function.len() > evener_core::common::Limits::DEFAULT.name_bytes_max as usize {
        return Err("the sequencing policy and its parameters exceed name_bytes_max".into());
    }
    Ok(match Policy::parse(&words)? {
        Policy::PerAggregate => Sequencing::Stream,
        Policy::Sequential => Sequencing::Whole,
        Policy::Concurrent => Sequencing::None,
        Policy::Metadata(_) | Policy::Property { .. } => Sequencing::Function(function),
    })
}

/// Returns the name and the parameters of a policy as a definition shows it.
pub(super) fn words(shown: &str) -> Vec<String> {
    let name = match shown {
        "stream" => PER_AGGREGATE,
        "whole" => SEQUENTIAL,
        "none" => CONCURRENT,
        other => other,
    };
    let words = shown.strip_prefix("function:").and_then(|json| serde_json::from_str(json).ok());
    words.unwrap_or_else(|| vec![name.into()])
}

/// Converts a JSONPath that only names fields.
fn pointer(path: &str) -> Option<String> {
    let is_field = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-'));
    let fields = path.strip_prefix("$.").unwrap_or(path).split('.');
    fields.map(|name| is_field(name).then(|| format!("/{name}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{MetaDataValue, SerializedObject, meta_data_value::Data};

    fn parse(words: &str) -> Result<Policy, String> {
        Policy::parse(&Vec::from_iter(words.split(' ').map(String::from)))
    }

    #[test]
    fn a_property_names_the_sequence_or_else_the_fallback_does() {
        let policy = parse("PropertySequencingPolicy JSON A $.order.id MetaDataSequencingPolicy tenant zone").unwrap();
        let name = |kind: &str, data: &'static str| {
            let payload = Some(SerializedObject { r#type: kind.into(), data: data.into(), ..Default::default() });
            let meta_data = [("zone".into(), MetaDataValue { data: Some(Data::NumberValue(7)) })].into();
            policy.name_of(Event { payload, meta_data, ..Event::default() })
        };
        assert_eq!(name("A", r#"{"order": {"id": "\u0061"}}"#), "a");
        assert_eq!(name("A", r#"{"order": {"id": 12}}"#), "12");
        assert_eq!(name("A", "<order/>"), "");
        assert_eq!(name("B", r#"{"order": {"id": 12}}"#), ",7");
    }

    #[test]
    fn what_cannot_be_evaluated_is_named() {
        for (words, named) in [
            ("PropertySequencingPolicy XML A /a/id SequentialPolicy", "XML with /a/id"),
            ("PropertySequencingPolicy JSON A $..id SequentialPolicy", "$..id"),
            ("PropertySequencingPolicy JSON A $.id", "a fallback"),
            ("MetaDataSequencingPolicy", "keys"),
            ("Other", "Other"),
        ] {
            assert!(parse(words).unwrap_err().contains(named), "{words}");
        }
    }
}
