//! The log and the traces of a node.
//!
//! A node that cannot export traces warns and starts, because platforms set the `OTEL_` variables for all programs.

use evener::{error::ApiError, internal::logs, settings::Settings};

/// Flushes the traces and then the log when it is dropped.
pub(super) struct Telemetry {
    #[cfg(feature = "otlp")]
    _traces: Option<evener_otlp::Traces>,
    pub log: logs::Log,
}

#[cfg(feature = "otlp")]
pub(super) fn start(settings: &Settings) -> Result<Telemetry, ApiError> {
    let traces = evener_otlp::Traces::from_env("evener", &settings.name.to_string());
    let layer = traces.iter().flatten().next().map(evener_otlp::Traces::layer);
    let log = logs::start_with(settings, layer)?;
    match &traces {
        Ok(Some(_)) => tracing::info!("exporting traces over OTLP"),
        Ok(None) => {}
        Err(error) => tracing::warn!("traces are not exported: {}; {}", error.message, error.hint),
    }
    Ok(Telemetry { _traces: traces.ok().flatten(), log })
}

#[cfg(not(feature = "otlp"))]
pub(super) fn start(settings: &Settings) -> Result<Telemetry, ApiError> {
    let log = logs::start(settings)?;
    if evener::trace::is_requested() {
        tracing::warn!(
            "traces are not exported: this program was built without support for OTLP; install it with `cargo install \
             --locked --path node/cli --features otlp`"
        );
    }
    Ok(Telemetry { log })
}
