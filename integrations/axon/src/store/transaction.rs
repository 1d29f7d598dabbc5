//! An append that arrives as a stream. It stays in memory until the client commits it by closing its side.

use evener::{Criteria, engine::Role, protocol::Reserved};
use evener_core::{
    common::{LimitExceeded, LimitName, Limits, Measured},
    events::append::{Appended, Condition},
};
use prost::Message;
use tonic::{Status, Streaming};

use super::log::{Log, position};
use crate::{
    error::status,
    mapping::{batch::Batch, event::Mapped},
};

pub(super) struct Transaction {
    log: Log,
    limits: Limits,
    batch: Batch,
    reserved: Vec<Reserved>,
}

impl Transaction {
    /// Passes each message to `add`, and commits after the last one. A call that is cancelled or loses its connection
    /// ends with an error, and stores nothing.
    pub(super) async fn run<M: Message>(
        log: Log,
        mut messages: Streaming<M>,
        add: impl Fn(&mut Self, M) -> Result<(), Status>,
    ) -> Result<Appended, Status> {
        // A node that cannot check tokens at the moment may be able to by the time of the commit.
        if let Err(error) = log.0.caller().require(Role::Append, log.0.context())
            && !error.may_repeat()
        {
            return Err(status(&error));
        }
        let (limits, batch) = (log.0.caller().limits(), Batch::new(log.0.context()));
        let mut transaction = Self { log, limits, batch, reserved: Vec::new() };
        while let Some(message) = messages.message().await? {
            let bytes = u32::try_from(message.encoded_len()).unwrap_or(u32::MAX);
            let before = transaction.parts();
            add(&mut transaction, message)?;
            if transaction.parts() > before {
                transaction.reserved.push(transaction.log.0.caller().reserve(bytes).map_err(|error| status(&error))?);
            }
        }
        transaction.commit().await
    }

    pub(super) fn push(&mut self, event: Mapped) -> Result<(), Status> {
        self.batch.push(event).map_err(|error| status(&error))?;
        let Self { limits, batch, .. } = self;
        within(LimitName::AppendEvents, limits.append_events_max, batch.request.events.len(), Measured::AppendEvents)?;
        within(LimitName::AppendBytes, limits.append_bytes_max, batch.bytes, Measured::AppendBytes)
    }

    /// Adds the condition that no event at or after the marker matches.
    pub(super) fn unless(&mut self, criteria: Criteria, marker: i64) -> Result<(), Status> {
        let conditions = &mut self.batch.request.conditions;
        if marker < i64::MAX {
            Criteria::together_within([&criteria], Measured::AppendCriteria).map_err(|limit| status(&limit.into()))?;
            conditions.push(Condition { criteria, marker: position(marker) });
        }
        within(LimitName::Conditions, self.limits.conditions_max, conditions.len(), Measured::Conditions)
    }

    fn parts(&self) -> usize {
        self.batch.request.events.len() + self.batch.request.conditions.len()
    }

    async fn commit(mut self) -> Result<Appended, Status> {
        if self.batch.request.events.is_empty() {
            return self.log.head().await.map(|head| Appended { first: head, next: head, repeated: false });
        }
        let (session, conditions) = (&self.log.0, &mut self.batch.request.conditions);
        let applied = session.caller().applied_head(session.context()).unwrap_or_default();
        // Evener refuses a marker beyond the head, and Axon does not.
        for condition in conditions {
            if condition.marker > applied {
                condition.marker = condition.marker.min(self.log.head().await?);
            }
        }
        let (mut answer, own_from) = session.caller().append_traceably(&self.batch.request).await;
        if self.batch.renew_taken_ids(&answer, own_from) {
            answer = session.caller().append(&self.batch.request).await;
        }
        answer.map_err(|error| session.status(self.batch.explained(error)))
    }
}

fn within(limit: LimitName, max: u32, got: usize, of: Measured) -> Result<(), Status> {
    LimitExceeded::check(limit, max, got, || of).map_err(|exceeded| status(&exceeded.into()))
}
