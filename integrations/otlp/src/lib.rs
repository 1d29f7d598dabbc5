//! Exports the traces of Evener over OTLP, from an append to the handlers of its events.
//!
//! ```no_run
//! use evener_otlp::Traces;
//! use tracing_subscriber::prelude::*;
//!
//! let traces = Traces::from_env("shop", "shop-1")?;
//! tracing_subscriber::registry().with(traces.as_ref().map(Traces::layer)).init();
//! # Ok::<(), evener::error::ApiError>(())
//! ```
//!
//! A program that already has a `tracing-opentelemetry` layer only calls [`propagate`].

mod http;
mod propagation;
mod traces;

pub use propagation::propagate;
pub use traces::Traces;
