//! `evener demo`: three nodes as child processes with real sockets and files, a load, and a checker that uses only what
//! is visible from outside. The [`story`] makes handlers fail, kills nodes and adds one.

mod checker;
mod handler;
mod load;
mod observer;
mod records;
mod report;
mod step;
mod story;
mod view;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::{Instant, timeout};

#[cfg(test)]
pub(crate) use self::observer::Observed;
pub(crate) use self::{
    handler::run as run_handler,
    records::{InjectedFault, Records},
    report::Report,
};
use self::{
    load::Load,
    observer::Observer,
    records::handled,
    step::Step,
    story::Story,
    view::{Stage, View},
};
use crate::harness::{Interrupt, MachineTime, Nodes, exec_definition};
use evener::{
    Criteria,
    client::Client,
    engine::{Change, Read, What},
    error::ApiError,
    internal::start::CreateRequest,
};

/// The demo's processor.
const PROCESSOR: &str = "demo";
/// The folder that the handlers write to.
const HANDLED: &str = "handled";
/// How long the cluster may go without progress once all nodes run and the load has ended.
const STALL_MAX: Duration = Duration::from_secs(120);
/// How long the demo waits for even shares, before the load and after it.
const EVEN_WAIT: Duration = Duration::from_secs(20);

/// The options of a run.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// How long the load runs; by default until the story ends.
    pub time: Option<Duration>,
    /// Whether only the JSON object is printed, without a view.
    pub headless: bool,
    /// A fault to inject into the records.
    pub fault: Option<InjectedFault>,
    /// The program that provides `serve` and `demo-handler`: usually this one.
    pub program: PathBuf,
}

/// The outcome of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The report; `None` if the run was interrupted before there was anything to check.
    pub report: Option<Report>,
    /// The folder that is kept if a promise was broken.
    pub kept: Option<PathBuf>,
}

/// Runs the demo.
///
/// # Errors
///
/// If the run fails. A broken promise is not an error: the report lists it.
pub(crate) async fn run(options: Options) -> Result<Outcome, String> {
    let folder = tempfile::Builder::new().prefix("evener-demo-").tempdir().map_err(|error| error.to_string())?;
    let ran = run_in(&options, folder.path()).await;
    match ran {
        Ok(report) if report.as_ref().is_none_or(Report::holds) => Ok(Outcome { report, kept: None }),
        Ok(report) => Ok(Outcome { report, kept: Some(folder.keep()) }),
        Err(error) => Err(format!("{error}\nthe data and logs of the nodes are kept in {}", folder.keep().display())),
    }
}

/// Runs the demo in `folder`. The nodes are stopped when this returns.
async fn run_in(options: &Options, folder: &Path) -> Result<Option<Report>, String> {
    let mut interrupt = Interrupt::listen();
    let (stage, mut nodes) = (Stage::new(options.headless), Nodes::new(&options.program, folder, 3)?);
    if let (false, Some((name, url))) = (options.headless, nodes.each_url().first()) {
        eprintln!("page: {url} (of {name}, once it has started)");
    }
    stage.say(&format!("starting three nodes in {}", folder.display()));
    let ran = run_with_nodes(options, folder, &mut nodes, &stage, &mut interrupt).await;
    nodes.stop().await;
    ran
}

/// Starts the nodes, and shows the story.
async fn run_with_nodes(
    options: &Options,
    folder: &Path,
    nodes: &mut Nodes,
    stage: &Stage,
    interrupt: &mut Interrupt,
) -> Result<Option<Report>, String> {
    let (client, start) = (Client::connect(&nodes.urls()).map_err(|error| error.to_string())?, Instant::now());
    let prepared = interrupt.race(prepare(options, &client, folder, nodes, start)).await?;
    let Some(observer) = prepared else { return Ok(None) };
    stage.show_page(nodes);
    let (mut view, load) = (View::open(stage), Load::start(&client, start));
    let signals = async {
        loop {
            interrupt.next().await;
            stage.end();
        }
    };
    let report = tokio::select! {
        report = tell_and_check(options, folder, nodes, stage, (load, observer)) => report.map(Some),
        () = stage.skipped() => Ok(None),
        never = view.follow(&client) => match never {},
        never = signals => never,
    };
    if view.has_lost_terminal() { Ok(None) } else { report }
}

/// Starts the nodes, creates the processor, and waits until its segments are distributed.
async fn prepare(
    options: &Options,
    client: &Client,
    folder: &Path,
    nodes: &mut Nodes,
    start: Instant,
) -> Result<Observer, String> {
    nodes.start().await?;
    let (handled, observer) = (folder.join(HANDLED), Observer::start(client.clone(), start));
    std::fs::create_dir(&handled).map_err(|error| format!("cannot create {}: {error}", handled.display()))?;
    let patient = client.clone().with_retry_time(STALL_MAX);
    create(options, &patient, &handled).await.map_err(|error| format!("failed to create the processor: {error}"))?;
    observer.wait_even(EVEN_WAIT).await;
    Ok(observer)
}

/// Tells the story, ends the load, waits until all events are handled, and checks the records.
async fn tell_and_check(
    options: &Options,
    folder: &Path,
    nodes: &mut Nodes,
    stage: &Stage,
    (load, observer): (Load, Observer),
) -> Result<Report, String> {
    let (machine, handled_in) = (MachineTime::start(), folder.join(HANDLED));
    let time = options.time;
    Story { nodes, observer: &observer, load: &load, stage, handled: &handled_in, time, down: None }.run().await?;
    stage.begin_check();
    stage.say(&format!("the load has ended after {} events; reading them back from every node", load.acked()));
    let (seconds, machine) = (load.started().elapsed().as_secs_f64(), machine.shares());
    let (acked, started) = tokio::join!(timeout(STALL_MAX, load.end()), nodes.start());
    started?;
    let acked = acked.map_err(|_| format!("an append was not acknowledged within {} s", STALL_MAX.as_secs()))?;
    observer.wait_caught_up(STALL_MAX, acked.len() as u64).await?;
    observer.wait_even(EVEN_WAIT).await;
    observer.completed(Step::Check.name());
    let observed = observer.end().await;
    let mut records = Records { acked, handled: handled(&handled_in)?, ..Records::default() };
    for (name, url) in nodes.each_url() {
        records.read.insert(name, read_back(&url).await?);
    }
    if let Some(fault) = options.fault {
        records.inject(fault);
    }
    let report = Report::of(&records, &observed, seconds, machine);
    if !report.holds() {
        records.save(folder).map_err(|error| format!("failed to save the records: {error}"))?;
    }
    Ok(report)
}

/// Creates the demo's processor. Its handler program is this binary, which records each event that it receives.
async fn create(options: &Options, client: &Client, handled: &Path) -> Result<(), ApiError> {
    let quote = |path: &Path| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
    let command = format!("exec {} demo-handler {}", quote(&options.program), quote(handled));
    let definition = exec_definition(PROCESSOR, command, evener::handler::SEGMENTS, Criteria::ANY);
    let request = CreateRequest { is_automatic: true, ..definition.into() };
    client.get(Change::new(What::Create(Box::new(request)))).await.map(drop)
}

/// Reads all events from one node.
async fn read_back(url: &str) -> Result<Vec<records::Read>, String> {
    #[derive(serde::Deserialize)]
    struct Line {
        id: uuid::Uuid,
        subject: String,
        data: Data,
    }
    #[derive(serde::Deserialize)]
    struct Data {
        number: u64,
    }
    let failed = |error: &dyn std::fmt::Display| format!("failed to read the events back from {url}: {error}");
    let client = Client::connect(url).map_err(|error| failed(&error))?.with_retry_time(STALL_MAX);
    let mut reading = client.read(Read::default());
    let mut all = Vec::new();
    while let Some(line) = reading.next().await.map_err(|error| failed(&error))? {
        let evener::client::Line::Event(position, json) = line else { continue };
        let Line { id, subject: stream, data } = serde_json::from_str(&json).map_err(|error| failed(&error))?;
        all.push(records::Read { id, position: position.0, stream, number: data.number });
    }
    Ok(all)
}
