//! P8: random faults on a minority of five nodes, drawn evenly over every byte of every file.

use bytes::Bytes;
use evener_store::disk::Op;

use super::*;
use crate::net::sim_wire::rng::Rng;

/// The faults of a usual run, and the seed with which they are drawn. `EVENER_FAULTS` and `EVENER_SEED` set others.
const FAULTS: u64 = 120;
const SEED: u64 = 60;
/// The bytes of a page that reads as zeros.
const PAGE: usize = 512;

/// What happens to a file at rest.
#[derive(Clone, Copy, Debug)]
enum Fault {
    FlippedBit,
    ZeroedPage,
    Truncated,
    /// Another file of the directory has its name.
    Swapped,
    /// It is as it was some time ago.
    Stale,
}

const ALL: [Fault; 5] = [Fault::FlippedBit, Fault::ZeroedPage, Fault::Truncated, Fault::Swapped, Fault::Stale];

type Files = Vec<(String, Vec<u8>)>;

/// Returns a file and an offset in it: each byte of all files is equally likely.
fn draw(files: &Files, rng: &mut Rng) -> (usize, usize) {
    let mut nth = rng.below(files.iter().map(|(_, bytes)| bytes.len() as u64).sum()) as usize;
    let of = files.iter().position(|(_, bytes)| {
        let is_here = nth < bytes.len();
        nth -= if is_here { 0 } else { bytes.len() };
        is_here
    });
    (of.expect("the byte is in one of them"), nth)
}

/// Returns the content that a fault leaves; `None` if it changes nothing.
fn damaged(files: &Files, older: &Files, (of, offset): (usize, usize), fault: Fault, rng: &mut Rng) -> Option<Vec<u8>> {
    let (name, bytes) = &files[of];
    let mut changed = bytes.clone();
    match fault {
        Fault::FlippedBit => changed[offset] ^= 1 << rng.below(8),
        Fault::ZeroedPage => {
            let from = offset / PAGE * PAGE;
            let to = (from + PAGE).min(changed.len());
            changed[from..to].fill(0);
        }
        Fault::Truncated => changed.truncate(offset),
        Fault::Swapped => {
            let directory = |file: &str| file.rsplit_once('/').map(|(directory, _)| directory.to_owned());
            let others: Vec<_> =
                files.iter().filter(|(other, _)| directory(other) == directory(name) && other != name).collect();
            changed = others.get(rng.below(others.len().max(1) as u64) as usize)?.1.clone();
        }
        Fault::Stale => changed = older.iter().find(|(other, _)| other == name)?.1.clone(),
    }
    (changed != *bytes).then_some(changed)
}

impl TestCluster {
    fn files(&self, nth: u64) -> Files {
        self.disks[&nth].image().files().into_iter().filter(|(_, bytes)| !bytes.is_empty()).collect()
    }

    fn replace(&self, nth: u64, file: &str, bytes: Vec<u8>) {
        let (file, len) = (file.to_owned(), bytes.len() as u64);
        let write = Op::Write { file: file.clone(), offset: 0, bytes: Bytes::from(bytes) };
        self.disks[&nth].perform(vec![write, Op::Truncate { file, len }]).unwrap();
    }

    /// Starts a node again as its machine would; with an empty directory if the error asks for that.
    async fn start_again(&mut self, nth: u64) {
        let join = self.nodes.values().map(|node| node.peer_addr().to_owned()).collect();
        let config = Config { join, ..self.config(nth) };
        let Err(error) = self.start(config.clone()).await else { return };
        let error = error.to_string();
        assert!(error.contains("with an empty one") || error.contains("empty the directory"), "{error}");
        self.disks.insert(nth, disk());
        self.start(config).await.unwrap();
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_random_faults_on_a_minority_are_found_and_repaired() {
    let set = |name: &str, usual| std::env::var(name).map_or(usual, |value| value.parse().unwrap());
    let (faults, seed) = (set("EVENER_FAULTS", FAULTS), set("EVENER_SEED", SEED));
    let (mut cluster, mut rng) = (TestCluster::configured(seed, 5, damage::cold).await, Rng::new(seed, 0));
    let (mut events, mut done, mut round, mut failed_reads) = (0_u64, 0, 0, 0);
    let mut older: BTreeMap<u64, Files> = BTreeMap::new();
    while events < 100 {
        cluster.append(1 + events % 5, events.into()).await.unwrap();
        events += 1;
    }
    while done < faults {
        round += 1;
        pass(Duration::from_secs(2)).await;
        let (first, runs) = (rng.below(5), round % 2 == 0);
        let minority = [1 + first, 1 + (first + 1) % 5];
        let damaged_nodes = &minority[..1 + rng.below(2) as usize];
        for nth in damaged_nodes.iter().copied() {
            if !runs {
                cluster.kill(nth).await;
            }
            let files = cluster.files(nth);
            let (place, fault) = (draw(&files, &mut rng), ALL[rng.below(5) as usize]);
            let known = older.get(&nth).cloned().unwrap_or_default();
            if let Some(bytes) = damaged(&files, &known, place, fault, &mut rng) {
                cluster.replace(nth, &files[place.0].0, bytes);
                done += 1;
            }
            if rng.below(4) == 0 {
                older.insert(nth, files);
            }
        }
        for nth in damaged_nodes.iter().copied() {
            if !runs {
                cluster.start_again(nth).await;
            } else if rng.below(4) > 0 {
                // A read returns the right events or fails. Without one, the scrubber has to find the damage.
                failed_reads += u64::from(!cluster.can_read(nth));
            }
        }
        // A start reads only a part of the directory, so the rest is repaired while the node runs as well.
        for nth in damaged_nodes.iter().copied() {
            cluster.until_repaired(nth).await;
        }
        cluster
            .until("all have a session", |cluster| cluster.nodes.values().all(|node| node.status().session.is_some()))
            .await;
        let by = 1 + rng.below(5);
        assert_eq!(cluster.append(by, events.into()).await.unwrap(), Position(events), "round {round}");
        events += 1;
        for nth in damaged_nodes.iter().copied() {
            cluster.same().await;
            cluster.assert_whole(nth, events).await;
        }
    }
    assert!(failed_reads > 0, "reads use the disk");
    cluster.settle().await;
    for nth in 1..=5 {
        cluster.until_repaired(nth).await;
    }
    for id in 0..events {
        assert_eq!(cluster.append(1, id.into()).await.unwrap(), Position(id), "nothing is lost");
    }
}

/// The small files have so few of the bytes that a random fault seldom hits them.
#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_small_file_that_is_stale_or_swapped_loses_nothing() {
    let mut cluster = TestCluster::configured(61, 3, damage::cold).await;
    let mut events = 0_u64;
    let mut append = async |cluster: &TestCluster, count| {
        for _ in 0..count {
            assert_eq!(cluster.append(1, events.into()).await.unwrap(), Position(events));
            events += 1;
        }
        pass(Duration::from_secs(2)).await;
        events
    };
    append(&cluster, 100).await;
    let small = ["vote", "watermark", "checkpoint", "checkpoint.previous"];
    for (file, other, runs) in (0..16).map(|nth| (small[nth % 4], small[(nth + nth / 8) % 4], nth / 4 % 2 == 0)) {
        // A node that has just joined again has only the checkpoint that it copied.
        cluster.nodes[&2].applied_state.checkpoint().await.unwrap();
        let older = cluster.files(2).into_iter().find(|(name, _)| name == other).unwrap().1;
        // So that each of them changes.
        let leader = cluster.nodes[&1].leadership.borrow().leader;
        let next = [1, 3].map(|nth| cluster.nodes[&nth].me()).into_iter().find(|node| Some(*node) != leader);
        cluster.nodes[&1].transfer(next.unwrap()).await.unwrap();
        append(&cluster, 40).await;
        if !runs {
            cluster.kill(2).await;
        }
        cluster.replace(2, file, older);
        if !runs {
            cluster.start_again(2).await;
        }
        cluster.until_repaired(2).await;
        let events = append(&cluster, 1).await;
        cluster.same().await;
        cluster.assert_whole(2, events).await;
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p8_a_stale_vote_is_raised_to_the_term_of_the_log_before_it_is_used() {
    let mut cluster = TestCluster::bootstrapped(62, 3).await;
    let older = cluster.files(2).into_iter().find(|(name, _)| name == "vote").unwrap().1;
    for nth in [3, 1, 3] {
        cluster.nodes[&1].transfer(cluster.nodes[&nth].me()).await.unwrap();
        cluster.append(1, cluster.nodes[&1].status().head.0.into()).await.unwrap();
    }
    cluster.same().await;
    let term = cluster.nodes[&2].consensus.status().term;
    // So that it cannot learn the term from them.
    for nth in [2, 1, 3] {
        cluster.kill(nth).await;
    }
    cluster.replace(2, "vote", older);
    cluster.revive(2).await;
    assert_eq!(cluster.nodes[&2].consensus.status().term, term);
    for nth in [1, 3] {
        cluster.revive(nth).await;
    }
    cluster.settle().await;
    assert_eq!(cluster.append(2, 3).await.unwrap(), Position(3));
}
