//! A repeated erasure takes the events of restored timers, if the original erasure has taken them.

use evener_core::{
    erasure::requests::RESTORED_TIMERS_MAX,
    events::timer::{Due, NewTimer, Recurrence, TimerChange},
};
use evener_store::disk::DiskImage;

use super::*;

const CANARY: &[u8] = b"a secret payload";
const WAIT: Duration = Duration::from_secs(30);

impl TestCluster {
    /// Restores the log on a disk, and starts the first node with it.
    pub(super) async fn restore_from(&mut self, image: DiskImage, archive: Archive) {
        let (source, restored) = (ChunkDisk::new(Arc::new(disk_of(image)), archive), MemoryDisk::new());
        assert_eq!(verify_directory(&source).unwrap().unwrap().log.damage, []);
        let new = NewCluster { cluster: ClusterId(Uuid::max()), incarnation: Incarnation(Uuid::max()), paused: true };
        let target: Arc<dyn Disk> = Arc::new(ChunkDisk::new(Arc::new(restored.clone()), Archive::default()));
        let plan = crate::offline::restore::Plan::new(Arc::new(source), CHUNK_BYTES, RestorePoint::End);
        plan.unwrap().run(&target, new).unwrap();
        self.disks.insert(1, disk_of(restored.image()));
        self.revive(1).await;
    }

    async fn fire(&self) {
        self.nodes[&1].pause_timers(false).await.unwrap();
        self.until("the first timer has ended", |it| it.nodes[&1].state().timers.get(CLICKS, "ada").is_none()).await;
    }

    fn has_canary(&self) -> bool {
        let disk = &self.nodes[&1].disk;
        self.nodes[&1].journal.chunks().iter().map(|chunk| chunk_file(chunk.first)).any(|file| {
            let bytes = disk.read(&file, 0, disk.len(&file).unwrap().unwrap() as usize).unwrap();
            bytes.windows(CANARY.len()).any(|it| it == CANARY)
        })
    }
}

/// Sets a timer whose key is its stream, together with the events of a request.
pub(super) async fn set(node: &Cluster, with: Request, (id, key, data): (u128, &str, &[u8]), wait: Duration) {
    let event = Event { data: data.into(), ..in_stream(id, key).events.remove(0) };
    let timer = NewTimer { due: Due::After(wait), event, conditions: Vec::new(), expect: Vec::new() };
    let request = Request { request: Uuid::from_u128(id), ..with };
    node.append_timed(&request, &[TimerChange::new(key.into(), Some(timer))]).await.unwrap();
}

async fn recur(node: &Cluster, data: &[u8]) {
    let event = Event { data: data.into(), ..in_stream(1, "ada").events.remove(0) };
    let due = Due::Recurring(Recurrence::Every(WAIT), None);
    let set = Some(NewTimer { due, event, conditions: Vec::new(), expect: Vec::new() });
    let request = Request { request: Uuid::from_u128(data.len() as u128), ..Request::default() };
    node.append_timed(&request, &[TimerChange::new("ada".into(), set)]).await.unwrap();
}

async fn check(selector: impl AsyncFn(&Cluster) -> Selector, prepare: impl AsyncFn(&Cluster)) {
    for (has_fired, with) in [(false, Request::default()), (true, Request::default()), (true, event(9))] {
        let mut cluster = TestCluster::configured(41, 1, local).await;
        let node = &cluster.nodes[&1];
        node.append(&in_stream(1, "ada")).await.unwrap();
        prepare(node).await;
        set(node, with, (2, "ada", CANARY), WAIT).await;
        set(node, Request::default(), (3, "bob", b"later"), 1_000 * WAIT).await;
        pass(WAIT / 2).await;
        let backup = cluster.disks[&1].image();
        pass(WAIT).await;
        let selector = selector(node).await;
        let mark = node.prepare_erasure("default", selector.clone()).await.unwrap().target.plan().unwrap().mark;
        cluster.kill(1).await;

        cluster.restore_from(backup, Archive::default()).await;
        let node = &cluster.nodes[&1];
        let newer = node.append(&in_stream(4, "ada")).await.unwrap().first;
        if has_fired {
            cluster.fire().await;
        }
        let request = match selector.clone() {
            Selector::Position(at) => {
                assert_eq!(node.prepare_timer_erasure("default", at, Uuid::max()).await.unwrap(), None);
                node.prepare_timer_erasure("default", at, event(2).events[0].id).await.map(Option::unwrap)
            }
            other => node.prepare_erasure_as_of("default", other, Some(mark)).await,
        };
        if let Selector::BeforeSnapshot(..) = selector {
            assert!(request.unwrap_err().message.contains("the restored timer \"ada\""));
            continue;
        }
        assert!(cluster.has_canary());
        node.change_storage(StorageChange::Erase(request.unwrap())).await.unwrap();
        cluster.fire().await;
        cluster.until("it is complete", |_| matches!(node.state().storage.erasures[0].stage, Stage::Complete(_))).await;
        assert!(!cluster.has_canary(), "fired: {has_fired}");
        assert!(!node.events().get(CLICKS, newer).unwrap().unwrap().event.is_erased());
        assert!(node.timers(CLICKS, ("bob", None), 1).await.unwrap().0[0].stored.is_some());
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn by_position() {
    check(async |node| Selector::Position(Position(node.events().head(CLICKS).0 - 1)), async |_| ()).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn by_stream_or_tag() {
    check(async |_| Selector::Stream("ada".into()), async |_| ()).await;
    check(async |_| Selector::Tag("t=2".into()), async |_| ()).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn by_time() {
    check(async |node| Selector::Before(node.wall_time()), async |_| ()).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_plan_that_would_miss_an_occurrence_is_refused() {
    let mut cluster = TestCluster::configured(42, 1, local).await;
    let (node, selector) = (&cluster.nodes[&1], Selector::Stream("ada".into()));
    recur(node, CANARY).await;
    let mark = node.prepare_erasure("default", selector.clone()).await.unwrap().target.plan().unwrap().mark;
    cluster.kill(1).await;
    cluster.restore_from(cluster.disks[&1].image(), Archive::default()).await;

    let node = &cluster.nodes[&1];
    let prepare = async || {
        StorageChange::Erase(node.prepare_erasure_as_of("default", selector.clone(), Some(mark)).await.unwrap())
    };
    let early = prepare().await;
    node.pause_timers(false).await.unwrap();
    pass(WAIT * 3 / 2).await;
    node.change_storage(early).await.unwrap_err();
    node.change_storage(prepare().await).await.unwrap();
    cluster.until("it is complete", |_| matches!(node.state().storage.erasures[0].stage, Stage::Complete(_))).await;
    assert!(node.events().head(CLICKS) == Position(1) && !cluster.has_canary());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_too_many_are_refused() {
    let mut cluster = TestCluster::configured(43, 1, local).await;
    let (node, selector) = (&cluster.nodes[&1], Selector::Stream("ada".into()));
    let change = |id: &u128| {
        let event = Event { data: Vec::new(), ..in_stream(*id, "ada").events.remove(0) };
        let timer = NewTimer { due: Due::After(1_000 * WAIT), event, conditions: Vec::new(), expect: Vec::new() };
        TimerChange::new(id.to_string(), Some(timer))
    };
    for ids in Vec::from_iter(0..=RESTORED_TIMERS_MAX as u128).chunks(64) {
        let request = Request { request: Uuid::from_u128(ids[0]), ..Request::default() };
        node.append_timed(&request, &Vec::from_iter(ids.iter().map(change))).await.unwrap();
    }
    let mark = node.prepare_erasure("default", selector.clone()).await.unwrap().target.plan().unwrap().mark;
    cluster.kill(1).await;
    cluster.restore_from(cluster.disks[&1].image(), Archive::default()).await;
    let refused = cluster.nodes[&1].prepare_erasure_as_of("default", selector, Some(mark)).await;
    assert!(refused.unwrap_err().message.contains("restored_timers_max"));
}

/// Saves a snapshot at the last event of a stream.
pub(super) async fn save_snapshot(node: &Cluster, stream: &str) {
    use evener_core::erasure::{requests::TakenAt, snapshot_context, snapshot_tag};

    let change = Change::CreateContext("snapshots".into());
    let create = Command::Operate(Operate { operation: Uuid::max(), principal: None, reason: None, change });
    node.propose_all(&[create]).await.unwrap();
    node.barrier().await.unwrap();
    let last = read(node, CLICKS, Some(stream), false).pop().unwrap();
    let mut request = Request { context: snapshot_context(), ..in_stream(last.event.id.as_u128(), stream) };
    request.events[0].tags = vec![snapshot_tag(CLICKS)];
    request.events[0].extensions = TakenAt::extensions(last.position, last.revision.unwrap(), &last.event).into();
    node.append(&request).await.unwrap();
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn closing_the_books_is_refused() {
    let close = async |node: &Cluster| {
        save_snapshot(node, "ada").await;
        Selector::BeforeSnapshot("ada".into(), "happened".into())
    };
    check(close, async |node| save_snapshot(node, "ada").await).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn an_erased_occurrence_does_not_return_and_a_timer_that_is_set_anew_stays() {
    let mut cluster = TestCluster::configured(44, 1, local).await;
    let (node, selector) = (&cluster.nodes[&1], Selector::Stream("ada".into()));
    recur(node, CANARY).await;
    pass(WAIT / 2).await;
    let backup = cluster.disks[&1].image();
    pass(WAIT * 2 / 3).await;
    let id = read(node, CLICKS, None, false)[0].event.id;
    let mark = node.prepare_erasure("default", selector.clone()).await.unwrap().target.plan().unwrap().mark;
    cluster.kill(1).await;
    cluster.restore_from(backup, Archive::default()).await;

    let node = &cluster.nodes[&1];
    let request = node.prepare_timer_erasure("default", Position(0), id).await.unwrap().unwrap();
    node.change_storage(StorageChange::Erase(Erase { id, ..request })).await.unwrap();
    node.pause_timers(false).await.unwrap();
    pass(WAIT / 6).await;
    assert_eq!(node.events().head(CLICKS), Position(0));

    recur(node, b"new").await;
    pass(WAIT * 3 / 2).await;
    let request = node.prepare_erasure_as_of("default", selector, Some(mark)).await.unwrap();
    node.change_storage(StorageChange::Erase(request)).await.unwrap();
    pass(WAIT).await;
    assert_eq!(Vec::from_iter(read(node, CLICKS, None, false).into_iter().map(|it| it.event.data)), [b"new"; 2]);
    assert!(!cluster.has_canary());
}
