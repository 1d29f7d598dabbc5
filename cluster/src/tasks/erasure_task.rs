//! The first stage of erasures: nodes acknowledge them, and the leader finds their copies and begins a round.

use std::{io, time::Duration};

use evener_core::{erasure::StorageChange, id::LogIndex, state::State};
use evener_store::eraser::Survey;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, storage::Duty};

/// The time for failures and snapshots that are on their way into the log, before a node acknowledges an erasure.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// How long a new round waits for the chunk that is being examined, whose result it would make outdated.
const EXAMINATION_WAIT: Duration = Duration::from_secs(3);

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
        loop {
            node.rest(Duty::Survey, begin_round(&node).await).await;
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

async fn begin_round(node: &Cluster) -> io::Result<()> {
    let through = node.state().hidden_by_all();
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
    let _between_chunks = timeout(EXAMINATION_WAIT, node.storage.examining.write()).await;
    report_all(node, changes).await;
    Ok(())
}

/// Returns the changes that begin the round of the erasures up to an entry; `None` if none is due.
async fn survey(node: &Cluster, through: LogIndex) -> io::Result<Option<Vec<StorageChange>>> {
    let leads = node.leads() && node.is_current();
    let due = node.with_state(|state, as_of| {
        let is_due = leads && state.storage.hiding().any(|erasure| erasure.index <= through);
        is_due.then(|| (state.storage.clone(), state.events_with_copies(), as_of))
    });
    let Some((storage, copied, as_of)) = due else { return Ok(None) };
    // The index follows the state.
    node.applied_state.view.wait_applied(as_of).await;
    let (events, previous) = (node.events.clone(), storage.round);
    let survey = crate::blocking::run(move || Survey::of(&events, &storage, copied, (through, as_of))).await?;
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
