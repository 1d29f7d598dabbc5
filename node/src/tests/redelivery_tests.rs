//! Events that come again, after a reset, an import or a promotion, append nothing that an undisturbed run would not.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use evener_core::{effects::process::END_TYPE, events::context};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::lifetime_tests::{Count, Counted, Input, SECOND, builder, create, manage, pending, seen, send, start};
use crate::{
    Criteria, Emit, Event, Meta, Node, Process, Processor, Promotion, RawEvent, ResetAt, ResetOptions, ResetRequest,
    Result, Timer,
    engine::{ListTimers, PauseTimers, Read, ResumeTimers},
    handler::{Error, Raw, State},
    stores::{self, EventStore},
};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "out")]
struct Out;

/// Sets and cancels the timers of `manage` without a process, later by so many seconds.
async fn plain(input: Input, meta: Meta, State(delay): State<Arc<AtomicU32>>, emit: Emit) -> Result {
    let (stream, delay) = (meta.stream().unwrap(), delay.load(SeqCst));
    match input {
        Input::Snooze { seconds } => {
            emit.timer(Timer::after(format!("{stream}0"), (seconds + delay) * SECOND, stream, Input::Wake))
        }
        Input::Cancel => emit.timer(Timer::cancel(format!("{stream}0"))),
        _ => Ok(()),
    }
}

fn handlers() -> [Processor; 2] {
    [Processor::new("p").on(manage), Processor::new("p").on(plain).with_state(Arc::<AtomicU32>::default())]
}

async fn reset_as_new(node: &Node) {
    begin_as_new(node).await;
    node.caught_up("p").await.unwrap();
}

async fn begin_as_new(node: &Node) {
    let (request, options) = (ResetRequest::to(ResetAt::Beginning), ResetOptions::default().as_new());
    node.processor("p").reset_with(request, options).await.unwrap();
    sleep(SECOND).await;
}

async fn count(node: &Node, kind: &str) -> usize {
    node.read(Criteria::types([kind])).await.unwrap().events.len()
}

async fn due(node: &Node) -> Vec<String> {
    node.get(ListTimers::default()).await.unwrap().timers.into_iter().map(|timer| timer.due).collect()
}

/// Copies the events of a context that a node lacks.
async fn copy(from: &Node, name: &str, to: &Node) {
    let context = context::of(name);
    stores::copy(from, Read { context, from: to.head(context).await.unwrap(), ..Read::default() }, to).await.unwrap();
}

pub(super) fn named(kind: &str, stream: &str, id: &str) -> RawEvent {
    let (kind, source, stream, given_id) = (kind.into(), "/shop".into(), Some(stream.into()), Some(id.into()));
    RawEvent { kind, source, stream, given_id, id: crate::cloudevent::derived_id("/shop", id), ..RawEvent::default() }
}

#[tokio::test(start_paused = true)]
async fn an_imported_end_or_cancellation_takes_effect_before_the_timers_resume() {
    let (original, restored) = (start().await, start().await);
    for stream in ["ended", "cancelled", "open"] {
        send(&original, stream, [Input::Snooze { seconds: 30 }]).await;
    }
    copy(&original, "default", &restored).await;
    restored.caught_up("p").await.unwrap();
    restored.processor("p").pause().await.unwrap();
    restored.get(PauseTimers::default()).await.unwrap();
    send(&original, "cancelled", [Input::Cancel, Input::Step]).await;
    send(&original, "ended", [Input::Step, Input::End]).await;
    for _ in 0..2 {
        original.append("others", (0..600).map(|_| Out)).await.unwrap();
    }
    copy(&original, "default", &restored).await;
    sleep(60 * SECOND).await;

    let refused = restored.get(ResumeTimers::default()).await.unwrap_err();
    assert!(refused.message.contains("processor p has yet to handle imported events"), "{refused}");
    restored.processor("p").resume().await.unwrap();
    restored.get(ResumeTimers::default()).await.unwrap();
    sleep(5 * SECOND).await;
    let fired = restored.read(Criteria::types(["wake"])).await.unwrap().events;
    assert_eq!(Vec::from_iter(fired.into_iter().filter_map(|it| it.event.stream)), ["open"]);
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_a_client_has_cancelled_is_not_set_again() {
    for (handler, is_deleted) in handlers().into_iter().chain(handlers()).zip([false, false, true, true]) {
        let node = builder().processor(handler).start().await.unwrap();
        send(&node, "paid", [Input::Snooze { seconds: 30 }]).await;
        send(&node, "open", [Input::Snooze { seconds: 30 }]).await;
        node.append("payments", [Out]).timer(Timer::cancel("paid0")).await.unwrap();
        sleep(5 * SECOND).await;
        let before = due(&node).await;
        if is_deleted {
            let definition = node.running().unwrap().cluster.state().processor("p").unwrap().definition.clone();
            node.processor("p").delete().await.unwrap();
            create(&node, definition, None).await;
            sleep(SECOND).await;
            node.caught_up("p").await.unwrap();
        } else {
            reset_as_new(&node).await;
        }
        assert_eq!((pending(&node).await, due(&node).await), (vec!["open0".to_owned()], before));
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrected_handler_that_sets_another_timer_first_revives_none() {
    async fn expire(_: Input, State(reminds): State<Arc<AtomicU32>>, emit: Emit) -> Result {
        if reminds.load(SeqCst) > 0 {
            emit.timer(Timer::after("reminder", 20 * SECOND, "a", Out))?;
        }
        emit.timer(Timer::after("expiry", 30 * SECOND, "a", Out))
    }
    let reminds = Arc::<AtomicU32>::default();
    let node = builder().processor(Processor::new("p").on(expire).with_state(reminds.clone())).start().await.unwrap();
    send(&node, "a", [Input::Step]).await;
    node.append("payments", [Out]).timer(Timer::cancel("expiry")).await.unwrap();
    reminds.store(1, SeqCst);
    reset_as_new(&node).await;
    assert_eq!(pending(&node).await, ["reminder"]);
}

#[tokio::test(start_paused = true)]
async fn timers_do_not_resume_before_a_copied_process_has_set_and_cancelled_its_own() {
    let (original, copied) = (start().await, start().await);
    send(&original, "paid", [Input::Snooze { seconds: 30 }, Input::Cancel, Input::Step]).await;
    // The log learns from the running program that it has a process manager.
    sleep(SECOND).await;
    copied.processor("p").pause().await.unwrap();
    copied.get(PauseTimers::default()).await.unwrap();
    copy(&original, "default", &copied).await;
    assert!(copied.get(ResumeTimers::default()).await.unwrap_err().message.contains("processor p has yet"));
}

#[tokio::test(start_paused = true)]
async fn an_earlier_cancellation_leaves_a_later_timer() {
    for handler in handlers() {
        let node = builder().processor(handler).start().await.unwrap();
        send(&node, "own", [Input::Snooze { seconds: 1 }, Input::Cancel, Input::Snooze { seconds: 30 }]).await;
        send(&node, "other", [Input::Cancel]).await;
        node.timer(Timer::after("other0", 30 * SECOND, "other", Input::Wake)).await.unwrap();
        reset_as_new(&node).await;
        assert_eq!((pending(&node).await, count(&node, "wake").await), (vec!["other0".into(), "own0".into()], 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrected_handler_replaces_its_pending_timer() {
    let delay = Arc::<AtomicU32>::default();
    let node = builder().processor(Processor::new("p").on(plain).with_state(delay.clone())).start().await.unwrap();
    send(&node, "a", [Input::Snooze { seconds: 30 }]).await;
    delay.store(60, SeqCst);
    reset_as_new(&node).await;
    for (seconds, fired) in [(60, 0), (40, 1)] {
        sleep(seconds * SECOND).await;
        assert_eq!(count(&node, "wake").await, fired);
    }
}

#[tokio::test(start_paused = true)]
async fn an_end_by_hand_covers_the_events_and_timers_before_it() {
    async fn greet(input: Input, meta: Meta, count: Process<Count>, emit: Emit) -> Result {
        if meta.stream() == Some("broken") {
            return Err(Error::set_aside("another order fails"));
        } else if input == Input::Cancel && count.0 == 0 {
            emit.append("greeted", [Out])?;
        }
        manage(input, meta, count, emit).await
    }
    let node = builder().processor(Processor::new("p").on(greet)).start().await.unwrap();
    node.append("broken", [Input::Step]).await.unwrap();
    send(&node, "a", [Input::Step, Input::Cancel, Input::Snooze { seconds: 5 }]).await;
    node.append_raw([named(END_TYPE, "p/a", "end")]).await.unwrap();
    sleep(10 * SECOND).await;
    assert_eq!(seen(&node, "a").await, [0], "the timer of the ended process begins no new one");
    begin_as_new(&node).await;
    assert_eq!(node.caught_up("p").await.unwrap_err().code, "EV0608");
    assert_eq!((seen(&node, "a").await, count(&node, "out").await), (vec![0], 0));
}

#[tokio::test(start_paused = true)]
async fn a_promotion_does_not_deliver_what_a_version_has_handled_before_its_rollback() {
    async fn nothing(_: Input) {}
    async fn add(_: Out, State(sum): State<Arc<AtomicU32>>) {
        sum.fetch_add(1, SeqCst);
    }
    for (is_deleted, is_handled) in [(false, true), (true, true), (false, false)] {
        let sum = Arc::<AtomicU32>::default();
        let first = Processor::new("p").on(nothing);
        let adding =
            |version| Processor::new("p").version(version).on(nothing).on(add).no_replay().with_state(sum.clone());
        let node = builder().processor(first).processor(adding(2)).processor(adding(3)).start().await.unwrap();
        let append = async || {
            node.append("a", [Out]).await.unwrap();
            sleep(5 * SECOND).await;
        };
        append().await;
        let (handle, second) = (node.processor("p"), Promotion::of(2));
        if is_handled { handle.promote_and_handle_added(second).await } else { handle.promote(second).await }.unwrap();
        append().await;
        node.processor("p").promote(Promotion::of(1)).await.unwrap();
        append().await;
        if is_deleted {
            node.processor("p@2").delete().await.unwrap();
        }
        assert_eq!(sum.load(SeqCst), 1 + u32::from(is_handled));
        let why = node.processor("p").promote_and_handle_added(Promotion::of(3)).await.unwrap().why.unwrap();
        append().await;
        assert!(
            sum.load(SeqCst) == 4 && why.contains(if is_handled { "1 added event " } else { "2 added events" }),
            "{sum:?}: {why}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_merged_context_in_another_order_emits_nothing_twice() {
    async fn forward(event: Raw, emit: Emit) -> Result {
        if event.event.kind == "in" { emit.append("outs", [Out]) } else { Ok(()) }
    }
    async fn record(event: Raw, mut count: Process<Count>) -> Result {
        if event.event.kind == "in" { count.record(Counted { before: count.0 }) } else { Ok(()) }
    }
    let start = async || {
        let [plain, manager] = [Processor::new("q").on_any(forward), Processor::new("p").on_any(record)];
        let [plain, manager] = [plain, manager].map(|it| it.contexts(["a", "b", "default"]));
        builder().processor(plain).processor(manager).start().await.unwrap()
    };
    let original = start().await;
    for id in ["1", "2", "3"] {
        for context in ["a", "b"] {
            original.context(context).append_raw([named("in", "s", id)]).await.unwrap();
        }
    }
    sleep(SECOND).await;
    for order in [["default", "b", "a"], ["b", "a", "default"]] {
        let node = start().await;
        for name in ["p", "q"] {
            node.processor(name).pause().await.unwrap();
        }
        for context in order {
            copy(&original, context, &node).await;
        }
        node.context("b").append_raw([named("in", "s", "4")]).await.unwrap();
        for name in ["p", "q"] {
            node.processor(name).resume().await.unwrap();
        }
        sleep(SECOND).await;
        assert_eq!((count(&node, "out").await, seen(&node, "s").await), (7, Vec::from_iter(0..7)), "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_changes_a_timer_twice_leaves_it_when_it_comes_again() {
    async fn restart(_: Input, emit: Emit) -> Result {
        emit.timer(Timer::cancel("k"))?;
        emit.timer(Timer::after("k", 30 * SECOND, "a", Out))
    }
    let node = builder().processor(Processor::new("p").on(restart)).start().await.unwrap();
    send(&node, "a", [Input::Step]).await;
    reset_as_new(&node).await;
    assert_eq!(pending(&node).await, ["k"]);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_was_set_aside_before_an_end_by_hand_is_handled_after_a_reset() {
    async fn fragile(input: Input, meta: Meta, count: Process<Count>, emit: Emit) -> Result {
        if count.0 > 0 { Err(Error::set_aside("the state is broken")) } else { manage(input, meta, count, emit).await }
    }
    let node = builder().processor(Processor::new("p").on(fragile)).start().await.unwrap();
    node.append("a", [Input::Step, Input::Step]).await.unwrap();
    sleep(SECOND).await;
    node.append_raw([named(END_TYPE, "p/a", "end")]).await.unwrap();
    reset_as_new(&node).await;
    assert_eq!(seen(&node, "a").await, [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_merged_context_in_another_order_has_the_same_timers() {
    async fn order(event: Raw, mut count: Process<Count>, emit: Emit) -> Result {
        let key = event.event.stream.clone().unwrap();
        match event.event.kind.as_str() {
            "placed" => emit.timer(Timer::after(&key, 999 * SECOND, &key, Out))?,
            "paid" => emit.timer(Timer::cancel(key))?,
            "closed" => return count.end(),
            _ => return Ok(()),
        }
        count.record(Counted { before: count.0 })
    }
    let manager = || Processor::new("p").on_any(order).contexts(["orders", "payments", "default"]);
    let original = builder().processor(manager()).start().await.unwrap();
    let steps = [("placed", "paid"), ("paid", "paid"), ("placed", "open"), ("closed", "open"), ("placed", "open")];
    for (nth, (kind, stream)) in steps.into_iter().enumerate() {
        let context = original.context(if kind == "placed" { "orders" } else { "payments" });
        context.append_raw([named(kind, stream, &nth.to_string())]).await.unwrap();
    }
    sleep(SECOND).await;
    for order in [["orders", "payments", "default"], ["payments", "orders", "default"]] {
        let node = builder().processor(manager()).start().await.unwrap();
        node.processor("p").pause().await.unwrap();
        for context in order {
            copy(&original, context, &node).await;
        }
        node.processor("p").resume().await.unwrap();
        sleep(SECOND).await;
        assert_eq!(pending(&node).await, ["open"], "{order:?}");
    }
}
