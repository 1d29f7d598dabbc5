//! The table of verbs, one for each kind of request to a node. [`Verb`], [`What`], the routes, the bodies of changes,
//! the OpenAPI document, the kinds of operations and the methods of handles are generated from it, and a test compares
//! the command line with it.

use evener_core::{
    access::Role,
    command::Selection,
    id::{Position, SegmentId},
    letter::LetterEdit,
    processor::DefinitionEdit,
    state::ChangeKind,
};

use crate::{
    model::{promotion::Promotion, reset::ResetRequest, start::CreateRequest},
    text::describe::kind_word,
};

/// Passes the table of verbs to a macro. Each verb has its effect, the role that it needs, its route, and one of three
/// descriptions of its request and reply:
///
/// ```text
/// Verb: Effect(Role) METHOD "path, with {name} for parameters", "command line words", "description"
///     json RequestType -> ReplyType;
/// Verb: … asks (fields of its `Request` variant) -> ReplyVariant(ReplyType);
/// Verb: … {
///     /// Documentation of its `What` variant and of its method.
///     takes: [path parameter: type] { field: type, … } by module: type,
///     kind: its kind in the replicated state, counts: "what it changes",
///     method: its method on the handle;
/// };
/// ```
///
/// A new verb uses `json`, because `Request`, `Reply` and `What` are released as exhaustive enums. The third form is a
/// change, whose reply is an `Operation`. `takes` lists its arguments, all of them optional: the path parameter, the
/// fields of the body, and the module of `wire` that reads and writes the whole body, as its `Fields`. `method` is
/// omitted if no handle has one.
#[doc(hidden)]
#[macro_export]
macro_rules! verbs {
    ($then:ident) => {
        $then! {
            events {
                Append: Appends(Append) POST "/events", "append", "append events atomically"
                    asks (request: append::Request) -> Appended(Appended);
                AppendMany: Appends(Append) POST "/events/batch", "import", "run many appends, one per line"
                    asks (requests: Vec<append::Request>) -> Many(Vec<Result<Appended, ApiError>>);
                Read: Reads(Read) GET "/events", "read", "read events"
                    asks (read: api::Read) -> Page(api::Page);
                ReadBy: Reads(Read) POST "/events/read", "export", "read events that match criteria";
                Tail: Reads(Read) GET "/events/tail", "tail", "follow new events"
                    asks (read: api::Read) -> Page(api::Page);
                SaveSnapshot: Appends(Append) POST "/snapshots", "snapshot", "save a snapshot of a stream"
                    asks (request: api::SaveSnapshot) -> SavedSnapshot(api::SavedSnapshot);
                Tracked: Reads(Read) GET "/tracking/{source}", "tracking", "show how far a source has been processed"
                    asks (context: ContextId, source: String) -> Tracked(api::Tracked);
            }
            processors {
                Processors: Reads(Observe) GET "/processors", "processor list", "list processors"
                    asks -> Processors(Vec<api::Processor>);
                Create: Changes(Operate) POST "/processors", "processor create", "create a processor" {
                    /// Creates a processor.
                    takes: by definition: Box<CreateRequest>,
                    kind: Create, counts: "processor";
                };
                Processor: Reads(Observe) GET "/processors/{name}", "processor show",
                    "show a processor and its segments"
                    asks (name: String) -> Processor(Box<api::Processor>);
                EditProcessor: Changes(Operate) POST "/processors/{name}/edit", "processor edit",
                    "change the handler, criteria, retries or on_error of a processor" {
                    /// Changes parts of its definition. Its progress is kept, and no event is handled again.
                    takes: [name: String] by definition_edit: DefinitionEdit,
                    kind: Edit, counts: "processor",
                    method: edit;
                };
                Delete: Destroys(Operate) DELETE "/processors/{name}", "processor delete",
                    "delete a processor and its progress" {
                    /// Deletes the processor, its progress, and the events that it has set aside.
                    takes: [name: String] {},
                    kind: Delete, counts: "processor",
                    method: delete;
                };
                Pause: Changes(Operate) POST "/processors/{name}/pause", "processor pause", "pause a processor" {
                    /// Pauses the processor.
                    takes: [name: String] {},
                    kind: Pause, counts: "processor",
                    method: pause;
                };
                Resume: Changes(Operate) POST "/processors/{name}/resume", "processor resume", "resume a processor" {
                    /// Resumes the processor.
                    takes: [name: String] {},
                    kind: Resume, counts: "processor",
                    method: resume;
                };
                Throttle: Changes(Operate) POST "/processors/{name}/throttle", "processor throttle",
                    "limit how many events a processor handles per second" {
                    /// Limits how many events the processor handles per second, on all nodes together; without a rate,
                    /// it is no longer limited.
                    takes: [name: String] { rate: Option<u32> },
                    kind: Throttle, counts: "processor",
                    method: throttle;
                };
                Scale: Changes(Operate) POST "/processors/{name}/scale", "processor scale",
                    "split and merge the segments of a processor automatically" {
                    /// Splits the segments of the processor while it is behind and merges them once it keeps up,
                    /// between these numbers of segments; without them, the number no longer changes automatically.
                    takes: [name: String] { min: Option<u32>, max: Option<u32> },
                    kind: Scale, counts: "processor",
                    method: scale;
                };
                Reset: Destroys(Operate) POST "/processors/{name}/reset", "processor reset",
                    "move a processor to another position, so that events are handled again or skipped" {
                    /// Moves the processor to another position. Events that it had passed are replayed: handled again,
                    /// and marked as replays.
                    takes: [name: String] by reset: ResetRequest,
                    kind: Reset, counts: "position",
                    method: reset;
                };
                Split: Changes(Operate) POST "/processors/{name}/split", "processor split", "split a segment in two" {
                    /// Splits a segment in two. If none is given, the log picks the one that covers the most keys, and
                    /// of these the one that is furthest behind.
                    takes: [name: String] { segment: Option<SegmentId> },
                    kind: Split, counts: "segment",
                    method: split;
                };
                Busiest: Reads(Read) GET "/processors/{name}/busiest", "processor busiest",
                    "list the sequences with the largest share of a processor's recent events"
                    asks (name: String) -> Busiest(Vec<api::BusySequence>);
                Handling: Reads(Read) GET "/events/{position}/handling", "processor handling",
                    "show whether each processor has handled an event"
                    json ShowHandling -> Vec<api::Handling>;
                Merge: Changes(Operate) POST "/processors/{name}/merge", "processor merge",
                    "merge a segment with its sibling" {
                    /// Merges a segment with its sibling, the other half of the segment that was split. If none is
                    /// given, the log picks the pair that covers the fewest keys.
                    takes: [name: String] { segment: Option<SegmentId> },
                    kind: Merge, counts: "pair",
                    method: merge;
                };
                Move: Changes(Operate) POST "/processors/{name}/move", "processor move",
                    "move a segment to a node and pin it there" {
                    /// Moves a segment to the node with this name and pins it there.
                    takes: [name: String] { segment: SegmentId, node: String },
                    kind: Move, counts: "segment",
                    method: move_segment;
                };
                Unpin: Changes(Operate) POST "/processors/{name}/unpin", "processor unpin",
                    "remove the pin of a segment" {
                    /// Removes the pin of a segment, so that the balancer may move it again.
                    takes: [name: String] { segment: SegmentId },
                    kind: Unpin, counts: "segment",
                    method: unpin;
                };
                Release: Changes(Operate) POST "/processors/{name}/release", "processor release",
                    "release a segment from its owner" {
                    /// Releases a segment from its owner, which cannot claim it again for two leases.
                    takes: [name: String] { segment: SegmentId },
                    kind: Release, counts: "segment",
                    method: release;
                };
                Claim: Changes(Operate) POST "/processors/{name}/claim", "processor claim",
                    "assign a segment to a node and pin it there" {
                    /// Assigns a segment to the node with this name and pins it there. Without a name, this is the node
                    /// that receives the request.
                    takes: [name: String] { segment: SegmentId, node: Option<String> },
                    kind: Claim, counts: "segment",
                    method: claim;
                };
                SkipEvent: Changes(Operate) POST "/processors/{name}/skip-event", "processor skip-event",
                    "skip the event that blocks a segment" {
                    /// Skips the event that blocks a segment, which must be the one at this position: see
                    /// [`waits_with`](crate::engine::Segment::waits_with).
                    takes: [name: String] { segment: SegmentId, position: Position },
                    kind: SkipEvent, counts: "event",
                    method: skip_event;
                };
                Promote: Changes(Operate) POST "/processors/{name}/promote", "processor promote",
                    "replace a processor with another version" {
                    /// Replaces the current version with another one, once that version has caught up. The previous
                    /// version keeps its progress, so that it can be promoted again.
                    takes: [name: String] by promotion: Promotion,
                    kind: Promote, counts: "processor",
                    method: promote;
                };
            }
            dead_letters {
                DeadLetters: Reads(Read) GET "/processors/{name}/dead-letters", "dead-letter list",
                    "list the events that a processor has set aside, with causes"
                    asks (name: String, sequence: Option<String>) -> DeadLetters(Vec<api::DeadLetter>);
                Edit: Changes(Operate) POST "/processors/{name}/dead-letters/edit", "dead-letter edit",
                    "edit the payload that handlers receive for a set-aside event" {
                    /// Edits the payload that handlers receive for a set-aside event; the event in the log stays as it
                    /// is. If it is the failing event of its sequence, it is retried now, with a new attempt count.
                    takes: [name: String] by letter_edit: LetterEdit,
                    kind: Edit, counts: "event",
                    method: edit;
                };
                Retry: Changes(Operate) POST "/processors/{name}/dead-letters/retry", "dead-letter retry",
                    "retry set-aside events now, with a new attempt count" {
                    /// Retries set-aside sequences now, with a new attempt count.
                    takes: [name: String] by selection: Selection,
                    kind: Retry, counts: "sequence",
                    method: retry;
                };
                Skip: Destroys(Operate) POST "/processors/{name}/dead-letters/skip", "dead-letter skip",
                    "skip the failing event of set-aside sequences" {
                    /// Skips the failing event of each sequence; the events behind it are handled now.
                    takes: [name: String] by selection: Selection,
                    kind: Skip, counts: "event",
                    method: skip;
                };
                Drop: Destroys(Operate) POST "/processors/{name}/dead-letters/drop", "dead-letter drop",
                    "drop all events of set-aside sequences" {
                    /// Drops all events of set-aside sequences.
                    takes: [name: String] by selection: Selection,
                    kind: Drop, counts: "sequence",
                    method: drop;
                };
            }
            contexts {
                Contexts: Reads(Observe) GET "/contexts", "context list",
                    "list contexts, which are separate event stores"
                    asks -> Contexts(Vec<api::Context>);
                CreateContext: Changes(Operate) POST "/contexts", "context create", "create a context" {
                    /// Creates a context: an event store with its own positions, streams and event ids.
                    takes: { name: String },
                    kind: CreateContext, counts: "context";
                };
                MergeContexts: Changes(Operate) POST "/contexts/{name}/merge", "context merge",
                    "merge contexts into one, for processors that handle the events of several" {
                    /// Merges other contexts into the named one, which contains their events in the order of the log.
                    /// The positions of earlier events stay as they are if the sources change. An existing source is
                    /// removed only with `remove`.
                    takes: [name: String] { sources: Vec<String>, remove: Option<bool> },
                    kind: MergeContexts, counts: "context";
                };
                DeleteContext: Changes(Operate) DELETE "/contexts/{name}", "context delete",
                    "delete a context that has no events" {
                    /// Deletes a context that has no events, and that no processor uses.
                    takes: [name: String] {},
                    kind: DeleteContext, counts: "context";
                };
            }
            erasures {
                AdoptArchive: Destroys(Admin) POST "/archive/adopt", "storage adopt",
                    "give a disputed archive to this cluster" json AdoptArchive -> api::AdoptedArchive;
                RepairArchive: Changes(Admin) POST "/archive/repair", "storage repair",
                    "repair objects of the archive from a backup" json RepairArchive -> Vec<api::DamagedObject>;
                Erase: Destroys(Admin) POST "/erasures", "erase", "erase the payloads and extensions of events"
                    json Erase -> api::Erasure;
                Erasures: Reads(Admin) GET "/erasures", "erasures", "list erasures and retention periods"
                    json ListErasures -> api::Erasures;
                Retain: Destroys(Admin) POST "/contexts/{name}/retention", "context retain",
                    "set the period after which the events of a context are erased"
                    json Retain -> api::Retention;
                ConfirmExpiry: Destroys(Admin) POST "/retention/confirm", "context confirm-expiry",
                    "confirm that events are as old as their recorded times say, so that they expire"
                    json ConfirmExpiry -> api::ConfirmedExpiry;
                ResetTime: Destroys(Admin) POST "/cluster/reset-time", "cluster reset-time",
                    "set the log's time back to the clocks"
                    json ResetTime -> api::TimeReset;
            }
            cluster {
                Status: Reads(Observe) GET "/status", "status", "show the status of this node and its actors"
                    asks -> Status(Box<api::Status>);
                ClusterStatus: Reads(Observe) GET "/status/cluster", "cluster status",
                    "show the members, the leader, and nodes that do not respond"
                    asks -> Cluster(Box<api::Cluster>);
                Join: Changes(Admin) POST "/cluster/join", "cluster join", "admit a node to the cluster" {
                    /// Admits the node with this peer address.
                    takes: { peer: String },
                    kind: Expect, counts: "member";
                };
                Leave: Destroys(Admin) POST "/cluster/leave", "cluster leave",
                    "remove a member from the cluster permanently" {
                    /// Removes a member from the cluster permanently.
                    takes: { node: String },
                    kind: Leave, counts: "member";
                };
                Transfer: Changes(Operate) POST "/cluster/transfer", "cluster transfer",
                    "transfer leadership to another member" {
                    /// Transfers leadership to another member. Without a name, the cluster chooses one.
                    takes: { node: Option<String> },
                    kind: Lead, counts: "member";
                };
                SetLimit: Changes(Operate) POST "/cluster/limits", "cluster set-limit",
                    "change a limit of the cluster" {
                    /// Changes the limit of this name on all nodes. The status of the cluster lists the limits.
                    takes: { limit: String, value: u32 },
                    kind: SetLimits, counts: "limit";
                };
            }
            health {
                Health: Reads(Observe) GET "/health", "doctor", "show the verdict on the cluster, with its findings"
                    json GetHealth -> api::Health;
                Overview: Reads(Observe) GET "/overview", "top", "show the verdict, the nodes and the processors"
                    json GetOverview -> api::Overview;
                Why: Reads(Observe) GET "/processors/{name}/why", "why", "explain what a processor's segments wait for"
                    json Explain -> Vec<api::Explanation>;
                Actors: Reads(Observe) GET "/actors", "actors", "list the actors of all nodes"
                    json ListActors -> Vec<api::NodeActors>;
                Settings: Reads(Operate) GET "/settings", "bundle", "list the settings of all nodes, without secrets"
                    json ListSettings -> api::NodeSettings;
            }
            access {
                WhoAmI: Reads(Observe) GET "/caller", "token whoami", "show the caller's name and roles"
                    json WhoAmI -> api::CallerRoles;
                Tokens: Reads(Admin) GET "/tokens", "token list", "list access tokens, without their secrets"
                    json ListTokens -> Vec<api::Token>;
                CreateToken: Changes(Admin) POST "/tokens", "token create", "create an access token"
                    json CreateToken -> api::NewToken;
                RevokeToken: Changes(Admin) DELETE "/tokens/{name}", "token revoke", "revoke an access token"
                    json RevokeToken -> api::Token;
                Invite: Changes(Admin) POST "/cluster/invitations", "cluster invite", "invite a node to the cluster"
                    json Invite -> api::Invitation;
            }
            operations {
                Operations: Reads(Observe) GET "/operations", "operations",
                    "list recent changes and their reasons, newest first"
                    asks (filter: api::OperationFilter) -> Operations(Vec<api::Operation>);
                Operation: Reads(Observe) GET "/operations/{id}", "operations show",
                    "show the outcome of a change and its reason"
                    asks (id: Uuid) -> Operation(api::Operation);
                Backup: Reads(Backup) POST "/backup", "backup", "copy the next part of the log, for a backup"
                    asks (request: api::BackupRequest) -> Backup(api::BackupPart);
            }
        }
    };
}

pub use verbs;

/// The effect that a verb has on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It changes nothing.
    Reads,
    /// It appends events.
    Appends,
    /// It changes something, so it takes an operation id, a reason, and `dry_run`.
    Changes,
    /// It discards events or other data permanently, so the command line asks for confirmation.
    Destroys,
    /// It is a change that is part of the contract but not implemented yet.
    NotYet,
}

/// The HTTP route, command line words and description of a verb.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerbEntry {
    /// The verb.
    pub verb: Verb,
    /// Its effect on the cluster.
    pub effect: Effect,
    /// The HTTP method.
    pub method: &'static str,
    /// The path, with `{name}` for parameters.
    pub path: &'static str,
    /// The words that select it on the command line.
    pub words: &'static str,
    /// A short description.
    pub about: &'static str,
}

impl Verb {
    /// Returns its entry in the table.
    #[must_use]
    pub const fn entry(self) -> &'static VerbEntry {
        &TABLE[self as usize]
    }
}

impl VerbEntry {
    /// Returns whether it is a change.
    #[must_use]
    pub const fn is_change(&self) -> bool {
        matches!(self.effect, Effect::Changes | Effect::Destroys | Effect::NotYet)
    }

    /// Returns whether it is not implemented yet.
    #[must_use]
    pub const fn is_not_yet(&self) -> bool {
        matches!(self.effect, Effect::NotYet)
    }

    /// Returns the names of its path parameters.
    #[doc(hidden)]
    pub fn parameters(&self) -> impl Iterator<Item = &'static str> {
        self.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
    }

    /// Returns the last of its words, such as `skip-event`.
    #[must_use]
    pub fn word(&self) -> &'static str {
        self.words.rsplit(' ').next().unwrap_or(self.words)
    }
}

/// Returns the kinds of operations as they are written in requests. Changes to different things may have one word.
#[must_use]
pub fn kinds() -> Vec<&'static str> {
    let mut kinds: Vec<ChangeKind> = TABLE.iter().filter_map(|row| row.verb.kind()).collect();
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
#[doc(hidden)]
pub trait Argument {
    /// Returns a processor name, a member name, or an address.
    fn name(&self) -> Option<&str> {
        None
    }

    /// Returns the segment.
    fn segment(&self) -> Option<SegmentId> {
        None
    }

    /// Returns the sequence.
    fn sequence(&self) -> Option<&str> {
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

impl Argument for Selection {
    fn sequence(&self) -> Option<&str> {
        match self {
            Self::Sequence(_, sequence) => Some(sequence),
            _ => None,
        }
    }
}

impl Argument for Position {}

impl Argument for Vec<String> {}

impl Argument for u32 {}

impl Argument for Option<u32> {}

impl Argument for ResetRequest {}

impl Argument for DefinitionEdit {}

impl Argument for Promotion {}

impl Argument for LetterEdit {
    fn sequence(&self) -> Option<&str> {
        Some(&self.sequence.name)
    }
}

macro_rules! define {
    ($($section:ident {$(
        $verb:ident: $effect:ident($role:ident) $method:ident $path:literal, $words:literal, $about:literal
        $(asks $(($($arguments:tt)*))? -> $variant:ident $reply:tt)? $(json $request:ident -> $answer:ty)? $({
            $(#[$doc:meta])*
            takes: $([$name:ident: $name_type:ty])? $({ $($field:ident: $type:ty),* })?
                $(by $body:ident: $body_type:ty)?,
            kind: $kind:ident, counts: $counts:literal $(, method: $call:ident)?;
        })?;
    )*})*) => {
        /// The kind of a request, without its arguments.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Verb {
            $($(#[doc = concat!("`", $words, "`: ", $about, ".")] $verb,)*)*
        }

        /// Every verb.
        pub const TABLE: &[VerbEntry] = &[$($(VerbEntry {
            verb: Verb::$verb,
            effect: Effect::$effect,
            method: stringify!($method),
            path: $path,
            words: $words,
            about: $about,
        },)*)*];

        /// A change with its arguments.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum What {
            $($($($(#[$doc])* $verb($($name_type,)? $($($type,)*)? $($body_type)?),)?)*)*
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
                    $($($(Self::$verb(..) => (Verb::$verb, $counts),)?)*)*
                }
            }

            /// Returns its arguments in order.
            #[doc(hidden)]
            pub fn arguments(&self) -> Vec<&dyn Argument> {
                let arguments: &[&dyn Argument] = match self {
                    $($($(Self::$verb($($name,)? $($($field,)*)? $($body)?) => {
                        &[$($name,)? $($($field,)*)? $($body)?]
                    })?)*)*
                };
                arguments.to_vec()
            }
        }

        impl Verb {
            /// Returns the role that its caller needs.
            #[must_use]
            pub const fn role(self) -> Role {
                match self {
                    $($(Self::$verb => Role::$role,)*)*
                }
            }

            /// Returns the kind of change that it makes, if any.
            pub(crate) const fn kind(self) -> Option<ChangeKind> {
                match self {
                    $($($(Self::$verb => Some(ChangeKind::$kind),)?)*)*
                    _ => None,
                }
            }
        }
    };
}

verbs!(define);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_named_like_its_verb() {
        for row in TABLE {
            assert!(row.verb.kind().is_none_or(|kind| kind_word(kind) == row.word()), "{}", row.words);
        }
        assert_eq!(kinds().iter().filter(|kind| **kind == "create").count(), 1);
    }

    #[test]
    fn routes_and_words_are_unique() {
        for (n, row) in TABLE.iter().enumerate() {
            assert_eq!(row.verb.entry(), row, "each verb has one entry in the table");
            assert!(row.is_change() || row.verb.kind().is_none(), "{}", row.words);
            for other in &TABLE[n + 1..] {
                assert_ne!((row.method, row.path), (other.method, other.path));
                assert_ne!(row.words, other.words);
            }
        }
    }
}
