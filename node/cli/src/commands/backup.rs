//! `evener backup DIR|FILE.tar|URL`

use std::{
    collections::BTreeMap,
    num::NonZeroUsize,
    path::PathBuf,
    time::{Duration, Instant},
};

use super::{
    Server,
    args::measured_time,
    block_on, bucket,
    output::{count, print_error, some},
};
use evener::{
    codes,
    error::{ApiError, Class},
    internal::backup::{Backup, BackupOptions, BackupOutcome, backup_with_options, in_bucket, is_tar},
    settings::{Size, Value},
};

/// Back up the cluster into a directory, a file or a bucket
///
/// Copies the log while the cluster runs: events, processors with their progress, and set-aside events, all as of the
/// same moment. Another backup into the same directory copies only what is new. An interrupted backup is resumed by the
/// next run, and leaves the previous backup intact.
///
/// With --keep each backup gets a subdirectory named after its time, and shares the files that have not changed with
/// the others.
///
/// A path that ends in .tar is a new file: a tar archive with the whole backup, which appears when it is complete.
///
/// s3://BUCKET/PREFIX works like a directory, and uses the AWS environment variables.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Directory or s3:// URL that is new or holds a backup of this cluster; or a new file whose name ends in .tar
    #[arg(value_name = "DIR|FILE.tar|URL")]
    target: PathBuf,
    /// Maximum number of bytes copied per second; 0 means no limit
    #[arg(long, value_name = "SIZE", value_parser = rate, default_value = "64MiB")]
    rate: Size,
    /// Make a new backup in a subdirectory of DIR, and delete all but the latest N backups of this cluster in DIR
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// Repeat the backup at this interval, such as 1h, until interrupted; a failed run does not end the schedule
    #[arg(long, value_name = "TIME", value_parser = measured_time)]
    schedule: Option<Duration>,
    /// Accept a cluster whose addresses, disks or site have changed since the last backup; never use this for a clone
    #[arg(long)]
    moved: bool,
    /// Check the target, show what would be deleted or replaced in it, and write nothing
    #[arg(long, conflicts_with = "schedule")]
    dry_run: bool,
    #[command(flatten)]
    server: Server,
}

/// Parses the rate of a backup, which would never end at a few bytes per second.
fn rate(text: &str) -> Result<Size, String> {
    const LEAST: Size = Size(64 << 10);
    let rate = Size::parse(text)?;
    if (1..LEAST.0).contains(&rate.0) {
        Err("it must be at least 64KiB per second, or 0 for no limit".into())
    } else {
        Ok(rate)
    }
}

impl Args {
    /// Backs up the cluster, once or again and again.
    pub(super) fn run(self) -> Result<(), ApiError> {
        self.check_target()?;
        let Some(interval) = self.schedule else { return self.back_up() };
        self.server.client()?;
        let mut is_first = true;
        loop {
            let begun = Instant::now();
            let result = self.back_up();
            let wait = interval.saturating_sub(begun.elapsed());
            match result {
                Ok(()) => {}
                // Fail on the first run, while the user can still correct the directory, bucket, CA or token.
                Err(error)
                    if is_first
                        && (error.is(&codes::OTHER_BACKUP)
                            || error.is(&codes::BUCKET)
                            || error.class == Class::Unauthorized) =>
                {
                    return Err(error);
                }
                Err(error) => {
                    print_error(&error);
                    eprintln!("the next backup starts in {}s", wait.as_secs());
                }
            }
            is_first = false;
            std::thread::sleep(wait);
        }
    }

    /// Refuses paths that can have no backup, or not more than one.
    fn check_target(&self) -> Result<(), ApiError> {
        if self.target.to_str() == Some("-") {
            let message = "a backup is not written to stdout, as it is read again to verify it";
            return Err(ApiError::new(&codes::USAGE, message).hint("name a file, such as backup.tar"));
        }
        if let Some(url) = bucket::url(&self.target) {
            bucket::open(url)?;
            if is_tar(&self.target) || in_bucket::split_url(url).1.is_some() {
                let message = format!("{url} is named like a tar file or like one of several kept backups");
                return Err(ApiError::new(&codes::USAGE, message).hint("name a prefix, such as s3://BUCKET/backups"));
            }
        }
        if is_tar(&self.target) && (self.keep.is_some() || self.schedule.is_some()) {
            let message =
                format!("{} can hold only one backup, so --keep and --schedule do not apply", self.target.display());
            return Err(ApiError::new(&codes::USAGE, message)
                .hint("use a directory, or run the command regularly, with a new name for each file"));
        }
        Ok(())
    }

    /// Copies the log, and prints what the backup has.
    fn back_up(&self) -> Result<(), ApiError> {
        let client = self.server.client()?;
        let mut options = BackupOptions::default();
        (options.rate, options.keep) = (self.rate.0, self.keep);
        (options.has_moved, options.dry_run) = (self.moved, self.dry_run);
        options.servers = self.server.server_args.servers().split(',').map(String::from).collect();
        let done = block_on(async {
            match bucket::url(&self.target) {
                Some(url) => in_bucket::backup_with_options(&client, bucket::open(url)?, &options).await,
                None => backup_with_options(&client, &self.target, &options).await,
            }
        })?;
        for why in &done.spared {
            eprintln!("warning: {why}, so it was not deleted");
        }
        if done.backup.has_erased_bytes {
            eprintln!(
                "warning: this backup may still have the bytes of erased events; back up again when `evener erasures` \
                 shows that all erasures are complete"
            );
        }
        self.server.format().show_done(&done, || if done.dry_run { preview(&done) } else { words(&done.backup) })
    }
}

/// Returns the number of events in each context that has any. Like `verify`, it leaves out `system`. It gives no total,
/// because a merged context repeats the events of its sources.
pub(super) fn stored_events(heads: &BTreeMap<String, u64>) -> String {
    let used = heads.iter().filter(|(context, head)| *context != "system" && **head > 0);
    if used.clone().all(|(context, _)| context == "default") {
        return some(heads.get("default").copied().unwrap_or_default(), "event");
    }
    used.map(|(context, head)| format!("{} in '{context}'", some(*head, "event"))).collect::<Vec<_>>().join(", ")
}

fn preview(BackupOutcome { backup, replaced_files, deleted_backups, .. }: &BackupOutcome) -> String {
    let Backup { directory, cluster, cut, .. } = backup;
    let mut lines = vec![
        format!("would back up cluster {cluster} as of {} to {directory}; nothing was changed", cut.recorded),
        format!("  {} up to entry {} of the log", stored_events(&cut.heads), count(cut.entry)),
    ];
    lines.extend(replaced_files.iter().map(|file| format!("  would lack the erased events that {file} still has")));
    lines.extend(deleted_backups.iter().map(|backup| format!("  would delete {backup}, with any events erased since")));
    lines.join("\n") + "\n"
}

fn words(done: &Backup) -> String {
    let Backup { directory, cluster, cut, files, bytes, copied, deleted, .. } = done;
    let deleted = match deleted {
        0 => String::new(),
        deleted => format!("  deleted {}\n", some(*deleted, "older backup")),
    };
    format!(
        "{directory}: backup of cluster {cluster} as of {}\n  {} up to entry {} of the log; {}, {} bytes stored, \
         {} copied now\n{deleted}",
        cut.recorded,
        stored_events(&cut.heads),
        count(cut.entry),
        some(*files, "file"),
        count(*bytes),
        count(*copied),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_rate_is_the_default() {
        assert_eq!(Size::parse("64MiB"), Ok(Size(evener::internal::backup::BACKUP_RATE)));
    }

    #[test]
    fn events_are_counted_without_the_audit_trail_as_verify_does() {
        let shown = |shop| stored_events(&[("default".into(), 5), ("shop".into(), shop), ("system".into(), 3)].into());
        assert_eq!(shown(0), "5 events");
        assert_eq!(shown(2), "5 events in 'default', 2 events in 'shop'");
    }

    #[test]
    fn a_rate_is_zero_or_high_enough_to_end() {
        assert_eq!(["0", "1", "63KiB", "64KiB"].map(|text| rate(text).is_ok()), [true, false, false, true]);
    }
}
