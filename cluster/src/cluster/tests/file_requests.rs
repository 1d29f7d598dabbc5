//! P10: every kind of request that reads files has a bounded queue, and delays no other kind.

use futures::{FutureExt, future::LocalBoxFuture, poll};

use super::*;
use crate::{
    catch_up::{
        damage_survey::{self, Question},
        log_copy,
    },
    peers::requests::{ReadDerived, ReadLog},
    queues::work_queue::WorkQueue,
};

/// A request that reads files.
#[derive(Clone, Copy, Debug)]
enum FileRequest {
    Backup,
    VerifyChunk,
    VerifyOtherFiles,
    ReadLog,
    IndexFiles,
    ReadDerived,
    Damage,
}

impl FileRequest {
    const ALL: [Self; 7] = [
        Self::Backup,
        Self::VerifyChunk,
        Self::VerifyOtherFiles,
        Self::ReadLog,
        Self::IndexFiles,
        Self::ReadDerived,
        Self::Damage,
    ];

    /// Returns its queue, with the documented name and value of the bound.
    fn queue(self, node: &Cluster) -> (&WorkQueue, &'static str, usize) {
        let queues = &node.file_requests;
        match self {
            Self::Backup => (&queues.backup_reads, "backup_reads_waiting_max", 64),
            Self::VerifyChunk | Self::VerifyOtherFiles => (&queues.verifications, "verifications_waiting_max", 32),
            Self::ReadLog | Self::IndexFiles | Self::ReadDerived => (&queues.copy_reads, "copy_reads_waiting_max", 256),
            Self::Damage => (&queues.damage_checks, "damage_checks_waiting_max", 16),
        }
    }

    fn send(self, node: &Cluster, last: LogIndex) -> LocalBoxFuture<'_, Result<(), Error>> {
        let request = async move {
            let part = node.read_chunk(None, 0, last, 0).unwrap().unwrap();
            match self {
                Self::Backup => drop(node.read_chunk_queued(None, 0, last, 100).await?.unwrap()),
                Self::VerifyChunk => drop(node.verify_chunk_queued(None, 0, last).await?.unwrap()),
                Self::VerifyOtherFiles => drop(node.verify_other_files_queued(0).await?.unwrap()),
                Self::ReadLog => {
                    log_copy::read_part(node, ReadLog { chunk: part.chunk, offset: 0, last: Some(last) }).await?;
                }
                Self::IndexFiles => drop(log_copy::index_files(node).await?),
                Self::ReadDerived => {
                    let file = evener_store::rebuild::derived::CHECKPOINT.to_owned();
                    log_copy::read_derived(node, ReadDerived { file, offset: 1 }).await?;
                }
                Self::Damage => drop(damage_survey::answer(node, Question::about_chunk(node.id(), part.chunk)).await?),
            }
            Ok(())
        };
        // Each poll gets as far as it can, however many came before it.
        tokio::task::unconstrained(request).boxed_local()
    }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_requests_for_files_wait_in_bounded_queues_and_delay_no_other_kind() {
    let cluster = TestCluster::bootstrapped(81, 1).await;
    let node = &cluster.nodes[&1];
    for id in 1..=30 {
        cluster.append(1, id).await.unwrap();
    }
    node.applied_state.prepare_checkpoint_copy(0).await;
    let last = node.cut_log().await.unwrap().last;
    node.wait_on_disk(last).await.unwrap();
    for (nth, request) in (100..).zip(FileRequest::ALL) {
        let (queue, limit, waiting_max) = request.queue(node);
        let occupied = queue.occupy();
        let mut waiting: Vec<_> = (0..waiting_max).map(|_| request.send(node, last)).collect();
        for waits in &mut waiting {
            assert!(poll!(waits).is_pending(), "{request:?} waits");
        }
        let refused = request.send(node, last).now_or_never();
        assert_eq!(refused, Some(Err(Error::overloaded(limit, waiting_max))), "{request:?}");

        for other in FileRequest::ALL.into_iter().filter(|other| other.queue(node).1 != limit) {
            timeout(TEST_TIMEOUT, other.send(node, last)).await.expect("another kind is answered").unwrap();
        }
        cluster.append(1, nth).await.unwrap();

        drop(occupied);
        assert_eq!(join_all(waiting).await, vec![Ok(()); waiting_max], "{request:?}");
    }
}
