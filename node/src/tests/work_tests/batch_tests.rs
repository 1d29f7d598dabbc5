//! Handlers of batches in a worker.

use super::*;

/// Stores a batch, and reports its length.
async fn store(batch: Batch<Credited>, mut database: Checkpoint<Sqlite>, State(app): State<App>) -> Result {
    app.calls.fetch_add(batch.len(), SeqCst);
    for credited in &*batch {
        let insert = sqlx::query("INSERT INTO entries VALUES ($1)").bind(credited.event.account.cast_signed());
        insert.execute(&mut *database).await?;
    }
    (app.on_call)(batch.len() as u64);
    Ok(())
}

fn storing() -> Processor<App> {
    Processor::new("accounts").on_batch(store).segments(1)
}

/// Waits until a worker has handled a first event, so that the node knows that it takes batches.
async fn connected(served: &Served) {
    served.created("accounts").await;
    served.append(0..1).await;
    served.settled("accounts").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_a_batch_that_fails_is_halved_and_only_the_sequence_of_the_bad_event_waits() {
    /// Whether the event at position 8 can be handled, and the positions of the batches that were.
    type Seen = Arc<(AtomicBool, Mutex<Vec<Vec<u64>>>)>;
    async fn record(batch: Batch<Credited>, State(seen): State<Seen>) -> Result {
        let positions: Vec<u64> = batch.iter().map(|credited| credited.position.0).collect();
        if positions.contains(&8) && !seen.0.load(SeqCst) {
            return Err(Error::set_aside("planned"));
        }
        seen.1.lock().push(positions);
        Ok(())
    }
    let (batches, single) = (Component::new("a").on_batch(record), Component::new("b").on(async |_: Credited| {}));
    let with_components = Processor::new("accounts").segments(2).component(batches).component(single);
    for processor in [Processor::new("accounts").segments(1).on_batch(record), with_components] {
        let served = Served::start().await;
        let (proxy, seen) = (served.proxy().await, Seen::default());
        let (working, stop) = proxy.work(processor.with_state(seen.clone()));
        connected(&served).await;
        served.node.append("a", (1..100).map(|at| Credited { account: at % 5 })).await.unwrap();
        crate::tests::passed(&served.node, "accounts").await;
        let (waiting, handled): (Vec<u64>, Vec<u64>) = (0..100).partition(|at| *at >= 8 && at % 5 == 3);
        assert_eq!(seen.1.lock().concat(), handled);
        assert!(seen.1.lock().iter().any(|batch| batch.len() > 5), "a batch has several events of a sequence");

        seen.0.store(true, SeqCst);
        served.node.dead_letters("accounts").retry(sequence("3")).await.unwrap();
        served.settled("accounts").await;
        assert_eq!(seen.1.lock().concat(), [handled, waiting].concat());
        stop.cancel();
        working.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_a_batch_whose_answer_is_lost_after_the_commit_is_not_handled_again() {
    let served = Served::start().await;
    let (pool, proxy) = (served.database(3).await, Arc::new(served.proxy().await));
    let (wire, was_held) = (proxy.clone(), Arc::new(AtomicBool::new(false)));
    let held = was_held.clone();
    let app = App::new(&pool, move |events| {
        if events > 1 && !held.swap(true, SeqCst) {
            wire.set(Wire::Held);
        }
    });
    let (working, stop) = proxy.work(storing().with_state(app.clone()));
    connected(&served).await;
    served.append(1..40).await;
    while entries(&pool).await.len() < 3 {
        sleep(PAUSE).await;
    }
    assert!(was_held.load(SeqCst), "the events came in a batch");
    proxy.set(Wire::Closed);
    served.settled("accounts").await;
    assert_eq!((entries(&pool).await, app.calls.load(SeqCst)), ((0..40).collect(), 40));
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_a_batch_that_fails_leaves_nothing_in_the_database() {
    let served = Served::start().await;
    let (pool, proxy) = (served.database(3).await, served.proxy().await);
    let app = App::new(&pool, |events| assert!(events <= 4, "planned"));
    let (working, stop) = proxy.work(storing().with_state(app.clone()));
    connected(&served).await;
    served.append(1..20).await;
    served.settled("accounts").await;
    assert_eq!(entries(&pool).await, (0..20).collect::<Vec<_>>());
    assert!(app.calls.load(SeqCst) > 20, "a batch has failed");
    stop.cancel();
    working.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_batch_after_a_replay_that_was_left_out_is_committed_at_once() {
    let served = Served::start().await;
    let (pool, proxy) = (served.database(3).await, served.proxy().await);
    let app = App::new(&pool, |_| {});
    let (working, stop) = proxy.work(storing().no_replay().with_state(app.clone()));
    connected(&served).await;
    served.node.processor("accounts").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    served.append(1..5).await;
    served.settled("accounts").await;
    assert_eq!((entries(&pool).await, app.calls.load(SeqCst)), ((0..5).collect(), 5));
    stop.cancel();
    working.await.unwrap().unwrap();
}
