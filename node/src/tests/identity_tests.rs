//! Names and ids that are used again, or that look like Evener's own, are not taken for something else.

use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    lifetime_tests::{Count, Counted, Input, SECOND, builder, create, pending, retain, seen, send, start},
    redelivery_tests::named,
};
use crate::{
    Criteria, Emit, Erased, Event, Node, Process, Processor, RawEvent, Result, Timer, codes,
    engine::{Erase, PauseTimers, ResumeTimers, ShowTree, TimedAppend},
    handler::Raw,
};

const UUID: &str = "0198c1f2-0000-5000-8000-000000000001";

#[derive(Event, Serialize, Deserialize)]
#[event(name = "out")]
struct Out;

async fn streams(node: &Node, context: &str) -> Vec<String> {
    let events = node.context(context).read(Criteria::ANY).erased(Erased::Skip).await.unwrap().events;
    events.into_iter().filter_map(|it| it.event.stream).collect()
}

async fn tree(node: &Node, context: &str, position: u64) -> crate::engine::EventTree {
    let mut request = ShowTree::default();
    (request.context, request.position) = (Some(context.into()), position);
    node.get(request).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn business_streams_below_the_name_of_a_manager_expire() {
    async fn ship(_: Input, mut count: Process<Count>, emit: Emit) -> Result {
        emit.append("p/7", [Out])?;
        count.record(Counted { before: 0 })
    }
    let node = builder().processor(Processor::new("p").on(ship)).start().await.unwrap();
    retain(&node, false).await;
    send(&node, "a", [Input::Step]).await;
    node.append_raw([named("other", "p/8", &format!("p/1/0/{UUID}/0"))]).await.unwrap();
    sleep(45 * SECOND).await;
    assert_eq!(streams(&node, "default").await, ["p/a"]);
}

#[tokio::test(start_paused = true)]
async fn the_events_of_a_new_context_have_effects_although_their_ids_were_used() {
    async fn publish(_: Raw, emit: Emit) -> Result {
        emit.append("now", [Out])?;
        emit.timer(Timer::after("later", SECOND, "later", Out))
    }
    let publishing = Processor::new("p").on_any(publish).context("tenant").emit_to("shared");
    let node = builder().processor(publishing).start().await.unwrap();
    let definition = node.running().unwrap().cluster.state().processor("p").unwrap().definition.clone();
    for tenant in 1..=3 {
        let appended = node.context("tenant").append_raw([named("in", "s", "1")]).await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(streams(&node, "shared").await, ["now", "later"].repeat(tenant));
        let tree = tree(&node, "tenant", appended.first.0).await;
        assert_eq!((tree.events.len(), tree.events[0].timers.len()), (3, 1));
        node.processor("p").delete().await.unwrap();
        node.get(Erase::delete_context("tenant").because("left")).await.unwrap();
        sleep(30 * SECOND).await;
        node.context("tenant").create().await.unwrap();
        create(&node, definition.clone(), Some("shared")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_processor_that_moves_to_another_context_emits_for_all_events_but_copies() {
    async fn publish(_: Raw, emit: Emit) -> Result {
        emit.append("now", [Out])?;
        emit.timer(Timer::after("later", SECOND, "later", Out))
    }
    let node = builder().processor(Processor::new("p").on_any(publish).context("a").emit_to("shared"));
    let node = node.start().await.unwrap();
    let definition = node.running().unwrap().cluster.state().processor("p").unwrap().definition.clone();
    for (name, stream) in [("a", "s"), ("copy", "s"), ("b", "other")] {
        node.context(name).create().await.unwrap();
        node.context(name).append_raw([named("in", stream, "1")]).await.unwrap();
    }
    for (name, effects) in [("a", 1), ("copy", 1), ("b", 2), ("b", 2), ("a", 2), ("b", 2)] {
        sleep(5 * SECOND).await;
        node.processor("p").delete().await.unwrap();
        let mut moved = definition.clone();
        moved.context = evener_core::events::context::of(name);
        create(&node, moved, Some("shared")).await;
        sleep(5 * SECOND).await;
        assert_eq!(streams(&node, "shared").await, ["now", "later"].repeat(effects), "on {name}");
    }
}

#[tokio::test(start_paused = true)]
async fn imported_effects_are_not_those_of_a_deleted_processor_of_another_context() {
    async fn publish(_: Input, emit: Emit) -> Result {
        emit.append("mail", [Out])
    }
    let original = builder().processor(Processor::new("p").on(publish)).start().await.unwrap();
    send(&original, "order", [Input::Step]).await;
    let definition = original.running().unwrap().cluster.state().processor("p").unwrap().definition.clone();
    for target in ["b", "default"] {
        let earlier = Processor::new("p").on(publish).context("b").emit_to(target);
        let node = builder().processor(earlier).start().await.unwrap();
        crate::stores::copy(&original, crate::engine::Read::default(), &node).await.unwrap();
        node.processor("p").delete().await.unwrap();
        create(&node, definition.clone(), None).await;
        sleep(5 * SECOND).await;
        assert_eq!(node.processor("p").status().await.unwrap().state, "caught-up");
        assert_eq!(streams(&node, "default").await, ["order", "mail"], "after one that emitted to {target}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_with_an_id_in_the_form_of_an_emitted_one_is_an_ordinary_event() {
    let node = start().await;
    send(&node, "a", [Input::Step, Input::End]).await;
    let first = node.read(Criteria::ANY).await.unwrap().events.remove(0).event.given_id.unwrap();
    for number in ["0", "timer-0"] {
        let mut event = crate::handler::encode(&Input::Step, uuid::Uuid::nil(), "/shop", Some("a")).unwrap();
        let RawEvent { id, given_id, .. } = named("", "", &format!("p/1/0/{UUID}/{number}"));
        (event.id, event.given_id, event.extensions) =
            (id, given_id, vec![("causationid".into(), format!("{first:?}"))]);
        node.append_raw([event]).await.unwrap();
    }
    node.caught_up("p").await.unwrap();
    assert_eq!(seen(&node, "a").await, [0, 0, 1]);
    let events = tree(&node, "default", 0).await.events;
    let own = Vec::from_iter(events.iter().filter(|it| it.id.contains(UUID)).map(|it| it.emitted_by.as_deref()));
    assert_eq!(own, [None, None]);
}

#[tokio::test(start_paused = true)]
async fn an_acknowledged_timer_fires_whatever_ids_its_request_has() {
    let node = builder().start().await.unwrap();
    let request = async |id: &str, key: &str| {
        let timer = Timer::after(key, SECOND, key, Out).into_change().unwrap();
        let (request, events) = (UUID.parse().unwrap(), vec![named("in", "s", id)]);
        let append = evener_core::events::append::Request { request, events, ..Default::default() };
        node.get(TimedAppend { append, timers: vec![timer] }).await
    };
    node.timer(Timer::after("c", SECOND, "c", Out)).timer(Timer::cancel("c")).await.unwrap();
    assert!(!request("1", "a").await.unwrap().repeated && !request("2", "b").await.unwrap().repeated);
    sleep(99 * SECOND).await;
    assert!(request("1", "a").await.unwrap().repeated);
    let refused = request("1", "c").await.unwrap_err();
    assert!(refused.is(&codes::PARTLY_STORED) && refused.message.contains("without the timer \"c\""), "{refused}");
    assert_eq!((streams(&node, "default").await.join(""), pending(&node).await.len()), ("ssab".into(), 0));
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_is_set_at_every_start_keeps_its_schedule() {
    let node = builder().start().await.unwrap();
    let start = async || {
        node.timer(Timer::cron("cron", "* * * * *", "UTC", "cron", Out)).await.unwrap();
        node.timer(Timer::every("kept", 60 * SECOND, "kept", Out)).await.unwrap();
        node.timer(Timer::every("fixed", 60 * SECOND, "fixed", Out).starting_at(UNIX_EPOCH + 30 * SECOND))
            .await
            .unwrap();
        node.timer(Timer::every("anew", 60 * SECOND, "anew", Out).restart_schedule()).await.unwrap();
    };
    sleep(5 * SECOND).await;
    start().await;
    sleep(SECOND).await;
    node.get(PauseTimers::default()).await.unwrap();
    for _ in 0..2 {
        sleep(35 * SECOND).await;
        start().await;
    }
    node.get(ResumeTimers::default()).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(streams(&node, "default").await, ["fixed", "fixed", "cron", "kept"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_target_gets_the_timers_that_a_deleted_one_had() {
    async fn remind(_: Raw, emit: Emit) -> Result {
        emit.timer(Timer::after("later", 50 * SECOND, "later", Out))
    }
    let node = builder().processor(Processor::new("p").on_any(remind).emit_to("shared")).start().await.unwrap();
    let definition = node.running().unwrap().cluster.state().processor("p").unwrap().definition.clone();
    send(&node, "a", [Input::Step]).await;
    node.processor("p").delete().await.unwrap();
    node.get(Erase::delete_context("shared").because("left")).await.unwrap();
    node.context("shared").create().await.unwrap();
    create(&node, definition, Some("shared")).await;
    sleep(99 * SECOND).await;
    assert_eq!(streams(&node, "shared").await, ["later"]);
}
