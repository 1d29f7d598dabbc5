//! The failure matrix in `tests/failures`: every way that work fails, for every kind of handler.

use std::{fs, process::Command};

use evener_tests::manual::root;

use super::{
    EVENER, WORKER,
    client_packages::{npm_project, python_with_drivers},
};

#[test]
#[ignore = "needs Node.js and Python"]
fn p6_blame_follows_the_evidence_for_every_failure_and_handler() {
    // Node.js looks for the client beside the program.
    let typescript = npm_project().join("failures.mjs");
    fs::copy(root().join("tests/failures/handler.mjs"), &typescript).unwrap();
    let mut pytest = Command::new(python_with_drivers());
    pytest.args(["-B", "-m", "pytest", "-q", "tests/failures"]).current_dir(root());
    pytest.env("EVENER_BINARY", EVENER).env("EVENER_PROGRAMS", WORKER).env("EVENER_TYPESCRIPT_HANDLER", typescript);
    let output = pytest.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{pytest:?} failed:\n{stdout}{stderr}");
}
