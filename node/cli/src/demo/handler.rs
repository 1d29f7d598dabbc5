//! The demo's handler program: writes one line per event to a file of its own, then answers. It fails or waits
//! when the story wants that.

use std::{
    fs::OpenOptions,
    io::{self, BufRead, Write},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::Deserialize;

use super::records::Handled;
use crate::harness::NODE_VARIABLE;

/// How long a slow call waits, as if for a service.
pub(super) const SLOW_CALL: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
struct Delivery {
    delivery: u64,
    segment: u32,
    epoch: u64,
    attempt: u32,
    event: Event,
}

#[derive(Deserialize)]
struct Event {
    position: u64,
    subject: String,
    data: Data,
}

/// The data that the load puts into each event.
#[derive(Deserialize)]
struct Data {
    number: u64,
    /// The number of attempts that fail.
    #[serde(default)]
    fails: u32,
}

/// Returns the file whose existence makes every call on a node fail. `folder` is that of the handlers' records.
pub(super) fn broken_file(folder: &Path, node: &str) -> PathBuf {
    folder.with_file_name(format!("{node}.broken"))
}

/// Returns the file whose existence makes every call slow. Each slow call appends a byte, so the length counts them.
pub(super) fn slow_file(folder: &Path) -> PathBuf {
    folder.with_file_name("slow")
}

/// Handles events from standard input until it ends.
///
/// # Errors
///
/// If the file cannot be written, or a delivery is malformed.
pub(crate) fn run(folder: &Path) -> io::Result<()> {
    let path = folder.join(format!("{}.ndjson", std::process::id()));
    let mut file = OpenOptions::new().create(true).append(true).open(path)?;
    let (mut out, node) = (io::stdout().lock(), std::env::var(NODE_VARIABLE).unwrap_or_default());
    let (broken, slow) = (broken_file(folder, &node), slow_file(folder));
    for line in io::stdin().lock().lines() {
        let Delivery { delivery, segment, epoch, attempt, event } = serde_json::from_str(&line?)?;
        let Event { position, subject: stream, data: Data { number, fails } } = event;
        let error = if broken.exists() {
            Some(format!("cannot reach the database from {node}"))
        } else {
            (attempt <= fails).then(|| format!("{stream} is locked by another transaction"))
        };
        if let Some(error) = error {
            writeln!(out, "{}", serde_json::json!({"delivery": delivery, "error": error}))?;
            out.flush()?;
            continue;
        }
        if let Ok(mut calls) = OpenOptions::new().append(true).open(&slow) {
            std::thread::sleep(SLOW_CALL);
            calls.write_all(b".")?;
        }
        let at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let at_us = u64::try_from(at.as_micros()).unwrap_or(u64::MAX);
        let handled = Handled { position, stream, number, segment, epoch, attempt, at_us };
        let mut line = serde_json::to_vec(&handled)?;
        line.push(b'\n');
        // One write per line, so that a kill can cut off only the last line.
        file.write_all(&line)?;
        writeln!(out, "{{\"delivery\":{delivery},\"ok\":true}}")?;
        out.flush()?;
    }
    Ok(())
}
