//! Backups of a cluster whose log is not what it was at the last backup.

use super::*;

const SHORT_CHUNKS: Size = Size(64 << 10);

/// Starts a node on a disk in memory.
async fn started(data: &MemoryDisk, chunk_bytes: Size) -> Node {
    let environment = Environment {
        disk: Arc::new(data.clone()),
        transport: Arc::new(sim_wire::SimNet::new(sim_wire::Settings::seeded(7)).host("127.0.0.1")),
        clock: Arc::new(PausableClock::start()),
        seed: rand::random(),
    };
    let builder = Node::ephemeral().set(|settings| settings.chunk_bytes = Some(chunk_bytes));
    builder.with_environment(environment).start().await.unwrap()
}

/// Returns two nodes of the same cluster, each started with a copy of the same directory.
async fn with_one_past(chunk_bytes: Size) -> [Node; 2] {
    let data = MemoryDisk::new();
    let node = started(&data, chunk_bytes).await;
    append(&node, 0..1).await;
    node.stop().await;
    let copy = MemoryDisk::new();
    for (file, bytes) in data.image().files() {
        let create = Op::Create { file: file.clone(), preallocate: 0 };
        copy.perform(vec![create, Op::Write { file, offset: 0, bytes: bytes.into() }]).unwrap();
    }
    [started(&data, chunk_bytes).await, started(&copy, chunk_bytes).await]
}

#[tokio::test]
async fn p1_a_backup_is_not_continued_with_another_history_of_its_cluster() {
    for (lost, new) in (1..9).flat_map(|lost| [(lost, 0), (lost, lost), (lost, 12)]) {
        let ([before, rolled_back], target) = (with_one_past(SHORT_CHUNKS).await, disk(&DiskImage::default()));
        append(&before, 10..10 + lost).await;
        back_up(&before, usize::MAX, &target).await.unwrap();
        let files = target.image().files();
        // The same events, as after an import that was repeated.
        append(&rolled_back, 10..10 + new).await;
        let error = back_up(&rolled_back, usize::MAX, &target).await.unwrap_err();
        assert!(error.is(&codes::OTHER_BACKUP), "{lost} events lost, {new} new ones: {error}");
        assert!(target.image().files() == files, "the backup has changed");
    }
}

#[tokio::test]
async fn p1_nor_is_it_continued_with_more_entries_that_have_far_fewer_bytes() {
    let ([before, rolled_back], target) = (with_one_past(Size(8 << 20)).await, disk(&DiskImage::default()));
    append(&before, 10..160).await;
    back_up(&before, usize::MAX, &target).await.unwrap();
    for id in (1..200).map(Uuid::from_u128) {
        rolled_back
            .append_raw([Event { id, source: "/other".into(), kind: "t".into(), ..Event::default() }])
            .await
            .unwrap();
    }
    let error = back_up(&rolled_back, usize::MAX, &target).await.unwrap_err();
    assert!(error.is(&codes::OTHER_BACKUP), "{error}");
}

#[tokio::test]
async fn p1_chunks_that_an_interrupted_backup_of_another_history_has_left_are_not_used() {
    let ([before, rolled_back], target) = (with_one_past(SHORT_CHUNKS).await, disk(&DiskImage::default()));
    append(&before, 10..30).await;
    append(&rolled_back, 50..70).await;
    back_up(&before, 4, &target).await.unwrap_err();
    back_up(&rolled_back, usize::MAX, &target).await.unwrap();
    let fresh = disk(&DiskImage::default());
    back_up(&rolled_back, usize::MAX, &fresh).await.unwrap();
    assert_eq!(
        Manifest::read(&target).unwrap().unwrap().files[..3],
        Manifest::read(&fresh).unwrap().unwrap().files[..3]
    );
}

#[tokio::test]
async fn p8_a_damaged_chunk_of_the_server_never_replaces_an_intact_copy() {
    let (data, target) = (MemoryDisk::new(), disk(&DiskImage::default()));
    let node = started(&data, SHORT_CHUNKS).await;
    append(&node, 0..10).await;
    back_up(&node, 2, &target).await.unwrap_err();
    let file = "chunks/00000000000000000000.chunk".to_owned();
    data.perform(vec![Op::Write { file, offset: 30_000, bytes: vec![0xaa; 9].into() }]).unwrap();
    back_up(&node, usize::MAX, &target).await.unwrap();
    assert_eq!(verified(&target.image()).unwrap().events, Some(10));

    // Nor does its damage count as another history: the backup waits for its repair.
    let files = target.image().files();
    back_up(&node, usize::MAX, &target).await.unwrap();
    assert_eq!(evener_store::recovery::verify::verify_chunk(&data, Default::default(), SHORT_CHUNKS.0), []);
    assert!(target.image().files() == files, "the backup has changed");
}

#[tokio::test]
async fn p8_an_interrupted_repair_of_a_file_of_a_backup_takes_no_bytes_from_it() {
    let (node, target) = (started(&MemoryDisk::new(), Size(3 << 20)).await, disk(&DiskImage::default()));
    append(&node, 0..170).await;
    back_up(&node, usize::MAX, &target).await.unwrap();
    let file = "chunks/00000000000000000000.chunk";
    let len = target.len(file).unwrap();
    target.perform(vec![Op::Write { file: file.into(), offset: 3_000_000, bytes: vec![0xaa; 9].into() }]).unwrap();
    let mut calls = 0;
    while back_up(&node, calls, &target).await.is_err() {
        calls += 1;
        assert!(target.len(file).unwrap() == len && calls < 20, "after {calls} requests");
    }
    assert!(verified(&target.image()).unwrap().ok);
}

/// Stands for several nodes behind one address: the first parts come from a damaged one, verifications from another.
struct PartlyDamaged {
    node: Node,
    damaged_parts: AtomicUsize,
}

impl Service for PartlyDamaged {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async move {
            let mut reply = self.node.get(request.clone()).await?;
            if let AnyReply::Backup(part) = &mut reply
                && !part.bytes.is_empty()
                && self.damaged_parts.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok()
            {
                part.bytes = part.bytes.iter().map(|byte| byte ^ 1).collect();
            }
            Ok(reply)
        })
    }
}

#[tokio::test]
async fn p8_damage_on_one_of_several_servers_is_not_taken_for_another_history() {
    let (node, target) = (node().await, disk(&DiskImage::default()));
    append(&node, 0..10).await;
    back_up(&node, usize::MAX, &target).await.unwrap();
    let servers = |parts: usize| PartlyDamaged { node: node.clone(), damaged_parts: parts.into() };
    let error = backup_to(&servers(usize::MAX), &target, 0, Medium::Directory).await.unwrap_err();
    assert!(error.is(&codes::UNREADABLE), "{error}");
    backup_to(&servers(2), &target, 0, Medium::Directory).await.unwrap();
    assert_eq!(verified(&target.image()).unwrap().events, Some(10));
}
