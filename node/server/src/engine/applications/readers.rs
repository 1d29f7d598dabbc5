//! Keeps applications' processors in the log, so that retention waits for them across restarts and changes of host.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evener_core::{
    common::{ContextId, Position},
    erasure::{
        StorageChange,
        retention::{READERS_MAX, Reader, RetentionChange},
    },
    events::context,
    state::State,
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use crate::{
    engine::{
        gateway::{ReportedProcessor, ReportedSegment, context_of},
        local::{Engine, WeakEngine},
    },
    error::ApiError,
};

/// How often the host compares the reports with the log.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often it records mere progress in contexts without a retention period.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// The readers in one command.
const CHANGES_MAX: usize = 64;

/// Records the processors that this node hosts, until it stops.
pub(super) async fn record(engine: WeakEngine, added: Arc<Notify>) {
    let mut progress_due = Instant::now();
    loop {
        let _ = timeout(POLL_INTERVAL, added.notified()).await;
        let Some(engine) = engine.upgrade().filter(|it| it.cluster().stopped().borrow().is_none()) else { return };
        let with_progress = Instant::now() >= progress_due;
        if with_progress {
            progress_due = Instant::now() + PROGRESS_INTERVAL;
        }
        let listed = engine.gateway().report().processors;
        let changes = changes(&engine.cluster().state(), &listed, with_progress);
        for changes in changes.chunks(CHANGES_MAX) {
            if let Err(error) = propose(&engine, changes.to_vec()).await {
                tracing::debug!(%error, "failed to record the processors of applications");
                break;
            }
        }
    }
}

/// Removes a processor from the log.
pub(super) async fn forget(engine: &Engine, id: String) -> Result<(), ApiError> {
    propose(engine, vec![(id, None)]).await
}

/// Returns the processors that only the log knows, each with one segment and no instance.
pub(super) fn absent(state: &State, listed: &[&ReportedProcessor]) -> Vec<ReportedProcessor> {
    let absent: Vec<_> = unlisted(state, listed).filter(|(id, it)| !is_replaced(state, listed, id, it)).collect();
    let mut namesakes = BTreeMap::<_, usize>::new();
    for id in listed.iter().map(|it| &it.id).chain(absent.iter().map(|(id, _)| *id)) {
        *namesakes.entry(plain_name(id)).or_default() += 1;
    }
    let processor = |(id, reader): &(&String, &Reader)| ReportedProcessor {
        name: if namesakes[plain_name(id)] == 1 { plain_name(id) } else { id.as_str() }.into(),
        id: (*id).clone(),
        is_absent: true,
        application: reader.application.clone(),
        segments: vec![ReportedSegment { token: reader.token.0, ..ReportedSegment::default() }],
        ..ReportedProcessor::default()
    };
    absent.iter().map(processor).collect()
}

/// Returns the lowest of a processor's `tokens`, one for each segment. For a segment that no instance has reported to
/// this host, the token in the log counts instead.
pub(super) fn lowest(state: &State, of: &ReportedProcessor, tokens: impl Iterator<Item = u64>) -> Position {
    let known = state.safeguards.retention.readers.get(&of.id).map(|it| it.token).unwrap_or_default();
    let tokens = of.segments.iter().zip(tokens).map(|(it, token)| if it.is_assumed { known } else { Position(token) });
    tokens.min().unwrap_or(known)
}

async fn propose(engine: &Engine, readers: Vec<(String, Option<Reader>)>) -> Result<(), ApiError> {
    let change = StorageChange::Retention(RetentionChange::Readers(readers));
    engine.cluster().change_storage(change).await.map_err(|error| engine.api_error(error))
}

/// Returns what the log lacks.
fn changes(state: &State, listed: &[ReportedProcessor], with_progress: bool) -> Vec<(String, Option<Reader>)> {
    let (readers, listed) = (&state.safeguards.retention.readers, &Vec::from_iter(listed));
    let changed = listed.iter().filter_map(|it| {
        let context = Some(context::of(&context_of(state, &it.name)?)).filter(|id| state.contexts.contains_key(id))?;
        let token = lowest(state, it, it.segments.iter().map(|segment| segment.token));
        let is_due = readers.get(&it.id).map_or(readers.len() < READERS_MAX, |known| {
            token < known.token || (token > known.token && (with_progress || expires(state, context)))
        });
        is_due.then(|| (it.id.clone(), Some(Reader { application: it.application.clone(), context, token })))
    });
    let replaced = unlisted(state, listed).filter(|(id, it)| is_replaced(state, listed, id, it));
    changed.chain(replaced.map(|(id, _)| (id.clone(), None))).collect()
}

fn unlisted<'s>(state: &'s State, listed: &[&ReportedProcessor]) -> impl Iterator<Item = (&'s String, &'s Reader)> {
    let ids: BTreeSet<_> = listed.iter().map(|it| &it.id).collect();
    state.safeguards.retention.readers.iter().filter(move |(id, _)| !ids.contains(id))
}

/// Returns whether the application has the processor with another token store now, as after each start with one in
/// memory. It may also be a second deployment, so only an operator decides this if events are at stake.
fn is_replaced(state: &State, listed: &[&ReportedProcessor], id: &str, reader: &Reader) -> bool {
    listed.iter().any(|it| it.application == reader.application && plain_name(&it.id) == plain_name(id))
        && !expires(state, reader.context)
}

fn expires(state: &State, own: ContextId) -> bool {
    state.storage.retention.keys().any(|context| state.has_events_of(own, *context))
}

/// Returns an id without the suffix for its token store.
fn plain_name(id: &str) -> &str {
    id.split_once('+').map_or(id, |(name, _)| name)
}
