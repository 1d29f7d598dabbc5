//! `evener verify BACKUP`

use std::path::PathBuf;

use super::{
    bucket::{self, ArchiveArg},
    output::{Format, count, some, wrapped},
};
use evener::{
    codes,
    error::ApiError,
    internal::backup::{Report, in_bucket, verify_with},
};

/// Verify every byte of a backup, or of a stopped node's data
///
/// Reads all files, checks their checksums, applies the log, and compares the result with the stored checkpoints and
/// footers. Changes nothing. Lists all damage with the events that it affects; the exit status is then 4.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Directory, tar file or s3:// URL of a backup, or data directory of a stopped node
    #[arg(value_name = "BACKUP", required_unless_present = "data")]
    directory: Option<PathBuf>,
    /// The same as BACKUP
    #[arg(long, value_name = "DIR", conflicts_with = "directory")]
    data: Option<PathBuf>,
    #[command(flatten)]
    archive: ArchiveArg,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

impl Args {
    /// Verifies the directory and prints the report.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let directory = self.directory.or(self.data).expect("clap requires one of them");
        let report = match bucket::url(&directory).map(in_bucket::split_url) {
            Some((url, name)) => in_bucket::verify(bucket::open(url)?, name)?,
            None => verify_with(&directory, self.archive.open()?)?,
        };
        self.output.show(&report, || words(&report))?;
        match report.damage.len() as u64 {
            0 => Ok(()),
            places => {
                let message = format!("{} is damaged in {}", report.directory, some(places, "place"));
                Err(ApiError::new(&codes::DAMAGED, message).hint(report.damage[0].next))
            }
        }
    }
}

fn words(report: &Report) -> String {
    let Report { directory, files, bytes, entries, events, .. } = report;
    let of = match (&report.node, &report.cluster) {
        (Some(node), Some(cluster)) => format!("node {node} of cluster {cluster}"),
        (None, Some(cluster)) => format!("cluster {cluster}"),
        _ => "its identity cannot be read".to_owned(),
    };
    let events = events.map(|events| format!(", {} in total", some(events, "event"))).unwrap_or_default();
    let read = format!("{}, {} bytes, {} entries{events}", some(*files, "file"), count(*bytes), count(*entries));
    let mut lines = vec![format!("{directory}: {of}"), format!("  read {read}")];
    lines.extend(report.notes.iter().map(|note| format!("  {note}")));
    if report.ok {
        lines.push("  nothing is damaged".into());
    }
    for damage in &report.damage {
        lines.push(format!("damage in {}", damage.describe()));
        lines.push(format!("  next: {}", damage.next));
    }
    wrapped(&(lines.join("\n") + "\n"))
}
