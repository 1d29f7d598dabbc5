//! The table of verbs, one for each kind of request to a node. [`Verb`], the requests and replies, the routes and the
//! OpenAPI document are generated from it, and a test compares the command line with it.

use evener_core::access::Role;

/// Passes the table of verbs to a macro. Each verb has its effect, the role that it needs, its route, and its types:
///
/// ```text
/// Verb: Effect(Role) METHOD "path, with {name} for parameters", "command line words", "description",
///     Request => Reply;
/// ```
///
/// The types are omitted for appends, reads and backups, whose replies are not one JSON value, and for the changes in
/// `What`, which share a request. `AnyRequest` lists those itself.
macro_rules! verbs {
    ($then:ident) => {
        $then! {
            Append: Appends(Append) POST "/events", "append", "append events atomically";
            AppendMany: Appends(Append) POST "/events/batch", "import", "run many appends, one per line";
            Read: Reads(Read) GET "/events", "read", "read events";
            ReadBy: Reads(Read) POST "/events/read", "export", "read events that match criteria";
            Tail: Reads(Read) GET "/events/tail", "tail", "follow new events";
            SaveSnapshot: Appends(Append) POST "/snapshots", "snapshot", "save a snapshot of a stream",
                ask::SaveSnapshot => api::SavedSnapshot;
            Tracked: Reads(Read) GET "/tracking/{source}", "tracking", "show how far a source has been processed",
                ask::Tracked => api::Tracked;

            Processors: Reads(Observe) GET "/processors", "processor list", "list processors",
                ask::Processors => Vec<api::Processor>;
            Create: Changes(Operate) POST "/processors", "processor create", "create a processor";
            Processor: Reads(Observe) GET "/processors/{name}", "processor show",
                "show a processor and its segments",
                ask::Processor => Box<api::Processor>;
            EditProcessor: Changes(Operate) POST "/processors/{name}/edit", "processor edit",
                "change the handler, criteria, retries or on_error of a processor";
            Delete: Destroys(Operate) DELETE "/processors/{name}", "processor delete",
                "delete a processor and its progress";
            Pause: Changes(Operate) POST "/processors/{name}/pause", "processor pause", "pause a processor";
            Resume: Changes(Operate) POST "/processors/{name}/resume", "processor resume", "resume a processor";
            Throttle: Changes(Operate) POST "/processors/{name}/throttle", "processor throttle",
                "limit how many events a processor handles per second";
            Scale: Changes(Operate) POST "/processors/{name}/scale", "processor scale",
                "split and merge the segments of a processor automatically";
            Reset: Destroys(Operate) POST "/processors/{name}/reset", "processor reset",
                "move a processor to another position, so that events are handled again or skipped";
            Split: Changes(Operate) POST "/processors/{name}/split", "processor split", "split a segment in two";
            Busiest: Reads(Read) GET "/processors/{name}/busiest", "processor busiest",
                "list the sequences with the largest share of a processor's recent events",
                ask::Busiest => Vec<api::BusySequence>;
            Handling: Reads(Read) GET "/events/{position}/handling", "processor handling",
                "show whether each processor has handled an event",
                api::ShowHandling => Vec<api::Handling>;
            Merge: Changes(Operate) POST "/processors/{name}/merge", "processor merge",
                "merge a segment with its sibling";
            Move: Changes(Operate) POST "/processors/{name}/move", "processor move",
                "move a segment to a node and pin it there";
            Unpin: Changes(Operate) POST "/processors/{name}/unpin", "processor unpin",
                "remove the pin of a segment";
            Release: Changes(Operate) POST "/processors/{name}/release", "processor release",
                "release a segment from its owner";
            Claim: Changes(Operate) POST "/processors/{name}/claim", "processor claim",
                "assign a segment to a node and pin it there";
            SkipEvent: Changes(Operate) POST "/processors/{name}/skip-event", "processor skip-event",
                "skip the event that blocks a segment";
            Promote: Changes(Operate) POST "/processors/{name}/promote", "processor promote",
                "replace a processor with another version";

            DeadLetters: Reads(Read) GET "/processors/{name}/dead-letters", "dead-letter list",
                "list the events that a processor has set aside, with causes",
                ask::DeadLetters => Vec<api::DeadLetter>;
            Edit: Changes(Operate) POST "/processors/{name}/dead-letters/edit", "dead-letter edit",
                "edit the payload that handlers receive for a set-aside event";
            Retry: Changes(Operate) POST "/processors/{name}/dead-letters/retry", "dead-letter retry",
                "retry set-aside events now, with a new attempt count";
            Skip: Destroys(Operate) POST "/processors/{name}/dead-letters/skip", "dead-letter skip",
                "skip the failing event of set-aside sequences";
            Drop: Destroys(Operate) POST "/processors/{name}/dead-letters/drop", "dead-letter drop",
                "drop all events of set-aside sequences";

            Contexts: Reads(Observe) GET "/contexts", "context list",
                "list contexts, which are separate event stores",
                ask::Contexts => Vec<api::Context>;
            CreateContext: Changes(Operate) POST "/contexts", "context create", "create a context";
            MergeContexts: Changes(Operate) POST "/contexts/{name}/merge", "context merge",
                "merge contexts into one, for processors that handle the events of several";
            DeleteContext: Changes(Operate) DELETE "/contexts/{name}", "context delete",
                "delete a context that has no events";

            AdoptArchive: Destroys(Admin) POST "/archive/adopt", "storage adopt",
                "give a disputed archive to this cluster",
                api::AdoptArchive => api::AdoptedArchive;
            RepairArchive: Changes(Admin) POST "/archive/repair", "storage repair",
                "repair objects of the archive from a backup",
                api::RepairArchive => Vec<api::DamagedObject>;
            Erase: Destroys(Admin) POST "/erasures", "erase", "erase the payloads and extensions of events",
                api::Erase => api::Erasure;
            Erasures: Reads(Admin) GET "/erasures", "erasures", "list erasures and retention periods",
                api::ListErasures => api::Erasures;
            Retain: Destroys(Admin) POST "/contexts/{name}/retention", "context retain",
                "set the period after which the events of a context are erased",
                api::Retain => api::Retention;
            ConfirmExpiry: Destroys(Admin) POST "/retention/confirm", "context confirm-expiry",
                "confirm that events are as old as their recorded times say, so that they expire",
                api::ConfirmExpiry => api::ConfirmedExpiry;
            ResetTime: Destroys(Admin) POST "/cluster/reset-time", "cluster reset-time",
                "set the log's time back to the clocks",
                api::ResetTime => api::TimeReset;

            Status: Reads(Observe) GET "/status", "status", "show the status of this node and its actors",
                ask::Status => Box<api::Status>;
            ClusterStatus: Reads(Observe) GET "/status/cluster", "cluster status",
                "show the members, the leader, and nodes that do not respond",
                ask::ClusterStatus => Box<api::Cluster>;
            Join: Changes(Admin) POST "/cluster/join", "cluster join", "admit a node to the cluster";
            Leave: Destroys(Admin) POST "/cluster/leave", "cluster leave",
                "remove a member from the cluster permanently";
            Transfer: Changes(Operate) POST "/cluster/transfer", "cluster transfer",
                "transfer leadership to another member";
            SetLimit: Changes(Operate) POST "/cluster/limits", "cluster set-limit",
                "change a limit of the cluster";

            Health: Reads(Observe) GET "/health", "doctor", "show the verdict on the cluster, with its findings",
                api::GetHealth => api::Health;
            Overview: Reads(Observe) GET "/overview", "top", "show the verdict, the nodes and the processors",
                api::GetOverview => api::Overview;
            Why: Reads(Observe) GET "/processors/{name}/why", "why", "explain what a processor's segments wait for",
                api::Explain => Vec<api::Explanation>;
            Actors: Reads(Observe) GET "/actors", "actors", "show what the actors of all nodes are doing",
                api::ListActors => Vec<api::NodeActors>;
            Settings: Reads(Operate) GET "/settings", "bundle", "list the settings of all nodes, without secrets",
                api::ListSettings => api::NodeSettings;

            WhoAmI: Reads(Observe) GET "/caller", "token whoami", "show the caller's name and roles",
                api::WhoAmI => api::CallerRoles;
            Tokens: Reads(Admin) GET "/tokens", "token list", "list access tokens, without their secrets",
                api::ListTokens => Vec<api::Token>;
            CreateToken: Changes(Admin) POST "/tokens", "token create", "create an access token",
                api::CreateToken => api::NewToken;
            RevokeToken: Changes(Admin) DELETE "/tokens/{name}", "token revoke", "revoke an access token",
                api::RevokeToken => api::Token;
            Invite: Changes(Admin) POST "/cluster/invitations", "cluster invite", "invite a node to the cluster",
                api::Invite => api::Invitation;

            Operations: Reads(Observe) GET "/operations", "operations",
                "list recent changes and their reasons, newest first",
                ask::Operations => Vec<api::Operation>;
            Operation: Reads(Observe) GET "/operations/{id}", "operations show",
                "show the outcome of a change and its reason",
                ask::Operation => api::Operation;
            Backup: Reads(Backup) POST "/backup", "backup", "copy the next part of the log, for a backup";

            RotateCa: Changes(Admin) POST "/cluster/rotate-ca", "cluster rotate-ca", "replace the cluster's own CA",
                api::RotateCa => api::RotatedCa;
            Bridges: Reads(Observe) GET "/bridges", "bridge list", "list the bridges to brokers, with their lag",
                api::ListBridges => Vec<api::Bridge>;
            ReportBridge: Appends(Append) POST "/bridges/{name}/report", "bridge in", "report the state of a bridge",
                api::ReportBridge => api::BridgeReported;
            ForgetBridge: Changes(Operate) DELETE "/bridges/{name}", "bridge forget",
                "remove a stopped inbound bridge from the status and the verdict",
                api::ForgetBridge => api::Bridge;
            ChangeTimers: Appends(Append) POST "/timers", "timer set",
                "set and cancel timers, atomically with any events",
                api::TimedAppend => api::timers::TimersChanged;
            CancelTimer: Appends(Append) DELETE "/timers/{key}", "timer cancel", "cancel a timer",
                api::CancelTimer => api::CancelledTimer;
            Timers: Reads(Read) GET "/timers", "timer list", "list the pending timers of a context",
                api::ListTimers => api::TimerPage;
            PauseTimers: Changes(Operate) POST "/cluster/pause-timers", "timer pause", "keep all timers from firing",
                api::PauseTimers => api::TimerSummary;
            ResumeTimers: Changes(Operate) POST "/cluster/resume-timers", "timer resume", "let timers fire again",
                api::ResumeTimers => api::TimerSummary;
            Streams: Reads(Read) GET "/streams", "streams", "list the streams of a context, with their revisions",
                api::ListStreams => api::StreamPage;
            Types: Reads(Read) GET "/types", "types", "list the event types of a context, with their counts",
                api::ListTypes => api::TypePage;
            DroppedTimers: Reads(Read) GET "/dropped-timers", "timer dropped",
                "list the timers that have ended without their events, with the reasons",
                api::ListDroppedTimers => api::DroppedTimerPage;
            AbandonObject: Destroys(Admin) POST "/archive/abandon", "storage abandon",
                "give up an object of the archive that cannot be repaired",
                api::AbandonObject => api::AbandonedObject;
            FindEvent: Reads(Read) GET "/events/find", "read --id", "find the events with an id",
                api::FindEvent => api::FoundEvents;
            Tree: Reads(Read) GET "/events/{position}/tree", "tree", "show the causes and the effects of an event",
                api::ShowTree => api::EventTree;
            AwaitHandled: Reads(Read) GET "/processors/{name}/handled", "wait handled",
                "wait until a processor has handled the events of an append",
                api::AwaitHandled => api::HandledState;
            AwaitCaughtUp: Reads(Observe) GET "/processors/{name}/caught-up", "wait caught-up",
                "wait until a processor has handled every event before a position",
                api::AwaitCaughtUp => api::CaughtUpState;
            FindDecision: Reads(Read) POST "/decisions/find", "read --idempotency-key",
                "look up the decision with an idempotency key",
                api::FindDecision => api::FoundDecision;
            AdvanceTime: Appends(Operate) POST "/test/advance", "timer advance",
                "advance the time of a test node, and wait until its processors are idle",
                api::AdvanceTime => api::AdvancedTime;
            DrainNode: Changes(Operate) POST "/cluster/drain", "cluster drain",
                "move all segments off a member, which still votes and serves",
                api::DrainNode => api::Operation;
            UndrainNode: Changes(Operate) POST "/cluster/undrain", "cluster undrain",
                "let a drained member have segments again",
                api::UndrainNode => api::Operation;
            ExportTimers: Reads(Read) POST "/transfer/export-timers", "copy",
                "list the pending and the cancelled timers of a context, for an export or a copy",
                api::ExportTimers => api::ExportedTimers;
            ImportTimers: Appends(Append) POST "/transfer/import-timers", "copy --into",
                "set and cancel the timers of an export or a copy",
                api::ImportTimers => api::ImportedTimers;
            ErasedEvents: Reads(Read) POST "/transfer/erased-events", "copy --follow",
                "list the events that operators have erased, for a copy",
                api::ListErased => api::ErasedPage;
            Timeline: Reads(Observe) GET "/timeline", "timeline",
                "list what has happened to the members and the segments, newest first",
                api::ShowTimeline => Vec<api::TimelineEntry>;
        }
    };
}

pub(crate) use verbs;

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
        matches!(self.effect, Effect::Changes | Effect::Destroys)
    }

    /// Returns the names of its path parameters.
    pub fn parameters(&self) -> impl Iterator<Item = &'static str> {
        self.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
    }

    /// Returns the last of its words, such as `skip-event`.
    #[must_use]
    pub fn word(&self) -> &'static str {
        self.words.rsplit(' ').next().unwrap_or(self.words)
    }
}

macro_rules! define {
    ($($verb:ident: $effect:ident($role:ident) $method:ident $path:literal, $words:literal, $about:literal
        $(, $request:ty => $reply:ty)?;)*) => {
        /// The kind of a request, without its arguments.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Verb {
            $(#[doc = concat!("`", $words, "`: ", $about, ".")] $verb,)*
        }

        /// Every verb.
        pub const TABLE: &[VerbEntry] = &[$(VerbEntry {
            verb: Verb::$verb,
            effect: Effect::$effect,
            method: stringify!($method),
            path: $path,
            words: $words,
            about: $about,
        },)*];

        impl Verb {
            /// Returns the role that its caller needs.
            #[must_use]
            pub const fn role(self) -> Role {
                match self {
                    $(Self::$verb => Role::$role,)*
                }
            }
        }
    };
}

verbs!(define);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{api::kinds, text::describe::kind_word};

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
