//! This crate has no code: its manifest aligns the features of shared dependencies.
