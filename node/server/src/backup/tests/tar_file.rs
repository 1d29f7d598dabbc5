//! Backups in one tar file: what other programs extract from it, and which files are refused.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Read,
    path::PathBuf,
};

use evener_store::recovery::verify::hash;
use tar::{Archive, EntryType, Header};

use super::*;
use crate::api::Cut;

/// A file in an archive.
type Entry = (Header, Vec<u8>);

/// Returns a backup of five events, in several chunks.
async fn tar_of(home: &Path) -> PathBuf {
    let (node, path) = (node().await, home.join("backup.tar"));
    append(&node, 0..5).await;
    let backup = node.backup(&path).await.unwrap();
    assert!(backup.files > 1 && backup.copied == backup.bytes, "{backup:?}");
    path
}

/// Returns why a file is refused, by verification and by a restore, which writes nothing.
fn refusal(path: &Path) -> String {
    let data = path.with_extension("data");
    let error = restore(path, &data, RestorePoint::End).unwrap_err();
    assert!(error.is(&codes::BACKUP_DAMAGED) && !data.exists(), "{error}");
    match verify(path) {
        Ok(report) => assert!(!report.ok, "{report:?}"),
        Err(verified) => assert_eq!(verified, error),
    }
    error.message
}

fn entries(path: &Path) -> Vec<Entry> {
    let mut archive = Archive::new(File::open(path).unwrap());
    let read = |entry: std::io::Result<tar::Entry<'_, File>>| {
        let (mut entry, mut bytes) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut bytes).unwrap();
        (entry.header().clone(), bytes)
    };
    archive.entries().unwrap().map(read).collect()
}

/// Returns an archive with valid checksums, whatever else is wrong in it.
fn packed(entries: Vec<Entry>) -> Vec<u8> {
    let mut archive = Vec::new();
    for (mut header, bytes) in entries {
        header.set_size(bytes.len() as u64);
        header.set_cksum();
        archive.extend_from_slice(header.as_bytes());
        archive.extend_from_slice(&bytes);
        archive.resize(archive.len().next_multiple_of(512), 0);
    }
    archive.resize(archive.len() + 1024, 0);
    archive
}

/// Returns a file with any name.
fn named(entry: &Entry, name: &str) -> Entry {
    let mut header = entry.0.clone();
    header.as_old_mut().name = [0; 100];
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    (header, entry.1.clone())
}

#[tokio::test]
async fn other_programs_extract_the_directory_of_a_backup_from_its_tar_file() {
    let home = tempfile::tempdir().unwrap();
    let (path, directory) = (tar_of(home.path()).await, home.path().join("extracted"));
    Archive::new(File::open(&path).unwrap()).unpack(&directory).unwrap();
    let (packed, extracted) = (verify(&path).unwrap(), verify(&directory).unwrap());
    assert_eq!((packed.ok, packed.events), (true, Some(5)));
    assert_eq!(Report { directory: packed.directory.clone(), ..extracted }, packed);
    let restored = restore(&path, &home.path().join("data"), RestorePoint::End).unwrap();
    assert_eq!((restored.cut.heads["default"], restored.left_out.len()), (5, 0));
}

#[tokio::test]
async fn p8_a_flipped_bit_anywhere_in_a_tar_file_is_found() {
    let home = tempfile::tempdir().unwrap();
    let path = tar_of(home.path()).await;
    let (whole, file) = (fs::read(&path).unwrap(), File::options().write(true).open(&path).unwrap());
    // The same bytes fill most of the chunks, so that only some of them are changed.
    let manifest = whole.windows(MANIFEST.len()).position(|name| name == MANIFEST.as_bytes()).unwrap();
    let is_drawn = |at: &usize| at.is_multiple_of(397) || *at < 512 || *at >= manifest - 512;
    for at in (0..whole.len()).filter(is_drawn) {
        file.write_all_at(&[whole[at] ^ 1 << (at % 8)], at as u64).unwrap();
        refusal(&path);
        file.write_all_at(&whole[at..=at], at as u64).unwrap();
    }
    assert!(verify(&path).unwrap().ok);
}

#[tokio::test]
async fn a_tar_file_with_anything_else_than_a_backup_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let path = tar_of(home.path()).await;
    let good = entries(&path);
    assert_eq!(packed(good.clone()), fs::read(&path).unwrap());
    let check = |change: &dyn Fn(&mut Vec<Entry>), expect: &str| {
        let mut entries = good.clone();
        change(&mut entries);
        fs::write(&path, packed(entries)).unwrap();
        let why = refusal(&path);
        assert!(why.contains(expect), "{why:?} has no {expect:?}");
    };
    for kind in [EntryType::Symlink, EntryType::Link, EntryType::Directory, EntryType::XHeader, EntryType::GNUSparse] {
        check(&|entries| entries[0].0.set_entry_type(kind), &format!("not a regular file ({kind:?})"));
    }
    for name in ["/etc/passwd", "../identity", "chunks/../../identity", "identity"] {
        check(&|entries| entries.push(named(&entries[0], name)), &format!("has {name:?}, which backup.json does not"));
    }
    check(&|entries| entries.push(entries[0].clone()), "chunk\" twice");
    check(&|entries| entries[0].1.truncate(600), "bytes, and ");
    check(&|entries| drop(entries.remove(0)), "has no chunks/");
    check(&|entries| drop(entries.pop()), "has no backup.json");
    check(&|entries| entries[0].0.set_mode(0o4755), "the header of chunks/");
    check(&|entries| entries.clear(), "has no backup.json");
}

#[tokio::test]
async fn a_truncated_or_continued_tar_file_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let path = tar_of(home.path()).await;
    let whole = fs::read(&path).unwrap();
    for len in (0..whole.len()).step_by(4096).chain([whole.len() - 1024, whole.len() - 512, whole.len() - 1]) {
        fs::write(&path, &whole[..len]).unwrap();
        let why = refusal(&path);
        assert!(why.contains("truncated"), "{len} bytes: {why}");
    }
    for rest in [&[0; 512][..], b"x", &whole] {
        fs::write(&path, [&whole, rest].concat()).unwrap();
        let why = refusal(&path);
        assert!(why.contains(&format!("{} bytes after its end", rest.len())), "{why}");
    }
}

#[tokio::test]
async fn a_tar_file_appears_when_it_is_complete_and_replaces_no_file() {
    let (node, home) = (node().await, tempfile::tempdir().unwrap());
    append(&node, 0..8).await;
    let path = home.path().join("backup.tar");
    // What a backup has left that was killed.
    fs::write(home.path().join("backup.tar.part"), [7; 400_000]).unwrap();
    for calls in 0..2 {
        let answers = Limited { node: node.clone(), left: calls.into() };
        backup(&answers, &path, u64::MAX).await.unwrap_err();
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0, "after {calls} parts");
    }
    fs::write(home.path().join("backup.tar.part"), [7; 400_000]).unwrap();
    node.backup(&path).await.unwrap();
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1);
    let whole = fs::read(&path).unwrap();
    let error = node.backup(&path).await.unwrap_err();
    assert!(error.message.contains("already exists"), "{error}");
    assert!(fs::read(&path).unwrap() == whole && verify(&path).unwrap().ok);
}

#[test]
fn a_tar_file_only_grows() {
    let home = tempfile::tempdir().unwrap();
    let tar = TarFile::create(&home.path().join("backup.tar")).unwrap();
    let write = |file: &str, offset: u64| Op::Write { file: file.into(), offset, bytes: vec![7; 600].into() };
    let create = |file: &str| Op::Create { file: file.into(), preallocate: 0 };
    tar.perform(vec![create("a"), write("a", 0), write("a", 600), create("b"), write("b", 0)]).unwrap();
    let rename = Op::Rename { from: "a".into(), to: "b".into() };
    let truncate = Op::Truncate { file: "b".into(), len: 0 };
    for op in [write("a", 1200), write("b", 0), write("c", 0), create("a"), rename, truncate] {
        assert!(tar.perform(vec![op.clone()]).is_err(), "{op:?}");
    }
    assert_eq!((tar.read("a", 0, 1200).unwrap(), tar.read("b", 0, 600).unwrap()), (vec![7; 1200], vec![7; 600]));
}

#[test]
fn tar_files_are_written_with_the_same_bytes_by_every_version() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("backup.tar");
    let tar = TarFile::create(&path).unwrap();
    let (file, bytes) = (String::from("chunks/00000000000000000000.chunk"), vec![7; 600].into());
    let create = Op::Create { file: file.clone(), preallocate: 0 };
    tar.perform(vec![create, Op::Write { file, offset: 0, bytes }]).unwrap();
    let recorded = "2026-01-31T08:00:00.123Z".into();
    tar.finish(&Cut { entry: 1, recorded, heads: BTreeMap::new(), level: 1 }).unwrap();
    // A file with another header is refused, so that a new hash here would make older backups unreadable.
    assert_eq!(manifest::hex(hash(&fs::read(&path).unwrap())), "eec7ef8dff5cb3e012f66c004f9f5ebf");
}
