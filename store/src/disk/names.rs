//! Makes the name of a new file or directory survive a power cut.

use std::{
    fs::File,
    io::{self, ErrorKind},
    path::Path,
};

use super::platform;

/// Syncs the directory that contains `path`. If this user may enter that directory but not list it, or if it cannot be
/// synced, as on a read-only root file system, this syncs the file system of `path` instead.
pub fn sync_name(path: &Path) -> io::Result<()> {
    const REFUSALS: [ErrorKind; 3] =
        [ErrorKind::PermissionDenied, ErrorKind::InvalidInput, ErrorKind::ReadOnlyFilesystem];
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match File::open(parent).and_then(|parent| parent.sync_all()) {
        Err(error) if REFUSALS.contains(&error.kind()) => platform::sync_file_system(&File::open(path)?),
        result => result,
    }
}
