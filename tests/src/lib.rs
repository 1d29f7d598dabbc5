//! The test harness: Evener as its users see it, and under faults that they must not notice.
//!
//! [`test_cluster`] starts nodes as real processes with sockets and files,
//! and [`fuzz`] generates hostile input for every decoder. [`receipt`] is a real event log as input, and
//! [`redelivered`] checks which events may be handled again after kills. [`postgres`] starts a database.
//! [`manual`] extracts the examples from the documents.
#![allow(clippy::unwrap_used, reason = "a panic in the harness is its report")]

pub mod fuzz;
pub mod http;
pub mod manual;
pub mod postgres;
pub mod progress;
pub mod receipt;
pub mod redelivered;
pub mod stalls;
pub mod test_cluster;
