//! Reading the log for events that are set aside and not listed.

use std::time::Duration;

use evener_api::internal::MissingComponent;
use evener_core::{
    common::{Position, ProcessorId},
    events::Criteria,
    processor::{
        Definition, Sequencing,
        dead_letter::{Found, SequenceKey},
    },
    segment::Segment,
    segment_worker::EventNames as _,
};
use evener_store::events::{BLOCK_BYTES_MAX, EventReader, Query};
use tokio::time::{Instant, sleep};

use super::{
    NodeServices,
    routing::{Unrouted, route},
    services::{error_chain, is_archived},
};
use crate::handler::Runner;

/// How long the log is read for dead letters of a sequence before what was found is reported.
const LIST_TIME_MAX: Duration = Duration::from_millis(100);
/// The positions of one block of such a read.
const LIST_BLOCK: usize = 4_096;
/// The events of one page of such a read, if the index finds them.
const LIST_PAGE: usize = 256;
/// The wait after a read that failed.
const RETRY_WAIT: Duration = Duration::from_secs(1);

/// Reads the log for dead letters of a sequence, from one position to another. Returns the position before which it was
/// read, which is `from` if that failed, and what was found.
pub(crate) async fn list(
    services: &NodeServices,
    processor: ProcessorId,
    runner: &dyn Runner,
    sequence: &SequenceKey,
    (from, last): (Position, Position),
) -> (Position, Found) {
    let mut found = Found::default();
    let definition = services.look(|state, _| state.processors.get(&processor).map(|known| known.definition.clone()));
    let Some(definition) = definition else { return (from, found) };
    let is_merged =
        services.look(|state, _| state.contexts.get(&definition.context).is_some_and(|known| !known.merges.is_empty()));
    let policy = definition.sequencing.of_component(sequence.component);
    let is_filtered =
        services.look(|state, _| state.processors.get(&processor).is_some_and(|it| state.replayed_added(it).is_some()));
    // A merged context has no index, and the index does not know what a replay of added events passes over.
    let lookup = Lookup::of(policy, &sequence.name, &definition.criteria).filter(|_| !is_merged && !is_filtered);
    let search = Search { services, definition: &definition, runner, sequence, policy, last };
    let (mut next, begun) = (from, Instant::now());
    while next <= last && begun.elapsed() < LIST_TIME_MAX {
        let read = match &lookup {
            Some(lookup) => search.in_index(lookup, next).await,
            None => search.in_block(next).await,
        };
        let (to, dead_letters) = match read {
            Ok(read) => read,
            Err(Unrouted::Unreadable(error) | Unrouted::Unnamed(_, error)) => {
                tracing::warn!(error, position = next.0, "failed to read events that are set aside; retrying");
                sleep(RETRY_WAIT).await;
                break;
            }
        };
        for (position, kind) in dead_letters {
            if !found.push(position, kind) {
                return (position, found);
            }
        }
        next = to;
        tokio::task::yield_now().await;
    }
    (next, found)
}

/// The search for the events of a sequence, up to and including `last`.
struct Search<'s> {
    services: &'s NodeServices,
    definition: &'s Definition,
    runner: &'s dyn Runner,
    sequence: &'s SequenceKey,
    policy: &'s Sequencing,
    last: Position,
}

/// The position at which a search continues, and the positions and types of the events that it found before that.
type Step = (Position, Vec<(Position, String)>);

impl Search<'_> {
    /// Reads only the events that the index selects.
    async fn in_index(&self, lookup: &Lookup<'_>, from: Position) -> Result<Step, Unrouted> {
        let name = self.definition.sequencing.component_name(self.sequence.component);
        let component = name.map(|name| self.runner.component(name).ok_or_else(|| MissingComponent::CAUSE.to_owned()));
        let component = component.transpose()?;
        let (context, to) = (self.definition.context, Some(self.last.next()));
        let (criteria, stream) = (lookup.criteria.clone(), lookup.stream.map(str::to_owned));
        let read = move |events: &EventReader| {
            let (criteria, stream) = (&criteria, stream.as_deref());
            let query = Query { context, from, to, limit: LIST_PAGE, criteria, stream, backwards: false };
            events.for_routing().read_within(&query, BLOCK_BYTES_MAX)
        };
        let page = match read(self.services.cluster().events()) {
            Err(error) if is_archived(&error) => self.services.fetch(read).await,
            page => page,
        };
        let mut page = page.map_err(|error| error_chain(&error))?;
        // Of several tags with the same name, only the first one names the sequence.
        page.events.retain(|stored| self.policy.name(&stored.event) == self.sequence.name);
        page.events.retain(|stored| component.as_ref().is_none_or(|runner| runner.handles(&stored.event.kind)));
        Ok((page.next, page.events.into_iter().map(|stored| (stored.position, stored.event.kind)).collect()))
    }

    /// Reads all events of a block.
    async fn in_block(&self, from: Position) -> Result<Step, Unrouted> {
        let events_max = (self.last.next().0 - from.0).min(LIST_BLOCK as u64) as usize;
        let block = self.services.block(self.definition.context, from, events_max, BLOCK_BYTES_MAX).await;
        let block = block.map_err(|error| error_chain(&error))?;
        let segments = [Segment { id: self.sequence.hash() as u32, mask: u32::MAX }].into_iter().collect();
        let works = route(self.services, self.definition, self.runner, &segments, from, &block).await?;
        let own = works.iter().filter(|work| work.event.sequence(self.policy) == self.sequence.name);
        Ok((block.next(), own.map(|work| (work.position, work.event.kind())).collect()))
    }
}

/// What selects the events of a sequence in the index.
#[derive(Debug, PartialEq)]
struct Lookup<'l> {
    criteria: Criteria,
    stream: Option<&'l str>,
}

impl<'l> Lookup<'l> {
    /// Returns `None` if the index cannot find the sequence: it has only streams and tags, and not their absence.
    fn of(policy: &Sequencing, name: &'l str, criteria: &Criteria) -> Option<Self> {
        match policy {
            _ if name.is_empty() => None,
            Sequencing::Stream => Some(Self { criteria: criteria.clone(), stream: Some(name) }),
            Sequencing::Tag(tag) => Some(Self { criteria: with_tag(criteria, format!("{tag}={name}")), stream: None }),
            _ => None,
        }
    }
}

/// Returns the criteria of events that match and also have this tag.
fn with_tag(criteria: &Criteria, tag: String) -> Criteria {
    if criteria.is_any() {
        return Criteria::tags([tag]);
    }
    let mut criteria = criteria.clone();
    criteria.0.iter_mut().filter(|item| !item.tags.contains(&tag)).for_each(|item| item.tags.push(tag.clone()));
    criteria
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_finds_sequences_that_a_stream_or_a_tag_names() {
        let (by_tag, blue) = (Sequencing::Tag("case".into()), Criteria::tags(["blue"]));
        let lookup = |criteria, stream| Some(Lookup { criteria, stream });
        assert_eq!(Lookup::of(&Sequencing::Stream, "7", &blue), lookup(blue.clone(), Some("7")));
        assert_eq!(Lookup::of(&by_tag, "7", &blue), lookup(Criteria::tags(["blue", "case=7"]), None));
        assert_eq!(Lookup::of(&by_tag, "7", &Criteria::ANY), lookup(Criteria::tags(["case=7"]), None));
        assert_eq!(Lookup::of(&by_tag, "", &blue), None);
        assert_eq!(Lookup::of(&Sequencing::KeyElseStream, "7", &blue), None);
    }
}
