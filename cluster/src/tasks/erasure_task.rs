//! The first stage of erasures: nodes acknowledge them, and the leader finds their copies and begins a round.

use std::{io, time::Duration};

use evener_core::{
    common::{ContextId, LogIndex},
    erasure::{ChunkCopies, Stage, Storage, StorageChange, loss::LossChange},
    events::{Event, append::Request},
    state::State,
};
use evener_store::eraser::{Managers, Survey, may_concern};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Cluster, objects::ITEMS_MAX, storage::Duty},
    error::{Class, ErrorReason},
};

/// The time for failures and snapshots that are on their way into the log, before a node acknowledges an erasure.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// How long a round waits for the other active nodes, once a majority has acknowledged its erasures.
const MINORITY_WAIT: Duration = Duration::from_secs(3);

/// The processes that are ended together.
const ENDS_TOGETHER: usize = 256;

/// What has to enter the log before a round.
#[derive(Default)]
struct Preparation {
    /// The ends of the processes that lose all their records.
    ends: Vec<(ContextId, Event)>,
    /// The changes that begin the round.
    changes: Vec<StorageChange>,
}

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let acknowledging = async {
        loop {
            acknowledge(&node).await;
            node.rest(Duty::Acknowledge, Ok(())).await;
        }
    };
    let surveying = async {
        let (mut by_most, mut checked) = (None, LogIndex(0));
        loop {
            let begun = begin_round(&node, acknowledged(&node, &mut by_most)).await;
            node.rest(Duty::Survey, begun.and(release_unaffected(&node, &mut checked).await)).await;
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
    // The first erasure may wait for a damaged object, so the later ones need a time of their own.
    by_most.take_if(|_| overdue.is_some() && !state.safeguards.ownership.damaged.is_empty());
    state.hidden_by_all().max(overdue.map_or(LogIndex(0), |(entry, _)| entry))
}

async fn begin_round(node: &Cluster, through: LogIndex) -> io::Result<()> {
    let Some(Preparation { ends, mut changes }) = survey(node, through).await? else { return Ok(()) };
    // Ends first, so that no handler gets a state with erased records.
    if !ends.is_empty() {
        end_processes(node, ends).await?;
        changes = survey(node, through).await?.unwrap_or_default().changes;
    }
    let is_forget = |change: &StorageChange| matches!(change, StorageChange::Forget(_));
    if changes.iter().any(is_forget) {
        // Until the state forgets a cause, it may be reported once more.
        changes.retain(is_forget);
        if !report_all(node, changes).await {
            return Ok(());
        }
        sleep(SETTLE_TIME).await;
        changes = survey(node, through).await?.unwrap_or_default().changes;
    }
    report_all(node, changes).await;
    Ok(())
}

/// Appends the ends of processes. If the cluster refuses appends, the erasure must continue: it may free the disks.
async fn end_processes(node: &Cluster, ends: Vec<(ContextId, Event)>) -> io::Result<()> {
    let request =
        |(context, end): (_, Event)| Request { context, request: end.id, events: vec![end], ..Request::default() };
    for batch in Vec::from_iter(ends.into_iter().map(request)).chunks(ENDS_TOGETHER) {
        let answers = node.together(join_all(batch.iter().map(|request| node.append(request)))).await;
        for error in answers.into_iter().filter_map(Result::err) {
            let is_passing = matches!(error.class, Class::Unknown | Class::Overloaded)
                || error.reason == Some(ErrorReason::NoLeader);
            if is_passing && node.check_disk().is_ok() {
                return Err(io::Error::other(error));
            }
            tracing::warn!(%error, "failed to end an erased process; its next event becomes a dead letter");
        }
    }
    Ok(())
}

/// Returns what begins the round of the erasures up to an entry; `None` if none is due.
async fn survey(node: &Cluster, through: LogIndex) -> io::Result<Option<Preparation>> {
    let leads = node.leads_storage();
    let due = node.with_state(|state, as_of| {
        let is_due = leads && state.storage.hiding().any(|erasure| erasure.index <= through);
        let released =
            || Vec::from_iter(state.releasing(through).map(|(context, live)| (context, live.released.clone())));
        is_due.then(|| (state.storage.clone(), state.chunk_copies(), state.events_with_copies(), released(), as_of))
    });
    let Some((mut storage, copies, copied, released, as_of)) = due else { return Ok(None) };
    let managers = managers(node);
    // The index follows the state.
    node.applied_state.view.wait_applied(as_of).await;
    let (events, previous) = (node.events.clone(), storage.round);
    let may_overtake = has_losses(node);
    let survey = crate::blocking::run(move || {
        let of = |storage: &Storage| {
            Survey::of(&events, (storage, &managers), copies.clone(), copied.clone(), (through, as_of))
        };
        let (mut survey, only) = match of(&storage) {
            Err(error) if may_overtake => {
                let entries = keep_possible(&mut storage, through, |alone| of(alone).is_ok());
                (if entries.is_empty() { Err(error) } else { of(&storage) }?, Some(entries))
            }
            all => (all?, None),
        };
        for (context, streams) in released {
            let to = storage.rules.all_before(context);
            streams
                .iter()
                .try_for_each(|(stream, from)| survey.add_released(&events, context, stream, &(*from..to)))?;
        }
        Ok((survey, only))
    });
    let (survey, only) = survey.await?;
    // Dead letters first: a new key takes effect at once, and a sweep may then blank the causes of what it selects.
    let dead_letters =
        survey.dead_letters.chunks(ITEMS_MAX).map(|dead_letters| StorageChange::Forget(dead_letters.to_vec()));
    let keys = survey.keys.chunks(ITEMS_MAX).map(|keys| StorageChange::EraseCopies(keys.to_vec(), as_of.next()));
    let chunks = survey.chunks.into_iter().collect();
    let begin = match only {
        Some(erasures) => StorageChange::Loss(LossChange::BeginRound { previous, erasures, as_of, chunks }),
        None => StorageChange::BeginRound { previous, through, as_of, chunks },
    };
    Ok(Some(Preparation { changes: dead_letters.chain(keys).chain([begin]).collect(), ends: survey.ends }))
}

fn managers(node: &Cluster) -> Managers {
    Managers::of(&node.state(), node.config.storage.cause_id)
}

/// Returns whether erasures may wait for an operator, so that others have to overtake them.
fn has_losses(node: &Cluster) -> bool {
    !node.state().safeguards.ownership.damaged.is_empty()
}

/// Keeps only those erasures up to an entry whose copies can be found now, and returns their entries.
fn keep_possible(storage: &mut Storage, through: LogIndex, is_possible: impl Fn(&Storage) -> bool) -> Vec<LogIndex> {
    let (due, mut kept) = (Vec::from_iter(storage.hiding().filter(|it| it.index <= through).cloned()), Vec::new());
    for of_entry in due.chunk_by(|one, next| one.index == next.index) {
        storage.erasures = of_entry.to_vec();
        if is_possible(storage) {
            kept.append(&mut storage.erasures);
        }
    }
    storage.erasures = kept;
    storage.erasures.iter().map(|erasure| erasure.index).collect()
}

/// Lets the erasures continue that take nothing in the chunks which their rounds wait for. `checked` is the value of
/// [`Storage::sweep_due`] for which that is done.
async fn release_unaffected(node: &Cluster, checked: &mut LogIndex) -> io::Result<()> {
    if !node.leads_storage() || !has_losses(node) || node.state().storage.sweep_due == *checked {
        return Ok(());
    }
    let (storage, copies, last) =
        node.with_state(|state, last| (state.storage.clone(), state.safeguards.ownership.copies.clone(), last));
    // The index follows the state.
    node.applied_state.view.wait_applied(last).await;
    let (events, due, managers) = (node.events.clone(), storage.sweep_due, managers(node));
    let changes = crate::blocking::run(move || {
        let (mut changes, none) = (Vec::new(), ChunkCopies::default());
        'erasures: for erasure in &storage.erasures {
            let Stage::Examining(round) = erasure.stage else { continue };
            if managers.may_lose_records(&erasure.request) {
                continue;
            }
            for chunk in storage.awaited_by(round) {
                let known =
                    copies.get(&chunk).or_else(|| storage.record(chunk).filter(|it| !it.has_copies).and(Some(&none)));
                if known.map_or(Ok(true), |copies| may_concern(&events, erasure, chunk, copies))? {
                    continue 'erasures;
                }
            }
            changes.push(StorageChange::Loss(LossChange::Unaffected(
                erasure.request.id,
                storage.awaited_by(round).collect(),
            )));
        }
        Ok(changes)
    });
    if report_all(node, changes.await?).await {
        *checked = due;
    }
    Ok(())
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
