//! `evener token recover --data DIR`

use std::{
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use evener::{
    error::ApiError,
    internal::security::{is_recovery_pending, recover_admin_token},
};
use serde_json::json;

use super::output::Format;

/// How long a running node may take to activate the token, and how often that is checked.
const ACTIVATION_WAIT: Duration = Duration::from_secs(5);
const ACTIVATION_CHECK: Duration = Duration::from_millis(50);

/// Replace a lost admin token, using a node's data directory
///
/// Writes a new secret to admin.token in the directory, and revokes the token named admin. The node may be running or
/// stopped.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Data directory of any member
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

impl Args {
    /// Writes the token, and reports whether it is active.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let (file, begun) = (recover_admin_token(&self.data)?.display().to_string(), Instant::now());
        while is_recovery_pending(&self.data) && begun.elapsed() < ACTIVATION_WAIT {
            sleep(ACTIVATION_CHECK);
        }
        let active = !is_recovery_pending(&self.data);
        let when = if active { "is new and active" } else { "will be replaced once this node runs and has a quorum" };
        self.output
            .show_done(&json!({"file": file, "active": active}), || format!("the admin token in {file} {when}\n"))
    }
}
