//! The names of sequences, if a function of the connected workers gives them. A node must know them before it can tell
//! which events belong to its segments. So it asks for those of all events that the processor handles, one block of the
//! log at a time, and reads no further until a worker has answered.
//!
//! A worker is asked only if it has offered a function of this name. One that offers none handles events
//! whose sequences others have named.

use std::sync::Arc;

use evener_core::processor::{PAYLOAD_NAME_BYTES_MAX, dead_letter::truncate};
use tokio::time::Instant;

use super::{NoAnswer, Remote, Reply, Task};
use crate::event::LogEvent;

impl Remote {
    /// Returns the names that the function of a component gives the sequences of events, or why no worker gives them.
    pub(super) async fn names(
        &self,
        component: Arc<str>,
        function: Arc<str>,
        events: Arc<[Arc<LogEvent>]>,
    ) -> Result<Vec<String>, String> {
        let (begun, count) = (Instant::now(), events.len());
        let task = Task::Name { component, function, events };
        loop {
            match self.ask(task.clone(), None).await {
                Ok(Reply::Names(names)) if names.len() == count => {
                    return Ok(names.iter().map(|name| truncate(name, PAYLOAD_NAME_BYTES_MAX)).collect());
                }
                // Another worker may answer, or this one once it is connected again.
                Err(NoAnswer::Lost(_)) if begun.elapsed() < self.answer_wait => {}
                Err(no_answer) => return Err(no_answer.into_cause()),
                Ok(Reply::Unusable(why)) => return Err(why),
                Ok(_) => return Err("a worker did not name the sequence of each event".to_owned()),
            }
        }
    }
}
