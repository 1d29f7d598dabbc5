//! Acceptance tests: real processes, used only through their public interfaces.
#![allow(clippy::unwrap_used, reason = "a panic in a test is its report")]

mod actors;
mod appends;
mod attributes;
mod automatic;
mod backup;
mod bad_changes;
mod bad_input;
mod benchmarks;
mod build_version;
mod changing;
mod checkpoint;
mod client_packages;
mod commands;
mod conditions;
mod confirmations;
mod conformance;
mod contexts;
mod contract;
mod curves;
mod damage;
mod database_outages;
mod databases;
mod dead_sequences;
mod deadlines;
mod decisions;
mod demo;
mod directories;
mod edits;
mod emit;
mod erasure;
mod exact;
mod failures;
mod findings;
#[cfg(target_os = "linux")]
mod first_process;
mod follower;
mod frozen;
mod full_disks;
mod handling;
mod history;
mod idle;
mod import;
mod joining;
mod kills;
mod limits;
mod listing;
mod load;
mod logs;
mod manual;
mod members;
mod named_edits;
mod newer_answers;
mod older_data;
mod older_names;
mod older_release;
mod older_timers;
mod openapi;
mod orders;
mod page;
mod poison;
mod postgres_plans;
mod proxies;
mod python;
mod quiet;
mod real_input;
mod recovery;
mod remounts;
mod replaced_tokens;
mod replay;
mod reshape;
mod restore_output;
mod resumed_reads;
mod retention;
mod rust_worker;
mod rust_worker_checkpoint;
mod scaling;
mod scripts;
mod secure_clients;
mod secure_peers;
mod secure_port;
mod snapshots;
mod supervisor;
mod terminal;
mod timers;
mod typescript;
mod unowned;
mod versions;
mod waits;
mod webhook_answers;
mod webhook_receiver;
mod webhook_requests;
mod webhooks;
mod workers;
mod wrong_handlers;
mod wrong_starts;

/// The binary under test.
const EVENER: &str = env!("CARGO_BIN_EXE_evener-under-test");
/// A program with an embedded node, whose handler writes to a database with checkpoints.
const LEDGER: &str = env!("CARGO_BIN_EXE_programs");
/// A handler program that records its events.
const RECORD: &str = env!("CARGO_BIN_EXE_record");
/// A program with an embedded node, whose handler records its events.
const RECORDER: &str = env!("CARGO_BIN_EXE_programs");
/// The Rust worker of the conformance suite.
const WORKER: &str = env!("CARGO_BIN_EXE_programs");
/// For tests that allow no repeats: by default, a node that is delayed for 1.25 s loses its session and its progress.
const LONG_LEASE: [&str; 2] = ["--lease", "20s"];
