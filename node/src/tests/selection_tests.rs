//! Reads by time, the payload formats that are there, and what a program decides about failures and replays.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use super::Node;
use crate::{Bincode, Component, LogEvent, RawBytes, ResetAt, ResetRequest, prelude::*};

#[derive(Clone, Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "reading.taken.v1", codec = Bincode)]
struct Taken {
    sensor: String,
    value: f64,
}

#[derive(Clone, Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "photo.taken.v1", codec = RawBytes)]
struct Photo(Vec<u8>);

impl AsRef<[u8]> for Photo {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<Vec<u8>> for Photo {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

fn taken(value: f64) -> Taken {
    Taken { sensor: "hall".into(), value }
}

type Calls = Arc<Mutex<Vec<String>>>;

fn called(calls: &Calls) -> Vec<String> {
    std::mem::take(&mut *calls.lock().unwrap())
}

#[tokio::test(start_paused = true)]
async fn events_are_read_by_the_time_at_which_they_were_recorded() {
    let node = Node::ephemeral().start().await.unwrap();
    let mut times: Vec<SystemTime> = Vec::new();
    for nth in 0..5 {
        node.append("a", [taken(f64::from(nth))]).await.unwrap();
        let all = node.read(Criteria::ANY).await.unwrap().events;
        let recorded = Duration::from_millis(all.last().unwrap().recorded.0);
        times.push(SystemTime::UNIX_EPOCH + recorded);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let positions = async |read: crate::node::Reading| -> Vec<u64> {
        read.await.unwrap().events.iter().map(|stored| stored.position.0).collect()
    };
    let all = || node.read(Criteria::ANY);
    assert_eq!(positions(all().since(times[2])).await, [2, 3, 4]);
    assert_eq!(positions(all().until(times[2])).await, [0, 1]);
    assert_eq!(positions(all().since(times[1]).until(times[3]).backwards()).await, [2, 1]);
    assert_eq!(positions(all().since(times[1]).from(Position(3))).await, [3, 4]);
    assert_eq!(positions(all().since(times[4] + Duration::from_millis(1))).await, [] as [u64; 0]);

    // Also if there are several pages.
    node.append("b", (0..700).map(|nth| taken(f64::from(nth)))).await.unwrap();
    let last = positions(all().since(times[3]).backwards()).await;
    assert_eq!((last.len(), last.first(), last.last()), (702, Some(&704), Some(&3)));

    // What does not match moves the position of a tail, too.
    let mut tail = node.tail(Position(1)).stream("c");
    assert!(tokio::time::timeout(Duration::from_secs(20), tail.next()).await.is_err());
    assert_eq!(tail.position(), Position(705));
}

#[tokio::test(start_paused = true)]
async fn payloads_are_stored_in_the_formats_of_their_types() {
    let seen = Calls::default();
    async fn see(taken: Taken, State(seen): State<Calls>) {
        seen.lock().unwrap().push(format!("{taken:?}"));
    }
    async fn look(photo: Photo, State(seen): State<Calls>) {
        seen.lock().unwrap().push(format!("{photo:?}"));
    }
    let processor = Processor::new("p").on(see).on(look).segments(1).with_state(seen.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", [taken(1.5)]).await.unwrap();
    node.append("a", [Photo(vec![1, 2])]).await.unwrap();
    node.caught_up("p").await.unwrap();
    assert_eq!(called(&seen), [format!("{:?}", taken(1.5)), "Photo([1, 2])".into()]);
    let stored = node.read(Criteria::ANY).await.unwrap().events;
    assert_eq!(stored[0].event.content_type.as_deref(), Some("application/x-bincode"));
    assert_eq!((&stored[1].event.data[..], &stored[0].event.data[..5]), (&[1, 2][..], &b"\x04hall"[..]));
}

#[tokio::test(start_paused = true)]
async fn a_program_decides_what_happens_to_events_that_fail() {
    async fn refuse(taken: Taken) -> Result {
        taken.sensor.parse::<u64>()?;
        Ok(())
    }
    let decided = Calls::default();
    let log = decided.clone();
    let decide = move |error: Error, attempt: u32, event: &LogEvent| {
        let known = error.cause().downcast_ref::<std::num::ParseIntError>().is_some();
        log.lock().unwrap().push(format!("{} {attempt} {known}", event.kind()));
        if attempt < 2 { error } else { Error::skip(error) }
    };
    let processor = Processor::new("p").on(refuse).on_failure(decide).segments(1);
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    let appended = node.append("a", [taken(1.0)]).await.unwrap();
    node.caught_up_to("p", appended.next).await.unwrap();
    while node.processor("p").status().await.unwrap().skipped == 0 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(called(&decided), ["reading.taken.v1 1 true", "reading.taken.v1 2 true"]);
}

#[tokio::test(start_paused = true)]
async fn a_component_is_excluded_from_replays_with_all_its_handlers() {
    async fn first(_: Taken, State(calls): State<Calls>) {
        calls.lock().unwrap().push("first".into());
    }
    async fn second(_: Taken, State(calls): State<Calls>) {
        calls.lock().unwrap().push("second".into());
    }
    async fn other(_: Taken, State(calls): State<Calls>) {
        calls.lock().unwrap().push("other".into());
    }
    let calls = Calls::default();
    let mails = Component::new("mails").on(first).on(second).no_replay();
    let processor = Processor::new("p").component(mails).component(Component::new("rest").on(other));
    let node = Node::ephemeral().processor(processor.with_state(calls.clone())).start().await.unwrap();
    node.append("a", [taken(1.0)]).await.unwrap();
    node.caught_up("p").await.unwrap();
    assert_eq!(called(&calls).len(), 3);
    let request = || ResetRequest::to(ResetAt::Beginning);
    let dry = node.processor("p").dry_run().reset(request()).await.unwrap();
    assert_eq!((dry.dry_run, dry.changed), (true, Some(1)));
    node.processor("p").reset(request()).await.unwrap();
    while node.processor("p").status().await.unwrap().replay.is_none_or(|replay| replay.phase != "ended") {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(called(&calls), ["other"]);
}

#[tokio::test(start_paused = true)]
async fn a_message_of_protobuf_is_stored_in_its_encoding_and_handled() {
    #[derive(Clone, PartialEq, prost::Message, Event, Serialize, Deserialize)]
    #[event(name = "door.opened.v1", codec = crate::Protobuf)]
    struct Opened {
        #[prost(string, tag = "1")]
        door: String,
    }
    async fn opened(event: Opened, State(calls): State<Calls>) {
        calls.lock().unwrap().push(event.door);
    }
    let calls = Calls::default();
    let node = Node::ephemeral().processor(Processor::new("p").on(opened).with_state(calls.clone()));
    let node = node.start().await.unwrap();
    node.append("hall", [Opened { door: "a".into() }]).await.unwrap();
    node.caught_up("p").await.unwrap();
    let event = node.read(crate::Criteria::ANY).await.unwrap().events.remove(0).event;
    assert_eq!((event.content_type.as_deref(), &event.data[..]), (Some("application/protobuf"), &b"\x0a\x01a"[..]));
    assert_eq!(called(&calls), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_long_read_has_each_event_once_however_its_pages_are_asked_for() {
    let node = Node::ephemeral().start().await.unwrap();
    for _ in 0..7 {
        node.append("hall", vec![taken(1.0); 1_000]).await.unwrap();
    }
    let (mut reading, mut revisions) = (node.read(crate::Criteria::ANY), Vec::new());
    for is_packed in [false, false, true, true, false] {
        let page = match is_packed {
            true => reading.next_packed_page().await.unwrap().unwrap().unpack().unwrap(),
            false => reading.next_page().await.unwrap().unwrap(),
        };
        revisions.extend(page.events.iter().map(|stored| stored.revision.unwrap().0));
    }
    // The page that was fetched ahead has more events than this.
    revisions.extend(reading.limit(3).await.unwrap().events.iter().map(|stored| stored.position.0));
    assert_eq!(revisions, Vec::from_iter(0..3 * 512 + 2 * 2_048 + 3));
}
