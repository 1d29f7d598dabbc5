//! The command bus. Commands with the same routing key go to the same handler.

use std::sync::Arc;

use evener::{ContextId, engine::Role};
use prost::Message;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    admission::Admission,
    handler::{Delivery, Handler, Reply},
    handlers::Handlers,
    instructions::Instructions,
};
use crate::{
    ack::{ack, error_message},
    hosting::Hosting,
    proto::{
        ErrorMessage,
        command::{
            Command, CommandProviderInbound, CommandProviderOutbound, CommandResponse,
            command_provider_inbound::Request as ToHandler, command_provider_outbound::Request as FromHandler,
            command_service_server::CommandService,
        },
    },
    service::{Answer, Items},
    session::Session,
};

const NO_HANDLER: &str = "AXONIQ-4000";
const HANDLER_LOST: &str = "AXONIQ-4001";
const DISPATCH_FAILED: &str = "AXONIQ-4003";
/// The load factor of a handler that names none.
const LOAD_FACTOR: u32 = 100;

/// See the [module](self).
#[derive(Clone)]
pub(crate) struct CommandBus {
    handlers: Arc<Handlers<CommandProviderInbound, CommandResponse>>,
    admission: Arc<Admission>,
}

#[async_trait::async_trait]
impl CommandService for CommandBus {
    type OpenStreamStream = Items<CommandProviderInbound>;

    async fn open_stream(
        &self,
        request: Request<Streaming<CommandProviderOutbound>>,
    ) -> Answer<Self::OpenStreamStream> {
        let bus = self.clone();
        let leaves = |it: &CommandProviderOutbound| matches!(it.request, Some(FromHandler::Unsubscribe(_)));
        let serving =
            self.handlers.clone().serve(request, leaves, move |_, handler, message| bus.receive(handler, message));
        serving.await.map(Response::new)
    }

    async fn dispatch(&self, request: Request<Command>) -> Answer<CommandResponse> {
        let session = Session::of(&request).await?;
        session.check(Role::Append)?;
        let mut command = request.into_inner();
        if command.message_identifier.is_empty() {
            command.message_identifier = Uuid::new_v4().to_string();
        }
        let routed = self.route(session.context(), &command).await.and_then(|response| {
            // A plain refusal would suggest that the command was not handled.
            let why =
                |denied: Status| format!("the outcome of command {} is unknown: {}", command.name, denied.message());
            session.check(Role::Append).map(|()| response).map_err(|denied| error_message(DISPATCH_FAILED, why(denied)))
        });
        let response = routed.unwrap_or_else(|error| CommandResponse {
            message_identifier: Uuid::new_v4().to_string(),
            request_identifier: command.message_identifier,
            error_code: error.error_code.clone(),
            error_message: Some(error),
            ..CommandResponse::default()
        });
        Ok(Response::new(response))
    }
}

impl CommandBus {
    pub(crate) fn new(hosting: Arc<Hosting>, admission: Arc<Admission>) -> Self {
        Self { handlers: Handlers::new(hosting), admission }
    }

    fn receive(&self, handler: &Handler<CommandProviderInbound, CommandResponse>, message: CommandProviderOutbound) {
        let ack = ack(message.instruction_id, message.request.is_some());
        match message.request {
            Some(FromHandler::Subscribe(it)) => {
                let load_factor = u32::try_from(it.load_factor).ok().filter(|it| *it > 0).unwrap_or(LOAD_FACTOR);
                handler.subscribe(it.command, load_factor, it.client_id, it.component_name);
                self.handlers.subscribed.notify_waiters();
            }
            Some(FromHandler::Unsubscribe(it)) => handler.unsubscribe(&it.command),
            Some(FromHandler::FlowControl(it)) => handler.grant(it.permits),
            Some(FromHandler::CommandResponse(it)) => handler.respond(&it.request_identifier.clone(), it),
            Some(FromHandler::Ack(_)) | None => {}
        }
        ack.into_iter().for_each(|ack| handler.notify(to_handler(ToHandler::Ack(ack))));
    }

    async fn route(&self, context: ContextId, command: &Command) -> Result<CommandResponse, ErrorMessage> {
        let Command { name, message_identifier: id, .. } = command;
        let not_sent = |why: String| error_message(DISPATCH_FAILED, format!("command {name} was not delivered: {why}"));
        let unknown =
            |code, why: String| error_message(code, format!("the outcome of command {name} is unknown: {why}"));
        let _admitted = self.admission.admit(command.encoded_len()).await.map_err(not_sent)?;
        let (instructions, replies) = (Instructions(&command.processing_instructions), self.admission.mailbox());
        let (key, wait) = (instructions.routing_key().unwrap_or(id), instructions.timeout());
        let (deadline, priority) = (Instant::now() + wait, instructions.priority());
        loop {
            let handlers = self.handlers.wait_for(context, name).await.map_err(not_sent)?.into_iter();
            let scored = handlers.map(|it| (score(key, it.client(), it.load_factor(name).unwrap_or(0)), it));
            // Of two streams of one client, this takes the later one.
            let Some((_, handler)) = scored.max_by(|(a, _), (b, _)| a.total_cmp(b)) else {
                let why = format!("No Handler for command: {name}");
                return Err(error_message(NO_HANDLER, why));
            };
            let (message, client) = (to_handler(ToHandler::Command(command.clone())), handler.client());
            let delivery = Delivery { id: id.clone(), name: name.clone(), priority, message, follow_up: None };
            let mut ticket = handler.send(delivery, &replies).map_err(not_sent)?;
            return match timeout_at(deadline, replies.next()).await {
                Ok(Ok((_, Reply::Response(response)))) => Ok(response),
                Ok(Ok((_, Reply::Returned))) => continue,
                Ok(_) => Err(unknown(HANDLER_LOST, format!("handler {client} disconnected before it answered"))),
                Err(_) if ticket.withdraw() => {
                    Err(not_sent(format!("handler {client} did not read it within {wait:?}")))
                }
                Err(_) => Err(unknown(DISPATCH_FAILED, format!("handler {client} did not answer within {wait:?}"))),
            };
        }
    }
}

const fn to_handler(request: ToHandler) -> CommandProviderInbound {
    CommandProviderInbound { request: Some(request), instruction_id: String::new() }
}

/// Returns a client's score in weighted rendezvous hashing. When a client comes or goes, only its own keys move.
fn score(key: &str, client: &str, load_factor: u32) -> f64 {
    let hash = xxh3_64_with_seed(key.as_bytes(), xxh3_64(client.as_bytes())) >> 12;
    let uniform = (hash as f64 + 0.5) / (1_u64 << 52) as f64;
    -f64::from(load_factor) / uniform.ln()
}
