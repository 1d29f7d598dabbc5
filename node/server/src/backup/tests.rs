mod history;
mod tar_file;

use std::{
    num::NonZeroUsize,
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use evener::{Node, Processor, Raw, State, node::Environment};
use evener_api::internal::{AnyReply, AnyRequest, Pending, Service};
use evener_cluster::{sim_wire, transport::PausableClock, verify::verify_directory};
use evener_core::{
    common::{ContextId, Position, Timestamp},
    events::{DataKind, Event},
};
use evener_store::{
    Disk,
    disk::{DiskImage, MemoryDisk, Op},
};
use uuid::Uuid;

use super::{
    create::{Medium, backup_to},
    manifest::Manifest,
    restore::{Target, restore_as},
    verify::verify_backup,
    *,
};
use crate::settings::Size;

async fn backup_and_keep(
    service: &dyn Service,
    directory: &Path,
    rate: u64,
    keep: NonZeroUsize,
) -> Result<Backup, ApiError> {
    let options = BackupOptions { rate, keep: Some(keep), ..BackupOptions::default() };
    backup_with_options(service, directory, &options).await.map(|outcome| outcome.backup)
}

fn restore(backup: &Path, data: &Path, to: RestorePoint) -> Result<Restore, ApiError> {
    let options = RestoreOptions { to, paused: false, ..RestoreOptions::default() };
    restore_with_options(backup, data, &options).map(|outcome| outcome.restore)
}

/// Answers a limited number of requests.
struct Limited {
    node: Node,
    left: AtomicUsize,
}

impl Service for Limited {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async move {
            match self.left.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)) {
                Ok(_) => self.node.get(request.clone()).await,
                Err(_) => Err(ApiError::new(&codes::NO_SERVER, "the server is gone")),
            }
        })
    }
}

async fn node() -> Node {
    Node::ephemeral().set(|settings| settings.chunk_bytes = Some(Size(64 << 10))).start().await.unwrap()
}

async fn append(node: &Node, events: Range<u128>) {
    for nth in events {
        let (id, data) = (Uuid::from_u128(nth + 1), vec![nth as u8; 20_000]);
        let (source, kind, stream) = ("/test".into(), "t".into(), Some(nth.to_string()));
        let event = Event { id, source, kind, stream, data, data_kind: DataKind::Binary, ..Event::default() };
        node.append_raw([event]).await.unwrap();
    }
}

/// Returns a disk whose operations are performed at once, without a thread.
fn disk(image: &DiskImage) -> MemoryDisk {
    MemoryDisk::with(image.clone(), Arc::new(|_| {}))
}

async fn back_up(node: &Node, calls: usize, disk: &MemoryDisk) -> Result<Backup, ApiError> {
    backup_to(&Limited { node: node.clone(), left: calls.into() }, disk, u64::MAX, Medium::Directory).await
}

fn verified(image: &DiskImage) -> Result<Report, ApiError> {
    let disk = disk(image);
    match Manifest::read(&disk)? {
        Some(manifest) => verify_backup(Arc::new(disk), &manifest),
        None => Err(ApiError::new(&codes::NO_BACKUP, "none")),
    }
}

#[tokio::test]
async fn a_backup_has_everything_acknowledged_before_it_and_the_next_copies_only_what_is_new() {
    let (node, target) = (node().await, disk(&DiskImage::default()));
    append(&node, 0..10).await;
    let first = back_up(&node, usize::MAX, &target).await.unwrap();
    assert_eq!((first.cut.heads["default"], first.bytes), (10, first.copied));
    assert!(first.files > 2, "some chunks are sealed: {first:?}");
    let report = verified(&target.image()).unwrap();
    assert_eq!((report.ok, report.events, report.entries), (true, Some(10), first.cut.entry + 1), "{report:?}");

    append(&node, 10..12).await;
    let second = back_up(&node, usize::MAX, &target).await.unwrap();
    assert_eq!((second.cut.heads["default"], second.bytes), (12, first.bytes + second.copied));
    let report = verified(&target.image()).unwrap();
    assert_eq!((report.ok, report.events), (true, Some(12)), "{report:?}");

    // The last file is damaged in the backup, and would be continued.
    append(&node, 12..13).await;
    back_up(&node, usize::MAX, &target).await.unwrap();
    let open = Manifest::read(&target).unwrap().unwrap().files.pop().unwrap();
    assert!(!open.sealed && open.bytes > 20_000, "{open:?}");
    target.perform(vec![Op::Write { file: open.file, offset: open.bytes / 2, bytes: vec![7; 9].into() }]).unwrap();
    append(&node, 13..14).await;
    back_up(&node, usize::MAX, &target).await.unwrap();
    let report = verified(&target.image()).unwrap();
    assert_eq!((report.ok, report.events), (true, Some(14)), "{report:?}");
}

#[tokio::test]
async fn an_interrupted_backup_leaves_the_previous_one_intact_and_is_continued() {
    let (node, target) = (node().await, disk(&DiskImage::default()));
    append(&node, 0..8).await;
    for calls in 0..2 {
        back_up(&node, calls, &target).await.unwrap_err();
        assert!(verified(&target.image()).unwrap_err().is(&codes::NO_BACKUP), "after {calls} parts");
    }
    back_up(&node, usize::MAX, &target).await.unwrap();
    append(&node, 8..20).await;
    let mut calls = 0;
    let last = loop {
        if let Ok(done) = back_up(&node, calls, &target).await {
            break done;
        }
        let report = verified(&target.image()).unwrap();
        assert_eq!((report.ok, report.events), (true, Some(8)), "after {calls} parts: {report:?}");
        calls += 1;
    };
    assert!(last.copied < last.bytes / 2, "what was copied is used: {last:?}");
    assert_eq!(verified(&target.image()).unwrap().events, Some(20));
}

#[tokio::test]
async fn p8_a_flipped_bit_or_a_missing_or_cut_file_of_a_backup_is_found() {
    let (node, target) = (node().await, disk(&DiskImage::default()));
    append(&node, 0..5).await;
    back_up(&node, usize::MAX, &target).await.unwrap();
    let whole = target.image();
    let found = |image: &DiskImage| verified(image).map_or(true, |report| !report.ok);
    assert!(!found(&whole));
    for (file, bytes) in whole.files() {
        // The manifest is short, and the same bytes fill most of the chunks.
        let step = if file == MANIFEST { 1 } else { 397 };
        for at in (0..bytes.len()).step_by(step).chain(bytes.len().checked_sub(1)) {
            let mut image = whole.clone();
            image.flip(&file, at as u64, (at % 8) as u8);
            assert!(found(&image), "byte {at} of {file}");
        }
        let middle = bytes.len() / 2;
        let changed = Op::Write { file: file.clone(), offset: middle as u64, bytes: vec![!bytes[middle]].into() };
        let cut = Op::Truncate { file: file.clone(), len: bytes.len() as u64 - 1 };
        for op in [Op::Remove { file: file.clone() }, cut, changed] {
            let mut image = whole.clone();
            image.perform(op.clone()).unwrap();
            assert!(found(&image), "{op:?}");
            // Another backup repairs it.
            let target = disk(&image);
            if file != MANIFEST {
                back_up(&node, usize::MAX, &target).await.unwrap();
                assert!(!found(&target.image()), "{op:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_backup_of_another_cluster_or_of_a_newer_version_is_left_alone() {
    let (node, other, target) = (node().await, self::node().await, disk(&DiskImage::default()));
    let longer = disk(&DiskImage::default());
    append(&other, 0..9).await;
    back_up(&other, usize::MAX, &longer).await.unwrap();
    assert!(back_up(&node, usize::MAX, &longer).await.unwrap_err().is(&codes::OTHER_BACKUP));
    append(&node, 0..1).await;
    back_up(&node, usize::MAX, &target).await.unwrap();
    let before = target.image().files();
    assert!(back_up(&other, usize::MAX, &target).await.unwrap_err().is(&codes::OTHER_BACKUP));
    assert_eq!(target.image().files(), before);

    let text = String::from_utf8(before.iter().find(|(file, _)| file == MANIFEST).unwrap().1.clone()).unwrap();
    let replaced = |from: &str, to: &str| {
        assert!(text.contains(from), "{text}");
        let disk = disk(&target.image());
        let file = MANIFEST.to_owned();
        disk.perform(vec![
            Op::Truncate { file: file.clone(), len: 0 },
            Op::Write { file, offset: 0, bytes: text.replace(from, to).into() },
        ])
        .unwrap();
        verified(&disk.image()).unwrap_err()
    };
    assert!(replaced("\"version\": 1", "\"version\": 3").is(&codes::NO_BACKUP));
    assert!(replaced("\"default\": 1", "\"default\": 2").is(&codes::BACKUP_DAMAGED));
}

#[tokio::test]
async fn the_manifest_names_only_files_of_a_log() {
    let hash = || "0".repeat(32);
    for file in ["/etc/passwd", "../chunks/00000000000000000000.chunk", "chunks/../../x", "identity", "chunks/a"] {
        let target = disk(&DiskImage::default());
        let mut manifest = Manifest::new(Uuid::from_u128(1), 65_536);
        manifest.files.push(manifest::FileEntry { file: file.into(), bytes: 1, sealed: false, hash: hash() });
        manifest.write(&target).unwrap();
        let error = Manifest::read(&target).unwrap_err();
        assert!(error.is(&codes::BACKUP_DAMAGED) && error.message.contains(file), "{error}");
    }
}

#[tokio::test]
async fn a_backup_and_a_data_directory_count_the_events_of_all_contexts_of_users() {
    let (node, home) = (node().await, tempfile::tempdir().unwrap());
    let [backup, restored] = ["backup", "restored"].map(|name| home.path().join(name));
    node.context("orders").create().await.unwrap();
    append(&node, 0..1).await;
    let event = |id| Event { id: Uuid::from_u128(id), source: "/test".into(), kind: "t".into(), ..Event::default() };
    node.context("orders").append_raw([event(2), event(3)]).await.unwrap();
    node.context("all").merge(["orders", "default"]).await.unwrap();
    node.backup(&backup).await.unwrap();
    let earlier =
        restore(&backup, &home.path().join("earlier"), RestorePoint::Position(ContextId::DEFAULT, Position(0)))
            .unwrap();
    assert_eq!(earlier.left_out, [("all".into(), 3), ("default".into(), 1), ("orders".into(), 2)].into());
    restore(&backup, &restored, RestorePoint::End).unwrap();
    assert_eq!(verify(&restored).unwrap().node, None, "it has no name before its start");
    assert_eq!([backup, restored].map(|directory| verify(&directory).unwrap().events), [Some(3); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_keeps_its_rate_and_has_no_limit_at_zero() {
    // A chunk is one part of the backup, or several.
    for chunk_bytes in [Size(64 << 10), Size(8 << 20)] {
        let node = Node::ephemeral().set(|settings| settings.chunk_bytes = Some(chunk_bytes)).start().await.unwrap();
        append(&node, 0..200).await;
        let answers = Limited { node, left: usize::MAX.into() };
        for (rate, seconds) in [(1 << 20, 3), (0, 0)] {
            let begun = tokio::time::Instant::now();
            backup_to(&answers, &disk(&DiskImage::default()), rate, Medium::Directory).await.unwrap();
            assert_eq!(begun.elapsed().as_secs(), seconds, "{chunk_bytes:?} at {rate} bytes per second");
        }
    }
}

#[tokio::test]
async fn a_directory_with_other_data_is_refused() {
    let (node, home) = (node().await, tempfile::tempdir().unwrap());
    let directory = |name: &str| home.path().join(name);
    std::fs::create_dir(directory("data")).unwrap();
    std::fs::write(directory("data").join("identity"), "x").unwrap();
    let error = node.backup(directory("data")).await.unwrap_err();
    assert!(error.is(&codes::OTHER_BACKUP) && error.message.contains("identity"), "{error}");
    assert_eq!(std::fs::read_dir(directory("data")).unwrap().count(), 1, "nothing is written");

    append(&node, 0..1).await;
    node.backup(directory("new")).await.unwrap();
    assert_eq!(verify(&directory("new")).unwrap().events, Some(1));
    let restored = restore(&directory("new"), &directory("restored"), RestorePoint::End).unwrap();
    assert_eq!((restored.cut.heads["default"], restored.left_out.len()), (1, 0));
    let again = restore(&directory("new"), &directory("restored"), RestorePoint::End).unwrap_err();
    assert!(again.is(&codes::NOT_EMPTY), "{again}");
}

#[tokio::test]
async fn a_new_backup_is_kept_although_others_have_later_names() {
    let (node, home) = (node().await, tempfile::tempdir().unwrap());
    append(&node, 0..1).await;
    std::fs::create_dir(home.path().join("2999-01-01T000000.000Z")).unwrap();
    let answers = Limited { node, left: usize::MAX.into() };
    let backup = backup_and_keep(&answers, home.path(), u64::MAX, NonZeroUsize::MIN).await.unwrap();
    assert!(verify(Path::new(&backup.directory)).unwrap().ok);
}

#[tokio::test]
async fn p8_no_missing_or_damaged_file_of_the_latest_backup_prevents_the_next_one() {
    let (answers, home) = (Limited { node: node().await, left: usize::MAX.into() }, tempfile::tempdir().unwrap());
    append(&answers.node, 0..5).await;
    let back_up = async |nth| {
        append(&answers.node, nth..nth + 1).await;
        let backup = backup_and_keep(&answers, home.path(), 0, NonZeroUsize::MIN).await.unwrap();
        assert!(verify(Path::new(&backup.directory)).unwrap().ok);
        std::path::PathBuf::from(backup.directory)
    };
    let mut latest = back_up(5).await;
    for (nth, file) in [(10, "chunks/00000000000000000000.chunk"), (20, MANIFEST)] {
        std::fs::remove_file(latest.join(file)).unwrap();
        std::fs::write(back_up(nth).await.join(file), "damaged").unwrap();
        latest = back_up(nth + 1).await;
    }
    assert_eq!(kept::kept(home.path()).unwrap().len(), 3, "those without a valid manifest may be of any cluster");
}

#[tokio::test]
async fn verify_and_restore_name_the_latest_of_the_backups_in_a_directory() {
    let (answers, home) = (Limited { node: node().await, left: usize::MAX.into() }, tempfile::tempdir().unwrap());
    let [directory, data] = ["backups", "data"].map(|name| home.path().join(name));
    let backup = backup_and_keep(&answers, &directory, 0, NonZeroUsize::MIN).await.unwrap();
    for error in [verify(&directory).unwrap_err(), restore(&directory, &data, RestorePoint::End).unwrap_err()] {
        assert!(error.is(&codes::NO_BACKUP) && format!("{error:?}").contains(&backup.directory), "{error:?}");
    }
}

#[tokio::test]
async fn the_latest_backups_are_kept_and_share_what_has_not_changed() {
    let (node, home) = (node().await, tempfile::tempdir().unwrap());
    let directory = home.path().join("backups");
    let back_up = async |node: &Node, calls: usize| {
        let answers = Limited { node: node.clone(), left: calls.into() };
        backup_and_keep(&answers, &directory, u64::MAX, NonZeroUsize::new(2).unwrap()).await
    };
    let events = || -> Vec<_> {
        let kept = kept::kept(&directory).unwrap();
        kept.iter().map(|backup| verify(backup).unwrap()).map(|report| (report.ok, report.events.unwrap())).collect()
    };
    append(&node, 0..10).await;
    let first = back_up(&node, usize::MAX).await.unwrap();
    append(&node, 10..11).await;
    let second = back_up(&node, usize::MAX).await.unwrap();
    assert!(second.copied < 2 * 20_000 + 10_000, "only what is new is copied: {second:?}");
    let inode = |backup: &Backup| {
        let chunk = Path::new(&backup.directory).join("chunks/00000000000000000000.chunk");
        std::fs::metadata(chunk).unwrap().ino()
    };
    assert_eq!(inode(&first), inode(&second));
    assert_eq!((events(), second.deleted), (vec![(true, 10), (true, 11)], 0));

    append(&node, 11..20).await;
    for calls in 0..4 {
        back_up(&node, calls).await.unwrap_err();
        assert_eq!(events(), [(true, 10), (true, 11)], "after {calls} requests");
    }
    let third = back_up(&node, usize::MAX).await.unwrap();
    assert_eq!((events(), third.deleted), (vec![(true, 11), (true, 20)], 1));
    // Nothing was appended since, so it replaces the latest.
    assert_eq!(back_up(&node, usize::MAX).await.unwrap().directory, third.directory);
    assert_eq!(events(), [(true, 11), (true, 20)]);

    // A file that they share is damaged.
    let shared = Path::new(&third.directory).join("chunks/00000000000000000000.chunk");
    std::fs::OpenOptions::new().write(true).open(shared).unwrap().write_all_at(b"damaged", 30_000).unwrap();
    assert!(kept::kept(&directory).unwrap().iter().all(|backup| !verify(backup).unwrap().ok));
    append(&node, 20..21).await;
    back_up(&node, usize::MAX).await.unwrap();
    assert_eq!(events(), [(true, 20), (true, 21)]);

    // Another cluster, such as a restored one, starts from the beginning.
    let other = self::node().await;
    append(&other, 0..3).await;
    for nth in 3..6 {
        append(&other, nth..nth + 1).await;
        back_up(&other, usize::MAX).await.unwrap();
    }
    assert_eq!(events(), [(true, 20), (true, 21), (true, 5), (true, 6)], "those of the first one stay");

    let error = restore(&directory, &home.path().join("data"), RestorePoint::End).unwrap_err();
    assert!(error.is(&codes::NO_BACKUP) && error.hint.contains("the latest of an earlier cluster is"), "{error}");
}

/// Restores the backup on a disk, and returns the data directory.
fn restored(backup: &MemoryDisk, to: RestorePoint) -> Result<(Restore, MemoryDisk), ApiError> {
    let source: Arc<dyn Disk> = Arc::new(backup.clone());
    let (manifest, data) = (Manifest::read(&*source)?.expect("it is a backup"), MemoryDisk::new());
    let target: Arc<dyn Disk> = Arc::new(data.clone());
    let options = RestoreOptions { to, paused: false, ..RestoreOptions::default() };
    let done = restore_as((source, manifest), &options, Timestamp(0), options.new_cluster(), Target::Disk(&target))?;
    Ok((done.restore, data))
}

#[tokio::test]
async fn a_log_is_restored_up_to_any_position_or_time() {
    let (node, target) = (node().await, disk(&DiskImage::default()));
    append(&node, 0..7).await;
    // Positions 7 to 9 are one append.
    let event = |nth| Event { id: Uuid::from_u128(nth), source: "/all".into(), kind: "t".into(), ..Event::default() };
    node.append_raw([event(1), event(2), event(3)]).await.unwrap();
    let full = back_up(&node, usize::MAX, &target).await.unwrap();
    let check = |to: RestorePoint, head: u64| {
        let (done, data) = restored(&target, to).unwrap();
        assert_eq!(done.cut.heads["default"], head, "{to:?}");
        let report = verify_directory(&disk(&data.image())).unwrap().unwrap();
        assert_eq!((report.log.damage.len(), report.events), (0, Some(head)), "{to:?}: {report:?}");
        assert_eq!(report.checkpoints.len(), 1, "{to:?}: the next start replays nothing");
    };
    for position in 0..=10 {
        let head = if (7..10).contains(&position) { 7 } else { position };
        check(RestorePoint::Position(ContextId::DEFAULT, Position(position)), head);
    }
    check(RestorePoint::End, 10);
    check(RestorePoint::Time(crate::model::reset::time(&full.cut.recorded).unwrap()), 10);
    let refused = |to| restored(&target, to).err().expect("the backup does not have it").message;
    assert!(refused(RestorePoint::Position(ContextId::DEFAULT, Position(11))).contains("ends at position 10"));
    let time = |text| RestorePoint::Time(crate::model::reset::time(text).unwrap());
    assert!(refused(time("9999-01-01T00:00:00Z")).contains("ends at position 10"));
    assert!(refused(time("1999-01-01T00:00:00Z")).contains("was created later"));
}

async fn record(
    _: Raw,
    position: Position,
    State(seen): State<Arc<parking_lot::Mutex<Vec<u64>>>>,
) -> Result<(), String> {
    seen.lock().push(position.0);
    if position.0 == 2 { Err("it is the third".into()) } else { Ok(()) }
}

/// Waits until the processor has passed all events, although it keeps retrying one.
async fn passed(node: &Node) {
    loop {
        let seen = node.processor("p").status().await.unwrap();
        if seen.segments.iter().all(|segment| segment.token >= seen.head) {
            return;
        }
        tokio::task::yield_now().await;
    }
}

/// Starts a node with its data directory in memory.
async fn node_on(disk: &MemoryDisk, name: &str, seen: &Arc<parking_lot::Mutex<Vec<u64>>>) -> Node {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        transport: Arc::new(sim_wire::SimNet::new(sim_wire::Settings::seeded(7)).host("127.0.0.1")),
        clock: Arc::new(PausableClock::start()),
        seed: rand::random(),
    };
    let processor = Processor::new("p").on_any(record).with_state(seen.clone());
    let builder = Node::ephemeral().set(|settings| settings.name = name.into()).processor(processor);
    builder.with_environment(environment).start().await.unwrap()
}

#[tokio::test]
async fn a_restored_cluster_continues_from_the_progress_in_the_backup() {
    let (seen, target) = (Arc::default(), disk(&DiskImage::default()));
    let old = node_on(&MemoryDisk::new(), "old", &seen).await;
    append(&old, 0..5).await;
    passed(&old).await;
    back_up(&old, usize::MAX, &target).await.unwrap();
    append(&old, 5..9).await;
    passed(&old).await;
    old.stop().await;

    let (done, data) = restored(&target, RestorePoint::End).unwrap();
    assert_eq!((done.cut.heads["default"], &done.processors[0].name[..], done.processors[0].set_aside), (5, "p", 1));
    assert_ne!(done.cluster, done.backup_of);
    seen.lock().clear();
    // The first start gives the node its name.
    for head in [5, 6] {
        let new = node_on(&data, "new", &seen).await;
        let status = new.processor("p").status().await.unwrap();
        assert_eq!((status.head, status.set_aside.sequences), (head, 1));
        append(&new, 20 + u128::from(head)..21 + u128::from(head)).await;
        passed(&new).await;
        assert!(seen.lock().contains(&head), "the next event is handled");
        assert!(!seen.lock().iter().any(|position| [0, 1, 3, 4].contains(position)), "no other one is: {seen:?}");
        new.stop().await;
    }
}
