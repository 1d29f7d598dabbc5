//! The supervision of every kind of actor, on a single node with a paused clock.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use evener_api::internal::{Handlers, Slot};
use evener_cluster::transport::{Clock, SystemClock};
use evener_core::{
    command::{Change, Command, Operate},
    common::{ContextId, SegmentId, Timestamp},
    coordinator::Input,
    delivery::slots::Rank,
    events::{Event, append},
};
use futures::{FutureExt, future::BoxFuture};
use ractor::{ActorStatus, Message};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::{support::coordinator_message::CoordinatorMessage, *};
use crate::{
    delivery::TICK,
    engine::{Engine, tests::embedding},
    handler::{Delivery, Verdict},
    model::definition::Fields,
    runners::remote::{Abilities, RemoteWorkers},
};

/// Panics at its next reading, if asked to. Every actor reads the clock when it starts and when it handles a message.
#[derive(Default)]
struct FaultyClock(AtomicBool);

impl Clock for FaultyClock {
    fn wall(&self) -> Timestamp {
        assert!(!self.0.swap(false, SeqCst), "a fault in an actor");
        SystemClock.wall()
    }

    fn boot(&self) -> Duration {
        SystemClock.boot()
    }
}

/// Handles all events. Before that, it makes so many workers panic, and so many of their runs and other tasks.
#[derive(Default)]
struct FaultyRunner {
    workers: AtomicU32,
    runs: AtomicU32,
    tasks: AtomicU32,
}

fn take_one(faults: &AtomicU32) -> bool {
    faults.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok()
}

impl Runner for FaultyRunner {
    fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
        Box::pin(async { Verdict::Handled })
    }

    fn available(&self) -> Option<BoxFuture<'static, ()>> {
        assert!(!take_one(&self.workers), "a fault in a worker");
        take_one(&self.tasks).then(|| async { panic!("a fault in a task") }.boxed())
    }

    fn slot(&self, _: SegmentId, _: Rank) -> Option<BoxFuture<'static, Slot>> {
        take_one(&self.runs).then(|| async { panic!("a fault in a run") }.boxed())
    }
}

struct Node {
    engine: Engine,
    actors: Actors,
    clock: Arc<FaultyClock>,
    runner: Arc<FaultyRunner>,
    remote: RemoteWorkers,
}

impl Node {
    /// Starts a node that runs the processor `p`, and can run `q`.
    async fn start() -> Self {
        let (engine, clock, runner) =
            (embedding(&["p", "q"]).await, Arc::<FaultyClock>::default(), Arc::<FaultyRunner>::default());
        let (cluster, board) = (engine.cluster().clone(), engine.board().clone());
        let services = NodeServices::new(cluster, clock.clone(), Handlers::current(), board, Default::default(), 1);
        let runners = ["p", "q"].map(|name| (embedded(name), runner.clone() as Arc<dyn Runner>));
        let settings = Settings::default();
        let remote = settings.remote.clone();
        let actors = Actors::start(services, runners.into(), settings).await.unwrap();
        let node = Self { engine, actors, clock, runner, remote };
        node.change(Change::Create(embedded("p").into())).await;
        node.check_handles("p").await;
        node
    }

    async fn change(&self, change: Change) {
        let operate = Operate { operation: Uuid::new_v4(), principal: None, reason: None, change };
        self.engine.cluster().propose(Command::Operate(operate)).await.unwrap();
    }

    /// Checks that a new event is handled, and that its progress is stored.
    async fn check_handles(&self, name: &str) {
        let event = Event { id: Uuid::new_v4(), kind: "k".into(), source: "s".into(), ..Event::default() };
        self.engine.cluster().append(&append::Request { events: vec![event], ..Default::default() }).await.unwrap();
        let state = || self.engine.cluster().state();
        let head = state().head(ContextId::DEFAULT);
        until("the event is handled", || state().processor(name).unwrap().low() == Some(head)).await;
    }

    /// Returns the children of the root that take this message.
    fn children<M: Message>(&self) -> Vec<ActorCell> {
        let all = self.actors.root.get_children().into_iter();
        all.filter(|child| child.is_message_type_of::<M>() == Some(true)).collect()
    }

    /// Makes an actor panic at this message, and returns once the root has noticed that.
    async fn fail<M: Message>(&self, message: M) {
        let before = self.restarts();
        self.clock.0.store(true, SeqCst);
        self.children::<M>()[0].send_message(message).ok().unwrap();
        until("the failure is counted", || self.restarts() > before).await;
        assert!(self.children::<M>().is_empty(), "another actor has failed");
    }

    async fn check_restarts<M: Message>(&self) {
        until("the actor is restarted", || self.children::<M>().len() == 1).await;
    }

    fn restarts(&self) -> u64 {
        self.engine.board().restarts()
    }

    /// Returns the number of restarts that the status shows for an actor.
    fn shown_restarts(&self, name: &str) -> Option<u64> {
        self.engine.board().list().into_iter().find(|row| row.name == name).map(|row| row.restarts)
    }
}

fn definition(json: &str) -> Definition {
    serde_json::from_str::<Fields>(json).unwrap().request().unwrap().definition
}

fn embedded(name: &str) -> Definition {
    let definition = definition(&format!(r#"{{"name":"{name}","remote":true,"segments":1}}"#));
    Definition { handler: evener_core::processor::Handler::Embedded, ..definition }
}

/// Advances the paused clock until a condition holds. All actors are idle whenever that is checked.
async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        sleep(TICK).await;
        if holds() {
            return;
        }
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
    }
}

const fn wake_coordinator() -> CoordinatorMessage {
    CoordinatorMessage::Input(Input::Woken)
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_actor_is_restarted() {
    let node = Node::start().await;
    node.fail(balancer::Message::Refresh(None)).await;
    node.check_restarts::<balancer::Message>().await;
    node.fail(scaler::Message::Check).await;
    node.check_restarts::<scaler::Message>().await;
    node.fail(progress_sender::Message::Answered).await;
    node.check_handles("p").await;
    node.fail(wake_coordinator()).await;
    node.check_handles("p").await;
    node.runner.workers.store(1, SeqCst);
    node.change(Change::Create(embedded("q").into())).await;
    node.check_handles("q").await;
    assert_eq!(node.restarts(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_coordinator_is_started_again_after_the_progress_sender_fails() {
    let node = Node::start().await;
    node.fail(wake_coordinator()).await;
    node.check_handles("p").await;
    node.fail(progress_sender::Message::Answered).await;
    node.check_handles("p").await;
    assert_eq!(node.shown_restarts("p"), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_that_awaits_its_restart_is_started_once_if_the_progress_sender_fails_too() {
    let node = Node::start().await;
    node.fail(progress_sender::Message::Answered).await;
    node.fail(wake_coordinator()).await;
    node.check_handles("p").await;
    assert_eq!((node.children::<CoordinatorMessage>().len(), node.shown_restarts("p")), (1, Some(1)));
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_stays_in_the_status_after_the_progress_sender_fails() {
    let node = Node::start().await;
    node.fail(progress_sender::Message::Answered).await;
    node.check_restarts::<progress_sender::Message>().await;
    assert_eq!(node.shown_restarts("p"), Some(0));
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_fails_while_it_restarts_is_tried_again() {
    let node = Node::start().await;
    node.fail(wake_coordinator()).await;
    node.clock.0.store(true, SeqCst);
    node.check_restarts::<CoordinatorMessage>().await;
    node.check_handles("p").await;
    assert_eq!((node.restarts(), node.shown_restarts("p")), (2, Some(2)));
}

#[tokio::test(start_paused = true)]
async fn the_coordinator_of_a_deleted_processor_is_not_restarted() {
    let node = Node::start().await;
    node.fail(wake_coordinator()).await;
    node.change(Change::Delete("p".into())).await;
    node.fail(scaler::Message::Check).await;
    node.check_restarts::<scaler::Message>().await;
    assert!(node.children::<CoordinatorMessage>().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_tasks_of_the_root_are_restarted() {
    let node = Node::start().await;
    let tasks = node.children::<()>();
    assert_eq!(tasks.len(), 4);
    tasks.iter().for_each(ActorCell::kill);
    until("the failures are counted", || node.restarts() == 4).await;
    node.change(Change::Create(definition(r#"{"name":"r","remote":true}"#).into())).await;
    let _worker = node.remote.connect("r", 1, Abilities::default());
    let id = node.engine.cluster().state().processor("r").unwrap().id;
    until("the worker is announced", || node.engine.cluster().state().workers(id).count() == 1).await;
    until("the processor has a coordinator", || node.shown_restarts("r").is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn a_segment_worker_is_replaced_after_a_panic_in_one_of_its_runs() {
    let node = Node::start().await;
    node.runner.runs.store(1, SeqCst);
    node.check_handles("p").await;
    assert_eq!(node.restarts(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_segment_worker_is_replaced_after_a_panic_in_one_of_its_tasks() {
    let node = Node::start().await;
    node.runner.tasks.store(1, SeqCst);
    node.change(Change::Create(embedded("q").into())).await;
    node.check_handles("q").await;
    until("the failure is counted", || node.restarts() == 1).await;
    node.check_handles("q").await;
}

#[tokio::test(start_paused = true)]
async fn the_node_stops_if_the_root_fails_but_not_if_it_is_stopped() {
    for fails in [false, true] {
        let node = Node::start().await;
        if fails {
            node.clock.0.store(true, SeqCst);
            let credit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            node.actors.root.cast(root::Message::Refresh(credit)).unwrap();
        } else {
            node.actors.stop().await;
        }
        until("the root has ended", || node.actors.root.get_status() == ActorStatus::Stopped).await;
        let why = node.engine.cluster().stopped().borrow().clone();
        assert_eq!(why.is_some_and(|why| why.contains("root actor")), fails);
    }
}
