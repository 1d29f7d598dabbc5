//! The leader erases what has expired.

use std::{io, time::Duration};

use evener_core::{
    common::{ContextId, LogIndex},
    erasure::{Erase, Stage, StorageChange, Target, live::LiveChange, retention::RetentionChange},
};
use evener_store::events::process::live::search;

use super::age_task;
use crate::{
    blocking,
    cluster::{Cluster, storage::Duty},
    unique_id::{IdPurpose, unique_id},
};

/// Expired events are erased this many times per retention period, but at least this often.
const EXPIRIES_PER_PERIOD: u32 = 10;
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let expiring = async {
        loop {
            // The node that began a reset may have failed.
            if node.leads() && node.state().safeguards.retention.resetting.is_some() {
                node.report(StorageChange::Retention(RetentionChange::EndTimeReset)).await;
            }
            node.rest(Duty::Expire, expire(&node).await).await;
        }
    };
    tokio::join!(age_task::run(node.clone()), expiring);
}

/// A failure in one context does not hold up the others.
async fn expire(node: &Cluster) -> io::Result<()> {
    let (periods, mut result) = (node.state().storage.retention.clone(), Ok(()));
    for (context, ms) in periods {
        let is_held = node.state().safeguards.retention.held.contains(&context);
        if !is_held && node.leads_storage() && is_expiry_due(node, context, Duration::from_millis(ms)) {
            result = result.and(expire_context(node, context, ms).await);
        }
    }
    result
}

async fn expire_context(node: &Cluster, context: ContextId, ms: u64) -> io::Result<()> {
    let (changed, erased) = node.with_state(|state, _| (state.generation, state.storage.rules.all_before(context)));
    let expiry = node.expiry(context, Duration::from_millis(ms)).await?;
    let (end, before) = expiry.erasable;
    let before = if end > expiry.erased || expiry.has_records { before } else { erased };
    let searched = spare_processes(node, context, Duration::from_millis(ms), (erased, before)).await?;
    let has_released = node.state().processes.get(&context).is_some_and(|live| !live.released.is_empty());
    // A period or a processor may have changed on a newer leader.
    if (searched <= erased && !has_released) || node.barrier().await.is_err() {
        return Ok(());
    }
    let events = node.events.clone();
    let end = if searched < before { blocking::run(move || events.position_at(context, searched)).await? } else { end };
    let request = node.with_state(|state, last| {
        (state.generation == changed && state.storage.retention.get(&context) == Some(&ms)).then(|| Erase {
            id: unique_id(node.config.random_id, IdPurpose::Expiry, last.0),
            context: state.context_name(context),
            target: Target::Expired(searched),
            events: end.0.saturating_sub(expiry.erased.0),
            principal: None,
            reason: "the retention period has ended".into(),
        })
    });
    if let Some(request) = request {
        node.report(StorageChange::Erase(request)).await;
    }
    Ok(())
}

/// Spares the live processes in a range of entries, and releases ended ones. Returns how far the entries may expire.
async fn spare_processes(
    node: &Cluster,
    context: ContextId,
    period: Duration,
    (from, mut to): (LogIndex, LogIndex),
) -> io::Result<LogIndex> {
    loop {
        let (live, has_room) =
            node.with_state(|state, _| (state.processes.get(&context).cloned(), state.can_spare_more()));
        let Some(live) = live.filter(|live| !live.managers.is_empty()) else { return Ok(to) };
        if !has_room {
            to = to.min(live.searched.entries.max(from));
        }
        let is_old = |entry| {
            let own = node.clock.ages.lock().of(entry);
            own.max(node.state().safeguards.retention.ages.of(entry)) > period
        };
        let forgotten = live.managers.iter().filter(|(_, deleted)| deleted.is_some_and(is_old));
        let (forgotten, events) = (forgotten.map(|(name, _)| name.clone()).collect(), node.events.clone());
        let is_needed = to > live.searched.entries.max(from);
        let step = blocking::run(move || search(&events, context, &live, from..to).map_err(io::Error::other));
        let (mut found, is_last) = step.await?;
        found.forgotten = forgotten;
        let is_news = is_needed || !is_last || !found.streams.is_empty() || !found.forgotten.is_empty();
        if is_news && !node.report(StorageChange::Live(LiveChange::Found(context, found))).await {
            return Ok(from);
        }
        if is_last {
            return Ok(to);
        }
    }
}

/// Returns whether the previous expiry of a context is long enough ago, and its local chunks are examined. Archived
/// ones may have to wait for the bucket or an operator.
fn is_expiry_due(node: &Cluster, context: ContextId, period: Duration) -> bool {
    let (now, interval) = (node.log_time(), (period / EXPIRIES_PER_PERIOD).min(EXPIRY_INTERVAL_MAX));
    let state = node.state();
    let name = state.context_name(context);
    let mut expiries = state.storage.erasures.iter().filter(|it| matches!(it.request.target, Target::Expired(_)));
    expiries.rfind(|it| it.request.context == name).is_none_or(|previous| {
        // The log's time may have been reset since.
        let apart = now.since(previous.recorded).max(previous.recorded.since(now));
        let is_examined = match previous.stage {
            Stage::Hiding => false,
            Stage::Examining(round) => state
                .storage
                .unexamined
                .iter()
                .all(|(chunk, first)| *first > round || state.storage.object(*chunk).is_some()),
            Stage::Rewriting(_) | Stage::Complete(_) => true,
        };
        apart >= interval && is_examined
    })
}
