//! The files that are derived from the log: those of the index, and the checkpoint. A new node copies them, so that it
//! does not have to apply the whole log. It needs none of them, and checks them as it would check its own.

use std::io;

use bytes::Bytes;
use evener_core::common::LogIndex;

use crate::{
    disk::{Disk, Op},
    index::{self, DIRECTORY, UNFINISHED},
    recovery::repair::write_part,
    state::checkpoint::SavedCheckpoint,
};

/// The file of the newest checkpoint.
pub const CHECKPOINT: &str = SavedCheckpoint::FILES[0];

/// Returns an error for every other name than that of a derived file: names come from other nodes.
fn check_name(file: &str) -> io::Result<()> {
    if file == CHECKPOINT || index::entries_in(file).or_else(|| index::catalog_entries(file)).is_some() {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{file:?} is neither an index file nor the checkpoint")))
}

/// Returns the files of the index, the oldest first.
///
/// # Errors
///
/// They cannot be listed.
pub fn index_files(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let files = disk.list(DIRECTORY)?.into_iter().map(|name| format!("{DIRECTORY}/{name}"));
    Ok(files.filter(|file| index::entries_in(file).is_some()).collect())
}

/// Returns the catalogs of the names in those files.
///
/// # Errors
///
/// They cannot be listed.
pub fn catalogs(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let files = disk.list(DIRECTORY)?.into_iter().map(|name| format!("{DIRECTORY}/{name}"));
    Ok(files.filter(|file| index::catalog_entries(file).is_some()).collect())
}

/// Reads at most `bytes_max` bytes of a file from `offset` on; none at its end.
///
/// # Errors
///
/// It is no derived file, it does not exist any more, or the disk fails.
pub fn read_part(disk: &dyn Disk, file: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
    check_name(file)?;
    match disk.len(file)?.ok_or(io::ErrorKind::NotFound)?.saturating_sub(offset).min(bytes_max as u64) {
        0 => Ok(Vec::new()),
        len => disk.read(file, offset, len as usize),
    }
}

/// Writes a part of the copy of a file, which has no effect before it is placed.
///
/// # Errors
///
/// It is no derived file, less than `free_min` bytes of the disk would stay free, or the disk fails.
pub fn write_copy(disk: &dyn Disk, file: &str, offset: u64, bytes: Bytes, free_min: u64) -> io::Result<()> {
    check_name(file)?;
    if disk.space()?.free.saturating_sub(bytes.len() as u64) < free_min {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "the log needs the rest of the disk"));
    }
    write_part(disk, format!("{file}{UNFINISHED}"), offset, bytes)
}

/// Removes what was written of the copy of a file.
///
/// # Errors
///
/// It is no derived file, or the disk fails.
pub fn remove_copy(disk: &dyn Disk, file: &str) -> io::Result<()> {
    check_name(file)?;
    disk.perform(vec![Op::Remove { file: format!("{file}{UNFINISHED}") }])
}

/// Removes all files of the index but these, including the copies that were interrupted.
///
/// # Errors
///
/// The disk fails.
pub fn retain_index_files(disk: &dyn Disk, kept: &[String]) -> io::Result<()> {
    let files = disk.list(DIRECTORY)?.into_iter().map(|name| format!("{DIRECTORY}/{name}"));
    disk.perform(files.filter(|file| !kept.contains(file)).map(|file| Op::Remove { file }).collect())
}

/// Puts the complete copy of an index file in its place. A start removes it if no checkpoint covers it.
///
/// # Errors
///
/// The disk fails.
pub fn place_index_file(disk: &dyn Disk, file: &str) -> io::Result<()> {
    let rename = Op::Rename { from: format!("{file}{UNFINISHED}"), to: file.to_owned() };
    disk.perform(vec![rename, Op::SyncDir { dir: DIRECTORY.into() }])
}

/// Returns the last entry that the copy of the checkpoint covers.
///
/// # Errors
///
/// It is missing or of another version, or has parts of two checkpoints because it was replaced while it was copied.
pub fn copied_checkpoint(disk: &dyn Disk) -> io::Result<LogIndex> {
    let saved = SavedCheckpoint::read_from(disk, &format!("{CHECKPOINT}{UNFINISHED}"))?;
    Ok(saved.ok_or(io::ErrorKind::NotFound)?.checkpoint.index)
}

/// Puts the copy of the checkpoint in its place. The log on this disk must have its entry.
///
/// # Errors
///
/// The disk fails.
pub fn place_checkpoint(disk: &dyn Disk) -> io::Result<()> {
    disk.perform(SavedCheckpoint::replace(false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn p10_no_other_file_is_read_or_written() {
        let (disk, index) = (MemoryDisk::new(), format!("{:020}-{:020}.index", 1, 2));
        let others = ["identity", "vote", "../checkpoint", "index/../vote", "/etc/passwd", "", &index];
        for file in others.into_iter().chain([&*format!("index/../{index}"), &format!("/index/{index}")]) {
            assert_eq!(read_part(&disk, file, 0, 9).unwrap_err().kind(), io::ErrorKind::InvalidInput, "{file}");
            assert_eq!(write_copy(&disk, file, 0, Bytes::new(), 0).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        }
        let file = format!("index/{index}");
        write_copy(&disk, &file, 0, Bytes::from_static(b"abc"), 0).unwrap();
        assert!(index_files(&disk).unwrap().is_empty());
        place_index_file(&disk, &file).unwrap();
        let parts = [0, 2, 3, u64::MAX].map(|offset| read_part(&disk, &file, offset, 2).unwrap());
        assert_eq!(parts, [&b"ab"[..], b"c", b"", b""]);
        assert_eq!(index_files(&disk).unwrap(), [file]);
    }

    #[test]
    fn copies_leave_space_for_the_log_and_do_not_pile_up() {
        let (disk, file) = (MemoryDisk::new(), |first: u64| format!("index/{first:020}-{:020}.index", 9));
        let copy = |first, free_min| write_copy(&disk, &file(first), 0, Bytes::from_static(b"abc"), free_min);
        assert_eq!(copy(1, disk.space().unwrap().free - 2).unwrap_err().kind(), io::ErrorKind::StorageFull);
        (1..=3).for_each(|first| copy(first, 0).unwrap());
        (1..=2).for_each(|first| place_index_file(&disk, &file(first)).unwrap());
        retain_index_files(&disk, &[file(2), file(3)]).unwrap();
        assert_eq!((index_files(&disk).unwrap(), disk.list(DIRECTORY).unwrap().len()), (vec![file(2)], 1));
    }
}
