//! The one rule for whether a processor has handled an event. It follows from tokens, dead letters, skips and versions.
//!
//! The log cannot know whether a processor's database still has what it has committed, so nodes ask that before they
//! report an event that is [passed](DeliveryStatus::Passed) as handled.

use alloc::{format, string::String};

use crate::{
    common::{ComponentId, Position},
    erasure::{compaction::DROPPED_TYPE, loss::LOST_SOURCE},
    events::Event,
    processor::{
        Processor, SegmentRecord, Stall,
        dead_letter::{SequenceKey, SetAside},
        skips::{Passed, SkippedBy},
        version::{Added, AddedPhase, Role},
    },
    segment::Segment,
    state::State,
};

/// An event as one component of a processor gets it.
#[derive(Clone, Debug)]
pub struct Routed {
    /// Its position in the processor's context.
    pub position: Position,
    /// The component.
    pub component: ComponentId,
    /// Its sequence, unless only the processor's program can name that.
    pub sequence: Option<SequenceKey>,
    /// Whether it matches the processor's criteria, or too little of it is left to tell.
    pub is_selected: bool,
    /// Whether it is erased.
    pub is_erased: bool,
    /// Whether it is among the events that the version has added, and has not got as new.
    pub is_added: bool,
    /// Whether the processor has selected it before the edits of its criteria too.
    pub was_selected: bool,
}

/// How far a component is with an event.
#[derive(Clone, Copy, Debug)]
pub enum DeliveryStatus<'p> {
    /// It does not get the event.
    NotSelected,
    /// It has yet to handle the event.
    Pending,
    /// It will not handle the event, because another version has replaced this one.
    Replaced,
    /// The event blocks its segment.
    Stalled(&'p Stall),
    /// The event is set aside with this sequence.
    SetAside(&'p SequenceKey, &'p SetAside),
    /// Its token has passed the event.
    Passed(Passed),
    /// That depends on the event's sequence.
    Unknown,
}

/// What a delivery status means for a client that waits for the event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitStatus {
    /// Nothing is left to do for the event.
    Done,
    /// The event may yet be handled.
    Waiting,
    /// The event is not handled, for this reason.
    Failed(String),
}

impl Routed {
    /// Returns an event for each component of a processor.
    pub fn all(state: &State, processor: &Processor, event: &Event, position: Position) -> impl Iterator<Item = Self> {
        let (sequencing, is_erased) = (&processor.definition.sequencing, event.is_erased());
        let is_gone = is_erased && (event.kind == DROPPED_TYPE || event.source == LOST_SOURCE);
        let is_selected = is_gone || processor.definition.criteria.matches_event(event);
        let added = state.open_added(processor).filter(|_| is_selected);
        let was_selected =
            state.past_of(processor).is_some_and(|it| it.was_always_selected(processor.id, position, event));
        let former = added.as_ref().map(|_| state.formerly_selected(processor)).unwrap_or_default();
        sequencing.components().map(move |(component, _)| {
            let policy = Some(sequencing.of_component(component)).filter(|policy| !policy.needs_program());
            let sequence = policy.map(|policy| SequenceKey { component, name: policy.name(event).into_owned() });
            let routed =
                Self { is_selected, is_erased, was_selected, ..Self::delivered(position, component, sequence) };
            let has = |part: Segment| {
                added.as_ref().is_some_and(|it| it.contains(part.id.into(), position, event))
                    && !former.iter().any(|it| it.contains(part.id.into(), position, event))
            };
            let is_added = routed.segments(processor).any(|record| has(routed.part().within(record.segment)));
            Self { is_added, ..routed }
        })
    }

    /// Returns an event that a handler has got.
    #[must_use]
    pub const fn delivered(position: Position, component: ComponentId, sequence: Option<SequenceKey>) -> Self {
        Self {
            position,
            component,
            sequence,
            is_selected: true,
            is_erased: false,
            is_added: false,
            was_selected: false,
        }
    }

    /// Returns whether the success of a delivery proves that it is handled. A stub or a replay may be passed over.
    #[must_use]
    pub const fn is_proven_by_success(&self) -> bool {
        self.is_selected && !self.is_erased && !self.is_added
    }

    /// Returns the segments that may have it.
    pub fn segments<'p>(&self, processor: &'p Processor) -> impl Iterator<Item = &'p SegmentRecord> + use<'p> {
        let part = self.part();
        processor.segments.values().filter(move |record| record.segment.overlaps(part))
    }

    fn part(&self) -> Segment {
        self.sequence.as_ref().map_or_else(|| self.component.part(), |key| Segment::of_hash(key.hash()))
    }
}

impl State {
    /// Returns how far a processor is with an event.
    #[must_use]
    pub fn delivery_status<'p>(&self, processor: &'p Processor, event: &'p Routed) -> DeliveryStatus<'p> {
        let (position, part) = (event.position, event.part());
        let lists = |aside: &SetAside| aside.dead_letters.at(position).is_some();
        let aside = match &event.sequence {
            Some(key) => processor.set_aside.get(key).map(|aside| (key, aside)),
            None => processor.set_aside.iter().find(|(key, aside)| key.component == event.component && lists(aside)),
        };
        // A dead letter outlasts an edit of the criteria.
        if !event.is_selected && !aside.is_some_and(|(_, aside)| lists(aside)) {
            return DeliveryStatus::NotSelected;
        }
        let spans = |it: &SetAside| it.first().position <= position && Some(position) <= it.dead_letters.last();
        let is_replaced = processor.role == Role::Previous && !self.promotions.contains_key(&processor.id);
        let pending = if is_replaced { DeliveryStatus::Replaced } else { DeliveryStatus::Pending };
        if let Some((key, aside)) = aside.filter(|(_, aside)| spans(aside)) {
            return if aside.is_parked() { pending } else { DeliveryStatus::SetAside(key, aside) };
        }
        let mut stalls = event.segments(processor).filter_map(|record| record.stalled.as_deref());
        let items =
            || event.segments(processor).flat_map(|record| record.token.items()).filter(|it| it.part.overlaps(part));
        let may_be_unlisted = || {
            event.sequence.is_none()
                && processor.set_aside.values().any(|it| it.dead_letters.unlisted() > 0 && spans(it))
        };
        if let Some(stall) = stalls.find(|stall| stall.position == position) {
            DeliveryStatus::Stalled(stall)
        } else if items().all(|item| item.next <= position) {
            pending
        } else if items().all(|item| item.next > position) && !may_be_unlisted() {
            self.passed(processor, event)
        } else {
            DeliveryStatus::Unknown
        }
    }

    /// Returns the position from which on a processor has events to handle although its tokens have passed them: the
    /// added events, while their delivery waits.
    #[must_use]
    pub fn awaited_from(&self, processor: &Processor) -> Option<Position> {
        self.open_added(processor).filter(|added| added.phase == AddedPhase::Wanted).map(|added| added.range().start)
    }

    /// Returns the status of an event that the tokens have passed.
    fn passed(&self, processor: &Processor, event: &Routed) -> DeliveryStatus<'static> {
        let skips = self.skips.get(&processor.id);
        let passed = skips.map_or(Passed::Unknown, |skips| skips.passed(event.part(), event.position));
        DeliveryStatus::Passed(
            match if passed == Passed::Unknown && event.was_selected { Passed::Handled } else { passed } {
                Passed::Handled | Passed::Unknown if event.is_erased => Passed::Erased,
                passed @ (Passed::Handled | Passed::Unknown) if event.is_added => match self.open_added(processor) {
                    Some(added) if added.phase == AddedPhase::Wanted => return DeliveryStatus::Pending,
                    Some(_) => Passed::Added,
                    None => passed,
                },
                passed => passed,
            },
        )
    }

    /// Returns the added events of the version in place, until they are delivered or an operator does without that.
    fn open_added(&self, processor: &Processor) -> Option<Added> {
        let added = processor.role.is_in_place().then(|| self.unhandled_added(processor.id))??;
        (added.phase == AddedPhase::Wanted || self.added_awaits_decision(processor)).then_some(added)
    }
}

impl DeliveryStatus<'_> {
    /// Returns whether the event may be handled, if the processor's database confirms that.
    #[must_use]
    pub const fn needs_confirmation(self) -> bool {
        matches!(self, Self::Passed(Passed::Handled | Passed::Unknown))
    }

    /// Returns what it means for a client that waits for the event.
    #[must_use]
    pub fn wait_status(self, event: &Routed) -> WaitStatus {
        match (self, self.cause(event)) {
            (Self::NotSelected | Self::Passed(Passed::Handled), _) => WaitStatus::Done,
            // No handler could be called, as during a deployment.
            (Self::Stalled(stall), _) if stall.failure.attempt == 0 => WaitStatus::Waiting,
            (Self::SetAside(_, aside), _) if aside.first().attempts == 0 => WaitStatus::Waiting,
            (Self::SetAside(_, aside), Some(cause)) if aside.due().is_some() => {
                WaitStatus::Failed(format!("{cause} (it will be retried)"))
            }
            (_, cause) => cause.map_or(WaitStatus::Waiting, WaitStatus::Failed),
        }
    }

    /// Returns why the event is not handled, if it has more than its turn to wait for.
    #[must_use]
    pub fn cause(self, event: &Routed) -> Option<String> {
        let cause = match self {
            Self::NotSelected | Self::Pending | Self::Unknown => return None,
            Self::Replaced => "another version has replaced it",
            // The dead letters behind a failure are being handled.
            Self::SetAside(_, aside) if aside.cause.is_empty() => return None,
            // A handler may have quoted the event.
            Self::Stalled(_) | Self::SetAside(..) if event.is_erased => "it has failed, and it is erased",
            Self::Stalled(stall) => &stall.failure.cause,
            Self::SetAside(_, aside) if aside.first().position == event.position => &aside.cause,
            Self::SetAside(_, aside) => {
                let first = aside.first().position;
                return Some(format!("it waits behind event {first}, which has failed: {}", aside.cause));
            }
            Self::Passed(passed) => passed.cause()?,
        };
        Some(cause.into())
    }
}

impl Passed {
    /// Returns why the event does not count as handled.
    #[must_use]
    pub const fn cause(self) -> Option<&'static str> {
        Some(match self {
            Self::Handled => return None,
            Self::Skipped(SkippedBy::Handler) => "its handler has skipped it; the node's log says why",
            Self::Skipped(SkippedBy::Policy) => "it was skipped after its last attempt; the node's log says why",
            Self::Skipped(SkippedBy::Operator) => "an operator has skipped it",
            Self::Skipped(SkippedBy::Reset) => "a reset has skipped it, or its replay",
            Self::BeforeStart => "it precedes the processor's start",
            Self::PerhapsSkipped => "it may be among the events that were skipped",
            Self::Erased => "it is erased, so the log cannot tell whether a handler has got it",
            Self::Added => "this version has got it only as a replay; see `evener processor promote --handle-added`",
            Self::Unknown => "it precedes an upgrade or a change of the criteria, so only a reset ensures its delivery",
        })
    }
}
