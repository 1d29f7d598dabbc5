//! Lists the chunks of a stream over RabbitMQ's stream protocol. Unlike AMQP, it shows what each offset holds.
//!
//! Numbers are big-endian. Each frame follows its length (4 bytes), and only its beginning is kept:
//!
//! ```text
//! request   key:2 version:2 correlation:4 …
//! response  key:2 version:2 correlation:4 code:2 …
//! delivery  key:2 version:2 subscription:1 magic:1 type:1 entries:2 records:4 time:8 epoch:8 offset:8 …
//! ```

use std::ops::Range;

use futures::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, try_unfold},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, copy, sink};

use super::connection::{Login, Socket, open};
use crate::{
    broker::Host,
    failure::{CONNECT_TIMEOUT, Failure, Result, within},
    source::Source,
};

const SUBSCRIBE: u16 = 0x07;
const DELIVER: u16 = 0x08;
const CREDIT: u16 = 0x09;
const PEER_PROPERTIES: u16 = 0x11;
const SASL_HANDSHAKE: u16 = 0x12;
const SASL_AUTHENTICATE: u16 = 0x13;
const TUNE: u16 = 0x14;
const OPEN: u16 = 0x15;
const RESPONSE: u16 = 0x8000;
const VERSION: u16 = 1;
const OK: u64 = 1;
const AT_OFFSET: u16 = 4;
const SUBSCRIPTION: u8 = 0;
/// The types of chunks with the broker's own records: the offsets of consumers, and the sequences of producers.
const TRACKING: [u64; 2] = [1, 2];
const RESPONSE_BYTES: usize = 10;
const DELIVERY_BYTES: usize = 37;
/// The chunks that the broker sends ahead.
const CREDITS: u16 = 16;
/// The standard ports of AMQP, each with that of the stream protocol. Beside other ports, another broker may
/// have them.
const STANDARD_PORTS: [(u16, u16); 2] = [(5672, 5552), (5671, 5551)];

/// A chunk of messages.
#[derive(Clone, Default)]
pub(super) struct Chunk {
    /// The offsets from here until the messages are the broker's own records.
    pub from: u64,
    pub messages: Range<u64>,
}

pub(super) struct Chunks {
    following: BoxStream<'static, Result<Chunk>>,
    last: Chunk,
    /// The offset that was asked for last.
    pub offset: u64,
}

impl Chunks {
    pub(super) async fn starting_at(source: &Source<'_>, offset: u64) -> Result<Self> {
        let link = source.broker.first(|host| within(CONNECT_TIMEOUT, Link::subscribe(source, host, offset))).await?;
        let following = try_unfold(link, |mut link| async { Ok(Some((link.next_chunk().await?, link))) });
        Ok(Self { following: following.boxed(), last: Chunk::default(), offset })
    }

    /// Waits for the first chunk that has a message at this offset or later. It may be cancelled.
    pub(super) async fn reaching(&mut self, offset: u64) -> Result<Chunk> {
        self.offset = offset;
        while self.last.messages.end <= offset {
            self.last = self.following.try_next().await?.ok_or_else(unexpected)?;
        }
        Ok(self.last.clone())
    }
}

struct Link(BufReader<Socket>);

impl Link {
    async fn subscribe(source: &Source<'_>, host: Host, offset: u64) -> Result<Self> {
        let port = source.stream_port.or(standard_port(host.port));
        let port = port.ok_or_else(|| Failure::unavailable("its stream port is unknown"))?;
        let subscribing = async {
            let mut link = Self::log_in(source, Host { port, ..host }).await?;
            let start = [&AT_OFFSET.to_be_bytes()[..], &offset.to_be_bytes(), &CREDITS.to_be_bytes()].concat();
            let parts = [vec![SUBSCRIPTION], string(source.name), start, property("chunk_selector", "all")];
            link.request("the subscription", SUBSCRIBE, &parts.concat()).await?;
            Ok(link)
        };
        subscribing.await.map_err(|failure: Failure| Failure::Unavailable(format!("stream port {port}: {failure}")))
    }

    async fn log_in(source: &Source<'_>, host: Host) -> Result<Self> {
        let (socket, login) = open(source.broker, host).await?;
        let (mechanism, secret) = match login {
            Login::Plain(user) => ("PLAIN", format!("\0{}\0{}", user.username, user.password)),
            Login::External => ("EXTERNAL", String::new()),
        };
        let mut link = Self(BufReader::new(socket));
        link.request("the connection", PEER_PROPERTIES, &property("connection_name", "evener bridge")).await?;
        link.request("the login", SASL_HANDSHAKE, &[]).await?;
        link.request("the login", SASL_AUTHENTICATE, &[string(mechanism), sized(secret.as_bytes())].concat()).await?;
        link.receive(TUNE, 0).await?;
        // No limit on frames, and no heartbeats: the link is read only at gaps.
        link.send(TUNE | RESPONSE, &[0; 8]).await?;
        link.request("the virtual host", OPEN, &string(&source.broker.vhost)).await?;
        Ok(link)
    }

    async fn next_chunk(&mut self) -> Result<Chunk> {
        let mut covered = 0..0;
        loop {
            let head = self.receive(DELIVER, DELIVERY_BYTES).await?;
            self.send(CREDIT, &[SUBSCRIPTION, 0, 1]).await?;
            let (kind, records, start) = (number(&head[6..7]), number(&head[9..13]), number(&head[29..37]));
            covered = if start == covered.end { covered.start } else { start }..start.saturating_add(records);
            if !TRACKING.contains(&kind) {
                return Ok(Chunk { from: covered.start, messages: start..covered.end });
            }
        }
    }

    async fn request(&mut self, what: &str, key: u16, content: &[u8]) -> Result {
        self.send(key, &[&u32::from(key).to_be_bytes(), content].concat()).await?;
        match number(&self.receive(key | RESPONSE, RESPONSE_BYTES).await?[8..10]) {
            OK => Ok(()),
            code => Err(Failure::Unavailable(format!("{what} was refused with code {code}"))),
        }
    }

    async fn send(&mut self, key: u16, content: &[u8]) -> Result {
        self.0.write_all(&sized(&[&key.to_be_bytes(), &VERSION.to_be_bytes(), content].concat())).await?;
        Ok(self.0.flush().await?)
    }

    /// Reads a frame that must have this key, and returns at least this many of its first bytes.
    async fn receive(&mut self, key: u16, bytes: usize) -> Result<Vec<u8>> {
        let (length, mut head) = (self.0.read_u32().await?, vec![0; bytes.max(4)]);
        let mut frame = (&mut self.0).take(length.into());
        frame.read_exact(&mut head).await.map_err(|_| unexpected())?;
        if head[..2] != key.to_be_bytes() || head[2..4] != VERSION.to_be_bytes() {
            return Err(unexpected());
        }
        copy(&mut frame, &mut sink()).await?;
        Ok(head)
    }
}

fn standard_port(amqp: u16) -> Option<u16> {
    STANDARD_PORTS.into_iter().find_map(|(known, stream)| (known == amqp).then_some(stream))
}

fn unexpected() -> Failure {
    Failure::unavailable("the broker has closed the stream, or speaks another protocol")
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Encodes a name. AMQP has accepted it, so it is short.
fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Encodes a map with one entry.
fn property(name: &str, value: &str) -> Vec<u8> {
    [1_u32.to_be_bytes().into(), string(name), string(value)].concat()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_standard_port_implies_a_stream_port() {
        assert_eq!([5672, 5671, 5673].map(super::standard_port), [Some(5552), Some(5551), None]);
    }
}
