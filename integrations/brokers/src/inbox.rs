//! Stores messages in order. Every event has an id that a repetition gets again, so all steps can be repeated.

use std::collections::BTreeSet;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener::{
    ContextId, Node, RawEvent,
    codes::{self, Code},
    error::{ApiError, StoredId},
    integration::cloudevent,
    stores::EventStore,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::binding::{Defaults, Fit, Message, bytes_json, header_json};

/// The type of the events in which a bridge keeps messages that it cannot store as they are.
pub const REJECTED_TYPE: &str = "bridge.message-rejected.v1";

const APPEND_EVENTS_MAX: usize = 1_000;
/// The size of one part of a rejected message, which may be too large for an event.
const PART_BYTES_MAX: usize = 256 << 10;
const REASON_CHARS_MAX: usize = 500;
/// The errors that one event, or the size of the append, can cause.
const CAUSED_BY_EVENTS: [&Code; 7] = [
    &codes::BAD_EVENT,
    &codes::BODY_TOO_LARGE,
    &codes::INVALID_APPEND,
    &codes::LIMIT,
    &codes::ONLY_STUBS,
    &codes::OTHER_CONTENT,
    &codes::PARTLY_STORED,
];

/// The destination of an inbound bridge.
pub(crate) struct Inbox {
    node: Node,
    context: ContextId,
    pub name: String,
    defaults: Defaults,
    /// What the limits of the cluster have required so far.
    fit: Mutex<Fit>,
}

pub(crate) struct Received {
    pub message: Message,
    /// The position at which to continue after this message, if positions are tracked.
    pub next: u64,
}

/// Whether an append has changed anything, or else why its events were refused.
pub(crate) type Outcome = Result<bool, String>;

impl Inbox {
    pub(crate) fn new(node: &Node, context: ContextId, name: &str, defaults: Defaults) -> Self {
        Self { node: node.clone(), context, name: name.into(), defaults, fit: Mutex::default() }
    }

    /// Checks that the cluster takes appends from this bridge, by recording the time under the name `tracked`.
    pub(crate) async fn prove_access(&self, tracked: &str) -> Result<(), ApiError> {
        match self.record(tracked, jiff::Timestamp::now().as_millisecond().cast_unsigned()).await {
            // A queue needs neither the role `read` nor a tracked source. This checks the token and the context.
            Err(error) if error.is(&codes::FORBIDDEN) || error.is(&codes::LIMIT) => {
                self.append(Vec::new(), None).await.map(drop)
            }
            recorded => recorded,
        }
    }

    /// Stores the messages from one position of a tracked source to another. Returns `false` instead if the recorded
    /// position is before `from`, as after a restore of the cluster.
    pub(crate) async fn advance(&self, tracked: &str, from: u64, all: &[Received], to: u64) -> Result<bool, ApiError> {
        let position = self.position(tracked).await?.unwrap_or(0);
        // Another instance may be ahead.
        let new = &all[all.partition_point(|received| received.next <= position)..];
        if (from..to).contains(&position) && self.store(new, Some(tracked)).await? != Some(to) {
            self.record(tracked, to).await?;
        }
        Ok(position >= from)
    }

    /// Stores messages, with their positions under the name `tracked`. Returns the last position that was recorded: a
    /// duplicate records none.
    pub(crate) async fn store(&self, all: &[Received], tracked: Option<&str>) -> Result<Option<u64>, ApiError> {
        let mut recorded = None;
        let mut batches: Vec<_> = all.chunks(APPEND_EVENTS_MAX).rev().collect();
        while let Some(batch) = batches.pop() {
            let last = batch.last().expect("a batch is never empty");
            let tracking = tracked.map(|name| (name, last.next));
            let outcome = match batch {
                [only] => self.store_one(&only.message, tracking).await?,
                _ => self.store_batch(batch, tracking).await?,
            };
            match (outcome, batch.split_at(batch.len() / 2)) {
                (Ok(is_new), _) => recorded = is_new.then_some(last.next).or(recorded),
                (Err(reason), ([], _)) => self.keep(&last.message, &reason).await?,
                (Err(_), (first, second)) => batches.extend([second, first]),
            }
        }
        Ok(recorded)
    }

    /// Stores messages in one append, without those that are stored already, as after a redelivery.
    async fn store_batch(&self, batch: &[Received], tracking: Option<(&str, u64)>) -> Result<Outcome, ApiError> {
        let fit = *self.fit.lock();
        let events = || batch.iter().map(|it| it.message.event(&self.defaults, fit)).collect::<Result<Vec<_>, _>>();
        let refused = match events() {
            Err(reason) => return Ok(Err(reason)),
            Ok(events) => match self.append(events, tracking).await {
                Err(error) if error.is(&codes::PARTLY_STORED) => error,
                appended => return outcome_of(appended),
            },
        };
        // An id alone may be that of another event.
        let name = |it: &StoredId| Some((it.source.clone()?, it.given.clone().unwrap_or_else(|| it.id.to_string())));
        let stored: BTreeSet<_> = refused.conflict.iter().flat_map(|it| &it.stored).filter_map(name).collect();
        // They are made again, so that the usual batch is not copied.
        let Ok(mut new) = events() else { return outcome_of(Err(refused)) };
        new.retain(|event| event.given_id.clone().is_none_or(|id| !stored.contains(&(event.source.clone(), id))));
        match new.len() {
            0 => Ok(Ok(false)),
            count if count == batch.len() => outcome_of(Err(refused)),
            _ => outcome_of(self.append(new, tracking).await),
        }
    }

    /// Stores one message, and changes its event no more than the limits of the cluster require.
    pub(crate) async fn store_one(
        &self,
        message: &Message,
        tracking: Option<(&str, u64)>,
    ) -> Result<Outcome, ApiError> {
        let (known, mut tried, mut outcome) = (*self.fit.lock(), Vec::new(), Ok(false));
        for (key, extensions) in [(false, false), (false, true), (true, false), (true, true)] {
            let fit = Fit {
                shortens_key: known.shortens_key || key,
                splits_extensions: known.splits_extensions || extensions,
            };
            let event = message.event(&self.defaults, fit);
            if tried.contains(&event) {
                continue;
            }
            tried.push(event.clone());
            outcome = match event {
                Ok(event) => outcome_of(self.append(vec![event], tracking).await)?,
                Err(reason) => Err(reason),
            };
            if outcome.is_ok() {
                *self.fit.lock() = fit;
                break;
            }
        }
        Ok(outcome)
    }

    pub(crate) async fn position(&self, tracked: &str) -> Result<Option<u64>, ApiError> {
        EventStore::tracked(&self.node, self.context, tracked.into()).await
    }

    pub(crate) async fn record(&self, tracked: &str, position: u64) -> Result<(), ApiError> {
        self.append(Vec::new(), Some((tracked, position))).await.map(drop)
    }

    /// Appends, and returns whether that changed anything.
    async fn append(&self, events: Vec<RawEvent>, tracking: Option<(&str, u64)>) -> Result<bool, ApiError> {
        let is_single = events.len() == 1;
        let mut append = self.node.append_raw(events).in_context(self.context);
        if let Some((name, position)) = tracking {
            append = append.tracking(name, position);
        }
        match append.await {
            Ok(appended) => Ok(!appended.repeated),
            // Another instance of this bridge is ahead.
            Err(error) if error.is(&codes::TRACKED) => Ok(false),
            // To keep it as a rejected message would bring the erased payload back.
            Err(error) if error.is(&codes::ONLY_STUBS) && is_single => {
                tracing::warn!(%error, "a message is dropped, because its event was erased");
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Keeps a message that cannot be stored as the data of other events.
    async fn keep(&self, message: &Message, reason: &str) -> Result<(), ApiError> {
        let reason: String = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
        let (whole, stream) = (to_json(message), rejected_stream(&self.name));
        let text = whole.to_string();
        let (id, parts) = (Uuid::new_v5(&cloudevent::NAMESPACE, text.as_bytes()), text.len().div_ceil(PART_BYTES_MAX));
        for (number, part) in (1..).zip(text.as_bytes().chunks(PART_BYTES_MAX)) {
            let (field, data) =
                if parts == 1 { ("data", whole.clone()) } else { ("data_base64", BASE64_STANDARD.encode(part).into()) };
            let event = json!({
                "id": format!("{id}/{number}"), "source": format!("/bridge/{}", self.name), "type": REJECTED_TYPE,
                "subject": stream, "reason": reason, "parts": parts, field: data,
                "defaultsource": self.defaults.source, "defaulttype": self.defaults.kind,
            });
            let event = cloudevent::from_json(&event.to_string())
                .map_err(|error| ApiError::new(&codes::BAD_EVENT, error.to_string()))?;
            // If the content differs, the message was kept before with another reason.
            if let Err(error) = self.append(vec![event], None).await
                && !error.is(&codes::OTHER_CONTENT)
            {
                return Err(error.doing("failed to keep a rejected message, which stays in the broker"));
            }
        }
        tracing::warn!(id = message.id, reason, stream, "a message was rejected, and is kept in a stream");
        Ok(())
    }
}

/// Separates the refusals that events cause from other errors.
fn outcome_of(appended: Result<bool, ApiError>) -> Result<Outcome, ApiError> {
    match appended {
        Err(error) if CAUSED_BY_EVENTS.iter().any(|code| error.is(code)) => Ok(Err(error.message)),
        appended => appended.map(Ok),
    }
}

/// Returns the stream with the rejected messages of a bridge.
pub(crate) fn rejected_stream(bridge: &str) -> String {
    format!("{bridge}-rejected")
}

/// Returns a whole message as JSON.
pub(crate) fn to_json(message: &Message) -> Value {
    let Message { id, kind, time, key, content_type, headers, body, flaw } = message;
    let headers: Vec<_> = headers.iter().map(header_json).collect();
    let mut json = json!({
        "id": id, "type": kind, "time": time.map(|time| time.to_string()), "key": bytes_json(key.as_deref()),
        "content_type": content_type, "headers": headers, "body": bytes_json(body.as_deref()),
    });
    if let Some((_, original)) = flaw {
        json["original"] = json!({"base64": BASE64_STANDARD.encode(original)});
    }
    json
}

#[cfg(test)]
mod tests {
    use evener::{Criteria, engine::ask};

    use super::*;

    fn received(next: u64) -> Received {
        let (id, body) = (format!("m{next}"), Some(next.to_string().into_bytes()));
        Received { message: Message { id, kind: "sent".into(), body, ..Message::default() }, next }
    }

    #[tokio::test]
    async fn messages_among_redelivered_ones_are_stored_in_one_append() {
        let node = Node::ephemeral().start().await.unwrap();
        let inbox = Inbox::new(&node, ContextId::DEFAULT, "in", Defaults { source: "/queue".into(), kind: None });
        let (even, all) = ((1..=50).map(|nth| 2 * nth), 1..=100);
        inbox.store(&even.clone().map(received).collect::<Vec<_>>(), None).await.unwrap();
        let applied = async || node.get(ask::Status).await.unwrap().applied;
        let (before, batch) = (applied().await, all.clone().map(received).collect::<Vec<_>>());
        assert_eq!(inbox.store(&batch, Some("queue")).await.unwrap(), Some(100));
        assert!(applied().await < before + 10, "the 50 new messages do not have an entry each");
        assert_eq!(inbox.position("queue").await.unwrap(), Some(100));

        assert_eq!(inbox.store(&batch, None).await.unwrap(), None);
        let stored = node.read(Criteria::ANY).await.unwrap().events;
        let ids: Vec<_> = stored.iter().map(|stored| stored.event.given_id.clone().unwrap()).collect();
        assert_eq!(ids, even.chain(all.step_by(2)).map(|nth| format!("m{nth}")).collect::<Vec<_>>());
    }
}
