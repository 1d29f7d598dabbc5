//! The service `evener.v1.Processing`: workers that handle the events of processors.

use std::time::Duration;

use evener_api::internal::cause;
use evener_cluster::tenant::PoolPermit;
use evener_core::processor::{
    capacity::{Capacity, SLOTS_MAX},
    replay::ReplayPhase,
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream, stream::BoxStream};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::{Request, Response, Status, Streaming};

use super::{caller, declaration, messages::Received, own_states::OwnStates};
use crate::{
    api::{AwaitHandled, Role},
    cloudevent::Error,
    codes,
    error::ApiError,
    handler::{Delivery, Verdict},
    runners::remote::{self, Abilities, Reply, Task},
    server::{Caller, body::StreamKind},
    wire::protobuf::{
        checkpoint,
        error::status,
        generated::evener::{
            self, Accepted, CheckpointTables, Offer, WorkRequest, WorkResponse, answer::Verdict as TheirVerdict,
            processing_server::Processing, work_request, work_response,
        },
        values::emitted,
    },
};

/// The interval between heartbeats, which are empty messages. Pings end at a proxy, which cuts a silent stream.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The heartbeats that a worker may leave unanswered: for as long as it may leave pings unanswered.
const UNANSWERED_HEARTBEATS_MAX: u32 = 8;
/// The unanswered heartbeats from which on a worker gets no events.
const SILENT_HEARTBEATS: u32 = 2;

/// The service.
pub(super) struct Service;

#[tonic::async_trait]
impl Processing for Service {
    type WorkStream = BoxStream<'static, Result<WorkResponse, Status>>;

    async fn await_handled(
        &self,
        request: Request<evener::AwaitHandledRequest>,
    ) -> Result<Response<evener::AwaitHandledResponse>, Status> {
        let caller = caller(&request);
        let evener::AwaitHandledRequest { processor: name, context, first, next, wait_ms } = request.into_inner();
        let (context, wait_ms) = (Some(context).filter(|name| !name.is_empty()), Some(wait_ms.into()));
        let request = AwaitHandled { name, context, first, next, wait_ms };
        let state = caller.get(request).await.map_err(|error| status(&error))?;
        Ok(Response::new(evener::AwaitHandledResponse {
            handled: state.handled,
            waits_for: state.waits_for.unwrap_or_default(),
        }))
    }

    async fn work(&self, request: Request<Streaming<WorkRequest>>) -> Result<Response<Self::WorkStream>, Status> {
        let caller = caller(&request);
        let permit = caller
            .require(Role::Process)
            .and_then(|()| caller.stream(StreamKind::Other))
            .map_err(|error| status(&error))?;
        let received = request.extensions().get::<Received>().cloned().unwrap_or_default();
        let mut requests = request.into_inner();
        let mut offer = requests.message().await?.and_then(|first| first.request);
        let mut snapshots = std::collections::BTreeMap::new();
        if let Some(work_request::Request::Offer(offer)) = &mut offer {
            snapshots = std::mem::take(&mut offer.own_states);
        }
        let has_heartbeats = matches!(&offer, Some(work_request::Request::Offer(offer)) if offer.heartbeats);
        let (processor, notes, connection) = connect(&caller, offer).await.map_err(|error| status(&error))?;
        let &Abilities { checkpoint, hooks, .. } = connection.abilities();
        let credits = connection.credits();
        let accepted = Accepted {
            credits,
            checkpoint,
            hooks,
            deadlines: true,
            processor: processor.clone(),
            notes,
            timers: true,
            recurring_timers: true,
            rows: false,
        };
        let begin = WorkResponse { response: Some(work_response::Response::Accepted(accepted)) };
        let watched = caller.clone();
        let ended = async move { watched.ended().await }.boxed();
        let mut heartbeats = interval_at(Instant::now() + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let working = Working {
            own_states: OwnStates::new(caller.clone(), snapshots),
            caller,
            processor,
            ended,
            connection,
            requests,
            received,
            has_heartbeats,
            heartbeats,
            unanswered_heartbeats: None,
            is_stopping: false,
            _permit: permit,
        };
        let deliveries = stream::unfold(Some(working), |working| async {
            let mut working = working?;
            match working.next().await.transpose()? {
                Ok(delivery) => Some((Ok(delivery), Some(working))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(Response::new(stream::iter([Ok(begin)]).chain(deliveries).boxed()))
    }
}

/// Connects a worker to the processor that it offers itself for. Returns its exact name, and notes for the worker.
async fn connect(
    caller: &Caller,
    first: Option<work_request::Request>,
) -> Result<(String, Vec<String>, remote::Connection), ApiError> {
    let Some(work_request::Request::Offer(offer)) = first else {
        return Err(ApiError::new(&codes::BAD_BODY, "the first message of `Work` must be an offer"));
    };
    // It would read whole streams, including ended processes and the records of later events.
    if offer.own_streams && !offer.own_ranges {
        let message = "the offer has `own_streams` without `own_ranges`, so its process manager would get wrong states";
        let hint = "upgrade the worker's client library, or read each state from `own_from` to `own_to` and offer \
                    `own_ranges`";
        return Err(ApiError::new(&codes::BAD_BODY, message).hint(hint));
    }
    let (processor, known) = caller.offered(&offer.processor).await?;
    let (types, notes) = declaration::apply(caller, &known, &offer).await?;
    let Offer { checkpoint, hooks, concurrency, functions, in_order, batches, instance, cancels, .. } = offer;
    let capacity = Capacity {
        slots: offer.slots.filter(|slots| *slots > 0).map(|slots| slots.min(SLOTS_MAX)),
        // A worker that knows no slots expects one call of a segment at a time.
        concurrency: (concurrency > 0 || offer.slots.is_none()).then_some(concurrency.max(1)),
        is_exact: checkpoint,
        rate_limit: Some(offer.rate_limit).filter(|rate| *rate > 0),
    };
    let name = remote::worker_name(&offer.worker);
    let abilities = Abilities {
        checkpoint,
        hooks,
        before_replay: hooks && !offer.lacks_before_replay,
        capacity,
        takes_runs: offer.runs,
        functions,
        in_order,
        batches,
        cancels,
        own_streams: offer.own_streams,
        shares_transactions: checkpoint && offer.shares_transactions,
        hides_failures: false,
        types,
        takes_other_types: offer.takes_other_types,
        name,
        release: Some(remote::worker_name(&offer.release)).filter(|release| !release.is_empty()),
        instance,
        address: None,
    };
    let connection = caller.work(&processor, offer.credits, abilities)?;
    Ok((processor, notes, connection))
}

/// A connected worker.
struct Working {
    caller: Caller,
    processor: String,
    /// Completes when the caller's token is no longer accepted.
    ended: BoxFuture<'static, ApiError>,
    connection: remote::Connection,
    own_states: OwnStates,
    requests: Streaming<WorkRequest>,
    received: Received,
    /// Whether the worker has asked for heartbeats. One that has not may take every message for a delivery.
    has_heartbeats: bool,
    heartbeats: Interval,
    /// The heartbeats since the worker's last answer to one; `None` if it has answered none.
    unanswered_heartbeats: Option<u32>,
    /// Whether the worker wants no more events.
    is_stopping: bool,
    _permit: PoolPermit,
}

impl Working {
    /// Takes the worker's verdicts until there is a message for it. Returns none if the worker has ended.
    async fn next(&mut self) -> Result<Option<WorkResponse>, Status> {
        loop {
            tokio::select! {
                biased;
                error = &mut self.ended => return Err(status(&error)),
                _ = self.heartbeats.tick(), if self.has_heartbeats => return self.heartbeat().map(Some),
                request = self.requests.message() => {
                    let Some(request) = request? else { return Ok(None) };
                    drop(self.received.take());
                    self.take(request).map_err(|error| status(&error))?;
                    if self.is_stopping && self.connection.is_idle() {
                        return Ok(None);
                    }
                }
                message = self.own_states.next() => return Ok(Some(message)),
                delivery = self.connection.next(), if self.own_states.has_room() => {
                    self.caller.may_work(&self.processor).map_err(|error| status(&error))?;
                    let Some(delivery) = delivery else { return Ok(None) };
                    if let Some(message) = self.own_states.pass(response(delivery)) {
                        return Ok(Some(message));
                    }
                }
            }
        }
    }

    /// Returns the next heartbeat, unless the worker has stopped answering them.
    fn heartbeat(&mut self) -> Result<WorkResponse, Status> {
        self.connection.set_silent(self.unanswered_heartbeats >= Some(SILENT_HEARTBEATS));
        self.unanswered_heartbeats = self.unanswered_heartbeats.map(|count| count + 1);
        if self.unanswered_heartbeats > Some(UNANSWERED_HEARTBEATS_MAX) {
            return Err(Status::unavailable("the worker has stopped answering heartbeats"));
        }
        Ok(WorkResponse::default())
    }

    /// Returns what an answer says, with the number of its delivery.
    fn reply(&self, answer: evener::Answer) -> Result<(u64, Reply), ApiError> {
        if !answer.emit.is_empty() || !answer.timers.is_empty() {
            self.caller.may_emit(&self.processor)?;
        }
        Ok((answer.delivery, reply(answer)?))
    }

    fn take(&mut self, request: WorkRequest) -> Result<(), ApiError> {
        let (number, is_unanswered) = match request.request {
            Some(work_request::Request::Answer(answer)) => {
                let (number, reply) = self.reply(answer)?;
                (number, self.connection.answer(number, reply))
            }
            Some(work_request::Request::Answers(evener::Answers { answers, returned, took_us })) => {
                let returned = returned.into_iter().map(|number| Ok((number, Reply::Returned)));
                let replies = answers.into_iter().map(|it| self.reply(it)).chain(returned).collect::<Result<_, _>>()?;
                match self.connection.end_run(replies, Duration::from_micros(took_us.into())) {
                    Ok(()) => return Ok(()),
                    Err(number) => (number, false),
                }
            }
            Some(work_request::Request::Tables(tables)) => {
                let is_unanswered = match claim_reply(&tables)? {
                    remote::Reply::Tables(part) if tables.more => self.connection.add_part(tables.number, part),
                    reply => self.connection.answer(tables.number, reply),
                };
                (tables.number, is_unanswered)
            }
            Some(work_request::Request::Names(evener::SequenceNames { number, names, error })) => {
                let reply = if error.is_empty() { remote::Reply::Names(names) } else { remote::Reply::Unusable(error) };
                (number, self.connection.answer(number, reply))
            }
            Some(work_request::Request::Stop(_)) => {
                self.is_stopping = true;
                self.connection.stop();
                return Ok(());
            }
            None => {
                self.unanswered_heartbeats = Some(0);
                self.connection.set_silent(false);
                return Ok(());
            }
            Some(work_request::Request::Extend(evener::Extend { delivery, deadline_ms })) => {
                self.connection.extend(delivery, Duration::from_millis(deadline_ms.into()));
                return Ok(());
            }
            Some(work_request::Request::Offer(_)) => {
                let message = "after its offer a worker sends answers, and `stop` at the end";
                return Err(ApiError::new(&codes::BAD_BODY, message));
            }
        };
        if is_unanswered {
            return Ok(());
        }
        Err(ApiError::new(&codes::BAD_BODY, format!("there is no delivery {number} without an answer")))
    }
}

fn reply(answer: evener::Answer) -> Result<remote::Reply, ApiError> {
    match answer.verdict() {
        TheirVerdict::Retry if answer.conflict => Ok(remote::Reply::Conflict(cause(answer.cause))),
        TheirVerdict::Unknown => Ok(remote::Reply::Unknown(cause(answer.cause))),
        TheirVerdict::Handled if answer.emit.is_empty() && answer.timers.is_empty() => {
            Ok(if answer.commit_bound { remote::Reply::CommitBound } else { remote::Reply::Verdict(Verdict::Handled) })
        }
        TheirVerdict::Handled if answer.timers.is_empty() => Ok(output(answer)),
        TheirVerdict::HandledWithTimers => Ok(output(answer)),
        _ => failure(answer).map(remote::Reply::Verdict),
    }
}

/// Returns what a worker has emitted. If that is invalid, the event has failed, not the worker.
fn output(answer: evener::Answer) -> remote::Reply {
    let invalid = |error: Error| format!("an emitted event is invalid: {error}");
    let events = answer.emit.into_iter().map(emitted).collect::<Result<_, _>>().map_err(invalid);
    let timers = answer.timers.into_iter().map(crate::wire::protobuf::timers::change).collect::<Result<_, _>>();
    let output = events.and_then(|events| Ok(evener_core::command::Output { events, timers: timers? }));
    output.map_or_else(|why| remote::Reply::Verdict(Verdict::retry(why)), remote::Reply::Emitted)
}

fn failure(answer: evener::Answer) -> Result<Verdict, ApiError> {
    let after = answer.retry_after_ms.map(|ms| Duration::from_millis(u64::from(ms)));
    match answer.verdict() {
        _ if !answer.timers.is_empty() => {
            let message =
                format!("the answer to delivery {} has timers without `VERDICT_HANDLED_WITH_TIMERS`", answer.delivery);
            Err(ApiError::new(&codes::BAD_BODY, message))
        }
        _ if !answer.emit.is_empty() => {
            let message = format!("the answer to delivery {} emits events without `VERDICT_HANDLED`", answer.delivery);
            Err(ApiError::new(&codes::BAD_BODY, message))
        }
        TheirVerdict::Retry => Ok(Verdict::Retry { cause: cause(answer.cause), after }),
        TheirVerdict::SetAside => Ok(Verdict::SetAside { cause: cause(answer.cause) }),
        TheirVerdict::Skip => Ok(Verdict::Skip { cause: cause(answer.cause) }),
        TheirVerdict::Unable => Ok(Verdict::Unable { cause: cause(answer.cause), after }),
        TheirVerdict::Unspecified
        | TheirVerdict::Unknown
        | TheirVerdict::Left
        | TheirVerdict::Handled
        | TheirVerdict::HandledWithTimers => {
            let message = format!("the answer to delivery {} has no verdict that is known", answer.delivery);
            Err(ApiError::new(&codes::BAD_BODY, message))
        }
    }
}

fn response((number, task): (u64, Task)) -> WorkResponse {
    let response = match task {
        Task::Handle(..) | Task::Batch { .. } => work_response::Response::Delivery(delivery((number, task))),
        Task::Run(tasks, within) => work_response::Response::Run(evener::Run {
            deliveries: (number..).zip(tasks).map(delivery).collect(),
            begin_within_ms: within.as_millis() as u32,
        }),
        Task::Hook(hook, save) => work_response::Response::Hook(evener::Hook {
            number,
            after: hook.phase == ReplayPhase::Ending,
            segment: hook.segment.0,
            mask: hook.mask,
            epoch: hook.epoch.0,
            generation: hook.generation.0,
            from: hook.from.0,
            context: hook.context,
            save: save.as_ref().map(Into::into),
        }),
        Task::Cancel(reason) => {
            work_response::Response::Cancel(evener::Cancel { delivery: number, reason: reason.into() })
        }
        Task::Claim(segment, changes) => work_response::Response::Claim(checkpoint::claim(number, segment, changes)),
        Task::Name { component, function, events } => work_response::Response::Name(evener::NameSequences {
            number,
            component: component.to_string(),
            function: function.to_string(),
            events: events.iter().map(|event| event.to_stored().into()).collect(),
        }),
    };
    WorkResponse { response: Some(response) }
}

fn delivery((number, task): (u64, Task)) -> evener::Delivery {
    let sequence = task.sequences().collect();
    let (delivery, following, component, save) = match task {
        Task::Handle(delivery, component, save) => (delivery, Vec::new(), component, save),
        Task::Batch { first, following, component, save } => (first, following, component, save),
        _ => unreachable!("only these tasks have events to handle"),
    };
    let Delivery { segment, mask, epoch, lent, attempt, replaying, replay_context, stored, .. } = delivery;
    let as_of = delivery.emitted.own_stream.as_ref().and_then(|own| own.as_of.get().copied());
    let own = delivery.emitted.own_stream.map(|it| (it.context.clone(), it.name.clone()));
    let (own_context, own_stream) = own.unwrap_or_default();
    evener::Delivery {
        delivery: number,
        segment: segment.0,
        mask,
        epoch: epoch.0,
        lent,
        attempt,
        replaying,
        context: replay_context.map(|context| context.to_string()),
        event: Some(stored.to_stored().into()),
        generation: delivery.generation.0,
        set_aside: delivery.is_set_aside,
        save: save.as_ref().map(Into::into),
        component: component.to_string(),
        after: 0,
        following: following.iter().map(|(_, event)| event.to_stored().into()).collect(),
        deadline_ms: delivery
            .timing
            .allowed
            .map_or(0, |allowed| u32::try_from(allowed.as_millis()).unwrap_or(u32::MAX)),
        sequence,
        own_stream,
        own_from: as_of.map(|it| it.from.0),
        own_to: as_of.and_then(|it| it.to).map(|to| to.0),
        own_context,
        own_state: None,
    }
}

/// Returns a worker's answer to a claim, or a part of it.
fn claim_reply(tables: &CheckpointTables) -> Result<Reply, ApiError> {
    Ok(match tables {
        CheckpointTables { error, .. } if !error.is_empty() => Reply::Unusable(error.clone()),
        CheckpointTables { changed: true, .. } => Reply::Changed,
        CheckpointTables { digest, records, .. } => Reply::Tables(remote::CheckpointTables {
            rows: checkpoint::rows(&tables.rows)?,
            records: records.iter().map(Into::into).collect(),
            digest: *digest,
            is_too_long: false,
        }),
    })
}
