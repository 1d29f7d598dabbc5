//! Segments and versions change while events are handled, each program with a store of its own.

use evener::Promotion;

use super::*;

/// Appends the events of 20 keys, one after the other, until `stop` is cancelled; returns how many each key has.
async fn append_until(store: PostgresStore, stop: tokio_util::sync::CancellationToken) -> u32 {
    let events = Node::on(store);
    let mut nth = 0;
    while !stop.is_cancelled() {
        events.append("s", (0..20).map(|key| Counted { key, nth })).await.unwrap();
        nth += 1;
    }
    nth
}

impl Database {
    /// Returns the stores of two programs. No lease expires while a test runs: events would be handled again.
    async fn two_stores(&self) -> [PostgresStore; 2] {
        let connect = async || PostgresStore::connect(&self.server.url()).await.unwrap().lease(LONG);
        [connect().await, connect().await]
    }

    /// Waits until a processor has this many segments, each with an owner, and none is about to be split or merged.
    async fn wait_for_segments(&self, processor: &str, segments: i64) {
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        let found = "SELECT count(*), count(*) FILTER (WHERE owner IS NOT NULL AND reshape IS NULL)
            FROM evener_segments WHERE processor = $1";
        let reached = async {
            while sqlx::query_as::<_, (i64, i64)>(found).bind(processor).fetch_one(&self.pool).await.unwrap()
                != (segments, segments)
            {
                looks.tick().await;
            }
        };
        timeout(LONG, reached).await.unwrap_or_else(|_| panic!("{processor} never had {segments} segments"));
    }

    /// Waits until a version has replaced the other ones.
    async fn wait_for_version(&self, processor: &str) {
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        let role = "SELECT role::text FROM evener_processors WHERE name = $1";
        let replaced = async {
            while sqlx::query_scalar::<_, String>(role).bind(processor).fetch_one(&self.pool).await.unwrap()
                != "\"Present\""
            {
                looks.tick().await;
            }
        };
        timeout(LONG, replaced).await.unwrap_or_else(|_| panic!("{processor} was not promoted"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn segments_are_split_and_merged_by_any_program_without_repeating_an_event() {
    let database = Database::start().await;
    let (seen, stores) = (Seen::default(), database.two_stores().await);
    let counter = |program| Processor::new("counter").on(see).segments(2).with_state(seen.of(program));
    let (one, two) = (stores[0].run(counter(1)).await.unwrap(), stores[1].run(counter(2)).await.unwrap());
    database.wait_for_shares("counter", &[1, 1]).await;
    let stop = tokio_util::sync::CancellationToken::new();
    let appending = tokio::spawn(append_until(database.store.clone(), stop.clone()));
    for (program, segments) in [(&one, 3), (&two, 4), (&two, 5)] {
        assert_eq!(program.split(None).await.unwrap(), 1);
        database.wait_for_segments("counter", segments).await;
    }
    for (program, segments) in [(&two, 4), (&one, 3), (&one, 2)] {
        assert_eq!(program.merge(None).await.unwrap(), 1);
        database.wait_for_segments("counter", segments).await;
    }
    stop.cancel();
    let appended = appending.await.unwrap();
    caught_up(&two).await;
    let expect: BTreeMap<u32, Vec<u32>> = (0..20).map(|key| (key, (0..appended).collect())).collect();
    assert!(seen.by_key() == expect, "each event is handled once, in order: {:?}", seen.by_key());
    assert!(one.split(Some(evener::SegmentId(9))).await.is_err());
    one.stop().await;
    two.stop().await;
}

/// Handles all events, and once more those that are no replays.
fn versioned(all: &Seen, new: &Seen) -> Processor {
    async fn see_all(event: Counted, State((all, _)): State<(Seen, Seen)>) {
        all.events.lock().unwrap().push((event.key, event.nth, 0));
    }
    async fn see_new(event: Counted, State((_, new)): State<(Seen, Seen)>) {
        new.events.lock().unwrap().push((event.key, event.nth, 0));
    }
    Processor::new("totals").on(see_all).on(see_new).no_replay().segments(2).with_state((all.clone(), new.clone()))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_version_follows_the_present_one_and_replaces_it_until_that_is_brought_back() {
    let database = Database::start().await;
    let (new, first, second) = (Seen::default(), Seen::default(), Seen::default());
    let stores = database.two_stores().await;
    let one = stores[0].run(versioned(&first, &new)).await.unwrap();
    let two = stores[1].run(versioned(&second, &new).version(2).segments(3)).await.unwrap();
    database.append(0..20, 0).await;
    caught_up(&one).await;
    caught_up(&two).await;
    let each = |nth: &[u32]| (0..20).map(|key| (key, nth.to_vec())).collect::<BTreeMap<_, _>>();
    assert_eq!([first.by_key(), second.by_key(), new.by_key()], [each(&[0]), each(&[0]), each(&[0])]);
    // It does not pass the present one.
    one.stop().await;
    database.append(0..20, 1).await;
    assert!(timeout(Duration::from_millis(400), two.caught_up()).await.is_err());
    assert_eq!(second.by_key(), each(&[0]));
    let one = stores[0].run(versioned(&first, &new)).await.unwrap();
    caught_up(&two).await;

    assert_eq!(two.promote(Promotion::default()).await.unwrap(), 1);
    database.wait_for_version("totals@2").await;
    database.append(0..20, 2).await;
    caught_up(&two).await;
    assert_eq!([first.by_key(), second.by_key()], [each(&[0, 1]), each(&[0, 1, 2])]);

    assert_eq!(two.promote(Promotion::of(1)).await.unwrap(), 1);
    database.wait_for_version("totals").await;
    database.append(0..20, 3).await;
    caught_up(&one).await;
    assert_eq!([first.by_key(), second.by_key()], [each(&[0, 1, 2, 3]), each(&[0, 1, 2])]);
    assert_eq!(new.by_key(), each(&[0, 1, 2, 3]), "each event is new for one version");
    assert!(one.promote(Promotion::of(3)).await.unwrap_err().is(&evener::codes::UNKNOWN_PROCESSOR));
    one.stop().await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn events_are_emitted_once_while_a_version_replaces_another() {
    let database = Database::start().await;
    let stores = database.two_stores().await;
    let one = stores[0].run(Processor::new("doubling").on(double).segments(2)).await.unwrap();
    let stop = tokio_util::sync::CancellationToken::new();
    let appending = tokio::spawn(append_until(database.store.clone(), stop.clone()));
    let next = Processor::new("doubling").version(2).promote_when_caught_up().on(double).segments(3);
    let two = stores[1].run(next).await.unwrap();
    database.wait_for_version("doubling@2").await;
    stop.cancel();
    let appended = appending.await.unwrap();
    database.append(0..20, appended).await;
    caught_up(&two).await;
    for key in 0..20 {
        let expect: Vec<_> = (0..=appended).map(|nth| 2 * i64::from(nth)).collect();
        assert_eq!(database.doubled(key).await, expect, "key {key}");
    }
    one.stop().await;
    two.stop().await;
}
