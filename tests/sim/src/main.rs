//! The simulator's command line: one run (`--seed N`), or a soak of many (`--for 10m`).

use std::{
    io,
    num::NonZero,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::Parser;
use evener_sim::{
    case::{COMMAND, Case},
    fault_kind::{FaultKind, Recovery},
    plan::Plan,
    report::RunVerdict,
    run,
    soak::Soak,
};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit status after a panic, as for a panic of the main thread.
const PANICKED: i32 = 101;

/// Run whole nodes under faults in virtual time
#[derive(Parser)]
#[command(
    after_help = "Exit status: 0 if every promise held, 1 if one was broken, 2 if the run was invalid, 101 after \
                        a panic. EVENER_LOG=info shows the logs of the nodes."
)]
struct Args {
    /// Run this seed; with --for, begin at this seed instead of a random one
    #[arg(long, required_unless_present = "duration")]
    seed: Option<u64>,
    /// Inject faults for this many virtual seconds [default: 60; with --for, mostly 20]
    #[arg(long)]
    seconds: Option<u64>,
    /// Inject only this kind of fault
    #[arg(long)]
    scenario: Option<FaultKind>,
    /// Give all processors fixed segments, as one seed in four does
    #[arg(long, conflicts_with = "duration")]
    fixed_segments: bool,
    /// Count the run as invalid without this recovery
    #[arg(long, conflicts_with = "duration")]
    expect: Option<Recovery>,
    /// Print the trace on stderr
    #[arg(long, conflicts_with = "duration")]
    trace: bool,
    /// Print a summary as JSON, and the report on stderr
    #[arg(long, conflicts_with = "duration")]
    json: bool,
    /// Run fresh seeds for this much real time, such as 10m; needs an optimized build
    #[arg(long = "for", value_parser = duration)]
    duration: Option<Duration>,
    /// Run this many seeds at a time [default: one per core]
    #[arg(long, requires = "duration")]
    jobs: Option<NonZero<usize>>,
    /// Count a seed as hung after this much real time
    #[arg(long, value_parser = duration, default_value = "10m", requires = "duration")]
    timeout: Duration,
    /// Keep the output of failing seeds in this directory
    #[arg(long, default_value = "target/soak", requires = "duration")]
    output: PathBuf,
}

impl Args {
    fn case(&self, seed: u64) -> Case {
        match (self.scenario, self.duration) {
            (None, Some(_)) => Case::drawn(seed, self.seconds),
            (scenario, Some(_)) => Case::of_soak(seed, self.seconds, scenario),
            (scenario, None) => {
                Case { seed, seconds: self.seconds.unwrap_or(60), scenario, has_fixed_segments: self.fixed_segments }
            }
        }
    }
}

fn duration(text: &str) -> Result<Duration, jiff::Error> {
    text.parse::<jiff::SignedDuration>()?.try_into()
}

fn main() -> ExitCode {
    let args = Args::parse();
    let seed = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let Some(duration) = args.duration else { return run_one(&args, args.case(seed)) };
    if env!("OPT_LEVEL") == "0" {
        let given: Vec<_> = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()).collect();
        let given = shlex::try_join(given.iter().map(String::as_str)).expect("no argument contains a null byte");
        eprintln!("error: this build is not optimized, so --for would try far fewer seeds\n  run: {COMMAND} {given}");
        return ExitCode::from(2);
    }
    soak(&args, seed, duration).unwrap_or_else(|error| {
        eprintln!("failed to run seeds with their output in {}: {error}", args.output.display());
        ExitCode::FAILURE
    })
}

fn run_one(args: &Args, case: Case) -> ExitCode {
    if let Ok(filter) = std::env::var("EVENER_LOG") {
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr).without_time().init();
    }
    exit_on_panic(case);
    let started = Instant::now();
    let report = run::run(Plan::new(case), args.trace);
    if args.json {
        eprint!("{report}");
        println!("{}", serde_json::to_string(&report.summary()).expect("a summary is plain data"));
    } else {
        print!("{report}");
    }
    let took = started.elapsed().as_secs_f64();
    eprintln!("{:.0} times as fast as real time ({took:.1} s)", report.virtual_time.as_secs_f64() / took);
    let missing = args.expect.filter(|expected| report.recoveries.kinds().all(|kind| kind != expected));
    match report.verdict() {
        RunVerdict::Held if let Some(missing) = missing => {
            eprintln!("the run had no {missing:?}; choose a seed that has one");
            ExitCode::from(2)
        }
        RunVerdict::Held => ExitCode::SUCCESS,
        RunVerdict::Broken => ExitCode::from(1),
        RunVerdict::Invalid => ExitCode::from(2),
    }
}

/// Makes a panic in any task fail the run. The runtime would catch it, and the cluster might recover without the task.
fn exit_on_panic(case: Case) {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        eprintln!("  repeat: {}", case.command());
        std::process::exit(PANICKED);
    }));
}

#[tokio::main(flavor = "current_thread")]
async fn soak(args: &Args, first: u64, duration: Duration) -> io::Result<ExitCode> {
    let jobs = args.jobs.map_or_else(std::thread::available_parallelism, Ok)?.get();
    let (program, output) = (std::env::current_exe()?, args.output.clone());
    let soak = Soak { program, duration, jobs, timeout: args.timeout, output };
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let interrupted = async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    let tally = soak.run((first..=u64::MAX).map(|seed| args.case(seed)), interrupted).await?;
    print!("{tally}");
    Ok(if tally.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
