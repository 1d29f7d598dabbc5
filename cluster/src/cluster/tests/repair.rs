//! P8: damage on a minority of the nodes is found, and repaired from the others.

use std::collections::BTreeSet;

use bytes::Bytes;
use evener_store::{
    disk::Op, events::Query, format::chunk::CHUNK_DIR, rebuild::derived, recovery::verify::verify_checkpoints,
};

use super::*;
use crate::config::Checkpoint;

/// What happens to a file at rest.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// A bit changes at this part of the file, in thousandths.
    Flip(u64),
    /// A page reads as zeros.
    ZeroPage,
    /// The second half is missing.
    Truncate,
    /// The file is missing.
    Remove,
}

const FAULTS: [Fault; 7] = [
    Fault::Flip(0),
    Fault::Flip(333),
    Fault::Flip(700),
    Fault::Flip(999),
    Fault::ZeroPage,
    Fault::Truncate,
    Fault::Remove,
];

/// Returns the operation that damages a file, or `None` if it would change nothing.
fn damage(disk: &dyn Disk, file: &str, fault: Fault) -> Option<Op> {
    let file = file.to_owned();
    let len = disk.len(&file).unwrap()?;
    let write = |offset: u64, len: usize, change: fn(u8) -> u8| {
        let before = disk.read(&file, offset, len).unwrap();
        let bytes: Bytes = before.iter().map(|byte| change(*byte)).collect::<Vec<_>>().into();
        (bytes != before).then(|| Op::Write { file: file.clone(), offset, bytes })
    };
    match fault {
        _ if len == 0 => None,
        Fault::Flip(part) => write((len - 1) * part / 999, 1, |byte| byte ^ 4),
        Fault::ZeroPage => write(len / 2 / 512 * 512, (len - len / 2 / 512 * 512).min(512) as usize, |_| 0),
        Fault::Truncate => Some(Op::Truncate { file, len: len / 2 }),
        Fault::Remove => Some(Op::Remove { file }),
    }
}

impl TestCluster {
    /// Returns the files of a node that other members can repair.
    fn repairable(&self, nth: u64) -> Vec<String> {
        let disk = &self.disks[&nth];
        let chunks = disk.list(CHUNK_DIR).unwrap().into_iter().map(|name| format!("{CHUNK_DIR}/{name}"));
        let indexed = disk.list("index").unwrap().into_iter().map(|name| format!("index/{name}"));
        chunks.chain(indexed).chain(["watermark", "checkpoint"].map(str::to_owned)).collect()
    }

    /// Asserts that a node has all events and a log whose every byte is valid.
    pub(super) async fn assert_whole(&self, nth: u64, events: u64) {
        let node = &self.nodes[&nth];
        node.journal.verify().unwrap();
        let (criteria, context) = (Default::default(), ContextId::DEFAULT);
        let (from, to, limit) = (Position(0), None, usize::MAX);
        let query = Query { context, from, to, limit, criteria: &criteria, stream: None, backwards: false };
        let page = node.events().read(&query).unwrap();
        assert_eq!(page.events.len() as u64, events);
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_damage_of_a_stopped_node_is_repaired_from_the_others_when_it_starts() {
    let mut cluster = TestCluster::bootstrapped(51, 3).await;
    let mut events: u32 = 0;
    while events < 100 {
        cluster.append(1, events.into()).await.unwrap();
        events += 1;
    }
    let (mut damaged, mut round) = (0, 0);
    let files = cluster.repairable(1).len();
    assert!(files > 6, "there are several chunks");
    for number in 0..files {
        for fault in FAULTS {
            round += 1;
            // Each node is damaged in turn, be it a leader or not.
            let nth = 1 + round % 3;
            // The watermark covers the whole log; without it, the last write is taken for one that a crash tore.
            pass(Duration::from_secs(2)).await;
            cluster.kill(nth).await;
            let Some(file) = cluster.repairable(nth).get(number).cloned() else { continue };
            let op = damage(&cluster.disks[&nth], &file, fault);
            damaged += u64::from(op.is_some());
            let disk = &cluster.disks[&nth];
            disk.perform(op.into_iter().chain([Op::SyncDir { dir: CHUNK_DIR.into() }]).collect()).unwrap();
            cluster.revive(nth).await;
            // The cluster now depends on the repaired node.
            let other = 1 + nth % 3;
            cluster.kill(other).await;
            cluster.until("one of the two leads", |cluster| cluster.leader().is_some()).await;
            cluster.append(nth, events.into()).await.unwrap_or_else(|error| panic!("{file} {fault:?}: {error}"));
            events += 1;
            cluster.revive(other).await;
            cluster.settle().await;
            cluster.assert_whole(nth, events.into()).await;
        }
    }
    assert!(damaged > 50, "{damaged} faults");
}

/// Neither of the two is admitted by a quorum before it is repaired, but the third one has all that they lack.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_majority_that_is_damaged_at_different_places_is_repaired() {
    let mut cluster = TestCluster::bootstrapped(56, 3).await;
    for id in 0..100 {
        cluster.append(1, id).await.unwrap();
    }
    pass(Duration::from_secs(2)).await;
    for nth in 1..=3 {
        cluster.kill(nth).await;
    }
    for nth in [1, 2] {
        let file = cluster.repairable(nth)[nth as usize].clone();
        let op = damage(&cluster.disks[&nth], &file, Fault::Flip(999)).unwrap();
        cluster.disks[&nth].perform(vec![op]).unwrap();
    }
    for nth in [3, 1, 2] {
        cluster.revive(nth).await;
    }
    cluster.settle().await;
    for nth in 1..=3 {
        cluster.assert_whole(nth, 100).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_damage_of_a_running_node_is_found_and_repaired() {
    let mut cluster = TestCluster::bootstrapped(52, 3).await;
    for id in 0..100 {
        cluster.append(1, id).await.unwrap();
    }
    cluster.same().await;
    let sealed: Vec<_> = cluster.nodes[&2].journal.chunks().into_iter().filter(|chunk| chunk.hash.is_some()).collect();
    assert!(sealed.len() > 2);
    for chunk in &sealed {
        for fault in FAULTS {
            let file = evener_store::format::chunk::chunk_file(chunk.first);
            let Some(op) = damage(&cluster.disks[&2], &file, fault) else { continue };
            cluster.disks[&2].perform(vec![op]).unwrap();
            assert!(cluster.nodes[&2].journal.verify().is_err(), "{fault:?} of {file} is found");
            cluster.until("it is repaired", |cluster| cluster.nodes[&2].journal.verify().is_ok()).await;
        }
    }
    assert_eq!(cluster.append(2, 100).await.unwrap(), Position(100));
    cluster.assert_whole(2, 101).await;
    // The repaired files are on the disk, not only in memory.
    cluster.kill(2).await;
    cluster.revive(2).await;
    cluster.settle().await;
    cluster.assert_whole(2, 101).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_damage_that_no_other_node_can_repair_stops_the_start() {
    let mut cluster = TestCluster::bootstrapped(53, 1).await;
    for id in 0..50 {
        cluster.append(1, id).await.unwrap();
    }
    cluster.kill(1).await;
    let file = cluster.repairable(1)[1].clone();
    // Entries are lost. A footer alone would be rebuilt.
    let op = damage(&cluster.disks[&1], &file, Fault::Truncate).unwrap();
    cluster.disks[&1].perform(vec![op]).unwrap();
    let config = cluster.config(1);
    let error = cluster.start(config).await.unwrap_err().to_string();
    assert!(error.contains(&file) && error.contains("must not vote"), "{error}");

    let mut cluster = TestCluster::bootstrapped(54, 3).await;
    cluster.kill(2).await;
    cluster.disks[&2].perform(vec![Op::Remove { file: "vote".into() }]).unwrap();
    let config = cluster.config(2);
    let error = cluster.start(config).await.unwrap_err().to_string();
    assert!(error.contains("vote") && error.contains("join again with an empty one"), "{error}");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_new_node_copies_the_sealed_chunks_as_files() {
    let mut cluster = TestCluster::bootstrapped(55, 3).await;
    for id in 0..200 {
        cluster.append(1, id).await.unwrap();
    }
    let sealed = |cluster: &TestCluster, nth: u64| {
        let chunks = cluster.nodes[&nth].journal.chunks().into_iter();
        chunks.filter_map(|chunk| Some((chunk.first, chunk.hash?))).collect::<Vec<_>>()
    };
    let expected = sealed(&cluster, 1);
    assert!(expected.len() > 3);
    cluster.join(4).await.unwrap();
    assert!(cluster.nodes[&4].journal.chunks().len() >= expected.len(), "it has them before it takes part");
    cluster.same().await;
    assert_eq!(sealed(&cluster, 4)[..expected.len()], expected);
    cluster.assert_whole(4, 200).await;

    // The directory of a copy that was interrupted is used again.
    let (disk, other, id) = (disk(), disk(), cluster.nodes[&4].state().cluster);
    evener_store::recovery::prepare_copy(&disk, id).unwrap();
    let copied = evener_store::format::chunk::chunk_file(expected[1].0);
    let bytes = cluster.disks[&4].read(&copied, 0, cluster.disks[&4].len(&copied).unwrap().unwrap() as usize).unwrap();
    let half = bytes.len() / 2;
    let write = |file: &str, bytes: &[u8]| {
        let (file, bytes) = (file.to_owned(), Bytes::copy_from_slice(bytes));
        disk.perform(vec![
            Op::Create { file: file.clone(), preallocate: 0 },
            Op::Write { file: file.clone(), offset: 0, bytes },
            Op::SyncData { file },
        ])
    };
    let first = evener_store::format::chunk::chunk_file(expected[0].0);
    let whole = cluster.disks[&4].read(&first, 0, cluster.disks[&4].len(&first).unwrap().unwrap() as usize).unwrap();
    write(&first, &whole).unwrap();
    write(&(copied + ".copy"), &bytes[..half]).unwrap();
    cluster.disks.insert(5, disk);
    cluster.join(5).await.unwrap();
    cluster.same().await;
    cluster.assert_whole(5, 200).await;

    // That of a copy of another cluster's log is not.
    evener_store::recovery::prepare_copy(&other, ClusterId(Uuid::from_u128(99))).unwrap();
    let foreign = Op::Create { file: evener_store::format::chunk::chunk_file(expected[0].0), preallocate: 5_000 };
    other.perform(vec![foreign]).unwrap();
    cluster.disks.insert(6, other);
    cluster.join(6).await.unwrap();
    cluster.same().await;
    cluster.assert_whole(6, 200).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_new_node_copies_the_index_and_the_checkpoint_and_needs_neither() {
    let mut cluster = TestCluster::configured(58, 3, |config| config.scrub_bytes_per_second = 0).await;
    for id in 0..200 {
        cluster.append(1, id).await.unwrap();
    }
    cluster.same().await;
    let index_files = |cluster: &TestCluster, nth: u64| derived::index_files(&cluster.disks[&nth]).unwrap();
    let join = async |cluster: &mut TestCluster, nth: u64| {
        let config = cluster.config(nth);
        // It would not write such files itself.
        let checkpoint = Checkpoint::default();
        cluster.start(Config { join: vec!["n1:7000".into()], checkpoint, ..config }).await.unwrap();
        let head = cluster.nodes[&nth].events().head(ContextId::DEFAULT);
        cluster.same().await;
        cluster.assert_whole(nth, 200).await;
        head.0
    };
    let files = index_files(&cluster, 1);
    assert!(join(&mut cluster, 4).await >= 180, "it has applied most of the log before it takes part");
    assert!(files.len() > 1 && index_files(&cluster, 4).starts_with(&files), "{files:?}");

    for (nth, (file, fault)) in (5..).zip([(&*files[0], Fault::Flip(0)), (derived::CHECKPOINT, Fault::Flip(500))]) {
        let op = damage(&cluster.disks[&1], file, fault).unwrap();
        cluster.disks[&1].perform(vec![op]).unwrap();
        join(&mut cluster, nth).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_new_node_gets_a_new_checkpoint_unless_another_one_may_be_copying_it() {
    let seldom = |config: &mut Config| config.checkpoint = Checkpoint::default();
    let mut cluster = TestCluster::configured(61, 3, seldom).await;
    for id in 0..200 {
        cluster.append(1, id).await.unwrap();
    }
    let checkpoint = |cluster: &TestCluster, nth: u64| {
        let (intact, _) = verify_checkpoints(&cluster.disks[&nth]);
        intact.into_iter().map(|(_, checkpoint)| checkpoint.index).max()
    };
    let join = async |cluster: &mut TestCluster, nth: u64| {
        let config = cluster.config(nth);
        cluster.start(Config { join: vec!["n1:7000".into()], ..config }).await.unwrap();
    };
    assert_eq!(checkpoint(&cluster, 1), None);
    join(&mut cluster, 4).await;
    let written = checkpoint(&cluster, 1);
    assert!(written > Some(LogIndex(200)) && checkpoint(&cluster, 4) == written, "{written:?}");
    cluster.append(1, 200).await.unwrap();
    join(&mut cluster, 5).await;
    assert_eq!([1, 5].map(|nth| checkpoint(&cluster, nth)), [written; 2]);
    tokio::time::sleep(Duration::from_secs(11)).await;
    join(&mut cluster, 6).await;
    assert!(checkpoint(&cluster, 6) > written);
    cluster.same().await;
    cluster.assert_whole(5, 201).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_node_that_has_ended_writes_no_checkpoint() {
    let seldom = |config: &mut Config| config.checkpoint = Checkpoint::default();
    let cluster = TestCluster::configured(62, 1, seldom).await;
    let node = &cluster.nodes[&1];
    node.kill().await;
    node.applied_state.prepare_checkpoint_copy(0).await;
    node.applied_state.checkpoint().await.unwrap();
    assert!(verify_checkpoints(&cluster.disks[&1]).0.is_empty());
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p1_a_new_node_that_crashes_at_any_moment_of_its_copy_joins_with_all_events() {
    let mut cluster = TestCluster::bootstrapped(59, 3).await;
    let (mut events, mut checkpoints) = (0, BTreeSet::new());
    cluster.disks.insert(4, disk());
    for round in 0.. {
        for _ in 0..if round == 0 { 150 } else { 3 } {
            cluster.append(1, events).await.unwrap();
            events += 1;
        }
        let config = cluster.config(4);
        let (_, starting) = cluster.starting(Config { join: vec![format!("n{}:7000", 1 + round % 3)], ..config });
        if let Ok(started) = timeout(Duration::from_millis(3 * round), starting).await {
            cluster.nodes.insert(4, started.unwrap());
            break;
        }
        cluster.net.kill("n4");
        let disk = cluster.disks[&4].crash(round);
        checkpoints.insert(["checkpoint.new", "checkpoint"].map(|file| disk.len(file).unwrap().is_some()));
        cluster.disks.insert(4, disk);
    }
    assert!(checkpoints.len() > 1, "it was interrupted before and after the copy of the checkpoint");
    cluster.same().await;
    cluster.assert_whole(4, events as u64).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_copy_is_as_fast_as_its_limit_allows() {
    let mut cluster = TestCluster::bootstrapped(60, 3).await;
    for id in 0..200 {
        cluster.append(1, id).await.unwrap();
    }
    let bytes: u64 = cluster.nodes[&1].journal.chunks().iter().filter_map(|it| it.hash.map(|_| it.bytes)).sum();
    for (nth, copy_bytes_per_second, seconds) in [(4, bytes / 5, 5..100), (5, 0, 0..1)] {
        let (config, begun) = (cluster.config(nth), Instant::now());
        cluster.start(Config { join: vec!["n1:7000".into()], copy_bytes_per_second, ..config }).await.unwrap();
        assert!(seconds.contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_member_that_was_down_for_long_copies_what_it_missed_as_files() {
    let mut cluster = TestCluster::bootstrapped(56, 3).await;
    for id in 0..20 {
        cluster.append(1, id).await.unwrap();
    }
    for (round, lost) in [3, 1, 2, 3].into_iter().enumerate() {
        cluster.kill(lost).await;
        let (other, first) = (1 + lost % 3, 20 + 200 * round as u128);
        for id in first..first + 200 {
            cluster.append(other, id).await.unwrap();
        }
        let sealed = cluster.nodes[&other].journal.chunks().iter().filter(|chunk| chunk.hash.is_some()).count();
        let config = cluster.config(lost);
        // Without addresses, it knows the others from its checkpoint.
        let join = if round % 2 == 0 { vec![format!("n{other}:7000")] } else { Vec::new() };
        cluster.start(Config { join, ..config }).await.unwrap();
        let copied = cluster.nodes[&lost].journal.chunks().len();
        assert!(copied >= sealed, "{copied} of {sealed} chunks when it takes part");
        cluster.same().await;
        cluster.assert_whole(lost, first as u64 + 200).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_member_whose_copy_of_the_log_was_interrupted_continues() {
    let mut cluster = TestCluster::bootstrapped(57, 3).await;
    cluster.kill(3).await;
    for id in 0..300 {
        cluster.append(1, id).await.unwrap();
    }
    let mut chunks = BTreeSet::new();
    for millis in 1..40 {
        let config = cluster.config(3);
        let (_, starting) = cluster.starting(Config { join: vec!["n1:7000".into()], ..config });
        if let Ok(started) = timeout(Duration::from_millis(5 * millis), starting).await {
            started.unwrap().kill().await;
        }
        cluster.net.kill("n3");
        let disk = cluster.disks[&3].crash(millis);
        chunks.insert(disk.list(CHUNK_DIR).unwrap().len());
        cluster.disks.insert(3, disk);
    }
    assert!(chunks.len() > 3, "it was interrupted after {chunks:?} files");
    cluster.revive(3).await;
    cluster.same().await;
    cluster.assert_whole(3, 300).await;
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn no_cluster_is_created_on_the_rest_of_another_log() {
    let mut cluster = TestCluster::new(56);
    let disk = disk();
    evener_store::recovery::prepare_copy(&disk, ClusterId(Uuid::from_u128(99))).unwrap();
    let left = Op::Create { file: evener_store::format::chunk::chunk_file(LogIndex(0)), preallocate: 5_000 };
    disk.perform(vec![left]).unwrap();
    cluster.disks.insert(1, disk);
    let config = Config { bootstrap: true, ..cluster.config(1) };
    let error = cluster.start(config).await.unwrap_err().to_string();
    assert!(error.contains("interrupted") && error.contains("empty the directory"), "{error}");
}

/// A misdirected write can leave them, with or without damaging a frame.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_foreign_bytes_after_the_last_frame_are_cleared_while_the_node_runs() {
    for damages_frame in [true, false] {
        let cluster = TestCluster::bootstrapped(1, 3).await;
        cluster.append(1, 0).await.unwrap();
        pass(Duration::from_secs(2)).await;
        let (node, disk) = (&cluster.nodes[&2], &cluster.disks[&2]);
        let open = node.journal.chunks().pop().unwrap();
        let (file, offset) =
            (evener_store::format::chunk::chunk_file(open.first), open.bytes - u64::from(damages_frame));
        disk.perform(vec![Op::Write { file, offset, bytes: vec![0xa5; 100].into() }]).unwrap();
        let damage = || evener_store::recovery::verify::verify_chunk(disk, open.first, node.chunk_bytes());
        assert_ne!(damage(), []);
        pass(Duration::from_secs(12)).await;
        assert_eq!(damage(), []);
        cluster.append(2, 1).await.unwrap();
        cluster.assert_whole(2, 2).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn a_vote_that_waits_for_a_slow_disk_is_not_taken_for_damage() {
    let cluster = TestCluster::bootstrapped(1, 1).await;
    let journal = &cluster.nodes[&1].journal;
    cluster.disks[&1].set_sync_scheduler(Arc::new(std::mem::forget));
    journal.save_vote("next".into(), Box::new(drop));
    assert_eq!(journal.damaged_small_file(), None);
}

/// One misdirected write starts both the repair of a frame and the clearing of what follows it.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_the_open_chunk_is_not_shortened_during_a_repair() {
    let cluster = TestCluster::bootstrapped(1, 3).await;
    cluster.append(1, 0).await.unwrap();
    pass(Duration::from_secs(2)).await;
    let (node, disk) = (&cluster.nodes[&2], &cluster.disks[&2]);
    let open = node.journal.chunks().pop().unwrap();
    let file = evener_store::format::chunk::chunk_file(open.first);
    let repairing = node.storage.copying.lock().await;
    disk.perform(vec![Op::Write { file: file.clone(), offset: open.bytes, bytes: vec![0xa5].into() }]).unwrap();
    pass(Duration::from_secs(12)).await;
    assert_eq!(disk.read(&file, open.bytes, 1).unwrap(), [0xa5]);
    drop(repairing);
    pass(Duration::from_secs(12)).await;
    assert_eq!(disk.read(&file, open.bytes, 1).unwrap(), [0]);
}
