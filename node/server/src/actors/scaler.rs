//! The scaler: while this node is the leader, it splits and merges the segments of processors that an operator lets it
//! scale. The rules are in [`scale`](evener_core::processor::scale).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_core::{
    claim::Motion,
    command::{Change, Command, Operate, Outcome},
    common::{ContextId, Position, ProcessorId},
    processor::{
        Processor, SegmentRecord,
        scale::{CHECK_EVERY, Observation, Scale, Scaler as Machine, Scaling},
    },
    state::State as Replicated,
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::OwnedSemaphorePermit;

use super::support::{status_row::StatusRow, task::Tasks, timer::Timer, watch::watch_as_leader};
use crate::delivery::NodeServices;

/// See the [module](self).
pub(super) struct Scaler;

/// The messages of the scaler.
pub(crate) enum Message {
    /// The processors or the leader may have changed. The permit is the sender's credit.
    Refresh(OwnedSemaphorePermit),
    /// It is time to check the processors.
    Check,
}

/// The state of the running scaler.
pub(crate) struct State {
    services: Arc<NodeServices>,
    machines: BTreeMap<ProcessorId, Machine>,
    _watch: Tasks,
    timer: Timer,
    row: StatusRow,
}

/// A processor that is scaled.
struct Scaled {
    id: ProcessorId,
    name: String,
    scale: Scale,
    seen: Observation,
    /// Its first event that waits, if any.
    waiting: Option<(ContextId, Position)>,
}

impl Actor for Scaler {
    type Msg = Message;
    type State = State;
    type Arguments = Arc<NodeServices>;

    async fn pre_start(&self, me: ActorRef<Message>, services: Arc<NodeServices>) -> Result<State, ActorProcessingErr> {
        let row = StatusRow::new(&services.board, "scaler", "scaler", Some("node"), services.wall());
        let mut tasks = Tasks::new(me.get_cell());
        tasks.spawn(watch_as_leader(services.clone(), me, Message::Refresh));
        Ok(State { services, machines: BTreeMap::new(), _watch: tasks, timer: Timer::default(), row })
    }

    async fn handle(
        &self,
        me: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let is_due = match message {
            Message::Refresh(_credit) => false,
            Message::Check => true,
        };
        let scaled = if state.services.leads() { state.scaled() } else { Vec::new() };
        state.machines.retain(|id, _| scaled.iter().any(|scaled| scaled.id == *id));
        if !scaled.is_empty() {
            // Without such processors nothing is checked, and no timer runs.
            let now = state.services.now();
            let me = me.clone();
            state.timer.wake_at(now, now.after(CHECK_EVERY), move || {
                let _ = me.cast(Message::Check);
            });
        }
        let phase = match scaled.len() {
            _ if !state.services.leads() => "idle: another node is the leader",
            0 => "idle: no processor is scaled",
            _ => "checking",
        };
        if is_due {
            for scaled in scaled {
                state.check(scaled).await;
            }
        }
        state.row.set_phase(state.services.wall(), phase, 0, None);
        Ok(())
    }
}

impl State {
    /// Returns the processors that are scaled, without the ages of their oldest events.
    fn scaled(&self) -> Vec<Scaled> {
        self.services.look(|state, _| {
            let scaled = |processor: &Processor| Some(scaled(state, processor, processor.bounds()?));
            state.processors.values().filter_map(scaled).collect()
        })
    }

    /// Checks one processor, and splits or merges its segments if that is due.
    async fn check(&mut self, scaled: Scaled) {
        let Scaled { id, name, scale, mut seen, waiting } = scaled;
        if let Some((context, position)) = waiting {
            // An event that cannot be read now is checked again later.
            let Ok(event) = self.services.event(context, position).await else { return };
            seen.oldest = Some(self.services.log_time().since(event.recorded));
        }
        let step = self.machines.entry(id).or_default().step(self.services.now(), scale, seen);
        let (what, count): (fn(String) -> Change, u32) = match step {
            None => return,
            Some(Scaling::Split(count)) => (|name| Change::Split(name, None), count),
            Some(Scaling::Merge(count)) => (|name| Change::Merge(name, None), count),
        };
        let age = seen.oldest.unwrap_or(Duration::ZERO);
        let segments = seen.segments;
        tracing::info!(processor = %name, segments, ?step, oldest_event = ?age, "scaling a processor");
        let why = match seen.segments {
            had if !(scale.min..=scale.max).contains(&had) => {
                format!("it had {had} segments, and may have {} to {}", scale.min, scale.max)
            }
            _ if matches!(step, Some(Scaling::Merge(_))) => "it has kept up".to_owned(),
            _ => format!("its oldest waiting event is {} s old", age.as_secs()),
        };
        let reason = format!("scaled automatically: {why}");
        for _ in 0..count {
            let (operation, change) = (self.services.random_id(), what(name.clone()));
            let command =
                Command::Operate(Operate { operation, principal: None, reason: Some(reason.clone()), change });
            // Whatever is refused, or has an unknown outcome, is decided again at the next check.
            if !matches!(self.services.propose(command).await, Ok(Outcome::Changed(_))) {
                return;
            }
        }
    }
}

fn scaled(state: &Replicated, processor: &Processor, scale: Scale) -> Scaled {
    let is_unsettled = |record: &SegmentRecord| {
        record.reshape.is_some()
            || record.stalled.is_some()
            || record.claim.owner.is_none()
            || record.claim.motion != Motion::Stay
    };
    // More segments do not help if its rate is limited.
    let is_held = processor.paused || processor.rate.is_some() || processor.is_preparing();
    let seen = Observation {
        segments: u32::try_from(processor.segments.len()).unwrap_or(u32::MAX),
        is_unsettled: is_held || processor.segments.values().any(is_unsettled),
        oldest: None,
    };
    // Each component keeps a segment.
    let least = processor.definition.sequencing.components().count() as u32;
    let scale = Scale { min: scale.min.max(least), max: scale.max.max(least) };
    let waiting = processor.low().filter(|low| *low < state.readable_until(processor));
    Scaled {
        id: processor.id,
        name: processor.definition.name.clone(),
        scale,
        seen,
        waiting: waiting.map(|position| (processor.definition.context, position)),
    }
}
