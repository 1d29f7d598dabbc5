//! The definition of a processor, and the rules for creating and editing one.

use alloc::string::String;
use core::{fmt, mem::discriminant};

use serde::{Deserialize, Serialize};

use crate::{
    backoff::Backoff,
    common::{ContextId, Position, hash, name},
    events::Criteria,
    processor::{
        sequence::{Sequencing, component},
        version,
    },
};

/// The most events of one request to a webhook.
pub const WEBHOOK_BATCH_MAX: u32 = 256;
/// The most events of a segment that are handled at the same time.
pub const CONCURRENCY_MAX: u32 = 1_024;

/// The definition with which a processor is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// Unique in the cluster.
    pub name: String,
    /// The context whose events it handles.
    pub context: ContextId,
    /// How its events are handled.
    pub handler: Handler,
    /// How many events of a segment its command or webhook handles at the same time, each of another sequence. Programs
    /// that embed a node or connect to one decide this themselves.
    pub concurrency: u32,
    /// The initial number of segments.
    pub segments: u32,
    /// The position at which it starts.
    pub start: Start,
    /// The events that it handles; others only move its tokens.
    pub criteria: Criteria,
    /// Which events must be handled one after the other.
    pub sequencing: Sequencing,
    /// What happens when an event fails.
    pub on_error: OnError,
    /// The retry policy.
    pub backoff: Backoff,
}

/// An operator's edit of a definition. Parts that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionEdit {
    /// How its events are handled.
    pub handler: Option<Handler>,
    /// How many events of a segment are handled at the same time.
    pub concurrency: Option<u32>,
    /// The events that it handles.
    pub criteria: Option<Criteria>,
    /// What happens when an event fails.
    pub on_error: Option<OnError>,
    /// The wait after the first failure.
    pub first_ms: Option<u32>,
    /// The longest wait.
    pub max_ms: Option<u32>,
    /// The number of attempts.
    pub attempts: Option<u32>,
}

/// How the events of a processor are handled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Handler {
    /// By functions in the program that embeds the node: only nodes that announce it can run it.
    Embedded,
    /// By a program started with `sh -c`, one per active segment.
    Exec(String),
    /// By requests to this URL.
    Webhook(String),
    /// By workers, which connect to the nodes.
    Remote,
    /// By requests to this URL, each with up to this many events.
    WebhookBatch(String, u32),
}

/// The position at which a processor starts. A first run is not a replay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// The first event of the log.
    #[default]
    Beginning,
    /// The first event after its creation.
    Head,
    /// This position.
    At(Position),
}

/// What happens when an event fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnError {
    /// Its sequence is set aside and retried on its schedule; after the last attempt it waits for an operator.
    #[default]
    SetAside,
    /// It blocks the whole segment.
    Stop,
    /// Like `SetAside`, but after the last attempt the event is skipped and the sequence continues.
    Skip,
}

/// Why a new processor cannot have a definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidDefinition {
    /// Its name is not valid.
    Name(name::Error),
    /// Its command contains a NUL character, at which program arguments end.
    Nul,
    /// Its name ends like that of a version, and there is no such version.
    Version,
    /// Its webhook cannot take this many events at a time.
    Batch(u32),
    /// It cannot handle this many events of a segment at the same time.
    Concurrency(u32),
    /// It handles one event of a segment at a time, for this reason.
    NotConcurrent(&'static str),
    /// It cannot have its components.
    Components(component::Error),
    /// Its sequences are named by a function, which its handler does not have.
    Function,
}

impl fmt::Display for InvalidDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(error) => write!(f, "the name of a processor {error}"),
            Self::Version => f.write_str(
                "the name of a processor ends with an invalid version: versions are numbered from 1, and the first one \
                 has the plain name",
            ),
            Self::Components(error) => error.fmt(f),
            Self::Function => {
                f.write_str("only a worker can have a function that names sequences, not a command or a webhook")
            }
            Self::Batch(events) => {
                write!(f, "a request to a webhook must have 1 to {WEBHOOK_BATCH_MAX} events, not {events}")
            }
            Self::Concurrency(events) => {
                write!(
                    f,
                    "`concurrency` must be 1 to {CONCURRENCY_MAX} events of a segment at the same time, not \
                    {events}"
                )
            }
            Self::NotConcurrent(why) => write!(f, "a processor cannot have `concurrency` if {why}"),
            Self::Nul => {
                f.write_str("the command of a processor contains a NUL character, which program arguments cannot")
            }
        }
    }
}

impl core::error::Error for InvalidDefinition {}

impl Definition {
    /// Checks that a new processor can have this definition. Existing processors, which were created under earlier
    /// rules, are not checked again: this is called before a processor is created, and never when the log is applied.
    ///
    /// # Errors
    ///
    /// What is wrong with it.
    pub fn check_new(&self) -> Result<(), InvalidDefinition> {
        name::check(&self.name).map_err(InvalidDefinition::Name)?;
        let digits = self.name.rsplit_once('@').map_or("", |(_, digits)| digits);
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        if is_number && version::split(&self.name).1 == 1 {
            return Err(InvalidDefinition::Version);
        }
        self.check_functions()?;
        self.check_concurrency()?;
        if let Sequencing::Components(all) = &self.sequencing {
            component::check(all, self.segments).map_err(InvalidDefinition::Components)?;
        }
        self.handler.check_new()
    }

    /// Checks that its handler has the functions that its sequencing policy needs.
    ///
    /// # Errors
    ///
    /// It needs functions of a program, and its handler is none.
    pub fn check_functions(&self) -> Result<(), InvalidDefinition> {
        match self.sequencing {
            _ if matches!(self.handler, Handler::Embedded | Handler::Remote) => Ok(()),
            Sequencing::Components(_) => Err(InvalidDefinition::Components(component::Error::Handler)),
            Sequencing::Function(_) => Err(InvalidDefinition::Function),
            _ => Ok(()),
        }
    }

    /// Checks that its handler can handle so many events of a segment at the same time.
    ///
    /// # Errors
    ///
    /// The number is out of bounds, or something else needs one event at a time.
    pub fn check_concurrency(&self) -> Result<(), InvalidDefinition> {
        let why = match self.handler {
            _ if self.concurrency == 1 => return Ok(()),
            _ if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) => {
                return Err(InvalidDefinition::Concurrency(self.concurrency));
            }
            Handler::Embedded | Handler::Remote => {
                "programs that embed a node or connect to one handle its events: each has its own setting"
            }
            Handler::WebhookBatch(..) => "its webhook takes batches, so a segment sends one request at a time",
            _ if self.on_error == OnError::Stop => {
                "it stops at an event that fails: later ones must not be handled before that one"
            }
            Handler::Exec(_) | Handler::Webhook(_) => return Ok(()),
        };
        Err(InvalidDefinition::NotConcurrent(why))
    }

    /// Returns the definition with the parts that an operator edited. A handler of another kind handles one event of a
    /// segment at a time, unless the edit says more.
    #[must_use]
    pub fn edited(&self, edit: &DefinitionEdit) -> Self {
        let Backoff { first_ms, max_ms, attempts } = self.backoff;
        let is_same_kind = |handler: &Handler| discriminant(handler) == discriminant(&self.handler);
        let concurrency = if edit.handler.as_ref().is_none_or(is_same_kind) { self.concurrency } else { 1 };
        Self {
            handler: edit.handler.clone().unwrap_or_else(|| self.handler.clone()),
            concurrency: edit.concurrency.unwrap_or(concurrency),
            criteria: edit.criteria.clone().unwrap_or_else(|| self.criteria.clone()),
            on_error: edit.on_error.unwrap_or(self.on_error),
            backoff: Backoff {
                first_ms: edit.first_ms.unwrap_or(first_ms),
                max_ms: edit.max_ms.unwrap_or(max_ms),
                attempts: edit.attempts.unwrap_or(attempts),
            },
            ..self.clone()
        }
    }

    /// Returns whether workers that were started with the definition `other` work as those of this one.
    #[must_use]
    pub fn works_as(&self, other: &Self) -> bool {
        // A worker may wait with an event that the processor does not want any more.
        let of = |definition: &'_ Self| (definition.concurrency, definition.on_error, definition.backoff);
        of(self) == of(other) && (&self.handler, &self.criteria) == (&other.handler, &other.criteria)
    }

    /// Returns the fingerprint of everything that must not change silently, because it decides to which segment an
    /// event belongs.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = hash::Hasher::new();
        hasher.part(Some(&[hash::VERSION]));
        self.sequencing.write_to(&mut hasher);
        hasher.finish()
    }
}

impl Handler {
    /// Checks that a processor can be given this handler: see [`Definition::check_new`].
    ///
    /// # Errors
    ///
    /// What is wrong with it.
    pub fn check_new(&self) -> Result<(), InvalidDefinition> {
        match self {
            Self::Exec(command) if command.contains('\0') => Err(InvalidDefinition::Nul),
            Self::WebhookBatch(_, events) if !(1..=WEBHOOK_BATCH_MAX).contains(events) => {
                Err(InvalidDefinition::Batch(*events))
            }
            _ => Ok(()),
        }
    }

    /// Returns the URL to which events are posted, and how many a request has at most.
    #[must_use]
    pub fn webhook(&self) -> Option<(&str, u32)> {
        match self {
            Self::Webhook(url) => Some((url, 1)),
            Self::WebhookBatch(url, events) => Some((url, *events)),
            Self::Embedded | Self::Exec(_) | Self::Remote => None,
        }
    }

    /// Returns the handler that posts up to `events` events at a time to `url`.
    #[must_use]
    pub const fn to_webhook(url: String, events: u32) -> Self {
        if events == 1 { Self::Webhook(url) } else { Self::WebhookBatch(url, events) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defined(handler: Handler, sequencing: Sequencing) -> Definition {
        Definition {
            name: "p".into(),
            context: ContextId::DEFAULT,
            handler,
            concurrency: 1,
            segments: 1,
            start: Start::Beginning,
            criteria: Criteria::ANY,
            sequencing,
            on_error: OnError::SetAside,
            backoff: Backoff::default(),
        }
    }

    #[test]
    fn only_programs_have_functions_that_name_sequences() {
        let by_function = |handler| defined(handler, Sequencing::Function("order".into()));
        let checked = |handler| by_function(handler).check_new();
        assert_eq!((checked(Handler::Remote), checked(Handler::Embedded)), (Ok(()), Ok(())));
        assert_eq!(checked(Handler::Exec("cat".into())), Err(InvalidDefinition::Function));
    }

    #[test]
    fn commands_and_webhooks_handle_several_events_at_the_same_time_within_bounds() {
        let webhook = || Handler::Webhook("http://h".into());
        let define = |handler, concurrency| Definition { concurrency, ..defined(handler, Sequencing::Stream) };
        let checked = |handler, concurrency| define(handler, concurrency).check_new();
        for concurrency in [1, 2, CONCURRENCY_MAX] {
            assert_eq!(checked(webhook(), concurrency), Ok(()));
            assert_eq!(checked(Handler::Exec("cat".into()), concurrency), Ok(()));
        }
        for concurrency in [0, CONCURRENCY_MAX + 1] {
            assert_eq!(checked(webhook(), concurrency), Err(InvalidDefinition::Concurrency(concurrency)));
        }
        let stops = Definition { on_error: OnError::Stop, ..define(webhook(), 2) };
        let batches = Handler::WebhookBatch("http://h".into(), 2);
        for refused in [stops, define(batches, 2), define(Handler::Remote, 2), define(Handler::Embedded, 2)] {
            let why = refused.check_new();
            assert!(matches!(why, Err(InvalidDefinition::NotConcurrent(_))), "{refused:?}: {why:?}");
            assert_eq!(Definition { concurrency: 1, ..refused }.check_new(), Ok(()));
        }
    }

    #[test]
    fn a_handler_of_another_kind_handles_one_event_at_a_time_unless_the_edit_says_more() {
        let webhook = |url: &str| Some(Handler::Webhook(url.into()));
        let known = Definition { concurrency: 8, ..defined(webhook("a").unwrap(), Sequencing::Stream) };
        let edited = |handler, concurrency| {
            let edited = known.edited(&DefinitionEdit { handler, concurrency, ..DefinitionEdit::default() });
            assert_eq!(edited.works_as(&known), edited == known, "its workers are replaced");
            edited.concurrency
        };
        let exec = || Some(Handler::Exec("cat".into()));
        assert_eq!([edited(None, None), edited(None, Some(9)), edited(webhook("b"), None)], [8, 9, 8]);
        assert_eq!([edited(exec(), None), edited(exec(), Some(4))], [1, 4]);
    }
}
