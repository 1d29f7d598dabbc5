//! Directs applications to the host, and serves their control streams.

use std::{sync::Arc, time::Duration};

use evener::{engine::Role, integration::gateway::Host};
use futures::{StreamExt, stream};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    ack::ack,
    bounds::check_streams,
    hosting::{DRAIN_WAIT, Hosting, moved},
    processors::{Instance, Processors},
    proto::control::{
        ClientIdentification, NodeInfo, PlatformInboundInstruction, PlatformInfo, PlatformOutboundInstruction,
        RequestReconnect, platform_inbound_instruction::Request as FromClient,
        platform_outbound_instruction::Request as ToClient, platform_service_server::PlatformService,
    },
    service::{Answer, Items},
    session::Session,
};

/// How long a client is held while there is no host. It gives up after 5 s, and pauses for 2 s after a refusal.
const HOST_WAIT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The messages that wait for a client to read them.
const OUTBOUND_MESSAGES_MAX: usize = 64;

type Outbound = mpsc::Sender<Result<PlatformOutboundInstruction, Status>>;

/// See the [module](self).
#[derive(Clone)]
pub(crate) struct Control {
    /// The address at which clients reach this node.
    pub address: String,
    pub hosting: Arc<Hosting>,
    pub processors: Arc<Processors>,
    pub streams: TaskTracker,
    /// Cancelled once this node is about to stop, and can no longer find the host.
    pub stopping: CancellationToken,
}

#[async_trait::async_trait]
impl PlatformService for Control {
    type OpenStreamStream = Items<PlatformOutboundInstruction>;

    async fn get_platform_server(&self, request: Request<ClientIdentification>) -> Answer<PlatformInfo> {
        Session::of_control(&request).await?;
        let locating = async {
            loop {
                match self.hosting.locate().await {
                    Host::Here => return platform(String::new(), &self.address, true),
                    // A host that has failed keeps its session for a moment.
                    Host::Other { node, address } if self.hosting.node.answers(&node).await => {
                        return platform(node, &address, false);
                    }
                    _ => sleep(RETRY_DELAY).await,
                }
            }
        };
        let none = || Status::unavailable("no node can serve applications at the moment; see `evener doctor`");
        let found = timeout(HOST_WAIT, self.stopping.run_until_cancelled(locating)).await;
        found.ok().flatten().map(Response::new).ok_or_else(none)
    }

    async fn open_stream(
        &self,
        request: Request<Streaming<PlatformInboundInstruction>>,
    ) -> Answer<Self::OpenStreamStream> {
        let session = Session::of_control(&request).await?;
        check_streams(self.streams.len())?;
        let (control, (outbound, mut messages)) = (self.clone(), mpsc::channel(OUTBOUND_MESSAGES_MAX));
        self.streams.spawn(async move {
            let mut instance = None;
            let end = tokio::select! {
                end = control.read(&session, request.into_inner(), &outbound, &mut instance) => end,
                () = control.send_away(&outbound) => Err(moved()),
                status = session.ended() => Err(status),
            };
            instance.iter().for_each(|instance| control.processors.disconnect(instance));
            if let Err(status) = end {
                let _ = outbound.try_send(Err(status));
            }
        });
        Ok(Response::new(stream::poll_fn(move |context| messages.poll_recv(context)).boxed()))
    }
}

impl Control {
    async fn read(
        &self,
        session: &Session,
        mut inbound: Streaming<PlatformInboundInstruction>,
        outbound: &Outbound,
        instance: &mut Option<Arc<Instance>>,
    ) -> Result<(), Status> {
        let (mut may_report, mut _registration) = (true, None);
        while let Some(PlatformInboundInstruction { request, instruction_id }) = inbound.message().await? {
            let is_supported = !matches!(request, None | Some(FromClient::SubscribeTopologyChanges(_)));
            match (request, &*instance) {
                (Some(FromClient::Register(client)), None) => {
                    _registration =
                        Some(session.refusals.register(session.caller().connection(), &client.component_name));
                    *instance = Some(self.processors.connect(Instance::new(session.context_name(), client, outbound)));
                }
                (Some(FromClient::EventProcessorInfo(info)), Some(from)) if may_report => {
                    match session.check(Role::Process) {
                        Ok(()) => self.processors.report(from, session, &info).await,
                        Err(denied) if denied.code() == tonic::Code::PermissionDenied => {
                            tracing::warn!(why = denied.message(), "the processors of an instance are not listed");
                            may_report = false;
                        }
                        Err(status) => return Err(status),
                    }
                }
                (Some(FromClient::Result(result)), Some(from)) => from.on_result(result),
                _ => {}
            }
            if let Some(ack) = ack(instruction_id, is_supported) {
                send(outbound, ToClient::Ack(ack)).await;
            }
        }
        Ok(())
    }

    /// Asks the client to reconnect once this node is not the host, and gives it the time to do so.
    async fn send_away(&self, outbound: &Outbound) {
        match self.hosting.require().await {
            Ok(()) => self.hosting.ended().await,
            // If the host advertises a wrong address, the client returns at once.
            Err(_) => sleep(RETRY_DELAY).await,
        }
        send(outbound, ToClient::RequestReconnect(RequestReconnect {})).await;
        sleep(DRAIN_WAIT).await;
    }
}

async fn send(outbound: &Outbound, request: ToClient) {
    let _ = outbound.send(Ok(PlatformOutboundInstruction { request: Some(request), ..Default::default() })).await;
}

fn platform(node_name: String, address: &str, same_connection: bool) -> PlatformInfo {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let (host_name, grpc_port) = (host.trim_matches(['[', ']']).into(), port.parse().unwrap_or(0));
    PlatformInfo { primary: Some(NodeInfo { host_name, grpc_port, node_name, ..NodeInfo::default() }), same_connection }
}
