//! P8: damage that no copy of a sealed chunk repairs: in the open chunk, in the other files, and on a majority.

use evener_core::events::{Criteria, Criterion};
use evener_store::{ChunkInfo, disk::Op, events::Query, format::chunk::chunk_file};

use super::*;
use crate::{error::ErrorReason, offline::verify::verify_directory, propose::proposal::Group};

/// An offset in the first frame of a chunk.
const FIRST_FRAME: u64 = 50;

/// Makes a node read every synced frame from its disk.
pub(super) fn cold(config: &mut Config) {
    config.journal.recent_bytes_max = 0;
}

fn cold_without_scrubbing(config: &mut Config) {
    cold(config);
    config.scrub_bytes_per_second = 0;
}

impl TestCluster {
    /// Creates a cluster with several sealed chunks and a half-filled open one.
    async fn filled(seed: u64, count: u64, configure: fn(&mut Config)) -> Self {
        let cluster = Self::configured(seed, count, configure).await;
        let is_half_filled = || (1500..2500).contains(&cluster.nodes[&1].journal.chunks().last().unwrap().bytes);
        for id in (0..).take_while(|id| *id < 100 || !is_half_filled()) {
            cluster.append(1, id).await.unwrap();
        }
        pass(Duration::from_secs(2)).await;
        cluster
    }

    /// Returns the file of a chunk, counted from the end: 0 is the open one.
    fn chunk(&self, from_end: usize) -> String {
        chunk_file(self.nodes[&1].journal.chunks().iter().nth_back(from_end).unwrap().first)
    }

    fn flip(&self, nth: u64, file: &str, offset: u64) {
        let bytes = vec![self.disks[&nth].read(file, offset, 1).unwrap()[0] ^ 4].into();
        self.disks[&nth].perform(vec![Op::Write { file: file.into(), offset, bytes }]).unwrap();
    }

    /// Reads the events of a node by stream, by type and all, and returns whether that succeeds. Each read that does
    /// must return the appended ones.
    pub(super) fn can_read(&self, nth: u64) -> bool {
        let (node, context) = (&self.nodes[&nth], ContextId::DEFAULT);
        let by_type = Criteria(vec![Criterion { types: vec!["happened".into()], tags: Vec::new() }]);
        let reads =
            [(&Criteria::ANY, Some("s3")), (&by_type, None), (&Criteria::ANY, None)].map(|(criteria, stream)| {
                let (from, to, limit) = (Position(0), None, usize::MAX);
                let query = Query { context, from, to, limit, criteria, stream, backwards: false };
                let Ok(page) = node.events().read(&query) else { return false };
                let appended = (0..node.status().head.0).map(|id| (Position(id), event(id.into()).events.remove(0)));
                let wanted = appended.filter(|(_, event)| stream.is_none() || event.stream.as_deref() == stream);
                assert!(page.events.into_iter().map(|stored| (stored.position, stored.event)).eq(wanted), "{query:?}");
                true
            });
        reads == [true; 3]
    }

    /// Waits until the whole directory of a node verifies and its events can be read. The node must keep running.
    pub(super) async fn until_repaired(&self, nth: u64) {
        let begun = Instant::now();
        loop {
            assert_eq!(self.nodes[&nth].status().stopped, None);
            let damage = verify_directory(&self.disks[&nth]).unwrap().unwrap().log.damage;
            // At rest, a chunk whose footer is missing or has a sector of zeros is one that a start seals.
            let journal = &self.nodes[&nth].journal;
            let mut sealed = journal.chunks().into_iter().filter(|chunk| chunk.hash.is_some());
            let has_footer =
                |chunk: ChunkInfo| self.disks[&nth].len(&chunk_file(chunk.first)).unwrap() == Some(chunk.bytes);
            if damage.is_empty() && sealed.all(has_footer) && self.can_read(nth) && journal.verify().is_ok() {
                return;
            }
            assert!(begun.elapsed() < TEST_TIMEOUT, "n{nth} is never repaired: {damage:?}");
            pass(Duration::from_secs(3)).await;
        }
    }

    async fn until_stopped(&self, nth: u64) -> String {
        self.until("it stops", |cluster| cluster.nodes[&nth].status().stopped.is_some()).await;
        self.nodes[&nth].status().stopped.unwrap()
    }
}

#[track_caller]
fn assert_lost(why: &str, file: &str) {
    for part in [file, "every member (n1, n2, n3)", "restore the latest backup"] {
        assert!(why.contains(part), "{why}");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_damage_that_a_read_finds_in_the_open_chunk_is_repaired() {
    let cluster = TestCluster::filled(70, 3, cold_without_scrubbing).await;
    for nth in 1..=3 {
        cluster.flip(nth, &cluster.chunk(0), 700);
        assert!(!cluster.can_read(nth));
        cluster.until_repaired(nth).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_damaged_chunk_that_fills_up_gets_the_hash_of_what_was_written_and_is_repaired() {
    let cluster = TestCluster::filled(71, 3, cold_without_scrubbing).await;
    cluster.flip(2, &cluster.chunk(0), FIRST_FRAME);
    for id in (cluster.nodes[&1].status().head.0..).take(40) {
        cluster.append(1, id.into()).await.unwrap();
        // A chunk is sealed when an entry is applied after it was synced.
        pass(Duration::from_millis(100)).await;
    }
    assert_eq!(cluster.nodes[&2].journal.chunks(), cluster.nodes[&1].journal.chunks());
    assert!(!cluster.can_read(2));
    cluster.until_repaired(2).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_footer_of_zeros_is_repaired_although_it_looks_like_a_torn_write() {
    let cluster = TestCluster::filled(79, 3, cold).await;
    // After a read, the node has what it needs of the footer in memory.
    assert!(cluster.can_read(2));
    let (file, disk) = (cluster.chunk(1), &cluster.disks[&2]);
    let len = disk.len(&file).unwrap().unwrap();
    let whole = disk.read(&file, 0, len as usize).unwrap();
    let offset = (0..len).rfind(|at| whole[*at as usize..].starts_with(b"EVNRFOOT")).unwrap();
    disk.perform(vec![Op::Write { file: file.clone(), offset, bytes: vec![0; (len - offset) as usize].into() }])
        .unwrap();
    assert_eq!(verify_directory(disk).unwrap().unwrap().log.damage, []);
    assert!(cluster.can_read(2), "only the journal's verification finds the damage");
    assert!(cluster.nodes[&2].journal.verify().unwrap_err().to_string().contains("there is no footer here"));
    cluster.until_repaired(2).await;
    cluster.assert_whole(2, cluster.nodes[&1].status().head.0).await;
    assert_eq!(disk.read(&file, 0, len as usize).unwrap(), whole);
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_missing_open_chunk_stops_the_node_and_its_start_repairs_it() {
    let mut cluster = TestCluster::filled(72, 3, cold).await;
    cluster.disks[&2].perform(vec![Op::Remove { file: cluster.chunk(0) }]).unwrap();
    let why = cluster.until_stopped(2).await;
    assert!(why.contains(&cluster.chunk(0)) && why.contains("start the node again"), "{why}");
    cluster.kill(2).await;
    cluster.revive(2).await;
    cluster.settle().await;
    cluster.until_repaired(2).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_the_scrubber_repairs_every_kind_of_file_without_other_nodes() {
    let cluster = TestCluster::filled(73, 1, |_| {}).await;
    let disk = &cluster.disks[&1];
    let index = format!("index/{}", disk.list("index").unwrap()[0]);
    for file in [&cluster.chunk(0), &index, "checkpoint", "checkpoint.previous", "vote", "watermark", "identity"] {
        cluster.flip(1, file, 25);
        assert_ne!(verify_directory(disk).unwrap().unwrap().log.damage, [], "{file}");
        cluster.until_repaired(1).await;
        disk.perform(vec![Op::Truncate { file: file.into(), len: 10 }]).unwrap();
        cluster.until_repaired(1).await;
    }
    let len = disk.len(&index).unwrap().unwrap();
    disk.perform(vec![Op::Truncate { file: index.clone(), len: len - 4096 }]).unwrap();
    cluster.until("its last page is back", |_| disk.len(&index).unwrap() == Some(len)).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_nodes_that_are_all_damaged_in_different_frames_of_a_chunk_repair_each_other() {
    let cluster = TestCluster::filled(74, 3, cold).await;
    for file in [cluster.chunk(0), cluster.chunk(2)] {
        (1..=3).for_each(|nth| cluster.flip(nth, &file, 450 * nth));
        for nth in 1..=3 {
            cluster.until_repaired(nth).await;
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_damaged_majority_refuses_appends_until_the_intact_copy_is_back() {
    let mut cluster = TestCluster::filled(75, 3, cold).await;
    let file = cluster.chunk(3);
    cluster.kill(3).await;
    (1..=2).for_each(|nth| cluster.flip(nth, &file, FIRST_FRAME));
    pass(Duration::from_secs(30)).await;
    for nth in 1..=2 {
        let why = cluster.append(nth, 1_000).await.unwrap_err().message;
        assert!(
            [&file, "a majority of the cluster (n1, n2)", "n3:7000"].iter().all(|part| why.contains(part)),
            "{why}"
        );
    }
    let leader = cluster.nodes.values().find(|node| node.leads()).unwrap();
    assert!(leader.status().append_refusal.unwrap().contains(&file));
    let follower = cluster.nodes.values().find(|node| !node.leads()).unwrap();
    let forwarded = follower.proposer.propose(Group::append(&event(1_000), &Default::default())).await.unwrap_err();
    assert_eq!(forwarded.reason, Some(ErrorReason::Damaged), "the leader refuses it too: {forwarded}");
    cluster.revive(3).await;
    for nth in 1..=2 {
        cluster.until_repaired(nth).await;
        assert_eq!(cluster.nodes[&nth].unrepaired_damage(), None);
    }
    for nth in 1..=2 {
        cluster.append(nth, 1_000 + u128::from(nth)).await.unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_half_of_the_members_refuse_appends_if_they_are_the_majority_of_the_voters() {
    let mut cluster = TestCluster::filled(79, 4, cold).await;
    let (file, voters) = (cluster.chunk(3), cluster.nodes[&1].status().voters);
    let damaged = [voters[0].0, voters[1].0];
    for nth in (1..=4).filter(|nth| !damaged.contains(nth)) {
        cluster.kill(nth).await;
    }
    damaged.iter().for_each(|nth| cluster.flip(*nth, &file, FIRST_FRAME));
    pass(Duration::from_secs(30)).await;
    assert_eq!(cluster.append(damaged[0], 1_000).await.unwrap_err().reason, Some(ErrorReason::Damaged));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_stopped_majority_that_is_damaged_at_the_same_place_is_repaired_from_the_minority() {
    for from_end in [0, 1] {
        let mut cluster = TestCluster::filled(76, 3, cold).await;
        let (file, events) = (cluster.chunk(from_end), cluster.nodes[&1].status().head.0);
        // Of a sealed chunk, a start reads only the footer.
        let offset = if from_end == 0 { FIRST_FRAME } else { cluster.disks[&1].len(&file).unwrap().unwrap() - 1 };
        for nth in 1..=3 {
            cluster.kill(nth).await;
        }
        (1..=2).for_each(|nth| cluster.flip(nth, &file, offset));
        let configs = [1, 2, 3].map(|nth| cluster.config(nth));
        cluster.start_together(configs).await;
        cluster.settle().await;
        for nth in 1..=3 {
            cluster.assert_whole(nth, events).await;
        }
    }
}

/// The end of the file may have had acknowledged entries that the minority lacks.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_node_that_has_lost_the_end_of_its_log_waits_for_a_quorum() {
    let mut cluster = TestCluster::filled(77, 3, cold).await;
    let file = cluster.chunk(0);
    cluster.kill(3).await;
    cluster.kill(2).await;
    cluster.disks[&2].perform(vec![Op::Truncate { file, len: 700 }]).unwrap();
    let config = cluster.config(2);
    assert!(timeout(TEST_TIMEOUT, cluster.starting(config).1).await.is_err());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_the_same_damage_on_every_running_node_stops_all_of_them() {
    for from_end in [0, 2] {
        let cluster = TestCluster::filled(78, 3, cold_without_scrubbing).await;
        let file = cluster.chunk(from_end);
        (1..=3).for_each(|nth| cluster.flip(nth, &file, FIRST_FRAME));
        assert!(!cluster.can_read(2));
        for nth in 1..=3 {
            assert_lost(&cluster.until_stopped(nth).await, &file);
            cluster.flip(nth, &file, FIRST_FRAME);
            let report = verify_directory(&cluster.disks[&nth]).unwrap().unwrap();
            assert_eq!(report.events, Some(cluster.nodes[&nth].status().head.0), "nothing else has changed");
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_the_same_damage_on_every_stopped_node_fails_their_starts() {
    let mut cluster = TestCluster::filled(79, 3, cold).await;
    let file = cluster.chunk(0);
    for nth in 1..=3 {
        cluster.kill(nth).await;
        cluster.flip(nth, &file, FIRST_FRAME);
    }
    let starts = [1, 2, 3].map(|nth| cluster.config(nth)).map(|config| cluster.starting(config).1);
    for started in timeout(TEST_TIMEOUT, join_all(starts)).await.unwrap() {
        assert_lost(&started.err().unwrap().to_string(), &file);
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_the_only_node_reports_damage_and_keeps_its_other_events_readable() {
    let cluster = TestCluster::filled(81, 1, cold).await;
    let (node, file) = (&cluster.nodes[&1], cluster.chunk(2));
    cluster.flip(1, &file, FIRST_FRAME);
    pass(Duration::from_secs(30)).await;
    assert!(node.unrepaired_damage().unwrap().contains(&file) && node.status().stopped.is_none());
    assert!(!cluster.can_read(1) && node.events().get(ContextId::DEFAULT, Position(99)).is_ok());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_the_only_node_keeps_running_and_refuses_appends_if_its_open_chunk_is_damaged() {
    for is_missing in [false, true] {
        let cluster = TestCluster::filled(82, 1, cold).await;
        let (node, file) = (&cluster.nodes[&1], cluster.chunk(0));
        if is_missing {
            cluster.disks[&1].perform(vec![Op::Remove { file: file.clone() }]).unwrap();
        } else {
            cluster.flip(1, &file, FIRST_FRAME);
        }
        pass(Duration::from_secs(30)).await;
        let why = cluster.append(1, 1_000).await.unwrap_err().message;
        assert!(why.contains(&file) && why.contains("export the events"), "{why}");
        assert!(node.status().stopped.is_none() && node.events().get(ContextId::DEFAULT, Position(0)).is_ok());
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_a_node_stops_if_many_chunks_wait_for_the_repair_of_its_open_chunk() {
    let mut cluster = TestCluster::filled(83, 3, cold).await;
    let file = cluster.chunk(0);
    cluster.kill(3).await;
    (1..=2).for_each(|nth| cluster.flip(nth, &file, FIRST_FRAME));
    let stopped = || cluster.nodes.values().find_map(|node| node.status().stopped);
    // Appends are refused, but not other commands.
    for _ in (0..4_000).take_while(|_| stopped().is_none()) {
        let _ = cluster.nodes[&1].propose(Command::Remove(NodeId(99))).await;
        pass(Duration::from_millis(50)).await;
    }
    assert!(stopped().unwrap().contains(&file));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_frame_that_a_lost_write_has_left_is_replaced_and_no_other() {
    let cluster = TestCluster::filled(84, 1, |_| {}).await;
    let journal = &cluster.nodes[&1].journal;
    let chunk = journal.chunks().last().unwrap().first;
    let mut stale = journal.get_recent(chunk).unwrap();
    stale.payload = stale.payload.slice(..stale.payload.len() / 2);
    let (offset, mut bytes) = (evener_store::format::chunk::CHUNK_HEADER_BYTES as u64, Vec::new());
    stale.encode(evener_store::format::frame::FrameLocation { chunk, offset }, &mut bytes);
    cluster.disks[&1].perform(vec![Op::Write { file: chunk_file(chunk), offset, bytes: bytes.into() }]).unwrap();
    cluster.until_repaired(1).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_running_node_verifies_and_repairs_each_of_its_other_files_on_request() {
    let cluster = TestCluster::filled(77, 1, cold_without_scrubbing).await;
    let names = || cluster.disks[&1].image().files().into_iter().map(|(file, _)| file);
    // A catalog is checked and repaired when it is read.
    let index: Vec<_> = names().filter(|file| file.ends_with(".index")).collect();
    assert!(!index.is_empty(), "it has index files");
    for file in index.into_iter().chain(["identity", "vote", "checkpoint"].map(String::from)) {
        cluster.flip(1, &file, 20);
        for damaged in [vec![file], Vec::new()] {
            assert_eq!(cluster.nodes[&1].verify_other_files(0).await.unwrap(), (damaged, None));
        }
    }
}
