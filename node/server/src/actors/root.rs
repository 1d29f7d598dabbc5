//! The root: supervises the balancer, the scaler, the progress sender, the announcer, the watcher of the state, and a
//! coordinator for each processor that this node can run, and restarts those that fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evener_core::{backoff::doubled, common::ProcessorId};
use futures::FutureExt;
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};
use tokio::sync::OwnedSemaphorePermit;

use super::{
    announcer,
    balancer::Balancer,
    coordinator::{self, CoordinatorActor},
    ended,
    progress_sender::{self, ProgressSender},
    scaler::Scaler,
    stop_children,
    support::{status_row::StatusRow, task::Task, watch::watch},
};
use crate::delivery::{NodeServices, runners::Runners};

/// The delay before a failed actor is restarted; it doubles up to the maximum.
const RESTART_DELAY: Duration = Duration::from_millis(200);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);

/// See the [module](self).
pub(super) struct Root;

/// The messages of the root.
pub(crate) enum Message {
    /// The state changed. The permit is the sender's credit.
    Refresh(OwnedSemaphorePermit),
    /// Restart this failed child.
    Restart(Child),
}

/// A child of the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Child {
    Balancer,
    Scaler,
    ProgressSender,
    Announcer,
    Watcher,
    Troubles,
    Loads,
    Coordinator(ProcessorId),
}

impl Child {
    const fn is_coordinator(self) -> bool {
        matches!(self, Self::Coordinator(_))
    }
}

/// The arguments of the root.
pub(super) struct Arguments {
    pub services: Arc<NodeServices>,
    pub runners: Arc<Runners>,
}

/// The state of the running root.
pub(crate) struct State {
    arguments: Arguments,
    children: BTreeMap<ActorId, (Child, ActorCell)>,
    /// The children that were asked to stop. A successor waits for their end, since it takes over their claims and
    /// their row on the status board.
    stopping: BTreeSet<ActorId>,
    /// The children that have failed, and wait for their restart.
    waiting: BTreeSet<Child>,
    /// How often each child has failed, and its last error.
    failures: BTreeMap<Child, (u64, Option<String>)>,
    progress_sender: Option<ActorRef<progress_sender::Message>>,
    row: StatusRow,
}

impl Actor for Root {
    type Msg = Message;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(&self, me: ActorRef<Message>, arguments: Arguments) -> Result<State, ActorProcessingErr> {
        let row = StatusRow::new(&arguments.services.board, "node", "node", None, arguments.services.wall());
        let (children, stopping, waiting, failures) = Default::default();
        let mut state = State { arguments, children, stopping, waiting, failures, progress_sender: None, row };
        let tasks = [Child::Announcer, Child::Watcher, Child::Troubles, Child::Loads];
        for child in tasks.into_iter().chain([Child::ProgressSender, Child::Balancer, Child::Scaler]) {
            state.spawn(&me, child).await?;
        }
        Ok(state)
    }

    async fn handle(
        &self,
        me: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Refresh(_credit) => state.refresh(&me).await,
            Message::Restart(child) => state.restart(&me, child).await,
        }
        state.row.set_phase(state.arguments.services.wall(), "running", 0, None);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<Message>,
        event: SupervisionEvent,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let Some((actor, error)) = ended(event) else { return Ok(()) };
        let Some((child, _)) = state.children.remove(&actor) else { return Ok(()) };
        if state.stopping.remove(&actor) {
            state.refresh(&me).await;
        } else {
            state.on_failure(&me, child, error);
        }
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<Message>, _: &mut State) -> Result<(), ActorProcessingErr> {
        stop_children(me.get_cell()).await;
        Ok(())
    }
}

/// Sends a refresh whenever processors may have been created or deleted.
async fn watch_state(services: Arc<NodeServices>, me: ActorRef<Message>) {
    let (seen, mut changes) = (services.changes(), services.changes());
    watch(me, Message::Refresh, move || seen.borrow().changed, async move || changes.changed().await.is_ok()).await;
}

impl State {
    /// Starts a coordinator for each processor that this node can run, and stops the others.
    async fn refresh(&mut self, me: &ActorRef<Message>) {
        let runners = &self.arguments.runners;
        let wanted: BTreeSet<Child> = self.arguments.services.look(|state, _| {
            let processors = state.processors.values().filter(|processor| runners.has(&processor.definition));
            processors.map(|processor| Child::Coordinator(processor.id)).collect()
        });
        self.stop_coordinators("the processor was deleted", |child| !wanted.contains(&child));
        self.failures.retain(|child, _| !child.is_coordinator() || wanted.contains(child));
        let running: BTreeSet<Child> = self.children.values().map(|(child, _)| *child).collect();
        for child in &wanted - &running {
            if !self.waiting.contains(&child) {
                self.start(me, child).await;
            }
        }
    }

    fn stop_coordinators(&mut self, reason: &str, is_selected: impl Fn(Child) -> bool) {
        for (actor, (child, cell)) in &self.children {
            if child.is_coordinator() && is_selected(*child) && self.stopping.insert(*actor) {
                cell.stop(Some(reason.into()));
            }
        }
    }

    /// Schedules the restart of a child that has failed.
    fn on_failure(&mut self, me: &ActorRef<Message>, child: Child, error: String) {
        self.arguments.services.board.count_restart();
        let (restarts, last_error) = self.failures.entry(child).or_default();
        let delay = doubled(RESTART_DELAY, u32::try_from(*restarts).unwrap_or(u32::MAX), RESTART_DELAY_MAX);
        *restarts += 1;
        tracing::error!(?child, %error, restarts, "an actor failed; restarting it");
        *last_error = Some(error);
        self.waiting.insert(child);
        me.send_after(delay, move || Message::Restart(child));
    }

    async fn restart(&mut self, me: &ActorRef<Message>, child: Child) {
        self.waiting.remove(&child);
        if child == Child::ProgressSender {
            // They hold a reference to the previous progress sender, and are started again when they have ended.
            self.stop_coordinators("the progress sender was restarted", |_| true);
        }
        self.start(me, child).await;
    }

    /// Starts a child, or schedules another attempt.
    async fn start(&mut self, me: &ActorRef<Message>, child: Child) {
        if let Err(error) = self.spawn(me, child).await {
            self.on_failure(me, child, error.to_string());
        }
    }

    async fn spawn(&mut self, me: &ActorRef<Message>, child: Child) -> Result<(), SpawnErr> {
        let (services, root) = (self.arguments.services.clone(), me.get_cell());
        let cell = match child {
            Child::Balancer => Actor::spawn_linked(None, Balancer, services, root).await?.0.get_cell(),
            Child::Scaler => Actor::spawn_linked(None, Scaler, services, root).await?.0.get_cell(),
            Child::ProgressSender => {
                let (progress_sender, _) = Actor::spawn_linked(None, ProgressSender, services, root).await?;
                self.progress_sender.insert(progress_sender).get_cell()
            }
            Child::Announcer => {
                let Runners { embedded, settings } = &*self.arguments.runners;
                let managers = embedded.iter().map(|(name, it)| (name.clone(), it.has_own_streams())).collect();
                let run = announcer::run(services, settings.remote.clone(), managers);
                Actor::spawn_linked(None, Task, run.boxed(), root).await?.0.get_cell()
            }
            Child::Troubles => {
                let run = super::troubles::run(services, self.arguments.runners.clone());
                Actor::spawn_linked(None, Task, run.boxed(), root).await?.0.get_cell()
            }
            Child::Loads => {
                let run = super::loads::run(services, self.arguments.runners.settings.remote.clone());
                Actor::spawn_linked(None, Task, run.boxed(), root).await?.0.get_cell()
            }
            Child::Watcher => {
                Actor::spawn_linked(None, Task, watch_state(services, me.clone()).boxed(), root).await?.0.get_cell()
            }
            Child::Coordinator(id) => {
                let Some(arguments) = self.coordinator(child, id) else { return Ok(()) };
                Actor::spawn_linked(None, CoordinatorActor, arguments, root).await?.0.get_cell()
            }
        };
        self.children.insert(cell.get_id(), (child, cell));
        Ok(())
    }

    fn coordinator(&self, child: Child, id: ProcessorId) -> Option<coordinator::Arguments> {
        let Arguments { services, runners } = &self.arguments;
        let definition = services.look(|state, _| state.processors.get(&id).map(|known| known.definition.clone()))?;
        let runner = runners.runner(services, id, &definition)?;
        let (restarts, last_error) = self.failures.get(&child).cloned().unwrap_or_default();
        let progress_sender = self.progress_sender.clone()?;
        Some(coordinator::Arguments {
            services: services.clone(),
            id,
            name: definition.name.into(),
            handler: definition.handler,
            concurrency: definition.concurrency,
            runner,
            runners: runners.clone(),
            progress_sender,
            restarts,
            last_error,
        })
    }
}
