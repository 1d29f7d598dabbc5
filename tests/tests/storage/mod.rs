//! The archive, backups in S3, and backups of erased events, with real processes.
#![cfg_attr(not(feature = "s3"), allow(dead_code, unused_imports, reason = "the tests with a bucket use them"))]

mod events;
#[cfg(feature = "s3")]
mod s3_server;

#[cfg(feature = "s3")]
mod archive;
#[cfg(feature = "s3")]
mod canary;
mod clones;
mod erased_backups;
#[cfg(feature = "s3")]
mod erasure_cost;
mod large_events;
#[cfg(feature = "s3")]
mod last_copy;
#[cfg(feature = "s3")]
mod older_release;
mod restores;
#[cfg(feature = "s3")]
mod s3_backups;
#[cfg(feature = "s3")]
mod s3_uploads;
#[cfg(feature = "s3")]
mod scattered_reads;
mod shared_targets;

/// The binary under test.
const EVENER: &str = env!("CARGO_BIN_EXE_evener-under-test");
/// A handler program that records its events.
const RECORD: &str = env!("CARGO_BIN_EXE_record");
