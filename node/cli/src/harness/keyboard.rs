//! The input of a live view. A separate thread reads it, because crossterm never returns from a closed terminal.

use std::{
    io::{self, IsTerminal},
    sync::{Arc, mpsc},
    time::Duration,
};

use crossterm::event::{self, Event};

/// How long the thread may go on reading after the view has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The keys and resizes of the terminal.
pub(crate) struct Keyboard {
    events: mpsc::Receiver<io::Result<Event>>,
    _listening: Arc<()>,
}

impl Keyboard {
    /// Reads the terminal until the result is dropped.
    pub(crate) fn listen() -> Self {
        let (listening, (sender, events)) = (Arc::new(()), mpsc::sync_channel(1));
        let listener = Arc::downgrade(&listening);
        std::thread::spawn(move || {
            while listener.strong_count() > 0 {
                let _ = match event::poll(POLL_INTERVAL) {
                    Ok(false) => continue,
                    ready => sender.send(ready.and_then(|_| event::read())),
                };
            }
        });
        Self { events, _listening: listening }
    }

    /// Returns the next event, if there is one within this time. Fails if the terminal was closed.
    pub(crate) fn next(&self, wait: Duration) -> io::Result<Option<Event>> {
        if Self::is_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.events.recv_timeout(wait).ok().transpose()
    }

    /// Returns whether the terminal of a view was closed. Not every process gets a SIGHUP then.
    pub(crate) fn is_closed() -> bool {
        !io::stdout().is_terminal()
    }
}
