//! How a segment worker passes events to a handler that they may end: with a note, alone, or not at all. The rules are
//! those of [`evener_core::processor::blame`].

use std::{sync::Arc, time::Duration};

use evener_core::{
    common::{Position, ProcessorId},
    processor::{
        Handler, OnError, Processor,
        blame::{Call, Precaution},
        dead_letter::SequenceKey,
    },
    segment::Segment,
    segment_worker::{Fault, FaultKind, TRY_DEAD_LETTERS_MAX},
    state::State,
};
use futures::FutureExt;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};

use super::{NodeServices, handling::Admission};

/// The most events of a worker's first run that is noted. All of them become suspects if the process ends, and later
/// runs grow only if the handler is fast.
pub(crate) const FIRST_NOTED_MAX: usize = 16;

/// The turn of this node at the workers or the webhook of one processor, which other nodes use too.
#[derive(Default)]
pub(crate) struct Turn {
    /// How many calls wait for the turn or have it, and whether the log has given it to this node.
    pub state: watch::Sender<(usize, bool)>,
    calls: Arc<Mutex<()>>,
}

/// One call's wish for a turn, until it is dropped.
struct Wish(Arc<Turn>, Arc<NodeServices>, Option<OwnedMutexGuard<()>>);

/// What is done with the next events of a run or a try.
pub(crate) enum Plan {
    /// So many of them go to the handler, up to this position, once they are admitted.
    Call(usize, Position, Admission),
    /// The first one has this fault without a call.
    Refuse(Fault),
}

/// The events of a run, or the sequence of a try.
pub(crate) struct Next<'e> {
    /// The position of the first event, and its attempt.
    pub first: (Position, u32),
    /// The hashes that the call covers.
    pub part: Segment,
    /// Lists the events, with their hashes.
    pub events: &'e dyn Fn(&Processor) -> Vec<(u64, Position)>,
    /// The most events if the call is noted.
    pub noted_max: usize,
    pub is_try: bool,
}

/// Decides how the next events go to the handler of a processor.
pub(crate) fn plan(services: &Arc<NodeServices>, id: ProcessorId, next: &Next<'_>) -> Plan {
    let usual = |admission| Plan::Call(usize::MAX, Position(u64::MAX), admission);
    let now = next.is_try.then(|| services.log_time());
    let looked = services.look(|state: &State, _| {
        let processor = state.processors.get(&id)?;
        let is_embedded = processor.definition.handler == Handler::Embedded;
        let suspects = state.troubles.get(&id).filter(|_| is_embedded).map(|it| &it.suspects);
        let (has_succeeded, is_ejected) = suspects.map_or((true, false), |_| {
            let (evidence, me) = (services.evidence(id), services.me());
            let evidence = evidence.lock();
            (evidence.has_succeeded(), evidence.is_ejected_for_crashes() && state.has_sound_node_beside(me, processor))
        });
        let notes_all = !has_succeeded || (is_embedded && services.notes.has_deciding());
        let events = if suspects.is_some() || notes_all { (next.events)(processor) } else { Vec::new() };
        let precaution = match suspects.map(|it| it.precaution(processor, events.iter().copied(), now)) {
            _ if is_ejected => Some((1, Precaution::Elsewhere)),
            Some((count, Precaution::None)) if notes_all => Some((count, Precaution::Noted)),
            None if notes_all => Some((usize::MAX, Precaution::Noted)),
            precaution => precaution,
        };
        // Each retry by `--exec` has a program of its own.
        let is_shared = !matches!(processor.definition.handler, Handler::Embedded | Handler::Exec(_));
        let attempts = is_shared.then_some(processor.definition.backoff.attempts);
        Some((precaution, events, processor.definition.on_error, attempts))
    });
    let Some((precaution, events, on_error, attempts)) = looked else { return usual(Admission::default()) };
    let (position, attempt) = next.first;
    if let Some(attempts) = attempts.filter(|_| attempt > 1 || next.is_try)
        && services.evidence(id).lock().runs_alone(services.now(), position, attempt, attempts)
    {
        let turn = take_turn(services.turn(id), services.clone());
        return usual(Admission { wait: Some(turn.map(|held| Box::new(held) as _).boxed()), is_alone: true });
    }
    let Some((count, precaution)) = precaution.filter(|_| !events.is_empty()) else {
        return usual(Admission::default());
    };
    let refuse = |kind, cause| Plan::Refuse(Fault { cause, kind, after: None, random: services.random() });
    let (count, is_alone) = match precaution {
        Precaution::None if count >= events.len() && !next.is_try => return usual(Admission::default()),
        Precaution::None => return Plan::Call(count, events[count.min(events.len()) - 1].1, Admission::default()),
        Precaution::Elsewhere => return refuse(FaultKind::Unable, "every call ends the process of this node".into()),
        Precaution::Skipped => return refuse(FaultKind::Skip, "an operator has skipped it while it hung".into()),
        Precaution::Refused(crashes) => {
            let cause = format!("the process has ended at least {crashes} times while its handler had this event");
            return refuse(if on_error == OnError::Stop { FaultKind::Retry } else { FaultKind::SetAside }, cause);
        }
        Precaution::Noted => (count.min(next.noted_max).min(events.len()), false),
        Precaution::Alone => (1, true),
        Precaution::Deciding(quiet_time) => match postponed(services, id, quiet_time) {
            // A dead letter keeps its attempts.
            Some(fault) if next.is_try => return Plan::Refuse(Fault { kind: FaultKind::Unable, ..fault }),
            Some(fault) => return Plan::Refuse(fault),
            None => (1, true),
        },
    };
    let ((hash, first), (_, last)) = (events[0], events[count - 1]);
    let call = Call { part: if count == 1 { Segment::of_hash(hash) } else { next.part }, first, last };
    let session = services.session().borrow().unwrap_or_default();
    let note = services.notes.clone().note((id, session), call, precaution);
    Plan::Call(count, last, Admission { wait: Some(note.map(|note| Box::new(note) as _).boxed()), is_alone })
}

/// Returns the fault with which an event waits for its deciding call, if a session has ended too recently.
fn postponed(services: &NodeServices, id: ProcessorId, quiet_time: Duration) -> Option<Fault> {
    let now = services.log_time();
    let delay = services.look(|state, _| Some(state.troubles.get(&id)?.suspects.delay(quiet_time, now)))?;
    let cause = format!(
        "the process has ended repeatedly while its handler had this event; it runs again once no node has ended for \
         {quiet_time:?}"
    );
    (!delay.is_zero()).then(|| Fault { cause, kind: FaultKind::Doubted, after: Some(delay), random: services.random() })
}

/// Lists the dead letters that one try of a sequence may reach.
pub(crate) fn dead_letters(processor: &Processor, sequence: &SequenceKey, from: Position) -> Vec<(u64, Position)> {
    let later = processor.set_aside.get(sequence).into_iter().flat_map(|it| it.dead_letters.iter_from(from.next()));
    let (positions, hash) = ([from].into_iter().chain(later.map(|dead_letter| dead_letter.position)), sequence.hash());
    positions.take(TRY_DEAD_LETTERS_MAX).map(|position| (hash, position)).collect()
}

/// Waits until no other suspect is in the workers of a processor.
async fn take_turn(turn: Arc<Turn>, services: Arc<NodeServices>) -> Wish {
    turn.state.send_modify(|(calls, _)| *calls += 1);
    services.concluded.notify_one();
    let mut wish = Wish(turn.clone(), services, None);
    wish.2 = Some(turn.calls.clone().lock_owned().await);
    // The sender is in `turn`.
    let _ = turn.state.subscribe().wait_for(|(_, is_given)| *is_given).await;
    wish
}

impl Drop for Wish {
    fn drop(&mut self) {
        self.0.state.send_modify(|(calls, _)| *calls -= 1);
        self.1.concluded.notify_one();
    }
}
