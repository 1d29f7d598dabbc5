//! Bodies of requests and answers, and the budgets that they share. The length of a request is checked before anything
//! is read, the body must arrive without long pauses, and received bytes count against the budget. An answer counts
//! until the client has read it.

use std::{future::Future, sync::Arc, time::Duration};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, header::CONTENT_LENGTH},
    response::Response,
};
use bytes::Bytes;
use evener_api::internal::Verb;
use evener_cluster::tenant::{Pool, PoolPermit};
use evener_core::common::{Limits, fairness::Tenant};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout, timeout_at},
};

use super::answer::failed;
use crate::{codes, error::ApiError, process::open_files::connections_max, wire::APPEND_BYTES_MAX};

/// Maximum body of a batch of appends.
pub(super) const BATCH_BYTES_MAX: usize = 16 << 20;
/// Maximum body of any other request.
pub(super) const OTHER_BYTES_MAX: usize = 256 << 10;
/// Maximum size of all request bodies in memory.
pub(super) const HELD_BYTES_MAX: usize = 256 << 20;
/// Maximum size of all answers that clients have not read yet. This suffices for a page of each stream, unless the
/// events are large.
pub(super) const ANSWERS_BYTES_MAX: usize = 256 << 20;
/// Answers up to this size are not counted: a connection uses about as much memory anyway.
pub(super) const ANSWER_BYTES_FREE: usize = 64 << 10;
/// The longest time that an answer waits for space in the budget.
pub(super) const ROOM_WAIT: Duration = Duration::from_secs(10);
/// Maximum number of open streams (reads, workers, pages).
pub(super) const STREAMS_MAX: usize = 1_024;
/// Maximum number of tails on the ports of other protocols, whose clients may open one for each segment.
const PROTOCOL_TAILS_MAX: usize = 16_384;
/// Maximum number of open streams of appends, and of short reads: one of each for each connection.
const APPEND_STREAMS_MAX: usize = 2_048;
/// The longest pause within a body: a few retransmissions of a bad network.
pub(super) const BODY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The minimum average rate of a body after its first pause, which is that of a bad mobile network. So the largest
/// allowed body arrives within five minutes, even if it is sent byte by byte.
pub(super) const BODY_BYTES_PER_SECOND_MIN: usize = 64 << 10;

const UNIT: usize = 1_024;

/// The memory budget of all requests and answers.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    bytes: Arc<Semaphore>,
    answers: Arc<Semaphore>,
    /// One pool for each kind of stream.
    streams: [Pool; 5],
    /// Maximum number of tails: half of the connections, because a client may open one for each, and at least as many
    /// as other streams.
    tails_max: usize,
}

/// The kinds of streams. Each has its own limit, so that none can use up the permits of another.
#[derive(Clone, Copy, Debug)]
pub(super) enum StreamKind {
    Other,
    Appends,
    Loads,
    Tail,
    /// A tail on the port of another protocol.
    ProtocolTail,
}

/// A body and its share of the budget, which is released on drop.
#[derive(Debug)]
pub(super) struct Held {
    /// The body.
    pub bytes: Vec<u8>,
    _share: OwnedSemaphorePermit,
}

impl Default for Budget {
    fn default() -> Self {
        let bytes = Arc::new(Semaphore::new(HELD_BYTES_MAX / UNIT));
        let answers = Arc::new(Semaphore::new(ANSWERS_BYTES_MAX / UNIT));
        Self { bytes, answers, streams: Default::default(), tails_max: STREAMS_MAX.max(connections_max() / 2) }
    }
}

impl Budget {
    /// Reads the body of a request for `verb`. The error of one that is too large names the current limits.
    pub(super) async fn read(
        &self,
        verb: Verb,
        headers: &HeaderMap,
        body: Body,
        limits: impl Fn() -> Limits,
    ) -> Result<Held, ApiError> {
        let max = match verb {
            Verb::Append | Verb::SaveSnapshot | Verb::ChangeTimers => APPEND_BYTES_MAX,
            Verb::AppendMany => BATCH_BYTES_MAX,
            _ => OTHER_BYTES_MAX,
        };
        let announced = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        if announced.is_some_and(|length| length > max) {
            return Err(too_large(verb, max, limits()));
        }
        let mut body = Limited::new(body, max);
        let mut held = Held { bytes: Vec::new(), _share: self.share(0)? };
        let begun = Instant::now();
        while let Some(frame) = in_time(begun, held.bytes.len(), body.frame()).await? {
            let frame = frame.map_err(|error| match error.is::<LengthLimitError>() {
                true => too_large(verb, max, limits()),
                false => ApiError::new(&codes::BAD_BODY, format!("the body ended early: {error}")),
            })?;
            let Ok(chunk) = frame.into_data() else { continue };
            let grown = held.bytes.len() + chunk.len();
            held._share.merge(self.share(grown.div_ceil(UNIT) - held.bytes.len().div_ceil(UNIT))?);
            held.bytes.extend_from_slice(&chunk);
        }
        Ok(held)
    }

    /// Reserves budget for a received part of a request.
    pub(super) fn share_of(&self, bytes: usize) -> Result<OwnedSemaphorePermit, ApiError> {
        self.share(bytes.div_ceil(UNIT))
    }

    /// Reserves budget for received bytes: a body that is only announced uses none.
    fn share(&self, units: usize) -> Result<OwnedSemaphorePermit, ApiError> {
        let units = u32::try_from(units).expect("a body is at most 16 MiB");
        let share = Arc::clone(&self.bytes).try_acquire_many_owned(units);
        share.map_err(|_| overloaded(format!("the bodies of all requests already use {HELD_BYTES_MAX} bytes")))
    }

    /// Returns an answer that counts until its last part is dropped; `None` if the budget has no space for it.
    pub(super) fn answer(&self, bytes: impl AsRef<[u8]> + Send + 'static) -> Option<Bytes> {
        Some(self.answer_share(bytes.as_ref().len())?.with(bytes))
    }

    /// Reserves budget for an answer of this size; `None` if the budget has no space for it.
    pub(super) fn answer_share(&self, bytes: usize) -> Option<Share> {
        Arc::clone(&self.answers).try_acquire_many_owned(units(bytes)).ok().map(|_permit| Share { _permit })
    }

    /// Waits until the budget has space for an answer of this size, without reserving it.
    pub(super) async fn room(&self, bytes: usize) -> Result<(), ApiError> {
        let room = timeout(ROOM_WAIT, self.answers.acquire_many(units(bytes))).await;
        room.map(drop).map_err(|_| no_room())
    }

    /// Counts the body of a complete answer against the budget.
    pub(super) async fn counted(&self, response: Response) -> Response {
        let size = response.body().size_hint().exact().and_then(|size| usize::try_from(size).ok());
        let Some(size) = size.filter(|size| *size > ANSWER_BYTES_FREE) else { return response };
        let (parts, body) = response.into_parts();
        let Ok(bytes) = axum::body::to_bytes(body, size).await else {
            return failed(&ApiError::new(&codes::BUG, "the body of a complete answer could not be read"));
        };
        match self.answer(bytes) {
            Some(bytes) => Response::from_parts(parts, Body::from(bytes)),
            None => failed(&no_room()),
        }
    }

    /// Takes a permit for a stream of a tenant.
    pub(super) fn stream(&self, tenant: Tenant, kind: StreamKind) -> Result<PoolPermit, ApiError> {
        let (max, streams) = match kind {
            StreamKind::Other => (STREAMS_MAX, "streams"),
            StreamKind::Appends => (APPEND_STREAMS_MAX, "streams of appends"),
            StreamKind::Loads => (APPEND_STREAMS_MAX, "streams of reads"),
            StreamKind::Tail => (self.tails_max, "tails"),
            StreamKind::ProtocolTail => (PROTOCOL_TAILS_MAX, "event streams"),
        };
        let permit = self.streams[kind as usize].admit(tenant, 1, max);
        permit.ok_or_else(|| overloaded(format!("{max} {streams} are already open")))
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX)
}

/// The share of an answer in the budget, until it is dropped.
#[derive(Debug)]
pub(super) struct Share {
    _permit: OwnedSemaphorePermit,
}

impl Share {
    /// Returns these bytes, which keep the share until the last part of them is dropped.
    pub(super) fn with(self, bytes: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(Waiting { bytes, _share: self })
    }
}

/// An answer and its share of the budget.
struct Waiting<B> {
    bytes: B,
    _share: Share,
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for Waiting<B> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}

/// Waits for the next part of a body of which `bytes` have arrived. Fails if it does not arrive in time.
pub(super) async fn in_time<T>(begun: Instant, bytes: usize, next: impl Future<Output = T>) -> Result<T, ApiError> {
    let pause = Instant::now() + BODY_PAUSE_MAX;
    let pace = begun + BODY_PAUSE_MAX + Duration::from_millis((bytes * 1_000 / BODY_BYTES_PER_SECOND_MIN) as u64);
    timeout_at(pause.min(pace), next).await.map_err(|_| {
        let seconds = begun.elapsed().as_secs();
        let message = format!("{bytes} bytes of the body arrived in {seconds} s, then the rest was too slow");
        ApiError::new(&codes::BODY_TOO_SLOW, message)
    })
}

fn too_large(verb: Verb, max: usize, limits: Limits) -> ApiError {
    let row = verb.entry();
    let mut message = format!("the body of {} {} may have at most {max} bytes", row.method, row.path);
    if matches!(verb, Verb::Append | Verb::AppendMany) {
        let Limits { event_bytes_max, append_bytes_max, .. } = limits;
        message += &format!(
            "; one event may have at most {event_bytes_max} (event_bytes_max), and all events of an append together \
             at most {append_bytes_max} (append_bytes_max)"
        );
    }
    ApiError::new(&codes::BODY_TOO_LARGE, message)
}

/// Returns the error for an answer that does not fit the budget.
fn no_room() -> ApiError {
    overloaded(format!("answers that clients have not read already use {ANSWERS_BYTES_MAX} bytes"))
}

/// Returns the error for a limit that is reached.
pub(super) fn overloaded(message: String) -> ApiError {
    ApiError::new(&codes::OVERLOADED, message).retry_after(Duration::from_millis(200))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;

    #[tokio::test]
    async fn the_error_of_a_too_large_body_names_the_current_limits() {
        let headers = HeaderMap::from_iter([(CONTENT_LENGTH, (APPEND_BYTES_MAX + 1).into())]);
        let limits = || Limits { event_bytes_max: 4_321, append_bytes_max: 8_765, ..Limits::DEFAULT };
        let error = Budget::default().read(Verb::Append, &headers, Body::empty(), limits).await.unwrap_err();
        assert!(error.message.contains("at most 4321 (event_bytes_max)"), "{error}");
        assert!(error.message.contains("8765 (append_bytes_max)"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn p10_answers_count_until_their_last_part_is_read() {
        let budget = Budget::default();
        let big = vec![b' '; ANSWERS_BYTES_MAX - 10 * UNIT];
        let mut first = budget.answer(big).expect("nothing waits yet");
        assert!(budget.answer(vec![0; 11 * UNIT]).is_none());
        let part = first.split_to(7);
        drop(first);
        assert_eq!(budget.answers.available_permits(), 10, "a part holds the whole");
        let full = budget.room(11 * UNIT).await.unwrap_err();
        assert!(full.code == "EV0402" && full.message.contains(&ANSWERS_BYTES_MAX.to_string()), "{full}");
        let response = budget.counted(Response::new(Body::from(vec![0; ANSWER_BYTES_FREE + 1]))).await;
        assert_eq!(response.status(), 503);
        let response = budget.counted(Response::new(Body::from(vec![0; ANSWER_BYTES_FREE]))).await;
        assert_eq!(response.status(), 200, "a small answer is not counted");
        drop(part);
        budget.room(11 * UNIT).await.unwrap();
        let response = budget.counted(Response::new(Body::from(vec![0; 11 * UNIT]))).await;
        assert_eq!(response.status(), 200);
        let all = ANSWERS_BYTES_MAX / UNIT;
        drop(budget.answer(vec![0; 100 * UNIT]));
        assert_eq!(budget.answers.available_permits(), all);
    }

    #[tokio::test]
    async fn p10_a_body_that_is_only_announced_holds_nothing() {
        let budget = Budget::default();
        let all = budget.bytes.available_permits();
        let headers = HeaderMap::from_iter([(CONTENT_LENGTH, BATCH_BYTES_MAX.into())]);
        let begun = bytes::Bytes::from_static(&[b' '; 3 * UNIT]);
        let chunks = futures::stream::iter([Ok::<_, std::io::Error>(begun)]).chain(futures::stream::pending());
        let mut reading =
            Box::pin(budget.read(Verb::AppendMany, &headers, Body::from_stream(chunks), || Limits::DEFAULT));
        assert!(futures::poll!(&mut reading).is_pending());
        assert_eq!(all - budget.bytes.available_permits(), 3);
        drop(reading);
        assert_eq!(budget.bytes.available_permits(), all);
    }
}
