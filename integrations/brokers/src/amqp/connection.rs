//! Connecting to an AMQP broker, and the meaning of its errors.

use lapin::{
    AsyncTcpStream, Connection, ConnectionProperties, ErrorKind, runtime,
    types::ShortString,
    uri::{AMQPUri, AMQPUserInfo, SASLMechanism},
};

use crate::{
    broker::{Broker, Host},
    failure::{CONNECT_TIMEOUT, Failure, Result, within},
};

const HEARTBEAT_SECONDS: u16 = 10;
/// The reply codes ACCESS_REFUSED, NOT_FOUND, PRECONDITION_FAILED and NOT_ALLOWED.
const REFUSALS: [u16; 4] = [403, 404, PRECONDITION_FAILED, 530];
pub(super) const PRECONDITION_FAILED: u16 = 406;

pub(super) async fn connect(broker: &Broker) -> Result<Connection> {
    broker.first(|host| within(CONNECT_TIMEOUT, connect_to(broker, host))).await
}

async fn connect_to(broker: &Broker, host: Host) -> Result<Connection> {
    let mut uri = AMQPUri { vhost: short("virtual host", &broker.vhost)?.into(), ..AMQPUri::default() };
    uri.query.heartbeat = Some(HEARTBEAT_SECONDS);
    let tls = broker.tls.clone();
    if let Some((username, password)) = broker.login.clone() {
        uri.authority.userinfo = AMQPUserInfo { username, password };
    } else if tls.as_ref().is_some_and(|tls| tls.client_auth_cert_resolver.has_certs()) {
        uri.query.auth_mechanism = Some(SASLMechanism::External);
    }
    let runtime = runtime::default_runtime()?;
    let connecting = Connection::connector(
        uri,
        runtime,
        async move |_, runtime| {
            let addresses = runtime.to_socket_addrs((host.name.clone(), host.port));
            let stream = AsyncTcpStream::connect(&runtime, addresses).await?;
            let Some(tls) = &tls else { return Ok(stream) };
            Ok(stream.into_rustls(&tls.clone().into(), &host.name).await?)
        },
        ConnectionProperties::default().with_connection_name("evener bridge".into()),
    );
    Ok(connecting.await?)
}

pub(super) fn short(what: &str, text: &str) -> Result<ShortString> {
    ShortString::try_new(text).map_err(|_| Failure::Refused(format!("the {what} is longer than AMQP's 255 bytes")))
}

impl From<lapin::Error> for Failure {
    fn from(error: lapin::Error) -> Self {
        match error.kind() {
            ErrorKind::IOError(error) => Self::of_io(error),
            ErrorKind::ProtocolError(reply) if REFUSALS.contains(&reply.get_id()) => {
                Self::Refused(reply.get_message().to_string())
            }
            _ => Self::unavailable(error),
        }
    }
}
