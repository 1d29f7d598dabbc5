//! Describes why a request was refused or a segment is stalled. The replicated state and the messages between nodes
//! contain such reasons as values; only this module turns them into text, so the wording may change in any version.

use evener_core::{
    access::{AccessRefusal, INVITATIONS_MAX, TOKEN_NAME_BYTES_MAX, TOKENS_MAX},
    command::{Existing, Invalid, LimitReached, NotFound, RefusalReason},
    common::{EventPart, InvalidLimits, LimitExceeded, LimitName, Measured, Position, Timestamp},
    coordinator::Halt,
    events::append::{Expected, Refusal},
    processor::{Component, SequencedBy, Sequencing, blame::HUNG_AFTER},
    state::{ChangeKind, Subject},
};

/// Returns why something was refused, as a sentence without a full stop.
#[must_use]
pub fn refusal_reason(reason: &RefusalReason) -> String {
    match reason {
        RefusalReason::Fenced => "the segment has another owner now".into(),
        RefusalReason::Outdated => "the state has changed since the request was made".into(),
        RefusalReason::NotFound(thing) => not_found(thing),
        RefusalReason::Exists(existing) => exists(existing),
        RefusalReason::Limit(reached) => format!("the limit {}", limit_reached(reached)),
        RefusalReason::Invalid(wrong) => invalid(wrong),
        RefusalReason::Access(refusal) => access_refusal(*refusal),
        RefusalReason::Unreadable(kind) => {
            format!("the log has an entry there that cannot be read as a command of kind {kind}")
        }
    }
}

/// Returns why a change of tokens, invitations or keys was refused.
pub fn access_refusal(refusal: AccessRefusal) -> String {
    match refusal {
        AccessRefusal::NameInUse => "a token of this name exists: revoke it, or choose another name".into(),
        AccessRefusal::InvalidToken => {
            format!("a token needs valid roles, and a name of one word and at most {TOKEN_NAME_BYTES_MAX} bytes")
        }
        AccessRefusal::TooManyTokens => format!("the cluster has {TOKENS_MAX} tokens (tokens_max): revoke some"),
        AccessRefusal::Revoked => "this token was revoked: create a new one".into(),
        AccessRefusal::OtherAuthority => "the cluster already has another CA".into(),
        AccessRefusal::NoOwnAuthority => {
            "this cluster has no CA of its own, so a node joins with the members' --tls flags and no invitation".into()
        }
        AccessRefusal::TooManyInvitations => {
            format!("the cluster has {INVITATIONS_MAX} invitations (invitations_max): wait until some expire")
        }
        AccessRefusal::UnknownInvitation => "the invitation has expired, or this cluster did not issue it".into(),
        AccessRefusal::UsedInvitation => "another node has used the invitation".into(),
        AccessRefusal::RemovedKey => {
            "the node's key is that of a removed member: join with an empty data directory and a new key".into()
        }
        AccessRefusal::NotEnrolled => "the node is not enrolled: start it with a new invitation (--invite-file)".into(),
    }
}

/// Returns why an append was refused.
#[must_use]
pub fn refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Conflict { condition, position, kind } => {
            format!(
                "condition {condition} of the append does not hold: an event of type '{kind}' is at position {position}"
            )
        }
        Refusal::Revision { stream, expected, actual } => {
            let found = actual.map_or_else(|| "has no event yet".into(), |at| format!("is at revision {at}"));
            let expected = match expected {
                Expected::Any => "at any revision".to_owned(),
                Expected::NoStream => "to have no event".to_owned(),
                Expected::At(revision) => format!("at revision {revision}"),
            };
            format!("stream '{stream}' was expected {expected} but {found}")
        }
        Refusal::Duplicate { stored, other } => {
            let (ids, what) = match (&other[..], &stored[..]) {
                ([], [_]) => (stored, "of the append's events is already stored, but the others are not"),
                ([], _) => (stored, "of the append's events are already stored, but the others are not"),
                ([_], _) => (other, "of the append's ids already exists with different content"),
                _ => (other, "of the append's ids already exist with different content"),
            };
            let first =
                ids.first().map_or_else(String::new, |(id, at)| format!(": the first is {id} at position {at}"));
            format!("{} {what}{first}", ids.len())
        }
        Refusal::Retry => {
            "the append waited so long that its conditions must be re-checked; none of its events were stored".into()
        }
        Refusal::Limit(limit) => limit_exceeded(limit),
        Refusal::SameIdTwice(id) => format!("the append has two events with the id {id}"),
        Refusal::NoType(id) => format!("the event {id} has no type"),
        Refusal::Ahead { condition, marker, head } => {
            format!("the marker {marker} of condition {condition} is beyond the head of the log, {head}")
        }
        Refusal::Tracked { source, position, recorded } => {
            format!("position {position} of the source '{source}' has already been processed: {recorded} is recorded")
        }
    }
}

/// Describes which limit is exceeded, and by what.
#[must_use]
pub(crate) fn limit_exceeded(exceeded: &LimitExceeded) -> String {
    let LimitExceeded { limit, max, got, of } = exceeded;
    format!("{} allows {max} {}, but there are {got}", limit.name(), measured(of))
}

/// Returns why a segment is stalled on its node.
#[must_use]
pub fn halt(halt: &Halt) -> String {
    match halt {
        Halt::Limit(reached) => format!("a limit is reached: {}", limit_reached(reached)),
        Halt::HandOverPostponed => "its move is postponed: the handler is taking too long".into(),
        Halt::WorkerFailed(cause) => format!("its segment worker failed: {cause}"),
        Halt::Preparing => "it is waiting for the `before_replay` hook to finish".into(),
        Halt::HookFailed(cause) => format!("the `before_replay` hook failed and will be retried: {cause}"),
    }
}

fn not_found(thing: &NotFound) -> String {
    match thing {
        NotFound::Context(_) => "there is no such context".into(),
        NotFound::Processor(name) => format!("there is no processor {name}"),
        NotFound::ProcessorNumber(id) => format!("the processor with number {id} was deleted"),
        NotFound::Segment { processor, segment } => format!("there is no segment {processor}/{segment}"),
        NotFound::Sequence { processor, sequence, .. } => {
            format!("the processor {processor} has no sequence {sequence:?} set aside")
        }
        NotFound::Member(node) => format!("there is no member {node}"),
        NotFound::DeadLetter { processor, sequence, position } => {
            format!("the event at position {position} is not set aside in the sequence {sequence:?} of {processor}")
        }
    }
}

fn exists(existing: &Existing) -> String {
    match existing {
        Existing::Cluster(cluster) => format!("the cluster is already initialized as {cluster}"),
        Existing::Directory(member) => format!("this data directory belongs to the member {member}"),
        Existing::MemberName(name) => format!(
            "the member named {name} has a different data directory and address; choose another name, or start this \
             node at the address of {name} to replace it"
        ),
        Existing::Incarnation(member) => format!("member {member} has a different data directory"),
        Existing::Sequencing { processor, stored, wanted } => {
            let [stored, wanted] = [stored, wanted].map(|policy| sequencing_words(policy).join(", "));
            format!(
                "the processor {processor} has a different sequencing policy: with {wanted} instead of {stored} its \
                 events would move to other segments and lose their order; create a new version with the new policy \
                 (`--version`, or `.version(…)` in Rust), and promote it"
            )
        }
        Existing::Processor(name) => format!("a processor named {name} already exists with a different definition"),
        Existing::Version { processor, version } => {
            format!("version {version} of {processor} is in place: a new version needs a higher number")
        }
        Existing::Operation { operation, kind, subject: of, recorded } => {
            format!("the operation {operation} was already used to {} at {}", change(*kind, of), time_text(*recorded))
        }
    }
}

/// Returns the name of a kind of change: the last word of the command that makes it.
#[must_use]
pub const fn kind_word(kind: ChangeKind) -> &'static str {
    match kind {
        ChangeKind::Create | ChangeKind::CreateContext => "create",
        ChangeKind::Delete | ChangeKind::DeleteContext => "delete",
        ChangeKind::Pause => "pause",
        ChangeKind::Resume => "resume",
        ChangeKind::Release => "release",
        ChangeKind::Claim => "claim",
        ChangeKind::Unpin => "unpin",
        ChangeKind::Retry => "retry",
        ChangeKind::Skip => "skip",
        ChangeKind::Drop => "drop",
        ChangeKind::SetLimits => "set-limit",
        ChangeKind::Expect => "join",
        ChangeKind::Leave => "leave",
        ChangeKind::Lead => "transfer",
        ChangeKind::SkipEvent => "skip-event",
        ChangeKind::Reset => "reset",
        ChangeKind::Split => "split",
        ChangeKind::Merge | ChangeKind::MergeContexts => "merge",
        ChangeKind::Move => "move",
        ChangeKind::Edit => "edit",
        ChangeKind::Promote => "promote",
        ChangeKind::Throttle => "throttle",
        ChangeKind::Scale => "scale",
        ChangeKind::Drain => "drain",
        ChangeKind::Undrain => "undrain",
    }
}

/// Formats a time of the log in RFC 3339.
pub fn time_text(time: Timestamp) -> String {
    let millis = i64::try_from(time.0).unwrap_or(i64::MAX);
    jiff::Timestamp::from_millisecond(millis).map_or_else(|_| time.0.to_string(), |time| time.to_string())
}

/// Formats a sequencing policy as the definition of a processor has it: the first word that applies to an event counts.
pub fn sequencing_words(policy: &Sequencing) -> Vec<String> {
    let word = match policy {
        Sequencing::KeyElseStream => "key-else-stream".to_owned(),
        Sequencing::Stream => "stream".to_owned(),
        Sequencing::Tag(name) => format!("tag:{name}"),
        Sequencing::Extension(name) => format!("extension:{name}"),
        Sequencing::Whole => "whole".to_owned(),
        Sequencing::None => "none".to_owned(),
        Sequencing::Function(name) => format!("function:{name}"),
        Sequencing::FirstOf(by) => return by.iter().map(sequenced_by_word).collect(),
        Sequencing::Components(all) => {
            let named = |component: &Component| {
                format!("{} by {}", component.name, sequencing_words(&component.sequencing).join(" or "))
            };
            return all.iter().map(named).collect();
        }
    };
    vec![word]
}

fn sequenced_by_word(by: &SequencedBy) -> String {
    match by {
        SequencedBy::Key => "key".to_owned(),
        SequencedBy::Stream => "stream".to_owned(),
        SequencedBy::Tag(name) => format!("tag:{name}"),
        SequencedBy::Extension(name) => format!("extension:{name}"),
        SequencedBy::Payload(pointer) => format!("payload:{pointer}"),
    }
}

/// Returns what a change does, and to what: `pause processor mail`.
#[must_use]
pub(crate) fn change(kind: ChangeKind, of: &Subject) -> String {
    let verb = match kind {
        ChangeKind::Leave => "remove",
        ChangeKind::Lead => "transfer leadership to",
        ChangeKind::SetLimits => "set",
        ChangeKind::SkipEvent => "skip",
        kind => kind_word(kind),
    };
    format!("{verb} {}", subject(kind, of))
}

/// Returns what a change is made to: `segment 3 of processor mail`.
#[must_use]
pub(crate) fn subject(kind: ChangeKind, of: &Subject) -> String {
    let mut parts = Vec::new();
    match kind {
        ChangeKind::SetLimits => parts.push("the limits".to_owned()),
        ChangeKind::Retry | ChangeKind::Skip | ChangeKind::Drop if of.sequence.is_none() => {
            parts.push("the selected sequences".to_owned());
        }
        _ => {}
    }
    parts.extend(of.sequence.iter().map(|sequence| format!("sequence {:?}", sequence.name)));
    parts.extend(of.position.iter().map(|at| format!("the event at position {at}")));
    parts.extend(of.segment.iter().map(|segment| format!("segment {segment}")));
    let thing = match kind {
        ChangeKind::CreateContext | ChangeKind::DeleteContext | ChangeKind::MergeContexts => "context",
        _ => "processor",
    };
    parts.extend(of.processor.iter().map(|name| format!("{thing} {name}")));
    let processor = parts.join(" of ");
    let node = match (&of.member, of.node) {
        (Some(name), _) => Some(format!("node {name}")),
        (None, node) => node.map(|node| format!("node {node}")),
    };
    let node = node.or_else(|| of.address.as_ref().map(|at| format!("the node at {at}")));
    match (processor.is_empty(), node) {
        (true, node) => node.unwrap_or_default(),
        (false, Some(node)) => format!("{processor} for {node}"),
        (false, None) => processor,
    }
}

fn limit_reached(reached: &LimitReached) -> String {
    let LimitReached { limit, max, sequence } = reached;
    let what = match (limit, sequence) {
        (_, Some(sequence)) => format!("the sequence {sequence:?} already has {max} dead letters"),
        (LimitName::Sequences, None) => format!("{max} sequences are already set aside"),
        (LimitName::Timers, None) => format!("{max} timers are already pending: cancel some, or wait until they fire"),
        (LimitName::Renames, None) => format!("the context has {max} renamed types: write the event without upcasters"),
        _ => format!("there are already {max}"),
    };
    format!("{}: {what}", limit.name())
}

/// Describes what blocks a segment instead of the event that is to be skipped.
fn other_blocker(position: Position, waits_with: Option<Position>) -> String {
    match waits_with {
        Some(at) => format!("the event at position {at}, not by the one at position {position}"),
        None => format!(
            "no event; the one at position {position} can be skipped once it stalls the segment, or its call has hung \
             for {HUNG_AFTER:?}"
        ),
    }
}

fn invalid(wrong: &Invalid) -> String {
    match wrong {
        Invalid::NotBootstrapped => "the cluster is not initialized yet".into(),
        Invalid::LimitExceeded(limit) => limit_exceeded(limit),
        Invalid::Limits(InvalidLimits::Range { limit, value, least, most }) => {
            format!("{} must be between {least} and {most}, not {value}", limit.name())
        }
        Invalid::Limits(InvalidLimits::EventOverAppend { event, append }) => {
            format!("event_bytes_max ({event}) must not exceed append_bytes_max ({append})")
        }
        Invalid::ProcessorName(_) => "a processor needs a name without slashes".into(),
        Invalid::Segments { segments, max } => {
            format!("a processor must have 1 to {max} segments (segments_max), not {segments}")
        }
        Invalid::Scale { min, wanted, max } => format!(
            "the numbers of segments must be between 1 and {max} (segments_max), and the minimum must not exceed the \
             maximum, but they are {min} and {wanted}"
        ),
        Invalid::Backoff => "the retry policy needs at least one attempt and a wait of at least one millisecond".into(),
        Invalid::StartBeyondHead { start, head } => format!("the start position {start} is beyond the head, {head}"),
        Invalid::CannotRun { node, processor } => {
            format!(
                "node {node} is down, is leaving, is drained, or cannot run {processor}; see `evener cluster status`"
            )
        }
        Invalid::WaitsWithOther { processor, segment, position, waits_with } => {
            format!("the segment {processor}/{segment} is blocked by {}", other_blocker(*position, *waits_with))
        }
        Invalid::NotFirst { processor, segment, position } => {
            format!("{processor}/{segment} still has unfinished events before position {position}")
        }
        Invalid::ResetBeyondHead { position, head } => {
            format!("the reset position {position} is beyond the head, {head}")
        }
        Invalid::NothingToSplit(processor) => format!("{processor} has no segment that can be split"),
        Invalid::NothingToMerge(processor) => format!("{processor} has no pair of segments that can be merged"),
        Invalid::CannotSplit { processor, segment } => {
            format!("the segment {processor}/{segment} covers a single hash and cannot be split")
        }
        Invalid::NoSibling { processor, segment } => format!(
            "the segment {processor}/{segment} has no sibling to merge with: it was never split, its other half was \
             split again, or that half has the events of another component"
        ),
        Invalid::Reshaping { processor, segment } => {
            format!("the segment {processor}/{segment} is being split or merged; try again when that is done")
        }
        Invalid::ContextName { name, same_number } if name == same_number => {
            format!("the context {name} exists and is not a merged one: choose another name for the merged context")
        }
        Invalid::ContextName { name, same_number } => {
            format!("no context can be named {name} while {same_number} exists: choose another name")
        }
        Invalid::FixedContext(name) => format!("the context {name} belongs to every cluster"),
        Invalid::ContextWithEvents { name, events } => {
            format!("the context {name} has {events} events")
        }
        Invalid::MergedContext(name) => {
            format!("the context {name} is merged from other contexts and has no events of its own: name one of those")
        }
        Invalid::MergedTooOften { name, max } => format!(
            "the sources of the merged context {name} were changed too often: it has {max} ranges of other contexts; \
             create another merged context"
        ),
        Invalid::NothingToMergeInto(name) => format!("the merged context {name} needs at least one other context"),
        Invalid::NeedsStubs(name) => format!(
            "the context {name} cannot both drop stubs and be `system`, part of a merged context, or the \
             successor of a deleted context with that name"
        ),
        Invalid::ContextWithTimers(name) => format!("the context {name} has had timers, whose events are stored"),
        Invalid::LastNode { member, processor } => format!("{member} is the last node that can run {processor}"),
        Invalid::SourceOfManager { name, processor } => source_of_manager(name, processor),
        Invalid::SourceContext { name, merged } => {
            format!("{name} is or was a source of the merged context {merged}: remove it there, or delete {merged}")
        }
        Invalid::ContextInUse { name, processor } => {
            format!("the processor {processor} handles the context {name}, or emits to it; delete the processor first")
        }
        Invalid::NothingToPromote(processor) => {
            format!("the latest version of {processor} is already in place; --version names another one")
        }
        Invalid::DeadLettersLeft { processor, dead_letters } => dead_letters_left(processor, *dead_letters),
        Invalid::VersionContext(processor) => {
            format!("all versions of {processor} handle the events of one context: give the processor another name")
        }
        Invalid::HasVersions(processor) => format!(
            "{processor} has other versions, which would be left without it: promote one of them, or delete them first"
        ),
        Invalid::OfProgram(processor) => format!(
            "the handlers and event types of {processor} are defined by the program that runs them: change the program"
        ),
        Invalid::NoReplay(processor) => format!("{processor} is not replaying: there is no replay to end"),
        Invalid::NotListed { processor, sequence, position } => format!(
            "so many events of the sequence '{sequence}' of {processor} are set aside that those from position \
             {position} on are not listed yet: try again once the sequence has reached them"
        ),
        Invalid::LastMember(name) => {
            format!("{name} is the last member and cannot leave; to shut it down, stop it: its data is kept")
        }
    }
}

fn source_of_manager(name: &str, processor: &str) -> String {
    format!("the process manager {processor} emits to {name}, and would miss its timers without that source")
}

fn dead_letters_left(processor: &str, count: u64) -> String {
    let events = if count == 1 { "event" } else { "events" };
    format!(
        "{processor} has {count} {events} set aside, which another version does not take over: retry, skip or drop \
         them (`evener dead-letter list {processor}`), or leave them with the replaced version (--leave-letters)"
    )
}

fn measured(of: &Measured) -> String {
    let what = match of {
        Measured::AppendEvents => "events of an append",
        Measured::AppendBytes => "bytes of an append",
        Measured::Conditions => "conditions of an append",
        Measured::Expectations => "expected stream revisions",
        Measured::AppendCriteria => "bytes of criteria of an append",
        Measured::ReadCriteria => "bytes of criteria of a read",
        Measured::ProcessorCriteria => "bytes of criteria of a processor",
        Measured::Stream => "bytes of a stream",
        Measured::Event(part, nth) => return format!("{} event {nth}", event_part(*part)),
        Measured::ExtensionValue(name, nth) => return format!("bytes of `{name}` of event {nth}"),
        Measured::CriteriaItems => "items of criteria",
        Measured::CriteriaTypes => "types of an item of criteria",
        Measured::CriteriaTags => "tags of an item of criteria",
        Measured::CriteriaType => "bytes of a type in criteria",
        Measured::CriteriaTag => "bytes of a tag in criteria",
        Measured::ProcessorName => "bytes of a processor's name",
        Measured::ProcessorCommand => "bytes of a processor's command",
        Measured::ProcessorTexts => "bytes of the types and tags of a processor",
        Measured::SequencedBy => "bytes of the tag or extension that names a sequence",
        Measured::SequenceName => "bytes of a sequence's name",
        Measured::MemberName => "bytes of a member's name",
        Measured::PeerAddress => "bytes of a member's peer address",
        Measured::HttpAddress => "bytes of a member's HTTP address",
        Measured::Capabilities => "processors of one program",
        Measured::Versions => "versions of one processor",
        Measured::Reason => "bytes of a reason",
        Measured::Principal => "bytes of a principal",
        Measured::ResetContext => "bytes of the context of a reset",
        Measured::EditedPayload => "bytes of an edited payload",
        Measured::SequencedBys => "names of sequences to choose from",
        Measured::Components => "components of a processor",
        Measured::TimerKey => "bytes of a timer's key",
        Measured::Timer(nth) => return format!("bytes of timer {nth} with its key and conditions"),
        Measured::EditedPayloads => "bytes of edited payloads of a processor",
        Measured::ContextName => "bytes of a context's name",
        Measured::TrackedSource => "bytes of the name of a source",
        Measured::TrackedSources => "sources whose positions are recorded",
    };
    what.to_owned()
}

const fn event_part(part: EventPart) -> &'static str {
    match part {
        EventPart::Whole => "bytes of",
        EventPart::Tags => "tags of",
        EventPart::Tag => "bytes of a tag of",
        EventPart::Id => "bytes of the id of",
        EventPart::Source => "bytes of the source of",
        EventPart::Type => "bytes of the type of",
        EventPart::Stream => "bytes of the stream of",
        EventPart::Key => "bytes of the key of",
        EventPart::Time => "bytes of the time of",
        EventPart::ContentType => "bytes of the datacontenttype of",
        EventPart::Schema => "bytes of the dataschema of",
        EventPart::Extensions => "extensions of",
        EventPart::ExtensionName => "bytes of the name of an extension of",
    }
}
