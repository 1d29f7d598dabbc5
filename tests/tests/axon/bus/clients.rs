//! The calls that clients make to the buses and the control service.

use evener::Credentials;
use evener_axon::{
    Channel,
    proto::{
        FlowControl, MetaDataValue, ProcessingInstruction, ProcessingKey, SerializedObject,
        command::{self, Command, CommandResponse, command_service_client::CommandServiceClient},
        control::{self, ClientIdentification, platform_service_client::PlatformServiceClient},
        meta_data_value::Data,
        query::{self, QueryRequest, QueryResponse, SubscriptionQuery, query_service_client::QueryServiceClient},
    },
    tonic::{Response, Status, Streaming},
};
use evener_tests::test_cluster::{TIMEOUT, pause};
use futures::{StreamExt, stream::BoxStream};
use tokio::{sync::mpsc, task::JoinHandle, time::timeout};
use uuid::Uuid;

pub(crate) use evener_axon::proto::{
    command::{command_provider_inbound::Request as ToCommands, command_provider_outbound::Request as FromCommands},
    control::{
        platform_inbound_instruction::Request as FromClient, platform_outbound_instruction::Request as ToClient,
    },
    query::{
        query_provider_inbound::Request as ToQueries, query_provider_outbound::Request as FromQueries,
        subscription_query_request::Request as Subscribing, subscription_query_response::Response as Update,
    },
};

pub(crate) use crate::axon::store::Nodes;

impl Nodes {
    /// Starts one node, and connects to it.
    pub(crate) async fn with_channel() -> (Self, Channel) {
        let nodes = Self::start(1, &[]).await;
        let channel = nodes.channel(1);
        (nodes, channel)
    }

    pub(crate) fn channel(&self, node: usize) -> Channel {
        Channel::new(&format!("axon://{}", self.address(&format!("n{node}"))), Credentials::new()).unwrap()
    }

    /// Creates a token for one context of a secure node, and connects with it.
    pub(crate) async fn log_in(&mut self, name: &str, context: &str, flags: &[&str]) -> (Channel, String) {
        self.cluster.log_in_at("n1");
        self.cluster.run(&["context", "create", context]).await;
        let token = self.cluster.run_ok(&[&["token", "create", name, "--context", context], flags].concat()).await;
        let file = self.cluster.folder().join(name);
        std::fs::write(&file, token).unwrap();
        let credentials = Credentials::new().ca_file(self.cluster.folder().join("n1/tls/ca.pem")).token_file(&file);
        let url = format!("axons://{}/{context}", self.address("n1"));
        (Channel::new(&url, credentials).unwrap(), file.display().to_string())
    }
}

/// A call with a stream in each direction.
pub(crate) struct Duplex<O, I> {
    pub outbound: mpsc::UnboundedSender<O>,
    pub inbound: Streaming<I>,
}

pub(crate) type Commands = Duplex<command::CommandProviderOutbound, command::CommandProviderInbound>;
pub(crate) type Queries = Duplex<query::QueryProviderOutbound, query::QueryProviderInbound>;
pub(crate) type Subscription = Duplex<query::SubscriptionQueryRequest, query::SubscriptionQueryResponse>;
pub(crate) type Control = Duplex<control::PlatformInboundInstruction, control::PlatformOutboundInstruction>;

impl<O: Send + 'static, I> Duplex<O, I> {
    pub(crate) async fn call(
        start: impl AsyncFnOnce(BoxStream<'static, O>) -> Result<Response<Streaming<I>>, Status>,
    ) -> Result<Self, Status> {
        let (outbound, mut messages) = mpsc::unbounded_channel();
        let inbound = start(futures::stream::poll_fn(move |context| messages.poll_recv(context)).boxed()).await?;
        Ok(Self { outbound, inbound: inbound.into_inner() })
    }

    pub(crate) async fn next(&mut self) -> I {
        soon(self.inbound.message()).await.unwrap().expect("the call is open")
    }

    /// Skips messages until the call fails.
    pub(crate) async fn failure(&mut self) -> Status {
        loop {
            match soon(self.inbound.message()).await {
                Ok(message) => assert!(message.is_some(), "the call has ended without an error"),
                Err(status) => return status,
            }
        }
    }

    /// Half-closes the call, and waits until the node has ended it.
    pub(crate) async fn close(mut self) {
        drop(self.outbound);
        while soon(self.inbound.message()).await.unwrap().is_some() {}
    }
}

impl Commands {
    /// Subscribes to the command `c`.
    pub(crate) async fn open(channel: &Channel, client: &str, load_factor: i32, permits: i64) -> Result<Self, Status> {
        let mut call = Self::call(async |it| CommandServiceClient::new(channel.clone()).open_stream(it).await).await?;
        let (command, client_id) = ("c".into(), client.into());
        let to = command::CommandSubscription { command, client_id, load_factor, ..Default::default() };
        let request = Some(FromCommands::Subscribe(to));
        call.outbound.send(command::CommandProviderOutbound { request, instruction_id: "1".into() }).unwrap();
        assert!(
            matches!(call.next().await.request, Some(ToCommands::Ack(it)) if it.success && it.instruction_id == "1")
        );
        call.grant(permits);
        Ok(call)
    }

    pub(crate) fn send(&self, request: FromCommands) {
        self.outbound.send(command::CommandProviderOutbound { request: Some(request), ..Default::default() }).unwrap();
    }

    pub(crate) fn grant(&self, permits: i64) {
        self.send(FromCommands::FlowControl(FlowControl { permits, ..Default::default() }));
    }

    pub(crate) async fn command(&mut self) -> Command {
        let Some(ToCommands::Command(command)) = self.next().await.request else { panic!("expected a command") };
        command
    }

    pub(crate) fn answer(&self, command: Command, text: &str) {
        let (request_identifier, payload) = (command.message_identifier, payload(text));
        self.send(FromCommands::CommandResponse(CommandResponse { request_identifier, payload, ..Default::default() }));
    }

    pub(crate) fn answer_all(mut self, text: &'static str) {
        tokio::spawn(async move {
            while let Ok(Some(Some(ToCommands::Command(it)))) =
                self.inbound.message().await.map(|it| it.map(|it| it.request))
            {
                self.answer(it, text);
            }
        });
    }
}

impl Queries {
    /// Subscribes to the query `q`.
    pub(crate) async fn open(channel: &Channel, application: &str) -> Result<Self, Status> {
        let mut call = Self::without_waiting(channel, application).await?;
        call.sync().await;
        Ok(call)
    }

    pub(crate) async fn without_waiting(channel: &Channel, application: &str) -> Result<Self, Status> {
        let call = Self::call(async |it| QueryServiceClient::new(channel.clone()).open_stream(it).await).await?;
        for result_name in ["one", "many"].map(String::from) {
            let (query, component_name) = ("q".into(), application.into());
            call.send(FromQueries::Subscribe(query::QuerySubscription {
                query,
                component_name,
                result_name,
                ..Default::default()
            }));
        }
        call.send(FromQueries::FlowControl(FlowControl { permits: 1_000, ..Default::default() }));
        Ok(call)
    }

    /// Waits until the node has read all messages, and checks that it has sent none.
    pub(crate) async fn sync(&mut self) {
        self.outbound.send(query::QueryProviderOutbound { request: None, instruction_id: "sync".into() }).unwrap();
        let next = self.next().await.request;
        assert!(matches!(next, Some(ToQueries::Ack(_))), "{next:?}");
    }

    pub(crate) fn send(&self, request: FromQueries) {
        self.outbound.send(query::QueryProviderOutbound { request: Some(request), ..Default::default() }).unwrap();
    }

    pub(crate) async fn query(&mut self) -> QueryRequest {
        let Some(ToQueries::Query(query)) = self.next().await.request else { panic!("expected a query") };
        query
    }

    pub(crate) fn answer(&self, to: &QueryRequest, text: &str) {
        let (request_identifier, payload) = (to.message_identifier.clone(), payload(text));
        self.send(FromQueries::QueryResponse(QueryResponse { request_identifier, payload, ..Default::default() }));
    }

    pub(crate) fn complete(&self, query: &QueryRequest) {
        let request_id = query.message_identifier.clone();
        self.send(FromQueries::QueryComplete(query::QueryComplete { request_id, ..Default::default() }));
    }
}

impl Subscription {
    /// Opens a subscription query for `q`.
    pub(crate) async fn open(channel: &Channel, id: &str, permits: i64) -> Result<Self, Status> {
        let call = Self::call(async |it| QueryServiceClient::new(channel.clone()).subscription(it).await).await?;
        call.send(Subscribing::FlowControl(SubscriptionQuery { number_of_permits: permits, ..Default::default() }));
        let (subscription_identifier, query_request) = (id.into(), Some(query([])));
        call.send(Subscribing::Subscribe(SubscriptionQuery {
            subscription_identifier,
            query_request,
            ..Default::default()
        }));
        Ok(call)
    }

    pub(crate) fn send(&self, request: Subscribing) {
        self.outbound.send(query::SubscriptionQueryRequest { request: Some(request) }).unwrap();
    }
}

impl Control {
    pub(crate) async fn open(channel: &Channel, client: &str) -> Self {
        let call =
            Self::call(async |it| PlatformServiceClient::new(channel.clone()).open_stream(it).await).await.unwrap();
        let (client_id, component_name) = (client.into(), "shop".into());
        call.send(FromClient::Register(ClientIdentification { client_id, component_name, ..Default::default() }));
        call
    }

    pub(crate) fn send(&self, request: FromClient) {
        let _ =
            self.outbound.send(control::PlatformInboundInstruction { request: Some(request), ..Default::default() });
    }

    /// Sends a heartbeat, and waits for its acknowledgement.
    pub(crate) async fn sync(&mut self) {
        let request = Some(FromClient::Heartbeat(control::Heartbeat {}));
        self.outbound.send(control::PlatformInboundInstruction { request, instruction_id: "h".into() }).unwrap();
        assert!(matches!(self.next().await.request, Some(ToClient::Ack(it)) if it.success && it.instruction_id == "h"));
    }
}

pub(crate) fn command<const N: usize>(with: [(ProcessingKey, Data); N]) -> Command {
    let (message_identifier, processing_instructions) = (Uuid::new_v4().to_string(), with.map(instruction).into());
    Command { message_identifier, name: "c".into(), processing_instructions, ..Command::default() }
}

pub(crate) fn query<const N: usize>(with: [(ProcessingKey, Data); N]) -> QueryRequest {
    let Command { message_identifier, processing_instructions, .. } = command(with);
    QueryRequest { message_identifier, query: "q".into(), processing_instructions, ..QueryRequest::default() }
}

pub(crate) fn instruction((key, data): (ProcessingKey, Data)) -> ProcessingInstruction {
    ProcessingInstruction { key: key.into(), value: Some(MetaDataValue { data: Some(data) }) }
}

/// Sends a command. The task returns the payload of the response, or its error.
pub(crate) fn dispatch(channel: &Channel, command: Command) -> JoinHandle<String> {
    let mut client = CommandServiceClient::new(channel.clone());
    tokio::spawn(async move {
        match soon(client.dispatch(command)).await.map(Response::into_inner) {
            Ok(CommandResponse { error_code, error_message: Some(it), .. }) => format!("{error_code} {}", it.message),
            Ok(response) => text(response.payload),
            Err(status) => format!("{:?}", status.code()),
        }
    })
}

/// Sends a query. The task returns the payload or the error code of each response.
pub(crate) fn ask(channel: &Channel, query: QueryRequest) -> JoinHandle<Vec<String>> {
    let (mut client, id) = (QueryServiceClient::new(channel.clone()), query.message_identifier.clone());
    tokio::spawn(async move {
        let responses = match client.query(query).await {
            Ok(responses) => {
                responses.into_inner().map(Result::unwrap).inspect(|it| assert_eq!(it.request_identifier, id))
            }
            Err(status) => return vec![format!("{:?}", status.code())],
        };
        soon(responses.map(|it| it.error_code + &text(it.payload)).collect()).await
    })
}

pub(crate) fn payload(text: &str) -> Option<SerializedObject> {
    Some(SerializedObject { data: text.to_owned().into(), ..SerializedObject::default() })
}

pub(crate) fn text(payload: Option<SerializedObject>) -> String {
    String::from_utf8(payload.unwrap_or_default().data.into()).unwrap()
}

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.expect("it happens in time")
}

pub(crate) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    soon(async {
        while !holds().await {
            pause().await;
        }
    })
    .await;
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in {text}");
}
