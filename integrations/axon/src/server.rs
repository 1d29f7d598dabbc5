//! The port for Axon's clients.

use std::time::Duration;

use axum::{
    Extension,
    body::Body,
    extract::Request,
    middleware::{Next, from_fn},
    response::Response,
};
use evener::{
    node::NodeBuilder,
    protocol::{Caller, Protocol},
};
use tonic::{Code, Status};

use crate::{
    contexts, error,
    overruns::Overruns,
    proto::{
        admin::context_admin_service_server::ContextAdminServiceServer,
        streams::persistent_stream_service_server::PersistentStreamServiceServer,
    },
    refusals::Refusals,
    routing, service,
    session::TOKEN_HEADER,
    store, streams,
};

/// An application has one connection, on which each pending command and each subscription query is a call. If they
/// used up all calls, their handlers could not load aggregates, so the buses refuse overload well below this.
const CALLS_MAX: u32 = 1 << 17;
/// The connector never repeats a request, and by default waits 10 s for its answer.
const RETRY_TIME: Duration = Duration::from_secs(9);
/// A frozen client holds commands, so it is disconnected after these two times.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_WAIT: Duration = Duration::from_secs(8);

/// Makes a node serve Axon's protocol if the builder has the setting `axon.listen`.
///
/// ```no_run
/// # async fn example() -> evener::Result {
/// evener_axon::enable(evener::Node::from_env()?).start().await?.run().await
/// # }
/// ```
pub fn enable(builder: NodeBuilder) -> NodeBuilder {
    let mut addresses = (None, None);
    let builder = builder.operating(|own| addresses = (own.axon_listen.clone(), own.axon_advertise.clone()));
    let (Some(listen), advertise) = addresses else { return builder };
    let mut protocol = Protocol::new("axon", listen, TOKEN_HEADER);
    protocol.advertise = advertise;
    protocol.calls_max = CALLS_MAX;
    (protocol.ping_interval, protocol.ping_wait) = (PING_INTERVAL, PING_WAIT);
    protocol.retry_time = RETRY_TIME;
    protocol.status = error::status;
    builder.protocol(protocol, |node, advertised| {
        let refusals = Refusals::default();
        store::routes()
            .merge(routing::routes(node, advertised, refusals.clone()))
            .merge(service::routes(PersistentStreamServiceServer::new(streams::Service::default())))
            .merge(service::routes(ContextAdminServiceServer::new(contexts::Service)))
            .fallback(async || Status::unimplemented("").into_http::<Body>())
            .layer(from_fn(explained))
            .layer((Extension(Overruns::default()), Extension(refusals)))
    })
}

/// Records a call that is not implemented, and adds the message that a generated service omits for an unknown method.
async fn explained(refusals: Extension<Refusals>, caller: Extension<Caller>, request: Request, next: Next) -> Response {
    let uri = request.uri().clone();
    let response = next.run(request).await;
    let Some(status) = Status::from_header_map(response.headers()).filter(|it| it.code() == Code::Unimplemented) else {
        return response;
    };
    let (method, alternatives) =
        (uri.path().rsplit('.').next().unwrap_or_default(), "docs/integrate/axon.md lists the alternatives");
    refusals.record(caller.connection(), method, &format!("Evener does not implement it; {alternatives}"));
    if !status.message().is_empty() {
        return response;
    }
    error::coded(Code::Unimplemented, "AXONIQ-1002", format!("Evener does not implement {method}; {alternatives}"))
        .into_http()
}
