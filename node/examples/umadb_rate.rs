//! Compares servers of the protocol `umadb.v1.DCB` with one client, by turns. Both must be empty:
//!
//! ```text
//! evener serve --data /tmp/evener --bootstrap &
//! umadb --db-path /tmp/uma.db &
//! cargo run --profile dist -p evener -F examples --example umadb_rate http://127.0.0.1:4750 http://127.0.0.1:50051
//! ```

use std::time::Instant;

use prost::Message;
use tokio::task::JoinSet;
use tonic::{Request, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The turns of each server; the median counts.
const TURNS: usize = 5;

/// A measurement of appends.
#[derive(Clone, Copy)]
struct Line {
    clients: usize,
    /// Requests of each client in a turn.
    requests: usize,
    /// Events of a request.
    events: usize,
    is_conditional: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let servers: Vec<String> = std::env::args().skip(1).collect();
    println!("{:<26}{}", "events/s", servers.iter().map(|url| format!("{url:>26}")).collect::<Vec<_>>().concat());
    let one = Line { clients: 1, requests: 2_000, events: 1, is_conditional: false };
    let many = Line { clients: 64, requests: 200, ..one };
    let mut stored = 0;
    for (name, line) in [
        ("1 client", one),
        ("64 clients", many),
        ("1 client, conditional", Line { is_conditional: true, ..one }),
        ("64 clients, conditional", Line { is_conditional: true, ..many }),
        ("1,000 in a request", Line { requests: 50, events: 1_000, ..one }),
    ] {
        by_turns(name, &servers, async |url| append(url, line).await).await?;
        stored += TURNS * line.clients * line.requests * line.events;
    }
    by_turns("read all", &servers, async |url| read(url, stored).await).await
}

/// Prints the rate of each server; `work` returns its number of events.
async fn by_turns(name: &str, servers: &[String], work: impl AsyncFn(&str) -> Result<usize>) -> Result<()> {
    let mut rates = vec![Vec::new(); servers.len()];
    for _ in 0..TURNS {
        for (url, rates) in servers.iter().zip(&mut rates) {
            let began = Instant::now();
            rates.push(work(url).await? as f64 / began.elapsed().as_secs_f64());
        }
    }
    print!("{name:<26}");
    for mut rates in rates {
        rates.sort_by(f64::total_cmp);
        print!("{:>26.0}", rates[TURNS / 2]);
    }
    println!();
    Ok(())
}

async fn connect(url: &str) -> Result<Grpc<Channel>> {
    Ok(Grpc::new(Channel::from_shared(url.to_owned())?.connect().await?).max_decoding_message_size(usize::MAX))
}

async fn append(url: &str, line: Line) -> Result<usize> {
    let mut clients = JoinSet::<Result<usize>>::new();
    for _ in 0..line.clients {
        let mut client = connect(url).await?;
        clients.spawn(async move {
            let (own, mut after) = (format!("client={}", rand::random::<u64>()), None);
            for _ in 0..line.requests {
                let query = Some(Query { items: vec![QueryItem { tags: vec![own.clone()] }] });
                let condition = line.is_conditional.then_some(Condition { query, after });
                let request = AppendRequest { events: (0..line.events).map(|_| event(&own)).collect(), condition };
                client.ready().await?;
                let answer =
                    client.unary(Request::new(request), "/umadb.v1.DCB/Append".parse()?, ProstCodec::default());
                after = Some(answer.await?.into_inner());
            }
            Ok(line.requests * line.events)
        });
    }
    clients.join_all().await.into_iter().sum()
}

async fn read(url: &str, stored: usize) -> Result<usize> {
    let mut client = connect(url).await?;
    client.ready().await?;
    let call = client.server_streaming(Request::new(()), "/umadb.v1.DCB/Read".parse()?, ProstCodec::default());
    let (mut pages, mut count) = (call.await?.into_inner(), 0);
    while let Some(ReadResponse { events }) = pages.message().await? {
        count += events.len();
    }
    if count == stored { Ok(count) } else { Err(format!("{url} has {count} events instead of {stored}").into()) }
}

/// Returns an event with an id, three tags and 200 random bytes.
fn event(tag: &str) -> Event {
    let (account, mut data) = (rand::random_range(0..10_000), vec![0; 200]);
    rand::fill(&mut data[..]);
    let tags = vec![tag.to_owned(), format!("account={account}"), format!("tenant={}", account % 10)];
    Event { kind: "bench.v1".into(), tags, data, uuid: uuid::Uuid::from_u128(rand::random()).to_string() }
}

// The parts of `umadb.proto` that are used here.

#[derive(Message)]
struct Event {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, repeated, tag = "2")]
    tags: Vec<String>,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
    #[prost(string, tag = "4")]
    uuid: String,
}

#[derive(Message)]
struct SequencedEvent {
    #[prost(uint64, tag = "1")]
    position: u64,
    #[prost(message, optional, tag = "2")]
    event: Option<Event>,
}

#[derive(Message)]
struct QueryItem {
    #[prost(string, repeated, tag = "2")]
    tags: Vec<String>,
}

#[derive(Message)]
struct Query {
    #[prost(message, repeated, tag = "1")]
    items: Vec<QueryItem>,
}

#[derive(Message)]
struct Condition {
    #[prost(message, optional, tag = "1")]
    query: Option<Query>,
    #[prost(uint64, optional, tag = "2")]
    after: Option<u64>,
}

#[derive(Message)]
struct AppendRequest {
    #[prost(message, repeated, tag = "1")]
    events: Vec<Event>,
    #[prost(message, optional, tag = "2")]
    condition: Option<Condition>,
}

#[derive(Message)]
struct ReadResponse {
    #[prost(message, repeated, tag = "1")]
    events: Vec<SequencedEvent>,
}
