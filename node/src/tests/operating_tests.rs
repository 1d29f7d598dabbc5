//! Progress reports at low rates, and restarts of actors in the verdict, in virtual time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use evener_api::internal::Handlers;
use evener_cluster::transport::SystemClock;
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, advance, interval, sleep};

use crate::{
    api::{GetHealth, ask},
    handler::{Delivery, Runner, Verdict},
    internal::{actors::Actors, delivery::NodeServices},
    prelude::*,
};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "tick.v1", key = nth)]
struct Tick {
    nth: u64,
}

fn processor(name: &str) -> Processor {
    async fn ignore(_: Tick) {}
    Processor::new(name).on(ignore)
}

#[tokio::test(start_paused = true)]
async fn progress_is_gathered_up_to_a_few_events_unless_a_client_waits_for_it() {
    let node = ["a", "b", "c"].into_iter().fold(Node::ephemeral(), |node, name| node.processor(processor(name)));
    let node = node.start().await.unwrap();
    for (pause_ms, entries_max, unreported_max) in [(40, 115, 15), (2, 125, 32 + 8)] {
        let (before, mut ticks) =
            (node.get(ask::Status).await.unwrap().applied, interval(Duration::from_millis(pause_ms)));
        for nth in 0..100 {
            ticks.tick().await;
            node.append("s", [Tick { nth }]).await.unwrap();
            let state = node.running().unwrap().cluster.state();
            let unreported = state.head(crate::ContextId::DEFAULT).0 - state.processor("a").unwrap().low().unwrap().0;
            assert!(unreported <= unreported_max, "{unreported}");
        }
        let entries = node.get(ask::Status).await.unwrap().applied - before;
        assert!(entries <= entries_max, "{entries}");
    }
    for nth in 0..200 {
        let begun = Instant::now();
        node.append("s", [Tick { nth }]).await.unwrap();
        node.caught_up("a").await.unwrap();
        assert!(begun.elapsed() < Duration::from_millis(20), "{:?} of virtual time", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_delay_joins_the_appends_of_many_writers_and_spares_a_lone_one() {
    let delay = Duration::from_millis(5);
    let node = &Node::ephemeral().operating(move |it| it.commit_delay = delay).start().await.unwrap();
    let before = node.get(ask::Status).await.unwrap().applied;
    let independent = (0..200).map(|nth| async move {
        sleep(Duration::from_millis(nth)).await;
        let begun = Instant::now();
        node.append("s", [Tick { nth }]).await.unwrap();
        begun.elapsed()
    });
    let slowest = join_all(independent).await.into_iter().max().unwrap();
    let entries = node.get(ask::Status).await.unwrap().applied - before;
    // An append may wait in the next batch while the batches in flight wait for their round.
    assert!(entries <= 45 && slowest <= 2 * delay, "{entries} entries, {slowest:?} of virtual time");
    let lone = async |node: &Node| {
        let begun = Instant::now();
        for nth in 0..1_000 {
            node.append("s", [Tick { nth }]).await.unwrap();
        }
        begun.elapsed()
    };
    let (delayed, usual) = (lone(node).await, lone(&Node::ephemeral().start().await.unwrap()).await);
    assert!(delayed <= usual + 15 * delay, "{delayed:?} of virtual time, and {usual:?} without the delay");
}

#[tokio::test(start_paused = true)]
async fn a_commit_delay_does_not_hold_back_full_rounds() {
    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "page.v1")]
    struct Page {
        text: String,
    }
    let delay = Duration::from_millis(100);
    let node = &Node::ephemeral().operating(move |it| it.commit_delay = delay).start().await.unwrap();
    let begun = Instant::now();
    let large = (0..40).map(|nth| async move {
        sleep(Duration::from_millis(nth)).await;
        node.append("s", [Page { text: "x".repeat(200_000) }]).await.unwrap();
    });
    join_all(large).await;
    assert!(begun.elapsed() <= 3 * delay, "{:?} of virtual time", begun.elapsed());
}

/// Makes the first worker panic.
struct Faulty(AtomicBool);

impl Runner for Faulty {
    fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
        Box::pin(async { Verdict::Handled })
    }

    fn available(&self) -> Option<BoxFuture<'static, ()>> {
        assert!(self.0.swap(true, SeqCst), "a fault in the worker");
        None
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_an_actor_is_a_finding_for_the_time_of_the_window() {
    let node = Node::ephemeral().operating(|it| it.health_window = Duration::from_secs(10)).processor(processor("a"));
    let node = node.start().await.unwrap();
    let running = node.running().unwrap();
    running.actors.stop().await;
    let (cluster, board) = (running.cluster.clone(), running.engine.board().clone());
    let definition = cluster.state().processor("a").unwrap().definition.clone();
    let services = NodeServices::new(cluster, Arc::new(SystemClock), Handlers::current(), board, Default::default(), 1);
    let _actors = Actors::start(services, vec![(definition, Arc::new(Faulty(false.into())))], Default::default()).await;
    node.append("s", [Tick { nth: 0 }]).await.unwrap();
    node.caught_up("a").await.unwrap();
    let is_found =
        async || node.get(GetHealth::default()).await.unwrap().findings.iter().any(|it| it.code == "actor-restarts");
    assert!(is_found().await);
    for _ in 0..2_000 {
        advance(Duration::from_millis(10)).await;
    }
    assert!(!is_found().await);
}
