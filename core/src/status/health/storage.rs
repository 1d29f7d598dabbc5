//! Findings about the archive, and about backlogs of uploads and erasures.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use super::{Code, Finding, some, span};

/// What the log and the leader know of the archive and of erasures.
#[derive(Clone, Debug, Default)]
pub struct StorageFacts {
    /// Why nothing is deleted in the archive.
    pub dispute: Option<String>,
    /// The objects that are missing or have wrong bytes.
    pub damaged_objects: u64,
    /// The longest time for which a chunk has waited for its upload.
    pub upload_lag: Duration,
    /// The ages of the unfinished erasures, less any grace period.
    pub erasure_lags: Vec<Duration>,
    /// The longest time that either may take.
    pub lag_max: Duration,
}

impl StorageFacts {
    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        let mut add = |code, message: String, remedy: &str| found.push(Finding::new(code, "cluster", message, remedy));
        if let Some(why) = &self.dispute {
            let advice = "Nothing there is deleted, so erasures wait. If this cluster is the copy, stop it or ignore \
                          this. If it is the original, stop every copy and adopt the archive.";
            add(Code::Disputed, format!("The archive is disputed: {why}. {advice}"), "evener storage adopt --dry-run");
        }
        if self.damaged_objects > 0 {
            let message = format!(
                "The archive lacks an intact copy of {}. Members upload those that they still have. For the others, \
                 pass the path or URL of a backup. If no backup has them, see `evener storage abandon --dry-run`.",
                some(self.damaged_objects, "chunk")
            );
            add(Code::Incomplete, message, "evener storage repair BACKUP");
        }
        if self.upload_lag > self.lag_max {
            let advice = "Finish any upgrade, check the bucket, or raise --rewrite-bytes-per-second.";
            let message = format!("A chunk has waited {} for its upload, so the disks fill.", span(self.upload_lag));
            add(Code::Uploads, format!("{message} {advice}"), "evener storage");
        }
        let late = self.erasure_lags.iter().filter(|lag| **lag > self.lag_max).count() as u64;
        if late > 0 {
            let advice = "See what the oldest waits for; if it has many chunks left, raise --rewrite-bytes-per-second.";
            let message = format!("The backlog has {} older than {}.", some(late, "erasure"), span(self.lag_max));
            add(Code::Erasure, format!("{message} {advice}"), "evener erasures");
        }
        found
    }
}
