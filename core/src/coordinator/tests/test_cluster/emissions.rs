//! The events that the handlers emit, and how the log processes what a node sends.

use std::{collections::BTreeMap, vec, vec::Vec};

use uuid::Uuid;

use super::{TestCluster, name_under};
use crate::{
    command::{Advance, Command, Emission, Emit, Entry, Outcome, RefusalReason, Stale},
    common::{ComponentId, ContextId, LogIndex, NodeId, Position, Timestamp},
    coordinator::Input,
    events::{
        Event,
        append::{Append, Appended},
    },
};

/// The component that emitted an event, and the event that it handled.
type Source = (ComponentId, u64);

/// What the handlers emitted.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct EmittedEvents {
    /// What each stored event was emitted for, and its number, in the order of the log.
    pub(in super::super) stored: Vec<(Source, u64)>,
    /// Commands whose answer was lost; they may be applied once more, or for the first time.
    delayed: Vec<Command>,
}

/// Returns the events that the handler of this event emits: none, one or two.
pub(in super::super) fn emitted_for(component: ComponentId, position: Position) -> Vec<Event> {
    let source = 1 << 100 | u128::from(component.0) << 72 | u128::from(position.0) << 8;
    let id = |number| Uuid::from_u128(source | number);
    (0..u128::from(position.0 % 3)).map(|number| Event { id: id(number), ..Event::default() }).collect()
}

impl TestCluster {
    /// Applies what a node has sent. The commands are proposed together, and their order in the log is not fixed.
    pub(super) fn apply_progress(&mut self, id: NodeId, answered: bool) {
        let (as_of, progress, emissions) = self.node(id).progress.take().expect("progress was sent");
        let (node, session, processor) = (id, self.node(id).session, progress.processor);
        let checked_to = self.state.head(ContextId::SYSTEM);
        let emit = |Emission { handled, output }| {
            let events = output.events;
            let append = Append { checked_to, events, ..Append::default() };
            Command::Emit(Emit { node, session, processor, handled, append })
        };
        let emits: Vec<Command> = emissions.into_iter().map(emit).collect();
        let advance = Command::Advance(Advance { node, session, as_of, items: vec![progress] });
        let (mut stale, mut unknown) = (Vec::new(), !answered);
        let place = self.now as usize % (emits.len() + 1);
        let (before, after) = emits.split_at(place);
        for (nth, command) in before.iter().chain([&advance]).chain(after).enumerate() {
            // Of commands without an answer, some reached the log.
            let is_lost =
                !answered && matches!(command, Command::Emit(_)) && (self.now as usize + nth).is_multiple_of(2);
            if !answered && matches!(command, Command::Emit(_)) {
                self.emitted.delayed.push(command.clone());
            }
            match (!is_lost).then(|| self.apply_sent(command.clone())) {
                Some(Outcome::Advanced(more)) => stale.extend(more),
                Some(Outcome::Appended(_)) => {}
                Some(Outcome::Refused(RefusalReason::Fenced)) if matches!(command, Command::Emit(_)) => {
                    stale.push(Stale { processor, segment: None, reason: RefusalReason::Fenced });
                }
                _ => unknown = true,
            }
        }
        self.update_view(id);
        let answer = if unknown { Err(()) } else { Ok(stale) };
        self.node(id).mail.push_back(Input::ProgressAnswered(answer));
        self.mail(id);
    }

    /// Applies a command whose answer was lost.
    pub(in super::super) fn apply_delayed_emit(&mut self, which: usize) {
        if !self.emitted.delayed.is_empty() {
            let command = self.emitted.delayed.swap_remove(which % self.emitted.delayed.len());
            self.apply_sent(command);
        }
    }

    /// Applies a command of a node's progress. Emitted events go to a context of their own.
    fn apply_sent(&mut self, command: Command) -> Outcome {
        let Command::Emit(emit) = &command else { return self.apply(command) };
        let events: Vec<_> = emit.append.events.iter().map(|event| event.id.as_u128()).collect();
        self.index += 1;
        let (proposed, context) = (Timestamp(self.now), ContextId::SYSTEM);
        let entry = Entry { proposed, context, commands: vec![command] };
        let outcome = self.state.apply(LogIndex(self.index), &entry).remove(0);
        if let Outcome::Appended(Appended { repeated: false, .. }) = outcome {
            let source = |id: u128| ((ComponentId((id >> 72) as u16), (id >> 8) as u64), (id & 0xff) as u64);
            self.emitted.stored.extend(events.into_iter().map(source));
        }
        outcome
    }

    /// Checks P5 for emitted events: what was emitted for an event is stored at most once, completely and in order, and
    /// in the order of the events within their sequence. Returns the number of stored events by event.
    pub(in super::super) fn assert_emitted_once(&self) -> BTreeMap<Source, u64> {
        let sequencing = &self.processor().definition.sequencing;
        let (mut counts, mut last) = (BTreeMap::<Source, u64>::new(), BTreeMap::new());
        for ((component, position), number) in &self.emitted.stored {
            let count = counts.entry((*component, *position)).or_default();
            assert_eq!(number, count, "event {position}: its emitted events are stored once, in order");
            *count += 1;
            let name = name_under(sequencing.of_component(*component), &self.log[*position as usize]);
            let before = last.insert((component, name), *position);
            assert!(before <= Some(*position), "what {before:?} emitted is stored before what {position} emitted");
        }
        for ((component, position), count) in &counts {
            assert_eq!(
                *count as usize,
                emitted_for(*component, Position(*position)).len(),
                "event {position}: all or none"
            );
        }
        assert_eq!(self.state.head(ContextId::SYSTEM), Position(self.emitted.stored.len() as u64));
        counts
    }
}
