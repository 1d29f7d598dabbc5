//! The waits, the status and the tree agree on whether an event is handled.

use std::time::Duration;

use evener_core::events::append::Appended;
use tokio::time::{sleep, timeout};

use crate::{
    Promotion, ResetAt, ResetRequest, codes,
    engine::{AwaitHandled, Erase, ShowHandling, ShowTree},
    node::sequence,
    prelude::*,
};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "task")]
struct Task(String);

#[derive(Event, Serialize, Deserialize)]
#[event(name = "added")]
struct Added {}

async fn work(Task(what): Task, emit: Emit) -> Result {
    match what.as_str() {
        "fail" => Err(Error::set_aside("planned")),
        "skip" => Err(Error::skip("planned")),
        "many" => emit.append("many", (0..1_000).map(|_| Added {})),
        _ => Ok(()),
    }
}

async fn append(node: &Node, what: &str) -> Appended {
    node.append(what, [Task(what.into())]).await.unwrap()
}

/// Checks that all answers about an event follow from the word that `processor handling` has for it. The processor
/// must have come to rest.
pub(super) async fn check(node: &Node, name: &str, appended: Appended, word: &str) {
    let (mut wait, mut show, mut tree) = (AwaitHandled::default(), ShowHandling::default(), ShowTree::default());
    (wait.name, wait.first, wait.next, wait.wait_ms) = (name.into(), appended.first.0, appended.next.0, Some(500));
    (show.position, tree.position) = (appended.first.0, appended.first.0);
    let handled = match node.get(wait).await {
        Ok(answer) => answer.handled,
        Err(error) if error.is(&codes::HANDLING_FAILED) => false,
        Err(error) => panic!("{error}"),
    };
    assert_eq!(handled, matches!(word, "handled" | "not-selected"), "{name} at {appended:?} is {word}");

    let waited = timeout(Duration::from_secs(3), node.caught_up_to(name, appended.next)).await;
    assert!(word != "set-aside" || !matches!(waited, Ok(Ok(()))), "{name} at {appended:?} is {word}");
    let has_passed = waited.is_ok() || word == "set-aside";
    assert_eq!(has_passed, word != "pending", "{name} at {appended:?} is {word}");
    // This is how the command line and the clients of every release wait.
    let status = node.processor(name).status().await.unwrap();
    let is_behind = status.segments.iter().any(|it| it.token < appended.next.0 && it.lag_events > 0);
    assert_eq!(is_behind, !has_passed, "{status:?}");

    let shown = node.get(show).await.unwrap().into_iter().find(|it| it.processor == name).unwrap();
    assert_eq!(shown.outcome.as_ref().unwrap_or(&shown.state), word, "{shown:?}");
    let event = node.get(tree).await.unwrap().events.into_iter().find(|it| it.selected).unwrap();
    assert!(event.handling.iter().all(|it| it.processor != name || *it == shown), "{event:?}");
}

#[tokio::test(start_paused = true)]
async fn all_answers_agree_on_skips_resets_and_erasures() {
    let node = Node::ephemeral().processor(Processor::new("p").on(work).segments(1)).start().await.unwrap();
    let (ok, skipped, failed) = (append(&node, "ok").await, append(&node, "skip").await, append(&node, "fail").await);
    let other = node.append("other", [Added {}]).await.unwrap();
    for (appended, word) in [(ok, "handled"), (skipped, "skipped"), (failed, "set-aside"), (other, "not-selected")] {
        check(&node, "p", appended, word).await;
    }
    node.dead_letters("p").drop(sequence("fail")).await.unwrap();
    check(&node, "p", failed, "skipped").await;

    let processor = node.processor("p");
    processor.pause().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    check(&node, "p", node.append("other", [Added {}]).await.unwrap(), "not-selected").await;
    let late = append(&node, "late").await;
    check(&node, "p", late, "pending").await;
    processor.reset(ResetRequest::to(ResetAt::Head)).await.unwrap();
    check(&node, "p", late, "skipped").await;
    processor.reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    check(&node, "p", ok, "pending").await;
    processor.resume().await.unwrap();
    check(&node, "p", late, "handled").await;
    node.get(Erase::stream("late").because("test")).await.unwrap();
    check(&node, "p", late, "passed").await;
}

#[tokio::test(start_paused = true)]
async fn all_answers_agree_on_a_replaced_version() {
    let version = |number| Processor::new("p").on(work).version(number);
    let node = Node::ephemeral().processor(version(1)).processor(version(2)).start().await.unwrap();
    let before = append(&node, "ok").await;
    check(&node, "p@2", before, "handled").await;
    node.processor("p").promote(Promotion::default()).await.unwrap();
    check(&node, "p@1", node.append("other", [Added {}]).await.unwrap(), "not-selected").await;
    let after = append(&node, "ok").await;
    for (name, appended, word) in [("p", after, "handled"), ("p@1", before, "handled"), ("p@1", after, "pending")] {
        check(&node, name, appended, word).await;
    }
}

#[tokio::test(start_paused = true)]
async fn all_answers_agree_on_the_events_that_a_version_adds() {
    let version = |number| Processor::new("p").on(work).version(number);
    let next = version(2).on(async |_: Added| {}).no_replay();
    let node = Node::ephemeral().processor(version(1)).processor(next).start().await.unwrap();
    let added = node.append("other", [Added {}]).await.unwrap();
    check(&node, "p", added, "not-selected").await;
    node.processor("p").promote(Promotion::default()).await.unwrap();
    check(&node, "p", added, "passed").await;

    // The delivery waits until nothing is set aside.
    check(&node, "p", append(&node, "fail").await, "set-aside").await;
    node.processor("p").promote_and_handle_added(Promotion::default()).await.unwrap();
    check(&node, "p", added, "pending").await;
    node.dead_letters("p").drop(sequence("fail")).await.unwrap();
    check(&node, "p", added, "handled").await;
}

#[tokio::test(start_paused = true)]
async fn a_wait_fails_for_an_event_that_is_erased_before_its_turn() {
    let node = Node::ephemeral().processor(Processor::new("p").on(work)).start().await.unwrap();
    node.processor("p").pause().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let appended = append(&node, "ok").await;
    let (waited, ()) = tokio::join!(node.handled("p", appended), async {
        sleep(Duration::from_millis(10)).await;
        node.get(Erase::stream("ok").because("test")).await.unwrap();
        node.processor("p").resume().await.unwrap();
    });
    assert!(waited.unwrap_err().message.contains("erased"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_has_the_emitted_events_that_a_wait_has_confirmed() {
    let node = Node::ephemeral().processor(Processor::new("p").on(work)).start().await.unwrap();
    for _ in 0..20 {
        let appended = node.append("a", [Task("many".into())]).await.unwrap();
        let mut wait = AwaitHandled::default();
        (wait.name, wait.first, wait.next, wait.wait_ms) = ("p".into(), appended.first.0, appended.next.0, Some(0));
        while !node.get(wait.clone()).await.unwrap().handled {
            tokio::task::yield_now().await;
        }
        assert_eq!(node.read(Criteria::ANY).from(appended.next).await.unwrap().events.len(), 1_000);
    }
}
