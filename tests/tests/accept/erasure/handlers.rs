//! What handlers get for erased events, also for those that were on their way.

use std::sync::Arc;

use evener::prelude::*;
use parking_lot::Mutex;
use sqlx::{Sqlite, SqlitePool};
use tokio_util::sync::CancellationToken;

use super::{
    readers::{Noted, embedded, note},
    *,
};
use crate::webhook_receiver::Receiver;

/// Records what a handler gets. Its calls wait until the gate opens, and fail for the stream `gone`.
#[derive(Clone, Default)]
struct Recorder {
    seen: Arc<Mutex<Vec<String>>>,
    gate: CancellationToken,
}

impl Recorder {
    async fn take(self, text: String) -> Result {
        self.seen.lock().push(text.clone());
        self.gate.cancelled().await;
        if text == "gone" { Err(Error::set_aside(CANARY)) } else { Ok(()) }
    }

    /// Returns a processor of one of the kinds that are run differently.
    fn processor(&self, kind: &str, pool: &SqlitePool) -> Processor {
        async fn typed(event: Noted, State(recorder): State<Recorder>) -> Result {
            recorder.take(event.0).await
        }
        async fn batch(batch: Batch<Noted>, State(recorder): State<Recorder>) -> Result {
            for delivered in batch {
                recorder.clone().take(delivered.event.0).await?;
            }
            Ok(())
        }
        async fn raw(event: Raw, State(recorder): State<Recorder>) -> Result {
            recorder.take(if event.is_erased() { "stub".into() } else { event.event.stream.clone().unwrap() }).await
        }
        let (own, processor) = (self.clone(), Processor::new(kind).segments(1));
        let processor = match kind {
            "checkpoint" => {
                let handler = move |event: Noted, _: Checkpoint<Sqlite>| own.clone().take(event.0);
                return Processor::new(kind).segments(1).on(handler).with_state(pool.clone());
            }
            "batch" => processor.on_batch(batch),
            "concurrent" => processor.on(typed).concurrency(4).sequencing(Sequencing::Whole),
            "stubs" => processor.on_any(raw).with_stubs(),
            "typed-stubs" => processor.on(typed).with_stubs(),
            _ => processor.on_any(raw),
        };
        processor.with_state(own)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_are_erased_while_queued_or_handled_are_passed_over() {
    let check = async |is_remote: bool| {
        let (cluster, gate) = (empty_node().await, CancellationToken::new());
        let pool = SqlitePool::connect(&format!("sqlite:{}/db?mode=rwc", cluster.folder().display())).await.unwrap();
        let kinds = ["plain", "checkpoint", "batch", "concurrent", "stubs", "typed-stubs"];
        let all = kinds.map(|kind| (kind, Recorder { gate: gate.clone(), ..Recorder::default() }));
        let processors = Vec::from_iter(all.iter().map(|(kind, recorder)| recorder.processor(kind, &pool)));
        let mut programs = tokio::task::JoinSet::new();
        let node = if is_remote {
            let node = Node::connect(&cluster.urls()).unwrap();
            for (processor, node) in processors.into_iter().zip(std::iter::repeat(node.clone())) {
                programs.spawn(async move { node.work(processor).await });
            }
            node
        } else {
            embedded(&cluster, processors).await
        };
        note(&node, "gone").await;
        until("all handlers run", async || all.iter().all(|(_, recorder)| recorder.seen.lock().len() == 1)).await;
        for stream in ["kept", "gone", "gone", "last"] {
            note(&node, stream).await;
        }
        node.get(Erase::stream("gone").because("r")).await.unwrap();
        gate.cancel();
        for (kind, recorder) in all {
            node.caught_up(kind).await.unwrap();
            let wanted = if kind == "stubs" { "gone stub kept stub stub last" } else { "gone kept last" };
            assert_eq!(recorder.seen.lock().join(" "), wanted, "{kind}, remote: {is_remote}");
        }
        assert_in_no_file(&cluster, if is_remote { "n1" } else { "own" }, CANARY);
        node.stop().await;
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inline_processor_passes_over_the_event_that_blocked_it() {
    let (files, recorder) = (TestCluster::new(EVENER), Recorder::default());
    let (node, own) = (embedded(&files, Vec::new()).await, recorder.clone());
    recorder.gate.cancel();
    let processor: Processor = Processor::new("inline").on(move |event: Noted| own.clone().take(event.0));
    node.run_inline(processor.retry(10.millis(), 10.millis(), 1)).await.unwrap();
    for stream in ["gone", "kept"] {
        assert!(node.append(stream, [Noted(stream.into())]).await.unwrap_err().is(&codes::NOT_HANDLED));
    }
    node.get(Erase::stream("gone").because("r")).await.unwrap();
    until("it continues", async || recorder.seen.lock().last().unwrap() == "kept").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_get_stubs_only_if_they_ask() {
    let cluster = node_with_events().await;
    erase(&cluster, "--stream gone").await;
    for (name, flags, stubs) in [("plain", &[][..], 0), ("asks", &["--stubs", "--webhook-batch", "8"][..], 2)] {
        let receiver = Receiver::start(|_| (200, String::new())).await;
        receiver.subscribe(&cluster, name, flags).await;
        assert_eq!(cluster.wait_passed(name).await.definition["stubs"] == true, stubs > 0);
        let bodies: String = receiver.requests.lock().iter().map(|(_, body)| body.clone()).collect();
        let counts = ["specversion", "\"erased\":true", "data_erased", CANARY].map(|text| bodies.matches(text).count());
        assert_eq!(counts, [3 + stubs, stubs, 0, 0], "{bodies}");
    }
    run(&cluster, "processor create remote --remote").await;
    refuses(&cluster, "processor create remote --remote --stubs", "exists with `stubs` set to false").await;
}
