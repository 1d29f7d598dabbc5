//! The events that a processor has still to handle, as far as they were read. Their positions are kept, not only their
//! number, so that nothing has to be read again when tokens advance.

use std::{
    collections::VecDeque,
    ops::Range,
    time::{Duration, Instant},
};

use evener_core::{
    common::{Generation, Position, Timestamp},
    events::Event,
    processor::{Definition, Processor},
    segment::{Segment, SegmentSet, token::Item},
};
use evener_store::{
    EventReader,
    events::{Page, Query},
};

use super::Lag;

/// The events that are read at a time.
const PAGE_EVENTS_MAX: usize = 512;
/// The bytes that are read at a time.
const PAGE_BYTES_MAX: usize = 256 << 10;
/// The positions of a merged context that are read for each wanted event. It has no index, so all of them are decoded.
const MERGED_POSITIONS_MAX: u64 = 8;

/// See the [module](self).
#[derive(Default)]
pub(super) struct Pending {
    /// What the events were selected for.
    counted_for: Option<(Generation, Definition)>,
    /// The parts of all tokens.
    parts: SegmentSet,
    /// Where these parts were. The repair of a database moves them back.
    tokens: Vec<Position>,
    /// The events of each of these parts, in order.
    events: Vec<VecDeque<(Position, Timestamp)>>,
    /// The position before which the log was read.
    end: Position,
}

/// The limits of one update, each of which may be exceeded by a page.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub read_max: usize,
    pub time_max: Duration,
    pub kept_max: usize,
}

impl Pending {
    /// Removes the events that the tokens have passed, and reads further ones. Returns the position before which all
    /// pending events are known.
    pub(super) fn update(&mut self, log: &Log<'_>, processor: &Processor, head: Position, budget: Budget) -> Position {
        let low = processor.low().unwrap_or(head);
        // Only the program that has it can apply a policy that is a function.
        if low >= head || processor.definition.sequencing.needs_program() {
            *self = Self::default();
            return low;
        }
        let (items, parts) = token_items(processor);
        let counted_for = Some((processor.generation, processor.definition.clone()));
        let has_rewound = items.iter().zip(&self.tokens).any(|(item, before)| item.next < *before);
        if self.counted_for != counted_for || self.parts != parts || has_rewound {
            *self =
                Self { counted_for, parts, tokens: Vec::new(), events: vec![VecDeque::new(); items.len()], end: low };
        }
        self.tokens = items.iter().map(|item| item.next).collect();
        for (events, item) in self.events.iter_mut().zip(&items) {
            events.drain(..events.partition_point(|(position, _)| *position < item.next));
            if events.len() < events.capacity() / 4 {
                events.shrink_to_fit();
            }
        }
        self.end = self.end.max(low);
        self.read(log, &items, head, budget);
        self.end
    }

    /// Returns the lag of each part, as far as it is known.
    pub(super) fn lags(&self) -> impl Iterator<Item = (Segment, Lag)> {
        self.parts.segments().iter().zip(&self.events).map(|(part, events)| {
            (*part, Lag { events: events.len() as u64, oldest: events.front().map(|(_, recorded)| *recorded) })
        })
    }

    pub(super) fn len(&self) -> usize {
        self.events.iter().map(VecDeque::len).sum()
    }

    fn read(&mut self, log: &Log<'_>, items: &[&Item], head: Position, budget: Budget) {
        let (mut read, mut kept, begun) = (0, self.len(), Instant::now());
        while self.end < head && read < budget.read_max && kept < budget.kept_max && begun.elapsed() < budget.time_max {
            let Some(page) = log.page(self.end..head, PAGE_EVENTS_MAX) else { return };
            for stored in &page.events {
                for nth in log.parts_of(&stored.event, &self.parts).filter(|nth| items[*nth].next <= stored.position) {
                    self.events[nth].push_back((stored.position, stored.recorded));
                    kept += 1;
                }
            }
            read += page.events.len();
            self.end = page.next;
        }
    }
}

/// Returns the items of all tokens of a processor and their parts, in the same order.
pub(super) fn token_items(processor: &Processor) -> (Vec<&Item>, SegmentSet) {
    let mut items: Vec<&Item> = processor.segments.values().flat_map(|record| record.token.items()).collect();
    items.sort_unstable_by_key(|item| item.part);
    let parts = items.iter().map(|item| item.part).collect();
    (items, parts)
}

/// The events of the log that a processor gets.
pub(super) struct Log<'l> {
    pub events: &'l EventReader,
    pub definition: &'l Definition,
    pub is_merged: bool,
}

impl Log<'_> {
    /// Reads the first events of a range. Returns `None` if they cannot be read, which the handlers report.
    pub(super) fn page(&self, Range { start: from, end }: Range<Position>, limit: usize) -> Option<Page> {
        let to = if self.is_merged { end.min(Position(from.0 + limit as u64 * MERGED_POSITIONS_MAX)) } else { end };
        let (context, criteria) = (self.definition.context, &self.definition.criteria);
        let query = Query { context, from, to: Some(to), limit, criteria, stream: None, backwards: false };
        self.events.read_within(&query, PAGE_BYTES_MAX).ok().filter(|page| page.next > from)
    }

    /// Returns the indexes of the parts that hold an event: one for each component.
    pub(super) fn parts_of(&self, event: &Event, parts: &SegmentSet) -> impl Iterator<Item = usize> {
        let components = self.definition.sequencing.components();
        components.filter_map(move |(component, policy)| parts.find(component.hash(&policy.name(event))))
    }
}
