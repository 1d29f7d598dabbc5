//! Runs the cycles of [`compaction`](evener_core::erasure::compaction): the leader drops stubs, writes a baseline and
//! compacts the log. Every node checks the baseline, and trims its index.

use std::{io, time::Duration};

use evener_core::{
    common::{ContextId, LogIndex, Position},
    erasure::{
        StorageChange,
        compaction::{BASELINE_END, BASELINE_PART, BaselineLocation, CompactionChange, Floor, Floors, SEALING, Step},
    },
    state::State,
};
use evener_store::{
    events::process::live::{STEP_EVENTS_MAX, first_cause},
    index::Index,
    recovery::verify::hash,
    state::baseline::{Baseline, PART_BYTES},
};

use super::object_repair_task::replace_lost;
use crate::{
    blocking,
    cluster::{Cluster, storage::Duty},
};

/// A baseline waits for this part of the shortest retention period. So far back a restore can always go.
const CYCLES_PER_PERIOD: u32 = 2;
/// The time after its last request in which a backup is assumed to run still.
const BACKUP_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let leading = async {
        loop {
            node.rest(Duty::Compact, lead(&node).await).await;
        }
    };
    let checking = async {
        loop {
            node.rest(Duty::CheckBaseline, check_baseline(&node).await).await;
        }
    };
    let trimming = async {
        loop {
            node.rest(Duty::Trim, trim(&node).await).await;
        }
    };
    tokio::join!(leading, checking, trimming);
}

/// Takes the next step.
async fn lead(node: &Cluster) -> io::Result<()> {
    let (step, leads) = (node.with_state(|state, _| state.safeguards.compaction.step), node.leads_storage());
    // A baseline has this build's format, which the members of an earlier release could not read.
    let writes = leads && node.state().level >= node.config.level;
    match step {
        Step::Idle if writes => {
            // Between two cycles, the baseline covers exactly the events that the index has dropped.
            let replaced = Box::pin(replace_lost(node)).await;
            match next_floors(node).await? {
                floors if floors.is_empty() => replaced,
                floors => replaced.and(write_baseline(node, floors).await),
            }
        }
        Step::Writing(_) if writes => {
            // Each attempt ends a chunk, so none is made while it would fail again.
            write_index(node).await?;
            write_baseline(node, Floors::new()).await
        }
        Step::Written(baseline, _) if leads && is_due(node, baseline) => {
            compact(node, baseline).await;
            Ok(())
        }
        Step::Idle | Step::Writing(_) | Step::Written(..) => Ok(()),
    }
}

/// Returns the floors that can rise.
async fn next_floors(node: &Cluster) -> io::Result<Floors> {
    let (erased, last) = node.with_state(|State { safeguards, storage, .. }, last| {
        (Vec::from_iter(safeguards.compaction.contexts.iter().map(|id| (*id, storage.rules.none_before(*id)))), last)
    });
    let (mut floors, mut failure) = (Floors::new(), None);
    for (context, before) in erased {
        // The index follows the state.
        node.applied_state.view.wait_applied(last).await;
        let index = node.applied_state.index.clone();
        let floor = blocking::run(move || floor_before(&index, context, before)).await?;
        let Some(floor) = floor.filter(|floor| node.state().may_drop(context, floor)) else { continue };
        match Box::pin(prepare_floor(node, context, floor)).await {
            Ok(floor) => floors.extend(floor.map(|floor| (context, floor))),
            Err(error) => failure = Some(error),
        }
    }
    failure.filter(|_| floors.is_empty()).map_or(Ok(floors), Err)
}

/// Returns how far a context can rise towards a floor, after renewing what is still needed below it.
async fn prepare_floor(node: &Cluster, context: ContextId, floor: Floor) -> io::Result<Option<Floor>> {
    let Some(floor) = keep_causes(node, context, floor).await? else { return Ok(None) };
    Ok(node.renew_for_floor(context, floor.position).await.map_err(io::Error::other)?.then_some(floor))
}

/// Lowers a floor to the first event for which a process manager has a readable record. An erasure finds records only
/// through the stubs of their causes.
async fn keep_causes(node: &Cluster, context: ContextId, floor: Floor) -> io::Result<Option<Floor>> {
    let live = node.state().processes.get(&context).filter(|live| !live.managers.is_empty()).cloned();
    let Some(live) = live else { return Ok(Some(floor)) };
    for from in (node.events.first(context).0..floor.position.0).step_by(STEP_EVENTS_MAX) {
        let step = Position(from)..floor.position.min(Position(from + STEP_EVENTS_MAX as u64));
        let (events, live, cause_id) = (node.events.clone(), live.clone(), node.config.storage.cause_id);
        let cause = blocking::run(move || {
            first_cause(&events, context, &live, (step, floor.position), cause_id).map_err(io::Error::other)
        });
        if let Some(entry) = cause.await? {
            let index = node.applied_state.index.clone();
            return blocking::run(move || floor_before(&index, context, entry)).await;
        }
    }
    Ok(Some(floor))
}

/// Returns the floor that drops the events before an entry, if there are any.
fn floor_before(index: &Index, context: ContextId, entry: LogIndex) -> io::Result<Option<Floor>> {
    let Some(first) = index.location(context, index.first(context))?.filter(|first| first.index < entry) else {
        return Ok(None);
    };
    let position = index.partition(context, |event| event.index < entry)?;
    let last = index.location(context, Position(position.0.saturating_sub(1)))?;
    Ok(last.map(|last| Floor { position, first_entry: first.index, last_entry: last.index, recorded: last.recorded }))
}

/// Raises floors, and writes the baseline. If a proposal fails, the next attempt begins another baseline.
async fn write_baseline(node: &Cluster, floors: Floors) -> io::Result<()> {
    let mut next = node.applied_state.view.next_baseline();
    let at = node.propose_in(SEALING, CompactionChange::Drop(floors)).await.ok();
    let Some(mut baseline) = next.try_recv().ok().filter(|baseline| Some(baseline.at) == at) else { return Ok(()) };
    let Baseline { at, term, .. } = baseline;
    let propose =
        async |context, change| node.consensus.status().term == term && node.propose_in(context, change).await.is_ok();
    let (quotes, mut baseline) = blocking::run(move || Ok((baseline.take_quotes(), baseline))).await?;
    for change in quotes {
        if !propose(BASELINE_PART, change).await {
            return Ok(());
        }
    }
    write_index(node).await?;
    let index = node.applied_state.index.clone();
    let encode = move || {
        baseline.revisions = index.revisions_at_floors()?;
        baseline.encode()
    };
    let bytes = node.applied_state.background.run(encode).await?;
    for part in bytes.chunks(PART_BYTES) {
        if !propose(BASELINE_PART, CompactionChange::Part(at, part.to_vec())).await {
            return Ok(());
        }
        node.pace(part.len() as u64).await;
    }
    propose(BASELINE_END, CompactionChange::Written(at, hash(&bytes))).await;
    Ok(())
}

/// Returns whether a baseline is old enough, and the members are ready. One that has missed the last cycle is not
/// waited for again.
fn is_due(node: &Cluster, baseline: BaselineLocation) -> bool {
    // Measured ages count across restarts, and no jump of a clock raises them.
    let known_for = node.clock.ages.lock().of(baseline.end);
    let state = node.state();
    let Some(cycle) = state.compaction_period().map(|period| period / CYCLES_PER_PERIOD) else { return false };
    let age = state.safeguards.retention.ages.of(baseline.end).max(known_for);
    let (compaction, wait) = (&state.safeguards.compaction, node.config.storage.compaction_wait);
    let is_awaited = |member| compaction.ready.get(member).is_none_or(|at| *at == compaction.compacted.baseline.at);
    age >= cycle
        && compaction.ready.get(&node.me()) == Some(&baseline.at)
        && (!state.members.keys().any(is_awaited) || (age >= cycle + wait && known_for >= wait))
}

async fn compact(node: &Cluster, baseline: BaselineLocation) {
    let affected = node.state().safeguards.compaction.affected(baseline);
    let mut chunks = node.journal.chunks();
    chunks.retain(|chunk| affected.iter().any(|entries| entries.start <= chunk.last && chunk.first < entries.end));
    let change = CompactionChange::Compact(baseline.at, chunks.iter().map(|chunk| chunk.first).collect());
    node.report(StorageChange::Compaction(change)).await;
}

/// Reads a new baseline from this node's own files, and reports that.
async fn check_baseline(node: &Cluster) -> io::Result<()> {
    let due = node.with_state(|State { safeguards, .. }, _| {
        let Step::Written(baseline, _) = safeguards.compaction.step else { return None };
        (safeguards.compaction.ready.get(&node.me()) != Some(&baseline.at)).then_some(baseline)
    });
    let Some(BaselineLocation { at, end }) = due.filter(|_| node.is_current()) else { return Ok(()) };
    let has_backup = node.backup_before_baseline.lock().is_some_and(|last| last.elapsed() < BACKUP_PAUSE_MAX);
    if has_backup || node.journal.chunks().iter().any(|chunk| chunk.first <= end && chunk.hash.is_none()) {
        return Ok(());
    }
    let journal = node.journal.clone();
    let baseline = node.applied_state.background.run(move || Ok(journal.baseline(at..at.next())?.map(drop))).await?;
    baseline.ok_or_else(|| io::Error::other(format!("the baseline of entry {at} is incomplete")))?;
    node.report(StorageChange::Compaction(CompactionChange::Ready(node.me(), at))).await;
    Ok(())
}

/// Writes the index up to the latest step to files, so that it can be trimmed, and a start need not read a baseline.
async fn write_index(node: &Cluster) -> io::Result<()> {
    let last = node.with_state(|State { safeguards, .. }, _| {
        safeguards.compaction.dropped_at.max(safeguards.compaction.compacted.baseline.end)
    });
    let applied = &node.applied_state;
    if last == LogIndex(0) || applied.index.written_next() > last {
        return Ok(());
    }
    applied.view.wait_applied(last).await;
    applied.index.end_part(last.next());
    applied.renew_checkpoints(true).await
}

async fn trim(node: &Cluster) -> io::Result<()> {
    write_index(node).await?;
    let (applied, index) = (&node.applied_state, node.applied_state.index.clone());
    if !index.needs_trim() {
        return Ok(());
    }
    if index.file_count() == 1 {
        let last = node.applied().borrow().index;
        index.end_part(last.next());
        if index.written_next() <= last {
            applied.renew_checkpoints(true).await?;
        }
    }
    applied.background.run(move || index.trim()).await
}
