//! The replicated limits: everything that `apply` is bounded by, the same on every node, changed only by a command.
//! Each has a name, a default, a reason, and bounds of its own, so that no command can make the state useless.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::common::id::FeatureLevel;

macro_rules! limits {
    (@stored $default:literal) => { $default };
    (@stored $default:literal $before:literal) => { $before };
    ($($(#[doc = $about:literal])+ $number:literal $variant:ident $name:ident = $default:literal
        $(if not stored $before:literal)? in $least:literal..=$most:literal;)*) => {
        /// The replicated limits, which bound everything that `apply` does.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub struct Limits {
            $($(#[doc = $about])+ pub $name: u32,)*
        }

        impl Limits {
            /// The limits of a new cluster.
            pub const DEFAULT: Self = Self { $($name: $default),* };

            /// The values of limits that a stored set of limits does not name, because they were added after the set
            /// was stored. These values never change, even if a default does.
            pub const IF_NOT_STORED: Self = Self { $($name: limits!(@stored $default $($before)?)),* };

            /// Sets the limit of this number. Returns whether there is one.
            pub fn set(&mut self, number: u16, value: u32) -> bool {
                match number {
                    $($number => self.$name = value,)*
                    _ => return false,
                }
                true
            }

            /// Returns each limit with its name, its value, and the least and the greatest value allowed.
            pub fn rows(&self) -> impl Iterator<Item = (LimitName, u32, u32, u32)> {
                [$((LimitName::$variant, self.$name, $least, $most)),*].into_iter()
            }
        }

        /// The name of a limit. Each has its number for all time.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(into = "u32", try_from = "u32")]
        pub enum LimitName {
            $($(#[doc = $about])+ $variant = $number,)*
            /// Versions of one embedded processor that a process can run at the same time: fixed.
            Versions = 1_001,
            /// Bytes of all criteria of one request together: fixed.
            ConditionsBytes = 1_002,
            /// Pending timers of the cluster: fixed.
            Timers = 1_003,
            /// Renamed types of a context: fixed.
            Renames = 1_004,
        }

        impl LimitName {
            /// Returns its name in settings, statuses and errors.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($name),)*
                    Self::Versions => "versions_max",
                    Self::ConditionsBytes => "conditions_bytes_max",
                    Self::Timers => "timers_max",
                    Self::Renames => "renames_max",
                }
            }

            /// Returns its number in stored data.
            #[must_use]
            pub const fn number(self) -> u16 {
                self as u16
            }
        }
    };
}

limits! {
    /// Bytes per event, including attributes and payload. By default, an event fits into the 4 MiB that gRPC libraries
    /// accept.
    1 EventBytes event_bytes_max = 4_190_000 if not stored 1_000_000 in 1_024..=5_000_000;
    /// Events per append.
    2 AppendEvents append_events_max = 10_000 in 1..=100_000;
    /// Bytes per append. An append is one entry of the log, which has at most 5 MiB.
    3 AppendBytes append_bytes_max = 5_000_000 if not stored 1_000_000 in 1_024..=5_000_000;
    /// Bytes per tag.
    4 TagBytes tag_bytes_max = 256 in 16..=4_096;
    /// Tags per event, and per criteria item.
    5 EventTags event_tags_max = 64 in 1..=1_024;
    /// Bytes per extension attribute value, which may serve as a sequence name.
    6 ExtensionBytes extension_bytes_max = 4_096 in 16..=65_536;
    /// Extension attributes per event.
    7 EventExtensions event_extensions_max = 64 in 1..=1_024;
    /// Bytes per name or attribute: a stream, key, type, source, id, processor, member or address.
    8 NameBytes name_bytes_max = 512 in 64..=4_096;
    /// Conditions per append, expected stream revisions per append, and criteria items per processor.
    9 Conditions conditions_max = 1_024 if not stored 64 in 1..=1_024;
    /// Event types per criteria item.
    10 CriteriaTypes criteria_types_max = 256 in 1..=4_096;
    /// Recent events kept in memory, across all contexts, to re-check the conditions of appends in flight. An append
    /// whose check is older than this window must be retried.
    11 TailEvents tail_events = 16_384 in 1_024..=1_048_576;
    /// Bytes in the `tail_events` window: events with many tags are evicted sooner. Every state image includes them.
    12 TailBytes tail_bytes = 16_777_216 in 1_048_576..=1_073_741_824;
    /// Members of the cluster.
    13 Members members_max = 64 in 1..=1_024;
    /// Processors in the cluster.
    14 Processors processors_max = 1_024 in 1..=16_384;
    /// Segments per processor.
    15 Segments segments_max = 16_384 in 1..=65_536;
    /// Bytes of all types and tags in the criteria of one processor.
    16 DefinitionBytes definition_bytes_max = 65_536 in 1_024..=262_144;
    /// Bytes in the command of a handler program: a longer script belongs in a file.
    17 ExecBytes exec_bytes_max = 16_384 in 64..=65_536;
    /// Sequences set aside per processor; beyond this, its segments stall (the exception in P6).
    18 Sequences sequences_max = 1_024 in 1..=131_072;
    /// Dead letters listed per sequence. For further dead letters, only their place in the log is kept.
    19 Letters letters_max = 1_048_576 if not stored 1_024 in 1..=16_777_216;
    /// Bytes kept of a failure's cause.
    20 CauseBytes cause_bytes_max = 1_024 in 64..=65_536;
    /// Bytes of an operator's reason, which is stored with the operation.
    21 ReasonBytes reason_bytes_max = 1_024 in 64..=65_536;
    /// Operations whose outcome is stored, and failures that applications are informed of.
    22 Operations operations_max = 1_024 in 16..=65_536;
    /// How long a released segment may not return to its node: two leases of 5 s.
    23 ReleaseBarMs release_bar_ms = 10_000 in 100..=3_600_000;
    /// How long a segment may not return to a node on which its handler could not be called.
    24 UnableBarMs unable_bar_ms = 60_000 in 100..=3_600_000;
    /// Attempts by the segment's owner before a failing sequence is lent, or its segment moved.
    25 OwnAttempts own_attempts = 3 in 1..=1_000;
    /// Items per token; a merge that would exceed this is refused.
    26 TokenItems token_items_max = 64 in 2..=4_096;
    /// Bytes in the JSON context of a reset: every delivery of a replayed event includes it.
    27 ResetContextBytes reset_context_bytes_max = 4_096 in 64..=65_536;
    /// Total bytes of edited payloads per processor: every state image includes them.
    28 EditedBytes edited_bytes_max = 1_000_000 in 1_024..=16_777_216;
    /// Contexts in the cluster. They share the `tail_events` window, and each log entry holds events of one context.
    29 Contexts contexts_max = 64 in 2..=1_024;
    /// Sources whose positions are recorded with appends, per context.
    30 TrackedSources tracked_sources_max = 1_024 in 1..=65_536;
    /// Dead letters listed per processor. Each takes about four bytes in memory and in every state image.
    31 AllLetters all_letters_max = 1_048_576 if not stored 4_294_967_295 in 1..=4_294_967_295;
}

/// The limits that messages between nodes number from 0, before the two fixed ones and the later limits.
const FIRST_LIMITS: u32 = 27;

impl From<LimitName> for u32 {
    /// Returns the number of a limit in messages between nodes, which older builds read, too.
    fn from(limit: LimitName) -> Self {
        match limit {
            LimitName::Versions => FIRST_LIMITS,
            LimitName::ConditionsBytes => FIRST_LIMITS + 1,
            limit if Self::from(limit.number()) <= FIRST_LIMITS => Self::from(limit.number()) - 1,
            limit => Self::from(limit.number()) + 1,
        }
    }
}

impl TryFrom<u32> for LimitName {
    type Error = &'static str;

    fn try_from(number: u32) -> Result<Self, Self::Error> {
        let fixed = [Self::Versions, Self::ConditionsBytes, Self::Timers, Self::Renames];
        let limits = Limits::DEFAULT.rows().map(|(limit, ..)| limit).chain(fixed);
        limits.into_iter().find(|limit| u32::from(*limit) == number).ok_or("there is no such limit")
    }
}

/// Bytes of all criteria of one append, one read or one processor together. Every item and every text counts with a
/// fixed number of bytes in addition to its own, so this bounds what they become in memory, and with `tail_events` the
/// work of `apply` on one append. It is checked before something is proposed, and not by `apply` itself.
pub const CONDITIONS_BYTES_MAX: u32 = 65_536;

impl Default for Limits {
    /// Returns the limits of a state before its cluster is created, on which all builds must agree.
    fn default() -> Self {
        Self::SMALL
    }
}

/// The greatest `event_bytes_max` and `append_bytes_max` below [`FeatureLevel::LARGE_APPENDS`].
const SMALL_BYTES_MAX: u32 = 1_000_000;

impl Limits {
    /// The defaults of an upgraded cluster. The stores in databases have them too, because programs of several releases
    /// may share one.
    pub const SMALL: Self = Self { conditions_max: 64, ..Self::DEFAULT.at(FeatureLevel(0)) };

    /// Returns them without sizes that a cluster at this level cannot store.
    #[must_use]
    pub const fn at(mut self, level: FeatureLevel) -> Self {
        if level.0 < FeatureLevel::LARGE_APPENDS.0 {
            if self.event_bytes_max > SMALL_BYTES_MAX {
                self.event_bytes_max = SMALL_BYTES_MAX;
            }
            if self.append_bytes_max > SMALL_BYTES_MAX {
                self.append_bytes_max = SMALL_BYTES_MAX;
            }
        }
        self
    }

    /// Does what [`check`](Self::check) does, with the ranges of a level: a change that was refused stays refused when
    /// a later build applies the log.
    pub(crate) fn check_at(&self, level: FeatureLevel) -> Result<(), InvalidLimits> {
        let allowed = self.at(level);
        let mut rows = self.rows().zip(allowed.rows());
        let beyond =
            rows.find(|((_, value, least, most), (_, allowed, ..))| !(least..=most.min(allowed)).contains(&value));
        let Some(((limit, value, least, most), _)) = beyond else { return self.check() };
        let is_size = matches!(limit, LimitName::EventBytes | LimitName::AppendBytes);
        let most = if is_size && level < FeatureLevel::LARGE_APPENDS { SMALL_BYTES_MAX } else { most };
        Err(InvalidLimits::Range { limit, value, least, most })
    }

    /// Checks whether a cluster can work with them.
    ///
    /// # Errors
    ///
    /// The limit with which it cannot, and the allowed values.
    pub fn check(&self) -> Result<(), InvalidLimits> {
        if let Some((limit, value, least, most)) =
            self.rows().find(|(_, value, least, most)| !(least..=most).contains(&value))
        {
            return Err(InvalidLimits::Range { limit, value, least, most });
        }
        if self.event_bytes_max > self.append_bytes_max {
            return Err(InvalidLimits::EventOverAppend { event: self.event_bytes_max, append: self.append_bytes_max });
        }
        Ok(())
    }
}

/// Why no cluster can work with some limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InvalidLimits {
    /// One of them is out of its bounds.
    Range {
        /// The limit.
        limit: LimitName,
        /// The requested value.
        value: u32,
        /// The least allowed value.
        least: u32,
        /// The greatest allowed value.
        most: u32,
    },
    /// One event may be larger than a whole append (`event_bytes_max` over `append_bytes_max`).
    EventOverAppend {
        /// Bytes of an event.
        event: u32,
        /// Bytes of an append.
        append: u32,
    },
}

/// A limit that is exceeded, and by what.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitExceeded {
    /// The limit.
    pub limit: LimitName,
    /// Its value.
    pub max: u64,
    /// The requested amount.
    pub got: u64,
    /// What was measured.
    pub of: Measured,
}

impl LimitExceeded {
    /// Checks that there are no more than `max` of something.
    ///
    /// # Errors
    ///
    /// The limit that is exceeded.
    pub fn check(limit: LimitName, max: u32, got: usize, of: impl FnOnce() -> Measured) -> Result<(), Self> {
        if got <= max as usize {
            return Ok(());
        }
        Err(Self { limit, max: u64::from(max), got: got as u64, of: of() })
    }
}

/// What was compared with a limit. A single item is measured in bytes; several are counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Measured {
    /// Events of an append.
    AppendEvents,
    /// Bytes of an append.
    AppendBytes,
    /// Conditions of an append.
    Conditions,
    /// Streams that an append expects somewhere.
    Expectations,
    /// Bytes of all criteria of an append.
    AppendCriteria,
    /// Bytes of all criteria of a read.
    ReadCriteria,
    /// Bytes of all criteria of a processor.
    ProcessorCriteria,
    /// Bytes of a stream's name.
    Stream,
    /// A part of an event: the nth of its append, from 0.
    Event(EventPart, u32),
    /// Bytes of the extension of this name of an event.
    ExtensionValue(String, u32),
    /// Items of criteria.
    CriteriaItems,
    /// Types of one item.
    CriteriaTypes,
    /// Tags of one item.
    CriteriaTags,
    /// Bytes of a type in criteria.
    CriteriaType,
    /// Bytes of a tag in criteria.
    CriteriaTag,
    /// Bytes of a processor's name.
    ProcessorName,
    /// Bytes of a processor's command or URL.
    ProcessorCommand,
    /// Bytes of the types and tags of a processor.
    ProcessorTexts,
    /// Bytes of the name of the tag or extension that names a sequence.
    SequencedBy,
    /// Bytes of a sequence's name.
    SequenceName,
    /// Bytes of a member's name.
    MemberName,
    /// Bytes of a member's address for peers.
    PeerAddress,
    /// Bytes of a member's address for clients.
    HttpAddress,
    /// Processors that one program can run.
    Capabilities,
    /// Versions of one of them.
    Versions,
    /// Bytes of the reason of an operation.
    Reason,
    /// Bytes of the principal of an operation.
    Principal,
    /// Bytes of the context of a reset.
    ResetContext,
    /// Bytes of the edited payload of a dead letter.
    EditedPayload,
    /// Bytes of all edited payloads of a processor.
    EditedPayloads,
    /// Bytes of a context's name.
    ContextName,
    /// Bytes of the name of a source whose position is recorded.
    TrackedSource,
    /// Sources whose positions are recorded.
    TrackedSources,
    /// What may name the sequences of a processor.
    SequencedBys,
    /// Components of a processor.
    Components,
    /// Bytes of a timer's key.
    TimerKey,
    /// Bytes of a timer with its event and conditions: the nth of its append, from 0.
    Timer(u32),
}

/// A part of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "an event has these attributes")]
pub enum EventPart {
    Whole,
    Tags,
    Tag,
    Id,
    Source,
    Type,
    Stream,
    Key,
    Time,
    ContentType,
    Schema,
    Extensions,
    ExtensionName,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn p10_the_default_limits_are_valid() {
        assert_eq!(Limits::DEFAULT.check(), Ok(()));
        let more = Limits { append_bytes_max: 2_000, ..Limits::DEFAULT };
        assert!(matches!(more.check(), Err(InvalidLimits::EventOverAppend { append: 2_000, .. })));
    }

    #[test]
    fn large_appends_are_refused_below_their_level_as_earlier_builds_refuse_them() {
        let (before, limit) = (FeatureLevel::DEADLINES, LimitName::AppendBytes);
        for value in [5, 1_000_001, 9_000_000] {
            let refusal = InvalidLimits::Range { limit, value, least: 1_024, most: 1_000_000 };
            assert_eq!(Limits { append_bytes_max: value, ..Limits::SMALL }.check_at(before), Err(refusal));
        }
        assert_eq!(Limits::DEFAULT.at(before).check_at(before), Ok(()));
        assert_eq!(Limits::DEFAULT.check_at(FeatureLevel::LARGE_APPENDS), Ok(()));
    }

    proptest! {
        #[test]
        fn p10_a_limit_out_of_bounds_is_named(which in 0_usize..31, beyond in any::<bool>(), by in 1_u32..) {
            let mut row = Limits::DEFAULT.rows();
            prop_assert_eq!(row.by_ref().count(), 31, "the test covers every limit");
            let (name, _, least, most) = Limits::DEFAULT.rows().nth(which).expect("the index is within the limits");
            let value = if beyond { most.saturating_add(by) } else { least.saturating_sub(by) };
            let limits = with(which, value);
            let in_bounds = (least..=most).contains(&value);
            let named = |why| matches!(why, InvalidLimits::Range { limit, .. } if limit == name);
            let refused = limits.check().is_err_and(named);
            prop_assert!(in_bounds || refused);
        }
    }

    /// Returns the defaults with one of them, by its index, changed: through the form in which people see them.
    fn with(which: usize, value: u32) -> Limits {
        let rows = Limits::DEFAULT.rows().enumerate();
        let rows = rows.map(|(n, (limit, default, ..))| (limit.name(), if n == which { value } else { default }));
        let fields = serde::de::value::MapDeserializer::<_, serde::de::value::Error>::new(rows);
        Limits::deserialize(fields).expect("all limits have a field")
    }
}
