//! Sequencing policies in words, as `stream` or `payload:/customer/id`. Several words name a sequence by the first of
//! them that an event has.

use std::collections::BTreeMap;

use evener_core::{
    common::ComponentId,
    processor::{SequencedBy, Sequencing},
};
use serde::{Deserialize, Serialize};

use crate::{codes, error::ApiError, text::describe::sequencing_words};

/// The words of a policy in JSON: a text, or a list of texts.
#[derive(Clone, Debug, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(rename = "Sequencing")]
#[serde(untagged)]
pub enum Words {
    /// One word.
    One(String),
    /// Several: the first that applies counts.
    Several(Vec<String>),
}

impl Words {
    /// Returns the policy.
    ///
    /// # Errors
    /// If a word is unknown, or stands beside others and cannot.
    pub fn policy(&self) -> Result<Sequencing, ApiError> {
        match self {
            Self::One(word) => match word.as_str() {
                "key-else-stream" => Ok(Sequencing::KeyElseStream),
                "whole" => Ok(Sequencing::Whole),
                "none" => Ok(Sequencing::None),
                word if let Some(name) = word.strip_prefix("function:").filter(|name| !name.is_empty()) => {
                    Ok(Sequencing::Function(name.to_owned()))
                }
                word => Ok(Sequencing::first_of([sequenced_by(word)?])),
            },
            Self::Several(words) if words.len() == 1 => Self::One(words[0].clone()).policy(),
            Self::Several(words) if words.is_empty() => Err(wrong("`sequencing` is an empty list".into())),
            Self::Several(words) => {
                let by = words.iter().map(|word| sequenced_by(word)).collect::<Result<Vec<_>, _>>()?;
                Ok(Sequencing::first_of(by))
            }
        }
    }
}

impl From<&Sequencing> for Words {
    fn from(policy: &Sequencing) -> Self {
        let mut words = sequencing_words(policy);
        match words.pop() {
            Some(word) if words.is_empty() => Self::One(word),
            last => Self::Several(words.into_iter().chain(last).collect()),
        }
    }
}

/// Returns the names of the functions that name the sequences of events, by the component that has each. If there are
/// no components, the name of the component is empty.
pub fn functions(policy: &Sequencing) -> BTreeMap<String, String> {
    let function = |(component, own): (ComponentId, &Sequencing)| match own {
        Sequencing::Function(name) => {
            Some((policy.component_name(component).unwrap_or_default().to_owned(), name.clone()))
        }
        _ => None,
    };
    policy.components().filter_map(function).collect()
}

fn sequenced_by(word: &str) -> Result<SequencedBy, ApiError> {
    match word.split_once(':') {
        None if word == "key" => Ok(SequencedBy::Key),
        None if word == "stream" => Ok(SequencedBy::Stream),
        Some(("tag", name)) if !name.is_empty() => Ok(SequencedBy::Tag(name.to_owned())),
        Some(("extension", name)) if !name.is_empty() => Ok(SequencedBy::Extension(name.to_owned())),
        Some(("payload", pointer)) if pointer.is_empty() || pointer.starts_with('/') => {
            Ok(SequencedBy::Payload(pointer.to_owned()))
        }
        _ => Err(wrong(format!(
            "`sequencing` is '{word}': it must be key, stream, tag:NAME, extension:NAME, payload:POINTER (a JSON \
             pointer such as /customer/id) or several of these, or key-else-stream, whole, none or function:NAME (a \
             function of a worker) alone"
        ))),
    }
}

fn wrong(message: String) -> ApiError {
    ApiError::new(&codes::INVALID_CHANGE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(json: &str) -> Result<Sequencing, ApiError> {
        serde_json::from_str::<Words>(json).expect("it is well-formed").policy()
    }

    #[test]
    fn a_policy_is_read_from_its_words() {
        let payload = SequencedBy::Payload("/customer/id".into());
        let policies = [
            (r#""key-else-stream""#, Sequencing::KeyElseStream),
            (r#""stream""#, Sequencing::Stream),
            (r#""tag:a:b""#, Sequencing::Tag("a:b".into())),
            (r#""whole""#, Sequencing::Whole),
            (r#""none""#, Sequencing::None),
            (r#""function:order""#, Sequencing::Function("order".into())),
            (r#""key""#, Sequencing::first_of([SequencedBy::Key])),
            (r#""payload:/customer/id""#, Sequencing::first_of([payload.clone()])),
            (r#"["payload:/customer/id","key","stream"]"#, {
                Sequencing::first_of([payload, SequencedBy::Key, SequencedBy::Stream])
            }),
        ];
        for (json, expected) in policies {
            assert_eq!(policy(json).unwrap(), expected, "{json}");
            assert_eq!(serde_json::to_string(&Words::from(&expected)).unwrap(), json);
        }
        assert_eq!(policy(r#"["key","stream"]"#).unwrap(), Sequencing::KeyElseStream);
        assert_eq!(policy(r#"["stream"]"#).unwrap(), Sequencing::Stream);
    }

    #[test]
    fn an_unknown_word_is_named() {
        for json in [
            r#""tag:""#,
            r#""function:""#,
            r#"["function:a","key"]"#,
            r#""payload:a""#,
            r#"["stream","whole"]"#,
            r#""steam""#,
            "[]",
        ] {
            let error = policy(json).unwrap_err();
            assert!(error.is(&codes::INVALID_CHANGE) && error.message.contains("`sequencing` is"), "{error}");
        }
    }
}
