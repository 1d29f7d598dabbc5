//! Runs the `main` of an example in a test.

use std::{
    env,
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use evener::prelude::Result;

/// Set in the process that runs `main`.
const CHILD: &str = "RUN_EXAMPLE";

/// Checks that `main` prints these lines, in order. It reads arguments and variables and may run until it is killed, so
/// the test starts itself again, in an empty folder and with free ports.
pub(crate) fn assert_prints(main: fn() -> Result, expected: &[&str]) -> Result {
    if env::var_os(CHILD).is_some() {
        return main();
    }
    let folder = tempfile::tempdir()?;
    let mut child = Command::new(env::current_exe()?)
        .current_dir(&folder)
        .env_clear()
        .env("TMPDIR", folder.path())
        .envs([(CHILD, "1"), ("RUST_TEST_NOCAPTURE", "1")])
        .envs([("EVENER_NODE__LISTEN", "127.0.0.1:0"), ("EVENER_NODE__PEER_LISTEN", "127.0.0.1:0")])
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines().map_while(|line| line.ok());
    // The test harness may begin a line with the name of the test.
    let missing = expected.iter().find(|wanted| !lines.any(|line| line.ends_with(**wanted)));
    child.kill()?;
    child.wait()?;
    assert_eq!(missing, None, "the example has ended without this line");
    Ok(())
}
