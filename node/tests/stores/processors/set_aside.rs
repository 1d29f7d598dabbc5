//! Sequences that are set aside.

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn p10_a_sequence_with_a_long_name_is_set_aside() {
    async fn refuse(event: Raw) -> Result {
        if event.event.kind == "refused" { Err(Error::set_aside("no")) } else { Ok(()) }
    }
    let database = Database::start().await;
    let processor = Processor::new("long").on_any(refuse).sequencing(Sequencing::Extension("order".into()));
    let running = database.store.run(processor).await.unwrap();
    // Random, since a database compresses what it can.
    let name: String = (0..120).map(|_| Uuid::new_v4().simple().to_string()).collect();
    let event = |kind: &str, order: &str| evener::RawEvent {
        id: Uuid::new_v4(),
        source: "/test".into(),
        kind: kind.into(),
        extensions: vec![("order".into(), format!("{order:?}"))],
        ..Default::default()
    };
    let events = vec![event("refused", &name), event("accepted", &name), event("accepted", "short")];
    database.store.append(Request { events, ..Request::default() }).await.unwrap();
    has_dead_sequence(&running).await;
    let dead_letters = running.dead_letters().await.unwrap();
    assert_eq!((dead_letters.len(), dead_letters[0].count, dead_letters[0].sequence == name), (1, 2, true));
    running.stop().await;
}

/// Pauses its processor when it handles an event again.
#[derive(Clone, Default)]
struct Pausing {
    seen: Seen,
    processor: Arc<std::sync::OnceLock<RunningProcessor>>,
}

async fn pause_at_a_retry(event: Counted, Attempt(attempt): Attempt, State(state): State<Pausing>) -> Result {
    if event.nth == 0 && attempt == 1 {
        return Err(Error::retry("planned"));
    }
    if event.nth == 0 {
        state.processor.get().expect("it runs").set_paused(true).await?;
    }
    state.seen.events.lock().unwrap().push((event.key, event.nth, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_paused_processor_begins_no_further_event_that_was_set_aside() {
    let database = Database::with_long_lease().await;
    let state = Pausing::default();
    let pausing = Processor::new("pausing").on(pause_at_a_retry).retry(500.millis(), 500.millis(), 9);
    for nth in 0..3 {
        database.append(7..8, nth).await;
    }
    let running = database.store.run(pausing.with_state(state.clone())).await.unwrap();
    let running = state.processor.get_or_init(|| running);
    let mut looks = tokio::time::interval(Duration::from_millis(20));
    timeout(LONG, async {
        while state.seen.by_key().is_empty() {
            looks.tick().await;
        }
    })
    .await
    .expect("the first event is retried");
    timeout(LONG, async {
        while running.dead_letters().await.unwrap().first().is_some_and(|aside| aside.count == 3) {
            looks.tick().await;
        }
    })
    .await
    .expect("the first event is handled again");
    assert_eq!(state.seen.by_key()[&7], [0], "the others wait until it is resumed");
    running.set_paused(false).await.unwrap();
    timeout(LONG, async {
        while !running.dead_letters().await.unwrap().is_empty() {
            looks.tick().await;
        }
    })
    .await
    .expect("all are handled");
    assert_eq!(state.seen.by_key()[&7], [0, 1, 2]);
}
