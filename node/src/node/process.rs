//! The handler parameter with the state of a process manager.

use std::{any::Any, fmt, ops::Deref, sync::Arc, time::Duration};

use evener_api::internal::{Loader, OwnStream, Service};
use evener_core::{
    common::Position,
    effects::process::END_TYPE,
    events::{Event as RawEvent, context},
};
use futures::future::BoxFuture;

use super::{Node, decide::OfStream};
use crate::{
    aggregate::Aggregate,
    codes,
    event::Stored,
    handler::{Delivery, Emit, Error, FromDelivery, Result, encode},
};

/// How long a load is retried before its segment may move to another node.
const RETRY_TIME: Duration = Duration::from_secs(3);

/// The wait before a state is read again after that.
const READ_WAIT: Duration = Duration::from_secs(1);

/// Durable state for the sequence of the event: an [`Aggregate`] of what the handler has [recorded](Self::record).
///
/// The recorded events are stored in the stream `PROCESSOR/SEQUENCE`, together with what the handler [emits](Emit), its
/// timers and its progress; or, if it fails, none of that is. The next event of the sequence sees them, on any node.
///
/// ```
/// use evener::{Process, prelude::*};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "login.failed.v1", key = user)]
/// struct Failed { user: String }
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "user.locked.v1", key = user)]
/// struct Locked { user: String }
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "lockout.counted.v1")]
/// struct Counted;
///
/// #[derive(Default)]
/// struct Lockout { failures: u32 }
///
/// impl Aggregate for Lockout {
///     type Event = Counted;
///     fn evolve(&mut self, _: Counted) {
///         self.failures += 1;
///     }
/// }
///
/// async fn count(Failed { user }: Failed, mut lockout: Process<Lockout>, emit: Emit) -> Result {
///     lockout.record(Counted)?;
///     if lockout.failures == 3 {
///         emit.append(format!("user-{user}"), [Locked { user }])?;
///     }
///     Ok(())
/// }
///
/// let lockouts: Processor = Processor::new("lockouts").on(count);
/// ```
///
/// Such a handler is not called in a replay, nor for a timer that it has since replaced or cancelled.
pub struct Process<A> {
    state: A,
    stream: Arc<OwnStream>,
    emit: Emit,
}

impl<A: Aggregate> Process<A> {
    /// Applies an event to the state, and emits it to the stream.
    ///
    /// # Errors
    /// If it cannot be written as JSON.
    pub fn record(&mut self, event: A::Event) -> Result {
        self.emit.append_raw([encode(&event, uuid::Uuid::nil(), "", Some(self.stream()))?]);
        self.state.evolve(event);
        Ok(())
    }

    /// Ends the process when the handler returns. Its timers are cancelled, retention no longer spares its records, and
    /// the next event of the sequence begins with a fresh state.
    ///
    /// # Errors
    /// None. The result lets a handler end with this call.
    pub fn end(self) -> Result {
        self.emit.append_raw([RawEvent {
            kind: END_TYPE.into(),
            stream: Some(self.stream().into()),
            ..RawEvent::default()
        }]);
        Ok(())
    }

    /// Returns the name of the stream, which also makes a unique key for a timer.
    #[must_use]
    pub fn stream(&self) -> &str {
        &self.stream.name
    }
}

impl<A> Deref for Process<A> {
    type Target = A;

    fn deref(&self) -> &A {
        &self.state
    }
}

impl<A: fmt::Debug> fmt::Debug for Process<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Process").field("stream", &self.stream.name).field("state", &self.state).finish_non_exhaustive()
    }
}

impl<S, A: Aggregate> FromDelivery<S> for Process<A> {
    fn from_delivery(delivery: &Delivery, of_processor: &S) -> Result<Self> {
        let loaded = delivery.emitted.own_stream.clone().and_then(|stream| Some((stream.take()?, stream)));
        let (mut state, stream) = loaded.ok_or_else(|| Error::set_aside("a handler can take only one `Process`"))?;
        // Other handlers of the same event may have recorded some.
        for event in delivery.emitted.in_stream(&stream.name) {
            let recorded = delivery.stored.recorded;
            evener_api::internal::apply(
                &mut state,
                &Stored { position: Position(0), revision: None, recorded, event },
            )?;
        }
        Ok(Self { state, stream, emit: Emit::from_delivery(delivery, of_processor)? })
    }

    fn emits() -> bool {
        true
    }

    fn loader() -> Option<Loader> {
        Some(load::<A>)
    }
}

fn load<A: Aggregate>(
    service: Arc<dyn Service>,
    stream: Arc<OwnStream>,
) -> BoxFuture<'static, Result<Box<dyn Any + Send>>> {
    Box::pin(async move {
        let (node, as_of) =
            (Node::over(service, "process", RETRY_TIME), stream.as_of.get().copied().unwrap_or_default());
        let loaded =
            OfStream::<A>::new(context::of(&stream.context), stream.name.clone()).within(as_of).load(&node).await;
        loaded.map(|loaded| Box::new(loaded.state) as _).map_err(|error| {
            let failed = format!("failed to load the state in the stream {}", stream.name);
            if error.is(&codes::ERASED) {
                // Its hint is about an option of reads.
                Error::retry(format!("{failed}: it has an erased event ({})", error.code))
            } else if [&codes::UNDECODABLE, &codes::UNREADABLE, &codes::BUCKET, &codes::OUTDATED_SNAPSHOT]
                .into_iter()
                .any(|code| error.is(code))
            {
                Error::retry(error.doing(failed))
            } else {
                tracing::warn!(stream = stream.name, %error, "failed to load the state of a process manager");
                Error::unavailable(READ_WAIT, error.doing(failed))
            }
        })
    })
}
