//! Derives from tokens, letters and skips how far a processor is with one event.

use super::State;
use crate::{
    event::Event,
    id::{ComponentId, Position},
    letter::{SequenceKey, SetAside},
    processor::{Processor, Share, Stall},
    segment::Segment,
    skips::Passed,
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
    /// Whether it matches the processor's criteria.
    pub is_selected: bool,
}

/// How far a component is with an event.
#[derive(Clone, Copy, Debug)]
pub enum Fate<'p> {
    /// It does not get the event.
    NotSelected,
    /// It has yet to handle the event.
    Pending,
    /// The event blocks its segment.
    Stalled(&'p Stall),
    /// The event is set aside with this sequence.
    SetAside(&'p SequenceKey, &'p SetAside),
    /// Its token has passed the event.
    Passed(Passed),
    /// That depends on the event's sequence.
    Unknown,
}

impl Routed {
    /// Returns an event for each component of a processor.
    pub fn all(processor: &Processor, event: &Event, position: Position) -> impl Iterator<Item = Self> {
        let (sequencing, is_selected) =
            (&processor.definition.sequencing, processor.definition.criteria.matches_event(event));
        sequencing.components().map(move |(component, _)| {
            let policy = Some(sequencing.of_component(component)).filter(|policy| !policy.needs_program());
            let sequence = policy.map(|policy| SequenceKey { component, name: policy.name(event).into_owned() });
            Self { position, component, sequence, is_selected }
        })
    }

    /// Returns the segments that may have it.
    pub fn shares<'p>(&self, processor: &'p Processor) -> impl Iterator<Item = &'p Share> + use<'p> {
        let part = self.part();
        processor.segments.values().filter(move |share| share.segment.overlaps(part))
    }

    fn part(&self) -> Segment {
        self.sequence.as_ref().map_or_else(|| self.component.part(), |key| Segment::of_hash(key.hash()))
    }
}

impl State {
    /// Returns how far a processor is with an event.
    #[must_use]
    pub fn fate<'p>(&self, processor: &'p Processor, event: &'p Routed) -> Fate<'p> {
        let (position, part) = (event.position, event.part());
        let lists = |aside: &SetAside| aside.letters.at(position).is_some();
        let aside = match &event.sequence {
            Some(key) => processor.set_aside.get(key).map(|aside| (key, aside)),
            None => processor.set_aside.iter().find(|(key, aside)| key.component == event.component && lists(aside)),
        };
        // A letter outlasts an edit of the criteria.
        if !event.is_selected && !aside.is_some_and(|(_, aside)| lists(aside)) {
            return Fate::NotSelected;
        }
        let spans = |it: &SetAside| it.first().position <= position && Some(position) <= it.letters.last();
        if let Some((key, aside)) = aside.filter(|(_, aside)| spans(aside)) {
            return Fate::SetAside(key, aside);
        }
        let mut stalls = event.shares(processor).filter_map(|share| share.stalled.as_deref());
        let items =
            || event.shares(processor).flat_map(|share| share.token.items()).filter(|it| it.part.overlaps(part));
        let may_be_unlisted = || {
            event.sequence.is_none() && processor.set_aside.values().any(|it| it.letters.unlisted() > 0 && spans(it))
        };
        if let Some(stall) = stalls.find(|stall| stall.position == position) {
            Fate::Stalled(stall)
        } else if items().all(|item| item.next <= position) {
            Fate::Pending
        } else if items().all(|item| item.next > position) && !may_be_unlisted() {
            Fate::Passed(self.skips.get(&processor.id).map_or(Passed::Unknown, |skips| skips.passed(part, position)))
        } else {
            Fate::Unknown
        }
    }
}
