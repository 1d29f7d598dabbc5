//! The appends of the application: new events, repetitions, and other events under the ids of erased ones.

use evener_cluster::{Cluster, ErrorReason};
use evener_core::{
    erasure::snapshot_tag,
    events::{
        DataKind, Event,
        append::{Refusal, Request},
        context,
    },
};

use super::{Erasures, PEOPLE, SNAPSHOTS, TENANT, VISITS};
use crate::{
    oracle::erased::{Expected, canary},
    sim_rng::SimRng,
};

/// The answer to an append, with the position of its first event.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Stored(u64),
    OnlyStub(u64),
    OtherContent(u64),
}

/// Returns a new event with its canary.
pub(super) fn personal(rng: &mut SimRng, stream: String, tag: String) -> Event {
    let id = rng.uuid();
    let json = format!("\"{}\"", canary(id));
    Event {
        id,
        kind: "personal".into(),
        stream: Some(stream),
        tags: vec![tag],
        extensions: vec![("secret".into(), json.clone())],
        data_kind: DataKind::Json,
        data: (json + &" ".repeat(rng.pick(&[0, 0, 10, 500]))).into(),
        ..Event::default()
    }
}

impl Erasures {
    /// Appends a new event, or an earlier one again.
    pub(super) async fn append(&self, rng: &mut SimRng) {
        let name = rng.pick(&[PEOPLE, PEOPLE, PEOPLE, VISITS, TENANT, SNAPSHOTS]);
        let count = self.logs.lock().entry(name).or_default().len() as u64;
        if count > 0 && rng.once_in(6) {
            let nth = rng.between(0, count - 1);
            return self.append_again(rng, name, nth).await;
        }
        let tag =
            if name == SNAPSHOTS { snapshot_tag(context::of(PEOPLE)) } else { format!("t={}", rng.between(0, 5)) };
        let stream = format!("s{}", rng.between(0, 7));
        let new = personal(rng, stream, tag);
        let has_stream = self.logs.lock().entry(PEOPLE).or_default().iter().any(|it| it.event.stream == new.stream);
        if name != SNAPSHOTS || has_stream {
            self.append_new(rng, name, vec![new]).await;
        }
    }

    /// Appends events that the context does not have, and returns the position of the first.
    pub(super) async fn append_new(&self, rng: &mut SimRng, name: &'static str, events: Vec<Event>) -> u64 {
        let position = self.start(name) + self.logs.lock().entry(name).or_default().len() as u64;
        let expected = events.iter().map(|event| Expected { event: event.clone(), is_erased: false });
        self.logs.lock().entry(name).or_default().extend(expected);
        let answer = self.send_append(rng, name, events).await;
        // A visit may expire before a retry gets its answer.
        let has_expired = name == VISITS && answer == Answer::OnlyStub(position);
        assert!(answer == Answer::Stored(position) || has_expired, "{answer:?} for position {position} of {name}");
        position
    }

    async fn append_again(&self, rng: &mut SimRng, name: &'static str, nth: u64) {
        let Expected { event, is_erased } = self.logs.lock()[name][nth as usize].clone();
        let (position, is_other) = (self.start(name) + nth, rng.once_in(3));
        let event = if is_other { Event { kind: "other".into(), ..event } } else { event };
        let answer = self.send_append(rng, name, vec![event]).await;
        let is_right = match answer {
            Answer::OtherContent(at) => at == position && is_other,
            Answer::OnlyStub(at) => at == position && !is_other && (is_erased || name == VISITS),
            // A superseded snapshot can be read until its chunk is rewritten.
            Answer::Stored(at) => at == position && !is_other && (!is_erased || name == SNAPSHOTS),
        };
        assert!(is_right, "{answer:?} for position {position} of {name}; erased: {is_erased}, other: {is_other}");
    }

    /// Returns the position of a context's first event.
    fn start(&self, name: &str) -> u64 {
        if name == TENANT { self.deleted.lock().len() as u64 } else { 0 }
    }

    async fn send_append(&self, rng: &mut SimRng, name: &str, events: Vec<Event>) -> Answer {
        let request = &Request { context: context::of(name), request: rng.uuid(), events, ..Request::default() };
        let append = move |node: Cluster| async move {
            node.barrier().await?;
            let answer = node.append(request).await.map(|appended| Answer::Stored(appended.first.0));
            answer.or_else(|error| match (error.refusal.as_deref(), error.reason) {
                (Some(Refusal::Duplicate { stored, .. }), Some(ErrorReason::OnlyStubs)) => {
                    Ok(Answer::OnlyStub(stored[0].1.0))
                }
                (Some(Refusal::Duplicate { other, .. }), _) => Ok(Answer::OtherContent(other[0].1.0)),
                _ => Err(error),
            })
        };
        self.ask(rng, append).await
    }
}
