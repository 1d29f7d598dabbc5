//! Source code that was written against earlier releases compiles, and means the same.
#![allow(deprecated, reason = "the deprecated forms are under test")]

use std::{borrow::Cow, sync::Arc, time::Duration};

use evener::{
    ContextId,
    node::{NodeBuilder, Outside},
    prelude::*,
    settings::{Address, Loaded, Row, Settings},
};
use evener_core::{append::Expected, context};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "placed")]
struct Placed {}

async fn ignore(_: Raw) {}

#[test]
fn the_names_of_e6d2784_exist() {
    assert_eq!(Start::At(Position(7)), Start::Position(7));
    assert!(matches!(Expected::NoStream, Expected::Nowhere));
    assert_eq!([Every::secs(2), DurationExt::secs(2), 2.secs()], [Duration::from_secs(2); 3]);
    assert_eq!("[::1]:80".parse::<Address>().unwrap().with_port(0).to_string(), "[::1]:0");
    let _: fn(&Settings) -> &Address = Settings::http_address;
    let _: fn(&Loaded) -> Vec<Row> = Loaded::rows;
    let _: fn(NodeBuilder, Outside) -> NodeBuilder = NodeBuilder::standing_on;
}

/// The matches of both releases stay exhaustive.
const _: fn(Start, Expected) = |start, expected| {
    let (Start::Beginning | Start::Head | Start::Position(_) | Start::Time(_)) = start;
    let (Expected::Any | Expected::NoStream | Expected::At(_)) = expected;
    let (Expected::Any | Expected::Nowhere | Expected::At(_)) = expected;
};

#[tokio::test(start_paused = true)]
async fn a_context_is_selected_by_its_id_or_by_any_reference_to_its_name() {
    let watcher: Processor = Processor::new("watcher").on_any(ignore).context(ContextId::SYSTEM);
    let node = Node::ephemeral().processor(watcher).start().await.unwrap();
    assert_eq!(node.processor("watcher").status().await.unwrap().context(), ContextId::SYSTEM);

    let (id, mut name) = (context::of("orders"), "orders".to_owned());
    node.context("orders").create().await.unwrap();
    node.append("order-1", [Placed {}]).context(id).await.unwrap();
    assert_eq!(node.tail(Position(0)).context(id).next().await.unwrap().event.kind, "placed");
    let read = || node.read(Criteria::ANY);
    for reading in [
        read().context(id),
        read().context("orders"),
        read().context(&name),
        read().context(&mut name),
        read().context(&Arc::new(name.clone())),
        read().context(Cow::Borrowed("orders").as_ref()),
    ] {
        assert_eq!(reading.await.unwrap().events.len(), 1);
    }
    assert!(read().await.unwrap().events.is_empty());
}
