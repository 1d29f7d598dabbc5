//! Versions of a processor in one program.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use super::Node;
use crate::{Promotion, codes, prelude::*};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
}

/// The sum of all orders, and of those that were no replays.
type Sums = Arc<[AtomicU64; 2]>;

async fn add(paid: Paid, State(sums): State<Sums>) {
    sums[0].fetch_add(paid.order, SeqCst);
}

async fn add_new(paid: Paid, State(sums): State<Sums>) {
    sums[1].fetch_add(paid.order, SeqCst);
}

fn totals(sums: &Sums) -> Processor {
    Processor::new("totals").on(add).on(add_new).no_replay().with_state(sums.clone())
}

fn read(sums: &Sums) -> [u64; 2] {
    [0, 1].map(|nth| sums[nth].load(SeqCst))
}

#[tokio::test(start_paused = true)]
async fn a_version_follows_the_present_one_and_replaces_it_until_that_is_brought_back() {
    let (first, second) = (Sums::default(), Sums::default());
    let starting = Node::ephemeral().processor(totals(&first)).processor(totals(&second).version(2));
    let node = starting.start().await.unwrap();
    node.append("a", [Paid { order: 1 }, Paid { order: 2 }]).await.unwrap();
    node.caught_up("totals").await.unwrap();
    node.caught_up("totals@2").await.unwrap();
    assert_eq!([read(&first), read(&second)], [[3, 3], [3, 0]], "the second version only replays");
    let next = node.processor("totals@2").status().await.unwrap();
    assert!(next.note.unwrap().contains("follows totals"), "it says what can be done");

    let promoted = node.processor("totals").promote(Promotion::default()).await.unwrap();
    let why = promoted.why.unwrap();
    assert!(why.starts_with("version 1 has stopped") && why.contains("delete totals@1"), "{why}");
    node.append("a", [Paid { order: 4 }]).await.unwrap();
    node.caught_up("totals").await.unwrap();
    assert_eq!([read(&first), read(&second)], [[3, 3], [7, 4]]);
    let present = node.processor("totals").status().await.unwrap();
    assert_eq!((present.name.as_str(), present.version), ("totals", 2));
    let previous = node.processor("totals@1").status().await.unwrap();
    assert_eq!((previous.name.as_str(), previous.version, previous.state.as_str()), ("totals@1", 1, "replaced"));

    node.processor("totals").promote(Promotion::of(1)).await.unwrap();
    node.append("a", [Paid { order: 8 }]).await.unwrap();
    node.caught_up("totals").await.unwrap();
    assert_eq!([read(&first), read(&second)], [[15, 11], [7, 4]], "what the second version handled is a replay");
    let error = node.processor("totals").promote(Promotion::of(3)).await.unwrap_err();
    assert!(error.is(&codes::UNKNOWN_PROCESSOR) && error.message.contains("totals@3"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_version_is_promoted_by_its_program_once_it_has_caught_up() {
    let (first, second) = (Sums::default(), Sums::default());
    let next = totals(&second).version(2).promote_when_caught_up();
    let node = Node::ephemeral().processor(totals(&first)).processor(next).start().await.unwrap();
    let mut appended = 0;
    while node.processor("totals").status().await.unwrap().version == 1 {
        node.append("a", [Paid { order: 1 }]).await.unwrap();
        appended += 1;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    node.append("a", [Paid { order: 1 }]).await.unwrap();
    node.caught_up("totals").await.unwrap();
    let ([_, old], [all, new]) = (read(&first), read(&second));
    assert_eq!((all, old + new), (appended + 1, appended + 1), "each is new for exactly one version");
}

#[tokio::test(start_paused = true)]
async fn a_promotion_names_the_added_events_and_delivers_only_them_as_new() {
    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "order.refunded.v1", key = order)]
    struct Refunded {
        order: u64,
    }
    async fn refund(refunded: Refunded, State(sums): State<Sums>) {
        sums[1].fetch_add(refunded.order, SeqCst);
    }
    let second = Sums::default();
    let next = Processor::new("totals").version(2).on(add).on(refund).no_replay().with_state(second.clone());
    let node = Node::ephemeral().processor(totals(&Sums::default())).processor(next).start().await.unwrap();
    let append = async |order| {
        node.append("a", [Paid { order }]).await.unwrap();
        node.append("a", [Refunded { order }]).await.unwrap();
        node.caught_up("totals").await.unwrap();
    };
    append(1).await;
    for handle in [node.processor("totals").dry_run(), node.processor("totals")] {
        let why = handle.promote(Promotion::default()).await.unwrap().why.unwrap();
        assert!(why.contains("1 added event (order.refunded.v1)") && why.contains("totals@2 --handle-added"), "{why}");
    }
    append(10).await;
    assert_eq!(read(&second), [11, 10]);
    assert!(node.processor("totals").status().await.unwrap().note.unwrap().contains("--handle-added"));
    let findings = async || format!("{:?}", node.get(crate::engine::GetHealth::default()).await.unwrap());
    assert!(findings().await.contains("added-events"));
    for changed in [1, 0] {
        let done = node.processor("totals").promote_and_handle_added(Promotion::default()).await.unwrap();
        node.caught_up("totals").await.unwrap();
        assert_eq!((done.changed, read(&second)), (Some(changed), [11, 11]));
    }
    assert!(!findings().await.contains("added-events"));

    // After a rollback, only the events since then are missing.
    node.processor("totals").promote(Promotion::of(1)).await.unwrap();
    append(100).await;
    node.processor("totals").promote_and_handle_added(Promotion::of(2)).await.unwrap();
    node.caught_up("totals").await.unwrap();
    assert_eq!((read(&second), node.processor("totals").status().await.unwrap().note), ([111, 111], None));
}
