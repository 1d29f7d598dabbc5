//! P1: a power cut garbles the last block of the log, which holds acknowledged entries.

use evener_store::{disk::Op, format::chunk::chunk_file, metadata::lost_tail::LostTail};

use super::*;
use crate::offline::accept_loss;

const EVENTS: u64 = 5;

/// Whether the watermark covers the garbled entries: a start then finds damage, and otherwise a torn write.
const WATERMARKS: [bool; 2] = [false, true];

fn one_chunk(config: &mut Config) {
    config.journal.chunk_bytes = 1 << 20;
    config.checkpoint = crate::config::Checkpoint::default();
}

/// What a power cut will do to a node's disk.
struct Garbling {
    nth: u64,
    watermark: Option<Vec<u8>>,
    end: u64,
}

impl TestCluster {
    /// Appends events whose last block begins with an earlier entry. Returns how to garble them on these nodes.
    async fn append_at_risk(&self, nodes: &[u64], is_covered: bool) -> Vec<Garbling> {
        pass(Duration::from_secs(2)).await;
        let read = |nth: &u64| self.disks[nth].image().files().into_iter().find(|(file, _)| file == "watermark");
        let before: Vec<_> = nodes.iter().map(|nth| read(nth).filter(|_| !is_covered)).collect();
        for id in 0..EVENTS {
            self.append(1, id.into()).await.unwrap();
        }
        pass(Duration::from_secs(2)).await;
        let end = self.nodes[&1].journal.chunks()[0].bytes;
        assert!(end < 4096, "all entries are in one block");
        let watermarks = before.into_iter().map(|file| file.map(|(_, bytes)| bytes));
        nodes.iter().zip(watermarks).map(|(nth, watermark)| Garbling { nth: *nth, watermark, end }).collect()
    }

    /// Kills these nodes, and garbles the last three events.
    async fn cut_power(&mut self, nodes: &[u64], garblings: Vec<Garbling>) {
        for nth in nodes {
            self.kill(*nth).await;
        }
        for Garbling { nth, watermark, end } in garblings {
            let garbage = Op::Write { file: chunk_file(LogIndex(0)), offset: end - 512, bytes: vec![0xa5; 512].into() };
            let older = watermark.map(|bytes| Op::Write { file: "watermark".into(), offset: 0, bytes: bytes.into() });
            self.disks[&nth].perform([garbage].into_iter().chain(older).collect()).unwrap();
        }
    }

    /// Returns a cluster without a leader: node 2 has lost acknowledged events, node 3 never had them, and node 1,
    /// which has them, is down.
    async fn without_the_intact_node(is_covered: bool) -> Self {
        let mut cluster = Self::configured(1, 3, one_chunk).await;
        cluster.kill(3).await;
        let garblings = cluster.append_at_risk(&[2], is_covered).await;
        cluster.cut_power(&[1, 2], garblings).await;
        cluster.revive(3).await;
        cluster
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_node_that_has_cut_its_tail_waits_for_the_node_that_may_have_it() {
    let mut cluster = TestCluster::without_the_intact_node(false).await;
    // The second start finds nothing to cut, and must remember.
    for _ in 0..2 {
        cluster.revive(2).await;
        pass(Duration::from_secs(30)).await;
        assert_eq!(cluster.leader(), None);
        let why = cluster.nodes[&2].withheld_vote().unwrap();
        assert!(why.contains("heard from n1") && why.contains("evener accept-loss"), "{why}");
        cluster.kill(2).await;
    }
    cluster.revive(2).await;
    cluster.revive(1).await;
    cluster.settle().await;
    cluster.assert_whole(2, EVENTS).await;
    cluster.until("it is caught up", |cluster| LostTail::read(&cluster.disks[&2]).unwrap().is_none()).await;
    cluster.kill(1).await;
    cluster.until("one of the others leads", |cluster| cluster.leader().is_some()).await;
    assert_eq!(cluster.append(2, 100).await.unwrap(), Position(EVENTS));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_node_with_a_partial_write_waits_for_all_voters_only_after_a_power_cut() {
    for has_lost_power in [false, true] {
        let mut cluster = TestCluster::configured(1, 3, one_chunk).await;
        cluster.kill(3).await;
        let end = cluster.append_at_risk(&[1], true).await[0].end;
        cluster.kill(1).await;
        let mut first_page = 5000_u32.to_le_bytes().to_vec();
        first_page.resize(4096 - end as usize, 7);
        let partial = Op::Write { file: chunk_file(LogIndex(0)), offset: end, bytes: first_page.into() };
        cluster.disks[&1].perform(vec![partial]).unwrap();
        if has_lost_power {
            cluster.disks[&1].corrupt(|image| *image = image.crash(1));
        }
        cluster.revive(1).await;
        pass(Duration::from_secs(30)).await;
        assert_eq!(cluster.leader().is_none(), has_lost_power);
        if has_lost_power {
            cluster.revive(3).await;
            cluster.settle().await;
        }
        assert_eq!(cluster.append(1, 100).await.unwrap(), Position(EVENTS));
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_power_cut_that_garbles_a_majority_needs_no_operator_and_loses_nothing() {
    for (is_covered, intact) in WATERMARKS.into_iter().flat_map(|is_covered| [1, 3].map(|nth| (is_covered, nth))) {
        let mut cluster = TestCluster::configured(2, 3, one_chunk).await;
        let garblings = cluster.append_at_risk(&[2, 4 - intact], is_covered).await;
        cluster.cut_power(&[1, 2, 3], garblings).await;
        let [first, second, last] = [2, 4 - intact, intact].map(|nth| cluster.config(nth));
        let late = cluster.starting(last).1;
        let late = async {
            pass(Duration::from_secs(20)).await;
            late.await.unwrap()
        };
        let (node, ()) = tokio::join!(late, cluster.start_together([first, second]));
        cluster.nodes.insert(intact, node);
        cluster.settle().await;
        for nth in 1..=3 {
            cluster.assert_whole(nth, EVENTS).await;
        }
    }
}

/// All nodes seal a chunk at about the same time, when the next one has begun.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_power_cut_while_a_majority_seals_a_chunk_needs_no_operator() {
    for (count, before_footer) in [(3, 0), (3, 20), (1, 0)] {
        let mut cluster = TestCluster::configured(5, count, |config| config.checkpoint = Default::default()).await;
        pass(Duration::from_secs(2)).await;
        let watermarks: Vec<_> = (1..=count).map(|nth| (nth, cluster.disks[&nth].image())).collect();
        let mut events = 0;
        while cluster.nodes[&1].journal.chunks().len() < 2 {
            cluster.append(1, events.into()).await.unwrap();
            events += 1;
        }
        pass(Duration::from_secs(1)).await;
        let (file, len) = (chunk_file(LogIndex(0)), cluster.nodes[&1].journal.chunks()[0].bytes);
        let footer = u32::from_le_bytes(cluster.disks[&1].read(&file, len - 8, 4).unwrap().try_into().unwrap());
        for (nth, earlier) in watermarks {
            cluster.kill(nth).await;
            let bytes = earlier.read("watermark", 0, earlier.len("watermark").unwrap() as usize).unwrap().into();
            let (offset, garbage) = (len - u64::from(footer) - before_footer, vec![0xa5; 40].into());
            let garble = (nth < 3).then(|| Op::Write { file: file.clone(), offset, bytes: garbage });
            let older = Op::Write { file: "watermark".into(), offset: 0, bytes };
            cluster.disks[&nth].perform(garble.into_iter().chain([older]).collect()).unwrap();
        }
        let configs: Vec<_> = (1..=count).map(|nth| cluster.config(nth)).collect();
        cluster.start_together(configs).await;
        cluster.settle().await;
        for nth in 1..=count {
            cluster.assert_whole(nth, events).await;
        }
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_leader_sends_a_garbled_tail_again_and_its_follower_stays_a_member() {
    for is_covered in WATERMARKS {
        let mut cluster = TestCluster::configured(3, 3, one_chunk).await;
        let garblings = cluster.append_at_risk(&[2], is_covered).await;
        let term = cluster.nodes[&1].status().leadership.term;
        cluster.cut_power(&[2], garblings).await;
        cluster.revive(2).await;
        pass(Duration::from_secs(10)).await;
        cluster.settle().await;
        cluster.assert_whole(2, EVENTS).await;
        assert_eq!((cluster.nodes[&2].me(), cluster.nodes[&2].status().leadership.term), (NodeId(2), term));
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_an_operator_can_accept_the_loss_if_the_intact_node_is_gone() {
    for is_covered in WATERMARKS {
        let mut cluster = TestCluster::without_the_intact_node(is_covered).await;
        let config = cluster.config(2);
        if let Ok(node) = timeout(Duration::from_secs(30), cluster.starting(config).1).await {
            pass(Duration::from_secs(30)).await;
            node.unwrap().kill().await;
        }
        assert_eq!(cluster.leader(), None);
        cluster.net.kill("n2");
        cluster.kill(3).await;
        for nth in [2, 3] {
            let disk: Arc<dyn Disk> = Arc::new(cluster.disks[&nth].clone());
            let identity = Identity::read(&*disk).unwrap().unwrap();
            assert_eq!(accept_loss::find(&*disk, &identity).unwrap().is_some(), nth == 2);
            accept_loss::accept(&disk, &identity).unwrap();
            assert_eq!(accept_loss::find(&*disk, &identity).unwrap(), None);
        }
        cluster.revive(2).await;
        cluster.revive(3).await;
        cluster.until("one of them leads", |cluster| cluster.leader().is_some()).await;
        let position = cluster.append(2, 100).await.unwrap();
        assert!((1..EVENTS).contains(&position.0), "the intact events are kept: {position}");
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_the_only_node_does_not_drop_synced_entries_unless_an_operator_accepts_that() {
    let mut cluster = TestCluster::configured(4, 1, one_chunk).await;
    let garblings = cluster.append_at_risk(&[1], true).await;
    cluster.cut_power(&[1], garblings).await;
    let why = cluster.refusal(1).await;
    assert!(why.contains("evener accept-loss"), "{why}");
    let disk: Arc<dyn Disk> = Arc::new(cluster.disks[&1].clone());
    accept_loss::accept(&disk, &Identity::read(&*disk).unwrap().unwrap()).unwrap();
    cluster.revive(1).await;
    cluster.settle().await;
    assert!((1..EVENTS).contains(&cluster.append(1, 100).await.unwrap().0));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_the_only_voter_does_not_reuse_the_positions_of_events_that_its_learner_has() {
    for is_slow in [false, true] {
        let mut cluster = TestCluster::configured(6, 2, one_chunk).await;
        let garblings = cluster.append_at_risk(&[1], false).await;
        cluster.cut_power(&[1], garblings).await;
        if is_slow {
            cluster.net.partition(&["n1"], &["n2"]);
        }
        cluster.revive(1).await;
        pass(Duration::from_secs(1)).await;
        cluster.net.heal();
        pass(Duration::from_secs(30)).await;
        assert_eq!((cluster.leader(), cluster.nodes[&2].status().stopped), (None, None));
        let why = cluster.nodes[&1].withheld_vote().unwrap();
        assert!(why.contains("`evener restore` on the directory of n2"), "{why}");
    }
}
