//! TLS on the client port, and the limits that apply before a client has authenticated.

use std::{collections::HashMap, io, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::{WRITE_WAIT, deadline::WriteDeadline};
use crate::settings::SecuritySettings;

/// The first byte of a TLS connection: the record type of a handshake.
const HANDSHAKE: u8 = 22;

/// The TLS side of a secure node's client port.
#[derive(Clone)]
pub(crate) struct Tls {
    acceptor: TlsAcceptor,
    handshake_wait: Duration,
    pub(super) connections_per_address: usize,
}

/// A connection that is ready for HTTP.
pub(super) enum Accepted {
    /// TLS buffers writes, so the socket below it needs its own deadline.
    Tls(Box<TlsStream<WriteDeadline<TcpStream>>>),
    Plain(TcpStream),
}

impl Tls {
    /// Offers HTTP/2 and HTTP/1.1 with the certificates of `config`.
    pub(crate) fn new(mut config: ServerConfig, settings: &SecuritySettings) -> Self {
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Self {
            acceptor: Arc::new(config).into(),
            handshake_wait: settings.handshake_wait,
            connections_per_address: settings.connections_per_address as usize,
        }
    }

    /// Completes the handshake, if the client begins one.
    pub(super) async fn handshake(&self, stream: TcpStream) -> io::Result<Accepted> {
        let handshake = async {
            let mut first = [0];
            stream.peek(&mut first).await?;
            if first != [HANDSHAKE] {
                return Ok(Accepted::Plain(stream));
            }
            let stream = WriteDeadline::new(stream, WRITE_WAIT, Arc::default());
            Ok(Accepted::Tls(Box::new(self.acceptor.accept(stream).await?)))
        };
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "it took longer than handshake_wait");
        timeout(self.handshake_wait, handshake).await.map_err(late)?
    }
}

/// The number of open connections from each address.
#[derive(Clone, Default)]
pub(super) struct Addresses(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// One connection, which is counted until this is dropped.
pub(super) struct ConnectionPermit(Addresses, IpAddr);

impl Addresses {
    /// Counts a connection, unless the address has `max` already.
    pub(super) fn enter(&self, address: IpAddr, max: usize) -> Option<ConnectionPermit> {
        let count = *self.0.lock().entry(address).and_modify(|count| *count += 1).or_insert(1);
        // Dropping a refused permit takes it out of the count again.
        let permit = ConnectionPermit(self.clone(), address);
        (count <= max).then_some(permit)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.0.0.lock();
        if let Some(count @ 2..) = counts.remove(&self.1) {
            counts.insert(self.1, count - 1);
        }
    }
}
