//! Tokio with a seed, for `#[tokio::test(crate = "seeded")]`.
//!
//! Tokio draws random numbers for the first branch that a `select!` polls, and for the order in which a `watch` channel
//! wakes its receivers. Without a seed, a test in virtual time has a different schedule in every run.

pub(crate) use tokio::pin;

pub(crate) mod runtime {
    use tokio::runtime::RngSeed;

    /// The part of tokio's builder that the attribute calls by name.
    pub(crate) struct Builder;

    impl Builder {
        /// Returns a builder with a fixed seed. `EVENER_SEED` sets another.
        pub(crate) fn new_current_thread() -> tokio::runtime::Builder {
            let seed = std::env::var("EVENER_SEED").unwrap_or_default();
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder.rng_seed(RngSeed::from_bytes(seed.as_bytes()));
            builder
        }
    }
}
