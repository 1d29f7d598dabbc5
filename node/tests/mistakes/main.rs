//! Mistakes in tags and event names are prevented or reported. Warnings are logged once per process, so these tests
//! have a process of their own, and each has its own types.
#![cfg(feature = "testing")]
#![allow(clippy::unwrap_used, reason = "a panic in a test is its report")]

mod ui;

use std::{fmt::Display, sync::LazyLock};

use evener::{DecisionError, prelude::*, tag_of};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

static LOG: LazyLock<Mutex<Vec<u8>>> = LazyLock::new(|| {
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(|| Writer).init();
    Mutex::default()
});

struct Writer;

impl std::io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Returns the number of warnings that contain a text.
fn warnings(text: &str) -> usize {
    String::from_utf8_lossy(&LOG.lock()).lines().filter(|line| line.contains(text)).count()
}

async fn start<const N: usize>(processors: [Processor; N]) -> Node {
    LazyLock::force(&LOG);
    processors.into_iter().fold(Node::ephemeral(), |node, processor| node.processor(processor)).start().await.unwrap()
}

async fn ignore<E>(_: E) {}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "subscribed.v1", tags(class))]
struct SubscribedV1 {
    class: u64,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "subscribed.v2", tags(course), from = SubscribedV1)]
struct Subscribed {
    course: u64,
}

impl From<SubscribedV1> for Subscribed {
    fn from(old: SubscribedV1) -> Self {
        Self { course: old.class }
    }
}

#[derive(Default)]
struct Seats<const TEST: u8>(usize);

impl<const TEST: u8> Aggregate for Seats<TEST> {
    type Event = Subscribed;

    fn evolve(&mut self, _: Subscribed) {
        self.0 += 1;
    }
}

async fn subscribe<const TEST: u8>(node: &Node, tag: &str) -> Result<(), DecisionError<&'static str>> {
    let decide = |seats: &Seats<TEST>| if seats.0 < 2 { Ok([Subscribed { course: 2 }]) } else { Err("full") };
    node.decide_by_tags([tag], decide).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_decision_on_a_misspelled_tag_is_logged_and_never_refused() {
    let node = start([]).await;
    for is_free in [true, true, false] {
        assert_eq!(subscribe::<0>(&node, &tag_of::<Subscribed>().course(2)).await.is_ok(), is_free);
    }
    for tag in ["coarse=2", "course:2", "course_id=2", "2"] {
        subscribe::<0>(&node, tag).await.unwrap();
    }
    assert_eq!(warnings("coarse=2"), 1);
}

#[tokio::test(start_paused = true)]
async fn tags_that_are_added_by_hand_work_and_are_logged_once_if_nothing_has_them() {
    let node = start([]).await;
    node.append("s", [Subscribed { course: 2 }]).tagged(["course:2"]).await.unwrap();
    for tag in ["course:2", "course=3", "class=2"] {
        subscribe::<1>(&node, tag).await.unwrap();
    }
    assert_eq!(warnings("Seats<1>"), 0);
    for tag in ["tenant=2", "course:closed", "course:12"] {
        subscribe::<1>(&node, tag).await.unwrap();
    }
    assert_eq!((warnings("Seats<1>"), warnings("tenant=2")), (1, 1));
    let both = |_: &Seats<2>, _: &Seats<2>| [Subscribed { course: 4 }];
    node.decide_by_tags(["course=4", "course:4"], both).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_processor_that_is_restricted_to_an_undeclared_tag_is_logged() {
    let typed = Processor::new("typed").on(ignore::<Subscribed>).tags(["course:77", "course=78"]);
    start([typed, Processor::new("any").on_any(ignore).tags(["course:79"])]).await;
    assert_eq!(["course:77", "course=78", "course:79"].map(warnings), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn two_types_with_one_name_are_logged() {
    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "paid.v1")]
    struct Paid;
    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "paid.v1")]
    struct Refunded;
    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "paid.v1")]
    struct Cancelled;
    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "sent.v1")]
    struct SentV1;
    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "sent.v1", from = SentV1)]
    struct Sent;
    impl From<SentV1> for Sent {
        fn from(_: SentV1) -> Self {
            Self
        }
    }

    let one = Processor::new("one").on(ignore::<Paid>).on(ignore::<Paid>).on(ignore::<Sent>).with_state(7);
    let node = start([one, Processor::new("other").on_batch(ignore::<Batch<Refunded>>)]).await;
    assert_eq!(["paid.v1", "::Paid", "::Refunded", "sent.v1"].map(warnings), [1; 4]);
    node.append("s", [Cancelled, Cancelled]).await.unwrap();
    assert_eq!(warnings("::Cancelled"), 1);
}

#[derive(Serialize, Deserialize)]
struct PrivateId(u8);

impl Display for PrivateId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// A public, generic event with a private type and awkward names in its tags.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "awkward.v1", tags(type = 0, crate = 1, camelCase = 2, new = 2))]
#[serde(bound = "")]
pub struct Awkward<E: Display + Serialize + DeserializeOwned + Send + Sync + 'static>(String, PrivateId, E)
where
    Self: Send;

#[test]
fn constructors_write_the_tags_of_their_events() {
    #[derive(Event, Serialize, Deserialize)]
    #[event(tags(id))]
    enum Family {
        #[event(name = "numbered.v1")]
        Numbered { id: u8 },
        #[event(name = "named.v1", tags(id, size))]
        Named { id: String, size: u64 },
    }
    impl Family {
        fn size() -> &'static u64 {
            &3
        }
    }

    let tag = tag_of::<Family>();
    assert_eq!(Family::Numbered { id: 1 }.tags(), [tag.id(1)]);
    assert_eq!(Family::Named { id: "a".into(), size: 3 }.tags(), [tag.id("a"), tag.size(Family::size())]);
    let tag = tag_of::<Awkward<bool>>();
    let built = [tag.r#type("a"), tag.crate_(PrivateId(1)), tag.camelCase(true), tag.new(true)];
    assert_eq!(Awkward("a".into(), PrivateId(1), true).tags(), built);
}
