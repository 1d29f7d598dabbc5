//! Handlers that are web services: each event is posted to a URL as a CloudEvent in structured mode, and the status of
//! the response is the verdict.
//!
//! ```text
//! POST /hook HTTP/1.1
//! content-type: application/cloudevents+json
//! webhook-id: 0b3f…            the same for each attempt at an event; another one after a reset or an edit
//! webhook-timestamp: 1767225600
//! webhook-signature: v1,…      for each of the node's `webhook_secrets`
//! evener-processor: mail
//! evener-segment: 3            segment, mask and epoch are the fence to pass to a database
//! evener-mask: 15
//! evener-epoch: 8
//! evener-lent: false
//! evener-attempt: 1
//! evener-replaying: false
//! evener-deadline-ms: 30000    the time after which the connection is closed, and the attempt has failed
//! evener-context: {…}          that of the reset, if the event is replayed and a context was given
//! traceparent: 00-…            with `tracestate`, if the attempt is traced
//!
//! {"specversion":"1.0","id":…,"position":12,…,"data":…}
//! ```
//!
//! A receiver that takes batches gets a JSON array of events instead, as `application/cloudevents-batch+json`, and its
//! response is the verdict on all of them: a batch that fails is halved until the event that fails is alone. Each half
//! has another `webhook-id`, so the receiver recognizes repeated events by their `source` and `id`.
//!
//! The id, the timestamp and the signature are those of the [Standard Webhooks](https://www.standardwebhooks.com)
//! specification, so that its libraries verify them. The signature covers the whole event, which is why attributes are
//! not sent as headers.
//!
//! How a response becomes a verdict: [`answer`], and [`evener_core::processor::blame`] if its status can mean either. A
//! failure of the endpoint is not the event's fault: the segment waits ([`Verdict::Unable`]).
//!
//! Redirects are not followed and proxies are not used, so that requests go to the
//! hosts that the node's operator allows, and no others.

mod answer;
mod request;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{body::Bytes, http::Request};
use evener_api::internal::Timing;
use evener_core::{
    common::{ClusterId, Position, ProcessorId, SegmentId},
    delivery::grouping::Grouping,
    processor::{
        CONCURRENCY_MAX,
        blame::{Refusal, Sign},
        capacity::Capacity,
    },
};
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::{
    client::legacy::{Client, connect::capture_connection},
    rt::{TokioExecutor, TokioTimer},
};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use self::answer::{Answer, RETRY_AFTER_MIN};
use crate::{
    connector::{Connector, root_cause},
    event::LogEvent,
    handler::{Delivery, Runner, Verdict},
    model::webhook_target::Target,
    settings::Secret,
};

/// Concurrent requests of one processor on one node, of all segments together; further deliveries wait.
const REQUESTS_MAX: usize = CONCURRENCY_MAX as usize;
/// Timeout of a connection. A receiver that does not accept it cannot be reached.
const CONNECT_WAIT: Duration = Duration::from_secs(5);
/// An idle connection is closed after this time: receivers usually close theirs later.
const IDLE_WAIT: Duration = Duration::from_secs(10);
/// Bytes of a response that are read: a verdict needs a few hundred.
const ANSWER_BYTES_MAX: usize = 65_536;
/// The statuses of a proxy that has stopped waiting for a receiver, which may still handle the event.
const UNANSWERED_BEHIND_PROXY: [u16; 4] = [502, 504, 520, 524];
/// How much earlier than asked a segment may wake: its times are whole milliseconds.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// A node's settings of webhooks.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The hosts that requests may be sent to.
    pub hosts: Vec<String>,
    /// The keys that sign requests; without any, they are not signed.
    pub secrets: Vec<Secret>,
    /// The deadline of a response, unless the processor has its own.
    pub answer_wait: Duration,
}

/// Reads an event as it was appended, without the edits of its dead letter.
pub(crate) type ReadOriginal = Box<dyn Fn(Position) -> BoxFuture<'static, Result<Arc<LogEvent>, String>> + Send + Sync>;

/// Posts a processor's events. Clones share its connections.
#[derive(Clone)]
pub(crate) struct WebhookRunner(Arc<Shared>);

struct Shared {
    /// The cluster and the processor: ids of messages derive from them.
    origin: (ClusterId, ProcessorId),
    /// Where events are posted, or why they cannot be.
    target: Result<Target, String>,
    /// The most events of a request, if the receiver takes batches.
    batch: Option<usize>,
    /// How many events of a segment are posted at the same time; 1 unless the processor states more.
    concurrency: u32,
    client: Client<Connector, Full<Bytes>>,
    settings: Arc<Settings>,
    free: Semaphore,
    original: ReadOriginal,
    /// Until when each segment was asked to wait, and why. This also holds back its dead letters and concurrent events.
    held: Mutex<BTreeMap<SegmentId, (Instant, String)>>,
}

impl WebhookRunner {
    /// Returns a runner that posts the events of a processor to this URL, up to this many in a request, and this many
    /// of a segment at the same time.
    #[must_use]
    pub(crate) fn new(
        origin: (ClusterId, ProcessorId),
        (url, events_max): (&str, u32),
        concurrency: u32,
        settings: Arc<Settings>,
        original: ReadOriginal,
    ) -> Self {
        let target = Target::new(url, &settings.hosts, |variable| std::env::var(variable).ok());
        let client = client(CONNECT_WAIT.min(settings.answer_wait / 2));
        let batch = (events_max > 1).then_some(events_max as usize);
        let free = Semaphore::new(REQUESTS_MAX);
        let held = Mutex::default();
        Self(Arc::new(Shared { origin, target, batch, concurrency, client, settings, free, original, held }))
    }
}

impl Shared {
    async fn run(&self, deliveries: &[Delivery]) -> Verdict {
        let target = match &self.target {
            Ok(target) => target,
            Err(why) => return Verdict::unable(why.as_str()),
        };
        let Some(first) = deliveries.first() else { return Verdict::Handled };
        let is_edited = match self.is_edited(first).await {
            Ok(is_edited) => is_edited,
            Err(why) => return Verdict::unable(why),
        };
        // It is never closed.
        let _permit = self.free.acquire().await;
        let sent = Instant::now();
        if let Some((until, cause)) = self.held.lock().get(&first.segment).filter(|(until, _)| sent < *until) {
            // No request is made, so this is no further evidence.
            first.timing.set_place(None);
            first.timing.set_sign(first.stored.position, Sign::Overloaded);
            return Verdict::Unable { cause: cause.clone(), after: Some(RETRY_AFTER_MIN.max(*until - sent)) };
        }
        let (is_batch, secrets) = (self.batch.is_some(), &self.settings.secrets);
        let request = request::of(self.origin, target, deliveries, is_batch, is_edited, secrets);
        let answer = self.post(target, request, &first.timing).await;
        let (now, verdict) = (Instant::now(), answer.into_verdict(deliveries));
        if let Verdict::Unable { cause, after: Some(after) } = &verdict {
            self.held.lock().insert(first.segment, (now + after.saturating_sub(TIMER_SLACK), cause.clone()));
        }
        verdict
    }

    async fn is_edited(&self, delivery: &Delivery) -> Result<bool, String> {
        if !delivery.is_set_aside {
            return Ok(false);
        }
        Ok((self.original)(delivery.stored.position).await?.event != delivery.stored.event)
    }

    async fn post(&self, target: &Target, mut request: Request<Full<Bytes>>, timing: &Timing) -> Answer {
        let allowed = timing.allowed.unwrap_or(self.settings.answer_wait);
        request.headers_mut().insert("evener-deadline-ms", (allowed.as_millis() as u64).into());
        let (connection, deadline) = (capture_connection(&mut request), Instant::now() + allowed);
        let (is_sent, why) = match timeout_at(deadline, self.client.request(request)).await {
            Ok(Ok(response)) => {
                let (head, body) = response.into_parts();
                if UNANSWERED_BEHIND_PROXY.contains(&head.status.as_u16()) {
                    timing.abandon();
                }
                // If the body is too long for a verdict or does not arrive, the status decides.
                let body = timeout_at(deadline, Limited::new(body, ANSWER_BYTES_MAX).collect()).await;
                let body = body.ok().and_then(Result::ok).unwrap_or_default().to_bytes();
                return answer::read(target, head.status, &head.headers, &body);
            }
            Ok(Err(error)) if error.is_connect() => (false, format!(": {}", root_cause(&error))),
            Ok(Err(error)) => {
                timing.lose();
                (true, format!(": {}", root_cause(&error)))
            }
            Err(_) => (connection.connection_metadata().is_some(), format!(" within {allowed:?}, its deadline")),
        };
        if is_sent {
            timing.abandon();
            Answer::Failed { refusal: Refusal::Other, cause: format!("{target} did not answer{why}"), after: None }
        } else {
            Answer::Unavailable { cause: format!("{target} cannot be reached{why}"), after: None }
        }
    }
}

impl Runner for WebhookRunner {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let shared = self.0.clone();
        Box::pin(async move { shared.run(&[delivery]).await })
    }

    fn capacity(&self) -> Capacity {
        let capacity = Capacity { concurrency: Some(self.0.concurrency).filter(|it| *it > 1), ..Capacity::default() };
        if self.0.batch.is_some() { capacity.serial() } else { capacity }
    }

    fn grouping(&self) -> Grouping {
        self.0.batch.map_or(Grouping::Single, Grouping::Batch)
    }

    fn run_batch(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        let shared = self.0.clone();
        Box::pin(async move { shared.run(&deliveries).await })
    }
}

fn client(connect_wait: Duration) -> Client<Connector, Full<Bytes>> {
    Client::builder(TokioExecutor::new())
        .pool_idle_timeout(IDLE_WAIT)
        .pool_max_idle_per_host(REQUESTS_MAX)
        .pool_timer(TokioTimer::new())
        .build(Connector::new(None, connect_wait))
}
