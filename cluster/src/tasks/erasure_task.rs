//! The first stage of erasures: nodes acknowledge them, and the leader finds their copies and begins a round. The
//! leader also erases what has expired.

use std::{io, time::Duration};

use evener_core::{
    erasure::{Erase, Stage, StorageChange, Target},
    id::{ContextId, LogIndex},
    state::State,
};
use evener_store::eraser::Survey;
use tokio::time::{sleep, timeout};

use crate::{
    cluster::{Cluster, storage::Duty},
    unique_id::{IdPurpose, unique_id},
};

/// The time for failures and snapshots that are on their way into the log, before a node acknowledges an erasure.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// How long a new round waits for the chunk that is being examined, whose result it would make outdated.
const EXAMINATION_WAIT: Duration = Duration::from_secs(3);

/// The keys or letters in one command.
const ITEMS_MAX: usize = 8_192;

/// Expired events are erased this many times per retention period, but at least this often.
const EXPIRIES_PER_PERIOD: u32 = 10;
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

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
    let expiring = async {
        loop {
            node.rest(Duty::Expire, expire(&node).await).await;
        }
    };
    tokio::join!(acknowledging, surveying, expiring);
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

async fn expire(node: &Cluster) -> io::Result<()> {
    let periods = node.state().storage.retention.clone();
    for (context, ms) in periods {
        let period = Duration::from_millis(ms);
        if !node.leads() || !node.is_current() || !is_expiry_due(node, context, period) {
            continue;
        }
        let changed = node.state().generation;
        let expiry = node.expiry(context, period).await?;
        let (end, before) = expiry.erasable;
        // A period or a processor may have changed on a newer leader.
        if end <= expiry.erased || node.barrier().await.is_err() {
            continue;
        }
        let request = node.with_state(|state, last| {
            (state.generation == changed && state.storage.retention.get(&context) == Some(&ms)).then(|| Erase {
                id: unique_id(node.config.random_id, IdPurpose::Expiry, last.0),
                context: state.context_name(context),
                target: Target::Expired(before),
                events: end.0 - expiry.erased.0,
                principal: None,
                reason: "the retention period has ended".into(),
            })
        });
        if let Some(request) = request {
            node.report(StorageChange::Erase(request)).await;
        }
    }
    Ok(())
}

/// Returns whether the previous expiry of a context is long enough ago, and its chunks are examined.
fn is_expiry_due(node: &Cluster, context: ContextId, period: Duration) -> bool {
    let (now, interval) = (node.log_time(), (period / EXPIRIES_PER_PERIOD).min(EXPIRY_INTERVAL_MAX));
    let state = node.state();
    let name = state.context_name(context);
    let mut expiries = state.storage.erasures.iter().filter(|it| matches!(it.request.target, Target::Expired(_)));
    expiries.rfind(|it| it.request.context == name).is_none_or(|previous| {
        now.since(previous.recorded) >= interval && matches!(previous.stage, Stage::Rewriting(_) | Stage::Complete(_))
    })
}
