//! Processes that end, lag, are copied or outlast the retention period; and timers that recur or are dropped.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, UNIX_EPOCH},
};

use evener_cluster::sim_wire::{Settings, SimClock, SimNet};
use evener_core::{
    command::{Change, Command, Operate, WorkerChange},
    common::Timestamp,
    events::context,
    processor::Definition,
};
use evener_store::disk::{DiskImage, MemoryDisk};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{
    Aggregate, Criteria, Emit, Erased, Event, Meta, Node, Position, Process, Processor, ResetAt, ResetOptions,
    ResetRequest, Result, SequencedBy, Sequencing, Snapshots, Timer,
    engine::{Erase, ListDroppedTimers, ListErasures, ListTimers, Retain},
    handler::Raw,
    node::{Environment, NodeBuilder},
    stores::EventStore,
    testing::Scenario,
};

pub(super) const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Event, Serialize, Deserialize)]
pub(super) enum Input {
    #[event(name = "step")]
    Step,
    #[event(name = "snooze")]
    Snooze { seconds: u32 },
    #[event(name = "cancel")]
    Cancel,
    #[event(name = "wake")]
    Wake,
    #[event(name = "end")]
    End,
}

#[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "counted")]
pub(super) struct Counted {
    pub(super) before: u32,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Count(pub(super) u32);

impl Aggregate for Count {
    type Event = Counted;
    const SNAPSHOTS: Snapshots<Self> = Snapshots::named("count.v1").after_events(2);

    fn evolve(&mut self, _: Counted) {
        self.0 += 1;
    }
}

pub(super) async fn manage(input: Input, meta: Meta, mut count: Process<Count>, emit: Emit) -> Result {
    let stream = meta.stream().unwrap();
    match input {
        Input::Step | Input::Wake => count.record(Counted { before: count.0 }),
        // The key shows the state that the handler saw.
        Input::Snooze { seconds } => {
            emit.timer(Timer::after_event(format!("{stream}{}", count.0), seconds * SECOND, stream, Input::Wake))
        }
        Input::Cancel => emit.timer(Timer::cancel(format!("{stream}{}", count.0))),
        Input::End => count.end(),
    }
}

/// Returns an ephemeral node whose wall clock follows the paused time too.
pub(super) fn builder() -> NodeBuilder {
    let runtime = tokio::runtime::Handle::current();
    let disk = MemoryDisk::with(DiskImage::default(), Arc::new(move |job| drop(runtime.spawn(async move { job() }))));
    let transport = Arc::new(SimNet::new(Settings::seeded(1)).host("127.0.0.1"));
    let clock = Arc::new(SimClock::new(Timestamp(1_800_000_000_000)));
    Node::ephemeral().with_environment(Environment { disk: Arc::new(disk), transport, clock, seed: 1 })
}

pub(super) async fn start() -> Node {
    builder().processor(Processor::new("p").on(manage)).start().await.unwrap()
}

pub(super) async fn send(node: &Node, stream: &str, inputs: impl Into<Vec<Input>>) {
    node.append(stream, inputs.into()).await.unwrap();
    // Some tests have a dead sequence.
    let waited = node.caught_up("p").await;
    assert!(waited.as_ref().err().is_none_or(|error| error.code == "EV0608"), "{waited:?}");
}

pub(super) async fn seen(node: &Node, sequence: &str) -> Vec<u32> {
    let read = node.read(Criteria::types(["counted"])).stream(format!("p/{sequence}")).erased(Erased::Skip);
    read.await
        .unwrap()
        .events
        .iter()
        .map(|it| serde_json::from_slice::<Counted>(&it.event.data).unwrap().before)
        .collect()
}

pub(super) async fn pending(node: &Node) -> Vec<String> {
    node.get(ListTimers::default()).await.unwrap().timers.into_iter().map(|timer| timer.key).collect()
}

/// Creates an embedded processor again, as its program does when it starts.
pub(super) async fn create(node: &Node, definition: Definition, emit_to: Option<&str>) {
    let (operation, processor) = (uuid::Uuid::new_v4(), definition.name.clone());
    let change = Change::Create(definition.into());
    let target = emit_to.map(|name| WorkerChange::EmitTo { operation, processor, context: context::of(name) });
    let create = Command::Operate(Operate { operation, principal: None, reason: None, change });
    let commands = Vec::from_iter([create].into_iter().chain(target.map(Command::Workers)));
    node.running().unwrap().cluster.propose_all(&commands).await.unwrap();
}

pub(super) async fn retain(node: &Node, drop_stubs: bool) {
    let mut retain = Retain::new("default", Some(5 * SECOND));
    retain.drop_stubs = drop_stubs;
    node.get(retain).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_live_process_outlasts_retention_and_an_ended_one_expires() {
    for drop_stubs in [false, true] {
        let node = start().await;
        retain(&node, drop_stubs).await;
        // The second process begins while the first one's records exist, and the third after they have expired.
        for pause in [0, 30, 30] {
            send(&node, "a", [Input::Step, Input::Step, Input::Step, Input::Snooze { seconds: 30 }]).await;
            sleep(45 * SECOND).await;
            assert_eq!(seen(&node, "a").await, [0, 1, 2, 3]);
            assert_eq!(node.read(Criteria::ANY).erased(Erased::Skip).await.unwrap().events.len(), 4);
            assert_eq!(node.get(ListErasures::default()).await.unwrap().retention[0].live_processes, 1);
            send(&node, "a", [Input::Snooze { seconds: 999 }, Input::End]).await;
            assert!(pending(&node).await.is_empty());
            sleep(pause * SECOND).await;
        }
        for context in ["default", "snapshots"] {
            assert_eq!(node.read(Criteria::ANY).context(context).erased(Erased::Skip).await.unwrap().events, []);
        }
        let retention = node.get(ListErasures::default()).await.unwrap().retention.remove(0);
        assert_eq!((retention.live_processes, retention.first == retention.erased_before), (0, drop_stubs));
    }
}

/// Starts the manager `p`, and a manager `q` that records each record of its process `a`.
async fn start_chain() -> Node {
    async fn count(event: Raw, mut count: Process<Count>) -> Result {
        if event.event.kind == "counted" && event.event.stream.as_deref() == Some("p/a") {
            count.record(Counted { before: 0 })?;
        }
        Ok(())
    }
    let node = builder().processor(Processor::new("p").on(manage));
    node.processor(Processor::new("q").on_any(count)).start().await.unwrap()
}

/// Checks that the records in these streams are readable before an erasure, and that none is afterwards.
async fn check_erases(node: &Node, erase: Erase, streams: &[&str]) {
    let readable = async || {
        let events = node.read(Criteria::types(["counted"])).erased(Erased::Skip).await.unwrap().events;
        Vec::from_iter(events.into_iter().filter_map(|it| it.event.stream))
    };
    assert_eq!(readable().await, streams);
    node.get(erase.because("test")).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(readable().await, [""; 0]);
}

/// Gives the process `a` a record for a tagged event, and a minute later one for its own timer.
async fn record_twice(node: &Node) {
    node.append("a", [Input::Step]).tagged(["customer=7"]).await.unwrap();
    send(node, "a", [Input::Snooze { seconds: 60 }]).await;
    sleep(62 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn p11_an_erasure_reaches_a_live_process_through_the_expired_records_of_another() {
    for drop_stubs in [false, true] {
        let node = start_chain().await;
        retain(&node, drop_stubs).await;
        send(&node, "a", [Input::Step, Input::End]).await;
        sleep(60 * SECOND).await;
        check_erases(&node, Erase::stream("a"), &["q/p/a"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn p11_an_erasure_reaches_the_late_records_of_an_ended_process_through_its_expired_ones() {
    for drop_stubs in [false, true] {
        let node = start().await;
        let mut retain = Retain::new("default", Some(30 * SECOND));
        retain.drop_stubs = drop_stubs;
        node.get(retain).await.unwrap();
        record_twice(&node).await;
        send(&node, "a", [Input::End]).await;
        sleep(20 * SECOND).await;
        check_erases(&node, Erase::tag("customer=7"), &["p/a"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn p11_an_erasure_follows_all_records_of_a_process_to_other_managers() {
    let node = start_chain().await;
    record_twice(&node).await;
    check_erases(&node, Erase::tag("customer=7"), &["p/a", "q/p/a", "p/a", "q/p/a"]).await;
}

#[tokio::test(start_paused = true)]
async fn an_erasure_does_not_follow_the_expired_records_of_a_shared_process_to_another_customer() {
    async fn count(_: Counted, meta: Meta, mut count: Process<Count>) -> Result {
        if meta.stream() == Some("p/1") { count.record(Counted { before: 9 }) } else { Ok(()) }
    }
    let shared = Processor::new("p").sequencing(Sequencing::Tag("shop".into())).on(manage);
    let for_each =
        Processor::new("q").sequencing(Sequencing::FirstOf(vec![SequencedBy::Payload("/before".into())])).on(count);
    let node = builder().processor(shared).processor(for_each).start().await.unwrap();
    retain(&node, false).await;
    for (stream, input) in [("a", Input::Step), ("b", Input::Step), ("c", Input::End)] {
        node.append(stream, [input]).tagged(["shop=1"]).await.unwrap();
    }
    sleep(30 * SECOND).await;
    node.get(Erase::stream("b").because("test")).await.unwrap();
    sleep(SECOND).await;
    let left = node.read(Criteria::types(["counted"])).erased(Erased::Skip).await.unwrap().events;
    assert_eq!(Vec::from_iter(left.into_iter().filter_map(|it| it.event.stream)), ["q/0"]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_below_the_name_of_a_manager_keeps_no_stubs() {
    async fn audit(_: Input, _: Process<Count>, emit: Emit) -> Result {
        emit.append("p/audit", [Counted { before: 0 }])
    }
    let node = builder().processor(Processor::new("p").on(audit)).start().await.unwrap();
    retain(&node, true).await;
    for _ in 0..60 {
        send(&node, "a", [Input::Step]).await;
        sleep(SECOND).await;
    }
    let first = node.get(ListErasures::default()).await.unwrap().retention[0].first;
    assert!(first > 60, "{first} of 120 events were dropped");
}

#[tokio::test(start_paused = true)]
async fn the_processes_of_a_deleted_manager_expire_after_a_further_period() {
    let node = start().await;
    retain(&node, false).await;
    for sequence in 0..300 {
        node.append(sequence.to_string(), [Input::Step]).await.unwrap();
    }
    sleep(20 * SECOND).await;
    node.processor("p").delete().await.unwrap();
    for left in [300, 0] {
        sleep(4 * SECOND).await;
        assert_eq!(node.read(Criteria::ANY).erased(Erased::Skip).await.unwrap().events.len(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lagging_process_ignores_superseded_timers_and_so_does_its_copy() {
    let node = start().await;
    let later = [
        ("kept", Input::Step),
        ("replaced", Input::Snooze { seconds: 999 }),
        ("cancelled", Input::Cancel),
        ("ended", Input::End),
    ];
    for (stream, _) in &later {
        send(&node, stream, [Input::Step, Input::Snooze { seconds: 5 }]).await;
    }
    node.processor("p").pause().await.unwrap();
    for (stream, input) in later.clone() {
        node.append(stream, [input]).await.unwrap();
    }
    node.append("late", [Input::Snooze { seconds: 80 }]).await.unwrap();
    sleep(90 * SECOND).await;
    node.processor("p").resume().await.unwrap();
    send(&node, "replaced", [Input::Step, Input::Step]).await;
    sleep(2 * SECOND).await;

    let (copy, log) = (start().await, node.read(Criteria::ANY).await.unwrap().events);
    let events = Vec::from_iter(log.into_iter().map(|it| it.event));
    EventStore::append(&copy, evener_core::events::append::Request { events, ..Default::default() }).await.unwrap();
    sleep(90 * SECOND).await;
    for node in [node, copy] {
        for (sequence, count) in [("kept", 3), ("replaced", 3), ("cancelled", 1), ("ended", 1), ("late", 1)] {
            assert_eq!(seen(&node, sequence).await, Vec::from_iter(0..count), "{sequence}");
        }
        assert_eq!(pending(&node).await, ["replaced1"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_without_types_reacts_to_its_own_records() {
    async fn ship(event: Raw, mut count: Process<Count>, emit: Emit) -> Result {
        match event.event.stream.as_deref() {
            Some("p/a") => emit.append("shipped", [Input::Wake]),
            Some("a") => count.record(Counted { before: 0 }),
            _ => Ok(()),
        }
    }
    let node = builder().processor(Processor::new("p").on_any(ship)).start().await.unwrap();
    node.append("a", [Input::Step]).await.unwrap();
    sleep(3 * SECOND).await;
    let log = node.read(Criteria::ANY).await.unwrap().events;
    assert_eq!(Vec::from_iter(log.into_iter().filter_map(|it| it.event.stream)), ["a", "p/a", "shipped"]);
}

#[tokio::test(start_paused = true)]
async fn managers_that_record_every_event_record_nothing_that_follows_from_their_own_records() {
    async fn count(_: Raw, mut count: Process<Count>) -> Result {
        count.record(Counted { before: count.0 })
    }
    let node = builder().processor(Processor::new("p").on_any(count));
    let node = node.processor(Processor::new("q").on_any(count)).start().await.unwrap();
    node.append("a", [Input::Step]).await.unwrap();
    sleep(3 * SECOND).await;
    let log = node.read(Criteria::ANY).await.unwrap().events;
    let mut streams = Vec::from_iter(log.into_iter().filter_map(|it| it.event.stream));
    streams.sort();
    assert_eq!(streams, ["a", "p/a", "p/q/a", "q/a", "q/p/a"]);
}

#[tokio::test(start_paused = true)]
async fn a_scenario_advances_the_time_from_which_a_delay_counts() {
    for (seconds, count) in [(590, 0), (610, 1)] {
        let scenario = Scenario::of(Processor::new("p").on(manage)).advance(9_999_999 * SECOND);
        let result = scenario.when("a", [Input::Snooze { seconds: 600 }]).advance(seconds * SECOND).await;
        result.then_emitted((0..count).map(|before| Counted { before }));
    }
}

#[tokio::test(start_paused = true)]
async fn each_occurrence_is_appended_once_even_if_the_timer_is_set_again() {
    let node = builder().start().await.unwrap();
    for _ in 0..20 {
        node.timer(Timer::every("tick", 10 * SECOND, "ticks", Input::Wake).starting_at(UNIX_EPOCH)).await.unwrap();
        sleep(2 * SECOND).await;
    }
    sleep(30 * SECOND).await;
    let ticks = Vec::from_iter(node.read(Criteria::ANY).await.unwrap().events.into_iter().map(|it| it.event));
    let times = Vec::from_iter(
        ticks.iter().map(|it| it.time.as_ref().unwrap().parse::<jiff::Timestamp>().unwrap().as_second()),
    );
    assert!(times.len() >= 7 && times.windows(2).all(|pair| pair[1] - pair[0] == 10), "{times:?}");
    assert!(ticks.iter().all(|it| it.id == crate::cloudevent::derived_id(&it.source, it.given_id.as_ref().unwrap())));
}

#[tokio::test(start_paused = true)]
async fn a_timer_that_does_not_fire_is_listed_with_its_reason() {
    let node = builder().start().await.unwrap();
    node.append("a", [Input::Step]).await.unwrap();
    let stored = node.read(Criteria::ANY).await.unwrap().events.remove(0).event;
    node.timer(Timer::every("condition", 5 * SECOND, "a", Input::Wake).unless(Criteria::ANY, Position(0)))
        .await
        .unwrap();
    node.timer(Timer::after("revision", 6 * SECOND, "a", Input::Wake).expecting_stream("a", None)).await.unwrap();
    node.timer(Timer::raw_after("id-exists", 7 * SECOND, stored)).await.unwrap();
    node.timer(Timer::every("erased", 8 * SECOND, "b", Input::Wake)).await.unwrap();
    node.get(Erase::stream("b").because("test")).await.unwrap();
    sleep(10 * SECOND).await;
    let mut request = ListDroppedTimers::default();
    request.limit = Some(1);
    for reason in ["erased", "id-exists", "revision", "condition"] {
        let page = node.get(request.clone()).await.unwrap();
        let key = if reason == "erased" { evener_core::events::conceal::concealed(reason) } else { reason.into() };
        assert_eq!((&*page.timers[0].key, &*page.timers[0].reason), (&*key, reason));
        request.before = page.next;
    }
    assert_eq!((request.before, pending(&node).await.len()), (None, 0));
}

async fn handle_again(node: &Node) {
    let (request, options) = (ResetRequest::to(ResetAt::Beginning), ResetOptions::default().as_new());
    node.processor("p").reset_with(request, options).await.unwrap();
    sleep(5 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_reset_revives_no_timer_that_the_process_has_cancelled() {
    let node = start().await;
    send(&node, "a", [Input::Snooze { seconds: 2 }, Input::Cancel, Input::Step]).await;
    sleep(5 * SECOND).await;
    handle_again(&node).await;
    assert_eq!(node.read(Criteria::types(["wake"])).await.unwrap().events, []);
}

#[tokio::test(start_paused = true)]
async fn a_late_record_does_not_hide_that_later_events_were_handled() {
    static IS_AGAIN: AtomicBool = AtomicBool::new(false);
    async fn count(input: Input, mut count: Process<Count>) -> Result {
        let records = usize::from(input == Input::Step) + usize::from(IS_AGAIN.load(Relaxed));
        (0..records).try_for_each(|_| count.record(Counted { before: count.0 }))
    }
    let node = builder().processor(Processor::new("p").on(count)).start().await.unwrap();
    send(&node, "a", [vec![Input::Wake], vec![Input::Step; 5]].concat()).await;
    IS_AGAIN.store(true, Relaxed);
    handle_again(&node).await;
    assert_eq!(seen(&node, "a").await, [0, 1, 2, 3, 4, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_timer_is_dropped_if_not_even_earlier_timers_reach_its_revision() {
    let node = builder().start().await.unwrap();
    let timers = [("1", None), ("2", Some(0)), ("3", Some(7)), ("4", Some(8))]
        .map(|(key, at)| Timer::at(key, UNIX_EPOCH, "a", Input::Wake).expecting_stream("a", at.map(crate::Revision)));
    timers.into_iter().fold(node.append("b", [Input::Step]), crate::node::Append::timer).await.unwrap();
    sleep(SECOND).await;
    let dropped = node.get(ListDroppedTimers::default()).await.unwrap().timers;
    assert_eq!(
        Vec::from_iter(dropped.iter().map(|it| (&*it.key, &*it.reason))),
        [("4", "revision"), ("3", "revision")]
    );
    assert_eq!(node.read(Criteria::ANY).stream("a").await.unwrap().events.len(), 2);
}
