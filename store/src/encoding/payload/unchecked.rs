//! Appends that are encoded before they are checked, all in one buffer.

use bytes::Bytes;
use evener_core::{
    common::{ContextId, Position},
    events::{
        EventContent,
        append::{Append, Request},
    },
};

use super::{EncodedCommand, KIND_APPEND, REQUEST, put_append, take_append};
use crate::encoding::varint;

/// Appends without conditions, expected revisions and the position of a source.
#[derive(Debug, Default)]
pub struct UncheckedAppends {
    /// Their bodies, each with 0 as `checked_to`, which has one byte.
    bodies: Vec<u8>,
    /// The end of each body.
    ends: Vec<usize>,
}

impl UncheckedAppends {
    /// Creates none, with room for this many bytes.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self { bodies: Vec::with_capacity(bytes), ends: Vec::new() }
    }

    /// Adds the events of an append.
    pub fn push(&mut self, request: &Request<impl EventContent>) {
        debug_assert!(!request.is_guarded());
        put_append(&mut self.bodies, request.request, Position(0), &[], &[], &request.events);
        self.ends.push(self.bodies.len());
    }

    /// Returns the bytes of all of them.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bodies.len()
    }

    /// Returns an append that was added.
    #[must_use]
    pub fn request(&self, context: ContextId, nth: usize) -> Request {
        let Append { request, events, .. } = take_append(self.body(nth), &[]).expect("it was encoded here");
        Request { context, request, events, ..Request::default() }
    }

    /// Returns the commands of the appends with these numbers, which are checked up to this position.
    #[must_use]
    pub fn commands(&self, numbers: impl Iterator<Item = usize>, checked_to: Position) -> Vec<EncodedCommand> {
        let mut checked = Vec::with_capacity(self.bytes() + size_of::<Position>() * self.ends.len());
        let mut lengths = Vec::with_capacity(self.ends.len());
        for nth in numbers {
            let (body, start) = (self.body(nth), checked.len());
            checked.extend_from_slice(&body[..REQUEST]);
            varint::encode(checked_to.0, &mut checked);
            checked.extend_from_slice(&body[REQUEST + 1..]);
            lengths.push(checked.len() - start);
        }
        let mut checked = Bytes::from(checked);
        let command = |len| EncodedCommand { kind: KIND_APPEND, body: checked.split_to(len), is_own_events: true };
        lengths.into_iter().map(command).collect()
    }

    fn body(&self, nth: usize) -> &[u8] {
        &self.bodies[nth.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[nth]]
    }
}

#[cfg(test)]
mod tests {
    use evener_core::events::append::Stamp;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::samples::{self, Log};

    proptest! {
        #[test]
        fn appends_are_encoded_the_same_before_and_after_their_check(
            entries in samples::entries(),
            checked_to in prop_oneof![0..300_u64, any::<u64>()].prop_map(Position),
        ) {
            let commands = Log::new(entries).entries.into_iter().flat_map(|(.., entry, _)| entry.commands);
            let appends = commands.filter_map(|command| command.append().cloned());
            let request = |Append { request, events, .. }| Request { request, events, ..Request::default() };
            let (requests, mut unchecked) = (appends.map(request).collect::<Vec<_>>(), UncheckedAppends::default());
            requests.iter().for_each(|request| unchecked.push(request));
            let some = (0..requests.len()).filter(|nth| nth % 3 != 1);
            let commands = unchecked.commands(some.clone(), checked_to);
            prop_assert_eq!(commands.len(), some.clone().count());
            for (nth, command) in some.zip(commands) {
                let expected = EncodedCommand::append(&requests[nth], &Stamp { checked_to, heads: Vec::new() });
                prop_assert_eq!(command.parts(), expected.parts());
                prop_assert_eq!(&unchecked.request(ContextId::DEFAULT, nth), &requests[nth]);
            }
        }
    }
}
