//! The duties of a container's first process.
//!
//! The kernel drops the signals for which that process has no handler, and makes it the parent of all orphans, such as
//! those of handler programs. A node cannot reap them without taking the exit statuses of its own children. So the
//! first process runs the command as its child, and only forwards signals and reaps.

use std::{
    env, io,
    os::unix::process::CommandExt,
    process::{Command, ExitCode},
};

use evener::{codes, error::ApiError};
use futures::{StreamExt, stream};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

const FORWARDED: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// What a shell adds to the number of the signal that has ended a command.
const KILLED: i32 = 128;

/// Runs this command again as a child, and returns its exit status.
pub(super) fn run() -> Result<ExitCode, ApiError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    runtime.and_then(|runtime| runtime.block_on(supervise())).map_err(|error| {
        ApiError::new(&codes::START, format!("failed to run as the first process of a container: {error}"))
            .hint("start the container with an init process, as `docker run --init` does")
    })
}

async fn supervise() -> io::Result<ExitCode> {
    let mut signals = stream::SelectAll::new();
    for kind in FORWARDED.into_iter().chain([Signal::CHILD]) {
        let mut received = signal(SignalKind::from_raw(kind.as_raw()))?;
        signals.push(stream::poll_fn(move |context| received.poll_recv(context)).map(move |()| kind));
    }
    let mut args = env::args_os();
    let name = args.next().unwrap_or_default();
    // A container may lack /proc.
    let program = env::current_exe().unwrap_or_else(|_| name.clone().into());
    let child = Pid::from_child(&Command::new(program).arg0(name).args(args).spawn()?);
    loop {
        while let Some((ended, status)) = wait(WaitOptions::NOHANG)? {
            if ended == child {
                let code = status.exit_status().or_else(|| Some(KILLED + status.terminating_signal()?));
                return Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from));
            }
        }
        if let Some(kind) = signals.next().await.filter(|kind| *kind != Signal::CHILD) {
            kill_process(child, kind)?;
        }
    }
}
