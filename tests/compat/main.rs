//! This build together with a previous release. `tests/compat/run` prepares each release and runs these tests.
//!
//! A test whose name begins with `with_` and a commit runs only with that release.
#![allow(clippy::unwrap_used, reason = "a panic in a test is its report")]

mod archive;
mod clients;
mod erasure;
mod rolling_upgrade;
mod stored_data;

#[allow(dead_code, reason = "these tests use only a part")]
#[path = "../tests/storage"]
mod storage {
    pub(crate) mod events;
    pub(crate) mod s3_server;

    use super::EVENER;
}

/// The binary under test.
const EVENER: &str = env!("CARGO_BIN_EXE_evener-under-test");
/// A handler program that records its events.
const RECORD: &str = env!("CARGO_BIN_EXE_record");

/// Returns the binary of the previous release.
fn previous() -> String {
    std::env::var("EVENER_PREVIOUS").expect("tests/compat/run sets EVENER_PREVIOUS")
}
