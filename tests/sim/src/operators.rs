//! Operators: during the faults they pause, resume, edit, throttle, scale and reset processors, release, claim, split,
//! merge and move segments, retry events that are set aside, and promote the versions of a permanent processor in turn.
//! They also drain nodes, and undrain them.
//! Changes that give up events are made to a temporary processor with two versions, which they delete at the end.

use std::time::Duration;

use evener_cluster::{Cluster, Error};
use evener_core::{
    command::{Change, Command, DeadLetterChange, Operate, Outcome, Preview, Selection, WorkerChange},
    common::{FeatureLevel, NodeId, Position, SegmentId},
    processor::{
        DefinitionEdit, Processor,
        replay::ResetTo,
        scale::Scale,
        version::{Promote, split},
    },
    state::State,
};
use tokio::time::sleep;

use super::{client::RunContext, handlers, machine::Process, sim_cluster::poll, sim_rng::SimRng};
use crate::oracle::{History, Progress, Reset};

/// Events before a processor's lowest token that a reset replays, at most.
const REPLAY_EVENTS_MAX: u64 = 20;

/// Makes random changes until the run stops, then resumes all processors and deletes the temporary one.
pub async fn run(context: RunContext, mut rng: SimRng) {
    let draining = drain_nodes(&context, rng.derive("drains"));
    tokio::join!(biased; change_processors(&context, &mut rng), draining);
}

/// Waits for the upgrade of the cluster, and makes the processors automatic that were created before it.
pub(super) async fn switch_to_automatic(context: RunContext, mut rng: SimRng) {
    let of_node = |process: Process| {
        process.cluster.with_state(|state, _| {
            let unscaled = state.processors.values().filter(|it| it.scale.is_none());
            (state.level >= FeatureLevel::SAFE_DEFAULTS).then(|| Vec::from_iter(unscaled.map(|it| state.address(it))))
        })
    };
    let names = || context.machines.iter().filter_map(|it| it.process()).find_map(of_node);
    let names = context.stop.run_until_cancelled(poll(Duration::from_millis(100), names)).await;
    for name in names.unwrap_or_default() {
        propose(&context, &mut rng, Change::Scale(name, Some(Scale::AUTOMATIC)), u64::MAX).await;
    }
}

/// Drains one node after the other for a while, until the run stops.
async fn drain_nodes(context: &RunContext, mut rng: SimRng) {
    loop {
        let pause = rng.time(Duration::from_secs(1), Duration::from_secs(8));
        if context.stop.run_until_cancelled(sleep(pause)).await.is_none() {
            return;
        }
        let Some(process) = rng.pick(&context.machines).process() else { continue };
        let members = Vec::from_iter(process.cluster.state().members.keys().copied());
        if members.is_empty() {
            continue;
        }
        let (node, time) = (rng.pick(&members), rng.time(Duration::ZERO, Duration::from_secs(4)));
        // Both need an outcome, or the drain could take effect after the undrain.
        propose(context, &mut rng, Change::Drain(node, true), u64::MAX).await;
        context.stop.run_until_cancelled(sleep(time)).await;
        propose(context, &mut rng, Change::Drain(node, false), u64::MAX).await;
    }
}

async fn change_processors(context: &RunContext, rng: &mut SimRng) {
    let second = Change::Create(Box::new(handlers::definition(handlers::VERSIONS[1])));
    propose(context, rng, second, u64::MAX).await;
    while !context.stop.is_cancelled() {
        let pause = rng.time(Duration::from_millis(200), Duration::from_secs(1));
        sleep(pause).await;
        operate(context, rng).await;
    }
    // No pause and no limit on the rate remains: the run waits until all events are handled.
    for name in handlers::PROCESSOR_NAMES {
        propose(context, rng, Change::Pause(address(name), false), u64::MAX).await;
        propose(context, rng, Change::Throttle(address(name), None), u64::MAX).await;
    }
    // The version in place is deleted last.
    for name in ["brief@2", "brief@1", "brief@2", "brief"] {
        propose(context, rng, Change::Delete(name.into()), u64::MAX).await;
    }
}

/// Returns the position before which a processor has handled all events.
pub(super) fn handled_until(processor: &Processor) -> Position {
    let dead_letters = processor.set_aside.values().map(|set_aside| set_aside.first().position);
    dead_letters.chain(processor.pending_from()).min().unwrap_or_default()
}

/// Returns the name that means this version, whichever is in place.
fn address(name: &str) -> String {
    let (base, version) = split(name);
    format!("{base}@{version}")
}

/// Makes one random change, based on the state of a random node.
async fn operate(context: &RunContext, rng: &mut SimRng) {
    let Some(process) = rng.pick(&context.machines).process() else { return };
    let name = rng.pick(&handlers::PROCESSOR_NAMES);
    operate_by(context, rng, &process, name, |_| true).await;
}

/// Makes one random change to a processor that has a single version, unless a random node does not know it yet.
pub(super) async fn operate_on_existing(context: &RunContext, rng: &mut SimRng, name: &str, resets: bool) {
    let Some(process) = rng.pick(&context.machines).process() else { return };
    let wanted = |change: &Change| match change {
        Change::Create(_) | Change::Promote(..) => false,
        Change::Reset(..) => resets,
        _ => true,
    };
    operate_by(context, rng, &process, name, wanted).await;
}

/// Draws a change of a processor from the state of a process, and makes it if it is `wanted`.
async fn operate_by(
    context: &RunContext,
    rng: &mut SimRng,
    process: &Process,
    name: &str,
    wanted: impl Fn(&Change) -> bool,
) {
    let change = {
        let (state, mut history) = (process.cluster.state(), context.history.lock());
        record_progress(&state, &mut history);
        // A node that has missed a reset has later tokens: a reset to those would skip events.
        let resets = history.resets_of(name).count() as u64;
        if state.defined(name).is_some_and(|processor| processor.generation.0 < resets) {
            return;
        }
        change(rng, name, &state, context.is_automatic)
    };
    if !wanted(&change) {
        return;
    }
    let Change::Reset(_, ResetTo::At(from), _) = change else {
        propose(context, rng, change, 1).await;
        return;
    };
    // The oracle has to know whether a reset took effect.
    if let Some(Outcome::Changed(_)) = propose(context, rng, change, u64::MAX).await {
        context.history.lock().resets.push(Reset { processor: name.into(), from });
    }
}

fn record_progress(state: &State, history: &mut History) {
    for definition in handlers::definitions() {
        let next = state.processor(&definition.name).map(handled_until).unwrap_or_default();
        history.progress.push(Progress { processor: definition.name, next, epoch: state.issued.epoch });
    }
}

/// Returns the promotion of the permanent version that is not in place.
fn promotion(state: &State) -> Change {
    let name = handlers::VERSIONS[0];
    let is_first = state.processor(name).is_some_and(|present| present.definition.name == name);
    Change::Promote(name.into(), Promote { version: Some(if is_first { 2 } else { 1 }), ..Promote::default() })
}

fn change(rng: &mut SimRng, name: &str, state: &State, is_automatic: bool) -> Change {
    let nodes: Vec<NodeId> = state.sessions.keys().copied().collect();
    let Some(processor) = state.defined(name).filter(|_| !nodes.is_empty()) else {
        return Change::Create(Box::new(handlers::definition(name)));
    };
    let segments: Vec<SegmentId> = processor.segments.keys().copied().collect();
    let (name_owned, segment, low) = (address(name), rng.pick(&segments), processor.pending_from().unwrap_or_default());
    match rng.between(1, 19) {
        1 => Change::Pause(name_owned, true),
        2 => Change::Pause(name_owned, false),
        3 => Change::Release(name_owned, segment),
        4 => Change::Claim(name_owned, segment, rng.pick(&nodes)),
        5 => Change::Split(name_owned, None),
        6 => Change::Merge(name_owned, None),
        7 => Change::Move(name_owned, segment, rng.pick(&nodes)),
        // Back only, and not far: what a reset skips is never handled, and a replay must end before the run does.
        8 | 15 | 16 => {
            let back = rng.between(0, REPLAY_EVENTS_MAX);
            Change::Reset(name_owned, ResetTo::At(Position(low.0.saturating_sub(back))), Some("{}".into()))
        }
        9 => Change::Throttle(name_owned, rng.pick(&[None, Some(20), Some(500)])),
        10 => Change::Scale(
            name_owned,
            rng.pick(&[None, Some(Scale { min: 2, max: 8 }), Some(Scale { min: 9, max: 20 })]),
        ),
        // Every event succeeds at its fourth attempt.
        11 => {
            let (first_ms, attempts) = (Some(rng.pick(&[50, 200])), Some(rng.pick(&[5, 10])));
            Change::Edit(name_owned, DefinitionEdit { first_ms, attempts, ..DefinitionEdit::default() })
        }
        12 if name.starts_with(handlers::TEMPORARY) => {
            let version = rng.pick(&[None, Some(1), Some(2)]);
            Change::Promote(handlers::TEMPORARY.into(), Promote { version, force: true, leave_letters: true })
        }
        // A split, a merge or bounds have ended that.
        13 | 14 if is_automatic && !processor.is_automatic() => Change::Scale(name_owned, Some(Scale::AUTOMATIC)),
        17..=19 => promotion(state),
        // Skipped and dropped events are never handled, so only the temporary processor, which no oracle checks, may
        // have any.
        _ if name.starts_with(handlers::TEMPORARY) => {
            let change = rng.pick(&[DeadLetterChange::Retry, DeadLetterChange::Skip, DeadLetterChange::Drop]);
            Change::DeadLetters(name_owned, Selection::All, change)
        }
        _ => Change::DeadLetters(name_owned, Selection::All, DeadLetterChange::Retry),
    }
}

/// Proposes an operation once. A processor that it creates `is_automatic`, if the feature level allows that.
///
/// # Errors
///
/// The outcome is unknown.
pub async fn submit(node: &Cluster, operate: Operate, is_automatic: bool) -> Result<Outcome, Error> {
    let is_automatic = is_automatic && node.state().level >= FeatureLevel::SAFE_DEFAULTS;
    let processor = match &operate.change {
        Change::Create(definition) if is_automatic => definition.name.clone(),
        _ => return node.propose(Command::Operate(operate)).await,
    };
    let automatic = WorkerChange::Automatic { operation: operate.operation, processor };
    let (_, mut outcomes) = node.propose_all(&[Command::Operate(operate), Command::Workers(automatic)]).await?;
    Ok(outcomes.swap_remove(0))
}

/// Proposes a change until there is an outcome, `attempts_max` times at most. Every attempt has the same operation id,
/// so that the change is applied once.
pub(super) async fn propose(
    context: &RunContext,
    rng: &mut SimRng,
    change: Change,
    attempts_max: u64,
) -> Option<Outcome> {
    let operate = Operate { operation: rng.uuid(), principal: None, reason: None, change };
    // Half of the changes of dead letters confirm a dry run, on a node that may be behind.
    let is_confirmed =
        matches!(operate.change, Change::DeadLetters(..)) && operate.operation.as_u128().is_multiple_of(2);
    let mut as_of = None;
    for _ in 0..attempts_max {
        let Some(process) = rng.pick(&context.machines).process() else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        if is_confirmed && process.cluster.state().level >= FeatureLevel::SAFE_DEFAULTS {
            as_of = as_of.or_else(|| process.cluster.state().mark(&operate.change));
        }
        let proposed = async {
            if as_of.is_none() {
                return submit(&process.cluster, operate.clone(), context.is_automatic).await;
            }
            process.cluster.propose(Command::Previewed(operate.clone(), Preview { as_of, skipped: 0 })).await
        };
        if let Some(Ok(outcome)) = process.killed.run_until_cancelled(proposed).await {
            context.trace.record(format_args!("a person asked for {:?}: {outcome:?}", operate.change));
            return Some(outcome);
        }
        sleep(Duration::from_millis(50)).await;
    }
    None
}
