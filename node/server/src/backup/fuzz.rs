//! The manifest of a backup, for fuzz tests.

use evener_core::common::{LogIndex, fuzz::Decoder};
use evener_store::{disk::MemoryDisk, format::chunk::chunk_file};
use uuid::Uuid;

use super::manifest::{FileEntry, Manifest, PACKED, hex, version_file};
use crate::api::Cut;

/// Takes a manifest as it is, and with its hash corrected.
pub(crate) const MANIFEST: Decoder = Decoder::new("backup-manifest", manifest, samples);

fn manifest(bytes: &[u8]) {
    let disk = MemoryDisk::new();
    _ = Manifest::decode(bytes, &disk);
    let Ok(corrected) = serde_json::from_slice(bytes).map(|parsed: Manifest| parsed.encode()) else { return };
    for name in Manifest::decode(&corrected, &disk).iter().flat_map(Manifest::names) {
        assert!(!name.starts_with('/') && name.split('/').all(|part| part != ".."), "{name} is outside the backup");
    }
}

fn samples() -> Vec<Vec<u8>> {
    let mut manifest = Manifest::new(Uuid::from_u128(1), 65_536);
    let mut samples = vec![manifest.encode()];
    let heads = [("default".to_owned(), 13)].into();
    manifest.cut = Some(Cut { entry: 99, recorded: "2026-01-01T00:00:00Z".into(), heads, level: 16 });
    for file in [chunk_file(LogIndex(0)), version_file(LogIndex(64), &hex(7), PACKED)] {
        manifest.files.push(FileEntry { file, bytes: 4_096, sealed: true, hash: hex(9) });
        samples.push(manifest.encode());
    }
    samples
}
