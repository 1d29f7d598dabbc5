//! Converts between the spans of `tracing-opentelemetry` and W3C trace context.

use std::collections::HashMap;

use evener::integration::trace::{PARENT, Propagator, STATE, TraceContext};
use opentelemetry::{Context, propagation::TextMapPropagator, trace::TraceContextExt};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Makes Evener create spans in this process, and store their context in the events that it appends.
///
/// The subscriber needs a layer of `tracing-opentelemetry` 0.34 that accepts the target `evener` at the level `info`.
pub fn propagate() {
    Propagator::new(context_of, set_parent).install();
}

fn context_of(span: &Span) -> Option<TraceContext> {
    let context = Some(span.context()).filter(|context| context.span().span_context().is_sampled())?;
    let mut fields = HashMap::new();
    TraceContextPropagator::new().inject_context(&context, &mut fields);
    Some(TraceContext::new(fields.remove(PARENT)?, fields.remove(STATE).unwrap_or_default()))
}

fn set_parent(span: &Span, parent: &TraceContext) {
    let fields: HashMap<_, _> = parent.fields().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    // This fails only for a span that no layer exports.
    let _ = span.set_parent(TraceContextPropagator::new().extract_with_context(&Context::new(), &fields));
}
