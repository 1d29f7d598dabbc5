//! Erases events, and reports how far erasures have come.

use std::time::Duration;

use evener_cluster::{SearchPhase, Selector};
use evener_core::{
    context,
    criteria::Criteria,
    erasure::{self, Stage, StorageChange, Target},
    id::{ContextId, FeatureLevel, LogIndex, NodeId, Position},
    reason::{Invalid, RefusalReason},
    state::State,
};
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{
    local::{ANSWER_WAIT, Engine},
    peers, read,
};
use crate::{
    api::{Answer, Erase, Erasure, Read},
    codes,
    error::ApiError,
    model::reset::time,
    text::describe::time_text,
};

/// How long a request waits until all active nodes hide the events. After that, its client repeats it.
const HIDING_WAIT: Duration = Duration::from_secs(8);

/// The polling interval while it waits.
const POLL: Duration = Duration::from_millis(25);

impl Answer<Erase> for Engine {
    async fn answer(&self, request: &Erase) -> Result<Erasure, ApiError> {
        let (id, selected) = (request.operation.unwrap_or_else(Uuid::new_v4), selection(request)?);
        let reason = request.reason.clone().unwrap_or_default();
        if reason.trim().is_empty() && !request.dry_run {
            return Err(invalid("an erasure needs a `reason`"));
        }
        self.check_can_erase().await?;
        if self.known_erasure(id).await?.is_none() {
            let name = request.context.as_deref().unwrap_or("default");
            let context = self.check_context(name)?;
            if selected.1 == Selector::Context {
                self.check_unused_by_applications(name, context).await?;
            }
            self.check_position(request, selected.0).await?;
            let prepared = self.cluster().prepare_erasure(name, selected.1.clone()).await;
            let prepared = prepared.map_err(|error| self.api_error(error))?;
            let erase = erasure::Erase { id, principal: request.principal.clone(), reason, ..prepared };
            if request.dry_run {
                return Ok(Erasure { stage: "dry-run".into(), ..requested(&erase) });
            }
            self.cluster().change_storage(StorageChange::Erase(erase)).await.map_err(|error| self.api_error(error))?;
        }
        let is_hidden = timeout(HIDING_WAIT, self.until_hidden(id)).await.is_ok();
        let known = self.known_erasure(id).await?.unwrap_or_default();
        if known.request().is_none_or(|known| selection(&known) != Ok(selected)) {
            return Err(ApiError::new(&codes::OTHER_CHANGE, format!("the operation {id} has erased other events")));
        }
        if !is_hidden {
            let why = format!("the erasure {id} is recorded, but not all nodes hide the events and their copies yet");
            let hint = "repeat the request with this id as `operation`; `evener erasures` shows what it waits for";
            return Err(ApiError::new(&codes::OUTCOME_UNKNOWN, why).hint(hint));
        }
        Ok(known)
    }
}

impl Engine {
    /// Catches up with the log, and checks that all members know erasures and stubs.
    pub(super) async fn check_can_erase(&self) -> Result<(), ApiError> {
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        // The level rises a moment after the last member is upgraded.
        let upgraded = async {
            while self.cluster().state().level < FeatureLevel::ERASURE {
                sleep(POLL).await;
            }
        };
        timeout(ANSWER_WAIT, upgraded).await.map_err(|_| {
            let why = "a member runs an older version, which knows no erasures or stubs: upgrade all members first";
            ApiError::new(&codes::REFUSED_BY_CLUSTER, why).hint("`evener cluster status` shows each member's version")
        })
    }

    async fn check_unused_by_applications(&self, name: &str, context: ContextId) -> Result<(), ApiError> {
        let user = super::applications::readers(self).await.into_iter().find(|(_, own, _)| *own == context);
        let Some((processor, ..)) = user else { return Ok(()) };
        let error = ApiError::from(RefusalReason::Invalid(Invalid::ContextInUse { name: name.into(), processor }));
        Err(error.hint("stop its application, then remove it with `evener processor delete`"))
    }

    /// Returns the id of a context, if it exists.
    pub(super) fn check_context(&self, name: &str) -> Result<ContextId, ApiError> {
        let id = Some(context::of(name)).filter(|id| self.cluster().state().contexts.contains_key(id));
        id.ok_or_else(|| ApiError::new(&codes::UNKNOWN_CONTEXT, format!("there is no context {name}")))
    }

    /// Checks that a position still belongs to the event that an earlier erasure has found there.
    async fn check_position(&self, request: &Erase, context: ContextId) -> Result<(), ApiError> {
        let (Some(position), Some(id)) = (request.position, request.event) else { return Ok(()) };
        let found = self.cluster().search(SearchPhase::Start, move |events| events.get(context, Position(position)));
        let found = found.await.map_err(|error| self.api_error(error))?.map_err(read::unread)?;
        if found.is_some_and(|stored| stored.event.id == id) {
            return Ok(());
        }
        let error = ApiError::new(&codes::HISTORY_CHANGED, format!("the event {id} is not at position {position}"));
        Err(error.hint("nothing was erased; if the event was appended again, erase it at its new position"))
    }

    /// Returns the erasure with this id. One that the state no longer lists is complete, and has its audit event.
    async fn known_erasure(&self, id: Uuid) -> Result<Option<Erasure>, ApiError> {
        let listed = self.cluster().with_state(|state, _| state.storage.erasure(id).map(|known| shown(state, known)));
        if listed.is_some() {
            return Ok(listed);
        }
        let audit = Read { context: ContextId::SYSTEM, criteria: Criteria::tags([audit_tag(id)]), ..Read::default() };
        let found = self.cluster().search(SearchPhase::Start, move |events| read::snapshot::first(events, &audit));
        let found = found.await.map_err(|error| self.api_error(error))?.map_err(read::unread)?;
        let found = found.filter(|stored| stored.event.kind == AUDIT_TYPE);
        if found.as_ref().is_some_and(|stored| stored.event.is_erased()) {
            let error =
                ApiError::new(&codes::ERASED, format!("the erasure {id} is complete, and its record was erased"));
            return Err(error.hint("nothing more was erased; a new erasure needs a new id"));
        }
        let known = found.and_then(|stored| serde_json::from_slice(&stored.event.data).ok());
        Ok(known.map(|known| Erasure { stage: "complete".into(), ..known }))
    }

    /// Waits until all nodes with a session have applied the entries that hide the copies of an erasure's events.
    async fn until_hidden(&self, id: Uuid) {
        let entry = loop {
            let stage = self.cluster().state().storage.erasure(id).map(|known| known.stage);
            match stage {
                Some(Stage::Hiding) => sleep(POLL).await,
                Some(Stage::Examining(entry) | Stage::Rewriting(entry)) => break entry,
                Some(Stage::Complete(_)) | None => return,
            }
        };
        let nodes: Vec<_> = self.cluster().state().sessions.keys().copied().collect();
        join_all(nodes.into_iter().map(|node| self.until_applied(node, entry))).await;
    }

    async fn until_applied(&self, node: NodeId, entry: LogIndex) {
        if node == self.cluster().me() {
            return drop(self.cluster().applied().wait_for(|applied| applied.index >= entry).await);
        }
        let is_active = || self.cluster().state().sessions.contains_key(&node);
        while is_active() && peers::status(self.cluster(), node).await.is_none_or(|it| it.status.applied < entry.0) {
            sleep(POLL).await;
        }
    }
}

/// The type of the event in the context `system` that records an erasure.
pub(super) const AUDIT_TYPE: &str = "evener.events-erased.v1";

/// Returns the tag of that event.
pub(super) fn audit_tag(id: Uuid) -> String {
    format!("erasure={id}")
}

fn selection(request: &Erase) -> Result<(ContextId, Selector), ApiError> {
    let selectors = [
        request.stream.clone().map(Selector::Stream),
        request.tag.clone().map(Selector::Tag),
        request.position.map(Position).map(Selector::Position),
        request.before.as_deref().map(time).transpose()?.map(Selector::Before),
        request.superseded_snapshots.then_some(Selector::SupersededSnapshots),
        request.delete_context.then_some(Selector::Context),
    ];
    let mut given = selectors.into_iter().flatten();
    match (given.next(), given.next()) {
        _ if request.event.is_some() && request.position.is_none() => Err(invalid("`event` needs `position`")),
        (Some(selector), None) => Ok((request.context.as_deref().map_or(ContextId::DEFAULT, context::of), selector)),
        _ => Err(invalid(
            "an erasure needs exactly one of `stream`, `tag`, `position`, `before`, `superseded_snapshots` and \
             `delete_context`",
        )),
    }
}

/// Returns an erasure as it was requested, in its first stage.
pub(super) fn requested(request: &erasure::Erase) -> Erasure {
    let erasure::Erase { id: operation, context, target, events, principal, reason } = request.clone();
    let (target, value, event) = match target {
        Target::Stream(stream) => ("stream", Some(stream), None),
        Target::Tag(tag) => ("tag", Some(tag), None),
        Target::Event(position, id) => ("position", Some(position.to_string()), Some(id)),
        Target::Before(time, _) => ("before", Some(time_text(time)), None),
        Target::Expired(_) => ("retention", None, None),
        Target::Context => ("context", None, None),
        Target::SupersededSnapshots => ("superseded-snapshots", None, None),
    };
    let (target, stage) = (target.into(), "hiding".into());
    Erasure { operation, context, target, value, event, events, reason, principal, stage, ..Erasure::default() }
}

/// Returns an erasure with its progress.
pub(super) fn shown(state: &State, erasure: &erasure::Erasure) -> Erasure {
    let shown = Erasure { recorded: Some(time_text(erasure.recorded)), ..requested(&erasure.request) };
    let (storage, name) = (&state.storage, |node: &NodeId| state.name_of(*node));
    match erasure.stage {
        Stage::Hiding => {
            let behind = state.sessions.keys().filter(|node| storage.hidden.get(node) < Some(&erasure.index));
            Erasure { waits_for: behind.map(name).collect(), ..shown }
        }
        Stage::Examining(round) => {
            let chunks_left = storage.unexamined.values().filter(|first| **first <= round).count() as u64;
            Erasure { stage: "examining".into(), chunks_left, ..shown }
        }
        Stage::Rewriting(_) => {
            Erasure { stage: "rewriting".into(), waits_for: state.unswept(erasure).iter().map(name).collect(), ..shown }
        }
        Stage::Complete(at) => Erasure { stage: "complete".into(), completed: Some(time_text(at)), ..shown },
    }
}

fn invalid(message: &str) -> ApiError {
    ApiError::new(&codes::INVALID_CHANGE, message).hint("correct the request; `evener erase --help` describes it")
}
