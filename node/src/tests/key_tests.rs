//! What the search for an idempotency key meets, and the fingerprints of requests.

use std::time::Duration;

use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    DecisionError, RawEvent, Timed, Timer, codes,
    engine::{Erase, FindDecision, ListTimers, Retain},
    prelude::*,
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
    request
}

#[tokio::test(start_paused = true)]
async fn p3_keys_work_after_stubs_are_dropped() {
    let node = super::lifetime_tests::builder().start().await.unwrap();
    let mut retain = Retain::new("default", Some(Duration::from_secs(10)));
    retain.drop_stubs = true;
    node.get(retain).await.unwrap();
    node.idempotent("old").decide("s", note).await.unwrap();
    while node.get(lookup("old")).await.unwrap().decided {
        sleep(Duration::from_secs(10)).await;
    }
    for is_repeated in [false, true] {
        let appended = node.idempotent("new").decide("t", note).await.unwrap();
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
    let appended = node.idempotent("k").decide("s", note).await.unwrap();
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
            let appended = node.context(context).idempotent("k").decide("s", note).await.unwrap();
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
            assert!(node.idempotent(key).decide(key, decide).await.unwrap().repeated);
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
async fn p3_a_decision_without_a_fingerprint_matches_any() {
    let node = Node::ephemeral().start().await.unwrap();
    for (key, decide) in [("events", note as fn(&Nothing) -> _), ("timers", remind)] {
        node.idempotent(key).decide("s", decide).await.unwrap();
        assert!(node.idempotent(key).fingerprint("lamp").decide("s", decide).await.unwrap().repeated);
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
