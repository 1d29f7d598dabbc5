//! Exports the traces of Evener over OTLP.
