//! Assembles the services that only the host offers, and connects them to the node.

use std::{sync::Arc, time::Duration};

use evener::{
    Node,
    integration::gateway::{Gateway, Host, Instruction, ReportedProcessor},
};
use futures::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    bus::{Admission, CommandBus, QueryBus},
    control::Control,
    hosting::{DRAIN_WAIT, Hosting},
    processors::{Admin, Processors},
    proto::{
        admin::event_processor_admin_service_server::EventProcessorAdminServiceServer,
        command::command_service_server::CommandServiceServer, control::platform_service_server::PlatformServiceServer,
        query::query_service_server::QueryServiceServer,
    },
    service,
};

/// The least time between two transfers of leadership. Each delays appends, especially if it fails.
const TRANSFER_PAUSE: Duration = Duration::from_secs(30);
/// How long a stopping host stays after its clients have left, because they may ask it for its successor.
const REDIRECT_WAIT: Duration = Duration::from_secs(1);

/// Returns the routes of the control stream and the buses. Other nodes direct clients to `advertised`.
pub(crate) fn routes(node: &Node, advertised: String) -> axum::Router {
    let hosting = Arc::new(Hosting::new(node.applications().expect("only a running node serves a port")));
    let (admission, processors) = (Arc::new(Admission::default()), Arc::new(Processors::new(hosting.clone())));
    let commands = CommandServiceServer::new(CommandBus::new(hosting.clone(), admission.clone()));
    let queries = QueryServiceServer::new(QueryBus::new(hosting.clone(), admission.clone()));
    let admin = EventProcessorAdminServiceServer::new(Admin(processors.clone()));
    let (streams, stopping) = Default::default();
    let control = Control { address: advertised.clone(), hosting, processors, streams, stopping };
    control.hosting.node.serve(advertised, Arc::new(AxonGateway { control: control.clone(), admission }));
    tokio::spawn(maintain(control.clone()));
    service::routes(PlatformServiceServer::new(control))
        .merge(service::routes(commands))
        .merge(service::routes(queries))
        .merge(service::routes(admin))
}

/// Follows the choice of the host and balances processors, until the node stops.
async fn maintain(Control { hosting, processors, streams, .. }: Control) {
    let mut transfer_after = Instant::now();
    while hosting.node.changed().await {
        let has_applications = hosting.refresh().await == Host::Here && !streams.is_empty();
        if has_applications && Instant::now() >= transfer_after && hosting.node.avoid_leading().await {
            transfer_after = Instant::now() + TRANSFER_PAUSE;
        }
        processors.balance();
    }
}

struct AxonGateway {
    control: Control,
    admission: Arc<Admission>,
}

impl Gateway for AxonGateway {
    fn processors(&self) -> Vec<ReportedProcessor> {
        self.control.processors.list()
    }

    fn instruct<'a>(&'a self, processor: &'a str, instruction: Instruction) -> BoxFuture<'a, Result<(), String>> {
        self.control.processors.instruct(processor, instruction).boxed()
    }

    fn drain(&self) -> BoxFuture<'_, ()> {
        let Control { hosting, streams, stopping, .. } = &self.control;
        let draining = async {
            // Without a successor the applications stay, since their running handlers need the event store.
            if streams.close() && !streams.is_empty() && matches!(hosting.locate().await, Host::Other { .. }) {
                streams.wait().await;
                sleep(REDIRECT_WAIT).await;
            }
            self.admission.close().await;
        };
        timeout(DRAIN_WAIT, draining).map(|_| stopping.cancel()).boxed()
    }
}
