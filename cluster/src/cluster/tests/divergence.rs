//! P1, P2: a log is never continued with another history, and a committed entry is never overwritten.

use evener_core::{command::Entry, events::append::Append};
use evener_store::{disk::Op, encoding::payload::encode_entry, format::chunk::chunk_file, recovery::adopt_chunks};

use super::*;
use crate::{offline::verify::verify_directory, raft::Payload};

/// Returns an append that fills a chunk.
fn filling(id: u128) -> Request {
    let mut request = event(id);
    request.events[0].data = vec![7; CHUNK_BYTES_MIN as usize];
    request
}

impl TestCluster {
    /// Returns a cluster whose node 1 has died with entries that only it has. They fill a chunk and begin another. The
    /// others have ended that chunk at the same index with other entries, and have sealed many more.
    async fn with_stale_tail() -> (Self, LogIndex) {
        for short_entries in 0..5 {
            let mut cluster = Self::bootstrapped(90, 3).await;
            cluster.nodes[&1].append(&filling(1_000)).await.unwrap();
            pass(Duration::from_secs(2)).await;
            cluster.net.partition(&["n1"], &["n2", "n3"]);
            let leader = &cluster.nodes[&1];
            for request in (0..short_entries).map(event).chain([filling(10), event(11)]) {
                let commands = vec![Command::Append(Append { events: request.events, ..Append::default() })];
                let bytes = encode_entry(&Entry { proposed: leader.log_time(), context: ContextId::DEFAULT, commands });
                leader.consensus.submit(Payload { context: ContextId::DEFAULT, count: 1, bytes }).await.unwrap();
            }
            pass(Duration::from_millis(100)).await;
            let next = leader.journal.chunks().last().unwrap().first;
            cluster.kill(1).await;
            cluster.until("another node leads", |cluster| cluster.leader().is_some()).await;
            for id in 20..26 {
                cluster.nodes[&2].append(&filling(id)).await.unwrap();
            }
            // Only now, since this delivers what the partition has held back.
            cluster.net.heal();
            pass(Duration::from_secs(1)).await;
            if cluster.nodes[&2].journal.chunks().iter().any(|chunk| chunk.first == next) {
                return (cluster, next);
            }
        }
        panic!("the chunks never end at the same index");
    }

    /// Starts a node that must refuse to start, or stop soon. Returns why.
    pub(super) async fn refusal(&mut self, nth: u64) -> String {
        let config = self.config(nth);
        if let Err(error) = self.start(config).await {
            return error.to_string();
        }
        self.until("it stops", |cluster| cluster.nodes[&nth].status().stopped.is_some()).await;
        let why = self.nodes[&nth].status().stopped.unwrap();
        self.kill(nth).await;
        why
    }

    /// Stops all nodes after 50 more appends, and rolls nodes 2 and 3 back to before these.
    async fn roll_back_majority(&mut self, in_later_term: bool) {
        let older = [2, 3].map(|nth| (nth, self.disks[&nth].image()));
        if in_later_term {
            self.nodes[&1].transfer(NodeId(2)).await.unwrap();
        }
        for id in 0..50 {
            self.append(1, id).await.unwrap();
        }
        pass(Duration::from_secs(2)).await;
        for nth in 1..=3 {
            self.kill(nth).await;
        }
        self.disks.extend(older.map(|(nth, image)| (nth, disk_of(image))));
    }

    async fn continue_without_node_1(&mut self, appends: u128) {
        self.revive(2).await;
        self.revive(3).await;
        self.until("one of them leads", |cluster| cluster.leader().is_some()).await;
        for id in 0..appends {
            self.append(2, 1_000 + id).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p2_a_catch_up_by_files_drops_entries_that_were_never_committed() {
    let (mut cluster, _) = TestCluster::with_stale_tail().await;
    let chunks = cluster.nodes[&2].journal.chunks();
    cluster.revive(1).await;
    let copied = cluster.nodes[&1].journal.chunks();
    assert!(copied.len() >= chunks.len(), "it has copied the files before it takes part");
    assert_eq!(copied[..chunks.len() - 1], chunks[..chunks.len() - 1]);
    cluster.settle().await;
    cluster.assert_whole(1, 7).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p2_a_catch_up_that_fails_at_any_operation_leaves_a_log_of_one_history() {
    let (mut cluster, _) = TestCluster::with_stale_tail().await;
    let stale = cluster.disks[&1].image();
    for operations in 0.. {
        let disk = disk_of(stale.clone());
        disk.fail_after(operations);
        cluster.disks.insert(1, disk.clone());
        let config = cluster.config(1);
        let mut starting = Box::pin(cluster.starting(config).1);
        let started = loop {
            tokio::select! {
                started = &mut starting => break started.ok(),
                () = pass(Duration::from_millis(1)) => if disk.performed() > operations { break None },
            }
        };
        drop(starting);
        let is_complete = disk.performed() <= operations;
        cluster.net.kill("n1");
        let left = disk.crash(operations).image();
        if let Some(node) = started {
            node.kill().await;
        }
        let opened = Journal::open(Arc::new(disk_of(left)), cluster.config(1).journal);
        let (journal, _) = opened.unwrap_or_else(|error| panic!("after {operations} operations: {error}"));
        let theirs = &cluster.nodes[&2].journal;
        let indexes = (0..=journal.last().unwrap().0.0).map(LogIndex);
        let mut matching = indexes.map(|index| journal.term_at(index) == theirs.term_at(index));
        assert!(matching.by_ref().skip_while(|same| *same).all(|same| !same), "after {operations} operations");
        if is_complete {
            return assert!(operations > 30, "{operations} operations");
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_stale_chunk_with_entries_that_were_truncated_since_is_repaired_and_is_no_divergence() {
    for is_running in [false, true] {
        let mut cluster = TestCluster::configured(93, 3, damage::cold).await;
        cluster.nodes[&1].append(&filling(1_000)).await.unwrap();
        cluster.append(1, 0).await.unwrap();
        pass(Duration::from_secs(1)).await;
        cluster.net.partition(&["n1"], &["n2", "n3"]);
        cluster.append(1, 1).await.unwrap_err();
        let file = chunk_file(cluster.nodes[&1].journal.chunks().last().unwrap().first);
        let bytes = cluster.disks[&1].read(&file, 0, CHUNK_BYTES_MIN as usize).unwrap().into();
        for id in 2..5 {
            cluster.append(2, id).await.unwrap();
        }
        cluster.net.heal();
        cluster.settle().await;
        pass(Duration::from_secs(2)).await;
        let events = cluster.nodes[&1].status().head.0;
        if !is_running {
            cluster.kill(1).await;
        }
        cluster.disks[&1].perform(vec![Op::Write { file, offset: 0, bytes }]).unwrap();
        if !is_running {
            cluster.revive(1).await;
        }
        pass(Duration::from_secs(30)).await;
        cluster.settle().await;
        cluster.assert_whole(1, events).await;
    }
}

/// That is what the catch-up of an older version has left.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p2_a_spliced_log_is_refused_at_the_start() {
    let (mut cluster, next) = TestCluster::with_stale_tail().await;
    for chunk in cluster.nodes[&2].journal.chunks().into_iter().filter(|chunk| chunk.first >= next) {
        let file = chunk_file(chunk.first);
        let bytes = cluster.disks[&2].read(&file, 0, chunk.bytes as usize).unwrap().into();
        let (remove, create) = (Op::Remove { file: file.clone() }, Op::Create { file: file.clone(), preallocate: 0 });
        cluster.disks[&1].perform(vec![remove, create, Op::Write { file, offset: 0, bytes }]).unwrap();
    }
    let config = cluster.config(1);
    adopt_chunks(&cluster.disks[&1], config.journal).unwrap();
    cluster.net.partition(&["n1"], &["n2", "n3"]);
    let why = cluster.start(config).await.unwrap_err().to_string();
    assert!(why.contains("diverged") && why.contains(&format!("entry {next}")), "{why}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_the_last_node_with_entries_that_a_majority_has_lost_stops_and_keeps_them() {
    // Few appends are sent by Raft, many as files. In a later term, both histories have the same terms.
    for (appends, in_later_term) in [(2, false), (200, false), (2, true), (200, true)] {
        let mut cluster = TestCluster::bootstrapped(91, 3).await;
        cluster.roll_back_majority(in_later_term).await;
        cluster.continue_without_node_1(appends).await;
        for _ in 0..2 {
            let why = cluster.refusal(1).await;
            assert!(why.contains("diverged") && why.contains("Keep it"), "{appends} appends: {why}");
            assert_eq!(verify_directory(&cluster.disks[&1]).unwrap().unwrap().events, Some(50), "{appends} appends");
        }
        cluster.append(2, 2_000).await.unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_leader_whose_term_a_majority_has_used_again_stops_and_keeps_its_entries() {
    let mut cluster = TestCluster::bootstrapped(94, 3).await;
    let older = [1, 2].map(|nth| (nth, cluster.disks[&nth].image()));
    cluster.nodes[&1].transfer(NodeId(3)).await.unwrap();
    cluster.append(3, 0).await.unwrap();
    pass(Duration::from_secs(2)).await;
    let term = cluster.nodes[&3].status().leadership.term;
    for nth in [3, 2, 1] {
        cluster.kill(nth).await;
    }
    cluster.disks.extend(older.map(|(nth, image)| (nth, disk_of(image))));
    cluster.revive(2).await;
    cluster.revive(1).await;
    cluster.until("one of them leads", |cluster| cluster.leader().is_some()).await;
    for id in 1..4 {
        cluster.append(1, id).await.unwrap();
    }
    assert_eq!(cluster.nodes[&1].status().leadership.term, term);
    let why = cluster.refusal(3).await;
    assert!(why.contains("diverged"), "{why}");
    assert_eq!(verify_directory(&cluster.disks[&3]).unwrap().unwrap().events, Some(1));
}

/// Neither terms nor files show the difference.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p2_a_replica_whose_state_differs_from_the_majority_stops() {
    let mut cluster = TestCluster::configured(92, 3, |config| config.journal.chunk_bytes = 1 << 20).await;
    cluster.roll_back_majority(true).await;
    cluster.continue_without_node_1(100).await;
    let why = cluster.refusal(1).await;
    assert!(why.contains("diverged"), "{why}");
    cluster.append(2, 2_000).await.unwrap();
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_majority_on_older_copies_elects_the_node_that_has_the_lost_entries() {
    for seed in 0..4 {
        let mut cluster = TestCluster::bootstrapped(seed, 3).await;
        cluster.roll_back_majority(false).await;
        // After its restart it knows nothing about their directories, but it tells them what was committed.
        cluster.revive(1).await;
        for nth in [2, 3] {
            cluster.net.refuse_connections(&format!("n{nth}"), std::io::ErrorKind::HostUnreachable);
            cluster.revive(nth).await;
        }
        cluster.kill(1).await;
        cluster.net.heal();
        pass(Duration::from_secs(30)).await;
        assert_eq!(cluster.leader(), None);
        cluster.revive(1).await;
        cluster.settle().await;
        cluster.assert_whole(2, 50).await;
    }
}

/// Both histories begin that chunk at the same index, so the node tries to catch up by files.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_copied_chunk_does_not_replace_the_last_copy_of_committed_entries() {
    let mut cluster = TestCluster::configured(95, 3, |config| config.checkpoint = Default::default()).await;
    let older = [2, 3].map(|nth| (nth, cluster.disks[&nth].image()));
    cluster.append(1, 0).await.unwrap();
    pass(Duration::from_secs(2)).await;
    assert_eq!(cluster.nodes[&1].journal.chunks().len(), 1);
    for nth in [3, 2, 1] {
        cluster.kill(nth).await;
    }
    cluster.disks.extend(older.map(|(nth, image)| (nth, disk_of(image))));
    cluster.continue_without_node_1(200).await;
    let why = cluster.refusal(1).await;
    assert!(why.contains("diverged"), "{why}");
    assert_eq!(verify_directory(&cluster.disks[&1]).unwrap().unwrap().events, Some(1));
}
