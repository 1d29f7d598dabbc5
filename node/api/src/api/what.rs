//! The arguments of the changes that are recorded as operations. [`What`], their bodies and the methods of handles are
//! generated from this table.

use evener_core::{
    command::Selection,
    common::{Position, SegmentId},
    processor::{DefinitionEdit, dead_letter::DeadLetterEdit},
    state::ChangeKind,
};

use super::{TABLE, Verb};
use crate::{
    model::{promotion::Promotion, reset::ResetRequest, start::CreateRequest},
    text::describe::kind_word,
};

/// Passes the table of changes to a macro.
///
/// ```text
/// Verb {
///     /// Documentation of its `What` variant and of its method.
///     takes: [path parameter: type] { field: type, … } by module: type,
///     kind: its kind in the replicated state, counts: "what it changes",
///     method: its method on the handle;
/// }
/// ```
///
/// `takes` lists its arguments, all of them optional: the path parameter, the fields of the body, and the module of
/// `wire` that reads and writes the whole body, as its `Fields`. `method` is omitted if no handle has one.
#[doc(hidden)]
#[macro_export]
macro_rules! changes {
    ($then:ident) => {
        $then! {
            processors {
                Create {
                    /// Creates a processor.
                    takes: by definition: Box<CreateRequest>,
                    kind: Create, counts: "processor";
                }
                EditProcessor {
                    /// Changes parts of its definition. Its progress is kept, and no event is handled again.
                    takes: [name: String] by definition_edit: DefinitionEdit,
                    kind: Edit, counts: "processor",
                    method: edit;
                }
                Delete {
                    /// Deletes the processor, its progress, and the events that it has set aside.
                    takes: [name: String] {},
                    kind: Delete, counts: "processor",
                    method: delete;
                }
                Pause {
                    /// Pauses the processor.
                    takes: [name: String] {},
                    kind: Pause, counts: "processor",
                    method: pause;
                }
                Resume {
                    /// Resumes the processor.
                    takes: [name: String] {},
                    kind: Resume, counts: "processor",
                    method: resume;
                }
                Throttle {
                    /// Limits how many events the processor handles per second, on all nodes together; without a rate,
                    /// it is no longer limited.
                    takes: [name: String] { rate: Option<u32> },
                    kind: Throttle, counts: "processor",
                    method: throttle;
                }
                Scale {
                    /// Sets how the number of segments changes. With `auto`, it follows the nodes and workers. With
                    /// `max`, segments are split while the processor is behind and merged once it keeps up, within the
                    /// bounds. With neither, the processor keeps its segments.
                    takes: [name: String] { min: Option<u32>, max: Option<u32>, auto: Option<bool> },
                    kind: Scale, counts: "processor";
                }
                Reset {
                    /// Moves the processor to another position. Events that it had passed are replayed: handled again,
                    /// and marked as replays.
                    takes: [name: String] by reset: ResetRequest,
                    kind: Reset, counts: "position",
                    method: reset;
                }
                Split {
                    /// Splits a segment in two. If none is given, the log picks the one that covers the most keys, and
                    /// of these the one that is furthest behind.
                    takes: [name: String] { segment: Option<SegmentId> },
                    kind: Split, counts: "segment",
                    method: split;
                }
                Merge {
                    /// Merges a segment with its sibling, the other half of the segment that was split. If none is
                    /// given, the log picks the pair that covers the fewest keys.
                    takes: [name: String] { segment: Option<SegmentId> },
                    kind: Merge, counts: "pair",
                    method: merge;
                }
                Move {
                    /// Moves a segment to the node with this name and pins it there.
                    takes: [name: String] { segment: SegmentId, node: String },
                    kind: Move, counts: "segment",
                    method: move_segment;
                }
                Unpin {
                    /// Removes the pin of a segment, so that the balancer may move it again.
                    takes: [name: String] { segment: SegmentId },
                    kind: Unpin, counts: "segment",
                    method: unpin;
                }
                Release {
                    /// Releases a segment from its owner, which cannot claim it again for two leases.
                    takes: [name: String] { segment: SegmentId },
                    kind: Release, counts: "segment",
                    method: release;
                }
                Claim {
                    /// Assigns a segment to the node with this name and pins it there. Without a name, this is the node
                    /// that receives the request.
                    takes: [name: String] { segment: SegmentId, node: Option<String> },
                    kind: Claim, counts: "segment",
                    method: claim;
                }
                SkipEvent {
                    /// Skips the event that blocks a segment, which must be the one at this position: see
                    /// [`waits_with`](crate::api::Segment::waits_with).
                    takes: [name: String] { segment: SegmentId, position: Position },
                    kind: SkipEvent, counts: "event",
                    method: skip_event;
                }
                Promote {
                    /// Replaces the current version with another one, once that version has caught up. The previous
                    /// version keeps its progress, so that it can be promoted again.
                    takes: [name: String] by promotion: Promotion,
                    kind: Promote, counts: "processor",
                    method: promote;
                }
            }
            dead_letters {
                Edit {
                    /// Edits the payload that handlers receive for a set-aside event; the event in the log stays as it
                    /// is. If it is the failing event of its sequence, it is retried now, with a new attempt count.
                    takes: [name: String] by dead_letter_edit: DeadLetterEdit,
                    kind: Edit, counts: "event",
                    method: edit;
                }
                Retry {
                    /// Retries set-aside sequences now, with a new attempt count.
                    takes: [name: String] by selection: Selection,
                    kind: Retry, counts: "sequence",
                    method: retry;
                }
                Skip {
                    /// Skips the failing event of each sequence; the events behind it are handled now.
                    takes: [name: String] by selection: Selection,
                    kind: Skip, counts: "event",
                    method: skip;
                }
                Drop {
                    /// Drops all events of set-aside sequences.
                    takes: [name: String] by selection: Selection,
                    kind: Drop, counts: "sequence",
                    method: drop;
                }
            }
            contexts {
                CreateContext {
                    /// Creates a context: an event store with its own positions, streams and event ids.
                    takes: { name: String },
                    kind: CreateContext, counts: "context";
                }
                MergeContexts {
                    /// Merges other contexts into the named one, which contains their events in the order of the log.
                    /// The positions of earlier events stay as they are if the sources change. An existing source is
                    /// removed only with `remove`.
                    takes: [name: String] { sources: Vec<String>, remove: Option<bool> },
                    kind: MergeContexts, counts: "context";
                }
                DeleteContext {
                    /// Deletes a context that has no events, and that no processor uses.
                    takes: [name: String] {},
                    kind: DeleteContext, counts: "context";
                }
            }
            cluster {
                Join {
                    /// Admits the node with this peer address.
                    takes: { peer: String },
                    kind: Expect, counts: "member";
                }
                Leave {
                    /// Removes a member from the cluster permanently.
                    takes: { node: String },
                    kind: Leave, counts: "member";
                }
                Transfer {
                    /// Transfers leadership to another member. Without a name, the cluster chooses one.
                    takes: { node: Option<String> },
                    kind: Lead, counts: "member";
                }
                SetLimit {
                    /// Changes the limit of this name on all nodes. The status of the cluster lists the limits.
                    takes: { limit: String, value: u32 },
                    kind: SetLimits, counts: "limit";
                }
            }
        }
    };
}

/// Returns the kinds of operations as they are written in requests. Changes to different things may have one word.
#[must_use]
pub fn kinds() -> Vec<&'static str> {
    let mut kinds: Vec<ChangeKind> = TABLE.iter().filter_map(|row| row.verb.kind()).collect();
    kinds.extend([ChangeKind::Drain, ChangeKind::Undrain]);
    kinds.sort_unstable();
    kinds.dedup();
    let mut words: Vec<&str> = Vec::new();
    for word in kinds.into_iter().map(kind_word) {
        if !words.contains(&word) {
            words.push(word);
        }
    }
    words
}

/// An argument of a change, with the parts that the change's log line shows.
pub trait Argument {
    /// Returns a processor name, a member name, or an address.
    fn name(&self) -> Option<&str> {
        None
    }

    /// Returns the segment.
    fn segment(&self) -> Option<SegmentId> {
        None
    }
}

impl Argument for String {
    fn name(&self) -> Option<&str> {
        Some(self)
    }
}

impl Argument for Option<String> {
    fn name(&self) -> Option<&str> {
        self.as_deref()
    }
}

impl Argument for Option<bool> {}

impl Argument for Box<CreateRequest> {
    fn name(&self) -> Option<&str> {
        Some(&self.definition.name)
    }
}

impl Argument for SegmentId {
    fn segment(&self) -> Option<SegmentId> {
        Some(*self)
    }
}

impl Argument for Option<SegmentId> {
    fn segment(&self) -> Option<SegmentId> {
        *self
    }
}

impl Argument for Selection {}

impl Argument for Position {}

impl Argument for Vec<String> {}

impl Argument for u32 {}

impl Argument for Option<u32> {}

impl Argument for ResetRequest {}

impl Argument for DefinitionEdit {}

impl Argument for Promotion {}

impl Argument for DeadLetterEdit {}

macro_rules! define {
    ($($section:ident {$($verb:ident {
        $(#[$doc:meta])*
        takes: $([$name:ident: $name_type:ty])? $({ $($field:ident: $type:ty),* })? $(by $body:ident: $body_type:ty)?,
        kind: $kind:ident, counts: $counts:literal $(, method: $call:ident)?;
    })*})*) => {
        /// A change with its arguments.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum What {
            $($($(#[$doc])* $verb($($name_type,)? $($($type,)*)? $($body_type)?),)*)*
        }

        impl What {
            /// Returns the verb of this change.
            #[must_use]
            pub const fn verb(&self) -> Verb {
                self.verb_and_thing().0
            }

            /// Returns the verb of this change and a noun for what it changes.
            #[doc(hidden)]
            pub const fn verb_and_thing(&self) -> (Verb, &'static str) {
                match self {
                    $($(Self::$verb(..) => (Verb::$verb, $counts),)*)*
                }
            }

            /// Returns its arguments in order.
            #[doc(hidden)]
            pub fn arguments(&self) -> Vec<&dyn Argument> {
                let arguments: &[&dyn Argument] = match self {
                    $($(Self::$verb($($name,)? $($($field,)*)? $($body)?) => {
                        &[$($name,)? $($($field,)*)? $($body)?]
                    })*)*
                };
                arguments.to_vec()
            }
        }

        impl Verb {
            /// Returns the kind of change that it makes, if any.
            #[doc(hidden)]
            pub const fn kind(self) -> Option<ChangeKind> {
                match self {
                    $($(Self::$verb => Some(ChangeKind::$kind),)*)*
                    _ => None,
                }
            }
        }
    };
}

changes!(define);
