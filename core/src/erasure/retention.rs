//! When events may expire (P9).
//!
//! A recorded time proves nothing: the clock may have been wrong then, or may be wrong now. So an event expires only
//! if monotonic clocks have [measured](Ages) its whole period, or if an operator has [confirmed](Confirmation) the
//! recorded times. No clock measures the time in which the cluster is down, so expiry may be late, but never early.

mod ages;
mod time_resets;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::{
    ages::{Ages, Mark},
    time_resets::{TimeReset, TimeResets},
};
use crate::common::{ContextId, LogIndex, Position, Timestamp};

/// The most [readers](Reader) that the log remembers.
pub const READERS_MAX: usize = 8_192;

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The entry as of which `ages` and `confirmed` hold.
    pub measured: LogIndex,
    /// The measured ages of entries.
    pub ages: Ages,
    /// The contexts whose recorded times an operator has confirmed.
    pub confirmed: BTreeMap<ContextId, Confirmation>,
    /// The contexts in which nothing expires until an operator confirms it.
    pub held: BTreeSet<ContextId>,
    /// The processors of applications, by their ids.
    pub readers: BTreeMap<String, Reader>,
    /// The time to which the log's time is about to be reset.
    pub resetting: Option<Timestamp>,
    /// The completed resets.
    pub resets: TimeResets,
}

/// An operator's statement that the clock and the recorded times are right.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// It covers the entries before this one.
    pub before: LogIndex,
    /// The confirmed time, plus the time that was measured since.
    pub time: Timestamp,
}

impl Confirmation {
    /// Returns the confirmed age of an entry. It is no greater than the wall clock says `now`.
    #[must_use]
    pub fn age(self, entry: LogIndex, recorded: Timestamp, now: Timestamp) -> Duration {
        if entry < self.before { self.time.min(now).since(recorded) } else { Duration::ZERO }
    }
}

/// A processor whose tokens are in an application's database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reader {
    /// The name of the application.
    pub application: String,
    /// The context that it reads.
    pub context: ContextId,
    /// It has handled the events before this position.
    pub token: Position,
}

/// A change of [`Retention`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionChange {
    /// Monotonic time has passed.
    Measure {
        /// [`Retention::measured`], so that no time counts twice.
        since: LogIndex,
        /// The time since the proposer applied that entry.
        passed_ms: u64,
        /// The ages that the proposer has measured, if they are greater than the log knows.
        marks: Vec<Mark>,
    },
    /// An operator confirms the times of these contexts, which also ends their holds.
    Confirm(Vec<ContextId>, Confirmation),
    /// All contexts that have a retention period are held.
    Hold,
    /// Readers are added, changed or forgotten.
    Readers(Vec<(String, Option<Reader>)>),
    /// The log's time is to be reset to this one. From now on, leaders stamp entries with their wall clocks alone.
    BeginTimeReset(Timestamp),
    /// The reset takes effect. In a single step, the next entry in flight would undo it.
    EndTimeReset,
}

/// Why events whose period has ended are kept, although no processor needs them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// The cluster was restored, and is still paused.
    Restored,
    /// No majority of the voters agrees on the time.
    ClocksDisagree,
    /// Only the wall clock says that their period has ended.
    Unconfirmed,
    /// No further live process can be spared.
    Processes,
}

impl Hold {
    /// Returns its name, which is part of the contract.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["restored", "clocks-disagree", "unconfirmed", "live-processes"][self as usize]
    }
}

/// Returns how often the log records the passing of time, while events with this period wait for their expiry.
#[must_use]
pub fn measure_interval(period: Duration) -> Duration {
    (period / 20).min(Duration::from_secs(300))
}

/// Returns by how much an expiry may be late before an operator is asked. It covers ordinary restarts.
#[must_use]
pub fn lateness_max(period: Duration) -> Duration {
    period / 100 + 3 * measure_interval(period) + Duration::from_secs(30)
}
