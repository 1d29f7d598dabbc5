//! Events that inform applications of what happened in the cluster. The leader appends them to the context `system`:
//!
//! | type | data |
//! |---|---|
//! | `evener.sequence-{set-aside,dead}.v1` | `processor`, `sequence`, `position`, `type`, `attempts`, `cause` |
//! | `evener.processor-{created,deleted,paused,resumed,reset}.v1` | `processor`, `reason`, `principal` |
//!
//! If the processor has components, `component` names the one whose sequence it is.
//!
//! Their ids follow from what they report. So a new leader, which does not know what the previous one has appended,
//! appends all that the state remembers (the latest `operations_max` of each kind), and each event is stored once.
//! Failures of processors that handle these events are not reported: each report could cause the next failure.

use std::time::Duration;

use evener_cluster::SearchPhase;
use evener_core::{
    command::Outcome,
    common::{ClusterId, ComponentId, ContextId, LogIndex, Timestamp},
    erasure::{failure_criteria, reported_failure},
    events::{DataKind, Event, append},
    processor::incident::Incident,
    state::{ChangeKind, Operation, State},
};
use evener_store::EventReader;
use serde_json::{Value, json};

use super::{names::Streams, read::snapshot::first};
use crate::{api::Read, cloudevent, codes, engine::local::Engine};

/// The delay before an append that failed is repeated.
pub(in crate::engine) const RETRY_WAIT: Duration = Duration::from_secs(1);

/// Appends the events while this node leads.
pub(crate) async fn report(engine: Engine) {
    let (mut changes, mut leadership) = (engine.cluster().changes(), engine.cluster().leadership());
    // Everything up to this entry is reported; nothing is known of what other leaders reported.
    let mut reported = LogIndex(0);
    loop {
        if !engine.cluster().leads() {
            reported = LogIndex(0);
            if leadership.changed().await.is_err() {
                return;
            }
            continue;
        } else if !append_after(&engine, &mut reported).await {
            tokio::time::sleep(RETRY_WAIT).await;
            continue;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Appends the events of later entries than `reported`. Returns whether all are stored.
async fn append_after(engine: &Engine, reported: &mut LogIndex) -> bool {
    if *reported == LogIndex(0) && !engine.cluster().state().incidents.is_empty() {
        *reported = known_to_be_reported(engine).await.unwrap_or_default();
    }
    let (events, until) = {
        let state = engine.cluster().state();
        let latest = state.last_report();
        if latest <= *reported {
            return true;
        }
        (events_after(engine.cluster().events(), &state, *reported), latest)
    };
    let tag_bytes_max = engine.cluster().state().limits.tag_bytes_max as usize;
    for mut event in events {
        event.tags.retain(|tag| tag.len() <= tag_bytes_max);
        let events = vec![if may_quote_erased(engine, &event).await { without_quotes(engine, event) } else { event }];
        let request = cloudevent::request_id(&events);
        let request = append::Request { context: ContextId::SYSTEM, request, events, ..append::Request::default() };
        match engine.append_own(&request).await {
            Ok(_) => {}
            // Another leader or release has reported it, perhaps in other words.
            Err(error) if error.is(&codes::ONLY_STUBS) || error.is(&codes::OTHER_CONTENT) => {}
            Err(error) if error.may_repeat() => {
                tracing::debug!(%error, "failed to append an event to the system context; retrying");
                return false;
            }
            // The later ones must not wait for it.
            Err(error) => tracing::warn!(%error, "an event of the system context cannot be appended"),
        }
    }
    *reported = until;
    true
}

/// Returns the entry before that of the last reported failure. Reports are appended in order, and repeating the earlier
/// ones would read each of them, perhaps from the archive.
async fn known_to_be_reported(engine: &Engine) -> Option<LogIndex> {
    let last = Read { context: ContextId::SYSTEM, criteria: failure_criteria(), backwards: true, ..Read::default() };
    let found =
        engine.cluster().search(SearchPhase::Continue, move |events| first(events, &last)).await.ok()?.ok()??;
    // Earlier releases let clients import the reports of other clusters.
    let id = found.event.given_id.filter(|_| found.event.source.ends_with(&engine.cluster().id().to_string()))?;
    id.split('/').next()?.parse::<u64>().ok()?.checked_sub(1).map(LogIndex)
}

/// Returns whether this reports the failure of an event that is erased by now. The erasure finds only stored reports.
async fn may_quote_erased(engine: &Engine, report: &Event) -> bool {
    let has_erasures = !engine.cluster().state().storage.erasures.is_empty();
    let Some((processor, position)) = reported_failure(report).filter(|_| has_erasures) else { return false };
    let Some(context) = engine.cluster().state().storage.copies.contexts.get(&processor).copied() else { return true };
    let found = engine.cluster().search(SearchPhase::Continue, move |events| events.get(context, position)).await;
    !matches!(found, Ok(Ok(Some(stored))) if !stored.event.is_erased())
}

fn without_quotes(engine: &Engine, report: Event) -> Event {
    let mut data: Value = serde_json::from_slice(&report.data).unwrap_or_default();
    let streams = engine.cluster().with_state(|state, _| {
        let processor = reported_failure(&report).and_then(|(id, _)| state.processors.get(&id));
        Streams::of(engine.cluster().events(), state, processor)
    });
    data["sequence"] = streams.or_concealed(data["sequence"].as_str().unwrap_or_default()).into();
    data["cause"] = "".into();
    Event { data: data.to_string().into_bytes(), ..report }
}

/// Returns the events that report what entries after `reported` did, in the order of the log.
fn events_after(events: &EventReader, state: &State, reported: LogIndex) -> Vec<Event> {
    let operations = state.operations.iter().filter(|operation| operation.index > reported);
    let operations =
        operations.filter_map(|operation| Some((operation.index, of_operation(events, state, operation)?)));
    let incidents = state.incidents.iter().filter(|incident| incident.index > reported);
    let incidents = incidents.map(|incident| (incident.index, of_incident(state, incident)));
    let mut events: Vec<_> = operations.chain(incidents).collect();
    events.sort_by_key(|(index, _)| *index);
    events.into_iter().map(|(_, event)| event).collect()
}

fn of_operation(events: &EventReader, state: &State, operation: &Operation) -> Option<Event> {
    let subject = &operation.subject;
    let done = match operation.kind {
        ChangeKind::Create => "processor-created",
        ChangeKind::Delete => "processor-deleted",
        ChangeKind::Pause => "processor-paused",
        ChangeKind::Resume => "processor-resumed",
        ChangeKind::Reset => "processor-reset",
        ChangeKind::SkipEvent => "event-skipped",
        ChangeKind::Retry => "sequence-retried",
        ChangeKind::Skip => "sequence-skipped",
        ChangeKind::Drop => "sequence-dropped",
        ChangeKind::Edit if subject.sequence.is_some() => "event-edited",
        _ => return None,
    };
    let processor = subject.processor.as_ref()?;
    let Outcome::Changed(changed @ 1..) = operation.outcome else { return None };
    let principal = operation.principal.as_ref().map(|principal| &principal.0);
    let mut data = json!({"processor": processor, "reason": operation.reason, "principal": principal});
    if let Some(sequence) = &subject.sequence {
        // This record of an operator's change stays if the events are erased.
        data["sequence"] = Streams::of(events, state, state.processor(processor)).or_concealed(&sequence.name).into();
    } else if done.starts_with("sequence-") {
        data["sequences"] = changed.into();
    }
    if let Some(position) = subject.position {
        data["position"] = position.0.into();
    }
    let id = operation.operation.to_string();
    Some(event(state.cluster, id, format!("evener.{done}.v1"), processor, operation.recorded, &data))
}

fn of_incident(state: &State, incident: &Incident) -> Event {
    let Incident { index, recorded, processor, name, sequence, position, kind, attempts, cause, dead } = incident;
    let mut data = json!({
        "processor": name, "sequence": sequence.name, "position": position.0, "type": kind, "attempts": attempts,
        "cause": cause,
    });
    let mut id = format!("{index}/{processor}/{position}");
    if sequence.component != ComponentId(0) {
        let known = state.processors.get(processor).map(|processor| &processor.definition.sequencing);
        data["component"] = known.and_then(|known| known.component_name(sequence.component)).into();
        id += &format!("/{}", sequence.component);
    }
    let what = if *dead { "dead" } else { "set-aside" };
    event(state.cluster, id, format!("evener.sequence-{what}.v1"), name, *recorded, &data)
}

pub(in crate::engine) fn event(
    cluster: ClusterId,
    id: String,
    kind: String,
    processor: &str,
    at: Timestamp,
    data: &Value,
) -> Event {
    let source = format!("/evener/{cluster}");
    Event {
        id: cloudevent::derived_id(&source, &id),
        given_id: Some(id),
        source,
        kind,
        stream: Some(processor.into()),
        tags: vec![format!("processor={processor}")],
        time: Some(cloudevent::rfc3339(at)),
        content_type: Some("application/json".into()),
        data_kind: DataKind::Json,
        data: data.to_string().into_bytes(),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use evener_core::command::Change;
    use uuid::Uuid;

    use super::*;
    use crate::engine::tests::alone;

    #[tokio::test]
    async fn what_another_leader_has_reported_is_stored_once() {
        let engine = alone().await;
        let definition =
            crate::model::definition::Fields { name: "p".into(), exec: Some("true".into()), ..Default::default() };
        let changes =
            [Change::Create(Box::new(definition.request().unwrap().definition)), Change::Pause("p".into(), true)];
        for (nth, change) in (1..).zip(changes) {
            let operation = Uuid::from_u128(nth);
            let operate = evener_core::command::Operate { operation, principal: None, reason: None, change };
            engine.cluster().propose(evener_core::command::Command::Operate(operate)).await.unwrap();
        }
        for _ in 0..2 {
            assert!(append_after(&engine, &mut LogIndex(0)).await);
            let state = engine.cluster().state();
            assert_eq!(state.head(ContextId::SYSTEM).0, 2);
        }
    }
}
