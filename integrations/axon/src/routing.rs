//! Assembles the services that only the host offers, and connects them to the node.

use std::{sync::Arc, time::Duration};

use evener::{
    Node,
    integration::gateway::{Gateway, Host, Instruction, RefusedCall, ReportedProcessor},
};
use futures::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    bus::{Admission, CommandBus, QueryBus},
    control::Control,
    handover,
    hosting::{DRAIN_WAIT, Hosting},
    processors::{Admin, Processors},
    proto::{
        admin::event_processor_admin_service_server::EventProcessorAdminServiceServer,
        command::command_service_server::CommandServiceServer, control::platform_service_server::PlatformServiceServer,
        query::query_service_server::QueryServiceServer,
    },
    refusals::Refusals,
    service,
};

/// The least time between two transfers of leadership. Each delays appends, especially if it fails.
const TRANSFER_PAUSE: Duration = Duration::from_secs(30);
/// How long a stopping host stays after its clients have left, because they may ask it for its successor.
const REDIRECT_WAIT: Duration = Duration::from_secs(1);
/// How long a stopping host looks for its successor.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(4);
/// For how long after its start, and how often, a node looks for a host more frequently.
const START_WAIT: Duration = Duration::from_secs(2);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the routes of the control stream and the buses. Other nodes direct clients to `advertised`.
pub(crate) fn routes(node: &Node, advertised: String, refusals: Refusals) -> axum::Router {
    let hosting = Arc::new(Hosting::new(node.applications().expect("only a running node serves a port")));
    let (admission, processors) = (Arc::new(Admission::default()), Arc::new(Processors::new(hosting.clone())));
    let commands = CommandServiceServer::new(CommandBus::new(hosting.clone(), admission.clone()));
    let queries = QueryServiceServer::new(QueryBus::new(hosting.clone(), admission.clone()));
    let admin = EventProcessorAdminServiceServer::new(Admin(processors.clone()));
    let (streams, stopping) = Default::default();
    let control = Control { address: advertised.clone(), hosting, processors, streams, stopping };
    control
        .hosting
        .node
        .serve(advertised, Arc::new(AxonGateway { control: control.clone(), admission: admission.clone(), refusals }));
    let own = control.clone();
    tokio::spawn(async move {
        tokio::select! {
            () = maintain(&own) => {}
            () = handover::run(&own.hosting, &admission, &own.streams) => {}
        }
    });
    service::routes(PlatformServiceServer::new(control))
        .merge(service::routes(commands))
        .merge(service::routes(queries))
        .merge(service::routes(admin))
}

/// Follows the choice of the host and balances processors, until the node stops.
async fn maintain(Control { hosting, processors, streams, .. }: &Control) {
    // The first node of a cluster becomes the host before a second one joins.
    let _ = timeout(START_WAIT, async {
        while hosting.refresh().await == Host::Unknown {
            sleep(START_POLL_INTERVAL).await;
        }
    })
    .await;
    let mut transfer_after = Instant::now();
    while hosting.node.changed().await {
        let has_applications = hosting.refresh().await == Host::Here && !streams.is_empty();
        if has_applications && Instant::now() >= transfer_after && hosting.node.avoid_leading().await {
            transfer_after = Instant::now() + TRANSFER_PAUSE;
        }
        processors.balance();
    }
}

/// Returns whether another node is the host. That is not known while a member that has failed still has its session.
async fn has_successor(hosting: &Hosting) -> bool {
    let until = Instant::now() + SUCCESSOR_WAIT;
    loop {
        match hosting.locate().await {
            Host::Other { .. } => return true,
            _ if Instant::now() < until && hosting.node.has_active_peers() && hosting.node.changed().await => {}
            _ => return false,
        }
    }
}

struct AxonGateway {
    control: Control,
    admission: Arc<Admission>,
    refusals: Refusals,
}

impl Gateway for AxonGateway {
    fn processors(&self) -> Vec<ReportedProcessor> {
        self.control.processors.list()
    }

    fn instruct<'a>(&'a self, processor: &'a str, instruction: Instruction) -> BoxFuture<'a, Result<(), String>> {
        self.control.processors.instruct(processor, instruction).boxed()
    }

    fn instances(&self) -> usize {
        self.control.streams.len()
    }

    fn refused_calls(&self) -> Vec<RefusedCall> {
        self.refusals.recent()
    }

    fn drain(&self) -> BoxFuture<'_, ()> {
        let Control { hosting, streams, stopping, .. } = &self.control;
        let draining = async {
            // Without a successor the applications stay, since their running handlers need the event store.
            if streams.close() && !streams.is_empty() && has_successor(hosting).await {
                streams.wait().await;
                sleep(REDIRECT_WAIT).await;
            }
            self.admission.close().await;
        };
        timeout(SUCCESSOR_WAIT + handover::QUIET_WAIT + DRAIN_WAIT, draining).map(|_| stopping.cancel()).boxed()
    }
}
