//! The conformance suite in `tests/workers` for each client, and the clients' own tests, with a real PostgreSQL.

use std::process::Command;

use evener_tests::{manual::root, postgres::Postgres};

use super::{
    EVENER, WORKER,
    client_packages::{npm_project_with_drivers, python_with_drivers},
};

/// Runs tests that must pass, with a database and the binary under test.
fn check(tests: &mut Command, database: &Postgres) {
    tests.env("EVENER_BINARY", EVENER).env("EVENER_TEST_POSTGRES", database.url()).env("EVENER_REPOSITORY", root());
    let output = tests.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{tests:?} failed:\n{stdout}{stderr}");
}

fn pytest(folder: &str) -> Command {
    let mut pytest = Command::new(python_with_drivers());
    pytest.args(["-B", "-m", "pytest", "-q", "-p", "no:cacheprovider", folder]).current_dir(root());
    pytest
}

/// Runs the suite for a worker program, and moves a processor from it to the Rust worker.
fn conforms(worker: &str) {
    passes("tests/workers", worker);
}

/// Runs one scenario of the suite, which has each kind of fault.
fn survives_one_seed(worker: &str, kind: &str) {
    passes(&format!("tests/workers/test_random.py::test_a_projection_is_exact_under_random_faults[{kind}]"), worker);
}

fn passes(scenarios: &str, worker: &str) {
    let (database, mut suite) = (Postgres::start(), pytest(scenarios));
    suite.args(["--seed", "1", "--evener", EVENER, "--postgres", &database.url()]);
    check(suite.args(["--worker", worker, "--other-worker", &format!("'{WORKER}'")]), &database);
}

fn typescript_worker() -> String {
    format!("node '{}'", npm_project_with_drivers().join("worker.mjs").display())
}

fn python_worker(kind: &str) -> String {
    format!("'{}' '{}' {kind}", python_with_drivers().display(), root().join("tests/workers/worker.py").display())
}

#[test]
#[ignore = "needs Python, PostgreSQL and PgBouncer"]
fn p5_the_rust_worker_conforms() {
    conforms(&format!("'{WORKER}'"));
}

#[test]
#[ignore = "needs Python, PostgreSQL and PgBouncer"]
fn p5_the_blocking_python_worker_conforms() {
    conforms(&python_worker("sync"));
}

#[test]
#[ignore = "needs Python, PostgreSQL and PgBouncer"]
fn p5_the_asyncio_worker_conforms() {
    conforms(&python_worker("asyncio"));
}

#[test]
#[ignore = "needs Node.js, Python, PostgreSQL and PgBouncer"]
fn p5_the_typescript_worker_conforms() {
    conforms(&typescript_worker());
}

#[test]
#[ignore = "needs Python and PostgreSQL"]
fn p5_the_rust_worker_survives_one_seed() {
    survives_one_seed(&format!("'{WORKER}'"), "batches");
}

#[test]
#[ignore = "needs Python and PostgreSQL"]
fn p5_the_blocking_python_worker_survives_one_seed() {
    survives_one_seed(&python_worker("sync"), "single");
}

#[test]
#[ignore = "needs Python and PostgreSQL"]
fn p5_the_asyncio_worker_survives_one_seed() {
    survives_one_seed(&python_worker("asyncio"), "batches");
}

#[test]
#[ignore = "needs Node.js, Python and PostgreSQL"]
fn p5_the_typescript_worker_survives_one_seed() {
    survives_one_seed(&typescript_worker(), "single");
}

#[test]
#[ignore = "needs Python, PostgreSQL and PgBouncer"]
fn p5_the_rust_worker_is_exact_through_one_seed_of_changes() {
    passes("tests/workers/test_random.py::test_caught_up_means_exact_under_random_changes", &format!("'{WORKER}'"));
}

#[test]
#[ignore = "needs Python and PostgreSQL"]
fn the_python_client_passes_its_own_tests() {
    check(&mut pytest("clients/python/tests"), &Postgres::start());
}

#[test]
#[ignore = "needs Node.js and PostgreSQL"]
fn the_typescript_client_passes_its_own_tests() {
    let mut tests = Command::new("node");
    check(tests.args(["--test", "--test-concurrency=3"]).current_dir(npm_project_with_drivers()), &Postgres::start());
}
