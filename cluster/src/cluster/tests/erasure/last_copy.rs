//! The last copy of a chunk survives copies of the cluster, and damage in the bucket.

use std::{io, ops::Range};

use bytes::Bytes;
use evener_store::{
    archive::{Bucket, Reply},
    disk::Op,
    format::chunk::chunk_file,
};

use super::*;

/// Longer than an erasure with its grace period.
const LONG: Duration = Duration::from_secs(40);

fn objects() -> BTreeMap<String, Bytes> {
    let all = BUCKET.with(|bucket| bucket.objects.lock().clone());
    all.into_iter().filter(|(name, _)| name.ends_with(".chunk")).collect()
}

fn set_object(name: &str, bytes: Option<Vec<u8>>) {
    BUCKET.with(|bucket| match bytes {
        Some(bytes) => bucket.objects.lock().insert(name.into(), bytes.into()),
        None => bucket.objects.lock().remove(name),
    });
}

/// A server that lists an object with wrong bytes but refuses to send it, as MinIO does. Such an object has only zeros.
struct CheckingBucket(Arc<MemoryBucket>);

impl Bucket for CheckingBucket {
    fn location(&self) -> String {
        self.0.location()
    }

    fn get(&self, name: &str, range: Range<u64>, reply: Reply<Bytes>) {
        if self.0.objects.lock().get(name).is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0)) {
            return reply(Err(io::Error::other("the body has ended early")));
        }
        self.0.get(name, range, reply);
    }

    fn put(&self, name: &str, bytes: Bytes, reply: Reply<()>) {
        self.0.put(name, bytes, reply);
    }

    fn list(&self, directory: &str, reply: Reply<Vec<(String, u64)>>) {
        self.0.list(directory, reply);
    }

    fn delete(&self, name: &str, reply: Reply<()>) {
        self.0.delete(name, reply);
    }
}

impl TestCluster {
    pub(super) async fn append_all(&self, ids: Range<u128>) {
        for id in ids {
            self.append(1, id).await.unwrap();
        }
        pass(Duration::from_secs(3)).await;
    }

    async fn copy(image: DiskImage, configure: fn(&mut Config)) -> Self {
        let mut copy = Self { configure, starts: 50, ..Self::new(99) };
        copy.disks.insert(1, disk_of(image));
        copy.revive(1).await;
        copy
    }

    fn is_disputed(&self) -> bool {
        self.nodes.values().any(|node| node.storage_status().archive_dispute.is_some())
    }

    /// Restarts the first node, so that it has no cache, and returns how many of its events have their payloads.
    async fn payloads(&mut self) -> usize {
        self.kill(1).await;
        self.revive(1).await;
        self.nodes[&1].barrier().await.unwrap();
        let events = self.nodes[&1].events();
        let read = |at| events.get(ContextId::DEFAULT, Position(at)).unwrap().unwrap();
        (0..events.head(ContextId::DEFAULT).0).filter(|at| !read(*at).event.is_erased()).count()
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_copy_deletes_nothing_while_the_original_runs_and_archives() {
    let mut original = TestCluster::configured(1, 1, archiving).await;
    original.append_all(1..71).await;
    let before = objects();
    let mut copy = TestCluster::copy(original.disks[&1].image(), archiving).await;
    copy.erase_stream(0).await;
    tokio::join!(copy.append_all(1_000..1_070), pass(LONG));
    assert!(before.keys().all(|name| objects().contains_key(name)));
    assert!(copy.is_disputed() && original.is_disputed() && !copy.are_erasures_complete());
    let last = original.nodes[&1].status().applied;
    original.append_all(71..141).await;
    assert!(original.nodes[&1].journal.is_archived(last));

    copy.nodes[&1].adopt_archive(false).await.unwrap();
    pass(LONG).await;
    assert!(copy.is_disputed(), "a running original objects again");
    copy.kill(1).await;
    assert_eq!(original.payloads().await, 140);

    original.erase_stream(1).await;
    let foreign = original.nodes[&1].adopt_archive(false).await.unwrap().foreign;
    original.until("the erasure is complete", TestCluster::are_erasures_complete).await;
    assert!(!foreign.is_empty() && foreign.iter().all(|name| objects().contains_key(name)));
    assert_eq!(objects().len(), foreign.len() + original.nodes[&1].state().storage.objects().count());
    assert_eq!(original.payloads().await, 120);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_an_older_copy_or_one_of_the_files_writes_nothing_while_the_original_is_down() {
    fn in_directory<const ID: u64>(config: &mut Config) {
        archiving(config);
        config.storage.directory = Some(ID);
    }
    let mut original = TestCluster::configured(2, 1, in_directory::<1>).await;
    original.append_all(1..51).await;
    let older = original.disks[&1].image();
    original.append_all(51..101).await;
    original.kill(1).await;
    let (before, latest) = (objects(), original.disks[&1].image());
    for (image, configure) in [(older, in_directory::<1> as fn(&mut Config)), (latest, in_directory::<2>)] {
        let mut copy = TestCluster::copy(image, configure).await;
        copy.erase_stream(0).await;
        tokio::join!(copy.append_all(1_000..1_050), pass(LONG));
        assert!(objects() == before && copy.is_disputed());
        copy.kill(1).await;
    }
    original.revive(1).await;
    original.erase_stream(0).await;
    original.until("it needs no operator", TestCluster::are_erasures_complete).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_snapshot_of_the_disk_writes_nothing_at_another_place_or_after_the_original_has_gone_on() {
    fn at<const PLACE: u32>(config: &mut Config) {
        archiving(config);
        (config.storage.directory, config.storage.place) = (Some(1), PLACE);
    }
    let mut original = TestCluster::configured(12, 1, at::<2>).await;
    original.append_all(1..71).await;
    let (before, older) = (objects(), original.disks[&1].image());
    original.append_all(71..72).await;
    pass(2 * LONG).await;
    original.kill(1).await;
    for (image, configure) in [(older, at::<2> as fn(&mut Config)), (original.disks[&1].image(), at::<4>)] {
        let mut copy = TestCluster::copy(image, configure).await;
        copy.erase_stream(0).await;
        pass(LONG).await;
        assert!(before.keys().all(|name| objects().contains_key(name)) && copy.is_disputed());
        copy.kill(1).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_elections_and_a_member_on_a_new_disk_are_no_dispute() {
    let mut cluster = TestCluster::configured(3, 3, |config| {
        archiving(config);
        config.storage.directory = Some(config.seed);
    })
    .await;
    cluster.append_all(1..51).await;
    for _ in 0..3 {
        let leader = cluster.leader().unwrap();
        cluster.kill(leader).await;
        pass(Duration::from_secs(2)).await;
        cluster.revive(leader).await;
        pass(Duration::from_secs(3)).await;
    }
    cluster.erase_stream(0).await;
    cluster.until("the erasure is complete", TestCluster::are_erasures_complete).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_an_object_is_verified_before_the_drop_and_uploaded_again() {
    let mut cluster = TestCluster::configured(4, 3, |config| {
        archiving(config);
        config.storage.local_bytes = 48 << 10;
    })
    .await;
    cluster.append_all(1..91).await;
    let before = objects();
    assert!(before.len() >= 4);
    for (nth, (name, bytes)) in before.iter().enumerate() {
        let (mut bytes, last) = (bytes.to_vec(), bytes.len() - 1);
        match nth % 4 {
            0 => bytes[last - 9] ^= 1,
            1 => bytes[30] ^= 1,
            _ => bytes.truncate(last),
        }
        set_object(name, (nth % 4 != 3).then_some(bytes));
    }
    let last = cluster.nodes[&1].state().storage.objects().last().unwrap().0.chunk;
    cluster.append_all(91..401).await;
    cluster.until("all drop them", |it| it.nodes.values().all(|node| node.journal.is_archived(last))).await;
    assert_eq!(cluster.payloads().await, 400);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_an_object_that_the_server_refuses_is_uploaded_again_unless_it_refuses_all() {
    let mut cluster = TestCluster::configured(9, 1, |config| {
        small_chunks(config);
        config.storage.bucket = Some(Arc::new(CheckingBucket(BUCKET.with(Arc::clone))));
        config.storage.local_bytes = 48 << 10;
    })
    .await;
    cluster.append_all(1..91).await;
    let (node, before) = (cluster.nodes[&1].clone(), BUCKET.with(|bucket| bucket.objects.lock().clone()));
    let last = node.state().storage.objects().last().unwrap().0.chunk;
    before.iter().for_each(|(name, bytes)| set_object(name, Some(vec![0; bytes.len()])));
    node.verify_object(last).await.unwrap_err();
    assert_eq!(node.storage_status().damaged_objects, 0);

    let markers = before.iter().filter(|(name, _)| !name.ends_with(".chunk"));
    markers.for_each(|(name, bytes)| set_object(name, Some(bytes.to_vec())));
    cluster.append_all(91..401).await;
    cluster.until("it is dropped", |_| node.journal.is_archived(last)).await;
    assert_eq!(cluster.payloads().await, 400);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_p11_an_erasure_completes_although_a_head_is_damaged_before_a_member_has_fetched_it() {
    let mut cluster = TestCluster::configured(10, 3, archiving).await;
    cluster.append_all(1..71).await;
    cluster.kill(3).await;
    let before = objects();
    cluster.erase_stream(0).await;
    pass(LONG).await;
    let (name, bytes) = objects().into_iter().find(|(name, _)| !before.contains_key(name)).unwrap();
    let mut flipped = bytes.to_vec();
    flipped[30] ^= 1;
    set_object(&name, Some(flipped));
    cluster.revive(3).await;
    cluster.until("the erasure is complete", TestCluster::are_erasures_complete).await;
    assert_eq!(cluster.payloads().await, 60);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_backup_repairs_a_chunk_that_is_damaged_both_on_the_disk_and_in_the_archive() {
    let mut cluster = TestCluster::configured(11, 1, |config| {
        archiving(config);
        config.storage.local_bytes = u64::MAX;
    })
    .await;
    cluster.append_all(1..71).await;
    let node = cluster.nodes[&1].clone();
    let (chunk, file) = (node.chunks()[1], chunk_file(node.chunks()[1].first));
    let saved = node.disk.read(&file, 0, chunk.bytes as usize).unwrap();
    let name = node.name_of_object(node.object(chunk.first).unwrap().0);
    let intact = objects()[&name].clone();
    set_object(&name, None);
    cluster.disks[&1].perform(vec![Op::Write { file, offset: 700, bytes: vec![!saved[700]].into() }]).unwrap();
    node.verify_chunk_queued(Some(chunk.first), 0, chunk.last).await.unwrap().unwrap();
    pass(LONG).await;

    node.receive_chunk(chunk.first, 0, &saved, true).await.unwrap();
    cluster.until("it is uploaded", |_| objects().get(&name) == Some(&intact)).await;
    assert_eq!(cluster.payloads().await, 70);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_p11_a_lost_object_is_taken_from_a_copy_that_is_older_than_an_erasure() {
    let mut cluster = TestCluster::configured(5, 1, archiving).await;
    cluster.append_all(1..71).await;
    let node = cluster.nodes[&1].clone();
    let [chunk, other] = [1, 2].map(|nth| node.chunks()[nth]);
    let [file, wrong] = [chunk, other].map(|it| node.disk.read(&chunk_file(it.first), 0, it.bytes as usize).unwrap());
    cluster.erase_stream(0).await;
    cluster.until("the erasure is complete", TestCluster::are_erasures_complete).await;
    let name = node.name_of_object(node.object(chunk.first).unwrap().0);
    let erased = objects()[&name].clone();
    set_object(&name, None);

    let (.., damage) = node.verify_chunk_queued(Some(chunk.first), 0, other.last).await.unwrap().unwrap().unwrap();
    assert!(damage.unwrap().contains(&name));
    assert_eq!(node.damaged_objects(false).await.unwrap(), [(chunk.first, name.clone())].into());
    let too_long = vec![0; 8 << 20];
    for (offset, part) in [(0, &wrong), (7, &file), (0, &too_long)] {
        node.receive_chunk(chunk.first, offset, part, true).await.unwrap_err();
    }
    node.receive_chunk(chunk.first, 0, &file[..100], false).await.unwrap();
    node.receive_chunk(chunk.first, 100, &file[100..], true).await.unwrap();
    cluster.until("it is dropped again", |_| node.journal.is_archived(chunk.first)).await;
    assert_eq!((&objects()[&name], cluster.payloads().await), (&erased, 60));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_an_object_outlasts_and_repairs_a_successor_that_is_damaged_during_the_grace_period() {
    let mut cluster = TestCluster::configured(6, 1, archiving).await;
    cluster.append_all(1..71).await;
    cluster.erase_stream(0).await;
    pass(Duration::from_secs(8)).await;
    let node = &cluster.nodes[&1];
    let replaced = node.state().obsolete_objects().next().unwrap().0;
    let name = node.name_of_object(node.object(replaced.chunk).unwrap().0);
    let mut bytes = objects()[&name].to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    set_object(&name, Some(bytes));
    cluster.until("the erasure is complete", TestCluster::are_erasures_complete).await;
    assert_eq!(cluster.payloads().await, 60);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_node_that_was_rolled_back_lists_no_object_for_deletion_that_it_needs() {
    let mut cluster = TestCluster::configured(7, 1, archiving).await;
    cluster.append_all(1..71).await;
    let earlier = cluster.disks[&1].image();
    cluster.erase_stream(0).await;
    cluster.until("the erasure is complete", TestCluster::are_erasures_complete).await;
    cluster.kill(1).await;
    let mut cluster = TestCluster::copy(earlier, archiving).await;
    for is_repaired in [false, true] {
        pass(LONG).await;
        let adopted = cluster.nodes[&1].adopt_archive(false).await.unwrap();
        assert_eq!(adopted.missing.is_empty(), is_repaired);
        adopted.foreign.iter().for_each(|name| set_object(name, None));
    }
    assert!(cluster.payloads().await >= 60);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn events_keep_expiring_although_an_object_is_lost() {
    let mut cluster = TestCluster::configured(8, 1, archiving).await;
    cluster.append_all(1..71).await;
    set_object(objects().keys().next().unwrap(), None);
    cluster.kill(1).await;
    cluster.revive(1).await;
    let node = &cluster.nodes[&1];
    node.change_storage(StorageChange::Retain(ContextId::DEFAULT, Some(1_000))).await.unwrap();
    pass(LONG).await;
    let last = cluster.append(1, 71).await.unwrap();
    cluster
        .until("it has expired", |_| node.events().get(ContextId::DEFAULT, last).unwrap().unwrap().event.is_erased())
        .await;
}
