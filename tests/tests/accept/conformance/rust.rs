//! Carries out the commands of the scenario with the Rust client.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use evener::{
    cloudevent,
    error::ApiError,
    node::{Append, Reading, Tail, sequence},
    prelude::*,
};
use evener_tests::test_cluster::pause;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "number")]
#[serde(transparent)]
struct Number {
    value: u64,
}

#[derive(Default)]
struct Count(u64);

impl Aggregate for Count {
    type Event = Number;

    fn evolve(&mut self, _: Number) {
        self.0 += 1;
    }
}

/// The distinct numbers that were handled, by stream.
type Handled = Arc<Mutex<BTreeMap<String, Vec<u64>>>>;

async fn handle(Number { value }: Number, meta: Meta, emit: Emit, State(handled): State<Handled>) -> Result {
    match value {
        10 => return Err(Error::set_aside("ten")),
        40 => emit.append("out", [Number { value: 41 }])?,
        _ => {}
    }
    let mut handled = handled.lock();
    let numbers = handled.entry(meta.stream().unwrap().to_owned()).or_default();
    if !numbers.contains(&value) {
        numbers.push(value);
    }
    Ok(())
}

pub(super) struct Client {
    node: Node,
    tail: Tail,
    handled: Handled,
    decisions: JoinSet<()>,
}

impl Client {
    pub(super) fn new(urls: &str) -> Self {
        let node = Node::connect(urls).unwrap();
        let tail = node.context("shop").tail(Position(0));
        Self { node, tail, handled: Handled::default(), decisions: JoinSet::new() }
    }

    pub(super) async fn run(&mut self, command: &str, args: &Value) -> std::result::Result<Value, ApiError> {
        let (shop, dead_letters) = (self.node.context("shop"), self.node.dead_letters("p"));
        let (stream, count) = (args["stream"].as_str().unwrap_or_default(), args["count"].as_u64().unwrap_or(0));
        let data = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
        Ok(match command {
            "create_context" => json!(shop.create().await?.state),
            "head" => shop.read(Criteria::ANY).await?.marker.0.into(),
            "append" => self.append(stream, args).await.map(|it| json!([it.first.0, it.next.0, it.repeated]))?,
            "read" => {
                let page = self.read(args).await?;
                let events: Vec<_> = page.events.iter().map(|stored| data(&stored.event.data)).collect();
                json!([page.snapshot.map(|snapshot| data(&snapshot.data)), events, page.marker.0])
            }
            "save_snapshot" => {
                let position = Position(args["position"].as_u64().unwrap());
                shop.snapshot(stream).save("sum.v1", position, &args["data"]).await?.revision.into()
            }
            "tail" => {
                let mut numbers = Vec::new();
                for _ in 0..count {
                    numbers.push(data(&self.tail.next().await?.event.data));
                }
                numbers.into()
            }
            "begin_decisions" => {
                for _ in 0..count {
                    let (shop, stream) = (self.node.context("shop"), stream.to_owned());
                    let decide = |count: &Count| Ok::<_, String>(vec![Number { value: 100 + count.0 }]);
                    self.decisions.spawn(async move { _ = shop.decide(stream, decide).await.unwrap() });
                }
                Value::Null
            }
            "end_decisions" => {
                std::mem::take(&mut self.decisions).join_all().await;
                Value::Null
            }
            "work" => {
                let processor =
                    Processor::new("p").context("shop").segments(4).on(handle).with_state(self.handled.clone());
                let node = self.node.clone();
                tokio::spawn(async move { node.work(processor).await.unwrap() });
                Value::Null
            }
            "handled" => loop {
                let numbers = self.handled.lock().get(stream).cloned().unwrap_or_default();
                if numbers.len() as u64 >= count {
                    break numbers.into();
                }
                pause().await;
            },
            "caught_up" => self.node.caught_up("p").await.map(Value::from)?,
            "dead_letters" => dead_letters.list().await?.iter().map(|it| json!([it.sequence, it.cause])).collect(),
            "skip" => dead_letters.skip(sequence(args["sequence"].as_str().unwrap())).await?.changed.into(),
            _ => panic!("{command} is not a command"),
        })
    }

    fn append(&self, stream: &str, args: &Value) -> Append {
        let events = args["numbers"].as_array().unwrap().iter().map(|n| {
            let time = jiff::Timestamp::from_second(n.as_i64().unwrap()).unwrap().to_string();
            let (id, tags) = (n.to_string(), format!("n={n}"));
            let event = json!({
                "id": id, "source": "rust", "type": "number", "subject": stream, "tags": tags, "time": time, "data": n
            });
            cloudevent::from_json(&event.to_string()).unwrap()
        });
        let mut append = self.node.context("shop").append_raw(events);
        if let Some(revision) = args.get("expect") {
            append = append.expecting_stream(stream, revision.as_u64().map(Revision));
        }
        if let Some((tag, marker)) = args["unless"].as_str().zip(args["marker"].as_u64()) {
            let criterion = Criterion { types: Vec::new(), tags: vec![tag.to_owned()] };
            append = append.unless(Criteria(vec![criterion]), Position(marker));
        }
        args["tracking"].as_u64().into_iter().fold(append, |append, position| append.tracking("file", position))
    }

    fn read(&self, args: &Value) -> Reading {
        let time = |seconds: &Value| UNIX_EPOCH + Duration::from_secs(seconds.as_u64().unwrap());
        let all = self.node.context("shop").read(Criteria::ANY);
        args.as_object().unwrap().iter().fold(all, |reading, (name, value)| match name.as_str() {
            "stream" => reading.stream(value.as_str().unwrap()),
            "snapshot" => reading.snapshot(value.as_str().unwrap()),
            "limit" => reading.limit(value.as_u64().unwrap()),
            "backwards" => reading.backwards(),
            "times" => reading.time_since(time(&value[0])).time_until(time(&value[1])),
            _ => panic!("{name} is not an option"),
        })
    }
}
