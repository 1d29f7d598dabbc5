//! `--handle-added` delivers exactly the events that no version has handled as new.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    lifetime_tests::{SECOND, builder},
    redelivery_tests::named,
};
use crate::{
    Meta, Node, Processor, Promotion, Result,
    handler::{Error, Raw, Replaying, State},
};

type Seen = Arc<Mutex<Vec<String>>>;
/// The stream whose events fail, and their error.
type Failing = (&'static str, fn() -> Error);

/// Returns a version that selects these types, notes the new events of the type `b`, and may fail at a stream.
fn version(number: u32, kinds: &[&str], seen: &Seen, failing: Option<Failing>) -> Processor {
    let note = move |event: Raw, meta: Meta, Replaying(is_replay): Replaying, State(seen): State<Seen>| async move {
        match failing {
            Some((stream, error)) if meta.stream() == Some(stream) && !is_replay => return Err(error()),
            _ if event.event.kind == "b" && !is_replay => seen.lock().push(meta.stream().unwrap().into()),
            _ => {}
        }
        Result::Ok(())
    };
    Processor::new("p").version(number).segments(2).types(kinds.iter().copied()).on_any(note).with_state(seen.clone())
}

async fn append(node: &Node, kind: &str, stream: &str) {
    node.append_raw([named(kind, stream, &format!("{kind}{stream}"))]).await.unwrap();
    sleep(5 * SECOND).await;
}

async fn promote(node: &Node, promotion: Promotion) {
    node.processor("p").promote(promotion).await.unwrap();
    sleep(5 * SECOND).await;
}

async fn handle_added(node: &Node, version: u32) {
    node.processor("p").promote_and_handle_added(Promotion::of(version)).await.unwrap();
    sleep(5 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn it_delivers_what_a_version_had_set_aside_at_its_rollback() {
    let (seen, all) = (Seen::default(), ["a", "b"]);
    let faulty = version(2, &all, &seen, Some(("bad", || Error::set_aside("a bug"))));
    let node = builder().processor(version(1, &["a"], &seen, None)).processor(faulty);
    let node = node.processor(version(3, &all, &seen, None)).start().await.unwrap();
    promote(&node, Promotion::of(2)).await;
    append(&node, "b", "bad").await;
    append(&node, "b", "good").await;
    promote(&node, Promotion { leave_letters: true, ..Promotion::of(1) }).await;
    handle_added(&node, 3).await;
    assert_eq!(*seen.lock(), ["good", "bad"]);
}

#[tokio::test(start_paused = true)]
async fn it_repeats_nothing_of_a_segment_that_lagged_at_a_promotion() {
    let (seen, all) = (Seen::default(), ["a", "b"]);
    let stalling = version(1, &["a"], &seen, Some(("s", || Error::unavailable(SECOND, "a bug"))));
    let node = builder().processor(stalling).processor(version(2, &all, &seen, None));
    let node = node.processor(version(3, &all, &seen, None)).start().await.unwrap();
    append(&node, "a", "s").await;
    append(&node, "b", "s").await;
    for stream in ["t", "u", "v", "w", "x"] {
        append(&node, "a", stream).await;
    }
    promote(&node, Promotion::of(2)).await;
    promote(&node, Promotion::of(1)).await;
    handle_added(&node, 3).await;
    assert_eq!(*seen.lock(), ["s"]);
}
