//! An object of the archive that no member and no backup has.

use evener_core::{
    backoff::Backoff,
    command::{Advance, DeadLetterMove, Progress},
    common::{Epoch, SegmentId},
    erasure::loss::LossChange,
    processor::{
        Definition, Handler, OnError, Sequencing, Start,
        dead_letter::{Failure, Weight},
    },
};
use evener_store::archive::BucketFault;

use super::{
    restored_timers::{save_snapshot, set},
    *,
};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

impl TestCluster {
    /// Appends events of these streams to a chunk of their own, and returns that chunk.
    async fn fill_chunk(&self, first: u128, streams: &[&str]) -> LogIndex {
        for (id, stream) in (first..).zip(streams) {
            self.nodes[&1].append(&in_stream(id, stream)).await.unwrap();
        }
        let leader = &self.nodes[&self.leader().unwrap()];
        let chunk = leader.journal.chunks().last().unwrap().first;
        leader.seal_chunk().await.unwrap();
        chunk
    }

    /// Loses a chunk with the positions 1 to 4, a timer and a snapshot. Position 2 has more tags than a stub can keep.
    async fn with_lost_chunk(seed: u64, count: u64) -> (Self, LogIndex) {
        let mut cluster = Self::configured(seed, count, archiving).await;
        cluster.fill_chunk(0, &["ada"]).await;
        let (node, mut batch) = (&cluster.nodes[&1], in_stream(1, "ada"));
        let tags = (0..16).map(|nth| format!("n={nth}")).collect();
        batch.events.push(Event { tags, data: Vec::new(), ..in_stream(2, "bob").events.remove(0) });
        set(node, batch, (99, "timer", b"data"), YEAR).await;
        save_snapshot(node, "ada").await;
        let chunk = cluster.fill_chunk(3, &["ada", "eve"]).await;
        cluster.fill_chunk(5, &["ada", "one", "two"]).await;
        cluster.lose(chunk).await;
        (cluster, chunk)
    }

    /// Returns the object of a chunk, once no node has the chunk.
    async fn archive(&self, chunk: LogIndex) -> String {
        self.fill_chunk(1_000 + u128::from(chunk.0), &["last"]).await;
        self.until("it is archived", |it| it.nodes.values().all(|node| node.journal.is_archived(chunk))).await;
        self.nodes[&1].name_of_object(self.nodes[&1].object(chunk).unwrap().0)
    }

    async fn lose(&mut self, chunk: LogIndex) {
        let name = self.archive(chunk).await;
        BUCKET.with(|bucket| bucket.objects.lock().remove(&name)).unwrap();
        // Otherwise the leader could repair it from its cache.
        for nth in 1..=self.nodes.len() as u64 {
            self.kill(nth).await;
            self.revive(nth).await;
        }
        self.settle().await;
        pass(Duration::from_secs(3)).await;
    }

    async fn abandon(&self, chunk: LogIndex) {
        self.nodes[&1].abandon_object(chunk, false).await.unwrap();
        self.until("all have its stand-in", |it| {
            let state = it.nodes[&1].state();
            state.losses.replaced.contains(&chunk) && state.swept_by_all() >= state.storage.chunks[&chunk].0
        })
        .await;
    }

    async fn request_erasure(&self, selector: Selector) {
        let node = &self.nodes[&1];
        let request = node.prepare_erasure("default", selector).await.unwrap();
        let id = Uuid::from_u64_pair(9, node.status().applied.0);
        node.change_storage(StorageChange::Erase(Erase { id, ..request })).await.unwrap();
    }

    /// Writes the cause of an event's failure to the log.
    async fn quote(&self, context: ContextId, position: Position) {
        let definition = Definition {
            name: "p".into(),
            context,
            handler: Handler::Embedded,
            concurrency: 1,
            segments: 1,
            start: Start::Beginning,
            criteria: Criteria::default(),
            sequencing: Sequencing::Stream,
            on_error: OnError::Stop,
            backoff: Backoff::default(),
        };
        let (node, change) = (&self.nodes[&1], Change::Create(definition.into()));
        let create = Operate { operation: Uuid::from_u128(8), principal: None, reason: None, change };
        node.propose(Command::Operate(create)).await.unwrap();
        self.until("it has a session", |_| !node.state().sessions.is_empty()).await;
        let failure = Failure { attempt: 1, cause: "planned".into(), wait_ms: 1, random: 0, weight: Weight::Counts };
        let dead_letters =
            vec![DeadLetterMove::Stall { segment: SegmentId(0), epoch: Epoch(0), position, failure, unable: false }];
        let advance = node.with_state(|state, as_of| {
            let processor = *state.processors.keys().next().unwrap();
            let items = vec![Progress { processor, scanned: None, tokens: Vec::new(), dead_letters }];
            Advance { node: node.me(), session: state.sessions[&node.me()].session, as_of, items }
        });
        node.propose(Command::Advance(advance)).await.unwrap();
    }

    fn completed(&self) -> Vec<bool> {
        self.nodes[&1].state().storage.erasures.iter().map(|it| matches!(it.stage, Stage::Complete(_))).collect()
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn only_the_erasures_that_need_it_wait() {
    let (cluster, chunk) = TestCluster::with_lost_chunk(51, 1).await;
    let stream = |name: &str| Selector::Stream(name.into());
    // These two are requested before the loss is known.
    for name in ["bob", "one"] {
        cluster.request_erasure(stream(name)).await;
        pass(Duration::from_secs(1)).await;
    }
    cluster.until("the second is complete", |it| it.completed() == [false, true]).await;
    // Finding the snapshots of a tag needs its events.
    for selector in [Selector::Tag("t=3".into()), stream("two"), stream("eve")] {
        cluster.request_erasure(selector).await;
    }
    cluster.until("the fourth is complete", |it| it.completed() == [false, true, false, true, false]).await;
    cluster.abandon(chunk).await;
    cluster.until("all are complete", |it| it.completed() == [true; 5]).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn chunks_that_quote_its_events_hold_up_no_others() {
    let mut cluster = TestCluster::configured(50, 1, archiving).await;
    cluster.fill_chunk(0, &["ada"]).await;
    let lost = cluster.fill_chunk(1, &["bob"]).await;
    for id in 2..7 {
        cluster.quote(ContextId::DEFAULT, Position(1)).await;
        cluster.fill_chunk(id, &["ada"]).await;
    }
    cluster.archive(cluster.fill_chunk(7, &["eve"]).await).await;
    cluster.lose(lost).await;
    for name in ["bob", "eve"] {
        cluster.request_erasure(Selector::Stream(name.into())).await;
    }
    cluster.until("the second is complete", |it| it.completed() == [false, true]).await;
    assert_eq!(cluster.nodes[&1].state().storage.unexamined.len(), 6);
    cluster.abandon(lost).await;
    cluster.until("both are complete", |it| it.completed() == [true; 2]).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_failure_in_a_merged_context_holds_up_no_erasure_in_another_source() {
    let (mut cluster, context) =
        (TestCluster::configured(49, 1, archiving).await, evener_core::events::context::of("other"));
    let merge = Change::MergeContexts("all".into(), vec!["default".into(), "other".into()]);
    for (id, change) in [(6, Change::CreateContext("other".into())), (7, merge)] {
        let operate = Operate { operation: Uuid::from_u128(id), principal: None, reason: None, change };
        cluster.nodes[&1].propose(Command::Operate(operate)).await.unwrap();
    }
    cluster.fill_chunk(0, &["ada"]).await;
    cluster.nodes[&1].append(&Request { context, ..event(1) }).await.unwrap();
    let lost = cluster.fill_chunk(2, &["bob"]).await;
    // A chunk without blanks is not read for its quotes.
    cluster.request_erasure(Selector::Stream("bob".into())).await;
    cluster.until("it is complete", |it| it.completed() == [true]).await;
    cluster.lose(lost).await;
    cluster.quote(evener_core::events::context::of("all"), Position(1)).await;
    cluster.fill_chunk(3, &["eve"]).await;
    cluster.request_erasure(Selector::Stream("eve".into())).await;
    cluster.until("both are complete", |it| it.completed() == [true; 2]).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn another_context_expires_and_drops_its_stubs() {
    let (cluster, chunk) = TestCluster::with_lost_chunk(52, 1).await;
    let (node, context) = (&cluster.nodes[&1], evener_core::events::context::of("other"));
    let change = Change::CreateContext("other".into());
    node.propose(Command::Operate(Operate { operation: Uuid::from_u128(7), principal: None, reason: None, change }))
        .await
        .unwrap();
    cluster.request_erasure(Selector::Tag("t=3".into())).await;
    node.change_storage(StorageChange::Compaction(CompactionChange::DropStubs(context, true))).await.unwrap();
    node.change_storage(StorageChange::Retain(context, Some(2_000))).await.unwrap();
    for id in 1..=2 {
        node.append(&Request { context, ..event(id.into()) }).await.unwrap();
        cluster.until("it is dropped", |_| node.events().first(context) == Position(id)).await;
        cluster.until("it has expired", |it| it.completed() == [false, true]).await;
    }
    cluster.abandon(chunk).await;
    cluster.until("all are complete", |it| it.completed() == [true; 2]).await;
}

/// Returns the position, the revision and the erasure of each event, of those of a stream, and of those with a tag.
fn outline(node: &Cluster) -> [Vec<(u64, u64, bool)>; 3] {
    let criteria = &Criteria::tags(["t=3"]);
    let tagged = node.events().read(&Query { criteria, limit: 9, ..Query::all(CLICKS) }).unwrap().events;
    [read(node, CLICKS, None, false), read(node, CLICKS, Some("ada"), false), tagged]
        .map(|events| events.iter().map(|it| (it.position.0, it.revision.unwrap().0, it.event.is_erased())).collect())
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_its_stubs_are_the_same_on_old_new_rebuilt_and_restored_nodes() {
    for has_catalogs in [true, false] {
        BUCKET.with(|bucket| bucket.objects.lock().clear());
        let (mut cluster, chunk) = TestCluster::with_lost_chunk(53, 3).await;
        let loss = cluster.nodes[&2].abandon_object(chunk, true).await.unwrap();
        let lost = &loss.events[&CLICKS];
        assert_eq!((&lost.positions, lost.untagged), (&(Position(1)..Position(5)), 1));
        assert_eq!(Vec::from_iter(&lost.streams), ["ada", "bob", "eve"]);
        assert_eq!(loss.timers, [(CLICKS, "timer".into())]);
        assert!(cluster.nodes[&2].state().losses.given_up.is_empty());
        for disk in cluster.disks.values().filter(|_| !has_catalogs) {
            let catalogs = disk.image().files().into_iter().filter(|(file, _)| file.ends_with(".names"));
            disk.perform(catalogs.map(|(file, _)| Op::Remove { file }).collect()).unwrap();
        }
        cluster.abandon(chunk).await;

        let mut again = in_stream(50, "ada");
        again.events[0].tags = vec!["t=3".into()];
        cluster.nodes[&1].append(&again).await.unwrap();
        cluster.settle().await;
        let expected = outline(&cluster.nodes[&1]);
        assert_eq!(expected[1], [(0, 0, false), (1, 1, true), (3, 2, true), (5, 3, false), (9, 4, false)]);
        assert_eq!(expected[2], [(3, 2, true), (9, 4, false)]);
        assert_eq!(cluster.nodes[&1].timers(CLICKS, ("", None), 1).await.unwrap().0[0].stored, None);
        cluster.kill(3).await;
        ["index", "checkpoint"].into_iter().for_each(|prefix| cluster.remove_files(3, prefix));
        cluster.revive(3).await;
        cluster.join(4).await.unwrap();
        cluster.check_contents().await;
        for nth in 1..=4 {
            assert_eq!(outline(&cluster.nodes[&nth]), expected, "n{nth}");
            cluster.kill(nth).await;
        }
        let archive = Archive::new(Some(BUCKET.with(Arc::clone)), 0);
        cluster.restore_from(cluster.disks[&1].image(), archive).await;
        assert_eq!(outline(&cluster.nodes[&1]), expected);
        cluster.kill(1).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_it_stays_while_a_member_may_have_it() {
    let mut cluster = TestCluster::configured(54, 3, archiving).await;
    cluster.fill_chunk(0, &["ada"]).await;
    let chunk = cluster.fill_chunk(1, &["ada"]).await;
    let name = cluster.archive(chunk).await;
    cluster.kill(3).await;
    BUCKET.with(|bucket| bucket.objects.lock().remove(&name)).unwrap();
    let node = &cluster.nodes[&1];
    assert!(node.abandon_object(chunk, false).await.unwrap_err().message.contains("n3 may still have it"));
    node.change_storage(StorageChange::Loss(LossChange::GiveUp(node.object(chunk).unwrap().0))).await.unwrap_err();
    cluster.revive(3).await;
    cluster.abandon(chunk).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_an_outage_is_no_loss() {
    let (cluster, _) = TestCluster::with_lost_chunk(55, 1).await;
    let node = &cluster.nodes[&1];
    let entry = node.applied_state.index.location(CLICKS, Position(5)).unwrap().unwrap().index;
    let chunk = node.journal.chunks().iter().rfind(|it| it.first <= entry).unwrap().first;
    let fail = |fault| BUCKET.with(|bucket| *bucket.fault.lock() = fault);
    assert!(node.abandon_object(chunk, false).await.unwrap_err().message.contains("is intact"));
    fail(Some(BucketFault::Unreachable));
    node.abandon_object(chunk, false).await.unwrap_err();
    // This one looks like damage, even to an operator.
    fail(Some(BucketFault::WrongReads));
    assert!(node.abandon_object(chunk, false).await.unwrap().exists);
    pass(Duration::from_secs(30)).await;
    fail(None);
    cluster.until("it is intact", |_| !node.has_damaged_object(chunk)).await;
    assert!(node.with_state(|state, _| state.losses.given_up.is_empty() && state.losses.replaced.is_empty()));
    assert!(!node.events().get(CLICKS, Position(5)).unwrap().unwrap().event.is_erased());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p11_a_position_does_not_find_the_timer_of_an_abandoned_event() {
    let (cluster, chunk) = TestCluster::with_lost_chunk(56, 1).await;
    cluster.abandon(chunk).await;
    let refused = cluster.nodes[&1].prepare_erasure("default", Selector::Position(Position(3))).await;
    assert!(refused.unwrap_err().message.contains("erase its stream or tag"));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_member_that_receives_the_chunk_withdraws_its_report() {
    let mut cluster = TestCluster::configured(57, 1, archiving).await;
    cluster.fill_chunk(0, &["ada"]).await;
    let chunk = cluster.fill_chunk(1, &["ada"]).await;
    cluster.fill_chunk(2, &["ada"]).await;
    pass(Duration::from_secs(3)).await;
    let (disk, file) = (cluster.nodes[&1].disk.clone(), chunk_file(chunk));
    let copy = disk.read(&file, 0, disk.len(&file).unwrap().unwrap() as usize).unwrap();
    cluster.lose(chunk).await;
    let node = &cluster.nodes[&1];
    node.report_damaged(vec![node.object(chunk).unwrap().0]).await.unwrap();
    cluster.until("it has reported", |_| node.state().may_have_chunk(chunk).is_empty()).await;
    BUCKET.with(|bucket| *bucket.fault.lock() = Some(BucketFault::Unreachable));
    node.receive_chunk(chunk, 0, &copy, true).await.unwrap();
    assert_eq!(node.state().may_have_chunk(chunk), [node.me()]);
}
