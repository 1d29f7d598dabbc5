//! Erases events, and reports how far erasures have come.

mod audit;
mod losses;
mod needs;
mod repetition;

use std::time::Duration;

use evener_api::internal::Answer;
use evener_cluster::{SearchPhase, Selector};
use evener_core::{
    command::{Invalid, RefusalReason},
    common::{ContextId, FeatureLevel, LogIndex, NodeId, Position},
    erasure::{self, Stage, StorageChange, Target, requests::Mark},
    events::{conceal::concealed, context},
    state::State,
};
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

pub use self::audit::audit_erasures;
use crate::{
    api::{Erase, Erasure},
    codes,
    engine::local::{ANSWER_WAIT, Engine, peers},
    error::ApiError,
    model::reset::time,
    text::describe::time_text,
};

/// How long a request waits until all active nodes hide the events. After that, its client repeats it.
const HIDING_WAIT: Duration = Duration::from_secs(8);

/// How long a request of a burst waits for its turn.
const TURN_WAIT: Duration = Duration::from_secs(5);

/// The polling interval while it waits.
const POLL: Duration = Duration::from_millis(25);

impl Answer<Erase> for Engine {
    async fn answer(&self, request: &Erase) -> Result<Erasure, ApiError> {
        let (id, selected) = (request.operation.unwrap_or_else(Uuid::new_v4), selection(request)?);
        if request.reason.as_ref().is_none_or(|reason| reason.trim().is_empty()) && !request.dry_run {
            return Err(invalid("an erasure needs a `reason`"));
        }
        self.cluster().barrier().await.map_err(|error| self.api_error(error))?;
        let turn = timeout(TURN_WAIT, self.erasure_turns().acquire()).await.map_err(|_| {
            let why = "this node is preparing too many other erasures (erasures_preparing_max)";
            ApiError::new(&codes::OVERLOADED, why).retry_after(Duration::from_secs(1))
        })?;
        let id = repetition::operation(self, id, request, &selected).await?;
        if self.known_erasure(id).await?.is_none() {
            let result = match self.prepare(id, request, &selected.1).await {
                Ok(erase) if request.dry_run => {
                    let losses = losses::of(self, &erase).await?;
                    let trial = requested(&erase);
                    // Nothing is erased yet, and the operator has to recognize the tag.
                    let (stage, value) = ("dry-run".into(), request.tag.clone().or_else(|| trial.value.clone()));
                    return Ok(Erasure { stage, value, losses, ..trial });
                }
                // The state refuses a plan only for earlier attempts that it has applied after the preparation.
                _ if self.known_erasure(id).await?.is_some() => Ok(()),
                Ok(erase) => {
                    let change = StorageChange::Erase(erase);
                    self.cluster().change_storage(change).await.map_err(|error| self.api_error(error))
                }
                Err(error) => Err(error),
            };
            result.map_err(|error| if error.is(&codes::OUTDATED) { overtaken() } else { error })?;
        }
        drop(turn);
        let is_hidden = timeout(HIDING_WAIT, self.until_hidden(id)).await.is_ok();
        // It is recorded, so it is not refused if it gets no turn.
        let is_listed = self.cluster().state().storage.erasure(id).is_some();
        let _turn = if is_listed { None } else { timeout(TURN_WAIT, self.erasure_turns().acquire()).await.ok() };
        let known = self.known_erasure(id).await?.unwrap_or_default();
        if known.request().is_none_or(|known| selection(&known).map(as_listed) != Ok(as_listed(selected.clone()))) {
            return Err(ApiError::new(&codes::OTHER_CHANGE, format!("the operation {id} has erased other events")));
        }
        if !is_hidden {
            let why = format!("the erasure {id} is recorded, but not all nodes hide the events and their copies yet");
            let hint = "repeat the request with this id as `operation`; `evener erasures` shows what it waits for";
            return Err(ApiError::new(&codes::OUTCOME_UNKNOWN, why).hint(hint));
        }
        repetition::check_complete(self, request, &selected).await.map(|()| known)
    }
}

impl Engine {
    /// Waits briefly until the cluster has a feature level, without which an `older` member would go wrong.
    pub(in crate::engine) async fn wait_for_level(&self, level: FeatureLevel, older: &str) -> Result<(), ApiError> {
        // The level rises a moment after the last member is upgraded.
        let upgraded = async {
            while self.cluster().state().level < level {
                sleep(POLL).await;
            }
        };
        timeout(ANSWER_WAIT, upgraded).await.map_err(|_| {
            let why = format!("a member runs an older version, which {older}: upgrade all members first");
            ApiError::new(&codes::REFUSED_BY_CLUSTER, why).hint("`evener cluster status` shows each member's version")
        })
    }

    async fn prepare(&self, id: Uuid, request: &Erase, selector: &Selector) -> Result<erasure::Erase, ApiError> {
        let wrong = || invalid("`as_of` must be the unchanged value of a dry run or of an earlier erasure");
        let as_of = request.as_of.as_deref().map(|text| Mark::parse(text).ok_or_else(wrong)).transpose()?;
        let name = request.context.as_deref().unwrap_or("default");
        let context = self.check_context(name)?;
        let prepared = match self.moved_event(request, context).await? {
            Some((at, id)) => {
                self.cluster().prepare_timer_erasure(name, at, id).await.transpose().ok_or_else(|| moved(at, id))?
            }
            None => self.cluster().prepare_erasure_as_of(name, selector.clone(), as_of).await,
        };
        let prepared = prepared.map_err(|error| self.api_error(error))?;
        if prepared.target.unbounded() == Target::Context {
            self.check_unused_by_applications(name, context).await?;
        }
        needs::check(self, &prepared).await?;
        let (principal, reason) = (request.principal.clone(), request.reason.clone().unwrap_or_default());
        Ok(erasure::Erase { id, principal, reason, ..prepared })
    }

    async fn check_unused_by_applications(&self, name: &str, context: ContextId) -> Result<(), ApiError> {
        let user = crate::engine::applications::readers(self).await.into_iter().find(|(_, own, _)| *own == context);
        let Some((processor, ..)) = user else { return Ok(()) };
        let error = ApiError::from(RefusalReason::Invalid(Invalid::ContextInUse { name: name.into(), processor }));
        Err(error.hint("stop its application, then remove it with `evener processor delete`"))
    }

    /// Returns the id of a context, if it exists.
    pub(in crate::engine) fn check_context(&self, name: &str) -> Result<ContextId, ApiError> {
        let id = Some(context::of(name)).filter(|id| self.cluster().state().contexts.contains_key(id));
        id.ok_or_else(|| ApiError::new(&codes::UNKNOWN_CONTEXT, format!("there is no context {name}")))
    }

    /// Returns the position and the id of the event of an earlier erasure, if it is not there any more.
    async fn moved_event(&self, request: &Erase, context: ContextId) -> Result<Option<(Position, Uuid)>, ApiError> {
        let (Some(position), Some(id)) = (request.position, request.event) else { return Ok(None) };
        let found = self.search_events(SearchPhase::Start, move |events| events.get(context, Position(position)));
        Ok(found.await?.is_none_or(|stored| stored.event.id != id).then_some((Position(position), id)))
    }

    /// Returns the erasure with this id. One that the state no longer lists is complete, and has its audit event.
    async fn known_erasure(&self, id: Uuid) -> Result<Option<Erasure>, ApiError> {
        let listed = |state: &State, last| (state.storage.erasure(id).map(|known| shown(state, known)), last);
        let (listed, last) = self.cluster().with_state(listed);
        if listed.is_some() {
            return Ok(listed);
        }
        // The index follows the state.
        self.until_applied(self.cluster().me(), last).await;
        audit::find(self, id).await
    }

    /// Waits until all nodes with a session have applied the entries that hide the copies of an erasure's events.
    async fn until_hidden(&self, id: Uuid) {
        let Some(index) = self.cluster().state().storage.erasure(id).map(|known| known.index) else { return };
        let entry = loop {
            // Thousands of requests may poll. The erasures of one entry have the same stage.
            let stage = self.cluster().with_state(|State { storage, .. }, _| {
                storage.erasures.binary_search_by_key(&index, |it| it.index).ok().map(|at| storage.erasures[at].stage)
            });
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

fn selection(request: &Erase) -> Result<(ContextId, Selector), ApiError> {
    let selectors = [
        request.stream.clone().map(|stream| match &request.keep_snapshot {
            Some(name) => Selector::BeforeSnapshot(stream, name.clone()),
            None => Selector::Stream(stream),
        }),
        request.tag.clone().map(Selector::Tag),
        request.position.map(Position).map(Selector::Position),
        request.before.as_deref().map(time).transpose()?.map(Selector::Before),
        request.superseded_snapshots.then_some(Selector::SupersededSnapshots),
        request.delete_context.then_some(Selector::Context),
    ];
    let mut given = selectors.into_iter().flatten();
    match (given.next(), given.next()) {
        _ if request.event.is_some() && request.position.is_none() => Err(invalid("`event` needs `position`")),
        _ if request.keep_snapshot.is_some() && request.stream.is_none() => {
            Err(invalid("`keep_snapshot` needs `stream`"))
        }
        (Some(selector), None) => Ok((request.context.as_deref().map_or(ContextId::DEFAULT, context::of), selector)),
        _ => Err(invalid(
            "an erasure needs exactly one of `stream`, `tag`, `position`, `before`, `superseded_snapshots` and \
             `delete_context`",
        )),
    }
}

/// Returns a selection as the list of erasures has it.
fn as_listed((context, selector): (ContextId, Selector)) -> (ContextId, Selector) {
    (context, if let Selector::Tag(tag) = &selector { Selector::Tag(concealed(tag).into()) } else { selector })
}

/// Returns an erasure as it was requested, in its first stage.
fn requested(request: &erasure::Erase) -> Erasure {
    let (plan, unbounded) = (request.target.plan(), request.target.unbounded());
    let (mut event, mut keep_snapshot) = (None, None);
    let (target, value) = match (plan.map(|plan| &plan.selector), unbounded) {
        // Earlier versions refuse to repeat this target. They would take `stream` for the whole stream.
        (Some(Selector::BeforeSnapshot(stream, name)), _) => {
            keep_snapshot = Some(name.clone());
            ("before-snapshot", Some(stream.clone()))
        }
        (Some(Selector::Context), _) | (_, Target::Context) => ("context", None),
        (_, Target::Stream(stream)) => ("stream", Some(stream)),
        (_, Target::Tag(tag)) => ("tag", Some(concealed(&tag).into())),
        (_, Target::Event(position, id)) => {
            event = Some(id);
            ("position", Some(position.to_string()))
        }
        (_, Target::Before(time, _)) => ("before", Some(time_text(time))),
        (_, Target::Expired(_)) => ("retention", None),
        (_, Target::SupersededSnapshots) => ("superseded-snapshots", None),
        (_, Target::Planned(_) | Target::Repeated(..)) => unreachable!("an unbounded target has no plan"),
    };
    Erasure {
        operation: request.id,
        context: request.context.clone(),
        target: target.into(),
        value,
        event,
        keep_snapshot,
        as_of: plan.map(|plan| plan.mark.to_string()),
        events: request.events,
        spared: plan.map_or(0, |plan| plan.spared),
        context_kept: plan.is_some_and(|plan| plan.selector == Selector::Context && !plan.deletes),
        reason: request.reason.clone(),
        principal: request.principal.clone(),
        stage: "hiding".into(),
        ..Erasure::default()
    }
}

/// Returns an erasure with its progress.
pub(in crate::engine) fn shown(state: &State, erasure: &erasure::Erasure) -> Erasure {
    let shown = Erasure { recorded: Some(time_text(erasure.recorded)), ..requested(&erasure.request) };
    let (storage, name) = (&state.storage, |node: &NodeId| state.name_of(*node));
    match erasure.stage {
        Stage::Hiding => {
            let behind = state.sessions.keys().filter(|node| storage.hidden.get(node) < Some(&erasure.index));
            Erasure { waits_for: behind.map(name).collect(), ..shown }
        }
        Stage::Examining(round) => {
            let chunks_left = storage.awaited_by(round).count() as u64;
            Erasure { stage: "examining".into(), chunks_left, ..shown }
        }
        Stage::Rewriting(_) => {
            Erasure { stage: "rewriting".into(), waits_for: state.unswept(erasure).iter().map(name).collect(), ..shown }
        }
        Stage::Complete(at) => Erasure { stage: "complete".into(), completed: Some(time_text(at)), ..shown },
    }
}

fn moved(position: Position, id: Uuid) -> ApiError {
    ApiError::new(&codes::HISTORY_CHANGED, format!("the event {id} is not stored, at position {position} or elsewhere"))
        .hint("nothing was erased; repeat the request if you import the event")
}

fn overtaken() -> ApiError {
    let why = "other erasures or changes of the context have overtaken this request; nothing was erased by it";
    ApiError::new(&codes::OVERLOADED, why).retry_after(POLL)
}

fn invalid(message: &str) -> ApiError {
    ApiError::new(&codes::INVALID_CHANGE, message).hint("correct the request; `evener erase --help` describes it")
}
