//! The first stage of erasures: nodes acknowledge them, and the leader finds their copies and begins a round.

use std::{io, time::Duration};

use evener_core::{erasure::StorageChange, id::LogIndex, state::State};
use evener_store::eraser::Survey;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, storage::Duty};

/// The time for failures and snapshots that are on their way into the log, before a node acknowledges an erasure.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// How long a round waits for the other active nodes, once a majority has acknowledged its erasures.
const MINORITY_WAIT: Duration = Duration::from_secs(3);

/// The keys or letters in one command.
const ITEMS_MAX: usize = 8_192;

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let acknowledging = async {
        loop {
            acknowledge(&node).await;
            node.rest(Duty::Acknowledge, Ok(())).await;
        }
    };
    let surveying = async {
        let mut by_most = None;
        loop {
            node.rest(Duty::Survey, begin_round(&node, acknowledged(&node, &mut by_most)).await).await;
        }
    };
    tokio::join!(acknowledging, surveying);
}

async fn acknowledge(node: &Cluster) {
    let due = node.with_state(|State { storage, .. }, _| {
        storage.hiding().last().map(|erasure| erasure.index).filter(|due| storage.hidden.get(&node.me()) < Some(due))
    });
    if let Some(due) = due.filter(|_| node.is_current()) {
        sleep(SETTLE_TIME).await;
        node.report(StorageChange::Hidden(node.me(), due)).await;
    }
}

/// Returns the entry up to which erasures can get their round. `by_most` is what a majority hides, and since when.
fn acknowledged(node: &Cluster, by_most: &mut Option<(LogIndex, Instant)>) -> LogIndex {
    let state = node.state();
    let first = state.storage.hiding().next().map(|erasure| erasure.index);
    let waits = |(entry, _): &(LogIndex, Instant)| first.is_some_and(|first| first <= *entry);
    *by_most = by_most.filter(waits).or(Some((state.hidden_by_most(), Instant::now()))).filter(waits);
    let overdue = by_most.filter(|(_, since)| since.elapsed() >= MINORITY_WAIT);
    state.hidden_by_all().max(overdue.map_or(LogIndex(0), |(entry, _)| entry))
}

async fn begin_round(node: &Cluster, through: LogIndex) -> io::Result<()> {
    let Some(mut changes) = survey(node, through).await? else { return Ok(()) };
    let is_forget = |change: &StorageChange| matches!(change, StorageChange::Forget(_));
    if changes.iter().any(is_forget) {
        // Until the state forgets a cause, it may be reported once more.
        changes.retain(is_forget);
        if !report_all(node, changes).await {
            return Ok(());
        }
        sleep(SETTLE_TIME).await;
        changes = survey(node, through).await?.unwrap_or_default();
    }
    report_all(node, changes).await;
    Ok(())
}

/// Returns the changes that begin the round of the erasures up to an entry; `None` if none is due.
async fn survey(node: &Cluster, through: LogIndex) -> io::Result<Option<Vec<StorageChange>>> {
    let leads = node.leads_storage();
    let due = node.with_state(|state, as_of| {
        let is_due = leads && state.storage.hiding().any(|erasure| erasure.index <= through);
        let released =
            || Vec::from_iter(state.releasing(through).map(|(context, live)| (context, live.released.clone())));
        is_due.then(|| (state.storage.clone(), state.chunk_copies(), state.events_with_copies(), released(), as_of))
    });
    let Some((storage, copies, copied, released, as_of)) = due else { return Ok(None) };
    // The index follows the state.
    node.applied_state.view.wait_applied(as_of).await;
    let (events, previous) = (node.events.clone(), storage.round);
    let survey = crate::blocking::run(move || {
        let mut survey = Survey::of(&events, &storage, copies, copied, (through, as_of))?;
        for (context, streams) in released {
            let to = storage.rules.all_before(context);
            streams
                .iter()
                .try_for_each(|(stream, from)| survey.add_released(&events, context, stream, &(*from..to)))?;
        }
        Ok(survey)
    });
    let survey = survey.await?;
    // Letters first: a new key takes effect at once, and a sweep may then blank the causes of what it selects.
    let letters = survey.letters.chunks(ITEMS_MAX).map(|letters| StorageChange::Forget(letters.to_vec()));
    let keys = survey.keys.chunks(ITEMS_MAX).map(|keys| StorageChange::EraseCopies(keys.to_vec(), as_of.next()));
    let begin = StorageChange::BeginRound { previous, through, as_of, chunks: survey.chunks.into_iter().collect() };
    Ok(Some(letters.chain(keys).chain([begin]).collect()))
}

/// Proposes changes until one fails, and returns whether none did.
async fn report_all(node: &Cluster, changes: Vec<StorageChange>) -> bool {
    for change in changes {
        if !node.report(change).await {
            return false;
        }
    }
    true
}
