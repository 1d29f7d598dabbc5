//! Carries out the [`quarantine`]: notes the calls of an embedded handler, and makes a suspect wait for its turn.

use std::sync::Arc;

use evener_core::{
    common::{Position, ProcessorId},
    delivery::{
        evidence::InLog,
        quarantine::{self, Crashes, Next},
    },
    processor::blame::Precaution,
    segment_worker::Fault,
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

/// Decides how the next events go to the handler of a processor.
pub(crate) fn plan(services: &Arc<NodeServices>, id: ProcessorId, next: &Next<'_>) -> Plan {
    let crashes = || {
        let evidence = services.evidence(id);
        let evidence = evidence.lock();
        let (is_unproven, is_ejected) = (!evidence.has_succeeded(), evidence.is_ejected_for_crashes(services.now()));
        Crashes { is_unproven, is_ejected, has_deciding: services.notes.has_deciding() }
    };
    let (me, time) = (services.me(), services.log_time());
    let planned = services.look(|state, _| {
        Some(quarantine::plan(InLog { state, processor: state.processors.get(&id)?, me, time }, next, crashes))
    });
    let all = |admission| Plan::Call(usize::MAX, Position(u64::MAX), admission);
    match planned.unwrap_or(quarantine::Plan::Usual) {
        quarantine::Plan::Usual => all(Admission::default()),
        quarantine::Plan::Shared { is_alone } => {
            let turn = is_alone.then(|| take_turn(services.turn(id), services.clone()));
            let wait = turn.map(|turn| turn.map(|held| Box::new(held) as _).boxed());
            all(Admission { wait, is_alone, can_isolate: true })
        }
        quarantine::Plan::Embedded(count, call, Precaution::None) => Plan::Call(count, call.last, Admission::default()),
        quarantine::Plan::Embedded(count, call, precaution) => {
            let session = services.session().borrow().unwrap_or_default();
            let note = services.notes.clone().note((id, session), call, precaution);
            let wait = Some(note.map(|note| Box::new(note) as _).boxed());
            Plan::Call(
                count,
                call.last,
                Admission { wait, is_alone: precaution != Precaution::Noted, can_isolate: false },
            )
        }
        quarantine::Plan::Refuse(kind, cause, after) => {
            Plan::Refuse(Fault { cause, kind, after, random: services.random() })
        }
    }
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
