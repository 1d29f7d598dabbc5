//! Processors whose handler is a program outside of the nodes and does nothing, so that passing the events on is all
//! that costs time: one that each node starts (`--exec`), and one that connects to the nodes (`Node::work`).

use std::{
    io::{self, BufRead, Write},
    path::Path,
    time::Duration,
};

use evener::{
    Criteria,
    client::Client,
    engine::{Change, What},
    prelude::{Node, Processor, Raw},
};
use tokio::task::JoinSet;

use crate::harness::exec_definition;

/// The hidden subcommand that is the program for `--exec`.
const COMMAND: &str = "bench-handler";

/// Answers each event from the standard input after `wait`, until the input ends.
pub(crate) fn answer_events(wait: Duration) -> io::Result<()> {
    #[derive(serde::Deserialize)]
    struct Line {
        delivery: u64,
    }
    let (mut input, mut output) = (io::BufReader::new(io::stdin().lock()), io::BufWriter::new(io::stdout().lock()));
    let mut line = String::new();
    while input.read_line(&mut line)? > 0 {
        let Line { delivery } = serde_json::from_str(&line)?;
        std::thread::sleep(wait);
        writeln!(output, r#"{{"delivery":{delivery},"ok":true}}"#)?;
        if input.buffer().is_empty() || !wait.is_zero() {
            // The node waits for these before it sends more.
            output.flush()?;
        }
        line.clear();
    }
    Ok(())
}

/// Returns the command that runs the program for `--exec`.
pub(super) fn command(program: &Path) -> String {
    format!("exec '{}' {COMMAND}", program.display().to_string().replace('\'', r"'\''"))
}

/// Creates a processor whose program each node starts.
pub(super) async fn create(client: &Client, program: &Path, name: &str, segments: u32) -> Result<(), String> {
    create_for(client, program, name, segments, Criteria::ANY).await
}

/// Creates such a processor of some events.
pub(super) async fn create_for(
    client: &Client,
    program: &Path,
    name: &str,
    segments: u32,
    criteria: Criteria,
) -> Result<(), String> {
    let definition = exec_definition(name, command(program), segments, criteria);
    let change = Change::new(What::Create(Box::new(definition.into())));
    client.get(change).await.map(drop).map_err(|error| error.to_string())
}

/// Connects this program to the nodes as the handler of a processor, which it creates. It ends when what this returns
/// is dropped.
pub(super) fn connect(urls: &str, name: &str, segments: u32) -> Result<JoinSet<evener::Result>, String> {
    async fn nothing(_: Raw) {}
    let cluster = Node::connect(urls).map_err(|error| error.to_string())?;
    let processor = Processor::new(name).segments(segments).on_any(nothing);
    let mut working = JoinSet::new();
    working.spawn(async move { cluster.work(processor).await });
    Ok(working)
}
