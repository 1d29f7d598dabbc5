//! The addresses of a broker, and the login there.

use std::{fmt, path::Path};

use evener::error::ApiError;
use percent_encoding::percent_decode_str;

use crate::{
    failure::{Failure, Result, usage},
    properties::{self, Properties},
    renewable::Renewable,
    security::{Sasl, Security, Tls},
};

/// A Kafka cluster or an AMQP broker. It is displayed without its login.
#[derive(Clone)]
pub struct Broker {
    is_kafka: bool,
    pub(crate) hosts: Vec<Host>,
    pub(crate) vhost: String,
    /// The user and the password.
    pub(crate) login: Option<(String, Renewable<String>)>,
    pub(crate) sasl: Sasl,
    pub(crate) tls: Option<Renewable<Tls>>,
    /// The properties of librdkafka that the user has given. Later ones take precedence.
    pub(crate) properties: Vec<Renewable<Properties>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Host {
    pub name: String,
    pub port: u16,
}

impl Broker {
    /// Parses `SCHEME://[USER[:PASSWORD]@]HOST[:PORT][,HOST…][/VHOST]`. The schemes are `kafka` and `amqp`, and with
    /// TLS `kafkas` and `amqps`.
    ///
    /// # Errors
    /// If the URL is invalid, a file is unusable, or a setting would have no effect.
    pub fn new(url: &str, security: &Security) -> Result<Self, ApiError> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (is_kafka, has_tls, port) = match scheme {
            "kafka" => (true, false, 9092),
            "kafkas" => (true, true, 9093),
            "amqp" => (false, false, 5672),
            "amqps" => (false, true, 5671),
            _ => return Err(invalid("must begin with kafka://, kafkas://, amqp:// or amqps://")),
        };
        let (user, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        let login = login(user, security.password()?)?;
        let mistakes = [
            (rest.contains(['?', '#']), "takes no parameters"),
            (is_kafka && !path.is_empty(), "has a path: name the topic with --topic"),
            (
                !has_tls && (security.ca.is_some() || security.identity.is_some()),
                "must begin with kafkas:// or amqps:// if certificates are given",
            ),
            (security.sasl != Sasl::Plain && !(is_kafka && login.is_some()), "must name a Kafka user for SCRAM"),
        ];
        if let Some((_, why)) = mistakes.into_iter().find(|(is_wrong, _)| *is_wrong) {
            return Err(invalid(why));
        }
        let hosts: Option<_> = hosts.split(',').map(|host| Host::parse(host, port)).collect();
        Ok(Self {
            is_kafka,
            hosts: hosts.ok_or_else(|| invalid("has an invalid host or port"))?,
            vhost: if path.is_empty() { "/".into() } else { decoded(path)? },
            login,
            sasl: security.sasl,
            tls: has_tls.then(|| security.tls()).transpose()?,
            properties: Vec::new(),
        })
    }

    /// Sets a property of librdkafka, such as `compression.type`. It takes precedence over the bridge's own setting.
    ///
    /// # Errors
    /// If the broker is not Kafka, librdkafka refuses the property, or the guarantees of the bridge depend on it.
    pub fn with_property(self, name: &str, value: &str) -> Result<Self, ApiError> {
        self.with_properties(Renewable::fixed([(properties::checked(name, value)?.into(), value.into())].into()))
    }

    /// Sets the [properties](Self::with_property) in a file, which has lines of the form `NAME=VALUE`.
    ///
    /// # Errors
    /// If the file or one of the properties is unusable.
    pub fn with_properties_file(self, path: impl AsRef<Path>) -> Result<Self, ApiError> {
        self.with_properties(properties::of_file(path.as_ref())?)
    }

    fn with_properties(mut self, properties: Renewable<Properties>) -> Result<Self, ApiError> {
        if !self.is_kafka && !properties.current().is_empty() {
            return Err(invalid("must begin with kafka:// or kafkas:// if Kafka properties are given"));
        }
        self.properties.push(properties);
        Ok(self)
    }

    /// Returns whether the protocol is Kafka's. Otherwise it is AMQP.
    #[must_use]
    pub const fn is_kafka(&self) -> bool {
        self.is_kafka
    }

    /// Connects to the first host that is available.
    pub(crate) async fn first<T, F: Future<Output = Result<T>>>(&self, connect: impl Fn(Host) -> F) -> Result<T> {
        let mut reasons = Vec::new();
        for host in &self.hosts {
            match connect(host.clone()).await {
                Err(Failure::Unavailable(why)) => reasons.push(format!("{host}: {why}")),
                connected => return connected,
            }
        }
        Err(Failure::Unavailable(reasons.join("; ")))
    }
}

impl Host {
    fn parse(text: &str, default: u16) -> Option<Self> {
        let (name, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((name, port)) => (name, port.parse().ok()?),
            None => (text, default),
        };
        (!name.is_empty()).then(|| Self { name: name.trim_matches(['[', ']']).into(), port })
    }
}

fn login(user: &str, from_file: Option<Renewable<String>>) -> Result<Option<(String, Renewable<String>)>, ApiError> {
    match (user.split_once(':'), from_file) {
        (None, None) if user.is_empty() => Ok(None),
        (None, Some(password)) if !user.is_empty() => Ok(Some((decoded(user)?, password))),
        (Some((user, password)), None) => Ok(Some((decoded(user)?, Renewable::fixed(decoded(password)?)))),
        _ => Err(invalid("needs a user and one password: in the URL, or in --broker-password-file")),
    }
}

fn decoded(text: &str) -> Result<String, ApiError> {
    Ok(percent_decode_str(text).decode_utf8().map_err(|_| invalid("is not UTF-8 after percent-decoding"))?.into())
}

/// Returns an error without the URL, which may have a password.
fn invalid(why: &str) -> ApiError {
    usage(format!("the URL of the broker {why}"), "examples: kafka://one:9092,two:9092 and amqps://USER@HOST/VHOST")
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, port } = self;
        if name.contains(':') { write!(f, "[{name}]:{port}") } else { write!(f, "{name}:{port}") }
    }
}

impl fmt::Display for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.hosts.iter().map(Host::to_string).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Broker({self})")
    }
}
