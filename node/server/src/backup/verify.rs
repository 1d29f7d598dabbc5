//! Verification of a directory: reads every byte, and reports all damage with its consequences.

use std::{path::Path, sync::Arc};

use evener_cluster::verify::{CopyReport, DirectoryReport, verify_copy};
use evener_store::{Disk, FileDisk, archive::Archive, format::chunk::chunk_file, recovery::verify::hash_file};

use super::{
    Report,
    files::log_of,
    kept::several_backups,
    manifest::{MANIFEST, Manifest, hex},
    name::is_name,
    not_read, open_backup,
    origin::{self, ORIGIN},
    stopped_node::StoppedNode,
    without_archive,
};
use crate::{api::Cut, codes, error::ApiError};

/// Verifies a backup, or the data directory of a stopped node. Nothing in it changes.
///
/// # Errors
///
/// The directory or file cannot be read, is in use, or holds neither. Damage is part of the report.
pub fn verify(directory: &Path) -> Result<Report, ApiError> {
    verify_with(directory, Archive::default())
}

/// Does what [`verify`] does, and reads a node's archived chunks from `archive`.
///
/// # Errors
///
/// Those of [`verify`]; or nothing is damaged, but archived chunks cannot be read.
pub fn verify_with(directory: &Path, archive: Archive) -> Result<Report, ApiError> {
    match open_backup(directory)? {
        Some((disk, manifest)) => {
            let mut report = verify_backup(disk, &manifest)?;
            // Kept backups share the file in their parent.
            let is_kept =
                directory.canonicalize().is_ok_and(|it| is_name(&it.file_name().unwrap_or_default().to_string_lossy()));
            let file = format!("{}{ORIGIN}{}", if is_kept { "../" } else { "" }, manifest.cluster);
            let recorded = origin::read(&directory.join(&file))?;
            origin::verify(file, recorded.as_deref(), &mut report);
            Ok(report)
        }
        None => {
            let files = Arc::new(FileDisk::open_read_only(directory).map_err(not_read)?);
            let StoppedNode { report, replaced, .. } = StoppedNode::open(files.clone(), &archive)?;
            let mut report = report_of_node(&*files, report)?;
            report.notes.extend((replaced > 0).then(|| {
                format!(
                    "{replaced} of the archived chunks were read in later versions, which lack what was erased since"
                )
            }));
            Ok(report)
        }
    }
}

fn report_of_node(disk: &dyn Disk, found: Option<DirectoryReport>) -> Result<Report, ApiError> {
    let Some(found) = found else {
        if let Some(error) = several_backups(Path::new(&disk.name())) {
            return Err(error);
        }
        let message = format!("{} holds neither a node nor a backup", disk.name());
        let hint = "use the directory that you passed to `evener serve --data` or `evener backup`";
        return Err(ApiError::new(&codes::FILE, message).hint(hint));
    };
    let DirectoryReport { identity, mut log, events, checkpoints, torn, .. } = found;
    let unread: Vec<_> = log.damage.extract_if(.., |damaged| log.unavailable.contains(&damaged.damage)).collect();
    let mut report = Report::new(disk.name(), "node", log, next_for_node);
    if let Some(first) = unread.first() {
        let note = format!("{} of the archived chunks could not be verified: {}", unread.len(), first.damage.found);
        if report.ok {
            return Err(without_archive(&format!("the files in {} are intact, but {note}", disk.name())));
        }
        report.notes.push(note);
    }
    if let Some(identity) = identity {
        report.cluster = Some(identity.cluster.to_string());
        report.node = Some(identity.name).filter(|name| !name.is_empty());
    }
    report.events = events;
    let compared = checkpoints.iter().map(|index| format!("the checkpoint of entry {index} has the state of the log"));
    report.notes.extend(compared);
    report.notes.extend(torn.map(|torn| {
        let entry = torn.frame;
        format!("a crash tore the last write, at entry {entry}: the next start removes it")
    }));
    Ok(report)
}

/// Returns what to do about damage in a file of a node.
fn next_for_node(file: &str) -> &'static str {
    if file.starts_with("checkpoint") {
        return "delete the file: the next start replays the log instead";
    }
    if file.starts_with("index/") {
        return "start the node: it builds the file again from the log";
    }
    "start the node: it first copies what is damaged from the other nodes. If there are none, restore the latest backup"
}

/// Verifies the backup on `disk`: the hashes of its files, and that its log gives what the manifest records.
pub(super) fn verify_backup(disk: Arc<dyn Disk>, manifest: &Manifest) -> Result<Report, ApiError> {
    let cut = manifest.complete(&*disk)?;
    let files = log_of(disk.clone(), manifest, Archive::default());
    let CopyReport { mut log, heads, events } = verify_copy(&files, manifest.chunk_bytes).map_err(not_read)?;
    let damage = |file: &str, found: &str| {
        evener_store::Damage { file: file.to_owned(), offset: 0, frame: None, found: found.to_owned() }.into()
    };
    for entry in &manifest.files {
        let in_log = entry.chunk().map(chunk_file);
        let of_entry = log.damage.iter_mut().filter(|damaged| Some(&damaged.damage.file) == in_log.as_ref());
        of_entry.for_each(|damaged| damaged.damage.file.clone_from(&entry.file));
        let known = log.damage.iter().any(|damaged| damaged.damage.file == entry.file);
        if !known && hash_file(&*disk, &entry.file, entry.bytes).map(hex).ok().as_ref() != Some(&entry.hash) {
            log.damage.push(damage(&entry.file, "its bytes do not match the hash in the manifest"));
        }
    }
    let heads = heads.into_iter().map(|(context, head)| (context, head.0)).collect();
    let entry = log.applied.map_or(0, |last| last.0);
    if log.damage.is_empty() && (entry, &heads) != (cut.entry, &cut.heads) {
        log.damage.push(damage(MANIFEST, "the moment that it records does not match the log"));
    }
    let mut report = Report::new(disk.name(), "backup", log, |_| {
        "use another backup; or delete the file in the directory, and back up into that directory again to replace \
            it"
    });
    let Cut { recorded, .. } = cut;
    report.cluster = Some(manifest.cluster.to_string());
    report.events = report.ok.then_some(events);
    report.notes.push(format!("a backup as of {recorded}, with the log up to entry {}", cut.entry));
    Ok(report)
}
