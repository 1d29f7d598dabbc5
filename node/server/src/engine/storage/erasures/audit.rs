//! The audit events of erasures. The state lists an erasure until the leader has recorded that its event is stored.

use evener_cluster::SearchPhase;
use evener_core::{
    common::{ClusterId, ContextId, LogIndex, Timestamp},
    erasure::{self, StorageChange, requests::RequestsChange},
    events::{
        Criteria, Event,
        append::{History, Request},
    },
};
use evener_store::events::history::HistorySearch;
use futures::future::join_all;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{
    api::{Erasure, Read},
    codes,
    engine::{
        events::{
            read,
            system_events::{self, RETRY_WAIT},
        },
        local::Engine,
    },
    error::ApiError,
    text::describe::time_text,
};

const TYPE: &str = "evener.events-erased.v1";

/// The audit events that are appended together.
const BATCH_EVENTS: usize = 256;

/// Appends the audit events while this node leads.
pub async fn audit_erasures(engine: Engine) {
    let (mut changes, mut leadership) = (engine.cluster().changes(), engine.cluster().leadership());
    let mut stored = LogIndex(0);
    loop {
        let changed = if !engine.cluster().leads() {
            leadership.changed().await
        } else if let Err(error) = append_after(&engine, &mut stored).await {
            if !error.may_repeat() {
                tracing::warn!(%error, "failed to append the audit event of an erasure; retrying");
            }
            tokio::time::sleep(RETRY_WAIT).await;
            Ok(())
        } else {
            changes.changed().await
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Appends the events of the erasures after entry `stored`, and records that in the log.
async fn append_after(engine: &Engine, stored: &mut LogIndex) -> Result<(), ApiError> {
    let node = engine.cluster();
    let (last, requests) = node.with_state(|state, _| {
        let is_due = |it: &&erasure::Erasure| it.index > *stored && state.safeguards.requests.awaits_audit(it);
        let due: Vec<_> = state.storage.erasures.iter().filter(is_due).collect();
        let request = |it: &&erasure::Erasure| {
            let data = Erasure { recorded: Some(time_text(it.recorded)), ..super::requested(&it.request) };
            let mut event = event(state.cluster, it.request.id, it.recorded, &json!(data));
            event.tags.retain(|tag| tag.len() <= state.limits.tag_bytes_max as usize);
            Request { context: ContextId::SYSTEM, request: event.id, events: vec![event], ..Request::default() }
        };
        (due.last().map(|last| last.index), due.iter().map(request).collect::<Vec<_>>())
    });
    for batch in requests.chunks(BATCH_EVENTS) {
        let answers = node.together(join_all(batch.iter().map(|request| engine.append_own(request)))).await;
        // Another version has stored it in other words, or it was erased since.
        let is_missing = |error: &ApiError| !error.is(&codes::OTHER_CONTENT) && !error.is(&codes::ONLY_STUBS);
        answers.into_iter().filter_map(Result::err).find(is_missing).map_or(Ok(()), Err)?;
    }
    *stored = last.unwrap_or(*stored);
    if node.with_state(|state, _| state.safeguards.requests.audited < *stored) {
        node.change_storage(StorageChange::Requests(RequestsChange::Audited(*stored))).await?;
    }
    Ok(())
}

/// Returns an erasure that the state no longer lists, and that is therefore complete.
pub(super) async fn find(engine: &Engine, id: Uuid) -> Result<Option<Erasure>, ApiError> {
    let (context, own) = (ContextId::SYSTEM, event(engine.cluster().id(), id, Timestamp(0), &Value::Null).id);
    let found = engine.search_events(SearchPhase::Start, move |events| {
        // The tag may have exceeded a limit, and the id differs in a restored cluster.
        let history = HistorySearch::new(events, 0);
        match history.checked(history.event_id(context, own))? {
            Some((position, _)) => events.get(context, position),
            None => {
                read::snapshot::first(events, &Read { context, criteria: Criteria::tags([tag(id)]), ..Read::default() })
            }
        }
    });
    let Some(found) = found.await?.filter(|stored| stored.event.kind == TYPE) else { return Ok(None) };
    let known: Erasure = serde_json::from_slice(&found.event.data).map_err(|_| {
        ApiError::new(&codes::ERASED, format!("the erasure {id} is complete, and its record was erased"))
            .hint("nothing more was erased; a new erasure needs a new id")
    })?;
    Ok(Some(Erasure { stage: "complete".into(), recorded: found.event.time, ..known }))
}

fn event(cluster: ClusterId, id: Uuid, recorded: Timestamp, data: &Value) -> Event {
    let event = system_events::event(cluster, tag(id), TYPE.into(), "", recorded, data);
    Event { stream: None, key: Some("audit".into()), tags: vec!["audit".into(), tag(id)], ..event }
}

fn tag(id: Uuid) -> String {
    format!("erasure={id}")
}
