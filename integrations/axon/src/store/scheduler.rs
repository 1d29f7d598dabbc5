//! The service `EventScheduler`. A schedule is a timer whose key has its token.

use evener::engine::TimedAppend;
use evener_core::{
    common::Timestamp,
    events::{
        append,
        timer::{Due, NewTimer, TimerChange},
    },
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::{
    mapping::event::{make_unique, to_stored},
    proto::{
        InstructionAck,
        event::{
            CancelScheduledEventRequest, Event, RescheduleEventRequest, ScheduleEventRequest, ScheduleToken,
            event_scheduler_server::EventScheduler,
        },
    },
    service::Answer,
    session::Session,
};

pub(super) struct Service;

#[tonic::async_trait]
impl EventScheduler for Service {
    async fn schedule_event(&self, request: Request<ScheduleEventRequest>) -> Answer<ScheduleToken> {
        let (session, ScheduleEventRequest { instant, event }) = (Session::unchecked(&request), request.into_inner());
        schedule(&session, Uuid::new_v4(), instant, event).await
    }

    async fn reschedule_event(&self, request: Request<RescheduleEventRequest>) -> Answer<ScheduleToken> {
        let (session, request) = (Session::unchecked(&request), request.into_inner());
        schedule(&session, request.token.parse().unwrap_or_else(|_| Uuid::new_v4()), request.instant, request.event)
            .await
    }

    async fn cancel_scheduled_event(&self, request: Request<CancelScheduledEventRequest>) -> Answer<InstructionAck> {
        // No schedule has a token that is not a UUID, nor the nil one.
        change(&Session::unchecked(&request), request.get_ref().token.parse().unwrap_or_default(), None).await?;
        Ok(Response::new(InstructionAck { success: true, ..InstructionAck::default() }))
    }
}

async fn schedule(session: &Session, token: Uuid, instant: i64, event: Option<Event>) -> Answer<ScheduleToken> {
    let mut event = event.ok_or_else(|| Status::invalid_argument("the request has no event to schedule"))?;
    if event.message_identifier.is_empty() {
        event.message_identifier = Uuid::new_v4().to_string();
    }
    // It happens when it is due, and outside any aggregate, whose sequence numbers it could not know.
    let timestamp = instant.max(jiff::Timestamp::now().as_millisecond());
    let mut event = to_stored(Event { timestamp, aggregate_type: String::new(), ..event }).event;
    // A timer whose id is taken would not fire, and Axon's ids need not be unique.
    make_unique(&mut event);
    let due = Due::At(Timestamp(instant.try_into().unwrap_or(0)));
    change(session, token, Some(NewTimer { due, event, conditions: Vec::new(), expect: Vec::new() })).await?;
    Ok(Response::new(ScheduleToken { token: token.to_string() }))
}

async fn change(session: &Session, token: Uuid, set: Option<NewTimer>) -> Result<(), Status> {
    let append = append::Request { context: session.context(), request: Uuid::new_v4(), ..append::Request::default() };
    let request = TimedAppend { append, timers: vec![TimerChange::new(format!("axon-{token}"), set)] };
    session.caller().get(request).await.map(drop).map_err(|error| session.status(error))
}
