//! The exporter of a process.

use evener::{codes, error::ApiError, masking::masked_urls, trace};
use opentelemetry::{Key, KeyValue, trace::TracerProvider};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig};
use opentelemetry_sdk::{Resource, trace::SdkTracerProvider};
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::{Layer, filter::filter_fn, registry::LookupSpan};

use crate::{http, propagation::propagate};

/// The crates whose spans last as long as a node, or belong to no request.
const INTERNAL_CRATES: [&str; 2] = ["openraft", "ractor"];

/// Sends spans from a thread of its own. Dropping it sends the remaining ones, and waits for at most five seconds.
#[derive(Debug)]
#[must_use = "dropping this ends the export"]
pub struct Traces(SdkTracerProvider);

impl Traces {
    /// Starts the exporter that the `OTEL_` variables describe, if any. `service` and `instance` are the defaults of
    /// `service.name` and `service.instance.id`.
    ///
    /// # Errors
    /// If the endpoint is invalid, or the protocol or the compression is not supported.
    pub fn from_env(service: &str, instance: &str) -> Result<Option<Self>, ApiError> {
        if !trace::is_requested() {
            return Ok(None);
        }
        let invalid = |why: &str| {
            ApiError::new(&codes::BAD_SETTING, masked_urls(why)).hint(
                "set OTEL_EXPORTER_OTLP_ENDPOINT to a URL such as http://collector:4318, and use http/protobuf without \
                 compression",
            )
        };
        if let Some(protocol) = trace::exporter_variable("PROTOCOL").filter(|protocol| protocol != "http/protobuf") {
            return Err(invalid(&format!("the OTLP protocol {protocol:?} is not supported")));
        }
        let is_http = |url: String| url.starts_with("http://") || url.starts_with("https://");
        if !trace::exporter_variable("ENDPOINT").is_none_or(is_http) {
            return Err(invalid("the OTLP endpoint does not start with http:// or https://"));
        }
        let client = http::client().map_err(|error| invalid(&error.to_string()))?;
        let exporter = SpanExporter::builder().with_http().with_http_client(client).build();
        let exporter = exporter.map_err(|error| invalid(&error.to_string()))?;
        let provider = SdkTracerProvider::builder().with_resource(resource(service, instance));
        Ok(Some(Self(provider.with_batch_exporter(exporter).build())))
    }

    /// Turns Evener's spans on, and returns the layer that exports them and the program's own, down to the level
    /// `info`. Log lines are not exported.
    #[must_use]
    pub fn layer<S>(&self) -> Box<dyn Layer<S> + Send + Sync>
    where
        S: Subscriber + for<'s> LookupSpan<'s> + Send + Sync,
    {
        propagate();
        let layer = tracing_opentelemetry::layer().with_tracer(self.0.tracer("evener"));
        let layer = layer.with_location(false).with_threads(false).with_target(false).with_tracked_inactivity(false);
        layer.with_filter(filter_fn(is_exported).with_max_level_hint(Level::INFO)).boxed()
    }
}

impl Drop for Traces {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown() {
            tracing::warn!("failed to export the last spans: {}", masked_urls(&error.to_string()));
        }
    }
}

fn is_exported(metadata: &Metadata<'_>) -> bool {
    let is_internal = INTERNAL_CRATES.iter().any(|name| metadata.target().starts_with(name));
    metadata.is_span() && *metadata.level() <= Level::INFO && !is_internal
}

/// Returns the resource that the variables describe, with defaults for what they leave out.
fn resource(service: &str, instance: &str) -> Resource {
    let detected = Resource::builder().build();
    let is_unset = |key| detected.get(&Key::new(key)).is_none_or(|value| value.as_str().starts_with("unknown_service"));
    let defaults = [("service.name", service), ("service.instance.id", instance), ("evener.version", evener::VERSION)];
    let defaults = defaults.into_iter().filter(|(key, _)| is_unset(*key));
    Resource::builder().with_attributes(defaults.map(|(key, value)| KeyValue::new(key, value.to_owned()))).build()
}
