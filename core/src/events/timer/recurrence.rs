//! The rules of recurring timers. Nodes evaluate cron expressions, and the log records each next due time, so applying
//! it needs no time zone data.

use alloc::{format, string::String};
use core::time::Duration;

use crate::common::Timestamp;

/// The shortest interval: `timer_interval_min`.
pub const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The most bytes of a cron expression: `cron_bytes_max`.
pub const CRON_BYTES_MAX: usize = 256;

/// When a timer recurs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recurrence {
    /// At this interval.
    Every(Duration),
    /// At this interval, which restarts whenever the timer is set. It is stored as [`Every`](Self::Every).
    Restarted(Duration),
    /// Whenever the local time matches an expression.
    Cron {
        /// Five fields, from the minute to the day of the week.
        expression: String,
        /// An IANA time zone.
        zone: String,
    },
}

impl Recurrence {
    /// Creates the rule of a cron expression. An empty zone means UTC.
    #[must_use]
    pub fn cron(expression: String, zone: String) -> Self {
        Self::Cron { expression, zone: if zone.is_empty() { "UTC".into() } else { zone } }
    }

    /// Returns it with `keep_schedule`, which changes nothing for a cron expression.
    #[must_use]
    pub fn keeping_schedule(self, keeps: bool) -> Self {
        match self {
            Self::Every(interval) | Self::Restarted(interval) if keeps => Self::Every(interval),
            Self::Every(interval) => Self::Restarted(interval),
            other => other,
        }
    }

    /// Returns its interval in milliseconds, its expression and its zone, as far as it has them.
    #[must_use]
    pub fn into_parts(self) -> (Option<u64>, Option<String>, Option<String>) {
        match self {
            Self::Every(interval) | Self::Restarted(interval) => (Some(Timestamp(0).after(interval).0), None, None),
            Self::Cron { expression, zone } => (None, Some(expression), Some(zone)),
        }
    }
}

/// Returns the given id of the occurrence at a time, from that of the timer's event.
#[must_use]
pub fn occurrence_id(given: &str, time: Timestamp) -> String {
    format!("{given}@{}", time.0)
}
