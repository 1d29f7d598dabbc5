//! What operators do with dead letters, as handlers notice it.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use super::{Node, caused_by, failed_before, of_type, sequence};
use crate::{DeadLetterEdit, ResetAt, ResetRequest, api::DeadLetter, codes, prelude::*};

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
    cents: i64,
}

type Seen = Arc<Mutex<Vec<(i64, u32)>>>;

async fn book(paid: Paid, Attempt(attempt): Attempt, State(seen): State<Seen>) -> Result {
    seen.lock().unwrap().push((paid.cents, attempt));
    if paid.cents < 0 { Err(Error::set_aside("a negative amount")) } else { Ok(()) }
}

async fn set_aside(node: &Node, count: usize) -> Vec<DeadLetter> {
    loop {
        let dead_letters = node.dead_letters("books").list().await.unwrap();
        if dead_letters.iter().map(|aside| aside.letters.len()).sum::<usize>() == count {
            return dead_letters;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn handlers_receive_the_edited_payload_and_the_log_keeps_the_event() {
    let seen = Seen::default();
    let processor = Processor::new("books").on(book).with_state(seen.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", [-5, 7, -9].map(|cents| Paid { order: 1, cents })).await.unwrap();
    let aside = set_aside(&node, 3).await;
    assert_eq!((aside[0].state.as_str(), aside[0].sequence.as_str()), ("dead", "1"));

    let dead_letters = node.dead_letters("books").because("a typing error");
    dead_letters.edit(DeadLetterEdit::json("1", r#"{"order":1,"cents":9}"#).at(Position(2))).await.unwrap();
    let edited = dead_letters.list().await.unwrap().remove(0).letters.remove(2).edited.unwrap();
    assert_eq!(edited.data.unwrap().text(), r#"{"order":1,"cents":9}"#);
    assert_eq!(*seen.lock().unwrap(), [(-5, 1)], "the failing event is not retried yet");
    let trial = node.processor("books").dry_run().reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    assert!(trial.why.unwrap().starts_with("it would handle 3 events again, and forget 1 edited payload; nothing was"));
    dead_letters.edit(DeadLetterEdit::json("1", r#"{"order":1,"cents":5}"#)).await.unwrap();
    set_aside(&node, 0).await;
    assert_eq!(*seen.lock().unwrap(), [(-5, 1), (5, 1), (7, 1), (9, 1)]);

    let log = node.read(Criteria::ANY).next_page().await.unwrap().unwrap();
    assert_eq!(log.events[0].event.data, br#"{"order":1,"cents":-5}"#);
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_cannot_be_made_says_why() {
    let seen = Seen::default();
    let processor = Processor::new("books").on(book).with_state(seen);
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", [Paid { order: 1, cents: -5 }]).await.unwrap();
    set_aside(&node, 1).await;
    let dead_letters = node.dead_letters("books");
    let error = dead_letters.edit(DeadLetterEdit::json("1", "{")).await.unwrap_err();
    assert!(error.is(&codes::INVALID_CHANGE) && error.message.contains("it is not JSON"), "{error}");
    let deep = [vec![b'['; 101], vec![b']'; 101]].concat();
    let error = dead_letters.edit(DeadLetterEdit::json("1", deep)).await.unwrap_err();
    assert!(error.message.contains("data_depth_max"), "{error}");
    let error = dead_letters.edit(DeadLetterEdit::original("1").at(Position(3))).await.unwrap_err();
    assert!(error.is(&codes::UNKNOWN_SEQUENCE) && error.message.contains("position 3 is not set aside"), "{error}");
    assert_eq!(dead_letters.edit(DeadLetterEdit::original("1")).await.unwrap().changed, Some(0));
    dead_letters.drop(sequence("1")).await.unwrap();
    assert!(dead_letters.edit(DeadLetterEdit::json("1", "1")).await.unwrap_err().is(&codes::UNKNOWN_SEQUENCE));
}

#[tokio::test(start_paused = true)]
async fn all_sequences_that_failed_for_one_reason_are_changed_together() {
    async fn refuse(paid: Paid) -> Result {
        Err(Error::set_aside(if paid.cents < 0 { "a negative amount" } else { "the books are closed" }))
    }
    let node = Node::ephemeral().processor(Processor::new("books").on(refuse)).start().await.unwrap();
    node.append("a", [(1, -5), (2, 7), (3, -9)].map(|(order, cents)| Paid { order, cents })).await.unwrap();
    set_aside(&node, 3).await;
    let dead_letters = node.dead_letters("books");
    let changed = async |cause: &str| dead_letters.drop(caused_by(cause)).await.unwrap().changed;
    assert_eq!(changed("no such cause").await, Some(0));
    assert_eq!(dead_letters.clone().dry_run().drop(of_type("order.paid.v2")).await.unwrap().changed, Some(0));
    assert_eq!(dead_letters.clone().dry_run().drop(of_type("order.paid.v1")).await.unwrap().changed, Some(3));
    assert_eq!(changed("negative").await, Some(2));
    assert_eq!(set_aside(&node, 1).await[0].sequence, "2");
}

#[tokio::test(start_paused = true)]
async fn sequences_that_failed_long_ago_are_dropped_together() {
    async fn refuse(_: Paid) -> Result {
        Err(Error::set_aside("the books are closed"))
    }
    let node = Node::ephemeral().processor(Processor::new("books").on(refuse)).start().await.unwrap();
    node.append("a", [(1, 5), (2, 7)].map(|(order, cents)| Paid { order, cents })).await.unwrap();
    let failed = set_aside(&node, 2).await.remove(0).attempts;
    assert_eq!((failed.len(), failed[0].number, failed[0].cause.as_str()), (1, 1, "the books are closed"));
    let dead_letters = node.dead_letters("books");
    let dropped = async |before: SystemTime| dead_letters.drop(failed_before(before)).await.unwrap().changed;
    let failed_at: SystemTime = failed[0].failed_at.parse::<jiff::Timestamp>().unwrap().try_into().unwrap();
    assert_eq!(dropped(failed_at).await, Some(0));
    assert_eq!(dropped(failed_at + Duration::from_hours(1)).await, Some(2));
}

/// Ten of a thousand keys always fail: the others are handled as if there were none, and the ten finish in order.
#[tokio::test(start_paused = true)]
async fn p6_keys_that_fail_delay_no_others_and_finish_in_order() {
    const KEYS: u64 = 1_000;
    const EVENTS: u64 = 5_000;
    type Books = Arc<Mutex<(bool, Vec<Paid>)>>;
    async fn book(paid: Paid, State(books): State<Books>) -> Result {
        let mut books = books.lock().unwrap();
        if paid.order % 100 == 7 && !books.0 {
            return Err(Error::retry(format!("order {} is closed", paid.order)));
        }
        books.1.push(paid);
        Ok(())
    }
    let books = Books::default();
    let processor = Processor::new("books").on(book).retry(1.secs(), 1.secs(), 3).with_state(books.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    let begun = tokio::time::Instant::now();
    for first in (0..EVENTS).step_by(500) {
        let events = (first..first + 500).map(|nth| Paid { order: nth % KEYS, cents: nth as i64 });
        node.append("a", events).await.unwrap();
    }
    super::passed(&node, "books").await;
    assert!(begun.elapsed() < Duration::from_secs(1), "they waited for retries: {:?}", begun.elapsed());
    let of_others = books.lock().unwrap().1.len() as u64;
    assert_eq!(of_others, EVENTS - EVENTS / 100, "each event of the others is handled once");

    let dead_letters = node.dead_letters("books");
    while !dead_letters.list().await.unwrap().iter().all(|aside| aside.state == "dead") {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let aside = dead_letters.list().await.unwrap();
    assert_eq!((aside.len(), aside[0].letters.len() as u64), (10, EVENTS / KEYS));
    assert!(aside.iter().all(|aside| aside.cause == format!("order {} is closed", aside.sequence)), "{aside:?}");
    assert!(aside.iter().all(|aside| aside.attempts.iter().map(|attempt| attempt.number).eq(1..=3)), "{aside:?}");

    books.lock().unwrap().0 = true;
    dead_letters.retry(caused_by("is closed")).await.unwrap();
    set_aside(&node, 0).await;
    let books = &books.lock().unwrap().1;
    assert_eq!(books.len() as u64, EVENTS);
    for key in (7..KEYS).step_by(100) {
        let of_key: Vec<i64> = books.iter().filter(|paid| paid.order == key).map(|paid| paid.cents).collect();
        assert!(of_key.is_sorted() && of_key.len() as u64 == EVENTS / KEYS, "{key}: {of_key:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_sequence_is_shown_with_its_dead_letters() {
    let processor = Processor::new("books").on(book).with_state(Seen::default());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", [(1, -5), (2, -5), (2, 7)].map(|(order, cents)| Paid { order, cents })).await.unwrap();
    let all = set_aside(&node, 3).await;
    assert_eq!(node.dead_letters("books").show("2").await.unwrap(), all[1..]);
    assert_eq!(node.dead_letters("books").show("3").await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_wait_waits_for_retries_and_fails_on_dead_sequences() {
    async fn book(paid: Paid, Attempt(attempt): Attempt) -> Result {
        match paid.order {
            1 if attempt < 3 => Err(Error::retry("later")),
            2 => Err(Error::set_aside("a bug")),
            _ => Ok(()),
        }
    }
    let node = Node::ephemeral().processor(Processor::new("books").on(book)).start().await.unwrap();
    let dead_letters = node.dead_letters("books");
    let retried = node.append("a", [0, 1].map(|order| Paid { order, cents: 1 })).await.unwrap();
    node.caught_up("books").await.unwrap();
    assert_eq!(dead_letters.list().await.unwrap(), []);
    node.append("a", [Paid { order: 2, cents: 1 }]).await.unwrap();
    assert_eq!(node.caught_up("books").await.unwrap_err().message, "books has 1 dead sequence: a bug");
    node.caught_up_to("books", retried.next).await.unwrap();
    dead_letters.skip(evener_core::command::Selection::All).await.unwrap();
    node.caught_up("books").await.unwrap();
}
