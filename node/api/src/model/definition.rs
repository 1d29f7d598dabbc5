//! The definition of a processor in JSON, as `POST /processors` accepts it and `GET /processors/{name}` returns it.

use std::{collections::BTreeMap, time::Duration};

use evener_core::{
    backoff::Backoff,
    common::ContextId,
    events::{Criteria, Criterion, context},
    processor::{self, Definition, Handler, OnError, Sequencing, capacity::SEGMENTS, component, version},
};
use serde::{Deserialize, Serialize};

use super::{
    sequencing::Words,
    start::{CreateRequest, Start},
    webhook_headers::Headers,
    webhook_target,
};
use crate::{
    codes,
    error::ApiError,
    settings::Value,
    text::{
        describe::time_text,
        masking::{MASK, masked_url, masked_urls},
    },
};

/// The fields of a definition.
#[derive(Clone, Debug, Default, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(extend("required" = ["name"]))]
#[serde(deny_unknown_fields, default)]
pub struct Fields {
    /// The name, which is unique in the cluster.
    pub name: String,
    /// The version, which follows the present one until it is promoted. Version 1 if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// Whether it replaces the present version once it has caught up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub promote: bool,
    /// The context whose events it handles, by name or number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// The command that handles events, run by `sh -c`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<String>,
    /// The URL that events are posted to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// The most events of one request to the URL, a JSON array of them; 1 if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_batch: Option<u32>,
    /// More headers of the requests to the URL. In a value, `{secret:NAME}` refers to a secret of the node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub webhook_headers: BTreeMap<String, String>,
    /// How many events of a segment the command or the URL gets at the same time, each of another sequence. By default
    /// 1, or up to 16 for the URL of an automatic processor. With 1, the processor is not automatic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Whether workers handle its events.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remote: bool,
    /// Whether it gets the stubs of erased events, instead of passing over them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stubs: bool,
    /// A fixed number of segments. Without it, the processor is automatic: the cluster chooses its segments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segments: Option<u32>,
    /// The first event to handle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<Start>,
    /// The event types to handle: any of these.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<String>,
    /// The tags that an event must have: all of these.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Replaces `types` and `tags`: an event must match any of these items.
    #[serde(skip_serializing_if = "Criteria::is_any")]
    #[schemars(with = "super::schema::Criteria")]
    pub criteria: Criteria,
    /// The sequencing policy: `key-else-stream`, `key`, `stream`, `tag:NAME`, `extension:NAME`, `payload:POINTER`,
    /// `whole` or `none`; of a list, the first that applies to an event. `function:NAME` is a function of the workers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequencing: Option<Words>,
    /// The sequencing policy of each component, by its name. Only functions of a program can have components.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub components: BTreeMap<String, Words>,
    /// What to do with events that fail: `set-aside`, `stop` or `skip`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<super::schema::OnError>")]
    pub on_error: Option<OnError>,
    /// The retry policy for failed events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryFields>,
}

/// Retry policy for failed events; omitted fields have their defaults.
#[derive(Clone, Debug, Default, Deserialize, Serialize, schemars::JsonSchema)]
#[schemars(rename = "RetryPolicy")]
#[serde(deny_unknown_fields, default)]
pub struct RetryFields {
    /// The wait after the first failure, such as `1s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<String>,
    /// The maximum wait between attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<String>,
    /// The maximum number of attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
}

impl Fields {
    /// Returns the fields as they are shown: without the secrets of URLs.
    pub fn masked(self) -> Self {
        Self { exec: self.exec.as_deref().map(masked_urls), webhook: self.webhook.as_deref().map(masked_url), ..self }
    }

    /// Returns the request to create the processor that these fields describe.
    pub fn request(self) -> Result<CreateRequest, ApiError> {
        let sequencing = match (&self.sequencing, self.components.is_empty()) {
            (words, true) => words.as_ref().map_or(Ok(Sequencing::default()), Words::policy)?,
            (_, false) if !self.remote => return Err(wrong(&component::Error::Handler.to_string())),
            (Some(_), false) => return Err(wrong("`components` replaces `sequencing`: each has a policy of its own")),
            (None, false) => {
                let component = |(name, words): (&String, &Words)| {
                    Ok(component::Component { name: name.clone(), sequencing: words.policy()? })
                };
                Sequencing::Components(self.components.iter().map(component).collect::<Result<_, ApiError>>()?)
            }
        };
        let webhook = webhook_handler(self.webhook, self.webhook_batch, &self.webhook_headers)?;
        let handler = match (self.exec, webhook, self.remote) {
            (None, Some(webhook), false) => webhook,
            (None, None, true) => Handler::Remote,
            (Some(command), None, false) if !command.trim().is_empty() => exec_handler(command)?,
            (None, None, false) | (Some(_), None, false) => {
                let message = "a processor needs `exec`, `webhook` or `remote`: the command or the URL that handles \
                               its events, or workers";
                return Err(wrong(message).hint(
                    "give `\"exec\":\"CMD\"`, `\"webhook\":\"URL\"` or `\"remote\":true`, or --exec 'CMD', --webhook \
                     URL or --remote on the command line; processors in Rust are created by their own program",
                ));
            }
            _ => {
                let message = "several of `exec`, `webhook` and `remote` are given: a processor has one handler";
                return Err(wrong(message));
            }
        };
        let item = Criterion { types: self.types, tags: self.tags };
        let criteria = match (item.is_any(), self.criteria.0.is_empty()) {
            (true, _) => self.criteria,
            (false, true) => Criteria(vec![item]),
            (false, false) => return Err(wrong("`criteria` replaces `types` and `tags`: use one or the other")),
        };
        if self.version == Some(0) || self.version.is_some() && version::split(&self.name).0 != self.name {
            return Err(wrong("`version` must be at least 1, and the name must not end with a different version"));
        }
        let definition = Definition {
            name: version::full_name(&self.name, self.version.unwrap_or(1)),
            context: self.context.as_deref().map_or(ContextId::DEFAULT, context::of),
            handler,
            concurrency: self.concurrency.unwrap_or(1),
            segments: self.segments.unwrap_or(SEGMENTS),
            start: processor::Start::default(),
            criteria,
            sequencing,
            on_error: self.on_error.unwrap_or_default(),
            backoff: self.retry.unwrap_or_default().backoff()?,
        };
        let request = self.start.unwrap_or_default().create(definition)?;
        // The stored definition cannot tell a stated concurrency of 1 from the default.
        let is_automatic = self.segments.is_none() && (self.remote || self.concurrency != Some(1));
        Ok(CreateRequest { promote: self.promote, stubs: self.stubs, is_automatic, ..request })
    }
}

impl From<&CreateRequest> for Fields {
    fn from(request: &CreateRequest) -> Self {
        let fields = Self::from(&request.definition);
        let time = request.start_time.map(|time| Start::Time(time_text(time)));
        let segments = fields.segments.filter(|_| !request.is_automatic);
        Self { segments, start: time.or(fields.start), promote: request.promote, stubs: request.stubs, ..fields }
    }
}

/// Describes how two definitions differ, as far as that can change: one text per field.
pub fn differences(before: &Definition, after: &Definition) -> Vec<String> {
    let json = |fields: Fields| serde_json::to_value(fields).expect("fields are plain values");
    let fields = [before, after].map(Fields::from);
    let ([before, after], [old, new]) = (fields.clone().map(json), fields.map(Fields::masked).map(json));
    let handler = ["exec", "webhook", "webhook_batch", "webhook_headers", "concurrency"];
    let failures = ["on_error", "retry.first", "retry.max", "retry.attempts"];
    let names = handler.into_iter().chain(["types", "tags", "criteria"]).chain(failures);
    let word = |fields: &serde_json::Value, name: &str| match name.split('.').fold(fields, |value, key| &value[key]) {
        serde_json::Value::Null => "none".to_owned(),
        value => value.to_string(),
    };
    let differs = names.filter(|name| word(&before, name) != word(&after, name));
    let describe = |name| match (word(&new, name), word(&old, name)) {
        (new, old) if new == old => format!("{name} is {new}, with another secret"),
        (new, old) => format!("{name} changes from {old} to {new}"),
    };
    differs.map(describe).collect()
}

/// The fields that a connected worker reads from a definition in an answer. Unlike [`Fields`], which parses requests,
/// it ignores the fields that a newer server adds.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ReportedFields {
    #[serde(flatten)]
    item: ReportedCriterion,
    criteria: Vec<ReportedCriterion>,
    sequencing: Option<Words>,
    components: BTreeMap<String, Words>,
}

/// A [`Criterion`] in an answer.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ReportedCriterion {
    types: Vec<String>,
    tags: Vec<String>,
}

impl From<ReportedCriterion> for Criterion {
    fn from(ReportedCriterion { types, tags }: ReportedCriterion) -> Self {
        Self { types, tags }
    }
}

/// Returns why a connected worker with the definition `own` cannot handle the events of an existing processor, whose
/// definition is in JSON; `None` if it can.
pub fn differs_for_workers(known: &serde_json::Value, own: &Definition) -> Option<&'static str> {
    let ReportedFields { item, criteria, sequencing, components } = ReportedFields::deserialize(known).ok()?;
    let policies = |words| serde_json::to_string(&words).expect("words are plain values");
    let wanted = Fields::from(own);
    let is_same = policies((sequencing, components)) == policies((wanted.sequencing, wanted.components));
    let criteria = Criteria(criteria.into_iter().map(Criterion::from).collect());
    let item = Criterion::from(item);
    let gets = if item.is_any() { criteria } else { Criteria(vec![item]) };
    match () {
        () if gets.joined(&own.criteria) != gets => Some("does not get all events that this worker handles"),
        () if own.criteria.joined(&gets) != own.criteria => {
            Some("gets events that this worker has no handler for: `.on_any(…)` takes all")
        }
        () if !is_same => Some("has a different sequencing policy, or different components"),
        () => None,
    }
}

/// The reason with which the Rust workers of 0.5.0 send their failure policy. A node recognizes it by this.
pub const DECLARED_REASON: &str = "a program that handles its events has started";

impl From<&Definition> for Fields {
    fn from(definition: &Definition) -> Self {
        let (exec, webhook, webhook_batch, webhook_headers) = handler_fields(&definition.handler);
        let (types, tags, criteria) = match definition.criteria.0.as_slice() {
            [item] => (item.types.clone(), item.tags.clone(), Criteria::ANY),
            _ => (Vec::new(), Vec::new(), definition.criteria.clone()),
        };
        let millis = |ms: u32| Some(Value::show(&Duration::from_millis(u64::from(ms))));
        let Backoff { first_ms, max_ms, attempts } = definition.backoff;
        let (name, version) = version::split(&definition.name);
        let components = match &definition.sequencing {
            Sequencing::Components(all) => {
                all.iter().map(|component| (component.name.clone(), Words::from(&component.sequencing))).collect()
            }
            _ => BTreeMap::new(),
        };
        Self {
            name: name.to_owned(),
            version: (version != 1).then_some(version),
            promote: false,
            stubs: false,
            context: (definition.context != ContextId::DEFAULT).then(|| definition.context.to_string()),
            exec,
            webhook,
            webhook_batch,
            webhook_headers,
            concurrency: (definition.concurrency != 1).then_some(definition.concurrency),
            remote: definition.handler == Handler::Remote,
            segments: Some(definition.segments),
            start: Some(definition.start.into()),
            types,
            tags,
            criteria,
            sequencing: components.is_empty().then(|| Words::from(&definition.sequencing)),
            components,
            on_error: Some(definition.on_error),
            retry: Some(RetryFields { first: millis(first_ms), max: millis(max_ms), attempts: Some(attempts) }),
        }
    }
}

/// Returns the fields `exec`, `webhook`, `webhook_batch` and `webhook_headers` of a handler.
pub(crate) fn handler_fields(handler: &Handler) -> (Option<String>, Option<String>, Option<u32>, Headers) {
    let exec = if let Handler::Exec(command) = handler { Some(command.clone()) } else { None };
    let (url, events) = handler.webhook().unzip();
    let (url, headers) = url.map(webhook_target::decode).unzip();
    (exec, url.map(str::to_owned), events.filter(|events| *events != 1), headers.unwrap_or_default())
}

/// Returns the handler that runs a command, unless the command was copied from a definition as it is shown.
pub(crate) fn exec_handler(command: String) -> Result<Handler, ApiError> {
    if command.split_whitespace().any(|word| word.contains("://") && word.contains(MASK)) {
        return Err(wrong(&format!("a URL in `exec` contains {MASK}, which hides a secret: give the whole URL")));
    }
    Ok(Handler::Exec(command))
}

/// Returns the handler that the fields `webhook`, `webhook_batch` and `webhook_headers` describe, if any.
pub(crate) fn webhook_handler(
    url: Option<String>,
    batch: Option<u32>,
    headers: &Headers,
) -> Result<Option<Handler>, ApiError> {
    let needs_url = |field| Err(wrong(&format!("`{field}` needs `webhook`, the URL to which the events are posted")));
    match url {
        Some(url) => {
            let target = webhook_target::encode(&url, headers).map_err(|why| wrong(&why))?;
            Ok(Some(Handler::to_webhook(target, batch.unwrap_or(1))))
        }
        None if batch.is_some() => needs_url("webhook_batch"),
        None if !headers.is_empty() => needs_url("webhook_headers"),
        None => Ok(None),
    }
}

impl RetryFields {
    /// Reads a wait.
    pub(crate) fn millis(field: &str, text: &str) -> Result<u32, ApiError> {
        Duration::parse(text).ok().and_then(|wait| u32::try_from(wait.as_millis()).ok()).ok_or_else(|| {
            wrong(&format!("`retry.{field}` is '{text}': it must be a duration with a unit, such as 500ms or 1s"))
        })
    }

    fn backoff(self) -> Result<Backoff, ApiError> {
        let usual = Backoff::default();
        let millis = |field, text: Option<String>, usual| text.map_or(Ok(usual), |text| Self::millis(field, &text));
        let first_ms = millis("first", self.first, usual.first_ms)?;
        let max_ms = millis("max", self.max, usual.max_ms.max(first_ms))?;
        let backoff = Backoff { first_ms, max_ms, attempts: self.attempts.unwrap_or(usual.attempts) };
        check_waits(backoff)?;
        Ok(backoff)
    }
}

/// Checks that the first wait of a retry policy is not longer than the longest.
pub fn check_waits(Backoff { first_ms, max_ms, .. }: Backoff) -> Result<(), ApiError> {
    if first_ms > max_ms {
        return Err(wrong(&format!("`retry.first` ({first_ms} ms) is longer than `retry.max` ({max_ms} ms)")));
    }
    Ok(())
}

fn wrong(message: &str) -> ApiError {
    ApiError::new(&codes::INVALID_CHANGE, message)
}

#[cfg(test)]
mod tests {
    use evener_core::common::Timestamp;

    use super::*;

    fn request(json: &str) -> Result<CreateRequest, ApiError> {
        serde_json::from_str::<Fields>(json).expect("it is well-formed").request()
    }

    fn read(json: &str) -> Result<Definition, ApiError> {
        request(json).map(|request| request.definition)
    }

    #[test]
    fn omitted_fields_have_their_defaults() {
        let definition = read(r#"{"name":"p","exec":"cat"}"#).unwrap();
        assert_eq!((definition.segments, definition.start), (16, processor::Start::Beginning));
        assert_eq!((definition.on_error, definition.backoff), (OnError::SetAside, Backoff::default()));
        assert!(definition.criteria.is_any());
    }

    #[test]
    fn a_request_is_automatic_unless_it_states_segments_or_one_call_at_a_time() {
        for (json, is_automatic) in [
            (r#"{"name":"p","remote":true}"#, true),
            (r#"{"name":"p","exec":"cat","concurrency":2}"#, true),
            (r#"{"name":"p","exec":"cat","segments":16}"#, false),
            (r#"{"name":"p","webhook":"https://h","concurrency":1}"#, false),
        ] {
            let request = request(json).unwrap();
            assert_eq!(request.is_automatic, is_automatic, "{json}");
            assert_eq!(Fields::from(&request).request().unwrap(), request, "{json}");
        }
    }

    #[test]
    fn a_shown_definition_can_be_created_again() {
        let json = r#"{"name":"p","exec":"cat","segments":4,"start":{"position":7},"types":["a"],"tags":["b=c"],
            "sequencing":"tag:case","on_error":"stop","retry":{"first":"100ms","attempts":3}}"#;
        let definition = read(json).unwrap();
        assert_eq!(definition.backoff, Backoff { first_ms: 100, max_ms: 60_000, attempts: 3 });
        assert_eq!(Fields::from(&definition).request().unwrap(), definition.into());
        let at_a_time = request(r#"{"name":"p","exec":"cat","start":{"time":"2026-01-31T08:00:00+01:00"}}"#).unwrap();
        assert_eq!(at_a_time.start_time, Some(Timestamp(1_769_842_800_000)));
        assert_eq!(Fields::from(&at_a_time).request().unwrap(), at_a_time);
        for webhook in [
            r#"{"name":"p","webhook":"https://h"}"#,
            r#"{"name":"p","webhook":"https://h","webhook_headers":{"Authorization":"{secret:A}"}}"#,
            r#"{"name":"p","webhook":"https://h","webhook_batch":9}"#,
            r#"{"name":"p","webhook":"https://h","concurrency":9}"#,
        ] {
            let webhook = read(webhook).unwrap();
            assert_eq!(Fields::from(&webhook).request().unwrap(), webhook.into());
        }
        let components = r#"{"name":"p","remote":true,"components":{"a":"stream","b":"whole"}}"#;
        for remote in [r#"{"name":"p","remote":true}"#, components] {
            let remote = read(remote).unwrap();
            assert_eq!(Fields::from(&remote).request().unwrap(), remote.into());
        }
    }

    #[test]
    fn a_version_is_part_of_the_name_in_the_log() {
        let definition = read(r#"{"name":"p","version":2,"exec":"cat"}"#).unwrap();
        assert_eq!(definition.name, "p@2");
        assert_eq!(Fields::from(&definition).request().unwrap(), definition.into());
        assert_eq!(read(r#"{"name":"p","version":1,"exec":"cat"}"#).unwrap().name, "p");
        for wrong in [r#"{"name":"p","version":0,"exec":"cat"}"#, r#"{"name":"p@2","version":3,"exec":"cat"}"#] {
            assert!(read(wrong).unwrap_err().message.contains("`version` must be at least 1"), "{wrong}");
        }
    }

    #[test]
    fn definitions_differ_in_what_can_be_edited() {
        let before = read(r#"{"name":"p","exec":"cat","types":["a"],"segments":4}"#).unwrap();
        let after = read(r#"{"name":"p","exec":"cat","on_error":"stop","segments":5,"concurrency":2}"#).unwrap();
        let expected = [
            "concurrency changes from none to 2",
            r#"types changes from ["a"] to none"#,
            r#"on_error changes from "set-aside" to "stop""#,
        ];
        assert_eq!(differences(&before, &after), expected);
        assert!(differences(&before, &before).is_empty());
        let retrying = |retry: &str| read(&format!(r#"{{"name":"p","exec":"cat","retry":{retry}}}"#)).unwrap();
        let [before, after] = [r#"{"first":"1s","attempts":3}"#, r#"{"first":"2s","attempts":5}"#].map(retrying);
        let expected = [r#"retry.first changes from "1s" to "2s""#, "retry.attempts changes from 3 to 5"];
        assert_eq!(differences(&before, &after), expected);
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let check = |json: &str, code: &str, part: &str| {
            let error = read(json).unwrap_err();
            assert_eq!(error.code, code, "{json}");
            assert!(error.message.contains(part), "{}", error.message);
        };
        check(r#"{"name":"p"}"#, "EV0303", "`exec`");
        check(r#"{"name":"p","exec":"cat","webhook":"http://x"}"#, "EV0303", "one handler");
        check(r#"{"name":"p","exec":"cat","remote":true}"#, "EV0303", "one handler");
        check(r#"{"name":"p","exec":"cat","components":{"a":"stream"}}"#, "EV0303", "a processor for each policy");
        let both = r#"{"name":"p","remote":true,"sequencing":"key","components":{"a":"stream"}}"#;
        check(both, "EV0303", "`components` replaces `sequencing`");
        check(r#"{"name":"p","exec":"cat","webhook_batch":2}"#, "EV0303", "needs `webhook`");
        check(r#"{"name":"p","exec":"cat","start":{"time":"2026-01-01"}}"#, "EV0303", "the time '2026-01-01' does not");
        check(r#"{"name":"p","exec":"cat","sequencing":"tag:"}"#, "EV0303", "extension:NAME");
        check(r#"{"name":"p","exec":"cat","retry":{"first":"1"}}"#, "EV0303", "`retry.first` is '1'");
        check(r#"{"name":"p","exec":"cat","retry":{"first":"2s","max":"1s"}}"#, "EV0303", "longer than");
    }
}
