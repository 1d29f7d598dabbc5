//! The edit of a processor's definition in JSON: what `POST /processors/NAME/edit` takes.

use std::collections::BTreeMap;

use evener_core::{
    events::{Criteria, Criterion},
    processor::{DefinitionEdit, Kept, OnError},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::definition::{RetryFields, exec_handler, handler_fields, webhook_handler};
use crate::{codes, error::ApiError};

/// The fields of an edit. Those that are left out stay as they are.
#[derive(Clone, Debug, Default, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct EditFields {
    /// The program, run by `sh -c`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<String>,
    /// The URL that events are posted to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// The most events of one request to the URL, a JSON array of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_batch: Option<u32>,
    /// The headers to set in the requests to the URL; an empty value removes one. In a value, `{secret:NAME}` refers to
    /// a secret of the node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub webhook_headers: BTreeMap<String, String>,
    /// How many events of a segment the command or the URL gets at the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Any of these types; every type if the list is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub types: Option<Vec<String>>,
    /// All of these tags; an empty list removes the filter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<String>>,
    /// In place of types and tags: any of these items; all events if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<super::schema::Criteria>")]
    pub criteria: Option<Criteria>,
    /// `set-aside`, `stop` or `skip`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<super::schema::OnError>")]
    pub on_error: Option<OnError>,
    /// How failed work is tried again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryFields>,
    /// Always refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub sequencing: Option<Value>,
    /// Always refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub segments: Option<Value>,
    /// Always refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub start: Option<Value>,
    /// Always refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub context: Option<Value>,
}

/// What cannot be edited, why, and what to do instead.
const REFUSED: [(&str, &str, &str); 4] = [
    (
        "sequencing",
        "its events would change segments and lose their order",
        "create a new version with the new policy, `evener processor create NAME --version N --sequencing …`, and \
         promote it once it has caught up",
    ),
    (
        "segments",
        "they are changed while it runs",
        "`evener processor split` and `evener processor merge` change them, one at a time",
    ),
    ("start", "it has started", "`evener processor reset --to` moves it to another position"),
    (
        "context",
        "its progress refers to positions in the current context",
        "create another processor for the other context",
    ),
];

impl EditFields {
    /// Returns the edit that these fields describe, and the parts of its criteria and handler that they leave out.
    ///
    /// # Errors
    /// If a part cannot be edited, or has a value that it cannot have.
    pub fn edit(self) -> Result<(DefinitionEdit, Kept), ApiError> {
        let refused = [&self.sequencing, &self.segments, &self.start, &self.context];
        if let Some((_, (part, why, hint))) = refused.iter().zip(REFUSED).find(|(given, _)| given.is_some()) {
            return Err(wrong(format!("`{part}` of a processor cannot be edited: {why}")).hint(hint));
        }
        let names_webhook = self.webhook.is_some() || self.webhook_batch.is_some() || !self.webhook_headers.is_empty();
        let kept = Kept {
            types: self.types.is_none() && self.tags.is_some(),
            tags: self.tags.is_none() && self.types.is_some(),
            url: names_webhook && self.webhook.is_none(),
            batch: names_webhook && self.webhook_batch.is_none(),
        };
        let url = names_webhook.then(|| self.webhook.unwrap_or_default());
        let handler = match (self.exec, webhook_handler(url, self.webhook_batch, &self.webhook_headers)?) {
            (None, webhook) => webhook,
            (Some(command), None) if !command.trim().is_empty() => Some(exec_handler(command)?),
            (Some(_), None) => return Err(wrong("`exec` is empty: it must be a command".into())),
            (Some(_), Some(_)) => return Err(wrong("a processor has `exec` or `webhook`, not both".into())),
        };
        let item = match (self.types, self.tags) {
            (None, None) => None,
            (types, tags) => Some(Criterion { types: types.unwrap_or_default(), tags: tags.unwrap_or_default() }),
        };
        let criteria = match (item, self.criteria) {
            (None, criteria) => criteria,
            (Some(item), None) if item.is_any() => Some(Criteria::ANY),
            (Some(item), None) => Some(Criteria(vec![item])),
            (Some(_), Some(_)) => {
                return Err(wrong("`criteria` replaces `types` and `tags`: give one or the other".into()));
            }
        };
        let retry = self.retry.unwrap_or_default();
        let millis = |name, text: Option<String>| text.map(|text| RetryFields::millis(name, &text)).transpose();
        let edit = DefinitionEdit {
            handler,
            concurrency: self.concurrency,
            criteria,
            on_error: self.on_error,
            first_ms: millis("first", retry.first)?,
            max_ms: millis("max", retry.max)?,
            attempts: retry.attempts,
        };
        Ok((edit, kept))
    }

    /// Returns the fields of an edit, without those that it keeps.
    pub(crate) fn new(edit: &DefinitionEdit, kept: Kept) -> Self {
        let (exec, webhook, batch, webhook_headers) = edit.handler.as_ref().map(handler_fields).unwrap_or_default();
        let webhook_batch = (webhook.is_some() && !kept.batch).then_some(batch.unwrap_or(1));
        let webhook = webhook.filter(|_| !kept.url);
        let DefinitionEdit { first_ms, max_ms, attempts, .. } = *edit;
        let text = |ms: Option<u32>| ms.map(|ms| format!("{ms}ms"));
        let retry = RetryFields { first: text(first_ms), max: text(max_ms), attempts };
        let has_retry = first_ms.or(max_ms).or(attempts).is_some();
        let Criterion { types, tags } =
            edit.criteria.iter().flat_map(|it| it.0.first()).next().cloned().unwrap_or_default();
        let (types, tags) = (kept.tags.then_some(types), kept.types.then_some(tags));
        let criteria = edit.criteria.clone().filter(|_| !kept.types && !kept.tags);
        let (concurrency, on_error) = (edit.concurrency, edit.on_error);
        let retry = has_retry.then_some(retry);
        Self {
            exec,
            webhook,
            webhook_batch,
            webhook_headers,
            concurrency,
            types,
            tags,
            criteria,
            on_error,
            retry,
            ..Self::default()
        }
    }
}

fn wrong(message: String) -> ApiError {
    ApiError::new(&codes::INVALID_CHANGE, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(json: &str) -> Result<DefinitionEdit, ApiError> {
        serde_json::from_str::<EditFields>(json).expect("it is well-formed").edit().map(|(edit, _)| edit)
    }

    #[test]
    fn a_part_is_sent_as_it_was_named() {
        let parts = [r#"{"types":["a"]}"#, r#"{"tags":[]}"#, r#"{"webhook":"http://h"}"#, r#"{"webhook_batch":1}"#];
        for json in parts.into_iter().chain([r#"{"webhook_headers":{"Authorization":""}}"#]) {
            let (edit, kept) = serde_json::from_str::<EditFields>(json).unwrap().edit().unwrap();
            assert_eq!(serde_json::to_string(&EditFields::new(&edit, kept)).unwrap(), json);
        }
    }

    #[test]
    fn what_is_left_out_is_not_edited() {
        assert_eq!(edit("{}").unwrap(), DefinitionEdit::default());
        let json =
            r#"{"exec":"cat","concurrency":1,"types":["a"],"on_error":"stop","retry":{"max":"2s","attempts":3}}"#;
        let expected = DefinitionEdit {
            handler: exec_handler("cat".into()).ok(),
            concurrency: Some(1),
            criteria: Some(Criteria(vec![Criterion { types: vec!["a".into()], tags: vec![] }])),
            on_error: Some(OnError::Stop),
            first_ms: None,
            max_ms: Some(2_000),
            attempts: Some(3),
        };
        let read = edit(json).unwrap();
        assert_eq!(read, expected);
        assert_eq!(EditFields::new(&read, Kept::default()).edit().unwrap().0, expected);
        for all in [r#"{"criteria":[]}"#, r#"{"types":[]}"#] {
            assert_eq!(edit(all).unwrap().criteria, Some(Criteria::ANY), "{all}");
        }
    }

    #[test]
    fn what_cannot_be_edited_has_a_hint() {
        let check = |json: &str, part: &str, hint: &str| {
            let error = edit(json).unwrap_err();
            assert!(error.is(&codes::INVALID_CHANGE) && error.message.contains(part), "{error}");
            assert!(error.hint.contains(hint), "{}", error.hint);
        };
        check(r#"{"sequencing":"stream"}"#, "`sequencing` of a processor cannot be edited", "a new version");
        check(r#"{"segments":4}"#, "`segments`", "processor split");
        check(r#"{"start":"head"}"#, "`start`", "processor reset");
        check(r#"{"context":"system"}"#, "`context`", "another processor");
        check(r#"{"exec":" "}"#, "`exec` is empty", "");
        check(r#"{"exec":"a","webhook":"b"}"#, "not both", "");
        check(r#"{"types":["a"],"criteria":[]}"#, "one or the other", "");
        check(r#"{"retry":{"first":"1"}}"#, "`retry.first` is '1'", "");
    }
}
