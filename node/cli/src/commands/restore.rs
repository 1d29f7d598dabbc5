//! `evener restore BACKUP --data DIR`

use std::path::PathBuf;

use evener_core::{
    common::{ContextId, Position, shell::quoted},
    events::context,
};

use super::{
    args::{name, number},
    backup::stored_events,
    bucket::{self, ArchiveArg},
    output::{Format, count, some},
};
use evener::{
    error::ApiError,
    internal::{
        backup::{
            Restore, RestoreDetails, RestoreOptions, RestoreOutcome, RestorePoint, RestoredProcessor, in_bucket,
            restore_with_options,
        },
        reset,
    },
    settings::{Size, Value},
};

/// Restore a backup as a new cluster
///
/// The data directory of a stopped node serves as a backup, too, if a majority of the nodes is lost for good. Verifies
/// the backup and writes the data directory of the new cluster's first node. Start that node with
/// `evener serve --data DIR --name NAME`, and let others join it. The cluster has a new id, so that nodes of the old
/// one are refused.
///
/// The cluster starts paused, because the backup lacks later events and cancellations. Import those, and then run
/// `evener processor resume`, `evener timer resume` and `evener context confirm-expiry`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Directory, tar file or s3:// URL of the backup, or directory of a stopped node
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// New or empty data directory
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Restore to the point just before the event at this position was stored; earlier events of the same append are
    /// left out, too
    #[arg(long, value_name = "POSITION", value_parser = number::<u64>, conflicts_with = "to_time")]
    to_position: Option<u64>,
    /// Context that --to-position refers to; all contexts are restored to that moment [default: default]
    #[arg(long, value_name = "NAME", value_parser = name(), requires = "to_position", conflicts_with = "to_time")]
    context: Option<String>,
    /// Restore what was recorded up to this time, such as 2026-01-31T08:00:00Z
    #[arg(long, value_name = "TIME")]
    to_time: Option<String>,
    /// Pause the backup's processors, timers and retention; with --paused=false they continue at once, and may repeat
    /// what was done or cancelled after the backup
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1)]
    #[arg(require_equals = true, action = clap::ArgAction::Set)]
    paused: bool,
    #[command(flatten)]
    archive: ArchiveArg,
    /// Upload old chunks to the new cluster's archive at this s3:// URL, for a log that is larger than the disk
    #[arg(long, value_name = "URL")]
    to_archive: Option<String>,
    /// Keep at most this much of the newest chunks on the disk [default: 8GiB, or half of the spare space]
    #[arg(long, value_name = "SIZE", value_parser = Size::parse, requires = "to_archive")]
    archive_local_bytes: Option<Size>,
    /// Restore even if the disk seems too small, as one that compresses files does
    #[arg(long)]
    skip_space_check: bool,
    /// Check the backup, show what would be restored and what would be missing, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
}

impl Args {
    /// Restores the backup, and prints the next step.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let context = self.context.as_deref().map_or(ContextId::DEFAULT, context::of);
        let to = match (self.to_position, self.to_time) {
            (Some(position), _) => RestorePoint::Position(context, Position(position)),
            (None, Some(time)) => RestorePoint::Time(reset::time(&time)?),
            (None, None) => RestorePoint::End,
        };
        let mut options = RestoreOptions::default();
        (options.to, options.paused, options.dry_run) = (to, self.paused, self.dry_run);
        (options.archive, options.skips_space_check) = (self.archive.open()?, self.skip_space_check);
        options.to_archive = self.to_archive.as_deref().map(bucket::open).transpose()?;
        options.local_bytes = self.archive_local_bytes.map_or(options.local_bytes, |size| size.0);
        let done = match bucket::url(&self.backup).map(in_bucket::split_url) {
            Some((url, name)) => in_bucket::restore_with_options(bucket::open(url)?, name, &self.data, &options)?,
            None => restore_with_options(&self.backup, &self.data, &options)?,
        };
        if matches!(to, RestorePoint::Time(_)) && done.restore.left_out.is_empty() {
            let end = &done.restore.cut.recorded;
            eprintln!("warning: the backup has no event after {end}; if the cluster had any, use a later backup");
        }
        self.output.show_done(&done, || words(&done, self.to_archive.as_deref(), self.paused))
    }
}

/// Describes how far a processor has come.
fn progress_line(processor: &RestoredProcessor) -> String {
    let RestoredProcessor { name, tokens, set_aside } = processor;
    let from = tokens.values().min().map_or(0, |position| position.0);
    let set_aside = some(*set_aside, "sequence");
    format!("  processor {name} is at position {}, with {set_aside} set aside\n", count(from))
}

/// Describes what else is missing, and the sizes.
fn details(RestoreDetails { disk_bytes, archived_bytes, missing, .. }: &RestoreDetails) -> String {
    let erased = missing.erased_events.iter().map(|(name, events)| format!("{} in '{name}'", some(*events, "event")));
    let lists = [
        ("erased or dropped, so their payloads are not restored", &erased.collect::<Vec<_>>()),
        ("later contexts that are left out", &missing.later_contexts),
        ("later processors that are left out", &missing.later_processors),
        ("later erasures to repeat", &missing.later_erasures),
        ("tokens that are not restored", &missing.tokens),
        ("contexts with a retention period, which a paused restore holds", &missing.expiring_contexts),
    ];
    let lines = lists.iter().filter(|(_, names)| !names.is_empty());
    let lines: Vec<_> = lines.map(|(what, names)| format!("  {what}: {}\n", names.join(", "))).collect();
    let (disk, archived) = (count(*disk_bytes), count(*archived_bytes));
    format!(
        "{}  needs about {disk} bytes on the disk with preallocated space, and {archived} in the archive\n",
        lines.concat()
    )
}

fn words(done: &RestoreOutcome, archive: Option<&str>, is_paused: bool) -> String {
    let Restore { directory, cluster, backup_of, cut, left_out, processors } = &done.restore;
    let mut progress: String = processors.iter().map(progress_line).collect();
    if !left_out.is_empty() {
        let events: Vec<_> =
            left_out.iter().map(|(name, events)| format!("{} in '{name}'", some(*events, "event"))).collect();
        progress += &format!("  left out: {}; their handlers' external effects remain\n", events.join(", "));
    }
    progress.extend(done.details.as_ref().map(details));
    if done.dry_run {
        return format!(
            "would restore cluster {backup_of} as of {} into {directory}; nothing was changed\n  {} up to entry {} of \
             the log\n{progress}  also missing: the members, the CA, and all events and erasures after the backup\n",
            cut.recorded,
            stored_events(&cut.heads),
            count(cut.entry),
        );
    }
    let archive = archive.map(|url| format!(" --archive {}", quoted(url))).unwrap_or_default();
    let (secure, credentials) = match done.secure {
        true => (" --secure", "Tokens and the CA are not restored. With a CA of your own, add your --tls flags.\n"),
        false => ("", ""),
    };
    let exec = if done.runs_programs { " --allow-exec" } else { "" };
    let (webhooks, secrets) = match Vec::from_iter(done.webhook_hosts.iter().cloned()).join(",") {
        hosts if hosts.is_empty() => (hosts, ""),
        hosts => (
            format!(" --webhook-hosts {}", quoted(&hosts)),
            "If webhooks are signed, set processing.webhook_secrets. If their headers refer to secrets, set those\n\
             EVENER_SECRET_ variables.\n",
        ),
    };
    // The directory keeps the name of its first start, so the shell must refuse a placeholder.
    let serve = format!(r#"--data {} --name "${{NAME:?}}"{secure}{archive}{exec}{webhooks}"#, quoted(directory));
    let pause = if is_paused {
        "The backup's processors, timers and retention are paused. Import any newer events first, then run\n\
         `evener processor resume PROCESSOR`, `evener timer resume` and `evener context confirm-expiry`."
    } else if processors.is_empty() {
        "Pending timers fire again, even if they were cancelled after the backup."
    } else {
        "Processors continue, and pending timers fire again, even if they were cancelled after the backup."
    };
    format!(
        "{directory}: cluster {cluster}, restored from {backup_of} as of {}\n  {} up to entry {} of the log\n\
         {progress}\nStart its first node, with NAME set to a name for that node:\n\n  evener serve {serve}\n\n\
         {pause}\nRetention periods start again for the restored events.\n{credentials}{secrets}",
        cut.recorded,
        stored_events(&cut.heads),
        count(cut.entry),
    )
}
