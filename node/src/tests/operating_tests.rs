//! Progress reports at low rates, and restarts of actors in the verdict, in virtual time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use evener_cluster::transport::SystemClock;
use futures::future::BoxFuture;
use tokio::time::{Instant, advance, interval};

use crate::{
    actors::{Actors, NodeServices},
    api::{GetHealth, ask},
    handler::{Delivery, Handlers, Runner, Verdict},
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
