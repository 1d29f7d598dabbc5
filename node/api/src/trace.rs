//! W3C trace context, which travels in an event as the CloudEvents extensions `traceparent` and `tracestate`.
//!
//! Spans are those of `tracing`. None is created, and no event is changed, until an integration sets a [`Propagator`].

use std::sync::OnceLock;

use evener_core::{
    common::Limits,
    events::{
        Event,
        append::{self, Appended, Request},
    },
};
use tracing::{Span, field::Empty};

use crate::error::ApiError;

/// The name of the header and of the extension that identify a span.
pub const PARENT: &str = "traceparent";
/// The name of the header and of the extension with vendors' data.
pub const STATE: &str = "tracestate";
/// A longer `tracestate` is dropped, because each event of an append stores a copy.
const STATE_BYTES_MAX: usize = 512;

static PROPAGATOR: OnceLock<Propagator> = OnceLock::new();

/// Converts between spans and their W3C form.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Propagator {
    /// Returns the context of a span, if the span is sampled.
    pub context_of: fn(&Span) -> Option<TraceContext>,
    /// Sets the parent of a span that has not been entered. An invalid context is ignored.
    pub set_parent: fn(&Span, &TraceContext),
}

impl Propagator {
    /// Creates one from its two conversions.
    #[must_use]
    pub const fn new(context_of: fn(&Span) -> Option<TraceContext>, set_parent: fn(&Span, &TraceContext)) -> Self {
        Self { context_of, set_parent }
    }

    /// Turns tracing on for this process. Only the first call has an effect.
    pub fn install(self) {
        PROPAGATOR.get_or_init(|| self);
    }
}

/// Returns whether this process traces appends and handlers.
#[inline]
pub fn is_on() -> bool {
    PROPAGATOR.get().is_some()
}

/// Returns whether the variables of OpenTelemetry ask for traces over OTLP.
#[must_use]
pub fn is_requested() -> bool {
    let is_disabled = variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let has_otlp = |list: String| list.split(',').any(|name| name.trim().eq_ignore_ascii_case("otlp"));
    !is_disabled && variable("OTEL_TRACES_EXPORTER").map_or_else(|| exporter_variable("ENDPOINT").is_some(), has_otlp)
}

/// Returns a setting of the OTLP exporter: the one for traces, else the one for all signals.
#[must_use]
pub fn exporter_variable(name: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}")).or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The place of a span in its trace. The texts are not validated.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TraceContext {
    /// The value of `traceparent`.
    pub parent: String,
    /// The value of `tracestate`, which may be empty.
    pub state: String,
}

impl TraceContext {
    /// Creates one from the values of `traceparent` and `tracestate`.
    #[must_use]
    pub const fn new(parent: String, state: String) -> Self {
        Self { parent, state }
    }

    pub fn of_span(span: &Span) -> Option<Self> {
        (PROPAGATOR.get()?.context_of)(span)
    }

    pub fn of_event(event: &Event) -> Option<Self> {
        let text = |wanted: &str| {
            let (_, json) = event.extensions.iter().find(|(name, _)| name == wanted)?;
            serde_json::from_str::<String>(json).ok()
        };
        Some(Self { parent: text(PARENT)?, state: text(STATE).unwrap_or_default() })
    }

    pub(crate) fn adopt(&self, child: &Span) {
        if let Some(propagator) = PROPAGATOR.get() {
            (propagator.set_parent)(child, self);
        }
    }

    /// Returns the names and values of its headers or extensions.
    pub fn fields(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let has_state = (1..=STATE_BYTES_MAX).contains(&self.state.len())
            && self.state.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        [(PARENT, &*self.parent)].into_iter().chain(has_state.then_some((STATE, &*self.state)))
    }

    /// Adds it to the events that have no context, unless the append would then exceed a limit.
    pub fn add_to(&self, request: &mut Request, limits: &Limits) {
        // With an extension, a stub would become an event.
        let is_untraced =
            |nth: &usize| !request.events[*nth].is_erased() && !request.events[*nth].extensions.iter().any(is_context);
        let untraced: Vec<_> = (0..request.events.len()).filter(is_untraced).collect();
        for (name, value) in self.fields() {
            let extension = (name.to_owned(), serde_json::Value::from(value).to_string());
            for nth in &untraced {
                let extensions = &mut request.events[*nth].extensions;
                extensions.insert(extensions.partition_point(|other| *other < extension), extension.clone());
            }
        }
        if append::within(limits, request).is_err() {
            for nth in untraced {
                request.events[nth].extensions.retain(|extension| !is_context(extension));
            }
        }
    }
}

/// Returns whether an extension is part of a trace context.
pub fn is_context((name, _): &(String, String)) -> bool {
    name == PARENT || name == STATE
}

/// The span of one append.
pub struct AppendSpan(Span);

impl AppendSpan {
    /// Begins the span, and adds its context to the events. Without `parent`, it is a child of the current span.
    pub fn begin(parent: Option<TraceContext>, request: &mut Request, limits: &Limits) -> Self {
        let span = tracing::info_span!(
            "append",
            otel.kind = "producer",
            otel.status_code = Empty,
            "error.type" = Empty,
            messaging.system = "evener",
            messaging.batch.message_count = request.events.len() as i64,
            evener.position = Empty,
            evener.repeated = Empty,
        );
        if let Some(parent) = parent {
            parent.adopt(&span);
        }
        if let Some(context) = TraceContext::of_span(&span) {
            context.add_to(request, limits);
        }
        Self(span)
    }

    pub fn end(self, answer: &Result<Appended, ApiError>) {
        match answer {
            Ok(Appended { first, repeated, .. }) => {
                self.0.record("evener.position", first.0 as i64).record("evener.repeated", repeated);
            }
            Err(error) => record_failure(&self.0, &error.code),
        }
    }
}

/// Marks a span as failed. It gets no message, since messages may quote payloads.
pub(crate) fn record_failure(span: &Span, kind: &str) {
    span.record("otel.status_code", "error").record("error.type", kind);
}
