//! `evener bridge` between real nodes and real brokers. A broker is slow to start, so one test runs all its scenarios.

#[allow(dead_code, reason = "it is shared with the acceptance tests")]
#[path = "../accept/secure_peers/pki.rs"]
mod pki;
mod rig;

mod common;
mod streams;

mod arguments;
mod kafka;
mod rabbitmq;

use crate::process;

const EVENER: &str = env!("CARGO_BIN_EXE_evener-under-test");
