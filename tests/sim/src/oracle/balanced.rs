//! P7: every segment has an active owner that is not drained, and the numbers of segments per node differ by at most
//! one, as far as segments may move.

use std::collections::BTreeMap;

use evener_core::{common::NodeId, processor::version::Role, state::State};

use super::Violation;

/// Returns every segment without an active owner and every unbalanced processor, in a state in which nothing is
/// pending.
#[must_use]
pub fn check(state: &State) -> Vec<Violation> {
    let mut found = Vec::new();
    // A version that was replaced has no owners.
    for processor in state.processors.values().filter(|processor| processor.role != Role::Previous) {
        let name = &processor.definition.name;
        let mut owned: BTreeMap<NodeId, usize> =
            state.sessions.keys().filter(|node| state.can_run(**node, processor)).map(|node| (*node, 0)).collect();
        for (segment, record) in &processor.segments {
            match record.claim.owner.and_then(|owner| owned.get_mut(&owner)) {
                Some(count) => *count += 1,
                None => found.push(format!("segment {segment} of {name} has no active owner: {:?}", record.claim)),
            }
        }
        // Pinned segments stay where they are, however uneven that is.
        let movable = processor.segments.values().filter(|record| record.claim.pin.is_none());
        let most = movable.filter_map(|record| owned.get(&record.claim.owner?)).max().unwrap_or(&0);
        if *most > owned.values().min().unwrap_or(&0) + 1 {
            found.push(format!("the segments of {name} are not balanced: {owned:?}"));
        }
    }
    found.into_iter().map(|what| Violation { promise: "P7", what }).collect()
}

#[cfg(test)]
mod tests {
    use evener_core::{
        backoff::Backoff,
        claim::{Claim, Pin},
        common::{ContextId, Epoch, Generation, LogIndex, Position, ProcessorId, SessionId, Timestamp},
        events::Criteria,
        membership::session::Session,
        processor::{Definition, Handler, OnError, Processor, SegmentRecord, Sequencing, Start},
        segment::{Segment, token::Token},
    };

    use super::*;

    /// Returns a state with nodes 1 and 2, and a processor whose segments have these owners.
    fn owned_by(owners: &[Option<u64>]) -> State {
        let mut state = State::default();
        for node in [NodeId(1), NodeId(2)] {
            let session = Session {
                node,
                session: SessionId(node.0),
                since: LogIndex(0),
                capabilities: BTreeMap::new(),
                weight: 1,
                draining: false,
                nonce: uuid::Uuid::nil(),
            };
            state.sessions.insert(node, session);
        }
        let definition = Definition {
            name: "p".into(),
            context: ContextId::DEFAULT,
            handler: Handler::Exec("cat".into()),
            concurrency: 1,
            segments: 4,
            start: Start::Beginning,
            criteria: Criteria::ANY,
            sequencing: Sequencing::Stream,
            on_error: OnError::Stop,
            backoff: Backoff::default(),
        };
        let cover = Segment::cover(u32::try_from(owners.len()).unwrap());
        let record = |(segment, owner): (Segment, &Option<u64>)| SegmentRecord {
            segment,
            token: Token::new(segment, Position(0)),
            claim: Claim { owner: owner.map(NodeId), ..Claim::default() },
            stalled: None,
            reshape: None,
        };
        let records = cover.into_iter().zip(owners).map(|(segment, owner)| (segment.name(), record((segment, owner))));
        let processor = Processor {
            id: ProcessorId(1),
            fingerprint: 0,
            version: 1,
            role: evener_core::processor::version::Role::default(),
            generation: Generation(0),
            replay: None,
            paused: false,
            rate: None,
            scale: None,
            created: Timestamp(0),
            created_epoch: Epoch(0),
            replaces_rows: false,
            changed: LogIndex(0),
            segments: records.collect(),
            set_aside: evener_core::common::shared_map::SharedMap::new(),
            recalled: [].into(),
            dead_letters: 0,
            unlisted: 0,
            skipped: 0,
            definition,
        };
        state.processors.insert(ProcessorId(1), processor);
        state
    }

    #[test]
    fn pinned_segments_need_not_be_balanced() {
        let mut state = owned_by(&[Some(1), Some(1)]);
        let segments = state.processors.values_mut().flat_map(|processor| processor.segments.values_mut());
        segments.for_each(|record| record.claim.pin = Some(Box::new(Pin { node: NodeId(1), reason: None })));
        assert_eq!(check(&state), []);
    }

    #[test]
    fn a_drained_node_has_no_segments() {
        for (owners, violations) in [([Some(1), Some(1)], 0), ([Some(1), Some(2)], 1)] {
            let state = State { drained: [NodeId(2)].into(), ..owned_by(&owners) };
            assert_eq!(check(&state).len(), violations);
        }
    }

    #[test]
    fn unowned_segments_inactive_owners_and_imbalance_are_found() {
        assert_eq!(check(&owned_by(&[Some(1), Some(2), Some(1)])), []);
        assert_eq!(check(&owned_by(&[Some(1), None, Some(2)])).len(), 1);
        assert_eq!(check(&owned_by(&[Some(1), Some(3), Some(2)])).len(), 1);
        assert_eq!(check(&owned_by(&[Some(1), Some(1), Some(1), Some(2)])).len(), 1);
    }
}
