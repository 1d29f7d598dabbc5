//! Decisions on real logs: alone, beside many others, and with snapshots.

use std::{
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    time::Duration,
};

use evener_api::internal::{AnyReply, AnyRequest, Pending, Service};
use futures::future::join_all;

use super::*;
use crate::codes;
use crate::{
    api::Page,
    prelude::{Deserialize, Revision, Serialize, Snapshots},
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, crate::Event)]
enum Movement {
    #[event(name = "credited.v1")]
    Credited { cents: i64 },
    #[event(name = "debited.v1")]
    Debited { cents: i64 },
}

use Movement::{Credited, Debited};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Account {
    cents: i64,
}

impl Account {
    fn change(&mut self, movement: Movement) {
        match movement {
            Credited { cents } => self.cents += cents,
            Debited { cents } => self.cents -= cents,
        }
    }

    fn debit(&self, cents: i64) -> Result<Vec<Movement>, String> {
        if self.cents < cents { Err(format!("{} cents are left", self.cents)) } else { Ok(vec![Debited { cents }]) }
    }
}

impl Aggregate for Account {
    type Event = Movement;
    const SNAPSHOTS: Snapshots<Self> = Snapshots::named("account.v1").after_events(10);

    fn evolve(&mut self, movement: Movement) {
        self.change(movement);
    }
}

/// The same account in a later version of the program, with another type.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct LaterAccount {
    account: Account,
    debits: u32,
}

impl Aggregate for LaterAccount {
    type Event = Movement;
    const SNAPSHOTS: Snapshots<Self> = Snapshots::named("account.v2").after_events(10);

    fn evolve(&mut self, movement: Movement) {
        self.debits += u32::from(matches!(movement, Debited { .. }));
        self.account.change(movement);
    }
}

/// The later type with the previous name of the snapshots.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Unnamed(LaterAccount);

impl Aggregate for Unnamed {
    type Event = Movement;
    const SNAPSHOTS: Snapshots<Self> = Snapshots::named("account.v1").after_events(10);

    fn evolve(&mut self, movement: Movement) {
        self.0.evolve(movement);
    }
}

async fn ephemeral() -> Node {
    Node::ephemeral().start().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_decision_appends_its_events_or_refuses_or_has_nothing_to_do() {
    let node = ephemeral().await;
    let appended = node.decide("a", |_: &Account| [Credited { cents: 100 }]).await.unwrap();
    assert_eq!((appended.first, appended.next), (Position(0), Position(1)));
    node.decide("a", |account: &Account| account.debit(70)).await.unwrap();
    let refused = node.decide("a", |account: &Account| account.debit(70)).await.unwrap_err();
    assert!(matches!(refused, DecisionError::Refused(why) if why == "30 cents are left"));
    let nothing = node.decide("a", |_: &Account| None::<Movement>).await.unwrap();
    assert_eq!((nothing.first, nothing.next), (Position(2), Position(2)));
    let loaded = node.load::<Account>("a").await.unwrap();
    assert_eq!(loaded, Loaded { state: Account { cents: 30 }, revision: Some(Revision(1)), events: 2 });
    assert_eq!(node.load::<Account>("b").await.unwrap(), Loaded::default());

    let orders = node.context("orders");
    orders.create().await.unwrap();
    orders.decide("a", |account: &Account| [Credited { cents: account.cents + 1 }]).await.unwrap();
    assert_eq!(orders.load::<Account>("a").await.unwrap().state.cents, 1);
}

/// An account with a snapshot at each debit, or whenever loading it takes any time.
#[derive(Debug, Default, Serialize, Deserialize)]
struct WithPolicy<const IS_BY_TIME: bool>(Account);

impl<const IS_BY_TIME: bool> Aggregate for WithPolicy<IS_BY_TIME> {
    type Event = Movement;
    const SNAPSHOTS: Snapshots<Self> = match IS_BY_TIME {
        true => Snapshots::named("by-time.v1").after_loading(Duration::ZERO),
        false => Snapshots::named("by-type.v1").at_event("debited.v1"),
    };

    fn evolve(&mut self, movement: Movement) {
        self.0.change(movement);
    }
}

#[tokio::test]
async fn a_snapshot_is_taken_at_a_type_of_events_or_after_slow_loading() {
    let node = ephemeral().await;
    node.append("a", [Credited { cents: 2 }, Credited { cents: 3 }]).await.unwrap();
    for events in [2, 0] {
        assert_eq!(node.load::<WithPolicy<true>>("a").await.unwrap().events, events);
        assert_eq!(node.load::<WithPolicy<false>>("a").await.unwrap().events, 2);
    }
    node.append("a", [Debited { cents: 1 }, Credited { cents: 4 }]).await.unwrap();
    for events in [4, 0] {
        let loaded = node.load::<WithPolicy<false>>("a").await.unwrap();
        assert_eq!((loaded.events, loaded.state.0.cents), (events, 8));
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_snapshot_only_the_events_since_are_read() {
    let node = ephemeral().await;
    for _ in 0..35 {
        node.decide("a", |_: &Account| [Credited { cents: 1 }]).await.unwrap();
    }
    let loaded = node.load::<Account>("a").await.unwrap();
    assert_eq!((loaded.state.cents, loaded.revision, loaded.events), (35, Some(Revision(34)), 5));
    let snapshots = node.context("snapshots").read(Criteria::ANY).await.unwrap().events;
    let revisions = snapshots.iter().map(|stored| stored.event.extensions[1].1.as_str());
    assert_eq!(revisions.collect::<Vec<_>>(), ["9", "19", "29"]);

    let loaded = node.load::<LaterAccount>("a").await.unwrap();
    assert_eq!((loaded.state.account.cents, loaded.events), (35, 35), "snapshots of another version are not used");
    assert_eq!(node.load::<LaterAccount>("a").await.unwrap().events, 0, "now there is one");
    assert_eq!(node.load::<Account>("a").await.unwrap().events, 5, "both are kept");
    let loaded = node.load::<Unnamed>("a").await.unwrap();
    assert_eq!((loaded.state.0.account.cents, loaded.events), (35, 35), "data of another type is not used");
}

#[tokio::test(start_paused = true)]
async fn concurrent_decisions_on_one_aggregate_lose_nothing_and_keep_its_rules() {
    let (node, calls) = (ephemeral().await, AtomicU32::new(0));
    node.append("a", [Credited { cents: 400 }]).await.unwrap();
    let debits = async || {
        let mut accepted = 0;
        for _ in 0..8 {
            let debit = |account: &Account| {
                calls.fetch_add(1, SeqCst);
                account.debit(1)
            };
            match node.decide("a", debit).await {
                Ok(_) => accepted += 1,
                Err(DecisionError::Refused(why)) => assert_eq!(why, "0 cents are left"),
                Err(DecisionError::Failed(error)) => panic!("{error:?}"),
            }
        }
        accepted
    };
    let accepted: i64 = join_all((0..64).map(|_| debits())).await.into_iter().sum();
    let events = node.read(Criteria::ANY).stream("a").await.unwrap().events;
    assert_eq!((accepted, events.len()), (400, 401), "512 debits of 1 cent were tried");
    assert_eq!(node.load::<Account>("a").await.unwrap().state.cents, 0);
    let calls = calls.load(SeqCst);
    assert!(calls < 4 * 512, "they take turns instead of repeating each other: {calls} decisions");
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, crate::Event)]
#[event(key = course, tags(course))]
enum Change {
    #[event(name = "course.defined.v1")]
    Defined { course: u32, seats: usize },
    #[event(name = "student.subscribed.v1", tags(course, student))]
    Subscribed { course: u32, student: u32 },
}

use Change::{Defined, Subscribed};

#[derive(Default)]
struct Course {
    seats: usize,
    taken: usize,
}

impl Aggregate for Course {
    type Event = Change;

    fn evolve(&mut self, change: Change) {
        match change {
            Defined { seats, .. } => self.seats = seats,
            Subscribed { .. } => self.taken += 1,
        }
    }
}

#[derive(Default)]
struct Student(Vec<u32>);

impl Aggregate for Student {
    type Event = Change;

    fn evolve(&mut self, change: Change) {
        if let Subscribed { course, .. } = change {
            self.0.push(course);
        }
    }
}

const COURSES_OF_STUDENT: usize = 3;

fn subscribe(course: u32, student: u32) -> impl Fn(&Course, &Student) -> Result<[Change; 1], &'static str> {
    move |of_course, of_student| match (of_course, of_student) {
        (Course { seats, taken }, _) if taken >= seats => Err("full"),
        (_, Student(courses)) if courses.contains(&course) => Err("twice"),
        (_, Student(courses)) if courses.len() >= COURSES_OF_STUDENT => Err("busy"),
        _ => Ok([Subscribed { course, student }]),
    }
}

fn tags(course: u32, student: u32) -> [String; 2] {
    [format!("course={course}"), format!("student={student}")]
}

#[tokio::test(start_paused = true)]
async fn a_decision_on_two_tags_keeps_the_limits_of_both_under_concurrent_load() {
    let node = ephemeral().await;
    for course in 0..6 {
        node.decide_by_tags([format!("course={course}")], |_: &Course| [Defined { course, seats: 5 }]).await.unwrap();
    }
    // Each of 12 students tries each of 6 courses twice, all at once.
    let all = (0..144).map(|n| (n % 6, n / 6 % 12));
    let answers = join_all(all.map(|(course, student)| {
        let node = &node;
        async move { node.decide_by_tags(tags(course, student), subscribe(course, student)).await }
    }));
    let mut accepted = 0;
    for answer in answers.await {
        match answer {
            Ok(_) => accepted += 1,
            Err(DecisionError::Refused(_)) => {}
            Err(DecisionError::Failed(error)) => panic!("{error:?}"),
        }
    }
    let count = async |tag: String| {
        let item = crate::Criterion { types: vec!["student.subscribed.v1".into()], tags: vec![tag] };
        node.read(Criteria(vec![item])).await.unwrap().events.len()
    };
    let (mut of_courses, mut of_students) = (Vec::new(), Vec::new());
    for course in 0..6 {
        of_courses.push(count(format!("course={course}")).await);
    }
    for student in 0..12 {
        of_students.push(count(format!("student={student}")).await);
    }
    assert!(of_courses.iter().all(|taken| *taken <= 5), "{of_courses:?}");
    assert!(of_students.iter().all(|courses| *courses <= COURSES_OF_STUDENT), "{of_students:?}");
    assert_eq!(of_courses.iter().sum::<usize>(), accepted, "none is lost");
    assert!(accepted >= 20, "{of_courses:?} {of_students:?}");
}

#[tokio::test(start_paused = true)]
async fn events_without_tags_or_with_other_payloads_are_reported() {
    let node = ephemeral().await;
    let untagged = node.decide_by_tags(["account=7"], |_: &Account| [Credited { cents: 1 }]).await.unwrap_err();
    let DecisionError::Failed(error) = untagged;
    assert!(error.is(&codes::INVALID_APPEND) && error.hint.contains("tags("), "{error:?}");

    let other =
        RawEvent { kind: "credited.v1".into(), stream: Some("a".into()), source: "/t".into(), ..Default::default() };
    node.append_raw([other]).await.unwrap();
    let error = node.load::<Account>("a").await.unwrap_err();
    assert!(error.is(&codes::UNDECODABLE) && error.message.contains("credited.v1 at 0"), "{error:?}");
}

/// Answers as if another process always appended first.
#[derive(Default)]
struct Contended(AtomicU32);

impl Service for Contended {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        let answer = match request {
            AnyRequest::Append(_) => {
                self.0.fetch_add(1, SeqCst);
                Err(ApiError::new(&codes::REVISION, "the stream a is at revision 7"))
            }
            _ => Ok(AnyReply::Read(Page { end: true, ..Page::default() }.pack())),
        };
        Box::pin(std::future::ready(answer))
    }
}

#[tokio::test(start_paused = true)]
async fn p10_a_decision_is_made_a_limited_number_of_times() {
    let contended = Arc::new(Contended::default());
    let node = Node::over(contended.clone(), "n", Duration::ZERO);
    let error = node.decide("a", |_: &Account| [Credited { cents: 1 }]).await.unwrap_err();
    assert_eq!(contended.0.load(SeqCst), DECISION_ATTEMPTS_MAX);
    assert!(error.to_string().starts_with("decided 32 times, and others appended first each time: the stream a"));
}
