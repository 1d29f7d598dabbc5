//! The events of one transaction as an append: sequence numbers become expected revisions, and ids become unique.

use std::collections::{HashMap, HashSet};

use evener::{ContextId, Position, Revision, codes, error::ApiError};
use evener_core::events::append::{Appended, Expect, Expected, Request};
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
                return Err(wrong_sequence(stream, sequence, previous.map_or(0, |last| last.saturating_add(1))));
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

    /// Describes a conflict of its append in terms of sequence numbers.
    pub(crate) fn explained(&self, error: ApiError) -> ApiError {
        let conflict = error.conflict.as_ref().filter(|_| error.is(&codes::REVISION));
        let Some((stream, actual)) = conflict.and_then(|it| Some((it.stream.as_ref()?, it.revision))) else {
            return error;
        };
        let sent = self.request.expect.iter().find(|it| it.stream == *stream).map_or(0, |it| match it.at {
            Expected::At(last) => last.0.cast_signed() + 1,
            _ => 0,
        });
        wrong_sequence(stream, sent, actual.map_or(0, |last| last.cast_signed() + 1))
    }

    /// Gives the events new ids if an attempt has shown that earlier events have theirs, which Axon allows. Returns
    /// whether to append again.
    ///
    /// A repetition at or after `own_from` is the attempt itself, which was sent twice because the leader changed.
    pub(crate) fn renew_taken_ids(&mut self, answer: &Result<Appended, ApiError>, own_from: Option<Position>) -> bool {
        let are_taken = match answer {
            Ok(appended) => appended.repeated && own_from.is_none_or(|from| appended.first < from),
            Err(error) => [codes::PARTLY_STORED, codes::OTHER_CONTENT, codes::ONLY_STUBS].iter().any(|it| error.is(it)),
        };
        if are_taken {
            self.request.events.iter_mut().for_each(make_unique);
        }
        are_taken
    }
}

/// Clients parse this text.
fn wrong_sequence(stream: &str, sent: i64, expected: i64) -> ApiError {
    let aggregate = super::text::original(stream.into());
    let message = format!("Invalid sequence number {sent} for aggregate {aggregate}, expected {expected}");
    ApiError::new(&codes::REVISION, message)
}
