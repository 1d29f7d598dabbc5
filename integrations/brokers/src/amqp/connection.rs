//! Connecting to an AMQP broker, and the meaning of its errors.

use std::{io, sync::Arc};

use lapin::{
    AsyncTcpStream, Connection, ConnectionProperties, ErrorKind,
    types::ShortString,
    uri::{AMQPUri, AMQPUserInfo, SASLMechanism},
};
use parking_lot::Mutex;
use tokio::{io::duplex, net::TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::{compat::TokioAsyncReadCompatExt, either::Either};

use super::{
    frames::{Flaws, Frames},
    relay::{BUFFER_BYTES, relay, runtime},
};
use crate::{
    broker::{Broker, Host},
    failure::{CONNECT_TIMEOUT, Failure, Result, within},
};

const HEARTBEAT_SECONDS: u16 = 10;
/// The reply codes ACCESS_REFUSED, NOT_FOUND, PRECONDITION_FAILED and NOT_ALLOWED.
const REFUSALS: [u16; 4] = [403, 404, PRECONDITION_FAILED, 530];
const PRECONDITION_FAILED: u16 = 406;

pub(super) type Socket = Either<TcpStream, TlsStream<TcpStream>>;

pub(super) enum Login {
    Plain(AMQPUserInfo),
    /// The client certificate names the user.
    External,
}

/// Returns a connection, and the flaws of its deliveries.
pub(super) async fn connect(broker: &Broker) -> Result<(Connection, Flaws)> {
    broker.first(|host| within(CONNECT_TIMEOUT, connect_to(broker, host))).await
}

async fn connect_to(broker: &Broker, host: Host) -> Result<(Connection, Flaws)> {
    let mut uri = AMQPUri { vhost: short("virtual host", &broker.vhost)?.into(), ..AMQPUri::default() };
    uri.query.heartbeat = Some(HEARTBEAT_SECONDS);
    let ((socket, login), (near, far)) = (open(broker, host).await?, duplex(BUFFER_BYTES));
    match login {
        Login::Plain(user) => uri.authority.userinfo = user,
        Login::External => uri.query.auth_mechanism = Some(SASLMechanism::External),
    }
    let (frames, failure) = (Frames::default(), Arc::new(Mutex::new(None)));
    let (flaws, reported, near) = (frames.flaws.clone(), failure.clone(), Mutex::new(Some(near.compat())));
    tokio::spawn(relay(socket, far, frames, move |error| *reported.lock() = Some(Failure::of_io(&error))));
    let stream = async move |_, _| {
        let stream = near.lock().take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected))?;
        Ok(AsyncTcpStream::Plain(stream))
    };
    let properties = ConnectionProperties::default().with_connection_name("evener bridge".into());
    match Connection::connector(uri, runtime(), stream, properties).await.map_err(Failure::from) {
        Ok(connection) => Ok((connection, flaws)),
        Err(unexplained @ Failure::Unavailable(_)) => Err(failure.lock().take().unwrap_or(unexplained)),
        Err(refused) => Err(refused),
    }
}

/// Opens a socket with the present certificates, and returns it with the login for it.
pub(super) async fn open(broker: &Broker, host: Host) -> Result<(Socket, Login)> {
    let stream = TcpStream::connect((host.name.as_str(), host.port)).await?;
    stream.set_nodelay(true)?;
    let tls = broker.tls.as_ref().map(|tls| tls.current().config);
    let login = match &broker.login {
        Some((user, password)) => Login::Plain(AMQPUserInfo { username: user.clone(), password: password.current() }),
        None if tls.as_ref().is_some_and(|tls| tls.client_auth_cert_resolver.has_certs()) => Login::External,
        None => Login::Plain(AMQPUserInfo::default()),
    };
    let Some(tls) = tls else { return Ok((Either::Left(stream), login)) };
    let name = host.name.try_into().map_err(io::Error::other)?;
    Ok((Either::Right(TlsConnector::from(tls).connect(name, stream).await?), login))
}

/// Returns whether the broker has refused the arguments of a request. RabbitMQ uses the same code for a stream whose
/// replica has not started yet.
pub(super) fn is_precondition(error: &lapin::Error) -> bool {
    let ErrorKind::ProtocolError(reply) = error.kind() else { return false };
    reply.get_id() == PRECONDITION_FAILED && !lacks_replica(reply.get_message().as_str())
}

fn lacks_replica(reply: &str) -> bool {
    reply.contains("does not have a running replica")
}

pub(super) fn short(what: &str, text: &str) -> Result<ShortString> {
    ShortString::try_new(text).map_err(|_| Failure::Refused(format!("the {what} is longer than AMQP's 255 bytes")))
}

impl From<lapin::Error> for Failure {
    fn from(error: lapin::Error) -> Self {
        match error.kind() {
            ErrorKind::IOError(error) => Self::of_io(error),
            ErrorKind::ProtocolError(reply) if lacks_replica(reply.get_message().as_str()) => Self::unavailable(error),
            ErrorKind::ProtocolError(reply) if REFUSALS.contains(&reply.get_id()) => {
                Self::Refused(reply.get_message().to_string())
            }
            _ => Self::unavailable(error),
        }
    }
}
