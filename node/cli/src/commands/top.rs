//! `evener top`

mod view;

use std::{
    io::{self, IsTerminal},
    sync::mpsc,
    time::Duration,
};

use crossterm::event::{Event, KeyCode, KeyModifiers};
use evener::{
    codes,
    engine::{GetOverview, Overview},
    error::ApiError,
};
use ratatui::DefaultTerminal;

use super::{Server, args::measured_time, block_on, doctor, output::table};
use crate::activity::Activity;
use crate::harness::{Interrupt, Keyboard};
use view::View;

/// How long the screen waits for a key before it looks for a new answer.
const KEY_WAIT: Duration = Duration::from_millis(100);
/// After this time without an answer, the screen says that it is out of date.
const ANSWER_WAIT: Duration = Duration::from_secs(5);

/// Show the verdict, the nodes and the processors live in the terminal
///
/// The key `a` switches to the actors and the timeline. Without a terminal, or with --output, it prints them once.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Time between two updates
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = measured_time)]
    interval: Duration,
    #[command(flatten)]
    server: Server,
}

impl Args {
    /// Shows the overview until the user quits.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let Self { interval, server } = self;
        let overview = server.get("failed to read the overview", GetOverview::default())?;
        if server.server_args.output.is_some() || !io::stdout().is_terminal() {
            return server.format().show(&overview, || {
                let nodes = table(view::NODE_HEADS, overview.nodes.iter().map(view::node_row));
                let processors = table(view::PROCESSOR_HEADS, view::processor_rows(&overview));
                format!("{}\n{nodes}\n{processors}", doctor::text(&overview.health))
            });
        }
        let (client, (sender, answers)) =
            (server.client()?.within(server.timeout.unwrap_or(ANSWER_WAIT)), mpsc::channel());
        // A signal ends this thread, and with it the screen, which restores the terminal.
        std::thread::spawn(move || {
            block_on(async {
                let mut interrupt = Interrupt::listen();
                let polling = async {
                    let ask = async || {
                        let (overview, activity) =
                            tokio::join!(client.get(GetOverview::default()), Activity::of(&client));
                        Ok((overview?, activity?))
                    };
                    while sender.send(ask().await).is_ok() {
                        tokio::time::sleep(interval).await;
                    }
                };
                tokio::select! {
                    () = polling => Ok(()),
                    () = interrupt.next() => Ok(()),
                }
            })
        });
        let shown = ratatui::try_init().and_then(|mut terminal| {
            let shown = show(&mut terminal, overview, &answers);
            if Keyboard::is_closed() {
                // There is nothing to restore, and ratatui would panic while it reports that to stderr.
                std::process::exit(0);
            }
            shown
        });
        ratatui::restore();
        shown.map_err(|error| {
            ApiError::new(&codes::FILE, format!("failed to use the terminal: {error}")).hint("add `-o table`")
        })
    }
}

type Answer = Result<(Overview, Activity), ApiError>;

fn show(terminal: &mut DefaultTerminal, overview: Overview, answers: &mpsc::Receiver<Answer>) -> io::Result<()> {
    let mut view = View { overview, activity: Activity::default(), shows_actors: false, error: None, scroll: 0 };
    let mut has_changed = true;
    let keyboard = Keyboard::listen();
    loop {
        if has_changed {
            terminal.draw(|frame| view.draw(frame))?;
        }
        let event = keyboard.next(KEY_WAIT)?;
        has_changed = event.is_some();
        if let Some(Event::Key(key)) = event {
            view.shows_actors ^= matches!(key.code, KeyCode::Char('a') | KeyCode::Tab);
            view.scroll = match key.code {
                KeyCode::Char('a') | KeyCode::Tab => 0,
                KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
                KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => return Ok(()),
                KeyCode::Down | KeyCode::Char('j') => view.scroll + 1,
                KeyCode::Up | KeyCode::Char('k') => view.scroll.saturating_sub(1),
                KeyCode::PageDown | KeyCode::Char(' ') => view.scroll + 10,
                KeyCode::PageUp => view.scroll.saturating_sub(10),
                _ => view.scroll,
            };
        }
        loop {
            match answers.try_recv() {
                Ok(Ok(answer)) => ((view.overview, view.activity), view.error, has_changed) = (answer, None, true),
                Ok(Err(error)) => (view.error, has_changed) = (Some(error.message), true),
                Err(mpsc::TryRecvError::Empty) => break,
                Err(mpsc::TryRecvError::Disconnected) => return Ok(()),
            }
        }
    }
}
