//! The archive, backups in S3, and backups of erased events, with real processes.
#![allow(clippy::unwrap_used, reason = "a panic in a test is its report")]

mod events;
mod s3_server;

mod archive;
mod canary;
mod erased_backups;
mod erasure_cost;
mod large_events;
mod last_copy;
mod older_release;
mod restores;
mod s3_backups;
mod s3_uploads;
mod scattered_reads;
mod shared_targets;

/// The binary under test.
const EVENER: &str = env!("CARGO_BIN_EXE_evener-under-test");
/// A handler program that records its events.
const RECORD: &str = env!("CARGO_BIN_EXE_record");
