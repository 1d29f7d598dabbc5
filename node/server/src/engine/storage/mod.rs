//! What the cluster keeps, and for how long: snapshots, retention, erasures, the archive and backups.

mod archive;
pub(super) mod backup;
mod drop_stubs;
pub(crate) mod erasures;
mod retention;
pub(super) mod snapshots;
