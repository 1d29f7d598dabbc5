//! The events that coordinators read.

use std::{
    string::{String, ToString},
    vec::Vec,
};

use super::TestCluster;
use crate::{
    common::{NodeId, Position},
    coordinator::{Input, WorkerId},
    processor::{
        Sequencing,
        dead_letter::{Found, SequenceKey},
    },
    segment_worker::{self, Work, tests::TestEvent},
};

impl TestCluster {
    pub(super) fn read(&mut self, id: NodeId) {
        let (from, max, segments) = self.node(id).read.take().expect("a read was asked for");
        let to = (from.0 + max as u64).min(self.head().0);
        let works = (from.0..to).flat_map(|position| self.works(position));
        let works: Vec<_> = works.collect();
        if let Some(left) = self.unnamed.get_mut(&id).filter(|left| **left > 0)
            && let Some(Work { position, .. }) = works.first()
        {
            *left -= 1;
            let (position, cause) = (*position, "no worker is connected".into());
            return self.node(id).mail.push_back(Input::Unnamed { position, cause });
        }
        let works = works.into_iter().filter(|work| segments.find(work.hash).is_some()).collect();
        self.node(id).mail.push_back(Input::Block { from, to: Position(to), works });
    }

    /// Reads a few events for dead letters of a sequence.
    pub(super) fn list(&mut self, id: NodeId, worker: WorkerId) {
        let lists = &mut self.node(id).workers.get_mut(&worker).expect("the worker runs").lists;
        let (sequence, from, last) = lists.pop_front().expect("dead letters are listed");
        let (to, mut found) = ((from.0 + 3).min(last.0 + 1), Found::default());
        for position in from.0..to {
            let names = self.processor().definition.sequencing.components().map(|(component, policy)| SequenceKey {
                component,
                name: name_under(policy, &self.log[position as usize]),
            });
            for _ in names.filter(|name| *name == sequence) {
                assert!(found.push(Position(position), "t".into()));
            }
        }
        let listed = segment_worker::Input::Listed { sequence, to: Position(to), found };
        self.node(id).workers.get_mut(&worker).expect("the worker runs").mail.push_back(listed);
    }

    /// Returns the work that an event is: one for each component.
    fn works(&self, position: u64) -> impl Iterator<Item = Work<TestEvent>> {
        self.processor().definition.sequencing.components().map(move |(component, policy)| {
            let name = name_under(policy, &self.log[position as usize]);
            let hash = component.hash(&name);
            Work { position: Position(position), hash, replaying: false, event: TestEvent(name) }
        })
    }
}

/// Returns the name of an event's sequence, whose stream is given: under the policy `Tag`, half of them are one.
pub(in super::super) fn name_under(policy: &Sequencing, stream: &str) -> String {
    match policy {
        Sequencing::Tag(_) => stream.bytes().last().map_or(String::new(), |last| (last % 2).to_string()),
        _ => stream.into(),
    }
}
