//! The balancer: while this node is the leader, it continuously reconciles the claims with the plan.

use std::{sync::Arc, time::Duration};

use evener_core::{
    balance::{MOVES_MAX, Settling, plan},
    command::{Assign, Command},
};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::OwnedSemaphorePermit;

use super::support::{status_row::StatusRow, task::Tasks, timer::Timer, watch::watch_as_leader};
use crate::delivery::NodeServices;

/// The delay before planning again after a failed proposal.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// See the [module](self).
pub(super) struct Balancer;

/// The messages of the balancer.
pub(crate) enum Message {
    /// The state or the leader may have changed. The permit is the sender's credit.
    Refresh(Option<OwnedSemaphorePermit>),
    /// The result of the proposed plan.
    Proposed(Result<(), String>),
}

/// The state of the running balancer.
pub(crate) struct State {
    services: Arc<NodeServices>,
    proposing: bool,
    tasks: Tasks,
    timer: Timer,
    settling: Settling,
    row: StatusRow,
}

impl Actor for Balancer {
    type Msg = Message;
    type State = State;
    type Arguments = Arc<NodeServices>;

    async fn pre_start(&self, me: ActorRef<Message>, services: Arc<NodeServices>) -> Result<State, ActorProcessingErr> {
        let row = StatusRow::new(&services.board, "balancer", "balancer", Some("node"), services.wall());
        let mut tasks = Tasks::new(me.get_cell());
        tasks.spawn(watch_as_leader(services.clone(), me.clone(), |permit| Message::Refresh(Some(permit))));
        let node = services.clone();
        tasks.spawn(async move {
            while me.cast(Message::Refresh(None)).is_ok() {
                node.replan.notified().await;
            }
        });
        Ok(State { services, proposing: false, tasks, timer: Timer::default(), settling: Settling::default(), row })
    }

    async fn handle(
        &self,
        me: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let mut error = None;
        match message {
            Message::Refresh(_credit) => {}
            Message::Proposed(result) => {
                state.proposing = false;
                error = result.err();
            }
        }
        if error.is_some() {
            state.wake(&me, RETRY_DELAY);
        } else if !state.proposing && state.services.leads() {
            state.balance(&me);
        }
        let phase = match state.services.leads() {
            false => "idle: another node is the leader",
            true if state.proposing => "moving",
            true if state.services.cluster().places_by_load() => "even by load, since a node was behind",
            true => "even",
        };
        state.row.set_phase(state.services.wall(), phase, 0, error);
        Ok(())
    }
}

impl State {
    fn balance(&mut self, me: &ActorRef<Message>) {
        let now = self.services.log_time();
        let (generation, view, settling) = self.services.look(|state, _| {
            let settling = self.settling.observe(state, self.services.now());
            (state.generation, self.services.cluster().balance_view(state, now), settling)
        });
        // Not under the lock of the state, which would stop everything that applies entries.
        let mut moves = plan(&view);
        moves.retain(|it| !settling.contains_key(&it.processor));
        moves.truncate(MOVES_MAX);
        // The plan may change when a cooldown ends.
        let cooldown = view.next_cooldown_end().map(|until| until.since(now));
        if let Some(wait) = settling.into_values().chain(cooldown).min() {
            self.wake(me, wait + Duration::from_millis(1));
        }
        if moves.is_empty() {
            return;
        }
        self.proposing = true;
        let (services, me) = (self.services.clone(), me.clone());
        self.tasks.spawn(async move {
            let result = services.propose(Command::Assign(Assign { generation, moves })).await;
            let _ = me.cast(Message::Proposed(result.map(drop).map_err(|error| error.message)));
        });
    }

    fn wake(&mut self, me: &ActorRef<Message>, wait: Duration) {
        let (now, me) = (self.services.now(), me.clone());
        self.timer.wake_at(now, now.after(wait), move || {
            let _ = me.cast(Message::Refresh(None));
        });
    }
}
