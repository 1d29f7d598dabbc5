//! What a worker declares of its processor, against what is stored. The settings that concern failures are applied. A
//! difference by which the worker would miss events, or get them in another order, refuses it. Any other is a note.

use std::time::Duration;

use evener_core::processor::{
    Definition, DefinitionEdit, Start,
    declaration::{Policy, Types, types_of},
    version::split,
};
use serde_json::{Map, Value};

use crate::{
    api::{self, Change, What},
    codes,
    error::ApiError,
    model::{deadline, definition::Fields, emit_to, start::CreateRequest},
    server::Caller,
    wire::protobuf::generated::evener::Offer,
};

/// What follows from a declaration.
#[derive(Debug, Default, PartialEq)]
struct Differences {
    policy: Policy,
    types: Types,
    notes: Vec<String>,
}

/// Gives a processor what a worker declares, as far as it may change. Returns the worker's types, and notes for it.
pub(super) async fn apply(
    caller: &Caller,
    known: &api::Processor,
    offer: &Offer,
) -> Result<(Types, Vec<String>), ApiError> {
    let (name, offered) = (&known.name, Types::from_iter(offer.types.iter().cloned()));
    if offer.declaration.is_empty() {
        return Ok((offered, compare(known, Map::new())?.notes));
    }
    let wrong = |error| ApiError::new(&codes::BAD_BODY, format!("the `declaration` is not a JSON object: {error}"));
    let (log, mut declared) = (caller.declaring(name)?, serde_json::from_str(&offer.declaration).map_err(wrong)?);
    log.check_emit_to(name, emit_to::take(&mut declared)?.as_deref(), offer.own_streams)?;
    let Differences { policy, types, mut notes } = compare(known, declared)?;
    let wanted = log.policy_change(name, policy).await?;
    let deadline = wanted.deadline_ms.map(|ms| Duration::from_millis(ms.into()));
    if wanted.edit != DefinitionEdit::default() || deadline.is_some() {
        let reason = Some("a worker that declares this has started".to_owned());
        let change = Change { reason, deadline, ..Change::new(What::EditProcessor(name.clone(), wanted.edit)) };
        let done = caller.get(change).await?.outcome;
        // The worker's other connections do the same.
        let why = done.why.filter(|_| done.changed != Some(0));
        notes.extend(why.map(|why| format!("this worker has changed processor {name}: {why}")));
    }
    let Policy { on_error, first_ms, max_ms, attempts, deadline_ms } = wanted.overridden;
    let kept = [
        on_error.and(Some("on_error")),
        first_ms.or(max_ms).or(attempts).and(Some("retry")),
        deadline_ms.and(Some("deadline")),
    ];
    let keeps = |field| format!("processor {name} keeps an operator's `{field}` until a worker declares another one");
    notes.extend(kept.into_iter().flatten().map(keeps));
    log.declare(name, policy, types.clone()).await?;
    Ok((if offered.is_empty() { types } else { offered }, notes))
}

fn compare(known: &api::Processor, mut declared: Map<String, Value>) -> Result<Differences, ApiError> {
    let name = &known.name;
    let is_declared = !declared.is_empty();
    let mut stored = known.definition.as_object().cloned().unwrap_or_default();
    let (_, deadline) = (deadline::take(&mut stored)?, deadline::take(&mut declared)?);
    emit_to::take(&mut stored)?;
    declared.retain(|field, value| !value.is_null() && field != "name" && field != "remote");
    let has = |fields: &[&str]| fields.iter().any(|field| declared.contains_key(*field));
    let mut merged = stored.clone();
    for group in [&["types", "tags", "criteria"][..], &["sequencing", "components"]] {
        merged.retain(|field, _| !has(group) || !group.contains(&field.as_str()));
    }
    merged.extend(declared.clone());
    // Otherwise a longest wait would be compared with the default of the first one.
    if let (Some(Value::Object(retry)), Some(stored)) = (merged.get_mut("retry"), stored.get("retry")) {
        retry.entry("first").or_insert_with(|| stored["first"].clone());
    }
    let (is, wanted) = (request(stored.clone())?, request(merged)?);
    let (Definition { criteria, .. }, own) = (&is.definition, &wanted.definition);
    let differs = |field: &str| {
        let show = |value: Option<&Value>| value.map_or_else(|| "none".to_owned(), Value::to_string);
        format!("has `{field}` {}, and this worker declares {}", show(stored.get(field)), show(declared.get(field)))
    };
    let events = |of: &Definition| serde_json::to_string(&of.criteria).unwrap_or_default();
    let other_events = |how| format!("gets {how}: {}, and not {}", events(&is.definition), events(own));
    let refused = match () {
        () if own.name != is.definition.name => Some(format!("is not the declared version, {}", split(&own.name).1)),
        () if own.context != is.definition.context => Some(differs("context")),
        () if criteria.joined(&own.criteria) != *criteria => {
            Some(other_events("fewer events than this worker declares"))
        }
        () if own.sequencing != is.definition.sequencing => {
            Some(differs(if has(&["components"]) || stored.contains_key("components") {
                "components"
            } else {
                "sequencing"
            }))
        }
        () if wanted.stubs != is.stubs => Some(differs("stubs")),
        () => None,
    };
    if let Some(why) = refused {
        let hint = format!(
            "declare what `evener processor show {name}` shows, or a new `version`, which handles the events again; \
             only the types and tags can be changed in place, with `evener processor edit {name}`"
        );
        return Err(ApiError::new(&codes::EXISTS, format!("processor {name} {why}")).hint(hint));
    }
    // A time is stored as the position that it had.
    let has_start = match wanted.start_time {
        Some(_) => matches!(is.definition.start, Start::At(_)),
        None => own.start == is.definition.start,
    };
    let is_replaced = known.state == crate::api::SegmentState::Replaced;
    let is_unpromoted = wanted.promote && name.contains('@') && !is_replaced;
    let notes = [
        (own.criteria.joined(criteria) != own.criteria).then(|| other_events("more events than this worker declares")),
        (is_declared && !has(&["types", "tags", "criteria"]) && !criteria.is_any())
            .then(|| format!("gets only some events, and this worker declares no filter: {}", events(own))),
        (has(&["segments"]) && own.segments != is.definition.segments)
            .then(|| differs("segments") + "; `evener processor split` and `merge` change their number"),
        (!has_start).then(|| differs("start") + "; `evener processor reset` moves it"),
        is_unpromoted.then(|| format!("is not promoted yet; if it stays so, run `evener processor promote {name}`")),
        is_replaced.then(|| "was replaced by another version, and gets no events unless it is promoted again".into()),
    ];
    let retry = |part: &str, own: u32| declared.get("retry").is_some_and(|retry| !retry[part].is_null()).then_some(own);
    let policy = Policy {
        on_error: has(&["on_error"]).then_some(own.on_error),
        first_ms: retry("first", own.backoff.first_ms),
        max_ms: retry("max", own.backoff.max_ms),
        attempts: retry("attempts", own.backoff.attempts),
        deadline_ms: deadline.map(|deadline| u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX)),
    };
    let types = if has(&["types", "criteria"]) { types_of(&own.criteria) } else { Types::new() };
    let notes = notes.into_iter().flatten().map(|note| format!("processor {name} {note}")).collect();
    Ok(Differences { policy, types, notes })
}

fn request(fields: Map<String, Value>) -> Result<CreateRequest, ApiError> {
    let wrong = |error| ApiError::new(&codes::BAD_BODY, format!("the `declaration` cannot be used: {error}"));
    serde_json::from_value::<Fields>(fields.into()).map_err(wrong)?.request()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(declared: Value) -> Result<Differences, ApiError> {
        let definition = json!({"name": "p", "remote": true, "types": ["a", "b"], "segments": 4, "deadline": "5s",
            "retry": {"first": "200ms", "max": "9s", "attempts": 3}});
        let known = json!({"name": "p", "version": 1, "state": "running", "head": 0, "segments": [], "skipped": 0,
            "set_aside": {"sequences": 0, "letters": 0, "dead": 0}, "definition": definition});
        compare(&serde_json::from_value(known).unwrap(), declared.as_object().unwrap().clone())
    }

    #[test]
    fn what_is_not_declared_or_is_the_same_in_other_words_is_no_difference() {
        let same = json!({"version": 1, "criteria": [{"types": ["b", "a"]}], "deadline": "5000ms", "context": "default",
            "retry": {"attempts": 3}, "sequencing": "key-else-stream", "stubs": false, "tags": null});
        for declared in [json!({}), same] {
            assert_eq!(of(declared).unwrap().notes, [""; 0]);
        }
    }

    #[test]
    fn only_the_declared_parts_of_the_failure_policy_are_applied() {
        let found = of(json!({"types": ["a", "b"], "deadline": "1m", "retry": {"max": "500ms"}})).unwrap();
        let policy = Policy { max_ms: Some(500), deadline_ms: Some(60_000), ..Policy::default() };
        assert_eq!(found, Differences { policy, types: ["a".into(), "b".into()].into(), notes: Vec::new() });
    }

    #[test]
    fn every_other_difference_is_refused_or_noted() {
        for (declared, part) in [
            (json!({"version": 2}), "not the declared version, 2"),
            (json!({"types": ["a", "c"]}), "fewer events"),
            (json!({"context": "shop"}), "`context` none, and this worker declares \"shop\""),
            (json!({"sequencing": "whole"}), "`sequencing`"),
            (json!({"components": {"a": "key", "b": "whole"}}), "`components`"),
            (json!({"stubs": true}), "`stubs`"),
            (json!({"segmnets": 4}), "unknown field `segmnets`"),
            (json!({"exec": "cat"}), "one handler"),
        ] {
            let message = of(declared).unwrap_err().message;
            assert!(message.contains(part), "{message}");
        }
        for (declared, part) in [
            (json!({"types": ["a"]}), "more events"),
            (json!({"deadline": "5s"}), "declares no filter"),
            (json!({"types": ["a", "b"], "segments": 8}), "`segments` 4, and this worker declares 8"),
            (json!({"types": ["a", "b"], "start": "head"}), "`start`"),
        ] {
            let notes = of(declared).unwrap().notes;
            assert!(matches!(&notes[..], [note] if note.contains(part)), "{notes:?}");
        }
    }
}
