//! Stores messages in order. Every event has an id that a repetition gets again, so all steps can be repeated.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evener::{
    ContextId, Node, RawEvent,
    codes::{self, Code},
    error::ApiError,
    integration::cloudevent,
    stores::EventStore,
};
use serde_json::json;
use uuid::Uuid;

use crate::binding::Message;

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
    pub node: Node,
    pub context: ContextId,
    pub name: String,
    /// The source and the type of plain messages.
    pub source: String,
    pub kind: Option<String>,
}

pub(crate) struct Received {
    pub message: Message,
    /// The position at which to continue after this message, if positions are tracked.
    pub next: u64,
}

impl Inbox {
    /// Stores messages, with their positions under the name `tracked`. Returns the last position that was recorded: a
    /// duplicate records none.
    pub(crate) async fn store(&self, all: &[Received], tracked: Option<&str>) -> Result<Option<u64>, ApiError> {
        let mut recorded = None;
        let mut batches: Vec<_> = all.chunks(APPEND_EVENTS_MAX).rev().collect();
        while let Some(batch) = batches.pop() {
            let last = batch.last().expect("a batch is never empty");
            let tracking = tracked.map(|name| (name, last.next));
            let events = batch.iter().map(|received| received.message.event(&self.source, self.kind.as_deref()));
            let events: Result<_, String> = events.collect();
            let reason = match events {
                Ok(events) => match self.append(events, tracking).await {
                    Ok(is_new) => {
                        recorded = is_new.then_some(last.next).or(recorded);
                        continue;
                    }
                    Err(error) if CAUSED_BY_EVENTS.iter().any(|code| error.is(code)) => error.message,
                    Err(error) => return Err(error),
                },
                Err(reason) => reason,
            };
            match batch.split_at(batch.len() / 2) {
                ([], _) => self.keep(&last.message, &reason).await?,
                (first, second) => batches.extend([second, first]),
            }
        }
        Ok(recorded)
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
        let mut append = self.node.append_raw(events).context(self.context);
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
        let (whole, stream) = (message.to_json(), format!("{}-rejected", self.name));
        let text = whole.to_string();
        let (id, parts) = (Uuid::new_v5(&cloudevent::NAMESPACE, text.as_bytes()), text.len().div_ceil(PART_BYTES_MAX));
        for (number, part) in (1..).zip(text.as_bytes().chunks(PART_BYTES_MAX)) {
            let (field, data) =
                if parts == 1 { ("data", whole.clone()) } else { ("data_base64", BASE64_STANDARD.encode(part).into()) };
            let event = json!({
                "id": format!("{id}/{number}"), "source": format!("/bridge/{}", self.name), "type": REJECTED_TYPE,
                "subject": stream, "reason": reason, "parts": parts, field: data,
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
