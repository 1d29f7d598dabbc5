//! A volume that was mounted again may have lost power, although its machine has not (P1).

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use evener_core::common::LogIndex;
use evener_store::{
    Journal, JournalSettings, disk::FileDisk, format::chunk::chunk_file, metadata::lost_tail::LostTail,
};

/// A mount point, unmounted at the end.
struct Mount(PathBuf);

impl Mount {
    fn new(option: &str, source: &Path, target: PathBuf) -> Self {
        fs::create_dir_all(&target).unwrap();
        assert!(Command::new("mount").args(["-o", option]).arg(source).arg(&target).status().unwrap().success());
        Self(target)
    }

    /// Starts a journal, leaves the empty chunk of a crash, and returns whether the start found a lost tail.
    fn has_lost_tail(&self) -> bool {
        let disk = Arc::new(FileDisk::open(&self.0).unwrap());
        Journal::open(disk.clone(), JournalSettings::default()).unwrap();
        File::create(self.0.join(chunk_file(LogIndex(0)))).unwrap();
        LostTail::read(&*disk).unwrap().is_some()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
#[ignore = "needs root on Linux, to mount an image of ext4"]
fn p1_a_new_mount_of_the_device_counts_as_a_power_cut_and_a_bind_mount_does_not() {
    let folder = tempfile::tempdir().unwrap();
    let [image, host, container] = ["image", "host", "container"].map(|name| folder.path().join(name));
    File::create(&image).unwrap().set_len(16 << 20).unwrap();
    assert!(Command::new("mkfs.ext4").arg("-q").arg(&image).status().unwrap().success());

    let first = Mount::new("loop", &image, host.clone());
    assert!(!first.has_lost_tail());
    assert!(!Mount::new("bind", &host, container).has_lost_tail());
    drop(first);
    assert!(Mount::new("loop", &image, host).has_lost_tail());
}
