//! Servers on a free port.

use super::*;

/// Serves `small`, or anything else that answers, and returns its address.
pub(crate) async fn serve_small(small: Arc<dyn Service>) -> String {
    serve_router(router(small)).await
}

/// Serves an engine, whose requests pass through `service`.
pub(crate) async fn serve_engine<S: Service + 'static>(service: impl FnOnce(Engine) -> S) -> String {
    let (engine, cell) = (crate::engine::tests::alone().await, EngineCell::default());
    cell.set(engine.clone());
    let (remote, metrics, hosts) = Default::default();
    serve_router(crate::server::router(
        Gate::open(cell.clone(), remote, metrics, cell.health(), hosts).serving(Arc::new(service(engine))),
    ))
    .await
}

/// Serves `small` with workers.
pub(crate) async fn serve_with_remote(small: Arc<dyn Service>) -> (String, RemoteWorkers) {
    let remote = RemoteWorkers::default();
    (serve_router(crate::server::router(gate(small, remote.clone()))).await, remote)
}

pub(super) async fn serve_router(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(
        listener,
        None,
        router,
        CONNECTIONS_MAX,
        crate::server::Http2::DEFAULT,
        Metrics::default(),
        CancellationToken::new(),
    ));
    format!("http://{address}")
}

/// All routes over `small`.
pub(crate) fn router(small: Arc<dyn Service>) -> Router {
    crate::server::router(gate(small, RemoteWorkers::default()))
}

pub(super) fn gate(service: Arc<dyn Service>, remote: RemoteWorkers) -> Gate {
    let trouble = Some("no leader".to_owned());
    let health: Health = Arc::new(move || {
        let storage = Check { name: "storage", vital: true, trouble: None, note: None };
        vec![storage, Check { name: "leader", vital: false, trouble: trouble.clone(), note: None }]
    });
    Gate::open(EngineCell::default(), remote, Metrics::default(), health, Hosts::default()).serving(service)
}
