//! The listeners of a node for clients: HTTP, and the ports of other protocols.

use std::{sync::Arc, time::Duration};

use axum::Router;
use evener_cluster::transport::tcp::explain;
use parking_lot::Mutex;
use tokio::{net::TcpListener, runtime::Handle, task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    codes,
    engine::EngineCell,
    error::ApiError,
    metrics::Metrics,
    process::{health::Health, open_files::connections_max, threads::Threads},
    runners::remote::RemoteWorkers,
    server::{
        self, Gate, Hosts, Http2, Tls,
        protocol::{self, Protocol},
    },
    settings::{Address, SecuritySettings, Settings},
};

/// Maximum number of connections on the port of another protocol.
const PROTOCOL_CONNECTIONS_MAX: usize = 1_024;

/// How long open requests may take when the node stops. Then they are aborted, since those that follow events never
/// end.
const CLOSE_WAIT: Duration = Duration::from_secs(1);

/// The HTTP listener and server of a node.
pub struct ClientListener {
    url: String,
    serving: Mutex<Vec<JoinHandle<()>>>,
    /// The names of other protocols, with their advertised addresses.
    pub protocols: Mutex<Vec<(&'static str, String)>>,
    gate: Arc<Gate>,
    tls: Option<Tls>,
    runtime: Handle,
    stop: CancellationToken,
}

impl ClientListener {
    /// Binds the address and serves requests; until the engine is started they are answered that the node is starting.
    pub(super) async fn open(
        settings: &Settings,
        security: &SecuritySettings,
        threads: &Threads,
        cell: EngineCell,
        health: Health,
        metrics: Metrics,
        remote: RemoteWorkers,
        tls: Option<Arc<rustls::ServerConfig>>,
    ) -> Result<Self, ApiError> {
        let runtime = threads.handle();
        let (listener, advertised) = bind(&runtime, &settings.listen, settings.advertise.as_ref()).await?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{advertised}");
        let mut gate = Gate::open(cell, remote, metrics.clone(), health, Hosts::of(settings));
        if tls.is_some() {
            threads.spawn(gate.secure(security));
        }
        let tls = tls.map(|config| Tls::new(Arc::unwrap_or_clone(config), security));
        let gate = Arc::new(gate);
        let (stop, router, max) = (gate.stop.clone(), server::router(gate.clone()), connections_max());
        let serving =
            threads.spawn(server::serve(listener, tls.clone(), router, max, Http2::DEFAULT, metrics, stop.clone()));
        Ok(Self { url, serving: Mutex::new(vec![serving]), protocols: Mutex::default(), gate, tls, runtime, stop })
    }

    /// Serves another protocol through the same gate. `routes` gets the advertised address.
    pub async fn add(&self, protocol: Protocol, routes: impl FnOnce(String) -> Router) -> Result<(), ApiError> {
        let hint = |error: ApiError| error.hint(format!("choose another address with --{}-listen", protocol.name));
        let (listener, advertised) =
            bind(&self.runtime, &protocol.listen, protocol.advertise.as_ref()).await.map_err(hint)?;
        tracing::info!(protocol = protocol.name, address = advertised, "listening");
        self.protocols.lock().push((protocol.name, advertised.clone()));
        let _entered = self.runtime.enter();
        let (http2, tls, stop) = (protocol.http2(), self.tls.clone(), self.stop.clone());
        let router = protocol::router(self.gate.clone(), protocol, routes(advertised));
        // The gauge of connections describes the client port, which may already use half of the open files.
        let (max, metrics) = (PROTOCOL_CONNECTIONS_MAX.min(connections_max() / 2), Metrics::default());
        self.serving.lock().push(tokio::spawn(server::serve(listener, tls, router, max, http2, metrics, stop)));
        Ok(())
    }

    /// Returns the URL that clients use.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Stops accepting requests and lets open ones finish.
    pub(super) async fn close(&self) {
        self.stop.cancel();
        let mut serving = std::mem::take(&mut *self.serving.lock());
        let _ = timeout(CLOSE_WAIT, futures::future::join_all(&mut serving)).await;
        serving.iter().for_each(JoinHandle::abort);
    }
}

impl Drop for ClientListener {
    fn drop(&mut self) {
        self.stop.cancel();
        self.serving.lock().iter().for_each(JoinHandle::abort);
    }
}

/// Binds an address, and returns the one that clients use.
async fn bind(
    runtime: &Handle,
    listen: &Address,
    advertise: Option<&Address>,
) -> Result<(TcpListener, String), ApiError> {
    let address = listen.to_string();
    let failed = |error| ApiError::new(&codes::PORT_IN_USE, explain(&address, &error).to_string());
    let listener = runtime.spawn(TcpListener::bind(address.clone())).await;
    let listener = listener.map_err(std::io::Error::other).flatten().map_err(failed)?;
    let advertised = match advertise {
        Some(advertised) => advertised.to_string(),
        // Port 0 lets the system choose the port.
        None if listen.port() == 0 => listener.local_addr().map_err(failed)?.to_string(),
        None => address,
    };
    Ok((listener, advertised))
}
