//! Appends groups of events within a transaction.
//!
//! ```text
//!   compare    the conditions, with everything before a head          others append meanwhile
//!   lock       the record of the context, which has the present head
//!   evaluate   each append of the group, after the earlier ones
//!   store      all events at the present head, and notify
//! ```
//!
//! So conditions that read far back do not delay other appends: with the lock, they are only compared with the events
//! since then. The rules are those of the log: [`check_with_stubs`] with the events of the database, and
//! [`evaluate_with_digests`] with those of the group.

use std::{collections::BTreeMap, ops::ControlFlow};

use evener_api::internal::former_types;
use evener_core::{
    common::{ContextId, Revision},
    events::{
        DataKind, Event, EventContent,
        append::{Append, Appended, Checked, Refusal, Request, check_with_stubs, evaluate_with_digests},
        tail::Tail,
    },
};
use serde_json::value::RawValue;

use super::{
    events::{Events, NewEvents},
    facts::{Candidate, Compared, Facts, LIMITS},
};
use crate::{cloudevent, codes, error::ApiError, stores::lookup::refused};

/// The positions of an append's events, or why it was refused.
pub(super) type Answer = Result<Appended, ApiError>;

/// Returns the request as the database can store it.
pub fn checked(request: Request) -> Result<Request, ApiError> {
    let mut request = cloudevent::prepared(request)?;
    // Only timers need them.
    former_types::take(&mut request.events);
    for (nth, event) in request.events.iter().enumerate() {
        check_payload(event).map_err(|why| ApiError::new(&codes::BAD_EVENT, format!("event {nth}: {why}")))?;
    }
    Ok(request)
}

/// Checks the syntax of a JSON payload. An error of the database would end the whole transaction.
pub(super) fn check_payload(event: &Event) -> Result<(), String> {
    let is_json = |json: &[u8]| serde_json::from_slice::<&RawValue>(json).map(drop);
    if event.data_kind == DataKind::Json {
        is_json(&event.data).map_err(|error| format!("its payload is not valid JSON: {error}"))?;
    }
    Ok(())
}

/// Appends a [`checked`] request within a transaction of the program, which can continue after the inner error.
pub async fn append_within(events: &mut dyn Events, request: Request) -> Result<Result<Appended, ApiError>, ApiError> {
    let compared = match compare(events, &request).await? {
        ControlFlow::Continue(compared) => Some(compared),
        ControlFlow::Break(answer) => return Ok(answer.map_err(|refusal| refused(refusal, &request.events))),
    };
    let (context, group) = (request.context, [Candidate { request, compared }]);
    let answer = append_all(events, context, &group).await?.pop().expect("each append has an answer");
    Ok(answer.map_err(|refusal| refused(refusal, &group[0].request.events)))
}

/// Compares an append with everything that is stored, without a lock. Returns its answer if that is known already.
pub(super) async fn compare(
    events: &mut dyn Events,
    request: &Request,
) -> Result<ControlFlow<Answer, Compared>, ApiError> {
    let facts = Facts::read(events, request).await?;
    Ok(match check_with_stubs(&facts, &LIMITS, request) {
        Ok(Checked::Passed(_)) => ControlFlow::Continue(facts.compared()),
        Ok(Checked::Answered(appended)) => ControlFlow::Break(Ok(appended)),
        Ok(Checked::Refused(refusal)) => ControlFlow::Break(Err(refusal.into())),
        Err(stubs) => ControlFlow::Break(Err(stubs.into())),
    })
}

/// Appends a group, in order, and returns the answer of each append. No other append to the context commits until the
/// transaction ends.
pub(super) async fn append_all(
    events: &mut dyn Events,
    context: ContextId,
    candidates: &[Candidate],
) -> Result<Vec<Answer>, ApiError> {
    let facts = Facts::lock(events, context, candidates).await?;
    let mut group = Group::after(facts);
    let answers = candidates.iter().map(|candidate| group.add(&candidate.request)).collect();
    if !(group.new.events.is_empty() && group.new.sources.is_empty()) {
        events.insert(context, &group.new).await?;
    }
    Ok(answers)
}

/// The events that a transaction adds.
struct Group<'r> {
    facts: Facts,
    /// The same events, as conditions need them.
    tail: Tail,
    new: NewEvents<'r>,
    /// The number of events of each stream.
    streams: BTreeMap<&'r str, u64>,
}

impl<'r> Group<'r> {
    fn after(facts: Facts) -> Self {
        Self { tail: Tail::of(facts.found.head, []), facts, new: NewEvents::default(), streams: BTreeMap::new() }
    }

    /// Adds the events of an append, unless it is refused or stored already.
    fn add(&mut self, request: &'r Request) -> Answer {
        let stamp = match check_with_stubs(&self.facts, &LIMITS, request)? {
            Checked::Passed(stamp) => stamp,
            Checked::Answered(appended) => return Ok(appended),
            Checked::Refused(refusal) => return Err(refusal.into()),
        };
        if let Some(appended) = evaluate_with_digests(&self.tail, &Append::new(request.clone(), stamp))? {
            return Ok(appended);
        }
        if let Some(tracking) = &request.tracking {
            let recorded = self.facts.sources.record(tracking, &LIMITS);
            recorded.map_err(|error| Refusal::untracked(tracking, error))?;
            self.new.sources.insert(&tracking.source, tracking.position);
        }
        let first = self.tail.head();
        for event in &request.events {
            let revision = event.stream.as_deref().map(|stream| {
                let events = self.streams.entry(stream).or_insert_with(|| self.facts.events_of(stream));
                *events += 1;
                Revision(*events - 1)
            });
            self.facts.add(self.tail.head(), event);
            self.tail.push(event, event.digest(), u32::MAX, u32::MAX);
            self.new.events.push((event, revision));
        }
        Ok(Appended { first, next: self.tail.head(), repeated: false })
    }
}
