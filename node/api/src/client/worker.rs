//! A worker, which handles the events of a processor without being a member of the cluster: the client of the gRPC
//! call `Work`.

mod attempts;
mod identity;
mod run;

use std::{collections::BTreeMap, future::Future, sync::Arc, time::Duration};

use evener_core::{
    backoff::doubled,
    common::{Epoch, Generation, Position, SegmentId},
    coordinator::Hook,
    delivery::grouping::Grouping,
    effects::process::AsOf,
    processor::{Sequencing, replay::ReplayPhase},
};
use futures::{FutureExt, SinkExt, channel::mpsc};
use hyper::{Uri, header::AUTHORIZATION};
use hyper_util::{
    client::legacy,
    rt::{TokioExecutor, TokioTimer},
};
use prost::Message;
use tokio::{
    task::JoinSet,
    time::{Instant, error::Elapsed, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming, body::Body, metadata::MetadataMap};

use self::attempts::{Attempt, Attempts, Unsent};
pub use self::identity::Identity;
use super::{Client, access::Access, address::is_https, handshake, transport::Transport};
use crate::{
    codes,
    connector::Connector,
    error::ApiError,
    handler::{
        CREDITS_MAX, Delivery, EmittedEvents, Handlers, MissingComponent, OpenTransaction, OwnStream, Reset, Runner,
        SegmentCheckpoint, SequenceGuard, TimerSink, Timing, Verdict, cause, sequence_of,
    },
    wire::{
        ANSWER_BYTES_MAX,
        protobuf::{
            checkpoint,
            error::error_of,
            generated::evener::{
                self, Answer, CheckpointSave, NameSequences, Offer, SequenceNames, Stop, WorkRequest, WorkResponse,
                answer::Verdict as TheirVerdict, processing_client::ProcessingClient, work_request::Request,
                work_response::Response,
            },
            timers,
            values::stored,
        },
    },
};

/// The first and the longest delay before a worker connects again. Behind a load balancer, another node answers at
/// once.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(1);
/// The most bytes that an answer takes in a request beside its own.
const REQUEST_BYTES: usize = 16;
/// How often a silent connection is checked, and how long an answer may take.
const PING_EVERY: Duration = Duration::from_secs(10);
/// How long a node may be silent. It sends a heartbeat every five seconds, which passes a proxy, unlike a ping.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// A processor whose events a worker handles.
#[derive(Clone)]
pub struct Work {
    pub processor: Arc<str>,
    pub runner: Arc<dyn Runner>,
    /// See [`functions`](crate::model::sequencing::functions).
    pub functions: BTreeMap<String, String>,
    /// See [`batches`].
    pub batches: BTreeMap<String, u32>,
    /// Whether a handler can emit events.
    pub emits: bool,
    pub identity: Arc<Identity>,
}

impl Work {
    fn offer(&self) -> Offer {
        let capacity = self.runner.capacity();
        Offer {
            processor: self.processor.to_string(),
            credits: CREDITS_MAX,
            checkpoint: self.runner.store().is_some(),
            hooks: self.runner.has_hooks(),
            lacks_before_replay: self.runner.clears_tables() == Some(false),
            concurrency: capacity.concurrency.unwrap_or(0),
            slots: Some(capacity.slots.unwrap_or(0)),
            rate_limit: capacity.rate_limit.unwrap_or(0),
            runs: true,
            functions: self.functions.clone(),
            batches: self.batches.clone(),
            heartbeats: true,
            worker: self.identity.name.clone(),
            instance: self.identity.instance,
            release: self.identity.release.clone(),
            cancels: true,
            declaration: self.identity.declaration(),
            own_streams: self.runner.has_own_streams(),
            own_ranges: true,
            own_records: true,
            shares_transactions: self.runner.grouping() == Grouping::Shared,
            types: self.identity.types.clone(),
            ..Offer::default()
        }
    }
}

/// Returns the most events of a batch for each component that takes batches. The name is empty if the processor has no
/// components.
pub fn batches(runner: &dyn Runner, sequencing: &Sequencing) -> BTreeMap<String, u32> {
    let names = sequencing.components().map(|(id, _)| sequencing.component_name(id).unwrap_or_default());
    let with_size = |name: &str| match runner.component(name).as_deref().unwrap_or(runner).grouping() {
        Grouping::Batch(events) => Some((name.to_owned(), u32::try_from(events).unwrap_or(u32::MAX))),
        _ => None,
    };
    names.filter_map(with_size).collect()
}

/// Handles the events of a processor on one server until `stop` is cancelled and everything is answered. Connects again
/// whenever the connection is lost, or the credentials are replaced. If the token is refused and comes from a file,
/// waits for another one: the caller has checked that it was valid.
///
/// # Errors
/// If the server refuses the worker permanently.
pub async fn handle_events(client: &Client, server: &str, work: Work, stop: CancellationToken) -> Result<(), ApiError> {
    let origin: Uri = server.parse().map_err(|error| ApiError::new(&codes::USAGE, format!("{server}: {error}")))?;
    let (transport, handlers) = (&client.transport, Handlers::current());
    let has_token_file = is_https(server) && transport.access.has_token_file();
    let (mut known, mut delay) = (None, RECONNECT_DELAY / 2);
    while !stop.is_cancelled() {
        let (begun, access) = (Instant::now(), transport.access.current());
        let mut worker = Worker {
            client: processing_client(&access, origin.clone()),
            metadata: metadata(&access, server),
            transport: transport.clone(),
            access_version: access.version,
            work: work.clone(),
            stop: stop.clone(),
            handlers: handlers.clone(),
            no_progress: Arc::default(),
        };
        if let Err(status) = worker.serve().await {
            let error = error_of(&status);
            let needs_token = has_token_file && error.as_ref().is_some_and(|error| error.is(&codes::UNAUTHORIZED));
            if let Some(refused) = error.as_ref().filter(|error| !error.may_repeat() && !needs_token) {
                return Err(refused.clone());
            }
            // Another node has been accepted, so a bad certificate is the fault of this one, and may be replaced.
            let error = error.or_else(|| handshake::error(server, &status));
            if error.as_ref().is_some_and(|error| transport.access.has_replaced(access.version, error)) {
                continue;
            }
            let why = error.map_or_else(|| status.message().to_owned(), |error| error.to_string());
            let failure = Some((access.version, why.clone()));
            if known != failure && !stop.is_cancelled() {
                log_failure(&work.processor, server, &why, needs_token);
                known = failure;
            }
        }
        delay = if begun.elapsed() > RECONNECT_DELAY_MAX {
            RECONNECT_DELAY
        } else {
            doubled(delay, 1, RECONNECT_DELAY_MAX)
        };
        let _ = stop.run_until_cancelled(sleep(delay)).await;
    }
    Ok(())
}

/// Returns a client with a connection of its own, which its first call opens.
fn processing_client(access: &Access, origin: Uri) -> ProcessingClient<legacy::Client<Connector, Body>> {
    let channel = legacy::Client::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .http2_only(true)
        .http2_keep_alive_interval(PING_EVERY)
        .http2_keep_alive_timeout(PING_EVERY)
        .build::<_, Body>(access.grpc.clone());
    ProcessingClient::with_origin(channel, origin).max_decoding_message_size(usize::MAX)
}

fn metadata(access: &Access, server: &str) -> MetadataMap {
    MetadataMap::from_headers(access.bearer(server).into_iter().map(|bearer| (AUTHORIZATION, bearer)).collect())
}

fn log_failure(processor: &str, server: &str, why: &str, needs_token: bool) {
    if !needs_token {
        tracing::warn!(processor, server, why, "disconnected from a node; connecting again");
    } else if tracing::dispatcher::has_been_set() {
        tracing::warn!(processor, server, why, "the token is refused; waiting for a new token in its file");
    } else {
        // Otherwise a worker without a log would wait in silence.
        eprintln!("{processor} is refused by {server}, and waits for a new token in its token file: {why}");
    }
}

/// Waits for the next message. Under load, most have arrived already, and need no timer.
async fn receive(responses: &mut Streaming<WorkResponse>) -> Result<Option<WorkResponse>, Status> {
    match responses.message().now_or_never() {
        Some(response) => response,
        None => timeout(SILENCE_MAX, responses.message()).await.map_err(silent)?,
    }
}

fn silent(_: Elapsed) -> Status {
    Status::unavailable(format!("the node was silent for {SILENCE_MAX:?}"))
}

#[derive(Clone)]
struct Worker {
    client: ProcessingClient<legacy::Client<Connector, Body>>,
    metadata: MetadataMap,
    transport: Arc<Transport>,
    /// The version of the credentials in `client` and `metadata`.
    access_version: u64,
    work: Work,
    stop: CancellationToken,
    handlers: Handlers,
    /// The checkpoint of all deliveries without a database, which nothing changes.
    no_progress: Arc<SegmentCheckpoint>,
}

impl Worker {
    /// Handles events over one connection, until the node ends it.
    async fn serve(&mut self) -> Result<(), Status> {
        // One place for each answer, the offer and the stop.
        let (mut requests, outgoing) = mpsc::channel(CREDITS_MAX as usize + 2);
        let request = |request| WorkRequest { request: Some(request) };
        let (Work { processor, runner, .. }, offer) = (self.work.clone(), self.work.offer());
        let _ = requests.send(request(Request::Offer(offer))).await;
        let outgoing = tonic::Request::from_parts(self.metadata.clone(), tonic::Extensions::new(), outgoing);
        let stop = self.stop.clone();
        let connecting = timeout(SILENCE_MAX, self.client.work(outgoing));
        let Some(connected) = stop.run_until_cancelled(connecting).await else { return Ok(()) };
        let mut responses = connected.map_err(silent)??.into_inner();
        // If the connection is lost, its events have failed: the handlers end when this is dropped.
        let mut running = JoinSet::new();
        let mut attempts = Attempts::new(requests.clone());
        let (shared, mut is_stopping, mut connected) = (Arc::new(self.clone()), false, None);
        loop {
            if !is_stopping && self.should_stop() {
                is_stopping = true;
                drop(connected.take());
                let _ = requests.send(request(Request::Stop(Stop {}))).await;
            }
            let response = tokio::select! {
                biased;
                Some(_) = running.join_next() => continue,
                response = receive(&mut responses) => response?,
                () = self.stop.cancelled(), if !is_stopping => continue,
            };
            match response.map(|response| response.response) {
                None => return Ok(()),
                Some(Some(Response::Accepted(accepted))) => {
                    let counted = self.work.identity.accepted(&processor, accepted);
                    connected = (!is_stopping).then_some(counted);
                }
                Some(Some(Response::Cancel(evener::Cancel { delivery, reason }))) => {
                    if attempts.cancel(delivery) {
                        tracing::warn!(%processor, reason, "cancelling a handler");
                    }
                }
                Some(Some(Response::Run(evener::Run { deliveries, begin_within_ms }))) => {
                    let until = Instant::now() + Duration::from_millis(begin_within_ms.into());
                    let (unsent, segment) = (Unsent::default(), deliveries.first().map_or(0, |first| first.segment));
                    let add = |delivery: evener::Delivery| {
                        let attempt = attempts.add(delivery.delivery, Some(unsent.clone()));
                        (delivery, attempt)
                    };
                    let (deliveries, worker, requests) =
                        (deliveries.into_iter().map(add).collect(), shared.clone(), requests.clone());
                    let handling = self.handlers.spawn(processor.clone(), SegmentId(segment), |timer| async move {
                        let handle = |delivery, attempt| {
                            let timer = timer.clone();
                            let run = |runner, batch| async move { timer.handle_batch(&runner, batch).await };
                            worker.handle(delivery, attempt, run)
                        };
                        unsent.run(deliveries, until, requests, handle).await;
                    });
                    running.spawn(async move { drop(handling.await) });
                }
                Some(Some(Response::Delivery(delivery))) => {
                    let (handlers, attempt) = (self.handlers.clone(), attempts.add(delivery.delivery, None));
                    let answer = self.handle(delivery, attempt, move |runner, batch| handlers.run_batch(runner, batch));
                    let mut requests = requests.clone();
                    running.spawn(async move { drop(requests.send(request(Request::Answer(answer.await))).await) });
                }
                Some(Some(Response::Hook(hook))) => {
                    let (answer, mut requests) =
                        (self.run_hook(attempts.add(hook.number, None), hook), requests.clone());
                    running.spawn(async move { drop(requests.send(request(Request::Answer(answer.await))).await) });
                }
                Some(Some(Response::Claim(claim))) => {
                    let (store, processor, mut requests) = (runner.store(), processor.clone(), requests.clone());
                    running.spawn(async move {
                        for tables in checkpoint::answer(store.as_deref(), &processor, &claim).await {
                            let _ = requests.send(request(Request::Tables(tables))).await;
                        }
                    });
                }
                Some(Some(Response::Name(asked))) => {
                    let (runner, mut requests) = (self.runner_of(&asked.component), requests.clone());
                    running.spawn(async move {
                        let names = names(&*runner, asked);
                        let _ = requests.send(request(Request::Names(names))).await;
                    });
                }
                // It is a heartbeat, since the offer asks for no states. A proxy also ends a call whose requests pause.
                Some(None | Some(Response::DropStates(_))) => {
                    let _ = requests.clone().try_send(WorkRequest::default());
                }
            }
        }
    }

    /// Returns whether the stream should end in order. If its credentials were replaced, their revocation then fails no
    /// event.
    fn should_stop(&self) -> bool {
        self.stop.is_cancelled() || self.transport.access.current().version != self.access_version
    }

    /// Returns the runner of a component; of the only one if the name is empty.
    fn runner_of(&self, component: &str) -> Arc<dyn Runner> {
        match component {
            "" => self.work.runner.clone(),
            name => self.work.runner.component(name).unwrap_or_else(|| Arc::new(MissingComponent)),
        }
    }

    /// Handles an event or a batch by calling its runner with `run`, and returns the answer.
    fn handle<R, F>(
        &self,
        mut delivery: evener::Delivery,
        attempt: Attempt,
        run: R,
    ) -> impl Future<Output = Answer> + Send + use<R, F>
    where
        R: FnOnce(Arc<dyn Runner>, Vec<Delivery>) -> F + Send,
        F: Future<Output = Verdict> + Send,
    {
        let (number, sequences) = (delivery.delivery, std::mem::take(&mut delivery.sequence));
        let allowed = (delivery.deadline_ms > 0).then(|| Duration::from_millis(delivery.deadline_ms.into()));
        let (runner, locks) = (self.runner_of(&delivery.component), self.work.identity.locks.clone());
        let position = Position(delivery.event.as_ref().map_or(0, |event| event.position));
        let timers = if self.work.emits { TimerSink::open() } else { TimerSink::default() };
        let handling = self.batch(delivery, &timers).map(|batch| {
            let knows = batch.iter().all(|delivery| runner.knows(&delivery.stored));
            let progress = batch[0].checkpoint.clone();
            (knows.then_some(batch), progress)
        });
        async move {
            let (verdict, progress) = match handling {
                Ok((Some(batch), progress)) => {
                    (attempt.run(batch, (&locks, &sequences), allowed, |batch| run(runner, batch)).await, progress)
                }
                // The processor was changed for a later version of the worker since this one has started.
                Ok((None, progress)) => {
                    let cause = "the connected worker has no handler for this event".to_owned();
                    (Verdict::Unable { cause, after: Some(RECONNECT_DELAY_MAX) }, progress)
                }
                // The others are handled on.
                Err(error) => (Verdict::SetAside { cause: cause(error.to_string()) }, Arc::default()),
            };
            let answer = match timers.take(position) {
                set if set.is_empty() || !matches!(verdict, Verdict::Emitted { .. }) => {
                    answer(number, verdict, &progress)
                }
                set => {
                    let timers = set.into_iter().map(timers::emitted).collect();
                    Answer {
                        timers,
                        verdict: TheirVerdict::HandledWithTimers.into(),
                        ..answer(number, verdict, &progress)
                    }
                }
            };
            let bytes = answer.encoded_len() + REQUEST_BYTES;
            if bytes <= ANSWER_BYTES_MAX {
                return answer;
            }
            // A node may end the connection, and all its other events would have failed.
            let why = format!("the handler emitted {bytes} bytes of events, and at most {ANSWER_BYTES_MAX}");
            self::answer(number, Verdict::retry(why + " are accepted"), &progress)
        }
    }

    /// Runs a hook of a replay, and returns the answer.
    fn run_hook(&self, attempt: Attempt, hook: evener::Hook) -> impl Future<Output = Answer> + Send + use<> {
        let (Work { processor, runner, .. }, handlers) = (self.work.clone(), self.handlers.clone());
        async move {
            let progress = match progress(&processor, hook.save.as_ref()) {
                Ok(progress) => progress,
                Err(error) => return answer(hook.number, Verdict::retry(error.to_string()), &Arc::default()),
            };
            let phase = if hook.after { ReplayPhase::Ending } else { ReplayPhase::Preparing };
            let own = Hook {
                generation: Generation(hook.generation),
                phase,
                segment: SegmentId(hook.segment),
                mask: hook.mask,
                epoch: Epoch(hook.epoch),
                from: Position(hook.from),
                context: hook.context,
            };
            let running = handlers.run_hook(runner, phase, Reset::new(processor, &own, progress.clone()));
            let Some(ran) = attempt.0.unless_cancelled(running).await else {
                return answer(hook.number, Verdict::retry("the hook was cancelled"), &progress);
            };
            answer(hook.number, ran.map_or_else(Verdict::from, |()| Verdict::Handled), &progress)
        }
    }

    /// Returns a delivery for each event of the message: at least one.
    fn batch(&self, mut delivery: evener::Delivery, timers: &TimerSink) -> Result<Vec<Delivery>, ApiError> {
        let following = std::mem::take(&mut delivery.following);
        let (context, name) = (std::mem::take(&mut delivery.own_context), std::mem::take(&mut delivery.own_stream));
        let emitted = EmittedEvents::new(timers.clone(), (!name.is_empty()).then(|| OwnStream::new(context, name)));
        if let Some((own, from)) = emitted.own_stream.as_ref().zip(delivery.own_from) {
            own.as_of.get_or_init(|| AsOf {
                from: Position(from),
                to: delivery.own_to.map(Position),
                ..AsOf::default()
            });
        }
        let mut batch = vec![Delivery { emitted, ..self.delivery(delivery)? }];
        for event in following {
            batch.push(Delivery { stored: Arc::new(stored(event)?.into()), ..batch[0].clone() });
        }
        Ok(batch)
    }

    fn delivery(&self, delivery: evener::Delivery) -> Result<Delivery, ApiError> {
        let event = delivery.event.ok_or_else(|| ApiError::new(&codes::NOT_EVENER, "a delivery has no event"))?;
        Ok(Delivery {
            processor: self.work.processor.clone(),
            segment: SegmentId(delivery.segment),
            mask: delivery.mask,
            epoch: Epoch(delivery.epoch),
            lent: delivery.lent,
            attempt: delivery.attempt,
            is_set_aside: delivery.set_aside,
            is_parked: false,
            replaying: delivery.replaying,
            generation: Generation(delivery.generation),
            replay_context: delivery.context.map(Into::into),
            stored: Arc::new(stored(event)?.into()),
            emitted: EmittedEvents::default(),
            checkpoint: match &delivery.save {
                None => self.no_progress.clone(),
                save => progress(&self.work.processor, save.as_ref())?,
            },
            transaction: OpenTransaction::default(),
            guard: SequenceGuard::default(),
            timing: Timing::default(),
        })
    }
}

/// Names the sequences of events.
fn names(runner: &dyn Runner, asked: NameSequences) -> SequenceNames {
    let name = |event| Ok(sequence_of(runner, &stored(event)?.into()));
    let named: Result<_, ApiError> = asked.events.into_iter().map(name).collect();
    // An event that this worker cannot read may have a name in another one, and then belongs to that sequence.
    let (names, error) = named.map_or_else(|error| (Vec::new(), error.to_string()), |names| (names, String::new()));
    SequenceNames { number: asked.number, names, error }
}

/// Returns what a transaction writes, if there is one.
fn progress(processor: &Arc<str>, save: Option<&CheckpointSave>) -> Result<Arc<SegmentCheckpoint>, ApiError> {
    let Some(save) = save else { return Ok(Arc::default()) };
    Ok(Arc::new(SegmentCheckpoint::given(processor.clone(), checkpoint::save(save)?)))
}

/// Returns the answer to a delivery or a hook with this progress.
fn answer(delivery: u64, verdict: Verdict, progress: &SegmentCheckpoint) -> Answer {
    let answer =
        |verdict: TheirVerdict, cause| Answer { delivery, verdict: verdict.into(), cause, ..Answer::default() };
    let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    match verdict {
        Verdict::Unable { cause, .. } if progress.is_unknown() => answer(TheirVerdict::Unknown, cause),
        Verdict::Unable { cause, after: None } if progress.is_given() => answer(TheirVerdict::Unable, cause),
        Verdict::Handled => {
            Answer { commit_bound: progress.is_commit_bound(), ..answer(TheirVerdict::Handled, String::new()) }
        }
        Verdict::Emitted { events } => {
            // The node assigns the ids.
            let emit = events.into_iter().map(|event| evener::Event { id: String::new(), ..event.into() }).collect();
            Answer { emit, ..answer(TheirVerdict::Handled, String::new()) }
        }
        Verdict::Retry { cause, after } => {
            let conflict = progress.take_conflict().is_some();
            Answer { retry_after_ms: after.map(millis), conflict, ..answer(TheirVerdict::Retry, cause) }
        }
        // The handler has returned `Error::unavailable`.
        Verdict::Unable { cause, after: Some(after) } => {
            Answer { retry_after_ms: Some(millis(after)), ..answer(TheirVerdict::Unable, cause) }
        }
        Verdict::Unable { cause, .. } | Verdict::NoHandler { cause } | Verdict::Left { cause } => {
            answer(TheirVerdict::Retry, cause)
        }
        Verdict::SetAside { cause } => answer(TheirVerdict::SetAside, cause),
        Verdict::Skip { cause } => answer(TheirVerdict::Skip, cause),
    }
}
