//! What the search for an idempotency key meets, and the fingerprints of requests.

use std::{sync::Arc, time::Duration};

use evener_api::internal::decision_request_ids;
use evener_cluster::sim_wire::{Settings, SimClock, SimNet};
use evener_core::{
    common::Timestamp,
    events::{append::Request, timer::TimerChange},
};
use evener_store::{
    archive::{Bucket, MemoryBucket},
    disk::{DiskImage, MemoryDisk},
};
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    DecisionError, RawEvent, Timed, Timer, codes,
    engine::{AbandonObject, Erase, FindDecision, ListTimers, Retain, TimedAppend},
    node::Environment,
    prelude::*,
    settings::Size,
    testing::TestCluster,
};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Event, Serialize, Deserialize)]
#[event(name = "noted")]
struct Noted {}

#[derive(Default)]
struct Nothing;

impl Aggregate for Nothing {
    type Event = Noted;

    fn evolve(&mut self, _: Noted) {}
}

fn note(_: &Nothing) -> Timed<Noted> {
    Timed::new([Noted {}])
}

fn remind(_: &Nothing) -> Timed<Noted> {
    Timed::new([]).timer(Timer::after("t", HOUR, "s", Noted {}))
}

fn lookup(key: &str) -> FindDecision {
    let mut request = FindDecision::default();
    (request.key, request.on) = (key.into(), Some(["s".into()].into()));
    request.fingerprint = Some(String::new());
    request
}

#[tokio::test(start_paused = true)]
async fn p3_keys_work_after_stubs_are_dropped() {
    let node = super::lifetime_tests::builder().start().await.unwrap();
    let mut retain = Retain::new("default", Some(Duration::from_secs(10)));
    retain.drop_stubs = true;
    node.get(retain).await.unwrap();
    node.idempotent("old").fingerprint("").decide("s", note).await.unwrap();
    while node.get(lookup("old")).await.unwrap().decided {
        sleep(Duration::from_secs(10)).await;
    }
    for is_repeated in [false, true] {
        let appended = node.idempotent("new").fingerprint("").decide("t", note).await.unwrap();
        assert_eq!((appended.first.0, appended.next.0, appended.repeated), (1, 2, is_repeated));
    }
}

#[tokio::test(start_paused = true)]
async fn p3_a_decision_is_found_although_its_ids_look_like_emitted_ones() {
    let node = Node::ephemeral().start().await.unwrap();
    let tags = node.get(lookup("k")).await.unwrap().tags;
    let own = |nth| {
        let given_id = Some(format!("p/1/0/{}/{nth}", Uuid::from_u128(7)));
        RawEvent { id: Uuid::from_u128(nth), given_id, source: "/s".into(), kind: "t".into(), ..RawEvent::default() }
    };
    node.append_raw([own(1), own(2)]).tagged(tags).await.unwrap();
    let appended = node.idempotent("k").fingerprint("").decide("s", note).await.unwrap();
    assert_eq!((appended.first.0, appended.next.0, appended.repeated), (0, 2, true));
}

#[tokio::test(start_paused = true)]
async fn p3_events_with_copied_tags_are_no_decision() {
    async fn copy(stored: Raw, emit: Emit) {
        let copy = RawEvent { kind: "copy".into(), tags: stored.event.tags.clone(), ..RawEvent::default() };
        emit.append_raw((stored.event.kind == "noted").then_some(copy));
    }
    let (here, there) = (Processor::new("here").on_any(copy), Processor::new("there").on_any(copy).emit_to("other"));
    let node = Node::ephemeral().processor(here).processor(there).start().await.unwrap();
    for (context, first) in [("default", 0), ("other", 1)] {
        for is_repeated in [false, true] {
            let appended = node.context(context).idempotent("k").fingerprint("").decide("s", note).await.unwrap();
            assert_eq!((appended.first.0, appended.next.0, appended.repeated), (first, first + 1, is_repeated));
            node.advance(Duration::ZERO).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn p3_a_key_with_another_fingerprint_is_refused() {
    let node = Node::ephemeral().start().await.unwrap();
    for (key, decide) in [("events", note as fn(&Nothing) -> _), ("timers", remind)] {
        let request = |stream, item| node.idempotent(key).fingerprint(item).decide(stream, decide);
        assert!(!request(key, "lamp").await.unwrap().repeated);
        for _ in 0..2 {
            assert!(request(key, "lamp").await.unwrap().repeated);
            for (stream, item) in [(key, "sofa"), (key, ""), ("elsewhere", "lamp")] {
                let refused = request(stream, item).await;
                assert!(matches!(refused, Err(DecisionError::Failed(it)) if it.is(&codes::OTHER_DECISION)));
            }
            assert_eq!(node.get(ListTimers::default()).await.unwrap().pending, u64::from(key == "timers"));
            node.get(Erase::stream("events").because("test")).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn p3_a_key_needs_a_fingerprint() {
    let node = Node::ephemeral().start().await.unwrap();
    for is_stored in [false, true] {
        let refused = node.idempotent("k").decide("s", note).await;
        assert!(matches!(refused, Err(DecisionError::Failed(it)) if it.is(&codes::NO_FINGERPRINT)));
        let mut request = lookup("k");
        request.fingerprint = None;
        assert!(node.get(request.clone()).await.unwrap_err().is(&codes::NO_FINGERPRINT));
        request.on = None;
        assert_eq!(node.get(request).await.is_ok(), is_stored, "a stored decision can be looked up");
        node.idempotent("k").fingerprint("").decide("s", note).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn p3_a_decision_that_was_stored_without_a_fingerprint_matches_any() {
    let node = Node::ephemeral().start().await.unwrap();
    let tags = node.get(lookup("events")).await.unwrap().tags;
    node.append("s", [Noted {}]).tagged(&tags[..2]).await.unwrap();
    let append = Request { request: decision_request_ids(&lookup("timers"))[0], ..Request::default() };
    node.get(TimedAppend { append, timers: vec![TimerChange::new("t".into(), None)] }).await.unwrap();
    for _ in 0..2 {
        for key in ["events", "timers"] {
            assert!(node.idempotent(key).fingerprint("lamp").decide("s", note).await.unwrap().repeated);
        }
        node.get(Erase::stream("s").because("test")).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn p3_a_key_has_one_effect_if_one_request_only_sets_a_timer() {
    type Decide = fn(&Nothing) -> Timed<Noted>;
    let [note, remind, both]: [Decide; 3] = [note, remind, |_| Timed::new([Noted {}]).timer(Timer::cancel("other"))];
    for (first, second) in [(remind, note), (remind, both), (note, remind)] {
        let cluster = TestCluster::start(3, |node| node).await.unwrap();
        for delay in 0..20 {
            let (node, key) = (cluster.node(1), delay.to_string());
            let request = async |nth: u32, delay: u64, decide: Decide| {
                sleep(Duration::from_millis(delay)).await;
                cluster.node(nth).idempotent(&key).fingerprint("").decide(&key, decide).await.unwrap()
            };
            tokio::join!(request(1, 0, first), request(2, delay, second));
            let events = node.read(Criteria::ANY).await.unwrap().events;
            let is_stored = events.iter().any(|it| it.event.stream.as_ref() == Some(&key));
            assert_eq!(node.get(ListTimers::default()).await.unwrap().pending, u64::from(!is_stored), "{delay} ms");
            node.timer(Timer::cancel("t")).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn p3_of_concurrent_requests_with_different_fingerprints_one_succeeds() {
    let node = Node::ephemeral().start().await.unwrap();
    for (key, decide) in [("events", note as fn(&Nothing) -> _), ("timers", remind)] {
        let request = |item| node.idempotent(key).fingerprint(item).decide(key, decide);
        let results = <[_; 2]>::from(tokio::join!(request("lamp"), request("sofa")));
        let errors = Vec::from_iter(results.into_iter().filter_map(|it| Some(it.err()?.to_string())));
        assert!(matches!(&errors[..], [error] if error.contains("another fingerprint")), "{errors:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn p3_keys_outlast_an_abandoned_object() {
    let (runtime, bucket) = (tokio::runtime::Handle::current(), Arc::new(MemoryBucket::default()));
    let disk = MemoryDisk::with(DiskImage::default(), Arc::new(move |job| drop(runtime.spawn(async move { job() }))));
    let (disk, clock) = (Arc::new(disk), Arc::new(SimClock::new(Timestamp(1_800_000_000_000))));
    let start = async |seed: u64| {
        let (bucket, transport) = (bucket.clone(), Arc::new(SimNet::new(Settings::seeded(seed)).host("127.0.0.1")));
        let environment = Environment { disk: disk.clone(), transport, clock: clock.clone(), seed };
        let node = Node::ephemeral().with_environment(environment).set(|it| it.chunk_bytes = Some(Size(64 << 10)));
        let node = node.operating(|it| (it.archive, it.archive_local_bytes) = (Some("s3://test".into()), Size(0)));
        node.object_storage(move |_| Ok(bucket as Arc<dyn Bucket>)).start().await.unwrap()
    };
    let (node, decisions) = (start(1).await, [("events", note as fn(&Nothing) -> _), ("timers", remind)]);
    for nth in 0..20 {
        node.append("filler", (0..200).map(|_| Noted {})).await.unwrap();
        // The first chunk is never archived.
        for (key, decide) in decisions.into_iter().filter(|_| nth == 10) {
            node.idempotent(key).fingerprint("5").decide(key, decide).await.unwrap();
        }
    }
    sleep(Duration::from_secs(60)).await;
    node.stop().await;
    let is_chunk = |name: &String| name.ends_with(".chunk");
    let lost = Vec::from_iter(bucket.objects.lock().keys().filter(|&name| is_chunk(name)).cloned());
    bucket.objects.lock().retain(|name, _| !is_chunk(name));

    let (node, mut streams) = (start(2).await, Vec::new());
    for name in lost {
        let mut abandon = AbandonObject::default();
        abandon.chunk = name.rsplit('/').next().unwrap()[..20].parse().unwrap();
        abandon.reason = Some("test".into());
        streams.extend(node.get(abandon).await.unwrap().events.into_iter().flat_map(|it| it.streams));
    }
    assert!(streams.iter().any(|it| it == "events"), "{streams:?}");
    sleep(Duration::from_secs(60)).await;
    for (key, decide) in decisions {
        let request = |amount| node.idempotent(key).fingerprint(amount).decide(key, decide);
        assert!(request("5").await.unwrap().repeated, "{key}");
        assert!(request("7").await.unwrap_err().to_string().contains("another fingerprint"), "{key}");
    }
}
