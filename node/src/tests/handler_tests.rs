//! Batches, and sequences that a function names.

use std::sync::{Arc, Mutex};

use crate::prelude::*;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1", key = account)]
struct Credited {
    account: u64,
    cents: i64,
}

type Log = Arc<Mutex<Vec<String>>>;

#[tokio::test(start_paused = true)]
async fn a_batch_that_fails_is_halved_until_the_event_that_fails_is_alone() {
    type Batches = Arc<Mutex<Vec<Vec<i64>>>>;
    async fn store(batch: Batch<Credited>, State(stored): State<Batches>) -> Result {
        let cents: Vec<i64> = batch.iter().map(|credited| credited.event.cents).collect();
        if cents.contains(&-1) {
            return Err(Error::set_aside("a negative amount"));
        }
        stored.lock().unwrap().push(cents);
        Ok(())
    }
    let stored = Batches::default();
    let processor = Processor::new("p").on_batch(store).with_state(stored.clone()).segments(1);
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.processor("p").pause().await.unwrap();
    let amounts = (0..100).map(|cents| if cents == 37 { -1 } else { cents });
    node.append("a", amounts.clone().map(|cents| Credited { account: cents as u64, cents })).await.unwrap();
    node.processor("p").resume().await.unwrap();
    super::passed(&node, "p").await;
    let batches = stored.lock().unwrap().clone();
    assert_eq!(batches.concat(), amounts.filter(|cents| *cents >= 0).collect::<Vec<_>>(), "in order, each once");
    assert!(batches.len() < 20, "{batches:?}");
    let dead_letters = node.dead_letters("p").list().await.unwrap();
    assert_eq!(dead_letters.iter().map(|sequence| sequence.letters.len()).sum::<usize>(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_function_of_the_program_names_sequences() {
    async fn log(event: Credited, State(log): State<Log>) -> Result {
        log.lock().unwrap().push(event.cents.to_string());
        if event.cents == 0 { Err(Error::set_aside("no")) } else { Ok(()) }
    }
    let seen = Log::default();
    // Accounts whose numbers have the same parity are one sequence.
    let parity = |event: &LogEvent| {
        let account: u64 = event.key()?.parse().expect("the name of an event for which this panics is empty");
        Some((account % 2).to_string())
    };
    let processor = Processor::new("p").on(log).sequence_by("parity", parity).with_state(seen.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    let amounts = [(1, 0), (2, 10), (3, 11), (4, 12)].map(|(account, cents)| Credited { account, cents });
    node.append("a", amounts).await.unwrap();
    super::passed(&node, "p").await;
    assert_eq!(seen.lock().unwrap().iter().filter(|cents| *cents != "0").cloned().collect::<Vec<_>>(), ["10", "12"]);
    let dead_letters = node.dead_letters("p").list().await.unwrap();
    assert_eq!(
        dead_letters
            .iter()
            .map(|dead_letter| (dead_letter.sequence.as_str(), dead_letter.letters.len()))
            .collect::<Vec<_>>(),
        [("1", 2)]
    );
    let status = node.processor("p").status().await.unwrap();
    assert_eq!(status.definition["sequencing"], "function:parity");
}

#[tokio::test(start_paused = true)]
async fn p5_a_handler_is_cancelled_at_its_deadline_and_tried_again_under_a_higher_epoch() {
    type Seen = Arc<Mutex<Vec<(u64, bool)>>>;
    async fn slow(
        _: Credited,
        Attempt(attempt): Attempt,
        claim: Claim,
        deadline: crate::Deadline,
        State(seen): State<Seen>,
    ) {
        assert_eq!(deadline.remaining(), Some(2.secs()));
        seen.lock().unwrap().push((claim.epoch.0, false));
        deadline.extend(if attempt == 1 { 3.secs() } else { 9.secs() });
        tokio::time::sleep(5.secs()).await;
        seen.lock().unwrap().push((claim.epoch.0, true));
    }
    let seen = Seen::default();
    let processor = Processor::new("p").on(slow).deadline(2.secs()).with_state(seen.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", [Credited { account: 1, cents: 1 }]).await.unwrap();
    tokio::time::sleep(20.secs()).await;
    let seen = seen.lock().unwrap().clone();
    assert!(matches!(seen[..], [(first, false), (second, false), (_, true)] if first < second), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn p4_a_backlog_in_many_segments_is_handled_once_and_in_order() {
    type Seen = Arc<Mutex<std::collections::BTreeMap<u64, Vec<i64>>>>;
    async fn note(event: Credited, State(seen): State<Seen>) {
        seen.lock().unwrap().entry(event.account).or_default().push(event.cents);
    }
    let (seen, expected) = (Seen::default(), Seen::default());
    let processor = Processor::new("p").on(note).with_state(seen.clone()).segments(128);
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.processor("p").pause().await.unwrap();
    // A read covers four blocks until one account has half of the events.
    let account = |cents: i64| if cents > 6_000 && cents % 2 == 0 { 0 } else { cents as u64 % 997 };
    for first in (0..10_000).step_by(500) {
        let events = (first..first + 500).map(|cents| Credited { account: account(cents), cents });
        events.clone().for_each(|it| expected.lock().unwrap().entry(it.account).or_default().push(it.cents));
        node.append("a", events).await.unwrap();
    }
    node.processor("p").resume().await.unwrap();
    node.caught_up("p").await.unwrap();
    assert!(*seen.lock().unwrap() == *expected.lock().unwrap());
}
