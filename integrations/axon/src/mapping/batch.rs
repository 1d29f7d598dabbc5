//! The events of one transaction as an append: sequence numbers become expected revisions, and ids become unique.

use std::collections::{HashMap, HashSet};

use evener::{ContextId, Position, Revision, codes, error::ApiError};
use evener_core::append::{Appended, Expect, Expected, Request};
use uuid::Uuid;

use super::event::{Mapped, make_unique};

/// An append that is being assembled.
pub(crate) struct Batch {
    pub request: Request,
    /// The size of its events.
    pub bytes: usize,
    /// The last sequence number of each stream.
    sequences: HashMap<String, i64>,
    ids: HashSet<Uuid>,
}

impl Batch {
    pub(crate) fn new(context: ContextId) -> Self {
        let request = Request { context, request: Uuid::new_v4(), ..Request::default() };
        Self { request, bytes: 0, sequences: HashMap::new(), ids: HashSet::new() }
    }

    /// Adds an event, unless its sequence number cannot follow the earlier ones.
    pub(crate) fn push(&mut self, Mapped { mut event, sequence }: Mapped) -> Result<(), ApiError> {
        if let Some(stream) = &event.stream {
            let previous = self.sequences.insert(stream.clone(), sequence);
            if sequence < 0 || previous.is_some_and(|previous| previous != sequence - 1) {
                let message = format!("invalid sequence number {sequence} for aggregate {stream:?}");
                return Err(ApiError::new(&codes::REVISION, message + ": numbers start at 0 and have no gaps"));
            }
            if previous.is_none() {
                let at = u64::try_from(sequence - 1).map_or(Expected::NoStream, |last| Expected::At(Revision(last)));
                self.request.expect.push(Expect { stream: stream.clone(), at });
            }
        }
        if !self.ids.insert(event.id) {
            make_unique(&mut event);
        }
        self.bytes += event.size();
        self.request.events.push(event);
        Ok(())
    }

    /// Gives the events new ids if an attempt has shown that earlier events have theirs, which Axon allows. Returns
    /// whether to append again.
    ///
    /// `head` was read before the attempt. A repetition at or after it is the attempt itself, which was sent twice
    /// because the leader changed.
    pub(crate) fn renew_taken_ids(&mut self, answer: &Result<Appended, ApiError>, head: Position) -> bool {
        let are_taken = match answer {
            Ok(appended) => appended.repeated && appended.first < head,
            Err(error) => [codes::PARTLY_STORED, codes::OTHER_CONTENT, codes::ONLY_STUBS].iter().any(|it| error.is(it)),
        };
        if are_taken {
            self.request.events.iter_mut().for_each(make_unique);
        }
        are_taken
    }
}
