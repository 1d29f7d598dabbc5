//! One query on its way to one instance of each application that handles it, and the responses that its caller gets.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use evener::ContextId;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    admission::Admission,
    handler::{Delivery, Handler, Replies, Reply, Ticket},
    handlers::Handlers,
    instructions::Instructions,
    mailbox::{MESSAGE_BYTES, UNREAD_BYTES_MAX},
};
use crate::{
    ack::error_message,
    proto::{
        ErrorMessage, MetaDataValue, ProcessingInstruction, ProcessingKey,
        meta_data_value::Data,
        query::{
            QueryFlowControl, QueryProviderInbound, QueryReference, QueryRequest, QueryResponse, SubscriptionQuery,
            SubscriptionQueryRequest, query_provider_inbound::Request as ToHandler,
            subscription_query_request::Request as Subscribing,
        },
    },
};

const NO_HANDLER: &str = "AXONIQ-5000";
/// The permits of a streaming query before the size of its responses is known, and the most that it gets later.
const WINDOW_MIN: usize = 8;
const WINDOW_MAX: usize = 256;
/// How long an error in a stream waits for a further result, which shows that it is the error of another handler.
const ERROR_WAIT: Duration = Duration::from_secs(5);
/// The number of recent queries whose ids are not used again.
const RECENT_IDS: usize = 256;

pub(super) type QueryHandler = Handler<QueryProviderInbound, QueryResponse>;

/// What all queries share.
pub(super) struct Router {
    pub handlers: Arc<Handlers<QueryProviderInbound, QueryResponse>>,
    pub admission: Arc<Admission>,
    /// The hashes of the ids of the queries that ended last.
    pub recent: Mutex<VecDeque<u64>>,
}

enum Kind {
    /// The first handler that succeeds is the only one heard.
    Direct,
    /// The same, and the handler sends only as much as the caller reads.
    Streaming { permits: usize, window: usize },
    /// All handlers are heard.
    Scatter { wanted: u64 },
    /// The initial result of this subscription query.
    Initial(SubscriptionQuery),
}

/// See the [module](self). Dropping it cancels the query.
pub(super) struct Gather {
    router: Arc<Router>,
    context: ContextId,
    /// The id that the caller has given the query.
    id: String,
    request: QueryRequest,
    kind: Kind,
    deadline: Instant,
    replies: Replies<QueryResponse>,
    /// By the id of their handler.
    tickets: BTreeMap<u64, Ticket<QueryProviderInbound, QueryResponse>>,
    has_answer: bool,
    /// Whether a handler has completed a stream without responses, which is a success too.
    has_empty_stream: bool,
    /// The handlers of a streaming query that have sent an error.
    failed: BTreeSet<u64>,
    /// The error that ends the query unless another handler succeeds.
    error: Option<QueryResponse>,
}

impl Gather {
    /// Sends a query, or the request for the initial result of a subscription query.
    pub(super) async fn start(
        router: Arc<Router>,
        context: ContextId,
        mut request: QueryRequest,
        subscription: Option<SubscriptionQuery>,
    ) -> Self {
        let instructions = Instructions(&request.processing_instructions);
        let (id, deadline) = (request.message_identifier.clone(), Instant::now() + instructions.timeout());
        let kind = match (subscription, instructions.results()) {
            (Some(subscription), _) => Kind::Initial(subscription),
            (None, Some(wanted)) => Kind::Scatter { wanted },
            _ if instructions.is_streaming() => Kind::Streaming { permits: WINDOW_MIN, window: WINDOW_MAX },
            _ => Kind::Direct,
        };
        let key = ProcessingKey::ServerSupportsStreaming.into();
        request.processing_instructions.retain(|it| it.key != key);
        if let Kind::Streaming { .. } = kind {
            let value = Some(MetaDataValue { data: Some(Data::BooleanValue(true)) });
            request.processing_instructions.push(ProcessingInstruction { key, value });
        }
        let (replies, tickets) = (router.admission.mailbox(), BTreeMap::new());
        let mut gather = Self {
            router,
            context,
            id,
            request,
            kind,
            deadline,
            replies,
            tickets,
            has_answer: false,
            has_empty_stream: false,
            failed: BTreeSet::new(),
            error: None,
        };
        match timeout_at(deadline, gather.router.handlers.wait_for(context, &gather.request.query)).await {
            Ok(Ok(handlers)) => gather.scatter(handlers),
            Ok(Err(why)) => gather.fail(&why),
            Err(_) => gather.scatter(Vec::new()),
        }
        gather
    }

    /// Returns the next response for the caller.
    pub(super) async fn next(&mut self) -> Option<QueryResponse> {
        let response = loop {
            if self.tickets.is_empty() {
                break self.error.take().filter(|_| self.has_answer || !self.has_empty_stream)?;
            }
            let reply = match self.kind {
                Kind::Streaming { .. } if self.has_answer && self.error.is_none() => Ok(self.replies.next().await),
                _ => timeout_at(self.deadline, self.replies.next()).await,
            };
            match reply {
                Ok(Ok((from, reply))) => match self.receive(from, reply) {
                    Some(response) => break response,
                    None => continue,
                },
                Ok(Err(overflow)) => self.error = Some(failed(not_dispatched(&self.request.query, overflow))),
                Err(_) if self.has_answer || self.is_scatter() => {}
                Err(_) => self.fail("no handler answered within its timeout"),
            }
            self.tickets.clear();
        };
        Some(QueryResponse { request_identifier: self.id.clone(), ..response })
    }

    fn scatter(&mut self, handlers: Vec<Arc<QueryHandler>>) {
        // A second subscriber to a Flux repeats the query with its id, and late replies to the first must not end it.
        let is_recent = self.router.recent.lock().contains(&xxh3_64(self.id.as_bytes()));
        if self.id.is_empty() || is_recent || handlers.iter().any(|it| it.is_pending(&self.id)) {
            self.request.message_identifier = Uuid::new_v4().to_string();
        }
        self.send_to_each_application(handlers);
    }

    fn send_to_each_application(&mut self, mut handlers: Vec<Arc<QueryHandler>>) {
        if handlers.is_empty() && !self.is_scatter() {
            self.hold(failed(no_handler(&self.request.query)));
        }
        handlers.sort_by_key(|it| xxh3_64_with_seed(self.request.message_identifier.as_bytes(), it.id));
        for handler in handlers {
            if self.tickets.values().all(|it| it.handler.component() != handler.component())
                && let Err(why) = self.send(&handler)
            {
                self.fail(&why);
            }
        }
    }

    fn send(&mut self, handler: &Arc<QueryHandler>) -> Result<(), String> {
        let (request, request_id) = (self.request.clone(), self.request.message_identifier.clone());
        let (name, priority) = (request.query.clone(), Instructions(&request.processing_instructions).priority());
        let (id, message) = match &self.kind {
            Kind::Initial(it) => {
                let query = SubscriptionQuery { query_request: Some(request), ..it.clone() };
                (initial_id(&it.subscription_identifier), about_subscription(Subscribing::GetInitialResult(query)))
            }
            _ => (request_id.clone(), to_handler(ToHandler::Query(request))),
        };
        let follow_up = matches!(self.kind, Kind::Streaming { .. }).then(|| flow_control(&request_id, WINDOW_MIN));
        let mut ticket = handler.send(Delivery { id, name, priority, message, follow_up }, &self.replies)?;
        ticket.cancel = Some(to_handler(ToHandler::QueryCancel(QueryReference { request_id })));
        self.tickets.insert(handler.id, ticket);
        Ok(())
    }

    /// Takes a reply, and returns the response that the caller gets for it, if any.
    fn receive(&mut self, from: u64, reply: Reply<QueryResponse>) -> Option<QueryResponse> {
        let ticket = self.tickets.remove(&from)?;
        let handler = ticket.handler.clone();
        match reply {
            // The handlers of one instance share its stream, so the results of another one may follow.
            Reply::Response(it) if is_error(&it) && matches!(self.kind, Kind::Streaming { .. }) => {
                handler.notify(flow_control(&self.request.message_identifier, 1));
                self.tickets.insert(from, ticket);
                self.failed.insert(from);
                self.hold(it);
                if self.has_answer {
                    self.deadline = Instant::now() + ERROR_WAIT;
                }
            }
            Reply::Response(it) if is_error(&it) && !self.has_answer && !self.is_scatter() => self.hold(it),
            Reply::Response(response) => {
                self.tickets.insert(from, ticket);
                self.accept(&handler, response.encoded_len());
                return Some(response);
            }
            Reply::Complete if self.failed.contains(&from) => {}
            Reply::Complete => self.has_empty_stream |= !self.has_answer && matches!(self.kind, Kind::Streaming { .. }),
            Reply::Returned => {
                let mut others = self.router.handlers.of(self.context, &self.request.query);
                others.retain(|it| it.component() == handler.component());
                self.send_to_each_application(others);
            }
            Reply::Lost => self.fail(&format!("handler {} disconnected; send the query again", handler.client())),
        }
        None
    }

    /// Records that a response of this length goes to the caller.
    fn accept(&mut self, handler: &QueryHandler, length: usize) {
        (self.has_answer, self.error) = (true, None);
        match &mut self.kind {
            Kind::Scatter { wanted } => {
                *wanted -= 1;
                return self.tickets.retain(|_, _| *wanted > 0);
            }
            Kind::Streaming { permits, window } => {
                *window = (UNREAD_BYTES_MAX / 8 / (length + MESSAGE_BYTES)).clamp(2, *window);
                *permits -= 1;
                if *permits <= *window / 2 {
                    handler.notify(flow_control(&self.request.message_identifier, *window - *permits));
                    *permits = *window;
                }
            }
            Kind::Direct | Kind::Initial(_) => {}
        }
        self.tickets.retain(|id, _| *id == handler.id);
    }

    /// Records that a handler cannot be heard. A scatter-gather query that has results leaves that handler out.
    fn fail(&mut self, why: &str) {
        if !(self.is_scatter() && self.has_answer) {
            self.hold(failed(not_dispatched(&self.request.query, why)));
        }
    }

    /// Keeps the first error, except that any other one says more than a missing handler.
    fn hold(&mut self, error: QueryResponse) {
        if self.error.as_ref().is_none_or(|held| held.error_code == NO_HANDLER) {
            self.error = Some(error);
        }
    }

    const fn is_scatter(&self) -> bool {
        matches!(self.kind, Kind::Scatter { .. })
    }
}

impl Drop for Gather {
    fn drop(&mut self) {
        let mut recent = self.router.recent.lock();
        recent.truncate(RECENT_IDS - 1);
        recent.push_front(xxh3_64(self.id.as_bytes()));
    }
}

/// Returns the id under which the request for a subscription's initial result is pending.
pub(super) fn initial_id(subscription: &str) -> String {
    format!("initial result of {subscription}")
}

pub(super) const fn to_handler(request: ToHandler) -> QueryProviderInbound {
    QueryProviderInbound { request: Some(request), instruction_id: String::new() }
}

pub(super) const fn about_subscription(request: Subscribing) -> QueryProviderInbound {
    to_handler(ToHandler::SubscriptionQueryRequest(SubscriptionQueryRequest { request: Some(request) }))
}

fn flow_control(id: &str, permits: usize) -> QueryProviderInbound {
    let query_reference = Some(QueryReference { request_id: id.into() });
    to_handler(ToHandler::QueryFlowControl(QueryFlowControl { query_reference, permits: permits as i64 }))
}

pub(super) fn no_handler(name: &str) -> ErrorMessage {
    error_message(NO_HANDLER, format!("No handler for query: {name}"))
}

pub(super) fn not_dispatched(name: &str, why: impl std::fmt::Display) -> ErrorMessage {
    error_message("AXONIQ-5002", format!("query {name} failed: {why}"))
}

pub(super) fn failed(error: ErrorMessage) -> QueryResponse {
    let (message_identifier, error_code) = (Uuid::new_v4().to_string(), error.error_code.clone());
    QueryResponse { message_identifier, error_code, error_message: Some(error), ..QueryResponse::default() }
}

const fn is_error(response: &QueryResponse) -> bool {
    response.error_message.is_some() || !response.error_code.is_empty()
}
